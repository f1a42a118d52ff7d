//! A set's side of coordination: it applies the first set's catalogs, starts moves, and reports its state.

use std::sync::Arc;

use tonic::Status;
use understudy_core::{AdminCommand, Core};
use understudy_group::{Catalog, Configuration, GroupState, Held, Hints, Join, Report, Stamp, apply, enter};
use understudy_proto as wire;
use understudy_proto::placement_change::Action;
use understudy_record::{LogId, ShortStr};

use super::service::check_group;
use super::wire::{configuration, read_configuration};
use super::{Group, held, state_text};

/// The most problems in one report. The others appear once these are resolved.
const MAX_PROBLEMS: usize = 8;

const GROUPS_SINCE: u32 = 4;

const OTHER_ORIGIN: &str = "the first set has lost its data since this set joined, so this set ignores its catalog; restore \
                            the first set from a backup, or start this set without the group flags, run `understudy group \
                            leave`, and let it join again";

/// The result of receiving the latest catalog.
#[derive(Default)]
pub(super) struct Applied {
    /// The result is valid only in this epoch, because a failover may have undone the changes.
    pub(super) epoch: u64,
    /// `None` if the catalog was not applied.
    pub(super) stamp: Option<Stamp>,
    /// This set has no conflicts, and is only waiting to be admitted.
    pub(super) is_ready: bool,
    pub(super) hints: Hints,
    pub(super) problems: Vec<String>,
}

/// This set's state, read in one turn of the core thread.
struct Own {
    state: Option<GroupState>,
    vhosts: Vec<Held>,
    configuration: Configuration,
    /// `configuration` in the form that is sent to the first set.
    description: wire::SetConfiguration,
    log: LogId,
    version: u32,
}

/// Why a catalog is not applied.
enum Obstacle {
    OlderCatalog,
    Import,
    NotAdmitted,
    Problems(Vec<String>),
}

impl Group {
    /// Applies a catalog. Returns this set's configuration instead if the group must import from it first.
    pub(super) async fn receive(&self, catalog: &Catalog) -> Result<Option<wire::SetConfiguration>, Status> {
        let _lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await?;
        let (epoch, set) = (self.node.epoch(), self.own_set().unwrap_or_default());
        let (state, mut own) = (catalog.state.for_set(set, catalog.stamp), self.read_own().await?);
        let mut obstacle = match &own.state {
            Some(known) => check_member(known, catalog)?,
            None => own.check_join(catalog, set),
        };
        if obstacle.is_none() && !catalog.state.is_admitted(set) {
            obstacle = Some(Obstacle::NotAdmitted);
        }
        if obstacle.is_none() && own.state.is_none() {
            let refusals = self.node.run(enter(catalog, &state, &own.vhosts)).await?;
            // Check again: this set's clients may have created something since the first check.
            own = self.read_own().await?;
            obstacle =
                if own.state.is_some() { own.check_join(catalog, set) } else { Some(Obstacle::Problems(refusals)) };
            match obstacle {
                Some(_) => _ = self.node.run(vec![AdminCommand::SetGroup { state: String::new() }]).await?,
                None => tracing::info!(group = state.spec().name, set, "joined a group"),
            }
        }
        let nothing = Applied { epoch, ..Applied::default() };
        self.set_applied(match obstacle {
            Some(Obstacle::OlderCatalog) => return Ok(None),
            Some(Obstacle::Import) => {
                self.set_applied(nothing);
                return Ok(Some(own.description));
            }
            Some(Obstacle::Problems(problems)) => Applied { problems, ..nothing },
            Some(Obstacle::NotAdmitted) => Applied { is_ready: true, ..nothing },
            None => {
                let changes = apply(catalog, &state, &own.configuration, &own.vhosts, own.log);
                let refusals = self.node.run(changes.commands).await?;
                self.refresh_view().await?;
                let refusals = refusals.into_iter().map(|why| format!("it cannot apply a part of the catalog: {why}"));
                let problems = changes.problems.into_iter().chain(refusals).collect();
                Applied { stamp: Some(catalog.stamp), hints: catalog.hints.clone(), problems, ..nothing }
            }
        });
        Ok(None)
    }

    /// Makes the first set send its catalog again with the next poll.
    pub(crate) async fn request_catalog(&self) {
        let _lock = self.lock_catalog().await;
        self.applied.send_replace(Arc::default());
    }

    pub(super) fn applied(&self) -> Arc<Applied> {
        Some(self.applied.borrow().clone()).filter(|applied| applied.epoch == self.node.epoch()).unwrap_or_default()
    }

    /// Builds a report. It shows only committed state, which includes at least the effects of `applied`.
    pub(super) async fn report(&self, applied: &Applied) -> Result<Report, Status> {
        let (epoch, (mut vhosts, moving)) = self.node.committed(|core| (held(core), core.move_status())).await?;
        vhosts.retain(|held| held.is_reported(&applied.hints));
        Ok(Report {
            primary: self.node.shared().status.borrow().me.name.to_string(),
            epoch,
            applied: applied.stamp.filter(|_| applied.epoch == epoch),
            is_ready: applied.is_ready,
            vhosts,
            moving: moving.map(Report::progress),
            problems: applied.problems.clone(),
        })
    }

    /// Changes a placement at the virtual host's owner. Returns the reason for a refusal.
    pub(super) async fn place_at(&self, owner: &str, vhost: &str, action: Action) -> Result<Option<String>, Status> {
        if Some(owner) == self.own_set() {
            return self.place_here(vhost, action).await;
        }
        let (vhost, action) = (vhost.to_owned(), Some(action));
        let call = |mut set: wire::catalog_client::CatalogClient<_>, to| async move {
            set.place(wire::PlacementChange { to, vhost, action }).await
        };
        Ok(self.call_catalog(owner, call).await?.refusal)
    }

    /// Checks the destination under the catalog lock, so that no move to a set starts after this set has reported that
    /// it knows of that set's drain.
    pub(super) async fn place_here(&self, vhost: &str, action: Action) -> Result<Option<String>, Status> {
        let name = |text: &str| ShortStr::try_from(text).map_err(|_| Status::invalid_argument("a name is too long"));
        let (vhost, _lock) = (name(vhost)?, self.lock_catalog().await);
        self.node.await_earlier_changes().await?;
        let Some(state) = self.state().await? else {
            return Ok(Some("the set has not joined the group yet".to_owned()));
        };
        let command = match action {
            Action::MoveTo(to) if to == state.own_set() => {
                return Ok(Some(format!("vhost '{vhost}' is in set '{to}'")));
            }
            Action::MoveTo(to) => match state.check_destination(&to) {
                Ok(()) => AdminCommand::MoveVhost { vhost, to: name(&to)? },
                Err(why) => return Ok(Some(why)),
            },
            Action::CancelMove(_) => AdminCommand::CancelMove { vhost },
            Action::Spread(_) => AdminCommand::SpreadVhost { vhost },
        };
        Ok(self.node.run(vec![command]).await?.pop())
    }

    async fn read_own(&self) -> Result<Own, Status> {
        let read = |core: &Core| (state_text(core), held(core), core.definitions(false), core.cluster_version());
        let ((text, vhosts, definitions, version), log) = (self.node.inspect(read).await?, self.node.log_id()?);
        let description = configuration(definitions, log);
        let configuration = read_configuration(description.clone()).map_err(Status::internal)?;
        Ok(Own { state: self.parse_state(text)?, vhosts, configuration, description, log, version })
    }

    fn set_applied(&self, mut applied: Applied) {
        applied.problems.dedup();
        applied.problems.truncate(MAX_PROBLEMS);
        let before = self.applied();
        for problem in applied.problems.iter().filter(|problem| !before.problems.contains(problem)) {
            tracing::warn!("this set does not match its group's catalog: {problem}");
        }
        self.applied.send_replace(Arc::new(applied));
    }
}

impl Own {
    fn check_join(&self, catalog: &Catalog, set: &str) -> Option<Obstacle> {
        if self.version < GROUPS_SINCE {
            let problem = format!("a group needs cluster version {GROUPS_SINCE}; upgrade all replicas of this set");
            return Some(Obstacle::Problems(vec![problem]));
        }
        match Join::check(catalog, set, &self.configuration, &self.vhosts, self.log) {
            Join::Ready => None,
            Join::Import(_) => Some(Obstacle::Import),
            Join::Conflicts(conflicts) => Some(Obstacle::Problems(conflicts)),
        }
    }
}

fn check_member(state: &GroupState, catalog: &Catalog) -> Result<Option<Obstacle>, Status> {
    check_group(state, &catalog.state.spec().id)?;
    if state.is_first() {
        return Err(Status::failed_precondition("this set holds a catalog itself"));
    }
    if !state.has_origin_of(&catalog.state) {
        return Ok(Some(Obstacle::Problems(vec![OTHER_ORIGIN.to_owned()])));
    }
    Ok((state.stamp() > catalog.stamp).then_some(Obstacle::OlderCatalog))
}
