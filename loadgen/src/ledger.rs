//! The ledger of a run, shared by publishers, consumers and fault injectors. This module adds the clock and the lock to
//! the accounting in [`book`].

mod book;

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde::Serialize;
use understudy_record::Body;

use crate::stamp::Stamp;
use crate::wait;
use book::Book;
pub use book::MAX_MESSAGES;
pub(crate) use book::{Arrival, Outcome};

/// Identifies a publisher across reconnections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ProducerId(pub u32);

/// A producer's message number, starting at 0. A republished message gets a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Sequence(pub u64);

/// A consumer's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u32);

/// AMQP does not reply to acknowledgements. One counts as processed if the broker still sent data this long after it.
const ACK_GRACE: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Tracks every message of a run. Clones share the same ledger.
#[derive(Clone, Debug)]
pub struct Ledger(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    run: u64,
    origin: Instant,
    /// The number of failures in the book, readable without the lock.
    failures: AtomicUsize,
    book: Mutex<Book>,
}

impl Default for Ledger {
    fn default() -> Self {
        Self::new()
    }
}

impl Ledger {
    pub fn new() -> Self {
        Self::with_ack_grace(ACK_GRACE)
    }

    /// An acknowledgement counts as processed if the broker still sent data `grace` after it.
    pub fn with_ack_grace(grace: Duration) -> Self {
        Self(Arc::new(Shared {
            run: rand::random(),
            origin: Instant::now(),
            failures: AtomicUsize::new(0),
            book: Mutex::new(Book::new(grace)),
        }))
    }

    /// Call this immediately after a kill, freeze or partition. Publishers measure their recovery from `at`. Messages
    /// acknowledged after `at`, or shortly before, may be redelivered if their connection was open at `at` and is then lost.
    pub fn note_failure(&self, at: Instant) {
        let at = at.saturating_duration_since(self.0.origin);
        let mut book = self.book();
        book.note_failure(at);
        self.0.failures.store(book.failures().len(), Ordering::Release);
    }

    /// The number of confirmed messages that have not been delivered yet.
    pub fn undelivered(&self) -> u64 {
        self.book().undelivered()
    }

    /// The number of messages whose first delivery came after that of a later message of the same publisher. It is a
    /// fault only if each publisher uses one queue with one consumer.
    pub fn reordered(&self) -> u64 {
        self.book().reordered()
    }

    /// Waits until every confirmed message is delivered. Returns `false` on timeout.
    pub async fn drained(&self, within: Duration) -> bool {
        wait::until(within, POLL_INTERVAL, || self.undelivered() == 0).await
    }

    /// The totals. They are final once the publishers have stopped and the queue is drained.
    pub fn account(&self) -> Account {
        self.book().account()
    }

    /// The times around the first duplicate, from the start of the run. If a message that was published well after the
    /// acknowledgement arrived on the same connection, the broker lost a committed acknowledgement. Otherwise, its
    /// commit may only have taken longer than the grace period.
    pub fn describe_first_duplicate(&self) -> Option<String> {
        self.book().describe_first_duplicate()
    }

    /// Whether a publisher of this run created the message.
    pub fn owns(&self, body: &Body) -> bool {
        Stamp::decode(body).is_some_and(|stamp| stamp.run == self.run())
    }

    pub(crate) fn run(&self) -> u64 {
        self.0.run
    }

    /// Time since the start of the run. All stamps and reports use this clock.
    #[inline]
    pub fn now(&self) -> Duration {
        self.0.origin.elapsed()
    }

    /// Converts `at` to the clock of [`Self::now`].
    pub fn time_of(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.0.origin)
    }

    pub(crate) fn failures_noted(&self) -> usize {
        self.0.failures.load(Ordering::Acquire)
    }

    pub(crate) fn failures_from(&self, first: usize) -> Vec<Duration> {
        self.book().failures().get(first..).unwrap_or_default().to_vec()
    }

    /// Callers record a whole batch under one lock.
    pub(crate) fn book(&self) -> MutexGuard<'_, Book> {
        self.0.book.lock().expect("no task panics while writing the ledger")
    }
}

/// Totals of a run, in messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Account {
    pub sent: u64,
    pub confirmed: u64,
    /// Nacked by the broker and republished as new messages.
    pub nacked: u64,
    /// Unconfirmed when their connection was lost, and republished as new messages.
    pub abandoned: u64,
    /// Delivered at least once.
    pub delivered: u64,
    /// Confirmed and never delivered.
    pub lost: u64,
    /// Repeated deliveries after a processed acknowledgement, or while the earlier delivery was still outstanding.
    pub duplicated: u64,
    /// Repeated deliveries whose earlier acknowledgement may have been lost in a failure.
    pub redelivered: u64,
    /// Nacked or abandoned messages that were delivered nevertheless.
    pub resent: u64,
    /// Repeated deliveries without the `redelivered` flag.
    pub unflagged: u64,
    /// Deliveries of messages that no publisher of this run sent.
    pub foreign: u64,
    pub lost_examples: Vec<(ProducerId, Sequence)>,
    pub duplicated_examples: Vec<(ProducerId, Sequence)>,
}

impl Account {
    /// Whether no message was lost or duplicated.
    pub fn is_clean(&self) -> bool {
        self.lost == 0 && self.duplicated == 0
    }

    /// All repeats that an application would see, including those that a lost connection explains. A transparent
    /// failover causes none.
    pub fn repeated(&self) -> u64 {
        self.duplicated + self.redelivered + self.resent
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut row = |what: &str, count: u64, note: &str| writeln!(f, "  {what:<12}{count:>12}  {note}");
        row("sent", self.sent, "")?;
        row("confirmed", self.confirmed, "")?;
        row("delivered", self.delivered, "")?;
        row("lost", self.lost, "confirmed, never delivered")?;
        row("duplicated", self.duplicated, "delivered again with no failure to explain it")?;
        row("redelivered", self.redelivered, "delivered again, unacknowledged at a failure")?;
        row("abandoned", self.abandoned, "unconfirmed at a failure, republished as new messages")?;
        row("resent", self.resent, "republished, but the original was also delivered")?;
        if self.nacked > 0 {
            row("nacked", self.nacked, "rejected by the broker, republished as new messages")?;
        }
        row("unflagged", self.unflagged, "delivered again without the redelivered flag")?;
        if self.foreign > 0 {
            row("foreign", self.foreign, "delivered, but not published by this run")?;
        }
        Ok(())
    }
}
