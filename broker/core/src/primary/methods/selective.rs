//! Selective replication: queues and exchanges whose declare asks, by `x-understudy-replicate`, that the backups have less
//! of them than all.
//!
//! | value | on the backups | when another store's primary takes over |
//! | --- | --- | --- |
//! | `all` (the default) | all of it | nothing changes |
//! | `configuration` | the queue and its bindings, no message | the queue is there, empty |
//! | `none` | it is known, so that it can be cleared away | it is gone, with its bindings |
//!
//! An exchange has no messages, so there `configuration` is `all`. An exclusive queue is always `none`: it ends with its
//! connection, which ends with the primary. Who asks for nothing gets
//! what a policy says at that moment, or the cluster's default.
//!
//! A message for such queues is in the primary's log alone, at an index like any other, and each follower's log has a small
//! record at that index in its place ([`Record::for_followers`]): positions are the same everywhere, and so confirms and
//! deliveries wait for the commit as they do for others. A large message's parts are replicated, and dropped with it. What
//! the primary's own disk has survives its restart: if its store is the primary's again, with no other between, the
//! messages are there. Else the new primary empties and deletes, by records, so that every replica does, the old primary
//! too. A transaction's decision is one, over replicated and other queues alike.

use understudy_protocol::FieldTable;
use understudy_record::Replicate;

use crate::arguments::{REPLICATE, replicate_named};
use crate::bounds::SELECTIVE_REPLICATION_SINCE;
use crate::context::Context;
use crate::error::{Failure, precondition_failed};
use crate::policy::selection::Settings;

/// `object`: `queue 'q' in vhost '/'`.
pub(crate) fn replication(
    cx: &Context,
    table: &FieldTable,
    settings: Settings<'_>,
    object: &str,
) -> Result<Replicate, Failure> {
    let known = cx.cluster_version >= SELECTIVE_REPLICATION_SINCE;
    let Some(value) = table.get(REPLICATE) else {
        return Ok(if known { settings.replicate().unwrap_or(cx.default_replication) } else { Replicate::All });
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
    if wanted != Replicate::All && !known {
        return Err(invalid(format!(
            "selective replication needs cluster version {SELECTIVE_REPLICATION_SINCE}; upgrade all replicas first"
        )));
    }
    Ok(wanted)
}

pub(crate) fn replication_of_exclusive(cx: &Context) -> Replicate {
    if cx.cluster_version >= SELECTIVE_REPLICATION_SINCE { Replicate::Nothing } else { Replicate::All }
}
