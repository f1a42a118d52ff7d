//! How far a queue's delivery marks run ahead of its deliveries. A longer look-ahead avoids waiting for commits; a shorter one
//! flags fewer undelivered messages after a failover. It therefore follows the queue's recent delivery rate.
//!
//! Nothing here affects safety: `marks` lets no message out that a committed mark does not cover.

use understudy_record::{DeliveryMark, Index};

use crate::queue::Queue;
use crate::{GETS_BEFORE_LOOK_AHEAD, MAX_LOOK_AHEAD, MIN_LOOK_AHEAD};

/// The recent deliveries of one queue.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    this_period: usize,
    last_period: usize,
    /// Deliveries since the last period without any.
    streak: usize,
    /// An estimate of the marked messages that are not delivered yet.
    marked_ahead: usize,
}

impl Pace {
    pub(crate) fn note_delivered(&mut self, messages: usize) {
        self.this_period += messages;
        self.streak = self.streak.saturating_add(messages);
        self.marked_ahead = self.marked_ahead.saturating_sub(messages);
    }

    /// Returns whether the period had deliveries.
    pub(crate) fn end_period(&mut self) -> bool {
        self.last_period = std::mem::take(&mut self.this_period);
        if self.last_period == 0 {
            self.streak = 0;
        }
        self.last_period > 0
    }

    /// A client is draining the queue, even if it has no consumer.
    pub(crate) fn is_draining(&self) -> bool {
        self.streak > GETS_BEFORE_LOOK_AHEAD
    }
}

impl Queue {
    /// The look-ahead in messages, without the consumers' free prefetch.
    pub(crate) fn look_ahead_by_pace(&self) -> usize {
        let pace = &self.session.pace;
        let recent = pace.this_period.max(pace.last_period);
        let messages = match self.session.consumers.is_empty() {
            false => MIN_LOOK_AHEAD + recent,
            true if pace.is_draining() => recent,
            true => 0,
        };
        messages.min(MAX_LOOK_AHEAD)
    }

    /// Marks are renewed when a quarter of the look-ahead is used up, so a backlog costs few records and the rest lasts until
    /// the renewal is committed.
    pub(crate) fn needs_renewal(&self, look_ahead: usize) -> bool {
        let next_is_unmarked = || self.peek().is_some_and(|(index, _)| self.mark_of(index).logged() < index);
        self.session.pace.marked_ahead < look_ahead - look_ahead / 4 || next_is_unmarked()
    }

    /// Adds the changes after which the marks cover all that was delivered and the next `look_ahead` messages.
    pub(crate) fn plan_marks(&mut self, look_ahead: usize, changes: &mut Vec<DeliveryMark>) {
        let mut room = look_ahead;
        for (priority, lane) in self.lanes_by_priority() {
            let logged = lane.mark.logged();
            let undelivered = lane.len() - lane.unacked() - lane.returned.len();
            let covered = undelivered.min(room);
            room -= covered;
            let last = match covered {
                0 => None,
                _ if covered == undelivered => lane.entries.last_key(),
                _ => lane.entries.iter_after(lane.cursor).nth(covered - 1).map(|(key, _)| key),
            };
            // The cursor also passes messages that expire or are dropped, so it may be above the mark.
            let delivered = logged.min(Index(lane.cursor));
            let up_to = last.map_or(delivered, Index).max(lane.mark.inherited());
            if up_to != logged {
                changes.push(DeliveryMark { queue: self.id, priority, up_to });
            }
        }
        self.session.pace.marked_ahead = look_ahead - room;
    }

    /// Adds the changes after which the marks cover every message that was handed out.
    pub(crate) fn plan_marks_to_cursor(&self, changes: &mut Vec<DeliveryMark>) {
        let behind = self.lanes_by_priority().filter(|(_, lane)| lane.mark.logged().0 < lane.cursor);
        changes.extend(behind.map(|(priority, lane)| DeliveryMark {
            queue: self.id,
            priority,
            up_to: Index(lane.cursor),
        }));
    }
}
