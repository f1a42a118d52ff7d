//! Turns a step of a virtual host's move into requests of limited size, reading messages and parts from the log. It blocks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use understudy_core::{
    OutgoingTransfer, TRANSFER_BATCH_BYTES, TRANSFER_BATCH_MESSAGES, TransferItem, TransferRecord, TransferRequest,
    TransferStep,
};
use understudy_journal::LogReader;
use understudy_record::stream::{StreamChange, StreamRecord};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, Message, Record, SessionChange, ShortStr};
use understudy_replication::LogReadError;

use super::log_reads::{read_messages, read_part};

/// Dequeues and requeues in one request. Each is far less work than a message.
const SETTLEMENTS_PER_MESSAGE: usize = 16;

/// The size of a session's outcome with the longest text.
const OUTCOME_BYTES: usize = 281;

/// The requests of one step. Each must be accepted before the next is sent.
pub struct TransferReader {
    vhost: ShortStr,
    from: ShortStr,
    generation: u64,
    /// `None` once the last request was returned.
    step: Option<TransferStep<TransferItem>>,
    /// The rest of a step of records. A part has an empty body until its turn.
    records: VecDeque<TransferRecord>,
    /// Keeps the parts in the log.
    items: Vec<TransferItem>,
}

impl TransferReader {
    /// `from` is this set's name.
    pub fn new(outgoing: OutgoingTransfer, from: ShortStr) -> Self {
        let OutgoingTransfer { vhost, ticket, step, .. } = outgoing;
        Self {
            vhost,
            from,
            generation: ticket.generation,
            step: Some(step),
            records: VecDeque::new(),
            items: Vec::new(),
        }
    }

    /// # Errors
    /// If the log cannot be read.
    pub fn next_request(&mut self, reader: &mut LogReader) -> Result<Option<TransferRequest>, LogReadError> {
        let step = match self.step.take() {
            Some(TransferStep::Begin) => TransferStep::Begin,
            Some(TransferStep::Finish(counts)) => TransferStep::Finish(counts),
            Some(TransferStep::Activate) => TransferStep::Activate,
            Some(TransferStep::Records(items)) => {
                (self.records, self.items) = (read_items(&items, reader)?, items);
                TransferStep::Records(self.take_records(reader)?)
            }
            None if self.records.is_empty() => return Ok(None),
            None => TransferStep::Records(self.take_records(reader)?),
        };
        Ok(Some(TransferRequest {
            vhost: self.vhost.clone(),
            from: self.from.clone(),
            generation: self.generation,
            step,
        }))
    }

    fn take_records(&mut self, reader: &mut LogReader) -> Result<Vec<TransferRecord>, LogReadError> {
        let (mut taken, mut work, mut bytes) = (Vec::new(), 0, 0);
        while work < 2 * TRANSFER_BATCH_MESSAGES
            && bytes < 2 * TRANSFER_BATCH_BYTES
            && let Some(mut next) = self.records.pop_front()
        {
            if let Record::Part { body } = &mut next.record {
                let gone = || LogReadError::Damaged(format!("part {} of a message is not in the log", next.index));
                *body = read_part(reader, next.index)?.ok_or_else(gone)?;
            }
            let (entries, size) = weigh(&next.record);
            (work, bytes) = (work + 1 + entries / SETTLEMENTS_PER_MESSAGE, bytes + size as u64);
            taken.push(next);
        }
        Ok(taken)
    }
}

/// The entries of a record's list, and the bytes of what it has besides.
fn weigh(record: &Record) -> (usize, usize) {
    match record {
        Record::Publish { targets, message } => {
            (SETTLEMENTS_PER_MESSAGE * targets.len().saturating_sub(1), message.body.len() + message.properties.len())
        }
        Record::Part { body } => (0, body.len()),
        Record::Dequeue { messages, .. } | Record::Requeue { messages, .. } => (messages.len(), 0),
        Record::Retain { messages, .. } => (messages.len(), 0),
        Record::Marks { marks } => (marks.len(), 0),
        Record::Stream(StreamRecord { change: StreamChange::Blocks(blocks), .. }) => (0, size_of_val(&blocks[..])),
        Record::Stream(StreamRecord { change: StreamChange::Offsets(offsets), .. }) => {
            (offsets.len(), offsets.iter().map(|(name, _)| name.as_bytes().len()).sum())
        }
        Record::Seen { keys, .. } => (keys.len(), keys.iter().map(|key| key.exchange.as_bytes().len()).sum()),
        Record::Annotations { headers, .. } => (0, headers.len()),
        Record::Defer { messages, .. } => (2 * messages.len(), 0),
        Record::QueueDeclare(spec) => (0, spec.arguments.len()),
        Record::ExchangeDeclare(spec) => (0, spec.arguments.len()),
        Record::Bind(binding) | Record::Unbind(binding) => (0, binding.arguments.len()),
        Record::Session(SessionChange::Stamp(stamp)) => (0, stamp.outcomes.len() * OUTCOME_BYTES),
        _ => (0, 0),
    }
}

/// One record serves all queues in which a message has the same deadline and no cached key.
fn read_items(items: &[TransferItem], reader: &mut LogReader) -> Result<VecDeque<TransferRecord>, LogReadError> {
    let stored = items.iter().filter_map(|item| match item {
        TransferItem::Message { index, message: None, .. } => Some(*index),
        _ => None,
    });
    let mut stored: Vec<Index> = stored.collect();
    stored.sort_unstable();
    stored.dedup();
    let read: BTreeMap<Index, Option<Message>> = read_messages(reader, &stored)?.into_iter().collect();
    let mut records: VecDeque<TransferRecord> = VecDeque::with_capacity(items.len());
    // The last record is a message that came without the notice of a key.
    let (mut is_open, mut follows_notice): (bool, bool) = (false, false);
    for item in items {
        let (queue, index, expires_ms, message, parts) = match item {
            TransferItem::Record(record) => {
                records.push_back(TransferRecord::clone(record));
                (is_open, follows_notice) = (false, matches!(record.record, Record::Marks { .. }));
                continue;
            }
            TransferItem::Message { queue, index, expires_ms, message, parts } => {
                (*queue, *index, *expires_ms, message, parts)
            }
        };
        let may_share: bool = !std::mem::take(&mut follows_notice);
        if let Some(last) = records.back_mut().filter(|last| is_open && last.index == index)
            && (last.expires_ms == expires_ms || is_broken(Variant::ShareAcrossDeadlines))
            && let Record::Publish { targets, .. } = &mut last.record
            && targets.len() < TRANSFER_BATCH_MESSAGES
        {
            targets.push(queue);
            continue;
        }
        // If the queue still has a message that the log lacks, the target's final count differs and the attempt fails.
        let Some(message) = message.as_deref().or_else(|| read.get(&index)?.as_ref()) else { continue };
        for part in parts.iter().flat_map(|parts| parts.iter()) {
            records.push_back(TransferRecord {
                index: part.index,
                expires_ms: 0,
                record: Record::Part { body: Default::default() },
            });
        }
        let message = Message { parts: parts.as_ref().map(Arc::clone), ..message.clone() };
        records.push_back(TransferRecord {
            index,
            expires_ms,
            record: Record::Publish { targets: vec![queue], message },
        });
        is_open = may_share;
    }
    Ok(records)
}
