//! A whole cluster in simulated time: brokers made of the code that runs in a pod ([`understudy_node::Node`], the core, the log
//! on a disk in memory), the operator's elector and the backups' own, the Lease's store, clients. A seed decides what they do
//! and what goes wrong; the same seed gives the same run, to the last event.
//!
//! What is simulated: clocks (drift, processes that stand still), the network (delay, cuts of one direction, breaks, order
//! across connections), disks (slow, hanging, failing, full, power lost in the middle of a batch, lost for good, restored, cloned, foreign), the API server
//! (down, slow, answers lost before or after the write took effect, watches that lag), the Lease (deleted, also while those who hold everything are away), clients that
//! publish, consume, return, purge and delete, also in transactions, with large messages, on several channels and with bounded
//! queues (`workload`). The checks are in `ledger`, `transactions` and `bodies` (clients), `bounds` (queues), `witness` (logs)
//! and `versions`. Separate [`Scenario`]s add arbitrary elections, upgrades, resumable sessions, moves,
//! transient messages, a remote standby, links, a shared store and a group of several clusters. [`run_with`] adds
//! streams, XA branches, ordering keys or a memory limit to a scenario.
//!
//! Not simulated: sockets, TLS, Kubernetes' objects other than the Lease, threads of one process running at the same moment.
//! Only the clients in `sessions`, `links`, `group` and `extra` use the AMQP codec.

mod absence;
mod api;
mod bit_rot;
mod bodies;
mod bounds;
mod branches;
mod client;
mod disk;
mod donors;
mod elections;
mod elector;
mod extra;
mod faults;
mod graceful_stop;
mod group;
mod hung;
mod lease;
mod ledger;
mod links;
mod looks;
mod machine;
mod memory_limit;
mod moves;
mod network;
mod node_io;
mod ordering;
mod plan;
mod report;
mod run;
mod scenario;
mod schedule;
mod sessions;
mod shared_store;
mod slow_replicas;
mod small_volumes;
mod standby;
mod stream_queues;
mod streams;
mod torn_send;
mod transactions;
mod transient;
mod turn;
mod upgrade;
mod versions;
mod volumes;
mod witness;
mod workload;
mod world;

pub use extra::Extra;
pub use plan::Plan;
pub use report::{ClientCounts, Counts, Situations};
pub use run::{Failure, Outcome, run_scenario, run_seed, run_with};
pub use scenario::Scenario;
