//! Keeps a backup from filling its volume. The primary holds back publishers only for the in-sync set, so a replica that is
//! catching up, or a standby, has to stop by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{FRAME_HEADER_BYTES, Frame, Index, Member};
use understudy_replication::{BacklogQueue, Base, Hello};

use crate::context::Context;

/// Messages leave the watermark divided by this, for the records that remove them.
const WATERMARK_PER_RESERVED_BYTE: u64 = 8;
const MAX_RESERVED_BYTES: u64 = 256 << 20;
const RESERVED_BYTES_WITHOUT_WATERMARK: u64 = 1 << 20;

/// Outside the in-sync set, other records leave this much, or half the reserved bytes if that is less.
const MAX_MARGIN_BYTES: u64 = 64 << 10;

/// For a new segment, and the file that names it.
const NEW_LOG_BYTES: u64 = 8 << 10;

/// The least that a stored message takes beside its properties and body.
const MIN_OVERHEAD_BYTES: u64 = FRAME_HEADER_BYTES as u64 + 16;

/// The pause before the next connection. A full resync that does not fit may start from nothing, so it waits longer.
const PAUSE: Duration = Duration::from_secs(1);
const RESYNC_PAUSE: Duration = Duration::from_secs(30);

/// How long a backup waits at one record before it asks for a full resync. Its checkpoints have two attempts in this time.
const STALL_LIMIT: Duration = Duration::from_secs(10);

/// The least time between two log lines about a lack of room. A wait at one record that lasts this long is an error.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// A full resync that has run out of room this often is replaced by a new one, because its messages may be gone by now.
const RESYNC_ATTEMPTS: u8 = 2;

const NO_ROOM: &str = "this volume has no room for the primary's messages";

/// What ends a wait, beside a larger volume. A replica that has to continue its log cannot reach the records that remove messages.
#[derive(Clone, Copy, Debug, Default)]
enum Remedy {
    #[default]
    OnlyExpansion,
    /// A full resync is allowed, and needs room only for the current messages.
    FewerMessages,
    /// Rule 17 keeps the old log, so the current messages have to fit beside it.
    MoreInSync,
}

/// A backup or standby that has no room for the record after `last`.
#[derive(Clone, Copy, Debug)]
struct Stall {
    last: Index,
    since: Duration,
    wants_resync: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Intake {
    paused_until: Duration,
    quiet_until: Duration,
    remedy: Remedy,
    /// When the current full resync released the old log.
    released_at: Option<Duration>,
    /// Whether the admitted snapshot's definitions fit only without the old log.
    begins_with_release: bool,
    /// Whether it was admitted because it fits beside the old log.
    is_beside_old_log: bool,
    stall: Option<Stall>,
    failed_attempts: u8,
}

impl Intake {
    pub(crate) fn is_paused(&self, now: Duration) -> bool {
        now < self.paused_until
    }

    /// Why the replica is not connected, during a pause and the connection attempt that follows it.
    pub(crate) fn obstacle(&self, now: Duration) -> Option<String> {
        let other: &str = match self.remedy {
            Remedy::OnlyExpansion => "",
            Remedy::FewerMessages => ", or consume or delete messages",
            Remedy::MoreInSync => ", or start the missing replicas so that it may discard its log, or delete messages",
        };
        (!self.paused_until.is_zero() && now < self.paused_until + PAUSE)
            .then(|| format!("{NO_ROOM}, and it tries again within {RESYNC_PAUSE:?}; expand the volume{other}"))
    }

    /// Call this once the new log has been ordered, before anything is appended to it.
    pub(crate) fn begin_resync(&mut self, cx: &mut Context) {
        (self.released_at, self.stall, self.failed_attempts) = (None, None, 0);
        if std::mem::take(&mut self.begins_with_release) {
            self.release(cx);
        }
    }

    /// The log has no room after `last`. The records that would free space may lie beyond that point, and compaction needs room
    /// too, so waiting may never help. A full resync does, once the current messages fit. `in_sync` is `None` for a
    /// standby, and without a Lease. The caller disconnects.
    pub(crate) fn pause_log(
        &mut self,
        last: Index,
        in_sync: Option<&BTreeSet<Member>>,
        is_checkpointing: bool,
        cx: &Context,
    ) {
        let since: Duration = self.stall.as_ref().filter(|it| it.last == last).map_or(cx.now, |it| it.since);
        self.remedy = match in_sync {
            Some(in_sync) if is_covered(in_sync.iter(), cx) => Remedy::FewerMessages,
            Some(_) => Remedy::MoreInSync,
            None => Remedy::OnlyExpansion,
        };
        let wants_resync: bool = cx.now >= since + STALL_LIMIT
            && !is_checkpointing
            && in_sync.is_some_and(|in_sync| in_sync.iter().all(|member| member.store != cx.me.store))
            && !is_broken(Variant::StallWithoutResync);
        self.stall = Some(Stall { last, since, wants_resync });
        self.paused_until = cx.now + PAUSE;
        self.report(None, cx.now >= since + REPORT_INTERVAL, cx);
    }

    /// Asks for a full resync if one is wanted, by offering no record to resume from. The next hello offers the log again, in
    /// case the snapshot does not fit either and the volume has been expanded.
    pub(crate) fn adjust(&mut self, hello: &mut Hello, now: Duration) {
        hello.lacks_room = self.obstacle(now).is_some();
        if self.failed_attempts >= RESYNC_ATTEMPTS && hello.half_base.take().is_some() {
            tracing::warn!("the volume has no room to finish this full resync, so the replica asks for a new one");
        }
        if let Some(stall) = &mut self.stall
            && std::mem::take(&mut stall.wants_resync)
        {
            tracing::warn!(last = %stall.last, "the volume has no room to continue this log, so the replica asks for a full resync");
            hello.floor = hello.history.last().index.next();
        }
    }

    /// Rule 17, for a replica that is short of space in a full resync. `in_sync` is the last set in its new log.
    pub(crate) fn release_if_allowed(&mut self, in_sync: &[Member], cx: &mut Context) {
        if self.released_at.is_none() && may_release(in_sync, cx) {
            self.release(cx);
        }
    }

    fn release(&mut self, cx: &mut Context) {
        tracing::warn!("deleting the old log to make room for the full resync; enough other replicas are in sync");
        self.released_at = Some(cx.now);
        cx.io.release_old_log();
    }

    /// Whether a snapshot may fit once the old log is gone. Otherwise the caller disconnects.
    pub(crate) fn admits(&mut self, base: &Base, is_standby: bool, cx: &Context) -> bool {
        let needed: u64 = least_bytes(&base.queues, cx.io.repeated_bytes());
        let is_covered: bool = base.frames.first().and_then(Frame::in_sync_set).is_some_and(|it| may_release(&it, cx));
        self.is_beside_old_log = false;
        // A resync that can neither finish nor delete the old log would only take the room for continuing that log.
        if let Some(Stall { since, .. }) = self.stall.filter(|_| !is_covered && !is_standby) {
            self.is_beside_old_log = fits_beside_old_log(needed.saturating_add(bytes_of(&base.frames)), cx);
            if !self.is_beside_old_log {
                (self.paused_until, self.remedy) = (cx.now + STALL_LIMIT, Remedy::MoreInSync);
                self.report(Some(needed), cx.now >= since + REPORT_INTERVAL, cx);
            }
            return self.is_beside_old_log;
        }
        let other: u64 = bytes_of(&base.frames) + reserved_bytes(cx);
        let available: u64 = cx.io.free_bytes().saturating_add(cx.io.stored_bytes()).saturating_sub(other);
        if needed > available {
            (self.paused_until, self.remedy) = (cx.now + RESYNC_PAUSE, Remedy::FewerMessages);
            tracing::error!(
                "a full resync needs at least {needed} bytes, and this volume has room for {available}, so the replica waits; \
                 expand the volume"
            );
            return false;
        }
        // The old log is released only once the new one has begun.
        let has_room: bool = fits_in_new_log(&base.frames, cx);
        self.begins_with_release = !has_room
            && !is_standby
            && fits_in_new_log(&[], cx)
            && cx.io.free_bytes().saturating_add(cx.io.stored_bytes()) >= other + NEW_LOG_BYTES
            && is_covered;
        let can_begin: bool = has_room || self.begins_with_release;
        if !can_begin {
            self.pause_resync(needed, cx);
        }
        can_begin
    }

    /// Whether a full resync may put these frames into the space that is otherwise reserved.
    pub(crate) fn fits_in_reserve(&self, frames: &[Frame], cx: &Context) -> bool {
        self.is_beside_old_log && fits_beside_old_log(bytes_of(frames), cx)
    }

    /// The caller disconnects. `to_copy`: the bytes that a full resync has yet to receive.
    pub(crate) fn pause_resync(&mut self, to_copy: u64, cx: &Context) {
        if self.released_at.is_some_and(|at| cx.now < at + PAUSE) {
            self.paused_until = cx.now + PAUSE;
            return;
        }
        let ends_attempt: bool = !self.is_paused(cx.now);
        self.failed_attempts = self.failed_attempts.saturating_add(ends_attempt.into());
        (self.paused_until, self.remedy) = (cx.now + RESYNC_PAUSE, Remedy::FewerMessages);
        self.report(Some(to_copy), self.failed_attempts >= RESYNC_ATTEMPTS, cx);
    }

    /// A replica usually makes room by itself, so only a lasting shortage is an error that needs an administrator.
    fn report(&mut self, bytes_to_copy: Option<u64>, is_lasting: bool, cx: &Context) {
        if cx.now < self.quiet_until {
            return;
        }
        self.quiet_until = cx.now + REPORT_INTERVAL;
        let free_bytes: u64 = cx.io.free_bytes();
        if is_lasting {
            tracing::error!(free_bytes, bytes_to_copy, "{NO_ROOM}, so the replica waits; expand the volume");
        } else {
            tracing::warn!(free_bytes, bytes_to_copy, "{NO_ROOM}, so the replica waits and tries to make room");
        }
    }
}

fn may_release(in_sync: &[Member], cx: &Context) -> bool {
    is_covered(in_sync.iter(), cx) || is_broken(Variant::ReleaseNeededLog)
}

/// Whether enough other replicas have every confirmed record (rule 17).
fn is_covered<'a>(mut in_sync: impl ExactSizeIterator<Item = &'a Member>, cx: &Context) -> bool {
    in_sync.len() >= cx.config.settings.min_in_sync.clamp(1, 2) && in_sync.all(|member| member.store != cx.me.store)
}

/// A lower bound of the disk space for the messages. One that is in several queues is stored once.
fn least_bytes(queues: &[BacklogQueue], repeated_bytes: u64) -> u64 {
    let (sizes, counts) = (|| queues.iter().map(|it| it.bytes), queues.iter().map(|it| it.messages));
    let distinct: u64 = sizes().fold(0, u64::saturating_add).saturating_sub(repeated_bytes);
    let messages: u64 = counts.fold(0, if repeated_bytes == 0 { u64::saturating_add } else { u64::max });
    sizes().fold(distinct, u64::max).saturating_add(messages.saturating_mul(MIN_OVERHEAD_BYTES))
}

fn bytes_of(frames: &[Frame]) -> u64 {
    frames.iter().map(|frame| frame.len() as u64).sum()
}

/// In a full resync, records without messages must fit too, because they free no space until it ends.
pub(crate) fn fits_in_new_log(frames: &[Frame], cx: &Context) -> bool {
    cx.io.free_bytes() >= bytes_of(frames).saturating_add(NEW_LOG_BYTES)
}

/// The reserve is for the records that free space. So is a resync, which deletes the old log at its end and may use most of it.
fn fits_beside_old_log(bytes: u64, cx: &Context) -> bool {
    cx.io.free_bytes() >= bytes.saturating_add(NEW_LOG_BYTES.max(reserved_bytes(cx) / 4))
}

fn watermark(cx: &Context) -> u64 {
    cx.shared.usage.borrow().disk_free_watermark
}

fn reserved_bytes(cx: &Context) -> u64 {
    match watermark(cx) {
        0 => RESERVED_BYTES_WITHOUT_WATERMARK,
        watermark => (watermark / WATERMARK_PER_RESERVED_BYTE).min(MAX_RESERVED_BYTES),
    }
}

/// A member of the in-sync set takes every record without a message, because consumers have to be able to make room. Another
/// replica may have any number of them to catch up on. Without a watermark, no alarm starts a checkpoint, so a member waits too.
pub(crate) fn fits(frames: &[Frame], is_member: impl FnOnce() -> bool, cx: &Context) -> bool {
    let left: u64 = cx.io.free_bytes().saturating_sub(bytes_of(frames));
    left >= MAX_RESERVED_BYTES
        || left >= reserved_bytes(cx)
        || frames.iter().all(|frame| frame.message_index().is_none())
            && (left >= MAX_MARGIN_BYTES.min(reserved_bytes(cx) / 2) || watermark(cx) > 0 && is_member())
}

#[cfg(test)]
mod tests {
    use understudy_record::QueueId;

    use super::*;

    #[test]
    fn the_size_of_a_snapshot_includes_one_frame_for_each_distinct_message() {
        let queue = BacklogQueue { queue: QueueId(Index(1)), messages: 1000, bytes: 200_000 };
        assert_eq!(least_bytes(&[queue; 3], 0), 3 * 256_000);
        assert_eq!(least_bytes(&[queue; 3], 400_000), 256_000, "a fanout");
    }
}
