//! The large batches of commands that a connection has sent to the core, and that the core has not carried out yet.

use std::collections::VecDeque;

use understudy_node::Upload;

/// Smaller batches are not tracked. The length of the core's inbox bounds them to 4 MiB in all.
const LARGE_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Submitted {
    /// The number of commands sent so far.
    commands: u64,
    /// For each batch, the value of `commands` at its end, and its bytes.
    batches: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl Submitted {
    pub(super) fn add(&mut self, commands: usize, bytes: usize) {
        self.commands += commands as u64;
        if bytes >= LARGE_BYTES {
            self.batches.push_back((self.commands, bytes));
            self.bytes += bytes;
        }
    }

    /// Forgets the batches that the core has finished, and returns the size of the rest.
    #[inline]
    pub(super) fn unfinished_bytes(&mut self, upload: &Upload) -> usize {
        while let Some((_, bytes)) = self.batches.pop_front_if(|(end, _)| {
            upload.queued_commands().is_some_and(|queued| *end + queued as u64 <= self.commands)
        }) {
            self.bytes -= bytes;
        }
        self.bytes
    }
}
