//! AMQP 0-9-1 without I/O: the codec, and the connection and channel state machines of server and client. Queues,
//! exchanges, users, TLS and timers belong to other crates. `now` is a [`std::time::Duration`] since any fixed origin.
//!
//! The caller owns the socket and the clock, and drives a [`ServerConnection`] or [`ClientConnection`] in a loop:
//!
//! 1. Pass received bytes to [`ServerConnection::handle_bytes`], and call [`ServerConnection::handle_timeout`] when
//!    [`ServerConnection::poll_timeout`] is due. Frames are decoded into [`Method`]s and assembled into messages.
//! 2. Take [`Event`]s from [`ServerConnection::poll_event`] until there are none. A [`Publish`] shares the read buffer.
//! 3. Answer events and send messages with commands such as [`ServerConnection::send_deliver`]. A command on a closed
//!    channel or connection does nothing, so one that was decided before the close may safely arrive after it.
//! 4. Write the [`Output`] to the socket, then close the socket if [`ServerConnection::is_closed`].

mod claim;
mod client;
mod content;
pub mod discovery;
pub mod envelope;
pub mod extension;
mod frame;
mod heartbeat;
mod ids;
mod method;
mod output;
mod properties;
pub mod pull;
mod relocation;
mod reply;
pub mod sasl;
mod server;
pub mod stream;
mod table;
mod ticket;
mod upload;
mod wire;
pub mod xa;

pub use claim::{Claim, DeliveryId};
pub use client::{ClientConfig, ClientConnection, ClientEnd, ClientEvent};
pub use content::{DeliverRef, Delivery, GetOkRef, GotMessage, Publish, PublishRef, Return, ReturnRef};
pub use frame::{FRAME_MIN_SIZE, FRAME_OVERHEAD_BYTES, FrameError, PROTOCOL_HEADER};
pub use ids::{ChannelId, DeliveryTag, MethodId};
pub use method::{Method, access, basic, channel, confirm, connection, exchange, queue, session, tx};
pub use output::{HeaderTooLarge, Output};
pub use properties::{BasicProperties, Properties};
pub use relocation::Relocation;
pub use reply::ReplyCode;
pub use server::{End, Event, ServerConfig, ServerConnection};
pub use table::{FieldTable, FieldValue, MAX_TABLE_DEPTH};
pub use ticket::{ConsumerTicket, TICKET_ARGUMENT};
pub use wire::DecodeError;
