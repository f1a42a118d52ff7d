//! The operations that only a resumable session has. `docs/sessions.md` describes them.

use understudy_protocol::DeliveryTag;
use understudy_protocol::extension::Extension;

use crate::command::{Attach, Restore};

/// A [`SessionCommand`](crate::command::SessionCommand) once its session's state has decided what it means.
#[derive(Debug, PartialEq)]
pub(crate) enum SessionRequest {
    Attach(Attach),
    Restore(Restore),
    Start { sequence: u64 },
    Received { number: u64 },
    Abort,
    Channel(ChannelRequest),
}

/// A request of a started session. It is numbered like the AMQP methods.
#[derive(Debug, PartialEq)]
pub(crate) enum ChannelRequest {
    Taken {
        up_to: DeliveryTag,
    },
    Requeue {
        tags: Vec<DeliveryTag>,
    },
    /// `None` if it is malformed, or from a later release.
    Extension(Option<Extension>),
}
