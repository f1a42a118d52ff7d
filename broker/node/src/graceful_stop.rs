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
use understudy_record::{Epoch, ProcessId};
use understudy_replication::{LeaseAnswer, LeaseRequest};

use crate::{Node, Order, Recovered, Writer};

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

impl Node {
    /// Call once, after the last turn. Returns whether the journal was told to record a graceful stop.
    pub fn finish(&mut self) -> bool {
        let is_graceful = self.ended && self.leaving.is_some() && self.shared.failure().is_none();
        // The store has room for few processes, and a pod may be restarted many times while the API server is down.
        let may_be_listed = self.restart.as_ref().is_none_or(|restart| restart.has_written);
        let is_recorded = is_graceful && may_be_listed && self.config.replicated_only;
        if is_recorded {
            self.around.mark_stopped(self.me.process);
        }
        is_recorded
    }

    pub(crate) fn start(&mut self, recovered: Recovered) {
        let stopped = self.around.stopped();
        if stopped.is_empty() {
            return self.become_backup(recovered);
        }
        self.restart = Some(Box::new(Restart {
            recovered,
            stopped,
            step: Step::ReadAt(self.now),
            has_written: false,
            has_warned: false,
        }));
        self.tick_restart();
    }

    pub(crate) fn tick_restart(&mut self) {
        if let Some(restart) = &mut self.restart
            && matches!(restart.step, Step::ReadAt(at) if self.now >= at)
        {
            restart.step = Step::Reading;
            self.around.request_lease(NO_EPOCH, LeaseRequest::Read);
        }
    }

    pub(crate) fn handle_restart_answer(&mut self, answer: LeaseAnswer) {
        let Some(restart) = self.restart.as_mut().filter(|_| !self.ended) else { return };
        match (std::mem::replace(&mut restart.step, Step::ReadAt(self.now + RETRY)), answer) {
            (Step::Reading, LeaseAnswer::Read(stored)) => {
                let changed = stored.lease().and_then(|lease| lease.with_successor(&self.me, &restart.stopped));
                let (Some(lease), Some(expected)) = (changed, stored.version().cloned()) else {
                    return self.clear_stop(stored);
                };
                restart.has_written = true;
                restart.step = Step::Writing(Box::new(lease.clone()));
                self.around.request_lease(NO_EPOCH, LeaseRequest::Swap { expected, lease });
            }
            (Step::Writing(lease), LeaseAnswer::Written(version)) => {
                tracing::info!("the previous process stopped gracefully: this one takes its place in the in-sync set");
                self.clear_stop(Stored::Held(*lease, version));
            }
            (_, LeaseAnswer::Unknown(reason) | LeaseAnswer::Refused(reason)) if !restart.has_warned => {
                restart.has_warned = true;
                tracing::warn!("cannot finish starting until the Lease can be read and written: {reason}");
            }
            // Replicas that start together update the Lease together.
            (_, LeaseAnswer::Conflict) => restart.step = Step::ReadAt(self.now),
            // A write without an answer may have succeeded; the next read shows it.
            _ => {}
        }
    }

    /// The Lease lists none of the stopped processes any more.
    fn clear_stop(&mut self, stored: Stored) {
        let log_id = stored.lease().and_then(|lease| lease.continuity().log_id);
        self.handle_lease_seen(stored);
        let Some(restart) = &mut self.restart else { return };
        restart.step = Step::Clearing;
        // A volume of another cluster acknowledges nothing here, and needs the record where it belongs.
        if log_id.and_then(|log_id| restart.recovered.log.history.foreign_id(log_id)).is_none() {
            self.around.order(Order::ClearStopped);
        }
        self.around.order(Order::Barrier(Writer::Backup(0)));
    }

    /// The journal has carried out what [`Self::clear_stop`] ordered.
    pub(crate) fn finish_restart(&mut self) {
        if let Some(restart) = self.restart.take() {
            self.become_backup(restart.recovered);
        }
    }
}
