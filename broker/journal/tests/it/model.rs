//! A model broker that keeps queues of indexes, and checks that compare a recovered journal with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use understudy_journal::inspect::{Depth, inspect};
use understudy_journal::sim::SimStorage;
use understudy_journal::{Journal, LogReader};
use understudy_record::{BasePiece, FrameKind, Index, Message, PartRef, QueueId, Record};

use crate::story::*;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Broker {
    pub(crate) queues: BTreeMap<QueueId, BTreeSet<Index>>,
    /// Parts that no message has claimed.
    pub(crate) unclaimed: BTreeMap<Index, u32>,
    /// The parts of each large message that is still queued.
    pub(crate) parts: BTreeMap<Index, Vec<PartRef>>,
}

impl Broker {
    pub(crate) fn apply(&mut self, index: Index, record: &Record) {
        match record {
            Record::QueueDeclare(_) => _ = self.queues.insert(QueueId(index), BTreeSet::new()),
            Record::Publish { targets, message } => {
                for target in targets {
                    self.queues.get_mut(target).expect("declared").insert(index);
                }
                self.note_parts(index, message);
            }
            Record::Part { body } => _ = self.unclaimed.insert(index, body.len() as u32),
            Record::Discard { parts } => self.unclaimed.retain(|part, _| !parts.contains(part)),
            Record::Dequeue { queue, messages } => {
                let queue = self.queues.get_mut(queue).expect("declared");
                messages.iter().for_each(|message| _ = queue.remove(message));
            }
            Record::Purge { queue, up_to, .. } => {
                self.queues.get_mut(queue).expect("declared").retain(|index| index > up_to);
            }
            other => panic!("not in these stories: {other:?}"),
        }
        self.forget_parts();
    }

    fn note_parts(&mut self, index: Index, message: &Message) {
        if let Some(parts) = &message.parts {
            parts.iter().for_each(|part| _ = self.unclaimed.remove(&part.index));
            self.parts.insert(index, parts.to_vec());
        }
    }

    fn forget_parts(&mut self) {
        self.parts.retain(|message, _| self.queues.values().any(|queue| queue.contains(message)));
    }

    fn apply_base(&mut self, piece: &BasePiece) {
        match piece {
            BasePiece::Start { .. } => *self = Self::default(),
            BasePiece::Queue { id, .. } => _ = self.queues.insert(*id, BTreeSet::new()),
            BasePiece::Held { queue, messages } => {
                let queue = self.queues.get_mut(queue).expect("declared");
                queue.extend(messages.iter().map(|message| message.index));
            }
            BasePiece::Message { queue, index, message, .. } => {
                self.queues.get_mut(queue).expect("declared").insert(*index);
                self.note_parts(*index, message);
            }
            BasePiece::Parts { message: Index(0), parts } => {
                self.unclaimed.extend(parts.iter().map(|part| (part.index, part.bytes)));
            }
            BasePiece::Parts { message, parts } => _ = self.parts.insert(*message, parts.clone()),
            BasePiece::End { .. } => self.forget_parts(),
            _ => {}
        }
    }

    /// The indexes of all live messages and parts.
    pub(crate) fn live(&self) -> Vec<Index> {
        let messages = self.queues.values().flatten().copied();
        let claimed = self.parts.values().flatten().map(|part| part.index);
        let live = messages.chain(claimed).chain(self.unclaimed.keys().copied());
        live.collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(crate) fn unclaimed(&self) -> Vec<PartRef> {
        self.unclaimed.iter().map(|(index, bytes)| PartRef { index: *index, bytes: *bytes }).collect()
    }
}

/// Every record written, starting at index 1, and how many of them were reported durable.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) records: Vec<Record>,
    pub(crate) durable: usize,
}

impl History {
    fn state_at(&self, last: Index) -> Broker {
        let mut broker = Broker::default();
        let upto = self.records.iter().take(last.0 as usize);
        (1..).zip(upto).for_each(|(index, record)| broker.apply(Index(index), record));
        broker
    }

    pub(crate) fn body_of(&self, index: Index) -> Bytes {
        match &self.records[index.0 as usize - 1] {
            Record::Publish { message, .. } => message.body.to_contiguous(),
            Record::Part { body } => body.to_contiguous(),
            other => panic!("{index} is {other:?}"),
        }
    }
}

pub(crate) struct Recovered {
    journal: Journal,
    pub(crate) broker: Broker,
}

pub(crate) fn recover(storage: &SimStorage) -> Recovered {
    let mut broker = Broker::default();
    let opened = Journal::open(Arc::new(storage.clone()), SMALL, STORE, &mut |frame| {
        match frame.kind {
            FrameKind::Record => broker.apply(frame.position.index, &frame.decode_record()?),
            FrameKind::Base => broker.apply_base(&frame.decode_base()?),
        }
        Ok(())
    });
    match opened {
        Ok((journal, _)) => Recovered { journal, broker },
        Err(error) => panic!("{error}; files: {:?}", segments(storage)),
    }
}

/// Inspection must find every message of the checkpoint, and no leftover.
#[track_caller]
pub(crate) fn check_inspection(storage: &SimStorage, at: &str) {
    let found = inspect(storage, Depth::Everything, Duration::ZERO).unwrap_or_else(|error| panic!("{at}: {error}"));
    assert!(found.damage.is_empty() && found.leftovers.is_empty(), "{at}: {:?} {:?}", found.damage, found.leftovers);
}

#[track_caller]
pub(crate) fn check_messages(reader: &mut LogReader, broker: &Broker, history: &History, at: &str) {
    let live = broker.live();
    let frames = reader.messages(&live).unwrap_or_else(|error| panic!("{at}: {error}"));
    assert_eq!(frames.len(), live.len(), "{at}");
    for (index, frame) in live.iter().zip(frames) {
        assert_eq!(frame.body().to_contiguous(), history.body_of(*index), "{at}: message {index}");
    }
}

#[track_caller]
pub(crate) fn check(recovered: &Recovered, history: &History, at: &str) {
    let last = recovered.journal.last().index;
    assert!(
        (history.durable as u64..=history.records.len() as u64).contains(&last.0),
        "{at}: the log ends at {last}, durable were {}",
        history.durable
    );
    assert_eq!(recovered.broker, history.state_at(last), "{at}: the state at {last}");
    check_messages(&mut recovered.journal.reader(), &recovered.broker, history, at);
    let mut replayed = Broker::default();
    let replay = recovered.journal.reader().replay(&mut |frame| {
        match frame.kind {
            FrameKind::Record => replayed.apply(frame.position.index, &frame.decode_record()?),
            FrameKind::Base => replayed.apply_base(&frame.decode_base()?),
        }
        Ok(())
    });
    replay.unwrap_or_else(|error| panic!("{at}: {error}"));
    assert_eq!(replayed, recovered.broker, "{at}: the log read again");
}
