//! The client side of a resumable session. A [`Session`] takes a client's requests and produces the conversation of one
//! broker that never fails, although its link to the primary may be lost and replaced at any point. If it cannot continue
//! truthfully, it fails with 320.
//!
//! The crate has no sockets, clock or randomness, and does not find the primary or log in. The gateway, the client library
//! and the simulator do that, and hand over each open link. `docs/sessions.md` describes the protocol.
//!
//! After anything has happened, the caller polls [`Session::poll_event`] until it returns `None`, and then writes the
//! output of [`Session::link`].
//!
//! A [`switch::Switch`] combines the sessions at several brokers into one, for proxy queues and exchanges.

mod channel;
mod event;
mod in_flight;
mod session;
pub mod switch;

pub use event::{Fault, Request, SessionConfig, SessionEvent};
pub use session::{MAX_BUFFERED_REQUESTS, Session};
