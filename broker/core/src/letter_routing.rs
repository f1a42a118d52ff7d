//! Decides which queues get a dead letter. `letter` builds the message and `dead_letter` writes the result.
//!
//! | Situation | At most once (the default) | At least once |
//! | --- | --- | --- |
//! | No exchange, no route, or only routes that form a cycle | dropped | retained |
//! | A target is full and rejects publishes | that target does not get it | retained until every target has room |
//! | A target or exchange knows its deduplication key | dropped there | dropped there |
//!
//! A full target with `reject-publish-dlx` dead-letters an at-most-once letter in turn.

use std::collections::{BTreeSet, VecDeque};

use understudy_protocol::Properties;
use understudy_record::{Index, Message, QueueId};

use crate::RETAINED_LETTERS_SINCE;
use crate::core::Core;
use crate::dead_letter::Reason;
use crate::deduplication::Passing;
use crate::exchange::Routed;
use crate::letter::Letter;
use crate::queue::Queue;
use crate::transaction::Held;

/// Consumers whose free prefetch counts as room in a full queue. The bound keeps the cost per letter constant.
const MAX_COUNTED_CONSUMERS: usize = 64;

/// Why a dead letter stays in its source queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Obstacle {
    #[default]
    NoRoute,
    TargetFull,
}

/// The messages to publish for one dead letter. None if it is dropped, and at most one if it is large.
pub(crate) type Routing = Result<Vec<Held>, Obstacle>;

impl Core {
    fn retains_letters(&self, queue: &Queue) -> bool {
        queue.rules.dead_letters_at_least_once() && self.cluster_version >= RETAINED_LETTERS_SINCE
    }

    /// The outcome for all dead letters of a queue that has no existing dead-letter exchange. `None` if it has one.
    pub(crate) fn route_without_exchange(&self, queue: &Queue) -> Option<Routing> {
        let exchanges = &self.state.vhost(queue.vhost).exchanges;
        match &queue.rules.dead_letter {
            Some(to) if to.exchange.is_empty() || exchanges.contains_key(&to.exchange) => None,
            _ if self.retains_letters(queue) => Some(Err(Obstacle::NoRoute)),
            _ => Some(Ok(Vec::new())),
        }
    }

    /// Routes the letter of the message at `index` in `source`.
    pub(crate) fn route_letter(&self, source: &Queue, index: Index, letter: Letter, passing: &Passing) -> Routing {
        if !source.rules.dead_letters_at_least_once() {
            return Ok(self.route_at_most_once(source, letter, passing));
        }
        let targets = self.letter_targets(source, &letter, passing);
        // Until every replica can retain letters, exceeding a target's limit is better than losing one.
        if self.retains_letters(source) {
            // A retained letter that returns to its own queue takes the room that it frees.
            let moves_within = |id: QueueId| id == source.id && source.retained.reason(index).is_some();
            let is_full = |id: &QueueId| !moves_within(*id) && self.is_full_for(*id, &letter.message, passing);
            let obstacle = match targets.is_empty() {
                true => (!passing.is_duplicate()).then_some(Obstacle::NoRoute),
                false => targets.iter().any(is_full).then_some(Obstacle::TargetFull),
            };
            if let Some(obstacle) = obstacle {
                passing.passed(); // exchanges must not remember a key of a letter that comes again
                passing.stay(source.id, index);
                return Err(obstacle);
            }
        }
        Ok(self.address(letter.message, targets, passing).into_iter().collect())
    }

    /// Routes a letter that cannot be retained.
    pub(crate) fn route_at_most_once(&self, source: &Queue, letter: Letter, passing: &Passing) -> Vec<Held> {
        let is_large = letter.message.parts.is_some();
        let (mut routed, mut onward, mut visited) = (Vec::new(), VecDeque::new(), BTreeSet::new());
        let mut next = Some(letter);
        while let Some(letter) = next {
            let mut targets = self.letter_targets(source, &letter, passing);
            let full = targets.extract_if(.., |id| self.is_full_for(*id, &letter.message, passing));
            for queue in full.filter_map(|id| self.state.queues.get(&id)) {
                let passes_on = queue.rules.limits.is_some_and(|limits| limits.dead_letters_refused());
                if !passes_on || queue.rules.dead_letter.is_none() {
                    passing.note_dropped_by(queue.id);
                } else if visited.insert(queue.id) {
                    onward.push_back(self.letter(queue, &letter.message, Reason::MaxLength));
                }
            }
            routed.extend(self.address(letter.message, targets, passing));
            // The parts of a large message can belong to one message only.
            next = onward.pop_front().filter(|_| !is_large || routed.is_empty());
        }
        routed
    }

    fn letter_targets(&self, source: &Queue, letter: &Letter, passing: &Passing) -> Vec<QueueId> {
        let Message { routing_key, properties, exchange, .. } = &letter.message;
        let routed = Routed::new(routing_key, &letter.more_keys, properties, passing);
        let mut targets = self.state.vhost(source.vhost).route(exchange, &routed, &self.state.work);
        targets.retain(|target| {
            self.state.queues.get(target).is_some_and(|queue| !letter.goes_in_circles(&queue.spec.name))
        });
        targets
    }

    /// Letters are written in batches, before consumers can take any. So that a batch does not overflow a queue whose
    /// consumers keep up, the messages that they can take at once do not count.
    fn is_full_for(&self, id: QueueId, message: &Message, passing: &Passing) -> bool {
        let Some(queue) = self.state.queues.get(&id).filter(|queue| queue.rejects_publishes()) else { return false };
        let (messages, bytes) = passing.incoming(id);
        let consumers = queue.session.active.iter().take(MAX_COUNTED_CONSUMERS);
        let credit: usize = consumers.map(|consumer| self.credit_of(consumer)).sum();
        queue.refuses_beyond(credit as u64, messages + 1, bytes + message.body_bytes())
    }

    /// `None`: no queue is left once duplicates are dropped.
    fn address(&self, mut message: Message, mut targets: Vec<QueueId>, passing: &Passing) -> Option<Held> {
        let (seen, _) = passing.passed();
        self.take_out_duplicates(&mut targets, &message.properties, passing);
        if targets.is_empty() {
            passing.orphan(seen);
            return None;
        }
        let persistent = Properties::from_raw(message.properties.clone()).is_persistent();
        message.persistent = persistent && targets.iter().any(|queue| self.is_durable(*queue));
        let held = Held::new(message, targets, seen);
        self.count_incoming(&held, passing);
        Some(held)
    }

    /// Reserves room in the targets of a message that is routed but not written yet.
    pub(crate) fn count_incoming(&self, held: &Held, passing: &Passing) {
        if self.state.limited > 0 {
            let limited = |id: &&QueueId| self.state.queues.get(id).is_some_and(Queue::rejects_publishes);
            held.targets.iter().filter(limited).for_each(|id| passing.add_incoming(*id, held.message.body_bytes()));
        }
    }

    /// Warns once per queue and primary.
    pub(crate) fn warn_of_dropped_letters(&mut self, passing: &Passing) {
        for id in passing.dropped_by() {
            let Some(queue) = self.state.queues.get_mut(&id) else { continue };
            if !std::mem::replace(&mut queue.session.has_dropped_letters, true) {
                self.warn_of_queue(
                    id,
                    "the queue is full and rejects publishes, so dead letters routed to it are lost; raise its limit, or \
                     set the dead-letter strategy 'at-least-once' on their source queue",
                );
            }
        }
    }
}
