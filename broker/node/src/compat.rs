//! Passes a [`ControlRequest`] through the node's inbox, whose released type cannot gain a variant. A second inbox would lose
//! the order of requests, so the value travels unchanged in the only opaque variant.

use crate::event::Question;
use crate::{AdminOutcomes, AdminReply, ControlEvent, ControlRequest, Inspection};

impl From<ControlRequest> for ControlEvent {
    fn from(request: ControlRequest) -> Self {
        Self::Inspect(Inspection(Question::Request(request)))
    }
}

/// Returns the event if it has no successor.
impl TryFrom<ControlEvent> for ControlRequest {
    type Error = ControlEvent;

    fn try_from(event: ControlEvent) -> Result<Self, ControlEvent> {
        match event {
            ControlEvent::Inspect(Inspection(Question::Request(request))) => Ok(request),
            ControlEvent::Administer(commands, reply) => {
                Ok(Self::Administer(commands.into_iter().map(Into::into).collect(), reply))
            }
            ControlEvent::Seal(sealed, reply) => Ok(Self::Seal(sealed, None, reply)),
            event => Err(event),
        }
    }
}

impl Inspection {
    /// The older form of [`ControlRequest::Barrier`].
    pub fn barrier(reply: AdminReply<AdminOutcomes>) -> Self {
        Self(Question::Request(ControlRequest::Barrier(reply)))
    }
}
