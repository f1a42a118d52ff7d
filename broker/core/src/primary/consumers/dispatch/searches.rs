//! Schedules the consumers that have a [`Search`] or a [`Reader`]. They take turns, and examine one message each time.
//!
//! A browser does not count as a consumer of its queue. It neither keeps the queue in use, nor waits for an exclusive or
//! single active consumer.

use understudy_protocol::ConsumerTicket;
use understudy_record::{Index, Message};

use super::{Consumer, Consumers, MAX_COUNTED_CONSUMERS, Subscription, Turn};
use crate::primary::connections::origin::ConsumerId;
use crate::primary::connections::table::Connections;
use crate::primary::consumers::reader::Reader;
use crate::primary::consumers::search::Search;
use crate::queue::Queue;
use crate::queue::ordering::{Next, Taker};

impl Consumer {
    pub(super) fn is_browser(&self) -> bool {
        self.search.as_ref().is_some_and(|search| search.is_browser())
    }

    /// Whether the queue may have a message for it, up to this index.
    pub(super) fn may_find(&self, id: ConsumerId, queue: &Queue, up_to: Index) -> bool {
        if let Some(reader) = &self.reader {
            return reader.has_work(queue, up_to);
        }
        queue.has_ready_up_to(up_to)
            && match &self.search {
                Some(search) => search.has_work(queue, up_to),
                None if queue.is_ordered() => {
                    let next =
                        queue.next_by_key(Taker(id.0)).map(|(Next::Deliver(index) | Next::Examine(index))| index);
                    next.into_iter().chain(queue.awaited_by_keys()).any(|index| index <= up_to)
                }
                None => true,
            }
    }
}

impl Consumers {
    /// [`Self::set_search`] must follow.
    pub(crate) fn add_browser(&mut self, spec: Subscription) -> ConsumerId {
        self.last_id.0 += 1;
        self.queues.entry(spec.queue).or_default().browsers.insert(self.last_id);
        self.by_id.insert(self.last_id, Consumer::new(spec, ConsumerTicket::default()));
        self.last_id
    }

    pub(crate) fn set_search(&mut self, id: ConsumerId, search: Search) {
        if let Some(consumer) = self.by_id.get_mut(&id) {
            consumer.search = Some(Box::new(search));
        }
    }

    pub(crate) fn search_mut(&mut self, id: ConsumerId) -> Option<&mut Search> {
        self.by_id.get_mut(&id)?.search.as_deref_mut()
    }

    pub(crate) fn set_reader(&mut self, id: ConsumerId, reader: Reader) {
        if let Some(consumer) = self.by_id.get_mut(&id) {
            consumer.reader = Some(Box::new(reader));
        }
    }

    pub(crate) fn reader_mut(&mut self, id: ConsumerId) -> Option<&mut Reader> {
        self.by_id.get_mut(&id)?.reader.as_deref_mut()
    }

    /// Whether a ready consumer of the queue has a message to take or to examine.
    pub(crate) fn has_unserved(&self, queue: &Queue) -> bool {
        let mut ready = self.queues.get(&queue.id).into_iter().flat_map(|queue| queue.turns.iter());
        ready.any(|id| self.by_id.get(&id).is_some_and(|consumer| consumer.may_find(id, queue, Index(u64::MAX))))
    }

    /// Whether the consumers that want `message` have room for it, after the ready messages and `promised` others. `None` if no
    /// ready consumer has a selector. Selectors use up `steps`; once none are left, they count as matching.
    pub(crate) fn has_room_for(
        &self,
        queue: &Queue,
        message: &Message,
        promised: usize,
        steps: &mut usize,
        connections: &Connections,
    ) -> Option<bool> {
        let ready = || {
            let turns = self.queues.get(&queue.id).into_iter().flat_map(|queue| queue.turns.iter());
            turns.filter(|id| !self.is_pull(*id)).take(MAX_COUNTED_CONSUMERS).filter_map(|id| self.by_id.get(&id))
        };
        ready().find(|consumer| consumer.search.is_some() && !consumer.is_browser())?;
        // A selector that has examined all ready messages wants none of them, so they take none of its credit.
        let (mut credit, mut idle_credit): (usize, usize) = (0, 0);
        for consumer in ready().filter(|consumer| !consumer.is_browser()) {
            let search: Option<&Search> = consumer.search.as_deref();
            let (matches, used) = search.filter(|_| *steps > 0).map_or((true, 0), |search| search.matches(message));
            *steps = steps.saturating_sub(used);
            if matches {
                let room: usize = consumer.credit(connections);
                credit += room;
                idle_credit += if search.is_some_and(|it| !it.has_work(queue, Index(u64::MAX))) { room } else { 0 };
            }
        }
        Some(idle_credit > promised || credit > queue.ready() + promised)
    }

    /// The consumer that [`Self::next_ready`] returned cannot continue in this turn. It keeps its place for the next one.
    pub(crate) fn set_aside(&mut self, id: ConsumerId) {
        if let Some(Consumer { spec, turn: Turn::Active(place), .. }) = self.by_id.get(&id)
            && let Some(queue) = self.queues.get_mut(&spec.queue)
        {
            queue.turns.leave(*place);
            self.aside.push((*place, id));
        }
    }

    /// The consumer that [`Self::next_ready`] returned has examined a message without taking it.
    pub(crate) fn note_skipped(&mut self, id: ConsumerId) {
        self.pass_turn(id);
    }
}
