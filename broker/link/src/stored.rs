//! A link's copy of the destination's receipts, in the same order. It decides how many of them the destination may forget.
//!
//! A queue's receipt is needed until the source has committed the acknowledgement. A stream's is needed until the stored offset
//! has passed it. A stream has no claims, so the link itself skips the messages that have a receipt.

use std::collections::{BTreeSet, VecDeque};

use understudy_protocol::stream::offset_of_index;
use understudy_protocol::{Delivery, DeliveryId, DeliveryTag};
use understudy_record::Index;

use crate::receipts::MAX_RECEIPTS;

/// How much of a body its checksum covers.
const CHECKED_BYTES: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Stored {
    receipts: VecDeque<DeliveryId>,
    /// The number of receipts that have left the front.
    forgotten: u64,
    /// The receipts of a stream's messages from before this attempt, with their checksums.
    in_stream: BTreeSet<(Index, u32)>,
    /// A stream's deliveries that no acknowledgement covers yet.
    delivered: VecDeque<(DeliveryTag, Index)>,
    /// The stream's last message that an acknowledgement covers.
    covered: Index,
    /// The acknowledgements that may not be committed.
    marks: VecDeque<Mark>,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    /// The number of the source's command.
    command: u64,
    /// The number of receipts so far.
    receipts: u64,
    covered: Index,
}

pub(crate) fn is_of_stream(delivery: &DeliveryId) -> bool {
    offset_of_index(delivery.index).is_some()
}

impl Stored {
    pub(crate) fn len(&self) -> usize {
        self.receipts.len()
    }

    pub(crate) fn awaits_commit(&self) -> bool {
        !self.marks.is_empty()
    }

    pub(crate) fn reads_stream(&self) -> bool {
        !self.delivered.is_empty()
    }

    /// The receipts whose messages the source can remove.
    pub(crate) fn claims(&self) -> impl Iterator<Item = DeliveryId> {
        self.receipts.iter().copied().filter(|it| !is_of_stream(it))
    }

    pub(crate) fn add_earlier(&mut self, receipt: DeliveryId) {
        self.in_stream.extend(is_of_stream(&receipt).then_some((receipt.index, receipt.requeues)));
        self.receipts.push_back(receipt);
    }

    /// The destination has confirmed these, in the order of its log.
    pub(crate) fn extend(&mut self, receipts: impl Iterator<Item = DeliveryId>) {
        self.receipts.extend(receipts);
    }

    /// The source has committed the claims. Returns how many receipts may be forgotten.
    pub(crate) fn note_claimed(&mut self) -> u64 {
        // A stream's receipts stay, unless a queue has replaced the stream or they would keep the link from publishing.
        let is_obsolete: bool = self.claims().next().is_some() || self.len() >= MAX_RECEIPTS;
        self.forget_while(|_, _| is_obsolete)
    }

    /// Returns the receipt to ask for, or `None` if the destination has the message already.
    pub(crate) fn take(&mut self, id: DeliveryId, delivery: &Delivery) -> Option<DeliveryId> {
        if !is_of_stream(&id) {
            return Some(id);
        }
        self.delivered.push_back((delivery.delivery_tag, id.index));
        // A stream that was declared again, or rolled back, uses an offset for another message.
        let id = DeliveryId { requeues: checksum(id, delivery), ..id };
        (!self.in_stream.remove(&(id.index, id.requeues))).then_some(id)
    }

    /// The source's command with this number acknowledges the deliveries up to `tag`, and every confirmed one of a queue.
    pub(crate) fn note_acknowledged(&mut self, command: u64, tag: DeliveryTag) {
        while let Some((_, index)) = self.delivered.pop_front_if(|(delivered, _)| *delivered <= tag) {
            self.covered = index;
        }
        let receipts: u64 = self.forgotten + self.receipts.len() as u64;
        self.marks.push_back(Mark { command, receipts, covered: self.covered });
    }

    /// The source has committed the commands up to this number. Returns how many receipts may be forgotten.
    pub(crate) fn note_committed(&mut self, command: u64) -> u64 {
        let last = std::iter::from_fn(|| self.marks.pop_front_if(|mark| mark.command <= command)).last();
        let Some(Mark { receipts, covered, .. }) = last else { return 0 };
        // A receipt far ahead is of a former stream. Without it, that message can only be repeated.
        let is_crowded: bool = self.receipts.len() > MAX_RECEIPTS / 2 + self.delivered.len();
        self.forget_while(|number, it| number < receipts && (!is_of_stream(it) || it.index <= covered || is_crowded))
    }

    fn forget_while(&mut self, is_obsolete: impl Fn(u64, &DeliveryId) -> bool) -> u64 {
        let before: u64 = self.forgotten;
        while let Some(receipt) = self.receipts.pop_front_if(|it| is_obsolete(self.forgotten, it)) {
            self.in_stream.remove(&(receipt.index, receipt.requeues));
            self.forgotten += 1;
        }
        self.forgotten - before
    }
}

/// Receipts outlive a release, so this is a stored format. In a stream, `requeues` is the generation of the stored offset.
fn checksum(id: DeliveryId, delivery: &Delivery) -> u32 {
    let origin: u32 = crc32c::crc32c_append(crc32c::crc32c(&id.queue.0.0.to_be_bytes()), &id.requeues.to_be_bytes());
    let mut sum: u32 = crc32c::crc32c_append(origin, delivery.properties.as_bytes());
    let mut left: usize = CHECKED_BYTES;
    for piece in delivery.body.pieces() {
        let checked: usize = piece.len().min(left);
        (sum, left) = (crc32c::crc32c_append(sum, &piece[..checked]), left - checked);
    }
    sum
}

#[cfg(test)]
mod tests {
    use understudy_protocol::Properties;
    use understudy_record::{Body, QueueId, ShortStr};

    use super::*;

    fn offset(offset: u64) -> DeliveryId {
        DeliveryId { queue: QueueId(Index(7)), index: Index((1 << 63) + offset), requeues: 0 }
    }

    fn delivery(tag: u64, body: &'static str) -> Delivery {
        Delivery {
            consumer_tag: ShortStr::EMPTY,
            delivery_tag: DeliveryTag(tag),
            redelivered: false,
            exchange: ShortStr::EMPTY,
            routing_key: ShortStr::EMPTY,
            properties: Properties::EMPTY,
            body: Body::new(body.into()),
        }
    }

    #[test]
    fn a_streams_receipt_is_kept_until_the_offset_has_passed_it() {
        let mut stored = Stored::default();
        let [first, second, third] = [1, 2, 3].map(|it| stored.take(offset(it), &delivery(it, "a")).unwrap());
        stored.extend([first, third].into_iter());
        stored.note_acknowledged(2, DeliveryTag(1));
        assert_eq!([stored.note_committed(1), stored.note_committed(2)], [0, 1]);
        stored.extend([second].into_iter());
        stored.note_acknowledged(3, DeliveryTag(3));
        assert_eq!((stored.note_committed(3), stored.len()), (2, 0));
    }

    #[test]
    fn only_the_same_message_of_the_same_stream_is_skipped() {
        let receipt = Stored::default().take(offset(5), &delivery(1, "a")).unwrap();
        let recreated = DeliveryId { queue: QueueId(Index(8)), ..offset(5) };
        let reset = DeliveryId { requeues: 1, ..offset(5) };
        for (id, body, is_skipped) in
            [(offset(5), "a", true), (offset(5), "b", false), (recreated, "a", false), (reset, "a", false)]
        {
            let mut stored = Stored::default();
            stored.add_earlier(DeliveryId { queue: QueueId(Index(0)), ..receipt });
            assert_eq!((stored.claims().count(), stored.note_claimed()), (0, 0));
            assert_eq!(stored.take(id, &delivery(1, body)).is_none(), is_skipped, "{id:?} {body}");
        }
    }
}
