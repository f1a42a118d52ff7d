//! Tracks a full resync on the backup: which backlogs are being fetched, how far and how fast. This state outlives the
//! connection, so that the same primary can resume the snapshot. `Backup` stores and applies the data.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use understudy_record::{BacklogCursor, Epoch, Position, QueueId};

use crate::backup::Session;
use crate::message::{Backlog, BacklogQueue, Base, HalfBase, SyncId};

/// Concurrent backlog requests: enough to hide a round trip, few enough to leave room for the record stream.
const PARALLEL_REQUESTS: usize = 4;

/// The primary reads a request's messages in the order of the log, so large queues can share one.
const BATCH_QUEUES: usize = 512;

/// The queues of one request, each with the place at which its backlog continues.
pub(crate) type Request = Vec<(QueueId, BacklogCursor)>;

/// The rate is computed from this many samples, at least `SAMPLE_EVERY` apart: about the last ten seconds.
const RATE_SAMPLES: usize = 20;
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

/// The progress of a full resync. Messages removed since the snapshot position count as done when their queue is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct CatchUpProgress {
    pub queues_done: u64,
    pub queues: u64,
    pub messages_done: u64,
    pub messages: u64,
    /// All byte counts cover message bodies and properties.
    pub bytes_done: u64,
    pub bytes: u64,
    /// The average over about the last ten seconds.
    pub bytes_per_second: u64,
    /// The time left at that rate; `None` while the rate is zero.
    pub remaining: Option<Duration>,
    /// The resync was resumed after a broken connection.
    pub resumed: bool,
    /// The backup's place among those waiting for a snapshot, from 1; 0 if it is not waiting.
    pub place: u64,
}

/// One queue that is being fetched.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Fetch {
    queue: BacklogQueue,
    /// Identifies its request, by that request's first queue.
    request: QueueId,
    cursor: BacklogCursor,
    messages: u64,
    bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CatchUp {
    epoch: Epoch,
    sync_id: SyncId,
    sync_point: Position,
    waiting: VecDeque<BacklogQueue>,
    fetching: BTreeMap<QueueId, Fetch>,
    /// The number of unfinished queues of each request, by its first queue.
    requests: BTreeMap<QueueId, usize>,
    totals: CatchUpProgress,
    /// This and `bytes_done` count finished queues only.
    messages_done: u64,
    bytes_done: u64,
    fetched_bytes: u64,
    samples: VecDeque<(Duration, u64)>,
    last_progress: Duration,
    /// When the connection broke; `None` while connected.
    interrupted_at: Option<Duration>,
    /// Set once everything has arrived: the session in which the journal was told to replace the old log.
    completing: Option<Session>,
}

impl CatchUp {
    /// `epoch` is that of the primary that sends the snapshot.
    pub(crate) fn new(now: Duration, epoch: Epoch, base: &Base) -> Self {
        let totals = CatchUpProgress {
            queues: base.queues.len() as u64,
            messages: base.queues.iter().map(|queue| queue.messages).sum(),
            bytes: base.queues.iter().map(|queue| queue.bytes).sum(),
            ..CatchUpProgress::default()
        };
        Self {
            epoch,
            sync_id: base.sync_id,
            sync_point: base.sync_point,
            waiting: base.queues.iter().copied().collect(),
            fetching: BTreeMap::new(),
            requests: BTreeMap::new(),
            totals,
            messages_done: 0,
            bytes_done: 0,
            fetched_bytes: 0,
            samples: [(now, 0)].into(),
            last_progress: now,
            interrupted_at: None,
            completing: None,
        }
    }

    pub(crate) fn id(&self) -> HalfBase {
        HalfBase { epoch: self.epoch, sync_id: self.sync_id }
    }

    pub(crate) fn sync_point(&self) -> Position {
        self.sync_point
    }

    /// Whether every backlog has been fetched.
    pub(crate) fn has_all_backlogs(&self) -> bool {
        self.waiting.is_empty() && self.fetching.is_empty()
    }

    pub(crate) fn interrupted_at(&self) -> Option<Duration> {
        self.interrupted_at
    }

    pub(crate) fn is_stalled(&self, now: Duration, deadline: Duration) -> bool {
        self.interrupted_at.is_none() && !self.fetching.is_empty() && now.saturating_sub(self.last_progress) >= deadline
    }

    pub(crate) fn completing(&self) -> Option<Session> {
        self.completing
    }

    pub(crate) fn complete_under(&mut self, session: Session) {
        self.completing = Some(session);
    }

    pub(crate) fn interrupt(&mut self, now: Duration) {
        self.interrupted_at.get_or_insert(now);
    }

    /// Resumes with the same primary. Returns the unfinished requests, to be sent again from their current cursors.
    pub(crate) fn resume(&mut self, now: Duration) -> impl Iterator<Item = Request> + use<> {
        self.interrupted_at = None;
        self.last_progress = now;
        self.totals.resumed = true;
        self.samples = [(now, self.fetched_bytes)].into();
        let mut requests: BTreeMap<QueueId, Request> = BTreeMap::new();
        for (queue, fetch) in &self.fetching {
            requests.entry(fetch.request).or_default().push((*queue, fetch.cursor));
        }
        requests.into_values()
    }

    /// The next request, if a queue is waiting and there is room.
    pub(crate) fn next_request(&mut self) -> Option<Request> {
        if self.requests.len() >= PARALLEL_REQUESTS {
            return None;
        }
        let first = self.waiting.front()?.queue;
        let count: usize = self.waiting.len().min(BATCH_QUEUES);
        self.requests.insert(first, count);
        let mut request = Request::with_capacity(count);
        for queue in self.waiting.drain(..count) {
            let cursor = BacklogCursor::START;
            self.fetching.insert(queue.queue, Fetch { queue, request: first, cursor, messages: 0, bytes: 0 });
            request.push((queue.queue, cursor));
        }
        Some(request)
    }

    /// Records a chunk of a backlog. Returns `false` if it is not the next expected chunk of a requested queue.
    pub(crate) fn record_chunk(&mut self, now: Duration, backlog: &Backlog) -> bool {
        let Some(fetch) = self.fetching.get_mut(&backlog.queue) else { return false };
        if fetch.cursor != backlog.from {
            return false;
        }
        fetch.cursor = backlog.next;
        fetch.messages = fetch.messages.saturating_add(backlog.messages).min(fetch.queue.messages);
        fetch.bytes = fetch.bytes.saturating_add(backlog.bytes).min(fetch.queue.bytes);
        if backlog.done
            && let Some(fetch) = self.fetching.remove(&backlog.queue)
        {
            self.requests.retain(|request, left| {
                *left -= usize::from(*request == fetch.request);
                *left > 0
            });
            self.messages_done += fetch.queue.messages;
            self.bytes_done += fetch.queue.bytes;
            self.totals.queues_done += 1;
        }
        self.last_progress = now;
        self.fetched_bytes = self.fetched_bytes.saturating_add(backlog.bytes);
        if self.samples.back().is_none_or(|(at, _)| now.saturating_sub(*at) >= SAMPLE_EVERY) {
            if self.samples.len() == RATE_SAMPLES {
                self.samples.pop_front();
            }
            self.samples.push_back((now, self.fetched_bytes));
        }
        true
    }

    pub(crate) fn progress(&self, now: Duration) -> CatchUpProgress {
        let fetching = |count: fn(&Fetch) -> u64| self.fetching.values().map(count).sum::<u64>();
        let bytes_done = self.bytes_done + fetching(|fetch| fetch.bytes);
        let (since, before) = self.samples.front().copied().unwrap_or_default();
        let seconds = now.saturating_sub(since).as_secs_f64();
        let rate = if seconds > 0.0 { (self.fetched_bytes - before) as f64 / seconds } else { 0.0 };
        let left = self.totals.bytes.saturating_sub(bytes_done);
        CatchUpProgress {
            messages_done: self.messages_done + fetching(|fetch| fetch.messages),
            bytes_done,
            bytes_per_second: rate as u64,
            remaining: Duration::try_from_secs_f64(left as f64 / rate).ok(),
            ..self.totals
        }
    }
}

#[cfg(test)]
mod tests {
    use understudy_record::Index;

    use super::*;

    fn queue(id: u64, messages: u64, bytes: u64) -> BacklogQueue {
        BacklogQueue { queue: QueueId(Index(id)), messages, bytes }
    }

    fn chunk(id: u64, from: BacklogCursor, next: u64, messages: u64, done: bool) -> Backlog {
        Backlog {
            sync_id: SyncId(1),
            queue: QueueId(Index(id)),
            from,
            next: Index(next).into(),
            as_of: Index(100),
            frames: vec![],
            messages,
            bytes: messages * 10,
            done,
        }
    }

    fn catch_up(queues: Vec<BacklogQueue>) -> CatchUp {
        let sync_point = Position::new(Epoch(1), Index(100));
        CatchUp::new(at(0), Epoch(1), &Base { epoch: Epoch(1), sync_id: SyncId(1), sync_point, frames: vec![], queues })
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn removed_messages_count_as_done_when_their_queue_is() {
        let mut catch_up = catch_up(vec![queue(1, 50, 500), queue(2, 50, 500)]);
        assert_eq!(std::iter::from_fn(|| catch_up.next_request()).count(), 1);
        assert!(catch_up.record_chunk(at(5), &chunk(1, BacklogCursor::START, 70, 20, false)));
        let progress = catch_up.progress(at(10));
        assert_eq!((progress.messages_done, progress.bytes_done, progress.bytes_per_second), (20, 200, 20));
        assert_eq!(progress.remaining, Some(at(40)));
        assert!(catch_up.record_chunk(at(10), &chunk(1, Index(70).into(), 60, 1, true)));
        let progress = catch_up.progress(at(10));
        assert_eq!((progress.queues_done, progress.messages_done, progress.bytes_done), (1, 50, 500));
        assert!(!catch_up.has_all_backlogs());
    }

    #[test]
    fn a_chunk_is_accepted_once_and_in_order() {
        let mut catch_up = catch_up(vec![queue(1, 50, 500)]);
        catch_up.next_request();
        assert!(catch_up.record_chunk(at(1), &chunk(1, BacklogCursor::START, 70, 20, false)));
        assert!(!catch_up.record_chunk(at(1), &chunk(1, BacklogCursor::START, 70, 20, false)), "twice");
        assert!(!catch_up.record_chunk(at(1), &chunk(1, Index(60).into(), 50, 5, false)), "one is missing");
        assert!(!catch_up.record_chunk(at(1), &chunk(2, BacklogCursor::START, 70, 20, false)), "nobody asked for it");
        catch_up.interrupt(at(2));
        assert_eq!(catch_up.resume(at(3)).collect::<Vec<_>>(), [[(QueueId(Index(1)), Index(70).into())]]);
        assert!(catch_up.progress(at(3)).resumed);
    }

    #[test]
    fn the_rate_covers_only_recent_samples() {
        let mut catch_up = catch_up(vec![queue(1, 1 << 40, 1 << 40)]);
        catch_up.next_request();
        assert_eq!(catch_up.progress(at(0)).remaining, None);
        let mut from = BacklogCursor::START;
        for second in 1..=100 {
            let messages = if second <= 50 { 1000 } else { 10 };
            let next = 10_000 - second;
            assert!(catch_up.record_chunk(at(second), &chunk(1, from, next, messages, false)));
            from = Index(next).into();
        }
        assert_eq!(catch_up.progress(at(100)).bytes_per_second, 100);
    }
}
