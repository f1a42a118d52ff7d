//! The broker process: the threads, sockets and files around one replica's [`Node`](understudy_node::Node).
//!
//! [`Config`] validates the [`Arguments`]. [`run()`] then opens the log, starts the threads, and serves until shutdown:
//!
//! 1. Tokio tasks turn input into events, and send them to the core thread through two bounded inboxes: one for
//!    clients' commands, and one for everything that must not wait behind them. Replication streams and clients'
//!    connections may run on the core thread themselves (`event_loop`).
//! 2. The core thread (`core_thread`) passes the events to the node, which owns all queue and replication state.
//! 3. The node starts its I/O through [`NodeIo`](understudy_node::NodeIo) (`node_io`). The journal thread, the
//!    checkpoint thread, the other replicas and the Lease answer with further events.
//!
//! A module imports only those before it; `testkit/tests/it/layers.rs` has the full order. The main layers are
//! `config`, `metrics`, `handle` (requests to the core thread), `auth`, `peers` (replication and proxying), `admin`,
//! `group`, `links`, `control` (gRPC for the operator and the CLI), `amqp`, `management`, `http` and `run`.
//!
//! Other crates decide what a queue does, what is committed, who is elected and which set owns a virtual host.

#![cfg_attr(not(feature = "kubernetes"), allow(dead_code, unused_imports))]

mod admin;
mod amqp;
mod auth;
mod checkpoint_thread;
mod config;
mod control;
mod core_thread;
mod elector;
mod event_loop;
mod group;
mod grpc_ports;
mod handle;
mod http;
mod inactive;
mod inspect;
mod journal_thread;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod lease_requests;
mod link_gate;
mod links;
mod management;
mod mend_log;
mod metrics;
mod node_io;
mod open_log;
mod parent;
mod peers;
mod process_memory;
mod resources;
mod run;
mod runtimes;
mod scrub_thread;
mod seal_mark;
mod shared_store;
mod tunnel;

pub use config::{Arguments, Config, ConfigError};
pub use inspect::{INSPECT, run_inspect};
pub use run::run;
pub use understudy_net::logging::{LogFormat, init_logging, init_logging_as};
