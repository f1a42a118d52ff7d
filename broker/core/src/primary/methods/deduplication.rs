//! Validates and compares the deduplication arguments of declarations. A deduplicating exchange or queue drops a
//! message whose key it already knows, as in RabbitMQ's plugin and LavinMQ:
//!
//! | Declaration | Drops a message whose key is |
//! | --- | --- |
//! | Exchange of type `x-message-deduplication` (a fanout) | among the last `x-cache-size` keys, before routing |
//! | Any exchange with `x-message-deduplication: true` | the same |
//! | Queue with `x-message-deduplication: true` | that of a message in the queue, delivered or not |
//! | The same with `x-cache-size` | among the last `x-cache-size` keys |
//!
//! Exchanges require `x-cache-size`. The key is the value of the header `x-deduplication-header`, or of the header
//! named by the argument of that name. A message without it is never a duplicate. `x-cache-ttl`, as an argument or a
//! header, limits how long a key stays in the cache. An exchange treats a duplicate as matching no binding: its
//! alternate exchange gets the message, and a mandatory one is returned. A queue drops duplicates silently.
//!
//! A duplicate is confirmed, but never before its original, which the publisher may have sent to a primary that failed
//! before confirming it. The original is already in the log, so the confirm waits for a record that follows the
//! duplicate's arrival.
//!
//! The keys are replicated ([`crate::routing::dedup_keys`]). A queue derives its keys from the messages. An exchange's
//! keys are logged in a [`Seen`](understudy_record::Record::Seen) record before the message's, and neither takes effect
//! without the other. A publish that a full queue rejects leaves no keys at the exchanges, because its publisher will
//! retry.
//!
//! The messages of a transaction, and dead letters, are routed together before any is written.
//! [`RoutingBatch`](crate::routing::batch::RoutingBatch) tracks the keys that they add and remove.

use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{ExchangeKind, ShortStr};

use crate::arguments::{
    CACHE_PERSISTENCE, CACHE_SIZE, CACHE_TTL, DEDUPLICATION_HEADER, MAX_EXPIRY_MS, MESSAGE_DEDUPLICATION,
    assert_equivalent, whole_or_text,
};
use crate::bounds::MAX_CACHE_SIZE;
use crate::error::{Failure, precondition_failed};

/// Validates the arguments and returns whether they enable deduplication. `kind` is `None` for a queue. `object` names
/// the queue or exchange in errors, such as `queue 'q' in vhost '/'`.
pub(crate) fn deduplicates(kind: Option<ExchangeKind>, table: &FieldTable, object: &str) -> Result<bool, Failure> {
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

/// Checks that a redeclaration has the same deduplication settings. Each pair is whether deduplication is enabled, and
/// the arguments.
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
