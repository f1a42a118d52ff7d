//! The primary's end of a proxied client, which is served like any client's socket.

use std::sync::Arc;

use futures::Stream;
use futures::stream::Abortable;
use tonic::Status;
use understudy_proto as wire;

use crate::auth::Peer;
use crate::tunnel::{Segments, Tunnel};

/// Serves the clients that backups proxy to this broker.
pub(crate) trait RelayTarget: Send + Sync {
    /// Starts a task for the client.
    fn serve_relayed(self: Arc<Self>, stream: Tunnel, client: Peer);
}

/// Starts serving a client. Returns what to send to its backup.
pub(super) fn serve(
    target: Arc<dyn RelayTarget>,
    client: &wire::RelayBytes,
    incoming: impl Stream<Item = Result<wire::TunnelSegment, Status>> + Send + Unpin + 'static,
) -> Abortable<Segments> {
    let (tunnel, segments) = Tunnel::new();
    let ((segments, call), handle) = (futures::stream::abortable(segments), tunnel.handle());
    target.serve_relayed(tunnel, Peer::relayed(client, handle.clone()));
    tokio::spawn(async move {
        handle.receive(incoming).await;
        // The client has gone, and its backup waits to hear that everything has arrived. The connection's next write fails, as
        // on a closed socket.
        call.abort();
    });
    segments
}
