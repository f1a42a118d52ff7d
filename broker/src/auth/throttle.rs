//! Limits the cost of logins. Refusals are delayed, and only a few passwords are hashed at once. An address that fails
//! repeatedly has its log entries suppressed, and waits in a separate queue so that it cannot delay other clients.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{LOG_TARGET, Peer};

/// The number of failures logged per address in each [`WINDOW`].
const LOGGED_PER_WINDOW: u32 = 5;

const WINDOW: Duration = Duration::from_secs(60);

/// The number of addresses that are counted separately. Further addresses share one count.
const MAX_ADDRESSES: usize = 1024;

/// Counts failures by address, and limits how many are logged.
#[derive(Default)]
pub(crate) struct FailureLog(Mutex<HashMap<Option<IpAddr>, Count>>);

struct Count {
    since: Instant,
    failures: u32,
}

/// Whether and how to log a failure.
#[derive(Debug, PartialEq, Eq)]
enum Logging {
    Log,
    /// The last entry in this window. Further failures are only counted.
    LogAsLast,
    /// The first entry after a window in which this many failures were not logged.
    LogAfter(u32),
    Skip,
}

impl Logging {
    /// The suffix of the log message, or `None` to log nothing.
    fn remark(self) -> Option<String> {
        match self {
            Self::Log => Some(String::new()),
            Self::LogAsLast => Some("; further failures from this address are not logged for a minute".into()),
            Self::LogAfter(skipped) => Some(format!("; {skipped} earlier failures were not logged")),
            Self::Skip => None,
        }
    }
}

impl FailureLog {
    /// Logs a failed connection, unless its address has exceeded the limit.
    pub(crate) fn log(&self, peer: &Peer, what: &str) {
        if let Some(remark) = self.note(peer.ip(), Instant::now()).remark() {
            tracing::info!(target: LOG_TARGET, %peer, "{what}{remark}");
        }
    }

    fn note(&self, ip: Option<IpAddr>, now: Instant) -> Logging {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if counts.len() >= MAX_ADDRESSES && !counts.contains_key(&ip) {
            counts.retain(|_, count| now.duration_since(count.since) < WINDOW);
        }
        let ip = if counts.len() >= MAX_ADDRESSES && !counts.contains_key(&ip) { None } else { ip };
        let count = counts.entry(ip).or_insert(Count { since: now, failures: 0 });
        if now.duration_since(count.since) >= WINDOW {
            let skipped = count.failures.saturating_sub(LOGGED_PER_WINDOW);
            *count = Count { since: now, failures: 1 };
            return if skipped > 0 { Logging::LogAfter(skipped) } else { Logging::Log };
        }
        count.failures = count.failures.saturating_add(1);
        match count.failures {
            ..LOGGED_PER_WINDOW => Logging::Log,
            LOGGED_PER_WINDOW => Logging::LogAsLast,
            _ => Logging::Skip,
        }
    }

    /// Whether the address has reached [`LOGGED_PER_WINDOW`] failures in its current window.
    fn fails_often(&self, ip: Option<IpAddr>, now: Instant) -> bool {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fails = |count: &Count| count.failures >= LOGGED_PER_WINDOW && now.duration_since(count.since) < WINDOW;
        counts.get(&ip).is_some_and(fails)
    }
}

/// The limit on concurrent password checks, regardless of the number of processors. Each takes up to 64 MiB.
const MAX_HASHES: usize = 4;

/// The number of characters of a refused user name that are logged.
const MAX_LOGGED_NAME_CHARS: usize = 64;

pub(crate) struct Throttle {
    failures: FailureLog,
    delay: Duration,
    /// The hashing slots. A hash with the default parameters takes tens of milliseconds of CPU time and 19 MiB.
    hashing: Arc<Semaphore>,
    repeat_offenders: Arc<Semaphore>,
}

/// A slot for hashing one password.
pub(super) struct HashingTurn {
    _own: Option<OwnedSemaphorePermit>,
    _turn: Option<OwnedSemaphorePermit>,
}

impl Throttle {
    pub(crate) fn new(delay: Duration) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Self {
            failures: FailureLog::default(),
            delay,
            hashing: Semaphore::new((processors / 2).clamp(1, MAX_HASHES)).into(),
            repeat_offenders: Semaphore::new(1).into(),
        }
    }

    /// Waits for a slot in arrival order. Of all logins from addresses that fail often, only one competes at a time.
    pub(super) async fn turn(&self, peer: &Peer) -> HashingTurn {
        let own = match self.failures.fails_often(peer.ip(), Instant::now()) {
            true => self.repeat_offenders.clone().acquire_owned().await.ok(),
            false => None,
        };
        HashingTurn { _own: own, _turn: self.hashing.clone().acquire_owned().await.ok() }
    }

    /// Logs the refusal, subject to the limit per address, and waits for the login failure delay.
    pub(super) async fn refuse(&self, peer: &Peer, user: &str, reason: &str) {
        if let Some(remark) = self.failures.note(peer.ip(), Instant::now()).remark() {
            // The name is untrusted, so truncate and escape it.
            let user: String = user.chars().take(MAX_LOGGED_NAME_CHARS).collect();
            tracing::warn!(target: LOG_TARGET, %peer, ?user, "login refused: {reason}{remark}");
        }
        tokio::time::sleep(self.delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, last]))
    }

    #[test]
    fn an_address_is_logged_a_few_times_a_minute() {
        let (failures, start) = (FailureLog::default(), Instant::now());
        let logged: Vec<_> = (0..1000).map(|_| failures.note(ip(1), start)).collect();
        assert_eq!(logged.iter().filter(|logging| **logging != Logging::Skip).count(), LOGGED_PER_WINDOW as usize);
        assert_eq!(logged[LOGGED_PER_WINDOW as usize - 1], Logging::LogAsLast);
        assert_eq!(failures.note(ip(2), start), Logging::Log, "another is not concerned");
        assert_eq!(failures.note(ip(1), start + WINDOW), Logging::LogAfter(995));
        assert_eq!(failures.note(ip(1), start + WINDOW), Logging::Log);
        assert_eq!(failures.note(ip(2), start + WINDOW), Logging::Log);
    }

    #[test]
    fn the_number_of_tracked_addresses_is_bounded() {
        let (failures, start) = (FailureLog::default(), Instant::now());
        let logged = (0..100_000u32).filter(|number| {
            let ip = IpAddr::from(number.to_be_bytes());
            failures.note(Some(ip), start) != Logging::Skip
        });
        assert_eq!(logged.count(), MAX_ADDRESSES + LOGGED_PER_WINDOW as usize);
        assert!(failures.0.lock().unwrap().len() <= MAX_ADDRESSES + 1);
        // The counts expire after a minute.
        failures.note(ip(1), start + WINDOW);
        assert_eq!(failures.0.lock().unwrap().len(), 1);
    }

    #[test]
    fn repeated_failures_are_remembered_for_a_minute() {
        let (failures, start) = (FailureLog::default(), Instant::now());
        (1..LOGGED_PER_WINDOW).for_each(|_| _ = failures.note(ip(1), start));
        assert!(!failures.fails_often(ip(1), start));
        failures.note(ip(1), start);
        assert!(failures.fails_often(ip(1), start));
        assert!(!failures.fails_often(ip(2), start));
        assert!(!failures.fails_often(ip(1), start + WINDOW));
    }

    /// Of ten concurrent guesses from one address, only one is served before another client's login.
    #[tokio::test]
    async fn repeated_failures_do_not_delay_other_addresses() {
        let throttle = Throttle { hashing: Semaphore::new(1).into(), ..Throttle::new(Duration::ZERO) };
        let peer = |last| Peer::plain((ip(last).unwrap(), 4711).into());
        (0..LOGGED_PER_WINDOW).for_each(|_| _ = throttle.failures.note(ip(1), Instant::now()));
        let first = throttle.turn(&peer(3)).await;
        let served = Mutex::new(Vec::new());
        let login = async |last| {
            let turn = throttle.turn(&peer(last)).await;
            served.lock().unwrap().push(last);
            drop(turn);
        };
        let guesses = futures::future::join_all((0..10).map(|_| login(1)));
        futures::future::join3(guesses, login(2), async { drop(first) }).await;
        let served = served.into_inner().unwrap();
        assert_eq!(served.iter().position(|last| *last == 2), Some(1), "{served:?}");
    }
}
