//! `understudy standalone`: one broker in a container, in place of RabbitMQ's image.
//!
//! `sources` reads RabbitMQ's variables and files, and `settings` interprets them. The broker answers no client until the
//! users and definitions exist.

pub(crate) mod plugins;
mod settings;
mod sources;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use rustix::process::geteuid;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use understudy_text::escape;

use super::admin;
use crate::arguments::StandaloneOptions;
use crate::local::{Event, Events, Standalone};
use crate::output;
use settings::Settings;
use sources::Sources;

/// Created once the default user is stored, so that a user who is deleted later does not return.
const INITIALIZED_FILE: &str = "initialized";

const SINGLE_REPLICA: &str = "This is a single replica: it has no standby, and its messages exist only in";

pub(crate) async fn run(options: StandaloneOptions) -> anyhow::Result<ExitCode> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let dir: &Path = &options.dir;
    let variables =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let settings = Settings::new(Sources::read(variables.collect())?, dir)?;
    prepare_directory(dir)?;
    output::print_line(format!("{SINGLE_REPLICA} {}", escape(&dir.to_string_lossy())))?;
    settings.warnings.iter().for_each(|warning| output::warn(warning));

    let (events, mut reported) = Events::channel();
    let arguments: Vec<String> = settings.broker_arguments(options.broker_arguments);
    let broker = Standalone::start(dir, settings.ports, arguments, events).await?;
    let serve = async {
        await_ready(&mut reported).await?;
        provision(dir, &settings).await?;
        broker.admit_clients()?;
        announce(&settings)?;
        while let Some(event) = reported.recv().await {
            report(&event);
        }
        Ok::<(), anyhow::Error>(())
    };
    let outcome: anyhow::Result<()> = tokio::select! {
        failed = serve => failed,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    broker.stop().await;
    outcome.map(|()| ExitCode::SUCCESS)
}

fn prepare_directory(dir: &Path) -> anyhow::Result<()> {
    // Not by writing a file, so that a full volume is not mistaken for a wrong owner.
    let writable = fs::create_dir_all(dir).and_then(|()| Ok(rustix::fs::access(dir, rustix::fs::Access::WRITE_OK)?));
    writable.map_err(|error| {
        let user: u32 = geteuid().as_raw();
        anyhow!(
            "user {user} cannot write to {}: {error}. Use a named volume, give the mounted directory to this user with \
             `chown -R {user}`, or run the container as the directory's owner with --user",
            dir.display()
        )
    })?;
    let mut siblings = dir.parent().map(fs::read_dir).into_iter().flatten().flatten().flatten();
    if let Some(node) = siblings.find(|entry| entry.file_name().as_encoded_bytes().starts_with(b"rabbit@")) {
        let path: PathBuf = node.path();
        output::warn(&format!(
            "RabbitMQ's data in {} is neither read nor changed; its messages are not served",
            path.display()
        ));
    }
    Ok(())
}

/// A broker that cannot start ends the container. Later, the supervisor restarts it.
async fn await_ready(events: &mut mpsc::Receiver<Event>) -> anyhow::Result<()> {
    loop {
        match events.recv().await.context("the elector has ended")? {
            Event::Ready { .. } => return Ok(()),
            Event::Ended { how, .. } => bail!("the broker could not start ({how}); its log above gives the cause"),
            other => report(&other),
        }
    }
}

fn report(event: &Event) {
    if matches!(event, Event::Note { .. } | Event::Ended { .. }) {
        output::warn(&event.to_text());
    }
}

async fn provision(dir: &Path, settings: &Settings) -> anyhow::Result<()> {
    let initialized: PathBuf = dir.join(INITIALIZED_FILE);
    let summary: String = settings.defaults_summary();
    match fs::read_to_string(&initialized) {
        Ok(first) if first != summary => output::warn(
            "the default user and virtual host have changed, but are created only at the first start; use `understudy user`, \
             or remove the volume",
        ),
        Ok(_) => {}
        Err(_) => {
            let created = admin::define_locally(dir, &settings.defaults()).await;
            created.context("cannot create the default user and virtual host")?;
            let written = fs::write(&initialized, summary).and_then(|()| File::open(&initialized)?.sync_all());
            written
                .and_then(|()| File::open(dir)?.sync_all())
                .with_context(|| format!("cannot write {}", initialized.display()))?;
        }
    }
    for file in settings.definitions.iter().map(|path| definition_files(path)).collect::<Result<Vec<_>, _>>()?.concat()
    {
        output::print_line(format!("importing {}", escape(&file.to_string_lossy())))?;
        if admin::import_locally(dir, &file).await? != ExitCode::SUCCESS {
            output::warn(&format!("starting without the entries of {} that were refused", file.display()));
        }
    }
    Ok(())
}

fn definition_files(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let files: Vec<PathBuf> = sources::files_in(path, "json")?;
    ensure!(!files.is_empty(), "{} is a directory without .json files; {}", path.display(), sources::MISSING_MOUNT);
    Ok(files)
}

/// Testcontainers waits for these words.
fn announce(settings: &Settings) -> std::io::Result<()> {
    if let Some(address) = settings.tls_listener {
        let host: String = if address.ip().is_unspecified() { "[::]".to_owned() } else { address.ip().to_string() };
        output::print_line(format!("started TLS (SSL) listener on {host}:{}", address.port()))?;
    }
    let amqp = settings.ports.amqp.or(settings.tls_listener).map_or(0, |address| address.port());
    output::print_line(format!(
        "Server startup complete; AMQP is on port {amqp}, the console on {}",
        settings.ports.management.port()
    ))
}
