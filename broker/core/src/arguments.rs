//! Validates the argument tables of declares, binds and consumes, and compares those of repeated declarations. Values
//! are checked as in RabbitMQ, even for arguments that have no effect here (see [`crate::unenforced`]).

pub(crate) mod ordering;
pub(crate) mod retry;

use bytes::{BufMut, Bytes, BytesMut};
use understudy_protocol::extension::{DECLARED_ON_USE_ARGUMENT, SUBSCRIPTION_ARGUMENT};
use understudy_protocol::stream::interval_ms;
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::Replicate;

use crate::error::{Failure, malformed_table, precondition_failed};

/// Largest expiry or TTL, in milliseconds: ten years.
pub(crate) const MAX_EXPIRY_MS: i64 = 10 * 365 * 24 * 3600 * 1000;

const HIGHEST_PRIORITY: i64 = 255;

type Check = fn(&FieldValue, &FieldTable) -> Result<(), String>;

const QUEUE_ARGUMENTS: [(&str, Check); 19] = [
    (EXPIRES, check_expires),
    (MESSAGE_TTL, check_ttl),
    (DEAD_LETTER_EXCHANGE, check_text),
    (DEAD_LETTER_ROUTING_KEY, check_dead_letter_key),
    (DEAD_LETTER_STRATEGY, check_dead_letter_strategy),
    (MAX_LENGTH, check_not_negative),
    (MAX_LENGTH_BYTES, check_not_negative),
    ("x-max-in-memory-length", check_not_negative),
    ("x-max-in-memory-bytes", check_not_negative),
    (MAX_PRIORITY, check_max_priority),
    (OVERFLOW, check_overflow),
    ("x-queue-mode", check_queue_mode),
    ("x-queue-version", check_queue_version),
    ("x-queue-master-locator", check_text),
    (SINGLE_ACTIVE_CONSUMER, check_bool),
    (QUEUE_TYPE, check_queue_type),
    (DELIVERY_LIMIT, check_int), // a negative value means no limit, as in RabbitMQ 4
    (CONSUMER_TIMEOUT, check_not_negative),
    (SUBSCRIPTION_ARGUMENT, check_text),
];

/// Arguments that are also policy keys, without their prefix.
pub(crate) const DELIVERY_SETTINGS: [&str; 7] =
    [retry::TYPE, retry::MIN, retry::MAX, retry::MULTIPLIER, retry::JITTER, ordering::MODE, ordering::KEY];

/// Queues accept these with any value.
const STREAM_ARGUMENTS: [(&str, Check); 2] = [(MAX_AGE, check_max_age), (SEGMENT_SIZE, check_not_negative)];

/// Those of [`QUEUE_ARGUMENTS`] that a stream accepts.
const SHARED_WITH_STREAMS: [&str; 3] = [QUEUE_TYPE, MAX_LENGTH_BYTES, CONSUMER_TIMEOUT];

/// RabbitMQ lets a redeclaration differ in these. The first declaration's value stays.
const NOT_COMPARED: [&str; 2] = [CONSUMER_TIMEOUT, "x-queue-master-locator"];

const CONSUMER_ARGUMENTS: [(&str, Check); 2] = [(PRIORITY, check_int), ("x-cancel-on-ha-failover", check_bool)];

pub(crate) const QUEUE_TYPE: &str = "x-queue-type";
/// RabbitMQ takes it for classic, and writes it into its exports.
const UNDEFINED_TYPE: &str = "undefined";
pub(crate) const ALTERNATE_EXCHANGE: &str = "alternate-exchange";
pub(crate) const REPLICATE: &str = "x-understudy-replicate";
pub(crate) const PRIORITY: &str = "x-priority";
pub(crate) const SINGLE_ACTIVE_CONSUMER: &str = "x-single-active-consumer";
pub(crate) const MAX_LENGTH: &str = "x-max-length";
pub(crate) const MAX_LENGTH_BYTES: &str = "x-max-length-bytes";
pub(crate) const MAX_AGE: &str = "x-max-age";
pub(crate) const SEGMENT_SIZE: &str = "x-stream-max-segment-size-bytes";
pub(crate) const OVERFLOW: &str = "x-overflow";
pub(crate) const DEAD_LETTER_EXCHANGE: &str = "x-dead-letter-exchange";
pub(crate) const DEAD_LETTER_ROUTING_KEY: &str = "x-dead-letter-routing-key";
pub(crate) const DEAD_LETTER_STRATEGY: &str = "x-dead-letter-strategy";
pub(crate) const AT_LEAST_ONCE: &str = "at-least-once";
pub(crate) const DEAD_LETTER_STRATEGIES: [&str; 2] = ["at-most-once", AT_LEAST_ONCE];
pub(crate) const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";
pub(crate) const EXPIRES: &str = "x-expires";
/// Marks the fragments of an exclusive queue, and identifies its connection or session. The broker adds it.
pub(crate) const OWNER: &str = "x-understudy-owner";
/// Stands for the auto-delete flag of a fragment. A primary would act on the flag, and delete only its own
/// fragment.
pub(crate) const AUTO_DELETE: &str = "x-understudy-auto-delete";
pub(crate) const MESSAGE_TTL: &str = "x-message-ttl";
pub(crate) const MAX_PRIORITY: &str = "x-max-priority";
pub(crate) const DELIVERY_LIMIT: &str = "x-delivery-limit";
/// A queue and exchange argument, checked in [`crate::primary::methods::deduplication`]. Also an exchange type.
pub(crate) const MESSAGE_DEDUPLICATION: &str = "x-message-deduplication";
pub(crate) const CACHE_SIZE: &str = "x-cache-size";
/// Also a message header.
pub(crate) const CACHE_TTL: &str = "x-cache-ttl";
pub(crate) const CACHE_PERSISTENCE: &str = "x-cache-persistence";
pub(crate) const DEDUPLICATION_HEADER: &str = "x-deduplication-header";

/// Decodes a table that has no length prefix. `None` if it is malformed.
pub fn decode(arguments: &Bytes) -> Option<FieldTable> {
    let mut whole = BytesMut::with_capacity(4 + arguments.len());
    whole.put_u32(u32::try_from(arguments.len()).ok()?);
    whole.extend_from_slice(arguments);
    FieldTable::from_bytes(&whole.freeze()).ok()
}

/// The inverse of [`decode`].
pub(crate) fn encode(table: &FieldTable) -> Bytes {
    table.to_bytes().slice(4..)
}

/// Sorts the arguments by name. Many clients keep them in maps and send them in a different order each time.
pub(crate) fn sorted(arguments: &Bytes) -> Result<Bytes, Failure> {
    let table = decode(arguments).ok_or_else(malformed_table)?;
    if table.iter().is_sorted_by_key(|(name, _)| name.as_bytes()) {
        return Ok(arguments.clone());
    }
    let mut fields: Vec<_> = table.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    fields.sort_by(|(a, _), (b, _)| a.as_bytes().cmp(b.as_bytes()));
    Ok(encode(&fields.into_iter().collect()))
}

/// `object` names the queue in errors, such as `queue 'q' in vhost '/'`.
pub(crate) fn check_queue(table: &FieldTable, object: &str) -> Result<(), Failure> {
    check_exchange_name(DEAD_LETTER_EXCHANGE, table, object)?;
    check(&QUEUE_ARGUMENTS, table, object)?;
    DELIVERY_SETTINGS.into_iter().try_for_each(|name| {
        let checked = table.get(name).and_then(|value| check_delivery_setting(name, value)).unwrap_or(Ok(()));
        checked.map_err(|allowed| precondition_failed(format!("invalid arg '{name}' for {object}: {allowed}")))
    })
}

/// An error says what is allowed. `None` if `name` is not in [`DELIVERY_SETTINGS`].
pub(crate) fn check_delivery_setting(name: &str, value: &FieldValue) -> Option<Result<(), String>> {
    retry::check(name, value).or_else(|| ordering::check(name, value))
}

pub(crate) fn is_stream(table: &FieldTable) -> bool {
    table.get(QUEUE_TYPE).and_then(FieldValue::as_str) == Some("stream")
}

/// In addition to [`check_queue`].
pub(crate) fn check_stream(table: &FieldTable, object: &str) -> Result<(), Failure> {
    let of_queues = QUEUE_ARGUMENTS.iter().map(|(name, _)| *name).filter(|name| !SHARED_WITH_STREAMS.contains(name));
    let partial = table.get(REPLICATE).filter(|mode| mode.as_str() != Some("all")).map(|_| REPLICATE);
    match of_queues
        .chain(DELIVERY_SETTINGS)
        .chain([MESSAGE_DEDUPLICATION, "x-quorum-initial-group-size"])
        .find(|name| table.contains(name))
        .or(partial)
    {
        Some(name) => Err(not_for_streams(name, object)),
        None => check(&STREAM_ARGUMENTS, table, object),
    }
}

pub(crate) fn not_for_streams(name: &str, object: &str) -> Failure {
    precondition_failed(format!("invalid arg '{name}' for {object} of queue type rabbit_stream_queue"))
}

pub(crate) fn check_consumer(table: &FieldTable, object: &str) -> Result<(), Failure> {
    check(&CONSUMER_ARGUMENTS, table, object)
}

/// Checks the type of an argument that names an exchange.
pub(crate) fn check_exchange_name(name: &str, table: &FieldTable, object: &str) -> Result<(), Failure> {
    match table.get(name) {
        Some(value) if value.as_str().is_none() => {
            let kind = value.type_name();
            Err(precondition_failed(format!("invalid type '{kind}' for arg '{name}' in {object}")))
        }
        _ => Ok(()),
    }
}

pub(crate) fn consumer_priority(table: &FieldTable) -> i64 {
    table.get(PRIORITY).and_then(FieldValue::as_int).unwrap_or(0)
}

fn check(known: &[(&str, Check)], table: &FieldTable, object: &str) -> Result<(), Failure> {
    for (name, check) in known {
        if let Some(value) = table.get(name) {
            check(value, table)
                .map_err(|why| precondition_failed(format!("invalid arg '{name}' for {object}: {why}")))?;
        }
    }
    Ok(())
}

/// Checks a redeclaration: known arguments must have the same values, except those in [`NOT_COMPARED`].
pub(crate) fn assert_queue_equivalent(
    received: &FieldTable,
    current: &FieldTable,
    object: &str,
) -> Result<(), Failure> {
    let of_streams = STREAM_ARGUMENTS.iter().filter(|_| is_stream(current));
    // Nobody has asked for the priorities of such a queue.
    let omits_priorities: bool = current.contains(DECLARED_ON_USE_ARGUMENT) && !received.contains(MAX_PRIORITY);
    let is_compared = |name: &str| !(NOT_COMPARED.contains(&name) || omits_priorities && name == MAX_PRIORITY);
    let names = QUEUE_ARGUMENTS.iter().chain(of_streams).map(|(name, _)| *name).chain(DELIVERY_SETTINGS);
    names.filter(|name| is_compared(name)).try_for_each(|name| assert_equivalent(name, received, current, object))
}

pub(crate) fn assert_equivalent(
    name: &str,
    received: &FieldTable,
    current: &FieldTable,
    object: &str,
) -> Result<(), Failure> {
    let (received, current) = (received.get(name), current.get(name));
    let is_classic =
        |value: &FieldValue| name == QUEUE_TYPE && matches!(value.as_str(), Some("classic" | UNDEFINED_TYPE));
    let same = match (received, current) {
        (Some(received), Some(current)) => same_value(received, current) || is_classic(received) && is_classic(current),
        // A queue without a type is a classic one.
        (Some(given), None) => is_classic(given),
        // A declaration without a type matches either type, so a change of the virtual host's default breaks no client.
        (None, Some(kind)) => name == QUEUE_TYPE && kind.as_str() != Some("stream"),
        (None, None) => true,
    };
    if same {
        return Ok(());
    }
    let (received, current) = match (received, current) {
        (Some(received), Some(current)) => (quoted(received), quoted(current)),
        (None, Some(current)) if name == QUEUE_TYPE => ("'classic'".to_owned(), quoted(current)),
        (received, current) => (described(received), described(current)),
    };
    Err(precondition_failed(format!(
        "inequivalent arg '{name}' for {object}: received {received} but current is {current}"
    )))
}

/// Compares two values, ignoring integer width and string type, which vary between clients.
pub(crate) fn same_value(one: &FieldValue, other: &FieldValue) -> bool {
    match (whole(one), whole(other)) {
        (Some(one), Some(other)) => return one == other,
        (None, None) => {}
        _ => return false,
    }
    match (one.as_bytes(), other.as_bytes()) {
        (Some(one), Some(other)) => one == other,
        _ => one == other,
    }
}

/// The value of an integer or a timestamp.
pub(crate) fn whole(value: &FieldValue) -> Option<i64> {
    match value {
        FieldValue::Timestamp(seconds) => i64::try_from(*seconds).ok(),
        value => value.as_int(),
    }
}

/// A non-negative integer, which may be given as text.
pub(crate) fn whole_or_text(value: &FieldValue) -> Option<u64> {
    match value.as_str() {
        Some(text) => text.parse().ok(),
        None => value.as_int().and_then(|value| u64::try_from(value).ok()),
    }
}

/// Compares a property of the object itself, such as `durable`. The error quotes the values without their type.
pub(crate) fn assert_same(name: &str, received: &str, current: &str, object: &str) -> Result<(), Failure> {
    if received == current {
        return Ok(());
    }
    Err(precondition_failed(format!(
        "inequivalent arg '{name}' for {object}: received '{received}' but current is '{current}'"
    )))
}

fn quoted(value: &FieldValue) -> String {
    match value {
        FieldValue::Void => "none".to_owned(),
        value => format!("'{}'", plain(value)),
    }
}

fn described(value: Option<&FieldValue>) -> String {
    value.map_or("none".to_owned(), |value| format!("the value '{}' of type '{}'", plain(value), value.type_name()))
}

fn plain(value: &FieldValue) -> String {
    match (value.as_int(), value.as_bool(), value.as_bytes()) {
        (Some(value), ..) => value.to_string(),
        (_, Some(value), _) => value.to_string(),
        (.., Some(value)) => String::from_utf8_lossy(value).into_owned(),
        _ => value.to_string(),
    }
}

/// Checks the `expiration` property: a whole number of milliseconds as text, with an optional sign.
pub(crate) fn check_expiration(text: &str) -> Result<(), Failure> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let digits = unsigned.find(|c: char| !c.is_ascii_digit()).unwrap_or(unsigned.len());
    let (number, rest) = unsigned.split_at(digits);
    let significant = number.trim_start_matches('0');
    let why = match significant.parse::<i64>() {
        _ if number.is_empty() => "no_integer".to_owned(),
        _ if !rest.is_empty() => format!("{{leftover_string,{rest:?}}}"),
        _ if significant.is_empty() => return Ok(()),
        _ if text.starts_with('-') => format!("{{value_negative,-{significant}}}"),
        Ok(value) if value <= MAX_EXPIRY_MS => return Ok(()),
        _ => format!("{{value_too_large,{significant}}}"),
    };
    Err(precondition_failed(format!("invalid expiration '{text}': {why}")))
}

fn int(value: &FieldValue) -> Result<i64, String> {
    value.as_int().ok_or_else(|| format!("\"expected integer, got {}\"", value.type_name()))
}

fn text(value: &FieldValue) -> Result<&str, String> {
    value.as_str().ok_or_else(|| format!("{{unacceptable_type,{}}}", value.type_name()))
}

fn check_int(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    int(value).map(|_| ())
}

fn check_bool(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    value.as_bool().map(|_| ()).ok_or_else(|| format!("{{unacceptable_type,{}}}", value.type_name()))
}

fn check_text(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    text(value).map(|_| ())
}

fn check_not_negative(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    match int(value)? {
        value if value < 0 => Err(format!("{{value_negative,{value}}}")),
        _ => Ok(()),
    }
}

fn check_ttl(value: &FieldValue, table: &FieldTable) -> Result<(), String> {
    check_not_negative(value, table)?;
    match int(value)? {
        value if value > MAX_EXPIRY_MS => Err(format!("{{value_too_large,{value}}}")),
        _ => Ok(()),
    }
}

fn check_expires(value: &FieldValue, table: &FieldTable) -> Result<(), String> {
    match int(value)? {
        0 => Err("{value_zero,0}".to_owned()),
        _ => check_ttl(value, table),
    }
}

fn check_max_priority(value: &FieldValue, table: &FieldTable) -> Result<(), String> {
    check_not_negative(value, table)?;
    match int(value)? {
        value if value > HIGHEST_PRIORITY => Err(format!("{{max_value_exceeded,{value}}}")),
        _ => Ok(()),
    }
}

fn check_dead_letter_key(value: &FieldValue, table: &FieldTable) -> Result<(), String> {
    text(value)?;
    match table.contains("x-dead-letter-exchange") {
        true => Ok(()),
        false => Err("routing_key_but_no_dlx_defined".to_owned()),
    }
}

fn check_dead_letter_strategy(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    match DEAD_LETTER_STRATEGIES.contains(&text(value)?) {
        true => Ok(()),
        false => Err("invalid_dlx_strategy".to_owned()),
    }
}

fn check_max_age(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    interval_ms(text(value)?).map(drop).ok_or_else(|| "invalid_max_age".to_owned())
}

fn check_overflow(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    Overflow::from_name(text(value)?).map(drop).ok_or_else(|| "invalid_overflow".to_owned())
}

fn check_queue_mode(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    match text(value)? {
        "default" | "lazy" => Ok(()),
        other => Err(format!("\"unsupported queue mode '{other}'\"")),
    }
}

fn check_queue_version(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    match int(value)? {
        1 | 2 => Ok(()),
        other => Err(format!("\"unsupported queue version '{other}'\"")),
    }
}

fn check_queue_type(value: &FieldValue, _: &FieldTable) -> Result<(), String> {
    match text(value)? {
        "classic" | "quorum" | "stream" | UNDEFINED_TYPE => Ok(()),
        other => Err(format!("\"unsupported queue type '{other}'\"")),
    }
}

/// The handling of a publish to a full queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Overflow {
    /// The message is accepted, and the oldest messages are dropped.
    #[default]
    DropHead,
    RejectPublish,
    /// The message is rejected and dead-lettered.
    RejectPublishAndDeadLetter,
}

impl Overflow {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        match name {
            "drop-head" => Some(Self::DropHead),
            "reject-publish" => Some(Self::RejectPublish),
            "reject-publish-dlx" => Some(Self::RejectPublishAndDeadLetter),
            _ => None,
        }
    }
}

/// Parses the value used in arguments and policies.
pub(crate) fn replicate_named(name: &str) -> Option<Replicate> {
    match name {
        "all" => Some(Replicate::All),
        "configuration" => Some(Replicate::Configuration),
        "none" => Some(Replicate::Nothing),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use understudy_record::ShortStr;

    use super::*;

    fn table(name: &str, value: FieldValue) -> FieldTable {
        let mut table = FieldTable::new();
        table.insert(ShortStr::try_from(name).unwrap(), value);
        table
    }

    fn longstr(text: &'static str) -> FieldValue {
        FieldValue::Text(Bytes::from_static(text.as_bytes()))
    }

    fn refusal(result: Result<(), Failure>) -> String {
        result.map_or_else(|failure| failure.text(), |()| "ok".to_owned())
    }

    #[test]
    fn values_of_known_arguments_are_checked() {
        let why = |name, value| {
            let text = refusal(check_queue(&table(name, value), "queue 'q' in vhost '/'"));
            text.rsplit_once("in vhost '/': ").map_or(text.clone(), |(_, why)| why.to_owned())
        };
        assert_eq!(why(EXPIRES, FieldValue::I32(0)), "{value_zero,0}");
        assert_eq!(why(EXPIRES, FieldValue::I32(-1)), "{value_negative,-1}");
        assert_eq!(why(EXPIRES, longstr("1")), "\"expected integer, got longstr\"");
        assert_eq!(why(MESSAGE_TTL, FieldValue::I32(0)), "ok");
        assert_eq!(why("x-max-length", FieldValue::I64(-2)), "{value_negative,-2}");
        assert_eq!(why(MAX_PRIORITY, FieldValue::I32(256)), "{max_value_exceeded,256}");
        assert_eq!(why(DEAD_LETTER_ROUTING_KEY, longstr("k")), "routing_key_but_no_dlx_defined");
        assert_eq!(why("x-overflow", longstr("spill")), "invalid_overflow");
        assert_eq!(why("x-single-active-consumer", FieldValue::I32(1)), "{unacceptable_type,signedint}");
        assert_eq!(why(MESSAGE_TTL, FieldValue::I64(315_360_000_000)), "ok", "ten years");
        assert_eq!(why(MESSAGE_TTL, FieldValue::I64(315_360_000_001)), "{value_too_large,315360000001}");
        assert_eq!(why(DELIVERY_LIMIT, FieldValue::I32(-1)), "ok", "no limit");
        assert_eq!(why(DELIVERY_LIMIT, longstr("-1")), "\"expected integer, got longstr\"");
        assert_eq!(why("x-queue-version", FieldValue::I32(3)), "\"unsupported queue version '3'\"");
        assert_eq!(
            refusal(check_queue(&table("x-dead-letter-exchange", FieldValue::I32(5)), "queue 'q' in vhost '/'")),
            "PRECONDITION_FAILED - invalid type 'signedint' for arg 'x-dead-letter-exchange' in queue 'q' in vhost '/'"
        );
        assert_eq!(why("x-unheard-of", FieldValue::Void), "ok", "unknown arguments are kept, not judged");
    }

    #[test]
    fn a_redeclare_with_other_arguments_is_refused_in_rabbitmq_s_words() {
        let (none, some) = (FieldTable::new(), table(EXPIRES, FieldValue::I64(60_000)));
        assert_eq!(
            refusal(assert_queue_equivalent(&none, &some, "queue 'q' in vhost '/'")),
            "PRECONDITION_FAILED - inequivalent arg 'x-expires' for queue 'q' in vhost '/': \
             received none but current is the value '60000' of type 'long'"
        );
        assert_eq!(
            refusal(assert_queue_equivalent(&table(EXPIRES, longstr("a")), &some, "queue 'q' in vhost '/'")),
            "PRECONDITION_FAILED - inequivalent arg 'x-expires' for queue 'q' in vhost '/': \
             received 'a' but current is '60000'"
        );
        assert_eq!(
            refusal(assert_queue_equivalent(&table(EXPIRES, FieldValue::F64(7.0)), &some, "queue 'q' in vhost '/'")),
            "PRECONDITION_FAILED - inequivalent arg 'x-expires' for queue 'q' in vhost '/': \
             received '7.0' but current is '60000'"
        );
        assert_eq!(refusal(assert_queue_equivalent(&table(EXPIRES, FieldValue::I32(60_000)), &some, "q")), "ok");
        let binary = FieldValue::Binary(Bytes::from_static(b"lazy"));
        let lazy = table("x-queue-mode", longstr("lazy"));
        assert_eq!(refusal(assert_queue_equivalent(&table("x-queue-mode", binary), &lazy, "q")), "ok");
        assert_eq!(refusal(assert_queue_equivalent(&table(QUEUE_TYPE, longstr("classic")), &none, "q")), "ok");
        let quorum = table(QUEUE_TYPE, longstr("quorum"));
        assert_ne!(refusal(assert_queue_equivalent(&quorum, &none, "q")), "ok");
        assert_ne!(refusal(assert_queue_equivalent(&table(QUEUE_TYPE, longstr("classic")), &quorum, "q")), "ok");
        assert_eq!(refusal(assert_queue_equivalent(&none, &quorum, "q")), "ok", "it takes the type there is");
    }

    #[test]
    fn an_expiration_is_a_whole_number() {
        let why = |text| refusal(check_expiration(text));
        for good in ["60000", "0", "-0", "+5", "00010", "315360000000"] {
            assert_eq!(why(good), "ok");
        }
        assert_eq!(why("later"), "PRECONDITION_FAILED - invalid expiration 'later': no_integer");
        assert_eq!(why("1000.5"), "PRECONDITION_FAILED - invalid expiration '1000.5': {leftover_string,\".5\"}");
        assert_eq!(
            why("+0999999999999"),
            "PRECONDITION_FAILED - invalid expiration '+0999999999999': {value_too_large,999999999999}"
        );
        assert_eq!(why("-7"), "PRECONDITION_FAILED - invalid expiration '-7': {value_negative,-7}");
        assert_eq!(why("-5x"), "PRECONDITION_FAILED - invalid expiration '-5x': {leftover_string,\"x\"}");
        assert_eq!(why("-"), "PRECONDITION_FAILED - invalid expiration '-': no_integer");
    }
}
