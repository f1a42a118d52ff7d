//! Carries out a set's side of coordination: the steps of a catalog's [`Receipt`], changes of placement, and reports.

use std::sync::Arc;

use tonic::Status;
use understudy_core::Core;
use understudy_group::{Applied, Catalog, Directions, Local, PlacementChange, Receipt, Report, Standing};
use understudy_proto as wire;
use understudy_proto::catalog_client::CatalogClient;
use understudy_proto::placement_change::Action;
use understudy_record::ShortStr;

use super::Group;
use super::wire::{catalog_definitions, configuration, definitions_of, read_configuration};

impl Group {
    /// Applies a catalog. Returns this set's configuration instead if the group must import from it first.
    pub(super) async fn receive(
        &self,
        catalog: Arc<Catalog>,
        directions: Directions,
    ) -> Result<Option<wire::SetConfiguration>, Status> {
        let _lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await?;
        let (mut receipt, mut refusals, was_member) =
            (Receipt::new(directions), Vec::new(), self.state().await?.is_some());
        let description = loop {
            let received = catalog.clone();
            let read = move |core: &Core, local: &Local| {
                let compares = Receipt::compares_topology(&received, local);
                definitions_of(core, local, |held| compares && received.hints.is_spread(&held.name))
            };
            let (local, definitions) = self.read(read).await?;
            let description = configuration(definitions, local.tenure.log());
            let own = read_configuration(description.clone()).map_err(Status::internal)?;
            let step = receipt.step(&catalog, &local, &own, refusals).map_err(Status::failed_precondition)?;
            refusals = self.node.run(step.commands).await?;
            if step.is_last {
                break description;
            }
        };
        self.refresh_view().await?;
        if !was_member && self.view.borrow().is_some() {
            tracing::info!(group = catalog.state.spec().name, set = self.own_set(), "joined a group");
        }
        let Some(applied) = receipt.finish(refusals) else { return Ok(None) };
        let (before, needs_import) = (self.applied(), applied.needs_import());
        for problem in applied.problems().iter().filter(|problem| !before.problems().contains(problem)) {
            tracing::warn!("this set does not match its group's catalog: {problem}");
        }
        self.applied.send_replace(Arc::new(applied));
        Ok(needs_import.then_some(description))
    }

    /// Makes the first set send its catalog again with the next poll.
    pub(crate) async fn request_catalog(&self) {
        let _lock = self.lock_catalog().await;
        self.applied.send_replace(Arc::default());
    }

    pub(super) fn applied(&self) -> Arc<Applied> {
        self.applied.borrow().clone()
    }

    /// Builds a report, and the copy of the catalog if that is asked for. They show only committed state, which includes at least
    /// the effects of `applied`.
    pub(super) async fn report(
        &self,
        applied: &Applied,
        directions: &Directions,
    ) -> Result<(Report, Standing, Option<wire::SetConfiguration>), Status> {
        let wants_copy = directions.wants_copy();
        let read = move |core: &Core, local: &Local| {
            (wants_copy.then(|| catalog_definitions(core, local)), core.lack_of_configuration_room())
        };
        let (local, (copy, lack_of_room)) = self.read_committed(read).await?;
        let copy = copy.map(|definitions| configuration(definitions, local.tenure.log()));
        let primary = self.node.shared().status.borrow().me.name.to_string();
        let (report, standing) = applied.report(local, primary, directions);
        Ok((Report { lack_of_room, ..report }, standing, copy))
    }

    /// Changes a virtual host in one set. Returns the reason for a refusal.
    pub(super) async fn place_at(
        &self,
        set: &str,
        vhost: &str,
        change: PlacementChange,
    ) -> Result<Option<String>, Status> {
        if Some(set) == self.own_set() {
            return self.place_here(vhost, change).await;
        }
        let vhost = vhost.to_owned();
        let call = |mut client: CatalogClient<_>, to| async move {
            let action = Some(match change {
                PlacementChange::MoveTo(set) => Action::MoveTo(set),
                PlacementChange::CancelMove => Action::CancelMove(true),
                PlacementChange::Spread => Action::Spread(true),
                PlacementChange::Keep { generation } => {
                    return client.resolve(wire::CopyResolution { to, vhost, keep: Some(generation) }).await;
                }
                PlacementChange::Discard => {
                    return client.resolve(wire::CopyResolution { to, vhost, keep: None }).await;
                }
            });
            client.place(wire::PlacementChange { to, vhost, action }).await
        };
        Ok(self.call_catalog(set, call).await?.refusal)
    }

    pub(super) async fn place_here(&self, vhost: &str, change: PlacementChange) -> Result<Option<String>, Status> {
        let vhost = ShortStr::try_from(vhost).map_err(|_| Status::invalid_argument("a name is too long"))?;
        if let PlacementChange::MoveTo(to) = &change
            && let Some(refusal) = self.lack_of_room(&vhost, to).await
        {
            return Ok(Some(refusal));
        }
        let _lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await?;
        match self.local().await?.change_placement(&vhost, change) {
            Ok(command) => Ok(self.node.run(vec![command]).await?.pop()),
            Err(refusal) => Ok(Some(refusal)),
        }
    }
}
