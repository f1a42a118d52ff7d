//! Selective replication: determines how much of a new queue or exchange is replicated, and whether a single
//! message is, from `x-understudy-replicate`.
//!
//! | Value | On the backups | When a primary with another store takes over |
//! | --- | --- | --- |
//! | `all` (the default) | everything | nothing changes |
//! | `configuration` | the queue and its bindings, no messages | the queue remains, and its messages are lost |
//! | `none` | the declaration, so that it can be deleted | it is deleted with its bindings and messages |
//!
//! An exchange has no messages, so for it `configuration` equals `all`. An exclusive queue is `none` unless a session
//! owns it: it ends with its connection, which ends with the primary. Without the argument, the policy in force at the declaration
//! applies, or else the cluster's default.
//!
//! An unreplicated message is only in the primary's log. Each backup's log has a small placeholder at the same index
//! ([`Record::for_followers`](understudy_record::Record::for_followers)), so positions are the same everywhere, and
//! confirms and deliveries wait for the commit as usual. A large message's parts are replicated, and dropped with it. A
//! transaction has a single decision record for replicated and unreplicated queues alike.
//!
//! Unreplicated messages on the primary's disk survive its restart if the same store becomes the primary again, with no
//! other in between. Otherwise the new primary writes records that empty or delete the queues on every replica,
//! including the old primary.
//!
//! A single message in a replicated queue is unreplicated if its header says so, or if it is transient and the cluster replicates
//! only persistent messages. See [`crate::queue::unreplicated`]. This applies only to a client's publish outside a transaction:
//! the messages of transactions, dead letters, moved messages and released delayed messages are always replicated.

use understudy_protocol::{FieldTable, FieldValue, Properties};
use understudy_record::Replicate;

use crate::arguments::{REPLICATE, replicate_named};
use crate::context::Context;
use crate::error::{Failure, precondition_failed};
use crate::policy::selection::Settings;
use crate::queue::Queue;
use crate::routing::batch::RoutedMessage;
use crate::state::State;

/// `object` names the queue or exchange in errors, such as `queue 'q' in vhost '/'`.
pub(crate) fn replication(
    cx: &Context,
    table: &FieldTable,
    settings: Settings<'_>,
    object: &str,
) -> Result<Replicate, Failure> {
    let Some(value) = table.get(REPLICATE) else {
        return Ok(settings.replicate().unwrap_or(cx.default_replication));
    };
    let invalid = |why: String| precondition_failed(format!("invalid arg '{REPLICATE}' for {object}: {why}"));
    let wanted = match value.as_str() {
        Some(text) => {
            replicate_named(text).ok_or_else(|| invalid(format!("'{text}'; expected all, configuration or none")))?
        }
        None => {
            return Err(invalid(format!("type {}; expected all, configuration or none", value.type_name())));
        }
    };
    Ok(wanted)
}

/// Whether the message's header asks for replication. `None` without the header.
pub(super) fn requested_replication(properties: &Properties) -> Result<Option<bool>, Failure> {
    // Searching for the name is much cheaper than decoding the headers.
    let is_name = |bytes: &[u8]| bytes.starts_with(b"x-") && bytes == REPLICATE.as_bytes();
    if !properties.has_headers() || !properties.as_bytes().windows(REPLICATE.len()).any(is_name) {
        return Ok(None);
    }
    let headers = properties.headers().unwrap_or_default();
    let Some(value) = headers.get(REPLICATE) else { return Ok(None) };
    let found = match (value, value.as_str()) {
        (FieldValue::Bool(replicate), _) => return Ok(Some(*replicate)),
        (_, Some("all")) => return Ok(Some(true)),
        (_, Some("none")) => return Ok(Some(false)),
        (_, Some(text)) => format!("is '{text}'"),
        (_, None) => format!("has type {}", value.type_name()),
    };
    Err(precondition_failed(format!("invalid message: header {REPLICATE} {found}; expected all, none or a boolean")))
}

/// Whether a publish stays on the primary, in all of its queues. `requested` is the result of [`requested_replication`].
pub(super) fn is_unreplicated(routed: &RoutedMessage, requested: Option<bool>, state: &State, cx: &Context) -> bool {
    let is_wanted = requested.map_or_else(|| !cx.replicates_transient && is_transient(routed, state), |it| !it);
    // The parts of a large message are on the backups already. Deduplication keys are replicated, and must not outlive their
    // message: they would make its next publish a duplicate.
    let is_possible = || routed.message.parts.is_none() && routed.seen.is_empty();
    // A replicated exclusive queue belongs to a session, which is promised its messages and direct replies after a failover.
    let needs_replica = |queue: &Queue| {
        let is_required = queue.keys.is_some() || queue.is_internal() || queue.spec.exclusive || queue.is_stream();
        queue.is_replicated() && (is_required || requested.is_none() && queue.rules.asks_full_replication)
    };
    is_wanted && is_possible() && !routed.targets.iter().filter_map(|id| state.queue(*id)).any(needs_replica)
}

/// Quorum queues and streams treat every message as persistent, as in RabbitMQ. A delayed message may be bound for one.
pub(super) fn is_transient(routed: &RoutedMessage, state: &State) -> bool {
    let mut queues = routed.targets.iter().filter_map(|id| state.queue(*id));
    !routed.message.persistent && !queues.any(|queue| queue.rules.is_quorum || queue.is_stream() || queue.is_internal())
}
