//! A set's side of coordination: it applies the first set's catalogs, and reports its state.

use understudy_core::AdminCommand;

use crate::apply::corrections;
use crate::{
    Catalog, Configuration, Directions, GroupState, GroupVariant, Held, Hints, Join, Local, Report, SetState, Stamp,
    Standing, Target, apply, enter,
};

/// The most problems in one report. The others appear once these are resolved.
const MAX_PROBLEMS: usize = 8;

const OTHER_ORIGIN: &str = "it belongs to an earlier group with the same id, so it ignores this catalog; start it without the \
                            group flags, run `understudy group leave`, and let it join again";

/// The result of receiving the latest catalog. Only the primary that received it has it.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// The result is valid only in this epoch, because a failover may have undone the changes.
    epoch: u64,
    /// `None` if the catalog was not applied.
    stamp: Option<Stamp>,
    /// This set has no conflicts, and is only waiting to be admitted.
    is_ready: bool,
    needs_import: bool,
    hints: Hints,
    problems: Vec<String>,
}

/// The steps with which a set receives one catalog. The set must receive one at a time.
pub struct Receipt {
    directions: Directions,
    stage: Stage,
    /// `None` if the catalog is ignored.
    outcome: Option<Applied>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Received,
    Entered,
    Corrected,
}

/// The caller carries out the commands, waits for their commit, and passes the refusals to the next call.
#[derive(Debug)]
pub struct Step {
    pub commands: Vec<AdminCommand>,
    /// The next call is [`Receipt::finish`], and not [`Receipt::step`].
    pub is_last: bool,
}

impl Receipt {
    pub fn new(directions: Directions) -> Self {
        Self { directions, stage: Stage::Received, outcome: None }
    }

    /// Whether the configuration for [`Self::step`] must have the topology of the virtual hosts that are spread in the catalog:
    /// this set drains, or may have objects there that the catalog lacks.
    pub fn compares_topology(catalog: &Catalog, local: &Local) -> bool {
        may_have_more(catalog, local) || drains(local)
    }

    /// `local` and `own` must show the effects of all earlier commands.
    ///
    /// # Errors
    /// If the catalog is not meant for this set.
    pub fn step(
        &mut self,
        catalog: &Catalog,
        local: &Local,
        own: &Configuration,
        refusals: Vec<String>,
    ) -> Result<Step, String> {
        if self.directions.history.as_ref() != Some(local.tenure.history()) {
            return Ok(self.end(None, Vec::new()));
        }
        let (set, nothing) = (local.tenure.set(), Applied { epoch: local.tenure.epoch(), ..Applied::default() });
        let state = catalog.state.for_set(set, catalog.stamp).continuing(local.state.as_ref(), &local.tenure);
        match (self.stage, &local.state) {
            (Stage::Received, None) => {
                let obstacle = join_obstacle(catalog, local, own);
                // A set that the catalog lists as joined has lost its data. As a stale member it refuses clients, and keeps what
                // they have created meanwhile as unused copies.
                let has_joined = catalog.state.state_of(set).is_some_and(|it| it != SetState::Joining);
                if has_joined && !obstacle.as_ref().is_some_and(Applied::needs_import) {
                    return Ok(self.end(Some(nothing), vec![state.stale().store()]));
                }
                if let Some(obstacle) = obstacle {
                    return Ok(self.end(Some(obstacle), Vec::new()));
                }
            }
            (Stage::Received, Some(known)) => {
                check_member(known, catalog)?;
                if !known.has_origin_of(&catalog.state) {
                    return Ok(
                        self.end(Some(Applied { problems: vec![OTHER_ORIGIN.to_owned()], ..nothing }), Vec::new())
                    );
                }
                let is_older = known.stamp() > catalog.stamp && !GroupVariant::ApplyOlderCatalog.is_enabled();
                if if local.is_stale() { !self.directions.is_reviewed } else { is_older } {
                    return Ok(self.end(None, Vec::new()));
                }
            }
            (Stage::Entered, None) => return Ok(self.end(Some(Applied { problems: refusals, ..nothing }), Vec::new())),
            // This set's clients may have created something since the first check.
            (Stage::Entered, Some(_)) => {
                if let Some(obstacle) = join_obstacle(catalog, local, own) {
                    return Ok(self.end(Some(obstacle), vec![AdminCommand::SetGroup { state: String::new() }]));
                }
            }
            (Stage::Corrected, _) => {}
        }
        if !catalog.state.is_admitted(set) {
            return Ok(self.end(Some(Applied { is_ready: true, ..nothing }), Vec::new()));
        }
        if local.state.is_none() {
            self.stage = Stage::Entered;
            return Ok(Step { commands: enter(catalog, &state, &local.vhosts), is_last: false });
        }
        // A queue that only this set has would get the messages of this set's clients, and no others (rule 14).
        if self.stage == Stage::Received
            && may_have_more(catalog, local)
            && !self.directions.has_topology
            && !catalog.configuration.missing_topology(own, |vhost| catalog.hints.is_spread(vhost)).is_empty()
        {
            return Ok(self.end(Some(Applied { needs_import: true, ..nothing }), Vec::new()));
        }
        if local.is_stale() && self.stage == Stage::Received {
            self.stage = Stage::Corrected;
            let mut commands = corrections(&catalog.hints, &state, &local.vhosts);
            commands.extend(catalog.configuration.revocations(own));
            return Ok(Step { commands, is_last: false });
        }
        let mut changes = apply(catalog, &state, own, &local.vhosts, local.tenure.log());
        if changes.commands.len() == 1 {
            changes.commands.clear();
        }
        // No removal waits for a drained set, so it may have missed some (rule 15).
        if drains(local) && !may_have_more(catalog, local) {
            let is_empty = |vhost: &str| local.vhost(vhost).is_some_and(|held| held.messages == 0);
            let surplus = catalog.configuration.surplus(own, |vhost| catalog.hints.is_spread(vhost) && is_empty(vhost));
            changes.commands.splice(..0, surplus.iter().cloned().map(AdminCommand::RemoveSpreadObject));
        }
        changes.commands.push(state.completed(&local.tenure).store());
        let (stamp, hints) = (Some(catalog.stamp), catalog.hints.clone());
        Ok(self.end(Some(Applied { stamp, hints, problems: changes.problems, ..nothing }), changes.commands))
    }

    /// `None` if the catalog was ignored, so that the previous result still holds.
    pub fn finish(self, refusals: Vec<String>) -> Option<Applied> {
        let mut applied = self.outcome?;
        applied
            .problems
            .extend(refusals.into_iter().map(|why| format!("it cannot apply a part of the catalog: {why}")));
        applied.problems.dedup();
        applied.problems.truncate(MAX_PROBLEMS);
        Some(applied)
    }

    fn end(&mut self, outcome: Option<Applied>, commands: Vec<AdminCommand>) -> Step {
        self.outcome = outcome;
        Step { commands, is_last: true }
    }
}

impl Applied {
    /// The first set's own result, in the epoch in which it has published the catalog.
    pub fn of_first_set(catalog: Option<&Catalog>, epoch: u64) -> Self {
        let (stamp, hints) = (catalog.map(|it| it.stamp), catalog.map(|it| it.hints.clone()).unwrap_or_default());
        Self { epoch, stamp, hints, ..Self::default() }
    }

    /// Whether the group must import from this set before it can apply the catalog. The reply must then have its configuration.
    pub fn needs_import(&self) -> bool {
        self.needs_import
    }

    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// `local` must be committed, and must have been read after this result.
    pub fn report(&self, local: Local, primary: String, directions: &Directions) -> (Report, Standing) {
        let (is_stale, nothing) = (local.is_stale(), Self::default());
        let Local { tenure, state, mut vhosts, moving, uses, .. } = local;
        let applied = if self.epoch == tenure.epoch() { self } else { &nothing };
        // A first set that recovers may have lost the catalog that explains the stubs (rule 12).
        if !directions.wants_copy && !directions.wants_state {
            vhosts.retain(|held| held.is_reported(&applied.hints));
        }
        let report = Report {
            primary,
            epoch: tenure.epoch(),
            applied: applied.stamp,
            is_ready: applied.is_ready,
            vhosts,
            moving,
            problems: applied.problems.clone(),
            lack_of_room: None,
        };
        let standing = Standing {
            history: tenure.history().clone(),
            origin: state.as_ref().map(|state| state.origin().to_owned()),
            is_stale,
            is_drained: state.as_ref().is_some_and(|state| state.state_of(tenure.set()) == Some(SetState::Drained)),
            stamp: state.as_ref().map(GroupState::stamp).unwrap_or_default(),
            completed: state.as_ref().and_then(GroupState::completed_stamp),
            state: state.filter(|_| directions.wants_state),
            uses,
        };
        (report, standing)
    }
}

/// Whether this set or the first has lost data since this set applied a catalog, or this set has kept an earlier copy of a
/// virtual host that is now spread.
fn may_have_more(catalog: &Catalog, local: &Local) -> bool {
    let is_earlier = |held: &Held| {
        let hint = catalog.hints.get(&held.name).filter(|hint| hint.target == Target::Spread);
        !held.is_empty && hint.is_some_and(|hint| hint.generation > held.generation)
    };
    let has_more =
        |state: &GroupState| state.stamp().term() != catalog.stamp.term() || local.vhosts.iter().any(is_earlier);
    local.is_stale() || local.state.as_ref().is_some_and(has_more)
}

/// A set may not know yet that its drain has finished.
fn drains(local: &Local) -> bool {
    let own = local.state.as_ref().and_then(|state| state.state_of(local.tenure.set()));
    matches!(own, Some(SetState::Draining | SetState::Drained))
}

fn check_member(state: &GroupState, catalog: &Catalog) -> Result<(), String> {
    state.check_group(&catalog.state.spec().id)?;
    if state.is_first() { Err("this set holds a catalog itself".to_owned()) } else { Ok(()) }
}

fn join_obstacle(catalog: &Catalog, local: &Local, own: &Configuration) -> Option<Applied> {
    let nothing = Applied { epoch: local.tenure.epoch(), ..Applied::default() };
    match Join::check(catalog, local.tenure.set(), own, &local.vhosts, local.tenure.log()) {
        Join::Ready => None,
        Join::Import(_) => Some(Applied { needs_import: true, ..nothing }),
        Join::Conflicts(problems) => Some(Applied { problems, ..nothing }),
    }
}

#[cfg(test)]
mod tests {
    use understudy_core::Core;
    use understudy_record::{Epoch, LogId};

    use super::*;
    use crate::review::{Witness, review};
    use crate::{Role, Tenure};

    #[test]
    fn a_restored_first_set_keeps_a_virtual_host_of_whose_arrival_one_set_has_not_heard() {
        let held =
            |role, generation| vec![Held { name: "v".into(), role, generation, is_empty: true, ..Held::default() }];
        let (restored, behind) = (held(Role::Owned, 17), held(Role::Elsewhere("source".into()), 16));
        let mut source = Local::read(&Core::new(0), Tenure::new("source", Epoch(1), LogId(1), Epoch(1))).unwrap();
        source.vhosts = held(Role::Elsewhere("first".into()), 17);
        let applied = Applied { epoch: 1, hints: Hints::of("first", &restored), ..Applied::default() };
        let (report, _) =
            applied.report(source, String::new(), &Directions { wants_state: true, ..Directions::default() });

        let witness = |set, is_stale, vhosts| Witness { set, is_stale, term: 0, vhosts };
        let hints = review(&[
            witness("source", false, &report.vhosts),
            witness("third", false, &behind),
            witness("first", true, &restored),
        ]);
        assert_eq!(hints.target("v"), Some(&Target::Set("first".into())));
    }
}
