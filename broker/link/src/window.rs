//! The messages that a link has taken and not acknowledged. Only a confirm from the destination lets one be acknowledged, so a
//! failure at any point leaves it in the source.
//!
//! When the source's connection ends, the window can keep its messages as *copies*. It then takes no deliveries until the
//! destination has confirmed them all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use understudy_protocol::{BasicProperties, DeliveryId, DeliveryTag, Properties, Return};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Body, ShortStr};

use crate::arrivals::Arrivals;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Message {
    pub(crate) exchange: ShortStr,
    pub(crate) routing_key: ShortStr,
    pub(crate) mandatory: bool,
    pub(crate) properties: Properties,
    pub(crate) body: Body,
    /// For the destination's receipt, if the link has sessions.
    pub(crate) delivery: Option<DeliveryId>,
}

#[derive(Debug)]
struct Published {
    /// `None` if the connection that delivered it has ended, and it is not kept as a copy.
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
    /// Returned messages whose confirm has not come yet. Each stands for any one of the published messages that equal it.
    returned: VecDeque<Message>,
    /// The waiting and published messages are copies, and their tags only order them.
    has_copies: bool,
    arrivals: Arrivals,
    /// The receipts of the confirmed messages, until they are taken.
    receipts: Vec<DeliveryId>,
}

impl Message {
    fn bytes(&self) -> usize {
        self.properties.as_bytes().len() + self.body.len()
    }

    /// A broker removes this header from a message that it returns.
    fn may_have_bcc(&self) -> bool {
        self.properties.as_bytes().windows(4).any(|bytes| bytes == b"\x03BCC")
    }
}

/// `None` if the message is not a dead letter.
fn without_deaths(properties: &Properties) -> Option<BasicProperties> {
    let mut properties = properties.decode();
    properties.headers.as_mut()?.remove("x-death")?;
    Some(properties)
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

    pub(crate) fn has_copies(&self) -> bool {
        self.has_copies
    }

    pub(crate) fn expects_receipts(&self) -> bool {
        self.published.values().next().is_some_and(|it| it.message.delivery.is_some())
    }

    /// Call it only without copies.
    pub(crate) fn add(&mut self, tag: DeliveryTag, message: Message, is_redelivered: bool) {
        if self.arrivals.take(&message, is_redelivered) {
            self.confirmed += 1;
            return self.skip(tag);
        }
        self.bytes += message.bytes();
        self.unfinished.insert(tag);
        self.waiting.insert(tag, message);
    }

    /// The delivery is neither published nor acknowledged. It returns to its queue when the source's connection ends.
    pub(crate) fn hold(&mut self, tag: DeliveryTag) {
        self.held += usize::from(self.unfinished.insert(tag));
    }

    /// Holds the first waiting message if its body is larger, and returns whether it was. A copy is dropped.
    pub(crate) fn hold_if_above(&mut self, max_body_bytes: usize) -> bool {
        let Some(first) = self.waiting.first_entry().filter(|it| it.get().body.len() > max_body_bytes) else {
            return false;
        };
        self.bytes -= first.remove().bytes();
        self.held += usize::from(!self.has_copies);
        self.has_copies &= !self.waiting.is_empty() || !self.published.is_empty();
        true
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

    /// A return names no sequence number, and precedes its confirm, so it is matched by content. Among equal messages it counts
    /// against the first that is confirmed. If it could be one of several that differ, it is taken to mean them all.
    pub(crate) fn note_return(&mut self, returned: &Return) {
        // A destination that logs receipts also sends a nack.
        if self.expects_receipts() || is_broken(Variant::AckAfterReturn) {
            return;
        }
        let is_alike = |it: &Message| {
            it.routing_key == returned.routing_key && it.exchange == returned.exchange && it.body == returned.body
        };
        // Understudy reorders the fields of the entries in `x-death` that a publisher sends.
        let of_dead_letter = without_deaths(&returned.properties);
        let has_properties = |it: &Message| match &of_dead_letter {
            Some(properties) => without_deaths(&it.properties).as_ref() == Some(properties),
            None => it.properties == returned.properties,
        };
        let is_same = |it: &Message| is_alike(it) && has_properties(it);
        let messages = || self.published.values().map(|it| &it.message);
        // The destination may have changed the message.
        let has_same = messages().any(is_same);
        let has_alike = has_same || messages().any(is_alike);
        let may_be = |it: &Message| match has_same {
            true => is_same(it) || is_alike(it) && it.may_have_bcc(),
            false => !has_alike || is_alike(it),
        };
        let mut candidates = messages().filter(|it| may_be(it));
        let only = candidates.next().filter(|first| candidates.all(|it| it == *first)).cloned();
        match only.filter(|_| self.returned.len() < self.published.len()) {
            Some(message) => self.returned.push_back(message),
            None => self.published.values_mut().for_each(|it| it.is_returned |= may_be(&it.message)),
        }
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
            if is_ack && !published.is_returned && !self.take_return(&published.message) {
                self.bytes -= published.message.bytes();
                self.receipts.extend(published.message.delivery);
                match published.tag {
                    Some(_) if self.has_copies => self.arrivals.add(&published.message),
                    Some(tag) => {
                        self.confirmed += 1;
                        self.finish(tag);
                    }
                    None => {}
                }
            } else {
                retains = true;
                self.retain(published);
            }
        }
        if retains && is_broken(Variant::RepeatConfirmed) {
            std::mem::take(&mut self.published).into_values().for_each(|published| self.retain(published));
        }
        if self.published.is_empty() {
            self.returned.clear();
            self.has_copies &= !self.waiting.is_empty();
        }
        retains
    }

    pub(crate) fn take_receipts(&mut self) -> impl Iterator<Item = DeliveryId> {
        self.receipts.drain(..)
    }

    /// The acknowledgements that are due. One covers all deliveries before the first unfinished one. The later ones wait if
    /// they must be `in_order`.
    pub(crate) fn take_acks(&mut self, in_order: bool) -> Vec<Ack> {
        let first_unfinished = self.unfinished.first().copied();
        let is_covered = |tag: &mut DeliveryTag| first_unfinished.is_none_or(|first| *tag < first);
        let covering = self.finished.extract_if(.., is_covered).max().map(|tag| Ack { tag, multiple: true });
        let single = self.finished.drain(..if in_order { 0 } else { self.finished.len() });
        covering.into_iter().chain(single.map(|tag| Ack { tag, multiple: false })).collect()
    }

    /// The source has requeued every delivery. The messages stay as copies.
    pub(crate) fn forget_source(&mut self) {
        if !self.has_copies && (!self.waiting.is_empty() || !self.published.is_empty()) {
            (self.has_copies, self.arrivals) = (true, Arrivals::default());
        }
        self.unfinished.clear();
        self.held = 0;
        self.finished.clear();
    }

    /// The source will deliver the originals.
    pub(crate) fn drop_copies(&mut self) {
        if std::mem::take(&mut self.has_copies) {
            self.bytes -= std::mem::take(&mut self.waiting).values().map(Message::bytes).sum::<usize>();
            self.published.values_mut().for_each(|published| published.tag = None);
        }
    }

    /// No more confirms will come for what was published.
    pub(crate) fn forget_destination(&mut self) {
        self.last_sequence = 0;
        self.returned.clear();
        std::mem::take(&mut self.published).into_values().for_each(|published| self.retain(published));
        self.has_copies &= !self.waiting.is_empty();
    }

    fn take_return(&mut self, message: &Message) -> bool {
        self.returned.iter().position(|it| it == message).and_then(|at| self.returned.remove(at)).is_some()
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
    use understudy_protocol::FieldTable;

    use super::*;

    fn message(body: &'static str) -> Message {
        let body = Body::new(Bytes::from_static(body.as_bytes()));
        Message {
            exchange: ShortStr::EMPTY,
            routing_key: ShortStr::EMPTY,
            mandatory: true,
            properties: Properties::EMPTY,
            body,
            delivery: None,
        }
    }

    fn with_header(name: &'static str) -> Message {
        let headers = Some(FieldTable::new().with(name, 1_i32));
        Message { properties: BasicProperties { headers, ..Default::default() }.encode(), ..message("a") }
    }

    fn give_back(window: &mut Window, Message { exchange, routing_key, properties, body, .. }: Message) {
        window.note_return(&Return { code: 312, text: ShortStr::EMPTY, exchange, routing_key, properties, body });
    }

    fn published(bodies: &[&'static str]) -> Window {
        published_all(bodies.iter().copied().map(message))
    }

    fn published_all(messages: impl IntoIterator<Item = Message>) -> Window {
        let mut window = Window::default();
        for (tag, message) in (1..).zip(messages) {
            window.add(DeliveryTag(tag), message, false);
            window.publish_next(|_| Ok::<(), ()>(())).unwrap();
        }
        window
    }

    fn acks(window: &mut Window) -> Vec<(u64, bool)> {
        window.take_acks(false).into_iter().map(|ack| (ack.tag.0, ack.multiple)).collect()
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
    fn a_return_retains_only_its_own_message() {
        let elsewhere = Message { exchange: ShortStr::from_static("x"), ..with_header("two") };
        let mut window = published_all([with_header("one"), elsewhere, with_header("two"), message("b")]);
        give_back(&mut window, with_header("two"));
        assert!(window.note_confirm(4, true, true));
        assert_eq!((acks(&mut window), window.waiting()), (vec![(2, true), (4, false)], 1));
    }

    #[test]
    fn a_return_retains_one_of_equal_messages_and_not_one_that_is_refused() {
        let mut window = published(&["a", "a", "a"]);
        give_back(&mut window, message("a"));
        assert!(window.note_confirm(1, false, false) && window.note_confirm(3, false, true));
        assert!(!window.note_confirm(2, false, true));
        assert_eq!((acks(&mut window), window.waiting()), (vec![(2, false)], 2));
    }

    #[test]
    fn a_changed_return_retains_every_message_that_it_could_be() {
        for (second, returned) in
            [(with_header("two"), with_header("changed")), (with_header("BCC"), with_header("one"))]
        {
            let mut window = published_all([with_header("one"), second, message("b")]);
            give_back(&mut window, returned);
            window.note_confirm(3, true, true);
            assert_eq!((acks(&mut window), window.waiting()), (vec![(3, false)], 2));
        }
    }

    #[test]
    fn a_confirmed_copy_stands_for_one_redelivery() {
        let mut window = published_all([with_header("x-acquired-count")]);
        window.note_confirm(1, false, false);
        window.forget_source();
        assert!(window.has_copies());
        window.publish_next(|_| Ok::<(), ()>(())).unwrap();
        window.note_confirm(2, false, true);
        assert_eq!((window.has_copies(), acks(&mut window), window.bytes()), (false, vec![], 0));
        (1..=2).for_each(|tag| window.add(DeliveryTag(tag), with_header("x-delivery-count"), true));
        assert_eq!((acks(&mut window), window.waiting(), window.confirmed()), (vec![(1, true)], 1, 1));
    }

    #[test]
    fn a_confirm_does_not_acknowledge_a_tag_of_the_next_connection() {
        let mut window = published(&["old"]);
        window.forget_source();
        window.drop_copies();
        window.add(DeliveryTag(1), message("new"), false);
        assert_eq!(window.in_flight(), 1);
        window.note_confirm(1, false, true);
        assert_eq!((acks(&mut window), window.waiting()), (vec![], 1));
    }
}
