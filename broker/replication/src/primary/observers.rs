//! Observers: remote standbys, and backup files that are being written (rule 10).
//!
//! An observer receives the log like a backup, but only confirmable records. It never affects the commit, the in-sync
//! set, the cluster version or the primary's role. Its store identifies it, because a replica may have the same name.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::{Identity, Index, StoreId};

use super::lag::Timeline;
use super::resyncs::Receiver;
use super::{Follower, Primary, PrimaryOutput, StreamId};
use crate::message::{Acknowledge, Base, Hello, Lag, PrimaryMessage, Resume, Welcome};

/// An observer's timeouts are this many times a backup's, on both sides: it is more distant, and nothing waits for it.
pub const OBSERVER_TIMEOUTS: u32 = 5;

/// An observer that answers but writes nothing is disconnected after this many of its timeouts.
const STALL_TIMEOUTS: u32 = 10;

/// Each connected observer can hold a window of records in memory. The same number of absent ones is remembered.
const MAX_OBSERVERS: usize = 8;

/// How long a disconnected observer is reported, and the log is kept for it.
const REMEMBERED_FOR: Duration = Duration::from_secs(3600);

/// Rule 6. An observer that stayed would report no lag while another primary confirms messages.
const ISOLATED: &str = "the primary is isolated, and another one may have been elected";

const STARTING: &str =
    "the primary has not confirmed anything yet: it is starting, or fewer than minInSync replicas are in sync";

/// Whether an observer can be refused for this reason during an ordinary change of primary.
pub fn is_temporary_refusal(reason: &str) -> bool {
    [ISOLATED, STARTING].contains(&reason)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObserverStatus {
    pub identity: Identity,
    pub is_connected: bool,
    /// It receives a snapshot, or waits for one. `lag` then covers only the records after the snapshot position.
    pub catching_up: bool,
    pub lag: Lag,
    /// It has reported a full volume, and has written nothing since.
    pub lacks_room: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Observers {
    connected: BTreeMap<StreamId, Observer>,
    absent: BTreeMap<StoreId, Absent>,
    /// Begins with the first observer, so that other clusters do not pay for it.
    timeline: Option<Timeline>,
    committed_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Observer {
    stream: Follower,
    durable: Index,
    /// A snapshot whose position is not confirmable yet.
    held: Option<Base>,
    lag_sent: Duration,
    lacks_room: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Absent {
    identity: Identity,
    durable: Index,
    since: Duration,
    lacks_room: bool,
}

impl Observers {
    pub(super) fn stream(&self, stream: StreamId) -> Option<&Follower> {
        self.connected.get(&stream).map(|observer| &observer.stream)
    }

    pub(super) fn stream_mut(&mut self, stream: StreamId) -> Option<&mut Follower> {
        self.connected.get_mut(&stream).map(|observer| &mut observer.stream)
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = (&StreamId, &Follower)> {
        self.connected.iter().map(|(id, observer)| (id, &observer.stream))
    }

    /// The first record that an observer may still ask for.
    pub(super) fn missing_from(&self) -> Option<Index> {
        self.positions().min().map(Index::next)
    }

    pub(super) fn is_any_behind(&self, index: Index) -> bool {
        self.positions().any(|durable| durable < index)
    }

    pub(super) fn hold(&mut self, stream: StreamId, snapshot: Base) {
        if let Some(observer) = self.connected.get_mut(&stream) {
            observer.held = Some(snapshot);
        }
    }

    pub(super) fn note_committed(&mut self, bytes: usize) {
        if self.timeline.is_some() {
            self.committed_bytes += bytes as u64;
        }
    }

    fn positions(&self) -> impl Iterator<Item = Index> {
        let connected = self.connected.values().filter(|observer| !observer.stream.awaits_snapshot);
        connected.map(Observer::position).chain(self.disconnected().map(|absent| absent.durable))
    }

    /// An observer keeps its entry in `absent` until a new snapshot has replaced the log that the entry describes.
    fn disconnected(&self) -> impl Iterator<Item = &Absent> {
        let is_connected = |store| self.streams().any(|(_, stream)| stream.identity.store == store);
        self.absent.values().filter(move |absent| !is_connected(absent.identity.store))
    }

    /// The lag to report to a standby, which takes it for the most that a promotion could lose.
    fn known_lag(&self, now: Duration, observer: &Observer) -> Option<Lag> {
        let timeline = self.timeline.as_ref().filter(|timeline| timeline.covers(observer.durable));
        timeline.filter(|_| observer.stream.floor.is_some()).map(|timeline| timeline.lag(now, observer.durable))
    }

    fn lag(&self, now: Duration, durable: Index) -> Lag {
        self.timeline.as_ref().map(|timeline| timeline.lag(now, durable)).unwrap_or_default()
    }
}

impl Observer {
    /// The record after which it needs the log.
    fn position(&self) -> Index {
        if self.stream.floor.is_some() { self.durable } else { self.durable.max(self.stream.backlog_to) }
    }
}

impl Primary {
    /// The connected observers, then those that have disconnected within the last hour.
    pub fn observers(&self, now: Duration) -> impl Iterator<Item = ObserverStatus> + '_ {
        let connected = self.observers.connected.values().map(move |observer| ObserverStatus {
            identity: observer.stream.identity.clone(),
            is_connected: true,
            catching_up: observer.stream.floor.is_none(),
            lag: self.observers.lag(now, observer.position()),
            lacks_room: observer.lacks_room,
        });
        connected.chain(self.observers.disconnected().map(move |absent| ObserverStatus {
            identity: absent.identity.clone(),
            is_connected: false,
            catching_up: false,
            lag: self.observers.lag(now, absent.durable),
            lacks_room: absent.lacks_room,
        }))
    }

    /// An observer's first message. The end of its stream and reads of the log are reported as for a backup.
    pub fn handle_observer_hello(
        &mut self,
        now: Duration,
        stream: StreamId,
        hello: &Hello,
        snapshot_cost: u64,
        out: &mut Vec<PrimaryOutput>,
    ) {
        let store = hello.follower.store;
        let earlier = self.observers.streams().find(|(_, other)| other.identity.store == store);
        if let Some(earlier) = earlier.map(|(stream, _)| *stream) {
            self.close(now, earlier, "replaced by a newer connection of the same standby", out);
        }
        let common = self.history.common_prefix(&hello.history);
        if let Some(why) = self.observer_refusal(hello, common) {
            return self.refuse(stream, &why, out);
        }
        // An empty observer gets a snapshot even if the log is complete, so that it never looks like a usable old copy.
        let can_resume = hello.clean && common > Index(0) && self.can_read_from(common.next());
        let is_cheap =
            self.last().index.0 - common.0 <= self.config.resume_records.max(snapshot_cost.saturating_mul(2));
        // Under load the primary runs ahead of a distant standby, and recent records cost no read.
        let is_cheap = is_cheap || self.recent.holds(common.next());
        let resume = match self.resume_resync(now, stream, Receiver::Observer, hello, common, out) {
            Some(sync_id) => Resume::SameBase(sync_id),
            None if can_resume && is_cheap => Resume::After(common),
            None => Resume::Base,
        };
        self.send_log_id(stream, out);
        let welcome = Welcome { epoch: self.epoch, primary: self.config.me.clone(), version: self.version, resume };
        out.push(PrimaryOutput::Send(stream, PrimaryMessage::Welcome(welcome)));
        let mut follower = Follower::new(now, hello, hello.follower.member(false), resume, common, self.last().index);
        if let Resume::SameBase(_) = resume {
            follower.backlog_to = common;
        }
        self.observers.timeline.get_or_insert_with(|| Timeline::new(now, self.confirmable));
        if let Resume::After(_) = resume {
            self.observers.absent.remove(&store);
        }
        let lacks_room: bool = hello.lacks_room;
        self.observers.absent.get_mut(&store).into_iter().for_each(|absent| absent.lacks_room = lacks_room);
        let observer = Observer { stream: follower, durable: common, held: None, lag_sent: now, lacks_room };
        self.observers.connected.insert(stream, observer);
        match resume {
            Resume::Base => self.enqueue_resync(now, stream, Receiver::Observer, out),
            Resume::After(_) | Resume::SameBase(_) => self.pump(now, stream, out),
        }
    }

    pub fn handle_observer_acknowledge(
        &mut self,
        now: Duration,
        stream: StreamId,
        ack: Acknowledge,
        out: &mut Vec<PrimaryOutput>,
    ) {
        let Some(observer) = self.observers.connected.get_mut(&stream) else { return };
        if let Err(reason) = observer.stream.note_acknowledged(now, ack) {
            return self.close(now, stream, &reason, out);
        }
        observer.lacks_room &= ack.durable <= observer.durable;
        observer.durable = observer.durable.max(ack.durable);
        self.note_received(now, stream, ack.received);
        self.pump(now, stream, out);
    }

    /// The observer's snapshot is complete.
    pub fn handle_observer_caught_up(
        &mut self,
        now: Duration,
        stream: StreamId,
        floor: Index,
        out: &mut Vec<PrimaryOutput>,
    ) {
        let Some(observer) = self.observers.connected.get_mut(&stream).filter(|it| !it.stream.awaits_snapshot) else {
            return;
        };
        (observer.durable, observer.lacks_room) = (observer.position(), false);
        (observer.stream.last_contact, observer.stream.floor) = (now, Some(floor));
        self.observers.absent.remove(&observer.stream.identity.store);
        self.end_resync_of(stream, out);
        self.start_waiting_resyncs(now, out);
    }

    /// The observer will not return, so nothing is kept for it.
    pub fn handle_observer_leaving(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        if let Some(observer) = self.observers.connected.remove(&stream) {
            self.observers.absent.remove(&observer.stream.identity.store);
            self.end_resync_of(stream, out);
            self.start_waiting_resyncs(now, out);
        }
    }

    /// Call it whenever more records are confirmable.
    pub(super) fn advance_observers(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let Some(timeline) = &mut self.observers.timeline else { return };
        timeline.note(now, self.confirmable, self.observers.committed_bytes);
        for stream in self.observers.connected.keys().copied().collect::<Vec<_>>() {
            let Some(observer) = self.observers.connected.get_mut(&stream) else { continue };
            match observer.held.take_if(|held| held.sync_point.index <= self.confirmable) {
                Some(Base { sync_id, frames, queues, .. }) => self.send_base(now, stream, sync_id, frames, queues, out),
                None => self.pump(now, stream, out),
            }
        }
    }

    /// Disconnects silent observers, and tells the others their lag.
    pub(super) fn check_observers(&mut self, now: Duration, out: &mut Vec<PrimaryOutput>) {
        let (timeout, interval) = (self.config.backup_timeout * OBSERVER_TIMEOUTS, self.config.backup_timeout / 5);
        self.observers.absent.retain(|_, absent| now.saturating_sub(absent.since) < REMEMBERED_FOR);
        for stream in self.observers.connected.keys().copied().collect::<Vec<_>>() {
            let Some(observer) = self.observers.connected.get_mut(&stream) else { continue };
            if !self.serving {
                self.close(now, stream, ISOLATED, out);
            } else if now.saturating_sub(observer.stream.last_contact) >= timeout {
                self.close(now, stream, &format!("no response for {} ms", timeout.as_millis()), out);
            } else if observer.stream.stalled_for(now) >= timeout * STALL_TIMEOUTS {
                self.close(
                    now,
                    stream,
                    &format!("no write completed for {} s", (timeout * STALL_TIMEOUTS).as_secs()),
                    out,
                );
            } else {
                if now.saturating_sub(observer.lag_sent) >= interval {
                    observer.lag_sent = now;
                    let lag = self.observers.connected.get(&stream).and_then(|it| self.observers.known_lag(now, it));
                    out.extend(lag.map(|lag| PrimaryOutput::Send(stream, PrimaryMessage::Lag(lag))));
                }
                self.pump(now, stream, out);
            }
        }
    }

    /// Does nothing unless the stream is an observer's.
    pub(super) fn disconnect_observer(&mut self, now: Duration, stream: StreamId, out: &mut Vec<PrimaryOutput>) {
        let Some(Observer { stream: follower, durable, lacks_room, .. }) = self.observers.connected.remove(&stream)
        else {
            return;
        };
        self.interrupt_resync(now, stream, out);
        if follower.floor.is_none() {
            return;
        }
        let absent = &mut self.observers.absent;
        absent.insert(follower.identity.store, Absent { identity: follower.identity, durable, since: now, lacks_room });
        if absent.len() > MAX_OBSERVERS
            && let Some(oldest) = absent.iter().min_by_key(|(_, absent)| absent.since).map(|(store, _)| *store)
        {
            absent.remove(&oldest);
        }
    }

    fn observer_refusal(&self, hello: &Hello, common: Index) -> Option<String> {
        let (name, theirs) = (&hello.follower.name, hello.history.last());
        if let Some(why) = self.foreign_log(hello) {
            return Some(why);
        }
        if let Err(why) = hello.knows.check(self.version) {
            return Some(format!("the build of {name} {why}"));
        }
        if !self.serving {
            return Some(ISOLATED.into());
        }
        // Until then an earlier epoch may continue, and an observer that had stored this one would refuse it.
        if self.confirmable < self.commit.epoch_start() {
            return Some(STARTING.into());
        }
        if common < theirs.index || hello.epoch > self.epoch {
            return Some(format!(
                "the source is behind this standby: {name} has records up to {theirs} and knows epoch {}, but the source is at \
                 epoch {} and shares only the records up to {common}. If the source was restored or its primary was forced, \
                 promote the standby to keep its messages, or delete its data to follow again",
                hello.epoch, self.epoch
            ));
        }
        let is_full = self.observers.connected.len() >= MAX_OBSERVERS;
        is_full.then(|| format!("{MAX_OBSERVERS} standbys and backups are connected already, which is the limit"))
    }
}
