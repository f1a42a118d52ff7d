//! Finds the messages that a primary drops when a session ends: no-ack deliveries that it has sent, and that may never arrive.

use std::collections::BTreeSet;

use understudy_record::{Body, Index, Record};

use super::ClientId;
use super::ledger::{Ledger, Queue};
use crate::bodies::Label;
use crate::ledger::MessageId;

#[derive(Debug, Default)]
pub(super) struct Endings {
    /// The messages that any primary has written at each index.
    written: BTreeSet<(Index, MessageId)>,
    /// The clients whose sessions the current batch has ended, each with a queue that it may take from without acknowledging.
    ended: Vec<(ClientId, Queue)>,
}

impl Endings {
    pub(super) fn begin_batch(&mut self) {
        self.ended.clear();
    }

    pub(super) fn note_ended(&mut self, client: ClientId, queues: impl Iterator<Item = Queue>) {
        self.ended.extend(queues.map(|queue| (client, queue)));
    }

    pub(super) fn note_record(&mut self, index: Index, record: &Record, ledger: &mut Ledger) {
        match record {
            // A large message's label is in its first part.
            Record::Publish { message, .. } if let Some(first) = message.parts.as_deref().and_then(<[_]>::first) => {
                let ids: Vec<_> = self.written_at(first.index).collect();
                self.written.extend(ids.into_iter().map(|id| (index, id)));
            }
            Record::Publish { message, .. } => self.note_body(index, &message.body),
            Record::Part { body } => self.note_body(index, body),
            Record::Dequeue { messages, .. } if !self.ended.is_empty() => {
                for id in messages.iter().flat_map(|index| self.written_at(*index)) {
                    self.ended.iter().for_each(|(client, queue)| ledger.allow_loss(id, *queue, *client));
                }
            }
            _ => {}
        }
    }

    fn note_body(&mut self, index: Index, body: &Body) {
        self.written.extend(Label::of(body).map(|label| (index, label.id)));
    }

    fn written_at(&self, index: Index) -> impl Iterator<Item = MessageId> {
        self.written.range((index, 0)..=(index, MessageId::MAX)).map(|(_, id)| *id)
    }
}
