//! Confirms from memory: how far every member of the in-sync set has received the log, whether or not it is on disk.
//!
//! This position only releases the confirms of transient messages. The commit, elections and the checks of rule 9 do
//! not use it, so a member that restarts and lacks such records is still a valid member.
//!
//! A receipt counts only while its stream is open, because the next stream may come from a restarted process (rule 3).
//! Every acknowledgement carries a receipt, so a backup that acknowledges only after its sync is merely slower.

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Index, Member};

use super::{Primary, PrimaryOutput};

impl Primary {
    /// From now on, reports [`PrimaryOutput::Received`].
    pub fn enable_confirms_from_memory(&mut self) {
        self.received.get_or_insert_default();
    }

    /// Whether a member may lack a message that this primary or an earlier one has confirmed from memory. That happens
    /// only after the member has restarted, or has not acknowledged on its current stream.
    pub fn may_lack_confirmed(&self, member: &Identity) -> bool {
        let member = member.member(self.config.replicated_only);
        let inherited = self.commit.epoch_start().previous();
        self.received.is_some_and(|received| self.received_by(&member) < received.max(inherited))
    }

    /// Rule 4: whether a newcomer has everything that this primary has confirmed from memory.
    pub(super) fn has_receipts(&self, newcomer: &Member) -> bool {
        self.received.is_none_or(|received| self.received_by(newcomer) >= received)
    }

    pub(super) fn advance_received(&mut self, out: &mut Vec<PrimaryOutput>) {
        let Some(before) = self.received else { return };
        // The first commit shows that every member has stored this epoch (rule 2), and that this primary has written
        // the Lease (rule 7).
        if self.commit.committed() < self.commit.epoch_start() || self.is_below_min_in_sync() {
            return;
        }
        let backups = self.commit.counted().filter(|member| **member != self.member);
        let receipts = backups.map(|member| self.received_by(member));
        let by_all = if is_broken(Variant::ConfirmAtFirstReceipt) { receipts.max() } else { receipts.min() };
        let received = by_all.unwrap_or(self.last().index);
        if received > before {
            self.received = Some(received);
            out.push(PrimaryOutput::Received(received));
        }
    }

    fn received_by(&self, backup: &Member) -> Index {
        let stream = self.followers.values().find(|follower| follower.member == *backup);
        stream.map_or(Index(0), |follower| follower.received).max(self.commit.durable_on(backup))
    }
}
