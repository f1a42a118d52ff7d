//! Detects changes of primary in the Lease, determines their cause, and records them for the status and for events.

use std::time::Duration;

use understudy_crds::FailoverRecord;
use understudy_election::{Contact, Lease};
use understudy_record::{Epoch, Identity, ReplicaName};

use super::cause::{self, Cause};
use super::history::{Change, History};
use crate::supervisor::context::{Context, timestamp};
use crate::supervisor::observe::Observer;

/// Events kept while the status cannot be written. Later changes appear only in the status.
const MAX_PENDING_EVENTS: usize = 10;

/// How long after a terminating primary's exit its own Lease update may arrive. Backups would wait for the Lease to expire.
const WATCH_LAG: Duration = Duration::from_secs(1);

/// A change of primary that this operator has initiated.
pub(crate) struct ExpectedChange {
    pub(crate) epoch: Epoch,
    pub(crate) reason: &'static str,
    pub(crate) why: String,
}

#[derive(Clone, PartialEq, Eq)]
struct Term {
    epoch: Epoch,
    holder: Option<Identity>,
}

/// A term that the Lease shows for the first time.
pub(crate) struct NewTerm {
    term: Term,
    /// The previous primary.
    from: Option<String>,
    is_first_read: bool,
    is_in_status: bool,
}

impl NewTerm {
    /// Whether an earlier operator has already recorded this term.
    pub(crate) fn is_in_status(&self) -> bool {
        self.is_in_status
    }
}

pub(crate) struct PrimaryChanges {
    term: Option<Term>,
    expected: Option<ExpectedChange>,
    history: History,
    /// Reasons and messages of events that wait for the next status write.
    pending_events: Vec<(&'static str, String)>,
}

impl PrimaryChanges {
    pub(crate) fn new(cx: &Context) -> Self {
        let history = cx.assignment.status.as_ref().map(|status| History::of(&status.failovers)).unwrap_or_default();
        Self { term: None, expected: None, history, pending_events: Vec::new() }
    }

    pub(crate) fn records(&self) -> &[FailoverRecord] {
        self.history.records()
    }

    /// `None` unless the primary is unreachable, or a new one does not yet serve behind the Service.
    pub(crate) fn phase_began(&self) -> Option<Duration> {
        self.history.phase_began()
    }

    pub(crate) fn expect_switchover(&mut self, change: ExpectedChange) {
        self.expected = Some(change);
    }

    /// Forgets a failed switchover, so that a later failover is not attributed to it.
    pub(crate) fn abandon_switchover(&mut self, reason: &str) {
        self.expected.take_if(|change| change.reason == reason);
    }

    /// Returns the change that was expected before, for [`Self::abandon_election`].
    pub(crate) fn begin_election(&mut self, now: Duration, change: ExpectedChange) -> Option<ExpectedChange> {
        self.history.note_decided(now);
        self.expected.replace(change)
    }

    /// Another Lease update came first, possibly the switchover that `displaced` describes.
    pub(crate) fn abandon_election(&mut self, displaced: Option<ExpectedChange>) {
        self.expected = displaced;
        self.history.note_overtaken();
    }

    /// Returns the Lease's term if it is new. Pass it to [`Self::record`].
    pub(crate) fn detect(&mut self, cx: &Context, lease: &Lease) -> Option<NewTerm> {
        let term = Term { epoch: lease.epoch(), holder: lease.holder().cloned() };
        // The Lease has no holder between a restart of the primary and the election. That gap is not a term.
        if term.holder.is_none() && self.term.is_some() {
            return None;
        }
        match self.term.replace(term.clone()) {
            Some(before) if before == term => None,
            Some(before) => {
                let from = before.holder.map(|holder| holder.name.to_string());
                Some(NewTerm { term, from, is_first_read: false, is_in_status: false })
            }
            None => {
                let status = cx.assignment.status.as_ref();
                let from = status.and_then(|status| status.primary.clone());
                let epoch = status.and_then(|status| u64::try_from(status.epoch?).ok());
                Some(NewTerm { is_in_status: epoch == Some(term.epoch.0), term, from, is_first_read: true })
            }
        }
    }

    /// `was_requested`: this operator had asked the previous primary for a switchover.
    pub(crate) fn record(&mut self, cx: &Context, observer: &Observer, new: NewTerm, was_requested: bool) {
        let NewTerm { term: Term { epoch, holder }, from, is_first_read, is_in_status } = new;
        let Some(holder) = holder.filter(|_| !is_in_status) else { return };
        let expected = self.expected.take().filter(|change| change.epoch == epoch);
        let (watched, own) = (!is_first_read || from.is_none(), expected.is_some());
        let pod = from.as_ref().and_then(|from| observer.pods().get(&ReplicaName::new(from)));
        let is_terminating = pod.is_some_and(|pod| pod.deleting);
        let was_running =
            self.history.missed_since().is_none_or(|since| is_terminating && cx.now() < since + WATCH_LAG);
        let cause = match (expected, &from) {
            (Some(ExpectedChange { reason, why, .. }), _) => Cause::Own { reason, why },
            (None, _) if observer.follows_slow_disk() => Cause::SlowDisk,
            (None, _) if !watched => Cause::Meanwhile,
            (None, Some(_)) if was_running => Cause::HandedOver { pod_goes: !was_requested && is_terminating },
            (None, _) => Cause::Brokers,
        };
        let events = cause::events(from.as_deref(), holder.name.as_str(), epoch, &cause);
        let room = MAX_PENDING_EVENTS.saturating_sub(self.pending_events.len());
        self.pending_events.extend(events.into_iter().take(room));
        let change =
            Change { from, to: holder.name.to_string(), epoch, reason: cause.reason().to_owned(), watched, own };
        self.history.begin(cx.now(), timestamp(), change);
    }

    /// Call after a status write. If events were published before it, a restarted operator would publish them again.
    pub(crate) fn publish_events(&mut self, cx: &Context) {
        for (reason, note) in self.pending_events.drain(..) {
            cx.events.normal(reason, "Elect", note);
        }
    }

    /// Records when the primary first became unreachable, which the operator counts as the start of a failover.
    pub(crate) fn note_contact(&mut self, now: Duration, observer: &Observer) {
        let Some(holder) = observer.lease().and_then(Lease::holder) else { return };
        match observer.state().replica(&holder.name).map(|replica| (replica.contact(now), replica.identity())) {
            Some((Contact::Reachable, identity)) if identity == Some(holder) => self.history.note_reachable(),
            Some((Contact::Lost { since, .. }, _)) => self.history.note_missed(timestamp(), since),
            _ => self.history.note_missed(timestamp(), now),
        }
    }

    pub(crate) fn note_serving(&mut self, cx: &Context, observer: &Observer) {
        let now = cx.now();
        if let Some(primary) = observer.serving(now) {
            self.history.note_serving(now, timestamp(), Epoch(primary.epoch));
        }
    }

    pub(crate) fn note_routed(&mut self, now: Duration, epoch: Epoch) {
        self.history.note_routed(now, epoch);
    }
}
