//! What the first set sends to the others.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use understudy_core::{AdminCommand, Assignment, GroupRepair};

use crate::{Configuration, GroupState, Held, Role, SetState, Stamp, short};

#[derive(Clone, Debug)]
pub struct Catalog {
    pub stamp: Stamp,
    /// The first set's.
    pub state: GroupState,
    pub hints: Hints,
    pub configuration: Configuration,
}

/// The placement of each virtual host that has one. A hint can be stale: ownership is in each set's own log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hints(BTreeMap<String, Hint>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint {
    /// Of two hints, the one with the higher generation is right.
    pub generation: u64,
    pub target: Target,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    Set(String),
    Spread,
    Deleting,
}

impl Hints {
    /// The hints of the set that has these virtual hosts.
    pub fn of(set: &str, vhosts: &[Held]) -> Self {
        Self(vhosts.iter().filter_map(|held| Some((held.name.clone(), held.hint(set)?))).collect())
    }

    pub fn get(&self, vhost: &str) -> Option<&Hint> {
        self.0.get(vhost)
    }

    pub fn target(&self, vhost: &str) -> Option<&Target> {
        self.get(vhost).map(|hint| &hint.target)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Hint)> {
        self.0.iter().map(|(vhost, hint)| (vhost.as_str(), hint))
    }

    pub fn is_spread(&self, vhost: &str) -> bool {
        self.target(vhost) == Some(&Target::Spread)
    }

    /// Whether a virtual host is placed in this set.
    pub fn names(&self, set: &str) -> bool {
        self.0.values().any(|hint| hint.is_at(set))
    }

    /// Keeps the hint if it is newer than the known one.
    pub fn learn(&mut self, vhost: &str, hint: Hint) {
        if self.get(vhost).is_none_or(|known| known.generation < hint.generation) {
            self.0.insert(vhost.to_owned(), hint);
        }
    }

    pub(crate) fn forget(&mut self, vhost: &str) {
        self.0.remove(vhost);
    }
}

impl Hint {
    pub fn is_at(&self, set: &str) -> bool {
        matches!(&self.target, Target::Set(owner) if owner == set)
    }

    /// The command that applies the hint in the set with this `state`, unless it would change nothing.
    pub(crate) fn assignment(&self, held: &Held, state: &GroupState) -> Option<AdminCommand> {
        let is_newer = self.generation > held.generation;
        let to = match &self.target {
            // Only a loss of data makes a set the owner before its copy is complete. It then serves none of it.
            Target::Set(set) if is_newer && set == state.own_set() && matches!(held.role, Role::Receiving(_)) => {
                return self.correction(held, state);
            }
            Target::Set(set) if is_newer && set == state.own_set() => Assignment::Here,
            Target::Set(set) if is_newer => Assignment::Set(short(set)),
            Target::Spread if self.generation >= held.generation => match (successor(held, state), &held.role) {
                (None, Role::Spread) if !is_newer => return None,
                (Some(set), Role::Draining(known)) if !is_newer && set == known => return None,
                (None, _) => Assignment::Spread,
                (Some(set), _) => Assignment::Draining(short(set)),
            },
            _ => return None,
        };
        Some(AdminCommand::Assign { vhost: short(&held.name), generation: self.generation, to })
    }

    /// The command that applies the hint in a stale set, if an assignment could not: the set's own placement is not older, it is
    /// to own a virtual host of which it has a partial copy, or its clients have used one that it had not placed yet.
    pub(crate) fn correction(&self, held: &Held, state: &GroupState) -> Option<AdminCommand> {
        let own = state.own_set();
        let is_partial = self.is_at(own) && matches!(held.role, Role::Receiving(_));
        let is_used = held.role == Role::Unplaced && !held.is_empty;
        if !is_partial && !is_used && (self.generation > held.generation || held.hint(own).as_ref() == Some(self)) {
            return None;
        }
        let to = match &self.target {
            Target::Set(set) if set == own => Assignment::Here,
            Target::Set(set) => Assignment::Set(short(set)),
            Target::Spread => Assignment::Spread,
            // A deletion applies only to older generations.
            Target::Deleting => return None,
        };
        Some(GroupRepair::Place { vhost: short(&held.name), generation: self.generation, to }.into())
    }
}

/// The active set to which a draining set redirects the clients of a spread virtual host. `None` if it keeps serving them.
fn successor<'a>(held: &Held, state: &'a GroupState) -> Option<&'a str> {
    if !matches!(state.state_of(state.own_set()), Some(SetState::Draining | SetState::Drained)) {
        return None;
    }
    let active: Vec<_> = state.sets_in(SetState::Active).collect();
    let current = active.iter().find(|set| matches!(&held.role, Role::Draining(known) if known == **set));
    // Different virtual hosts go to different sets.
    let by_name = held.name.bytes().map(usize::from).sum::<usize>().checked_rem(active.len()).map(|at| &active[at]);
    current.or(by_name).copied()
}
