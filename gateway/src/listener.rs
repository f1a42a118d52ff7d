//! Accepts clients and starts one task for each.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use understudy_net::listen::canonical;
use understudy_net::proxy_protocol::ProxyError;
use understudy_net::tls::{Acceptor, AmqpsMetrics};
use understudy_sockets::SocketAccount;

use crate::connection;
use crate::shared::Shared;

/// Sockets that are not open connections yet, or no longer, in addition to `--max-connections`.
pub(crate) const MAX_NEWCOMERS: usize = 4096;

/// An accept mostly fails for lack of file descriptors, so the next one waits for some to be closed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type Tls = Arc<(Acceptor, AmqpsMetrics)>;

pub(crate) struct Listener {
    pub(crate) socket: TcpListener,
    pub(crate) tls: Option<Tls>,
    /// One permit for each client socket, shared by all listeners.
    pub(crate) sockets: Arc<Semaphore>,
}

impl Listener {
    pub(crate) async fn run(self, shared: Arc<Shared>) {
        tokio::select! {
            () = self.accept_all(&shared) => {}
            () = shared.closed_to_new_clients() => {}
        }
    }

    async fn accept_all(&self, shared: &Arc<Shared>) {
        while let Ok(permit) = self.sockets.clone().acquire_owned().await {
            let (stream, source) = match self.socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!("cannot accept a client connection: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            _ = stream.set_nodelay(true);
            shared.tasks.spawn(admit(shared.clone(), stream, source, self.tls.clone(), permit));
        }
    }
}

/// Reads the PROXY header and completes the TLS handshake. The connection then gets a task of its own, so that their memory is
/// freed.
async fn admit(
    shared: Arc<Shared>,
    mut stream: TcpStream,
    source: SocketAddr,
    tls: Option<Tls>,
    permit: OwnedSemaphorePermit,
) {
    let peer = match shared.proxies.client(&mut stream, source).await {
        Ok(peer) => peer,
        Err(ProxyError::Closed) => return,
        Err(error) => return tracing::info!(peer = %canonical(source), "closed a client connection: {error}"),
    };
    let stream = SocketAccount::of_process().add_client(stream, peer);
    let Some((acceptor, metrics)) = tls.as_deref() else {
        shared.tasks.spawn(connection::serve(shared.clone(), stream, peer, permit));
        return;
    };
    match acceptor.accept(stream).await {
        Ok((stream, _)) => _ = shared.tasks.spawn(connection::serve(shared.clone(), Box::new(stream), peer, permit)),
        Err(reason) => {
            metrics.failed_handshakes.inc();
            tracing::debug!(%peer, "TLS handshake with a client failed: {reason}");
        }
    }
}
