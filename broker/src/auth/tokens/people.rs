//! Remembers who is behind the user names of single sign-on. Many providers' subjects are opaque, and a lock-out needs the exact
//! name. The list is only in this process's memory.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use understudy_management::Person;

use super::Verified;
use crate::auth::LOG_TARGET;

/// Beyond this number, the person who has been away longest is forgotten.
const MAX_PEOPLE: usize = 4096;

/// The latest readable names that are kept for each.
const MAX_NAMES: usize = 8;

/// By user name: the readable names, and the time of the last login.
type Known = HashMap<String, (Vec<String>, Instant)>;

#[derive(Default)]
pub(crate) struct People(Mutex<Known>);

impl People {
    /// Logs the names that are new.
    pub(crate) fn note_login(&self, Verified { user, known_as, .. }: &Verified) {
        let Some(names) = known_as else { return };
        let mut known: MutexGuard<'_, Known> = self.known();
        let (kept, at) = known.entry(user.clone()).or_insert_with(|| (Vec::new(), Instant::now()));
        *at = Instant::now();
        // The tokens of one person can have different claims.
        let new: Vec<String> = names.iter().filter(|name| !kept.contains(name)).cloned().collect();
        if !new.is_empty() {
            kept.extend(new);
            kept.drain(..kept.len().saturating_sub(MAX_NAMES));
            tracing::info!(target: LOG_TARGET, ?user, known_as = ?names.join(", "), "a token names this person");
        }
        if known.len() > MAX_PEOPLE
            && let Some(oldest) = known.iter().min_by_key(|(_, (_, at))| *at).map(|(user, _)| user.clone())
        {
            known.remove(&oldest);
        }
    }

    pub(crate) fn list(&self) -> Vec<Person> {
        self.known().iter().map(|(user, (names, _))| Person { name: user.clone(), known_as: names.clone() }).collect()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
