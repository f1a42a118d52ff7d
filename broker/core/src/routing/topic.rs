//! Topic patterns: `*` matches exactly one word and `#` zero or more. Words are separated by dots.
//!
//! Patterns share their prefixes in a trie. A routing key is matched word by word against the set of nodes reached so
//! far, so the work is bounded by words times nodes for any pattern (`#.#.#…` costs no more than `#.a.#`).

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};

use crate::collections::arc_set::ArcSet;
use crate::routing::binding_list::Bound;

type NodeId = u32;
const ROOT: NodeId = 0;

#[derive(Debug)]
pub(crate) struct TopicTrie {
    nodes: Vec<Node>,
    /// Unused positions in `nodes`.
    free: Vec<NodeId>,
}

#[derive(Debug, Default)]
struct Node {
    words: HashMap<Bytes, NodeId>,
    star: Option<NodeId>,
    hash: Option<NodeId>,
    /// This node is its parent's `#` child, so it also loops to itself on any word.
    is_hash: bool,
    bindings: ArcSet<Bound>,
}

impl Default for TopicTrie {
    fn default() -> Self {
        Self { nodes: vec![Node::default()], free: Vec::new() }
    }
}

impl TopicTrie {
    pub(crate) fn insert(&mut self, binding: Arc<Bound>) {
        let mut at = ROOT;
        let words: Vec<Bytes> = words(binding.routing_key.as_bytes()).map(Bytes::copy_from_slice).collect();
        for word in words {
            at = match self.child(at, &word) {
                Some(child) => child,
                None => self.add_child(at, word),
            };
        }
        self.node_mut(at).bindings.insert(binding);
    }

    pub(crate) fn remove(&mut self, binding: &Arc<Bound>) {
        let mut path = vec![ROOT];
        let pattern: Vec<&[u8]> = words(binding.routing_key.as_bytes()).collect();
        for word in &pattern {
            match self.child(path[path.len() - 1], word) {
                Some(child) => path.push(child),
                None => return,
            }
        }
        self.node_mut(path[path.len() - 1]).bindings.remove(binding);
        for depth in (1..path.len()).rev() {
            if !self.node(path[depth]).is_empty() {
                break;
            }
            self.remove_child(path[depth - 1], pattern[depth - 1], path[depth]);
        }
        if self.node(ROOT).is_empty() {
            *self = Self::default(); // frees the unused nodes
        }
    }

    /// Calls `found` once for each binding whose pattern matches `key`. Returns the number of nodes visited.
    /// The search is abandoned once that exceeds `limit`.
    pub(crate) fn for_each_match<'a>(&'a self, key: &[u8], limit: usize, found: impl FnMut(&'a Arc<Bound>)) -> usize {
        let mut visited = 0;
        self.matching(key, limit, &mut visited).iter().flat_map(|at| self.node(*at).bindings.iter()).for_each(found);
        visited
    }

    /// Like [`Self::for_each_match`], for patterns that match at least one of the keys.
    pub(crate) fn for_each_match_of_any<'a, 'k>(
        &'a self,
        keys: impl Iterator<Item = &'k [u8]>,
        limit: usize,
        mut found: impl FnMut(&'a Arc<Bound>),
    ) -> usize {
        let (mut known, mut visited) = (HashSet::new(), 0);
        for key in keys {
            let matching = self.matching(key, limit, &mut visited).into_iter().filter(|at| known.insert(*at));
            matching.flat_map(|at| self.node(at).bindings.iter()).for_each(&mut found);
            if visited > limit {
                break;
            }
        }
        visited
    }

    /// The nodes at which the key ends, without duplicates.
    fn matching(&self, key: &[u8], limit: usize, visited: &mut usize) -> Vec<NodeId> {
        let (mut here, mut next) = (Vec::with_capacity(8), Vec::with_capacity(8));
        self.reach(ROOT, &mut here);
        for word in words(key) {
            next.clear();
            *visited += here.len();
            for at in &here {
                let node = self.node(*at);
                if node.is_hash {
                    next.push(*at);
                }
                let followed = [node.words.get(word).copied(), node.star];
                followed.into_iter().flatten().for_each(|child| self.reach(child, &mut next));
                if next.len() > limit {
                    break;
                }
            }
            // A run of `#` reaches many nodes from one.
            *visited += next.len().saturating_sub(here.len());
            if *visited > limit {
                return Vec::new();
            }
            // Continue only once from a node that was reached by two paths.
            next.sort_unstable();
            next.dedup();
            std::mem::swap(&mut here, &mut next);
            if here.is_empty() {
                return here;
            }
        }
        here.sort_unstable();
        here.dedup();
        here
    }

    /// Adds a node, and the nodes reached from it when `#` matches zero words.
    fn reach(&self, mut at: NodeId, into: &mut Vec<NodeId>) {
        into.push(at);
        while let Some(hash) = self.node(at).hash {
            into.push(hash);
            at = hash;
        }
    }

    fn child(&self, at: NodeId, word: &[u8]) -> Option<NodeId> {
        match word {
            b"*" => self.node(at).star,
            b"#" => self.node(at).hash,
            word => self.node(at).words.get(word).copied(),
        }
    }

    fn add_child(&mut self, at: NodeId, word: Bytes) -> NodeId {
        let fresh = Node { is_hash: &word[..] == b"#", ..Node::default() };
        let child = match self.free.pop() {
            Some(place) => {
                *self.node_mut(place) = fresh;
                place
            }
            None => {
                self.nodes.push(fresh);
                NodeId::try_from(self.nodes.len() - 1).expect("four billion pattern words do not fit in memory")
            }
        };
        let node = self.node_mut(at);
        match &word[..] {
            b"*" => node.star = Some(child),
            b"#" => node.hash = Some(child),
            _ => _ = node.words.insert(word, child),
        }
        child
    }

    fn remove_child(&mut self, at: NodeId, word: &[u8], child: NodeId) {
        let node = self.node_mut(at);
        match word {
            b"*" => node.star = None,
            b"#" => node.hash = None,
            word => _ = node.words.remove(word),
        }
        *self.node_mut(child) = Node::default();
        self.free.push(child);
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize]
    }
}

impl Node {
    fn is_empty(&self) -> bool {
        self.bindings.is_empty() && self.words.is_empty() && self.star.is_none() && self.hash.is_none()
    }
}

/// The empty key has no words; `a..b` has three, the second empty.
fn words(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let some = !key.is_empty();
    key.split(|byte| *byte == b'.').filter(move |_| some)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use understudy_record::{Binding, Destination, Index, QueueId, ShortStr};

    use super::*;
    use crate::routing::binding_list::BindingList;

    fn binding(pattern: &str) -> Arc<Bound> {
        let (source, routing_key) = (ShortStr::from_static("t"), ShortStr::try_from(pattern).unwrap());
        let destination = Destination::Queue(QueueId(Index(1)));
        BindingList::default().push(Binding { source, destination, routing_key, arguments: Bytes::new() }, 0)
    }

    fn matches(trie: &TopicTrie, key: &str) -> Vec<String> {
        let mut found = Vec::new();
        trie.for_each_match(key.as_bytes(), usize::MAX, |binding| found.push(binding.routing_key.to_string()));
        found.sort();
        found
    }

    #[test]
    fn patterns_match_as_amqp_says() {
        let table = [
            ("a.*.c.#", "a.b.c", true),
            ("a.*.c.#", "a.b.c.d.e", true),
            ("a.*.c.#", "a.c", false),
            ("#", "", true),
            ("#", "a.b", true),
            ("*", "", false),
            ("*", "a", true),
            ("*", "a.b", false),
            ("#.#", "", true),
            ("#.*", "", false),
            ("#.*", "a", true),
            ("#.b.#", "a.b", true),
            ("#.b.#", "b", true),
            ("#.b.#", "a.c", false),
            ("a.#.#.b", "a.b", true),
            ("a..b", "a..b", true),
            ("a.*.b", "a..b", true),
            ("a.*.b", "a.b", false),
            ("", "", true),
            ("", "a", false),
            ("a*", "ab", false),
        ];
        for (pattern, key, expected) in table {
            let mut trie = TopicTrie::default();
            trie.insert(binding(pattern));
            assert_eq!(!matches(&trie, key).is_empty(), expected, "{pattern:?} against {key:?}");
        }
    }

    #[test]
    fn a_pattern_that_several_keys_match_is_found_once() {
        let mut trie = TopicTrie::default();
        ["a.*", "#", "*.b", "c"].map(binding).into_iter().for_each(|binding| trie.insert(binding));
        let mut found = Vec::new();
        let keys = ["a.b", "a.c", "x.b"].map(str::as_bytes);
        trie.for_each_match_of_any(keys.into_iter(), usize::MAX, |binding| found.push(binding.routing_key.to_string()));
        found.sort();
        assert_eq!(found, ["#", "*.b", "a.*"]);
    }

    /// With backtracking, this test would not finish in practice.
    #[test]
    fn many_hashes_do_not_multiply_the_work() {
        let mut trie = TopicTrie::default();
        let pattern = "#.a.".repeat(60) + "c";
        trie.insert(binding(&pattern));
        let words = "a.".repeat(125);
        assert_eq!(matches(&trie, &(words.clone() + "d")), [""; 0]);
        assert_eq!(matches(&trie, &(words + "c")), [pattern]);
    }

    /// A naive reference implementation.
    fn plain_match(pattern: &[&str], key: &[&str]) -> bool {
        match (pattern.split_first(), key.split_first()) {
            (None, None) => true,
            (Some((&"#", rest)), _) => plain_match(rest, key) || (!key.is_empty() && plain_match(pattern, &key[1..])),
            (Some((word, rest)), Some((first, others))) => (*word == "*" || word == first) && plain_match(rest, others),
            _ => false,
        }
    }

    fn split(text: &str) -> Vec<&str> {
        words(text.as_bytes()).map(|word| std::str::from_utf8(word).unwrap()).collect()
    }

    proptest! {
        #[test]
        fn the_trie_finds_what_each_pattern_alone_would(
            patterns in proptest::collection::btree_set("([ab*#]\\.){0,4}[ab*#]", 0..12),
            gone in proptest::collection::vec(any::<bool>(), 12),
            key in "(([ab]\\.){0,4}[ab])?",
        ) {
            let bindings: Vec<_> = patterns.iter().map(|pattern| binding(pattern)).collect();
            let mut trie = TopicTrie::default();
            bindings.iter().for_each(|binding| trie.insert(binding.clone()));
            for (binding, _) in bindings.iter().zip(&gone).filter(|(_, gone)| **gone) {
                trie.remove(binding);
            }
            let kept = patterns.iter().zip(&gone).filter(|(_, gone)| !**gone).map(|(pattern, _)| pattern);
            let expected: Vec<_> = kept.filter(|p| plain_match(&split(p), &split(&key))).cloned().collect();
            prop_assert_eq!(matches(&trie, &key), expected);
            bindings.iter().for_each(|binding| trie.remove(binding));
            prop_assert_eq!(trie.free.len(), trie.nodes.len() - 1, "every node but the root was given back");
        }
    }
}
