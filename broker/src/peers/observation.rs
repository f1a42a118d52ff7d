//! The `Observation` service, and the port on which remote standbys reach it. They can only read, and claim a seal.

use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};
use understudy_core::{Core, QueueFilter};
use understudy_node::{FollowerEvent, ObserverEvent};
use understudy_proto as wire;
use understudy_proto::backlog_runs_server::BacklogRunsServer;
use understudy_proto::backlogs_server::BacklogsServer;
use understudy_proto::follower_message::Message;
use understudy_proto::observation_server::{Observation, ObservationServer};
use understudy_proto::repairs_server::RepairsServer;
use understudy_proto::replica_server::ReplicaServer;
use understudy_record::{Index, SealClaim, StoreId};

use super::backup_streams::ToBackup;
use super::replica::{Outgoing, read_hello, respond, send};
use super::{RepairService, ReplicaService, Tls, convert, server_builder};

/// Serves the standby port for as long as the process runs.
pub(crate) fn serve_standbys(
    replica: &ReplicaService,
    repairs: RepairsServer<RepairService>,
    tls: &Tls,
    listener: TcpListener,
) {
    let service = replica.read_only();
    let router = server_builder()
        .add_service(ObservationServer::new(service.clone()))
        .add_service(BacklogsServer::new(service.clone()))
        .add_service(BacklogRunsServer::new(service.clone()))
        .add_service(repairs)
        .add_service(ReplicaServer::new(service));
    let incoming = tls.incoming(listener);
    tokio::spawn(async move {
        if let Err(error) = router.serve_with_incoming(incoming).await {
            tracing::error!("the standby port failed; remote standbys cannot reach this broker: {error}");
        }
    });
}

#[tonic::async_trait]
impl Observation for ReplicaService {
    type ObserveStream = Outgoing<wire::PrimaryMessage>;
    type ObserveQueuesStream = Outgoing<wire::PrimaryMessage>;

    async fn probe(&self, _: Request<wire::ProbeRequest>) -> Result<Response<wire::ProbeReply>, Status> {
        match self.core.is_serving() {
            true => Ok(Response::new(wire::ProbeReply {})),
            false => Err(Status::failed_precondition("not the primary")),
        }
    }

    async fn observe(
        &self,
        request: Request<Streaming<wire::FollowerMessage>>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let mut incoming = request.into_inner();
        let hello = read_hello(&mut incoming).await?;
        self.serve_observer(hello, None, incoming).await
    }

    async fn observe_queues(
        &self,
        request: Request<Streaming<wire::FollowerMessage>>,
    ) -> Result<Response<Self::ObserveQueuesStream>, Status> {
        let mut incoming = request.into_inner();
        let hello = read_hello(&mut incoming).await?;
        let filter = Box::new(convert::queue_filter(hello.queue_filter.as_ref())?);
        self.serve_observer(hello, Some(filter), incoming).await
    }

    async fn claim_seal(&self, request: Request<wire::ClaimSealRequest>) -> Result<Response<wire::SealReply>, Status> {
        let wire::ClaimSealRequest { log_id, store } = request.get_ref();
        let store: StoreId = store.parse().map_err(|_| Status::invalid_argument("the claim names no valid store"))?;
        let is_sealed = self.core.inspect(Core::is_sealed).await;
        let (is_sealed, own) =
            is_sealed.zip(self.core.shared().log_id()).ok_or_else(|| Status::failed_precondition("not the primary"))?;
        if own != convert::log_id(log_id)? {
            return Err(Status::invalid_argument("the standby follows another cluster"));
        }
        // A standby may not seal its source. If an unsealing overtakes this request, the claim still covers every confirm.
        if !is_sealed {
            return Err(Status::out_of_range("the source is not sealed"));
        }
        let position = self.core.seal(true, Some(SealClaim::Take(store))).await?;
        tracing::info!(%store, client = ?request.remote_addr(), "a standby has claimed the seal for its promotion");
        Ok(Response::new(wire::SealReply { position: Some(convert::position_to_wire(position)), was_sealed: true }))
    }
}

impl ReplicaService {
    async fn serve_observer(
        &self,
        hello: wire::Hello,
        filter: Option<Box<QueueFilter>>,
        mut incoming: Streaming<wire::FollowerMessage>,
    ) -> Result<Response<Outgoing<wire::PrimaryMessage>>, Status> {
        // A standby has its own cluster name, so the name is not checked. The log ID identifies its source (rule 9).
        let (cluster, reads_parts) = (hello.cluster.clone(), hello.reads_base_parts);
        let hello = convert::hello(hello, &cluster)?;
        let (stream, events, sent) =
            (self.next_stream(), self.core.events().clone(), self.sent_to(hello.follower.name.as_str()));
        let (sender, messages) = mpsc::unbounded_channel();
        send(&events, stream, FollowerEvent::Observer(ObserverEvent::Hello(Box::new(hello), filter, sender))).await?;
        tokio::spawn(async move {
            while let Ok(Some(received)) = incoming.message().await {
                let event = match received.message {
                    Some(Message::Acknowledge(ack)) => ObserverEvent::Acknowledge(convert::acknowledge(&ack)),
                    Some(Message::CaughtUp(caught_up)) => ObserverEvent::CaughtUp(Index(caught_up.floor)),
                    Some(Message::Leaving(leaving)) => ObserverEvent::Leaving(leaving.reason),
                    Some(Message::Hello(_)) | None => break,
                };
                if send(&events, stream, FollowerEvent::Observer(event)).await.is_err() {
                    return;
                }
            }
            _ = send(&events, stream, FollowerEvent::Closed).await;
        });
        Ok(respond(ToBackup { messages, sent, reads_parts }))
    }
}
