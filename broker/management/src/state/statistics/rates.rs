//! Message rates: the difference between the last two samples of the core's counters.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use understudy_core::{Activity, DeliveryCounts, Traffic};
use understudy_record::QueueId;

use crate::model::rounded;
use crate::state::sample::{COUNTERS, Counts, QueueSample, Rates};

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// One hour.
const KEPT_SAMPLES: usize = 720;

/// The cluster's totals at one time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) at: Instant,
    pub(crate) unix_ms: u64,
    pub(crate) traffic: Traffic,
    pub(crate) deliveries: DeliveryCounts,
    pub(crate) activity: Activity,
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
    queues: HashMap<QueueId, (Counts, Rates)>,
}

impl Sample {
    /// The change of one figure per second since `before`.
    pub(crate) fn rate(&self, before: &Self, figure: impl Fn(&Self) -> u64) -> f64 {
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

    /// The rates between the latest sample and `next`.
    pub(super) fn rates_until(&self, next: &Sample) -> Option<Rates> {
        let latest: &Sample = self.0.front()?;
        Some(COUNTERS.map(|(_, count)| next.rate(latest, |it| count(&it.traffic, &it.deliveries))))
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

    pub(super) fn next(&self, queues: &[QueueSample], at: Instant) -> Self {
        let used =
            queues.iter().map(|queue| (queue.figures.id, queue.counts())).filter(|(_, now)| *now != Counts::default());
        let elapsed = self.at.map(|then| at - then).unwrap_or_default();
        let queues = used.map(|(id, now)| {
            let before = self.queues.get(&id).map(|(counts, _)| *counts).unwrap_or_default();
            (id, (now, std::array::from_fn(|at| per_second(now[at].saturating_sub(before[at]) as f64, elapsed))))
        });
        Self { at: Some(at), queues: queues.collect() }
    }
}

fn per_second(count: f64, elapsed: Duration) -> f64 {
    if elapsed.is_zero() { 0.0 } else { rounded(count / elapsed.as_secs_f64()) }
}
