//! An hour of depths and rates, for the cluster and its busiest queues.
//!
//! A [`Frame`] covers five seconds of the wall clock and holds rates instead of counters, so the frames of successive
//! primaries fit together. Queues are named by ID, which a recreated queue does not inherit. However many queues exist,
//! the timeline takes at most [`MAX_FRAMES`] × [`MAX_QUEUES`] × 40 bytes, which is 7.4 MB.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use understudy_record::QueueId;

use super::rates::SAMPLE_INTERVAL;
use crate::state::sample::Rates;

pub(crate) const SLOT_MS: u64 = SAMPLE_INTERVAL.as_secs() * 1000;

/// One hour.
const MAX_FRAMES: usize = 720;
pub(crate) const MAX_QUEUES: usize = 256;

/// The queues whose history was requested last are recorded however quiet they are.
const MAX_WATCHED: usize = 32;

/// The frames that a diagnosis averages.
const RECENT_FRAMES: u64 = 6;

/// Per second: publishes, deliveries, acknowledgements, redeliveries, and deliveries that need no acknowledgement.
pub(crate) type Flow = [f32; 5];

/// Ready messages, unacknowledged messages and rates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Point(pub(crate) u64, pub(crate) u32, pub(crate) Flow);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Frame {
    /// Unix time in units of [`SLOT_MS`].
    slot: u64,
    totals: Point,
    /// Ordered by ID.
    queues: Box<[(u64, Point)]>,
    /// Unlisted queues up to this ID were empty and idle. 0 if others had to be omitted too.
    idle_up_to: u64,
}

#[derive(Default)]
pub(super) struct Timeline {
    frames: BTreeMap<u64, Arc<Frame>>,
    watched: VecDeque<u64>,
}

/// What decides the queues of the next frame, beside their figures.
pub(super) struct Preference {
    previous: Option<Arc<Frame>>,
    watched: VecDeque<u64>,
}

impl Point {
    pub(super) fn new(ready: u64, unacknowledged: u64, rates: Rates) -> Self {
        let [publish, deliver, ack, _, deliver_no_ack, _, get_no_ack, _, redeliver]: Rates = rates;
        let flow: Flow = [publish, deliver, ack, redeliver, deliver_no_ack + get_no_ack].map(|rate| rate as f32);
        Self(ready, u32::try_from(unacknowledged).unwrap_or(u32::MAX), flow)
    }

    /// The depth plus a minute of traffic.
    fn weight(self) -> u64 {
        let Self(ready, unacknowledged, [publish, deliver, ..]) = self;
        ready.saturating_add(unacknowledged.into()).saturating_add(((publish + deliver) * 60.0) as u64)
    }
}

impl Preference {
    pub(super) fn frame(&self, slot: u64, totals: Point, all: impl Iterator<Item = (QueueId, Point)>) -> Frame {
        let (mut ranked, mut idle_up_to): (Vec<(Reverse<u64>, u64, Point)>, u64) = (Vec::new(), 0);
        for (id, point) in all.map(|(id, point)| (id.0.0, point)) {
            idle_up_to = idle_up_to.max(id);
            if self.watched.contains(&id) {
                ranked.push((Reverse(u64::MAX), id, point));
            } else if point != Point::default() {
                // Recorded queues count double, so that similar queues do not take turns.
                let is_recorded: bool = self.previous.as_ref().is_some_and(|frame| frame.listed(id).is_some());
                ranked.push((Reverse(point.weight().saturating_mul(1 + u64::from(is_recorded))), id, point));
            }
        }
        if ranked.len() > MAX_QUEUES {
            ranked.select_nth_unstable_by_key(MAX_QUEUES, |(weight, id, _)| (*weight, *id));
            ranked.truncate(MAX_QUEUES);
            idle_up_to = 0;
        }
        ranked.sort_unstable_by_key(|(_, id, _)| *id);
        Frame { slot, totals, queues: ranked.iter().map(|(_, id, point)| (*id, *point)).collect(), idle_up_to }
    }
}

impl Frame {
    fn listed(&self, id: u64) -> Option<Point> {
        self.queues.binary_search_by_key(&id, |(id, _)| *id).ok().map(|place| self.queues[place].1)
    }

    fn point(&self, queue: Option<QueueId>) -> Option<Point> {
        let Some(QueueId(id)) = queue else { return Some(self.totals) };
        self.listed(id.0).or((id.0 <= self.idle_up_to).then(Point::default))
    }
}

impl Timeline {
    pub(super) fn insert(&mut self, frame: Frame, now_slot: u64) {
        if frame.queues.len() <= MAX_QUEUES {
            self.frames.insert(frame.slot, Arc::new(frame));
        }
        // Frames from the future, left by a clock that was set back, must not displace new ones.
        if self.frames.len() > MAX_FRAMES
            && let Some(&farthest) = self.frames.keys().max_by_key(|slot| slot.abs_diff(now_slot))
        {
            self.frames.remove(&farthest);
        }
    }

    pub(super) fn watch(&mut self, QueueId(id): QueueId) {
        self.watched.retain(|other| *other != id.0);
        self.watched.push_front(id.0);
        self.watched.truncate(MAX_WATCHED);
    }

    pub(super) fn preference(&self) -> Preference {
        Preference { previous: self.frames.values().next_back().cloned(), watched: self.watched.clone() }
    }

    /// The last hour of a queue or of the totals, oldest first, with Unix times in milliseconds.
    pub(super) fn points(&self, queue: Option<QueueId>, now_slot: u64) -> Vec<(u64, Point)> {
        let frames = self.frames.range(first_slot(now_slot)..=now_slot);
        frames.filter_map(|(slot, frame)| Some((slot * SLOT_MS, frame.point(queue)?))).collect()
    }

    /// The queue's mean rates over the last half minute.
    pub(super) fn recent(&self, queue: QueueId, now_slot: u64) -> Option<Flow> {
        let frames = self.frames.range(now_slot.saturating_sub(RECENT_FRAMES - 1)..=now_slot).rev();
        let flows: Vec<Flow> = frames.map_while(|(_, frame)| Some(frame.point(Some(queue))?.2)).collect();
        let mean = |kind: usize| flows.iter().map(|flow| flow[kind]).sum::<f32>() / flows.len() as f32;
        (!flows.is_empty()).then(|| std::array::from_fn(mean))
    }

    /// The ranges of slots in the last hour that have no frame, each with its first and last slot.
    pub(super) fn gaps(&self, now_slot: u64) -> Vec<(u64, u64)> {
        let slots: Vec<u64> = (first_slot(now_slot)..=now_slot).filter(|it| !self.frames.contains_key(it)).collect();
        slots.chunk_by(|slot, next| slot + 1 == *next).map(|run| (run[0], run[run.len() - 1])).collect()
    }

    /// The frames in another replica's gaps, newest first.
    pub(super) fn within(&self, gaps: &[(u64, u64)]) -> impl Iterator<Item = Frame> {
        let ranges = gaps.iter().rev().take(MAX_FRAMES).filter(|(first, last)| first <= last);
        ranges.flat_map(|(first, last)| self.frames.range(*first..=*last).rev()).map(|(_, frame)| Frame::clone(frame))
    }
}

fn first_slot(now_slot: u64) -> u64 {
    now_slot.saturating_sub(MAX_FRAMES as u64 - 1)
}

#[cfg(test)]
mod tests {
    use understudy_record::Index;

    use super::*;

    fn record(timeline: &mut Timeline, slot: u64, depths: impl IntoIterator<Item = (u64, u64)>) {
        let points = depths.into_iter().map(|(id, ready)| (QueueId(Index(id)), Point(ready, 0, Flow::default())));
        timeline.insert(timeline.preference().frame(slot, Point::default(), points), slot);
    }

    fn depths(timeline: &Timeline, id: u64) -> Vec<(u64, u64)> {
        timeline.points(Some(QueueId(Index(id))), 9).iter().map(|(ms, point)| (ms / SLOT_MS, point.0)).collect()
    }

    #[test]
    fn of_100_000_queues_the_busiest_and_the_watched_are_kept_within_the_bound() {
        let mut timeline = Timeline::default();
        timeline.watch(QueueId(Index(7)));
        record(&mut timeline, 1, (1..=100_000).map(|id| (id, id)));
        assert_eq!([7, 8, 99_999].map(|id| depths(&timeline, id)), [vec![(1, 7)], vec![], vec![(1, 99_999)]]);
        let frame = Frame::clone(&timeline.frames[&1]);
        (2..800).for_each(|slot| timeline.insert(Frame { slot, ..frame.clone() }, slot));
        assert_eq!(timeline.frames.values().map(|frame| size_of_val(&*frame.queues)).sum::<usize>(), 7_372_800);
        assert_eq!(timeline.gaps(799), []);
    }

    #[test]
    fn a_copy_keeps_gaps_and_a_new_queue_has_no_past() {
        let (mut primary, mut backup) = (Timeline::default(), Timeline::default());
        record(&mut primary, 1, [(10, 0)]);
        record(&mut backup, 2, [(10, 5)]);
        record(&mut primary, 4, [(10, 6), (20, 0)]);
        primary.within(&backup.gaps(9)).for_each(|frame| backup.insert(frame, 9));
        assert_eq!([10, 20].map(|id| depths(&backup, id)), [vec![(1, 0), (2, 5), (4, 6)], vec![(4, 0)]]);
        assert_eq!(primary.within(&backup.gaps(9)).count(), 0);
        assert_eq!(primary.within(&[(9, 0)]).count(), 0);
    }
}
