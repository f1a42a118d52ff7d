//! The `Hibernation` service: the operator's notice that every replica is about to be stopped.

use tonic::{Request, Response, Status};
use understudy_node::{ControlEvent, Event};
use understudy_proto as wire;

use crate::handle::CoreHandle;

pub(crate) struct HibernationService(pub(crate) CoreHandle);

#[tonic::async_trait]
impl wire::hibernation_server::Hibernation for HibernationService {
    /// A later SIGTERM goes through the same event queue, so it cannot overtake the notice.
    async fn prepare(
        &self,
        _: Request<wire::PrepareHibernationRequest>,
    ) -> Result<Response<wire::PrepareHibernationReply>, Status> {
        self.0.send(Event::Control(ControlEvent::PrepareHibernation)).await?;
        Ok(Response::new(wire::PrepareHibernationReply {}))
    }
}
