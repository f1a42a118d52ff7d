//! What the clients of a run do beyond publishing with confirms, consuming and purging.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::ledger::{
    DEAD, DUE, INBOX, INBOX_DEAD, LATE, MARKS, ONCE, OUTBOX, PILE, REFUSING, RING, RING_DEAD, TIMED, WORK,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    /// One channel works in transactions.
    pub(crate) transactions: bool,
    /// The share of messages that are sent in parts.
    pub(crate) large_share: f64,
    pub(crate) channels_per_connection: usize,
    /// Channels are closed and opened again while their connection stays.
    pub(crate) closes_channels: bool,
    /// Publishers send bursts to queues with a length limit.
    pub(crate) bounded_queues: bool,
    /// Whether the `drop-head` queue and the `reject-publish` queue have a consumer.
    pub(crate) bounded_consumers: [bool; 2],
    /// The most `basic.get`s that a drainer has unanswered.
    pub(crate) most_gets: usize,
    /// Dead-lettering is at least once, and its targets are declared late, so letters are retained until then.
    pub(crate) retains_letters: bool,
    /// Publishers keep replacing a bound queue of their own, so the topology changes while snapshots are read.
    pub(crate) changes_topology: bool,
    /// Publishers send messages through a delayed-message exchange, whose queue has a consumer.
    pub(crate) delays: bool,
}

impl Workload {
    pub(crate) fn of(rng: &mut StdRng) -> Self {
        let bounded_queues = rng.random_bool(0.35);
        Self {
            transactions: rng.random_bool(0.4),
            large_share: *[0.0, 0.0, 0.05, 0.3].choose(rng).unwrap_or(&0.0),
            channels_per_connection: *[1, 1, 3, 16].choose(rng).unwrap_or(&1),
            closes_channels: rng.random_bool(0.3),
            bounded_queues,
            bounded_consumers: [(); 2].map(|()| rng.random_bool(0.8) && bounded_queues),
            most_gets: if rng.random_bool(0.05) { 1 } else { 64 },
            retains_letters: rng.random_bool(0.25),
            changes_topology: rng.random_bool(0.2),
            delays: rng.random_bool(0.4),
        }
    }

    pub(crate) fn queues(self) -> Vec<&'static str> {
        let mut queues = vec![WORK[0], WORK[1], PILE, DEAD, TIMED, LATE, ONCE[0], ONCE[1], MARKS];
        if self.transactions {
            queues.extend([INBOX, INBOX_DEAD, OUTBOX]);
        }
        if self.bounded_queues {
            queues.extend([RING, RING_DEAD, REFUSING]);
        }
        queues.extend(self.delays.then_some(DUE));
        queues
    }
}
