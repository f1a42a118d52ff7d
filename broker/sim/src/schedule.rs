//! What happens next: events in the order of their time, and of their making where times are equal.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Schedule<T> {
    /// Time in nanoseconds, sequence number and slot. Events are large, so only these keys are moved.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    slots: Vec<Option<T>>,
    free_slots: Vec<usize>,
    made: u64,
    pub(crate) now: Duration,
}

impl<T> Schedule<T> {
    pub(crate) fn new() -> Self {
        Self { order: BinaryHeap::new(), slots: Vec::new(), free_slots: Vec::new(), made: 0, now: Duration::ZERO }
    }

    pub(crate) fn at(&mut self, at: Duration, event: T) {
        self.made += 1;
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        let nanos = u64::try_from(at.max(self.now).as_nanos()).unwrap_or(u64::MAX);
        self.order.push(Reverse((nanos, self.made, slot)));
    }

    pub(crate) fn after(&mut self, delay: Duration, event: T) {
        self.at(self.now + delay, event);
    }

    /// The next event; time is its time from now on.
    pub(crate) fn next(&mut self) -> Option<T> {
        let Reverse((nanos, _, slot)) = self.order.pop()?;
        self.now = Duration::from_nanos(nanos);
        self.free_slots.push(slot);
        self.slots[slot].take()
    }

    /// The next event, if it is due now and `wanted`.
    pub(crate) fn next_due_if(&mut self, wanted: impl Fn(&T) -> bool) -> Option<T> {
        let Reverse((nanos, _, slot)) = *self.order.peek()?;
        if Duration::from_nanos(nanos) == self.now && wanted(self.slots[slot].as_ref()?) { self.next() } else { None }
    }

    /// Events handed out so far, or waiting.
    pub(crate) fn made(&self) -> u64 {
        self.made
    }
}
