//! The bindings of one virtual host in order of creation, and which of them belong to a deleted queue or exchange.
//!
//! A clone shares its chunks with the original until one of them changes, so a snapshot copies one pointer per chunk.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use hashbrown::{Equivalent, HashMap};
use understudy_record::{Binding, Destination, ShortStr};
use understudy_selector::Filter;

use crate::arguments;

/// The range of binding numbers per chunk. A removal moves at most 2 KiB.
const CHUNK_NUMBERS: u64 = 128;

/// A binding with its number in the list. Equality and hash ignore the number.
#[derive(Debug)]
pub(crate) struct Bound {
    number: u64,
    binding: Binding,
    filter: Option<Box<Filter>>,
    memory_bytes: u64,
}

/// Looks a binding up in a set of [`Bound`].
#[derive(Hash)]
pub(crate) struct Like<'a>(pub(crate) &'a Binding);

/// A deleted exchange or queue, as the source or destination of its bindings.
#[derive(Clone, Debug)]
pub(crate) enum End {
    Source(ShortStr),
    Destination(Destination),
}

/// Returned by [`BindingList::hide`].
#[derive(Debug)]
pub(crate) struct Hidden {
    end: End,
    below: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BindingList {
    next_number: u64,
    memory_bytes: u64,
    chunks: BTreeMap<u64, Arc<Chunk>>,
    hidden: HiddenEnds,
}

/// Numbers ascend, and are repeated here so that a search does not follow pointers.
type Chunk = Vec<(u64, Arc<Bound>)>;

/// For each deleted source or destination, the number below which its bindings are hidden. Later bindings belong to a
/// new exchange of the same name.
#[derive(Clone, Debug, Default)]
struct HiddenEnds {
    sources: HashMap<ShortStr, u64>,
    destinations: HashMap<Destination, u64>,
}

impl BindingList {
    pub(crate) fn push(&mut self, binding: Binding, memory_bytes: u64) -> Arc<Bound> {
        self.memory_bytes += memory_bytes;
        let number = self.next_number;
        self.next_number += 1;
        let table = Some(&binding.arguments).filter(|it| !it.is_empty()).and_then(arguments::decode);
        // An earlier release may have stored an invalid one.
        let filter = table.and_then(|table| Filter::of_binding(&table).ok()?).map(Box::new);
        let bound = Arc::new(Bound { number, binding, filter, memory_bytes });
        Arc::make_mut(self.chunks.entry(number / CHUNK_NUMBERS).or_default()).push((number, bound.clone()));
        bound
    }

    /// Does nothing if the binding is already removed.
    pub(crate) fn remove(&mut self, bound: &Bound) {
        let key = bound.number / CHUNK_NUMBERS;
        let Some(chunk) = self.chunks.get_mut(&key) else { return };
        let Ok(at) = chunk.binary_search_by_key(&bound.number, |(number, _)| *number) else { return };
        let chunk = Arc::make_mut(chunk);
        chunk.remove(at);
        self.memory_bytes -= bound.memory_bytes;
        if chunk.is_empty() {
            self.chunks.remove(&key);
        } else if chunk.len() * 8 <= chunk.capacity() {
            chunk.shrink_to_fit();
        }
    }

    /// Hides the current bindings of `end`, so that they count as removed.
    pub(crate) fn hide(&mut self, end: End) -> Hidden {
        let below = self.next_number;
        match end.clone() {
            End::Source(name) => self.hidden.sources.insert(name, below),
            End::Destination(destination) => self.hidden.destinations.insert(destination, below),
        };
        Hidden { end, below }
    }

    /// Call once these hidden bindings, and all that were hidden before them, have been removed.
    pub(crate) fn forget(&mut self, Hidden { end, below }: Hidden) {
        let HiddenEnds { sources, destinations } = &mut self.hidden;
        match end {
            End::Source(name) if sources.get(&name) == Some(&below) => _ = sources.remove(&name),
            End::Destination(to) if destinations.get(&to) == Some(&below) => _ = destinations.remove(&to),
            // An exchange of the same name was deleted since.
            End::Source(_) | End::Destination(_) => {}
        }
    }

    /// It may be hidden.
    pub(super) fn newest(&self) -> Option<&Arc<Bound>> {
        self.chunks.values().next_back()?.last().map(|(_, bound)| bound)
    }

    /// Including hidden ones.
    pub(crate) fn len(&self) -> usize {
        self.chunks.values().map(|chunk| chunk.len()).sum()
    }

    /// Including hidden ones.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    pub(crate) fn is_live(&self, bound: &Bound) -> bool {
        !self.hidden.contains(bound)
    }

    /// The live bindings, oldest first.
    pub(crate) fn into_live(self) -> impl Iterator<Item = Binding> {
        let Self { chunks, hidden, .. } = self;
        let all = chunks.into_values().flat_map(Arc::unwrap_or_clone);
        all.filter(move |(_, bound)| !hidden.contains(bound)).map(|(_, bound)| bound.binding.clone())
    }
}

impl HiddenEnds {
    /// Routing calls this for each match. A look-up in an empty table does not hash its key.
    fn contains(&self, bound: &Bound) -> bool {
        let is_older = |below: &u64| bound.number < *below;
        self.destinations.get(&bound.destination).is_some_and(is_older)
            || self.sources.get(&bound.source).is_some_and(is_older)
    }
}

impl Bound {
    pub(crate) fn filter(&self) -> Option<&Filter> {
        self.filter.as_deref()
    }
}

impl Deref for Bound {
    type Target = Binding;

    fn deref(&self) -> &Binding {
        &self.binding
    }
}

impl PartialEq for Bound {
    fn eq(&self, other: &Self) -> bool {
        self.binding == other.binding
    }
}

impl Eq for Bound {}

impl Hash for Bound {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.binding.hash(state);
    }
}

impl Equivalent<Arc<Bound>> for Like<'_> {
    fn equivalent(&self, bound: &Arc<Bound>) -> bool {
        *self.0 == bound.binding
    }
}
