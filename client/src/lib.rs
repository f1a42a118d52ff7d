//! An async AMQP 0-9-1 client for Understudy, with transparent failover. It runs on Tokio.
//!
//! ```no_run
//! use understudy_client::{Connection, ConsumeOptions, Message, QueueOptions};
//!
//! #[tokio::main]
//! async fn main() -> understudy_client::Result<()> {
//!     let connection = Connection::connect("amqp://guest:guest@127.0.0.1:5672,127.0.0.1:5673").await?;
//!     let channel = connection.channel().await?;
//!     channel.queue_declare("orders", QueueOptions::durable()).await?;
//!
//!     channel.confirm_select().await?;
//!     let confirm = channel.publish("", "orders", Message::new("order 7").persistent()).await?;
//!     assert!(confirm.await?.is_ack());
//!
//!     let mut consumer = channel.consume("orders", ConsumeOptions::default()).await?;
//!     if let Some(delivery) = consumer.recv().await {
//!         delivery?.ack()?;
//!     }
//!     connection.close().await
//! }
//! ```
//!
//! If the primary fails at any point in this program, it pauses and then continues. [`Failover`] describes that mode and
//! the two others, and [`ConnectionBuilder`] lists the settings.
//!
//! - **Handles.** A [`Consumer`], [`Delivery`] or [`Confirm`] keeps its [`Channel`] open, and a channel keeps its
//!   [`Connection`] open. Dropping the last handle closes the consumer, channel or connection.
//! - **Distributed transactions.** See [`Branch`].
//! - **Cancellation.** Every future may be dropped, for example by `tokio::time::timeout` or `select!`.
//! - **Memory.** Publishing waits while the send buffer is full, and every consumer has a prefetch limit.
//!
//! In a group, a connection reaches the set that serves its virtual host; see [`ConnectionBuilder::hosts`].
//!
//! The library needs the sessions of an Understudy cluster, so it does not work with other brokers or through the gateway.
//! It logs in with a password; client certificates are not supported.
//!
//! [`Locator`], [`Router`] and [`upstream`] are the lower layers, which the gateway also uses. Applications rarely need them.

mod builder;
mod channel;
mod confirm;
mod connection;
mod consumer;
mod delivery;
mod driver;
mod error;
mod event;
mod locator;
mod message;
mod options;
mod router;
mod shared;
mod state;
mod transport;
pub mod upstream;
mod url;

pub use builder::{ConnectionBuilder, Failover};
pub use bytes::Bytes;
pub use channel::{Branch, Channel, DIRECT_REPLY_TO, Vote};
pub use confirm::{Confirm, Confirmation};
pub use connection::Connection;
pub use consumer::Consumer;
pub use delivery::Delivery;
pub use error::{Error, Result};
pub use event::{Event, Events, Failure};
pub use locator::{Locator, LocatorConfig, Primary};
pub use message::{Message, Returned};
pub use options::{ConsumeOptions, ExchangeKind, ExchangeOptions, Queue, QueueDeleteOptions, QueueOptions};
pub use router::{Router, SetAddresses, SetSearch};
pub use transport::{Stream, Tls, TlsError};
pub use understudy_protocol::xa::{XaCode, Xid};
pub use understudy_protocol::{BasicProperties, FieldTable, FieldValue, ReplyCode};
pub use understudy_record::ShortStr;
