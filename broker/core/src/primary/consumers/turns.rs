//! Two orderings of a queue's consumers: all of them by priority, and the ready ones in delivery order. The caller
//! decides which are ready.
//!
//! A queue can have thousands of consumers that all end with one connection, so no operation on a single consumer scans
//! the others.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::primary::connections::origin::ConsumerId;

/// All consumers of a queue. Within a priority they are ordered by their tickets' numbers, which survive a resume.
#[derive(Debug, Default)]
pub(crate) struct ByPriority(BTreeSet<(Reverse<i64>, u32, ConsumerId)>);

impl ByPriority {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = ConsumerId> {
        self.0.iter().map(|(.., id)| *id)
    }

    pub(crate) fn insert(&mut self, id: ConsumerId, priority: i64, ticket: u32) {
        self.0.insert((Reverse(priority), ticket, id));
    }

    pub(crate) fn remove(&mut self, id: ConsumerId, priority: i64, ticket: u32) {
        self.0.remove(&(Reverse(priority), ticket, id));
    }

    /// The oldest consumer of the highest priority.
    pub(crate) fn highest_priority(&self) -> Option<ConsumerId> {
        self.0.first().map(|(.., id)| *id)
    }

    pub(crate) fn into_oldest_first(self) -> Vec<ConsumerId> {
        let mut ids: Vec<_> = self.0.into_iter().map(|(.., id)| id).collect();
        ids.sort_unstable();
        ids
    }
}

/// A consumer's position in [`Turns`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    priority: Reverse<i64>,
    /// A sequence number. Within a priority, the lowest goes first.
    number: u64,
}

/// The consumers that can take the next message: highest priority first, and round-robin within a priority.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    places: BTreeMap<Place, ConsumerId>,
    last_number: u64,
}

impl Turns {
    pub(crate) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(crate) fn first(&self) -> Option<ConsumerId> {
        self.places.first_key_value().map(|(_, id)| *id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = ConsumerId> {
        self.places.values().copied()
    }

    /// Adds the consumer behind all those of the same or a higher priority.
    pub(crate) fn enter(&mut self, id: ConsumerId, priority: i64) -> Place {
        self.enter_at(id, Reverse(priority))
    }

    pub(crate) fn leave(&mut self, place: Place) {
        self.places.remove(&place);
    }

    /// Undoes [`Self::leave`].
    pub(crate) fn put_back(&mut self, place: Place, id: ConsumerId) {
        self.places.insert(place, id);
    }

    pub(crate) fn pop_first(&mut self) {
        self.places.pop_first();
    }

    /// After a delivery, moves the first consumer behind the others of its priority and returns its new place. `None`
    /// if there is no other consumer, in which case its place is unchanged.
    pub(crate) fn pass(&mut self) -> Option<Place> {
        if self.places.len() < 2 {
            return None;
        }
        let (place, id) = self.places.pop_first()?;
        Some(self.enter_at(id, place.priority))
    }

    fn enter_at(&mut self, id: ConsumerId, priority: Reverse<i64>) -> Place {
        self.last_number += 1;
        let place = Place { priority, number: self.last_number };
        self.places.insert(place, id);
        place
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(turns: &Turns) -> Vec<u64> {
        turns.places.values().map(|id| id.0).collect()
    }

    #[test]
    fn those_of_one_priority_take_turns_and_others_wait() {
        let mut turns = Turns::default();
        assert_eq!((turns.first(), turns.pass()), (None, None));
        turns.enter(ConsumerId(1), 0);
        assert_eq!(turns.pass(), None, "there is nobody else");
        turns.enter(ConsumerId(2), 5);
        let third = turns.enter(ConsumerId(3), 5);
        turns.enter(ConsumerId(4), -1);
        assert_eq!(order(&turns), [2, 3, 1, 4]);
        turns.pass();
        assert_eq!(order(&turns), [3, 2, 1, 4]);
        turns.leave(third);
        turns.leave(third);
        assert!(
            turns.pass().is_some_and(|place| place.priority == Reverse(5)),
            "alone with its priority it stays the first"
        );
        assert_eq!(order(&turns), [2, 1, 4]);
        turns.pop_first();
        turns.enter(ConsumerId(5), 0);
        turns.pass();
        assert_eq!(order(&turns), [5, 1, 4]);
    }

    #[test]
    fn the_most_urgent_is_the_oldest_of_the_highest_priority() {
        let mut consumers = ByPriority::default();
        for (id, priority) in [(1, 0), (2, 3), (3, 3), (4, -2)] {
            consumers.insert(ConsumerId(id), priority, 0);
        }
        assert_eq!((consumers.highest_priority(), consumers.len()), (Some(ConsumerId(2)), 4));
        consumers.remove(ConsumerId(2), 3, 0);
        assert_eq!(consumers.highest_priority(), Some(ConsumerId(3)));
        assert_eq!(consumers.into_oldest_first(), [1, 3, 4].map(ConsumerId));
    }
}
