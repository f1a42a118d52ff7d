//! Startup and shutdown of the broker process. [`serve`] lists the steps in dependency order.

#[cfg_attr(not(feature = "kubernetes"), path = "run/no_api_server.rs")]
mod api_server;
mod ports;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use understudy_journal::{Bypasses, Journal, LogReader, Mark, OpenError, Peers};
use understudy_lease::{LeaseStore, LocalLease};
use understudy_link_plan::home::Home;
use understudy_management::{Connections, Replica};
use understudy_net::memory::MemoryAccount;
use understudy_net::open_files::allow_many_files;
use understudy_net::tls::{AmqpsMetrics, ClientCertificate};
use understudy_node::{ClientEvent, ControlEvent, Event, Node, Recovered, Settings, Shared};
use understudy_record::{Identity, ProcessId, StoreId};

use self::api_server::ApiServer;
use self::ports::{ClientListeners, GrpcListeners, listen};
use crate::admin::LocalNode;
use crate::amqp::{self, Amqp, ClientListener, ClientRuntimes, Encryption};
use crate::auth::Authenticator;
use crate::checkpoint_thread::CheckpointHandle;
use crate::config::{Config, LeasePlace};
use crate::control::{ControlService, DisasterRecoveryService};
use crate::core_thread::CoreThread;
use crate::elector::BackupElector;
use crate::event_loop::EventLoop;
use crate::group::{Group, GroupMetrics, Membership};
use crate::grpc_ports;
use crate::handle::CoreHandle;
use crate::http::Health;
use crate::inactive::{Inactive, stay_inactive};
use crate::journal_thread::{JournalHandle, Queued};
use crate::lease_requests::{self, LeaseRequests};
use crate::links::{LinkMetrics, Links};
use crate::management::{Management, Process, QueueMetrics};
use crate::mend_log::{self, Mender};
use crate::metrics::Metrics;
use crate::node_io::{LogReads, ProcessIo};
use crate::open_log::{self, OpenLog};
use crate::peers::{
    AddressBook, Bandwidth, ClusterPeers, Dialer, PacketService, RelayPool, RepairService, ReplicaService, Route,
    Source, SourcePeer, Tls, Upstream, serve_standbys,
};
use crate::resources::{AlarmBoard, Sampler};
use crate::runtimes::Runtimes;
use crate::scrub_thread::{self, ScrubMetrics};

/// Capacity for events that must not wait behind clients' commands, such as acknowledgements and journal reports.
const EVENT_INBOX: usize = 4096;

/// Capacity for batches of clients' commands. A batch is at most one socket read, so this bounds their memory.
const CLIENT_INBOX: usize = 256;

/// How long connections have to send their close frames after the core thread has ended.
const CLOSE_GRACE: Duration = Duration::from_millis(300);

/// How long a graceful stop waits for the journal to write the last records, which withdraw the delivery look-ahead.
const LAST_WRITES: Duration = Duration::from_secs(1);

/// Runs one replica until it is told to stop or fails.
///
/// # Errors
/// If it cannot start or continue, for example after a disk failure. The message gives the cause and the remedy.
pub fn run(config: Config) -> anyhow::Result<()> {
    if config.exit_with_parent {
        crate::parent::exit_when_parent_ends();
    }
    allow_many_files();
    let _turn = config.wait_for_store.then(|| crate::shared_store::wait(&config)).transpose()?;
    let runtimes = Runtimes::start(config.io_threads)?;
    let outcome = runtimes.block_on(serve(Arc::new(config), &runtimes));
    runtimes.shut_down();
    outcome
}

async fn serve(config: Arc<Config>, runtimes: &Runtimes) -> anyhow::Result<()> {
    let (events, event_inbox) = mpsc::channel(EVENT_INBOX);
    let (clients, client_inbox) = mpsc::channel(CLIENT_INBOX);
    let (event_loop, new_streams) = EventLoop::new();
    let (broker, amqps) = Broker::new(config.clone(), events, event_loop, runtimes)?;
    broker.serve_health()?;
    let ports = GrpcListeners::bind(&config)?;
    // Report a port conflict before the data directory is touched.
    drop(ClientListeners::bind(&config)?);

    let (journal, recovered) = match broker.open_log(&ports.cluster).await? {
        Ok(opened) => opened,
        Err(why) => return broker.stay_inactive(why, ports.cluster, event_inbox).await,
    };
    crate::seal_mark::apply(&config, &broker.shared);
    let me = Identity { name: config.name.clone(), store: journal.store_id(), process: broker.process };
    // Bound only now, so that an earlier client is refused at once and tries its next address.
    let listeners = ClientListeners::bind(&config)?;
    tracing::info!(%me, version = env!("CARGO_PKG_VERSION"), "starting");
    broker.start_sampler()?;

    let (lease, kubernetes) = broker.lease_store().await?;
    let catch_ups = Arc::new(Bandwidth::new(config.catch_up_bandwidth));
    let (reader, log_bytes, has_snapshot) = (journal.reader(), journal.log_bytes(), journal.depends_on_snapshot());
    let (io, damage_noted) = broker.start_io(journal, &me, &lease, &catch_ups)?;
    let unwritten = io.journal.queued();
    let (ended_sender, ended) = watch::channel(false);
    let core_thread = CoreThread {
        started: broker.started,
        events: event_inbox,
        clients: client_inbox,
        new_streams,
        heartbeat: broker.heartbeat.clone(),
        damage_noted,
        ended: ended_sender,
    };
    let (shared, is_standby) = (broker.shared.clone(), config.standby.is_standby());
    let _running = core_thread.spawn(runtimes.core(), move |now| {
        let mut node = Node::new(now, config.node(), me, Box::new(io), shared, recovered, log_bytes);
        node.set_auto_delete_grace(config.auto_delete_grace);
        node.set_transient_options(config.transient);
        if has_snapshot {
            node.note_snapshot();
        }
        if is_standby {
            node.set_standby();
        }
        node
    })?;

    let (amqp, management) = broker.start_services(clients, reader, lease.clone(), amqps.as_ref(), ports, catch_ups)?;
    tokio::spawn(pass_signals(broker.events.clone()));
    if is_standby {
        // A standby serves no clients. With the ports closed, they are refused at once and try their next address.
        drop(listeners);
    } else {
        broker.start_elector(lease);
        if let Some(api) = kubernetes {
            api.announce_role(&broker.config, broker.shared.clone());
        }
        management.preserve_statistics();
        if ports::await_release(&broker.config, &ended).await {
            broker.serve_clients(amqp, management, listeners, amqps);
        }
    }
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
    /// The certificates for the standby port, and for this standby's connection to its source.
    standby_tls: Option<Tls>,
    source_tls: Option<Tls>,
    metrics: Arc<Metrics>,
    auth: Arc<Authenticator>,
    shared: Arc<Shared>,
    /// The sampler sets its limit.
    client_memory: Arc<MemoryAccount>,
    alarms: Arc<AlarmBoard>,
    settings: watch::Sender<Settings>,
    heartbeat: Arc<AtomicU64>,
    events: mpsc::Sender<Event>,
    event_loop: EventLoop,
    for_clients: ClientRuntimes,
    addresses: AddressBook,
    dialer: Dialer,
    group: Arc<Group>,
    /// Set once the log is open.
    queue_metrics: Arc<OnceLock<QueueMetrics>>,
}

impl Broker {
    /// Reads the certificates and the users file. It binds no port and does not touch the data directory.
    fn new(
        config: Arc<Config>,
        events: mpsc::Sender<Event>,
        event_loop: EventLoop,
        runtimes: &Runtimes,
    ) -> anyhow::Result<(Self, Option<Amqps>)> {
        let started = Instant::now();
        let metrics = Arc::new(Metrics::new()?);
        let watch = |directory, option, name| watch_tls(directory, option, metrics.peer_certificate_expiry(name));
        let tls = watch(&config.tls_dir, "tls-dir", "cluster")?;
        let standby_tls = config.standby.tls_dir.as_ref().map(|dir| watch(dir, "standby-tls-dir", "standby"));
        let source_tls = config.standby.source_tls_dir.as_ref().map(|dir| watch(dir, "source-tls-dir", "source"));
        let (standby_tls, source_tls) = (standby_tls.transpose()?, source_tls.transpose()?);
        let amqps = match &config.clients.tls {
            Some(tls) => {
                let metrics = AmqpsMetrics::register(metrics.registry())?;
                let read = ClientCertificate::read(tls.clone(), metrics.clone());
                Some((read.context("--amqps-listen needs a certificate and its key")?, metrics))
            }
            None => None,
        };
        let process = ProcessId(rand::random());
        // The store's ID is unknown until the log is open.
        let shared = Arc::new(Shared::new(Identity { name: config.name.clone(), store: StoreId(0), process }));
        let auth = Arc::new(Authenticator::start(&config, &shared, &metrics)?);
        let addresses = AddressBook::new(config.name.clone(), config.own_address);
        let dialer = Dialer::new(config.cluster.clone(), config.namespace(), tls.clone(), addresses.clone());
        let membership = config.group.as_ref().map(|group| {
            let tls = watch(&group.tls_dir, "group-tls-dir", "group")?;
            anyhow::Ok(Membership { set: group.set.clone(), tls, metrics: GroupMetrics::register(metrics.registry())? })
        });
        let core = CoreHandle::new(shared.clone(), events.clone(), config.default_queue_type);
        let group = Group::new(LocalNode::new(core), membership.transpose()?);
        let heartbeat = Arc::default();
        let broker = Self {
            alarms: AlarmBoard::new(&config, events.clone()).into(),
            settings: watch::Sender::new(config.settings.clone()),
            config,
            started,
            process,
            tls,
            standby_tls,
            source_tls,
            metrics,
            auth,
            shared,
            heartbeat,
            events,
            event_loop,
            for_clients: runtimes.for_clients(),
            addresses,
            dialer,
            group,
            client_memory: MemoryAccount::new(0),
            queue_metrics: Arc::default(),
        };
        Ok((broker, amqps))
    }

    fn start_sampler(&self) -> std::io::Result<()> {
        let management = Arc::downgrade(&self.queue_metrics);
        let api_bytes = move || management.upgrade()?.get().map(QueueMetrics::api_bytes);
        Sampler::new(&self.config, self.shared.clone(), self.client_memory.clone(), self.alarms.clone())
            .start(api_bytes)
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
            metrics_key: self.config.management.metrics_key.clone(),
        };
        tokio::spawn(async move { axum::serve(listener, crate::http::router(health)).await });
        Ok(())
    }

    /// Opens the log. A damaged one is repaired, or else replaced if that is safe.
    /// The inner error is the reason to stay inactive instead.
    async fn open_log(&self, grpc: &TcpListener) -> anyhow::Result<Result<(Journal, Recovered), Inactive>> {
        let Self { config, shared, .. } = self;
        if Mark::Fenced.is_set(&config.data_dir) {
            return Ok(Err(Inactive::Fenced));
        }
        let peers: Arc<dyn Peers> = match self.source() {
            Some(source) => Arc::new(SourcePeer::new(source)),
            None => Arc::new(ClusterPeers::new(config.clone(), self.settings.subscribe(), self.dialer.clone())),
        };
        let opened = match open_log::open(config, shared, Bypasses::default()).await {
            Err(damage) if open_log::is_damage(&damage) => {
                let (lease, _) = self.lease_store().await?;
                Mender { config, shared, lease: &*lease, peers: peers.clone() }.open(damage, &self.tls, grpc).await
            }
            opened => opened,
        };
        let OpenLog { mut journal, recovered, had_torn_tail } = match opened {
            Err(error) if error.downcast_ref::<OpenError>().is_some_and(OpenError::needs_upgrade) => {
                return Ok(Err(Inactive::Outdated(format!("{error:#}"))));
            }
            Err(damage) if open_log::is_damage(&damage) => {
                let (lease, _) = self.lease_store().await?;
                open_log::quarantine(config, &*lease, damage).await?;
                open_log::open(config, shared, Bypasses::default()).await?
            }
            opened => opened?,
        };
        if had_torn_tail {
            let (lease, _) = self.lease_store().await?;
            Mender { config, shared, lease: &*lease, peers: peers.clone() }
                .yield_to_longer_log(&journal, &self.tls, grpc)
                .await?;
        }
        tokio::spawn(open_log::clear_quarantine(config.clone(), shared.clone()));
        journal.set_peers(peers);
        Ok(Ok((journal, recovered)))
    }

    /// `None` unless this is a standby.
    fn source(&self) -> Option<Source> {
        let standby = &self.config.standby;
        self.source_tls.clone().map(|tls| Source::new(standby.replica_of.clone(), standby.filter(), tls))
    }

    async fn stay_inactive(
        &self,
        why: Inactive,
        grpc: TcpListener,
        inbox: mpsc::Receiver<Event>,
    ) -> anyhow::Result<()> {
        let (lease, _) = self.lease_store().await?;
        tokio::spawn(pass_signals(self.events.clone()));
        stay_inactive(why, self.control(lease), &self.tls, grpc, self.heartbeat.clone(), inbox).await
    }

    async fn lease_store(&self) -> anyhow::Result<(Arc<dyn LeaseStore>, Option<ApiServer>)> {
        match &self.config.lease {
            LeasePlace::Local(directory) => Ok((self.addresses.attach(LocalLease::new(directory.clone())), None)),
            LeasePlace::Kubernetes { namespace, name, .. } => {
                let api = ApiServer::connect().await?;
                Ok((api.lease(namespace, name, &self.addresses), Some(api)))
            }
        }
    }

    fn core(&self) -> CoreHandle {
        CoreHandle::new(self.shared.clone(), self.events.clone(), self.config.default_queue_type)
    }

    fn control(&self, lease: Arc<dyn LeaseStore>) -> ControlService {
        ControlService {
            is_partial_standby: self.config.standby.filter().is_some(),
            cluster: self.config.cluster.clone(),
            namespace: self.config.namespace(),
            addresses: self.addresses.clone(),
            data_dir: self.config.data_dir.clone(),
            started: self.started,
            core: self.core(),
            lease,
            group: self.group.clone(),
        }
    }

    /// Starts the journal, checkpoint and scrub threads. Returns the node's I/O and [`CoreThread::damage_noted`].
    fn start_io(
        &self,
        journal: Journal,
        me: &Identity,
        lease: &Arc<dyn LeaseStore>,
        catch_ups: &Arc<Bandwidth>,
    ) -> anyhow::Result<(ProcessIo, std::sync::mpsc::Receiver<()>)> {
        let Self { config, events, .. } = self;
        let runtime = Handle::current();
        let (reader, mut checkpointer, stopped) = (journal.reader(), journal.checkpointer(), journal.stopped());
        let journal = JournalHandle::start(journal, events.clone(), self.alarms.clone())?;
        checkpointer.watch_queued_bytes(journal.queued_bytes());
        let checkpoints = CheckpointHandle::start(checkpointer, config.clone(), self.alarms.clone(), events.clone())?;
        scrub_thread::start(reader.clone(), config.scrub_interval, ScrubMetrics::register(self.metrics.registry())?)?;
        let route = match self.source() {
            Some(source) => Route::Standby(source),
            None => Route::Backup(self.dialer.clone(), self.event_loop.clone()),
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
        Ok((
            ProcessIo { config, journal, checkpoints, upstream, log_reads, lease_requests, stopped, damage_noted },
            noted,
        ))
    }

    /// Starts everything that needs the core thread, except the listeners for clients.
    fn start_services(
        &self,
        clients: mpsc::Sender<ClientEvent>,
        reader: LogReader,
        lease: Arc<dyn LeaseStore>,
        amqps: Option<&Amqps>,
        ports: GrpcListeners,
        catch_ups: Arc<Bandwidth>,
    ) -> anyhow::Result<(Arc<Amqp>, Arc<Management>)> {
        let Self { config, metrics, dialer, addresses, .. } = self;
        let (control, core, connections) = (self.control(lease), self.core(), Arc::<Connections>::default());
        let parts = amqp::Parts {
            config: config.clone(),
            started: self.started,
            core: core.clone(),
            clients: clients.clone(),
            reader: reader.clone(),
            auth: self.auth.clone(),
            group: self.group.clone(),
            metrics: metrics.clone(),
            connections: connections.clone(),
            runtimes: self.for_clients.clone(),
            memory: self.client_memory.clone(),
        };
        let amqp = Amqp::start(parts, addresses.clone());
        let link_host = Arc::new(amqp.link_host());
        let of_links: Arc<Config> = config.clone();
        let links = Links::start(
            link_host.clone(),
            Box::new(move || Box::pin(home_of_links(of_links.clone()))),
            LinkMetrics::register(metrics.registry())?,
            &self.for_clients.links,
        );
        let process = Process {
            config: config.clone(),
            auth: self.auth.clone(),
            links: links.clone(),
            control: control.clone(),
            dialer: dialer.clone(),
            tls_metrics: amqps.map(|(_, metrics)| metrics.clone()),
            metrics: metrics.clone(),
            reports: Default::default(),
        };
        let local =
            Replica { events: self.events.clone(), clients, shared: self.shared.clone(), reader: reader.clone() };
        let management = Management::start(process, local, connections);
        self.queue_metrics.get_or_init(|| management.queue_metrics());

        self.group.start(reader.clone());
        let repairs = RepairService::server(config.name.clone(), mend_log::copies(config, reader));
        if let Some(listener) = ports.group {
            grpc_ports::serve_group(listener, &link_host, management.clone());
        }
        let (cluster, received) = (config.cluster.clone(), metrics.received_bytes());
        let replica =
            ReplicaService::new(cluster, core.clone(), amqp.clone(), metrics.clone(), catch_ups, addresses.clone());
        if let Some((listener, tls)) = ports.standby.zip(self.standby_tls.as_ref()) {
            serve_standbys(&replica, repairs.clone(), tls, listener);
        }
        let log = management.event_log();
        let recovery = DisasterRecoveryService {
            config: config.clone(),
            core,
            links,
            dialer: dialer.clone(),
            replica: replica.clone(),
            received,
            log,
            source: self.source().map(Arc::new),
        };
        let event_loop = (config.io_threads == 0).then(|| self.event_loop.clone());
        let packets = PacketService::new(replica.clone(), config.namespace(), event_loop);
        let incoming = self.tls.incoming_with(ports.cluster, packets);
        grpc_ports::serve_cluster(incoming, replica, repairs, control, recovery, management.clone());
        Ok((amqp, management))
    }

    /// Starts the elector, and the watches of the Lease and the settings file, which also feed the core thread.
    fn start_elector(&self, lease: Arc<dyn LeaseStore>) {
        tokio::spawn(self.config.slow_replicas.clone().apply_to(self.shared.clone()));
        tokio::spawn(lease_requests::watch(lease.clone(), self.events.clone()));
        let (settings, changes) = (self.settings.clone(), self.settings.subscribe());
        if let Some(file) = self.config.settings_file.clone() {
            tokio::spawn(file.reload_on_change(settings));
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

    fn serve_clients(
        &self,
        amqp: Arc<Amqp>,
        management: Arc<Management>,
        listeners: ClientListeners,
        amqps: Option<Amqps>,
    ) {
        let runtime = &self.for_clients.listeners;
        if let Some(listener) = listeners.management {
            runtime.spawn(management.clone().listen(listener, None));
        }
        if let (Some(listener), Some((certificate, _))) = (listeners.management_tls, &amqps) {
            runtime.spawn(management.listen(listener, Some(certificate.acceptor())));
        }
        let clients = ClientListener::new(amqp, RelayPool::new(self.dialer.clone()));
        if let Some(listener) = listeners.plain {
            runtime.spawn(clients.clone().listen(listener, None));
        }
        if let (Some(listener), Some((certificate, metrics))) = (listeners.tls, amqps) {
            let encryption = Encryption::new(&certificate, metrics);
            tokio::spawn(certificate.keep_up());
            runtime.spawn(clients.listen(listener, Some(encryption)));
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

/// Reads the certificates in the directory that `option` names, and reloads them when they change.
fn watch_tls(directory: &std::path::Path, option: &str, expiry: prometheus::IntGauge) -> anyhow::Result<Tls> {
    let tls = Tls::read(directory)
        .map_err(|error| anyhow!("{error}; --{option} must hold ca.crt, tls.crt and tls.key, in PEM"))?;
    tokio::spawn(tls.clone().reload_on_change(expiry));
    Ok(tls)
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

async fn home_of_links(config: Arc<Config>) -> Home {
    let site: Option<String> = match &config.lease {
        LeasePlace::Kubernetes { namespace, .. } => ApiServer::namespace_identity(namespace).await,
        LeasePlace::Local(_) => None,
    };
    Home { cluster: config.qualified_cluster(), site }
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
