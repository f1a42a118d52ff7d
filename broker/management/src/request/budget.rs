//! Shares the API's memory, request slots and processor time between users.
//!
//! A request reserves its estimated memory before it starts, and keeps it until its response is sent. No user gets more than half
//! of anything, so one user's requests wait for each other and not in front of anybody else's.
//!
//! The memory is divided so that no request waits for a part while it holds a later one: first the upload, then the handler, and
//! last the handler of another set. Changes have their own part, because they may wait for a commit while lists must still work.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;

use crate::error::{ApiError, Result};
use crate::request::held::hold;
use crate::request::load::Load;

/// The budget is a quarter of the process's memory limit, within these bounds.
const MIN_BYTES: u64 = 16 << 20;
const MAX_BYTES: u64 = 128 << 20;

/// Requests in progress, including those whose clients have gone.
const SLOTS: usize = 256;

/// One user's requests, in progress or waiting. Each holds one of a listener's 512 connections.
const MAX_REQUESTS_PER_USER: usize = 256;

/// A request that needs no more than this takes only a slot, and so never waits behind a large one.
const SLOT_BYTES: usize = 128 << 10;

pub(crate) struct Budget {
    requests: Pool,
    uploads: Pool,
    own: Handlers,
    of_sets: Handlers,
    computations: Turns,
    /// A hash takes 19 MiB, and an import may have a thousand.
    hashes: Turns,
}

struct Handlers {
    slots: Pool,
    reads: Pool,
    changes: Pool,
}

struct Pool {
    all: Arc<Semaphore>,
    size: usize,
    share_size: usize,
    /// By user, while one holds or awaits something.
    shares: Mutex<HashMap<String, Weak<Semaphore>>>,
}

/// Runs jobs on other threads, a few at a time. Users take turns.
pub struct Turns(Pool);

/// A part of the API's budget, which is returned when this is dropped.
#[derive(Debug)]
pub struct Reservation(Vec<OwnedSemaphorePermit>);

impl Reservation {
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Keeps the reservation until the last reference to the bytes is dropped, in whichever task that is.
    pub fn attach(self, bytes: Vec<u8>) -> Bytes {
        hold(bytes, self)
    }
}

impl Budget {
    pub(crate) fn new(memory_limit: u64) -> Self {
        let bytes = (memory_limit / 4).clamp(MIN_BYTES, MAX_BYTES) as usize;
        let handlers =
            || Handlers { slots: Pool::new(SLOTS), reads: Pool::new(bytes / 2), changes: Pool::new(bytes / 4) };
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Self {
            requests: Pool::new(2 * MAX_REQUESTS_PER_USER),
            uploads: Pool::new(bytes / 4),
            own: handlers(),
            of_sets: handlers(),
            computations: Turns::new((processors / 2).clamp(1, 2)),
            hashes: Turns::new(1),
        }
    }

    pub(crate) fn reserved_bytes(&self) -> usize {
        let of_handlers = |it: &Handlers| it.slots.taken() * SLOT_BYTES + it.reads.taken() + it.changes.taken();
        self.uploads.taken() + of_handlers(&self.own) + of_handlers(&self.of_sets)
    }

    /// Fails at once if the user has too many requests.
    pub(crate) fn admit(&self, user: &str) -> Result<Reservation> {
        let permit = self.requests.share_of(user).try_acquire_owned().map_err(|_| {
            let reason = format!("this user has {MAX_REQUESTS_PER_USER} requests in progress; wait for their answers");
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_requests", reason)
        })?;
        Ok(Reservation(vec![permit]))
    }

    pub(crate) async fn reserve_upload(&self, user: &str, bytes: usize) -> Reservation {
        self.uploads.reserve(user, bytes).await
    }

    pub(crate) async fn reserve(&self, user: &str, load: Load, is_from_set: bool) -> Reservation {
        let handlers = if is_from_set { &self.of_sets } else { &self.own };
        let pool = if load.waits_for_commit { &handlers.changes } else { &handlers.reads };
        let mut permits = if load.bytes > SLOT_BYTES { pool.reserve(user, load.bytes).await.0 } else { Vec::new() };
        permits.extend(handlers.slots.reserve(user, 1).await.0);
        Reservation(permits)
    }

    /// Runs parsing or sorting on another thread. Users take turns.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        user: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        Ok(self.computations.run(user, work).await?)
    }

    /// The same for hashing one password.
    pub(crate) async fn hash<T: Send + 'static>(
        &self,
        user: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        Ok(self.hashes.run(user, work).await?)
    }
}

impl Turns {
    pub fn new(at_once: usize) -> Self {
        Self(Pool::new(at_once))
    }

    /// # Errors
    /// If the job panics, or the runtime is shutting down.
    pub async fn run<T: Send + 'static>(
        &self,
        user: &str,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> std::result::Result<T, JoinError> {
        let turn = self.0.reserve(user, 1).await;
        // The thread keeps the turn, because it cannot be cancelled.
        tokio::task::spawn_blocking(move || (job(), turn).0).await
    }
}

impl Pool {
    fn new(size: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(size)), size, share_size: (size / 2).max(1), shares: Mutex::default() }
    }

    fn taken(&self) -> usize {
        self.size - self.all.available_permits()
    }

    /// More than a share counts as the whole share.
    async fn reserve(&self, user: &str, amount: usize) -> Reservation {
        let amount = u32::try_from(amount.min(self.share_size)).unwrap_or(u32::MAX);
        // The semaphores are never closed.
        let own = self.share_of(user).acquire_many_owned(amount).await;
        Reservation(own.into_iter().chain(self.all.clone().acquire_many_owned(amount).await).collect())
    }

    fn share_of(&self, user: &str) -> Arc<Semaphore> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        shares.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(Semaphore::new(self.share_size));
            shares.retain(|_, share| share.strong_count() > 0);
            shares.insert(user.to_owned(), Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_user_who_has_used_up_a_share_delays_nobody_else() {
        let budget = Budget::new(u64::MAX);
        let load = |bytes, waits_for_commit| Load { bytes, waits_for_commit };
        let reserve = |user, load| budget.reserve(user, load, false).now_or_never();
        let huge = reserve("anna", load(usize::MAX, false)).unwrap();
        let mut waiting = Box::pin(budget.reserve("anna", load(1 << 20, false), false));
        assert!((&mut waiting).now_or_never().is_none());

        assert!(reserve("bob", load(usize::MAX, false)).is_some());
        assert!(reserve("anna", load(0, false)).is_some(), "a small request");
        assert!(reserve("anna", load(1 << 20, true)).is_some(), "a change");
        drop(huge);
        assert!(waiting.now_or_never().is_some());
    }

    #[test]
    fn a_user_with_too_many_requests_is_refused_at_once() {
        let budget = Budget::new(u64::MAX);
        let mut held: Vec<_> = (0..MAX_REQUESTS_PER_USER).map(|_| budget.admit("anna").unwrap()).collect();
        assert!(budget.admit("anna").is_err() && budget.admit("bob").is_ok());
        held.pop();
        assert!(budget.admit("anna").is_ok());
    }

    #[tokio::test]
    async fn a_user_waits_for_one_job_of_another_and_not_for_all() {
        let (turns, order) = (Turns::new(1), Arc::new(Mutex::new(String::new())));
        let all_waiting = turns.0.reserve("", 1).await;
        let job = |user: &'static str| {
            let order = order.clone();
            turns.run(user, move || order.lock().unwrap().push_str(user))
        };
        let jobs = futures::future::join_all(["a", "a", "a", "b"].map(job));
        futures::future::join(jobs, async { drop(all_waiting) }).await;
        assert_eq!(*order.lock().unwrap(), "abaa");
    }

    #[test]
    fn the_budget_holds_for_all_users_together() {
        let budget = Budget::new(u64::MAX);
        let upload = |user| budget.reserve_upload(user, 10 << 20).now_or_never();
        let held = ["a", "b", "c", "d"].map(upload);
        assert_eq!(held.each_ref().map(Option::is_some), [true, true, true, false]);
    }
}
