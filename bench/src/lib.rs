//! Benchmarks that start their own brokers: a comparison with other brokers ([`compare`]), the journal against the raw
//! disk ([`limit`]), the storage engine under load ([`storage`]), and transparent failover ([`gateway`]).
//!
//! The load generator is in `understudy-loadgen` and is re-exported here.

pub mod compare;
mod figures;
pub mod gateway;
pub mod limit;
mod peers;
mod sampler;
pub mod storage;

pub use peers::{DevCluster, DevPlan, PeerError, RabbitCluster};
pub use understudy_loadgen::*;
