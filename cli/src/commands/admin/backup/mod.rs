//! `understudy backup create`, `backup verify` and `backup restore`.

mod download;
mod restore;
mod to_file;
mod to_object;

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};
use understudy_backup_file::{Summary, verify};
use understudy_text::escape;

use self::download::{Failure, download};
use super::client::Target;
use crate::arguments::{BackupCommand, BackupOptions, CreateBackupOptions};
use crate::backup_file::{self, Source, is_standard_stream};
use crate::object_storage::{Location, Purpose, Url};
use crate::output;

pub(crate) async fn run(options: BackupOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        BackupCommand::Create(options) => create(options).await?,
        BackupCommand::Verify { file, json } => {
            let source = Source::find(&file, Purpose::Verify).await?;
            let summary = source.read(|input, progress| verify(input, progress))?;
            output::print_line(report(&format!("{source} is valid"), &summary, source.url(), json))?;
        }
        BackupCommand::Restore { file, data_dir, skip_existing } => {
            match restore::restore(&file, &data_dir, skip_existing).await? {
                Some((source, summary)) => {
                    output::print_line(report(&format!("restored {source}"), &summary, None, false))?;
                    eprintln!("{}", output::LINKS_PAUSED);
                }
                None => output::print_line("the directory already holds a store; nothing was changed")?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn create(options: CreateBackupOptions) -> anyhow::Result<()> {
    let CreateBackupOptions { file, keep, json, target } = options;
    let target = target.try_into()?;
    let url = Url::parse(&file)?;
    ensure!(
        keep.is_none() || url.as_ref().is_some_and(|url| url.is_prefix),
        "--keep needs a prefix in an object store; use a URL that ends with /"
    );
    if let Some(url) = url {
        return create_object(&target, &Location::new(url)?, keep, json).await;
    }
    if is_standard_stream(&file) {
        ensure!(!io::stdout().is_terminal(), "a backup file is binary; redirect standard output, or name a file");
        let summary = download(&target, None, io::stdout()).await.map_err(Failure::into_error)?;
        eprintln!("{}", report("wrote the backup", &summary, None, json));
        return Ok(());
    }
    let cancelled = cancellation()?;
    // Dropping the future deletes the temporary file.
    let summary = tokio::select! {
        summary = to_file::create(&target, &file) => summary?,
        () = cancelled => bail!("cancelled; no file was written"),
    };
    Ok(output::print_line(report(&format!("wrote {}", file.display()), &summary, None, json))?)
}

async fn create_object(target: &Target, location: &Location, keep: Option<u32>, json: bool) -> anyhow::Result<()> {
    let created = to_object::create(target, location, cancellation()?).await;
    let (object, summary) = created.with_context(|| format!("cannot write {}", location.url))?;
    let url = &object.url;
    output::print_line(report(&format!("wrote {url}"), &summary, Some(url), json))?;
    let Some(keep) = keep else { return Ok(()) };
    let cancelled = cancellation()?;
    let pruned = tokio::select! {
        pruned = location.prune(keep, &object, |url| eprintln!("deleted {}", escape(&url.to_string()))) => pruned,
        () = cancelled => Err(anyhow::anyhow!("cancelled")),
    };
    let others = pruned.context("the backup was written, but older ones remain")?;
    if others > 0 {
        eprintln!(
            "warning: kept {others} backups of another log or from an earlier release under {}. While they exist, a restore \
             must name one backup; delete them when you no longer need them",
            escape(&location.url.to_string())
        );
    }
    Ok(())
}

/// Completes at the next SIGTERM or SIGINT.
fn cancellation() -> io::Result<impl Future<Output = ()>> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

fn report(outcome: &str, summary: &Summary, url: Option<&Url>, json: bool) -> String {
    if !json {
        return format!("{}: {}", escape(outcome), backup_file::describe(summary));
    }
    let mut fields = backup_file::to_json(summary);
    if let Some(url) = url {
        fields["url"] = url.to_string().into();
    }
    format!("{fields:#}")
}
