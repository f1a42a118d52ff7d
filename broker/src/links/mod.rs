//! Runs shovels and federation links on the primary. `plan` derives them from the core's state, `supervisor` has `running` start
//! and stop them, and `task` gives each [`understudy_link::Link`] its sockets. `fragments` is the supervisor of the
//! links between the fragments of a queue. `bridges` reads and removes the local objects behind bindings to and from proxies.

pub(crate) mod bridges;
mod dial;
mod entry;
mod federated_queues;
mod fragments;
mod group_port;
mod metrics;
mod orphans;
mod own_queue;
pub(crate) mod parameters;
mod plan;
mod requests;
mod running;
mod same_source;
mod socket;
mod supervisor;
mod task;
mod unbinds;

pub(crate) use self::dial::dial;
pub(crate) use self::group_port::FragmentService;
pub(crate) use self::metrics::LinkMetrics;
pub(crate) use self::plan::{bridge_queue, record_bridge_queue};
pub(crate) use self::socket::Socket;
pub(crate) use self::supervisor::Links;
pub(crate) use self::unbinds::Unbinds;
