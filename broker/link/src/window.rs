//! The messages that a link has taken and not acknowledged. Only a confirm from the destination lets one be acknowledged, so a
//! failure at any point leaves it in the source.

use std::collections::{BTreeMap, BTreeSet};

use understudy_protocol::{DeliveryTag, Properties, Return};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Body, ShortStr};

#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) exchange: ShortStr,
    pub(crate) routing_key: ShortStr,
    pub(crate) mandatory: bool,
    pub(crate) properties: Properties,
    pub(crate) body: Body,
}

#[derive(Debug)]
struct Published {
    /// `None` if the connection that delivered it has ended. The source then delivers it again.
    tag: Option<DeliveryTag>,
    message: Message,
    is_returned: bool,
}

/// A `basic.ack` for the source.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ack {
    pub(crate) tag: DeliveryTag,
    pub(crate) multiple: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// To be published, in the source's order.
    waiting: BTreeMap<DeliveryTag, Message>,
    /// By the destination's sequence number.
    published: BTreeMap<u64, Published>,
    last_sequence: u64,
    /// Every delivery that must not be acknowledged yet.
    unfinished: BTreeSet<DeliveryTag>,
    /// Deliveries that may be acknowledged.
    finished: Vec<DeliveryTag>,
    /// How many of the unfinished ones are held.
    held: usize,
    /// Of the waiting and published messages.
    bytes: usize,
    confirmed: u64,
}

impl Message {
    fn bytes(&self) -> usize {
        self.properties.as_bytes().len() + self.body.len()
    }
}

impl Window {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Messages that the destination has confirmed since the link started.
    pub(crate) fn confirmed(&self) -> u64 {
        self.confirmed
    }

    pub(crate) fn unacknowledged(&self) -> usize {
        self.unfinished.len()
    }

    /// The source's current deliveries that a confirm is expected for.
    pub(crate) fn in_flight(&self) -> usize {
        self.unfinished.len().saturating_sub(self.held)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn unconfirmed(&self) -> usize {
        self.published.len()
    }

    pub(crate) fn add(&mut self, tag: DeliveryTag, message: Message) {
        self.bytes += message.bytes();
        self.unfinished.insert(tag);
        self.waiting.insert(tag, message);
    }

    /// The delivery is neither published nor acknowledged. It returns to its queue when the source's connection ends.
    pub(crate) fn hold(&mut self, tag: DeliveryTag) {
        self.held += usize::from(self.unfinished.insert(tag));
    }

    /// The delivery is acknowledged without being published.
    pub(crate) fn skip(&mut self, tag: DeliveryTag) {
        self.finished.push(tag);
    }

    /// Gives the first waiting message to `publish`. It stays first if that fails.
    pub(crate) fn publish_next<E>(&mut self, publish: impl FnOnce(&Message) -> Result<(), E>) -> Result<(), E> {
        let Some(first) = self.waiting.first_entry() else { return Ok(()) };
        publish(first.get())?;
        let (tag, message) = first.remove_entry();
        let mut tag = Some(tag);
        if is_broken(Variant::AckBeforeConfirm) {
            tag.take().into_iter().for_each(|tag| self.finish(tag));
        }
        self.last_sequence += 1;
        self.published.insert(self.last_sequence, Published { tag, message, is_returned: false });
        Ok(())
    }

    /// A return names no sequence number, and precedes its confirm. It is therefore taken to mean every unconfirmed message
    /// that it could be, or all of them if the destination has changed it.
    pub(crate) fn note_return(&mut self, returned: &Return) {
        if is_broken(Variant::AckAfterReturn) {
            return;
        }
        let is_same = |it: &Message| it.routing_key == returned.routing_key && it.body == returned.body;
        let has_match = self.published.values().any(|it| is_same(&it.message));
        self.published.values_mut().for_each(|it| it.is_returned |= !has_match || is_same(&it.message));
    }

    /// Handles a `basic.ack` or `basic.nack` of the destination. Returns whether any message has to be published again.
    pub(crate) fn note_confirm(&mut self, sequence: u64, multiple: bool, is_ack: bool) -> bool {
        let range = match (multiple, sequence) {
            (true, 0) => 0..=u64::MAX,
            (true, _) => 0..=sequence,
            (false, _) => sequence..=sequence,
        };
        let is_ack = is_ack || is_broken(Variant::AckAfterNack);
        let mut retains = false;
        while let Some(sequence) = self.published.range(range.clone()).next().map(|(sequence, _)| *sequence)
            && let Some(published) = self.published.remove(&sequence)
        {
            if is_ack && !published.is_returned {
                self.bytes -= published.message.bytes();
                self.confirmed += u64::from(published.tag.is_some());
                published.tag.into_iter().for_each(|tag| self.finish(tag));
            } else {
                retains = true;
                self.retain(published);
            }
        }
        if retains && is_broken(Variant::RepeatConfirmed) {
            std::mem::take(&mut self.published).into_values().for_each(|published| self.retain(published));
        }
        retains
    }

    /// The acknowledgements that are due. One covers all deliveries before the first unfinished one.
    pub(crate) fn take_acks(&mut self) -> Vec<Ack> {
        let first_unfinished = self.unfinished.first().copied();
        let is_covered = |tag: &DeliveryTag| first_unfinished.is_none_or(|first| *tag < first);
        let covering = self.finished.iter().copied().filter(is_covered).max().map(|tag| Ack { tag, multiple: true });
        let single = self.finished.drain(..).filter(|tag| !is_covered(tag)).map(|tag| Ack { tag, multiple: false });
        covering.into_iter().chain(single).collect()
    }

    /// The source has requeued every delivery.
    pub(crate) fn forget_source(&mut self) {
        self.bytes -= std::mem::take(&mut self.waiting).values().map(Message::bytes).sum::<usize>();
        self.published.values_mut().for_each(|published| published.tag = None);
        self.unfinished.clear();
        self.held = 0;
        self.finished.clear();
    }

    /// No more confirms will come for what was published.
    pub(crate) fn forget_destination(&mut self) {
        self.last_sequence = 0;
        std::mem::take(&mut self.published).into_values().for_each(|published| self.retain(published));
    }

    fn finish(&mut self, tag: DeliveryTag) {
        self.unfinished.remove(&tag);
        self.finished.push(tag);
    }

    fn retain(&mut self, Published { tag, message, .. }: Published) {
        match tag {
            Some(tag) => _ = self.waiting.insert(tag, message),
            None => self.bytes -= message.bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn message(body: &'static str) -> Message {
        let body = Body::new(Bytes::from_static(body.as_bytes()));
        Message {
            exchange: ShortStr::EMPTY,
            routing_key: ShortStr::EMPTY,
            mandatory: true,
            properties: Properties::EMPTY,
            body,
        }
    }

    fn published(bodies: &[&'static str]) -> Window {
        let mut window = Window::default();
        for (tag, body) in (1..).zip(bodies) {
            window.add(DeliveryTag(tag), message(body));
            window.publish_next(|_| Ok::<(), ()>(())).unwrap();
        }
        window
    }

    fn acks(window: &mut Window) -> Vec<(u64, bool)> {
        window.take_acks().into_iter().map(|ack| (ack.tag.0, ack.multiple)).collect()
    }

    #[test]
    fn no_acknowledgement_covers_an_unconfirmed_message() {
        let mut window = published(&["a", "b", "c", "d"]);
        assert_eq!(acks(&mut window), []);
        assert!(window.note_confirm(2, false, false));
        assert!(!window.note_confirm(4, true, true));
        assert_eq!(acks(&mut window), [(1, true), (3, false), (4, false)]);
        window.publish_next(|_| Ok::<(), ()>(())).unwrap();
        window.note_confirm(5, false, true);
        assert_eq!((acks(&mut window), window.bytes(), window.confirmed()), (vec![(2, true)], 0, 4));
    }

    #[test]
    fn a_return_retains_every_message_that_it_could_be() {
        let mut window = published(&["a", "b", "a"]);
        let Message { exchange, routing_key, properties, body, .. } = message("a");
        window.note_return(&Return { code: 312, text: ShortStr::EMPTY, exchange, routing_key, properties, body });
        assert!(window.note_confirm(3, true, true));
        assert_eq!((acks(&mut window), window.waiting()), (vec![(2, false)], 2));
    }

    #[test]
    fn a_confirm_does_not_acknowledge_a_tag_of_the_next_connection() {
        let mut window = published(&["old"]);
        window.forget_source();
        window.add(DeliveryTag(1), message("new"));
        assert_eq!(window.in_flight(), 1);
        window.note_confirm(1, false, true);
        assert_eq!((acks(&mut window), window.waiting()), (vec![], 1));
    }
}
