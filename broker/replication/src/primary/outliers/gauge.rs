//! Measures the delay that one replica adds to commits. It times one record at a time: the *wait* begins when the other
//! replicas have that record, and ends when this one has it.

use std::time::Duration;

use understudy_record::Index;

/// Each limit below is raised by this many times the others' latency, so that shared slowness counts against no replica.
const LATENCY_FACTOR: u32 = 2;
/// A shorter wait is jitter, or the distance to another zone.
const TOLERATED: Duration = Duration::from_millis(5);
/// A longer wait is a stall. Below this, the Lease updates would cost about as much as they save.
const STALL: Duration = Duration::from_millis(100);
/// The accumulated delay at which a replica is slow. It stays so until half of that has decayed.
const DELAY_LIMIT: Duration = Duration::from_millis(500);
/// One wait adds at most this, so it takes three to make a replica slow.
const LONGEST_WAIT: Duration = Duration::from_millis(200);
/// The delay decays by this fraction of the time without a wait, so it grows if waits take over a fifth of all time.
const DECAY_DIVISOR: u32 = 4;
/// Disks that all jitter delay commits in turn. So a replica is slow only if its waits of about this period add up to
/// [`DOMINANCE`] times those of the others, and stays so down to half of that factor.
const RECENT: Duration = Duration::from_secs(4);
const DOMINANCE: u32 = 4;
/// The average latency covers about this many records.
const AVERAGED: u32 = 8;
/// The recent latency covers about this period.
const LATENCY_PERIOD: Duration = Duration::from_millis(500);
/// One record in [`Recent::records`].
const RECORD: u64 = 1 << 20;

/// All times are on the clock of [`Outliers`](super::Outliers).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Gauge {
    probe: Option<Probe>,
    latency: Duration,
    others_latency: Duration,
    delay: Duration,
    recent_waits: Duration,
    others_waits: Duration,
    recent: Recent,
    tolerated: Slowness,
    is_slow: bool,
}

/// An average time for a record, and a single one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Slowness {
    pub(super) latency: Duration,
    pub(super) wait: Duration,
}

/// Sums that fade with time. They start again with the first wait after a time without delay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Recent {
    took: Duration,
    records: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Probe {
    index: Index,
    began: Duration,
    /// When the others had the record.
    due: Option<Duration>,
}

impl Gauge {
    /// The replica's average time for a record.
    pub(super) fn latency(&self) -> Duration {
        self.latency
    }

    /// The average time for a record, over several periods of a throttle. Under a closed loop, it is inverse to the rate.
    pub(super) fn recent_latency(&self) -> Duration {
        self.recent.took.mul_f64(RECORD as f64 / self.recent.records.max(RECORD / 64) as f64)
    }

    /// The recent latency, and the age of the record being timed.
    pub(super) fn slowness(&self, now: Duration) -> Slowness {
        Slowness { latency: self.recent_latency(), wait: self.probe.map_or(Duration::ZERO, |probe| now - probe.began) }
    }

    /// The replica is not slow below this recent latency, and a stall has to be longer by this wait.
    pub(super) fn tolerate(&mut self, slowness: Slowness) {
        self.tolerated = slowness;
    }

    pub(super) fn is_slow(&self) -> bool {
        self.is_slow && self.recent_latency() >= self.tolerated.latency
    }

    /// Whether only [`Self::tolerate`] keeps it from being slow.
    pub(super) fn is_tolerated(&self) -> bool {
        self.is_slow && !self.is_slow()
    }

    /// Whether the replica lacks a record.
    pub(super) fn is_busy(&self) -> bool {
        self.probe.is_some()
    }

    pub(super) fn lags_behind(&self, other: &Self) -> bool {
        self.recent_latency() > TOLERATED + other.recent_latency() * LATENCY_FACTOR
    }

    pub(super) fn recent_waits(&self) -> Duration {
        self.recent_waits
    }

    /// The length of the current wait, if that is a stall.
    pub(super) fn stall(&self, now: Duration) -> Option<Duration> {
        self.wait_above(STALL + self.tolerated.wait, now)
    }

    /// The record for which [`Self::handle_due`] is expected.
    pub(super) fn undue(&self) -> Option<Index> {
        self.probe.filter(|probe| probe.due.is_none()).map(|probe| probe.index)
    }

    pub(super) fn handle_due(&mut self, now: Duration) {
        self.probe.iter_mut().for_each(|probe| probe.due = Some(now));
    }

    /// The replica has the log up to `held`, and the log ends at `last`.
    pub(super) fn handle_progress(&mut self, now: Duration, held: Index, last: Index) {
        if let Some(probe) = self.probe.filter(|probe| probe.index <= held) {
            if let Some(wait) = self.wait_above(TOLERATED, now) {
                if self.delay.is_zero() {
                    self.recent = Recent::default();
                }
                self.delay = DELAY_LIMIT.min(self.delay + wait.min(LONGEST_WAIT));
                self.recent_waits += wait.min(DELAY_LIMIT);
                self.is_slow |= self.delay == DELAY_LIMIT && self.recent_waits > self.others_waits * DOMINANCE;
            }
            self.recent =
                Recent { took: self.recent.took + (now - probe.began), records: self.recent.records + RECORD };
            // One stall must not raise the others' limits much.
            let took: Duration = (now - probe.began).min((self.latency + TOLERATED) * AVERAGED);
            (self.latency, self.probe) = ((self.latency * (AVERAGED - 1) + took) / AVERAGED, None);
        }
        if held < last {
            self.probe.get_or_insert(Probe { index: last, began: now, due: None });
        }
    }

    pub(super) fn handle_tick(
        &mut self,
        now: Duration,
        elapsed: Duration,
        others_latency: Duration,
        others_waits: Duration,
    ) {
        (self.others_latency, self.others_waits) = (others_latency, others_waits);
        self.recent_waits = self.recent_waits.mul_f64(1.0 - elapsed.div_duration_f64(RECENT).min(1.0));
        let left: f64 = 1.0 - elapsed.div_duration_f64(LATENCY_PERIOD).min(1.0);
        self.recent =
            Recent { took: self.recent.took.mul_f64(left), records: (self.recent.records as f64 * left) as u64 };
        if self.wait_above(TOLERATED, now).is_none() {
            self.delay = self.delay.saturating_sub(elapsed / DECAY_DIVISOR);
            self.is_slow &= self.delay >= DELAY_LIMIT / 2 && self.recent_waits > others_waits * DOMINANCE / 2;
        }
    }

    fn wait_above(&self, limit: Duration, now: Duration) -> Option<Duration> {
        let Probe { began, due, .. } = self.probe?;
        let wait: Duration = Some(now - due?).filter(|wait| *wait > limit)?;
        (wait > limit + self.others_latency.max(due? - began) * LATENCY_FACTOR).then_some(wait)
    }
}
