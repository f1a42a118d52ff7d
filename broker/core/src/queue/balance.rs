//! A queue's share of the message balance.

use understudy_record::Index;

use crate::balance::{Balance, Departure, Ledger};
use crate::queue::Queue;

impl Queue {
    /// All its messages, in any state. A stream's are counted singly, however they are packed.
    pub(crate) fn held(&self) -> u64 {
        (if self.is_stream() { self.available() } else { self.len() }) as u64
    }

    /// How many messages a dequeue of these entries would remove. Only a stream's oldest blocks take messages with them.
    pub(crate) fn count_held(&self, indexes: impl Iterator<Item = Index>) -> u64 {
        let Some(stream) = self.stream() else { return indexes.filter(|index| self.contains(*index)).count() as u64 };
        let oldest = stream.blocks_from(0).zip(indexes).take_while(|(block, index)| block.index == *index);
        oldest.map(|(block, _)| u64::from(block.count)).sum()
    }

    /// Starts the balance again, with the present messages as inherited ones.
    pub(crate) fn open_ledger(&mut self) {
        self.ledger = Ledger::open(self.held(), self.traffic.read().published);
    }

    pub(crate) fn note_departures(&mut self, departure: Departure, messages: u64) {
        self.ledger.add(departure, messages);
    }

    pub(crate) fn note_loss(&mut self, wall_ms: u64) {
        self.ledger.note_loss(wall_ms);
    }

    pub(crate) fn note_rejected(&mut self) {
        self.ledger.note_rejected(self.traffic.read().published);
    }

    pub(crate) fn balance(&self) -> Balance {
        self.ledger.balance(self.held(), self.traffic.read().published)
    }
}
