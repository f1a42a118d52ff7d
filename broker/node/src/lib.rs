//! One replica as a value: the core's state, the replication role, the Lease writer and the checkpoints, driven by events.
//!
//! The broker runs it on its core thread, and the simulator runs the same code in simulated time. [`Node`] takes the time as an
//! argument and does all I/O through [`NodeIo`]: it reads no clock, starts no thread and opens no socket. Tokio channels
//! serve as plain queues and are never awaited.
//!
//! `node` dispatches events and changes roles. Each role owns the state that ends with it (`primary`, `upstream`, `restart`) and
//! borrows the `context` that all roles share. `storage` holds the blocking work that other threads do for the node.

mod checkpoint;
mod config;
mod context;
mod disk;
mod divergence;
mod donor;
mod event;
mod frames;
mod intake;
mod io;
mod lease_view;
mod memory;
mod node;
mod primary;
mod repairs;
mod restart;
mod role;
mod shutdown;
mod standby;
mod status;
mod storage;
mod terms;
mod upstream;

pub mod wire;

pub use config::{NodeConfig, Settings, TransientOptions};
pub use disk::disk_alarm;
pub use donor::ChunkPlans;
pub use event::{
    AdminOutcomes, AdminReply, BacklogReply, BacklogRequest, BacklogSender, CheckpointEvent, ClientEvent, ControlEvent,
    Event, FollowerEvent, Inspection, Installed, JournalEvent, LeaseEvent, ObserverEvent, Outbox, Outgoing,
    OutputMeter, ToPrimary, Upload, UpstreamEvent,
};
pub use io::{NodeIo, Target};
pub use memory::{MemoryPlan, MemoryReport, SharedMemory};
pub use node::Node;
pub use primary::{SEAL_CLAIMED, cost as effect_cost};
pub use standby::StandbyStatus;
pub use status::{CheckpointCounts, ClientRoute, Flow, NodeStatus, RemoteStatus, RoleStatus, Shared, Usage};
pub use storage::checkpoint_worker::{CheckpointCommand, CheckpointId, CheckpointWorker, Throttles};
pub use storage::fork::fork;
pub use storage::journal_worker::{JournalCommand, JournalWorker, Writer};
pub use storage::log_reads::{ChunkToSend, read_available, read_log, read_messages, read_part};
pub use storage::recorded_sets::RecordedSets;
pub use storage::recovery::{Inconsistency, Rebuild, Recovered};
pub use storage::transfer_reads::TransferReader;
pub use terms::TermStart;
