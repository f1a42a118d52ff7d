//! The times at which the messages of a fixed rate are due, and a thread that signals them. Tokio's timer fires up to
//! 2 ms late, which is more than the latencies to be measured.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::ledger::Ledger;

/// Messages are sent in bursts at this interval. Each step costs two wake-ups on the machine that is measured.
const STEP: Duration = Duration::from_micros(500);
const STEPS_PER_SECOND: u128 = 1_000_000_000 / STEP.as_nanos();

/// The thread ends at the first step after this is dropped.
pub(super) struct Schedule {
    times: Times,
    due: Arc<Notify>,
}

#[derive(Clone, Copy)]
struct Times {
    from: Duration,
    /// Messages per second, at least 1.
    rate: u128,
}

impl Schedule {
    /// `from` is on the ledger's clock.
    pub(super) fn start(ledger: Ledger, from: Duration, rate: u64) -> io::Result<Self> {
        let (times, due) = (Times { from, rate: rate.max(1).into() }, Arc::new(Notify::new()));
        let signal = Arc::downgrade(&due);
        std::thread::Builder::new().name("schedule".to_owned()).spawn(move || {
            loop {
                let now = ledger.now();
                std::thread::sleep(times.due_time(times.due_by(now).saturating_add(1)).saturating_sub(now));
                let Some(due) = signal.upgrade() else { return };
                due.notify_one();
            }
        })?;
        Ok(Self { times, due })
    }

    /// Returns when further messages have become due. Cancel-safe.
    pub(super) async fn next_step(&self) {
        self.due.notified().await;
    }

    /// The number of messages that are due by `now`.
    pub(super) fn due_by(&self, now: Duration) -> u64 {
        self.times.due_by(now)
    }

    /// When the message with this number, counted from 1, is due.
    pub(super) fn due_time(&self, number: u64) -> Duration {
        self.times.due_time(number)
    }
}

impl Times {
    fn due_by(self, now: Duration) -> u64 {
        let steps = now.saturating_sub(self.from).as_nanos() / STEP.as_nanos();
        u64::try_from(steps * self.rate / STEPS_PER_SECOND).unwrap_or(u64::MAX)
    }

    fn due_time(self, number: u64) -> Duration {
        let steps = (u128::from(number) * STEPS_PER_SECOND).div_ceil(self.rate);
        self.from + STEP * u32::try_from(steps).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_due_exactly_from_its_time() {
        for rate in [1, 7, 2000, 140_001] {
            let times = Times { from: Duration::from_millis(3), rate };
            for number in 1..300 {
                let due = times.due_time(number);
                assert!(times.due_by(due) >= number && times.due_by(due - Duration::from_nanos(1)) < number);
            }
            assert_eq!(u128::from(times.due_by(Duration::from_millis(1003))), rate);
        }
    }
}
