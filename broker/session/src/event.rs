//! What goes into a session and what comes out.

use std::time::Duration;

use understudy_protocol::{
    ChannelId, ClientEnd, DeliverRef, Delivery, FieldTable, GetOkRef, GotMessage, HeaderTooLarge, Method, MethodId,
    Publish, ReplyCode, Return, ReturnRef, ServerConnection,
};
use understudy_record::ShortStr;

/// Approximate memory of a request beside its body, properties and arguments, in bytes.
pub(crate) const REQUEST_BYTES: usize = 256;

#[derive(Clone)]
pub struct SessionConfig {
    /// Identifies the session. It must come from the operating system's random generator.
    pub secret: [u8; 32],
    /// How long a serving primary keeps the session without a link. Zero: it ends with its link.
    pub timeout: Duration,
    /// [`crate::Session::is_full`] reports when this much has not taken effect yet.
    pub max_buffered_bytes: usize,
}

/// What a client asks on one channel.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    OpenChannel,
    CloseChannel,
    /// Of the classes exchange, queue, basic, confirm and tx, or an [extension](understudy_protocol::extension).
    Method(Method),
    /// With its whole body.
    Publish(Publish),
}

/// Why a channel or the session has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub code: ReplyCode,
    /// Without the code's name.
    pub text: String,
    pub cause: MethodId,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SessionEvent {
    /// Requests flow again, or for the first time.
    Attached {
        id: u64,
        resumed: bool,
    },
    /// Call [`crate::Session::connect`] with a new link.
    LinkLost(ClientEnd),
    /// Exactly one for each [`Request::OpenChannel`].
    ChannelOpened(ChannelId),
    /// Exactly one for each [`Request::CloseChannel`].
    ChannelClosed(ChannelId),
    /// The channel's further requests are ignored. Its number may be opened again at once. A [`Request::CloseChannel`] that
    /// has been submitted is still answered.
    ChannelFailed(ChannelId, Fault),
    /// A reply, a publisher confirm or `basic.cancel`. The last is reported whether or not the client asked for it.
    Method(ChannelId, Method),
    Delivery(ChannelId, Delivery),
    GotMessage(ChannelId, GotMessage),
    /// A returned message, or the [answer](understudy_protocol::extension::Answer) to an extension.
    Return(ChannelId, Return),
    Blocked {
        reason: ShortStr,
    },
    Unblocked,
    /// The answer to [`crate::Session::close`], and the last event.
    Closed,
    /// A connection error, or 320 if the session cannot be resumed. It is the last event.
    Failed(Fault),
}

impl SessionEvent {
    /// Passes the conversation on the channels to an AMQP 0-9-1 client. Events of the session itself are ignored.
    ///
    /// # Errors
    /// If a message's properties do not fit into the client's frames.
    #[inline]
    pub fn send_to(self, client: &mut ServerConnection) -> Result<(), HeaderTooLarge> {
        match self {
            Self::Delivery(channel, message) => {
                let message = DeliverRef {
                    consumer_tag: &message.consumer_tag,
                    delivery_tag: message.delivery_tag,
                    redelivered: message.redelivered,
                    exchange: &message.exchange,
                    routing_key: &message.routing_key,
                    properties: message.properties.as_bytes(),
                    body: &message.body,
                };
                return client.send_deliver(channel, &message);
            }
            Self::GotMessage(channel, message) => {
                let message = GetOkRef {
                    delivery_tag: message.delivery_tag,
                    redelivered: message.redelivered,
                    exchange: &message.exchange,
                    routing_key: &message.routing_key,
                    message_count: message.message_count,
                    properties: message.properties.as_bytes(),
                    body: &message.body,
                };
                return client.send_get_ok(channel, &message);
            }
            Self::Return(channel, message) => {
                let message = ReturnRef {
                    code: ReplyCode::from_number(message.code).unwrap_or(ReplyCode::NoRoute),
                    text: &message.text.to_text(),
                    exchange: &message.exchange,
                    routing_key: &message.routing_key,
                    properties: message.properties.as_bytes(),
                    body: &message.body,
                };
                return client.send_return(channel, &message);
            }
            Self::Method(_, Method::BasicCancel(_)) if !client.client_capability("consumer_cancel_notify") => {}
            Self::Method(channel, method) => client.send_method(channel, &method),
            Self::ChannelOpened(channel) => client.open_channel(channel),
            Self::ChannelClosed(channel) => client.channel_closed(channel),
            Self::ChannelFailed(channel, fault) => client.fail_channel(channel, fault.code, &fault.text, fault.cause),
            Self::Blocked { reason } => client.block(&reason.to_text()),
            Self::Unblocked => client.unblock(),
            Self::Attached { .. } | Self::LinkLost(_) | Self::Closed | Self::Failed(_) => {}
        }
        Ok(())
    }

    /// The last event of a connection without a session. `cause` is that of the broker's close.
    pub fn of_end(end: &ClientEnd, cause: MethodId) -> Self {
        match end {
            ClientEnd::ByUs => Self::Closed,
            ClientEnd::ByServer { code, text } => Self::Failed(Fault::of_close(*code, text, cause)),
            end => Self::Failed(Fault::new(ReplyCode::ConnectionForced, MethodId::NONE, end.to_string())),
        }
    }
}

impl Request {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Publish(publish) => publish_bytes(publish),
            Self::Method(method) => REQUEST_BYTES + argument_bytes(method),
            Self::OpenChannel | Self::CloseChannel => REQUEST_BYTES,
        }
    }
}

/// Twice the memory of the method's table, because the link's output has a copy.
pub(crate) fn argument_bytes(method: &Method) -> usize {
    let arguments: &FieldTable = match method {
        Method::ExchangeDeclare(it) => &it.arguments,
        Method::ExchangeBind(it) => &it.arguments,
        Method::ExchangeUnbind(it) => &it.arguments,
        Method::QueueDeclare(it) => &it.arguments,
        Method::QueueBind(it) => &it.arguments,
        Method::QueueUnbind(it) => &it.arguments,
        Method::BasicConsume(it) => &it.arguments,
        Method::SessionRestoreConsumer(it) => &it.arguments,
        _ => return 0,
    };
    2 * arguments.memory_bytes()
}

pub(crate) fn publish_bytes(publish: &Publish) -> usize {
    REQUEST_BYTES + publish.properties.as_bytes().len() + publish.body.len()
}

impl Fault {
    pub(crate) fn new(code: ReplyCode, cause: MethodId, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), cause }
    }

    /// From the fields of a close, whose text starts with the code's name.
    pub(crate) fn of_close(code: u16, text: &ShortStr, cause: MethodId) -> Self {
        let (code, text) = (ReplyCode::from_number(code).unwrap_or(ReplyCode::InternalError), text.to_text());
        let bare = text.strip_prefix(code.name()).and_then(|rest| rest.strip_prefix(" - "));
        Self::new(code, cause, bare.unwrap_or(&text))
    }
}
