//! Decides the primary's Lease requests, one at a time: renewals, changes of the in-sync set, switchovers, raises of
//! the cluster version, and restoring a deleted Lease. The caller sends them. This module knows what a response or a
//! timeout proves (rule 3), and when the Lease demotes this primary (rule 5).

use std::collections::BTreeSet;
use std::time::Duration;

use understudy_election::{Incarnation, Lease, NotHolder, Stored, Version};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::ClusterVersion;
use understudy_record::{Epoch, Identity, LogId, Position};

use crate::commit::{InSyncSet, SwapOutcome};

/// The pause after an error: long enough to spare a struggling API server, short enough to notice its recovery soon.
const RETRY: Duration = Duration::from_millis(250);

/// The Lease store counts as unavailable once requests have failed or gone unanswered for this long.
const UNAVAILABLE_AFTER: Duration = Duration::from_secs(1);

/// Renewals per lease duration. Half a duration leaves time for an unanswered request, which takes two seconds or more.
/// A late renewal is harmless too: a backup that reaches the primary starts no election.
const RENEWALS: u32 = 2;

/// No pause. This is also safe after a conflict, because the next request is then a read.
const RETRY_AT_ONCE: Duration = Duration::ZERO;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LeaseRequest {
    Read,
    /// Compare-and-swap.
    Swap {
        expected: Version,
        lease: Lease,
    },
    /// Creates a blank Lease in place of a deleted one. A later compare-and-swap restores the content (rule 7).
    Create,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LeaseAnswer {
    Read(Stored),
    /// The update or creation succeeded.
    Written(Version),
    /// Another write came first. This request has no effect and never will.
    Conflict,
    /// The API server rejected the request, for this reason.
    Refused(String),
    /// No response arrived. The request may have taken effect, or may do so later.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeeperOutput {
    /// For [`Primary::handle_outcome`](crate::Primary::handle_outcome).
    Outcome(SwapOutcome),
    /// The Lease has another epoch or holder, so this primary must step down (rule 5).
    Demoted { epoch: Epoch, holder: Option<Identity> },
    /// The first write succeeded. For [`Primary::handle_lease_held`](crate::Primary::handle_lease_held) (rule 7).
    Held,
    /// A request failed. The caller logs this text.
    Trouble(String),
}

/// The requested update would produce an invalid Lease.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the requested Lease update is invalid: {0}")]
pub struct InvalidUpdate(String);

/// What the store holds after the Lease was deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Deleted {
    Absent,
    Blank(Version),
}

/// The primary's Lease writer. The caller alternates [`Self::poll_request`] and [`Self::handle_answer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseKeeper {
    me: Identity,
    epoch: Epoch,
    duration: Duration,
    /// The newest Lease known to have been stored. Every update is derived from it and expects `version`.
    known: Lease,
    version: Version,
    /// One of this primary's own writes has succeeded (rule 7).
    has_written: bool,
    deleted: Option<Deleted>,
    /// The proposed set. It is written again and again until the Lease is known to hold it.
    proposed: Option<InSyncSet>,
    /// During a switchover: the successor, and the members that stay in the set.
    successor: Option<(Identity, BTreeSet<Identity>)>,
    /// The version to raise the cluster to.
    raise_to: Option<ClusterVersion>,
    /// The ID and commit position of the primary's log, which every write records (rule 9).
    log_id: Option<LogId>,
    committed: Position,
    in_flight: Option<LeaseRequest>,
    /// The next request must be a read: after a conflict, or while the Lease is missing or blank.
    must_read: bool,
    next_renewal: Duration,
    not_before: Duration,
    /// When the first request since the last success or conflict was sent.
    unanswered_since: Option<Duration>,
}

impl LeaseKeeper {
    /// `known` is the Lease that elected this process. The first renewal is due at once.
    pub fn new(now: Duration, me: Identity, known: Lease, version: Version, duration: Duration) -> Self {
        Self {
            me,
            epoch: known.epoch(),
            duration,
            known,
            version,
            has_written: false,
            deleted: None,
            proposed: None,
            successor: None,
            raise_to: None,
            log_id: None,
            committed: Position::default(),
            in_flight: None,
            must_read: false,
            next_renewal: now,
            not_before: now,
            unanswered_since: None,
        }
    }

    /// Whether the Lease exists and its store responds, so that a change of the set can be expected to succeed soon.
    pub fn answers(&self, now: Duration) -> bool {
        self.deleted.is_none()
            && self.unanswered_since.is_none_or(|since| now.saturating_sub(since) < UNAVAILABLE_AFTER)
    }

    /// Writes the set of a [`PrimaryOutput::ProposeSet`](crate::PrimaryOutput::ProposeSet) to the Lease (rule 4).
    pub fn propose(&mut self, set: InSyncSet) {
        self.proposed = Some(set);
        self.not_before = RETRY_AT_ONCE;
    }

    /// Sets what the next write records about the log. It causes no write of its own.
    pub fn set_log(&mut self, log_id: Option<LogId>, committed: Position) {
        (self.log_id, self.committed) = (log_id, committed);
    }

    /// Raises the cluster version. No client waits for this, so every other update goes first.
    pub fn raise(&mut self, version: ClusterVersion) {
        self.raise_to = Some(version).filter(|version| *version > self.known.cluster_version());
    }

    /// The cluster version in the newest Lease known to have been stored.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.known.cluster_version()
    }

    /// Starts a switchover: one update elects `successor`, and keeps it and the `reachable` members in the set.
    pub fn hand_over(&mut self, successor: Identity, reachable: BTreeSet<Identity>) {
        self.successor = Some((successor, reachable));
        self.not_before = RETRY_AT_ONCE;
    }

    /// The successor of the switchover in progress.
    pub fn successor(&self) -> Option<&Identity> {
        self.successor.as_ref().map(|(successor, _)| successor)
    }

    /// Whether the request in flight would make `successor` the holder.
    pub fn is_electing(&self, successor: &Identity) -> bool {
        matches!(&self.in_flight, Some(LeaseRequest::Swap { lease, .. }) if lease.holder() == Some(successor))
    }

    /// Cancels the switchover. An update that was already sent may still elect the successor, and demote this primary.
    pub fn give_up_hand_over(&mut self) {
        self.successor = None;
    }

    /// The proposed set, while its outcome is unknown.
    pub fn proposed(&self) -> Option<&InSyncSet> {
        self.proposed.as_ref()
    }

    /// Whether the Lease is missing or blank.
    pub fn is_deleted(&self) -> bool {
        self.deleted.is_some()
    }

    /// Identifies the blank Lease that this primary has seen and may restore (rule 7).
    pub fn blank(&self) -> Option<&Incarnation> {
        match &self.deleted {
            Some(Deleted::Blank(version)) => Some(version.incarnation()),
            Some(Deleted::Absent) | None => None,
        }
    }

    /// Returns the next request, if one is due and none is in flight.
    ///
    /// `may_renew` says that the journal makes progress: a primary that cannot write must not look alive. `hears_all`
    /// permits restoring a deleted Lease (rule 7). It says that every member is connected in this epoch and, if there
    /// is a [`Self::blank`] Lease, has acknowledged a record that was appended after that Lease was seen.
    ///
    /// # Errors
    /// If the update would produce an invalid Lease. It is tried again after a pause.
    pub fn poll_request(
        &mut self,
        now: Duration,
        may_renew: bool,
        hears_all: bool,
    ) -> Result<Option<LeaseRequest>, InvalidUpdate> {
        let renewal_due = may_renew && (now >= self.next_renewal || self.raise_to.is_some());
        let due = self.must_read
            || self.deleted.is_some()
            || self.proposed.is_some()
            || self.successor.is_some()
            || renewal_due;
        if self.in_flight.is_some() || !due || now < self.not_before {
            return Ok(None);
        }
        let request = match self.deleted.clone() {
            _ if self.must_read => LeaseRequest::Read,
            Some(_) if !hears_all => {
                self.not_before = now + RETRY;
                self.must_read = true; // an elector may recover the Lease meanwhile
                return Ok(None);
            }
            Some(Deleted::Absent) => LeaseRequest::Create,
            Some(Deleted::Blank(expected)) => {
                let lease = self.known.as_it_was(&self.me, self.duration);
                LeaseRequest::Swap {
                    expected,
                    lease: self.or_back_off(now, lease)?.with_log(self.log_id, self.committed),
                }
            }
            None => {
                let lease = self.next_lease();
                LeaseRequest::Swap {
                    expected: self.version.clone(),
                    lease: self.or_back_off(now, lease)?.with_log(self.log_id, self.committed),
                }
            }
        };
        self.in_flight = Some(request.clone());
        self.unanswered_since.get_or_insert(now);
        Ok(Some(request))
    }

    fn or_back_off<E: std::fmt::Display>(
        &mut self,
        now: Duration,
        lease: Result<Lease, E>,
    ) -> Result<Lease, InvalidUpdate> {
        lease.map_err(|error| {
            self.not_before = now + RETRY;
            InvalidUpdate(error.to_string())
        })
    }

    /// Handles the result of the request in flight.
    pub fn handle_answer(&mut self, now: Duration, answer: LeaseAnswer) -> Vec<KeeperOutput> {
        let request = self.in_flight.take();
        self.not_before = RETRY_AT_ONCE;
        let mut out = Vec::new();
        match answer {
            LeaseAnswer::Read(seen) => {
                self.unanswered_since = None;
                self.must_read = false;
                self.handle_stored(now, seen, &mut out);
            }
            LeaseAnswer::Written(version) => {
                self.unanswered_since = None;
                match request {
                    Some(LeaseRequest::Swap { lease, .. }) => {
                        self.next_renewal = now + self.duration / RENEWALS;
                        self.deleted = None;
                        if !self.has_written && !self.is_deposed_by(&lease) {
                            self.has_written = true;
                            out.push(KeeperOutput::Held);
                        }
                        self.handle_stored(now, Stored::Held(lease, version), &mut out);
                    }
                    Some(LeaseRequest::Create) => self.handle_stored(now, Stored::Blank(version), &mut out),
                    Some(LeaseRequest::Read) | None => {}
                }
            }
            LeaseAnswer::Conflict => {
                self.unanswered_since = None;
                self.must_read = true;
            }
            // Rule 3: the next write settles the outcome, because it expects the same version. Either it succeeds, and
            // the unanswered request never can, or it conflicts, and a read shows what happened.
            LeaseAnswer::Unknown(reason) => {
                self.not_before = now + RETRY;
                if is_broken(Variant::UnknownIsRefused) && self.proposed.take().is_some() {
                    out.push(KeeperOutput::Outcome(SwapOutcome::Refused));
                }
                out.push(KeeperOutput::Trouble(format!("the Lease could not be read or written: {reason}")));
            }
            LeaseAnswer::Refused(reason) => {
                self.not_before = now + RETRY;
                out.push(KeeperOutput::Trouble(format!("the Lease update was rejected: {reason}")));
            }
        }
        out
    }

    /// Handles a Lease from a watch; `None` if it is missing or blank. A watch may be stale, so it can only demote this
    /// primary (rule 5) or cause a read.
    pub fn handle_seen(&mut self, seen: Option<&Lease>) -> Vec<KeeperOutput> {
        match seen {
            None => self.must_read = true,
            Some(lease) if self.is_deposed_by(lease) => return vec![Self::demoted(lease)],
            Some(_) => {}
        }
        Vec::new()
    }

    fn handle_stored(&mut self, now: Duration, seen: Stored, out: &mut Vec<KeeperOutput>) {
        let (lease, version) = match seen {
            Stored::Held(lease, version) => (lease, version),
            Stored::Absent => return self.deleted = Some(Deleted::Absent),
            Stored::Blank(version) => return self.deleted = Some(Deleted::Blank(version)),
        };
        if self.is_deposed_by(&lease) || lease.epoch() < self.epoch {
            // Rule 5. A lower epoch means that the Lease was reset manually, which also ends this primary's role.
            out.push(Self::demoted(&lease));
            return;
        }
        if version == self.version {
            return; // rule 3: an unanswered update may still arrive
        }
        if self.deleted.take().is_some() {
            self.next_renewal = now;
        }
        // A cluster version that was lowered manually is raised again.
        let raise_to = self.raise_to.max(Some(self.known.cluster_version()));
        self.raise_to = raise_to.filter(|version| *version > lease.cluster_version());
        (self.known, self.version) = (lease, version);
        if self.proposed.as_ref().is_some_and(|proposed| proposed == self.known.in_sync()) {
            self.proposed = None;
            out.push(KeeperOutput::Outcome(SwapOutcome::Applied));
        }
    }

    fn is_deposed_by(&self, lease: &Lease) -> bool {
        lease.epoch() > self.epoch || (lease.epoch() == self.epoch && lease.holder() != Some(&self.me))
    }

    fn demoted(lease: &Lease) -> KeeperOutput {
        KeeperOutput::Demoted { epoch: lease.epoch(), holder: lease.holder().cloned() }
    }

    /// A proposed set goes first, because a switchover elects from its outcome. Then come a raise and a renewal.
    fn next_lease(&mut self) -> Result<Lease, NotHolder> {
        if let Some(set) = &self.proposed {
            return self.known.with_set(&self.me, set.clone());
        }
        if let Some((successor, reachable)) = &self.successor {
            if let Ok(lease) = self.known.elect(successor, reachable) {
                return Ok(lease);
            }
            self.successor = None; // the successor has left the set
        }
        if let Some(version) = self.raise_to {
            return self.known.raised(&self.me, version);
        }
        self.known.renewed(&self.me, self.duration)
    }
}

#[cfg(test)]
mod tests;
