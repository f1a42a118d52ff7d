//! Moves messages between AMQP 0-9-1 brokers. This crate has no socket, clock or thread, and does not know where settings are
//! stored. Its own broker is one more AMQP server to it.
//!
//! - A [`Link`] consumes from a source, publishes to a destination, and acknowledges each message after its confirm. Shovels,
//!   federation and the pulls of a fragmented queue are links with different [`LinkSpec`]s.
//! - A [`Batch`] sends a few methods, such as those that delete what a link has left.
//! - A [`proxy::Proxy`] serves one client's connection from several brokers, and stores nothing.

mod arrivals;
mod batch;
mod demand;
mod destination;
mod id;
mod link;
mod pairing;
mod peer;
mod position;
mod progress;
pub mod proxy;
mod receipts;
mod removal;
mod rewrite;
mod source;
mod spec;
mod stall;
mod stored;
mod stream_probe;
mod window;

pub use batch::{Batch, RequestFailure};
pub use demand::{Backlog, Demand, FederatedDemand, Reading, Rounds};
pub use id::{LinkId, LinkKind};
pub use link::{End, Link, Pause, Status};
pub use progress::{Landmark, Progress, StreamPlace};
pub use removal::Removal;
pub use spec::{Binding, Declaration, Destination, Kind, Limit, LinkSpec, OBJECTS_PROPERTY, Source, Tap};
pub use understudy_protocol::discovery::LINK_CAPABILITY;
