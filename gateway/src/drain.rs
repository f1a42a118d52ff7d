//! The schedule of a graceful shutdown.

use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub(crate) struct Drain {
    began: Instant,
    timeout: Duration,
    accept_delay: Duration,
}

impl Drain {
    pub(crate) fn begin(timeout: Duration, accept_delay: Duration) -> Self {
        Self { began: Instant::now(), timeout, accept_delay }
    }

    pub(crate) fn stops_accepting_at(&self) -> Instant {
        self.began + self.accept_delay
    }

    /// When one connection begins to close: at random, so that clients do not all reconnect together, and early enough
    /// for its work to be acknowledged and confirmed.
    pub(crate) fn pick_closing_time(&self) -> Instant {
        let (first, last) = (self.stops_accepting_at(), self.began + self.timeout.mul_f64(0.5));
        first + (last - first).mul_f64(rand::random())
    }

    /// How long a closing connection waits for a moment at which its client holds no message, before deliveries are stopped.
    pub(crate) fn idle_wait(&self) -> Duration {
        self.timeout / 10
    }

    /// When sessions are closed even if acknowledgements or confirms are outstanding.
    pub(crate) fn stops_waiting_at(&self) -> Instant {
        self.began + self.timeout.mul_f64(0.85)
    }

    /// When connections are closed even if their work is not committed.
    pub(crate) fn forces_at(&self) -> Instant {
        self.began + self.timeout.mul_f64(0.95)
    }

    pub(crate) fn ends_at(&self) -> Instant {
        self.began + self.timeout
    }
}
