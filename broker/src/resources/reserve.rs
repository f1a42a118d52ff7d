//! Sizes the journal's [`Reserve`].

use std::path::Path;

use understudy_journal::Reserve;

/// Room for the zeros ahead of the log, and as much again for records.
const SMALL_BYTES: u64 = 512 << 10;
const MAX_BYTES: u64 = 64 << 20;

pub(super) struct ReserveKeeper {
    reserve: Reserve,
    /// The size after the last sample.
    bytes: u64,
}

impl ReserveKeeper {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self { reserve: Reserve::of(data_dir), bytes: 0 }
    }

    /// Enlarges the file if that leaves half of the space beside it, and shrinks it only on a roomy volume. `free` includes the file.
    pub(super) fn replenish(&mut self, free: u64, watermark: u64, checkpoint_bytes: u64) {
        let (held, wanted): (u64, u64) = (self.reserve.bytes(), wanted_bytes(free, watermark, checkpoint_bytes));
        if held < self.bytes {
            tracing::warn!(
                "the volume is full, and its reserve is down to {held} bytes; consume or delete messages, or expand it"
            );
        }
        let may_grow: bool = held < wanted && wanted - held <= free.saturating_sub(held) / 2;
        if may_grow || held / 2 > wanted && !is_near_full(free, watermark) {
            self.reserve.resize(wanted);
        }
        self.bytes = self.reserve.bytes();
    }
}

fn wanted_bytes(free: u64, watermark: u64, checkpoint_bytes: u64) -> u64 {
    let for_log: u64 = (watermark / 8).min(if is_near_full(free, watermark) { MAX_BYTES } else { SMALL_BYTES });
    (for_log + checkpoint_bytes).min(watermark)
}

fn is_near_full(free: u64, watermark: u64) -> bool {
    free / 4 < watermark
}
