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
pub(crate) const RESUME_TIMEOUTS: u32 = 30;

/// A resync without progress for this many backup timeouts, and at least the time below, is ended; the backup must
/// queue again. These are twice the backup's own limits, so they affect only a backup that fails to enforce those.
const STALL_TIMEOUTS: u32 = 10;
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Observers that receive a snapshot at the same time: a standby and a backup file.
const MAX_OBSERVER_CATCH_UPS: usize = 2;

/// Each kind has its own waiting list and its own limit, so an observer never delays a backup's resync (rule 10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Receiver {
    Backup,
    Observer,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Resyncs {
    resyncs: BTreeMap<SyncId, Resync>,
    /// The streams that are waiting for a snapshot, in order.
    waiting_list: VecDeque<(StreamId, Receiver)>,
    last: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Resync {
    follower: Identity,
    receiver: Receiver,
    sync_point: Index,
    /// Queues whose backlog has not been fetched to its end.
    left: BTreeSet<QueueId>,
    queues: usize,
    /// The first record that the backup may not have received.
    missing_from: Index,
    last_progress: Duration,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The snapshot is being built for this stream. The position is set once [`Primary::begin_base`] has fixed it.
    Preparing(StreamId, Option<Position>),
    Running(StreamId),
    /// The connection broke at this time.
    Interrupted(Duration),
}

impl Stage {
    fn stream(self) -> Option<StreamId> {
        match self {
            Self::Preparing(stream, _) | Self::Running(stream) => Some(stream),
            Self::Interrupted(_) => None,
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

impl Resyncs {
    fn of_stream(&mut self, stream: StreamId) -> Option<(SyncId, &mut Resync)> {
        let mut all = self.resyncs.iter_mut();
        all.find(|(_, resync)| resync.stage.stream() == Some(stream)).map(|(id, resync)| (*id, resync))
    }

    fn running(&self, receiver: Receiver) -> usize {
        self.resyncs.values().filter(|resync| resync.receiver == receiver && resync.stage.stream().is_some()).count()
    }

    fn place(&self, stream: StreamId) -> Option<u64> {
        let (_, receiver) = self.waiting_list.iter().find(|(waiting, _)| *waiting == stream)?;
        let mut waiting_list = self.waiting_list.iter().filter(|(_, other)| other == receiver);
        waiting_list.position(|(waiting, _)| *waiting == stream).map(|place| place as u64 + 1)
    }

    /// The streams whose snapshot is between [`Primary::begin_base`] and [`Primary::send_base`].
    fn being_prepared(&self) -> impl Iterator<Item = StreamId> {
        self.resyncs.values().filter_map(|resync| match resync.stage {
            Stage::Preparing(stream, Some(_)) => Some(stream),
            _ => None,
        })
    }

    pub(super) fn status(&self, stream: StreamId) -> Option<FollowerCatchUp> {
        if let Some(place) = self.place(stream) {
            return Some(FollowerCatchUp::Waiting { place });
        }
        let resync = self.resyncs.values().find(|resync| resync.stage.stream() == Some(stream))?;
        let (queues, left) = (resync.queues as u64, resync.left.len() as u64);
        Some(FollowerCatchUp::Running { queues_done: queues.saturating_sub(left), queues })
    }

    /// The first record that a resync may still need. With `interrupted`, observers and interrupted resyncs count too.
    pub(super) fn missing_from(&self, interrupted: bool) -> Option<Index> {
        let wanted = self.resyncs.values().filter(|resync| match resync.stage {
            _ if resync.receiver == Receiver::Observer && !interrupted => false,
            Stage::Preparing(_, position) => position.is_some(),
            Stage::Running(_) => true,
            Stage::Interrupted(_) => interrupted,
        });
        wanted.map(|resync| resync.missing_from).min()
    }
}

impl Primary {
    /// Records progress of a resync, such as reading a backlog chunk. `done` marks a queue's last chunk.
    pub fn handle_fetch(&mut self, now: Duration, sync_id: SyncId, queue: QueueId, done: bool) {
        if let Some(resync) = self.resyncs.resyncs.get_mut(&sync_id) {
            resync.last_progress = now;
            if done {
                resync.left.remove(&queue);
            }
        }
    }

    /// Resumes the incomplete snapshot that the hello names, if possible. Ends every other resync of the same replica.
    pub(super) fn resume_resync(
        &mut self,
        now: Duration,
        stream: StreamId,
        receiver: Receiver,
        hello: &Hello,
        common: Index,
        out: &mut Vec<PrimaryOutput>,
    ) -> Option<SyncId> {
        let named = hello.half_base.filter(|snapshot| snapshot.epoch == self.epoch);
        let can_resume = |resync: &Resync| {
            let matches_log = common == hello.history.last().index && common >= resync.sync_point;
            let readable = self.can_read_from(common.next()) || self.recent.holds(common.next());
            resync.receiver == receiver
                && resync.follower == hello.follower
                && matches!(resync.stage, Stage::Interrupted(_))
                && matches_log
                && readable
        };
        let known = named.filter(|snapshot| self.resyncs.resyncs.get(&snapshot.sync_id).is_some_and(can_resume));
        let resumed = known.map(|HalfBase { sync_id, .. }| sync_id);
        let is_earlier = |resync: &Resync| match receiver {
            Receiver::Backup => resync.follower.name == hello.follower.name,
            Receiver::Observer => resync.follower.store == hello.follower.store,
        };
        self.end_resyncs(out, |id, resync| resync.receiver == receiver && is_earlier(resync) && Some(id) != resumed);
        let resync = self.resyncs.resyncs.get_mut(&resumed?)?;
        resync.stage = Stage::Running(stream);
        resync.last_progress = now;
        resync.missing_from = common.next();
        resumed
    }

    /// Starts the snapshot of an accepted backup or observer, or puts it on the waiting list.
    pub(super) fn enqueue_resync(
        &mut self,
        now: Duration,
        stream: StreamId,
        receiver: Receiver,
        out: &mut Vec<PrimaryOutput>,
    ) {
        self.resyncs.waiting_list.push_back((stream, receiver));
        self.start_waiting_resyncs(now, out);
        self.send_place(now, stream, out);
    }

    pub(super) fn start_waiting_resyncs(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let most_backups = self.config.max_catch_ups;
        let has_room = |resyncs: &Resyncs, receiver| match receiver {
            Receiver::Backup => resyncs.running(receiver) < most_backups,
            Receiver::Observer => resyncs.running(receiver) < MAX_OBSERVER_CATCH_UPS,
        };
        while let Some(place) =
            self.resyncs.waiting_list.iter().position(|(_, receiver)| has_room(&self.resyncs, *receiver))
            && let Some((stream, receiver)) = self.resyncs.waiting_list.remove(place)
        {
            let Some(follower) = self.receiver(stream).map(|follower| follower.identity.clone()) else { continue };
            self.resyncs.last += 1;
            let sync_id =
                SyncId(self.resyncs.last | if receiver == Receiver::Observer { SyncId::OBSERVER_BIT } else { 0 });
            let resync = Resync {
                follower,
                receiver,
                sync_point: Index(0),
                left: BTreeSet::new(),
                queues: 0,
                missing_from: Index(0),
                last_progress: now,
                stage: Stage::Preparing(stream, None),
            };
            self.resyncs.resyncs.insert(sync_id, resync);
            out.push(PrimaryOutput::TakeBase(stream, sync_id));
        }
    }

    /// Fixes the snapshot position at the last record, so that records may be appended before [`Self::send_base`]. The
    /// backup gets heartbeats until then. `None` if it no longer waits for this snapshot.
    pub fn begin_base(&mut self, stream: StreamId, sync_id: SyncId) -> Option<Position> {
        let position = self.last();
        let resync =
            self.resyncs.resyncs.get_mut(&sync_id).filter(|resync| resync.stage == Stage::Preparing(stream, None))?;
        (resync.stage, resync.missing_from) = (Stage::Preparing(stream, Some(position)), position.index.next());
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
            let taken = self.resyncs.resyncs.get(&sync_id).map(|resync| resync.stage);
            let sync_point = match taken {
                Some(Stage::Preparing(_, Some(position))) => Some(position),
                _ => self.begin_base(stream, sync_id),
            };
            let is_early = |at: &Position| at.index > self.confirmable && !is_broken(Variant::ObserveEarlySnapshot);
            if let Some(sync_point) = sync_point.filter(is_early) {
                return self.observers.hold(stream, Base { epoch: self.epoch, sync_id, sync_point, frames, queues });
            }
        }
        let Some(sync_point) = self.begin_resync(now, stream, sync_id, &queues) else { return };
        let Some(follower) = self.receiver_mut(stream) else { return };
        follower.next = sync_point.index.next();
        follower.backlog_to = sync_point.index;
        follower.awaits_snapshot = false;
        let base = Base { epoch: self.epoch, sync_id, sync_point, frames, queues };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Base(base)));
        self.pump(now, stream, out);
    }

    /// Marks the resync as running. Returns the snapshot position, or `None` if the stream no longer waits for it.
    fn begin_resync(
        &mut self,
        now: Duration,
        stream: StreamId,
        sync_id: SyncId,
        queues: &[BacklogQueue],
    ) -> Option<Position> {
        let last = self.last();
        let resync = self.resyncs.resyncs.get_mut(&sync_id)?;
        let sync_point = match resync.stage {
            Stage::Preparing(taken_for, position) if taken_for == stream => position.unwrap_or(last),
            _ => return None,
        };
        resync.stage = Stage::Running(stream);
        (resync.sync_point, resync.missing_from) = (sync_point.index, sync_point.index.next());
        (resync.queues, resync.left) = (queues.len(), queues.iter().map(|queue| queue.queue).collect());
        resync.last_progress = now;
        Some(sync_point)
    }

    /// The backup has received the log up to `received`. This counts as progress once all backlogs have been fetched.
    pub(super) fn note_received(&mut self, now: Duration, stream: StreamId, received: Index) {
        if let Some((_, resync)) = self.resyncs.of_stream(stream)
            && received >= resync.missing_from
        {
            resync.missing_from = received.next();
            if resync.left.is_empty() {
                resync.last_progress = now;
            }
        }
    }

    /// The stream has ended. Its resync can be resumed if the topology was already sent.
    pub(super) fn interrupt_resync(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        self.resyncs.waiting_list.retain(|(waiting, _)| *waiting != stream);
        if let Some((id, resync)) = self.resyncs.of_stream(stream) {
            match resync.stage {
                Stage::Running(_) => resync.stage = Stage::Interrupted(now),
                Stage::Preparing(..) | Stage::Interrupted(_) => self.end_resyncs(out, |other, _| other == id),
            }
        }
    }

    /// Ends the stream's resync, whether it is complete or abandoned.
    pub(super) fn end_resync_of(&mut self, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        self.resyncs.waiting_list.retain(|(waiting, _)| *waiting != stream);
        self.end_resyncs(out, |_, resync| resync.stage.stream() == Some(stream));
    }

    fn end_resyncs(&mut self, out: &mut Vec<PrimaryOutput>, which: impl Fn(SyncId, &Resync) -> bool) {
        let ended = self.resyncs.resyncs.extract_if(.., |id, resync| which(*id, resync));
        out.extend(ended.map(|(id, _)| PrimaryOutput::EndSync(id)));
    }

    /// Ends expired and stalled resyncs, starts waiting ones, and sends heartbeats to the streams that still wait.
    pub(super) fn check_resyncs(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let timeout = self.config.backup_timeout;
        let (resume_timeout, stall_timeout) =
            (timeout * RESUME_TIMEOUTS, (timeout * STALL_TIMEOUTS).max(MIN_STALL_TIMEOUT));
        self.end_resyncs(out, |_, resync| {
            let resume_timeout =
                if resync.receiver == Receiver::Observer { resume_timeout * OBSERVER_TIMEOUTS } else { resume_timeout };
            matches!(resync.stage, Stage::Interrupted(since) if now.saturating_sub(since) >= resume_timeout)
        });
        let is_stalled = |resync: &Resync| {
            let stall_timeout =
                if resync.receiver == Receiver::Observer { stall_timeout * OBSERVER_TIMEOUTS } else { stall_timeout };
            now.saturating_sub(resync.last_progress) >= stall_timeout
        };
        let stuck = self.resyncs.resyncs.values().filter(|resync| is_stalled(resync));
        let stuck = stuck.filter_map(|resync| Some((resync.stage.stream()?, now.saturating_sub(resync.last_progress))));
        for (stream, idle) in stuck.collect::<Vec<_>>() {
            self.end_resync_of(stream, out);
            self.close(now, stream, &format!("its catch-up has made no progress for {} s", idle.as_secs()), out);
        }
        self.start_waiting_resyncs(now, out);
        let interval = timeout / 5;
        let due = |follower: &Follower| now.saturating_sub(follower.last_sent) >= interval;
        let waiting = self.resyncs.waiting_list.iter().map(|(stream, _)| *stream).chain(self.resyncs.being_prepared());
        for stream in waiting.filter(|stream| self.receiver(*stream).is_some_and(due)).collect::<Vec<_>>() {
            self.send_place(now, stream, out);
        }
    }

    fn send_place(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        let is_prepared = || self.resyncs.being_prepared().any(|other| other == stream);
        let Some(place) = self.resyncs.place(stream).or_else(|| is_prepared().then_some(1)) else { return };
        let Some(follower) = self.receiver_mut(stream) else { return };
        follower.last_sent = now;
        let waiting = Waiting { epoch: self.epoch, place };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Waiting(waiting)));
    }
}
