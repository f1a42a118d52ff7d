//! The group's coordinator, which runs on the first set's primary. A new primary rebuilds all it needs from the log and from fresh
//! reports.
//!
//! The caller runs two kinds of loop:
//!
//! - **Rounds**, one at a time: [`Coordinator::begin_round`], then [`Coordinator::step`] until it returns `None`. A round reviews
//!   stale sets (`recovery`), places virtual hosts, publishes the catalog, and advances joins (`imports`), drains and deletions.
//! - **Exchanges**, one at a time for each set, including the first: [`Coordinator::request`], then
//!   [`Coordinator::handle_reply`] or [`Coordinator::handle_failure`] (`contacts`).
//!
//! `requests` checks administrators' changes against what the coordinator knows. `removals` deletes from spread virtual hosts.

mod contacts;
mod imports;
mod recovery;
mod removals;
mod requests;

use std::collections::BTreeMap;
use std::sync::Arc;

use understudy_core::AdminCommand;

use self::contacts::Contact;
pub use self::contacts::News;
use self::removals::Temporary;
use crate::{Catalog, Configuration, GroupState, Hints, History, Local, Stamp, advance, place};

pub struct Coordinator {
    /// The first set's state, as of the last step.
    state: GroupState,
    /// The position of the first set's log when this coordinator began. No earlier primary has published a later catalog.
    start: Stamp,
    /// The latest committed catalog. `None` before the first, and during the first set's recovery.
    catalog: Option<Arc<Catalog>>,
    /// One for each set in the spec.
    contacts: BTreeMap<String, Contact>,
    /// Of the latest request.
    sequence: u64,
    /// The sequence at which the first set was found stale, while it is.
    recovers_since: Option<u64>,
    /// The spec lists all sets: it has been sent since the loss, or an administrator says so.
    trusts_spec: bool,
    demand: u64,
    /// As of the last step.
    unix_seconds: u64,
    stage: Stage,
    /// The sets that this round has reviewed. They learn of it once the round has published the result.
    reviewed: Vec<(String, History)>,
    /// The catalog's temporary queues, by key.
    temporary: BTreeMap<String, Temporary>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Review,
    Place,
    Stamp,
    Publish(Stamp),
    Advance,
    /// The last step has imported from this set.
    Imported(String),
    Done,
}

impl Coordinator {
    /// `None` unless `local` is the first set of a group.
    pub fn new(local: &Local) -> Option<Self> {
        let state = local.state.clone().filter(GroupState::is_first)?;
        let mut coordinator = Self {
            start: state.stamp().next(local.tenure.epoch(), local.index),
            state,
            catalog: None,
            contacts: BTreeMap::new(),
            sequence: 0,
            recovers_since: None,
            trusts_spec: false,
            demand: 0,
            unix_seconds: 0,
            stage: Stage::Done,
            reviewed: Vec::new(),
            temporary: BTreeMap::new(),
        };
        coordinator.read_state(local);
        Some(coordinator)
    }

    /// The first set's state, as of the last step.
    pub fn state(&self) -> &GroupState {
        &self.state
    }

    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.catalog.as_ref()
    }

    /// Rises whenever an exchange with every set is due at once.
    pub fn demand(&self) -> u64 {
        self.demand
    }

    /// Abandons the round in progress, if any. Nothing else may change the first set's group state during a round.
    pub fn begin_round(&mut self) {
        self.stage = Stage::Review;
        self.reviewed.clear();
    }

    /// Returns the next commands of the round. The caller carries them out, and calls again with their `refusals`.
    ///
    /// `local` and `configuration` must be committed, and must be from one position of the log. The configuration includes the
    /// topology of spread virtual hosts. `unix_seconds` dates the terms.
    pub fn step(
        &mut self,
        local: &Local,
        configuration: &Configuration,
        refusals: &[String],
        unix_seconds: u64,
    ) -> Option<Vec<AdminCommand>> {
        self.read_state(local);
        self.unix_seconds = unix_seconds;
        loop {
            let commands = match std::mem::replace(&mut self.stage, Stage::Done) {
                Stage::Review if local.is_stale() => self.recover(local, configuration),
                Stage::Review => match self.evidence_of_loss() {
                    Some(stale) => vec![stale.store()],
                    None => {
                        self.stage = Stage::Place;
                        self.review_members(local)
                    }
                },
                Stage::Place => {
                    self.stage = Stage::Stamp;
                    // Both may overwrite the state, so placement waits for the next round.
                    match self.remove_here(configuration) {
                        removals if removals.is_empty() => place(&self.state, &local.vhosts, &self.peers()),
                        removals => removals,
                    }
                }
                Stage::Stamp => self.stamp(local, configuration),
                Stage::Publish(stamp) => {
                    self.publish(stamp, local, configuration);
                    Vec::new()
                }
                Stage::Advance => self.advance(local),
                Stage::Imported(set) => {
                    self.note_import(&set, refusals.first());
                    Vec::new()
                }
                Stage::Done => return None,
            };
            if !commands.is_empty() {
                return Some(commands);
            }
        }
    }

    fn read_state(&mut self, local: &Local) {
        if let Some(state) = local.state.as_ref().filter(|state| **state != self.state) {
            self.state = state.clone();
        }
        let spec = self.state.spec();
        self.contacts.retain(|set, _| spec.set(set).is_some());
        spec.sets.iter().for_each(|set| _ = self.contacts.entry(set.name.clone()).or_default());
        if local.is_stale() != self.recovers_since.is_some() {
            self.recovers_since = local.is_stale().then_some(self.sequence);
            self.start = self.state.stamp().next(local.tenure.epoch(), local.index);
            (self.catalog, self.demand) = (None, self.demand + 1);
            self.contacts.values_mut().for_each(Contact::forget_recovery);
            self.temporary.clear();
            self.trusts_spec = false;
        }
        self.trusts_spec |= self.state.has_fresh_spec(&local.tenure);
    }

    /// Logs the stamp of a changed catalog before any set can have it, so that a backup says how new its catalog is (rule 13).
    fn stamp(&mut self, local: &Local, configuration: &Configuration) -> Vec<AdminCommand> {
        let is_current = |catalog: &Arc<Catalog>| {
            catalog.state == self.state
                && catalog.hints == Hints::of(self.state.own_set(), &local.vhosts)
                && catalog.configuration == *configuration
        };
        if self.catalog.as_ref().is_some_and(is_current) {
            self.stage = Stage::Advance;
            return Vec::new();
        }
        let stamp = self.state.stamp().next(local.tenure.epoch(), local.index);
        self.stage = Stage::Publish(stamp);
        vec![self.state.stamped(stamp, &local.tenure).store()]
    }

    fn publish(&mut self, stamp: Stamp, local: &Local, configuration: &Configuration) {
        if self.state.stamp() == stamp {
            let (state, hints) = (self.state.clone(), Hints::of(self.state.own_set(), &local.vhosts));
            self.reopen_topology(&hints);
            self.catalog = Some(Arc::new(Catalog { stamp, state, hints, configuration: configuration.clone() }));
            self.track_temporary(stamp, configuration);
            (self.stage, self.demand) = (Stage::Advance, self.demand + 1);
        }
    }

    /// Each of these decisions overwrites the state that was published, so a round makes only one of them.
    fn advance(&mut self, local: &Local) -> Vec<AdminCommand> {
        self.announce_reviews();
        self.announce_topology();
        let Some(catalog) = self.catalog.clone() else { return Vec::new() };
        // A reply may have arrived since this round's review.
        if self.check_change().is_err() || (self.state.is_provisional() && !self.has_formed()) {
            return Vec::new();
        }
        if self.state.is_provisional() {
            return vec![self.state.established().store()];
        }
        let commands = advance(&catalog, &self.peers());
        if !commands.is_empty() {
            return commands;
        }
        if self.state.has_unsettled() && self.sets_without(catalog.stamp).next().is_none() {
            return vec![self.state.settled().store()];
        }
        self.import_topology(&catalog)
            .or_else(|| self.collect(local))
            .unwrap_or_else(|| self.import(&catalog, local.tenure.log()))
    }
}
