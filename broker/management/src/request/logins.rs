//! Limits how many passwords one address may try, and tells a new login from a repeated one.
//!
//! Every request carries its password, and many clients may share an address. So the limit counts different credentials, not
//! requests, and does not apply to credentials that have just worked from that address. A client with one outdated password
//! therefore locks nobody out.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http::StatusCode;
use tokio::sync::Notify;

use crate::error::{ApiError, Result};

/// Different credentials from one address that have failed, or are being checked, per [`WINDOW`].
const MAX_GUESSES: usize = 20;
const WINDOW: Duration = Duration::from_secs(60);

/// A login ends when its credentials have not been used for this long.
const IDLE: Duration = Duration::from_secs(600);

/// Entries in each table. Further addresses share one count, and further logins are logged with every request.
const MAX_ENTRIES: usize = 4096;

#[derive(Default)]
pub(crate) struct Logins {
    /// Keyed, so that the tables reveal no passwords.
    hasher: RandomState,
    tables: Mutex<Tables>,
    attempt_ended: Notify,
}

#[derive(Default)]
struct Tables {
    /// For each digest, whether it has failed. The others are being checked.
    guesses: HashMap<Option<IpAddr>, (Instant, HashMap<u64, bool>)>,
    last_used: HashMap<u64, Instant>,
}

/// Credentials that may be checked. They have failed if this is dropped without [`Self::succeed`].
pub(crate) struct Attempt<'a> {
    logins: &'a Logins,
    address: Option<IpAddr>,
    digest: u64,
    at: Instant,
}

impl Attempt<'_> {
    /// Returns whether this begins a login.
    pub(crate) fn succeed(self) -> bool {
        let mut tables = self.logins.tables();
        tables.guesses.entry(self.address).and_modify(|(_, guesses)| _ = guesses.remove(&self.digest));
        let is_new = !tables.is_logged_in(self.digest, self.at);
        if is_new {
            tables.last_used.retain(|_, used| self.at.duration_since(*used) < IDLE);
        }
        if !is_new || tables.last_used.len() < MAX_ENTRIES {
            tables.last_used.insert(self.digest, self.at);
        }
        is_new
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut tables = self.logins.tables();
        if let Some(has_failed) = tables.guesses.get_mut(&self.address).and_then(|(_, it)| it.get_mut(&self.digest)) {
            *has_failed = true;
        }
        self.logins.attempt_ended.notify_waiters();
    }
}

impl Logins {
    /// Waits while the credentials that are being checked could use up the address's guesses.
    pub(crate) async fn begin(&self, address: IpAddr, user: &str, password: &[u8]) -> Result<Attempt<'_>> {
        loop {
            let ended = self.attempt_ended.notified();
            match self.try_begin(address, user, password, Instant::now())? {
                Some(attempt) => return Ok(attempt),
                None => ended.await,
            }
        }
    }

    fn try_begin(&self, address: IpAddr, user: &str, password: &[u8], at: Instant) -> Result<Option<Attempt<'_>>> {
        let (digest, mut address) = (self.hasher.hash_one((address, user, password)), Some(address));
        let mut tables = self.tables();
        if !tables.is_logged_in(digest, at) {
            tables.guesses.retain(|_, (since, guesses)| !guesses.is_empty() && at.duration_since(*since) < WINDOW);
            if tables.guesses.len() >= MAX_ENTRIES && !tables.guesses.contains_key(&address) {
                address = None;
            }
            let (_, guesses) = tables.guesses.entry(address).or_insert_with(|| (at, HashMap::new()));
            if guesses.len() >= MAX_GUESSES && !guesses.contains_key(&digest) {
                let reason = "too many failed logins from this address; try again in a minute";
                let refusal = ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_requests", reason);
                return if guesses.values().all(|has_failed| *has_failed) { Err(refusal) } else { Ok(None) };
            }
            guesses.entry(digest).or_insert(false);
        }
        Ok(Some(Attempt { logins: self, address, digest, at }))
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tables {
    fn is_logged_in(&self, digest: u64, now: Instant) -> bool {
        self.last_used.get(&digest).is_some_and(|used| now.duration_since(*used) < IDLE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessing_is_limited_without_locking_out_those_who_are_logged_in() {
        let (logins, start) = (Logins::default(), Instant::now());
        let begin = |host: u8, password: &str, at| {
            logins.try_begin([10, 0, 0, host].into(), "u", password.as_bytes(), at).map(Option::unwrap)
        };
        assert!(begin(1, "right", start).unwrap().succeed());
        for _ in 0..100 {
            begin(1, "outdated", start).unwrap();
        }
        let allowed = (0..100).filter(|guess| begin(1, &guess.to_string(), start).is_ok()).count();
        assert_eq!(allowed, MAX_GUESSES - 1);

        assert!(!begin(1, "right", start).unwrap().succeed(), "the login continues");
        assert!(begin(1, "another", start).is_err());
        assert!(begin(2, "another", start).is_ok());
        assert!(begin(1, "another", start + WINDOW).is_ok());
        assert!(begin(1, "right", start + IDLE).unwrap().succeed(), "a new login");
    }

    #[test]
    fn credentials_that_are_being_checked_make_others_wait() {
        let logins = Logins::default();
        let begin = |user: usize| logins.try_begin([10, 0, 0, 1].into(), &user.to_string(), b"right", Instant::now());
        let mut checked: Vec<_> = (0..MAX_GUESSES).map(|user| begin(user).unwrap().unwrap()).collect();
        assert!(begin(MAX_GUESSES).unwrap().is_none());
        checked.pop().unwrap().succeed();
        assert!(begin(MAX_GUESSES).unwrap().is_some());
        drop(checked);
        assert!(begin(MAX_GUESSES + 1).is_err());
    }
}
