//! The server side of AMQP 1.0. A [`Translator`] turns a client's frames into the requests of an
//! [`understudy_session::Session`], and the session's events into frames. The broker and the gateway share it.
//! An [`Adapter`] does the reverse for a shovel's AMQP 1.0 end.
//!
//! The crate has no sockets, clock or randomness. It knows neither users nor queues, and never sees a failover.
//!
//! | AMQP 1.0 | Session |
//! | --- | --- |
//! | A link on which the client sends | A channel in confirm mode, so that an error ends only that link |
//! | A link on which the client receives | A consumer with a credit, on the channel of its AMQP 1.0 session |
//! | A transaction | Buffered here, and committed on that same channel |
//! | Resolving an address; `/management` | Calls on one control channel |
//!
//! A frame that needs the broker's answer starts a *job*, and later frames wait until it ends. Frames therefore take effect
//! in order, and no link is ever half attached. Transfers, dispositions and flows normally need no job.

mod address;
mod broker;
mod client;
mod codec;
mod connection;
mod delay;
mod error;
mod filters;
mod job;
mod limits;
mod management;
mod message;
mod server;
mod session;
mod stream_filters;
mod subscription;
mod translator;
mod vertx;

pub use client::{Adapter, AdapterFailure, Terminus};
pub use server::{Protocol, Server};
pub use session::StoredBody;
pub use translator::Translator;
#[doc(hidden)]
pub use vertx::keeps_credit_when_blocked;
