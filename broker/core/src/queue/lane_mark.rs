//! The delivery mark of one lane: its logged value and, on the primary, how much of it is committed.
//!
//! `primary::consumers::marks` decides when the mark moves.

use std::collections::VecDeque;

use understudy_record::Index;

#[derive(Debug, Default)]
pub(crate) struct LaneMark {
    /// The value in the last record. The only replicated field.
    logged: Index,
    /// The value at promotion: an earlier primary may have delivered the messages up to here.
    inherited: Index,
    /// Every possible successor has a mark at least this high.
    committed: Index,
    /// Possibly uncommitted raises as (record, value), oldest first. At most one per step, plus one per `basic.get`.
    pending: VecDeque<(Index, Index)>,
}

impl LaneMark {
    pub(crate) fn logged(&self) -> Index {
        self.logged
    }

    pub(crate) fn inherited(&self) -> Index {
        self.inherited
    }

    /// Applies a record or a snapshot piece.
    pub(crate) fn set(&mut self, up_to: Index) {
        self.logged = up_to;
    }

    /// Called when this replica becomes the primary.
    pub(crate) fn inherit(&mut self) {
        (self.inherited, self.committed) = (self.logged, self.logged);
    }

    /// Treats the messages up to `index` like inherited ones, as far as the mark covers them, if there is one.
    pub(crate) fn inherit_up_to(&mut self, index: Index) {
        self.inherited = self.inherited.max(if self.logged == Index(0) { index } else { index.min(self.logged) });
    }

    /// No earlier primary has delivered a message above `index` that is not accounted for.
    pub(crate) fn disinherit_above(&mut self, index: Index) {
        self.inherited = self.inherited.min(index);
    }

    /// Called when the primary has written the current value in `record`.
    pub(crate) fn note_written(&mut self, record: Index, committed: Index) {
        while let Some((_, up_to)) = self.pending.pop_front_if(|(record, _)| *record <= committed) {
            self.committed = up_to;
        }
        // A lowered mark counts at once, because a successor may have its record before it is committed.
        self.committed = self.committed.min(self.logged);
        let mut reached_by = record;
        while let Some((earlier, _)) = self.pending.pop_back_if(|(_, up_to)| *up_to >= self.logged) {
            reached_by = earlier;
        }
        if self.logged > self.committed {
            self.pending.push_back((reached_by, self.logged));
        }
    }

    /// The record that must be committed before `message` is delivered. `None`: the mark does not cover the message.
    pub(crate) fn gate(&self, message: Index) -> Option<Index> {
        if message <= self.committed {
            return Some(Index(0));
        }
        let first = self.pending.partition_point(|(_, up_to)| *up_to < message);
        self.pending.get(first).map(|(record, _)| *record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(mark: &mut LaneMark, up_to: u64, record: u64, committed: u64) {
        mark.set(Index(up_to));
        mark.note_written(Index(record), Index(committed));
    }

    fn gates<const N: usize>(mark: &LaneMark, messages: [u64; N]) -> [Option<u64>; N] {
        messages.map(|message| mark.gate(Index(message)).map(|record| record.0))
    }

    #[test]
    fn a_message_waits_for_the_first_record_that_covers_it() {
        let mut mark = LaneMark::default();
        write(&mut mark, 10, 101, 100);
        write(&mut mark, 20, 102, 100);
        assert_eq!(gates(&mark, [10, 11, 21]), [Some(101), Some(102), None]);
        write(&mut mark, 30, 103, 101);
        assert_eq!(gates(&mark, [10, 11, 21]), [Some(0), Some(102), Some(103)]);
    }

    #[test]
    fn a_raise_before_a_withdrawal_does_not_count_beyond_the_withdrawal() {
        let mut mark = LaneMark::default();
        write(&mut mark, 50, 101, 100);
        write(&mut mark, 10, 102, 100);
        assert_eq!(gates(&mark, [10, 11]), [Some(101), None]);
        write(&mut mark, 50, 103, 101);
        assert_eq!(gates(&mark, [10, 11]), [Some(0), Some(103)]);
        write(&mut mark, 5, 104, 103);
        assert_eq!(gates(&mark, [5, 6]), [Some(0), None]);
    }
}
