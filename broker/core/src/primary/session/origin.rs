//! Identifies channels and consumers.

use std::ops::RangeInclusive;

use understudy_protocol::ChannelId;
use understudy_record::VhostId;

use crate::command::ConnectionId;
use crate::effect::{Effect, EffectKind, Outputs};
use crate::routing::{bcc_storage, cc_bcc};

/// The channel that a command came from and its replies go to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) connection: ConnectionId,
    pub(crate) channel: ChannelId,
}

/// A channel with the virtual host of its connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) origin: Origin,
    pub(crate) vhost: VhostId,
}

/// Assigned by the core and never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConsumerId(pub(crate) u64);

impl Origin {
    /// All channels of a connection, as a range of keys.
    pub(crate) fn all_of(connection: ConnectionId) -> RangeInclusive<Self> {
        Self { connection, channel: ChannelId(0) }..=Self { connection, channel: ChannelId(u16::MAX) }
    }

    /// Sends an effect now, ahead of any reply that waits.
    pub(crate) fn emit(self, mut kind: EffectKind, out: &mut Outputs) {
        if let EffectKind::BasicDeliver { message, .. }
        | EffectKind::BasicGetOk { message, .. }
        | EffectKind::BasicReturn { message, .. } = &mut kind
        {
            if self.connection.is_pull() { cc_bcc::restore_header(message) } else { bcc_storage::hide(message) }
        }
        out.effects.push(Effect { connection: self.connection, channel: self.channel, kind });
    }
}
