//! The lock and the wake-ups between the application's handles and the driver.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::error::{Error, Result};
use crate::state::{Answer, Reply, State};

#[derive(Debug)]
pub(crate) struct Shared {
    state: Mutex<State>,
    /// Wakes the driver.
    work: Notify,
    /// Wakes the calls that wait for a condition.
    changed: Notify,
    /// Serves waiting publishers in order of arrival, so that a fast one cannot starve the others.
    publishing: tokio::sync::Mutex<()>,
}

impl Shared {
    pub(crate) fn new(state: State) -> Self {
        Self {
            state: Mutex::new(state),
            work: Notify::new(),
            changed: Notify::new(),
            publishing: tokio::sync::Mutex::new(()),
        }
    }

    /// Wakes nobody. Never drop a handle while the guard exists.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        // Handles lock in `drop`, where a second panic would abort the process.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state for the application, and wakes the driver if there are requests.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        let has_requests = state.has_requests();
        drop(state);
        if has_requests {
            self.wake_driver();
        }
        result
    }

    /// Repeats `attempt` after every change, until it returns a value or an error.
    pub(crate) async fn when<T>(&self, mut attempt: impl FnMut(&mut State) -> Result<Option<T>>) -> Result<T> {
        loop {
            let changed = self.changed.notified();
            if let Some(value) = self.update(&mut attempt)? {
                return Ok(value);
            }
            changed.await;
        }
    }

    pub(crate) async fn publishing_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.publishing.lock().await
    }

    pub(crate) fn wake_driver(&self) {
        self.work.notify_one();
    }

    pub(crate) fn wake_callers(&self) {
        self.changed.notify_waiters();
    }

    /// Waits until the application has given the driver something to do. Cancel-safe.
    pub(crate) async fn work(&self) {
        self.work.notified().await;
    }
}

/// Waits for the reply to a call.
pub(crate) async fn reply(answer: &mut Answer) -> Result<Reply> {
    answer.await.unwrap_or_else(|_| Err(Error::outcome_unknown(&Error::ConnectionClosed)))
}
