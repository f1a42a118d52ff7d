//! Checkpoints and compaction under load, with a power loss at every disk change and again during recovery. Recovery
//! must yield the state that the records define, and every live message.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{CheckpointError, Checkpointer, Draft, Finished, Journal, Storage};
use understudy_record::version::ClusterVersion;
use understudy_record::{
    BasePiece, Frame, HeldMessage, Index, Position, QueueId, QueueSpec, Record, Replicate, ShortStr, StoreId,
};

use crate::model::{Broker, History, check, check_inspection, check_messages, recover};
use crate::story::*;

/// Messages per checkpoint piece. A small number lets many changes happen between pieces.
const SLICE: usize = 3;

fn queue_ids() -> impl Iterator<Item = QueueId> {
    (1..=2).map(|number| QueueId(Index(number)))
}

fn frame(index: Index, record: &Record) -> Frame {
    Frame::record(Position::new(position(1, 1).epoch, index), index.previous(), record, &mut BytesMut::new())
}

fn spec(id: QueueId) -> QueueSpec {
    let name = ShortStr::try_from(format!("queue-{id}").as_str()).expect("short");
    QueueSpec {
        name,
        durable: true,
        exclusive: false,
        auto_delete: false,
        replicate: Replicate::All,
        deduplicates: false,
        arguments: Bytes::new(),
    }
}

fn publish(index: Index, targets: Vec<QueueId>, size: u64) -> Record {
    match sized(1, index.0, size as usize).decode_record() {
        Ok(Record::Publish { message, .. }) => Record::Publish { targets, message },
        other => panic!("{other:?}"),
    }
}

/// A checkpoint in progress. `left` has the queues still to read, each with the index below which to continue.
struct InProgress {
    draft: Draft,
    sync_point: Position,
    left: Vec<(QueueId, Index)>,
}

/// Counts what the runs exercised, so that the test can assert its coverage.
#[derive(Default)]
struct Counts {
    installed: u32,
    moved: u32,
    bases: u32,
    /// Checkpoints that followed a full resync at cluster version 5.
    tables: u32,
    /// Publishes that claimed parts.
    large: u32,
}

struct Run<'a> {
    journal: Journal,
    maker: &'a Checkpointer,
    history: &'a mut History,
    counts: &'a mut Counts,
    broker: Broker,
    in_progress: Option<InProgress>,
    finished: Option<Finished>,
}

type Failed = Box<dyn std::error::Error>;

impl Run<'_> {
    fn last(&self) -> Index {
        Index(self.history.records.len() as u64)
    }

    fn write(&mut self, records: Vec<Record>) -> Result<(), Failed> {
        let mut frames = Vec::new();
        for record in records {
            let index = self.last().next();
            self.broker.apply(index, &record);
            frames.push(frame(index, &record));
            self.history.records.push(record);
        }
        Ok(self.journal.append(&frames)?)
    }

    fn sync(&mut self) -> Result<(), Failed> {
        self.history.durable = self.journal.sync()?.index.0 as usize;
        Ok(())
    }

    fn step(&mut self, rng: &mut StdRng) -> Result<(), Failed> {
        match rng.random_range(0..20_u64) {
            0..=11 => self.traffic(rng),
            12 if rng.random_ratio(1, 6) => {
                let (queue, up_to) =
                    (QueueId(Index(rng.random_range(1..=2))), Index(rng.random_range(0..=self.last().0)));
                self.write(vec![Record::Purge { queue, up_to, except: Vec::new() }])
            }
            12..=14 => self.sync(),
            15 if rng.random_ratio(1, 2) && self.in_progress.is_none() && self.finished.is_none() => self.catch_up(rng),
            _ => self.checkpoint(),
        }
    }

    /// Writes a random publish, part, discard or dequeue.
    fn traffic(&mut self, rng: &mut StdRng) -> Result<(), Failed> {
        match rng.random_range(0..14_u64) {
            0..=6 => {
                let targets = if rng.random_ratio(1, 4) {
                    queue_ids().collect()
                } else {
                    vec![QueueId(Index(rng.random_range(1..=2)))]
                };
                let (index, size) = (self.last().next(), rng.random_range(0..700_u64));
                let mut record = publish(index, targets, size);
                // Most publishes claim the preceding parts.
                if let Record::Publish { message, .. } = &mut record
                    && rng.random_range(0..3_u64) > 0
                {
                    message.parts = Some(self.broker.unclaimed()).filter(|parts| !parts.is_empty()).map(Into::into);
                    self.counts.large += u32::from(message.parts.is_some());
                }
                self.write(vec![record])
            }
            7 if rng.random_ratio(1, 4) => {
                let parts = self.broker.unclaimed.keys().copied().collect();
                self.write(vec![Record::Discard { parts }])
            }
            7..=8 => {
                let (index, size) = (self.last().next(), rng.random_range(0..700_u64));
                let body = match publish(index, Vec::new(), size) {
                    Record::Publish { message, .. } => message.body,
                    other => panic!("{other:?}"),
                };
                self.write(vec![Record::Part { body }])
            }
            _ => {
                let id = QueueId(Index(rng.random_range(1..=2)));
                let queue = &self.broker.queues[&id];
                // Dequeue the newest messages, so that old ones remain for compaction to copy.
                let messages: Vec<Index> = queue.iter().rev().take(3).skip(rng.random_range(0..2)).copied().collect();
                if messages.is_empty() { Ok(()) } else { self.write(vec![Record::Dequeue { queue: id, messages }]) }
            }
        }
    }

    /// Performs the next step of a checkpoint: begin, add a slice, finish or install.
    fn checkpoint(&mut self) -> Result<(), Failed> {
        if let Some(finished) = self.finished.take() {
            if finished.floor().0 as usize > self.history.durable {
                self.finished = Some(finished);
                return self.sync();
            }
            let obsolete = self.journal.install(&finished)?.expect("nothing has replaced the log");
            self.counts.installed += 1;
            self.counts.moved += u32::from(finished.moved_bytes > 0);
            return Ok(self.maker.remove(obsolete, &mut || ())?);
        }
        let Some(mut in_progress) = self.in_progress.take() else {
            let mut draft = self.maker.begin()?;
            let sync_point = Position::new(position(1, 1).epoch, self.last());
            draft.add(self.last(), &topology(sync_point, &self.broker), &mut |_| true)?;
            let left = self.broker.queues.keys().map(|id| (*id, sync_point.index.next())).collect();
            self.in_progress = Some(InProgress { draft, sync_point, left });
            return Ok(());
        };
        let Some((queue, before)) = in_progress.left.pop() else {
            let finished = in_progress.draft.finish(self.last(), Index(u64::MAX), &mut |_| true)?;
            assert_eq!(finished.sync_point(), in_progress.sync_point);
            self.finished = Some(finished);
            return Ok(());
        };
        let there = self.broker.queues[&queue].range(..before).rev().take(SLICE).copied();
        let parts_of = |index| self.broker.parts.get(&index).into_iter().flatten();
        let held = |index| {
            let bytes = self.history.body_of(index).len() as u32 + parts_of(index).map(|part| part.bytes).sum::<u32>();
            HeldMessage { index, bytes, ..HeldMessage::default() }
        };
        let messages: Vec<HeldMessage> = there.map(held).collect();
        let large = messages.iter().filter_map(|message| {
            let parts = self.broker.parts.get(&message.index)?.clone();
            Some(BasePiece::Parts { message: message.index, parts })
        });
        let mut pieces: Vec<BasePiece> = large.collect();
        pieces.push(match messages.last() {
            None => BasePiece::QueueDone { queue },
            Some(oldest) => {
                in_progress.left.push((queue, oldest.index));
                BasePiece::Held { queue, messages }
            }
        });
        in_progress.draft.add(self.last(), &pieces, &mut |_| true)?;
        self.in_progress = Some(in_progress);
        Ok(())
    }

    /// Performs a full resync: writes a snapshot with its messages, newest first, and new records between them.
    fn catch_up(&mut self, rng: &mut StdRng) -> Result<(), Failed> {
        self.sync()?;
        self.journal.begin_base()?;
        let sync_point = self.journal_position();
        let first = topology(sync_point, &self.broker);
        self.write_base(sync_point, &first)?;
        let unclaimed: Vec<Index> = self.broker.unclaimed.keys().copied().collect();
        let unclaimed: Vec<BasePiece> = unclaimed.into_iter().map(|part| self.part_piece(part)).collect();
        self.write_base(sync_point, &unclaimed)?;
        for id in queue_ids() {
            let mut before = sync_point.index.next();
            loop {
                // Sometimes more than a segment of records precedes the first message.
                for _ in 0..rng.random_range(0..8_u64) {
                    self.traffic(rng)?;
                }
                let there = self.broker.queues[&id].range(..before).rev().take(SLICE).copied();
                let mut pieces = Vec::new();
                for index in there {
                    let Record::Publish { message, .. } = &self.history.records[index.0 as usize - 1] else {
                        panic!("{index} is no message")
                    };
                    let parts = message.parts.iter().flat_map(|parts| parts.iter());
                    pieces.extend(parts.map(|part| self.part_piece(part.index)));
                    pieces.push(BasePiece::Message {
                        queue: id,
                        index,
                        delivery_count: 0,
                        expires_ms: 0,
                        message: message.clone(),
                    });
                    before = index;
                }
                let done = pieces.is_empty();
                if done {
                    pieces.push(BasePiece::QueueDone { queue: id });
                }
                self.write_base(sync_point, &pieces)?;
                if done {
                    break;
                }
            }
        }
        self.write_base(sync_point, &[BasePiece::End { floor: self.last() }])?;
        self.journal.complete_base()?;
        self.history.durable = self.last().0 as usize;
        self.counts.bases += 1;
        Ok(())
    }

    fn part_piece(&self, index: Index) -> BasePiece {
        BasePiece::Part { index, body: self.history.body_of(index).into() }
    }

    fn write_base(&mut self, sync_point: Position, pieces: &[BasePiece]) -> Result<(), Failed> {
        let frames = pieces.iter().map(|piece| Frame::base(sync_point, self.last(), piece, &mut BytesMut::new()));
        Ok(self.journal.append(&frames.collect::<Vec<_>>())?)
    }

    fn journal_position(&self) -> Position {
        Position::new(position(1, 1).epoch, self.last())
    }
}

fn topology(sync_point: Position, broker: &Broker) -> Vec<BasePiece> {
    let start = BasePiece::Start { sync_point, epochs: vec![position(1, 1)], in_sync: Vec::new() };
    let queues = broker.queues.keys().map(|id| BasePiece::Queue { id: *id, spec: spec(*id) });
    let unclaimed = Some(broker.unclaimed()).filter(|parts| !parts.is_empty());
    let unclaimed = unclaimed.map(|parts| BasePiece::Parts { message: Index(0), parts });
    std::iter::once(start).chain(queues).chain(unclaimed).chain([BasePiece::TopologyEnd]).collect()
}

/// Runs `steps` steps or until power fails. Returns `true` if power did not fail. Odd seeds write location tables.
fn run(storage: &SimStorage, seed: u64, steps: u64, history: &mut History, counts: &mut Counts) -> bool {
    let opened = Journal::open(Arc::new(storage.clone()), SMALL, STORE, &mut |_| Ok(()));
    let Ok((journal, _)) = opened else {
        assert!(storage.is_dead(), "opening failed with the power on");
        return false;
    };
    let maker = journal.checkpointer();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut run =
        Run { journal, maker: &maker, history, counts, broker: Broker::default(), in_progress: None, finished: None };
    let declares = queue_ids().map(|id| Record::QueueDeclare(spec(id))).collect();
    let raised = run.journal.persist_version(ClusterVersion(4 + (seed % 2) as u32));
    let mut outcome = raised.map_err(Failed::from).and_then(|()| run.write(declares));
    let earlier_bases = run.counts.bases;
    for _ in 0..steps {
        if outcome.is_err() || storage.is_dead() {
            break;
        }
        let installed = run.counts.installed;
        outcome = run.step(&mut rng);
        if seed % 2 == 1 && run.counts.bases > earlier_bases {
            run.counts.tables += run.counts.installed - installed;
        }
        if outcome.is_ok() && !storage.is_dead() && rng.random_ratio(1, 30) {
            check_messages(&mut run.journal.reader(), &run.broker, run.history, "while it runs");
        }
    }
    match outcome {
        Err(error) => assert!(storage.is_dead(), "with the power on: {error}"),
        Ok(()) => return !storage.is_dead(),
    }
    false
}

#[test]
fn every_message_survives_a_power_loss_at_any_point() {
    const STORIES: u64 = 4;
    const STEPS: u64 = 220;
    let (mut points, mut crashes) = (0, 0_u32);
    let mut counts = Counts::default();
    for story in 0..STORIES {
        for point in 0.. {
            let storage = SimStorage::new();
            storage.set_faults(Faults { power_loss_at: Some(point), ..Faults::default() });
            let mut history = History::default();
            let whole = run(&storage, story, STEPS, &mut history, &mut counts);
            for seed in 0..2 {
                let storage = storage.fork_unsynced();
                storage.crash(seed);
                crashes += 1;
                let at = format!("story {story}, power loss at change {point}, seed {seed}");
                // Fail again during recovery, at a change that varies between runs.
                let copy = storage.fork();
                copy.set_faults(Faults { power_loss_at: Some((point + seed) % 7), ..Faults::default() });
                let opened = Journal::open(Arc::new(copy.clone()), SMALL, STORE, &mut |_| Ok(()));
                drop(opened);
                copy.crash(seed);
                crashes += 1;
                check(&recover(&copy), &history, &format!("{at}, and again during recovery"));
                check(&recover(&storage), &history, &at);
                if seed == 0 {
                    check_inspection(&storage, &at);
                }
            }
            points += 1;
            if whole {
                break;
            }
        }
    }
    let Counts { installed, moved, bases, tables, large } = counts;
    assert!(tables > 50, "{tables} checkpoints with a location table");
    println!(
        "{points} points of failure, {crashes} crashes; {installed} checkpoints, {moved} of which moved messages, {bases} bases, {large} large messages"
    );
    assert!(
        points > 600 && moved > 100 && bases > 10 && large > 100,
        "{points} points, {installed} checkpoints, {moved} moved, {bases} bases, {large} large messages"
    );
}

/// After a full resync, the first segment may hold the topology and new records but no snapshot message. Its range must
/// not extend back over the snapshot's messages.
#[test]
fn a_segment_of_records_before_the_first_snapshot_message_keeps_its_range() {
    let storage = SimStorage::new();
    let (mut history, mut counts) = (History::default(), Counts::default());
    let (journal, _) = Journal::open(Arc::new(storage.clone()), SMALL, STORE, &mut |_| Ok(())).expect("opens");
    let maker = journal.checkpointer();
    let (broker, in_progress, finished) = (Broker::default(), None, None);
    let (history_ref, counts_ref) = (&mut history, &mut counts);
    let mut run =
        Run { journal, maker: &maker, history: history_ref, counts: counts_ref, broker, in_progress, finished };
    let story = |run: &mut Run<'_>| -> Result<(), Failed> {
        let queue = QueueId(Index(1));
        run.write(queue_ids().map(|id| Record::QueueDeclare(spec(id))).collect())?;
        let publish_some = |run: &mut Run<'_>, count: u64| {
            let first = run.last().0 + 1;
            run.write((first..first + count).map(|index| publish(Index(index), vec![queue], 400)).collect())
        };
        publish_some(run, 10)?;
        run.sync()?;
        run.journal.begin_base()?;
        let sync_point = run.journal_position();
        let first = topology(sync_point, &run.broker);
        run.write_base(sync_point, &first)?;
        publish_some(run, 12)?;
        for index in (3..=12).rev().map(Index) {
            let Record::Publish { message, .. } = run.history.records[index.0 as usize - 1].clone() else {
                panic!("{index} is no message")
            };
            run.write_base(
                sync_point,
                &[BasePiece::Message { queue, index, delivery_count: 0, expires_ms: 0, message }],
            )?;
        }
        let done = queue_ids().map(|queue| BasePiece::QueueDone { queue });
        let end: Vec<_> = done.chain([BasePiece::End { floor: run.last() }]).collect();
        run.write_base(sync_point, &end)?;
        run.journal.complete_base()?;
        publish_some(run, 20)?;
        while run.counts.installed < 2 {
            run.sync()?;
            run.checkpoint()?;
        }
        Ok(())
    };
    story(&mut run).expect("a disk without faults");
    drop(run);
    check(&recover(&storage), &history, "after two checkpoints");
}

/// Corruption in the checkpoint or a segment is detected when it is read, and the error names the file.
#[test]
fn damage_is_reported_with_its_location() {
    let ended_on_a_checkpoint = |seed| {
        let (storage, mut history) = (SimStorage::new(), History::default());
        assert!(run(&storage, seed, 300, &mut history, &mut Counts::default()));
        let names = storage.list().expect("listing");
        let both = names.iter().any(|name| name == "checkpoint") && names.iter().any(|name| name.starts_with("kept-"));
        both.then_some((storage, history))
    };
    let (storage, history) = (0..20).find_map(ended_on_a_checkpoint).expect("most stories do");
    let recovered = recover(&storage);
    let live = recovered.broker.live();
    drop(recovered);
    let mut noticed = 0;
    let names = storage.list().expect("listing");
    for name in names.iter().filter(|name| *name == "checkpoint" || name.ends_with(".seg")) {
        let whole = storage.read(name).expect("it is there");
        for at in (0..whole.len()).step_by(3) {
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << (at % 8);
            let copy = storage.fork();
            copy.overwrite(name, &flipped);
            let opened = Journal::open(Arc::new(copy), SMALL, StoreId(1), &mut |_| Ok(()));
            let said = match opened {
                Err(error) => error.to_string(),
                // A torn tail is truncated. Other damage must fail a read, or affect no live message.
                Ok((journal, recovery)) => match (recovery.cut, journal.reader().messages(&live)) {
                    (Some(cut), _) => cut.segment,
                    (None, Err(error)) => error.to_string(),
                    (None, Ok(frames)) => {
                        let same = live.iter().zip(&frames).all(|(index, frame)| {
                            frame.message_index() == Some(*index)
                                && frame.body().to_contiguous() == history.body_of(*index)
                        });
                        assert!(same, "{name}, byte {at}: a wrong message, and nobody noticed");
                        continue;
                    }
                },
            };
            assert!(said.contains(name.as_str()), "{name}, byte {at}: {said}");
            noticed += 1;
        }
    }
    assert!(noticed > 1000, "{noticed}");
}

#[test]
fn a_full_disk_stops_a_checkpoint_and_not_the_log() {
    let storage = SimStorage::new();
    let (mut journal, _) = Journal::open(Arc::new(storage.clone()), SMALL, STORE, &mut |_| Ok(())).expect("opens");
    let maker = journal.checkpointer();
    journal.append(&records(1, 1..=20)).expect("room enough");
    journal.sync().expect("a disk that works");
    let mut draft = maker.begin().expect("room enough");
    storage.set_faults(Faults { space: Some(10), ..Faults::default() });
    let start = BasePiece::Start { sync_point: position(1, 20), epochs: vec![position(1, 1)], in_sync: Vec::new() };
    let refused = draft.add(Index(20), &[start], &mut |_| true);
    assert!(
        matches!(&refused, Err(CheckpointError::Failed(failure)) if failure.to_string().contains("free up space")),
        "{refused:?}"
    );
    storage.set_faults(Faults::default());
    journal.append(&records(1, 21..=22)).expect("the log goes on");
    journal.sync().expect("the log goes on");
    drop(draft);
    maker.begin().expect("an old draft is no obstacle");
}
