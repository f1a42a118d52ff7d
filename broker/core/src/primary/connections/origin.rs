//! Identifies channels and consumers.

use std::ops::RangeInclusive;
use std::sync::Arc;

use understudy_protocol::ChannelId;
use understudy_protocol::envelope;
use understudy_record::Message;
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
            match self.connection.rules() {
                rules if rules.keeps_bcc => cc_bcc::restore_header(message),
                rules if rules.keeps_envelope => bcc_storage::hide(message),
                _ => hide_private_properties(message),
            }
        }
        out.effects.push(Effect { connection: self.connection, channel: self.channel, kind });
    }
}

/// Removes the `BCC` keys and the AMQP 1.0 envelope. A message without them is not copied.
pub(crate) fn hide_private_properties(message: &mut Arc<Message>) {
    bcc_storage::hide(message);
    if let Some(properties) = envelope::remove(&message.properties) {
        Arc::make_mut(message).properties = properties.as_bytes().clone();
    }
}
