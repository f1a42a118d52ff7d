//! Limits the network, disk and CPU use of catch-ups. They share one token bucket, first come, first served, and take
//! turns while there is live traffic. Live records are not limited.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use understudy_record::Index;

/// How long unused bandwidth is saved. A chunk that is late by less than this does not lower the average rate.
const CREDIT: Duration = Duration::from_millis(50);

/// During live traffic, catch-ups pause after each chunk for this share of the time that it took. A chunk takes longer
/// on a busy primary, so catch-ups yield more there.
const PAUSE_SHARE: f64 = 0.25;

/// The upper bound of that pause. A replica protects no messages until it is in sync, and on a busy machine most of a
/// chunk's time is spent waiting for the core thread.
const MAX_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct Bandwidth {
    /// Bytes per second. `None` means no limit.
    limit: Option<NonZeroU64>,
    /// The time by which all bytes granted so far are paid for at that rate.
    passed: Mutex<Option<Instant>>,
    /// The log's last index when the latest chunk was prepared.
    seen: AtomicU64,
    /// Whether records were written between the last two chunks.
    is_live: AtomicBool,
    turn: tokio::sync::Mutex<()>,
}

impl Bandwidth {
    pub(crate) fn new(limit: Option<NonZeroU64>) -> Self {
        let (passed, seen, is_live) = (Mutex::new(None), AtomicU64::new(0), AtomicBool::new(false));
        Self { limit, passed, seen, is_live, turn: tokio::sync::Mutex::new(()) }
    }

    /// Another budget with the same limit.
    pub(crate) fn separate(&self) -> Self {
        Self::new(self.limit)
    }

    /// Reserves `bytes`, and returns the earliest time at which they may be sent.
    fn grant(&self, now: Instant, bytes: usize) -> Instant {
        let Some(limit) = self.limit else { return now };
        let mut passed = self.passed.lock().unwrap_or_else(PoisonError::into_inner);
        let earliest = now.checked_sub(CREDIT).unwrap_or(now);
        let start = passed.map_or(earliest, |passed| passed.max(earliest));
        *passed = Some(start + Duration::from_secs_f64(bytes as f64 / limit.get() as f64));
        start.max(now)
    }

    /// Records the log's last index as of a chunk. A change since the previous chunk shows live traffic.
    pub(crate) fn note(&self, last: Index) {
        let before = self.seen.swap(last.0, Ordering::Relaxed);
        self.is_live.store(before != last.0, Ordering::Relaxed);
    }

    /// Prepares a chunk. During live traffic, chunks that are not `urgent` take turns, with a pause after each.
    pub(crate) async fn make<T>(&self, urgent: bool, making: impl Future<Output = T>) -> T {
        if urgent || !self.is_live.load(Ordering::Relaxed) {
            return making.await;
        }
        let _turn = self.turn.lock().await;
        let begun = Instant::now();
        let made = making.await;
        tokio::time::sleep(begun.elapsed().mul_f64(PAUSE_SHARE).min(MAX_PAUSE)).await;
        made
    }

    pub(crate) async fn pass(&self, bytes: usize) {
        let now = Instant::now();
        let at = self.grant(now, bytes);
        if at > now {
            tokio::time::sleep_until(at.into()).await;
        }
    }

    /// Like [`Self::pass`], but blocks the thread.
    pub(crate) fn pass_blocking(&self, bytes: usize) {
        let now = Instant::now();
        std::thread::sleep(self.grant(now, bytes).saturating_duration_since(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_share_the_limit_and_saved_credit_is_bounded() {
        let bandwidth = Bandwidth::new(NonZeroU64::new(1000));
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        assert_eq!(bandwidth.grant(at(0), 150), at(0), "50 ms of credit");
        assert_eq!(bandwidth.grant(at(0), 100), at(100));
        assert_eq!(bandwidth.grant(at(150), 100), at(200), "behind what was granted to others");
        assert_eq!(bandwidth.grant(at(10_000), 150), at(10_000));
        assert_eq!(bandwidth.grant(at(10_000), 1), at(10_100), "ten idle seconds give no ten seconds' bytes");
    }

    #[tokio::test]
    async fn chunks_take_turns_during_live_traffic() {
        let bandwidth = Bandwidth::new(None);
        let at_once = async |urgent| {
            let (now, most) = (AtomicU64::new(0), AtomicU64::new(0));
            let work = || async {
                most.fetch_max(now.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                now.fetch_sub(1, Ordering::Relaxed);
            };
            tokio::join!(bandwidth.make(urgent, work()), bandwidth.make(urgent, work()));
            most.into_inner()
        };
        assert_eq!(at_once(false).await, 2);
        bandwidth.note(Index(7));
        assert_eq!(at_once(true).await, 2, "publishers are blocked");
        assert_eq!(at_once(false).await, 1, "records are being written");
        bandwidth.note(Index(7));
        assert_eq!(at_once(false).await, 2, "none was written meanwhile");
    }

    #[test]
    fn without_a_limit_nothing_waits() {
        let bandwidth = Bandwidth::new(None);
        let now = Instant::now();
        assert_eq!(bandwidth.grant(now, usize::MAX), now);
        assert_eq!(bandwidth.grant(now, usize::MAX), now);
    }
}
