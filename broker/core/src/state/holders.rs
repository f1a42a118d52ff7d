//! Finds the queues that need given records of the log.

use std::collections::BTreeSet;

use understudy_record::Index;
use understudy_record::stream::StreamBlock;

use crate::queue::Queue;
use crate::state::State;

/// A message in one queue.
pub(crate) struct Holding<'a> {
    pub(crate) queue: &'a Queue,
    pub(crate) message: Index,
    /// The message's own record, or one of its parts.
    pub(crate) record: Index,
}

impl Holding<'_> {
    pub(crate) fn is_in_memory(&self) -> bool {
        self.record == self.message && self.queue.entry(self.message).is_some_and(|entry| entry.is_resident())
    }

    /// Its entry in a stream's directory. Visits every block.
    pub(crate) fn block(&self) -> Option<StreamBlock> {
        self.queue.stream()?.blocks_from(0).find(|block| block.index == self.message)
    }
}

impl State {
    /// Ordered by record and queue. Visits every queue and large message, and in each queue as many messages as `records` has.
    pub(crate) fn holdings(&self, records: &[Index]) -> Vec<Holding<'_>> {
        let records: BTreeSet<Index> = records.iter().copied().collect();
        let parts = self.parts().by_message().filter(|(_, part)| records.contains(part));
        let wanted: BTreeSet<(Index, Index)> = records.iter().map(|record| (*record, *record)).chain(parts).collect();
        let mut found: Vec<Holding<'_>> = Vec::new();
        for queue in self.queues().values() {
            let holding = |&(message, record): &(Index, Index)| Holding { queue, message, record };
            if queue.len() < wanted.len() {
                let of_entry = |(index, _)| wanted.range((index, Index(0))..=(index, Index(u64::MAX)));
                found.extend(queue.entries().flat_map(of_entry).map(holding));
            } else {
                found.extend(wanted.iter().filter(|(message, _)| queue.contains(*message)).map(holding));
            }
        }
        found.sort_unstable_by_key(|holding| (holding.record, holding.queue.id));
        found
    }
}
