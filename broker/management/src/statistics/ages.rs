//! The age of a message, from its log index. Messages carry no time, so this notes how long the log was at each second.
//!
//! Backups do the same, so ages survive a failover. A message from before this process started counts from that start.

use std::time::{Duration, Instant};

use understudy_record::Index;

/// Old marks are merged while they span less than this fraction of their age. At most 2,000 marks then cover a year.
const PRECISION: u32 = 64;
const THIN_ABOVE: usize = 4096;

/// In the order of both index and time.
#[derive(Default)]
pub(super) struct Ages(Vec<Mark>);

/// The records after the previous mark, up to `last`, were first seen between these two times.
#[derive(Clone, Copy)]
struct Mark {
    last: Index,
    from: Instant,
    until: Instant,
}

impl Ages {
    pub(super) fn note(&mut self, last: Index, now: Instant) {
        // If the log was cut, the first mark beyond its end still holds for the records that remain.
        let kept = self.0.partition_point(|mark| mark.last < last);
        let mark = self.0.get(kept).map_or(Mark { last, from: now, until: now }, |mark| Mark { last, ..*mark });
        self.0.truncate(kept);
        self.0.push(mark);
        if self.0.len() > THIN_ABOVE {
            self.0.dedup_by(|later, earlier| {
                let is_close = later.until - earlier.from <= (now - later.until) / PRECISION;
                if is_close {
                    (earlier.last, earlier.until) = (later.last, later.until);
                }
                is_close
            });
        }
    }

    /// Never more than the true age.
    pub(super) fn of(&self, message: Index, now: Instant) -> Duration {
        let mark = self.0.get(self.0.partition_point(|mark| mark.last < message));
        mark.map_or(Duration::ZERO, |mark| now.duration_since(mark.until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_stay_within_two_percent_in_bounded_memory() {
        const SECONDS: u64 = 200_000;
        let (mut ages, start) = (Ages::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        (1..=SECONDS).for_each(|second| ages.note(Index(second * 10), at(second)));
        assert!(ages.0.len() <= THIN_ABOVE);
        for second in (1..=SECONDS).step_by(37) {
            let age = ages.of(Index(second * 10 - 3), at(SECONDS)).as_secs();
            assert!(age.abs_diff(SECONDS - second) <= (SECONDS - second) / 50, "{age} for second {second}");
        }
    }

    #[test]
    fn records_that_replace_a_cut_tail_are_new() {
        let (mut ages, start) = (Ages::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        [(100, 0), (100, 5), (80, 10), (100, 20)]
            .into_iter()
            .for_each(|(last, second)| ages.note(Index(last), at(second)));
        assert_eq!([80, 81, 101].map(|index| ages.of(Index(index), at(30)).as_secs()), [30, 10, 0]);
    }
}
