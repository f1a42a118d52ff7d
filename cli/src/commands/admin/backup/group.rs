//! Receives the backup of a group: all sets at once, up to one moment. See "Backups of a group" in `docs/replication.md`.

use std::io::Write;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use futures::channel::mpsc;
use futures::future::{try_join, try_join_all};
use futures::{TryFutureExt, TryStreamExt};
use tokio::sync::watch;
use tonic::Streaming;
use understudy_backup_file::Contents;
use understudy_proto::set_backups_client::SetBackupsClient;
use understudy_proto::{self as proto, CutReply, CutRequest, CutStep, SetBackupPart};

use super::archive::Archive;
use super::download::{Failure, copy, current_series, describe_progress, start};
use super::stall::Stall;
use crate::backup_file::{GroupFiles, GroupSummary};
use crate::commands::admin::client::{Primary, Target, administrator};
use crate::object_storage::Series;
use crate::progress::Progress;

/// Longer than the brokers' own limits, whose errors say more.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// How long to wait for pulls that were interrupted, as by a failover, and how long they get between two pauses.
const UNFINISHED_TIMEOUT: Duration = Duration::from_secs(15);
const PULLING_TIME: Duration = Duration::from_secs(2);

pub(super) async fn series_of_sets(sets: &[(String, Target)]) -> anyhow::Result<Vec<Series>> {
    let mut all = Vec::new();
    for (set, target) in sets {
        all.push(current_series(target).await.with_context(|| format!("set {set}"))?);
    }
    Ok(all)
}

/// `sets` starts with the first set. Its file ends last, so that no other set has a newer catalog.
pub(super) async fn download_sets(
    sets: &[(String, Target)],
    series: Option<Series>,
    destination: impl Write + Send + 'static,
) -> Result<GroupSummary, Failure> {
    let own_series = match series {
        Some(_) => series_of_sets(sets).await.map_err(Failure::Permanent)?,
        None => Vec::new(),
    };
    if series.is_some_and(|series| series != Series::of_group(own_series.clone())) {
        return Err(Failure::Interrupted(anyhow!("a set's log was replaced as the backup began")));
    }
    let (id, names) = (rand::random(), Vec::from_iter(sets.iter().map(|(set, _)| set.clone())));
    let create = async |channel| {
        SetBackupsClient::new(channel)
            .create(proto::with_caller(proto::SetBackupRequest { id }, &administrator()))
            .await
    };
    let starts = sets.iter().enumerate().map(|(at, (set, target))| {
        start(target, own_series.get(at).copied(), &create).map_err(|failure| failure.in_set(set))
    });
    let started: Vec<(Primary, Streaming<SetBackupPart>)> = try_join_all(starts).await?;
    let archive = Archive::begin(&names, destination).await?;
    let contents: Vec<Contents> = copy_together(id, &names, started, &archive).await?;
    let files = GroupFiles::new(&names, contents, true).map_err(Failure::Permanent)?;
    if let Some(reason) = files.disagreement().map_err(Failure::Permanent)? {
        return Err(Failure::Interrupted(anyhow!(
            "{reason}. If that recurs, wait until `understudy group status` shows no move and no problem, or back up each \
             set with --set"
        )));
    }
    files.finish(archive.finish().await?).map_err(Failure::Permanent)
}

async fn copy_together(
    id: u64,
    sets: &[String],
    started: Vec<(Primary, Streaming<SetBackupPart>)>,
    archive: &Archive<impl Write + Send + 'static>,
) -> Result<Vec<Contents>, Failure> {
    let (primaries, streams): (Vec<_>, Vec<_>) = started.into_iter().unzip();
    let (can_end, progress) = (watch::Sender::new(vec![false; sets.len()]), GroupProgress::new(sets.len()));
    let copies = sets.iter().zip(streams).enumerate().map(async |(at, (set, parts))| {
        let stall: Stall = Stall::default();
        let parts = parts.map_ok(|SetBackupPart { part, can_end: is_ready }| {
            can_end.send_if_modified(|sets| std::mem::replace(&mut sets[at], is_ready) != is_ready);
            let part = part.unwrap_or_default();
            stall.note(&part, is_ready);
            progress.update(at, part.progress);
            part
        });
        let copied = stall.guard(&format!("set {set}"), &primaries[at], copy(parts, archive.writer(set))).await;
        copied.map_err(|failure| failure.in_set(set))
    });
    let end = async {
        _ = can_end.subscribe().wait_for(|sets| sets.iter().all(|can_end| *can_end)).await;
        end_files(id, sets, &primaries).await.map_err(Failure::Interrupted)
    };
    Ok(try_join(try_join_all(copies), end).await?.0)
}

/// Ends every file while no set pulls messages from another.
async fn end_files(id: u64, sets: &[String], primaries: &[Primary]) -> anyhow::Result<()> {
    let mut cuts = pause(id, sets, primaries).await?;
    let (all, others, first) = (0..cuts.len(), 1..cuts.len(), 0..1);
    for (step, range) in [(CutStep::End, others), (CutStep::End, first), (CutStep::Resume, all)] {
        try_join_all(cuts[range].iter_mut().map(|cut| cut.take(step))).await?;
    }
    Ok(())
}

/// Pauses the pulls of every set, if possible at a moment when none is unfinished.
async fn pause<'a>(id: u64, sets: &'a [String], primaries: &[Primary]) -> anyhow::Result<Vec<Cut<'a>>> {
    let deadline = Instant::now() + UNFINISHED_TIMEOUT;
    loop {
        let opened = sets.iter().zip(primaries).map(|(set, primary)| Cut::open(id, set, primary));
        let mut cuts = try_join_all(opened).await?;
        let replies = try_join_all(cuts.iter_mut().map(|cut| cut.take(CutStep::Pause))).await?;
        let Some((set, _)) = sets.iter().zip(replies).find(|(_, reply)| reply.has_unfinished_pulls) else {
            return Ok(cuts);
        };
        if Instant::now() >= deadline {
            crate::output::warn(&format!(
                "set {set} cannot finish a pull, so the backup may have some messages twice; see `understudy link list`"
            ));
            return Ok(cuts);
        }
        drop(cuts);
        tokio::time::sleep(PULLING_TIME).await;
    }
}

/// One set's `Cut` call. The set pulls again when this is dropped.
struct Cut<'a> {
    id: u64,
    set: &'a str,
    steps: mpsc::UnboundedSender<CutRequest>,
    replies: Streaming<CutReply>,
}

impl<'a> Cut<'a> {
    async fn open(id: u64, set: &'a str, primary: &Primary) -> anyhow::Result<Self> {
        let (steps, requests) = mpsc::unbounded();
        let replies = answer(set, SetBackupsClient::new(primary.channel.clone()).cut(requests)).await?.into_inner();
        Ok(Self { id, set, steps, replies })
    }

    async fn take(&mut self, step: CutStep) -> anyhow::Result<CutReply> {
        _ = self.steps.unbounded_send(CutRequest { id: self.id, step: step.into() }); // the reply has the reason
        let reply = async { self.replies.message().await?.ok_or_else(|| tonic::Status::unavailable("the call ended")) };
        answer(self.set, reply).await
    }
}

async fn answer<T>(set: &str, call: impl Future<Output = Result<T, tonic::Status>>) -> anyhow::Result<T> {
    let silent = |_| Err(tonic::Status::deadline_exceeded(format!("no response for {} s", STEP_TIMEOUT.as_secs())));
    let answer = tokio::time::timeout(STEP_TIMEOUT, call).await.unwrap_or_else(silent);
    answer.map_err(|status| anyhow!("set {set}: cannot end the backup: {}", status.message()))
}

/// One line for all sets, with the last report of each snapshot.
struct GroupProgress(Mutex<(Progress, Vec<Option<proto::CatchUp>>)>);

impl GroupProgress {
    fn new(sets: usize) -> Self {
        Self(Mutex::new((Progress::new(), vec![None; sets])))
    }

    /// A snapshot that is complete has no more reports.
    fn update(&self, set: usize, report: Option<proto::CatchUp>) {
        let (line, reports) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reports[set] = report.or(reports[set].map(|last| proto::CatchUp { bytes_done: last.bytes, ..last }));
        line.update(|| describe_progress(reports.iter().copied()));
    }
}
