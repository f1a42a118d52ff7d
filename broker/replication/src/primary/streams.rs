//! Sends records, heartbeats and refusals to backups and observers, and closes their streams.

use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Frame, Index};

use super::{BATCH_BYTES, Follower, Primary, PrimaryOutput, StreamId, WINDOW_BYTES};
use crate::message::{PrimaryMessage, Records, Refusal};

/// Why the local journal could not be read for a backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogReadError {
    /// The log is damaged at this position. A retry would fail too.
    #[error("{0}")]
    Damaged(String),
    /// The log changed during the read, or the system lacked a resource. A retry may succeed.
    #[error("{0}")]
    Passing(String),
}

impl Primary {
    /// The stream of a backup or an observer. Use it only for sending.
    pub(super) fn receiver(&self, stream: StreamId) -> Option<&Follower> {
        self.followers.get(&stream).or(self.observers.stream(stream))
    }

    pub(super) fn receiver_mut(&mut self, stream: StreamId) -> Option<&mut Follower> {
        self.followers.get_mut(&stream).or_else(|| self.observers.stream_mut(stream))
    }

    /// The first record that may not be sent on the stream yet. An observer gets only confirmable records (rule 10).
    fn send_limit(&self, stream: StreamId) -> Index {
        match self.observers.stream(stream) {
            Some(_) if !is_broken(Variant::ObserveUnconfirmable) => self.confirmable.next(),
            _ => self.recent.next(),
        }
    }

    /// Whether the local journal can supply the records from `next` on.
    pub(super) fn can_read_from(&self, next: Index) -> bool {
        next >= self.log_first && next > self.unreadable
    }

    pub(super) fn close_silent(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let timeout = self.config.backup_timeout;
        let stall = self.config.stall_timeout;
        let overdue = self.followers.iter().filter_map(|(stream, follower)| {
            let reason = if now.saturating_sub(follower.last_contact) >= timeout {
                format!("no response for {} ms", timeout.as_millis())
            } else if follower.stalled_for(now) >= stall {
                format!("no write completed for {} ms", stall.as_millis())
            } else {
                return None;
            };
            Some((*stream, follower.member.clone(), reason))
        });
        for (stream, member, reason) in overdue.collect::<Vec<_>>() {
            self.mark_lost(now, member, Duration::ZERO);
            self.close(now, stream, &reason, out);
        }
    }

    pub(super) fn send_heartbeats(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let interval = self.config.backup_timeout / 5;
        // A removed outlier's writes can be large enough to take longer than the timeout. It answers a heartbeat at once.
        let is_unanswered = |it: &Follower| {
            now.saturating_sub(it.last_contact.max(it.last_heartbeat)) >= interval
                && self.removed_outliers().any(|outlier| *outlier == it.identity)
        };
        let quiet = self.followers.iter().chain(self.observers.streams()).filter(|(_, follower)| {
            !follower.awaits_snapshot && (now.saturating_sub(follower.last_sent) >= interval || is_unanswered(follower))
        });
        for stream in quiet.map(|(stream, _)| *stream).collect::<Vec<_>>() {
            self.receiver_mut(stream).into_iter().for_each(|follower| follower.last_heartbeat = now);
            self.send_records(now, stream, Vec::new(), out);
        }
    }

    pub(super) fn pump_all(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        for stream in self.followers.keys().copied().collect::<Vec<_>>() {
            self.pump(now, stream, out);
        }
    }

    /// Sends the records that the stream lacks, as far as its window allows: from memory, or else from the journal.
    pub(super) fn pump(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        let end = self.send_limit(stream);
        loop {
            let Some(follower) = self.followers.get_mut(&stream).or_else(|| self.observers.stream_mut(stream)) else {
                return;
            };
            let full = follower.in_flight_bytes >= WINDOW_BYTES;
            if full || follower.reading || follower.awaits_snapshot || follower.next >= end {
                return;
            }
            if !self.recent.holds(follower.next) {
                follower.reading = true;
                out.push(PrimaryOutput::ReadLog(stream, follower.next));
                return;
            }
            let frames = self.recent.from(follower.next, end, BATCH_BYTES);
            self.send_records(now, stream, frames, out);
        }
    }

    pub(super) fn send_records(
        &mut self,
        now: Duration,
        stream: StreamId,
        frames: Vec<Frame>,
        out: &mut Vec<PrimaryOutput>,
    ) {
        // All records leave through this function, so unreplicated content is removed only here.
        let end = self.send_limit(stream);
        let frames = frames.into_iter().take_while(|frame| frame.position.index < end);
        let frames: Vec<Frame> = match frames.map(Frame::for_followers).collect() {
            Ok(frames) => frames,
            Err(error) => return self.close(now, stream, &format!("a record cannot be read: {error}"), out),
        };
        let (mut committed, is_observer) = (self.commit.committed(), self.observers.stream(stream).is_some());
        let Some(follower) = self.receiver_mut(stream) else { return };
        follower.last_sent = now;
        if let Some(last) = frames.last() {
            let (index, bytes) = (last.position.index, frames.iter().map(Frame::len).sum());
            follower.next = index.next();
            if follower.in_flight.is_empty() {
                follower.last_progress = now;
            }
            follower.in_flight.push_back((index, bytes));
            follower.in_flight_bytes += bytes;
        }
        if is_observer {
            // Rule 10: report no commit beyond what it was sent. If it is promoted, it writes other records there.
            committed = committed.min(follower.next.previous());
        }
        let records = Records { epoch: self.epoch, committed, frames };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Records(records)));
    }

    pub(super) fn refuse(&self, stream: StreamId, reason: &str, out: &mut Vec<PrimaryOutput>) {
        let refusal = Refusal { epoch: self.epoch, reason: reason.into() };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Refusal(refusal)));
        out.push(PrimaryOutput::Close(stream, reason.into()));
    }

    pub(super) fn close(&mut self, now: Duration, stream: StreamId, reason: &str, out: &mut Vec<PrimaryOutput>) {
        out.push(PrimaryOutput::Close(stream, reason.into()));
        self.disconnect_observer(now, stream, out);
        if let Some(follower) = self.followers.remove(&stream) {
            self.interrupt_resync(now, stream, out);
            self.mark_lost(now, follower.member, self.reset_grace());
        }
    }
}
