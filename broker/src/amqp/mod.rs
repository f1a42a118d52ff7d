//! AMQP clients: listening, the door to the primary, and one task a connection.

mod auth;
mod connection;
mod credentials;
mod discovery;
mod gets;
mod header;
mod large;
mod login;
mod peer;
mod proxy;
mod refusal;
mod traffic;
mod users_file;
mod worker_credit;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};

pub(crate) use auth::{Authenticator, check_hash, check_hash_cost};
pub(crate) use discovery::Discovery;
use header::Peeked;
pub(crate) use login::{Failures, Logins};
pub(crate) use peer::Peer;
pub(crate) use socket::part;
pub(crate) use tls::ClientCertificate;
use understudy_core::{AdminCommand, Core};
use understudy_journal::LogReader;
use understudy_management::Connections;
use understudy_net::listen::canonical;
use understudy_net::proxy_protocol::ProxyError;
use understudy_net::tls::AmqpsMetrics;
use understudy_net::{read_buffer, socket, tls};
use understudy_protocol::ServerConfig;

use crate::config::{BackupConnections, Clients, Mechanism};
use crate::group::Group;
use crate::links::Unbinds;
use crate::metrics::Metrics;
use crate::peers::{RelayPool, Way, relay};
use crate::tokens::Tokens;
use understudy_node::{AdminOutcomes, ClientEvent, ControlEvent, Door, Event, Flow, Inspection, Shared};

/// How long a client that arrives while no primary is known is kept waiting: an election takes less, and a client that
/// waits here reconnects once instead of in a loop.
pub(crate) const DOOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Between two tries to relay a client, unless the primary changes meanwhile.
pub(crate) const RELAY_PAUSE: Duration = Duration::from_millis(50);

/// Connections that are not open yet, or not any more, beside those that may be open: each costs a task and buffers.
const MAX_NEWCOMERS: usize = 4096;

/// After a failed accept (out of file descriptors, mostly) the next try waits for some to be closed.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The error of a proxied client's stream whose backup has gone, although the client may not have.
pub(crate) const RELAY_LOST: std::io::ErrorKind = std::io::ErrorKind::HostUnreachable;

/// What every connection's task needs.
pub(crate) struct Amqp {
    pub(crate) server: ServerConfig,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) options: Clients,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) logins: Logins,
    /// Connections that come to nothing before anybody has logged in.
    pub(crate) strangers: Failures,
    /// One for each connection that may be open.
    pub(crate) places: Arc<Semaphore>,
    pub(crate) clients: mpsc::Sender<ClientEvent>,
    pub(crate) flow: watch::Receiver<Flow>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) next_connection: AtomicU64,
    pub(crate) started: Instant,
    pub(crate) metrics: Arc<Metrics>,
    /// Parts of large messages that came in and are not committed, in bytes.
    pub(crate) uploads: Arc<AtomicUsize>,
    /// For large messages, which are never in memory as a whole.
    pub(crate) reader: LogReader,
    pub(crate) connections: Arc<Connections>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) group: Arc<Group>,
    pub(crate) link_credentials: Option<PathBuf>,
    pub(crate) unbinds: Unbinds,
}

/// Where a client that connects here belongs.
pub(crate) struct Doorway {
    pub(crate) amqp: Arc<Amqp>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) relays: RelayPool,
    pub(crate) name: String,
    pub(crate) backup_connections: BackupConnections,
    /// What a primary that is one no longer has to close the clients that are relayed to it.
    pub(crate) relay_grace: Duration,
}

impl Amqp {
    pub(crate) fn group(&self) -> &Arc<Group> {
        &self.group
    }

    /// What the client is offered.
    fn server_for(&self, peer: &Peer) -> ServerConfig {
        let mechanisms = self.options.mechanisms.on(peer.tls, peer.certificate_name.is_some());
        let server_properties = self.discovery.server_properties(peer.tls);
        ServerConfig { server_properties, mechanisms: mechanisms.map(Mechanism::name).collect(), ..self.server }
    }

    /// Runs `read` on the core thread. `None` unless this replica is the primary.
    pub(crate) async fn inspect<T: Send + 'static>(&self, read: impl FnOnce(&Core) -> T + Send + 'static) -> Option<T> {
        let (inspection, answer) = Inspection::new(read);
        self.events.send(Event::Control(ControlEvent::Inspect(inspection))).await.ok()?;
        answer.await.ok()
    }

    /// Carries out the broker's own commands, and waits for their commit. `None` unless this replica stays the primary.
    pub(crate) async fn administer(&self, commands: Vec<AdminCommand>) -> Option<AdminOutcomes> {
        let (reply, answer) = tokio::sync::oneshot::channel();
        self.events.send(Event::Control(ControlEvent::Administer(commands, reply))).await.ok()?;
        answer.await.ok()?.ok()
    }

    /// Serves one client to its end, over whatever carries its bytes.
    pub(crate) async fn serve<S>(self: Arc<Self>, stream: S, peer: Peer)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        self.group.await_view().await;
        connection::Connection::new(self, peer).run(stream).await;
    }
}

/// TLS at the door.
pub(crate) struct Encryption {
    acceptor: tls::Acceptor,
    metrics: AmqpsMetrics,
}

impl Encryption {
    pub(crate) fn new(certificate: &ClientCertificate, metrics: AmqpsMetrics) -> Self {
        Self { acceptor: certificate.acceptor(), metrics }
    }
}

impl Doorway {
    /// So many sockets of clients at once, through all listeners together.
    pub(crate) fn sockets(&self) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(self.amqp.options.max_connections + MAX_NEWCOMERS))
    }

    /// Takes clients in, over TLS if `encryption` is given.
    pub(crate) async fn listen(
        self: Arc<Self>,
        listener: TcpListener,
        sockets: Arc<Semaphore>,
        encryption: Option<Encryption>,
    ) {
        let encryption = encryption.map(Arc::new);
        loop {
            let Ok(place) = sockets.clone().acquire_owned().await else { return };
            match listener.accept().await {
                Ok((mut stream, source)) => {
                    _ = stream.set_nodelay(true);
                    let (doorway, encryption) = (self.clone(), encryption.clone());
                    tokio::spawn(async move {
                        let address = match doorway.amqp.options.proxies.client(&mut stream, source).await {
                            Ok(address) => address,
                            Err(ProxyError::Closed) => return,
                            Err(error) => {
                                return doorway
                                    .amqp
                                    .strangers
                                    .tell(&Peer::plain(canonical(source)), &error.to_string());
                            }
                        };
                        match encryption {
                            None => doorway.admit(stream, Peer::plain(address), place).await,
                            // Boxed, like the other rare paths, so that an ordinary connection's task is small.
                            Some(encryption) => Box::pin(doorway.encrypt(stream, address, &encryption, place)).await,
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!("cannot accept a client connection: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn encrypt(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        encryption: &Encryption,
        place: OwnedSemaphorePermit,
    ) {
        match encryption.acceptor.accept(stream).await {
            Ok((stream, name)) => self.admit(Box::new(stream), Peer::encrypted(address, name), place).await,
            Err(reason) => {
                encryption.metrics.failed_handshakes.inc();
                let peer = Peer::encrypted(address, None);
                self.amqp.strangers.tell(&peer, &format!("TLS handshake with a client failed: {reason}"));
            }
        }
    }

    /// Serves a watcher or an AMQP client, according to its protocol header.
    async fn admit<S>(&self, stream: S, peer: Peer, place: OwnedSemaphorePermit)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let stream = Peeked::new(stream).await;
        if stream.is_watcher() {
            Box::pin(self.amqp.discovery.serve(stream.into_inner(), peer.tls, place)).await;
        } else {
            self.receive(stream, peer).await;
        }
    }

    /// A client waits here while there is no primary, or none that answers, for as long as an election may take.
    async fn receive<S>(&self, mut stream: S, peer: Peer)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mut door = self.shared.door.subscribe();
        let deadline = tokio::time::Instant::now() + DOOR_TIMEOUT;
        loop {
            let open = tokio::time::timeout_at(deadline, door.wait_for(|door| *door != Door::Closed)).await;
            let Ok(Ok(open)) = open.map(|open| open.map(|door| door.clone())) else {
                tracing::info!(%peer, "closed a client connection: no primary is available");
                return;
            };
            match (open, self.backup_connections) {
                (Door::Here, _) => return Box::pin(self.amqp.clone().serve(stream, peer)).await,
                (Door::At { name, .. }, BackupConnections::Refuse) | (Door::Elsewhere(name), _) => {
                    let text = format!("{} is a backup; the primary is {name}", self.name);
                    let server = self.amqp.server_for(&peer);
                    return Box::pin(refusal::refuse(stream, server, self.amqp.started, &text)).await;
                }
                (Door::At { name, address }, BackupConnections::Relay) => {
                    let opened = || self.amqp.metrics.relayed_connections.inc();
                    let way = Way {
                        pool: &self.relays,
                        name: name.clone(),
                        address,
                        door: self.shared.door.subscribe(),
                        deadline,
                        grace: self.relay_grace,
                    };
                    match Box::pin(relay(stream, way, peer.to_relay(&self.name), opened)).await {
                        Ok(()) => return,
                        // Nothing was read from the client yet: it may go another way.
                        Err((unread, reason)) if tokio::time::Instant::now() < deadline => {
                            tracing::debug!(%peer, "cannot proxy a client to {name}, retrying: {reason}");
                            stream = unread;
                            let same = |door: &Door| matches!(door, Door::At { name: now, .. } if *now == name);
                            _ = tokio::time::timeout(RELAY_PAUSE, door.wait_for(|door| !same(door))).await;
                        }
                        Err((_, reason)) => {
                            tracing::info!(%peer, "closed a client connection: cannot proxy it to {name}: {reason}");
                            return;
                        }
                    }
                }
                (Door::Closed, _) => {}
            }
        }
    }
}
