//! Keeps a backup from filling its volume. The primary holds back publishers only for the in-sync set, so a replica that is
//! catching up, or a standby, has to stop by itself.

use std::time::Duration;

use understudy_record::variant::ExtraVariant;
use understudy_record::{Frame, Member};
use understudy_replication::Base;

use crate::context::Context;

/// Messages leave the watermark divided by this, for the records that remove them.
const WATERMARK_PER_RESERVED_BYTE: u64 = 8;
const MAX_RESERVED_BYTES: u64 = 256 << 20;

/// For a new segment, and the file that names it.
const NEW_LOG_BYTES: u64 = 8 << 10;

/// The pause before the next connection. A full resync that does not fit starts from nothing, so it waits longer.
const PAUSE: Duration = Duration::from_secs(1);
const RESYNC_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Intake {
    paused_until: Duration,
    quiet_until: Duration,
    /// When the current full resync released the old log.
    released_at: Option<Duration>,
}

impl Intake {
    pub(crate) fn is_paused(&self, now: Duration) -> bool {
        now < self.paused_until
    }

    pub(crate) fn begin_resync(&mut self) {
        self.released_at = None;
    }

    /// Rule 17, for a replica that is short of space in a full resync. `in_sync` is the last set in its new log.
    pub(crate) fn release_if_allowed(&mut self, in_sync: &[Member], cx: &mut Context) {
        let is_covered: bool = in_sync.len() >= cx.config.settings.min_in_sync.clamp(1, 2)
            && in_sync.iter().all(|member| member.store != cx.me.store);
        if self.released_at.is_none() && (is_covered || ExtraVariant::ReleaseNeededLog.is_enabled()) {
            tracing::warn!(
                "deleting the old log to make room for the full resync; {} replicas are in sync",
                in_sync.len()
            );
            self.released_at = Some(cx.now);
            cx.io.release_old_log();
        }
    }

    /// Whether a snapshot may fit once the old log is gone. Otherwise the caller disconnects.
    pub(crate) fn admits(&mut self, base: &Base, cx: &Context) -> bool {
        let sizes = || base.queues.iter().map(|queue| queue.bytes);
        let distinct: u64 = sizes().fold(0, u64::saturating_add).saturating_sub(cx.io.repeated_bytes());
        let needed: u64 = sizes().fold(distinct, u64::max);
        let available: u64 = cx.io.free_bytes().saturating_add(cx.io.stored_bytes());
        if needed > available {
            self.paused_until = cx.now + RESYNC_PAUSE;
            tracing::error!(
                "a full resync needs at least {needed} bytes, and this volume has room for {available}, so the replica waits; \
                 expand the volume"
            );
            return false;
        }
        // The old log is released only once the new one has begun.
        let can_begin: bool = fits_in_new_log(&base.frames, cx);
        if !can_begin {
            self.pause(Some(needed), cx);
        }
        can_begin
    }

    /// The caller disconnects. `to_copy`: the bytes that a full resync has yet to receive.
    pub(crate) fn pause(&mut self, to_copy: Option<u64>, cx: &Context) {
        if self.released_at.is_some_and(|at| cx.now < at + PAUSE) {
            self.paused_until = cx.now + PAUSE;
            return;
        }
        self.paused_until = cx.now + to_copy.map_or(PAUSE, |_| RESYNC_PAUSE);
        if cx.now >= self.quiet_until {
            self.quiet_until = cx.now + RESYNC_PAUSE;
            tracing::error!(
                free_bytes = cx.io.free_bytes(),
                bytes_to_copy = to_copy,
                "this volume has no room for the primary's messages, so the replica waits; expand the volume"
            );
        }
    }
}

fn bytes_of(frames: &[Frame]) -> u64 {
    frames.iter().map(|frame| frame.len() as u64).sum()
}

/// In a full resync, records without messages must fit too, because they free no space until it ends.
pub(crate) fn fits_in_new_log(frames: &[Frame], cx: &Context) -> bool {
    cx.io.free_bytes() >= bytes_of(frames).saturating_add(NEW_LOG_BYTES)
}

pub(crate) fn fits(frames: &[Frame], cx: &Context) -> bool {
    let left: u64 = cx.io.free_bytes().saturating_sub(bytes_of(frames));
    left >= MAX_RESERVED_BYTES
        || left >= cx.shared.usage.borrow().disk_free_watermark / WATERMARK_PER_RESERVED_BYTE
        || frames.iter().all(|frame| frame.message_index().is_none())
}
