//! Accepts AMQP clients and terminates TLS. The primary serves each client, and a backup proxies or refuses it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use understudy_net::listen::canonical;
use understudy_net::proxy_protocol::ProxyError;
use understudy_net::tls::{self, AmqpsMetrics, ClientCertificate};
use understudy_node::ClientRoute;
use understudy_sockets::SocketAccount;

use super::header::Peeked;
use super::relocation::{ClientSocket, Relocation};
use super::{Amqp, refusal};
use crate::auth::Peer;
use crate::config::BackupConnections;
use crate::peers::{RelayPool, RelayRoute, relay};

/// How long a new client waits for a primary. An election takes less, so a client that waits here reconnects once
/// instead of in a loop.
pub(crate) const PRIMARY_TIMEOUT: Duration = Duration::from_secs(10);

/// The time between attempts to proxy a client, unless the primary changes sooner.
pub(crate) const RELAY_PAUSE: Duration = Duration::from_millis(50);

/// Sockets allowed beyond `--max-connections`, for opening and closing connections. Each costs a task and buffers.
const MAX_UNOPENED: usize = 4096;

/// The wait after a failed accept. The usual cause is a lack of file descriptors, and some may be closed meanwhile.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The state that the plain and the TLS listener share.
pub(crate) struct ClientListener {
    amqp: Arc<Amqp>,
    relays: RelayPool,
    /// One permit for each socket, on all ports together.
    sockets: Arc<Semaphore>,
}

pub(crate) struct Encryption {
    acceptor: tls::Acceptor,
    metrics: AmqpsMetrics,
}

impl Encryption {
    pub(crate) fn new(certificate: &ClientCertificate, metrics: AmqpsMetrics) -> Self {
        Self { acceptor: certificate.acceptor(), metrics }
    }
}

impl ClientListener {
    pub(crate) fn new(amqp: Arc<Amqp>, relays: RelayPool) -> Arc<Self> {
        let sockets = Arc::new(Semaphore::new(amqp.config.clients.max_connections + MAX_UNOPENED));
        Arc::new(Self { amqp, relays, sockets })
    }

    /// Accepts clients, over TLS if `encryption` is given.
    pub(crate) async fn listen(self: Arc<Self>, listener: TcpListener, encryption: Option<Encryption>) {
        let encryption = encryption.map(Arc::new);
        loop {
            let Ok(place) = self.sockets.clone().acquire_owned().await else { return };
            match listener.accept().await {
                Ok((stream, source)) => {
                    let (this, encryption) = (self.clone(), encryption.clone());
                    self.amqp.runtimes.spawn(|relocation| this.accept(stream, source, encryption, place, relocation));
                }
                Err(error) => {
                    tracing::warn!("cannot accept a client connection: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn accept(
        self: Arc<Self>,
        mut stream: TcpStream,
        source: SocketAddr,
        encryption: Option<Arc<Encryption>>,
        place: OwnedSemaphorePermit,
        relocation: Relocation,
    ) {
        _ = stream.set_nodelay(true);
        let address = match self.amqp.config.clients.proxies.client(&mut stream, source).await {
            Ok(address) => address,
            Err(ProxyError::Closed) => return,
            Err(error) => return self.amqp.early_failures.log(&Peer::plain(canonical(source)), &error.to_string()),
        };
        let stream = ClientSocket::new(SocketAccount::of_process().add_client(stream, address), relocation.clone());
        match encryption {
            None => self.admit(stream, Peer::plain(address), place, relocation).await,
            // Boxed, like the other rare paths, so that an ordinary connection's task is small.
            Some(encryption) => Box::pin(self.encrypt(stream, address, &encryption, place, relocation)).await,
        }
    }

    async fn encrypt(
        &self,
        stream: ClientSocket,
        address: SocketAddr,
        encryption: &Encryption,
        place: OwnedSemaphorePermit,
        relocation: Relocation,
    ) {
        match encryption.acceptor.accept(stream).await {
            Ok((stream, name)) => self.admit(Box::new(stream), Peer::encrypted(address, name), place, relocation).await,
            Err(reason) => {
                encryption.metrics.failed_handshakes.inc();
                let peer = Peer::encrypted(address, None);
                self.amqp.early_failures.log(&peer, &format!("TLS handshake with a client failed: {reason}"));
            }
        }
    }

    /// Serves a watcher or an AMQP client, according to its protocol header.
    async fn admit<S>(&self, stream: S, peer: Peer, place: OwnedSemaphorePermit, relocation: Relocation)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let stream = Peeked::new(stream).await;
        if stream.is_watcher() {
            Box::pin(self.amqp.discovery.serve(stream.into_inner(), peer.tls, place)).await;
        } else {
            self.receive(stream, peer, relocation).await;
        }
    }

    /// Serves, proxies or refuses the client. Waits for up to [`PRIMARY_TIMEOUT`] while no primary is reachable.
    async fn receive<S>(&self, mut stream: S, peer: Peer, relocation: Relocation)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mut door = self.amqp.core.shared().door.subscribe();
        let deadline = tokio::time::Instant::now() + PRIMARY_TIMEOUT;
        loop {
            let open = tokio::time::timeout_at(deadline, door.wait_for(|door| *door != ClientRoute::Closed)).await;
            let Ok(Ok(open)) = open.map(|open| open.map(|door| door.clone())) else {
                tracing::info!(%peer, "closed a client connection: no primary is available");
                return;
            };
            match (open, self.amqp.config.backup_connections) {
                (ClientRoute::Here, _) => {
                    return Box::pin(self.amqp.clone().serve(stream, peer, relocation)).await;
                }
                (ClientRoute::At { name, .. }, BackupConnections::Refuse) | (ClientRoute::Elsewhere(name), _) => {
                    let text = format!("{} is a backup; the primary is {name}", self.amqp.config.name);
                    let server = self.amqp.server_for(&peer);
                    return Box::pin(refusal::refuse(stream, server, self.amqp.started, &text)).await;
                }
                (ClientRoute::At { name, address }, BackupConnections::Relay) => {
                    let opened = || self.amqp.metrics.relayed_connections.inc();
                    let route = RelayRoute {
                        pool: &self.relays,
                        name: name.clone(),
                        address,
                        door: self.amqp.core.shared().door.subscribe(),
                        deadline,
                        grace: self.amqp.config.backup_timeout,
                        memory: self.amqp.memory.unassigned(),
                        send_timeout: self.amqp.config.clients.send_timeout,
                    };
                    match Box::pin(relay(stream, route, peer.to_relay(self.amqp.config.name.as_str()), opened)).await {
                        Ok(()) => return,
                        // The relay has consumed none of the client's bytes, so another attempt is safe.
                        Err((unread, reason)) if tokio::time::Instant::now() < deadline => {
                            tracing::debug!(%peer, "cannot proxy a client to {name}, retrying: {reason}");
                            stream = unread;
                            let same =
                                |door: &ClientRoute| matches!(door, ClientRoute::At { name: now, .. } if *now == name);
                            _ = tokio::time::timeout(RELAY_PAUSE, door.wait_for(|door| !same(door))).await;
                        }
                        Err((_, reason)) => {
                            tracing::info!(%peer, "closed a client connection: cannot proxy it to {name}: {reason}");
                            return;
                        }
                    }
                }
                (ClientRoute::Closed, _) => {}
            }
        }
    }
}
