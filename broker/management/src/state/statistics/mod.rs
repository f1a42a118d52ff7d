//! Figures that need a history: rates, the age of messages, and changes of primary. One task samples them. None of them
//! is in the log; `sharing` preserves the ages and the `timeline`.

mod ages;
mod failovers;
mod rates;
mod sharing;
mod timeline;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::time::MissedTickBehavior;
use understudy_core::{Activity, Core, DeliveryCounts, Departures, ObjectCounts, Stats, Traffic};
use understudy_node::{NodeStatus, RoleStatus};
use understudy_record::{Epoch, Index, QueueId};

use self::ages::Ages;
use self::failovers::Failovers;
pub(crate) use self::rates::Sample;
use self::rates::{History, QueueRates};
pub(crate) use self::timeline::{Flow, MAX_QUEUES, Point, SLOT_MS};
use self::timeline::{Preference, Timeline};
use crate::error::Result;
use crate::state::clock::unix_millis;
use crate::state::host::Failover;
use crate::state::primary::Primary;
use crate::state::problems::QueueWatch;
use crate::state::sample::{DelaySample, QueueSample, Rates};

/// The resolution of ages and of the times of failovers. Scrapes of per-queue metrics within it share one reading.
const TICK: Duration = Duration::from_secs(1);

/// A scrape must be answered even if the core thread is stuck, because it shows why.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Statistics {
    state: Mutex<State>,
    queue_watch: Arc<QueueWatch>,
    last_metrics: tokio::sync::Mutex<Option<(Instant, Arc<QueueMetrics>)>>,
}

#[derive(Default)]
struct State {
    /// The ID of the log whose indexes `ages` and `timeline` use.
    log: Option<String>,
    ages: Ages,
    timeline: Timeline,
    /// For queues that may have come from another set, the log's end when this primary first saw them. Messages up to
    /// there may be older than their records.
    arrivals: Arc<HashMap<QueueId, Index>>,
    failovers: Failovers,
    history: History,
    queue_rates: Arc<QueueRates>,
}

/// The figures of the whole cluster, as its primary has them.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    pub stats: Stats,
    pub traffic: Traffic,
    pub deliveries: DeliveryCounts,
    pub activity: Activity,
    pub departures: Departures,
    pub objects: ObjectCounts,
    /// Without the broker's internal ones.
    pub connections: usize,
}

#[derive(Clone, Debug, Default)]
pub struct QueueMetrics {
    pub queues: Vec<QueueSample>,
    /// The number of queues beyond the limit.
    pub omitted: usize,
}

impl Totals {
    pub(crate) async fn read(primary: &Primary, connections: usize) -> Option<Self> {
        if !matches!(primary.shared().status.borrow().role, RoleStatus::Primary { .. }) {
            return None;
        }
        let read = move |core: &Core| Self {
            stats: core.stats(),
            traffic: core.traffic(),
            deliveries: core.deliveries(),
            activity: core.activity(),
            departures: core.departures(),
            objects: core.object_counts(),
            connections,
        };
        tokio::time::timeout(METRICS_TIMEOUT, primary.inspect(read)).await.ok()?.ok()
    }
}

impl Statistics {
    pub(crate) async fn keep_up(&self, primary: &Primary) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The epoch in which this replica is the primary, and the slot of its last sample.
        let mut term: Option<(Epoch, u64)> = None;
        let (mut changes, mut is_ready) = (primary.shared().status.subscribe(), false);
        loop {
            // The log is noted as soon as clients can add to it, to tell their messages from inherited ones.
            tokio::select! {
                _ = ticks.tick() => {}
                true = async { changes.wait_for(NodeStatus::is_ready).await.is_ok() }, if !is_ready => {}
            }
            let (status, slot): (NodeStatus, u64) = (primary.status(), unix_millis() / SLOT_MS);
            is_ready = status.is_ready();
            let epoch = matches!(status.role, RoleStatus::Primary { .. }).then_some(status.epoch);
            {
                let mut state = self.observe(primary);
                state.failovers.note(&status, unix_millis());
                if epoch != term.map(|(epoch, _)| epoch) {
                    (state.history, state.queue_rates) = Default::default();
                    term = epoch.map(|epoch| (epoch, 0));
                }
            }
            if let Some((_, sampled)) = term.as_mut().filter(|(_, sampled)| *sampled != slot)
                && self.sample(primary, slot).await.is_ok()
            {
                *sampled = slot;
            }
        }
    }

    pub(crate) fn queue_watch(&self) -> &QueueWatch {
        &self.queue_watch
    }

    pub(crate) fn failovers(&self) -> Vec<Failover> {
        self.state().failovers.all()
    }

    /// The cluster's totals over the last `age`, newest first and about `step` apart.
    pub(crate) fn samples(&self, age: Duration, step: Duration) -> Vec<Sample> {
        self.state().history.since(age, step)
    }

    /// The two latest samples of the totals, newest first.
    pub(crate) fn latest(&self) -> Option<[Sample; 2]> {
        self.state().history.latest()
    }

    /// The last hour of the totals, or of a queue. That queue is recorded from now on, even if others are busier.
    pub(crate) fn history(&self, queue: Option<QueueId>) -> Vec<(u64, Point)> {
        let mut state: MutexGuard<'_, State> = self.state();
        queue.into_iter().for_each(|queue| state.timeline.watch(queue));
        state.timeline.points(queue, unix_millis() / SLOT_MS)
    }

    /// The queue's rates over the last half minute, or over the last sample if it has no history.
    pub(crate) fn recent(&self, queue: QueueId) -> Flow {
        let state: MutexGuard<'_, State> = self.state();
        let latest = || Point::new(0, 0, state.queue_rates.of(queue)).2;
        state.timeline.recent(queue, unix_millis() / SLOT_MS).unwrap_or_else(latest)
    }

    /// Adds the ages and rates.
    pub(crate) fn complete(&self, mut queues: Vec<QueueSample>) -> Vec<QueueSample> {
        let (state, now) = (self.state(), unix_millis());
        for queue in &mut queues {
            queue.oldest_age = match queue.stream() {
                Some(stream) => (stream.first_offset < stream.next_offset)
                    .then(|| Duration::from_millis(now.saturating_sub(stream.first_time_ms))),
                None => queue.figures.oldest.map(|index| {
                    let (age, is_lower_bound): (Duration, bool) = state.ages.of(index, now);
                    let has_arrived = || state.arrivals.get(&queue.figures.id).is_none_or(|last| index <= *last);
                    queue.is_age_lower_bound = is_lower_bound || queue.may_have_moved && has_arrived();
                    age
                }),
            };
            queue.rates = state.queue_rates.of(queue.figures.id);
        }
        queues
    }

    pub(crate) async fn queue_metrics(&self, primary: &Primary, limit: usize) -> Arc<QueueMetrics> {
        let read = async {
            let mut last = self.last_metrics.lock().await;
            if let Some((_, metrics)) = last.as_ref().filter(|(at, _)| at.elapsed() < TICK) {
                return Some(metrics.clone());
            }
            let metrics = Arc::new(busiest(self.complete(primary.queue_samples(None).await.ok()?), limit));
            Some(last.insert((Instant::now(), metrics)).1.clone())
        };
        if limit == 0 || !matches!(primary.shared().status.borrow().role, RoleStatus::Primary { .. }) {
            return Arc::default();
        }
        tokio::time::timeout(METRICS_TIMEOUT, read).await.ok().flatten().unwrap_or_default()
    }

    /// Notes how long the log is now.
    fn observe(&self, primary: &Primary) -> MutexGuard<'_, State> {
        let mut state: MutexGuard<'_, State> = self.state();
        let (status, now_ms): (NodeStatus, u64) = (primary.status(), unix_millis());
        if !status.is_ready() {
            return state;
        }
        let log: Option<String> = primary.shared().log_id().map(|id| id.to_string());
        if let Some(log) = log
            && state.log.replace(log.clone()).is_some_and(|known| known != log)
        {
            (state.ages, state.timeline, state.arrivals) = Default::default();
        }
        if status.epoch == Epoch(1) && matches!(status.role, RoleStatus::Primary { .. }) {
            state.ages.note_creation(now_ms);
        }
        state.ages.note(status.last, status.committed, now_ms);
        state
    }

    async fn sample(&self, primary: &Primary, slot: u64) -> Result<()> {
        let (traffic, deliveries, activity) =
            primary.inspect(|it| (it.traffic(), it.deliveries(), it.activity())).await?;
        let (at, unix_ms) = (Instant::now(), unix_millis());
        let queues: Vec<QueueSample> = self.complete(primary.queue_samples(None).await?);
        let delays: Vec<DelaySample> = primary.delay_samples().await?;
        let (ready, unacknowledged) = (
            queues.iter().map(|queue| queue.figures.ready).sum(),
            queues.iter().map(|queue| queue.figures.unacknowledged).sum(),
        );
        let sample: Sample = Sample { at, unix_ms, traffic, deliveries, activity, ready, unacknowledged };
        let (watch, status) = (self.queue_watch.clone(), primary.status());
        let (before, arrivals, preference, total_rates): (_, _, Preference, Option<Rates>) = {
            let state: MutexGuard<'_, State> = self.state();
            (
                state.queue_rates.clone(),
                state.arrivals.clone(),
                state.timeline.preference(),
                state.history.rates_until(&sample),
            )
        };
        let digest = move || {
            watch.note(status.epoch, &queues, &delays, at);
            let rates: QueueRates = before.next(&queues, at);
            let points = queues.iter().map(|QueueSample { figures: it, .. }| {
                (it.id, Point::new(it.ready, it.unacknowledged, rates.of(it.id)))
            });
            // A primary's first sample has no rates.
            let frame =
                total_rates.map(|totals| preference.frame(slot, Point::new(ready, unacknowledged, totals), points));
            let moved = queues.iter().filter(|queue| queue.may_have_moved).map(|queue| queue.figures.id);
            let arrivals: HashMap<QueueId, Index> =
                moved.map(|id| (id, arrivals.get(&id).copied().unwrap_or(status.last.index))).collect();
            (rates, frame, arrivals)
        };
        let (rates, frame, arrivals) = tokio::task::spawn_blocking(digest).await?;
        let mut state = self.state();
        state.history.push(sample);
        frame.into_iter().for_each(|frame| state.timeline.insert(frame, slot));
        (state.queue_rates, state.arrivals) = (Arc::new(rates), Arc::new(arrivals));
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A message of this age gives its queue metrics, so that the alerts on stuck and unattended queues see it.
const STALE_AGE: Duration = Duration::from_secs(600);

/// Keeps the queues with a stale message, and then the deepest. Among equally deep ones, those with traffic come first, then those with consumers, then the oldest.
fn busiest(mut queues: Vec<QueueSample>, limit: usize) -> QueueMetrics {
    let omitted = queues.len().saturating_sub(limit);
    if omitted > 0 {
        queues.select_nth_unstable_by_key(limit, |queue @ QueueSample { figures, rates, .. }| {
            // A stream's retained messages are no backlog.
            let depth: u64 = queue.stream().map_or(figures.ready, |_| queue.max_lag())
                + figures.unacknowledged
                + figures.retained
                + queue.waiting_retries();
            let is_stale: bool = queue.stream().is_none() && queue.oldest_age >= Some(STALE_AGE);
            (!is_stale, Reverse(depth), *rates == Rates::default(), figures.consumers == 0, figures.id)
        });
        queues.truncate(limit);
        queues.shrink_to_fit();
    }
    QueueMetrics { queues, omitted }
}

#[cfg(test)]
mod tests {
    use understudy_core::QueueFigures;
    use understudy_record::{Index, QueueId, ShortStr};

    use super::*;

    #[test]
    fn a_stuck_queue_has_metrics_before_a_deeper_one() {
        let queue = |(ready, age): (u64, u64)| {
            let figures = QueueFigures {
                id: QueueId(Index(ready)),
                vhost: ShortStr::from_static("/"),
                name: ShortStr::from_static("jobs"),
                ready,
                unacknowledged: 0,
                retained: 0,
                bytes: 0,
                consumers: 1,
                oldest: None,
                traffic: Default::default(),
            };
            QueueSample::new(figures, Some(Duration::from_secs(age)))
        };
        let chosen = busiest([(50, 5), (1, 600), (90, 5), (2, 599)].map(queue).into(), 2).queues;
        let mut depths = Vec::from_iter(chosen.iter().map(|queue| queue.figures.ready));
        depths.sort_unstable();
        assert_eq!(depths, [1, 90]);
    }
}
