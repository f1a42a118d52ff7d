//! Finds the queues that a policy's pattern may match without visiting the others, if the pattern starts with `^` and
//! literal text.

use std::collections::BTreeMap;

use understudy_record::{QueueId, ShortStr};

/// The queues of one virtual host, ordered by name.
#[derive(Debug, Default)]
pub(crate) struct SortedNames(BTreeMap<ShortStr, QueueId>);

impl SortedNames {
    pub(crate) fn insert(&mut self, name: ShortStr, queue: QueueId) {
        self.0.insert(name, queue);
    }

    pub(crate) fn remove(&mut self, name: &ShortStr) {
        self.0.remove(name);
    }

    pub(crate) fn starting_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a ShortStr, &'a QueueId)> {
        // A prefix longer than the maximum name length matches nothing.
        let from = ShortStr::try_from(prefix).ok().into_iter().flat_map(|first| self.0.range(first..));
        from.take_while(|(name, _)| name.as_bytes().starts_with(prefix.as_bytes()))
    }
}

/// The ASCII text that every match of the pattern starts with. Empty if there is no obvious prefix.
pub(crate) fn literal_prefix(pattern: &str) -> String {
    let mut prefix = String::new();
    let Some(rest) = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')) else { return prefix };
    let mut characters = rest.chars();
    while let Some(character) = characters.next() {
        match character {
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-' | ':' | '/' => prefix.push(character),
            '\\' if characters.as_str().starts_with(['.', '-']) => prefix.extend(characters.next()),
            '.' | '$' | '[' => break,
            // A repetition, or syntax that may hide one, such as a comment. The last character may be optional.
            _ => {
                prefix.pop();
                break;
            }
        }
    }
    prefix
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use understudy_record::Index;

    use super::*;
    use crate::policy::pattern::Regex;
    use crate::work::Work;

    #[test]
    fn takes_the_literal_start_of_an_anchored_pattern() {
        for (pattern, prefix) in [
            (r"^orders\.eu-.*", "orders.eu-"),
            ("^orders$", "orders"),
            ("^orders?", "order"),
            ("^a|b", ""),
            ("orders", ""),
            ("^(?i)a", ""),
        ] {
            assert_eq!(literal_prefix(pattern), prefix, "{pattern}");
        }
    }

    #[test]
    fn lists_the_names_with_a_prefix() {
        let mut names = SortedNames::default();
        ["a", "ab", "abc", "ac", "b"]
            .into_iter()
            .for_each(|it| names.insert(ShortStr::from_static(it), QueueId(Index(1))));
        let listed = |prefix: &str| names.starting_with(prefix).map(|(name, _)| name.to_string()).collect::<Vec<_>>();
        assert_eq!(listed("ab"), ["ab", "abc"]);
        assert_eq!((listed("").len(), listed(&"a".repeat(300)).len()), (5, 0));
    }

    proptest! {
        #[test]
        fn every_match_starts_with_the_prefix(
            pattern in r"\^(a|b|a|b|\\\.|\.|\*|\?|\+|\{0\}|\||\$|\(a\)|\(\?i\)|\(\?#\)|\[ab\]){0,5}",
            names in proptest::collection::vec("[ab.A]{0,4}", 20),
        ) {
            if let Ok(regex) = Regex::new(&pattern) {
                let prefix = literal_prefix(&pattern);
                prop_assert!(names.iter().all(|name| !regex.is_match(name.as_bytes(), &Work::default()) || name.starts_with(&prefix)));
            }
        }
    }
}
