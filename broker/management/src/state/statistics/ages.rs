//! The age of a message, from its log index. Messages carry no time, so every replica notes how long its log was at each
//! second of the wall clock. `sharing` copies these marks to backups and to disk.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use understudy_record::{Epoch, Index, Position};

/// Old marks are merged while they span less than this fraction of their age. At most 2,000 marks then cover a year.
const PRECISION: u64 = 64;
const MAX_MARKS: usize = 2560;

/// An age counts as known if it is uncertain by no more than this, or than [`PRECISION`] allows.
const TOLERANCE_MS: u64 = 5000;

#[derive(Default)]
pub(super) struct Ages {
    /// In the order of their indexes.
    marks: Vec<Mark>,
    /// Records beyond the marks were written after this time.
    seen_ms: u64,
    epoch: Epoch,
    /// Another primary may replace later records, so their marks are never shared.
    committed: u64,
}

/// The records after the previous mark, up to `last`, were written between these two Unix times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    last: u64,
    from_ms: u64,
    until_ms: u64,
}

impl Ages {
    /// The log is new, unless it has been noted before.
    pub(super) fn note_creation(&mut self, at_ms: u64) {
        if self.marks.is_empty() {
            self.seen_ms = at_ms;
        }
    }

    /// Only for a replica that is in sync.
    pub(super) fn note(&mut self, last: Position, committed: Index, now_ms: u64) {
        self.committed = self.committed.min(last.index.0);
        let is_new_epoch: bool = std::mem::replace(&mut self.epoch, last.epoch) != last.epoch;
        let valid: u64 = if is_new_epoch { self.committed } else { last.index.0 };
        if let Some(cut) = self.find(valid.saturating_add(1)) {
            (self.seen_ms, self.marks) = (cut.from_ms, clip(&self.marks, 0, valid));
        }
        if end(&self.marks) < last.index.0 {
            let from_ms: u64 = self.seen_ms.max(self.marks.last().map_or(0, |mark| mark.from_ms));
            self.marks.push(Mark { last: last.index.0, from_ms, until_ms: now_ms });
        }
        (self.seen_ms, self.committed) = (now_ms, self.committed.max(committed.0));
        self.thin(now_ms);
    }

    /// The least possible age, and whether the message may be much older.
    pub(super) fn of(&self, message: Index, now_ms: u64) -> (Duration, bool) {
        let (from_ms, until_ms): (u64, u64) =
            self.find(message.0).map_or((self.seen_ms, now_ms), |mark| (mark.from_ms, mark.until_ms));
        let age_ms: u64 = now_ms.saturating_sub(until_ms);
        (Duration::from_millis(age_ms), until_ms.saturating_sub(from_ms) > TOLERANCE_MS.max(age_ms / PRECISION))
    }

    pub(super) fn committed(&self) -> u64 {
        self.committed
    }

    /// The marks of the committed records in this range.
    pub(super) fn export(&self, after: u64, up_to: u64) -> Vec<Mark> {
        clip(&self.marks, after, up_to.min(self.committed))
    }

    /// Replaces the range that an export covers, and returns its end. Marks that are out of order are ignored.
    pub(super) fn import(&mut self, after: u64, marks: Vec<Mark>, now_ms: u64) -> u64 {
        if after > end(&self.marks) {
            return 0;
        }
        if marks.first().is_none_or(|first| first.last <= after) || !marks.is_sorted_by(|a, b| a.last < b.last) {
            return after;
        }
        let last: u64 = end(&marks);
        self.marks = [clip(&self.marks, 0, after), marks, clip(&self.marks, last, u64::MAX)].concat();
        self.committed = self.committed.max(last);
        self.thin(now_ms);
        last
    }

    fn find(&self, index: u64) -> Option<Mark> {
        self.marks.get(self.marks.partition_point(|mark| mark.last < index)).copied()
    }

    fn thin(&mut self, now_ms: u64) {
        self.marks.dedup_by(|later, earlier| {
            let (from_ms, until_ms): (u64, u64) =
                (earlier.from_ms.min(later.from_ms), earlier.until_ms.max(later.until_ms));
            let is_close: bool = until_ms.saturating_sub(from_ms) <= now_ms.saturating_sub(until_ms) / PRECISION;
            if is_close {
                *earlier = Mark { last: later.last, from_ms, until_ms };
            }
            is_close
        });
        if self.marks.len() > MAX_MARKS {
            self.marks.drain(..self.marks.len() - MAX_MARKS);
            self.marks[0].from_ms = 0;
        }
    }
}

fn end(marks: &[Mark]) -> u64 {
    marks.last().map_or(0, |mark| mark.last)
}

fn clip(marks: &[Mark], after: u64, up_to: u64) -> Vec<Mark> {
    let needed: usize = marks.partition_point(|mark| mark.last < up_to) + 1;
    let clipped = marks.iter().take(needed).map(|mark| Mark { last: mark.last.min(up_to), ..*mark });
    clipped.filter(|mark| mark.last > after).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_000_000;

    fn note(ages: &mut Ages, epoch: u64, last: u64, committed: u64, second: u64) {
        ages.note(Position::new(Epoch(epoch), Index(last)), Index(committed), START_MS + second * 1000);
    }

    fn age(ages: &Ages, index: u64, second: u64) -> (u64, bool) {
        let (age, is_lower_bound) = ages.of(Index(index), START_MS + second * 1000);
        (age.as_secs(), is_lower_bound)
    }

    #[test]
    fn ages_stay_within_two_percent_in_bounded_memory() {
        const SECONDS: u64 = 10_000;
        let mut ages = Ages::default();
        (0..=SECONDS).for_each(|second| note(&mut ages, 1, second * 10, second * 10, second));
        assert!(ages.marks.len() < 700, "{}", ages.marks.len());
        for second in (1..=SECONDS).step_by(37) {
            let (age, is_lower_bound) = age(&ages, second * 10 - 3, SECONDS);
            assert!(!is_lower_bound && SECONDS - second - age <= (SECONDS - second) / 50, "{age} for second {second}");
        }
    }

    #[test]
    fn records_that_may_have_replaced_an_uncommitted_tail_are_not_older_than_the_new_epoch() {
        let mut ages = Ages::default();
        ages.note_creation(START_MS);
        note(&mut ages, 1, 100, 80, 1);
        assert_eq!(end(&ages.export(0, u64::MAX)), 80);
        note(&mut ages, 2, 500, 500, 20);
        assert_eq!([80, 81, 501].map(|index| age(&ages, index, 21)), [(20, false), (1, true), (0, false)]);
    }

    #[test]
    fn an_inherited_log_has_lower_bounds_until_marks_are_imported() {
        let (mut primary, mut backup) = (Ages::default(), Ages::default());
        (0..=9).for_each(|second| note(&mut primary, 1, second * 10, second * 10, second));
        note(&mut backup, 1, 90, 90, 50);
        assert_eq!(age(&backup, 15, 60), (10, true));
        assert_eq!(backup.import(0, primary.export(0, 90).into_iter().rev().collect(), START_MS), 0);
        assert_eq!(backup.import(0, primary.export(0, 35), START_MS), 35);
        assert_eq!(backup.import(35, primary.export(35, 70), START_MS), 70);
        assert_eq!([15, 36, 71].map(|index| age(&backup, index, 60)), [(58, false), (56, false), (10, true)]);
    }
}
