//! Removes the messages of other queues from what a standby of chosen queues is sent.
//!
//! The standby gets the whole topology, and a record at every index. Only messages, and state that would outlive them, are removed.
//!
//! A queue that the primary no longer knows counts as chosen. Its deletion may still be undone by a failover, so the standby may
//! hold some messages of any queue. Dequeues, requeues and purges are therefore sent for all queues: they are small, and have no
//! effect on a message that is absent.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use understudy_core::{Core, QueueFilter};
use understudy_record::branch::BranchRecord;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BasePiece, Body, Frame, KeyedBy, Message, QueueId, Record, RecordError, ShortStr};

/// Verdicts are kept for this many queues beyond twice the number that exist. A lagging standby still needs those of deleted ones.
const SPARE_VERDICTS: usize = 4096;

/// The filter of one stream.
pub(super) struct ChosenQueues {
    filter: QueueFilter,
    /// A queue keeps its name, and one primary never reuses an ID.
    verdicts: BTreeMap<QueueId, bool>,
}

impl ChosenQueues {
    pub(super) fn new(filter: QueueFilter) -> Self {
        Self { filter, verdicts: BTreeMap::new() }
    }

    pub(super) fn contains(&mut self, queue: QueueId, core: &Core) -> bool {
        if let Some(is_chosen) = self.verdicts.get(&queue) {
            return *is_chosen;
        }
        let Some(is_chosen) = core.is_chosen(&self.filter, queue) else { return true };
        if self.verdicts.len() >= 2 * core.queue_count() + SPARE_VERDICTS {
            self.verdicts.clear();
        }
        self.verdicts.insert(queue, is_chosen);
        is_chosen
    }

    /// Filters frames that have passed [`Frame::for_followers`].
    ///
    /// # Errors
    /// If a frame cannot be decoded.
    pub(super) fn filter_records(&mut self, frames: &mut [Frame], core: &Core) -> Result<(), RecordError> {
        let mut arena = BytesMut::new();
        for frame in frames {
            if let Some(record) = self.replacement(frame.decode_record()?, core) {
                *frame = Frame::record(frame.position, frame.committed, &record, &mut arena);
            }
        }
        Ok(())
    }

    /// Filters pieces of a snapshot's topology. Delivery marks stay, because they say nothing about later messages.
    pub(super) fn filter_topology(&mut self, pieces: &mut Vec<BasePiece>, core: &Core) {
        pieces.retain_mut(|piece| match piece {
            BasePiece::Keys { of: KeyedBy::Queue(queue), .. } | BasePiece::Retained { queue, .. } => {
                self.contains(*queue, core)
            }
            BasePiece::Branch(record) => {
                self.filter_branch(record, core);
                true
            }
            BasePiece::Stream(record) => self.contains(record.queue, core),
            BasePiece::Record(Record::Annotations { queue, .. } | Record::Defer { queue, .. }) => {
                self.contains(*queue, core)
            }
            BasePiece::Rejections { rejections } => {
                rejections.retain(|rejection| self.contains(rejection.queue, core));
                !rejections.is_empty()
            }
            _ => true,
        });
    }

    /// `None` if the record is sent as it is.
    fn replacement(&mut self, record: Record, core: &Core) -> Option<Record> {
        match record {
            Record::QueueKey { queue, .. } | Record::Annotations { queue, .. } | Record::Defer { queue, .. } => {
                (!self.contains(queue, core)).then_some(Record::Withheld)
            }
            Record::Publish { targets, message } => {
                let targets = self.fewer_targets(&targets, core)?;
                Some(match &message.parts {
                    _ if !targets.is_empty() => Record::Publish { targets, message },
                    Some(parts) => Record::Discard { parts: parts.iter().map(|part| part.index).collect() },
                    None => Record::Withheld,
                })
            }
            // The record stays even without a target, because its transaction counts it.
            Record::Staged { targets, message } => {
                let targets = self.fewer_targets(&targets, core)?;
                let message = if targets.is_empty() { without_content(message) } else { message };
                Some(Record::Staged { targets, message })
            }
            Record::TransactionWithRejections { staged, settled, mut rejections } => {
                rejections.retain(|rejection| self.contains(rejection.queue, core));
                Some(Record::TransactionWithRejections { staged, settled, rejections })
            }
            Record::Branch(mut record) => {
                self.filter_branch(&mut record, core);
                Some(Record::Branch(record))
            }
            Record::Stream(record) => (!self.contains(record.queue, core)).then_some(Record::Withheld),
            // Its digests cover messages that the standby lacks.
            Record::Scrub { .. } => Some(Record::Withheld),
            _ => None,
        }
    }

    /// Every branch stays, so that its transaction manager can finish it after a promotion.
    fn filter_branch(&mut self, record: &mut BranchRecord, core: &Core) {
        if let BranchRecord::Message { targets, message } = record {
            targets.retain(|queue| self.contains(*queue, core));
            if targets.is_empty() {
                *message = without_content(message.clone());
            }
        }
    }

    /// The chosen targets, or `None` if all are chosen.
    fn fewer_targets(&mut self, targets: &[QueueId], core: &Core) -> Option<Vec<QueueId>> {
        if targets.iter().all(|queue| self.contains(*queue, core)) {
            return None;
        }
        let is_kept = |queue: &QueueId| self.contains(*queue, core) && !is_broken(Variant::WithholdSharedMessages);
        Some(targets.iter().copied().filter(is_kept).collect())
    }
}

/// Keeps the list of parts, which the record must still claim.
fn without_content(message: Message) -> Message {
    let (exchange, routing_key) = (ShortStr::EMPTY, ShortStr::EMPTY);
    Message { exchange, routing_key, properties: Bytes::new(), body: Body::default(), ..message }
}
