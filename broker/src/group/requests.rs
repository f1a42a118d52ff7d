//! The requests under `/api/understudy/group`, on the first set's primary.

use http::StatusCode;
use tonic::Status;
use understudy_core::{AdminCommand, Assignment};
use understudy_group::{GroupSpec, GroupState, GroupStatus, Held, Hints, Phase, VhostStatus};
use understudy_management::{ApiError, GroupChange, GroupOutcome};
use understudy_proto::placement_change::Action;
use understudy_record::ShortStr;

use super::Group;

type Result<T> = std::result::Result<T, ApiError>;

impl Group {
    pub(crate) async fn status(&self) -> Result<GroupStatus> {
        let (mut state, mut vhosts) = self.catalog_state().await?;
        // The board has no report yet after a change of primary, or for a new set.
        if state.sets().any(|(set, _)| self.board.peer(set).is_none()) {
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

    async fn set_spec(&self, spec: GroupSpec) -> Result<()> {
        spec.validate().map_err(|error| ApiError::bad_request(error.to_string()))?;
        let own = self.own_set().ok_or_else(|| conflict("this broker runs without --group-set"))?;
        let known = self.state().await.map_err(unavailable)?;
        if known.is_some_and(|known| known.sets().any(|(set, _)| spec.set(set).is_none())) {
            // A drained set may have received a message since its last report. The second round uses a fresh report.
            self.settle().await;
            self.settle().await;
        }
        let _lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await.map_err(unavailable)?;
        let commands = match self.state_and_vhosts().await.map_err(unavailable)? {
            (Some(state), _) if !state.is_first() => return Err(not_first(&state)),
            (Some(state), vhosts) => vec![state.with_spec(spec, &Hints::of(own, &vhosts)).map_err(conflict)?.store()],
            (None, _) if spec.first_set() != own => {
                return Err(conflict(format!("this is set '{own}'; send the spec to set '{}'", spec.first_set())));
            }
            // Once the state is stored, an unplaced virtual host refuses clients, so assign the existing ones first.
            (None, vhosts) => {
                let names = vhosts.iter().filter_map(|held| ShortStr::try_from(held.name.as_str()).ok());
                let keep = |vhost| AdminCommand::Assign { vhost, generation: 1, to: Assignment::Here };
                names
                    .map(keep)
                    .chain([GroupState::new(spec, self.node.log_id().map_err(unavailable)?).store()])
                    .collect()
            }
        };
        self.run(commands).await
    }

    /// Refused with the group flags: the cluster would rejoin at once, or leave its group without a catalog.
    async fn leave(&self) -> Result<()> {
        if self.membership.is_some() {
            return Err(conflict(
                "this cluster runs as a set of a group; drain and remove the set, and restart it without --group-set",
            ));
        }
        if self.node.inspect(|core| core.group().is_none()).await.map_err(unavailable)? {
            return Err(ApiError::not_found());
        }
        self.run(vec![AdminCommand::SetGroup { state: String::new() }]).await
    }

    async fn set_drain(&self, set: &str, drains: bool) -> Result<()> {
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
        self.place(&found, Action::MoveTo(to)).await.map(|()| GroupOutcome::Accepted)
    }

    async fn cancel_move(&self, vhost: &str) -> Result<()> {
        let (_, found) = self.locate(vhost).await?;
        match &found.moving {
            Some(moving) if moving.phase == Phase::Sealed => Err(conflict(format!(
                "vhost '{vhost}' is sealed, and set '{}' may be serving it; move it back once this move has finished",
                moving.to
            ))),
            _ => self.place(&found, Action::CancelMove(true)).await,
        }
    }

    async fn spread(&self, vhost: &str) -> Result<()> {
        let (_, found) = self.locate(vhost).await?;
        if !found.spread {
            self.place(&found, Action::Spread(true)).await?;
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
    async fn place(&self, VhostStatus { name, set, spread, .. }: &VhostStatus, action: Action) -> Result<()> {
        let why = if *spread { "is spread over all sets" } else { "is not placed yet, or is being deleted" };
        let owner = set.as_ref().ok_or_else(|| conflict(format!("vhost '{name}' {why}")))?;
        if let Some(refusal) = self.place_at(owner, name, action).await.map_err(unavailable)? {
            return Err(conflict(refusal));
        }
        self.settle().await;
        Ok(())
    }

    async fn catalog_state(&self) -> Result<(GroupState, Vec<Held>)> {
        self.own_set().ok_or_else(ApiError::not_found)?;
        match self.state_and_vhosts().await.map_err(unavailable)? {
            (Some(state), vhosts) if state.is_first() => Ok((state, vhosts)),
            (Some(state), _) => Err(not_first(&state)),
            (None, _) => Err(ApiError::not_found()),
        }
    }

    async fn run(&self, commands: Vec<AdminCommand>) -> Result<()> {
        self.node.run(commands).await.map_err(unavailable)?.pop().map_or(Ok(()), |refusal| Err(conflict(refusal)))
    }
}

fn not_first(state: &GroupState) -> ApiError {
    conflict(format!("set '{}' holds the catalog; send the request there", state.spec().first_set()))
}

fn conflict(reason: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "refused", reason)
}

fn unavailable(status: Status) -> ApiError {
    ApiError::unavailable(status.message())
}
