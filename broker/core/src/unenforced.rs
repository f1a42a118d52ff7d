//! Warnings about arguments and policy keys that the broker stores but does not act on.

use bytes::Bytes;
use understudy_protocol::FieldTable;
use understudy_record::ExchangeKind;

use crate::arguments::{
    self, ALTERNATE_EXCHANGE, CACHE_PERSISTENCE, CACHE_SIZE, CACHE_TTL, CONSUMER_TIMEOUT, DEAD_LETTER_EXCHANGE,
    DEAD_LETTER_ROUTING_KEY, DEAD_LETTER_STRATEGY, DEDUPLICATION_HEADER, DELIVERY_LIMIT, EXPIRES, MAX_LENGTH,
    MAX_LENGTH_BYTES, MAX_PRIORITY, MESSAGE_DEDUPLICATION, MESSAGE_TTL, OVERFLOW, QUEUE_TYPE, REPLICATE,
    SINGLE_ACTIVE_CONSUMER,
};
use crate::bounds::EXTENDED_RECORDS_SINCE;
use crate::queue::ordering::rules as ordering;
use crate::queue::rules::{QueueRules, delivery_setting};
use crate::queue::{Queue, retry};
use crate::routing::consistent_hash::{HASH_HEADER, HASH_PROPERTY};
use crate::routing::delay::{DELAYED_TYPE, MAX_DELAYED, routing_kind};
use crate::state::State;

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

/// One sentence for each cause by which some of the queue's arguments or policy keys do nothing.
pub(crate) fn settings_without_effect(queue: &Queue, cluster_version: u32) -> Vec<String> {
    let table: FieldTable = arguments::decode(&queue.spec.arguments).unwrap_or_default();
    let setting = |name: &str| delivery_setting(&table, queue.policies.settings(), name);
    let is_unused = |mode: &str, others: &[&str]| match setting(mode) {
        Some(value) => value.as_str() != Some("disabled"),
        None => others.iter().any(|name| setting(name).is_some()),
    };
    let causes: [(bool, &str); 4] = [
        (
            queue.rules.asks_at_least_once && !queue.rules.dead_letters_at_least_once(),
            "the dead-letter strategy 'at-least-once' has no effect without a dead-letter exchange and the overflow \
             mode 'reject-publish'",
        ),
        (
            queue.rules.retry.is_none() && is_unused(retry::TYPE, &[retry::MAX, retry::MULTIPLIER, retry::JITTER]),
            "delayed retry has no effect without a valid type and a 'delayed-retry-min' above 0",
        ),
        (
            queue.rules.retry.is_some() && cluster_version < EXTENDED_RECORDS_SINCE,
            "delayed retry has no effect below cluster version 6; upgrade all replicas",
        ),
        (
            !queue.is_ordered() && is_unused(ordering::MODE, &[ordering::KEY]),
            "the ordering key has no effect without 'ordering' set to serial or consumer",
        ),
    ];
    let causes = causes.into_iter().filter(|(applies, _)| *applies).map(|(_, cause)| cause.to_owned());
    queue_arguments_without_effect(&queue.spec.arguments).into_iter().chain(causes).collect()
}

/// For a classic queue whose arguments set retry or ordering, and whose policy would limit the attempts.
pub(crate) fn skipped_limit(queue: &Queue, state: &State) -> Option<String> {
    let rules: &QueueRules = &queue.rules;
    let lacks_limit: bool =
        (rules.retry.is_some() || queue.is_ordered()) && !rules.is_quorum && rules.delivery_limit.is_none();
    let skipped =
        lacks_limit.then(|| state.vhost(queue.vhost).policies.skipped_for_limit(&queue.spec.name, state.work()));
    skipped.flatten().map(|policy| {
        format!(
            "a classic queue skips policy '{policy}' for its 'delivery-limit'; repeat a retry or ordering setting in it"
        )
    })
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
