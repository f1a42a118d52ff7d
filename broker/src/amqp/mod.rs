//! Serves AMQP clients. `listener` accepts them, and proxies them to the primary if this broker is a backup. On the
//! primary, each client has one task that runs a `connection`. An AMQP 1.0 client is `translated` for one.

mod connection;
mod discovery;
mod excuse;
mod flow_control;
mod gets;
mod header;
mod large;
mod listener;
mod properties;
mod proxy;
mod refusal;
mod relay_windows;
mod relocation;
mod stored_bodies;
mod traffic;
mod transit;
mod translated;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, mpsc};
use understudy_journal::LogReader;
use understudy_management::Connections;
use understudy_net::memory::MemoryAccount;
use understudy_net::{read_buffer, socket};
use understudy_node::ClientEvent;
use understudy_protocol::ServerConfig;

use self::discovery::Discovery;
pub(crate) use self::listener::{ACCEPT_PAUSE, ClientListener, Encryption, PRIMARY_TIMEOUT, RELAY_PAUSE};
pub(crate) use self::properties::BEHAVES_AS;
use self::relay_windows::RelayWindows;
pub(crate) use self::relocation::ClientRuntimes;
use self::relocation::Relocation;
use crate::auth::{Authenticator, FailureLog, Peer};
use crate::config::{Config, Mechanism};
use crate::group::Group;
use crate::handle::CoreHandle;
use crate::links::{self, Unbinds};
use crate::metrics::Metrics;
use crate::peers::{AddressBook, RelayTarget};
use crate::tunnel::Tunnel;

/// A healthy client can pause for a second, for example to collect garbage.
const MIN_UNREAD_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Parts {
    pub(crate) config: Arc<Config>,
    pub(crate) started: Instant,
    pub(crate) core: CoreHandle,
    pub(crate) clients: mpsc::Sender<ClientEvent>,
    pub(crate) reader: LogReader,
    pub(crate) auth: Arc<Authenticator>,
    pub(crate) group: Arc<Group>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) runtimes: ClientRuntimes,
    pub(crate) memory: Arc<MemoryAccount>,
}

/// The state that all connections share.
pub(crate) struct Amqp {
    config: Arc<Config>,
    started: Instant,
    core: CoreHandle,
    /// The core thread's inbox for clients' commands.
    clients: mpsc::Sender<ClientEvent>,
    /// Reads the parts of large messages, which are never in memory as a whole.
    reader: LogReader,
    auth: Arc<Authenticator>,
    group: Arc<Group>,
    metrics: Arc<Metrics>,
    /// The connection list of the management API.
    connections: Arc<Connections>,
    server: ServerConfig,
    discovery: Arc<Discovery>,
    /// Logs connections that end before their login.
    early_failures: FailureLog,
    /// One permit for each connection that may be open.
    places: Arc<Semaphore>,
    next_connection: AtomicU64,
    /// The uncommitted bytes of large messages, on all connections together.
    uploads: Arc<AtomicUsize>,
    /// What has passed an alarm, on all connections together.
    in_transit: Arc<transit::TransitTotal>,
    unbinds: Arc<Unbinds>,
    successions: Arc<links::Successions>,
    memory: Arc<MemoryAccount>,
    relay_windows: RelayWindows,
    runtimes: ClientRuntimes,
}

impl Amqp {
    pub(crate) fn start(parts: Parts, addresses: AddressBook) -> Arc<Self> {
        let Parts { config, started, core, clients, reader, auth, group, metrics, connections, runtimes, memory } =
            parts;
        let server = properties::server_config(&config);
        let (shared, properties) = (core.shared().clone(), server.server_properties.clone());
        Arc::new(Self {
            discovery: Discovery::start(config.clone(), shared, addresses, properties, group.view()),
            early_failures: FailureLog::default(),
            places: Arc::new(Semaphore::new(config.clients.max_connections)),
            next_connection: AtomicU64::new(1),
            uploads: Arc::default(),
            in_transit: Arc::default(),
            unbinds: Arc::default(),
            successions: Arc::default(),
            relay_windows: RelayWindows::new(memory.clone()),
            memory,
            runtimes,
            config,
            started,
            core,
            clients,
            reader,
            auth,
            group,
            metrics,
            connections,
            server,
        })
    }

    pub(crate) fn link_host(self: &Arc<Self>) -> links::Host {
        links::Host {
            core: self.core.clone(),
            group: self.group.clone(),
            local: self.clone(),
            credentials_dir: self.config.links.credentials_dir.clone(),
            unbinds: self.unbinds.clone(),
            successions: self.successions.clone(),
            memory: self.memory.clone(),
        }
    }

    /// The send timeout for a client whose unread output takes memory that others need.
    fn unread_timeout(&self) -> Duration {
        MIN_UNREAD_TIMEOUT.max(self.config.clients.send_timeout / 6)
    }

    /// The limits, mechanisms and server properties that the handshake offers to this client.
    fn server_for(&self, peer: &Peer) -> ServerConfig {
        let mechanisms = self.config.clients.mechanisms.on(peer.tls, peer.certificate_name.is_some());
        let server_properties = self.discovery.server_properties(peer.tls);
        ServerConfig { server_properties, mechanisms: mechanisms.map(Mechanism::name).collect(), ..self.server }
    }

    /// Serves one client until its connection ends.
    async fn serve(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        peer: Peer,
        relocation: Relocation,
    ) {
        if self.group.await_view().await {
            connection::Connection::new(self, peer).relocating(relocation).run(stream).await;
        }
    }
}

impl RelayTarget for Amqp {
    fn serve_relayed(self: Arc<Self>, stream: Tunnel, client: Peer) {
        self.runtimes.spawn(|relocation| self.clone().serve(stream, client, relocation));
    }
}
