//! Who is in the set: members leave it before a confirm goes out without them, newcomers hold everything before they
//! join (rule 4), and a primary that can do neither closes its clients (rule 6).

use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Identity, Member};

use super::{JOIN_LAG_BYTES, Lost, Primary, PrimaryOutput};
use crate::commit::{InSyncSet, ProposeError};

impl Primary {
    /// Rule 4: the set loses its lost members by a swap, before any confirm goes out without them.
    pub(super) fn shrink(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let overdue = self.lost.iter().filter(|(_, lost)| now.saturating_sub(lost.since) >= lost.grace);
        let overdue: InSyncSet = overdue.map(|(member, _)| member.clone()).collect();
        let leavers: InSyncSet = self.commit.in_force().intersection(&overdue).cloned().collect();
        // Before this epoch is on the own disk nobody is answered (rule 2), and while this disk hangs a confirm would rest on the others
        // alone: who has come is not lost, and who is to take over has to be in the set.
        let all_stay = self.leaving || !self.epoch_is_durable || self.own_journal_hangs(now);
        let is_overdue = self.commit.counted().any(|member| overdue.contains(member));
        match is_overdue && !(all_stay && self.lease_answers) {
            true => _ = self.isolated_since.get_or_insert(now),
            // Every member of every set that may be in force acknowledges, or the Lease is still this primary's: nobody else was elected.
            false => self.isolated_since = None,
        }
        if is_broken(Variant::ShrinkWithoutLease) && self.isolated_since.is_some() {
            self.commit.pretend_without(&leavers);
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

    /// It makes no progress, though it has what to write.
    pub(super) fn own_journal_hangs(&self, now: Duration) -> bool {
        let is_behind = self.own_durable < self.last().index;
        is_behind && now.saturating_sub(self.own_progress) >= self.config.backup_timeout
    }

    /// Rule 6: a member is lost and the Lease cannot be changed. Another primary may have been elected with that member.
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

    /// Rule 4's other half: a newcomer is awaited first, then proposed.
    pub(super) fn admit(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        // A stopping primary that is the only member needs a newcomer as its successor.
        if self.leaving && self.commit.in_force().len() > 1 || !self.lease_answers {
            return self.commit.forget_newcomer(); // no swap has named it, and the next would not come into force soon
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
        let end = self.recent.next();
        let ready = self.followers.values().find(|follower| {
            let durable = self.commit.durable_on(&follower.member);
            // One whose journal has not answered since it came hangs perhaps, whatever it acknowledged on an earlier stream: the
            // confirms that its leaving has set free would wait for it again.
            let current =
                follower.has_acknowledged && follower.next == end && follower.in_flight_bytes <= JOIN_LAG_BYTES;
            let whole = follower.floor.is_some_and(|floor| durable >= floor) && durable >= self.commit.epoch_start()
                || is_broken(Variant::AdmitTooEarly);
            // A name stands once in a set: its earlier store has to leave before this one joins.
            let is_new = !self.commit.counted().any(|member| member.name == follower.member.name);
            current && whole && is_new && !self.is_too_slow_to_join(&follower.identity)
        });
        let Some(newcomer) = ready.map(|follower| follower.member.clone()) else { return };
        if self.commit.await_newcomer(newcomer).is_ok() {
            self.awaiting_since = now;
            self.admit(now, out);
        }
    }

    /// A follower that comes again has lost its earlier stream; one that comes with another store, or another process
    /// where the process counts, has lost its place in the set for good.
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

    /// Only of members: of others it makes no difference. The shorter grace counts.
    pub(super) fn mark_lost(&mut self, now: Duration, member: Member, grace: Duration) {
        if self.commit.counted().any(|counted| *counted == member) {
            let lost = self.lost.entry(member).or_insert(Lost { since: now, grace });
            lost.grace = lost.grace.min(grace);
        }
    }

    /// Nobody could leave the set before this moment: whoever is lost has as long to come as after a reset, if not longer. Without the
    /// Lease's store nobody leaves now either, and how long they have been away counts (rule 6).
    pub(super) fn prolong_grace(&mut self, now: Duration) {
        if !self.lease_answers {
            return;
        }
        let grace = self.reset_grace();
        for lost in self.lost.values_mut().filter(|lost| lost.since + lost.grace < now + grace) {
            *lost = Lost { since: now, grace };
        }
    }

    /// A reset is an ended process or a moment's break: long enough to tell them apart, no longer.
    pub(super) fn reset_grace(&self) -> Duration {
        self.config.backup_timeout / 4
    }
}
