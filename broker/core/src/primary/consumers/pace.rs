//! How far a queue's delivery marks run ahead of its deliveries. A longer look-ahead avoids waiting for commits; a shorter one
//! flags fewer undelivered messages after a failover. It therefore follows the queue's recent delivery rate.
//!
//! Nothing here affects safety: `marks` lets no message out that a committed mark does not cover.

use crate::bounds::{GETS_BEFORE_LOOK_AHEAD, MIN_LOOK_AHEAD};

/// The recent deliveries of one queue.
#[derive(Debug, Default)]
pub(super) struct Pace {
    this_period: usize,
    last_period: usize,
    /// Deliveries since the last period without any.
    streak: usize,
    /// An estimate of the marked messages that are not delivered yet.
    marked_ahead: usize,
}

impl Pace {
    pub(super) fn note_delivered(&mut self, messages: usize) {
        self.this_period += messages;
        self.streak = self.streak.saturating_add(messages);
        self.marked_ahead = self.marked_ahead.saturating_sub(messages);
    }

    pub(super) fn note_marked(&mut self, undelivered: usize) {
        self.marked_ahead = undelivered;
    }

    /// Returns whether the period had deliveries.
    pub(super) fn end_period(&mut self) -> bool {
        self.last_period = std::mem::take(&mut self.this_period);
        if self.last_period == 0 {
            self.streak = 0;
        }
        self.last_period > 0
    }

    /// A client is draining the queue, even if it has no consumer.
    pub(super) fn is_draining(&self) -> bool {
        self.streak > GETS_BEFORE_LOOK_AHEAD
    }

    /// The look-ahead in messages, without the consumers' free prefetch.
    pub(super) fn look_ahead(&self, has_consumers: bool) -> usize {
        let recent = self.this_period.max(self.last_period);
        match has_consumers {
            true => MIN_LOOK_AHEAD + recent,
            false if self.is_draining() => recent,
            false => 0,
        }
    }

    /// Marks are renewed when a quarter of the look-ahead is used up, so a backlog costs few records and the rest lasts until
    /// the renewal is committed.
    pub(super) fn needs_renewal(&self, look_ahead: usize) -> bool {
        self.marked_ahead < look_ahead - look_ahead / 4
    }
}
