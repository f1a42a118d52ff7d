//! The broker's shell: it turns what happens on sockets, the disk, the clock and the Lease into events, lets the pure
//! crates decide, and carries out what they say.
//!
//! One core thread ([`understudy_node`]) owns the state and the replication role, without locks. The journal has a thread of its
//! own, and so have checkpoints. Everything else is tasks on tokio that talk to the core thread through two bounded inboxes: clients' commands, and
//! all that must not wait behind them. Nothing here decides what a queue does, what is committed or who is elected.

mod admin;
mod amqp;
mod auth;
mod checkpoint_thread;
mod config;
mod control;
mod core_thread;
mod elector;
mod group;
mod grpc_ports;
mod handle;
mod http;
mod inactive;
mod inspect;
mod journal_thread;
mod kubernetes;
mod lease_requests;
mod links;
mod management;
mod metrics;
mod node_io;
mod open_log;
mod parent;
mod peers;
mod process_memory;
mod resources;
mod run;
mod seal_mark;
mod shared_store;

pub use config::{Arguments, Config, ConfigError};
pub use inspect::{INSPECT, run_inspect};
pub use run::run;
pub use understudy_net::logging::{LogFormat, init_logging, init_logging_as};
