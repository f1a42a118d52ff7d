//! Records which epoch wrote which part of a log, to find where two logs diverge. An epoch has only one writer, so two
//! logs that share a position (epoch and index) share every record before it. This holds only for copies of one log, so
//! a history also carries the log's ID (rule 9).

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Epoch, Index, LogId, Position};

/// The position at which each epoch of a log starts, oldest first, and the log's last index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    starts: Vec<Position>,
    last: Index,
    log_id: Option<LogId>,
    committed: Index,
}

/// The log with which a replica becomes the primary. It has no record of the new epoch yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnLog {
    pub history: History,
    /// The first index that the journal still holds as a record.
    pub first: Index,
    /// The last record that is on disk.
    pub durable: Index,
}

impl History {
    /// `None` if the starts are out of order, lie beyond `last`, or are missing although the log has records.
    pub fn new(starts: Vec<Position>, last: Index) -> Option<Self> {
        let ordered = starts.windows(2).all(|pair| pair[0].epoch < pair[1].epoch && pair[0].index < pair[1].index);
        let within = starts.last().is_none_or(|start| start.index <= last);
        let complete = last == Index(0) || !starts.is_empty();
        (ordered && within && complete).then_some(Self { starts, last, ..Self::default() })
    }

    #[must_use]
    pub fn with_log_id(self, log_id: Option<LogId>) -> Self {
        Self { log_id, ..self }
    }

    /// The same history, known to be committed up to `committed` or to its end, whichever is lower.
    #[must_use]
    pub fn with_committed(self, committed: Index) -> Self {
        Self { committed: committed.min(self.last), ..self }
    }

    /// `None` for a new store, and for a store that only builds without log IDs have used.
    pub fn log_id(&self) -> Option<LogId> {
        self.log_id
    }

    /// A lower bound of the commit index: a primary has reported these records as committed.
    pub fn committed(&self) -> Index {
        self.committed
    }

    /// This log's ID, if it has records and is not the log `other`.
    pub fn foreign_id(&self, other: LogId) -> Option<LogId> {
        self.log_id.filter(|own| *own != other && self.last > Index(0) && !is_broken(Variant::AcceptForeignLog))
    }

    pub fn starts(&self) -> &[Position] {
        &self.starts
    }

    pub fn last(&self) -> Position {
        Position { epoch: self.starts.last().map(|start| start.epoch).unwrap_or_default(), index: self.last }
    }

    /// Extends the log to `position`.
    ///
    /// # Panics
    /// If `position` is not after the last one, or has a lower epoch.
    pub fn extend(&mut self, position: Position) {
        let last = self.last();
        assert!(position.index > last.index && position.epoch >= last.epoch, "the log goes from {last} to {position}");
        if position.epoch > last.epoch {
            self.starts.push(Position { epoch: position.epoch, index: last.index.next() });
        }
        self.last = position.index;
    }

    pub fn truncate_after(&mut self, index: Index) {
        self.starts.retain(|start| start.index <= index);
        self.last = self.last.min(index);
        self.committed = self.committed.min(index);
    }

    /// The epoch that wrote `index`; `None` outside the log.
    pub fn epoch_at(&self, index: Index) -> Option<Epoch> {
        if index > self.last {
            return None;
        }
        self.starts.iter().rev().find(|start| start.index <= index).map(|start| start.epoch)
    }

    /// The position of the record at `index`; the zero position outside the log.
    pub fn position_at(&self, index: Index) -> Position {
        self.epoch_at(index).map(|epoch| Position { epoch, index }).unwrap_or_default()
    }

    /// The highest index up to which both logs hold the same records.
    pub fn common_prefix(&self, other: &Self) -> Index {
        if is_broken(Variant::KeepTail) {
            return self.last.min(other.last);
        }
        let shared = self.starts.iter().zip(&other.starts).take_while(|(ours, theirs)| ours == theirs).count();
        if shared == 0 {
            return Index(0);
        }
        self.end_of(shared - 1).min(other.end_of(shared - 1))
    }

    /// The last index of the epoch that begins at `starts[place]`.
    fn end_of(&self, place: usize) -> Index {
        self.starts.get(place + 1).map_or(self.last, |next| next.index.previous())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(starts: &[(u64, u64)], last: u64) -> History {
        let starts = starts.iter().map(|&(epoch, index)| Position { epoch: Epoch(epoch), index: Index(index) });
        History::new(starts.collect(), Index(last)).unwrap()
    }

    #[test]
    fn finds_where_two_logs_diverge() {
        let primary = history(&[(1, 1), (3, 11), (4, 15)], 20);
        type Starts = &'static [(u64, u64)];
        let cases: [(Starts, u64, u64); 8] = [
            (&[], 0, 0),
            (&[(1, 1)], 8, 8),                     // behind
            (&[(1, 1)], 12, 10),                   // an old primary with an unreplicated tail
            (&[(1, 1), (2, 9)], 12, 8),            // an epoch that reached no other replica
            (&[(1, 1), (3, 11)], 18, 14),          // has more of epoch 3 than epoch 4 inherited
            (&[(1, 1), (3, 11), (4, 15)], 20, 20), // identical
            (&[(1, 1), (3, 11), (4, 15)], 22, 20), // has a tail that the primary lacks
            (&[(2, 1)], 5, 0),                     // no epoch in common
        ];
        for (starts, last, common) in cases {
            assert_eq!(primary.common_prefix(&history(starts, last)), Index(common), "{starts:?} to {last}");
            assert_eq!(history(starts, last).common_prefix(&primary), Index(common), "{starts:?} to {last}, reversed");
        }
    }

    #[test]
    fn extends_and_truncates() {
        let mut log = History::default();
        log.extend(Position::new(Epoch(2), Index(1)));
        log.extend(Position::new(Epoch(2), Index(4)));
        log.extend(Position::new(Epoch(5), Index(5)));
        assert_eq!(log, history(&[(2, 1), (5, 5)], 5));
        assert_eq!(log.epoch_at(Index(4)), Some(Epoch(2)));
        assert_eq!(log.epoch_at(Index(6)), None);
        log.truncate_after(Index(4));
        assert_eq!(log.last(), Position::new(Epoch(2), Index(4)));
        log.truncate_after(Index(0));
        assert_eq!(log, History::default());
    }

    #[test]
    fn an_invalid_history_is_rejected() {
        let p = |epoch, index| Position::new(Epoch(epoch), Index(index));
        assert_eq!(History::new(vec![p(2, 1), p(1, 5)], Index(9)), None);
        assert_eq!(History::new(vec![p(1, 1), p(2, 5)], Index(4)), None);
        assert_eq!(History::new(vec![], Index(4)), None);
    }
}
