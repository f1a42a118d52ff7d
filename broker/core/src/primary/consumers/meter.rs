//! One consumer's recent rates, and the time since its last progress. It uses the step's time, and needs no timer.

use std::time::Duration;

use crate::primary::connections::deliveries::Settlement;

/// Rates cover the current period and the one before it.
const PERIOD_SECONDS: u64 = 10;

/// Deliveries, acknowledgements and requeues.
type Counts = [u32; 3];

/// Times are in seconds of the steady clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Meter {
    current: Counts,
    previous: Counts,
    /// 0 before the first event.
    period_end: u64,
    counted_since: u64,
    progress_at: u64,
}

impl Meter {
    /// `was_idle`: the consumer had no unsettled delivery.
    #[inline]
    pub(super) fn note_delivered(&mut self, was_idle: bool, now: Duration) {
        self.count(0, now);
        if was_idle {
            self.note_progress(now);
        }
    }

    #[inline]
    pub(super) fn note_settled(&mut self, settlement: Settlement, now: Duration) {
        self.note_progress(now);
        match settlement {
            Settlement::Dequeue => self.count(1, now),
            Settlement::Requeue(_) => self.count(2, now),
            Settlement::Reject => {}
        }
    }

    pub(super) fn note_progress(&mut self, now: Duration) {
        self.progress_at = now.as_secs();
    }

    pub(super) fn since_progress(&self, now: Duration) -> Duration {
        Duration::from_secs(now.as_secs().saturating_sub(self.progress_at))
    }

    /// Deliveries, acknowledgements and requeues per second.
    pub(super) fn rates(mut self, now: Duration) -> [f64; 3] {
        self.advance(now.as_secs());
        let seconds: f64 = (now.as_secs_f64() - self.counted_since as f64).max(1.0);
        std::array::from_fn(|kind| (f64::from(self.current[kind]) + f64::from(self.previous[kind])) / seconds)
    }

    #[inline]
    fn count(&mut self, kind: usize, now: Duration) {
        self.advance(now.as_secs());
        self.current[kind] = self.current[kind].wrapping_add(1);
    }

    #[inline]
    fn advance(&mut self, now: u64) {
        if now < self.period_end {
            return;
        }
        if self.period_end == 0 {
            (self.counted_since, self.period_end) = (now, now + PERIOD_SECONDS);
            return;
        }
        let (ended, skipped): (Counts, u64) =
            (std::mem::take(&mut self.current), (now - self.period_end) / PERIOD_SECONDS);
        self.previous = if skipped == 0 { ended } else { Counts::default() };
        self.period_end += (skipped + 1) * PERIOD_SECONDS;
        self.counted_since = self.period_end - 2 * PERIOD_SECONDS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_the_traffic_and_further_deliveries_are_no_progress() {
        let (mut meter, at) = (Meter::default(), Duration::from_secs);
        for second in 100..135 {
            meter.note_delivered(true, at(second));
            meter.note_delivered(false, at(second));
            meter.note_settled(Settlement::Dequeue, at(second));
            assert_eq!(meter.rates(at(second + 1)), [2.0, 1.0, 0.0]);
        }
        assert_eq!(meter.rates(at(155)), [0.0; 3]);
        meter.note_delivered(true, at(500));
        meter.note_delivered(false, at(505));
        assert_eq!(meter.since_progress(at(507)), at(7));
    }
}
