//! A primary with simulated clients, which records a transcript. A `log` line is a record, a `load` line is a request
//! to read messages from the log, and a `1/1 >` line is output to a client's connection and channel.

mod commands;
mod describe;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::time::Duration;

use expect_test::Expect;
use understudy_core::{
    Account, AdminCommand, ChannelId, Command, ConnectionId, ConnectionInfo, Core, Effect, EffectKind, LOAD_BYTES,
    LOAD_MESSAGES, Load, Outputs, PartLoad, Refusal, Time,
};
use understudy_record::{BasePiece, Body, Epoch, Index, KeyedBy, Message, PartRef, Position, Record, ShortStr};

pub(crate) use self::commands::*;
pub(crate) use self::describe::describe_record;
use self::describe::{describe_effect, list};

/// A core that needs more turns to finish one step is spinning.
const MAX_TURNS: usize = 100_000;

pub(crate) struct Story {
    pub(crate) core: Core,
    /// Every record so far.
    pub(crate) log: Vec<(Index, Record)>,
    /// Automatic loads omit these messages.
    pub(crate) unreadable: Vec<Index>,
    text: String,
    open: Vec<(u64, u16)>,
    /// Each step commits and confirms at once.
    auto_commit: bool,
    /// All loads so far.
    pub(crate) loaded: Vec<Load>,
    /// Pending message loads.
    loads: VecDeque<Load>,
    /// Pending part loads.
    part_loads: Vec<PartLoad>,
    auto_part_load: bool,
    time: Time,
    /// Loads are answered immediately and omitted from the transcript.
    auto_load: bool,
    store: Store,
}

/// Every message and part by index. It stands in for the log when the core loads them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    messages: BTreeMap<Index, Message>,
    parts: BTreeMap<Index, Body>,
}

impl Store {
    pub(crate) fn note(&mut self, index: Index, record: &Record) {
        match record {
            Record::Publish { message, .. }
            | Record::PublishHere { message, .. }
            | Record::Staged { message, .. }
            | Record::StagedHere { message, .. } => _ = self.messages.insert(index, as_read(message)),
            Record::Part { body } => _ = self.parts.insert(index, body.clone()),
            _ => {}
        }
    }

    pub(crate) fn part(&self, part: PartRef) -> &Body {
        let body = self.parts.get(&part.index).unwrap_or_else(|| panic!("{part:?} was never written"));
        assert_eq!(body.len(), part.bytes as usize, "{part:?}");
        body
    }

    pub(crate) fn read(&self, load: &Load) -> Vec<(Index, Message)> {
        let bytes: usize = load.indexes.iter().map(|index| self.message(*index).body.len()).sum();
        let bounded = bytes as u64 <= LOAD_BYTES || load.indexes.len() == 1;
        assert!(bounded && load.indexes.len() <= LOAD_MESSAGES, "{} messages, {bytes} bytes", load.indexes.len());
        assert!(load.indexes.is_sorted_by(|one, next| one < next), "{load:?}");
        load.indexes.iter().map(|index| (*index, self.message(*index).clone())).collect()
    }

    pub(crate) fn message(&self, index: Index) -> &Message {
        self.messages.get(&index).unwrap_or_else(|| panic!("message {index} was never published"))
    }
}

/// A story in which every record is committed and confirmed at the end of its step.
pub(crate) fn story() -> Story {
    Story { auto_commit: true, ..uncommitted_story() }
}

/// A story in which nothing is committed until [`Story::commit`], except record 1, with which the delivery marks begin.
pub(crate) fn uncommitted_story() -> Story {
    let mut story = Story::with(promoted(Core::new(1)));
    story.wait(0).commit().skip();
    story
}

pub(crate) fn promoted(mut core: Core) -> Core {
    let mut out = Outputs::default();
    core.promote(&mut out);
    assert!(out.records.is_empty(), "nothing to clear up");
    core
}

impl Story {
    pub(crate) fn with(mut core: Core) -> Self {
        let time = Time { wall_ms: 1_000_000, steady: Duration::from_secs(1) };
        core.set_time(time);
        let (log, text, open, loads) = (Vec::new(), String::new(), Vec::new(), VecDeque::new());
        let (part_loads, store) = (Vec::new(), Store::default());
        let (auto_commit, auto_load, auto_part_load) = (false, true, true);
        let unreadable = Vec::new();
        Self {
            core,
            log,
            unreadable,
            text,
            open,
            auto_commit,
            loaded: Vec::new(),
            loads,
            part_loads,
            auto_part_load,
            auto_load,
            time,
            store,
        }
    }

    /// Continues the story with `core`, which has applied this story's log.
    pub(crate) fn successor(&self, core: Core) -> Self {
        Self { store: self.store.clone(), ..Self::with(core) }
    }

    /// A new primary that has committed this story's whole log and has no messages in memory. Each later step commits.
    pub(crate) fn restarted(&self) -> Self {
        let mut next = self.successor(promoted(self.replica()));
        next.commit().skip();
        let log = [self.log.clone(), std::mem::take(&mut next.log)].concat();
        Self { auto_commit: true, log, ..next }
    }

    /// `core`, which has this story's log up to some record, becomes the primary. From here on each step commits.
    pub(crate) fn taken_over_by(&self, core: Core) -> Self {
        let log = self.log[..core.last_index().0 as usize].to_vec();
        Self { auto_commit: true, log, ..self.successor(core) }.take_over()
    }

    /// The same with a clock that differs by `ahead_ms`.
    pub(crate) fn failed_over(&self, core: Core, ahead_ms: i64) -> Self {
        let log = self.log[..core.last_index().0 as usize].to_vec();
        let time = Time { wall_ms: self.time.wall_ms.saturating_add_signed(ahead_ms), ..self.time };
        let mut next = Self { auto_commit: true, log, time, ..self.successor(core) };
        next.core.set_time(time);
        next.take_over()
    }

    fn take_over(self) -> Self {
        let mut next = self;
        let mut out = Outputs::default();
        next.core.append(epoch_start(), &mut out);
        next.core.promote(&mut out);
        next.end_step(out).skip();
        next
    }

    /// Sets whether each step commits. If not, records wait for [`Self::commit`].
    pub(crate) fn auto_commit(&mut self, on: bool) -> &mut Self {
        self.auto_commit = on;
        self
    }

    /// Starts or cancels a switchover, and runs a step.
    pub(crate) fn switchover(&mut self, under_way: bool) -> &mut Self {
        self.core.set_switchover(under_way);
        self.end_step(Outputs::default())
    }

    /// Keeps message loads pending until [`Self::answer`].
    pub(crate) fn hold_loads(&mut self) -> &mut Self {
        self.auto_load = false;
        self
    }

    /// Answers the load that has waited longest.
    pub(crate) fn answer(&mut self) -> &mut Self {
        let load = self.loads.pop_front().expect("something was asked for");
        let mut out = Outputs::default();
        self.core.handle_loaded(load.queue, self.store.read(&load), &mut out);
        self.end_step(out)
    }

    /// Keeps part loads pending until [`Self::answer_parts`].
    pub(crate) fn hold_parts(&mut self) -> &mut Self {
        self.auto_part_load = false;
        self
    }

    pub(crate) fn answer_parts(&mut self) -> &mut Self {
        let mut out = Outputs::default();
        self.load_parts(&mut out);
        self.end_step(out)
    }

    fn load_parts(&mut self, out: &mut Outputs) {
        for load in std::mem::take(&mut self.part_loads) {
            let body = self.store.part(load.part).clone();
            self.core.handle_part_loaded(load, body, out);
        }
    }

    /// Answers the most recent load.
    pub(crate) fn answer_last(&mut self) -> &mut Self {
        self.loads.rotate_right(1);
        self.answer()
    }

    /// Evicts as many messages from memory as possible.
    pub(crate) fn evict(&mut self) -> &mut Self {
        while self.core.evict(self.core.last_index(), 0) {}
        self.core.assert_consistent();
        self
    }

    /// Opens the connection and channel if necessary. All connections except 9 support consumer cancel notifications.
    fn open(&mut self, connection: u64, channel: u16) {
        let mut out = Outputs::default();
        if !self.open.iter().any(|(open, _)| *open == connection) {
            let consumer_cancel_notify = connection != 9;
            let info = ConnectionInfo { user: "guest".to_owned(), consumer_cancel_notify, ..ConnectionInfo::default() };
            self.core.connection_opened(ConnectionId(connection), info).expect("it may do everything");
        }
        if !self.open.contains(&(connection, channel)) {
            self.core.handle(ConnectionId(connection), ChannelId(channel), Command::ChannelOpen, &mut out);
            self.open.push((connection, channel));
        }
        assert!(out.records.is_empty() && out.effects.is_empty(), "{out:?}");
    }

    /// Opens a connection as `user`. The prefix `+` marks a user that is defined outside the core.
    pub(crate) fn enter(&mut self, connection: u64, user: &str, vhost: &str) -> &mut Self {
        let (user, account) = match user.strip_prefix('+') {
            Some(user) => (user, Account::Elsewhere),
            None if user == "guest" => (user, Account::OpenGuest),
            None => (user, Account::Recorded),
        };
        let info = ConnectionInfo { user: user.to_owned(), account, vhost: short(vhost), consumer_cancel_notify: true };
        match self.core.connection_opened(ConnectionId(connection), info) {
            Ok(()) => self.open.push((connection, 0)),
            Err(error) => {
                writeln!(
                    self.text,
                    "{connection} refused: {} {error} ({},{})",
                    error.code.number(),
                    error.class,
                    error.method
                )
                .unwrap();
            }
        }
        self
    }

    /// Runs a step that opens a channel, which the core may refuse.
    pub(crate) fn open_channel(&mut self, connection: u64, channel: u16) -> &mut Self {
        self.open.push((connection, channel));
        self.say(connection, channel, [Command::ChannelOpen])
    }

    /// Runs administrative commands in one step.
    pub(crate) fn administer(&mut self, commands: impl IntoIterator<Item = AdminCommand>) -> &mut Self {
        let mut out = Outputs::default();
        for command in commands {
            match self.core.administer(command, &mut out) {
                Ok(true) => {}
                Ok(false) => self.text += "as it was\n",
                Err(Refusal::Differs(why)) => writeln!(self.text, "differs: {why}").unwrap(),
                Err(Refusal::Refused(why)) => writeln!(self.text, "refused: {why}").unwrap(),
            }
        }
        self.end_step(out)
    }

    /// One step with these commands.
    pub(crate) fn say(
        &mut self,
        connection: u64,
        channel: u16,
        commands: impl IntoIterator<Item = Command>,
    ) -> &mut Self {
        self.open(connection, channel);
        let mut out = Outputs::default();
        for command in commands {
            if matches!(command, Command::ChannelClose) {
                self.open.retain(|open| *open != (connection, channel));
            }
            self.core.handle(ConnectionId(connection), ChannelId(channel), command, &mut out);
        }
        self.end_step(out)
    }

    /// Advances the time by `ms` milliseconds, and runs a step.
    pub(crate) fn wait(&mut self, ms: u64) -> &mut Self {
        self.advance_time(ms);
        self.end_step(Outputs::default())
    }

    /// Like [`Self::wait`], but the process is stalled during that time.
    pub(crate) fn stall(&mut self, ms: u64) -> &mut Self {
        self.advance_time(ms);
        self.core.note_stall(Duration::from_millis(ms));
        self.end_step(Outputs::default())
    }

    fn advance_time(&mut self, ms: u64) {
        self.time.wall_ms += ms;
        self.time.steady += Duration::from_millis(ms);
        self.core.set_time(self.time);
    }

    pub(crate) fn close_connection(&mut self, connection: u64) -> &mut Self {
        let mut out = Outputs::default();
        self.core.connection_closed(ConnectionId(connection), &mut out);
        self.open.retain(|(open, _)| *open != connection);
        self.end_step(out)
    }

    pub(crate) fn writable(&mut self, connection: u64, writable: bool) -> &mut Self {
        let mut out = Outputs::default();
        self.core.handle_writable(ConnectionId(connection), writable, &mut out);
        self.end_step(out)
    }

    /// Makes the whole log committed and confirmable.
    pub(crate) fn commit(&mut self) -> &mut Self {
        let last = self.core.last_index();
        self.commit_to(last.0, last.0)
    }

    pub(crate) fn commit_to(&mut self, committed: u64, confirmable: u64) -> &mut Self {
        writeln!(self.text, "committed {committed}, confirmable {confirmable}").unwrap();
        let mut out = Outputs::default();
        self.core.handle_committed(Index(committed), Index(confirmable), &mut out);
        self.end_step(out)
    }

    /// Every member of the in-sync set has the log in memory up to `received`.
    pub(crate) fn receive_to(&mut self, received: u64) -> &mut Self {
        writeln!(self.text, "received {received}").unwrap();
        let mut out = Outputs::default();
        self.core.handle_received(Index(received), &mut out);
        self.end_step(out)
    }

    pub(crate) fn end_step(&mut self, mut out: Outputs) -> &mut Self {
        let mut committed = Index(self.log.last().map_or(0, |(index, _)| index.0));
        for _ in 0..MAX_TURNS {
            let more = self.core.deliver(&mut out);
            self.core.assert_consistent();
            self.write_down(std::mem::take(&mut out));
            if self.auto_part_load && !self.part_loads.is_empty() {
                self.load_parts(&mut out);
                continue;
            }
            if self.auto_load && !self.loads.is_empty() {
                for load in std::mem::take(&mut self.loads) {
                    let read = self.store.read(&load).into_iter().filter(|(index, _)| !self.unreadable.contains(index));
                    self.core.handle_loaded(load.queue, read.collect(), &mut out);
                }
                continue;
            }
            let last = self.core.last_index();
            if self.auto_commit && committed < last {
                committed = last;
                self.core.handle_committed(last, last, &mut out);
            } else if !more {
                return self;
            }
        }
        panic!("the core still has work after {MAX_TURNS} turns");
    }

    /// Answers later loads with the messages in the log of `other`.
    pub(crate) fn read_from(&mut self, other: &Self) {
        self.store = other.store.clone();
    }

    pub(crate) fn store(&self) -> Store {
        self.store.clone()
    }

    /// Records the outputs of a direct call to the core.
    pub(crate) fn take_outputs(&mut self, out: Outputs) {
        self.write_down(out);
    }

    fn write_down(&mut self, out: Outputs) {
        for (index, record) in out.records {
            writeln!(self.text, "log {index} {}", describe_record(&record)).unwrap();
            self.store.note(index, &record);
            self.log.push((index, record));
        }
        for Effect { connection, channel, kind } in out.effects {
            let (connection, channel) = (connection.0, channel.0);
            match &kind {
                EffectKind::CloseChannel { .. } => self.open.retain(|open| *open != (connection, channel)),
                EffectKind::CloseConnection { .. } => {
                    self.open.retain(|(open, open_channel)| *open != connection || *open_channel == 0);
                    self.open.push((connection, 0));
                }
                _ => {}
            }
            writeln!(self.text, "{connection}/{channel} > {}", describe_effect(&kind)).unwrap();
        }
        self.part_loads.extend(out.part_loads);
        for load in out.loads {
            if !self.auto_load {
                writeln!(self.text, "load {} for #{}", list(&load.indexes), load.queue).unwrap();
            }
            let twice = self.loads.iter().any(|other| other.queue == load.queue);
            assert!(!twice, "a second load for queue {} while one is on its way", load.queue);
            self.loaded.push(load.clone());
            self.loads.push_back(load);
        }
    }

    /// Compares the transcript with `expected`, and clears it.
    pub(crate) fn expect(&mut self, expected: Expect) -> &mut Self {
        expected.assert_eq(&std::mem::take(&mut self.text));
        self
    }

    /// Clears the transcript, usually after setup.
    pub(crate) fn skip(&mut self) -> &mut Self {
        self.text.clear();
        self
    }

    /// Takes the transcript, for tests that check only part of it.
    pub(crate) fn take_text(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    /// A backup that has applied the whole log, in the form in which backups receive it.
    pub(crate) fn replica(&self) -> Core {
        self.replica_at(Index(u64::MAX))
    }

    /// Like [`Self::replica`], with the log up to `last`.
    pub(crate) fn replica_at(&self, last: Index) -> Core {
        let mut core = Core::new(2);
        let records = self.log.iter().take_while(|(index, _)| *index <= last);
        records.for_each(|(index, record)| core.apply(*index, &as_followed(record)).unwrap());
        core
    }

    /// This replica after a restart from its own log.
    pub(crate) fn own(&self) -> Core {
        let mut core = Core::new(3);
        self.log.iter().for_each(|(index, record)| core.apply(*index, record).unwrap());
        core
    }
}

pub(crate) fn as_followed(record: &Record) -> Record {
    record.for_followers().unwrap_or_else(|| record.clone())
}

/// Copies a message as reading it from the log would: the copy does not share the original's list of parts.
pub(crate) fn as_read(message: &Message) -> Message {
    let parts = message.parts.as_ref().map(|parts| parts.to_vec().into());
    Message { parts, ..message.clone() }
}

/// A checkpoint of the core's whole state at `sync_point`. It refers to messages by index.
pub(crate) fn checkpoint(core: &Core, sync_point: Index) -> Vec<BasePiece> {
    let start = BasePiece::Start { sync_point: Position::new(Epoch(1), sync_point), epochs: vec![], in_sync: vec![] };
    let mut pieces = vec![start];
    pieces.extend(core.snapshot_topology());
    pieces.extend(core.unreplicated_keys());
    pieces.extend(core.unreplicated_rejections());
    pieces.extend(core.writer());
    pieces.push(BasePiece::TopologyEnd);
    for (queue, ..) in core.queues() {
        let chunk = core.held_chunk(queue, sync_point.next(), sync_point, usize::MAX);
        assert!(chunk.done);
        let parts =
            chunk.parts.iter().map(|(message, parts)| BasePiece::Parts { message: *message, parts: parts.to_vec() });
        pieces.extend(parts);
        pieces.push(BasePiece::Keys { of: KeyedBy::Queue(queue), keys: chunk.keys });
        let sizes = core.property_sizes(queue, &chunk.messages);
        let unreplicated = core.unreplicated_messages(queue, &chunk.messages);
        pieces.push(BasePiece::Held { queue, messages: chunk.messages });
        pieces.extend(sizes.into_iter().chain(unreplicated));
        pieces.push(BasePiece::QueueDone { queue });
    }
    pieces.push(BasePiece::End { floor: sync_point });
    pieces
}

/// A replica that is loaded from a checkpoint of `core`.
pub(crate) fn from_checkpoint(core: &Core) -> Core {
    let mut loaded = Core::new(4);
    checkpoint(core, core.last_index()).into_iter().for_each(|piece| loaded.apply_base(piece).unwrap());
    loaded
}

/// Empties the queue and returns the bodies.
pub(crate) fn drain(story: &mut Story, queue: &str) -> Vec<String> {
    let mut bodies = Vec::new();
    loop {
        let text = story.skip().say(8, 1, [get(queue, "no-ack")]).take_text();
        let Some(line) = text.lines().find(|line| line.contains("get-ok")) else { return bodies };
        bodies.push(line.split('\'').nth(1).unwrap().to_owned());
    }
}

/// The number of messages in each queue.
pub(crate) fn lengths(core: &Core) -> Vec<u64> {
    core.queues().into_iter().map(|(_, messages, _)| messages).collect()
}

pub(crate) fn short(text: &str) -> ShortStr {
    ShortStr::try_from(text).unwrap()
}
