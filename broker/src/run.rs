//! Startup and shutdown of the broker process. [`serve`] lists the steps in dependency order.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, mpsc, watch};
use understudy_journal::{Journal, LogReader, Mark, OpenError};
use understudy_lease::{KubernetesLease, LeaseStore, LocalLease};
use understudy_net::open_files::allow_many_files;
use understudy_net::tls::AmqpsMetrics;
use understudy_node::{ClientEvent, ControlEvent, Event, Node, Recovered, Settings, Shared};
use understudy_proto::backlogs_server::BacklogsServer;
use understudy_proto::control_server::ControlServer;
use understudy_proto::disaster_recovery_server::DisasterRecoveryServer;
use understudy_proto::hibernation_server::HibernationServer;
use understudy_proto::observation_server::ObservationServer;
use understudy_proto::relays_server::RelaysServer;
use understudy_proto::replica_server::ReplicaServer;
use understudy_protocol::{FieldTable, FieldValue, ServerConfig};
use understudy_record::{Identity, ProcessId, ShortStr, StoreId};

use crate::amqp::{Amqp, Authenticator, ClientCertificate, Discovery, Doorway, Encryption, Failures, Logins};
use crate::around::{Around, LogReads};
use crate::aside::{Aside, stand_aside};
use crate::checkpoint_thread::CheckpointHandle;
use crate::config::{Config, LeasePlace};
use crate::core_thread::CoreThread;
use crate::elector::BackupElector;
use crate::group::{self, Group, Membership};
use crate::http::Health;
use crate::journal_thread::{JournalHandle, Queued};
use crate::kubernetes::Announcer;
use crate::lease_requests::{self, LeaseRequests};
use crate::links::{Links, Unbinds};
use crate::management::{Management, QueueMetrics};
use crate::metrics::Metrics;
use crate::open_log;
use crate::peers::{
    AddressBook, Bandwidth, ControlService, Dialer, DisasterRecoveryService, HibernationService, LocalNode,
    MAX_MESSAGE_BYTES, RelayPool, ReplicaService, Route, Source, Tls, Upstream, serve_standbys, server_builder,
};
use crate::resources::Sampler;
use crate::tokens::Tokens;

/// Events for the core thread that must not wait behind clients' commands: acknowledgements, the journal's reports, peers.
const EVENT_INBOX: usize = 4096;

/// Batches of clients' commands, each one read's worth at most: what a busy moment may pile up in memory.
const CLIENT_INBOX: usize = 256;

/// Connections that may wait to be accepted. After a failover thousands arrive at once, and each one that does not fit is
/// delayed by a second. The kernel lowers it to `net.core.somaxconn`.
const LISTEN_BACKLOG: u32 = 8192;

/// A Lease request that has not been answered by then counts as unknown.
const LEASE_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Product and version that clients are told. Some choose by them what to ask for: kombu, and so Celery, raises a worker's
/// prefetch by a `basic.qos` that reaches consumers which are there already only at a RabbitMQ of 3.3 or later; NServiceBus
/// refuses one before 3.10. It is the last whose quorum queues have no delivery limit unless they are given one, as here.
const BEHAVES_AS: (&str, &str) = ("RabbitMQ", "3.13.7");

/// How long connections have to send their close frames after the core thread has ended.
const CLOSE_GRACE: Duration = Duration::from_millis(300);

/// How long a graceful stop waits for the journal to write the last records, which withdraw the delivery look-ahead.
const LAST_WRITES: Duration = Duration::from_secs(1);

/// Runs one replica until it is told to end, or must.
///
/// # Errors
/// If it cannot start, or had to give up its role (a failed disk): the text names cause and cure.
pub fn run(config: Config) -> anyhow::Result<()> {
    if config.exit_with_parent {
        crate::parent::exit_when_parent_ends();
    }
    allow_many_files();
    let _turn = config.wait_for_store.then(|| crate::shared_store::wait(&config)).transpose()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = runtime.block_on(serve(Arc::new(config)));
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}

async fn serve(config: Arc<Config>) -> anyhow::Result<()> {
    let (events, event_inbox) = mpsc::channel(EVENT_INBOX);
    let (clients, client_inbox) = mpsc::channel(CLIENT_INBOX);
    let (broker, amqps) = Broker::new(config.clone(), events)?;
    broker.serve_health()?;
    let grpc = listen(&config, config.grpc_listen, "grpc-listen")?;
    let standby_port = config.standby.listen.map(|address| listen(&config, address, "standby-listen")).transpose()?;
    let group_port = config.group.as_ref().map(|group| listen(&config, group.listen, "group-listen")).transpose()?;
    // Report a port conflict before the data directory is touched.
    drop(ClientListeners::bind(&config)?);

    let (journal, recovered) = match broker.open_log().await? {
        Ok(opened) => opened,
        Err(why) => return broker.stay_inactive(why, grpc, event_inbox).await,
    };
    crate::seal_mark::apply(&config, &journal, &broker.shared)?;
    let me = Identity { name: config.name.clone(), store: journal.store_id(), process: broker.process };
    // Bound only now, so that an earlier client is refused at once and tries its next address.
    let listeners = ClientListeners::bind(&config)?;
    tracing::info!(%me, version = env!("CARGO_PKG_VERSION"), "starting");
    Sampler::new(&config, broker.shared.clone(), broker.events.clone()).start()?;

    let (lease, kubernetes) = broker.lease_store().await?;
    let catch_ups = Arc::new(Bandwidth::new(config.catch_up_bandwidth));
    let (reader, log_bytes) = (journal.reader(), journal.log_bytes());
    let (io, damage_noted) = broker.start_io(journal, &me, &lease, &catch_ups)?;
    let unwritten = io.journal.queued();
    let (ended_sender, ended) = watch::channel(false);
    let core_thread = CoreThread {
        started: broker.started,
        events: event_inbox,
        clients: client_inbox,
        heartbeat: broker.heartbeat.clone(),
        damage_noted,
        ended: ended_sender,
    };
    let (shared, is_standby) = (broker.shared.clone(), config.standby.is_standby());
    core_thread.spawn(move |now| {
        let mut node = Node::new(now, config.node(), me, Box::new(io), shared, recovered, log_bytes);
        node.set_auto_delete_grace(config.auto_delete_grace);
        node.set_transient_options(config.transient);
        if is_standby {
            node.set_standby();
        }
        node
    })?;

    let amqp = broker.amqp(clients, reader);
    let control = broker.control(lease.clone());
    let links = Links::start(amqp.clone(), broker.metrics.links()?);
    let management = broker.management(&amqp, links.clone(), &control, amqps.as_ref());
    broker.group.start(&amqp);
    if let Some(listener) = group_port {
        group::serve_port(&amqp, management.clone(), listener);
    }
    let recovery = broker.recovery(control, links);
    broker.serve_peers(recovery, grpc, standby_port, &amqp, management.clone(), catch_ups);
    if is_standby {
        // A client is refused at once, and tries its next address.
        drop(listeners);
    } else {
        broker.start_elector(lease);
        if let Some(client) = kubernetes {
            broker.announce_role(client);
        }
        broker.serve_clients(amqp, management, listeners, amqps);
    }
    tokio::spawn(pass_signals(broker.events.clone()));
    broker.wait_for_shutdown(ended, &unwritten).await
}

/// The certificate and metrics of the AMQPS listener.
type Amqps = (ClientCertificate, AmqpsMetrics);

/// The parts that exist before the log is opened. The later steps of the startup are built from them.
struct Broker {
    config: Arc<Config>,
    started: Instant,
    process: ProcessId,
    tls: Tls,
    /// For the standby port, and for this standby's connection to its source.
    standby_tls: Option<Tls>,
    source_tls: Option<Tls>,
    metrics: Arc<Metrics>,
    authenticator: Arc<Authenticator>,
    tokens: Arc<Tokens>,
    shared: Arc<Shared>,
    heartbeat: Arc<AtomicU64>,
    events: mpsc::Sender<Event>,
    addresses: AddressBook,
    dialer: Dialer,
    group: Arc<Group>,
    /// Set once the log is open.
    queue_metrics: Arc<OnceLock<QueueMetrics>>,
}

impl Broker {
    /// Reads the certificates and the users file. It binds no port and does not touch the data directory.
    fn new(config: Arc<Config>, events: mpsc::Sender<Event>) -> anyhow::Result<(Self, Option<Amqps>)> {
        let started = Instant::now();
        let tls = watch_tls(&config.tls_dir, "tls-dir")?;
        let standby_tls = config.standby.tls_dir.as_deref().map(|dir| watch_tls(dir, "standby-tls-dir")).transpose()?;
        let source_tls =
            config.standby.source_tls_dir.as_deref().map(|dir| watch_tls(dir, "source-tls-dir")).transpose()?;
        let metrics = Arc::new(Metrics::new()?);
        let amqps = match &config.clients.tls {
            Some(tls) => {
                let metrics = metrics.amqps()?;
                let read = ClientCertificate::read(tls.clone(), metrics.clone());
                Some((read.context("--amqps-listen needs a certificate and its key")?, metrics))
            }
            None => None,
        };
        let process = ProcessId(rand::random());
        // The store's ID is unknown until the log is open.
        let shared = Arc::new(Shared::new(Identity { name: config.name.clone(), store: StoreId(0), process }));
        let authenticator = Arc::new(Authenticator::read(&config.users, shared.login.subscribe())?);
        tokio::spawn(authenticator.clone().keep_up());
        let tokens = Arc::new(Tokens::start(&config.tokens, &metrics.tokens()?)?);
        let addresses = AddressBook::new(config.name.clone(), config.own_address);
        let dialer = Dialer::new(config.cluster.clone(), config.namespace(), tls.clone(), addresses.clone());
        let membership = config.group.as_ref().map(|group| {
            let tls = watch_tls(&group.tls_dir, "group-tls-dir")?;
            anyhow::Ok(Membership { set: group.set.clone(), tls, metrics: metrics.group()? })
        });
        let group = Group::new(LocalNode::new(shared.clone(), events.clone()), membership.transpose()?);
        let heartbeat = Arc::default();
        let broker = Self {
            config,
            started,
            process,
            tls,
            standby_tls,
            source_tls,
            metrics,
            authenticator,
            tokens,
            shared,
            heartbeat,
            events,
            addresses,
            dialer,
            group,
            queue_metrics: Arc::default(),
        };
        Ok((broker, amqps))
    }

    /// Starts first, so that health checks are answered while the log is read.
    fn serve_health(&self) -> anyhow::Result<()> {
        let listener = listen(&self.config, self.config.http_listen, "http-listen")?;
        let health = Health {
            shared: self.shared.clone(),
            metrics: self.metrics.clone(),
            started: self.started,
            heartbeat: self.heartbeat.clone(),
            queue_metrics: self.queue_metrics.clone(),
        };
        tokio::spawn(async move { axum::serve(listener, crate::http::router(health)).await });
        Ok(())
    }

    /// Opens the log, replacing a damaged one if that is safe. The inner error is the reason to stay inactive instead.
    async fn open_log(&self) -> anyhow::Result<Result<(Journal, Recovered), Aside>> {
        let Self { config, shared, .. } = self;
        if Mark::Fenced.is_set(&config.data_dir) {
            return Ok(Err(Aside::Fenced));
        }
        let opened = match open_log::open(config, shared).await {
            Err(error) if error.downcast_ref::<OpenError>().is_some_and(OpenError::needs_upgrade) => {
                return Ok(Err(Aside::Outdated(format!("{error:#}"))));
            }
            Err(damage) if open_log::is_damage(&damage) => {
                let (lease, _) = self.lease_store().await?;
                open_log::quarantine(config, &*lease, damage).await?;
                open_log::open(config, shared).await?
            }
            opened => opened?,
        };
        tokio::spawn(open_log::clear_quarantine(config.clone(), shared.clone()));
        Ok(Ok(opened))
    }

    async fn stay_inactive(&self, why: Aside, grpc: TcpListener, inbox: mpsc::Receiver<Event>) -> anyhow::Result<()> {
        let (lease, _) = self.lease_store().await?;
        tokio::spawn(pass_signals(self.events.clone()));
        stand_aside(why, self.control(lease), &self.tls, grpc, self.heartbeat.clone(), inbox).await
    }

    async fn lease_store(&self) -> anyhow::Result<(Arc<dyn LeaseStore>, Option<kube::Client>)> {
        match &self.config.lease {
            LeasePlace::Local(directory) => Ok((self.addresses.attach(LocalLease::new(directory.clone())), None)),
            LeasePlace::Kubernetes { namespace, name, .. } => {
                let client = understudy_lease::client_without_retries().await;
                let client =
                    client.context("no access to the Kubernetes API: is this a pod with a service account?")?;
                let lease = KubernetesLease::new(client.clone(), namespace, name, LEASE_REQUEST_TIMEOUT);
                Ok((self.addresses.attach(lease), Some(client)))
            }
        }
    }

    fn control(&self, lease: Arc<dyn LeaseStore>) -> ControlService {
        ControlService {
            is_partial_standby: self.config.standby.filter().is_some(),
            cluster: self.config.cluster.clone(),
            namespace: self.config.namespace(),
            addresses: self.addresses.clone(),
            data_dir: self.config.data_dir.clone(),
            started: self.started,
            shared: self.shared.clone(),
            events: self.events.clone(),
            lease,
            group: self.group.clone(),
        }
    }

    /// Starts the journal and checkpoint threads. Returns the node's I/O, and the receiver for [`CoreThread::damage_noted`].
    fn start_io(
        &self,
        journal: Journal,
        me: &Identity,
        lease: &Arc<dyn LeaseStore>,
        catch_ups: &Arc<Bandwidth>,
    ) -> anyhow::Result<(Around, std::sync::mpsc::Receiver<()>)> {
        let Self { config, events, .. } = self;
        let runtime = tokio::runtime::Handle::current();
        let (reader, checkpointer, stopped) = (journal.reader(), journal.checkpointer(), journal.stopped());
        let journal = JournalHandle::start(journal, events.clone())?;
        let checkpoints = CheckpointHandle::start(checkpointer, config.checkpoint_rate, events.clone())?;
        let route = match &self.source_tls {
            Some(tls) => {
                Route::Standby(Source::new(config.standby.replica_of.clone(), config.standby.filter(), tls.clone()))
            }
            None => Route::Backup(self.dialer.clone()),
        };
        let upstream = Upstream::new(
            config.clone(),
            me.clone(),
            route,
            events.clone(),
            journal.queued(),
            self.metrics.received_bytes(),
            runtime.clone(),
        );
        let log_reads = LogReads::new(reader, events.clone(), runtime.clone(), catch_ups.clone());
        let lease_requests = LeaseRequests::new(lease.clone(), events.clone(), runtime);
        let (damage_noted, noted) = std::sync::mpsc::channel();
        let config = config.clone();
        Ok((Around { config, journal, checkpoints, upstream, log_reads, lease_requests, stopped, damage_noted }, noted))
    }

    fn amqp(&self, clients: mpsc::Sender<ClientEvent>, reader: LogReader) -> Arc<Amqp> {
        let options = &self.config.clients;
        let server = server_config(&self.config);
        Arc::new(Amqp {
            discovery: Discovery::start(
                self.config.clone(),
                self.shared.clone(),
                self.addresses.clone(),
                server.server_properties.clone(),
                self.group.view(),
            ),
            server,
            options: options.clone(),
            authenticator: self.authenticator.clone(),
            tokens: self.tokens.clone(),
            logins: Logins::new(options.login_failure_delay),
            strangers: Failures::default(),
            places: Arc::new(Semaphore::new(options.max_connections)),
            clients,
            flow: self.shared.flow.subscribe(),
            shared: self.shared.clone(),
            next_connection: AtomicU64::new(1),
            started: self.started,
            metrics: self.metrics.clone(),
            uploads: Arc::default(),
            reader,
            connections: Arc::default(),
            events: self.events.clone(),
            group: self.group.clone(),
            link_credentials: self.config.links.credentials_dir.clone(),
            unbinds: Unbinds::default(),
        })
    }

    fn management(
        &self,
        amqp: &Arc<Amqp>,
        links: Arc<Links>,
        control: &ControlService,
        amqps: Option<&Amqps>,
    ) -> Arc<Management> {
        let tls_metrics = amqps.map(|(_, metrics)| metrics.clone());
        let (config, dialer) = (self.config.clone(), self.dialer.clone());
        let management =
            Management::start(config, amqp.clone(), links, control.clone(), dialer, tls_metrics, BEHAVES_AS.1);
        self.queue_metrics.get_or_init(|| management.queue_metrics());
        management
    }

    fn recovery(&self, control: ControlService, links: Arc<Links>) -> DisasterRecoveryService {
        let (config, dialer, received) = (self.config.clone(), self.dialer.clone(), self.metrics.received_bytes());
        DisasterRecoveryService { config, control, links, dialer, received }
    }

    fn serve_peers(
        &self,
        recovery: DisasterRecoveryService,
        listener: TcpListener,
        standby_port: Option<TcpListener>,
        amqp: &Arc<Amqp>,
        management: Arc<Management>,
        catch_ups: Arc<Bandwidth>,
    ) {
        let control = recovery.control.clone();
        let ControlService { cluster, events, shared, addresses, .. } = &control;
        let door = shared.door.subscribe();
        let replica =
            ReplicaService::new(cluster.clone(), events.clone(), amqp.clone(), door, catch_ups, addresses.clone());
        if let Some((listener, tls)) = standby_port.zip(self.standby_tls.as_ref()) {
            serve_standbys(&replica, tls, listener);
        }
        let observation = ObservationServer::new(replica.clone());
        let recovery = DisasterRecoveryServer::new(recovery);
        let (backlogs, relays) = (BacklogsServer::new(replica.clone()), RelaysServer::new(replica.clone()));
        let replica = ReplicaServer::new(replica)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let incoming = self.tls.incoming(listener);
        let hibernation = HibernationServer::new(HibernationService { events: events.clone() });
        let router = server_builder()
            .add_service(replica)
            .add_service(backlogs)
            .add_service(relays)
            .add_service(observation)
            .add_service(recovery)
            .add_service(hibernation)
            .add_service(management.into_service())
            .add_service(ControlServer::new(control));
        tokio::spawn(async move {
            if let Err(error) = router.serve_with_incoming(incoming).await {
                tracing::error!(
                    "the gRPC server failed; other replicas and the operator cannot reach this broker: {error}"
                );
            }
        });
    }

    /// Starts this replica's elector, and the watches of the Lease and the settings file that it shares with the core thread.
    fn start_elector(&self, lease: Arc<dyn LeaseStore>) {
        tokio::spawn(lease_requests::watch(lease.clone(), self.events.clone()));
        let (settings, changes) = watch::channel(self.config.settings.clone());
        if let Some(file) = self.config.settings_file.clone() {
            tokio::spawn(file.keep_up(settings));
        }
        tokio::spawn(pass_settings(changes.clone(), self.events.clone()));
        let elector = BackupElector {
            config: self.config.clone(),
            started: self.started,
            shared: self.shared.clone(),
            dialer: self.dialer.clone(),
            lease,
            settings: changes,
            events: self.events.clone(),
        };
        tokio::spawn(elector.run());
    }

    /// Keeps the pod's role label and the failover Service's EndpointSlice current.
    fn announce_role(&self, client: kube::Client) {
        let LeasePlace::Kubernetes { namespace, pod_ip, node, .. } = &self.config.lease else { return };
        let announcer = Announcer {
            client,
            namespace: namespace.clone(),
            cluster: self.config.cluster.clone(),
            pod: self.config.name.to_string(),
            pod_ip: pod_ip.clone(),
            node: node.clone(),
            shared: self.shared.clone(),
        };
        tokio::spawn(announcer.run());
    }

    fn serve_clients(
        &self,
        amqp: Arc<Amqp>,
        management: Arc<Management>,
        listeners: ClientListeners,
        amqps: Option<Amqps>,
    ) {
        if let Some(listener) = listeners.management {
            tokio::spawn(management.clone().listen(listener, None));
        }
        if let (Some(listener), Some((certificate, _))) = (listeners.management_tls, &amqps) {
            tokio::spawn(management.listen(listener, Some(certificate.acceptor())));
        }
        let doorway = Arc::new(Doorway {
            amqp,
            shared: self.shared.clone(),
            relays: RelayPool::new(self.dialer.clone()),
            name: self.config.name.to_string(),
            backup_connections: self.config.backup_connections,
            relay_grace: self.config.backup_timeout,
        });
        let sockets = doorway.sockets();
        if let Some(listener) = listeners.plain {
            tokio::spawn(doorway.clone().listen(listener, sockets.clone(), None));
        }
        if let (Some(listener), Some((certificate, metrics))) = (listeners.tls, amqps) {
            let encryption = Encryption::new(&certificate, metrics);
            tokio::spawn(certificate.keep_up());
            tokio::spawn(doorway.listen(listener, sockets, Some(encryption)));
        }
    }

    /// Waits for the core thread to end, then for the journal's last writes and the clients' close frames.
    async fn wait_for_shutdown(&self, mut ended: watch::Receiver<bool>, unwritten: &Queued) -> anyhow::Result<()> {
        _ = ended.wait_for(|ended| *ended).await;
        if self.shared.failure().is_none() {
            _ = tokio::time::timeout(LAST_WRITES, unwritten.below(1)).await;
        }
        tokio::time::sleep(CLOSE_GRACE).await;
        self.shared.failure().map_or(Ok(()), |reason| Err(anyhow!(reason)))
    }
}

struct ClientListeners {
    plain: Option<TcpListener>,
    tls: Option<TcpListener>,
    management: Option<TcpListener>,
    management_tls: Option<TcpListener>,
}

impl ClientListeners {
    fn bind(config: &Config) -> anyhow::Result<Self> {
        let Config { clients, management, .. } = config;
        let bind = |address: Option<_>, option| address.map(|address| listen(config, address, option)).transpose();
        Ok(Self {
            plain: bind(clients.amqp_listen, "amqp-listen")?,
            tls: bind(clients.tls.as_ref().map(|tls| tls.listen), "amqps-listen")?,
            management: bind(management.listen, "management-listen")?,
            management_tls: bind(management.tls_listen, "management-tls-listen")?,
        })
    }
}

fn listen(config: &Config, address: std::net::SocketAddr, option: &str) -> anyhow::Result<TcpListener> {
    understudy_net::listen::bind(address, config.dual_stack, LISTEN_BACKLOG)
        .with_context(|| format!("cannot listen on {address}; choose another address with --{option}"))
}

/// Reads the certificates in the directory that `option` names, and reloads them when they change.
fn watch_tls(directory: &std::path::Path, option: &str) -> anyhow::Result<Tls> {
    let tls = Tls::read(directory)
        .map_err(|error| anyhow!("{error}; --{option} must hold ca.crt, tls.crt and tls.key, in PEM"))?;
    tokio::spawn(tls.clone().keep_up());
    Ok(tls)
}

fn server_config(config: &Config) -> ServerConfig {
    let short = |text: &'static str| ShortStr::from_static(text);
    let long = |text: &str| FieldValue::Text(bytes::Bytes::copy_from_slice(text.as_bytes()));
    let mut capabilities = FieldTable::new();
    for name in [
        "publisher_confirms",
        "basic.nack",
        "consumer_cancel_notify",
        "connection.blocked",
        "exchange_exchange_bindings",
        "per_consumer_qos",
        "consumer_priorities",
        "direct_reply_to",
        "authentication_failure_close",
    ] {
        capabilities.insert(short(name), FieldValue::Bool(true));
    }
    let mut properties = FieldTable::new();
    properties.insert(short("capabilities"), FieldValue::Table(capabilities));
    properties.insert(short("cluster_name"), long(&config.cluster));
    properties.insert(short("node"), long(config.name.as_str()));
    properties.insert(short("platform"), long(concat!("Understudy ", env!("CARGO_PKG_VERSION"))));
    let (product, version) =
        if config.announce_own_product { ("Understudy", env!("CARGO_PKG_VERSION")) } else { BEHAVES_AS };
    properties.insert(short("product"), long(product));
    properties.insert(short("version"), long(version));
    properties.insert(short("understudy_version"), long(env!("CARGO_PKG_VERSION")));
    if config.users == crate::config::Users::OpenGuest {
        // A gateway must not offer this login beyond loopback either.
        properties.insert(short("open_guest"), FieldValue::Bool(true));
    }
    properties.insert(short("max_message_size"), FieldValue::I64(config.max_message_size.cast_signed()));
    ServerConfig {
        server_properties: properties,
        channel_max: config.clients.channel_max,
        handshake_timeout: config.clients.handshake_timeout,
        max_message_bytes: config.max_message_size,
        ..ServerConfig::default()
    }
}

/// Forwards changed settings to the core thread.
async fn pass_settings(mut changes: watch::Receiver<Settings>, events: mpsc::Sender<Event>) {
    while changes.changed().await.is_ok() {
        let settings = changes.borrow_and_update().clone();
        if events.send(Event::Settings(settings)).await.is_err() {
            return;
        }
    }
}

/// SIGTERM and SIGINT request a graceful shutdown.
async fn pass_signals(events: mpsc::Sender<Event>) {
    let (Ok(mut terminate), Ok(mut interrupt)) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return;
    };
    loop {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        if events.send(Event::Control(ControlEvent::Shutdown)).await.is_err() {
            return;
        }
    }
}
