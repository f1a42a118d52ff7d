//! At most one deadline per key, in order of time.

use std::collections::BTreeSet;
use std::hash::Hash;

use hashbrown::HashMap;

#[derive(Debug)]
pub(crate) struct Timers<K, T> {
    by_time: BTreeSet<(T, K)>,
    by_key: HashMap<K, T>,
}

impl<K, T> Default for Timers<K, T> {
    fn default() -> Self {
        Self { by_time: BTreeSet::new(), by_key: HashMap::new() }
    }
}

impl<K: Copy + Ord + Hash, T: Copy + Ord> Timers<K, T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.by_key.keys()
    }

    pub(crate) fn get(&self, key: K) -> Option<T> {
        self.by_key.get(&key).copied()
    }

    /// Replaces the key's deadline. `None` removes it.
    pub(crate) fn set(&mut self, key: K, deadline: Option<T>) {
        let earlier = match deadline {
            Some(deadline) => self.by_key.insert(key, deadline),
            None => self.by_key.remove(&key),
        };
        if let Some(earlier) = earlier {
            self.by_time.remove(&(earlier, key));
        }
        self.by_time.extend(deadline.map(|deadline| (deadline, key)));
    }

    pub(crate) fn is_due(&self, now: T) -> bool {
        self.by_time.first().is_some_and(|(deadline, _)| *deadline <= now)
    }

    /// Removes the earliest deadline if it has passed.
    pub(crate) fn pop_due(&mut self, now: T) -> Option<K> {
        let (_, key) = self.is_due(now).then(|| self.by_time.pop_first())??;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_fires_once_at_its_latest_deadline() {
        let mut timers = Timers::default();
        for (key, deadline) in [('a', Some(1)), ('b', Some(2)), ('c', Some(2)), ('a', Some(3)), ('c', None)] {
            timers.set(key, deadline);
        }
        assert_eq!([1, 5, 5, 5].map(|now| timers.pop_due(now)), [None, Some('b'), Some('a'), None]);
        assert!(timers.is_empty());
    }
}
