//! Accepts clients and starts one task for each.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use understudy_net::tls::{Acceptor, AmqpsMetrics};

use crate::connection;
use crate::shared::Shared;

/// Sockets that are not open connections yet, or no longer, in addition to `--max-connections`.
pub(crate) const MAX_NEWCOMERS: usize = 4096;

/// An accept mostly fails for lack of file descriptors, so the next one waits for some to be closed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Listener {
    pub(crate) socket: TcpListener,
    pub(crate) tls: Option<Arc<(Acceptor, AmqpsMetrics)>>,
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
            let (stream, peer) = match self.socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!("cannot accept a client connection: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            _ = stream.set_nodelay(true);
            let Some(tls) = self.tls.clone() else {
                shared.tasks.spawn(connection::serve(shared.clone(), stream, peer, permit));
                continue;
            };
            let own = shared.clone();
            // The connection gets a task of its own, so that the handshake's memory is freed.
            shared.tasks.spawn(async move {
                let (acceptor, metrics) = &*tls;
                match acceptor.accept(stream).await {
                    Ok((stream, _)) => {
                        _ = own.tasks.spawn(connection::serve(own.clone(), Box::new(stream), peer, permit))
                    }
                    Err(reason) => {
                        metrics.failed_handshakes.inc();
                        tracing::debug!(%peer, "TLS handshake with a client failed: {reason}");
                    }
                }
            });
        }
    }
}
