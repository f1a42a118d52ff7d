//! Validates the declarations of the exchange types that RabbitMQ provides as plugins. The errors are the plugins'.
//!
//! As in RabbitMQ, only a new exchange is validated. A redeclaration may differ in these arguments, and the first ones stay.

use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{ExchangeKind, ExchangeSpec, ShortStr};

use crate::error::{self, Failure, precondition_failed};
use crate::routing::consistent_hash::HashInput;
use crate::routing::delay::{DELAYED_TYPE, MAX_DELAYED};

/// `object` names the exchange in errors, such as `exchange 'x' in vhost '/'`.
pub(super) fn check_exchange_type(spec: &ExchangeSpec, table: &FieldTable, object: &str) -> Result<(), Failure> {
    let (kind, is_modulus): (ExchangeKind, bool) = (spec.kind, spec.kind.is_modulus_hash(&spec.arguments));
    if !matches!(kind, ExchangeKind::ConsistentHash | ExchangeKind::DelayedMessage) {
        return Ok(());
    }
    let is_invalid = |limit: &FieldValue| limit.as_int().is_none_or(|limit| limit < 0);
    if kind == ExchangeKind::DelayedMessage && table.get(MAX_DELAYED).is_some_and(is_invalid) {
        return Err(precondition_failed(format!("{object}: '{MAX_DELAYED}' must be an integer of 0 or more")));
    }
    let kind = if kind == ExchangeKind::DelayedMessage { delayed_type(table)? } else { kind };
    if kind == ExchangeKind::ConsistentHash && !is_modulus { HashInput::parse(table).map(drop) } else { Ok(()) }
}

fn delayed_type(table: &FieldTable) -> Result<ExchangeKind, Failure> {
    let name = table.get(DELAYED_TYPE).and_then(FieldValue::as_bytes).cloned().and_then(ShortStr::new);
    let name = name
        .ok_or_else(|| precondition_failed("Invalid argument, 'x-delayed-type' must be an existing exchange type"))?;
    match ExchangeKind::from_name(name.as_bytes()).ok_or_else(|| error::unknown_exchange_type(&name))? {
        ExchangeKind::DelayedMessage => {
            Err(precondition_failed("Invalid argument, 'x-delayed-message' can't be used for 'x-delayed-type'"))
        }
        kind => Ok(kind),
    }
}
