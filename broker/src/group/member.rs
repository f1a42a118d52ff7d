//! What every set does for the first set: it applies catalogs, begins moves, and reports.

use std::sync::Arc;

use tonic::Status;
use understudy_core::{AdminCommand, Core};
use understudy_group::{Catalog, Hints, Join, Report, Stamp, apply};
use understudy_proto as wire;
use understudy_proto::placement_change::Action;
use understudy_record::ShortStr;

use super::service::check_group;
use super::wire::{configuration, read_configuration};
use super::{Group, held, state_text};

/// Problems in one report. The others appear once these are resolved.
const MAX_PROBLEMS: usize = 8;

/// What came of the latest catalog.
#[derive(Default)]
pub(super) struct Applied {
    /// It is void in any other epoch, because a failover may have undone the changes.
    pub(super) epoch: u64,
    /// `None` if it was not applied.
    pub(super) stamp: Option<Stamp>,
    pub(super) hints: Hints,
    pub(super) problems: Vec<String>,
}

impl Group {
    /// Applies a catalog. Returns this set's configuration instead if the group must import from it first.
    pub(super) async fn receive(&self, catalog: &Catalog) -> Result<Option<wire::SetConfiguration>, Status> {
        let _lock = self.lock_catalog().await;
        self.node.await_earlier_changes().await?;
        let (epoch, log, set) = (self.node.epoch(), self.node.log_id()?, self.own_set().unwrap_or_default());
        let read = |core: &Core| (state_text(core), held(core), core.definitions(false));
        let (text, vhosts, definitions) = self.node.inspect(read).await?;
        let description = configuration(definitions, log);
        let own = read_configuration(description.clone()).map_err(Status::internal)?;
        let not_applied = |problems| self.set_applied(Applied { epoch, problems, ..Applied::default() });
        match self.parse_state(text)? {
            Some(state) => {
                check_group(&state, &catalog.state.spec().id)?;
                if state.is_first() {
                    return Err(Status::failed_precondition("this set holds a catalog itself"));
                }
                if state.stamp() > catalog.stamp {
                    return Ok(None);
                }
            }
            None => match Join::check(catalog, set, &own, &vhosts, log) {
                Join::Ready => tracing::info!(group = catalog.state.spec().name, set, "joining a group"),
                Join::Import(_) => {
                    not_applied(Vec::new());
                    return Ok(Some(description));
                }
                Join::Conflicts(conflicts) => {
                    not_applied(conflicts);
                    return Ok(None);
                }
            },
        }
        let changes = apply(catalog, &catalog.state.for_set(set, catalog.stamp), &own, &vhosts, log);
        let refusals = self.node.run(changes.commands).await?;
        self.refresh_view().await?;
        let refusals = refusals.into_iter().map(|why| format!("it cannot apply a part of the catalog: {why}"));
        let problems = changes.problems.into_iter().chain(refusals).collect();
        // A cluster whose version is too low refuses the state.
        let stamp = self.state().await?.map(|state| state.stamp()).filter(|stamp| *stamp == catalog.stamp);
        self.set_applied(Applied { epoch, stamp, hints: catalog.hints.clone(), problems });
        Ok(None)
    }

    pub(super) fn applied(&self) -> Arc<Applied> {
        Some(self.applied.borrow().clone()).filter(|applied| applied.epoch == self.node.epoch()).unwrap_or_default()
    }

    /// Shows only what is committed, and at least the effects of `applied`.
    pub(super) async fn report(&self, applied: &Applied) -> Result<Report, Status> {
        let (epoch, (mut vhosts, moving)) = self.node.committed(|core| (held(core), core.move_status())).await?;
        vhosts.retain(|held| held.is_reported(&applied.hints));
        Ok(Report {
            primary: self.node.shared().status.borrow().me.name.to_string(),
            epoch,
            applied: applied.stamp.filter(|_| applied.epoch == epoch),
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

    /// The destination is checked under the lock. So no move to a set begins after this one has reported that it drains.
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
