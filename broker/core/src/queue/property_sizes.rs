//! The property sizes of a lane's messages, for byte limits.
//!
//! `x-max-length-bytes` counts bodies only, as in RabbitMQ, but a queue entry has only the combined size of body and
//! properties. A queue with a byte limit therefore records each message's property size, at about 30 bytes per message.
//!
//! A message without a recorded size counts with its properties. This happens if it was in the queue before the limit
//! was set, or comes from a checkpoint written below cluster version 4. Replicas do not compare these sizes.

use std::collections::BTreeMap;

use understudy_record::Index;

const SIZE_BYTES: u64 = 30;

#[derive(Debug, Default)]
pub(crate) struct PropertySizes {
    sizes: BTreeMap<Index, u32>,
    all_bytes: u64,
    ready_bytes: u64,
}

impl PropertySizes {
    /// 0 if none is recorded.
    pub(crate) fn get(&self, index: Index) -> u32 {
        self.sizes.get(&index).copied().unwrap_or(0)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.sizes.len() as u64 * SIZE_BYTES
    }

    pub(crate) fn ready_bytes(&self) -> u64 {
        self.ready_bytes
    }

    /// The message must be ready.
    pub(crate) fn insert(&mut self, index: Index, bytes: u32) {
        self.remove(index, true);
        self.sizes.insert(index, bytes);
        self.all_bytes += u64::from(bytes);
        self.ready_bytes += u64::from(bytes);
    }

    pub(crate) fn remove(&mut self, index: Index, was_ready: bool) {
        let bytes = u64::from(self.sizes.remove(&index).unwrap_or(0));
        self.all_bytes -= bytes;
        if was_ready {
            self.ready_bytes -= bytes;
        }
    }

    pub(crate) fn handed_out(&mut self, index: Index) {
        self.ready_bytes -= u64::from(self.get(index));
    }

    pub(crate) fn came_back(&mut self, index: Index) {
        self.ready_bytes += u64::from(self.get(index));
    }

    /// Counts all messages as ready again.
    pub(crate) fn start_over(&mut self) {
        self.ready_bytes = self.all_bytes;
    }
}
