//! `understudy backup create`, `backup verify` and `backup restore`.

mod archive;
mod download;
mod group;
mod restore;
mod stall;
mod subject;
mod to_file;
mod to_object;

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};
use understudy_text::escape;

use self::download::Failure;
use self::subject::Subject;
use crate::arguments::{BackupCommand, BackupOptions, CreateBackupOptions};
use crate::backup_file::{Source, Verified, is_standard_stream};
use crate::object_storage::{Location, PartSize, Purpose, Url};
use crate::output;

pub(crate) async fn run(options: BackupOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        BackupCommand::Create(options) => create(options).await?,
        BackupCommand::Verify { file, json } => {
            let source = Source::find(&file, Purpose::Verify).await?;
            let summary = source.verify()?;
            output::print_line(report(&format!("{source} is valid"), &summary, source.url(), json))?;
        }
        BackupCommand::Restore { file, data_dir, set, skip_existing } => {
            match restore::restore(&file, &data_dir, set.as_deref(), skip_existing).await? {
                Some((source, contents)) => {
                    let contents = Verified::Cluster(contents).describe();
                    output::print_line(format!("restored {}: {contents}", escape(&source.to_string())))?;
                    eprintln!("{}", output::LINKS_PAUSED);
                }
                None => output::print_line("the directory already holds a store; nothing was changed")?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn create(options: CreateBackupOptions) -> anyhow::Result<()> {
    let CreateBackupOptions { file, set, keep, writer, part_size_mib, json, target } = options;
    let target = target.try_into()?;
    let url = Url::parse(&file)?;
    ensure!(
        keep.is_none() || url.as_ref().is_some_and(|url| url.is_prefix),
        "--keep needs a prefix in an object store; use a URL that ends with /"
    );
    let subject = Subject::find(target, set.as_deref()).await?;
    if let Some(url) = url {
        let part_size = PartSize::choose(&url, part_size_mib);
        // `--keep` deletes backups, so it always claims its series.
        let writer: Option<&str> = writer.as_deref().or(keep.map(|_| "default"));
        return create_object(&subject, &Location::new(url)?, writer, part_size, keep, json).await;
    }
    if is_standard_stream(&file) {
        ensure!(!io::stdout().is_terminal(), "a backup file is binary; redirect standard output, or name a file");
        let summary = subject.download(None, io::stdout()).await.map_err(Failure::into_error)?;
        eprintln!("{}", report("wrote the backup", &summary, None, json));
        return Ok(());
    }
    let cancelled = cancellation()?;
    // Dropping the future deletes the temporary file.
    let summary = tokio::select! {
        summary = to_file::create(&subject, &file) => summary?,
        () = cancelled => bail!("cancelled; no file was written"),
    };
    Ok(output::print_line(report(&format!("wrote {}", file.display()), &summary, None, json))?)
}

async fn create_object(
    subject: &Subject,
    location: &Location,
    writer: Option<&str>,
    part_size: PartSize,
    keep: Option<u32>,
    json: bool,
) -> anyhow::Result<()> {
    let created = to_object::create(subject, location, writer, part_size, cancellation()?).await;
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

/// Returns the text for the result, and prints any warning about it.
fn report(outcome: &str, summary: &Verified, url: Option<&Url>, json: bool) -> String {
    if let Some(warning) = summary.warning() {
        eprintln!("warning: {warning}");
    }
    if !json {
        return format!("{}: {}", escape(outcome), summary.describe());
    }
    let mut fields = summary.to_json();
    if let Some(url) = url {
        fields["url"] = url.to_string().into();
    }
    format!("{fields:#}")
}
