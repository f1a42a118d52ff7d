//! A backup's or observer's connection to its primary. It carries the core thread's messages and verifies frames.

mod fetches;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, TryFutureExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use understudy_journal::StandbyFilter;
use understudy_lease::with_causes;
use understudy_proto as wire;
use understudy_proto::observation_client::ObservationClient;
use understudy_record::{Epoch, ReplicaName};
use understudy_replication::{Base, PrimaryMessage, SyncId};

use super::base_parts::BaseParts;
use super::convert;
use super::dial::Transport;
use super::donors::Donors;
use super::packets::StreamError;
use super::tls::DialedStream;
use super::{Dialer, MAX_MESSAGE_BYTES, ReplicaService, Source, Tls};
use crate::config::{Config, SnapshotSource};
use crate::event_loop::EventLoop;
use crate::journal_thread::Queued;
use crate::metrics::ReplicationBytes;
use crate::resources::volume;
use understudy_node::{Event, Target, ToPrimary, UpstreamEvent};

/// The timeout for a lookup, a connection and its handshake together. The kernel accepts connections for a frozen
/// process, and DNS may not answer. It is far above what a busy machine needs, and above the electors' timeout.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Which cluster's primary to follow, and in which role.
pub(crate) enum Route {
    /// The stream runs on the given loop.
    Backup(Dialer, EventLoop),
    /// An observer inside the primary. It takes the backlogs straight from the service, without a connection.
    Observer(Dialer, ReplicaService),
    /// An observer of another cluster.
    Standby(Source),
}

impl Route {
    /// An error's flag is `false` only if [`DIAL_TIMEOUT`] expired. Every other failure counts as a reset.
    async fn connect(&self, target: &Target) -> Result<(Transport, SocketAddr), (bool, String)> {
        let failed = |reset, reason| (reset, format!("{} at {}: {reason}", target.name, target.address));
        let Target { name, address, .. } = target;
        let dialed = match self {
            Self::Standby(source) => {
                let (channel, address) = source.connect().await.map_err(|reason| (true, reason))?;
                return Ok((Transport::Grpc(channel), address));
            }
            Self::Backup(dialer, _) => timeout(DIAL_TIMEOUT, dialer.connect_stream(name, address)).await,
            Self::Observer(dialer, _) => {
                let dial = dialer.connect(name, address).map_ok(|it| (Transport::Grpc(it.channel), it.address));
                timeout(DIAL_TIMEOUT, dial).await
            }
        };
        dialed.map_err(|_| failed(false, no_answer(DIAL_TIMEOUT)))?.map_err(|reason| failed(true, reason))
    }

    pub(super) fn tls(&self) -> &Tls {
        match self {
            Self::Backup(dialer, _) | Self::Observer(dialer, _) => dialer.tls(),
            Self::Standby(source) => source.tls(),
        }
    }

    fn filter(&self) -> Option<&StandbyFilter> {
        if let Self::Standby(source) = self { source.filter() } else { None }
    }

    fn own_address(&self) -> Option<SocketAddr> {
        if let Self::Backup(dialer, _) = self { dialer.own_address() } else { None }
    }
}

pub(crate) struct Upstream {
    shared: Arc<UpstreamShared>,
    next_link: u64,
    task: Option<JoinHandle<()>>,
}

struct UpstreamShared {
    config: Arc<Config>,
    me: understudy_record::Identity,
    route: Route,
    events: mpsc::Sender<Event>,
    /// The bytes that wait for this replica's disk.
    queued: Arc<Queued>,
    received: ReplicationBytes,
    /// Kept across connections, so that a donor whose timeout ended one snapshot is not asked in the next.
    donors: Option<Arc<Donors>>,
    repeated_bytes: AtomicU64,
    runtime: Handle,
}

impl Upstream {
    pub(crate) fn new(
        config: Arc<Config>,
        me: understudy_record::Identity,
        route: Route,
        events: mpsc::Sender<Event>,
        queued: Arc<Queued>,
        received: ReplicationBytes,
        runtime: Handle,
    ) -> Self {
        let donors = (config.snapshot_source == SnapshotSource::Backup).then(|| Arc::new(Donors::new(config.clone())));
        let repeated_bytes = AtomicU64::new(u64::MAX);
        let shared =
            Arc::new(UpstreamShared { config, me, route, events, queued, received, donors, repeated_bytes, runtime });
        Self { shared, next_link: 1, task: None }
    }

    /// Closes any earlier connection and starts a new one. Returns its number, which its events carry.
    pub(crate) fn dial(&mut self, target: Target) -> u64 {
        self.close();
        let link = self.next_link;
        self.next_link += 1;
        let shared = self.shared.clone();
        self.task = Some(self.shared.runtime.spawn(async move {
            let closed = shared.follow(link, &target).await;
            shared.send_event(link, closed).await;
        }));
        link
    }

    /// See [`NodeIo::repeated_bytes`](understudy_node::NodeIo::repeated_bytes).
    pub(crate) fn repeated_bytes(&self) -> u64 {
        self.shared.repeated_bytes.load(Ordering::Acquire)
    }

    pub(crate) fn close(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}

impl UpstreamShared {
    async fn send_event(&self, link: u64, event: UpstreamEvent) {
        _ = self.events.send(Event::Upstream(link, event)).await;
    }

    /// Runs the connection. Returns the event that says why it ended.
    async fn follow(self: &Arc<Self>, link: u64, target: &Target) -> UpstreamEvent {
        let closed = |reset, reason| UpstreamEvent::Closed { reset, reason };
        let (transport, address) = match self.route.connect(target).await {
            Ok(connection) => connection,
            Err((reset, reason)) => return closed(reset, reason),
        };
        let backlogs = match self.route.tls().backlog_channel(address) {
            Ok(channel) => channel,
            Err(error) => return closed(true, format!("{} at {address}: {}", target.name, with_causes(&error))),
        };
        let backlogs = Arc::new(BacklogSources { primary: backlogs, donors: self.donors.clone() });
        let (sender, outgoing) = mpsc::unbounded_channel();
        self.send_event(link, UpstreamEvent::Connected(sender)).await;
        let link = Link { upstream: self.clone(), number: link, primary: target.name.clone(), backlogs };
        let reason = match (transport, &self.route) {
            (Transport::Grpc(channel), _) => link.carry_grpc(channel, outgoing).await,
            (Transport::Packets(stream), Route::Backup(_, event_loop)) => {
                let carried = event_loop.run_stream(link.carry_packets(stream, outgoing));
                carried.await.unwrap_or_else(|| "the broker is shutting down".into())
            }
            (Transport::Packets(stream), _) => link.carry_packets(stream, outgoing).await,
        };
        closed(true, reason)
    }
}

/// One connection to the primary. Its `carry` methods return why it ended.
#[derive(Clone)]
struct Link {
    upstream: Arc<UpstreamShared>,
    number: u64,
    primary: ReplicaName,
    backlogs: Arc<BacklogSources>,
}

impl Link {
    async fn carry_packets(
        self,
        mut stream: Box<DialedStream>,
        mut outgoing: mpsc::UnboundedReceiver<ToPrimary>,
    ) -> String {
        stream.socket().get_mut().0.adopt();
        let mut parts = BaseParts::default();
        let error = loop {
            tokio::select! {
                biased; // all messages of a turn share one write
                Some(item) = outgoing.recv() => {
                    if let Some(Err(error)) = self.route_request(item).map(|message| stream.queue_control(&message)) {
                        break error;
                    }
                }
                packet = stream.receive() => match packet {
                    Ok(packet) => if let Err(reason) = self.pass(parts.read_packet(packet)).await { return reason },
                    Err(error) => break error,
                },
            }
        };
        match error {
            StreamError::Closed => format!("{} ended the stream", self.primary),
            StreamError::Io(error) => format!("{}: {error}", self.primary),
            error => format!("{} sent an invalid message: {error}", self.primary),
        }
    }

    async fn carry_grpc(self, channel: Channel, outgoing: mpsc::UnboundedReceiver<ToPrimary>) -> String {
        let (link, route) = (self.clone(), &self.upstream.route);
        let outgoing =
            UnboundedReceiverStream::new(outgoing).filter_map(move |item| std::future::ready(link.route_request(item)));
        let mut client = ObservationClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let response = match route.filter() {
            Some(_) => client.observe_queues(outgoing).await,
            None => client.observe(outgoing).await,
        };
        let mut messages = match response {
            Ok(response) => response.into_inner(),
            Err(status) => return format!("{} refused the replication stream: {}", self.primary, status.message()),
        };
        let mut parts = BaseParts::default();
        loop {
            let message = match messages.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return format!("{} ended the stream", self.primary),
                Err(status) => return format!("{}: {}", self.primary, status.message()),
            };
            if let Err(reason) = self.pass(parts.read(message)).await {
                return reason;
            }
        }
    }

    /// Starts a fetch, which has a call of its own. Returns anything else as a message for the stream.
    fn route_request(&self, request: ToPrimary) -> Option<wire::FollowerMessage> {
        let Self { upstream, number: link, backlogs, .. } = self;
        match request {
            ToPrimary::Fetch { epoch, sync_id, queues } => {
                let fetch = Fetch { link: *link, epoch, sync_id };
                upstream.runtime.spawn(upstream.clone().fetch(fetch, backlogs.clone(), queues));
                None
            }
            message => {
                let UpstreamShared { config, route, .. } = &**upstream;
                Some(convert::to_primary_to_wire(message, &config.cluster, route.own_address(), route.filter()))
            }
        }
    }

    /// The primary has to visit every message, so it is asked only if the snapshot may not fit. The stream is silent meanwhile.
    async fn repeated_bytes(&self, base: &Base) -> Option<u64> {
        let UpstreamShared { config, route, runtime, .. } = &*self.upstream;
        /// More than the node's estimate adds for each message.
        const OVERHEAD_BYTES: u64 = 128;
        let sizes = base.queues.iter().map(|it| it.bytes.saturating_add(it.messages.saturating_mul(OVERHEAD_BYTES)));
        let total: u64 = sizes.fold(0, u64::saturating_add);
        if matches!(route, Route::Observer(..)) || total == 0 {
            return None;
        }
        let (data_dir, backlogs) = (config.data_dir.clone(), self.backlogs.clone());
        let (volume, patience) = (runtime.spawn_blocking(move || volume(&data_dir)), config.backup_timeout / 2);
        let ask = async move {
            volume.await.ok()?.ok().filter(|volume| volume.free < total)?;
            backlogs.repeated_bytes().await
        };
        runtime.spawn(async move { timeout(patience, ask).await.ok()? }).await.ok()?
    }

    async fn pass(&self, message: Result<Option<PrimaryMessage>, convert::ConvertError>) -> Result<(), String> {
        let message = message.map_err(|error| format!("{} sent an invalid message: {error}", self.primary))?;
        let Some(message) = message else { return Ok(()) };
        self.upstream.received.count(&message);
        if let PrimaryMessage::Base(base) = &message {
            let repeated: Option<u64> = self.repeated_bytes(base).await;
            self.upstream.repeated_bytes.store(repeated.unwrap_or(u64::MAX), Ordering::Release);
        }
        self.upstream.send_event(self.number, UpstreamEvent::Message(message)).await;
        Ok(())
    }
}

/// The sources of a snapshot's messages on one connection.
struct BacklogSources {
    primary: Channel,
    /// Set with `--snapshot-source=backup`.
    donors: Option<Arc<Donors>>,
}

/// The catch-up and the connection to the primary that a fetch belongs to.
#[derive(Clone, Copy)]
struct Fetch {
    link: u64,
    epoch: Epoch,
    sync_id: SyncId,
}

fn no_answer(limit: Duration) -> String {
    format!("no response within {} s", limit.as_secs())
}
