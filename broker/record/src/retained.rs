//! Encodes dead letters that stay in their queue until they can be routed. The core decides when that happens.

use crate::Index;
use crate::record::RecordError;
use crate::wire::{Reader, Writer};

/// Why a message is dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeathReason {
    Rejected = 1,
    Expired = 2,
    MaxLength = 3,
    DeliveryLimit = 4,
}

impl DeathReason {
    /// The name used in the `x-death` header.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Expired => "expired",
            Self::MaxLength => "maxlen",
            Self::DeliveryLimit => "delivery_limit",
        }
    }
}

const RETAINED_BYTES: usize = 9;

pub(crate) fn write_retained(w: &mut Writer<'_>, messages: &[(Index, DeathReason)]) {
    w.list(messages, |w, (index, reason)| _ = w.u64(index.0).u8(*reason as u8));
}

pub(crate) fn read_retained(r: &mut Reader) -> Result<Vec<(Index, DeathReason)>, RecordError> {
    (0..r.count(RETAINED_BYTES)?).map(|_| Ok((r.index()?, read_reason(r)?))).collect()
}

fn read_reason(r: &mut Reader) -> Result<DeathReason, RecordError> {
    match r.u8()? {
        1 => Ok(DeathReason::Rejected),
        2 => Ok(DeathReason::Expired),
        3 => Ok(DeathReason::MaxLength),
        4 => Ok(DeathReason::DeliveryLimit),
        other => Err(RecordError::Malformed { what: "dead-letter reason", value: other.into() }),
    }
}
