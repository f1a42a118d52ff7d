//! Runs shovels and federation links on the primary.
//!
//! [`understudy_link_plan`] decides which links should run. `supervisor` has `running` start and stop them, and `task` gives
//! each [`understudy_link::Link`] its sockets. `fragments` supervises the links between the fragments of a queue.

mod dial;
mod entry;
mod federated_queues;
mod fragments;
mod group_port;
mod metrics;
mod orphans;
mod requests;
mod running;
mod same_source;
mod socket;
mod supervisor;
mod task;
mod unbinds;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::io::DuplexStream;
use understudy_core::Core;

pub(crate) use self::dial::dial;
pub(crate) use self::group_port::FragmentService;
pub(crate) use self::metrics::LinkMetrics;
pub(crate) use self::socket::Socket;
pub(crate) use self::supervisor::Links;
pub(crate) use self::unbinds::Unbinds;
use crate::group::Group;
use crate::handle::CoreHandle;

/// Opens AMQP connections to this broker over a pipe in memory. They are logged in already, with full access.
pub(crate) trait LocalBroker: Send + Sync {
    fn connect_link(self: Arc<Self>) -> DuplexStream;

    /// For a link between the fragments of a queue. The connection is neither listed nor limited.
    fn connect_pull(self: Arc<Self>) -> DuplexStream;
}

/// What links need from the process that they run in.
pub(crate) struct Host {
    pub(crate) core: CoreHandle,
    pub(crate) group: Arc<Group>,
    pub(crate) local: Arc<dyn LocalBroker>,
    pub(crate) credentials_dir: Option<PathBuf>,
    pub(crate) unbinds: Arc<Unbinds>,
}

impl understudy_link_plan::Inspect for CoreHandle {
    async fn inspect<T: Send + 'static>(&self, read: impl FnOnce(&Core) -> T + Send + 'static) -> Option<T> {
        Self::inspect(self, read).await
    }
}
