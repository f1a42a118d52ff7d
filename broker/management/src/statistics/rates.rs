//! Message rates: the difference between the last two samples of the core's counters.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use understudy_core::{QueueFigures, Traffic};
use understudy_record::QueueId;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// One hour.
const KEPT_SAMPLES: usize = 720;

/// In messages per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rates {
    pub(crate) published: f64,
    pub(crate) delivered: f64,
    pub(crate) acknowledged: f64,
}

/// The cluster's totals at one time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) at: Instant,
    pub(crate) unix_ms: u64,
    pub(crate) traffic: Traffic,
    pub(crate) ready: u64,
    pub(crate) unacknowledged: u64,
}

/// Newest first.
#[derive(Default)]
pub(super) struct History(VecDeque<Sample>);

/// The last sample of the queues that have ever had traffic.
#[derive(Default)]
pub(super) struct QueueRates {
    at: Option<Instant>,
    queues: HashMap<QueueId, (Traffic, Rates)>,
}

impl Rates {
    fn between(before: Traffic, now: Traffic, elapsed: Duration) -> Self {
        let rate = |before: u64, now: u64| per_second(now.saturating_sub(before) as f64, elapsed);
        Self {
            published: rate(before.published, now.published),
            delivered: rate(before.delivered, now.delivered),
            acknowledged: rate(before.acknowledged, now.acknowledged),
        }
    }
}

impl Sample {
    /// The change of one figure per second since `before`.
    pub(crate) fn rate(&self, before: &Self, figure: fn(&Self) -> u64) -> f64 {
        per_second(figure(self) as f64 - figure(before) as f64, self.at - before.at)
    }
}

impl History {
    pub(super) fn push(&mut self, sample: Sample) {
        self.0.push_front(sample);
        self.0.truncate(KEPT_SAMPLES);
    }

    pub(super) fn latest(&self) -> Option<[Sample; 2]> {
        Some([*self.0.front()?, *self.0.get(1)?])
    }

    pub(super) fn since(&self, age: Duration, step: Duration) -> Vec<Sample> {
        let step = usize::try_from(step.as_secs() / SAMPLE_INTERVAL.as_secs()).unwrap_or(usize::MAX).max(1);
        self.0.iter().take_while(|sample| sample.at.elapsed() <= age).step_by(step).copied().collect()
    }
}

impl QueueRates {
    pub(super) fn of(&self, queue: QueueId) -> Rates {
        self.queues.get(&queue).map(|(_, rates)| *rates).unwrap_or_default()
    }

    pub(super) fn next(&self, queues: &[QueueFigures], at: Instant) -> Self {
        let used = queues.iter().filter(|queue| queue.traffic != Traffic::default());
        let queues = used.map(|queue| {
            let before = self.queues.get(&queue.id).map(|(traffic, _)| *traffic).unwrap_or_default();
            let rates = self.at.map(|then| Rates::between(before, queue.traffic, at - then));
            (queue.id, (queue.traffic, rates.unwrap_or_default()))
        });
        Self { at: Some(at), queues: queues.collect() }
    }
}

/// Rounded to one decimal.
fn per_second(count: f64, elapsed: Duration) -> f64 {
    if elapsed.is_zero() { 0.0 } else { (count / elapsed.as_secs_f64() * 10.0).round() / 10.0 }
}
