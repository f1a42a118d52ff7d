//! The services `Catalog` and `SpreadCommands`.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use understudy_group::{Directions, GroupState, PlacementChange};
use understudy_proto as wire;
use understudy_proto::catalog_server::Catalog;
use understudy_proto::discard_previews_server::DiscardPreviews;
use understudy_proto::placement_change::Action;
use understudy_proto::spread_commands_server::SpreadCommands;

use super::Group;
use super::wire::{from_json, read_catalog, to_json};
use crate::admin::Caller;

pub(crate) struct CatalogService(pub(crate) Arc<Group>);

#[tonic::async_trait]
impl Catalog for CatalogService {
    async fn identify(&self, request: Request<wire::SetAddress>) -> Result<Response<wire::SetIdentity>, Status> {
        self.admit(Some(request.get_ref())).await?;
        Ok(Response::new(wire::SetIdentity { epoch: self.0.node.epoch() }))
    }

    async fn sync(&self, request: Request<wire::CatalogSync>) -> Result<Response<wire::CatalogSyncReply>, Status> {
        let wire::CatalogSync { to, catalog, directions } = request.into_inner();
        self.admit(to.as_ref()).await?;
        let directions: Directions = from_json(&directions).map_err(Status::invalid_argument)?;
        let description = match catalog.map(read_catalog).transpose().map_err(Status::invalid_argument)? {
            Some(catalog) => self.0.receive(Arc::new(catalog), directions.clone()).await?,
            None => None,
        };
        let (report, standing, copy) = self.0.report(&self.0.applied(), &directions).await?;
        let (report, standing) = (to_json(&report), to_json(&standing));
        Ok(Response::new(wire::CatalogSyncReply { report, configuration: copy.or(description), standing }))
    }

    async fn place(&self, request: Request<wire::PlacementChange>) -> Result<Response<wire::PlacementReply>, Status> {
        let wire::PlacementChange { to, vhost, action } = request.into_inner();
        self.admit(to.as_ref()).await?;
        let change = match action {
            Some(Action::MoveTo(set)) => PlacementChange::MoveTo(set),
            Some(Action::CancelMove(_)) => PlacementChange::CancelMove,
            Some(Action::Spread(_)) => PlacementChange::Spread,
            None => return Err(Status::invalid_argument("this broker version does not know the change")),
        };
        Ok(Response::new(wire::PlacementReply { refusal: self.0.place_here(&vhost, change).await? }))
    }

    async fn resolve(&self, request: Request<wire::CopyResolution>) -> Result<Response<wire::PlacementReply>, Status> {
        let wire::CopyResolution { to, vhost, keep } = request.into_inner();
        self.admit(to.as_ref()).await?;
        let change = keep.map_or(PlacementChange::Discard, |generation| PlacementChange::Keep { generation });
        Ok(Response::new(wire::PlacementReply { refusal: self.0.place_here(&vhost, change).await? }))
    }

    async fn administer(&self, request: Request<wire::SetChanges>) -> Result<Response<wire::AdministerReply>, Status> {
        let client = request.remote_addr();
        let wire::SetChanges { to, user, changes, for_catalog } = request.into_inner();
        let (state, caller) = (self.admit(to.as_ref()).await?, Caller { user, client });
        let outcomes = match for_catalog {
            true if state.is_some_and(|state| state.is_first()) => self.0.change_catalog(&caller, &changes).await?,
            true => return Err(Status::failed_precondition("this set does not hold the catalog")),
            false => self.0.node.administer(&caller, changes).await?,
        };
        Ok(Response::new(wire::AdministerReply { outcomes }))
    }

    async fn check_policies(
        &self,
        request: Request<wire::SetChanges>,
    ) -> Result<Response<wire::PolicyRefusals>, Status> {
        let wire::SetChanges { to, user, changes, .. } = request.into_inner();
        self.admit(to.as_ref()).await?;
        Ok(Response::new(wire::PolicyRefusals { refusals: self.0.node.check_policies(&user, changes).await? }))
    }

    async fn read_topology(&self, request: Request<wire::SetAddress>) -> Result<Response<wire::SetTopology>, Status> {
        let state = self.admit(Some(request.get_ref())).await?;
        Ok(Response::new(self.0.own_topology(state.is_some_and(|state| state.is_first())).await?))
    }
}

#[tonic::async_trait]
impl DiscardPreviews for CatalogService {
    async fn preview(&self, request: Request<wire::SetChanges>) -> Result<Response<wire::DiscardPreview>, Status> {
        let wire::SetChanges { to, user, changes, .. } = request.into_inner();
        self.admit(to.as_ref()).await?;
        let discards: Vec<(String, String)> = self.0.own_discards(&user, changes).await?;
        let discards = discards.into_iter().map(|(subject, effect)| wire::PreviewedDiscard { subject, effect });
        Ok(Response::new(wire::DiscardPreview { discards: discards.collect() }))
    }
}

#[tonic::async_trait]
impl SpreadCommands for CatalogService {
    async fn run(&self, request: Request<wire::SpreadRequest>) -> Result<Response<wire::SpreadReply>, Status> {
        let wire::SpreadRequest { to, action } = request.into_inner();
        self.admit(to.as_ref()).await?;
        let action = action.ok_or_else(|| Status::unimplemented("this broker version does not know the action"))?;
        self.0.run_spread(action).await.map(Response::new).map_err(|status| Status::aborted(status.message()))
    }
}

impl CatalogService {
    /// Checks that a request is meant for this set's primary. A certificate proves only that the group's CA signed it,
    /// and an address may have passed to another broker.
    async fn admit(&self, to: Option<&wire::SetAddress>) -> Result<Option<GroupState>, Status> {
        let to = to.ok_or_else(|| Status::invalid_argument("the request names no set"))?;
        let own = self.0.own_set().unwrap_or_default();
        if to.set != own {
            return Err(Status::failed_precondition(format!("the address belongs to set '{own}'")));
        }
        if !self.0.node.core().is_serving() {
            return Err(Status::failed_precondition("not the primary"));
        }
        let state = self.0.state().await.map_err(|status| Status::failed_precondition(status.message()))?;
        state.iter().try_for_each(|state| state.check_group(&to.group_id)).map_err(Status::failed_precondition)?;
        Ok(state)
    }
}
