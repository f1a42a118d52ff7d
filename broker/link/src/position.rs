//! A shovel's position in a source that may be a stream. It may repeat messages, but must not skip any.
//!
//! Understudy stores the position under a name, and its ordinary queues ignore the arguments for that. At another broker, the
//! shovel needs a fixed start, and its caller stores its [`StreamPlace`]. AMQP 0-9-1 does not reveal a queue's type, so the
//! shovel asks for the first message, and subscribes again without that if RabbitMQ's ordinary queue refuses it.
//!
//! Another broker's stream may have been declared again while the shovel was away, so it continues there in [`Stage`]s.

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

/// RabbitMQ delivers nothing from a stream that ends before the start. Too short a wait would repeat a slow broker's stream.
const LANDMARK_TIMEOUT: Duration = Duration::from_secs(60);

/// A stream without new messages is silent in [`Stage::Later`], which therefore ends after this time, plus
/// [`LATER_PATIENCE`] times as long as the landmark took.
const LATER_TIMEOUT: Duration = Duration::from_secs(2);
const LATER_PATIENCE: u32 = 4;

/// What a connection asks another broker's stream for. AMQP 1.0 sets the start when it attaches, so each has its own connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The [`Landmark`]. The shovel starts over unless the stream has that message, or has since removed it.
    #[default]
    Landmark,
    /// The messages that were written after the landmark was read, for so long. A new stream with an equal message at the
    /// landmark's offset has its start among them. A clock that is ahead at the source repeats only that difference.
    Later(Duration),
    /// The first offset that the destination may lack.
    Offset,
}

/// Why the source's connection must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Halt {
    /// Connect again at once, and call [`Position::enter`].
    Next(Stage),
    /// Connect again at once. The stream lacks the landmark, and is read from its first message.
    Recreated,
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
    stage: Stage,
    /// The current subscription checks the stream, and has had no delivery.
    is_checking: bool,
    /// Since when the link could have received that delivery.
    waits_since: Option<Duration>,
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
        let at = |offset: i64| StreamStart::Offset(offset.max(0).cast_unsigned());
        Some(match (self.stage, landmark) {
            (Stage::Landmark, Some(it)) => at(it.offset),
            (Stage::Later(_), Some(it)) => StreamStart::Time(it.read_at.saturating_add(1).saturating_mul(1000)),
            _ => at(offset),
        })
    }

    /// It lasts for the next connection.
    pub(crate) fn enter(&mut self, stage: Stage) {
        self.stage = stage;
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
        if !self.reads_offsets() || self.ignores_start || self.next.is_none_or(|it| it.landmark.is_none()) {
            self.stage = Stage::Offset;
        }
        self.is_checking = self.stage != Stage::Offset;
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

    /// Fails if the message reveals a stream that the shovel must not consume, or must read from another position.
    pub(crate) fn check_delivery(
        &mut self,
        now: Duration,
        unix_seconds: u64,
        spec: &LinkSpec,
        delivery: &Delivery,
    ) -> Result<(), Halt> {
        if !self.reads_offsets() {
            return Ok(());
        }
        self.note_delivery(now, delivery.delivery_tag, landmark_of(delivery, unix_seconds))?;
        self.check(spec).map_err(Halt::Failed)
    }

    /// Fails if the first delivery is overdue. Time counts only while the link `is_receiving`.
    pub(crate) fn check_deadline(&mut self, now: Duration, is_receiving: bool) -> Result<(), Halt> {
        self.waits_since = (self.is_checking && is_receiving).then(|| self.waits_since.unwrap_or(now));
        match self.stage {
            _ if self.deadline().is_none_or(|at| now < at) => Ok(()),
            Stage::Landmark => Err(self.start_over()),
            _ => Err(Halt::Next(Stage::Offset)),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        Some(self.waits_since? + if let Stage::Later(timeout) = self.stage { timeout } else { LANDMARK_TIMEOUT })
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
        (self.stage, self.is_checking, self.waits_since) = (Stage::Landmark, false, None);
    }

    fn start_over(&mut self) -> Halt {
        self.forget_connection(true);
        Halt::Recreated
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
    fn note_delivery(&mut self, now: Duration, tag: DeliveryTag, found: Option<Landmark>) -> Result<(), Halt> {
        if std::mem::take(&mut self.is_checking)
            && let (Some(found), Some(Point { offset, landmark: Some(awaited) })) = (found, self.next)
        {
            let is_landmark: bool = (found.offset, found.checksum) == (awaited.offset, awaited.checksum);
            match self.stage {
                Stage::Landmark if !is_landmark && found.offset <= awaited.offset => return Err(self.start_over()),
                // An ordinary queue would count the deliveries of another connection against its limit.
                Stage::Landmark if is_landmark || self.is_stream => {
                    let took: Duration = self.waits_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
                    return Err(Halt::Next(Stage::Later(LATER_TIMEOUT + took * LATER_PATIENCE)));
                }
                Stage::Later(_) if found.offset > offset => return Err(Halt::Next(Stage::Offset)),
                _ => {}
            }
        }
        self.is_stream |= found.is_some() && self.asked == Some(Product::RabbitMq);
        let own: Option<Point> = found.map(|it| Point { offset: it.offset, landmark: found });
        self.pending.extend(own.or(self.next).map(|point| (tag, point)));
        self.next = own.map(|it| Point { offset: it.offset.saturating_add(1), ..it }).or(self.next);
        Ok(())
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

    fn arrive(position: &mut Position, second: u64, tag: u64, offset: i64, checksum: u32) -> Result<(), Halt> {
        let found = Landmark { offset, checksum, read_at: 500 };
        position.note_delivery(Duration::from_secs(second), DeliveryTag(tag), Some(found))
    }

    fn deliver(position: &mut Position, tag: u64, offset: i64) {
        assert_eq!(arrive(position, 0, tag, offset, 7), Ok(()));
    }

    /// Returns the arguments of the next connection.
    fn reconnect_after(outcome: Result<(), Halt>, position: &mut Position, spec: &LinkSpec) -> FieldTable {
        position.forget_connection(false);
        if let Err(Halt::Next(stage)) = outcome {
            position.enter(stage);
        }
        position.subscribe(spec, Product::RabbitMq)
    }

    /// It has forwarded the messages up to offset 10, and has subscribed again.
    fn resubscribed(spec: &LinkSpec) -> Position {
        let mut position = Position::default();
        position.subscribe(spec, Product::RabbitMq);
        position.check_declared(spec, false).unwrap();
        deliver(&mut position, 1, 10);
        position.note_ack(&Ack { tag: DeliveryTag(1), multiple: true });
        assert_eq!(reconnect_after(Ok(()), &mut position, spec), start(10_i64));
        position
    }

    #[test]
    fn a_stream_without_the_landmark_is_read_from_its_first_message() {
        let spec = shovel(start(3_i64), None);
        for (offset, checksum, expected, next_start) in [
            (10, 7, Err(Halt::Next(Stage::Later(LATER_TIMEOUT))), start(FieldValue::Timestamp(501))),
            (50, 8, Err(Halt::Next(Stage::Later(LATER_TIMEOUT))), start(FieldValue::Timestamp(501))),
            (10, 8, Err(Halt::Recreated), start(FIRST)),
            (2, 7, Err(Halt::Recreated), start(FIRST)),
        ] {
            let mut position = resubscribed(&spec);
            assert_eq!(arrive(&mut position, 0, 1, offset, checksum), expected);
            assert_eq!(reconnect_after(expected, &mut position, &spec), next_start);
        }
    }

    #[test]
    fn what_was_written_after_the_landmark_was_read_is_forwarded_whatever_its_offset() {
        let spec = shovel(start(3_i64), None);
        let backlog = Err(Halt::Next(Stage::Offset));
        for (offset, expected, continues_at) in [
            (Some(0), Ok(()), 0_i64),
            (Some(8), Ok(()), 8),
            (Some(11), Ok(()), 11),
            (Some(12), backlog, 11),
            (None, backlog, 11),
        ] {
            let mut position = resubscribed(&spec);
            let check = |position: &mut Position, second| position.check_deadline(Duration::from_secs(second), true);
            check(&mut position, 0).unwrap();
            reconnect_after(arrive(&mut position, 3, 1, 10, 7), &mut position, &spec);
            // The landmark took 3 s, so this stage lasts for 14 s.
            assert_eq!([check(&mut position, 3), check(&mut position, 16)], [Ok(()); 2]);
            let outcome = match offset {
                Some(offset) => arrive(&mut position, 16, 1, offset, 7),
                None => check(&mut position, 17),
            };
            assert_eq!((outcome, reconnect_after(outcome, &mut position, &spec)), (expected, start(continues_at)));
        }
    }

    #[test]
    fn the_landmark_is_overdue_after_a_minute_of_receiving() {
        let spec = shovel(FieldTable::new(), None);
        let mut position = resubscribed(&spec);
        let outcomes = [(0, true), (59, false), (60, true), (119, true), (120, true)]
            .map(|(second, is_receiving)| position.check_deadline(Duration::from_secs(second), is_receiving));
        assert_eq!(outcomes, [Ok(()), Ok(()), Ok(()), Ok(()), Err(Halt::Recreated)]);
        assert_eq!(position.subscribe(&spec, Product::RabbitMq), start(FIRST));
    }

    #[test]
    fn another_broker_is_asked_for_the_first_unacknowledged_offset() {
        let (mut position, spec) = (Position::default(), shovel(FieldTable::new(), None));
        let reconnect = |position: &mut Position, may_be_deleted| {
            position.forget_connection(may_be_deleted);
            position.enter(Stage::Offset);
            position.subscribe(&spec, Product::RabbitMq)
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
        assert_eq!((reconnect(&mut position, false), position.place().offset), (start(13_i64), Some(13)));
        assert_eq!(reconnect(&mut position, true), start(FIRST));
    }

    #[test]
    fn a_successor_continues_at_the_first_unacknowledged_offset() {
        let (mut position, spec) = (Position::default(), shovel(start(3_i64), None));
        let continued = |position: &Position| {
            let mut successor = Position::default();
            successor.resume(position.place());
            assert!(successor.suggests_stream() && successor.place() == position.place());
            successor.subscribe(&spec, Product::RabbitMq)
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
