//! Measures how far an observer is behind, from samples of when records became confirmable.

use std::time::Duration;

use understudy_record::Index;

use crate::message::Lag;

/// Records that become confirmable within this time share a sample.
const RESOLUTION: Duration = Duration::from_millis(10);

/// Beyond this many samples, the older half is merged in pairs. Old lags become coarser, but are never understated.
const MAX_SAMPLES: usize = 2048;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Timeline {
    /// Ordered by index. The first covers everything before the timeline began.
    samples: Vec<Sample>,
    began_at: Index,
}

/// The records after the previous sample, up to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Sample {
    last: Index,
    /// When the first of them became confirmable.
    since: Duration,
    /// The size of the records from the beginning of the timeline up to `last`.
    total_bytes: u64,
}

impl Timeline {
    pub(super) fn new(now: Duration, confirmable: Index) -> Self {
        Self { samples: vec![Sample { last: confirmable, since: now, total_bytes: 0 }], began_at: confirmable }
    }

    /// Whether the size and age of all records after `durable` are known. Otherwise [`Self::lag`] gives lower bounds.
    pub(super) fn covers(&self, durable: Index) -> bool {
        durable >= self.began_at
    }

    pub(super) fn note(&mut self, now: Duration, confirmable: Index, total_bytes: u64) {
        match &mut self.samples[..] {
            [.., newest] if newest.last >= confirmable => {}
            [_, .., newest] if now.saturating_sub(newest.since) < RESOLUTION => {
                (newest.last, newest.total_bytes) = (confirmable, total_bytes);
            }
            _ => self.samples.push(Sample { last: confirmable, since: now, total_bytes }),
        }
        if self.samples.len() > MAX_SAMPLES {
            let pairs = self.samples[..MAX_SAMPLES / 2].as_chunks().0.iter();
            let merged: Vec<_> = pairs.map(|[older, newer]| Sample { since: older.since, ..*newer }).collect();
            self.samples.splice(..MAX_SAMPLES / 2, merged);
        }
    }

    /// The lag of an observer whose log ends at `durable`.
    pub(super) fn lag(&self, now: Duration, durable: Index) -> Lag {
        let held = self.samples.partition_point(|sample| sample.last <= durable);
        let (Some(oldest), Some(newest)) = (self.samples.get(held), self.samples.last()) else { return Lag::default() };
        let held_bytes = self.samples[..held].last().map_or(0, |sample| sample.total_bytes);
        Lag {
            records: newest.last.0 - durable.0,
            bytes: newest.total_bytes - held_bytes,
            age: now.saturating_sub(oldest.since),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn the_lag_counts_from_the_oldest_missing_record() {
        let mut timeline = Timeline::new(at(1), Index(10));
        timeline.note(at(2), Index(15), 500);
        timeline.note(at(5), Index(20), 800);
        let lag = |durable| timeline.lag(at(9), Index(durable));
        assert_eq!(lag(20), Lag::default());
        assert_eq!(lag(15), Lag { records: 5, bytes: 300, age: at(4) });
        assert_eq!(lag(10), Lag { records: 10, bytes: 800, age: at(7) });
        assert_eq!(lag(3), Lag { records: 17, bytes: 800, age: at(8) });
    }

    #[test]
    fn a_long_timeline_stays_bounded_and_never_understates() {
        let mut timeline = Timeline::new(at(0), Index(0));
        (1..=50_000).for_each(|second| timeline.note(at(second), Index(second), second * 100));
        assert!(timeline.samples.len() <= MAX_SAMPLES);
        for durable in [0, 7, 20_000, 49_000] {
            let lag = timeline.lag(at(50_000), Index(durable));
            assert!(lag.age >= at(49_999 - durable) && lag.bytes >= (50_000 - durable) * 100, "{durable}: {lag:?}");
        }
        assert_eq!(timeline.lag(at(50_000), Index(49_990)), Lag { records: 10, bytes: 1000, age: at(9) });
    }
}
