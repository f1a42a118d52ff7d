//! A load generator for any AMQP 0-9-1 broker: publishers that use confirms, consumers that acknowledge, and a
//! [`Ledger`] that detects lost and duplicated messages.
//!
//! It handles a failover like an ordinary client: it reconnects to the next address and republishes unconfirmed
//! messages. It uses no broker internals and starts no brokers, so the same checks apply to every broker. Each
//! connection has one channel. Client certificates are not supported.

mod consumer;
mod latency;
mod ledger;
mod link;
mod load;
mod publisher;
mod stamp;
mod target;
mod transport;
mod wait;

pub use consumer::{AckPolicy, Consumer, ConsumerPlan, ConsumerReport};
pub use latency::{Latencies, LatencySummary};
pub use ledger::{Account, ConnectionId, Ledger, MAX_MESSAGES, ProducerId, Sequence};
pub use link::{Link, LinkError};
pub use load::{LoadPlan, LoadReport, create_queue, delete_queue, ready_messages, run_load};
pub use publisher::{Publisher, PublisherPlan, PublisherReport, Recovery, Silence};
pub use stamp::MIN_MESSAGE_BYTES;
pub use target::{QueuePlan, Target};
pub use transport::{Tls, TlsError};
