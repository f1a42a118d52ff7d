//! A deterministic measure of CPU time, used to cut long jobs into slices without reading a clock.
//!
//! One unit is roughly the cost of adding one message to one queue: less than a microsecond.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Atomic only so that routing, which borrows the state, can add to it. One thread uses it.
#[derive(Debug, Default)]
pub(crate) struct Work(AtomicUsize);

impl Work {
    pub(crate) fn units(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, units: usize) {
        self.0.store(self.units().saturating_add(units), Ordering::Relaxed);
    }

    pub(crate) fn take(&mut self) -> usize {
        std::mem::take(self.0.get_mut())
    }
}
