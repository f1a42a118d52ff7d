//! The commands that a connection has sent to the core, and that the core has not carried out yet.

use std::collections::VecDeque;

use understudy_node::Upload;

/// Smaller batches are tracked once they add up to this.
const TRACKED_BYTES: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Submitted {
    /// The number of commands sent so far.
    commands: u64,
    /// For each batch, the value of `commands` at its end, and its bytes.
    batches: VecDeque<(u64, usize)>,
    bytes: usize,
    untracked_bytes: usize,
}

impl Submitted {
    pub(super) fn add(&mut self, commands: usize, bytes: usize) {
        self.commands += commands as u64;
        self.untracked_bytes += bytes;
        if self.untracked_bytes >= TRACKED_BYTES {
            let bytes: usize = std::mem::take(&mut self.untracked_bytes);
            self.batches.push_back((self.commands, bytes));
            self.bytes += bytes;
        }
    }

    /// Forgets the batches that the core has finished, and returns the size of the rest.
    #[inline]
    pub(super) fn unfinished_bytes(&mut self, upload: &Upload) -> usize {
        if upload.is_idle() {
            self.untracked_bytes = 0;
        }
        while let Some((_, bytes)) = self.batches.pop_front_if(|(end, _)| {
            upload.queued_commands().is_some_and(|queued| *end + queued as u64 <= self.commands)
        }) {
            self.bytes -= bytes;
        }
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_batches_count_only_while_they_pile_up() {
        for (queued, expected) in [(0, 0), (1, 100 << 10)] {
            let (mut submitted, upload) = (Submitted::default(), Upload::beside(&Default::default()));
            let sizes = (0..100).map(|_| {
                upload.add_queued(queued);
                submitted.add(1, 1 << 10);
                submitted.unfinished_bytes(&upload)
            });
            assert_eq!(sizes.max(), Some(expected));
        }
    }
}
