//! Decides whether a connection may read more of its messages.
//!
//! A connection reserves what it holds and what its content headers have announced, and may then read that much. Reservations
//! alone could deadlock: transactions and AMQP 1.0 messages announce no size, and a message can be larger than the limit. So
//! of a virtual host's connections without room, one per direction has the *turn*: it reads until one message or transaction
//! is complete, waits until that has left, and passes the turn on. To go far beyond its reservation it also needs the turn of
//! the whole process, so that the excess does not grow with the number of virtual hosts.
//!
//! Connections that hold almost nothing need no room, so heartbeats, acknowledgements and small messages keep flowing.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::Tenant;

/// A connection that needs less than this in one direction may always read once more.
const FLOOR_BYTES: usize = 16 << 10;

/// The most of the next message that the read which completes a message normally brings along.
const READ_BYTES: usize = 512 << 10;

/// The excess over a reservation that needs only the virtual host's turn.
const SMALL_EXCESS_BYTES: usize = 4 << 20;

/// A connection that holds less than this without a reservation is not worth closing.
const SHED_BYTES: usize = 256 << 10;

/// How often the holder of a turn looks for room. When it finds some, it passes the turn on, which wakes the next in line.
const HOLDER_RECHECK: Duration = Duration::from_millis(20);

/// How often the others look, since they may need less than the holder. Deadlines are checked as often.
const RECHECK: Duration = Duration::from_millis(500);

/// The mutex is fair, and each holder or waiter has a clone of the `Arc`.
pub(super) type Queue = Arc<Mutex<()>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    ToBroker,
    ToClient,
    /// From a link's source to its destination, which may be down for long. Links therefore have their own turns.
    ThroughLink,
}

/// What one connection holds in one direction, in bytes.
#[derive(Clone, Copy, Default)]
pub struct Held {
    whole: usize,
    partial: usize,
    awaited: usize,
    buffers: usize,
    is_stalled: bool,
}

/// One connection's use of the account in one direction. Dropping it gives everything back.
pub struct Share {
    tenant: Arc<Tenant>,
    direction: Direction,
    used: usize,
    reserved: usize,
    /// The part of `reserved` that comes from the reserve of small virtual hosts.
    borrowed: usize,
    /// It is reading an announced message within its reservation.
    is_receiving: bool,
    /// Since when it has kept others waiting.
    holds_up_since: Option<Instant>,
    turn: Option<Box<Turn>>,
}

struct Turn {
    of_tenant: Place,
    /// Requested only while `of_tenant` is held.
    of_process: Option<Place>,
    /// A message or transaction has been completed in this turn.
    is_used: bool,
}

enum Place {
    Waiting(Pin<Box<dyn Future<Output = OwnedMutexGuard<()>> + Send + Sync>>),
    Holding { _guard: OwnedMutexGuard<()> },
}

impl Held {
    /// `whole` messages leave without further reading. `partial` ones have partly arrived, or are in open transactions.
    #[inline]
    pub fn new(whole: usize, partial: usize) -> Self {
        Self { whole, partial, ..Self::default() }
    }

    /// The bytes that the partial messages are known to lack.
    #[inline]
    #[must_use]
    pub fn awaiting(self, awaited: usize) -> Self {
        Self { awaited, ..self }
    }

    /// Memory that waiting would not free. It counts as used, and needs no room.
    #[inline]
    #[must_use]
    pub fn with_buffers(self, buffers: usize) -> Self {
        Self { buffers, ..self }
    }

    /// Whether whole messages cannot leave for now, so that completing another one would free nothing.
    #[inline]
    #[must_use]
    pub fn stalled(self, is_stalled: bool) -> Self {
        Self { is_stalled, ..self }
    }
}

impl Share {
    pub fn new(tenant: Arc<Tenant>, direction: Direction) -> Self {
        let (used, reserved, borrowed) = (0, 0, 0);
        Self { tenant, direction, used, reserved, borrowed, is_receiving: false, holds_up_since: None, turn: None }
    }

    pub fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    /// Records what is held, and returns whether more may be read. The task is woken when it gets the turn, and must also
    /// call this at [`Self::recheck_at`].
    #[inline]
    pub fn admits(&mut self, context: &mut Context<'_>, held: Held) -> bool {
        let needed = (held.whole + held.partial).saturating_add(held.awaited);
        if needed >= FLOOR_BYTES || self.reserved > 0 || self.turn.is_some() {
            return self.admits_much(context, held, needed);
        }
        self.set_used(needed + held.buffers);
        true
    }

    /// Changes the reservation to `bytes` if there is room, for a caller that never waits.
    pub fn try_reserve(&mut self, bytes: usize) -> bool {
        let fits = self.reserve(bytes, true);
        self.set_used(self.reserved);
        fits
    }

    /// Counts memory that has a bound of its own, and so needs no room.
    pub fn charge(&mut self, bytes: usize) {
        self.set_used(self.reserved + bytes);
    }

    /// The last resort against an alarm for all virtual hosts. While the process is under pressure and the account is overdrawn,
    /// the connections that overdraw it are closed, unless their virtual host holds little.
    pub fn reason_to_shed(&self) -> Option<String> {
        let account = &self.tenant.account;
        let is_cause: bool =
            self.used >= self.reserved + SHED_BYTES && self.tenant.usage.used.get() > account.limit() / 4;
        (is_cause && account.used() > account.limit() && account.is_under_pressure.load(Ordering::Relaxed))
            .then(|| format!("memory is running out: {}; send less at once", self.tenant.describe()))
    }

    /// Whether it waits for a turn.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.turn.as_ref().is_some_and(|turn| turn.is_waiting())
    }

    /// Whether [`Self::note_complete`] has any effect.
    #[inline]
    pub fn awaits_completion(&self) -> bool {
        self.turn.is_some() || self.holds_up_since.is_some()
    }

    /// A message, transaction or other request is complete.
    #[inline]
    pub fn note_complete(&mut self) {
        match &mut self.turn {
            Some(turn) => turn.is_used = turn.of_tenant.is_held(),
            None => self.holds_up_since = None,
        }
    }

    /// When to call [`Self::admits`] and [`Self::has_overstayed`] even if nothing has happened.
    #[inline]
    pub fn recheck_at(&self) -> Option<Instant> {
        match &self.turn {
            Some(turn) if turn.of_tenant.is_held() => Some(Instant::now() + HOLDER_RECHECK),
            turn => (turn.is_some() || self.is_receiving).then(|| Instant::now() + RECHECK),
        }
    }

    /// Whether this connection's turn, or its reservation for one message, has kept others waiting for `limit`. The time
    /// starts again while it is `excused`.
    pub fn has_overstayed(&mut self, limit: Duration, excused: bool) -> bool {
        // The owner of a queue and the holder of its turn account for two references.
        let [in_tenant, in_process] = [&self.tenant.turns, &self.tenant.account.turns]
            .map(|turns| Arc::strong_count(&turns[self.direction as usize]) > 2);
        let holds_up = match &self.turn {
            Some(turn) if turn.is_waiting() || turn.is_used && self.direction == Direction::ToBroker => false,
            Some(turn) => in_tenant || in_process && turn.of_process.is_some(),
            None => in_tenant && self.is_receiving,
        };
        self.holds_up_since = (holds_up && !excused).then(|| self.holds_up_since.unwrap_or_else(Instant::now));
        self.holds_up_since.is_some_and(|since| since.elapsed() >= limit)
    }

    /// Moves the charge to a new share, for memory that outlives the connection. The turn is passed on.
    #[must_use]
    pub fn detach(&mut self) -> Self {
        self.end_turn();
        std::mem::replace(self, Self::new(self.tenant.clone(), self.direction))
    }

    fn admits_much(&mut self, context: &mut Context<'_>, held: Held, needed: usize) -> bool {
        // A stalled connection or a link would keep the small virtual hosts' reserve for as long as it waits.
        let may_borrow: bool = !held.is_stalled && self.direction != Direction::ThroughLink;
        let fits = self.reserve(if needed < FLOOR_BYTES { 0 } else { needed }, may_borrow);
        self.set_used(self.reserved.max(held.whole + held.partial) + held.buffers);
        self.is_receiving = fits && self.reserved > 0 && held.awaited > 0 && !held.is_stalled;
        if fits && (self.turn.is_some() || !self.is_receiving) {
            self.end_turn();
        }
        fits || self.poll_turn(context, held, needed - self.reserved)
    }

    fn poll_turn(&mut self, context: &mut Context<'_>, held: Held, excess: usize) -> bool {
        let (usage, direction) = (&self.tenant.usage, self.direction as usize);
        match self.turn.as_mut().filter(|turn| turn.of_tenant.is_held()) {
            // Passing the turn on lets one more message exceed the limit, so that is allowed only up to a total.
            Some(turn) if held.is_stalled => {
                // An alarm can block one virtual host indefinitely, whereas a consumer has a deadline.
                let account = &self.tenant.account;
                let may_pass: bool = self.direction != Direction::ToClient || account.total.excess() < account.limit();
                turn.of_process.take_if(|place| may_pass || !place.is_held());
                if usage.excess() < account.limit() / 4 {
                    self.end_turn();
                }
                return false;
            }
            Some(turn) if turn.is_used && held.whole >= FLOOR_BYTES => {
                turn.of_process.take_if(|place| !place.is_held());
                return false;
            }
            Some(turn) if turn.is_used && held.partial <= self.reserved + READ_BYTES => self.end_turn(),
            // Messages that were begun on other channels must be finished in the same turn.
            Some(turn) => turn.is_used = false,
            None if held.is_stalled || held.whole >= FLOOR_BYTES => {
                self.end_turn();
                return false;
            }
            None => {}
        }
        let turn = self.turn.get_or_insert_with(|| {
            Box::new(Turn { of_tenant: Place::join(&self.tenant.turns[direction]), of_process: None, is_used: false })
        });
        if !turn.of_tenant.poll_held(context) {
            return false;
        }
        if excess <= SMALL_EXCESS_BYTES {
            turn.of_process = None;
            return true;
        }
        turn.of_process.get_or_insert_with(|| Place::join(&self.tenant.account.turns[direction])).poll_held(context)
    }

    fn end_turn(&mut self) {
        (self.turn, self.holds_up_since) = (None, None);
    }

    fn reserve(&mut self, bytes: usize, may_borrow: bool) -> bool {
        let borrowed: usize = match bytes.saturating_sub(self.reserved) {
            0 => self.borrowed.saturating_sub(self.reserved - bytes),
            more if self.tenant.may_reserve(more) => self.borrowed,
            more if may_borrow && self.tenant.may_borrow(more) => self.borrowed + more,
            _ => return false,
        };
        self.tenant.change(std::mem::replace(&mut self.borrowed, borrowed), borrowed, |usage| &usage.borrowed);
        self.tenant.change(std::mem::replace(&mut self.reserved, bytes), bytes, |usage| &usage.reserved);
        true
    }

    #[inline]
    fn set_used(&mut self, bytes: usize) {
        if self.direction == Direction::ThroughLink {
            self.tenant.in_links.change(self.used, bytes);
        }
        self.tenant.change(std::mem::replace(&mut self.used, bytes), bytes, |usage| &usage.used);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.try_reserve(0);
    }
}

impl Turn {
    fn is_waiting(&self) -> bool {
        !(self.of_tenant.is_held() && self.of_process.as_ref().is_none_or(Place::is_held))
    }
}

impl Place {
    fn join(queue: &Queue) -> Self {
        Self::Waiting(Box::pin(queue.clone().lock_owned()))
    }

    fn is_held(&self) -> bool {
        matches!(self, Self::Holding { .. })
    }

    fn poll_held(&mut self, context: &mut Context<'_>) -> bool {
        if let Self::Waiting(lock) = self
            && let Poll::Ready(_guard) = lock.as_mut().poll(context)
        {
            *self = Self::Holding { _guard };
        }
        self.is_held()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::memory::{Backlog, MemoryAccount};

    const LIMIT: usize = 1 << 20;

    fn shares<const N: usize>(direction: Direction, virtual_hosts: [&str; N]) -> [Share; N] {
        let account = MemoryAccount::new(LIMIT);
        virtual_hosts.map(|name| Share::new(account.tenant(name), direction))
    }

    fn admits(share: &mut Share, held: Held) -> bool {
        share.admits(&mut Context::from_waker(Waker::noop()), held)
    }

    fn announced(bytes: usize) -> Held {
        Held::default().awaiting(bytes)
    }

    #[test]
    fn only_a_connection_that_overdraws_the_account_under_pressure_is_shed() {
        let [mut reserved, mut overdrawn, mut neighbour] = shares(Direction::ToBroker, ["a", "a", "b"]);
        assert!(reserved.try_reserve(LIMIT / 2));
        overdrawn.charge(LIMIT);
        neighbour.charge(SHED_BYTES);
        assert_eq!(overdrawn.reason_to_shed(), None);
        overdrawn.tenant.account.set_pressure(true);
        assert_eq!([&reserved, &overdrawn, &neighbour].map(|it| it.reason_to_shed().is_some()), [false, true, false]);
    }

    /// Opens connections that hold the same until one gets no reservation.
    fn fill(account: &Arc<MemoryAccount>, virtual_host: &str, direction: Direction, held: Held) -> Vec<Share> {
        let reserve = || {
            let mut share = Share::new(account.tenant(virtual_host), direction);
            admits(&mut share, held);
            (share.reserved > 0).then_some(share)
        };
        std::iter::from_fn(reserve).collect()
    }

    #[test]
    fn small_virtual_hosts_share_a_reserve_while_the_account_is_overfilled() {
        let (account, message) = (MemoryAccount::new(100 * LIMIT), announced(LIMIT));
        let _large = ["a", "b"].map(|name| fill(&account, name, Direction::ToBroker, message));
        let unread = Backlog::new(account.tenant("a"));
        unread.add(50 * LIMIT);
        let count = |name: &str, direction| fill(&account, name, direction, message).len();
        assert_eq!(["a", "b", "small"].map(|name| count(name, Direction::ToBroker)), [0, 0, 6]);
        assert_eq!([Direction::ToClient, Direction::ThroughLink].map(|it| count("small", it)), [6, 0]);
        assert!(fill(&account, "blocked", Direction::ToBroker, message.stalled(true)).is_empty());

        let mut small = ["c", "d", "e", "f"].map(|name| fill(&account, name, Direction::ToBroker, message));
        assert_eq!(small.each_ref().map(Vec::len), [6, 5, 1, 0], "an eighth of the limit in all");
        small[0].iter_mut().for_each(|share| assert!(share.try_reserve(0)));
        assert_eq!(count("f", Direction::ToBroker), 5);
        drop(small);
        assert_eq!(account.total.borrowed.get(), 0);
    }

    #[test]
    fn a_reserved_message_is_finished_even_if_the_limit_falls() {
        let [mut admitted, mut holder] = shares(Direction::ToBroker, ["a"; 2]);
        assert!(admits(&mut admitted, announced(LIMIT / 2)) && admits(&mut holder, announced(LIMIT / 2)));
        admitted.tenant.account.set_limit(0);
        assert!(admits(&mut admitted, Held::new(0, LIMIT / 4).awaiting(LIMIT / 4)));
    }

    #[test]
    fn a_connection_that_cannot_finish_passes_the_turn_on_while_the_excess_is_small() {
        for direction in [Direction::ToBroker, Direction::ToClient] {
            let [mut stalled, mut backlogged, mut next, mut last] = shares(direction, ["a"; 4]);
            assert!(admits(&mut stalled, announced(LIMIT)));
            assert!(!admits(&mut backlogged, Held::new(FLOOR_BYTES, 0).awaiting(LIMIT)));
            assert!(!admits(&mut next, announced(LIMIT)));
            assert!(!admits(&mut stalled, announced(LIMIT).stalled(true)));
            assert!(admits(&mut next, announced(LIMIT)));
            assert!(!admits(&mut next, Held::new(LIMIT, 0).stalled(true)));
            assert!(!admits(&mut last, announced(LIMIT)));
        }
    }

    #[test]
    fn half_messages_above_the_limit_complete_one_at_a_time() {
        let [mut first, mut second, mut small] = shares(Direction::ToBroker, ["a"; 3]);
        let (tenant, half) = (first.tenant.clone(), Held::new(0, LIMIT));
        assert!(admits(&mut first, half), "it has the turn");
        assert!(!admits(&mut second, half));
        assert!(admits(&mut small, Held::new(100, 0)), "small holdings need no turn");
        assert!(admits(&mut Share::new(tenant.clone(), Direction::ToClient), half), "each direction has its own turn");

        first.note_complete();
        assert!(admits(&mut first, half), "the complete message was on another channel");
        first.note_complete();
        assert!(!admits(&mut first, Held::new(8 * LIMIT, FLOOR_BYTES)), "its message must leave first");
        assert!(!admits(&mut second, half));
        assert!(!admits(&mut first, announced(LIMIT)), "its next message waits behind the other connection");
        assert!(admits(&mut second, half));

        drop((first, second, small));
        assert_eq!(tenant.account.used(), 0);
    }

    #[test]
    fn virtual_hosts_wait_for_each_other_only_far_above_the_limit() {
        let [mut first, mut second] = shares(Direction::ToBroker, ["a", "b"]);
        assert!(admits(&mut first, Held::new(0, 8 * LIMIT)));
        assert!(admits(&mut second, announced(2 * LIMIT)));
        assert!(!admits(&mut second, announced(8 * LIMIT)));
        assert!(first.has_overstayed(Duration::ZERO, false) && !second.has_overstayed(Duration::ZERO, false));
        assert!(!admits(&mut first, Held::new(8 * LIMIT, 0).stalled(true)));
        assert!(admits(&mut second, announced(8 * LIMIT)), "a blocked virtual host holds up no other");
    }

    #[test]
    fn stuck_consumers_hold_up_another_virtual_host_only_at_twice_the_limit() {
        let [mut first, mut second, mut third] = shares(Direction::ToClient, ["a", "b", "c"]);
        first.tenant.account.set_limit(10 * LIMIT);
        for stuck in [&mut first, &mut second] {
            assert!(admits(stuck, announced(9 * LIMIT)));
            assert!(!admits(stuck, Held::new(9 * LIMIT, 0).stalled(true)));
        }
        assert!(!admits(&mut third, announced(9 * LIMIT)));
    }

    #[test]
    fn turns_and_reservations_have_a_deadline_only_while_others_wait() {
        let mut all = shares(Direction::ToBroker, ["a"; 3]);
        let late = |all: &mut [Share; 3], excused| all.each_mut().map(|it| it.has_overstayed(Duration::ZERO, excused));
        assert!(all[..2].iter_mut().all(|share| admits(share, announced(LIMIT / 2))));
        assert_eq!(late(&mut all, false), [false; 3]);
        assert!(!admits(&mut all[2], announced(LIMIT / 2)));
        assert_eq!(late(&mut all, true), [false; 3]);
        assert_eq!(late(&mut all, false), [true, true, false]);
    }
}
