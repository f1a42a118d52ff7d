//! A shovel's position in a source that may be a stream. It may repeat messages, but must not skip any.
//!
//! Understudy stores the position under a name, and its ordinary queues ignore the arguments for that. At another broker, the
//! shovel needs a fixed start, and its caller stores its [`StreamPlace`]. AMQP 0-9-1 does not reveal a queue's type, so the
//! shovel asks for the first message, and subscribes again without that if RabbitMQ's ordinary queue refuses it.
//!
//! Another broker's stream may have been declared again while the shovel was away. So the shovel subscribes at a [`Landmark`],
//! and starts over unless the stream has that message, or has since removed it. A new stream may have an equal message there,
//! so an earlier connection asks for the messages that were written after the landmark was read. If this *probe* finds the
//! stream's first message among them, the shovel starts over too.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_protocol::stream::{FILTER, OFFSET, OFFSET_NAME, OFFSET_TRACKING, StreamStart};
use understudy_protocol::{BasicProperties, Delivery, DeliveryTag, FieldTable, FieldValue};
use understudy_record::ShortStr;

use crate::peer::{Failure, Product};
use crate::progress::{Landmark, StreamPlace};
use crate::spec::{Kind, Limit, LinkSpec, Source};
use crate::window::Ack;

const FIRST: &str = "first";

const RELATIVE_START: &str = "the stream stores no offset for this shovel, so its relative start would skip messages after a \
    restart; set x-stream-offset in src-consumer-args to \"first\" or a number";

const NO_LENGTH: &str = "src-delete-after cannot be queue-length for a stream, whose length includes messages that the shovel \
    may never get; use a number or never";

const REPLACED: &str = "an ordinary queue has replaced the stream; declare the stream again, or restart the shovel to move \
    the messages out of that queue";

const RECREATED: &str = "the stream lacks the last message that the shovel read, or began after it, so it may have been \
    declared again; the shovel reads it from its first message";

/// RabbitMQ delivers nothing from a stream that ends before the start. Too short a wait would repeat a slow broker's stream.
const LANDMARK_TIMEOUT: Duration = Duration::from_secs(60);

/// A stream without new messages does not answer the probe, so each of its connections is delayed by this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// RabbitMQ numbers a stream's messages from 0, and LavinMQ from 1.
const HIGHEST_FIRST_OFFSET: i64 = 1;

/// Why the source's connection must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Halt {
    /// The probe has found no sign of a new stream. Connect again at once, and call [`Position::note_probed`].
    Probed,
    Failed(&'static str),
}

impl Source {
    /// If the queue is a stream of Understudy, it stores the link's offset under `name`, unless the consumer's arguments say
    /// otherwise. The name must be unique to the link and survive its restarts.
    pub fn store_offset_as(&mut self, name: ShortStr) {
        if self.tap.is_none() && self.allows_tracking() && !self.consumer_arguments.contains(OFFSET_NAME) {
            self.consumer_arguments.insert(ShortStr::from_static(OFFSET_NAME), name);
        }
    }

    /// The name under which a stream of Understudy stores the link's offset.
    pub fn offset_name(&self) -> Option<&str> {
        self.consumer_arguments.get(OFFSET_NAME).filter(|_| self.allows_tracking())?.as_str()
    }

    fn allows_tracking(&self) -> bool {
        self.consumer_arguments.get(OFFSET_TRACKING).and_then(FieldValue::as_bool) != Some(false)
    }

    fn has_relative_start(&self) -> bool {
        let start: Option<StreamStart> = StreamStart::of_arguments(&self.consumer_arguments);
        self.consumer_arguments.contains(OFFSET)
            && matches!(start, Some(StreamStart::Last | StreamStart::Next | StreamStart::Ago(_)))
    }
}

/// It lasts through all connections to the source.
#[derive(Debug, Default)]
pub(crate) struct Position {
    /// The source's broker, if the current subscription asks it for a start.
    asked: Option<Product>,
    /// The source has refused a start on this connection.
    is_ordinary: bool,
    is_stream: bool,
    /// The source was last found at another broker.
    is_foreign: bool,
    has_found_source: bool,
    /// The configured start belongs to a stream that is gone, so it would skip messages of the new one.
    was_deleted: bool,
    /// The points that would repeat the current connection's unacknowledged deliveries.
    pending: BTreeMap<DeliveryTag, Point>,
    /// The point after the last delivery that had an offset.
    next: Option<Point>,
    /// The current subscription probes for the landmark of `next` or starts at it, and has had no delivery.
    awaits_landmark: bool,
    /// The current or coming connection needs no probe.
    has_probed: bool,
    landmark_deadline: Option<Duration>,
    /// The current connection's source chooses its own start.
    ignores_start: bool,
}

/// Where a shovel continues.
#[derive(Clone, Copy, Debug)]
struct Point {
    offset: i64,
    landmark: Option<Landmark>,
}

impl Position {
    /// Whether the source is or was a stream. Offsets alone are no proof, because a message keeps that header in other queues.
    pub(crate) fn suggests_stream(&self) -> bool {
        self.is_stream || self.next.is_some()
    }

    pub(crate) fn place(&self) -> StreamPlace {
        let restart: Option<i64> = (self.was_deleted && self.is_stream).then_some(0);
        let point: Option<Point> = self.pending.values().next().copied().or(self.next);
        let (offset, landmark) = (point.map(|it| it.offset).or(restart), point.and_then(|it| it.landmark));
        match self.is_foreign {
            true => StreamPlace { is_stream: self.is_stream, offset, landmark },
            false => StreamPlace::default(),
        }
    }

    /// The time or offset that the next subscription asks for, unless it takes the configured start.
    pub(crate) fn start(&self) -> Option<StreamStart> {
        let Point { offset, landmark } = self.next?;
        Some(match landmark {
            Some(it) if !self.has_probed => StreamStart::Time(it.read_at.saturating_add(1).saturating_mul(1000)),
            _ => StreamStart::Offset(landmark.map_or(offset, |it| it.offset).max(0).cast_unsigned()),
        })
    }

    pub(crate) fn note_probed(&mut self) {
        self.has_probed = true;
    }

    /// Call it before the connection's subscription.
    pub(crate) fn note_ignored_start(&mut self) {
        self.ignores_start = true;
    }

    /// Call it before the first subscription.
    pub(crate) fn resume(&mut self, place: StreamPlace) {
        if place != StreamPlace::default() {
            self.is_stream = place.is_stream;
            self.next = place.offset.map(|offset| Point { offset, landmark: place.landmark });
            (self.is_foreign, self.has_found_source) = (true, place.offset.is_some());
        }
    }

    /// Returns the consumer's arguments for a new subscription.
    pub(crate) fn subscribe(&mut self, spec: &LinkSpec, product: Product) -> FieldTable {
        let mut arguments: FieldTable = spec.source.consumer_arguments.clone();
        if !matches!(spec.kind, Kind::Shovel { .. }) || spec.source.tap.is_some() {
            return arguments;
        }
        self.is_foreign = product != Product::Understudy;
        if self.is_foreign {
            // LavinMQ would store the offset under the consumer tag, which all shovels share.
            arguments.remove(OFFSET_TRACKING);
            arguments.remove(OFFSET_NAME);
            self.is_stream |= arguments.contains(OFFSET) || arguments.contains(FILTER);
        }
        self.asked = (!self.is_ordinary).then_some(product);
        self.awaits_landmark =
            self.reads_offsets() && !self.ignores_start && self.next.is_some_and(|it| it.landmark.is_some());
        self.has_probed |= !self.awaits_landmark;
        match self.start() {
            _ if self.is_ordinary => arguments,
            Some(StreamStart::Time(millis)) => arguments.with(OFFSET, FieldValue::Timestamp(millis / 1000)),
            Some(StreamStart::Offset(offset)) => arguments.with(OFFSET, offset.cast_signed()),
            _ if arguments.contains(OFFSET) && !self.was_deleted => arguments,
            _ => arguments.with(OFFSET, FIRST),
        }
    }

    /// Returns whether the failure only shows that the source is an ordinary queue. The link then subscribes again.
    pub(crate) fn withdraw_start(&mut self, failure: &Failure) -> bool {
        let is_refused: bool = failure.is_refusal && !failure.is_not_found && failure.reason.contains(OFFSET);
        let is_guess: bool = self.reads_offsets() && !self.suggests_stream();
        self.is_ordinary = is_refused && is_guess;
        self.is_ordinary
    }

    /// `is_stream`: the declaration has revealed a stream. Fails if the shovel must not consume.
    pub(crate) fn check_declared(&mut self, spec: &LinkSpec, is_stream: bool) -> Result<(), &'static str> {
        let is_replaced: bool = self.asked == Some(Product::Understudy) && self.is_stream && !is_stream;
        self.is_stream |= is_stream;
        self.has_found_source = true;
        if is_replaced { Err(REPLACED) } else { self.check(spec) }
    }

    /// Returns whether the destination may lack the message. Fails if it reveals a stream that the shovel must not consume, or
    /// must read from another position.
    pub(crate) fn check_delivery(
        &mut self,
        spec: &LinkSpec,
        delivery: &Delivery,
        unix_seconds: u64,
    ) -> Result<bool, Halt> {
        if !self.reads_offsets() {
            return Ok(true);
        }
        let is_new: bool = self.note_delivery(delivery.delivery_tag, landmark_of(delivery, unix_seconds))?;
        self.check(spec).map(|()| is_new).map_err(Halt::Failed)
    }

    /// Fails if the first delivery is overdue. Time counts only while the link `is_receiving`.
    pub(crate) fn check_deadline(&mut self, now: Duration, is_receiving: bool) -> Result<(), Halt> {
        let timeout: Duration = if self.has_probed { LANDMARK_TIMEOUT } else { PROBE_TIMEOUT };
        self.landmark_deadline =
            (self.awaits_landmark && is_receiving).then(|| self.landmark_deadline.unwrap_or(now + timeout));
        match self.landmark_deadline {
            Some(at) if now >= at => Err(if self.has_probed { self.start_over() } else { Halt::Probed }),
            _ => Ok(()),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.landmark_deadline
    }

    pub(crate) fn note_ack(&mut self, ack: &Ack) {
        if ack.multiple {
            self.pending = self.pending.split_off(&ack.tag);
        }
        self.pending.remove(&ack.tag);
    }

    /// A stream that `may_be_deleted` can return with its offsets starting at 0.
    pub(crate) fn forget_connection(&mut self, may_be_deleted: bool) {
        let first_pending: Option<Point> = std::mem::take(&mut self.pending).into_values().next();
        self.next = first_pending.or(self.next).filter(|_| !may_be_deleted);
        self.was_deleted |= may_be_deleted && self.has_found_source;
        (self.asked, self.is_ordinary, self.ignores_start) = (None, false, false);
        (self.awaits_landmark, self.has_probed, self.landmark_deadline) = (false, false, None);
    }

    fn start_over(&mut self) -> Halt {
        self.forget_connection(true);
        Halt::Failed(RECREATED)
    }

    fn reads_offsets(&self) -> bool {
        self.asked.is_some_and(|product| product != Product::Understudy)
    }

    fn check(&self, spec: &LinkSpec) -> Result<(), &'static str> {
        let is_stored = || !self.reads_offsets() && spec.source.offset_name().is_some();
        match spec.kind {
            _ if !self.is_stream || self.asked.is_none() => Ok(()),
            Kind::Shovel { limit: Some(Limit::QueueLength), .. } => Err(NO_LENGTH),
            _ if spec.source.has_relative_start() && !is_stored() => Err(RELATIVE_START),
            _ => Ok(()),
        }
    }

    /// `found` is the delivered message, if it has an offset.
    fn note_delivery(&mut self, tag: DeliveryTag, found: Option<Landmark>) -> Result<bool, Halt> {
        if std::mem::take(&mut self.awaits_landmark)
            && let (Some(found), Some(Point { offset, landmark: Some(awaited) })) = (found, self.next)
        {
            if !self.has_probed {
                let is_new: bool = found.offset <= awaited.offset.min(HIGHEST_FIRST_OFFSET);
                return Err(if is_new { self.start_over() } else { Halt::Probed });
            } else if found.offset <= awaited.offset
                && (found.offset, found.checksum) != (awaited.offset, awaited.checksum)
            {
                return Err(self.start_over());
            } else if found.offset < offset {
                return Ok(false);
            }
        }
        self.is_stream |= found.is_some() && self.asked == Some(Product::RabbitMq);
        let own: Option<Point> = found.map(|it| Point { offset: it.offset, landmark: found });
        self.pending.extend(own.or(self.next).map(|point| (tag, point)));
        self.next = own.map(|it| Point { offset: it.offset.saturating_add(1), ..it }).or(self.next);
        Ok(true)
    }
}

/// Searches the bytes first, so that ordinary messages are not decoded twice.
fn landmark_of(delivery: &Delivery, read_at: u64) -> Option<Landmark> {
    delivery.properties.as_bytes().windows(OFFSET.len()).find(|bytes| *bytes == OFFSET.as_bytes())?;
    let BasicProperties { headers, message_id, timestamp, .. } = delivery.properties.decode();
    let offset: i64 = headers?.get(OFFSET)?.as_int()?;
    let of_time: u32 = crc32c::crc32c(&timestamp.unwrap_or_default().to_be_bytes());
    let of_id: u32 = crc32c::crc32c_append(of_time, message_id.unwrap_or_default().as_bytes());
    let checksum: u32 = delivery.body.pieces().fold(of_id, |sum, it| crc32c::crc32c_append(sum, it));
    Some(Landmark { offset, checksum, read_at })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shovel(arguments: FieldTable, limit: Option<Limit>) -> LinkSpec {
        let mut spec = LinkSpec::between_fragments(ShortStr::from_static("a"), ShortStr::from_static("b"));
        spec.kind = Kind::Shovel { forward_header: None, timestamp_header: false, properties: Box::default(), limit };
        spec.source.consumer_arguments = arguments;
        spec.source.store_offset_as(ShortStr::from_static("link"));
        spec
    }

    fn start(value: impl Into<FieldValue>) -> FieldTable {
        FieldTable::new().with(OFFSET, value)
    }

    fn deliver(position: &mut Position, tag: u64, offset: i64) {
        assert_eq!(
            position.note_delivery(DeliveryTag(tag), Some(Landmark { offset, checksum: 7, read_at: 500 })),
            Ok(true)
        );
    }

    /// Subscribes as after a probe that has found nothing.
    fn subscribe_after_probe(position: &mut Position, spec: &LinkSpec) -> FieldTable {
        position.note_probed();
        position.subscribe(spec, Product::RabbitMq)
    }

    /// It has forwarded the messages up to offset 10, and has lost its connection.
    fn disconnected(spec: &LinkSpec) -> Position {
        let mut position = Position::default();
        position.subscribe(spec, Product::RabbitMq);
        position.check_declared(spec, false).unwrap();
        deliver(&mut position, 1, 10);
        position.note_ack(&Ack { tag: DeliveryTag(1), multiple: true });
        position.forget_connection(false);
        position
    }

    fn resubscribed(spec: &LinkSpec) -> Position {
        let mut position = disconnected(spec);
        assert_eq!(subscribe_after_probe(&mut position, spec), start(10_i64));
        position
    }

    #[test]
    fn a_stream_that_began_after_the_landmark_was_read_is_read_from_its_first_message() {
        let spec = shovel(start(3_i64), None);
        let (new, old) = ((Halt::Failed(RECREATED), start(FIRST)), (Halt::Probed, start(10_i64)));
        // The source's clock is ahead if it has the offset 8 among the later messages.
        for (offset, expected) in [(Some(0), &new), (Some(1), &new), (Some(8), &old), (Some(11), &old), (None, &old)] {
            let mut position = disconnected(&spec);
            assert_eq!(position.subscribe(&spec, Product::RabbitMq), start(FieldValue::Timestamp(501)));
            assert_eq!(position.check_deadline(Duration::ZERO, true), Ok(()));
            let halt = match offset.map(|offset| Landmark { offset, checksum: 7, read_at: 600 }) {
                None => position.check_deadline(PROBE_TIMEOUT, true).unwrap_err(),
                found => position.note_delivery(DeliveryTag(1), found).unwrap_err(),
            };
            position.forget_connection(false);
            assert_eq!(&(halt, subscribe_after_probe(&mut position, &spec)), expected, "{offset:?}");
        }
    }

    #[test]
    fn a_source_whose_offsets_are_not_read_is_not_asked_for_a_time() {
        let spec = shovel(FieldTable::new(), None);
        assert_eq!(disconnected(&spec).subscribe(&spec, Product::Understudy).get(OFFSET), Some(&10_i64.into()));
    }

    #[test]
    fn a_stream_without_the_landmark_is_read_from_its_first_message() {
        let spec = shovel(start(3_i64), None);
        for (offset, checksum, expected, next_start) in [
            (10, 7, Ok(false), start(10_i64)),
            (50, 8, Ok(true), start(50_i64)),
            (10, 8, Err(Halt::Failed(RECREATED)), start(FIRST)),
            (2, 7, Err(Halt::Failed(RECREATED)), start(FIRST)),
        ] {
            let mut position = resubscribed(&spec);
            assert_eq!(
                position.note_delivery(DeliveryTag(1), Some(Landmark { offset, checksum, read_at: 600 })),
                expected
            );
            position.forget_connection(false);
            assert_eq!(subscribe_after_probe(&mut position, &spec), next_start);
        }
    }

    #[test]
    fn the_landmark_is_overdue_after_a_minute_of_receiving() {
        let spec = shovel(FieldTable::new(), None);
        let mut position = resubscribed(&spec);
        let outcomes = [(0, true), (59, false), (60, true), (119, true), (120, true)]
            .map(|(second, is_receiving)| position.check_deadline(Duration::from_secs(second), is_receiving));
        assert_eq!(outcomes, [Ok(()), Ok(()), Ok(()), Ok(()), Err(Halt::Failed(RECREATED))]);
        assert_eq!(position.subscribe(&spec, Product::RabbitMq), start(FIRST));
    }

    #[test]
    fn another_broker_is_asked_for_the_first_unacknowledged_offset() {
        let (mut position, spec) = (Position::default(), shovel(FieldTable::new(), None));
        let reconnect = |position: &mut Position, may_be_deleted| {
            position.forget_connection(may_be_deleted);
            subscribe_after_probe(position, &spec)
        };
        assert_eq!(reconnect(&mut position, false), start(FIRST));
        (1..=4).zip(10..).for_each(|(tag, offset)| deliver(&mut position, tag, offset));
        position.note_ack(&Ack { tag: DeliveryTag(2), multiple: true });
        position.note_ack(&Ack { tag: DeliveryTag(4), multiple: false });
        for _ in 0..2 {
            assert_eq!(reconnect(&mut position, false), start(12_i64));
        }
        deliver(&mut position, 1, 12);
        position.note_ack(&Ack { tag: DeliveryTag(1), multiple: true });
        assert_eq!((reconnect(&mut position, false), position.place().offset), (start(12_i64), Some(13)));
        assert_eq!(reconnect(&mut position, true), start(FIRST));
    }

    #[test]
    fn a_successor_continues_at_the_first_unacknowledged_offset() {
        let (mut position, spec) = (Position::default(), shovel(start(3_i64), None));
        let continued = |position: &Position| {
            let mut successor = Position::default();
            successor.resume(position.place());
            assert!(successor.suggests_stream() && successor.place() == position.place());
            subscribe_after_probe(&mut successor, &spec)
        };
        position.subscribe(&spec, Product::RabbitMq);
        position.check_declared(&spec, false).unwrap();
        assert_eq!(continued(&position), start(3_i64));
        (1..=3).zip(10..).for_each(|(tag, offset)| deliver(&mut position, tag, offset));
        position.note_ack(&Ack { tag: DeliveryTag(2), multiple: false });
        assert_eq!(continued(&position), start(10_i64));
        position.note_ack(&Ack { tag: DeliveryTag(3), multiple: true });
        assert_eq!((continued(&position), position.place().offset), (start(12_i64), Some(13)));
        position.forget_connection(true);
        assert_eq!(continued(&position), start(0_i64));
    }

    #[test]
    fn a_stream_that_is_declared_again_is_read_from_its_first_message() {
        let (mut position, spec) = (Position::default(), shovel(start("next"), None));
        for (was_deleted, expected) in [(true, "next"), (false, "next"), (true, FIRST)] {
            position.forget_connection(was_deleted);
            assert_eq!(position.subscribe(&spec, Product::Understudy).get(OFFSET), Some(&expected.into()));
            position.check_declared(&spec, true).unwrap();
        }
    }

    #[test]
    fn the_default_start_is_withdrawn_once_per_connection_and_never_from_a_stream() {
        let (mut position, spec) = (Position::default(), shovel(FieldTable::new(), None));
        let refusal = Failure { is_refusal: true, ..Failure::new("406 invalid arg 'x-stream-offset'") };
        position.subscribe(&spec, Product::RabbitMq);
        assert!(position.withdraw_start(&refusal));
        assert_eq!(position.subscribe(&spec, Product::RabbitMq), FieldTable::new());
        assert!(!position.withdraw_start(&refusal));
        position.forget_connection(false);
        assert_eq!(position.subscribe(&spec, Product::RabbitMq), start(FIRST));
        deliver(&mut position, 1, 0);
        assert!(!position.withdraw_start(&refusal));
    }

    #[test]
    fn a_shovel_that_could_skip_messages_or_never_end_is_refused() {
        let length = Some(Limit::QueueLength);
        for (product, arguments, limit, expected) in [
            (Product::RabbitMq, start("next"), None, Err(RELATIVE_START)),
            (Product::Other, start("1h").with(OFFSET_TRACKING, true), None, Err(RELATIVE_START)),
            (Product::Understudy, start("last").with(OFFSET_TRACKING, false), None, Err(RELATIVE_START)),
            (Product::Understudy, start("next"), None, Ok(())),
            (Product::RabbitMq, start(5_i64), None, Ok(())),
            (Product::RabbitMq, FieldTable::new(), length, Err(NO_LENGTH)),
            (Product::Other, FieldTable::new().with(FILTER, "a"), length, Err(NO_LENGTH)),
            (Product::Other, FieldTable::new(), length, Ok(())),
        ] {
            let (mut position, spec) = (Position::default(), shovel(arguments, limit));
            position.subscribe(&spec, product);
            deliver(&mut position, 1, 7);
            assert_eq!(
                position.check_declared(&spec, product == Product::Understudy),
                expected,
                "{product:?} {spec:?}"
            );
        }
    }
}
