//! The delivery marks of a queue's lanes. The primary decides when they move.

use understudy_record::{DeliveryMark, Index};

use crate::queue::Queue;
use crate::queue::lane::Lane;
use crate::queue::lane_mark::LaneMark;

impl Queue {
    /// The delivery mark of the message's lane.
    pub(crate) fn mark_of(&self, index: Index) -> &LaneMark {
        &self.lane_of(index).mark
    }

    /// The logged marks above zero, highest priority first.
    pub(crate) fn marks(&self) -> impl Iterator<Item = DeliveryMark> {
        let lanes = self.lanes_by_priority().filter(|(_, lane)| lane.mark.logged() > Index(0));
        lanes.map(|(priority, lane)| DeliveryMark { queue: self.id, priority, up_to: lane.mark.logged() })
    }

    /// For each lane, a mark that covers its logged one and everything up to `floor`.
    pub(crate) fn marks_at_least(&self, floor: Index) -> impl Iterator<Item = DeliveryMark> {
        let mark = move |(priority, lane): (u8, &Lane)| DeliveryMark {
            queue: self.id,
            priority,
            up_to: lane.mark.logged().max(floor),
        };
        self.lanes_by_priority().map(mark).filter(|mark| mark.up_to > Index(0))
    }

    pub(crate) fn set_mark(&mut self, mark: &DeliveryMark) {
        self.lane_for(mark.priority).mark.set(mark.up_to);
    }

    /// Called when this replica becomes the primary.
    pub(crate) fn inherit_marks(&mut self) {
        self.lanes_mut().for_each(|lane| lane.mark.inherit());
    }

    pub(crate) fn note_mark_written(&mut self, priority: u8, record: Index, committed: Index) {
        self.lane_for(priority).mark.note_written(record, committed);
    }

    pub(crate) fn is_next_unmarked(&self) -> bool {
        self.peek().is_some_and(|(index, _)| self.mark_of(index).logged() < index)
    }

    /// Adds the changes that make the marks cover all delivered messages and the next `look_ahead`. Returns the number
    /// of undelivered messages covered.
    pub(crate) fn plan_marks(&self, look_ahead: usize, changes: &mut Vec<DeliveryMark>) -> usize {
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
        look_ahead - room
    }

    /// Adds the changes that make the marks cover every message that was handed out.
    pub(crate) fn plan_marks_to_cursor(&self, changes: &mut Vec<DeliveryMark>) {
        let behind = self.lanes_by_priority().filter(|(_, lane)| lane.mark.logged().0 < lane.cursor);
        changes.extend(behind.map(|(priority, lane)| DeliveryMark {
            queue: self.id,
            priority,
            up_to: Index(lane.cursor),
        }));
    }
}
