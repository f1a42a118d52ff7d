//! What all tasks of one gateway share.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{Semaphore, watch};
use tokio_util::task::TaskTracker;
use understudy_client::Router;
use understudy_net::memory::MemoryAccount;
use understudy_net::proxy_protocol::Proxies;

use crate::config::Limits;
use crate::drain::Drain;
use crate::logins::Logins;
use crate::metrics::Metrics;

pub(crate) struct Shared {
    pub(crate) limits: Limits,
    pub(crate) proxies: Proxies,
    /// The value of [`crate::description::PROPERTY`].
    pub(crate) description: String,
    pub(crate) router: Router,
    /// Messages and requests, which `--max-buffer-bytes` limits.
    pub(crate) buffers: Arc<MemoryAccount>,
    /// Connections, channels and consumers.
    pub(crate) objects: Arc<MemoryAccount>,
    pub(crate) metrics: Metrics,
    pub(crate) logins: Logins,
    /// One permit for each connection that may be open.
    pub(crate) places: Arc<Semaphore>,
    /// `Some` once the gateway is shutting down.
    pub(crate) drain: watch::Sender<Option<Drain>>,
    /// The tasks that a graceful shutdown waits for.
    pub(crate) tasks: TaskTracker,
}

impl Shared {
    /// Logs that a client has found no place, and returns the text for it.
    pub(crate) fn refuse_at_limit(&self, peer: SocketAddr) -> String {
        let limit: usize = self.limits.max_connections;
        let text: String = format!("connection refused: gateway connection limit ({limit}) is reached");
        tracing::warn!(%peer, "{text}; raise --max-connections or add gateways");
        text
    }

    /// Completes when the gateway begins to shut down.
    pub(crate) fn draining(&self) -> impl Future<Output = Drain> + use<> {
        let mut drain = self.drain.subscribe();
        async move {
            match drain.wait_for(Option::is_some).await.ok().and_then(|drain| *drain) {
                Some(drain) => drain,
                None => std::future::pending().await,
            }
        }
    }

    /// Completes when the gateway no longer takes new connections.
    pub(crate) async fn closed_to_new_clients(&self) {
        tokio::time::sleep_until(self.draining().await.stops_accepting_at().into()).await;
    }
}
