//! The harness of the cluster tests (`tests/cluster`): a namespace for each test, a broker cluster in it, a load with a
//! ledger through the failover Service, and fault injection.
//!
//! It does not start Kubernetes (`e2e/up` does) and does not depend on broker internals: it observes the cluster as a
//! user would, and injects faults from the host. Every wait has a deadline, and its error names the awaited condition.

mod audit;
mod cluster;
mod dump;
mod faults;
mod identity;
mod inside;
mod lives;
mod load;
mod operator;
mod outcomes;
mod placement;
mod reach;
mod report;
mod rounds;
mod space;
mod wait;

pub use audit::{AuditMark, Written};
pub use cluster::Cluster;
pub use faults::{Cordon, Outage, StoppedProcess, ensure_node_counts_as_ready, kill_process, node_of, pod_network};
pub use identity::Account;
pub use inside::{InsideAccount, InsideClient, InsideState};
pub use lives::Lives;
pub use load::{Aftermath, Load, Published, RATE};
pub use operator::{OperatorPause, replace_operator, restore_operator};
pub use outcomes::Outcome;
pub use placement::{active_operator_node, lead_from, operator_node};
pub use reach::{GRPC_PORT, admit_tests_to_grpc, connects_from, host_port, own_address};
pub use report::{Failure, Goal, Row};
pub use rounds::{Rounds, rounds_wanted};
pub use space::{Space, with_temp_ns};
pub use wait::eventually;
