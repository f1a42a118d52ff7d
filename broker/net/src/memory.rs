//! The account of the memory that a process holds for its clients, by virtual host. It only counts and decides; the
//! connections report what they hold, and act on the answers.
//!
//! One rule shares it: a virtual host may reserve more while it has less than four times what is free. One virtual host
//! therefore gets 80 % of the limit and two get 44 % each, and another still finds room. Memory that is held without a
//! reservation counts as used, but takes no room from other virtual hosts.
//!
//! Several large virtual hosts can leave almost nothing, and objects, output and resumed sessions can overfill the account.
//! Small virtual hosts therefore share a reserve beyond the limit for their objects, and another for their messages.
//!
//! | Memory | Type | Without room |
//! | --- | --- | --- |
//! | Messages that are read from a socket | [`Share`] | The virtual host's connections take turns |
//! | Output that a broker queues for a socket | [`Backlog`] | The virtual host's deliveries pause |
//! | Connections, channels and consumers | [`Objects`] | Further ones are refused |

mod backlog;
mod objects;
mod share;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

pub use backlog::Backlog;
pub use objects::{NoRoom, Objects, Weights};
use share::Queue;
pub use share::{Direction, Held, Share};

/// A virtual host may hold this many times what is free.
const FAIR_FACTOR: usize = 4;

/// It is short of memory once it uses this many times what is free.
const SHORT_FACTOR: usize = 2;

/// The fractions of the limit that one virtual host may take from a reserve, and that the reserve has.
const SMALL_FRACTION: usize = 16;
const RESERVE_FRACTION: usize = 8;

/// The windows of one virtual host's links take this fraction of the limit.
const LINKS_FRACTION: usize = 4;

/// All sizes are in bytes.
pub struct MemoryAccount {
    limit: Counter,
    total: Usage,
    tenants: Mutex<BTreeMap<String, Weak<Tenant>>>,
    /// By [`Direction`], the turn to exceed the limit by a large message.
    turns: [Queue; 3],
    is_under_pressure: AtomicBool,
    is_tight: AtomicBool,
}

/// One virtual host's part of the account. It exists while a connection refers to it.
pub struct Tenant {
    account: Arc<MemoryAccount>,
    name: String,
    usage: Usage,
    /// The sums of its [`Backlog`]s, for clients and for links.
    backlogs: [Counter; 2],
    /// What its links hold themselves.
    in_links: Counter,
    /// What its ended connections hold without a reservation; see [`Objects::leave_behind`].
    left_behind: Counter,
    /// By [`Direction`], the turn to read without a reservation.
    turns: [Queue; 3],
}

/// `used` includes `reserved`, which includes the others.
#[derive(Default)]
struct Usage {
    used: Counter,
    reserved: Counter,
    objects: Counter,
    /// Taken from the reserve for messages.
    borrowed: Counter,
}

#[derive(Default)]
struct Counter(AtomicUsize);

impl MemoryAccount {
    pub fn new(limit: usize) -> Arc<Self> {
        let (total, tenants, turns, is_under_pressure, is_tight) = Default::default();
        Arc::new(Self { limit: Counter(limit.into()), total, tenants, turns, is_under_pressure, is_tight })
    }

    pub fn limit(&self) -> usize {
        self.limit.get()
    }

    /// A lower limit revokes no reservation. Waiting connections notice a higher one within a second.
    pub fn set_limit(&self, limit: usize) {
        self.limit.0.store(limit, Ordering::Relaxed);
    }

    /// Whether the process is close to its memory limit; see [`Share::reason_to_shed`].
    pub fn set_pressure(&self, is_under_pressure: bool) {
        self.is_under_pressure.store(is_under_pressure, Ordering::Relaxed);
    }

    /// Whether the process has no memory to spare for buffers that cannot be counted. This precedes the pressure.
    pub fn is_tight(&self) -> bool {
        self.is_tight.load(Ordering::Relaxed)
    }

    pub fn set_tight(&self, is_tight: bool) {
        self.is_tight.store(is_tight, Ordering::Relaxed);
    }

    /// Everything that is held or reserved. It can exceed the limit, mainly by the messages that have a turn.
    pub fn used(&self) -> usize {
        self.total.used.get()
    }

    /// The use of each virtual host that has a connection, sorted by name. It omits [`Self::unassigned`].
    pub fn by_virtual_host(&self) -> Vec<(String, usize)> {
        let tenants: Vec<Arc<Tenant>> = self.live_tenants();
        tenants.iter().filter(|it| !it.name.is_empty()).map(|it| (it.name.clone(), it.usage.used.get())).collect()
    }

    pub fn tenant(self: &Arc<Self>, virtual_host: &str) -> Arc<Tenant> {
        let mut tenants = self.tenants();
        tenants.get(virtual_host).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (usage, backlogs, in_links, left_behind, turns) = Default::default();
            let tenant = Arc::new(Tenant {
                account: self.clone(),
                name: virtual_host.to_owned(),
                usage,
                backlogs,
                in_links,
                left_behind,
                turns,
            });
            tenants.insert(virtual_host.to_owned(), Arc::downgrade(&tenant));
            tenant
        })
    }

    /// The tenant of all connections whose virtual host is unknown.
    pub fn unassigned(self: &Arc<Self>) -> Arc<Tenant> {
        self.tenant("")
    }

    /// Dropping a tenant takes the lock, so these references must outlive the guard.
    fn live_tenants(&self) -> Vec<Arc<Tenant>> {
        self.tenants().values().filter_map(Weak::upgrade).collect()
    }

    fn tenants(&self) -> MutexGuard<'_, BTreeMap<String, Weak<Tenant>>> {
        self.tenants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tenant {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Says who holds how much, for a client or the log.
    pub fn describe(&self) -> String {
        let (used, limit) = (self.usage.used.get() >> 20, self.account.limit() >> 20);
        // A reply text has 255 bytes, which must also hold the remedy.
        format!("vhost '{:.48}' holds {used} of {limit} MiB of client memory", self.name)
    }

    /// Whether to do without the memory that only adds speed. This begins before reservations are refused.
    #[inline]
    pub fn is_short(&self) -> bool {
        !self.has_room(0, SHORT_FACTOR, |usage| &usage.used)
    }

    /// Whether its links must stop filling their windows. They may never empty them, so most of the share is kept from them.
    pub fn are_links_full(&self) -> bool {
        self.in_links.get() > self.account.limit() / LINKS_FRACTION || self.is_short()
    }

    /// Threads that ask at the same time may each get the same room.
    fn has_room(&self, more: usize, factor: usize, counter: impl Fn(&Usage) -> &Counter) -> bool {
        let free = self.account.limit().saturating_sub(counter(&self.account.total).get()).saturating_sub(more);
        counter(&self.usage).get().saturating_add(more) < free.saturating_mul(factor)
    }

    fn may_reserve(&self, more: usize) -> bool {
        self.has_room(more, FAIR_FACTOR, |usage| &usage.reserved)
    }

    /// Whether the reserve for messages has room, and this virtual host holds less than the size of that reserve.
    fn may_borrow(&self, more: usize) -> bool {
        let (limit, own) = (self.account.limit(), self.usage.borrowed.get().saturating_add(more));
        let free: usize = (limit / RESERVE_FRACTION).saturating_sub(self.account.total.borrowed.get());
        self.usage.reserved.get().saturating_add(more) < limit / RESERVE_FRACTION
            && own < (limit / SMALL_FRACTION).min(free.saturating_sub(more) * FAIR_FACTOR)
    }

    #[inline]
    fn change(&self, before: usize, after: usize, counter: impl Fn(&Usage) -> &Counter) {
        if before != after {
            counter(&self.usage).change(before, after);
            counter(&self.account.total).change(before, after);
        }
    }
}

impl Drop for Tenant {
    fn drop(&mut self) {
        let mut tenants = self.account.tenants();
        // A new tenant may have taken the name.
        if tenants.get(&self.name).is_some_and(|tenant| tenant.strong_count() == 0) {
            tenants.remove(&self.name);
        }
    }
}

impl Usage {
    /// What is held without a reservation.
    fn excess(&self) -> usize {
        self.used.get().saturating_sub(self.reserved.get())
    }
}

impl Counter {
    #[inline]
    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    #[inline]
    fn change(&self, before: usize, after: usize) {
        // Wraps around to a subtraction.
        self.0.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_virtual_host_leaves_room_for_the_next() {
        let account = MemoryAccount::new(1000);
        let [mut first, mut second] = ["a", "b"].map(|name| Share::new(account.tenant(name), Direction::ToBroker));
        assert!(!first.try_reserve(800) && first.try_reserve(799));
        assert!(!second.try_reserve(161) && second.try_reserve(160));
        assert_eq!(account.by_virtual_host(), [("a".to_owned(), 799), ("b".to_owned(), 160)]);
        account.set_limit(2000);
        assert!(second.try_reserve(900));
        drop((first, second));
        assert_eq!((account.used(), account.tenants().len()), (0, 0));
    }
}
