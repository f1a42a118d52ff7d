//! Decides who owns each virtual host after some sets have lost data (rule 12).
//!
//! Generations alone are not enough. A backup can be from a history that the group has since abandoned, and then has higher
//! generations than the healthy owner.

use std::collections::BTreeMap;

use crate::{GroupVariant, Held, Hint, Hints, Role, Target};

/// A set that has reported after the losses became known.
pub(crate) struct Witness<'a> {
    pub(crate) set: &'a str,
    pub(crate) is_stale: bool,
    /// Of its catalog.
    pub(crate) term: u64,
    pub(crate) vhosts: &'a [Held],
}

/// What the witnesses have of one virtual host.
struct Evidence<'a> {
    witnesses: &'a [Witness<'a>],
    copies: Vec<(&'a Witness<'a>, &'a Held)>,
}

/// The placement of every virtual host that a witness has placed.
pub(crate) fn review(witnesses: &[Witness<'_>]) -> Hints {
    let mut by_name = BTreeMap::<&str, Vec<_>>::new();
    for witness in witnesses {
        witness.vhosts.iter().for_each(|held| by_name.entry(&held.name).or_default().push((witness, held)));
    }
    let mut hints = Hints::default();
    for (vhost, copies) in by_name {
        Evidence { witnesses, copies }.verdict().into_iter().for_each(|hint| hints.learn(vhost, hint));
    }
    hints
}

impl Evidence<'_> {
    fn verdict(&self) -> Option<Hint> {
        let hint = match (self.newest(false), self.newest(true)) {
            (Some(current), Some(stale)) if stale.generation > current.generation && !self.is_settled(&current) => {
                stale
            }
            (current, stale) => current.or(stale)?,
        };
        Some(self.end_lost_move(&hint).unwrap_or(hint))
    }

    /// The newest placement that the stale sets know, or the others. Within a generation, a set's claim for itself comes first.
    fn newest(&self, is_stale: bool) -> Option<Hint> {
        let copies = self.copies.iter().filter(|(witness, _)| witness.is_stale == is_stale);
        let hints =
            copies.filter_map(|(witness, held)| Some((held.hint(witness.set)?, held.claim(witness.set).is_some())));
        hints.max_by_key(|(hint, is_claim)| (hint.generation, *is_claim)).map(|(hint, _)| hint)
    }

    /// Whether no stale set can know better: the owner is current, and has not handed the virtual host to a stale set. A stale
    /// set of an earlier term than the owner's may be from an abandoned history, and then has never had the sealed copy.
    fn is_settled(&self, hint: &Hint) -> bool {
        let Target::Set(owner) = &hint.target else { return true };
        let term = |set: &str| self.witnesses.iter().find(|witness| witness.set == set).map(|witness| witness.term);
        let may_know_better = |to: &str| !self.is_current(to) && term(to).is_none_or(|own| Some(own) >= term(owner));
        let is_handed_over =
            matches!(self.held_by(owner), Some(Held { role: Role::Sealed(to), .. }) if may_know_better(to));
        self.is_current(owner) && !is_handed_over && !GroupVariant::TrustRestoredGeneration.is_enabled()
    }

    /// Ends a move that its stale source no longer knows of. A complete copy is newer than what the source has left.
    fn end_lost_move(&self, hint: &Hint) -> Option<Hint> {
        let Target::Set(source) = &hint.target else { return None };
        let is_stale = self.witnesses.iter().any(|witness| witness.set == source && witness.is_stale);
        if !is_stale || self.held_by(source).is_some_and(|held| held.generation >= hint.generation) {
            return None;
        }
        let owner =
            self.copies.iter().filter(|(_, held)| held.generation == hint.generation).find_map(|(witness, held)| {
                match &held.role {
                    Role::Received(from) if from == source => Some(witness.set),
                    Role::Receiving(from) if from == source => Some(source.as_str()),
                    _ => None,
                }
            })?;
        Some(Hint { generation: hint.generation.saturating_add(1), target: Target::Set(owner.to_owned()) })
    }

    fn is_current(&self, set: &str) -> bool {
        self.witnesses.iter().any(|witness| witness.set == set && !witness.is_stale)
    }

    fn held_by(&self, set: &str) -> Option<&Held> {
        self.copies.iter().find(|(witness, _)| witness.set == set).map(|(_, held)| *held)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_copy_gives_way_only_to_a_stale_target_of_its_own_term() {
        let held = |role, generation| [Held { name: "v".into(), role, generation, ..Held::default() }];
        let (sealed, restored) = (held(Role::Sealed("target".into()), 9), held(Role::Owned, 10));
        for (term, generation) in [(7, 10), (6, 9)] {
            let source = Witness { set: "source", is_stale: false, term: 7, vhosts: &sealed };
            let hints = review(&[source, Witness { set: "target", is_stale: true, term, vhosts: &restored }]);
            assert_eq!(hints.get("v").map(|hint| hint.generation), Some(generation));
        }
    }
}
