//! Checks an administrator's requests against one set's state, and turns them into commands. The caller must apply no catalog and
//! run no coordinator round between reading that state and the commit of the commands.

use understudy_core::{AdminCommand, Assignment, GroupRepair};
use understudy_record::{ParameterSpec, ShortStr, VhostPlacement};

use crate::{GroupSpec, GroupState, Held, Hints, Local, Role, STOPPED, SetState, short};

pub(crate) const IS_RECOVERING: &str =
    "is recovering from a loss of data; `understudy group status` shows what it is waiting for";

/// A change to one virtual host in one set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementChange {
    MoveTo(String),
    CancelMove,
    Spread,
    /// Serves this set's copy under a generation that outranks all others.
    Keep {
        generation: u64,
    },
    /// Deletes a copy that this set does not serve.
    Discard,
}

impl Local {
    /// The first set's state.
    ///
    /// # Errors
    /// If this is another set.
    pub fn catalog_state(&self) -> Result<Option<&GroupState>, String> {
        match &self.state {
            Some(state) if !state.is_first() => {
                Err(format!("set '{}' holds the catalog; send the request there", state.spec().first_set()))
            }
            state => Ok(state.as_ref()),
        }
    }

    /// Forms a group, or changes its spec, which must be valid.
    ///
    /// # Errors
    /// If this is not the first set, or the change would lose messages or the catalog.
    pub fn set_spec(&self, spec: GroupSpec) -> Result<Vec<AdminCommand>, String> {
        let own = self.tenure.set();
        match self.catalog_state()? {
            Some(state) => {
                Ok(vec![state.with_spec(spec, &Hints::of(own, &self.vhosts))?.with_spec_received(&self.tenure).store()])
            }
            None if spec.first_set() != own => {
                Err(format!("this is set '{own}'; send the spec to set '{}'", spec.first_set()))
            }
            // Once the state is stored, an unplaced virtual host refuses clients, so assign the existing ones first.
            None => {
                let keep = |held: &Held| AdminCommand::Assign {
                    vhost: short(&held.name),
                    generation: 1,
                    to: Assignment::Here,
                };
                Ok(self
                    .vhosts
                    .iter()
                    .map(keep)
                    .chain([GroupState::provisional(spec, &self.tenure).with_spec_received(&self.tenure).store()])
                    .collect())
            }
        }
    }

    /// Checks the destination of a move against the applied catalog, so that no move to a set starts after this set has reported
    /// that it knows of that set's drain.
    ///
    /// # Errors
    /// If the change is not possible now.
    pub fn change_placement(&self, vhost: &ShortStr, change: PlacementChange) -> Result<AdminCommand, String> {
        let (own, vhost) = (self.tenure.set(), vhost.clone());
        let state = self.state.as_ref().filter(|state| state.state_of(own) != Some(SetState::Joining));
        let state = state.ok_or("the set has not joined the group yet")?;
        if self.is_stale() {
            return Err(format!("set '{own}' {IS_RECOVERING}"));
        }
        Ok(match change {
            PlacementChange::MoveTo(to) if to == own => return Err(format!("vhost '{vhost}' is in set '{to}'")),
            PlacementChange::MoveTo(to) => {
                state.check_destination(&to)?;
                AdminCommand::MoveVhost { vhost, to: short(&to) }
            }
            PlacementChange::CancelMove => AdminCommand::CancelMove { vhost },
            PlacementChange::Spread => AdminCommand::SpreadVhost { vhost },
            PlacementChange::Keep { generation } => {
                let is_stranded = |held: &Held| matches!(&held.role, Role::Elsewhere(it) | Role::Receiving(it) if state.state_of(it).is_none());
                if !self.vhost(&vhost.to_text()).is_some_and(|held| held.has_whole_copy() || is_stranded(held)) {
                    return Err(format!("set '{own}' has no complete copy of vhost '{vhost}'"));
                }
                GroupRepair::Place { vhost, generation, to: Assignment::Here }.into()
            }
            PlacementChange::Discard => GroupRepair::Discard { vhost }.into(),
        })
    }
}

impl GroupState {
    /// Whether this set may begin to receive a virtual host from the set `from`. `placement` is the one that it has here.
    ///
    /// # Errors
    /// With the reason, if not.
    pub fn check_arrival(&self, placement: Option<&VhostPlacement>, from: &str) -> Result<(), String> {
        // A set that has reported itself drained must not get a virtual host afterwards.
        if self.state_of(self.own_set()) != Some(SetState::Active) {
            return Err(format!("set '{}' is joining or draining; cancel the move, or wait", self.own_set()));
        }
        // Every attempt raises the source's generation, so a source that has lost records would in time pass any other check.
        match placement.map(|placement| Role::from(&placement.role)) {
            Some(Role::Elsewhere(owner) | Role::Receiving(owner) | Role::Received(owner)) if owner != from => {
                Err(format!("the target's catalog says that set '{owner}' owns the virtual host"))
            }
            _ => Ok(()),
        }
    }
}

/// Makes a former set a standalone cluster. The links of the virtual hosts that it did not own stay stopped, because they still
/// run in the group. `parameters` are all that it has, each with its virtual host.
pub fn leave(vhosts: &[Held], parameters: Vec<(ShortStr, ParameterSpec)>) -> Vec<AdminCommand> {
    let owned = vhosts.iter().filter(|held| matches!(held.role, Role::Owned | Role::Sending(_)));
    let owned: std::collections::BTreeSet<_> = owned.map(|held| held.name.as_bytes()).collect();
    let others = parameters.into_iter().filter(|(vhost, it)| it.owner != STOPPED && !owned.contains(vhost.as_bytes()));
    let stop = |(vhost, parameter)| AdminCommand::SetParameter {
        vhost,
        parameter: ParameterSpec { owner: STOPPED, ..parameter },
    };
    others.map(stop).chain([AdminCommand::SetGroup { state: String::new() }]).collect()
}
