//! Schedules full resyncs on the primary: the waiting list, the limit on concurrent resyncs, resuming after a broken
//! connection, and timeouts. The caller builds the snapshots and serves the backlogs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Frame, Identity, Index, Position, QueueId};

use super::{Follower, OBSERVER_TIMEOUTS, Primary, PrimaryOutput, StreamId};
use crate::message::{BacklogQueue, Base, HalfBase, Hello, PrimaryMessage, SyncId, Waiting};

/// An interrupted resync can be resumed for this many backup timeouts: enough for a network to recover or a frozen
/// process to wake. It occupies no slot meanwhile, but the records that it lacks stay in the log.
pub(crate) const KEPT_TIMEOUTS: u32 = 30;

/// A resync without progress for this many backup timeouts, and at least the time below, is ended; the backup must
/// queue again. These are twice the backup's own limits, so they affect only a backup that fails to enforce those.
const STILL_TIMEOUTS: u32 = 10;
const STILL_AT_LEAST: Duration = Duration::from_secs(20);

/// Observers that receive a snapshot at the same time: a standby and a backup file.
const MAX_OBSERVER_CATCH_UPS: usize = 2;

/// Each kind has its own waiting list and its own limit, so an observer never delays a backup's resync (rule 10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Receiver {
    Backup,
    Observer,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Syncs {
    syncs: BTreeMap<SyncId, Sync>,
    /// The streams that are waiting for a snapshot, in order.
    line: VecDeque<(StreamId, Receiver)>,
    last: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Sync {
    follower: Identity,
    receiver: Receiver,
    sync_point: Index,
    /// Queues whose backlog has not been fetched to its end.
    left: BTreeSet<QueueId>,
    queues: usize,
    /// The first record that the backup may not have received.
    missing_from: Index,
    last_progress: Duration,
    link: Link,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Link {
    /// The snapshot is being built for this stream. The position is set once [`Primary::begin_base`] has fixed it.
    Taking(StreamId, Option<Position>),
    Running(StreamId),
    /// The connection broke at this time.
    Parted(Duration),
}

impl Link {
    fn stream(self) -> Option<StreamId> {
        match self {
            Self::Taking(stream, _) | Self::Running(stream) => Some(stream),
            Self::Parted(_) => None,
        }
    }
}

/// The progress of a backup's full resync, as the primary sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FollowerCatchUp {
    /// Its place in the waiting list, from 1.
    Waiting {
        place: u64,
    },
    Running {
        queues_done: u64,
        queues: u64,
    },
}

impl Syncs {
    fn of_stream(&mut self, stream: StreamId) -> Option<(SyncId, &mut Sync)> {
        let mut all = self.syncs.iter_mut();
        all.find(|(_, sync)| sync.link.stream() == Some(stream)).map(|(id, sync)| (*id, sync))
    }

    fn running(&self, receiver: Receiver) -> usize {
        self.syncs.values().filter(|sync| sync.receiver == receiver && sync.link.stream().is_some()).count()
    }

    fn place(&self, stream: StreamId) -> Option<u64> {
        let (_, receiver) = self.line.iter().find(|(waiting, _)| *waiting == stream)?;
        let mut line = self.line.iter().filter(|(_, other)| other == receiver);
        line.position(|(waiting, _)| *waiting == stream).map(|place| place as u64 + 1)
    }

    /// The streams whose snapshot is between [`Primary::begin_base`] and [`Primary::send_base`].
    fn being_prepared(&self) -> impl Iterator<Item = StreamId> {
        self.syncs.values().filter_map(|sync| match sync.link {
            Link::Taking(stream, Some(_)) => Some(stream),
            _ => None,
        })
    }

    pub(super) fn status(&self, stream: StreamId) -> Option<FollowerCatchUp> {
        if let Some(place) = self.place(stream) {
            return Some(FollowerCatchUp::Waiting { place });
        }
        let sync = self.syncs.values().find(|sync| sync.link.stream() == Some(stream))?;
        let (queues, left) = (sync.queues as u64, sync.left.len() as u64);
        Some(FollowerCatchUp::Running { queues_done: queues.saturating_sub(left), queues })
    }

    /// The first record that a resync may still need. `parted` includes interrupted resyncs and those of observers.
    pub(super) fn missing_from(&self, parted: bool) -> Option<Index> {
        let wanted = self.syncs.values().filter(|sync| match sync.link {
            _ if sync.receiver == Receiver::Observer && !parted => false,
            Link::Taking(_, position) => position.is_some(),
            Link::Running(_) => true,
            Link::Parted(_) => parted,
        });
        wanted.map(|sync| sync.missing_from).min()
    }
}

impl Primary {
    /// Records progress of a resync, such as reading a backlog chunk. `done` marks a queue's last chunk.
    pub fn handle_fetch(&mut self, now: Duration, sync_id: SyncId, queue: QueueId, done: bool) {
        if let Some(sync) = self.syncs.syncs.get_mut(&sync_id) {
            sync.last_progress = now;
            if done {
                sync.left.remove(&queue);
            }
        }
    }

    /// Resumes the incomplete snapshot that the hello names, if possible. Ends every other resync of the same replica.
    pub(super) fn resume_sync(
        &mut self,
        now: Duration,
        stream: StreamId,
        receiver: Receiver,
        hello: &Hello,
        common: Index,
        out: &mut Vec<PrimaryOutput>,
    ) -> Option<SyncId> {
        let named = hello.half_base.filter(|half| half.epoch == self.epoch);
        let there = |sync: &Sync| {
            let whole = common == hello.history.last().index && common >= sync.sync_point;
            let readable = self.gives_back(common.next()) || self.recent.holds(common.next());
            sync.receiver == receiver
                && sync.follower == hello.follower
                && matches!(sync.link, Link::Parted(_))
                && whole
                && readable
        };
        let known = named.filter(|half| self.syncs.syncs.get(&half.sync_id).is_some_and(there));
        let resumed = known.map(|HalfBase { sync_id, .. }| sync_id);
        let is_earlier = |sync: &Sync| match receiver {
            Receiver::Backup => sync.follower.name == hello.follower.name,
            Receiver::Observer => sync.follower.store == hello.follower.store,
        };
        self.end_syncs(out, |id, sync| sync.receiver == receiver && is_earlier(sync) && Some(id) != resumed);
        let sync = self.syncs.syncs.get_mut(&resumed?)?;
        sync.link = Link::Running(stream);
        sync.last_progress = now;
        sync.missing_from = common.next();
        resumed
    }

    /// Starts the snapshot of an accepted backup or observer, or puts it on the waiting list.
    pub(super) fn enter_line(
        &mut self,
        now: Duration,
        stream: StreamId,
        receiver: Receiver,
        out: &mut Vec<PrimaryOutput>,
    ) {
        self.syncs.line.push_back((stream, receiver));
        self.take_next_base(now, out);
        self.send_place(now, stream, out);
    }

    pub(super) fn take_next_base(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let most_backups = self.config.max_catch_ups;
        let has_room = |syncs: &Syncs, receiver| match receiver {
            Receiver::Backup => syncs.running(receiver) < most_backups,
            Receiver::Observer => syncs.running(receiver) < MAX_OBSERVER_CATCH_UPS,
        };
        while let Some(place) = self.syncs.line.iter().position(|(_, receiver)| has_room(&self.syncs, *receiver))
            && let Some((stream, receiver)) = self.syncs.line.remove(place)
        {
            let Some(follower) = self.receiver(stream).map(|follower| follower.identity.clone()) else { continue };
            self.syncs.last += 1;
            let sync_id =
                SyncId(self.syncs.last | if receiver == Receiver::Observer { SyncId::OBSERVER_BIT } else { 0 });
            let sync = Sync {
                follower,
                receiver,
                sync_point: Index(0),
                left: BTreeSet::new(),
                queues: 0,
                missing_from: Index(0),
                last_progress: now,
                link: Link::Taking(stream, None),
            };
            self.syncs.syncs.insert(sync_id, sync);
            out.push(PrimaryOutput::TakeBase(stream, sync_id));
        }
    }

    /// Fixes the snapshot position at the last record, so that records may be appended before [`Self::send_base`]. The
    /// backup gets heartbeats until then. `None` if it no longer waits for this snapshot.
    pub fn begin_base(&mut self, stream: StreamId, sync_id: SyncId) -> Option<Position> {
        let position = self.last();
        let sync = self.syncs.syncs.get_mut(&sync_id).filter(|sync| sync.link == Link::Taking(stream, None))?;
        (sync.link, sync.missing_from) = (Link::Taking(stream, Some(position)), position.index.next());
        Some(position)
    }

    /// Answers [`PrimaryOutput::TakeBase`]: sends the snapshot's topology, then every later record. The position is the
    /// one that [`Self::begin_base`] returned, or else the last record. An observer's snapshot is held back until that
    /// position is confirmable (rule 10).
    pub fn send_base(
        &mut self,
        now: Duration,
        stream: StreamId,
        sync_id: SyncId,
        frames: Vec<Frame>,
        queues: Vec<BacklogQueue>,
        out: &mut Vec<PrimaryOutput>,
    ) {
        if self.observers.stream(stream).is_some() {
            let taken = self.syncs.syncs.get(&sync_id).map(|sync| sync.link);
            let sync_point = match taken {
                Some(Link::Taking(_, Some(position))) => Some(position),
                _ => self.begin_base(stream, sync_id),
            };
            let is_early = |at: &Position| at.index > self.confirmable && !is_broken(Variant::ObserveEarlySnapshot);
            if let Some(sync_point) = sync_point.filter(is_early) {
                return self.observers.hold(stream, Base { epoch: self.epoch, sync_id, sync_point, frames, queues });
            }
        }
        let Some(sync_point) = self.begin_sync(now, stream, sync_id, &queues) else { return };
        let Some(follower) = self.receiver_mut(stream) else { return };
        follower.next = sync_point.index.next();
        follower.backlog_to = sync_point.index;
        follower.awaits_base = false;
        let base = Base { epoch: self.epoch, sync_id, sync_point, frames, queues };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Base(base)));
        self.pump(now, stream, out);
    }

    /// Marks the resync as running. Returns the snapshot position, or `None` if the stream no longer waits for it.
    fn begin_sync(
        &mut self,
        now: Duration,
        stream: StreamId,
        sync_id: SyncId,
        queues: &[BacklogQueue],
    ) -> Option<Position> {
        let last = self.last();
        let sync = self.syncs.syncs.get_mut(&sync_id)?;
        let sync_point = match sync.link {
            Link::Taking(taken_for, position) if taken_for == stream => position.unwrap_or(last),
            _ => return None,
        };
        sync.link = Link::Running(stream);
        (sync.sync_point, sync.missing_from) = (sync_point.index, sync_point.index.next());
        (sync.queues, sync.left) = (queues.len(), queues.iter().map(|queue| queue.queue).collect());
        sync.last_progress = now;
        Some(sync_point)
    }

    /// The backup has received the log up to `received`. This counts as progress once all backlogs have been fetched.
    pub(super) fn note_received(&mut self, now: Duration, stream: StreamId, received: Index) {
        if let Some((_, sync)) = self.syncs.of_stream(stream)
            && received >= sync.missing_from
        {
            sync.missing_from = received.next();
            if sync.left.is_empty() {
                sync.last_progress = now;
            }
        }
    }

    /// The stream has ended. Its resync can be resumed if the topology was already sent.
    pub(super) fn part_sync(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        self.syncs.line.retain(|(waiting, _)| *waiting != stream);
        if let Some((id, sync)) = self.syncs.of_stream(stream) {
            match sync.link {
                Link::Running(_) => sync.link = Link::Parted(now),
                Link::Taking(..) | Link::Parted(_) => self.end_syncs(out, |other, _| other == id),
            }
        }
    }

    /// Ends the stream's resync, whether it is complete or abandoned.
    pub(super) fn end_sync_of(&mut self, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        self.syncs.line.retain(|(waiting, _)| *waiting != stream);
        self.end_syncs(out, |_, sync| sync.link.stream() == Some(stream));
    }

    fn end_syncs(&mut self, out: &mut Vec<PrimaryOutput>, which: impl Fn(SyncId, &Sync) -> bool) {
        let ended = self.syncs.syncs.extract_if(.., |id, sync| which(*id, sync));
        out.extend(ended.map(|(id, _)| PrimaryOutput::EndSync(id)));
    }

    /// Ends expired and stalled resyncs, starts waiting ones, and sends heartbeats to the streams that still wait.
    pub(super) fn watch_syncs(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let timeout = self.config.backup_timeout;
        let (kept, still) = (timeout * KEPT_TIMEOUTS, (timeout * STILL_TIMEOUTS).max(STILL_AT_LEAST));
        self.end_syncs(out, |_, sync| {
            let kept = if sync.receiver == Receiver::Observer { kept * OBSERVER_TIMEOUTS } else { kept };
            matches!(sync.link, Link::Parted(since) if now.saturating_sub(since) >= kept)
        });
        let stands_still = |sync: &Sync| {
            let still = if sync.receiver == Receiver::Observer { still * OBSERVER_TIMEOUTS } else { still };
            now.saturating_sub(sync.last_progress) >= still
        };
        let stuck = self.syncs.syncs.values().filter(|sync| stands_still(sync));
        let stuck = stuck.filter_map(|sync| Some((sync.link.stream()?, now.saturating_sub(sync.last_progress))));
        for (stream, idle) in stuck.collect::<Vec<_>>() {
            self.end_sync_of(stream, out);
            self.close(now, stream, &format!("its catch-up has made no progress for {} s", idle.as_secs()), out);
        }
        self.take_next_base(now, out);
        let interval = timeout / 5;
        let due = |follower: &Follower| now.saturating_sub(follower.last_sent) >= interval;
        let waiting = self.syncs.line.iter().map(|(stream, _)| *stream).chain(self.syncs.being_prepared());
        for stream in waiting.filter(|stream| self.receiver(*stream).is_some_and(due)).collect::<Vec<_>>() {
            self.send_place(now, stream, out);
        }
    }

    fn send_place(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        let is_prepared = || self.syncs.being_prepared().any(|other| other == stream);
        let Some(place) = self.syncs.place(stream).or_else(|| is_prepared().then_some(1)) else { return };
        let Some(follower) = self.receiver_mut(stream) else { return };
        follower.last_sent = now;
        let waiting = Waiting { epoch: self.epoch, place };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Waiting(waiting)));
    }
}
