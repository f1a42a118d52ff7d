//! The age of a message, from its log index. Messages carry no time, so this notes how long the log was at each second.
//!
//! Backups do the same, so ages survive a failover. A message from before this process started counts from that start.

use std::time::{Duration, Instant};

use understudy_record::Index;

/// Old marks are merged if they are closer than this fraction of their age. About 3,000 marks cover a year.
const PRECISION: u32 = 128;
const THIN_ABOVE: usize = 4096;

/// All records up to the index existed at that time. Both ascend.
#[derive(Default)]
pub(super) struct Ages(Vec<(Index, Instant)>);

impl Ages {
    pub(super) fn note(&mut self, last: Index, now: Instant) {
        // If the log was cut, the first mark beyond its end still holds for the records that remain.
        let kept = self.0.partition_point(|(index, _)| *index < last);
        let since = self.0.get(kept).map_or(now, |(_, at)| *at);
        self.0.truncate(kept);
        self.0.push((last, since));
        if self.0.len() > THIN_ABOVE {
            self.0.dedup_by(|later, earlier| {
                let is_close = later.1 - earlier.1 <= (now - later.1) / PRECISION;
                earlier.0 = if is_close { later.0 } else { earlier.0 };
                is_close
            });
        }
    }

    pub(super) fn of(&self, message: Index, now: Instant) -> Duration {
        let mark = self.0.get(self.0.partition_point(|(index, _)| *index < message));
        mark.map_or(Duration::ZERO, |(_, at)| now.duration_since(*at))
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
