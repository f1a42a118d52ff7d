//! Runs shovels and federation links on the primary.
//!
//! [`understudy_link_plan`] decides which links should run. `supervisor` requests plans, `running` starts and stops
//! links to match, and `task` drives each [`understudy_link::Link`]. `fragments` supervises links between fragments.

mod amqp10;
mod backlogs;
mod dial;
mod entry;
mod federated_queues;
mod fragments;
mod group_port;
mod memory;
mod metrics;
mod orphans;
mod requests;
mod running;
mod same_source;
mod successions;
mod supervisor;
mod task;
mod unbinds;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::io::DuplexStream;
use understudy_core::Core;
use understudy_net::memory::MemoryAccount;
pub(crate) use understudy_net::pump::Socket;

pub(crate) use self::backlogs::BacklogService;
pub(crate) use self::dial::dial;
pub(crate) use self::group_port::FragmentService;
pub(crate) use self::metrics::LinkMetrics;
pub(crate) use self::requests::send;
pub(crate) use self::successions::{Succession, Successions};
pub(crate) use self::supervisor::Links;
pub(crate) use self::unbinds::Unbinds;
use crate::group::Group;
use crate::handle::CoreHandle;
use crate::link_gate::Gate;

/// The client property of a link whose source and destination are in the same virtual host of this broker. It counts as a
/// worker, because it acknowledges a message for each that it publishes.
pub(crate) const FORWARDER_PROPERTY: &str = "understudy.forwarder";

/// Opens AMQP connections to this broker over an in-memory pipe. They need no login, and have full access.
pub(crate) trait LocalBroker: Send + Sync {
    fn connect_link(self: Arc<Self>) -> DuplexStream;

    /// Connects a link between fragments. The connection is not listed, and does not count against limits.
    fn connect_pull(self: Arc<Self>) -> DuplexStream;
}

/// The parts of the broker process that links use.
pub(crate) struct Host {
    pub(crate) core: CoreHandle,
    pub(crate) group: Arc<Group>,
    pub(crate) local: Arc<dyn LocalBroker>,
    pub(crate) credentials_dir: Option<PathBuf>,
    pub(crate) unbinds: Arc<Unbinds>,
    pub(crate) successions: Arc<Successions>,
    pub(crate) memory: Arc<MemoryAccount>,
}

impl Host {
    fn gate(&self) -> &Arc<Gate> {
        self.group.link_gate()
    }
}

impl understudy_link_plan::Inspect for CoreHandle {
    async fn inspect<T: Send + 'static>(&self, read: impl FnOnce(&Core) -> T + Send + 'static) -> Option<T> {
        Self::inspect(self, read).await
    }
}
