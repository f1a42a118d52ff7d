//! Rule 9: checks a backup's log against the primary's before the backup is accepted. Detects a log of another cluster,
//! and a rollback of the backup's or the primary's store.

use understudy_election::Continuity;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Member};

use super::{Primary, PrimaryOutput, StreamId};
use crate::message::{Hello, PrimaryMessage};

impl Primary {
    /// Sets what the Lease that elected this primary records about the log.
    pub fn set_continuity(&mut self, continuity: Continuity) {
        self.continuity = Some(continuity);
    }

    pub(super) fn send_log_id(&self, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        if let Some(log_id) = self.history.log_id() {
            out.push(PrimaryOutput::Send(stream, PrimaryMessage::LogId(log_id)));
        }
    }

    /// Why the backup's log is not a copy of this one, if it is not.
    pub(super) fn foreign_log(&self, hello: &Hello) -> Option<String> {
        let own = self.history.log_id()?;
        let theirs = hello.history.foreign_id(own)?;
        Some(format!(
            "the data directory of {} belongs to another cluster: it holds log {theirs}, and this cluster has log {own}",
            hello.follower.name
        ))
    }

    /// Why this primary must step down, if the backup has committed records beyond `common` that no forced election or
    /// Lease recovery has given up.
    pub(super) fn own_rollback(&self, hello: &Hello, common: Index) -> Option<String> {
        let committed = hello.history.position_at(hello.history.committed());
        // A log without an ID may be another cluster's, and must not bring this one down.
        let is_same_log = hello.history.log_id() == self.history.log_id();
        let is_protected =
            is_same_log && committed.epoch >= self.continuity?.since && !is_broken(Variant::DiscardCommitted);
        let follower = &hello.follower.name;
        (committed.index > common && is_protected).then(|| {
            format!(
                "this volume was rolled back: {follower} has committed records up to {committed}, and this log \
                 matches only up to record {common}. This replica stops being the primary and will resync. If no \
                 other in-sync replica is left, force the election of the replica with the most recent intact volume"
            )
        })
    }

    /// Whether `member` can be elected although its log, which matches up to `common`, lacks committed records.
    pub(super) fn is_rolled_back(&self, member: &Member, common: Index) -> bool {
        let by_lease = self.continuity.map(|continuity| continuity.committed.index).unwrap_or_default();
        let committed = self.commit.committed().max(self.history.committed()).max(by_lease);
        let is_member = self.commit.awaited() != Some(member) && self.commit.counted().any(|other| other == member);
        is_member && common < committed && !is_broken(Variant::KeepRolledBack)
    }
}
