//! Finds the bindings of a headers exchange that a message may match, without visiting the others. [`HeaderMatch`] then
//! tests each candidate.
//!
//! A binding with `x-match: all` is listed under one of its terms, the one with the fewest bindings. A binding with
//! `x-match: any` is listed under each. Terms are hashes, so a collision only adds a candidate.

use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashMap};
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::Binding;

use crate::collections::arc_set::{ArcSet, address, remove_from};
use crate::routing::binding_list::Bound;
use crate::routing::headers::{HeaderMatch, number};

/// Above this many headers, a hash table is faster than a search for each argument.
const MAX_SEARCHED_HEADERS: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct HeaderIndex {
    hasher: DefaultHashBuilder,
    by_address: HashMap<usize, Arc<Listed>>,
    by_term: HashMap<u64, ArcSet<Listed>>,
}

#[derive(Debug)]
struct Listed {
    matcher: HeaderMatch,
    binding: Arc<Bound>,
}

/// Values that match each other have equal terms.
#[derive(Hash)]
enum Term<'a> {
    /// The term of bindings without conditions.
    Unconditional,
    Present(&'a [u8]),
    Number(&'a [u8], u64),
    Text(&'a [u8], &'a [u8]),
    Other(&'a [u8]),
}

impl<'a> Term<'a> {
    fn of(name: &'a [u8], value: &'a FieldValue) -> Self {
        match (number(value), value.as_bytes()) {
            // The addition turns -0.0 into 0.0.
            (Some(number), _) => Self::Number(name, (number + 0.0).to_bits()),
            (_, Some(text)) => Self::Text(name, text),
            _ if matches!(value, FieldValue::Void) => Self::Present(name),
            _ => Self::Other(name),
        }
    }
}

impl HeaderIndex {
    pub(crate) fn insert(&mut self, binding: Arc<Bound>) {
        let listed = Arc::new(Listed { matcher: HeaderMatch::parse(&binding.arguments), binding });
        let mut terms = self.terms_of(&listed.matcher);
        if !listed.matcher.is_any() {
            terms.sort_by_key(|term| self.by_term.get(term).map_or(0, ArcSet::len));
            terms.truncate(1);
        }
        terms.into_iter().for_each(|term| self.by_term.entry(term).or_default().insert(listed.clone()));
        self.by_address.insert(address(&listed.binding), listed);
    }

    pub(crate) fn remove(&mut self, binding: &Arc<Bound>) {
        let Some(listed) = self.by_address.remove(&address(binding)) else { return };
        self.terms_of(&listed.matcher).iter().for_each(|term| remove_from(&mut self.by_term, term, &listed));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_address.is_empty()
    }

    /// Includes every binding whose arguments have the same values as those of `binding`.
    pub(crate) fn similar(&self, binding: &Binding) -> impl Iterator<Item = &Bound> {
        self.listed_under(self.terms_of(&HeaderMatch::parse(&binding.arguments))).map(|listed| &*listed.binding)
    }

    /// Calls `found` once with each binding that the headers match. Returns the number of comparisons.
    pub(crate) fn for_each_match<'a>(&'a self, headers: &FieldTable, mut found: impl FnMut(&'a Arc<Bound>)) -> usize {
        let terms =
            headers.iter().flat_map(|(name, value)| [Term::Present(name.as_bytes()), Term::of(name.as_bytes(), value)]);
        let mut candidates: Vec<_> = self.listed_under(self.hashed(terms.chain([Term::Unconditional]))).collect();
        candidates.sort_unstable_by_key(|listed| address(listed));
        candidates.dedup_by_key(|listed| address(listed));
        let mut by_name: HashMap<&[u8], &FieldValue> = HashMap::new();
        if headers.len() > MAX_SEARCHED_HEADERS {
            headers.iter().for_each(|(name, value)| _ = by_name.entry(name.as_bytes()).or_insert(value));
        }
        let header = |name: &str| match by_name.is_empty() {
            true => headers.get(name),
            false => by_name.get(name.as_bytes()).copied(),
        };
        let mut comparisons = 0;
        for listed in candidates {
            comparisons += listed.matcher.conditions().len();
            if listed.matcher.matches(header) {
                found(&listed.binding);
            }
        }
        comparisons
    }

    fn listed_under(&self, terms: Vec<u64>) -> impl Iterator<Item = &Arc<Listed>> {
        terms.into_iter().filter_map(|term| self.by_term.get(&term)).flat_map(ArcSet::iter)
    }

    fn terms_of(&self, matcher: &HeaderMatch) -> Vec<u64> {
        let terms = matcher.conditions().iter().map(|(name, value)| Term::of(name.as_bytes(), value));
        self.hashed(terms.chain(matcher.conditions().is_empty().then_some(Term::Unconditional)))
    }

    /// The hashes of the terms, without duplicates.
    fn hashed<'a>(&self, terms: impl Iterator<Item = Term<'a>>) -> Vec<u64> {
        let mut hashes: Vec<u64> = terms.map(|term| self.hasher.hash_one(term)).collect();
        hashes.sort_unstable();
        hashes.dedup();
        hashes
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use understudy_record::{Destination, Index, QueueId, ShortStr};

    use super::*;
    use crate::arguments;
    use crate::routing::binding_list::BindingList;

    fn text(value: &'static str) -> FieldValue {
        FieldValue::Text(Bytes::from_static(value.as_bytes()))
    }

    fn fields() -> impl Strategy<Value = FieldTable> {
        let name = proptest::sample::select(vec!["a", "b", "x-c"]).prop_map(ShortStr::from_static);
        let value = proptest::sample::select(vec![
            FieldValue::Void,
            FieldValue::Bool(true),
            FieldValue::Bool(false),
            FieldValue::I32(0),
            FieldValue::F64(-0.0),
            FieldValue::I64(7),
            FieldValue::F32(7.0),
            FieldValue::Timestamp(7),
            text("7"),
            FieldValue::Binary(Bytes::from_static(b"7")),
        ]);
        proptest::collection::vec((name, value), 0..4).prop_map(FieldTable::from_iter)
    }

    fn binding(number: usize, arguments: &FieldTable) -> Arc<Bound> {
        BindingList::default().push(
            Binding {
                source: ShortStr::from_static("h"),
                destination: Destination::Queue(QueueId(Index(number as u64))),
                routing_key: ShortStr::EMPTY,
                arguments: arguments::encode(arguments),
            },
            0,
        )
    }

    proptest! {
        #[test]
        fn finds_the_bindings_that_a_full_scan_finds(
            bound in proptest::collection::vec((fields(), 0..4_usize, any::<bool>()), 0..40),
            headers in fields(),
            padding in prop_oneof![Just(0), Just(MAX_SEARCHED_HEADERS + 1)],
        ) {
            let pad = (0..padding).map(|_| (ShortStr::from_static("pad"), FieldValue::Void));
            let headers: FieldTable = headers.iter().map(|(name, value)| (name.clone(), value.clone())).chain(pad).collect();
            let (mut index, mut kept) = (HeaderIndex::default(), Vec::new());
            for (number, (fields, mode, stays)) in bound.into_iter().enumerate() {
                let mode = text(["all", "any", "all-with-x", "any-with-x"][mode]);
                let binding = binding(number, &fields.with("x-match", mode));
                index.insert(binding.clone());
                prop_assert!(index.similar(&binding).any(|other| *other == *binding));
                if stays { kept.push(binding) } else { index.remove(&binding) }
            }
            let mut found = Vec::new();
            index.for_each_match(&headers, |binding| found.push(address(binding)));
            let matching = kept.iter().filter(|it| HeaderMatch::parse(&it.arguments).matches(|name| headers.get(name)));
            let mut expected: Vec<_> = matching.map(address).collect();
            found.sort_unstable();
            expected.sort_unstable();
            prop_assert_eq!(found, expected);
            kept.iter().for_each(|binding| index.remove(binding));
            prop_assert!(index.is_empty() && index.by_term.is_empty());
        }
    }

    #[test]
    fn a_condition_that_all_bindings_share_adds_few_candidates() {
        let headers = |id: usize| FieldTable::new().with("type", text("order")).with("id", FieldValue::I64(id as i64));
        let mut index = HeaderIndex::default();
        (0..1000).for_each(|id| index.insert(binding(id, &headers(id))));
        let mut found = 0;
        let comparisons = index.for_each_match(&headers(500), |_| found += 1);
        assert_eq!(found, 1);
        assert!(comparisons <= 4, "{comparisons} comparisons");
    }
}
