//! Graceful stop and restart with `durability: Replicated`, where the members of the in-sync set are processes.
//!
//! A process that stops gracefully syncs its log and records its own ID in the store. If the Lease still lists that ID, the next
//! process replaces it with its own by compare-and-swap, and is then elected like any member. Until it has done so, and has
//! removed the record, it reports itself as recovering.
//!
//! This keeps rule 1. While a process is listed, nothing is committed without its acknowledgement, and the store holds everything
//! that it acknowledged. A primary that misses the change keeps waiting for the stopped process, and the update that removes that
//! process removes its successor too. The record names a process, so it cannot vouch for a later one that crashed, nor make a
//! restored snapshot a member once a later process has taken the place. Rule 8 holds because the role is never passed on.

use std::time::Duration;

use understudy_election::{Lease, Stored};
use understudy_record::{Epoch, LogId, ProcessId};
use understudy_replication::{LeaseAnswer, LeaseRequest};

use crate::context::Context;
use crate::{JournalCommand, Recovered, Writer};

/// No primary has this epoch, so it tells these Lease requests from all others.
const NO_EPOCH: Epoch = Epoch(0);

/// The pause after a Lease request that failed.
const RETRY: Duration = Duration::from_millis(250);

/// A start after a graceful stop, until the replica becomes a backup.
pub(crate) struct Restart {
    recovered: Recovered,
    stopped: Vec<ProcessId>,
    step: Step,
    /// A write was sent, so the Lease may list this process.
    has_written: bool,
    has_warned: bool,
}

enum Step {
    ReadAt(Duration),
    Reading,
    Writing(Box<Lease>),
    /// The journal is removing the record of the stop.
    Clearing,
}

impl Restart {
    pub(crate) fn begin(recovered: Recovered, stopped: Vec<ProcessId>, cx: &mut Context) -> Self {
        let mut restart =
            Self { recovered, stopped, step: Step::ReadAt(cx.now), has_written: false, has_warned: false };
        restart.tick(cx);
        restart
    }

    pub(crate) fn may_be_listed(&self) -> bool {
        self.has_written
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        if matches!(self.step, Step::ReadAt(at) if cx.now >= at) {
            self.step = Step::Reading;
            cx.io.request_lease(NO_EPOCH, LeaseRequest::Read);
        }
    }

    /// Returns the Lease once it lists none of the stopped processes. [`Self::clear_stop`] must follow.
    pub(crate) fn handle_answer(&mut self, answer: LeaseAnswer, cx: &mut Context) -> Option<Stored> {
        if cx.shutdown.has_ended() {
            return None;
        }
        match (std::mem::replace(&mut self.step, Step::ReadAt(cx.now + RETRY)), answer) {
            (Step::Reading, LeaseAnswer::Read(stored)) => {
                let changed = stored.lease().and_then(|lease| lease.with_successor(&cx.me, &self.stopped));
                let (Some(lease), Some(expected)) = (changed, stored.version().cloned()) else { return Some(stored) };
                self.has_written = true;
                self.step = Step::Writing(Box::new(lease.clone()));
                cx.io.request_lease(NO_EPOCH, LeaseRequest::Swap { expected, lease });
            }
            (Step::Writing(lease), LeaseAnswer::Written(version)) => {
                tracing::info!("the previous process stopped gracefully: this one takes its place in the in-sync set");
                return Some(Stored::Held(*lease, version));
            }
            (_, LeaseAnswer::Unknown(reason) | LeaseAnswer::Refused(reason)) if !self.has_warned => {
                self.has_warned = true;
                tracing::warn!("cannot finish starting until the Lease can be read and written: {reason}");
            }
            // Replicas that start together update the Lease together.
            (_, LeaseAnswer::Conflict) => self.step = Step::ReadAt(cx.now),
            // A write without an answer may have succeeded; the next read shows it.
            _ => {}
        }
        None
    }

    /// Removes the record of the stop. The restart is complete when the journal next reports.
    pub(crate) fn clear_stop(&mut self, lease_log_id: Option<LogId>, cx: &mut Context) {
        self.step = Step::Clearing;
        // A volume of another cluster acknowledges nothing here, and needs the record where it belongs.
        if lease_log_id.and_then(|log_id| self.recovered.log.history.foreign_id(log_id)).is_none() {
            cx.io.order(JournalCommand::ClearStopped);
        }
        cx.io.order(JournalCommand::Barrier(Writer::Backup(0)));
    }

    pub(crate) fn into_recovered(self) -> Recovered {
        self.recovered
    }
}
