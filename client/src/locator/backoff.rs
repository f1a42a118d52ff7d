//! The pauses between repeated lookups and connection attempts.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The shortest pause, which bounds the rate of attempts however often the cluster changes.
const SHORTEST: Duration = Duration::from_millis(50);

/// The longest pause while there is no route to a primary.
const LONGEST_WHILE_SEARCHING: Duration = Duration::from_secs(1);

/// The longest pause otherwise.
const LONGEST: Duration = Duration::from_secs(10);

/// Pauses that double, and start again when the cluster changes.
#[derive(Clone)]
pub(super) struct Backoff {
    next: Duration,
    /// Whether there is no route. It is also marked as changed when a broker is lost or the primary changes.
    searching: watch::Receiver<bool>,
}

impl Backoff {
    pub(super) fn new(searching: watch::Receiver<bool>) -> Self {
        Self { next: SHORTEST, searching }
    }

    pub(super) fn reset(&mut self) {
        self.next = SHORTEST;
    }

    pub(super) async fn pause(&mut self) {
        let start = Instant::now();
        let longest = if *self.searching.borrow() { LONGEST_WHILE_SEARCHING } else { LONGEST };
        // The jitter spreads the attempts of processes that lost a broker at the same moment.
        let pause = self.next.min(longest).mul_f64(rand::random_range(0.75..=1.0));
        self.next = (self.next * 2).min(LONGEST);
        tokio::select! {
            () = sleep_until(start + pause) => {}
            Ok(()) = self.searching.changed() => self.reset(),
        }
        sleep_until(start + SHORTEST).await;
    }
}
