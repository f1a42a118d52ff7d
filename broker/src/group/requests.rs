//! The requests under `/api/understudy/group`, on the first set's primary.

use http::StatusCode;
use tonic::Status;
use understudy_core::AdminCommand;
use understudy_group::{
    Coordinator, GroupSpec, GroupState, GroupStatus, Held, Phase, PlacementChange, VhostStatus, leave,
};
use understudy_management::{ApiError, GroupChange, GroupOutcome, GroupResolution};

use super::{Group, held};

type Result<T> = std::result::Result<T, ApiError>;

impl Group {
    pub(crate) async fn status(&self) -> Result<GroupStatus> {
        let (mut state, mut vhosts) = self.catalog_state().await?;
        // The board has no report yet after a change of primary, or for a new set.
        let peers = self.board.peers();
        if state.sets().any(|(set, _)| !peers.contains_key(set)) {
            self.settle().await;
            (state, vhosts) = self.catalog_state().await?;
        }
        Ok(GroupStatus::new(&state, &vhosts, &self.board.peers()))
    }

    pub(crate) async fn change(&self, change: GroupChange) -> Result<GroupOutcome> {
        match change {
            GroupChange::Spec(spec) => self.set_spec(spec).await?,
            GroupChange::Leave => self.leave().await?,
            GroupChange::Drain { set, drains } => self.set_drain(&set, drains).await?,
            GroupChange::Move { vhost, to } => return self.begin_move(&vhost, to).await,
            GroupChange::CancelMove { vhost } => self.cancel_move(&vhost).await?,
            GroupChange::Spread { vhost } => self.spread(&vhost).await?,
        }
        Ok(GroupOutcome::Done)
    }

    pub(crate) async fn resolve_conflict(&self, resolution: GroupResolution) -> Result<()> {
        match resolution {
            GroupResolution::Recover => self.force_recovery().await,
            GroupResolution::Keep { vhost, set } => self.resolve(&vhost, &set, true).await,
            GroupResolution::Discard { vhost, set } => self.resolve(&vhost, &set, false).await,
        }
    }

    async fn set_spec(&self, spec: GroupSpec) -> Result<()> {
        spec.validate().map_err(|error| ApiError::bad_request(error.to_string()))?;
        self.own_set().ok_or_else(|| conflict("this broker runs without --group-set"))?;
        let known = self.state().await.map_err(unavailable)?;
        if known.is_some_and(|known| known.sets().any(|(set, _)| spec.set(set).is_none())) {
            // A drained set may have received a message since its last report. The second round uses a fresh report.
            self.settle().await;
            self.settle().await;
        }
        let _lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await.map_err(unavailable)?;
        self.run(self.local().await.map_err(unavailable)?.set_spec(spec).map_err(conflict)?).await
    }

    /// Refused with the group flags: the cluster would rejoin at once, or leave its group without a catalog.
    async fn leave(&self) -> Result<()> {
        if self.membership.is_some() {
            return Err(conflict(
                "this cluster runs as a set of a group; drain and remove the set, and restart it without --group-set",
            ));
        }
        let commands = self.node.inspect(|core| core.group().map(|_| leave(&held(core), core.parameters())));
        self.run(commands.await.map_err(unavailable)?.ok_or_else(ApiError::not_found)?).await
    }

    async fn force_recovery(&self) -> Result<()> {
        self.settle().await;
        let lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await.map_err(unavailable)?;
        self.catalog_state().await?;
        let local = self.local().await.map_err(unavailable)?;
        let (waived, command) =
            self.board.with(|coordinator| coordinator.force_recovery(&local)).map_err(unavailable)?;
        if !waived.is_empty() {
            tracing::warn!(sets = ?waived, "an administrator lets the group recover without its unreachable sets");
        }
        self.run(Vec::from_iter(command)).await?;
        drop(lock);
        self.settle().await;
        Ok(())
    }

    async fn resolve(&self, vhost: &str, set: &str, keeps: bool) -> Result<()> {
        let (state, _) = self.locate(vhost).await?;
        self.board.await_check(Coordinator::check_change).await.map_err(unavailable)?;
        state.state_of(set).ok_or_else(|| ApiError::bad_request(format!("there is no set '{set}' in the group")))?;
        let change = if keeps {
            let local = self.local().await.map_err(unavailable)?;
            self.board
                .with(|coordinator| coordinator.keep(&local, vhost, set))
                .map_err(unavailable)?
                .map_err(conflict)?
        } else {
            Some(PlacementChange::Discard)
        };
        let Some(change) = change else { return Ok(()) };
        if let Some(refusal) = self.place_at(set, vhost, change).await.map_err(unavailable)? {
            return Err(conflict(refusal));
        }
        tracing::warn!(?vhost, set, keeps, "an administrator has resolved a conflict between copies of a virtual host");
        // The first round gets the set's report, and the second passes the change to the other sets.
        self.settle().await;
        self.settle().await;
        Ok(())
    }

    async fn set_drain(&self, set: &str, drains: bool) -> Result<()> {
        self.catalog_state().await?;
        self.board.await_check(Coordinator::check_change).await.map_err(unavailable)?;
        let lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await.map_err(unavailable)?;
        let (state, _) = self.catalog_state().await?;
        state.state_of(set).ok_or_else(ApiError::not_found)?;
        self.run(vec![state.with_drain(set, drains).map_err(conflict)?.store()]).await?;
        drop(lock);
        self.settle().await;
        Ok(())
    }

    async fn begin_move(&self, vhost: &str, to: String) -> Result<GroupOutcome> {
        let (state, found) = self.locate(vhost).await?;
        if found.set.as_ref() == Some(&to) && found.moving.as_ref().is_none_or(|moving| moving.to == to) {
            return Ok(GroupOutcome::Done);
        }
        let refuse = if state.state_of(&to).is_some() { conflict } else { ApiError::bad_request };
        state.check_destination(&to).map_err(|why: String| refuse(why))?;
        if let Some(moving) = found.moving.as_ref().filter(|moving| moving.to != to) {
            return Err(conflict(format!(
                "vhost '{vhost}' is moving to set '{}'; wait, or cancel that move",
                moving.to
            )));
        }
        self.place(&found, PlacementChange::MoveTo(to)).await.map(|()| GroupOutcome::Accepted)
    }

    async fn cancel_move(&self, vhost: &str) -> Result<()> {
        let (_, found) = self.locate(vhost).await?;
        match &found.moving {
            Some(moving) if moving.phase == Phase::Sealed => Err(conflict(format!(
                "vhost '{vhost}' is sealed, and set '{}' may be serving it; move it back once this move has finished",
                moving.to
            ))),
            _ => self.place(&found, PlacementChange::CancelMove).await,
        }
    }

    async fn spread(&self, vhost: &str) -> Result<()> {
        let (_, found) = self.locate(vhost).await?;
        if !found.spread {
            self.place(&found, PlacementChange::Spread).await?;
        }
        // The owner's report has arrived. One more round passes the change to the other sets.
        self.settle().await;
        Ok(())
    }

    /// Finds a virtual host in fresh reports.
    async fn locate(&self, vhost: &str) -> Result<(GroupState, VhostStatus)> {
        self.settle().await;
        let (state, vhosts) = self.catalog_state().await?;
        let found = GroupStatus::new(&state, &vhosts, &self.board.peers()).vhost(vhost).cloned();
        Ok((state, found.ok_or_else(ApiError::not_found)?))
    }

    /// Changes a placement at the owner, and waits for the status to show it.
    async fn place(&self, VhostStatus { name, set, spread, .. }: &VhostStatus, change: PlacementChange) -> Result<()> {
        let why = if *spread { "is spread over all sets" } else { "is not placed yet, or is being deleted" };
        let owner = set.as_ref().ok_or_else(|| conflict(format!("vhost '{name}' {why}")))?;
        if let Some(refusal) = self.place_at(owner, name, change).await.map_err(unavailable)? {
            return Err(conflict(refusal));
        }
        self.settle().await;
        Ok(())
    }

    async fn catalog_state(&self) -> Result<(GroupState, Vec<Held>)> {
        self.own_set().ok_or_else(ApiError::not_found)?;
        let local = self.local().await.map_err(unavailable)?;
        let state = local.catalog_state().map_err(conflict)?.ok_or_else(ApiError::not_found)?;
        Ok((state.clone(), local.vhosts))
    }

    async fn run(&self, commands: Vec<AdminCommand>) -> Result<()> {
        self.node.run(commands).await.map_err(unavailable)?.pop().map_or(Ok(()), |refusal| Err(conflict(refusal)))
    }
}

fn conflict(reason: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "refused", reason)
}

fn unavailable(status: Status) -> ApiError {
    ApiError::unavailable(status.message())
}
