//! Selective replication: determines how much of a new queue or exchange is replicated, from `x-understudy-replicate`.
//!
//! | Value | On the backups | When a primary with another store takes over |
//! | --- | --- | --- |
//! | `all` (the default) | everything | nothing changes |
//! | `configuration` | the queue and its bindings, no messages | the queue remains, and its messages are lost |
//! | `none` | the declaration, so that it can be deleted | it is deleted with its bindings and messages |
//!
//! An exchange has no messages, so for it `configuration` equals `all`. An exclusive queue is `none` unless a session
//! owns it: it ends with its connection, which ends with the primary. Without the argument, the policy in force at the declaration
//! applies, or else the cluster's default. Below [`SELECTIVE_REPLICATION_SINCE`] everything is `all`.
//!
//! An unreplicated message is only in the primary's log. Each backup's log has a small placeholder at the same index
//! ([`Record::for_followers`](understudy_record::Record::for_followers)), so positions are the same everywhere, and
//! confirms and deliveries wait for the commit as usual. A large message's parts are replicated, and dropped with it. A
//! transaction has a single decision record for replicated and unreplicated queues alike.
//!
//! Unreplicated messages on the primary's disk survive its restart if the same store becomes the primary again, with no
//! other in between. Otherwise the new primary writes records that empty or delete the queues on every replica,
//! including the old primary.

use understudy_protocol::FieldTable;
use understudy_record::Replicate;

use crate::arguments::{REPLICATE, replicate_named};
use crate::bounds::SELECTIVE_REPLICATION_SINCE;
use crate::context::Context;
use crate::error::{Failure, precondition_failed};
use crate::policy::selection::Settings;

/// `object` names the queue or exchange in errors, such as `queue 'q' in vhost '/'`.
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
