//! The arguments and headers of streams, and how a session keeps a reader's position.

use understudy_record::{Index, QueueId};

use crate::{DeliveryId, FieldTable, FieldValue};

/// The consumer argument with a [`StreamStart`], and the header with a delivery's offset.
pub const OFFSET: &str = "x-stream-offset";
/// Replaces [`OFFSET`] with a time in Unix milliseconds. A timestamp of AMQP 0-9-1 has only seconds.
pub const TIME_MS: &str = "x-understudy-stream-time-ms";
/// The consumer argument that lists the wanted values of the header [`FILTER_VALUE`].
pub const FILTER: &str = "x-stream-filter";
pub const FILTER_VALUE: &str = "x-stream-filter-value";
pub const MATCH_UNFILTERED: &str = "x-stream-match-unfiltered";
/// The consumer argument that makes the broker store the offset, by default under the consumer tag.
pub const OFFSET_TRACKING: &str = "x-stream-automatic-offset-tracking";
pub const OFFSET_NAME: &str = "x-stream-offset-name";
/// The consumer argument that makes it wait while another consumer has its stored offset.
pub const SINGLE_ACTIVE: &str = "x-single-active-consumer";

/// The argument of `session.restore-consumer` that holds a [`ReaderPosition`].
const POSITION: &str = "x-understudy-stream-position";

/// Marks an index that stands for an offset. No log reaches it.
const OFFSET_BIT: u64 = 1 << 63;

/// Also set if the consumer stores its offset.
const NAMED_BIT: u64 = 1 << 62;

/// Where a consumer asks to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamStart {
    First,
    Last,
    Next,
    Offset(u64),
    /// The first message that arrived at this time or later, in Unix milliseconds.
    Time(u64),
    /// The same for this many milliseconds ago.
    Ago(u64),
}

impl StreamStart {
    /// `None` if the argument is invalid.
    pub fn of_arguments(arguments: &FieldTable) -> Option<Self> {
        let number = |value: &FieldValue| value.as_int().map(|number| number.max(0).cast_unsigned());
        match (arguments.get(TIME_MS), arguments.get(OFFSET)) {
            (Some(time), _) => number(time).map(Self::Time),
            (_, None) => Some(Self::Next),
            (_, Some(FieldValue::Timestamp(seconds))) => Some(Self::Time(seconds.saturating_mul(1000))),
            (_, Some(FieldValue::Text(text) | FieldValue::Binary(text))) => Self::named(str::from_utf8(text).ok()?),
            (_, Some(value)) => number(value).map(Self::Offset),
        }
    }

    /// Parses `first`, `last`, `next` or an [interval](interval_ms).
    pub fn named(text: &str) -> Option<Self> {
        match text {
            "first" => Some(Self::First),
            "last" => Some(Self::Last),
            "next" => Some(Self::Next),
            interval => interval_ms(interval).map(Self::Ago),
        }
    }
}

/// Parses a positive number with one of the units `Y`, `M`, `D`, `h`, `m` and `s`.
pub fn interval_ms(text: &str) -> Option<u64> {
    const DAY: u64 = 86_400;
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit())?);
    let units = [("Y", 365 * DAY), ("M", 30 * DAY), ("D", DAY), ("h", 3600), ("m", 60), ("s", 1)];
    let (_, seconds) = units.into_iter().find(|(name, _)| *name == unit)?;
    number.parse::<u64>().ok().filter(|number| *number > 0).map(|number| number.saturating_mul(seconds * 1000))
}

/// The index that identifies a stream's delivery. Unlike that of a queue's delivery, it is the same in every set.
pub const fn index_of_offset(offset: u64, is_named: bool) -> Index {
    Index(offset | OFFSET_BIT | if is_named { NAMED_BIT } else { 0 })
}

/// Whether the delivery went to a consumer that stores its offset.
pub const fn is_named_delivery(index: Index) -> bool {
    index.0 >= OFFSET_BIT | NAMED_BIT
}

/// `None` for a queue's delivery.
#[inline]
pub const fn offset_of_index(index: Index) -> Option<u64> {
    (index.0 & !NAMED_BIT).checked_sub(OFFSET_BIT)
}

/// A reader's next message is the first that has at least this offset and this arrival time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReaderPosition {
    pub offset: u64,
    pub time_ms: u64,
}

impl ReaderPosition {
    pub fn new(offset: u64, time_ms: u64) -> Self {
        Self { offset, time_ms }
    }

    /// The fields of the `session.delivery` that precedes `basic.consume-ok`.
    pub fn to_announcement(self) -> DeliveryId {
        DeliveryId { queue: QueueId(Index(self.time_ms)), index: Index(self.offset), requeues: u32::MAX }
    }

    pub fn of_announcement(DeliveryId { queue, index, requeues }: DeliveryId) -> Option<Self> {
        (requeues == u32::MAX).then_some(Self::new(index.0, queue.0.0))
    }

    pub fn add_to(self, arguments: FieldTable) -> FieldTable {
        arguments.with(POSITION, Vec::from([self.offset, self.time_ms].map(|it| FieldValue::I64(it.cast_signed()))))
    }

    pub fn of_arguments(arguments: &FieldTable) -> Option<Self> {
        let number = |at: usize| Some(arguments.get(POSITION)?.as_array()?.get(at)?.as_int()?.cast_unsigned());
        Some(Self::new(number(0)?, number(1)?))
    }
}
