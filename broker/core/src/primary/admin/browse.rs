//! Lists a queue's messages without changing anything. Content that is not in memory is left for the caller to read from the log.

use std::sync::Arc;

use understudy_record::{Index, Message, PartRef, ShortStr};

use crate::bounds::MAX_BROWSED_MESSAGES;
use crate::primary::Primary;
use crate::primary::session::origin::hide_private_properties;
use crate::queue::Queue;
use crate::queue::entry::Entry;

/// The result of [`Core::browse`](crate::Core::browse).
#[derive(Clone, Debug)]
pub struct BrowsePage {
    /// Oldest first, regardless of priority.
    pub messages: Vec<BrowsedMessage>,
    /// Where the next page begins: pass it as `after`. `None`: this is the last page.
    pub next: Option<Index>,
}

#[derive(Clone, Debug)]
pub struct BrowsedMessage {
    pub index: Index,
    pub state: MessageState,
    /// As a consumer is told.
    pub delivery_count: u32,
    pub redelivered: bool,
    /// The size of the whole body and the properties.
    pub bytes: u32,
    /// `None` if it is only in the log: see [`Self::fill`].
    pub message: Option<Arc<Message>>,
    /// Holding this list keeps a large message's parts in the log.
    parts: Option<Arc<[PartRef]>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageState {
    Ready,
    Unacknowledged,
    /// Retained until a target accepts it, or about to be dead-lettered.
    DeadLetter,
}

impl BrowsedMessage {
    /// Sets [`Self::message`] to the message that was read from the log at [`Self::index`], without its `BCC` keys.
    pub fn fill(&mut self, message: Message) {
        self.message = Some(for_client(Arc::new(Message { parts: self.parts.clone(), ..message })));
    }
}

impl Primary {
    pub(crate) fn browse(&self, vhost: &ShortStr, name: &ShortStr, after: Index, count: usize) -> Option<BrowsePage> {
        let queue = self.state.queue_named(self.state.vhosts().named(vhost)?.id, name)?;
        let entries = queue.entries_from(after.min(self.cx.committed).next());
        let mut entries = entries.take_while(|(index, _)| *index <= self.cx.committed);
        let page = entries.by_ref().take(count.min(MAX_BROWSED_MESSAGES));
        let messages: Vec<_> = page.map(|(index, entry)| self.browse_message(queue, index, entry)).collect();
        let next = entries.next().map(|_| messages.last().map_or(after, |last| last.index));
        Some(BrowsePage { messages, next })
    }

    pub(super) fn message_state(&self, queue: &Queue, index: Index) -> MessageState {
        if queue.retained.entry(index).is_some() || self.dead_letters.is_pending(queue.id, index) {
            MessageState::DeadLetter
        } else if queue.is_ready(index) {
            MessageState::Ready
        } else {
            MessageState::Unacknowledged
        }
    }

    fn browse_message(&self, queue: &Queue, index: Index, entry: &Entry) -> BrowsedMessage {
        let (redelivered, delivery_count) = self.marks.redelivery(&self.state, queue, index, entry.delivery_count);
        BrowsedMessage {
            index,
            state: self.message_state(queue, index),
            delivery_count,
            redelivered,
            bytes: entry.bytes(),
            message: entry.message().cloned().map(for_client),
            parts: self.state.parts().of(index).cloned(),
        }
    }
}

fn for_client(mut message: Arc<Message>) -> Arc<Message> {
    hide_private_properties(&mut message);
    message
}
