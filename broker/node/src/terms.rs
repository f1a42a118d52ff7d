//! The changes of primary that the Lease has shown to this process. They are only displayed.

use std::time::Duration;

use understudy_election::{Cause, Lease};
use understudy_record::{Epoch, ReplicaName};

use crate::Shared;

/// The start of one primary's term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TermStart {
    pub epoch: Epoch,
    pub primary: ReplicaName,
    pub previous: Option<ReplicaName>,
    /// `None` if an earlier release wrote the Lease.
    pub cause: Option<Cause>,
    /// When this process learnt of it, in Unix milliseconds.
    pub wall_ms: u64,
    /// From the loss of the previous primary, or the start of the switchover, until the first commit.
    pub duration: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct Terms {
    /// The highest epoch that was assigned, and its primary.
    last: Option<(Epoch, Option<ReplicaName>)>,
    /// This replica's own term until its first commit, and when the interruption began.
    starting: Option<(TermStart, Duration)>,
    /// When the followed primary last sent something, or its connection was reset.
    last_contact: Option<Duration>,
}

/// What the node knows when it sees a Lease.
pub(crate) struct Moment {
    pub(crate) now: Duration,
    pub(crate) wall_ms: u64,
    pub(crate) is_elected: bool,
    pub(crate) has_lost_primary: bool,
}

impl Terms {
    pub(crate) fn note_contact(&mut self, now: Duration) {
        self.last_contact = Some(now);
    }

    pub(crate) fn observe(&mut self, lease: &Lease, moment: &Moment, shared: &Shared) {
        let epoch: Epoch = lease.epoch();
        if let Some((given, _)) = self.last.as_mut().filter(|(given, _)| epoch <= *given) {
            *given = lease.given().max(*given);
            return;
        }
        let holder: Option<ReplicaName> = lease.holder().map(|holder| holder.name.clone());
        let before = self.last.replace((lease.given(), holder.clone()));
        self.starting = None;
        let is_first: bool = epoch == Epoch(1) || lease.cause().is_some_and(|cause| cause.name() == "NewCluster");
        // The first Lease that a process reads may be of any age, unless it names that process.
        let Some(primary) = holder.filter(|_| !is_first && (before.is_some() || moment.is_elected)) else { return };
        let previous = before.filter(|(given, _)| given.0 + 1 == epoch.0).and_then(|(_, holder)| holder);
        let start: TermStart =
            TermStart { epoch, primary, previous, cause: lease.cause(), wall_ms: moment.wall_ms, duration: None };
        let lost_at: Option<Duration> = self.last_contact.filter(|_| moment.has_lost_primary);
        self.starting =
            interrupted_at(lease, moment, lost_at).filter(|_| moment.is_elected).map(|at| (start.clone(), at));
        shared.note_term(start);
    }

    /// The epoch whose first commit is awaited.
    pub(crate) fn starting(&self) -> Option<Epoch> {
        self.starting.as_ref().map(|(start, _)| start.epoch)
    }

    pub(crate) fn handle_first_commit(&mut self, now: Duration, shared: &Shared) {
        if let Some((start, since)) = self.starting.take() {
            shared.note_term(TermStart { duration: now.checked_sub(since), ..start });
        }
    }
}

fn interrupted_at(lease: &Lease, moment: &Moment, lost_at: Option<Duration>) -> Option<Duration> {
    let Some(paused_ms) = lease.cause()?.paused_ms() else {
        // A replica from outside the in-sync set may have lost the primary long before the clients did.
        return lost_at.filter(|_| lease.continuity().since < lease.epoch());
    };
    // This compares two brokers' wall clocks, because only the former primary knows when it paused its publishers.
    let written_ms: u64 = u64::try_from(lease.renewed_at()?.0 / 1000).ok()?;
    let ago_ms: u64 = moment.wall_ms.checked_sub(written_ms.checked_sub(paused_ms.into())?)?;
    moment.now.checked_sub(Duration::from_millis(ago_ms))
}
