//! Limits how many passwords one address may try, and tells a new login from a repeated one.
//!
//! Every request carries its password, and many clients may share an address. So the limit counts different credentials, not
//! requests, and does not apply to credentials that have just worked from that address. A client with one outdated password
//! therefore locks nobody out.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http::StatusCode;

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
}

#[derive(Default)]
struct Tables {
    guesses: HashMap<Option<IpAddr>, (Instant, HashSet<u64>)>,
    last_used: HashMap<u64, Instant>,
}

/// Credentials that may be checked.
pub(crate) struct Attempt {
    address: Option<IpAddr>,
    digest: u64,
    at: Instant,
}

impl Logins {
    pub(crate) fn begin(&self, address: IpAddr, user: &str, password: &[u8]) -> Result<Attempt> {
        self.begin_at(address, user, password, Instant::now())
    }

    /// Returns whether this begins a login.
    pub(crate) fn succeed(&self, Attempt { address, digest, at }: Attempt) -> bool {
        let mut tables = self.tables();
        tables.guesses.entry(address).and_modify(|(_, guesses)| _ = guesses.remove(&digest));
        let is_new = !tables.is_logged_in(digest, at);
        if is_new {
            tables.last_used.retain(|_, used| at.duration_since(*used) < IDLE);
        }
        if !is_new || tables.last_used.len() < MAX_ENTRIES {
            tables.last_used.insert(digest, at);
        }
        is_new
    }

    fn begin_at(&self, address: IpAddr, user: &str, password: &[u8], at: Instant) -> Result<Attempt> {
        let (digest, mut address) = (self.hasher.hash_one((address, user, password)), Some(address));
        let mut tables = self.tables();
        if tables.is_logged_in(digest, at) {
            return Ok(Attempt { address, digest, at });
        }
        tables.guesses.retain(|_, (since, guesses)| !guesses.is_empty() && at.duration_since(*since) < WINDOW);
        if tables.guesses.len() >= MAX_ENTRIES && !tables.guesses.contains_key(&address) {
            address = None;
        }
        let (_, guesses) = tables.guesses.entry(address).or_insert_with(|| (at, HashSet::new()));
        if guesses.len() >= MAX_GUESSES && !guesses.contains(&digest) {
            let reason = "too many failed logins from this address; try again in a minute";
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_requests", reason));
        }
        guesses.insert(digest);
        Ok(Attempt { address, digest, at })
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
        let begin =
            |host: u8, password: &str, at| logins.begin_at([10, 0, 0, host].into(), "u", password.as_bytes(), at);
        assert!(logins.succeed(begin(1, "right", start).unwrap()));
        for _ in 0..100 {
            begin(1, "outdated", start).unwrap();
        }
        let allowed = (0..100).filter(|guess| begin(1, &guess.to_string(), start).is_ok()).count();
        assert_eq!(allowed, MAX_GUESSES - 1);

        assert!(!logins.succeed(begin(1, "right", start).unwrap()), "the login continues");
        assert!(begin(1, "another", start).is_err());
        assert!(begin(2, "another", start).is_ok());
        assert!(begin(1, "another", start + WINDOW).is_ok());
        assert!(logins.succeed(begin(1, "right", start + IDLE).unwrap()), "a new login");
    }
}
