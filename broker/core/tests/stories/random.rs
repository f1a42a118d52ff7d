//! Property tests with random histories. No client input may cause a panic or inconsistent accounting. Every replica
//! must end in the same state, whether it applied all records, did a full resync midway or recovered from a checkpoint.
//! This holds regardless of evictions and of how late loads complete.

mod events;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use understudy_core::{
    Account, BacklogChunk, BacklogCursor, BacklogItem, BacklogMessage, ChannelId, Command, ConnectionId,
    ConnectionInfo, Core, EffectKind, Load, Outputs, PartLoad, Publish, ScrubPass, SingleBodies, SnapshotScope, Time,
};
use understudy_record::{BasePiece, Body, Epoch, Frame, Index, KeyedBy, Message, PartRef, Position, QueueId, Record};

use self::events::{Event, event};
use crate::harness::*;
use crate::scrub::alter;
use crate::snapshots::SlicedTopology;

fn said(message: &Message) -> (Bytes, Bytes) {
    (message.body.to_contiguous(), message.properties.clone())
}

/// A replica in a full resync, and the data in flight to it.
struct Sync {
    replica: Core,
    sync_point: Index,
    /// Queues whose backlog is not completely sent, each with the cursor at which to continue.
    to_read: Vec<(QueueId, BacklogCursor)>,
    /// Parts that were unclaimed at the snapshot position. They are read as the backlog of queue 0.
    unclaimed: Arc<[PartRef]>,
    pieces: VecDeque<BasePiece>,
    records: VecDeque<(Index, Record)>,
    topology_received: bool,
    /// The last record at the latest backlog read. The snapshot may reflect records up to this index.
    floor: Index,
    ended: bool,
    /// Parts that the replica's log has.
    parts: BTreeSet<Index>,
    bodies: SingleBodies,
}

const UNCLAIMED: QueueId = QueueId(Index(0));

impl Sync {
    /// With `own`, the snapshot is for the primary's own store and includes unreplicated state.
    fn start(core: &mut Core, own: bool) -> Self {
        let sync_point = core.begin_sync();
        let start =
            BasePiece::Start { sync_point: Position::new(Epoch(1), sync_point), epochs: vec![], in_sync: vec![] };
        let mut pieces: VecDeque<_> = [start].into();
        pieces.extend(core.snapshot_topology());
        pieces.extend(own.then(|| core.unreplicated_keys()).into_iter().flatten());
        pieces.extend(own.then(|| core.unreplicated_rejections()).into_iter().flatten());
        pieces.push_back(BasePiece::TopologyEnd);
        let queues = core.queues().into_iter().map(|(queue, ..)| queue);
        let to_read = queues.chain([UNCLAIMED]).map(|queue| (queue, BacklogCursor::START)).collect();
        Self {
            replica: Core::new(7),
            sync_point,
            to_read,
            unclaimed: core.unclaimed_parts(),
            pieces,
            records: VecDeque::new(),
            topology_received: false,
            floor: sync_point,
            ended: false,
            parts: BTreeSet::new(),
            bodies: SingleBodies::default(),
        }
    }

    fn read_backlog(&mut self, core: &Core, store: &Store, messages: usize) {
        if self.to_read.is_empty() {
            return;
        }
        let (queue, from) = self.to_read.remove(0);
        self.floor = core.last_index();
        let chunk = match queue {
            UNCLAIMED => BacklogChunk::of_parts(&self.unclaimed, from, 6),
            queue => core.backlog_chunk(queue, from, self.sync_point, 6, messages),
        };
        for item in chunk.items {
            self.pieces.push_back(match item {
                BacklogItem::Part(part) => BasePiece::Part { index: part.index, body: store.part(part).clone() },
                BacklogItem::Message(BacklogMessage { index, delivery_count, expires_ms, message, bytes }) => {
                    let message = message.map_or_else(|| store.message(index).clone(), |message| (*message).clone());
                    assert_eq!(u64::from(bytes), message.body_bytes() + message.properties.len() as u64);
                    assert_eq!(message, *store.message(index));
                    BasePiece::Message { queue, index, delivery_count, expires_ms, message }
                }
            });
        }
        if chunk.done {
            self.pieces.push_back(BasePiece::QueueDone { queue });
        } else {
            self.to_read.push((queue, chunk.next));
        }
    }

    fn receive_pieces(&mut self, count: usize) {
        let mut frames = Vec::new();
        for piece in self.pieces.drain(..count.min(self.pieces.len())) {
            self.topology_received |= piece == BasePiece::TopologyEnd;
            match &piece {
                BasePiece::Part { index, .. } => _ = self.parts.insert(*index),
                BasePiece::Message { message, .. } => {
                    let missing = parts_of(message).find(|part| !self.parts.contains(part));
                    assert_eq!(missing, None, "a message that came before its parts");
                }
                _ => {}
            }
            frames.push(Frame::base(Position::default(), Index(0), &piece, &mut Default::default()));
        }
        // A replica applies what it receives, and after a restart what it has stored.
        for frame in if self.sync_point.0.is_multiple_of(2) { frames } else { self.bodies.reduce(frames) } {
            self.replica.apply_base(frame.decode_base().unwrap()).unwrap();
        }
        if self.to_read.is_empty() && self.pieces.is_empty() && !std::mem::replace(&mut self.ended, true) {
            self.replica.apply_base(BasePiece::End { floor: self.floor }).unwrap();
        }
        self.replica.assert_consistent();
    }

    fn receive_records(&mut self, count: usize) {
        if self.topology_received {
            for (index, record) in self.records.drain(..count.min(self.records.len())) {
                if let Record::Part { .. } = record {
                    self.parts.insert(index);
                }
                self.replica.apply(index, &record).unwrap();
            }
            self.replica.assert_consistent();
        }
    }

    fn finish(mut self, core: &Core, store: &Store) -> Core {
        while !self.to_read.is_empty() {
            self.read_backlog(core, store, 3);
            self.receive_pieces(2);
            self.receive_records(1);
        }
        self.receive_pieces(usize::MAX);
        assert!(self.ended);
        self.receive_records(usize::MAX);
        assert_eq!(self.replica.take_difference(), None);
        let missing =
            parts_named_by(&checkpoint(&self.replica, core.last_index())).find(|part| !self.parts.contains(part));
        assert_eq!(missing, None, "a part that the replica's log has not");
        self.replica
    }
}

fn parts_of(message: &Message) -> impl Iterator<Item = Index> {
    message.parts.iter().flat_map(|parts| parts.iter()).map(|part| part.index)
}

fn parts_named_by(pieces: &[BasePiece]) -> impl Iterator<Item = Index> {
    pieces.iter().flat_map(|piece| match piece {
        BasePiece::Parts { parts, .. } => parts.iter().map(|part| part.index).collect(),
        _ => Vec::new(),
    })
}

/// A checkpoint being taken.
struct Checkpoint {
    sync_point: Index,
    pieces: Vec<BasePiece>,
    to_read: Vec<(QueueId, BacklogCursor)>,
    floor: Index,
    records: Vec<(Index, Record)>,
}

impl Checkpoint {
    fn start(core: &mut Core) -> Self {
        let Sync { sync_point, pieces, mut to_read, floor, .. } = Sync::start(core, true);
        to_read.retain(|(queue, _)| *queue != UNCLAIMED);
        Self { sync_point, pieces: pieces.into(), to_read, floor, records: Vec::new() }
    }

    fn take_slice(&mut self, core: &Core, messages: usize) {
        let Some((queue, BacklogCursor { before, .. })) = self.to_read.pop() else { return };
        self.floor = core.last_index();
        let chunk = core.held_chunk(queue, before, self.sync_point, messages);
        let parts = chunk.parts.iter();
        self.pieces.extend(parts.map(|(message, parts)| BasePiece::Parts { message: *message, parts: parts.to_vec() }));
        assert!(
            chunk.messages.len() <= messages && chunk.messages.is_sorted_by(|newer, older| newer.index > older.index)
        );
        let oldest = chunk.messages.last().map_or(before, |message| message.index);
        if !chunk.keys.is_empty() {
            self.pieces.push(BasePiece::Keys { of: KeyedBy::Queue(queue), keys: chunk.keys });
        }
        if !chunk.messages.is_empty() {
            let sizes = core.property_sizes(queue, &chunk.messages);
            self.pieces.push(BasePiece::Held { queue, messages: chunk.messages });
            self.pieces.extend(sizes);
        }
        match chunk.done {
            true => self.pieces.push(BasePiece::QueueDone { queue }),
            false => self.to_read.push((queue, oldest.into())),
        }
    }

    /// Recovers as a restart does: loads the checkpoint, then replays the log.
    fn recover(mut self, core: &mut Core, sending: &[Arc<Message>]) -> Core {
        while !self.to_read.is_empty() {
            self.take_slice(core, 3);
        }
        // Parts that are neither in the checkpoint nor pinned are deleted with the segments before its position.
        let mut live: BTreeSet<Index> = parts_named_by(&self.pieces).collect();
        live.extend(core.pinned_parts().iter().map(|part| part.index));
        let needed = sending.iter().flat_map(|message| parts_of(message));
        let state = checkpoint(core, core.last_index());
        let needed = needed.chain(parts_named_by(&state));
        let lost = needed.filter(|part| *part <= self.sync_point).find(|part| !live.contains(part));
        assert_eq!(lost, None, "a part that somebody needs");
        let mut recovered = Core::new(9);
        self.pieces.into_iter().for_each(|piece| recovered.apply_base(piece).unwrap());
        recovered.apply_base(BasePiece::End { floor: self.floor }).unwrap();
        recovered.assert_consistent();
        self.records.iter().for_each(|(index, record)| recovered.apply(*index, record).unwrap());
        assert_eq!(recovered.take_difference(), None);
        recovered
    }
}

struct World {
    core: Core,
    /// A backup.
    plain: Core,
    /// The state that results from replaying the primary's own log.
    own: Core,
    sync: Option<Sync>,
    checkpoint: Option<Checkpoint>,
    scrub: ScrubPass,
    store: Store,
    /// Pending loads, at most one for each queue.
    loads: Vec<Load>,
    part_loads: Vec<PartLoad>,
    committed: Index,
    time: Time,
    published: u64,
    /// Large messages that are on their way to clients.
    sending: Vec<Arc<Message>>,
    /// Message indexes by body and properties. Each publish has a unique body, and its dead letters differ in their
    /// properties.
    indexes: HashMap<(Bytes, Bytes), Index>,
    /// For each staged message, the index of the record that commits its transaction.
    decisions: HashMap<Index, Index>,
    staged: Vec<Index>,
    /// All records, effects and loads, in order.
    story: Vec<String>,
    /// Each is read one item per event.
    topologies: Vec<SlicedTopology>,
}

impl World {
    fn new() -> Self {
        let core = promoted(Core::new(1));
        Self {
            scrub: core.begin_scrub(),
            core,
            plain: Core::new(2),
            own: Core::new(3),
            sync: None,
            checkpoint: None,
            store: Store::default(),
            loads: Vec::new(),
            part_loads: Vec::new(),
            committed: Index(0),
            time: Time { wall_ms: 1_000, steady: Duration::ZERO },
            published: 0,
            sending: Vec::new(),
            indexes: HashMap::new(),
            decisions: HashMap::new(),
            staged: Vec::new(),
            story: Vec::new(),
            topologies: Vec::new(),
        }
    }

    fn happen(&mut self, event: Event) {
        self.topologies.extract_if(.., |topology| topology.read(&mut self.core, 1)).for_each(SlicedTopology::check);
        let mut out = Outputs::default();
        match event {
            Event::Say(connection, channel, mut command) => {
                if let Command::BasicPublish(Publish { body, .. }) | Command::PublishPart { body } = &mut command {
                    self.published += 1;
                    *body = Body::new(Bytes::from(self.published.to_string()));
                }
                let (id, channel) = (ConnectionId(connection), ChannelId(channel));
                if self.core.stats().connections < 3 {
                    let (user, consumer_cancel_notify) = ("guest".to_owned(), connection == 1);
                    let info = ConnectionInfo { user, consumer_cancel_notify, ..ConnectionInfo::default() };
                    let of_shop = ConnectionInfo {
                        user: "anna".to_owned(),
                        account: Account::Recorded,
                        vhost: short("shop"),
                        consumer_cancel_notify,
                    };
                    for id in (1..4).map(ConnectionId) {
                        self.core.connection_closed(id, &mut out);
                        let is_in = id.0 > 1 && self.core.connection_opened(id, of_shop.clone()).is_ok();
                        if !is_in {
                            self.core.connection_opened(id, info.clone()).unwrap();
                        }
                    }
                }
                self.core.handle(id, channel, Command::ChannelOpen, &mut out);
                self.core.handle(id, channel, command, &mut out);
            }
            Event::Administer(command) => {
                let before = self.core.last_index();
                if let Ok(false) | Err(_) = self.core.administer(command, &mut out) {
                    assert_eq!(self.core.last_index(), before, "nothing was changed");
                }
            }
            Event::CloseConnection(connection) => self.core.connection_closed(ConnectionId(connection), &mut out),
            Event::Writable(connection, writable) => {
                self.core.handle_writable(ConnectionId(connection), writable, &mut out);
            }
            Event::Commit(records) => {
                let last = self.core.last_index();
                self.committed = Index((self.committed.0 + records as u64).min(last.0));
                let confirmable = self.committed.previous();
                self.core.handle_committed(self.committed, confirmable, &mut out);
            }
            Event::EndStep => _ = self.core.deliver(&mut out),
            Event::StartSync => {
                // The snapshot includes every record applied so far.
                self.drain(std::mem::take(&mut out));
                self.finish_sync();
                self.sync = Some(Sync::start(&mut self.core, false));
                let scopes = [SnapshotScope::Replicated, SnapshotScope::Local];
                self.topologies.extend(scopes.map(|scope| SlicedTopology::begin(&mut self.core, scope)));
            }
            Event::ReadBacklog(messages) => {
                if let Some(sync) = &mut self.sync {
                    sync.read_backlog(&self.core, &self.store, messages);
                }
            }
            Event::ReceivePieces(count) => self.sync.iter_mut().for_each(|sync| sync.receive_pieces(count)),
            Event::Evict { budget, unwritten } => {
                let stored = Index(self.core.last_index().0.saturating_sub(unwritten));
                while self.core.evict(stored, budget) {}
            }
            Event::Answer(which) if which % 2 == 0 && !self.part_loads.is_empty() || self.loads.is_empty() => {
                if !self.part_loads.is_empty() {
                    let load = self.part_loads.swap_remove(which % self.part_loads.len());
                    self.core.handle_part_loaded(load, self.store.part(load.part).clone(), &mut out);
                }
            }
            Event::Answer(which) => {
                let load = self.loads.swap_remove(which % self.loads.len());
                let mut messages = self.store.read(&load);
                messages.rotate_left(which % load.indexes.len());
                self.core.handle_loaded(load.queue, messages, &mut out);
            }
            Event::StartCheckpoint => {
                self.drain(std::mem::take(&mut out));
                self.finish_checkpoint();
                self.checkpoint = Some(Checkpoint::start(&mut self.core));
            }
            Event::TakeSlice(messages) => {
                if let Some(checkpoint) = &mut self.checkpoint {
                    checkpoint.take_slice(&self.core, messages);
                }
            }
            Event::Scrub(messages) => {
                if self.core.scrub(&mut self.scrub, messages, &mut out).is_none() {
                    assert!(self.scrub.is_done() && self.scrub.progress() == 1.0, "{:?}", self.scrub);
                    self.scrub = self.core.begin_scrub();
                }
            }
            Event::Wait(ms) => {
                self.time.wall_ms += ms;
                self.time.steady += Duration::from_millis(ms);
                self.core.set_time(self.time);
            }
            Event::Sent(count) => _ = self.sending.drain(..count.min(self.sending.len())),
            Event::ReceiveRecords(count) => self.sync.iter_mut().for_each(|sync| sync.receive_records(count)),
        }
        self.drain(out);
        self.core.assert_consistent();
    }

    fn drain(&mut self, out: Outputs) {
        self.story.extend(out.records.iter().map(|record| format!("{record:?}")));
        self.story.extend(out.effects.iter().map(|effect| format!("{effect:?}")));
        assert!(!self.core.is_amid_transaction(), "a step ends amid a transaction");
        self.story.extend(out.loads.iter().map(|load| format!("{load:?}")));
        self.part_loads.extend(out.part_loads);
        for load in out.loads {
            assert!(
                load.indexes.iter().all(|index| *index <= self.committed),
                "{load:?}, committed {}",
                self.committed
            );
            let twice = self.loads.iter().any(|other| other.queue == load.queue);
            assert!(!twice, "{load:?} while another is on its way");
            self.loads.push(load);
        }
        for (index, record) in out.records {
            if let Record::Publish { message, .. }
            | Record::PublishHere { message, .. }
            | Record::Staged { message, .. }
            | Record::StagedHere { message, .. } = &record
            {
                self.indexes.insert(said(message), index);
            }
            match record {
                Record::Staged { .. } | Record::StagedHere { .. } => self.staged.push(index),
                Record::Transaction { .. } | Record::TransactionWithRejections { .. } => {
                    self.decisions.extend(self.staged.drain(..).map(|staged| (staged, index)))
                }
                Record::Seen { alone: false, .. } => {}
                _ => assert_eq!(self.staged, [], "record {index} amid a transaction"),
            }
            self.store.note(index, &record);
            let record = match record {
                Record::Publish { targets, message } => Record::Publish { targets, message: as_read(&message) },
                Record::Staged { targets, message } => Record::Staged { targets, message: as_read(&message) },
                Record::PublishHere { targets, here, message } => {
                    Record::PublishHere { targets, here, message: as_read(&message) }
                }
                Record::StagedHere { targets, here, message } => {
                    Record::StagedHere { targets, here, message: as_read(&message) }
                }
                record => record,
            };
            self.own.apply(index, &record).unwrap();
            assert_eq!(self.own.take_difference(), None);
            self.plain.apply(index, &as_followed(&record)).unwrap();
            assert_eq!(self.plain.take_difference(), None);
            if let Some(sync) = &mut self.sync {
                sync.records.push_back((index, as_followed(&record)));
            }
            if let Some(checkpoint) = &mut self.checkpoint {
                checkpoint.records.push((index, record));
            }
        }
        for effect in out.effects {
            match effect.kind {
                EffectKind::CloseConnection { .. } => {
                    let mut out = Outputs::default();
                    self.core.connection_closed(effect.connection, &mut out);
                    self.drain(out);
                }
                EffectKind::BasicDeliver { message, .. } | EffectKind::BasicGetOk { message, .. } => {
                    let index = self.indexes[&said(&message)];
                    assert_eq!(*message, *self.store.message(index));
                    let index = self.decisions.get(&index).copied().unwrap_or(index);
                    assert!(index <= self.committed, "{index} was handed out, {} is committed", self.committed);
                    self.sending.extend(Some(message).filter(|message| message.parts.is_some()));
                }
                EffectKind::BasicReturn { message, .. } => {
                    self.sending.extend(Some(message).filter(|message| message.parts.is_some()));
                }
                _ => {}
            }
        }
    }

    fn finish_checkpoint(&mut self) {
        if let Some(checkpoint) = self.checkpoint.take() {
            let sync_point = checkpoint.sync_point;
            let recovered = checkpoint.recover(&mut self.core, &self.sending);
            self.core.end_sync(sync_point);
            assert_eq!(recovered.own_text(), self.core.own_text(), "recovered from a checkpoint at {sync_point}");
            assert_eq!(recovered.digest(), self.core.digest());
            assert_eq!((recovered.resident_bytes(), recovered.resident_messages()), (0, 0), "all is stored");
            recovered.assert_consistent();
            self.scrub_all(recovered);
        }
    }

    /// Asserts that a full scrub pass finds no divergence.
    fn scrub_all(&mut self, mut replica: Core) {
        let (mut pass, mut out) = (self.core.begin_scrub(), Outputs::default());
        while self.core.scrub(&mut pass, 3, &mut out).is_some() {}
        out.records.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
        assert_eq!(replica.take_difference(), None);
        self.drain(out);
    }

    /// Commits and answers loads until none are pending.
    fn settle_loads(&mut self) {
        for _ in 0..10_000 {
            let last = self.core.last_index();
            self.happen(Event::Commit(last.0 as usize));
            self.happen(Event::EndStep);
            self.happen(Event::Answer(0));
            self.happen(Event::EndStep);
            if self.loads.is_empty() && self.part_loads.is_empty() && self.core.last_index() == last {
                return;
            }
        }
        panic!("loads without end");
    }

    fn finish_sync(&mut self) {
        if let Some(sync) = self.sync.take() {
            let sync_point = sync.sync_point;
            let replica = sync.finish(&self.core, &self.store);
            self.core.end_sync(sync_point);
            assert_eq!(
                replica.replicated_text(),
                self.core.replicated_text(),
                "a replica from sync point {sync_point}"
            );
            replica.assert_consistent();
            self.scrub_all(replica);
        }
    }

    /// A replica with the primary's state, but altered in one place.
    fn altered(&self, whichever: usize) -> Option<Core> {
        let sync_point = self.core.last_index();
        let mut pieces = checkpoint(&self.core, sync_point);
        alter(&mut pieces, whichever)?;
        let mut replica = Core::new(3);
        pieces.into_iter().try_for_each(|piece| replica.apply_base(piece)).ok()?;
        Some(replica)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn replicas_agree_whatever_clients_do(events in proptest::collection::vec(event(), 1..250)) {
        let mut world = World::new();
        events.into_iter().for_each(|event| world.happen(event));
        world.finish_sync();
        world.finish_checkpoint();
        world.settle_loads();
        prop_assert_eq!(world.plain.resident_bytes(), 0);
        prop_assert_eq!(world.plain.replicated_text(), world.core.replicated_text());
        prop_assert_eq!(world.plain.digest(), world.core.digest());
        prop_assert_eq!(world.own.own_text(), world.core.own_text());
        world.plain.assert_consistent();
        // Once all connections are closed, their resources are released.
        (1..4).for_each(|connection| world.happen(Event::CloseConnection(connection)));
        world.settle_loads();
        let stats = world.core.stats();
        let held = (stats.messages_unacked, stats.channels, stats.consumers, stats.unconfirmed);
        prop_assert_eq!(held, (0, 0, 0, 0));
        prop_assert_eq!(world.core.unclaimed_parts().len(), 0);
        world.sending.clear();
        prop_assert_eq!(world.core.pinned_parts(), []);
        // All that is left, except retained dead letters, is ready for a new primary, in the same order.
        let mut out = Outputs::default();
        let messages: u64 = world.plain.queues().iter().map(|(_, messages, _)| messages).sum();
        let exclusive = world.plain.replicated_text().matches("exclusive: true").count();
        let retained = world.plain.own_text().matches("retained as").count();
        world.plain.promote(&mut out);
        world.plain.assert_consistent();
        if exclusive == 0 {
            prop_assert_eq!((world.plain.stats().messages_ready + retained) as u64 + world.plain.queues().iter().map(|it| world.plain.count_retries(it.0)).sum::<u64>(), messages);
        }
    }

    /// One scrub pass must detect any divergence.
    #[test]
    fn a_replica_whose_state_differs_in_one_place_is_found(
        events in proptest::collection::vec(event(), 1..150),
        places in proptest::collection::vec(any::<usize>(), 8),
        messages in 1..5_usize,
    ) {
        let mut world = World::new();
        events.into_iter().for_each(|event| world.happen(event));
        let mut altered: Vec<_> = places.into_iter().filter_map(|place| world.altered(place)).collect();
        let (mut pass, mut out) = (world.core.begin_scrub(), Outputs::default());
        while world.core.scrub(&mut pass, messages, &mut out).is_some() {}
        for replica in &mut altered {
            out.records.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
            prop_assert!(replica.take_difference().is_some());
        }
    }

    /// A simulated cluster is reproducible from its seed only if no output depends on the order of a hash map.
    #[test]
    fn the_same_history_gives_the_same_records_and_effects(events in proptest::collection::vec(event(), 1..100)) {
        let stories = [events.clone(), events].map(|events| {
            let mut world = World::new();
            events.into_iter().for_each(|event| world.happen(event));
            world.story
        });
        prop_assert_eq!(&stories[0], &stories[1]);
    }

    /// Each publish is confirmed once, and not before the horizon has passed it.
    #[test]
    fn every_publish_is_confirmed_once_and_none_early(
        steps in proptest::collection::vec((any::<bool>(), 0..3_u64, any::<bool>()), 1..120),
    ) {
        let mut core = promoted(Core::new(1));
        let (id, channel, mut out) = (ConnectionId(1), ChannelId(1), Outputs::default());
        core.connection_opened(id, ConnectionInfo { consumer_cancel_notify: true, ..ConnectionInfo::default() }).unwrap();
        for command in [Command::ChannelOpen, select(), declare("a", "")] {
            core.handle(id, channel, command, &mut out);
        }
        let (mut indexes, mut waiting, mut confirmable) = (HashMap::new(), BTreeSet::new(), Index(0));
        for (tag, (routed, confirms, ends)) in (1..).zip(steps) {
            let index = core.next_index();
            core.handle(id, channel, publish(if routed { "a" } else { "nowhere" }, "m"), &mut out);
            waiting.insert(tag);
            indexes.insert(tag, if routed { index } else { Index(0) });
            if ends {
                let last = core.last_index();
                confirmable = Index((confirmable.0 + confirms).min(last.0));
                core.handle_committed(last, confirmable, &mut out);
            }
            settle(&mut out, &mut waiting, &indexes, confirmable);
        }
        let last = core.last_index();
        core.handle_committed(last, last, &mut out);
        settle(&mut out, &mut waiting, &indexes, last);
        prop_assert!(waiting.is_empty(), "never confirmed: {waiting:?}");
        prop_assert_eq!(core.unconfirmed(), 0);
    }
}

fn settle(out: &mut Outputs, waiting: &mut BTreeSet<u64>, indexes: &HashMap<u64, Index>, confirmable: Index) {
    for effect in std::mem::take(out).effects {
        let EffectKind::PublisherAck { delivery_tag, multiple } = effect.kind else { continue };
        assert!(waiting.contains(&delivery_tag.0), "{delivery_tag} is confirmed twice");
        let first = if multiple { 0 } else { delivery_tag.0 };
        let confirmed: Vec<u64> = waiting.range(first..=delivery_tag.0).copied().collect();
        for tag in confirmed {
            waiting.remove(&tag);
            assert!(
                indexes[&tag] <= confirmable,
                "{tag} is confirmed at {confirmable}, its record is {}",
                indexes[&tag]
            );
        }
    }
}
