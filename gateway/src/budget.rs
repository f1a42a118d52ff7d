//! The memory for messages that all connections share.
//!
//! Messages are held whole, so stopping every reader at the limit could leave the memory full of half messages that never
//! complete. Instead, while the budget is exhausted, one connection per direction at a time has the *turn*: it reads until one
//! message or transaction is complete, waits until that has left the gateway, and passes the turn on. Connections that hold
//! almost nothing need no turn, so heartbeats, acknowledgements and small messages keep flowing. A connection that could not
//! use the turn does not queue for it.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// A connection that holds less than this in one direction may always read once more.
const FLOOR_BYTES: usize = 16 << 10;

/// How often the holder of a turn checks whether the budget has room again. Only it needs to: the others wait for the turn.
const RECHECK: Duration = Duration::from_millis(20);

pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    /// By [`Direction`]. The mutex is fair, and each holder or waiter has a clone of its `Arc`.
    turns: [Arc<Mutex<()>>; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    ToBroker,
    ToClient,
}

/// What one connection holds in one direction, in bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Held {
    /// Of whole messages, which leave without further reading.
    pub(crate) whole: usize,
    /// Of messages that have partly arrived.
    pub(crate) partial: usize,
    /// Whole messages cannot leave for now, so completing another one would free nothing.
    pub(crate) is_stalled: bool,
}

/// One connection's use of the budget in one direction. Dropping it gives everything back.
pub(crate) struct Share {
    budget: Arc<Budget>,
    direction: Direction,
    charged: usize,
    turn: Turn,
}

enum Turn {
    None,
    Waiting(Pin<Box<dyn Future<Output = OwnedMutexGuard<()>> + Send>>),
    Holding { _guard: OwnedMutexGuard<()>, since: Instant, is_used: bool },
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), turns: Default::default() })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn share(self: &Arc<Self>, direction: Direction) -> Share {
        Share { budget: self.clone(), direction, charged: 0, turn: Turn::None }
    }
}

impl Share {
    /// Records what is held, and returns whether more may be read. The task is woken when it gets the turn.
    pub(crate) fn admits(&mut self, context: &mut Context<'_>, held: Held) -> bool {
        self.charge(held.whole + held.partial);
        if self.charged < FLOOR_BYTES || self.budget.used() <= self.budget.limit {
            self.turn = Turn::None;
            return true;
        }
        loop {
            match &mut self.turn {
                // A consumer that does not read keeps a used turn, which bounds the memory, until its send timeout.
                Turn::Holding { is_used: true, .. } if held.is_stalled && self.direction == Direction::ToClient => {
                    return false;
                }
                _ if held.is_stalled => {
                    self.turn = Turn::None;
                    return false;
                }
                Turn::None | Turn::Waiting(_) if held.whole >= FLOOR_BYTES => {
                    self.turn = Turn::None;
                    return false;
                }
                Turn::None => self.turn = Turn::Waiting(Box::pin(self.mutex().clone().lock_owned())),
                Turn::Waiting(lock) => match lock.as_mut().poll(context) {
                    Poll::Ready(_guard) => self.turn = Turn::Holding { _guard, since: Instant::now(), is_used: false },
                    Poll::Pending => return false,
                },
                Turn::Holding { is_used: true, .. } if held.whole < FLOOR_BYTES => self.turn = Turn::None,
                Turn::Holding { is_used, .. } => return !*is_used,
            }
        }
    }

    pub(crate) fn has_turn(&self) -> bool {
        matches!(self.turn, Turn::Holding { .. })
    }

    /// A message, transaction or other request is complete.
    pub(crate) fn note_complete(&mut self) {
        if let Turn::Holding { is_used, .. } = &mut self.turn {
            *is_used = true;
        }
    }

    /// When to call [`Self::admits`] again even if nothing has happened.
    pub(crate) fn recheck_at(&self) -> Option<Instant> {
        self.has_turn().then(|| Instant::now() + RECHECK)
    }

    /// Whether this connection has kept others waiting for `limit`. The time starts again while it is `excused`.
    pub(crate) fn has_overstayed(&mut self, limit: Duration, excused: bool) -> bool {
        // The budget and the holder account for two references.
        let others_wait = Arc::strong_count(self.mutex()) > 2;
        let Turn::Holding { since, is_used, .. } = &mut self.turn else { return false };
        let awaits_commit = *is_used && self.direction == Direction::ToBroker;
        if excused || awaits_commit || !others_wait {
            *since = Instant::now();
        }
        since.elapsed() >= limit
    }

    /// Moves the charge to a new share, for memory that outlives the connection. The turn is passed on.
    pub(crate) fn detach(&mut self) -> Self {
        self.turn = Turn::None;
        let mut share = self.budget.share(self.direction);
        share.charged = std::mem::take(&mut self.charged);
        share
    }

    fn charge(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.charged, bytes);
        if bytes != before {
            // Wraps around to a subtraction.
            self.budget.used.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    fn mutex(&self) -> &Arc<Mutex<()>> {
        &self.budget.turns[self.direction as usize]
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.charge(0);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const LIMIT: usize = 1 << 20;

    fn admits(share: &mut Share, whole: usize, partial: usize) -> bool {
        share.admits(&mut Context::from_waker(Waker::noop()), Held { whole, partial, is_stalled: false })
    }

    #[test]
    fn a_connection_that_cannot_finish_neither_keeps_nor_awaits_the_turn() {
        for direction in [Direction::ToBroker, Direction::ToClient] {
            let budget = Budget::new(LIMIT);
            let [mut stalled, mut backlogged, mut healthy] = [(); 3].map(|()| budget.share(direction));
            assert!(admits(&mut stalled, 0, 2 * LIMIT));
            assert!(!admits(&mut backlogged, FLOOR_BYTES, 0));
            assert!(!admits(&mut healthy, 0, LIMIT));
            let held = Held { whole: 0, partial: 2 * LIMIT, is_stalled: true };
            assert!(!stalled.admits(&mut Context::from_waker(Waker::noop()), held));
            assert!(admits(&mut healthy, 0, LIMIT));
        }
    }

    #[test]
    fn half_messages_above_the_limit_complete_one_at_a_time() {
        let budget = Budget::new(LIMIT);
        let [mut first, mut second, mut small] = [(); 3].map(|()| budget.share(Direction::ToBroker));
        assert!(admits(&mut second, 0, LIMIT));
        assert!(admits(&mut first, 0, LIMIT), "it has the turn");
        assert!(!admits(&mut second, 0, LIMIT));
        assert!(admits(&mut small, 100, 0), "small holdings need no turn");
        assert!(admits(&mut budget.share(Direction::ToClient), 0, LIMIT), "each direction has its own turn");

        first.note_complete();
        assert!(!admits(&mut first, 8 * LIMIT, FLOOR_BYTES), "its message must leave first");
        assert!(!admits(&mut second, 0, LIMIT));
        assert!(!admits(&mut first, 0, FLOOR_BYTES), "its next message waits behind the other connection");
        assert!(admits(&mut second, 0, LIMIT));

        drop((first, second, small));
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_turn_is_limited_only_while_others_wait() {
        let budget = Budget::new(LIMIT);
        let [mut holder, mut waiter] = [(); 2].map(|()| budget.share(Direction::ToBroker));
        let limit = Duration::from_secs(1);
        let age = |share: &mut Share| {
            let Turn::Holding { since, .. } = &mut share.turn else { panic!("it has no turn") };
            *since -= limit;
        };
        assert!(admits(&mut holder, 0, 2 * LIMIT));
        age(&mut holder);
        assert!(!holder.has_overstayed(limit, false));
        assert!(!admits(&mut waiter, 0, LIMIT));
        age(&mut holder);
        assert!(!holder.has_overstayed(limit, true));
        age(&mut holder);
        assert!(holder.has_overstayed(limit, false));
    }
}
