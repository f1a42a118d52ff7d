//! A set of shared values, compared by address. Removal takes constant time, and a small set is one allocation.

use std::sync::Arc;

use hashbrown::HashMap;

/// Up to this size a linear search is faster than hashing.
const MAX_FEW: usize = 32;

#[derive(Debug)]
pub(crate) struct ArcSet<T>(Items<T>);

#[derive(Debug)]
enum Items<T> {
    Few(Vec<Arc<T>>),
    Many(HashMap<usize, Arc<T>>),
}

impl<T> Default for ArcSet<T> {
    fn default() -> Self {
        Self(Items::Few(Vec::new()))
    }
}

impl<T> ArcSet<T> {
    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Items::Few(items) => items.len(),
            Items::Many(items) => items.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// In no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        let (few, many) = match &self.0 {
            Items::Few(items) => (items.as_slice(), None),
            Items::Many(items) => (&[][..], Some(items)),
        };
        few.iter().chain(many.into_iter().flat_map(HashMap::values))
    }

    /// In no particular order.
    pub(crate) fn into_vec(self) -> Vec<Arc<T>> {
        match self.0 {
            Items::Few(items) => items,
            Items::Many(items) => items.into_values().collect(),
        }
    }

    /// `item` must not be in the set already.
    pub(crate) fn insert(&mut self, item: Arc<T>) {
        match &mut self.0 {
            Items::Few(items) if items.len() < MAX_FEW => items.push(item),
            Items::Few(items) => {
                let items = items.drain(..).chain([item]).map(|item| (address(&item), item)).collect();
                self.0 = Items::Many(items);
            }
            Items::Many(items) => _ = items.insert(address(&item), item),
        }
    }

    pub(crate) fn remove(&mut self, item: &Arc<T>) {
        match &mut self.0 {
            Items::Few(items) => items.retain(|other| !Arc::ptr_eq(other, item)),
            Items::Many(items) => {
                items.remove(&address(item));
                // Iterating takes time in proportion to the capacity.
                if items.len() <= MAX_FEW / 2 {
                    self.0 = Items::Few(items.drain().map(|(_, item)| item).collect());
                }
            }
        }
    }
}

pub(crate) fn address<T>(item: &Arc<T>) -> usize {
    Arc::as_ptr(item).addr()
}

/// Removes `item` from the set under `key`, and the set if it is then empty.
pub(crate) fn remove_from<K: std::hash::Hash + Eq, T>(sets: &mut HashMap<K, ArcSet<T>>, key: &K, item: &Arc<T>) {
    let Some(set) = sets.get_mut(key) else { return };
    set.remove(item);
    if set.is_empty() {
        sets.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_the_same_items_while_it_grows_and_shrinks() {
        let items: Vec<_> = (0..3 * MAX_FEW).map(Arc::new).collect();
        let mut set = ArcSet::default();
        let sorted = |set: &ArcSet<usize>| {
            let mut values: Vec<_> = set.iter().map(|item| **item).collect();
            values.sort_unstable();
            values
        };
        for item in &items {
            set.insert(item.clone());
            set.remove(&Arc::new(**item));
            assert_eq!(sorted(&set), (0..=**item).collect::<Vec<_>>());
        }
        for item in &items {
            set.remove(item);
            assert_eq!(sorted(&set), (**item + 1..items.len()).collect::<Vec<_>>());
        }
        assert!(set.is_empty());
    }
}
