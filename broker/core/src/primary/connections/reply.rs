//! Replies that wait. Those of one channel keep the order of their commands; deliveries and confirms are separate streams.
//! Deliveries wait only for a `get-ok`, so that tags rise on the wire and `multiple` covers no message that is still to come.
//!
//! | Reply | Waits for the commit of |
//! | --- | --- |
//! | `exchange.declare-ok`, `consume-ok` | the declaration |
//! | `queue.declare-ok` | the declaration and the queue's last purge |
//! | passive `queue.declare-ok`, `purge-ok`, `get-empty` | the whole log, since they report what a queue contains |
//! | `bind-ok`, `unbind-ok`, `delete-ok`, a channel error | the last topology change |
//! | `cancel-ok`, `basic.cancel` | the deletion of the queue, if it is deleted |
//! | `get-ok` | the message |
//! | `tx.commit-ok`, a transaction's returns and direct replies | the transaction, or a later record if it only drops messages |
//! | `close-ok` | see `closes` |
//!
//! The other replies wait for no record, because a failover cannot make them false: a returned or refused message is not stored,
//! and after `recover-ok` the messages are requeued either way. `recover-ok` must also precede the redeliveries.

use std::collections::BTreeSet;
use std::sync::Arc;

use understudy_protocol::DeliveryTag;
use understudy_record::{Index, Message, QueueId};

use crate::effect::EffectKind;
use crate::primary::connections::origin::{ConsumerId, Origin};

/// A reply to send once `gate` is committed or, if `confirmable`, may be confirmed.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) gate: Index,
    pub(crate) confirmable: bool,
    pub(crate) answer: Answer,
    /// Deliveries to this consumer begin after this reply.
    pub(crate) start: Option<ConsumerId>,
    /// The tag that a `basic.get` has taken.
    pub(crate) tag: Option<DeliveryTag>,
}

#[derive(Debug)]
pub(crate) enum Answer {
    Known(EffectKind),
    /// A `tx.commit-ok` whose gate is not known before the transaction's rejected messages are dead-lettered.
    CommitAfterDeadLetters,
    /// A `basic.get` whose message has to be read from the log first.
    Loading(Get),
}

/// A `basic.get` that has taken a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Get {
    pub(crate) queue: QueueId,
    pub(crate) index: Index,
    /// The message leaves its queue with the reply.
    pub(crate) no_ack: bool,
    pub(crate) delivery_tag: DeliveryTag,
    pub(crate) redelivered: bool,
    pub(crate) delivery_count: u32,
    pub(crate) message_count: u32,
}

/// The channels that wait for an index, so that a commit visits no others. Those that have closed are skipped when due.
#[derive(Debug, Default)]
pub(super) struct Gates(BTreeSet<(Index, Origin)>);

impl Reply {
    pub(crate) fn after(gate: Index, answer: Answer) -> Self {
        Self { gate, confirmable: false, answer, start: None, tag: None }
    }

    pub(crate) fn loading_get(&self) -> Option<Get> {
        if let Answer::Loading(get) = self.answer { Some(get) } else { None }
    }

    /// Memory taken; constant while it waits. The message of a `basic.get` is not counted: the caller limits unanswered gets.
    pub(super) fn bytes(&self) -> usize {
        let returned = match &self.answer {
            Answer::Known(EffectKind::BasicReturn { message, .. }) => message.properties.len() + message.body.len(),
            _ => 0,
        };
        size_of::<Self>() + returned
    }
}

impl Get {
    pub(crate) fn ok(self, message: Arc<Message>) -> Answer {
        let Self { delivery_tag, redelivered, delivery_count, message_count, .. } = self;
        Answer::Known(EffectKind::BasicGetOk { delivery_tag, redelivered, delivery_count, message_count, message })
    }
}

impl Gates {
    pub(super) fn wait(&mut self, index: Index, origin: Origin) {
        self.0.insert((index, origin));
    }

    /// Removes the next channel that waits for `reached` or less.
    pub(super) fn pop_due(&mut self, reached: Index) -> Option<Origin> {
        self.0.first().filter(|(index, _)| *index <= reached)?;
        self.0.pop_first().map(|(_, origin)| origin)
    }
}
