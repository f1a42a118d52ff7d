//! The primary's end of a proxied client, which is served like any client's socket.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures::Stream;
use futures::stream::{AbortHandle, Abortable};
use tonic::Status;
use understudy_proto as wire;

use crate::auth::Peer;
use crate::tunnel::{Segments, Tunnel};

/// Serves the clients that backups proxy to this broker.
pub(crate) trait RelayTarget: Send + Sync {
    /// Starts a task for the client.
    fn serve_relayed(self: Arc<Self>, stream: Tunnel, client: Peer);
}

/// The calls in progress, by the IDs that their backups have chosen.
#[derive(Clone, Default)]
pub(super) struct RelayedCalls(Arc<Mutex<HashMap<u64, AbortHandle>>>);

impl RelayedCalls {
    /// Starts serving a client. Returns what to send to its backup.
    pub(super) fn serve(
        &self,
        target: Arc<dyn RelayTarget>,
        client: &wire::RelayBytes,
        incoming: impl Stream<Item = Result<wire::TunnelSegment, Status>> + Send + Unpin + 'static,
        has_credit: bool,
    ) -> Abortable<Segments> {
        let (tunnel, segments) = Tunnel::new(has_credit);
        let (segments, abort) = futures::stream::abortable(segments);
        let (id, handle, calls) = (client.id, tunnel.handle(), self.clone());
        if id != 0 {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id, abort);
        }
        target.serve_relayed(tunnel, Peer::relayed(client, handle.clone()));
        tokio::spawn(async move {
            handle.receive(incoming).await;
            // The client has gone, and its backup waits to hear that everything has arrived.
            calls.end(id);
        });
        segments
    }

    /// Ends a call. The connection's next write fails, as on a closed socket.
    pub(super) fn end(&self, id: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&id).iter().for_each(AbortHandle::abort);
    }
}
