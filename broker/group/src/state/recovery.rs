//! The parts of a set's state that say how current it is, and their changes in a recovery (rules 12 and 13).

use super::{GroupState, Stamp};
use crate::{GroupSpec, History, SetSpec, Tenure};

const TERM_SHIFT: u32 = 32;

/// Terms count seconds from 2020, and the clock may use only half of their range.
const TERMS_BEGIN_AT: u64 = 1_577_836_800;
const LAST_CLOCK_TERM: u64 = 1 << 31;

impl Stamp {
    pub(crate) fn term(self) -> u64 {
        self.epoch >> TERM_SHIFT
    }

    /// The stamp of this term at a position of the first set's log.
    pub(crate) fn next(self, epoch: u64, index: u64) -> Self {
        Self { epoch: self.term() << TERM_SHIFT | epoch, index }
    }

    /// Orders catalogs by content. A first set that has lost records unknowingly has a higher epoch, but a lower index.
    pub(crate) fn rank(self) -> (u64, u64) {
        (self.term(), self.index)
    }

    /// The seconds since this term began, or 0 if the clock is behind it.
    pub(crate) fn age_of_term(self, unix_seconds: u64) -> u64 {
        unix_seconds.saturating_sub(TERMS_BEGIN_AT).saturating_sub(self.term())
    }

    /// The beginning of a later term. The clock puts it above earlier terms that no set remembers.
    pub(crate) fn next_term(self, unix_seconds: u64) -> Self {
        let term = (self.term() + 1).max(unix_seconds.saturating_sub(TERMS_BEGIN_AT).min(LAST_CLOCK_TERM));
        Self { epoch: term.min(u32::MAX.into()) << TERM_SHIFT, index: 0 }
    }
}

impl GroupState {
    /// The state of a first set that has just received its first spec.
    pub(crate) fn provisional(spec: GroupSpec, tenure: &Tenure) -> Self {
        let history = Some(tenure.history().clone());
        Self { provisional_in: history.clone(), history, ..Self::new(spec, tenure.log()) }
    }

    /// Whether the first set has yet to hear from every set. Until then it may be the empty successor of a lost one.
    pub fn is_provisional(&self) -> bool {
        self.provisional_in.is_some()
    }

    /// Whether it has begun empty in this history, so that all it has is newer than any other set's catalog.
    pub(crate) fn has_only_additions(&self, tenure: &Tenure) -> bool {
        self.provisional_in.as_ref() == Some(tenure.history())
    }

    pub(crate) fn with_spec_received(self, tenure: &Tenure) -> Self {
        Self { spec_history: Some(tenure.history().clone()), ..self }
    }

    /// Whether the spec is not from a backup.
    pub(crate) fn has_fresh_spec(&self, tenure: &Tenure) -> bool {
        self.spec_history.as_ref() == Some(tenure.history())
    }

    pub(crate) fn established(&self) -> Self {
        Self { provisional_in: None, ..self.clone() }
    }

    pub(crate) fn origin(&self) -> &str {
        &self.origin
    }

    pub(crate) fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }

    /// A state that release 0.1.1 has stored does not show the end of a catalog.
    pub(crate) fn completed_stamp(&self) -> Option<Stamp> {
        if self.history.is_some() { self.completed } else { Some(self.stamp) }
    }

    /// This state from a catalog, as a set with the state `known` stores it before it applies the rest.
    pub(crate) fn continuing(self, known: Option<&Self>, tenure: &Tenure) -> Self {
        let history = known.and_then(Self::history).unwrap_or(tenure.history()).clone();
        let completed = known.and_then(Self::completed_stamp).filter(|completed| *completed <= self.stamp);
        Self { history: Some(history), completed, ..self }
    }

    /// The state once its catalog is applied in full, which ends a review.
    pub(crate) fn completed(self, tenure: &Tenure) -> Self {
        Self { history: Some(tenure.history().clone()), completed: Some(self.stamp), ..self }
    }

    /// The first set's state for a new catalog.
    pub(crate) fn stamped(&self, stamp: Stamp, tenure: &Tenure) -> Self {
        Self { stamp, history: Some(tenure.history().clone()), ..self.clone() }
    }

    /// Whether a catalog is from an earlier term, and newer than any that the last recovery has seen.
    pub(crate) fn has_abandoned(&self, stamp: Stamp) -> bool {
        stamp.term() < self.stamp.term() && self.recovered_from.is_some_and(|from| stamp.rank() > from.rank())
    }

    /// Current in no history.
    pub(crate) fn stale(&self) -> Self {
        Self { history: Some(History::default()), ..self.clone() }
    }

    /// Stale, and older than any catalog of its term.
    pub(crate) fn lost_records(&self) -> Self {
        Self { stamp: self.stamp.next(0, 0), ..self.stale() }
    }

    /// Stale, and older than any catalog of the group with this origin.
    pub(crate) fn lost_group(&self, origin: &str) -> Self {
        Self { origin: origin.to_owned(), stamp: Stamp::default(), ..self.stale() }
    }

    /// Stale, and as old as at its last recovery.
    pub(crate) fn lost_join(&self) -> Self {
        Self { stamp: self.recovered_from.unwrap_or_default(), ..self.stale() }
    }

    /// The state with the sets of a newer one. It keeps its own addresses, because restored sets may have new ones, and the sets
    /// that are joining only here. A provisional state keeps its spec, and gains the sets that it lacks.
    pub(crate) fn with_sets_of(&self, newer: &Self) -> Self {
        let (base, other) = if self.is_provisional() { (self, newer) } else { (newer, self) };
        let mut spec = base.spec.clone();
        let stays = |set: &&SetSpec| {
            base.spec.set(&set.name).is_none() && other.is_admitted(&set.name) == self.is_provisional()
        };
        spec.sets.extend(other.spec.sets.iter().filter(stays).cloned());
        for set in &mut spec.sets {
            self.spec.set(&set.name).into_iter().for_each(|own| set.addresses.clone_from(&own.addresses));
        }
        let Self { admitted, joined, drains, drained, .. } = newer.clone();
        let incarnation = self.incarnation.max(newer.incarnation);
        Self {
            spec,
            admitted,
            joined,
            drains,
            drained,
            incarnation,
            ..self.with_unsettled(newer.unsettled.iter().map(String::as_str))
        }
        .pruned()
    }

    /// The first set's state at the end of a recovery. `from` is the newest catalog that it has seen.
    pub(crate) fn recovered(self, stamp: Stamp, from: Stamp, tenure: &Tenure) -> Self {
        // The objects of a restored removal may have been declared again since.
        let removals = std::collections::BTreeSet::new();
        Self { provisional_in: None, recovered_from: Some(from), removals, ..self.stamped(stamp, tenure) }
    }
}
