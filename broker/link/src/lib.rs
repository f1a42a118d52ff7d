//! Moves messages between AMQP 0-9-1 brokers. This crate has no socket, clock or thread, and does not know where settings are
//! stored. Its own broker is one more AMQP server to it.
//!
//! - A [`Link`] consumes from a source, publishes to a destination, and acknowledges each message after its confirm. Shovels,
//!   federation and the pulls of a fragmented queue are links with different [`LinkSpec`]s.
//! - A [`proxy::Proxy`] serves one client's connection from several brokers, and stores nothing.

mod demand;
mod destination;
mod link;
mod peer;
pub mod proxy;
mod rewrite;
mod source;
mod spec;
mod window;

pub use demand::{Demand, Reading};
pub use link::{End, Link, Status};
pub use spec::{Binding, Declaration, Destination, Kind, Limit, LinkSpec, Source, Tap};
