//! Two methods that send a body whose size is not known in advance, as AMQP 1.0 needs. They pass only between a broker's
//! own translator and its connection, so they are not part of any network protocol.
//!
//! Both have the arguments and the content of `basic.publish`. An ordinary publish on the same channel carries the rest of the
//! body, and completes the message.

use understudy_record::Body;

use crate::content::{ContentHead, Publish};
use crate::ids::{ChannelId, MethodId};
use crate::method::{session, write_id};
use crate::output::HeaderTooLarge;
use crate::wire::{Field, Writer};
use crate::{ClientConnection, Event};

#[derive(Clone, Copy, Debug)]
pub(crate) enum UploadMethod {
    Begin = 200,
    Part = 201,
}

struct Head<'a> {
    method: UploadMethod,
    exchange: &'a [u8],
    routing_key: &'a [u8],
}

impl ClientConnection {
    /// Causes [`Event::PublishBegin`] on a server that [accepts uploads](crate::ServerConnection::accept_uploads).
    ///
    /// # Errors
    /// If the properties do not fit in a frame.
    pub fn begin_upload(&mut self, channel: ChannelId, head: &Publish) -> Result<(), HeaderTooLarge> {
        let (exchange, routing_key) = (head.exchange.as_bytes(), head.routing_key.as_bytes());
        let method = Head { method: UploadMethod::Begin, exchange, routing_key };
        self.send_content(channel, &method, head.properties.as_bytes(), &head.body)
    }

    /// Causes [`Event::PublishPart`]. Neither a part nor the rest may exceed the server's `whole_body_bytes`.
    pub fn continue_upload(&mut self, channel: ChannelId, part: &Body) {
        let method = Head { method: UploadMethod::Part, exchange: &[], routing_key: &[] };
        _ = self.send_content(channel, &method, &[], part); // empty properties always fit
    }
}

impl UploadMethod {
    pub(crate) fn of(id: MethodId) -> Option<Self> {
        [Self::Begin, Self::Part].into_iter().find(|method| method.id() == id)
    }

    pub(crate) fn event(self, channel: ChannelId, content: Publish) -> Event {
        match self {
            Self::Begin => Event::PublishBegin(channel, content),
            Self::Part => Event::PublishPart(channel, content.body),
        }
    }

    fn id(self) -> MethodId {
        MethodId::new(session::Attach::ID.class, self as u16)
    }
}

impl ContentHead for Head<'_> {
    fn write_method(&self, writer: &mut Writer<'_>) {
        write_id(writer, self.method.id());
        0u16.write(writer);
        writer.short_bytes(self.exchange);
        writer.short_bytes(self.routing_key);
        0u8.write(writer); // neither mandatory nor immediate
    }
}
