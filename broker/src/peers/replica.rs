//! The state of the services for other replicas, and two of those services: `Tunnels` for proxied clients, and `Replica`.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt, stream};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::{Request, Response, Status, Streaming};
use understudy_proto as wire;
use understudy_record::{Epoch, Frame, Index, QueueId, ReplicaName};
use understudy_replication::{StreamId, SyncId};

use super::backup_streams::ToBackup;
use super::{AddressBook, Bandwidth, RelayTarget, base_parts, convert, relayed};
use crate::handle::CoreHandle;
use crate::metrics::{Metrics, ReplicationBytes};
use understudy_node::{BacklogReply, BacklogRequest, Event, FollowerEvent};

/// Backlog chunks in flight for one request.
const CHUNKS_IN_FLIGHT: usize = 4;

#[derive(Clone)]
pub(crate) struct ReplicaService {
    pub(super) cluster: String,
    pub(super) core: CoreHandle,
    clients: Arc<dyn RelayTarget>,
    metrics: Arc<Metrics>,
    /// The bandwidth that all backups' catch-ups share.
    catch_ups: Arc<Bandwidth>,
    /// A separate budget for observers, so that they do not slow a backup's resync (rule 10).
    observer_catch_ups: Arc<Bandwidth>,
    pub(super) addresses: AddressBook,
    next_stream: Arc<AtomicU64>,
    /// Set on the standby port, whose clients may only read.
    is_read_only: bool,
}

impl ReplicaService {
    pub(crate) fn new(
        cluster: String,
        core: CoreHandle,
        clients: Arc<dyn RelayTarget>,
        metrics: Arc<Metrics>,
        catch_ups: Arc<Bandwidth>,
        addresses: AddressBook,
    ) -> Self {
        let observer_catch_ups = Arc::new(catch_ups.separate());
        let next_stream = Arc::new(AtomicU64::new(1));
        Self {
            cluster,
            core,
            clients,
            metrics,
            catch_ups,
            observer_catch_ups,
            addresses,
            next_stream,
            is_read_only: false,
        }
    }

    pub(super) fn read_only(&self) -> Self {
        Self { is_read_only: true, ..self.clone() }
    }

    pub(super) fn next_stream(&self) -> StreamId {
        StreamId(self.next_stream.fetch_add(1, Ordering::Relaxed))
    }

    /// All standbys share one label, because their names are not this cluster's.
    pub(super) fn sent_to(&self, name: &str) -> ReplicationBytes {
        self.metrics.sent_to(&ReplicaName::new(if self.is_read_only { "standby" } else { name }))
    }

    /// The budget for a catch-up. Fails if a client of the standby port names a backup's catch-up.
    pub(super) fn bandwidth_of(&self, sync_id: SyncId) -> Result<Arc<Bandwidth>, Status> {
        match sync_id.is_for_observer() {
            true => Ok(self.observer_catch_ups.clone()),
            false => self.check_member().map(|()| self.catch_ups.clone()),
        }
    }

    fn check_member(&self) -> Result<(), Status> {
        match self.is_read_only {
            true => Err(Status::permission_denied("the standby port is read-only; replicas use the gRPC port")),
            false => Ok(()),
        }
    }
}

pub(super) type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Only release 0.3.0 calls it. This one fetches with `BacklogRuns`.
#[tonic::async_trait]
impl wire::replica_server::Replica for ReplicaService {
    type FetchQueueStream = ReceiverStream<Result<wire::BacklogChunk, Status>>;

    async fn fetch_queue(
        &self,
        request: Request<wire::FetchQueueRequest>,
    ) -> Result<Response<Self::FetchQueueStream>, Status> {
        let request = request.into_inner();
        let (sender, chunks) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let (events, catch_ups) = (self.core.events().clone(), self.bandwidth_of(SyncId(request.sync_id))?);
        let follower = request.follower.map(|follower| follower.name).unwrap_or_default();
        let sent = self.sent_to(&follower);
        let core = self.core.clone();
        tokio::spawn(async move {
            let mut from = convert::cursor(request.from);
            loop {
                let request = BacklogRequest {
                    epoch: Epoch(request.epoch),
                    sync_id: SyncId(request.sync_id),
                    queue: QueueId(Index(request.queue)),
                    from,
                };
                // Blocked publishers may be waiting for this replica to catch up.
                let urgent = core.blocks_publishers() && !request.sync_id.is_for_observer();
                let chunk = catch_ups.make(urgent, fetch_chunk(&events, request)).await;
                let done = chunk.as_ref().map_or(true, |chunk| chunk.done);
                if let Ok(chunk) = &chunk {
                    from = chunk.next;
                    catch_ups.note(chunk.as_of);
                    let bytes = chunk.frames.iter().map(Frame::len).sum();
                    catch_ups.pass(bytes).await;
                    sent.backlog.inc_by(bytes as u64);
                }
                let chunk = chunk.map(convert::backlog_to_wire);
                if sender.send(chunk).await.is_err() || done {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(chunks)))
    }
}

#[tonic::async_trait]
impl wire::tunnels_server::Tunnels for ReplicaService {
    type TunnelStream = Outgoing<wire::TunnelSegment>;

    async fn tunnel(
        &self,
        request: Request<Streaming<wire::TunnelSegment>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        self.check_member()?;
        if !self.core.is_serving() {
            return Err(Status::unavailable("this replica is not serving as the primary"));
        }
        let mut incoming = request.into_inner();
        let client = incoming.message().await?.and_then(|first| first.client);
        let client = client.ok_or_else(|| Status::invalid_argument("the first segment must name the client"))?;
        Ok(Response::new(Box::pin(relayed::serve(self.clients.clone(), &client, incoming).map(Ok))))
    }
}

pub(super) async fn read_hello(incoming: &mut Streaming<wire::FollowerMessage>) -> Result<wire::Hello, Status> {
    match incoming.message().await?.and_then(|received| received.message) {
        Some(wire::follower_message::Message::Hello(hello)) => Ok(hello),
        _ => Err(Status::invalid_argument("the first message from a backup must be Hello")),
    }
}

pub(super) fn respond(ToBackup { messages, sent, reads_parts }: ToBackup) -> Response<Outgoing<wire::PrimaryMessage>> {
    Response::new(Box::pin(UnboundedReceiverStream::new(messages).flat_map(move |message| {
        sent.count(&message);
        stream::iter(base_parts::split(message, reads_parts).map(Ok))
    })))
}

pub(super) async fn send(events: &mpsc::Sender<Event>, stream: StreamId, event: FollowerEvent) -> Result<(), Status> {
    let sent = events.send(Event::Follower(stream, event)).await;
    sent.map_err(|_| Status::unavailable("the broker is shutting down"))
}

async fn fetch_chunk(events: &mpsc::Sender<Event>, request: BacklogRequest) -> Result<BacklogReply, Status> {
    let (reply, answer) = oneshot::channel();
    send(events, StreamId(0), FollowerEvent::Backlog { request, reply }).await?;
    let answer = answer.await.map_err(|_| Status::unavailable("the broker is shutting down"))?;
    answer.map_err(Status::failed_precondition)
}
