//! Chooses the next switchover that spreads a group's primaries more evenly over the nodes. Pure.
//!
//! A primary can move only to a node that has an in-sync backup of its set. With more nodes than replicas, relieving a
//! node may therefore take a chain of switchovers. The shortest chain from a fullest node to a node with at least two
//! primaries fewer is carried out from its end. Each step shortens the chain or evens out the load, so no sequence of
//! steps returns to an earlier placement.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// One set's primary.
#[derive(Clone, Debug)]
pub(super) struct Placed<'a> {
    pub(super) node: &'a str,
    /// The nodes that it may move to.
    pub(super) targets: BTreeSet<&'a str>,
}

/// The index of the set to switch over, and the node of its new primary. `None` if no better placement can be reached.
pub(super) fn next_move<'a>(sets: &[Placed<'a>]) -> Option<(usize, &'a str)> {
    let mut loads: BTreeMap<&str, usize> = BTreeMap::new();
    for set in sets {
        *loads.entry(set.node).or_default() += 1;
    }
    let levels: BTreeSet<usize> = loads.values().copied().collect();
    levels.into_iter().rev().find_map(|level| relieve(sets, &loads, level))
}

/// Searches breadth-first from the nodes with `level` primaries.
fn relieve<'a>(sets: &[Placed<'a>], loads: &BTreeMap<&'a str, usize>, level: usize) -> Option<(usize, &'a str)> {
    let load = |node: &str| loads.get(node).copied().unwrap_or(0);
    let mut queue: VecDeque<&str> = loads.keys().copied().filter(|node| load(node) == level).collect();
    let mut seen: BTreeSet<&str> = queue.iter().copied().collect();
    while let Some(from) = queue.pop_front() {
        let here = sets.iter().enumerate().filter(|(_, set)| set.node == from);
        let moves = here.flat_map(|(index, set)| set.targets.iter().map(move |to| (index, *to)));
        // Among equals, the next node in the ring of names.
        let best = moves.clone().min_by_key(|(_, to)| (load(to), *to < from, *to));
        if let Some(best) = best.filter(|(_, to)| load(to) + 2 <= level) {
            return Some(best);
        }
        queue.extend(moves.map(|(_, to)| to).filter(|to| seen.insert(to)));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a set: one letter per node with an in-sync pod, the primary's first.
    fn parse(layout: &str) -> Vec<Placed<'_>> {
        let sets = layout.split(' ').map(|nodes| (nodes, (1..nodes.len()).map(|at| &nodes[at..=at]).collect()));
        sets.map(|(nodes, targets)| Placed { node: &nodes[..1], targets }).collect()
    }

    /// Carries out every move. Returns the primaries' nodes and the number of switchovers.
    fn settle(mut sets: Vec<Placed<'_>>) -> (String, usize) {
        let mut moves = 0;
        while let Some((index, to)) = next_move(&sets) {
            let set = &mut sets[index];
            assert!(set.targets.remove(to));
            set.targets.insert(std::mem::replace(&mut set.node, to));
            moves += 1;
            assert!(moves < 1_000, "the moves do not end");
        }
        (sets.iter().map(|set| set.node).collect(), moves)
    }

    fn loads(primaries: &str) -> Vec<usize> {
        primaries.chars().collect::<BTreeSet<_>>().into_iter().map(|node| primaries.matches(node).count()).collect()
    }

    #[test]
    fn primaries_are_spread_with_the_fewest_switchovers() {
        let table = [
            ("three sets start on one node", "abc abc abc", "bca", 2),
            ("already spread", "abc bca cab", "abc", 0),
            ("node c is lost", "ab ba ab", "aba", 0),
            ("node c is back", "abc bac abc", "cba", 1),
            ("four sets cannot be more even", "abc bca cab abc", "abca", 0),
            ("a failover put six sets on one of two nodes", "ab ab ab ab ab ab", "bbbaaa", 3),
            ("a set that cannot move still counts", "a abc bac", "acb", 1),
            ("no set can move", "a a a", "aaa", 0),
            ("more nodes than replicas", "abc ade bcd", "cab", 1),
            ("only a chain reaches the free node", "ab ab bc cd", "bacd", 3),
            ("the fullest node is stuck, but another is not", "a a a bc bc", "aaacb", 1),
        ];
        for (case, layout, primaries, moves) in table {
            assert_eq!(settle(parse(layout)), (primaries.to_owned(), moves), "{case}");
        }
    }

    #[test]
    fn fifty_sets_are_spread_evenly() {
        let (primaries, moves) = settle(parse(&["abc"; 50].join(" ")));
        assert_eq!((loads(&primaries), moves), (vec![17, 17, 16], 33));

        // Set i runs on nodes i, i+1 and i+2 of ten. Its primary starts on whichever of them comes first by name.
        let ring = (0..50_u8).map(|set| BTreeSet::from_iter((0..3).map(|at| char::from(b'a' + (set + at) % 10))));
        let layout = Vec::from_iter(ring.map(String::from_iter)).join(" ");
        assert_eq!(loads(&settle(parse(&layout)).0), [5; 10]);
    }

    #[test]
    fn every_small_layout_ends_as_even_as_it_can_be() {
        const PAIRS: [&str; 12] = ["ab", "ac", "ad", "ba", "bc", "bd", "ca", "cb", "cd", "da", "db", "dc"];
        let cost = |primaries: &str| loads(primaries).iter().map(|load| load * load).sum::<usize>();
        for number in 0..12_usize.pow(4) {
            let sets = [1, 12, 144, 1_728].map(|unit| PAIRS[number / unit % 12]);
            let choice = |bits: usize| String::from_iter((0..4).map(|set| &sets[set][bits >> set & 1..][..1]));
            let best = (0..16).map(|bits| cost(&choice(bits))).min();
            assert_eq!(Some(cost(&settle(parse(&sets.join(" "))).0)), best, "{sets:?}");
        }
    }
}
