//! The `DisasterRecovery` service: backup files, the seal, and the promotion of a standby.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use understudy_management::EventLog;
use understudy_node::{ControlEvent, Target};
use understudy_proto as wire;
use understudy_proto::disaster_recovery_server::DisasterRecovery;

use crate::config::Config;
use crate::handle::CoreHandle;
use crate::link_gate::Reason;
use crate::links::Links;
use crate::metrics::ReplicationBytes;
use crate::peers::{Dialer, Download, FileEnd, ReplicaService, Route, Source, convert};

/// The number of backup file blocks buffered for the caller. Each has at most about 1 MiB.
const WAITING_PARTS: usize = 4;

#[derive(Clone)]
pub(crate) struct DisasterRecoveryService {
    pub(crate) config: Arc<Config>,
    pub(crate) core: CoreHandle,
    pub(crate) links: Arc<Links>,
    pub(crate) dialer: Dialer,
    pub(crate) replica: ReplicaService,
    pub(crate) received: ReplicationBytes,
    pub(crate) log: Arc<EventLog>,
    /// `None` unless this is a standby.
    pub(crate) source: Option<Arc<Source>>,
}

impl DisasterRecoveryService {
    /// Starts to send a backup file. Without `end`, it ends with its snapshot.
    pub(super) fn start_file<T>(
        &self,
        request: &Request<T>,
        end: Option<Arc<FileEnd>>,
    ) -> Result<ReceiverStream<Result<wire::BackupPart, Status>>, Status> {
        let shared = self.core.shared();
        let name = self.config.name.clone();
        let address = self.config.address_of(&name).filter(|_| self.core.is_serving());
        let address = address.ok_or_else(|| Status::failed_precondition(format!("{name} is not the primary")))?;
        let epoch = shared.status.borrow().epoch;
        log_request(request, "a backup file");
        let (parts, stream) = mpsc::channel(WAITING_PARTS);
        let route = Route::Observer(self.dialer.clone(), self.replica.clone());
        let download = Download::new(&self.config, route, self.received.clone(), self.log.clone(), parts, end);
        tokio::spawn(download.run(Target { epoch, name, address }, wire::caller_of(request)));
        Ok(ReceiverStream::new(stream))
    }
}

#[tonic::async_trait]
impl DisasterRecovery for DisasterRecoveryService {
    type CreateBackupStream = ReceiverStream<Result<wire::BackupPart, Status>>;

    async fn create_backup(
        &self,
        request: Request<wire::CreateBackupRequest>,
    ) -> Result<Response<Self::CreateBackupStream>, Status> {
        self.start_file(&request, None).map(Response::new)
    }

    async fn seal(&self, request: Request<wire::SealRequest>) -> Result<Response<wire::SealReply>, Status> {
        let wire::SealRequest { sealed, log_id } = request.get_ref();
        let claim = wire::seal_claim_of(&request)?;
        if !log_id.is_empty() {
            let own =
                self.core.shared().remote().log_id.ok_or_else(|| Status::failed_precondition("not the primary"))?;
            if own != convert::log_id(log_id)? {
                return Err(Status::invalid_argument(
                    "the standby follows another cluster, so this one was not sealed",
                ));
            }
        }
        log_request(&request, if *sealed { "sealing" } else { "unsealing" });
        let was_sealed = self.core.shared().remote().is_sealed;
        let _pause = if *sealed { Some(self.links.pause(Reason::Seal).await) } else { None };
        let position = self.core.seal(*sealed, claim).await?;
        Ok(Response::new(wire::SealReply { position: Some(convert::position_to_wire(position)), was_sealed }))
    }

    async fn claim_source_seal(
        &self,
        request: Request<wire::ClaimSealRequest>,
    ) -> Result<Response<wire::SealReply>, Status> {
        let source = self.source.as_ref().ok_or_else(|| Status::failed_precondition("this broker is not a standby"))?;
        source.claim_seal(request.into_inner()).await.map(Response::new)
    }

    async fn promote_standby(
        &self,
        request: Request<wire::PromoteStandbyRequest>,
    ) -> Result<Response<wire::PromoteStandbyReply>, Status> {
        let required = match request.get_ref() {
            wire::PromoteStandbyRequest { log_id, required: Some(at) } => {
                Some((convert::log_id(log_id)?, convert::position(*at)))
            }
            _ => None,
        };
        let last = self.core.ask(|reply| ControlEvent::PromoteStandby(required, reply)).await?;
        let last =
            last.ok_or_else(|| Status::out_of_range("the standby has not reached the seal, or the seal was removed"))?;
        log_request(&request, "the promotion");
        Ok(Response::new(wire::PromoteStandbyReply { last: Some(convert::position_to_wire(last)) }))
    }
}

fn log_request<T>(request: &Request<T>, what: &str) {
    let (user, client) = (wire::caller_of(request), request.remote_addr());
    tracing::info!(?user, ?client, "an administrator requested {what}");
}
