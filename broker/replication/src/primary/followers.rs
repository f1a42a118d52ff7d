//! What followers say, from the first word to the last: who is welcome and from where, what is durable there, how the end of a
//! stream is taken. What they are sent is in `streams`.

use std::time::Duration;

use understudy_record::{Frame, Index, Member};

use super::syncs::Receiver;
use super::{Follower, LogReadError, Primary, PrimaryOutput, StreamId};
use crate::message::{Acknowledge, Hello, PrimaryMessage, Resume, Welcome};

impl Primary {
    /// A follower's first word. `live_messages`: what a base would carry, to weigh it against the log.
    pub fn handle_hello(
        &mut self,
        now: Duration,
        stream: StreamId,
        hello: &Hello,
        live_messages: u64,
        out: &mut Vec<PrimaryOutput>,
    ) {
        // Rule 9 comes first: an epoch of another log says nothing about this primary.
        if let Some(why) = self.foreign_log(hello) {
            self.drop_streams_of(now, &hello.follower, out);
            self.send_log_id(stream, hello, out);
            return self.refuse(stream, &why, out);
        }
        if hello.epoch > self.epoch {
            self.refuse(stream, "the backup knows a higher epoch", out);
            out.push(PrimaryOutput::Demote { epoch: hello.epoch });
            return;
        }
        if hello.follower.name == self.config.me.name {
            self.refuse(stream, "the backup has the same name as the primary", out);
            return;
        }
        // Rule 2: nothing leaves under an epoch that a crash would make this store forget. An epoch that only others knew of
        // could be given out again, once the Lease is gone.
        if !self.epoch_is_durable {
            self.early.insert(stream, (hello.clone(), live_messages));
            return;
        }
        self.drop_streams_of(now, &hello.follower, out);
        let member = hello.follower.member(self.config.replicated_only);
        let counted = self.commit.counted().any(|other| *other == member);
        if let Err(why) = hello.knows.check(self.version) {
            if counted {
                self.mark_lost(now, member, Duration::ZERO);
            }
            self.refuse(stream, &format!("the build of {} {why}", hello.follower.name), out);
            return;
        }
        let common = self.history.common_prefix(&hello.history);
        if let Some(why) = self.own_rollback(hello, common) {
            self.refuse(stream, &why, out);
            return out.push(PrimaryOutput::GiveWay(why));
        }
        if hello.clean && self.is_rolled_back(&member, common) {
            self.commit.limit_durable(&member, common);
            self.mark_lost(now, member, Duration::ZERO);
            let why = format!(
                "the volume of {} was rolled back: it lacks committed records after {common}; it must leave the in-sync set first",
                hello.follower.name
            );
            return self.refuse(stream, &why, out);
        }
        let missing = self.last().index.0 - common.0;
        let cheap = counted || missing <= self.config.resume_records.max(live_messages.saturating_mul(2));
        let possible = hello.clean && common >= hello.floor && self.gives_back(common.next());
        let unreadable = common.next() >= self.log_first && common.next() <= self.unreadable;
        if hello.clean && common >= hello.floor && unreadable && self.could_take_over(&member, common) {
            let why = format!("the primary cannot read its log at the position that {} needs", hello.follower.name);
            self.refuse(stream, &why, out);
            return out.push(PrimaryOutput::GiveWay(why));
        }
        if !possible && counted {
            // Its store does not hold what a member's must: it leaves the set before it starts anew.
            self.mark_lost(now, member, Duration::ZERO);
            let parted = "the backup's log has diverged from the primary's";
            let damaged = "the primary cannot read its log at the position that the backup needs";
            let why = if common.next() <= self.unreadable { damaged } else { parted };
            self.refuse(stream, &format!("{why}; it must leave the in-sync set first"), out);
            return;
        }
        let same_base =
            if counted { None } else { self.resume_sync(now, stream, Receiver::Backup, hello, common, out) };
        let resume = match same_base {
            Some(sync_id) => Resume::SameBase(sync_id),
            None if possible && cheap => Resume::After(common),
            None => Resume::Base,
        };
        self.commit.limit_durable(&member, common);
        self.send_log_id(stream, hello, out);
        let welcome = Welcome { epoch: self.epoch, primary: self.config.me.clone(), version: self.version, resume };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Welcome(welcome)));
        self.lost.remove(&member);
        let follower = Follower::new(now, hello, member, resume, common, self.last().index);
        self.followers.insert(stream, follower);
        match resume {
            Resume::Base => self.enter_line(now, stream, Receiver::Backup, out),
            Resume::After(_) | Resume::SameBase(_) => self.pump(now, stream, out),
        }
    }

    pub fn handle_acknowledge(
        &mut self,
        now: Duration,
        stream: StreamId,
        ack: Acknowledge,
        out: &mut Vec<PrimaryOutput>,
    ) {
        if ack.epoch > self.epoch {
            out.push(PrimaryOutput::Demote { epoch: ack.epoch });
            return;
        }
        let Some(follower) = self.followers.get_mut(&stream) else { return };
        if let Err(reason) = follower.note_acknowledged(now, ack) {
            return self.close(now, stream, &reason, out);
        }
        // While its base is not whole the follower writes a log that a restart of the catch-up throws away: what it
        // acknowledges frees its window, and says nothing of what its store holds (rule 3).
        if follower.floor.is_some() {
            let safe = if self.config.replicated_only { ack.received } else { ack.durable };
            self.commit.handle_durable(ack.epoch, &follower.member, safe);
            if ack.epoch == self.epoch {
                follower.received = follower.received.max(ack.received);
            }
        }
        self.note_received(now, stream, ack.received);
        self.pump(now, stream, out);
        self.advance(now, out);
    }

    /// The follower's base is whole; it may join once it holds everything up to `floor`.
    pub fn handle_caught_up(&mut self, now: Duration, stream: StreamId, floor: Index, out: &mut Vec<PrimaryOutput>) {
        if let Some(follower) = self.followers.get_mut(&stream).filter(|follower| !follower.awaits_base) {
            follower.last_heard = now;
            follower.floor = Some(floor);
            self.end_sync_of(stream, out);
            self.take_next_base(now, out);
        }
        self.advance(now, out);
    }

    /// The follower leaves in good order: out of the set without a stall.
    pub fn handle_leaving(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        if let Some(follower) = self.followers.remove(&stream) {
            self.mark_lost(now, follower.member, Duration::ZERO);
            self.end_sync_of(stream, out);
        }
        self.handle_timeout(now, out);
    }

    pub fn handle_stream_closed(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        self.early.remove(&stream);
        self.part_observer(now, stream, out);
        if let Some(follower) = self.followers.remove(&stream) {
            self.part_sync(now, stream, out);
            self.mark_lost(now, follower.member, self.reset_grace());
        }
        self.advance(now, out);
    }

    /// Frames from `from` on, as [`PrimaryOutput::ReadLog`] asked; none if the journal does not have them yet. Damage is
    /// told once all before it has been given.
    pub fn handle_log_read(
        &mut self,
        now: Duration,
        stream: StreamId,
        from: Index,
        frames: Result<Vec<Frame>, LogReadError>,
        out: &mut Vec<PrimaryOutput>,
    ) {
        // Of an earlier role perhaps, whose log was another: that says nothing of this one.
        let Some(follower) = self.receiver_mut(stream) else { return };
        follower.reading = false;
        match frames {
            Err(error) => {
                if let LogReadError::Damaged(reason) = &error {
                    self.unreadable = self.unreadable.max(from);
                    let member = self.followers.get(&stream).map(|follower| &follower.member);
                    if let Some(member) = member.filter(|member| self.could_take_over(member, from.previous())) {
                        let why = format!("cannot read the records that {} needs: {reason}", member.name);
                        return out.push(PrimaryOutput::GiveWay(why));
                    }
                }
                self.close(now, stream, &format!("the log cannot be read: {error}"), out);
            }
            Ok(frames) if frames.is_empty() || follower.next != from => {} // asked again by the next pump
            Ok(frames) => {
                self.send_records(now, stream, frames, out);
                self.pump(now, stream, out);
            }
        }
    }

    /// The follower, whose log goes so far, has all that was confirmed and will be elected. One that lacks what it has acknowledged
    /// is not what a member must be.
    fn could_take_over(&self, member: &Member, log_end: Index) -> bool {
        self.config.automatic_promotion && self.commit.is_settled(member) && log_end >= self.commit.durable_on(member)
    }
}
