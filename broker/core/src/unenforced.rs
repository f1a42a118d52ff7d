//! Warnings about arguments and policy keys that the broker stores but does not act on.

use bytes::Bytes;
use understudy_record::ExchangeKind;

use crate::arguments::{
    self, ALTERNATE_EXCHANGE, CACHE_PERSISTENCE, CACHE_SIZE, CACHE_TTL, CONSUMER_TIMEOUT, DEAD_LETTER_EXCHANGE,
    DEAD_LETTER_ROUTING_KEY, DEAD_LETTER_STRATEGY, DEDUPLICATION_HEADER, DELIVERY_LIMIT, EXPIRES, MAX_LENGTH,
    MAX_LENGTH_BYTES, MAX_PRIORITY, MESSAGE_DEDUPLICATION, MESSAGE_TTL, OVERFLOW, QUEUE_TYPE, REPLICATE,
    SINGLE_ACTIVE_CONSUMER,
};
use crate::routing::consistent_hash::{HASH_HEADER, HASH_PROPERTY};
use crate::routing::delay::{DELAYED_TYPE, MAX_DELAYED, routing_kind};

/// Names listed in one warning. A table can have thousands.
const MAX_LISTED: usize = 16;

const ENFORCED_ON_BOTH: [&str; 6] =
    [CACHE_PERSISTENCE, CACHE_SIZE, CACHE_TTL, DEDUPLICATION_HEADER, MESSAGE_DEDUPLICATION, REPLICATE];
const ENFORCED_ON_EXCHANGES: &[&str] = &[ALTERNATE_EXCHANGE, crate::command::BRIDGE_ID];

const ENFORCED_ON_QUEUES: &[&str] = &[
    arguments::AUTO_DELETE,
    arguments::OWNER,
    CONSUMER_TIMEOUT,
    DEAD_LETTER_EXCHANGE,
    DEAD_LETTER_ROUTING_KEY,
    DEAD_LETTER_STRATEGY,
    DELIVERY_LIMIT,
    EXPIRES,
    MAX_LENGTH,
    MAX_LENGTH_BYTES,
    MAX_PRIORITY,
    MESSAGE_TTL,
    OVERFLOW,
    QUEUE_TYPE,
    SINGLE_ACTIVE_CONSUMER,
    understudy_protocol::extension::DECLARED_ON_USE_ARGUMENT,
    understudy_protocol::extension::SUBSCRIPTION_ARGUMENT,
];

const ENFORCED_ON_STREAMS: &[&str] =
    &[CONSUMER_TIMEOUT, arguments::MAX_AGE, MAX_LENGTH_BYTES, QUEUE_TYPE, arguments::SEGMENT_SIZE];

pub(crate) fn exchange_arguments_without_effect(kind: ExchangeKind, arguments: &Bytes) -> Option<String> {
    let mut enforced = ENFORCED_ON_EXCHANGES.to_vec();
    if kind == ExchangeKind::DelayedMessage {
        enforced.extend([DELAYED_TYPE, MAX_DELAYED]);
    }
    if routing_kind(kind, arguments) == ExchangeKind::ConsistentHash && !kind.is_modulus_hash(arguments) {
        enforced.extend([HASH_HEADER, HASH_PROPERTY]);
    }
    arguments_without_effect(&kind.declaration(arguments).1, &enforced)
}

pub(crate) fn queue_arguments_without_effect(arguments: &Bytes) -> Option<String> {
    let is_stream = arguments::is_stream(&arguments::decode(arguments)?);
    let of_queues: Vec<&str> = [ENFORCED_ON_QUEUES, &arguments::DELIVERY_SETTINGS].concat();
    arguments_without_effect(arguments, if is_stream { ENFORCED_ON_STREAMS } else { &of_queues })
}

fn arguments_without_effect(arguments: &Bytes, enforced: &[&str]) -> Option<String> {
    let table = arguments::decode(arguments)?;
    let names = table.iter().map(|(name, _)| name.to_text());
    let names: Vec<_> =
        names.filter(|name| !enforced.contains(&&**name) && !ENFORCED_ON_BOTH.contains(&&**name)).collect();
    without_effect("argument", &names.iter().map(|name| &**name).collect::<Vec<_>>())
}

pub(crate) fn without_effect(noun: &str, names: &[&str]) -> Option<String> {
    let listed = names[..names.len().min(MAX_LISTED)].join("', '");
    match names.len() {
        0 => None,
        1 => Some(format!("{noun} '{listed}' is stored but has no effect")),
        2..=MAX_LISTED => Some(format!("{noun}s '{listed}' are stored but have no effect")),
        all => Some(format!("{noun}s '{listed}' and {} more are stored but have no effect", all - MAX_LISTED)),
    }
}
