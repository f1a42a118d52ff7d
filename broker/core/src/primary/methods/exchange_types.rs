//! Validates the declarations of the exchange types that RabbitMQ provides as plugins. The errors are the plugins'.
//!
//! As in RabbitMQ, only a new exchange is validated. A redeclaration may differ in these arguments, and the first ones stay.

use understudy_protocol::FieldTable;
use understudy_record::{ExchangeKind, ExchangeSpec};

use crate::bounds::EXTENDED_EXCHANGES_SINCE;
use crate::context::Context;
use crate::error::{Failure, precondition_failed};
use crate::routing::consistent_hash::{HASH_HEADER, HASH_PROPERTY, HashInput};
use crate::unenforced::ENFORCED_ON_EXCHANGES;

/// `object` names the exchange in errors, such as `exchange 'x' in vhost '/'`.
pub(super) fn check_exchange_type(
    cx: &Context,
    kind: ExchangeKind,
    table: &FieldTable,
    object: &str,
) -> Result<(), Failure> {
    if kind != ExchangeKind::ConsistentHash {
        return Ok(());
    }
    if cx.cluster_version < EXTENDED_EXCHANGES_SINCE {
        return Err(precondition_failed(format!(
            "{object}: type '{}' needs cluster version {EXTENDED_EXCHANGES_SINCE}, and this cluster is at version {}; \
             upgrade all replicas first",
            kind.name(),
            cx.cluster_version
        )));
    }
    HashInput::parse(table).map(drop)
}

/// The arguments that have an effect on this exchange, apart from those that also apply to queues.
pub(super) fn enforced_arguments(spec: &ExchangeSpec) -> Vec<&'static str> {
    let mut enforced = ENFORCED_ON_EXCHANGES.to_vec();
    if spec.kind == ExchangeKind::ConsistentHash {
        enforced.extend([HASH_HEADER, HASH_PROPERTY]);
    }
    enforced
}
