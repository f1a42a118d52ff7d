//! Keeps the indexes of a virtual host's bindings consistent: by source (in each exchange), by destination, and by age.
//!
//! Deleting a queue or an exchange takes effect at once. If it has many bindings, they are only hidden, and then freed
//! in slices. Readers of an exchange's bindings must therefore check [`BindingIndex::is_live`].

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;
use understudy_record::{Binding, Destination, ShortStr};

use crate::collections::arc_set::{ArcSet, remove_from};
use crate::memory::binding_bytes;
use crate::routing::binding_list::{BindingList, Bound, End, Hidden};
use crate::routing::exchange::Exchange;

pub(crate) type Exchanges = HashMap<ShortStr, Exchange>;

#[derive(Debug, Default)]
pub(crate) struct BindingIndex {
    list: BindingList,
    by_destination: HashMap<Destination, ArcSet<Bound>>,
    /// Oldest first.
    deleted: VecDeque<(Hidden, Deleted)>,
}

/// The bindings of one deleted queue or exchange that are not freed yet.
#[derive(Debug)]
struct Deleted {
    bindings: Vec<Arc<Bound>>,
    /// The source exchange, if it was deleted. Dropping it with its routes would take as long as freeing all bindings.
    source: Option<Exchange>,
}

impl BindingIndex {
    /// The binding's source must be in `exchanges` and must have no equal live binding.
    pub(crate) fn insert(&mut self, exchanges: &mut Exchanges, binding: Binding, destination_name: &ShortStr) {
        let Some(source) = exchanges.get_mut(&binding.source) else { return };
        let bytes = binding_bytes(&binding, source.is_topic());
        let bound = self.list.push(binding, bytes);
        source.bind(&bound, destination_name);
        self.by_destination.entry(bound.destination.clone()).or_default().insert(bound);
    }

    /// Does nothing if the binding is already removed.
    pub(crate) fn remove(&mut self, exchanges: &mut Exchanges, bound: &Arc<Bound>) {
        self.list.remove(bound);
        remove_from(&mut self.by_destination, &bound.destination, bound);
        if let Some(source) = exchanges.get_mut(&bound.source) {
            source.unbind(bound);
        }
    }

    /// Removes the bindings of an exchange that has been taken out of `exchanges`. Frees them immediately if there are
    /// at most `at_once`, and hides them otherwise.
    pub(crate) fn delete_source(&mut self, exchanges: &mut Exchanges, mut source: Exchange, at_once: usize) {
        let end = End::Source(source.spec.name.clone());
        self.delete(exchanges, end, Deleted { bindings: source.take_bindings(), source: Some(source) }, at_once);
    }

    /// Like [`Self::delete_source`], for the bindings that lead to a deleted queue or exchange.
    pub(crate) fn delete_destination(&mut self, exchanges: &mut Exchanges, destination: Destination, at_once: usize) {
        let Some(bindings) = self.by_destination.remove(&destination) else { return };
        let deleted = Deleted { bindings: bindings.into_vec(), source: None };
        self.delete(exchanges, End::Destination(destination), deleted, at_once);
    }

    fn delete(&mut self, exchanges: &mut Exchanges, end: End, deleted: Deleted, at_once: usize) {
        if deleted.bindings.len() <= at_once {
            deleted.bindings.iter().for_each(|bound| self.remove(exchanges, bound));
        } else {
            self.deleted.push_back((self.list.hide(end), deleted));
        }
    }

    /// Frees up to `count` hidden bindings.
    pub(crate) fn free_deleted(&mut self, exchanges: &mut Exchanges, count: usize) {
        let Some((hidden, mut deleted)) = self.deleted.pop_front() else { return };
        for bound in deleted.bindings.drain(deleted.bindings.len().saturating_sub(count)..) {
            self.remove(exchanges, &bound);
            deleted.source.iter_mut().for_each(|source| source.unbind(&bound));
        }
        match deleted.bindings.is_empty() {
            true => self.list.forget(hidden),
            false => self.deleted.push_front((hidden, deleted)),
        }
    }

    /// Frees any one binding. Returns `false` if there is none.
    pub(super) fn free_one(&mut self, exchanges: &mut Exchanges) -> bool {
        if self.has_deleted() {
            self.free_deleted(exchanges, 1);
            return true;
        }
        let Some(bound) = self.list.newest().cloned() else { return false };
        self.remove(exchanges, &bound);
        true
    }

    /// Including those that are not freed yet.
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.list.memory_bytes()
    }

    pub(crate) fn has_deleted(&self) -> bool {
        !self.deleted.is_empty()
    }

    pub(crate) fn is_live(&self, bound: &Bound) -> bool {
        self.list.is_live(bound)
    }

    /// The live bindings to `destination`, in no particular order.
    pub(crate) fn to(&self, destination: &Destination) -> impl Iterator<Item = &Binding> + use<'_> {
        let all = self.by_destination.get(destination).into_iter().flat_map(ArcSet::iter);
        all.filter(|bound| self.is_live(bound)).map(|bound| &***bound)
    }

    /// The live bindings as of now, oldest first.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = Binding> + use<> {
        self.list.clone().into_live()
    }
}
