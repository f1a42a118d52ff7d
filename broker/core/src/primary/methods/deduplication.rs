//! Message de-duplication: exchanges and queues that drop a message when they know its key already. As RabbitMQ's plugin and
//! LavinMQ have it:
//!
//! | declared | what is dropped |
//! | --- | --- |
//! | an exchange of type `x-message-deduplication` (a fanout), or of any with `x-message-deduplication: true`; both with `x-cache-size` | what has one of the last so many keys, before it is routed |
//! | a queue with `x-message-deduplication: true` | what has the key of a message in it, delivered or not |
//! | the same with `x-cache-size` | what has one of the last so many keys |
//!
//! The key is the value of the message's header `x-deduplication-header`, or of the one that the argument of that name names. A
//! message without it is nobody's duplicate. `x-cache-ttl`, as argument or header, bounds how long one of the last so many is
//! remembered. An exchange that drops a message has no binding that takes it: so its alternate gets the message, and a
//! mandatory one is returned. A queue drops in silence.
//!
//! A duplicate is confirmed, but never before its original: the publisher may have it from a primary that died before it could
//! confirm. The original is in the log already, so the confirm waits for the log as it is when the duplicate comes.
//!
//! What is known is replicated ([`crate::keys`]). What is in a queue follows from the message itself; what has passed an
//! exchange stands in a record before that of the message ([`Record::Seen`]), so that no history has one without the other. A
//! publish that a full queue refuses leaves nothing at the exchanges: its publisher will try again.
//!
//! Several messages can be decided about before any of them is written: a transaction's, and dead letters. [`RoutingBatch`] knows
//! what these bring and take away.

use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{ExchangeKind, ShortStr};

use crate::arguments::{
    CACHE_PERSISTENCE, CACHE_SIZE, CACHE_TTL, DEDUPLICATION_HEADER, MAX_EXPIRY_MS, MESSAGE_DEDUPLICATION,
    assert_equivalent, whole_or_text,
};
use crate::bounds::{DEDUPLICATION_SINCE, MAX_CACHE_SIZE};
use crate::context::Context;
use crate::error::{Failure, precondition_failed};

/// Whether an exchange, if `kind` is given, or a queue is to drop duplicates. `object`: `queue 'q' in vhost '/'`.
pub(crate) fn deduplicates(
    cx: &Context,
    kind: Option<ExchangeKind>,
    table: &FieldTable,
    object: &str,
) -> Result<bool, Failure> {
    let invalid = |name: &str, why: String| precondition_failed(format!("invalid arg '{name}' for {object}: {why}"));
    let by_kind = kind == Some(ExchangeKind::MessageDeduplication);
    let asked = match table.get(MESSAGE_DEDUPLICATION) {
        None => false,
        Some(value) => value.as_bool().ok_or_else(|| {
            invalid(MESSAGE_DEDUPLICATION, format!("it is a {}; set it to true or false", value.type_name()))
        })?,
    };
    if !by_kind && !asked {
        return Ok(false);
    }
    if cx.cluster_version < DEDUPLICATION_SINCE {
        let what = if by_kind { "type" } else { MESSAGE_DEDUPLICATION };
        let why = format!("deduplication needs cluster version {DEDUPLICATION_SINCE}; upgrade all replicas first");
        return Err(invalid(what, why));
    }
    let number = |name, most: u64, what: &str| match table.get(name) {
        None => Ok(None),
        Some(value) => match whole_or_text(value).filter(|number| (1..=most).contains(number)) {
            Some(number) => Ok(Some(number)),
            None => Err(invalid(name, format!("set {what}, an integer from 1 to {most}"))),
        },
    };
    let keys = "how many keys are remembered";
    let size = number(CACHE_SIZE, MAX_CACHE_SIZE, keys)?;
    let ttl = number(CACHE_TTL, MAX_EXPIRY_MS.unsigned_abs(), "how many milliseconds a key is remembered")?;
    if kind.is_some() && size.is_none() {
        return Err(invalid(CACHE_SIZE, format!("it is missing; set {keys}, an integer from 1 to {MAX_CACHE_SIZE}")));
    }
    if size.is_none() && ttl.is_some() {
        let why = format!("without {CACHE_SIZE} a key is remembered as long as its message; set both or neither");
        return Err(invalid(CACHE_TTL, why));
    }
    if let Some(value) = table.get(CACHE_PERSISTENCE)
        && !matches!(value.as_str(), Some("disk" | "memory"))
    {
        return Err(invalid(CACHE_PERSISTENCE, "set 'disk' or 'memory', which are the same here".to_owned()));
    }
    if let Some(value) = table.get(DEDUPLICATION_HEADER)
        && value.as_str().is_none_or(|name| name.is_empty() || name.len() > ShortStr::MAX_BYTES)
    {
        return Err(invalid(DEDUPLICATION_HEADER, "set the name of a header".to_owned()));
    }
    Ok(true)
}

/// A declare of what exists: it drops the same duplicates. Whether, and the arguments, of each.
pub(crate) fn assert_same_deduplication(
    (received, received_table): (bool, &FieldTable),
    (current, current_table): (bool, &FieldTable),
    object: &str,
) -> Result<(), Failure> {
    if received != current {
        let declared_before = received && current_table.get(MESSAGE_DEDUPLICATION) == Some(&FieldValue::Bool(true));
        let cure = match declared_before {
            true => "; it was declared before all replicas supported the argument: delete it and declare it again",
            false => "",
        };
        return Err(precondition_failed(format!(
            "inequivalent arg '{MESSAGE_DEDUPLICATION}' for {object}: received '{received}' but current is '{current}'{cure}"
        )));
    }
    let number = |name: &str, table: &FieldTable| table.get(name).and_then(whole_or_text);
    let differs = |name: &&'static str| match *name {
        DEDUPLICATION_HEADER => true,
        name => number(name, received_table) != number(name, current_table),
    };
    let mut compared = [CACHE_SIZE, CACHE_TTL, DEDUPLICATION_HEADER].into_iter().filter(|_| received).filter(differs);
    compared.try_for_each(|name| assert_equivalent(name, received_table, current_table, object))
}
