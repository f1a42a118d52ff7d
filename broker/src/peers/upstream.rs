//! A backup's or observer's connection to its primary. It carries the core thread's messages and verifies frames.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryFutureExt};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use understudy_journal::StandbyFilter;
use understudy_lease::with_causes;
use understudy_proto as wire;
use understudy_proto::backlogs_client::BacklogsClient;
use understudy_proto::observation_client::ObservationClient;
use understudy_proto::replica_client::ReplicaClient;
use understudy_record::{BacklogCursor, Epoch, Frame, Index, QueueId, ReplicaName};
use understudy_replication::{Backlog, PrimaryMessage, SyncId};

use super::convert;
use super::dial::Transport;
use super::donors::Donors;
use super::older_backups::with_release;
use super::packets::StreamError;
use super::tls::DialedStream;
use super::{Dialer, MAX_MESSAGE_BYTES, Source, Tls};
use crate::config::{Config, SnapshotSource};
use crate::event_loop::EventLoop;
use crate::journal_thread::Queued;
use crate::metrics::ReplicationBytes;
use understudy_node::{Event, Target, ToPrimary, UpstreamEvent};

/// Backlog fetches pause while this many bytes wait for the disk, so that a catch-up does not fill memory. The limit is
/// low to keep each sync short, for the sake of live records and other users of the disk.
const QUEUED_BYTES: usize = 2 << 20;

/// The timeout for a lookup, a connection and its handshake together. The kernel accepts connections for a frozen
/// process, and DNS may not answer. It is far above what a busy machine needs, and above the electors' timeout.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of one request for several queues. The primary may delay its answer by some seconds to stay within its
/// catch-up bandwidth.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Which cluster's primary to follow, and in which role.
pub(crate) enum Route {
    /// The stream runs on the given loop, unless the primary serves only gRPC.
    Backup(Dialer, EventLoop),
    /// An observer of this cluster.
    Observer(Dialer),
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
            Self::Observer(dialer) => {
                let dial = dialer.connect(name, address).map_ok(|it| (Transport::Grpc(it.channel), it.address));
                timeout(DIAL_TIMEOUT, dial).await
            }
        };
        dialed.map_err(|_| failed(false, no_answer(DIAL_TIMEOUT)))?.map_err(|reason| failed(true, reason))
    }

    pub(super) fn tls(&self) -> &Tls {
        match self {
            Self::Backup(dialer, _) | Self::Observer(dialer) => dialer.tls(),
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
        let shared = Arc::new(UpstreamShared { config, me, route, events, queued, received, donors, runtime });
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

    /// Fetches one queue's backlog. An error closes the connection, and the catch-up resumes on the next one.
    async fn fetch(self: Arc<Self>, fetch: Fetch, sources: Arc<BacklogSources>, queue: QueueId, from: BacklogCursor) {
        if let Err(reason) = self.fetch_all(fetch, &sources, queue, from).await {
            let reason = format!("queue {queue} cannot be fetched: {reason}");
            self.send_event(fetch.link, UpstreamEvent::Closed { reset: true, reason }).await;
        }
    }

    /// Like [`Self::fetch`], for several small queues.
    async fn fetch_batch(
        self: Arc<Self>,
        fetch: Fetch,
        sources: Arc<BacklogSources>,
        queues: Vec<(QueueId, BacklogCursor)>,
    ) {
        let count = queues.len();
        if let Err(reason) = self.fetch_whole_batch(fetch, &sources, queues).await {
            let reason = format!("{count} queues cannot be fetched: {reason}");
            self.send_event(fetch.link, UpstreamEvent::Closed { reset: true, reason }).await;
        }
    }

    async fn fetch_all(
        &self,
        fetch: Fetch,
        sources: &BacklogSources,
        queue: QueueId,
        mut from: BacklogCursor,
    ) -> Result<(), String> {
        while sources.donors.is_some() {
            let chunk = match self.request_chunks(fetch, sources, &[(queue, from)]).await {
                Ok(chunks) => chunks.into_iter().next().ok_or("the response contains no queue")?,
                Err(status) if status.code() == tonic::Code::Unimplemented => break,
                Err(status) => return Err(status.message().to_owned()),
            };
            let (is_taken, next) = self.pass_chunk(fetch, queue, from, chunk).await?;
            let (Ok(()), Some(next)) = (is_taken.await, next) else { return Ok(()) };
            from = next;
            self.queued.below(QUEUED_BYTES).await;
        }
        let Fetch { epoch, sync_id, .. } = fetch;
        let mut client = ReplicaClient::new(sources.primary.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let request = wire::FetchQueueRequest {
            epoch: epoch.0,
            sync_id: sync_id.0,
            queue: queue.0.0,
            follower: Some(wire::wire_identity(&self.me)),
            from: Some(convert::cursor_to_wire(from)),
        };
        // The first call opens the connection. The primary responds before it reads any chunk, so this is quick.
        let opened = timeout(DIAL_TIMEOUT, client.fetch_queue(request)).await;
        let opened = opened.map_err(|_| no_answer(DIAL_TIMEOUT))?;
        let mut chunks = opened.map_err(|status| status.message().to_owned())?.into_inner();
        loop {
            let chunk = chunks.message().await.map_err(|status| status.message().to_owned())?;
            let chunk = chunk.ok_or("the primary closed the stream before the last chunk")?;
            let (is_taken, next) = self.pass_chunk(fetch, queue, from, chunk).await?;
            // Stop if the queue is done, or if the receiver has abandoned this connection.
            let (Ok(()), Some(next)) = (is_taken.await, next) else { return Ok(()) };
            from = next;
            self.queued.below(QUEUED_BYTES).await;
        }
    }

    async fn fetch_whole_batch(
        &self,
        fetch: Fetch,
        sources: &BacklogSources,
        mut queues: Vec<(QueueId, BacklogCursor)>,
    ) -> Result<(), String> {
        while !queues.is_empty() {
            self.queued.below(QUEUED_BYTES).await;
            let chunks = self.request_chunks(fetch, sources, &queues).await;
            let chunks = chunks.map_err(|status| status.message().to_owned())?;
            let unanswered = queues.split_off(chunks.len().min(queues.len()));
            let mut last = None;
            for ((queue, from), chunk) in std::mem::replace(&mut queues, unanswered).into_iter().zip(chunks) {
                let (is_taken, next) = self.pass_chunk(fetch, queue, from, chunk).await?;
                queues.extend(next.map(|next| (queue, next)));
                last = Some(is_taken);
            }
            if last.ok_or("the primary's response contains no queue")?.await.is_err() {
                break; // the connection was abandoned
            }
        }
        Ok(())
    }

    /// Requests one chunk of each queue. The response may cover only the first few queues.
    async fn request_chunks(
        &self,
        fetch: Fetch,
        sources: &BacklogSources,
        queues: &[(QueueId, BacklogCursor)],
    ) -> Result<Vec<wire::BacklogChunk>, tonic::Status> {
        let cursor = |(queue, from): &(QueueId, BacklogCursor)| wire::QueueCursor {
            queue: queue.0.0,
            from: Some(convert::cursor_to_wire(*from)),
        };
        let request = wire::FetchQueuesRequest {
            epoch: fetch.epoch.0,
            sync_id: fetch.sync_id.0,
            follower: Some(wire::wire_identity(&self.me)),
            queues: queues.iter().map(cursor).collect(),
        };
        let chunks = async {
            if let Some(donors) = &sources.donors {
                return donors.fetch(&self.route, sources.primary.clone(), request).await;
            }
            let mut client = BacklogsClient::new(sources.primary.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
            Ok(client.fetch_queues(request).await?.into_inner().chunks)
        };
        let chunks = timeout(BATCH_TIMEOUT, chunks).await;
        chunks.map_err(|_| tonic::Status::deadline_exceeded(no_answer(BATCH_TIMEOUT)))?
    }

    /// Passes a chunk to the core thread. Returns a signal that it was handled, and the next cursor if there is more.
    async fn pass_chunk(
        &self,
        fetch: Fetch,
        queue: QueueId,
        from: BacklogCursor,
        chunk: wire::BacklogChunk,
    ) -> Result<(oneshot::Receiver<()>, Option<BacklogCursor>), String> {
        let frames = convert::frames(chunk.pieces).map_err(|error| error.to_string())?;
        self.received.backlog.inc_by(frames.iter().map(Frame::len).sum::<usize>() as u64);
        let (as_of, done, next) = (Index(chunk.as_of), chunk.done, convert::cursor(chunk.next));
        let (sync_id, messages, bytes) = (fetch.sync_id, chunk.messages, chunk.bytes);
        let backlog = Backlog { sync_id, queue, from, next, as_of, frames, messages, bytes, done };
        let (taken, is_taken) = oneshot::channel();
        self.send_event(fetch.link, UpstreamEvent::Backlog(backlog, taken)).await;
        Ok((is_taken, (!done).then_some(next)))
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
        let error = loop {
            tokio::select! {
                biased; // all messages of a turn share one write
                Some(item) = outgoing.recv() => {
                    if let Some(Err(error)) = self.route_request(item).map(|message| stream.queue_control(&message)) {
                        break error;
                    }
                }
                packet = stream.receive() => match packet {
                    Ok(packet) => if let Err(reason) = self.pass(convert::primary_message_in(packet)).await { return reason },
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
        let response = match route {
            Route::Backup(..) => {
                let mut client = ReplicaClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
                client.follow(with_release(outgoing)).await
            }
            Route::Observer(_) | Route::Standby(_) => {
                let mut client = ObservationClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
                match route.filter() {
                    Some(_) => client.observe_queues(outgoing).await,
                    None => client.observe(outgoing).await,
                }
            }
        };
        let mut messages = match response {
            Ok(response) => response.into_inner(),
            Err(status) if status.code() == tonic::Code::Unimplemented && route.filter().is_some() => {
                return "the source does not support --replica-queues or --replica-vhosts: upgrade it".into();
            }
            Err(status) => return format!("{} refused the replication stream: {}", self.primary, status.message()),
        };
        loop {
            let message = match messages.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return format!("{} ended the stream", self.primary),
                Err(status) => return format!("{}: {}", self.primary, status.message()),
            };
            if let Err(reason) = self.pass(convert::primary_message(message)).await {
                return reason;
            }
        }
    }

    /// Starts a fetch, which has a call of its own. Returns anything else as a message for the stream.
    fn route_request(&self, request: ToPrimary) -> Option<wire::FollowerMessage> {
        let Self { upstream, number: link, backlogs, .. } = self;
        match request {
            ToPrimary::Fetch { epoch, sync_id, queue, from } => {
                let fetch = Fetch { link: *link, epoch, sync_id };
                upstream.runtime.spawn(upstream.clone().fetch(fetch, backlogs.clone(), queue, from));
                None
            }
            ToPrimary::FetchBatch { epoch, sync_id, queues } => {
                let fetch = Fetch { link: *link, epoch, sync_id };
                upstream.runtime.spawn(upstream.clone().fetch_batch(fetch, backlogs.clone(), queues));
                None
            }
            message => {
                let UpstreamShared { config, route, .. } = &**upstream;
                Some(convert::to_primary_to_wire(message, &config.cluster, route.own_address(), route.filter()))
            }
        }
    }

    async fn pass(&self, message: Result<PrimaryMessage, convert::ConvertError>) -> Result<(), String> {
        let message = message.map_err(|error| format!("{} sent an invalid message: {error}", self.primary))?;
        self.upstream.received.count(&message);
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
