//! The exchanges and bindings of a deleted virtual host, until they are freed in slices.

use hashbrown::hash_map::IntoValues;
use understudy_record::ShortStr;

use crate::routing::binding_index::{BindingIndex, Exchanges};
use crate::routing::exchange::Exchange;

/// Freeing this many deduplication keys counts as much as freeing one binding.
const KEYS_PER_BINDING: usize = 64;

#[derive(Debug)]
pub(crate) struct DeletedRoutes {
    bindings: BindingIndex,
    exchanges: Exchanges,
    /// The exchanges, once they have no bindings left.
    unbound: Option<IntoValues<ShortStr, Exchange>>,
}

impl DeletedRoutes {
    pub(crate) fn new(bindings: BindingIndex, exchanges: Exchanges) -> Self {
        Self { bindings, exchanges, unbound: None }
    }

    /// Frees up to `count` bindings and exchanges. Returns whether all are freed.
    pub(crate) fn free(&mut self, count: usize) -> bool {
        let mut freed: usize = 0;
        while freed < count {
            freed += 1;
            if !self.bindings.free_one(&mut self.exchanges) {
                let unbound = self.unbound.get_or_insert_with(|| std::mem::take(&mut self.exchanges).into_values());
                let Some(exchange) = unbound.next() else { return true };
                freed += exchange.keys.map_or(0, |keys| keys.len() / KEYS_PER_BINDING);
            }
        }
        false
    }
}
