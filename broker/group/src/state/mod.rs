//! What every set stores about its group, as JSON in its log. Fields may be added but not changed.

mod recovery;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use understudy_core::{AdminCommand, SpreadObject};
use understudy_record::LogId;

use crate::{GroupSpec, GroupVariant, Hints, History, SetState};

/// The low bits of a generation count a virtual host's moves. The high bits are its incarnation, so that a virtual host outranks
/// every copy of a deleted one of the same name.
pub(crate) const MOVES: u64 = (1 << MOVE_BITS) - 1;
const MOVE_BITS: u32 = 32;

/// The most virtual hosts that the state names as unsettled. Beyond that, all count as unsettled.
const MAX_UNSETTLED: usize = 32;

/// The first set's log position when it read a catalog. A later catalog has a higher stamp. The high half of `epoch` is the
/// *term*, which rises with every recovery of the first set (rule 13).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    pub epoch: u64,
    pub index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupState {
    /// The set whose log this is.
    set: String,
    spec: GroupSpec,
    /// The ID of the first set's log when the group was formed. A restored first set keeps it; an empty one does not.
    origin: String,
    /// Of new virtual hosts. It rises with every deletion.
    incarnation: u64,
    /// Joining sets that may apply a catalog, and so may have done that.
    admitted: BTreeSet<String>,
    /// Sets that have applied a catalog.
    joined: BTreeSet<String>,
    /// Sets that drain because of a request, whatever the spec says.
    drains: BTreeSet<String>,
    drained: BTreeSet<String>,
    /// The virtual hosts that are being imported, each with its set. A failover can keep a virtual host's creation and lose its
    /// placement, which must then not be chosen by load.
    claims: BTreeMap<String, String>,
    /// Of the latest catalog that this set has begun to apply, or that the first set has published.
    stamp: Stamp,
    /// Of the latest catalog that this set has applied in full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    completed: Option<Stamp>,
    /// The history in which this state is current (rule 12). Absent in a state that 0.1.1 has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<History>,
    /// The history in which the first set has last received its spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    spec_history: Option<History>,
    /// The history in which the first set has formed the group, until it has heard from every set. It may be the empty successor
    /// of a lost one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    provisional_in: Option<History>,
    /// Of the newest catalog that the first set's last recovery has seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovered_from: Option<Stamp>,
    /// The spread virtual hosts with a declaration that some set may lack (rule 14).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unsettled: BTreeSet<String>,
    /// The keys of the objects that are being removed from spread virtual hosts (rule 15). They stay until every set has done so.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    removals: BTreeSet<String>,
}

impl GroupState {
    /// The first set's state in a new group.
    pub fn new(spec: GroupSpec, log: LogId) -> Self {
        Self {
            set: spec.first_set().to_owned(),
            origin: log.to_string(),
            incarnation: 0,
            admitted: BTreeSet::new(),
            joined: BTreeSet::from([spec.first_set().to_owned()]),
            drains: BTreeSet::new(),
            drained: BTreeSet::new(),
            claims: BTreeMap::new(),
            stamp: Stamp::default(),
            completed: None,
            history: None,
            spec_history: None,
            provisional_in: None,
            recovered_from: None,
            unsettled: BTreeSet::new(),
            removals: BTreeSet::new(),
            spec,
        }
    }

    /// # Errors
    /// If the text is not a group state.
    pub fn parse(json: &str) -> Result<Self, String> {
        serde_json::from_str(json).map_err(|error| format!("the group state cannot be read: {error}"))
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("every map has text keys")
    }

    /// The command that stores this state.
    pub fn store(&self) -> AdminCommand {
        AdminCommand::SetGroup { state: self.to_json() }
    }

    pub fn spec(&self) -> &GroupSpec {
        &self.spec
    }

    pub fn own_set(&self) -> &str {
        &self.set
    }

    pub fn is_first(&self) -> bool {
        self.set == self.spec.first_set()
    }

    pub fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// Whether both states descend from the same first set, so that their stamps and generations are comparable.
    pub fn has_origin_of(&self, other: &Self) -> bool {
        self.origin == other.origin
    }

    /// # Errors
    /// If the set is not in the group with this id.
    pub fn check_group(&self, id: &str) -> Result<(), String> {
        if self.spec.id == id {
            return Ok(());
        }
        Err(format!(
            "the set belongs to group '{}' with id '{}'; to release it, start it without the group flags and run `understudy \
             group leave`",
            self.spec.name, self.spec.id
        ))
    }

    /// Whether every set has all the exchanges, queues and bindings that this set has in a spread virtual host. Only then may it
    /// answer a repeated declaration by itself (rule 14).
    pub fn is_settled(&self, vhost: &str) -> bool {
        (self.unsettled.len() <= MAX_UNSETTLED && !self.unsettled.contains(vhost))
            || GroupVariant::AnswerRepeatAtOnce.is_enabled()
    }

    pub(crate) fn has_unsettled(&self) -> bool {
        !self.unsettled.is_empty()
    }

    pub(crate) fn with_unsettled<'a>(&self, vhosts: impl Iterator<Item = &'a str>) -> Self {
        let mut next = self.clone();
        for vhost in vhosts {
            if next.unsettled.len() <= MAX_UNSETTLED {
                next.unsettled.insert(vhost.to_owned());
            }
        }
        next
    }

    pub(crate) fn settled(&self) -> Self {
        Self { unsettled: BTreeSet::new(), removals: BTreeSet::new(), ..self.clone() }
    }

    /// Whether some set may still have an object that the group is removing.
    pub fn is_removing(&self, object: &SpreadObject) -> bool {
        self.removals.contains(&object.key())
    }

    pub(crate) fn has_removals(&self) -> bool {
        !self.removals.is_empty()
    }

    pub(crate) fn removals(&self) -> impl Iterator<Item = SpreadObject> {
        self.removals.iter().filter_map(|key| SpreadObject::from_key(key))
    }

    pub(crate) fn with_removals(&self, objects: &[SpreadObject]) -> Self {
        let vhosts: Vec<_> = objects.iter().map(|object| object.vhost().to_text()).collect();
        let mut next = self.with_unsettled(vhosts.iter().map(|vhost| &**vhost));
        next.removals.extend(objects.iter().map(SpreadObject::key));
        next
    }

    /// Whether the set may have applied a catalog.
    pub fn is_admitted(&self, set: &str) -> bool {
        self.admitted.contains(set) || self.joined.contains(set)
    }

    pub(crate) fn first_generation(&self) -> u64 {
        (self.incarnation << MOVE_BITS) | 1
    }

    /// The generation with which a virtual host of this `generation` is deleted: above all of its own, and below its successor's.
    pub fn last_generation(&self, generation: u64) -> u64 {
        generation.max(self.first_generation()) | MOVES
    }

    /// `None` if the set is not in the group.
    pub fn state_of(&self, name: &str) -> Option<SetState> {
        let set = self.spec.set(name)?;
        Some(match set.draining || self.drains.contains(name) {
            _ if !self.joined.contains(name) => SetState::Joining,
            true if self.drained.contains(name) => SetState::Drained,
            true => SetState::Draining,
            false => SetState::Active,
        })
    }

    /// In the order of the spec.
    pub fn sets(&self) -> impl Iterator<Item = (&str, SetState)> {
        self.spec.sets.iter().filter_map(|set| Some((set.name.as_str(), self.state_of(&set.name)?)))
    }

    pub fn sets_in(&self, wanted: SetState) -> impl Iterator<Item = &str> {
        self.sets().filter(move |(_, state)| *state == wanted).map(|(name, _)| name)
    }

    /// # Errors
    /// If the set cannot receive a virtual host.
    pub fn check_destination(&self, name: &str) -> Result<(), String> {
        match self.state_of(name) {
            Some(SetState::Active) => Ok(()),
            Some(state) => Err(format!("set '{name}' is {}; only an active set can receive a vhost", state.name())),
            None => Err(format!("there is no set '{name}' in group '{}'", self.spec.name)),
        }
    }

    /// The state after a change of the spec. `hints` are the first set's.
    ///
    /// # Errors
    /// If the change would lose messages or the catalog.
    pub fn with_spec(&self, spec: GroupSpec, hints: &Hints) -> Result<Self, String> {
        let GroupSpec { name, id, .. } = &self.spec;
        if spec.id != *id {
            return Err(format!("this cluster belongs to group '{name}' with id '{id}', and the id cannot change"));
        }
        if spec.first_set() != self.spec.first_set() {
            return Err(format!("set '{}' holds the catalog, and must stay the first set", self.spec.first_set()));
        }
        for (set, state) in self.sets().filter(|(set, _)| spec.set(set).is_none()) {
            if (self.is_admitted(set) && state != SetState::Drained) || hints.names(set) {
                return Err(format!(
                    "set '{set}' is {} and may hold messages; drain it, and remove it once it is drained",
                    state.name()
                ));
            }
        }
        let next = Self { spec, ..self.clone() }.pruned();
        match next.spec.sets.iter().all(|set| set.draining || next.drains.contains(&set.name)) {
            true => Err("every set would be draining; cancel the drain of a set that is to remain".to_owned()),
            false => Ok(next),
        }
    }

    /// The state after a request to drain a set, or to stop that.
    ///
    /// # Errors
    /// If the request cannot take effect.
    pub fn with_drain(&self, set: &str, drains: bool) -> Result<Self, String> {
        let mut next = self.clone();
        if drains {
            if self.sets_in(SetState::Active).all(|other| other == set) {
                return Err(format!("no other set is active, so none could take the vhosts of set '{set}'"));
            }
            next.drains.insert(set.to_owned());
        } else if self.spec.set(set).is_some_and(|set| set.draining) {
            return Err(format!("set '{set}' drains because the group spec says so; change the spec"));
        } else {
            next.drains.remove(set);
        }
        Ok(next.pruned())
    }

    /// The state that `set` stores when it applies the catalog with this stamp.
    pub fn for_set(&self, set: &str, stamp: Stamp) -> Self {
        Self { set: set.to_owned(), stamp, claims: BTreeMap::new(), ..self.clone() }
    }

    pub fn admit(&mut self, set: &str) {
        self.admitted.insert(set.to_owned());
    }

    /// Makes new virtual hosts outrank a deleted one.
    pub(crate) fn retire(&mut self, generation: u64) {
        self.incarnation = self.incarnation.max(generation >> MOVE_BITS) + 1;
    }

    pub fn set_joined(&mut self, set: &str) {
        self.admitted.remove(set);
        self.joined.insert(set.to_owned());
    }

    pub fn set_drained(&mut self, set: &str, is_drained: bool) {
        _ = if is_drained { self.drained.insert(set.to_owned()) } else { self.drained.remove(set) };
    }

    pub(crate) fn claims(&self) -> &BTreeMap<String, String> {
        &self.claims
    }

    pub(crate) fn with_claims(&self, claims: BTreeMap<String, String>) -> Self {
        Self { claims, ..self.clone() }
    }

    /// Forgets removed sets, and that a set which no longer drains was drained.
    fn pruned(mut self) -> Self {
        let Self { spec, joined, drains, drained, claims, .. } = &mut self;
        joined.retain(|set| spec.set(set).is_some());
        drains.retain(|set| spec.set(set).is_some());
        claims.retain(|_, set| spec.set(set).is_some());
        drained.retain(|set| spec.set(set).is_some_and(|it| it.draining || drains.contains(set)));
        self
    }
}
