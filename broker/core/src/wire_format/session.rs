//! In a started session, `session.restore-consumer` carries an [`Extension`], and `basic.return` its [`Answer`].

use std::sync::Arc;

use understudy_protocol::extension::{Answer, Extension};
use understudy_record::{Message, ShortStr};

use crate::arguments;
use crate::command::{Restore, SessionCommand};
use crate::effect::EffectKind;
use crate::session_request::{ChannelRequest, SessionRequest};

pub(crate) fn session_request(command: SessionCommand, has_started: bool) -> SessionRequest {
    match command {
        SessionCommand::Restore(Restore::Consumer { .. }) if has_started => {
            SessionRequest::Channel(ChannelRequest::Extension(extension_in(&command)))
        }
        SessionCommand::Attach(attach) => SessionRequest::Attach(attach),
        SessionCommand::Restore(restore) => SessionRequest::Restore(restore),
        SessionCommand::Start { sequence } => SessionRequest::Start { sequence },
        SessionCommand::Received { number } => SessionRequest::Received { number },
        SessionCommand::Abort => SessionRequest::Abort,
        SessionCommand::Taken { up_to } => SessionRequest::Channel(ChannelRequest::Taken { up_to }),
        SessionCommand::Requeue { tags } => SessionRequest::Channel(ChannelRequest::Requeue { tags }),
    }
}

/// The extension that a started session's command carries, if any.
pub(crate) fn extension_in(command: &SessionCommand) -> Option<Extension> {
    let SessionCommand::Restore(Restore::Consumer { arguments: encoded, .. }) = command else { return None };
    Extension::decode(&arguments::decode(encoded)?)
}

impl EffectKind {
    /// The `basic.return` that carries the answer to an extension.
    pub(crate) fn answer(answer: Answer) -> Self {
        let message = Message {
            exchange: ShortStr::EMPTY,
            routing_key: ShortStr::EMPTY,
            properties: understudy_protocol::Properties::EMPTY.as_bytes().clone(),
            persistent: false,
            parts: None,
            body: answer.encode().into(),
        };
        Self::BasicReturn { code: Answer::CODE, text: String::new(), message: Arc::new(message) }
    }
}
