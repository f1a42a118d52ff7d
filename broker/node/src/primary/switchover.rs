//! A switchover: publishers and first deliveries pause, the log is committed, the Lease is updated, and clients are closed with
//! the successor's name. If it fails, publishers and deliveries resume.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::oneshot;
use understudy_election::Cause;
use understudy_record::{Epoch, Identity, ReplicaName};
use understudy_replication::FollowerStatus;

use super::PrimaryRole;
use crate::context::Context;
use crate::shutdown::Shutdown;

/// Publishes that connections sent before they saw the pause arrive within this time.
const PAUSE_IS_SEEN_WITHIN: Duration = Duration::from_millis(5);

/// How long to wait for the whole log to be committed before updating the Lease anyway. The successor is in the in-sync set, so
/// it has every confirmed message.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// The longest pause for publishers. A slower Lease update is not worth the wait.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a former primary that is about to be removed refuses clients. If it is still running then, it proxies them again.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

type Reply = oneshot::Sender<Result<(), String>>;

/// A switchover in progress.
pub(crate) struct Switchover {
    successor: Identity,
    begun: Duration,
    /// The Lease writer has the successor, so the update may be in flight.
    is_submitted: bool,
    /// The caller removes this replica next.
    precedes_removal: bool,
    is_for_slow_disk: bool,
    reply: Option<Reply>,
}

impl Switchover {
    pub(super) fn blame_slow_disk(&mut self) {
        self.is_for_slow_disk = true;
    }

    pub(crate) fn is_for_slow_disk(&self) -> bool {
        self.is_for_slow_disk
    }

    fn cause(&self, cx: &Context) -> Cause {
        match self.reply {
            Some(_) if self.precedes_removal => Cause::REMOVAL,
            Some(_) => Cause::REQUESTED,
            None if cx.shutdown.is_requested() => Cause::SHUTDOWN,
            None if self.is_for_slow_disk => Cause::SLOW_DISK,
            None => Cause::STALL,
        }
    }

    fn pauses_publishers(&self, now: Duration) -> bool {
        now.saturating_sub(self.begun) < SWITCHOVER_TIMEOUT
    }

    /// The Lease may change at any moment, so further records would not be committed.
    pub(super) fn is_past_draining(&self, now: Duration) -> bool {
        self.is_submitted && self.pauses_publishers(now)
    }

    pub(crate) fn refuses_clients_until(&self, now: Duration) -> Option<Duration> {
        self.precedes_removal.then_some(now + REMOVAL_TIMEOUT)
    }

    pub(crate) fn answer(self, outcome: Result<(), String>) {
        if let Some(reply) = self.reply {
            _ = reply.send(outcome); // the caller may have gone
        }
    }
}

impl PrimaryRole {
    pub(crate) fn is_switching_over(&self) -> bool {
        self.switchover.is_some()
    }

    pub(super) fn pauses_for_switchover(&self, now: Duration) -> bool {
        self.switchover.as_ref().is_some_and(|switchover| switchover.pauses_publishers(now))
    }

    /// A switchover is in progress, or this is the last step of a graceful stop without a successor.
    pub(super) fn is_giving_up_role(&self, cx: &Context) -> bool {
        matches!(cx.shutdown, Shutdown::Stopped { .. }) || self.pauses_for_switchover(cx.now)
    }

    /// `reply` is answered once the outcome is known.
    pub(crate) fn request_switchover(
        &mut self,
        epoch: Epoch,
        to: Option<ReplicaName>,
        precedes_removal: bool,
        reply: Reply,
        cx: &Context,
    ) {
        let begun = match self.replication.epoch() {
            own if own == epoch => self.begin_switchover(to, cx),
            own => Err(format!("the epoch is {own}, not {epoch}")),
        };
        match begun {
            Err(reason) => _ = reply.send(Err(reason)),
            Ok(switchover) => {
                switchover.precedes_removal = precedes_removal;
                switchover.reply = Some(reply);
                self.publish_flow(cx);
            }
        }
    }

    /// Without `to`, the successor is the backup with the longest log, preferring those whose journals make progress.
    pub(crate) fn begin_switchover(
        &mut self,
        to: Option<ReplicaName>,
        cx: &Context,
    ) -> Result<&mut Switchover, String> {
        if let Some(switchover) = &self.switchover {
            return Err(format!("a switchover to {} is in progress", switchover.successor.name));
        }
        let candidates: Vec<_> = self.in_sync_backups().collect();
        let successor = match to {
            Some(name) if name == cx.me.name => return Err(format!("{name} is the primary already")),
            Some(name) => candidates
                .into_iter()
                .find(|backup| backup.identity.name == name)
                .ok_or_else(|| format!("{name} is not in sync, or not connected: it may lack confirmed messages"))?,
            None => candidates
                .into_iter()
                .max_by_key(|backup| (self.replication.writes(cx.now, &backup.identity), backup.durable))
                .ok_or("no backup is in sync")?,
        };
        tracing::info!(successor = %successor.identity, "switchover started: publishers pause");
        self.replication.handle_own_leaving();
        let (successor, begun) = (successor.identity, cx.now);
        let switchover = Switchover {
            successor,
            begun,
            is_submitted: false,
            precedes_removal: false,
            is_for_slow_disk: false,
            reply: None,
        };
        Ok(self.switchover.insert(switchover))
    }

    /// The local journal has stalled, so a backup whose journal makes progress takes over. Without one this replica stays: it
    /// would take its copy out of the in-sync set for a primary that cannot write either.
    pub(super) fn switch_over_stalled(&mut self, cx: &Context) {
        let writing = self.in_sync_backups().filter(|backup| self.replication.writes(cx.now, &backup.identity));
        let Some(successor) = writing.max_by_key(|backup| backup.durable) else { return };
        if self.begin_switchover(Some(successor.identity.name), cx).is_ok() {
            tracing::error!("the journal makes no progress: switching over to a backup");
        }
    }

    /// Submits the Lease update once the log is committed or the wait has timed out.
    pub(super) fn drive_switchover(&mut self, cx: &Context) {
        let Some(switchover) = self.switchover.as_mut().filter(|switchover| !switchover.is_submitted) else { return };
        let paused_for = cx.now.saturating_sub(switchover.begun);
        let is_drained = self.replication.committed() == self.replication.last().index && self.jobs.are_done();
        if paused_for < PAUSE_IS_SEEN_WITHIN || (!is_drained && paused_for < DRAIN_TIMEOUT) {
            return;
        }
        if self.replication.may_lack_confirmed(&switchover.successor) {
            return;
        }
        switchover.is_submitted = true;
        self.lease_writer.note_switchover(switchover.cause(cx), switchover.begun);
        // A stop that follows a requested switchover writes no record for the backups to answer.
        let (successor, have_answered) = (switchover.successor.clone(), is_drained && switchover.reply.is_none());
        let mut reachable: BTreeSet<_> = self.in_sync_backups().map(|backup| backup.identity).collect();
        // This replica must read its log again before it can follow, and the successor's first commits would wait for that. So
        // it stays in the set only if `minInSync` needs it, or with `durability: Replicated`, where no member would hold
        // everything if the successor's process ended before taking the role.
        let is_needed = cx.config.replicated_only || reachable.len() < cx.config.settings.min_in_sync;
        // A process that stops gracefully passes its place on, so it also stays rather than leave the successor as the only member,
        // or leave only members that have not answered and may have lost their memory.
        let is_unsynced = cx.config.replicated_only || cx.transient.confirm_from_memory && !is_drained;
        let is_last_other = is_unsynced && reachable.len() < 2;
        let may_be_last = cx.config.replicated_only && !have_answered;
        if !cx.shutdown.is_requested() && is_needed || is_last_other || may_be_last {
            reachable.insert(cx.me.clone());
        }
        tracing::info!(%successor, paused_ms = paused_for.as_millis(), is_drained, "switchover: updating the Lease");
        self.lease_writer.keeper.hand_over(successor, reachable);
    }

    /// Cancels a switchover that has lost its successor or timed out. A stopping primary looks for another successor.
    pub(super) fn tick_switchover(&mut self, cx: &Context) {
        let Some(switchover) = &self.switchover else { return self.stay_or_switch_over(cx) };
        let Switchover { successor, is_submitted, .. } = switchover;
        let is_in_sync = self.in_sync_backups().any(|backup| backup.identity == *successor);
        let keeper = &mut self.lease_writer.keeper;
        // The Lease writer forgets a successor that is no longer in the Lease's set.
        let has_left = !is_in_sync || (*is_submitted && keeper.successor().is_none());
        if has_left {
            keeper.give_up_hand_over();
        }
        // A successor also disconnects when it sees its election first. So an update in flight is awaited, but not repeated.
        let reason = if has_left && !keeper.is_electing(successor) {
            format!("{} has left the in-sync set before it took over", successor.name)
        } else if cx.shutdown.is_requested() || switchover.pauses_publishers(cx.now) {
            return;
        } else if !is_submitted && self.replication.may_lack_confirmed(successor) {
            format!("{} has not received all confirmed messages", successor.name)
        } else {
            let why = self.lease_writer.last_error().unwrap_or("its store does not answer");
            format!("the Lease was not changed within {} s: {why}", SWITCHOVER_TIMEOUT.as_secs())
        };
        self.cancel_switchover(reason, cx);
    }

    /// The Lease store has refused a request, or not answered. A stopping primary retries until the stop times out.
    pub(super) fn handle_lease_error(&mut self, error: &str, cx: &Context) {
        if !cx.shutdown.is_requested() && self.switchover.as_ref().is_some_and(|switchover| switchover.is_submitted) {
            self.cancel_switchover(format!("the Lease could not be changed: {error}"), cx);
        }
    }

    /// Publishers resume. A Lease update in flight may still take effect, and is then handled like any other.
    fn cancel_switchover(&mut self, reason: String, cx: &Context) {
        let Some(switchover) = self.switchover.take() else { return };
        tracing::warn!(successor = %switchover.successor, "switchover cancelled: {reason}");
        self.lease_writer.keeper.give_up_hand_over();
        switchover.answer(Err(reason));
        self.stay_or_switch_over(cx);
        self.publish_flow(cx);
    }

    fn stay_or_switch_over(&mut self, cx: &Context) {
        if cx.shutdown.is_requested() {
            _ = self.begin_switchover(None, cx); // retried at each tick until the stop times out
        } else {
            self.replication.handle_staying();
        }
    }

    fn in_sync_backups(&self) -> impl Iterator<Item = FollowerStatus> {
        self.replication.followers().filter(|backup| backup.in_sync)
    }
}
