//! Changes the in-sync set (rule 4). A member leaves before anything is confirmed without it, and a backup joins only
//! with every confirmed record. A primary that cannot remove a lost member closes its clients (rule 6).

use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Member};

use super::{Follower, JOIN_LAG_BYTES, Lost, Primary, PrimaryOutput};
use crate::commit::{InSyncSet, ProposeError};

impl Primary {
    /// Proposes the set without the lost members whose grace period has ended (rule 4), and tracks isolation (rule 6).
    pub(super) fn shrink(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let overdue = self.lost.iter().filter(|(_, lost)| now.saturating_sub(lost.since) >= lost.grace);
        let overdue: InSyncSet = overdue.map(|(member, _)| member.clone()).collect();
        let leavers: InSyncSet = self.commit.in_force().intersection(&overdue).cloned().collect();
        // Rule 4: no member is removed while this primary may need a successor from the set: during a switchover, while
        // its disk hangs, or before its epoch is on disk. In the last case it has not answered any backup yet (rule 2).
        let all_stay = self.leaving || !self.epoch_is_durable || self.own_journal_hangs(now);
        let is_overdue = self.commit.counted().any(|member| overdue.contains(member));
        match is_overdue && !(all_stay && self.is_lease_available) {
            true => _ = self.isolated_since.get_or_insert(now),
            // Not isolated: no member is overdue, or members are kept on purpose while the Lease is reachable.
            false => self.isolated_since = None,
        }
        if is_broken(Variant::ShrinkWithoutLease) && self.isolated_since.is_some() {
            self.commit.shrink_without_lease(&leavers);
            return;
        }
        self.judge_isolation(now, out);
        if leavers.is_empty() || all_stay {
            return;
        }
        match self.commit.propose_without(&leavers) {
            Ok(set) => out.push(PrimaryOutput::ProposeSet(set)),
            Err(ProposeError::Outstanding | ProposeError::NoChange) => {}
            Err(error) => unreachable!("members other than the primary are proposed to leave: {error}"),
        }
    }

    /// Whether the local journal has records to write and has made no progress for one backup timeout.
    pub(super) fn own_journal_hangs(&self, now: Duration) -> bool {
        let is_behind = self.own_durable < self.last().index;
        is_behind && now.saturating_sub(self.own_progress) >= self.config.backup_timeout
    }

    /// Rule 6: closes the clients when a lost member could not be removed for one lease duration, because that member
    /// may have been elected. Serves them again when the member returns or is removed.
    fn judge_isolation(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let isolated = self.isolated_since.is_some_and(|since| now.saturating_sub(since) >= self.config.lease_duration);
        if isolated && self.serving {
            self.serving = false;
            out.push(PrimaryOutput::CloseClients(
                "a replica is unreachable and the Lease cannot be updated, so another primary may have been elected"
                    .into(),
            ));
        } else if !isolated && !self.serving {
            self.serving = true;
            out.push(PrimaryOutput::ServeClients);
        }
    }

    /// Adds a backup in two steps (rule 4): commits start to wait for it, and it is proposed once it has caught up.
    pub(super) fn admit(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        // A stopping primary that is the only member needs a newcomer as its successor.
        if self.leaving && self.commit.in_force().len() > 1 || !self.is_lease_available {
            return self.commit.forget_newcomer(); // safe, because no Lease update has named it
        }
        if let Some(newcomer) = self.commit.awaited().cloned() {
            let stream = self.followers.iter().find(|(_, follower)| follower.member == newcomer);
            let Some(stream) = stream.map(|(stream, _)| *stream) else { return self.commit.forget_newcomer() };
            match self.has_receipts(&newcomer).then(|| self.commit.propose_awaited()) {
                Some(Ok(set)) => out.push(PrimaryOutput::ProposeSet(set)),
                None | Some(Err(ProposeError::NotCaughtUp { .. }))
                    if now.saturating_sub(self.awaiting_since) >= self.config.backup_timeout =>
                {
                    self.commit.forget_newcomer();
                    self.close(now, stream, "the backup did not catch up in time to join the in-sync set", out);
                }
                None | Some(Err(_)) => {}
            }
            return;
        }
        let ready = self.followers.values().find(|follower| {
            let durable = self.commit.durable_on(&follower.member);
            // Rule 4: the backup must have acknowledged on this stream. Otherwise its disk may still hang, and it would
            // block the confirms that its removal has just released.
            let current = follower.has_acknowledged
                && (self.is_near_end(follower) || self.outliers.is_turn_of(&follower.identity));
            let complete = follower.floor.is_some_and(|floor| durable >= floor) && durable >= self.commit.epoch_start()
                || is_broken(Variant::AdmitTooEarly);
            // A set lists a name only once, so the replica's previous store must leave before this one joins.
            let is_new = !self.commit.counted().any(|member| member.name == follower.member.name);
            current && complete && is_new && !self.is_too_slow_to_join(&follower.identity)
        });
        let Some(newcomer) = ready.map(|follower| follower.member.clone()) else { return };
        if self.commit.await_newcomer(newcomer).is_ok() {
            self.awaiting_since = now;
            self.admit(now, out);
        }
    }

    /// Whether commits would wait only briefly for this backup.
    pub(super) fn is_near_end(&self, follower: &Follower) -> bool {
        follower.next == self.recent.next() && follower.in_flight_bytes <= JOIN_LAG_BYTES
    }

    /// Closes the earlier streams of a reconnecting replica. If it returns with another store, or with another process
    /// where the set lists processes, its old member is lost without a grace period (rules 3 and 8).
    pub(super) fn drop_streams_of(&mut self, now: Duration, identity: &Identity, out: &mut Vec<PrimaryOutput>) {
        let earlier = self.followers.iter().filter(|(_, follower)| follower.identity.name == identity.name);
        for stream in earlier.map(|(stream, _)| *stream).collect::<Vec<_>>() {
            self.close(now, stream, "replaced by a newer connection of the same replica", out);
        }
        let gone = self.commit.counted().filter(|member| member.name == identity.name && !member.is(identity));
        for member in gone.cloned().collect::<Vec<_>>() {
            self.mark_lost(now, member, Duration::ZERO);
        }
    }

    /// Starts a member's grace period, or shortens one that is running. Does nothing for a backup outside the set.
    pub(super) fn mark_lost(&mut self, now: Duration, member: Member, grace: Duration) {
        if self.commit.counted().any(|counted| *counted == member) {
            let lost = self.lost.entry(member).or_insert(Lost { since: now, grace });
            lost.grace = lost.grace.min(grace);
        }
    }

    /// Called when members can be removed again. Gives each lost member at least the grace period of a reset, from now.
    /// Does nothing while the Lease store is unavailable, because the whole absence then counts as isolation (rule 6).
    pub(super) fn prolong_grace(&mut self, now: Duration) {
        if !self.is_lease_available {
            return;
        }
        let grace = self.reset_grace();
        for lost in self.lost.values_mut().filter(|lost| lost.since + lost.grace < now + grace) {
            *lost = Lost { since: now, grace };
        }
    }

    /// The grace period after a connection reset: just long enough to tell a brief interruption from an ended process.
    pub(super) fn reset_grace(&self) -> Duration {
        self.config.backup_timeout / 4
    }
}
