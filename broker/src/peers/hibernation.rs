//! The `Hibernation` service: the operator's notice that every replica is about to be stopped.

use tokio::sync::mpsc;
use tonic::{Request, Response, Status};
use understudy_node::{ControlEvent, Event};
use understudy_proto as wire;

pub(crate) struct HibernationService {
    pub(crate) events: mpsc::Sender<Event>,
}

#[tonic::async_trait]
impl wire::hibernation_server::Hibernation for HibernationService {
    /// A later SIGTERM goes through the same queue, so it cannot overtake the notice.
    async fn prepare(
        &self,
        _: Request<wire::PrepareHibernationRequest>,
    ) -> Result<Response<wire::PrepareHibernationReply>, Status> {
        let sent = self.events.send(Event::Control(ControlEvent::PrepareHibernation)).await;
        sent.map_err(|_| Status::unavailable("the broker is shutting down"))?;
        Ok(Response::new(wire::PrepareHibernationReply {}))
    }
}
