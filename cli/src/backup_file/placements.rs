//! Whether files that were read from a group's sets at different times agree on the owner of every virtual host (rule 11).

use std::collections::BTreeMap;

use understudy_group::{Held, Hints, Role, Target};

/// The low half of a generation counts from 1, and rises with every attempt to move the virtual host.
fn has_never_moved(generation: u64) -> bool {
    generation & u64::from(u32::MAX) == 1
}

/// Takes the virtual hosts in each set's file. Returns the sets whose files are outdated, each with a virtual host that
/// would otherwise be lost, unavailable or restored twice.
pub(super) fn outdated_sets<'a>(files: &[(&'a str, &'a [Held])]) -> BTreeMap<&'a str, &'a str> {
    let (mut newest, mut copies) = (Hints::default(), BTreeMap::new());
    for &(set, vhosts) in files {
        for held in vhosts {
            held.hint(set).into_iter().for_each(|hint| newest.learn(&held.name, hint));
            copies.insert((set, held.name.as_str()), held);
        }
    }
    let mut outdated = BTreeMap::new();
    for (&(set, vhost), held) in &copies {
        let Some(hint) = newest.get(vhost) else { continue };
        let is_current = held.generation == hint.generation;
        let blamed = match (&hint.target, &held.role) {
            (Target::Deleting, _) => None,
            (_, Role::Owned | Role::Sending(_)) => (!is_current || !hint.is_at(set)).then_some(set),
            // Only a complete copy can be activated. An older seal is cleared after the restore.
            (_, Role::Sealed(to)) if is_current => {
                let copy = copies.get(&(to.as_str(), vhost));
                let is_received = |it: &&Held| matches!(it.role, Role::Received(_)) && it.generation == held.generation;
                (!copy.is_some_and(is_received)).then_some(to.as_str())
            }
            // This file knows the owner, which must know that too.
            (Target::Set(_), Role::Elsewhere(owner) | Role::Receiving(owner) | Role::Received(owner)) if is_current => {
                let is_there = match copies.get(&(owner.as_str(), vhost)).and_then(|copy| copy.claim(owner)) {
                    Some(claim) => claim.generation == hint.generation,
                    // It was created after its owner was read, and is restored empty.
                    None => has_never_moved(hint.generation),
                };
                (!is_there).then_some(owner.as_str())
            }
            _ => None,
        };
        outdated.extend(blamed.map(|set| (set, vhost)));
    }
    outdated
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry is the generation and the role of one virtual host in the sets `a`, `b` and `c`.
    fn check(copies: [(u64, Role); 3]) -> String {
        let copies = copies.map(|(generation, role)| [Held { name: "v".into(), generation, role, ..Held::default() }]);
        let files = Vec::from_iter(["a", "b", "c"].into_iter().zip(copies.iter().map(|held| &held[..])));
        outdated_sets(&files).into_keys().collect()
    }

    #[test]
    fn every_virtual_host_needs_its_owner_at_the_highest_generation() {
        use Role::*;
        let (a, b) = (|| "a".to_owned(), || "b".to_owned());
        let recreated = 1 << 32 | 1;
        let table = [
            ("at rest", [(1, Owned), (1, Elsewhere(a())), (1, Elsewhere(a()))], ""),
            ("copying", [(3, Sending(b())), (3, Receiving(a())), (1, Elsewhere(a()))], ""),
            ("sealed and received", [(3, Sealed(b())), (3, Received(a())), (1, Elsewhere(a()))], ""),
            ("sealed and activated", [(3, Sealed(b())), (4, Owned), (1, Elsewhere(a()))], ""),
            ("sealed after the target was read", [(3, Sealed(b())), (3, Receiving(a())), (1, Elsewhere(a()))], "b"),
            ("in no file", [(4, Elsewhere(b())), (1, Elsewhere(a())), (1, Elsewhere(a()))], "b"),
            ("received, but not activated", [(4, Elsewhere(b())), (3, Received(a())), (1, Elsewhere(a()))], "b"),
            ("in two files", [(1, Owned), (4, Owned), (1, Elsewhere(a()))], "a"),
            ("moved after both were read", [(1, Owned), (1, Elsewhere(a())), (4, Elsewhere(b()))], "ab"),
            ("two owners", [(4, Owned), (4, Owned), (1, Elsewhere(a()))], "b"),
            ("created after its owner was read", [(0, Unplaced), (0, Unplaced), (1, Elsewhere(a()))], ""),
            ("created again", [(1, Owned), (1, Elsewhere(a())), (recreated, Elsewhere(a()))], "a"),
            ("being deleted", [(1, Owned), (1, Elsewhere(a())), (u32::MAX.into(), Deleting)], ""),
            ("spread", [(2, Spread), (1, Elsewhere(a())), (2, Draining(a()))], ""),
            ("spread after its owner was read", [(1, Owned), (2, Spread), (2, Spread)], "a"),
        ];
        for (case, copies, expected) in table {
            assert_eq!(check(copies), expected, "{case}");
        }
    }
}
