//! The library's one error type.

use understudy_protocol::ReplyCode;
use understudy_protocol::xa::XaCode;
use understudy_record::ShortStr;
use understudy_text::escape;

/// The result of every fallible call in this library.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A URL could not be parsed. The text never contains the password.
    #[error("invalid URL: {0}")]
    InvalidUrl(String),

    /// The library refused the call and sent nothing. The channel and the connection stay usable.
    #[error("invalid argument: {0}")]
    InvalidArgument(String),

    /// No primary could be reached in time, or the link to it was lost.
    #[error("{0}")]
    Unreachable(String),

    /// The broker refused the login or closed the connection, or the session could not be resumed.
    #[error("the connection failed with {} {}: {}", code.number(), code.name(), escape(text))]
    ConnectionFailed {
        /// The AMQP reply code, such as 403 for a wrong password.
        code: ReplyCode,
        /// The explanation.
        text: String,
    },

    /// The broker closed the channel. Open another one; the connection stays usable.
    ///
    /// A [`Confirm`](crate::Confirm) that fails with this error does not say whether its message was stored.
    #[error("the broker closed the channel with {} {}: {}", code.number(), code.name(), escape(text))]
    ChannelFailed {
        /// The AMQP reply code, such as 404 for a missing queue.
        code: ReplyCode,
        /// The broker's explanation.
        text: String,
    },

    /// The broker sent something that AMQP does not allow.
    #[error("protocol violation by the broker: {0}")]
    Protocol(String),

    /// The application has closed the connection.
    #[error("the connection is closed")]
    ConnectionClosed,

    /// The application has closed the channel.
    #[error("the channel is closed")]
    ChannelClosed,

    /// The session ended before the broker answered. The publish, commit or other call may or may not have taken
    /// effect. The field holds the cause.
    #[error("outcome unknown: the request may or may not have taken effect, because {0}")]
    OutcomeUnknown(Box<Error>),

    /// A failover interrupted the transaction. None of it took effect, and the messages that it acknowledged or
    /// rejected are delivered again. The channel is ready for the next transaction.
    #[error("the transaction was rolled back by a failover; repeat it")]
    RolledBack,

    /// The message was delivered before an [automatic failover](crate::Failover::Automatic), so it can no longer be
    /// acknowledged. The broker has requeued it.
    #[error("the message was delivered before a failover and has been requeued; it will be delivered again")]
    StaleDelivery,

    /// The delivery has already been acknowledged or rejected. Nothing was sent.
    #[error("the delivery has already been acknowledged or rejected")]
    AlreadySettled,

    /// The broker cancelled the consumer, because its queue was deleted.
    #[error("the broker cancelled the consumer; its queue was deleted")]
    ConsumerCancelled,

    /// Too many direct replies were waiting to be read. The consumer was cancelled, and later replies are lost.
    #[error("too many direct replies were waiting; poll the reply consumer while sending requests")]
    TooManyReplies,

    /// An XA request was refused, or its branch was rolled back. The channel stays usable.
    #[error("the XA request failed with {code:?} ({}): {}", code.number(), escape(text))]
    Xa {
        /// The result, as XA defines it.
        code: XaCode,
        /// The explanation.
        text: String,
    },
}

impl Error {
    /// The AMQP reply code, if the broker closed the channel or the connection.
    pub fn reply_code(&self) -> Option<ReplyCode> {
        match self {
            Self::ConnectionFailed { code, .. } | Self::ChannelFailed { code, .. } => Some(*code),
            Self::OutcomeUnknown(cause) => cause.reply_code(),
            _ => None,
        }
    }

    pub(crate) fn outcome_unknown(cause: &Self) -> Self {
        Self::OutcomeUnknown(Box::new(cause.clone()))
    }

    pub(crate) fn unexpected_reply(request: &str) -> Self {
        Self::Protocol(format!("the reply to {request} is of another method"))
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::InvalidArgument(text.into())
    }
}

/// Converts an argument to an AMQP short string. `what` names the argument in the error.
pub(crate) fn short(what: &str, text: &str) -> Result<ShortStr> {
    ShortStr::try_from(text).map_err(|_| {
        Error::invalid(format!("the {what} has {} bytes; AMQP allows {}", text.len(), ShortStr::MAX_BYTES))
    })
}
