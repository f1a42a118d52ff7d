//! The output that a broker has queued for one client.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Counter, Tenant};

/// The output that a virtual host may queue even if nothing is free.
const MIN_BYTES: usize = 256 << 10;

/// Any thread may [`add`](Self::add) to it, and the connection's task [`set`](Self::set)s it to what is left.
pub struct Backlog {
    tenant: Arc<Tenant>,
    bytes: AtomicUsize,
    is_of_link: bool,
}

impl Backlog {
    pub fn new(tenant: Arc<Tenant>) -> Self {
        Self { tenant, bytes: AtomicUsize::new(0), is_of_link: false }
    }

    /// A link stops reading while its destination is down, which must not pause the virtual host's clients.
    pub fn of_link(tenant: Arc<Tenant>) -> Self {
        Self { tenant, bytes: AtomicUsize::new(0), is_of_link: true }
    }

    pub fn tenant(&self) -> &Arc<Tenant> {
        &self.tenant
    }

    pub fn is_of_link(&self) -> bool {
        self.is_of_link
    }

    /// Whether it is a link's, and the virtual host's links must get one delivery at a time. That leaves room for those whose
    /// destination works.
    #[inline]
    pub fn throttles_links(&self, are_throttled: bool) -> bool {
        let sixteenths: usize = if are_throttled { 2 } else { 3 };
        self.is_of_link && self.sum().get() > self.tenant.account.limit() / 16 * sixteenths
    }

    #[inline]
    pub fn add(&self, bytes: usize) {
        // In this order, so that `set` never refunds what has not been charged.
        self.charge(0, bytes);
        self.bytes.fetch_add(bytes, Ordering::Release);
    }

    #[inline]
    pub fn set(&self, bytes: usize) {
        if self.bytes.load(Ordering::Relaxed) != bytes {
            self.charge(self.bytes.swap(bytes, Ordering::Acquire), bytes);
        }
    }

    /// Whether the virtual host's deliveries must pause. Only unread output causes that: consumers must continue while
    /// publishers or channels fill the virtual host's share.
    #[inline]
    pub fn is_full(&self) -> bool {
        let backlog = self.sum().get();
        backlog > MIN_BYTES && backlog > self.guaranteed() && !self.tenant.may_reserve(0)
    }

    /// Whether paused deliveries may resume. The margin keeps them from pausing again after one batch.
    pub fn has_room(&self) -> bool {
        let guaranteed = self.guaranteed();
        self.sum().get() <= guaranteed / 2 || self.tenant.may_reserve(guaranteed / 2)
    }

    #[inline]
    fn sum(&self) -> &Counter {
        &self.tenant.backlogs[usize::from(self.is_of_link)]
    }

    fn guaranteed(&self) -> usize {
        let account = &self.tenant.account;
        MIN_BYTES.max(account.limit().saturating_sub(account.total.reserved.get()) / 4)
    }

    #[inline]
    fn charge(&self, before: usize, after: usize) {
        self.sum().change(before, after);
        self.tenant.change(before, after, |usage| &usage.used);
        self.tenant.change(before, after, |usage| &usage.reserved);
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{Direction, MemoryAccount, Share};

    #[test]
    fn only_its_own_unread_output_pauses_a_virtual_host() {
        let account = MemoryAccount::new(100 << 20);
        let [own, other] = ["a", "b"].map(|name| Backlog::new(account.tenant(name)));
        let mut publisher = Share::new(account.tenant("a"), Direction::ToBroker);
        assert!(publisher.try_reserve(79 << 20));
        other.add(2 << 20);
        for (mebibytes, is_full, has_room) in [(2, false, true), (8, true, false), (3, false, false), (0, false, true)]
        {
            own.set(mebibytes << 20);
            assert_eq!((own.is_full(), own.has_room(), other.is_full()), (is_full, has_room, false), "{mebibytes}");
        }
    }
}
