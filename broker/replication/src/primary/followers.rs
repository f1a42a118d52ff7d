//! Handles what backups send: hellos, acknowledgements and the end of a stream. `streams` has the other direction.

use std::time::Duration;

use understudy_record::{Frame, Index, Member};

use super::resyncs::Receiver;
use super::{Follower, LogReadError, Primary, PrimaryOutput, StreamId};
use crate::message::{Acknowledge, Hello, PrimaryMessage, Resume, Welcome};

impl Primary {
    /// Accepts or refuses a backup, and chooses between resuming its log and a full resync. `snapshot_cost` is the
    /// number of missing records that would cost as much to send as a snapshot.
    pub fn handle_hello(
        &mut self,
        now: Duration,
        stream: StreamId,
        hello: &Hello,
        snapshot_cost: u64,
        out: &mut Vec<PrimaryOutput>,
    ) {
        // Rule 9 comes first: an epoch of another log says nothing about this primary.
        if let Some(why) = self.foreign_log(hello) {
            self.drop_streams_of(now, &hello.follower, out);
            self.send_log_id(stream, out);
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
        // Rule 2: send nothing until the epoch is on the local disk. An epoch that only other replicas know could be
        // assigned again after the Lease is deleted.
        if !self.epoch_is_durable {
            self.deferred_hellos.insert(stream, (hello.clone(), snapshot_cost));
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
        let skips_log: bool = self.outliers.take_skip(&hello.follower);
        let cheap = counted || !skips_log && missing <= self.config.resume_records.max(snapshot_cost.saturating_mul(2));
        let possible = hello.clean && common >= hello.floor && self.can_read_from(common.next());
        let unreadable = common.next() >= self.log_first && common.next() <= self.unreadable;
        if hello.clean && common >= hello.floor && unreadable && self.could_take_over(&member, common) {
            let why = format!("the primary cannot read its log at the position that {} needs", hello.follower.name);
            self.refuse(stream, &why, out);
            return out.push(PrimaryOutput::GiveWay(why));
        }
        if !possible && counted {
            // The member needs a full resync. It must not be electable meanwhile, so it leaves the set first (rule 4).
            self.mark_lost(now, member, Duration::ZERO);
            let diverged = "the backup's log has diverged from the primary's";
            let damaged = "the primary cannot read its log at the position that the backup needs";
            let why = if common.next() <= self.unreadable { damaged } else { diverged };
            self.refuse(stream, &format!("{why}; it must leave the in-sync set first"), out);
            return;
        }
        let resumed_snapshot =
            if counted { None } else { self.resume_resync(now, stream, Receiver::Backup, hello, common, out) };
        let resume = match resumed_snapshot {
            Some(sync_id) => Resume::SameBase(sync_id),
            None if possible && cheap => Resume::After(common),
            None => Resume::Base,
        };
        self.commit.limit_durable(&member, common);
        self.send_log_id(stream, out);
        let welcome = Welcome { epoch: self.epoch, primary: self.config.me.clone(), version: self.version, resume };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Welcome(welcome)));
        self.lost.remove(&member);
        let follower = Follower::new(now, hello, member, resume, common, self.last().index);
        self.followers.insert(stream, follower);
        match resume {
            Resume::Base => self.enqueue_resync(now, stream, Receiver::Backup, out),
            Resume::After(_) | Resume::SameBase(_) => self.pump(now, stream, out),
        }
    }

    /// Records a backup's progress, which may advance the commit (rule 3). A higher epoch demotes the primary (rule 5).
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
        // Rule 3: during a full resync, an acknowledgement only frees the send window. It does not count for the
        // commit, because restarting the resync discards the acknowledged log.
        if follower.floor.is_some() {
            let safe = if self.config.replicated_only { ack.received } else { ack.durable };
            self.commit.handle_durable(ack.epoch, &follower.member, safe);
            if ack.epoch == self.epoch {
                self.outliers.note_held(&follower.identity, safe);
                follower.received = follower.received.max(ack.received);
            }
        }
        self.note_received(now, stream, ack.received);
        self.pump(now, stream, out);
        self.advance(now, out);
    }

    /// The backup's snapshot is complete. It may join the set once it has every record up to `floor`.
    pub fn handle_caught_up(&mut self, now: Duration, stream: StreamId, floor: Index, out: &mut Vec<PrimaryOutput>) {
        if let Some(follower) = self.followers.get_mut(&stream).filter(|follower| !follower.awaits_snapshot) {
            follower.last_contact = now;
            follower.floor = Some(floor);
            self.end_resync_of(stream, out);
            self.start_waiting_resyncs(now, out);
        }
        self.advance(now, out);
    }

    /// The backup is stopping gracefully. Its removal is proposed at once, so that confirms wait for no timeout.
    pub fn handle_leaving(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        if let Some(follower) = self.followers.remove(&stream) {
            self.mark_lost(now, follower.member, Duration::ZERO);
            self.end_resync_of(stream, out);
        }
        self.handle_timeout(now, out);
    }

    pub fn handle_stream_closed(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        self.deferred_hellos.remove(&stream);
        self.disconnect_observer(now, stream, out);
        if let Some(follower) = self.followers.remove(&stream) {
            self.interrupt_resync(now, stream, out);
            self.mark_lost(now, follower.member, self.reset_grace());
        }
        self.advance(now, out);
    }

    /// Handles the result of [`PrimaryOutput::ReadLog`]: the frames starting at `from`, or none if the journal does not
    /// have them yet. The caller reports damage only after it has returned all frames before it.
    pub fn handle_log_read(
        &mut self,
        now: Duration,
        stream: StreamId,
        from: Index,
        frames: Result<Vec<Frame>, LogReadError>,
        out: &mut Vec<PrimaryOutput>,
    ) {
        // The read may belong to an earlier term as primary, whose log was different.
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
            Ok(frames) if frames.is_empty() || follower.next != from => {} // the next `pump` reads again
            Ok(frames) => {
                self.send_records(now, stream, frames, out);
                self.pump(now, stream, out);
            }
        }
    }

    /// Whether `member`, whose log ends at `log_end`, has every confirmed record and would be elected automatically. A
    /// member that lacks records which it has acknowledged does not qualify (rule 9).
    fn could_take_over(&self, member: &Member, log_end: Index) -> bool {
        self.config.automatic_promotion && self.commit.is_settled(member) && log_end >= self.commit.durable_on(member)
    }
}
