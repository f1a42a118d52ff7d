//! Receives one backup from the primary, and verifies it on the way.

use std::io::{self, Read, Write};
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::{Buf, Bytes};
use futures::{Stream, TryStreamExt};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use understudy_backup_file::{Contents, Error, inspect};
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_proto::{self as proto, BackupPart};
use understudy_text::escape;

use super::stall::Stall;
use crate::backup_file;
use crate::commands::admin::client::{Primary, Target, administrator};
use crate::commands::admin::retry::read_from_primary;
use crate::object_storage::Series;
use crate::progress::Progress;

/// A snapshot belongs to one primary, so a failover restarts the transfer.
const ATTEMPTS: u32 = 3;
/// A new primary refuses observers until it has committed its first record.
const PAUSE: Duration = Duration::from_secs(1);
/// The broker sends a part at least every fifth of its backup timeout.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Parts of about 1 MiB that wait for the destination.
const WAITING_PARTS: usize = 4;

pub(super) trait Parts: Stream<Item = Result<BackupPart, tonic::Status>> + Unpin {}

impl<T: Stream<Item = Result<BackupPart, tonic::Status>> + Unpin> Parts for T {}

pub(super) enum Failure {
    /// The transfer broke off, for example in a failover.
    Interrupted(anyhow::Error),
    Permanent(anyhow::Error),
}

impl Failure {
    pub(super) fn into_error(self) -> anyhow::Error {
        let (Self::Interrupted(error) | Self::Permanent(error)) = self;
        error
    }

    pub(super) fn in_set(self, set: &str) -> Self {
        match self {
            Self::Interrupted(error) => Self::Interrupted(error.context(format!("set {set}"))),
            Self::Permanent(error) => Self::Permanent(error.context(format!("set {set}"))),
        }
    }

    /// Pauses and returns `Ok` if another attempt should follow the one with this number, which counts from 1.
    pub(super) async fn prepare_retry(self, attempt: u32) -> anyhow::Result<()> {
        match self {
            Self::Interrupted(error) if attempt < ATTEMPTS => {
                eprintln!("{}; starting again", escape(&format!("{error:#}")));
                tokio::time::sleep(PAUSE).await;
                Ok(())
            }
            failure => Err(failure.into_error()),
        }
    }
}

/// The series that a backup would belong to now.
pub(super) async fn current_series(target: &Target) -> anyhow::Result<Series> {
    series_of(&target.status().await?).context("the primary has not reported the ID of its log")
}

fn series_of(status: &proto::Status) -> Option<Series> {
    Some(Series::new(status.log_id.parse().ok()?, status.continuous_since))
}

/// Copies one backup to `destination`, and verifies it on the way. With `series`, the backup must belong to it.
pub(super) async fn download(
    target: &Target,
    series: Option<Series>,
    destination: impl Write + Send + 'static,
) -> Result<Contents, Failure> {
    let create = async |channel| {
        let request = proto::with_caller(proto::CreateBackupRequest {}, &administrator());
        DisasterRecoveryClient::new(channel).create_backup(request).await
    };
    let (primary, parts) = start(target, series, create).await?;
    let (mut progress, stall): (Progress, Stall) = (Progress::new(), Stall::default());
    let parts = parts.inspect_ok(|part| {
        stall.note(part, false);
        progress.update(|| describe_progress([part.progress]));
    });
    stall.guard("the cluster", &primary, copy(parts, destination)).await
}

/// Makes the call that starts a backup on the primary.
pub(super) async fn start<T>(
    target: &Target,
    series: Option<Series>,
    create: impl AsyncFn(Channel) -> Result<tonic::Response<T>, tonic::Status>,
) -> Result<(Primary, T), Failure> {
    let call = async |primary: Primary| {
        if series.is_some() && series != series_of(&primary.status().await?) {
            return Ok(Err(Failure::Interrupted(anyhow!("the cluster's log was replaced as the backup began"))));
        }
        let parts: T = create(primary.channel.clone()).await?.into_inner();
        Ok(Ok((primary, parts)))
    };
    read_from_primary(|| target.primary(), call).await.map_err(Failure::Permanent)?
}

/// Takes the last report of each snapshot.
pub(super) fn describe_progress(snapshots: impl IntoIterator<Item = Option<proto::CatchUp>>) -> String {
    let running = snapshots.into_iter().flatten().filter(|copy| copy.place == 0).map(|it| (it.bytes_done, it.bytes));
    match running.reduce(|sum, copy| (sum.0.saturating_add(copy.0), sum.1.saturating_add(copy.1))) {
        Some((done, total)) => format!("copied {}", backup_file::fraction(done, total)),
        None => "waiting for the primary to start the snapshot".into(),
    }
}

/// Writes a file's parts to `destination`, and verifies it on the way.
pub(super) async fn copy(parts: impl Parts, destination: impl Write + Send + 'static) -> Result<Contents, Failure> {
    let (sender, receiver) = mpsc::channel(WAITING_PARTS);
    let verified = tokio::task::spawn_blocking(move || {
        let mut tee = Tee { parts: receiver, current: Bytes::new(), destination };
        let contents = inspect(&mut tee, &mut |_| {})?;
        tee.destination.flush().map(|()| contents).map_err(Error::Read)
    });
    let received = receive(parts, sender).await;
    match (verified.await.map_err(|error| Failure::Permanent(error.into()))?, received) {
        (Ok(contents), _) => Ok(contents),
        (Err(Error::Read(error)), _) => Err(Failure::Permanent(anyhow!("cannot write the backup: {error}"))),
        (Err(Error::Truncated { .. } | Error::NotABackup), received) => {
            Err(Failure::Interrupted(received.err().unwrap_or_else(|| anyhow!("the backup ended early"))))
        }
        (Err(error), _) => Err(Failure::Permanent(anyhow!("the broker sent an unusable backup: {error}"))),
    }
}

async fn receive(mut parts: impl Parts, sender: mpsc::Sender<Bytes>) -> anyhow::Result<()> {
    loop {
        let part = tokio::time::timeout(SILENCE_TIMEOUT, parts.try_next()).await;
        let part = part.map_err(|_| anyhow!("no response from the primary for {} s", SILENCE_TIMEOUT.as_secs()))?;
        let Some(part) = part.map_err(|status| anyhow!("the backup was interrupted: {}", status.message()))? else {
            return Ok(());
        };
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
