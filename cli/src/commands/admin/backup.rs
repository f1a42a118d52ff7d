//! `understudy backup create` and `understudy backup verify`.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::{Buf, Bytes};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use understudy_backup_file::{Error, Summary, verify};
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_proto::{self as proto, BackupPart};
use understudy_text::escape;

use super::client::{Primary, Target, administrator};
use super::retry::with_primary;
use crate::arguments::{BackupCommand, BackupOptions};
use crate::backup_file::{self, Progress, is_standard_stream};
use crate::output;

/// A snapshot belongs to one primary, so a failover restarts the transfer.
const ATTEMPTS: u32 = 3;
/// A new primary refuses observers until it has committed its first record.
const PAUSE: Duration = Duration::from_secs(1);
/// The broker sends a part at least every fifth of its backup timeout.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Parts of about 1 MiB that wait for the disk.
const WAITING_PARTS: usize = 4;

pub(crate) async fn run(options: BackupOptions) -> anyhow::Result<ExitCode> {
    match options.command {
        BackupCommand::Verify { file, json } => {
            let summary = backup_file::read(&file, |input, progress| verify(input, progress))?;
            output::print_line(report(&format!("{} is valid", backup_file::name(&file)), &summary, json))?;
        }
        BackupCommand::Create { file, json, target } if is_standard_stream(&file) => {
            ensure!(!io::stdout().is_terminal(), "a backup file is binary; redirect standard output, or name a file");
            let summary = download(&target.try_into()?, io::stdout()).await.map_err(Failure::into_error)?;
            eprintln!("{}", report("wrote the backup", &summary, json));
        }
        BackupCommand::Create { file, json, target } => {
            let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
            let target = target.try_into()?;
            // Dropping the future deletes the temporary file.
            let summary = tokio::select! {
                summary = create(&target, &file) => summary?,
                _ = terminate.recv() => bail!("cancelled; no file was written"),
                _ = interrupt.recv() => bail!("cancelled; no file was written"),
            };
            output::print_line(report(&format!("wrote {}", file.display()), &summary, json))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn report(outcome: &str, summary: &Summary, json: bool) -> String {
    match json {
        true => format!("{:#}", backup_file::to_json(summary)),
        false => format!("{}: {}", escape(outcome), backup_file::describe(summary)),
    }
}

/// The file gets its name only when it is complete, verified and on the disk. Only its owner can read it.
async fn create(target: &Target, path: &Path) -> anyhow::Result<Summary> {
    let shown = path.display();
    ensure!(
        path.symlink_metadata().is_err(),
        "{shown} exists, and a backup never overwrites a file; choose another name"
    );
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let cannot_write = || format!("cannot write {shown}");
    let mut attempt = 1;
    loop {
        let temporary = tempfile::Builder::new().prefix(".understudy-backup-").tempfile_in(directory);
        let temporary = temporary.with_context(cannot_write)?;
        match download(target, temporary.as_file().try_clone()?).await {
            Ok(summary) => {
                temporary.as_file().sync_all().with_context(cannot_write)?;
                temporary.persist_noclobber(path).map_err(|failed| failed.error).with_context(cannot_write)?;
                File::open(directory).and_then(|directory| directory.sync_all()).with_context(cannot_write)?;
                return Ok(summary);
            }
            Err(Failure::Interrupted(error)) if attempt < ATTEMPTS => {
                eprintln!("{}; starting again", escape(&format!("{error:#}")));
                attempt += 1;
                tokio::time::sleep(PAUSE).await;
            }
            Err(failure) => return Err(failure.into_error().context(format!("{shown} was not written"))),
        }
    }
}

enum Failure {
    /// The transfer broke off, for example in a failover.
    Interrupted(anyhow::Error),
    Permanent(anyhow::Error),
}

impl Failure {
    fn into_error(self) -> anyhow::Error {
        let (Self::Interrupted(error) | Self::Permanent(error)) = self;
        error
    }
}

/// Copies one backup to `destination`, and verifies it on the way.
async fn download(target: &Target, destination: impl Write + Send + 'static) -> Result<Summary, Failure> {
    let start = async |primary: Primary| {
        let request = proto::with_caller(proto::CreateBackupRequest {}, &administrator());
        match DisasterRecoveryClient::new(primary.channel.clone()).create_backup(request).await {
            Ok(parts) => Ok((primary, parts.into_inner())),
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                Err(tonic::Status::unimplemented("the primary's release cannot create backups; upgrade the cluster"))
            }
            Err(status) => Err(status),
        }
    };
    let started = with_primary(|| target.primary(), start).await;
    let (_connection, parts) = started.map_err(|failure| Failure::Permanent(failure.error))?;
    let (sender, receiver) = mpsc::channel(WAITING_PARTS);
    let verified = tokio::task::spawn_blocking(move || {
        let mut tee = Tee { parts: receiver, current: Bytes::new(), destination };
        let summary = verify(&mut tee, &mut |_| {})?;
        tee.destination.flush().map(|()| summary).map_err(Error::Read)
    });
    let received = receive(parts, sender).await;
    match (verified.await.map_err(|error| Failure::Permanent(error.into()))?, received) {
        (Ok(summary), _) => Ok(summary),
        (Err(Error::Read(error)), _) => Err(Failure::Permanent(anyhow!("cannot write the backup: {error}"))),
        (Err(Error::Truncated { .. } | Error::NotABackup), Err(error)) => Err(Failure::Interrupted(error)),
        (Err(error), _) => Err(Failure::Permanent(anyhow!("the broker sent an unusable backup: {error}"))),
    }
}

async fn receive(mut parts: tonic::Streaming<BackupPart>, sender: mpsc::Sender<Bytes>) -> anyhow::Result<()> {
    let mut progress = Progress::new();
    loop {
        let part = tokio::time::timeout(SILENCE_TIMEOUT, parts.message()).await;
        let part = part.map_err(|_| anyhow!("no response from the primary for {} s", SILENCE_TIMEOUT.as_secs()))?;
        let Some(part) = part.map_err(|status| anyhow!("the backup was interrupted: {}", status.message()))? else {
            return Ok(());
        };
        progress.update(|| match part.progress {
            Some(copy) if copy.place == 0 => format!("copied {}", backup_file::fraction(copy.bytes_done, copy.bytes)),
            _ => "waiting for the primary to start the snapshot".into(),
        });
        if sender.send(part.data).await.is_err() {
            return Ok(()); // the reader has failed, and has the reason
        }
    }
}

/// Yields the received bytes, after writing them to the destination.
struct Tee<W> {
    parts: mpsc::Receiver<Bytes>,
    current: Bytes,
    destination: W,
}

impl<W: Write> Read for Tee<W> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(part) = self.parts.blocking_recv() else { return Ok(0) };
            self.destination.write_all(&part)?;
            self.current = part;
        }
        let count = into.len().min(self.current.len());
        self.current.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}
