//! A shovel's AMQP 1.0 end. An [`Adapter`] is an AMQP 0-9-1 server to the shovel, and a client with one session and one link
//! to the remote broker. Retries, and the decision to acknowledge a message, stay with the shovel.
//!
//! | The shovel | The remote broker |
//! | --- | --- |
//! | Opens its connection | SASL, `open`, `begin` and `attach` |
//! | Consumes, with a prefetch limit | Gets link credit |
//! | Acknowledges | Gets `accepted` |
//! | Gets `basic.ack`, or `basic.nack` | Has sent `accepted`, or any other outcome |

mod annotations;
mod receiver;
mod sender;
mod stream_start;
mod transport;

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use fe2o3_amqp_types::performatives::Performative;
use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, End, Event, Method, Output, ServerConfig, ServerConnection, basic,
    confirm, queue, stream,
};

use self::receiver::Receiver;
use self::sender::Sender;
use self::stream_start::StreamStart;
use self::transport::Transport;
use crate::codec::frame;
use crate::error::{Error, description};

/// The node at the remote broker, by its address.
#[derive(Clone, Debug)]
pub enum Terminus {
    Source(String),
    Target(String),
}

/// Why an [`Adapter`] has ended.
#[derive(Debug)]
pub struct AdapterFailure {
    pub reason: String,
    /// The broker may have objected to a message, so sending it again may fail again.
    pub is_refusal: bool,
    /// The broker has said that the node was deleted.
    pub is_deleted: bool,
}

/// Connects a shovel's [`ClientConnection`] to an AMQP 1.0 broker. The caller moves the socket's bytes, and calls
/// [`Self::exchange`] after anything has happened.
pub struct Adapter {
    shovel: ServerConnection,
    transport: Transport,
    link: Link,
    failure: Option<AdapterFailure>,
}

enum Link {
    Receiver(Receiver),
    Sender(Sender),
}

impl Adapter {
    /// `config` has the login, the virtual host and the heartbeat interval. Also returns the configuration for the shovel's
    /// own connection.
    pub fn new(now: Duration, config: ClientConfig, host: &str, terminus: Terminus) -> (Self, ClientConfig) {
        let own =
            ClientConfig { virtual_host: config.virtual_host.clone(), heartbeat_seconds: 0, ..Default::default() };
        let limits = ServerConfig { max_message_bytes: u64::MAX, whole_body_bytes: u64::MAX, ..Default::default() };
        let link = match terminus {
            Terminus::Source(_) => Link::Receiver(Receiver::default()),
            Terminus::Target(_) => Link::Sender(Sender::default()),
        };
        let transport = Transport::new(now, config, host, terminus);
        (Self { shovel: ServerConnection::new(now, limits), transport, link, failure: None }, own)
    }

    /// Makes a stream of Understudy start at the offset that it stores under this name, one of RabbitMQ at `start`, and else
    /// either at its first message. `was_stream` is the previous connection's [`Self::has_found_stream`]. Call this before any
    /// input.
    pub fn resume_stream(&mut self, offset_name: &str, start: Option<stream::StreamStart>, was_stream: bool) {
        self.transport.set_start(StreamStart::new(offset_name, start, was_stream));
    }

    /// Whether the link is attached without the `start` of [`Self::resume_stream`].
    pub fn ignores_offset(&self) -> bool {
        self.transport.is_attached() && !self.transport.start().gives_offset()
    }

    /// Whether the source is or was a stream of Understudy. No ordinary queue is then accepted in its place.
    pub fn has_found_stream(&self) -> bool {
        self.transport.start().is_stream()
    }

    /// Once [`Self::exchange`] returns `false` too, drop the adapter, its socket and the shovel's connection.
    pub fn failure(&self) -> Option<&AdapterFailure> {
        self.failure.as_ref()
    }

    /// Why the source's messages are held back, or why the target last refused one.
    pub fn problem(&self) -> Option<&str> {
        match &self.link {
            Link::Receiver(receiver) => receiver.problem(),
            Link::Sender(sender) => sender.refusal(),
        }
    }

    /// The memory of a source's incomplete message.
    pub fn assembling_bytes(&self) -> usize {
        if let Link::Receiver(receiver) = &self.link { receiver.assembling_bytes() } else { 0 }
    }

    /// The bytes for the remote broker.
    pub fn output(&mut self) -> &mut Output {
        self.transport.output()
    }

    /// The number of bytes that `buffer`, as [`Self::handle_bytes`] left it, needs to complete a frame.
    pub fn wanted_bytes(&self, buffer: &BytesMut) -> usize {
        frame::missing(buffer)
    }

    /// Leaves an incomplete frame in `buffer`. Call this after each read, with the same buffer.
    pub fn handle_bytes(&mut self, now: Duration, buffer: &mut BytesMut) {
        self.transport.reset_idle_timeout(now);
        self.attempt(|adapter| adapter.consume(now, buffer));
    }

    pub fn handle_eof(&mut self) {
        self.attempt(|adapter| adapter.transport.handle_eof());
    }

    /// Resets the idle timeout. Call this while deliberately not reading the socket.
    pub fn handle_unread(&mut self, now: Duration) {
        self.transport.reset_idle_timeout(now);
    }

    /// When to call [`Self::exchange`] at the latest.
    pub fn poll_timeout(&self) -> Option<Duration> {
        let of_link = if let Link::Sender(sender) = &self.link { sender.poll_timeout() } else { None };
        self.transport.poll_timeout().into_iter().chain(of_link).min()
    }

    /// Takes the shovel's output, and gives it its input. Returns whether the shovel or the socket has anything new.
    pub fn exchange(&mut self, now: Duration, shovel: &mut ClientConnection) -> bool {
        let unwritten = self.output().len();
        self.shovel.handle_bytes(now, &mut take_frames(shovel.output()));
        self.attempt(|adapter| adapter.work(now));
        let mut input = take_frames(self.shovel.output());
        let has_news = !input.is_empty() || self.output().len() > unwritten;
        shovel.handle_bytes(now, &mut input);
        has_news
    }

    fn attempt(&mut self, action: impl FnOnce(&mut Self) -> Result<(), AdapterFailure>) {
        if self.failure.is_none() {
            self.failure = action(self).err();
        }
    }

    fn consume(&mut self, now: Duration, buffer: &mut BytesMut) -> Result<(), AdapterFailure> {
        while let Some((performative, payload)) = self.transport.next_for_link(now, buffer)? {
            match (&mut self.link, performative) {
                (Link::Receiver(receiver), Performative::Attach(attach)) => {
                    receiver.handle_attach(&attach, self.transport.start().is_unsupported())?;
                }
                (Link::Receiver(receiver), Performative::Transfer(transfer)) => {
                    receiver.handle_transfer(&transfer, &payload, &mut self.shovel)?;
                }
                (Link::Sender(sender), Performative::Attach(attach)) => sender.handle_attach(&attach),
                (Link::Sender(sender), Performative::Flow(flow)) => sender.handle_flow(&flow),
                (Link::Sender(sender), Performative::Disposition(disposition)) => {
                    sender.handle_disposition(&disposition, &mut self.transport, &mut self.shovel);
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn work(&mut self, now: Duration) -> Result<(), AdapterFailure> {
        while let Some(event) = self.shovel.poll_event() {
            match (&mut self.link, event) {
                (_, Event::Authenticate { .. }) => self.shovel.accept_authentication(now),
                // It is answered once the link is attached.
                (_, Event::Open { .. }) => {}
                (_, Event::ChannelOpen(channel)) => self.shovel.open_channel(channel),
                (_, Event::Method(channel, method)) => self.handle_method(channel, method)?,
                (Link::Sender(sender), Event::Publish(channel, publish)) => {
                    sender.publish(channel, publish, &mut self.shovel);
                }
                (link, Event::Ended(End::ByPeer { .. })) => {
                    if let Link::Receiver(receiver) = link {
                        receiver.release_all(&mut self.transport);
                    }
                    self.transport.close();
                }
                _ => {
                    return Err(AdapterFailure::new("the shovel made a request that an AMQP 1.0 end does not support"));
                }
            }
        }
        if self.transport.is_closed() {
            self.shovel.connection_closed();
        } else if self.transport.is_attached() {
            self.shovel.open_connection(now);
            match &mut self.link {
                Link::Receiver(receiver) => receiver.flush(&mut self.transport),
                Link::Sender(sender) => sender.flush(now, &mut self.transport, &mut self.shovel),
            }
        }
        self.transport.handle_timeout(now)
    }

    fn handle_method(&mut self, channel: ChannelId, method: Method) -> Result<(), AdapterFailure> {
        let reply: Method = match (&mut self.link, method) {
            (_, Method::QueueDeclare(_)) => queue::DeclareOk::default().into(),
            (Link::Sender(_), Method::ConfirmSelect(_)) => confirm::SelectOk {}.into(),
            (Link::Receiver(receiver), Method::BasicQos(qos)) => {
                receiver.set_prefetch(channel, qos.prefetch_count);
                basic::QosOk {}.into()
            }
            (Link::Receiver(receiver), Method::BasicConsume(basic::Consume { consumer_tag, .. })) => {
                receiver.set_consuming(true);
                basic::ConsumeOk { consumer_tag }.into()
            }
            (Link::Receiver(receiver), Method::BasicCancel(basic::Cancel { consumer_tag, .. })) => {
                receiver.set_consuming(false);
                basic::CancelOk { consumer_tag }.into()
            }
            (Link::Receiver(receiver), Method::BasicAck(ack)) => {
                receiver.accept(&ack, &mut self.transport);
                return Ok(());
            }
            (_, other) => {
                return Err(AdapterFailure::new(format!("an AMQP 1.0 end does not support {}", other.name())));
            }
        };
        self.shovel.send_method(channel, &reply);
        Ok(())
    }
}

impl AdapterFailure {
    fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_refusal: false, is_deleted: false }
    }

    fn violation(text: &str) -> Self {
        Self::new(format!("protocol violation by the broker: {text}"))
    }

    fn malformed(error: Error) -> Self {
        Self::violation(description(&error))
    }
}

/// An output that is only ever emptied holds whole frames.
fn take_frames(output: &mut Output) -> BytesMut {
    let mut frames = BytesMut::with_capacity(output.len());
    frames.put(output);
    frames
}

#[cfg(test)]
mod tests;
