//! Decides which queues take a routed message or a dead letter, given their limits and deduplication keys. It writes nothing.
//!
//! | Dead letter | At most once | By default | At least once |
//! | --- | --- | --- | --- |
//! | No exchange | dropped | retained | retained |
//! | No route, or only routes that form a cycle | dropped | dropped | retained |
//! | Routing or selectors exceed their limit | retained | retained | retained |
//! | A target is full and rejects publishes | it is left out | retained until every target has room | the same |
//! | A target or exchange knows its deduplication key from another message | dropped there | the same | the same |
//!
//! The default is at most once for a drop at a length limit, and in a transient, exclusive or auto-delete queue.
//!
//! A full target with `reject-publish-dlx` dead-letters it in turn, unless it is at least once. A letter that is retained stays so until
//! it is forwarded or purged, even if its queue's rules change. The exception is a large refused publish, which is retained
//! only while its parts are copied.
//!
//! A policy for retry or ordering may match its own dead-letter queue. In a queue with such a setting, a letter at the delivery
//! limit returns to that queue if all its routes form a cycle, or if it came there as a letter with the same address. It cannot
//! loop by itself, because only a consumer makes it fail.
//!
//! A delayed message that is due counts as an at-least-once letter of its internal queue. Without a route it is dropped, unless
//! it came as an at-least-once letter.

use std::cell::OnceCell;
use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use understudy_protocol::Properties;
use understudy_protocol::discovery::PULLED_AGAIN_HEADER;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{DeathReason as Reason, Destination, Index, Message, QueueId, ShortStr};

use crate::balance::Departure;
use crate::bounds::MAX_LETTER_WORK;
use crate::context::Context;
use crate::primary::connections::table::Connections;
use crate::primary::consumers::dispatch::Consumers;
use crate::primary::features::dead_letters::DeadLetters;
use crate::primary::features::letter::{Death, Letter};
use crate::primary::features::settlements::Settlements;
use crate::queue::Queue;
use crate::queue::rules::Limits;
use crate::routing::batch::{RoutedMessage, RoutingBatch};
use crate::routing::dedup_keys::headers_of;
use crate::routing::exchange::Routed;
use crate::state::State;

/// Consumers whose free prefetch counts as room in a full queue. The bound keeps the cost per letter constant.
const MAX_COUNTED_CONSUMERS: usize = 64;

/// Beyond this many exchanges before its queue, a dead letter counts as having passed a deduplicating one.
const MAX_TRACED_EXCHANGES: usize = 64;

/// Rewriting this many bytes of a letter's properties is one unit of work.
const LETTER_BYTES_PER_UNIT: usize = 64;

/// Why a dead letter stays in its source queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    NoRoute,
    /// Routing it exceeds the limit.
    TooCostly,
    /// The first of its targets that has no room.
    TargetFull(QueueId),
}

/// The messages to publish for one dead letter: none if it is dropped, and at most one if it is large.
pub(crate) type Routing = Result<Vec<RoutedMessage>, Obstacle>;

/// A read-only view of the components that routing depends on.
pub(crate) struct Router<'a> {
    state: &'a State,
    cx: &'a Context,
    connections: &'a Connections,
    consumers: &'a Consumers,
    settlements: &'a Settlements,
    dead_letters: &'a DeadLetters,
}

impl<'a> Router<'a> {
    pub(crate) fn new(
        state: &'a State,
        cx: &'a Context,
        connections: &'a Connections,
        consumers: &'a Consumers,
        settlements: &'a Settlements,
        dead_letters: &'a DeadLetters,
    ) -> Self {
        Self { state, cx, connections, consumers, settlements, dead_letters }
    }

    /// Removes the queues that know the message's deduplication key. Returns whether there were any.
    pub(crate) fn remove_duplicates(
        &self,
        targets: &mut Vec<QueueId>,
        properties: &Bytes,
        batch: &RoutingBatch,
    ) -> bool {
        if self.state.counts().deduplicating == 0 {
            return false;
        }
        let (before, headers) = (targets.len(), OnceCell::new());
        targets.retain(|&id| {
            let Some(keys) = self.state.queue(id).and_then(|queue| queue.keys.as_ref()) else { return true };
            // These messages are still in the queue only because their records are written later.
            let leaves = |index| self.settlements.dequeues(id, index) || self.dead_letters.is_pending(id, index);
            batch.enter(id, keys, headers.get_or_init(|| headers_of(properties)), leaves)
        });
        targets.len() < before
    }

    /// The same for a link's message. One that may have been in the queue before is a duplicate only of a ready message.
    pub(crate) fn remove_duplicates_of_link(
        &self,
        targets: &mut Vec<QueueId>,
        properties: &Bytes,
        batch: &RoutingBatch,
    ) -> bool {
        let headers = (self.state.counts().deduplicating > 0).then(|| headers_of(properties));
        let Some(headers) = headers.filter(|headers| headers.contains(PULLED_AGAIN_HEADER)) else {
            return self.remove_duplicates(targets, properties, batch);
        };
        let has_ready = |queue: &Queue| {
            let keys = queue.keys.as_ref().and_then(|keys| Some((keys, keys.key_of(&headers)?)));
            let mut places = keys.into_iter().flat_map(|(keys, key)| keys.find(key, self.cx.time.wall_ms)).map(Index);
            places.any(|index| queue.contains(index) && queue.is_ready(index))
        };
        targets.extract_if(.., |id| self.state.queue(*id).is_some_and(has_ready)).count() > 0
    }

    /// Removes and returns the queues that reject a publish of this size.
    pub(crate) fn remove_full(&self, targets: &mut Vec<QueueId>, bytes: u64) -> Vec<QueueId> {
        if self.state.counts().limited == 0 || is_broken(Variant::AcceptWhenFull) {
            return Vec::new();
        }
        targets.extract_if(.., |id| self.state.queue(*id).is_some_and(|queue| queue.refuses(1, bytes))).collect()
    }

    /// Reserves room in the targets of a message that is not written yet.
    pub(crate) fn reserve(&self, routed: &RoutedMessage, batch: &RoutingBatch) {
        if self.state.counts().limited > 0 {
            let limited = |id: &&QueueId| self.state.queue(**id).is_some_and(Queue::rejects_publishes);
            routed.targets.iter().filter(limited).for_each(|id| batch.add_incoming(*id, routed.message.body_bytes()));
        }
    }

    // ---- dead letters

    /// `queue` has a dead-letter exchange, or is internal.
    pub(crate) fn letter(&self, queue: &Queue, message: &Message, reason: Reason) -> Letter {
        if queue.is_internal() {
            return Letter::released(message);
        }
        let to = queue.rules.dead_letter.as_ref().expect("the caller has checked for a dead-letter exchange");
        Letter::new(message, Death { queue: &queue.spec.name, reason, time: self.cx.time.wall_ms / 1000 }, to)
    }

    /// The same for the queued message at `index`, with its annotations.
    pub(crate) fn letter_at(&self, queue: &Queue, index: Index, message: &Message, reason: Reason) -> Letter {
        self.letter(queue, queue.with_annotations(index, message).as_ref().unwrap_or(message), reason)
    }

    /// The outcome for a dead letter of a queue that has no existing dead-letter exchange. `None` if it has one.
    pub(crate) fn route_without_exchange(&self, queue: &Queue, index: Index, reason: Reason) -> Option<Routing> {
        if queue.is_internal() || self.has_exchange(queue) {
            return None;
        }
        let retains: bool = self.retains_letter(queue, index) || self.retains_by_default(queue, reason);
        Some(if retains { Err(Obstacle::NoRoute) } else { Ok(Vec::new()) })
    }

    /// Routes the letter of the message at `index` in `source`.
    pub(crate) fn route_letter(&self, source: &Queue, index: Index, letter: Letter, batch: &RoutingBatch) -> Routing {
        let retain = |obstacle: Obstacle| {
            batch.passed(); // exchanges must not remember the key of a letter that comes again
            batch.stay(source.id, index);
            Err(obstacle)
        };
        let targets: Option<Vec<QueueId>> = self.letter_targets(source, &letter, batch);
        if targets.is_none() {
            return retain(Obstacle::TooCostly);
        }
        let retains: bool = self.retains_letter(source, index);
        if !retains && (!source.rules.dead_letters_at_least_once() || source.retained.reason(index).is_some()) {
            let waits: bool = letter.reason().is_some_and(|reason| self.retains_by_default(source, reason));
            let mut awaited = targets.iter().flatten().copied().filter(|_| waits);
            return match awaited.find(|id| self.would_lose(*id, source, &letter, batch)) {
                Some(full) => retain(Obstacle::TargetFull(full)),
                None => Ok(self.route_at_most_once(source, letter, targets, batch)),
            };
        }
        let targets: Vec<QueueId> = targets.unwrap_or_default();
        // Until every replica can retain letters, exceeding a target's limit is better than losing one.
        if retains {
            // A letter that returns to its own queue takes the room that it frees.
            let may_stay: bool = source.retained.reason(index).is_some() || may_return(source, &letter);
            let moves_within = |id: QueueId| id == source.id && may_stay;
            let is_full = |id: &QueueId| !moves_within(*id) && self.is_full_for(*id, &letter.message, batch);
            let obstacle = match targets.is_empty() {
                true => {
                    (!batch.is_duplicate() && self.awaits_route(source, index, &letter)).then_some(Obstacle::NoRoute)
                }
                false => targets.iter().copied().find(is_full).map(Obstacle::TargetFull),
            };
            if let Some(obstacle) = obstacle {
                return retain(obstacle);
            }
        }
        Ok(self.address(letter, targets, batch).into_iter().collect())
    }

    /// Why a message leaves its queue, given the `letters` that have just been routed for it.
    pub(crate) fn departure(
        queue: &Queue,
        reason: Reason,
        letters: &[RoutedMessage],
        batch: &RoutingBatch,
    ) -> Departure {
        let is_duplicate: bool = batch.take_duplicate_letter();
        match (letters.is_empty(), queue.is_internal()) {
            (false, false) => Departure::DeadLettered(reason),
            (false, true) => Departure::Released,
            (true, _) if is_duplicate => Departure::Duplicate,
            (true, true) => Departure::Unroutable,
            (true, false) if queue.rules.dead_letter.is_none() => Departure::Dropped(reason),
            (true, false) => Departure::Lost(reason),
        }
    }

    /// Routes the letter of a message that a transaction rejects. `None` if it is large, not in memory, or has to be retained.
    pub(crate) fn route_rejected(
        &self,
        queue: &Queue,
        index: Index,
        reason: Reason,
        batch: &RoutingBatch,
    ) -> Option<Vec<RoutedMessage>> {
        let message = queue.entry(index).filter(|entry| !entry.is_large())?.message()?;
        let route = || self.route_letter(queue, index, self.letter_at(queue, index, message, reason), batch);
        self.route_without_exchange(queue, index, reason).unwrap_or_else(route).ok()
    }

    /// Routes the letter of a publish that the full queue has rejected. Returns none unless the queue asks for that.
    pub(crate) fn route_refused(&self, id: QueueId, message: &Message, batch: &RoutingBatch) -> Vec<RoutedMessage> {
        let Some(queue) = self.state.queue(id).filter(|queue| dead_letters_refused(queue)) else { return Vec::new() };
        let letter: Letter = self.refused_letter(queue, message);
        let targets: Option<Vec<QueueId>> = self.letter_targets(queue, &letter, batch);
        self.route_at_most_once(queue, letter, targets, batch)
    }

    fn refused_letter(&self, queue: &Queue, message: &Message) -> Letter {
        let letter = self.letter(queue, message, Reason::MaxLength);
        self.state.work().add(letter.message.properties.len() / LETTER_BYTES_PER_UNIT);
        letter
    }

    /// Whether the letter waits for a route. A delayed message does so only if it is a dead letter, unless that is known to have
    /// come at most once.
    fn awaits_route(&self, source: &Queue, index: Index, letter: &Letter) -> bool {
        let is_expendable = |name: &ShortStr| {
            let origin: Option<&Queue> = self.state.queue_named(source.vhost, name);
            origin.is_some_and(|it| !it.rules.dead_letters_at_least_once()) && source.retained.reason(index).is_none()
        };
        !source.is_internal() || letter.last_source().is_some_and(|name| !is_expendable(&name))
    }

    fn retains_letter(&self, queue: &Queue, index: Index) -> bool {
        match queue.retained.reason(index) {
            // A large refused publish waits only for its parts.
            Some(Reason::MaxLength) => !dead_letters_refused(queue) && queue.rules.dead_letters_at_least_once(),
            Some(_) => true,
            None => queue.is_internal() || queue.rules.dead_letters_at_least_once(),
        }
    }

    /// Whether a queue without a strategy keeps a letter whose exchange is missing or whose target is full. A temporary queue would
    /// then never be deleted, and a length limit would bound nothing.
    fn retains_by_default(&self, queue: &Queue, reason: Reason) -> bool {
        queue.rules.strategy.is_none()
            && queue.rules.dead_letter.is_some()
            && reason != Reason::MaxLength
            && queue.spec.durable
            && !queue.is_exclusive()
            && !queue.is_auto_delete()
    }

    /// Whether the target is full, and would not dead-letter the letter in turn.
    fn would_lose(&self, target: QueueId, source: &Queue, letter: &Letter, batch: &RoutingBatch) -> bool {
        let passes_on = |queue: &Queue| dead_letters_refused(queue) && self.has_exchange(queue);
        let moves_within: bool = target == source.id && may_return(source, letter);
        !moves_within
            && self.is_full_for(target, &letter.message, batch)
            && !self.state.queue(target).is_some_and(passes_on)
    }

    fn has_exchange(&self, queue: &Queue) -> bool {
        let exchanges = &self.state.vhost(queue.vhost).exchanges;
        queue
            .rules
            .dead_letter
            .as_ref()
            .is_some_and(|to| to.exchange.is_empty() || exchanges.contains_key(&to.exchange))
    }

    /// Whether the letter's message may have passed a deduplicating exchange on its way to the queue in which it died.
    fn may_have_passed(&self, source: &Queue, letter: &Letter) -> bool {
        let Some(name) = letter.last_source() else { return false };
        let (vhost, Some(origin)) = (self.state.vhost(source.vhost), self.state.queue_named(source.vhost, &name))
        else {
            return true;
        };
        let (mut open, mut visited) = (vhost.sources_of(&Destination::Queue(origin.id)), BTreeSet::new());
        open.extend(letter.original_exchange());
        while let Some(name) = open.pop() {
            self.state.work().add(1);
            if visited.len() == MAX_TRACED_EXCHANGES || vhost.exchanges.get(&name).is_some_and(|it| it.keys.is_some()) {
                return true;
            } else if visited.insert(name.clone()) {
                open.extend(vhost.sources_of(&Destination::Exchange(name)));
            }
        }
        false
    }

    /// `targets` are the letter's [`Self::letter_targets`].
    fn route_at_most_once(
        &self,
        source: &Queue,
        letter: Letter,
        targets: Option<Vec<QueueId>>,
        batch: &RoutingBatch,
    ) -> Vec<RoutedMessage> {
        let is_large = letter.message.parts.is_some();
        let (mut routed, mut onward, mut visited) = (Vec::new(), VecDeque::new(), BTreeSet::new());
        let mut next = Some((letter, targets));
        let end: usize = self.state.work().units().saturating_add(MAX_LETTER_WORK);
        while let Some((letter, targets)) = next {
            let Some(mut targets) = targets else {
                batch.note_too_costly(source.id);
                routed.extend(self.address(letter, Vec::new(), batch));
                break;
            };
            let moves_within = |id: QueueId| id == source.id && may_return(source, &letter);
            let full = targets.extract_if(.., |id| !moves_within(*id) && self.is_full_for(*id, &letter.message, batch));
            for queue in full.filter_map(|id| self.state.queue(id)) {
                if !dead_letters_refused(queue) || self.state.work().units() > end {
                    batch.note_dropped_by(queue.id);
                } else if visited.insert(queue.id) {
                    onward.push_back(self.refused_letter(queue, &letter.message));
                }
            }
            routed.extend(self.address(letter, targets, batch));
            // The parts of a large message can belong to one message only.
            next = onward.pop_front().filter(|_| !is_large || routed.is_empty()).map(|letter| {
                let has_time: bool = self.state.work().units() <= end;
                let targets: Option<Vec<QueueId>> =
                    has_time.then(|| self.letter_targets(source, &letter, batch)).flatten();
                (letter, targets)
            });
        }
        routed
    }

    /// `None` if routing exceeds its limit.
    fn letter_targets(&self, source: &Queue, letter: &Letter, batch: &RoutingBatch) -> Option<Vec<QueueId>> {
        let Message { routing_key, properties, exchange, .. } = &letter.message;
        let route = |is_returning: bool| {
            let routed = Routed::new(routing_key, &letter.more_keys, properties, batch).returning(is_returning);
            (self.state.route(source.vhost, source.delaying_exchange().unwrap_or(exchange), &routed), routed)
        };
        let (mut targets, mut routed) = route(letter.has_died_before());
        if batch.is_duplicate() && self.may_have_passed(source, letter) {
            batch.passed();
            (targets, routed) = route(true);
        }
        let has_route: bool = !targets.is_empty();
        if may_return(source, letter) && targets.contains(&source.id) && letter.repeats_route(&source.spec.name) {
            // The other queues got their copies when this one did.
            targets.clear();
        }
        targets.retain(|id| self.state.queue(*id).is_some_and(|queue| !letter.forms_cycle(&queue.spec.name)));
        if has_route && targets.is_empty() && may_return(source, letter) {
            targets.push(source.id);
        }
        (!routed.is_too_costly() && !routed.has_exhausted_selectors()).then_some(targets)
    }

    /// Letters are written in batches, before consumers can take any. So that a batch does not overflow a queue whose
    /// consumers keep up, the messages that they can take at once do not count. A held queue is never full, because
    /// its ready messages include those that sessions are about to claim.
    fn is_full_for(&self, id: QueueId, message: &Message, batch: &RoutingBatch) -> bool {
        let Some(queue) = self.state.queue(id).filter(|it| it.rejects_publishes() && !it.is_held()) else {
            return false;
        };
        let (messages, bytes) = batch.incoming(id);
        let counted: usize = if self.state.is_paused(id) { 0 } else { MAX_COUNTED_CONSUMERS };
        let credit: usize = self.consumers.credits(id, self.connections).take(counted).sum();
        queue.refuses_beyond(credit as u64, messages + 1, bytes + message.body_bytes())
    }

    /// `None`: no queue is left once duplicates are dropped. A key that a queue remembers from this same message makes it none.
    fn address(&self, letter: Letter, mut targets: Vec<QueueId>, batch: &RoutingBatch) -> Option<RoutedMessage> {
        let (seen, mut is_duplicate) = batch.passed();
        let has_held = |queue: &Queue| queue.key_cache().is_some() && letter.returns_to(&queue.spec.name);
        let former = Vec::from_iter(targets.extract_if(.., |id| self.state.queue(*id).is_some_and(has_held)));
        let mut message: Message = letter.message;
        is_duplicate |= self.remove_duplicates(&mut targets, &message.properties, batch);
        if !former.is_empty() {
            targets.extend(former);
            targets.sort_unstable();
        }
        if targets.is_empty() {
            batch.orphan(seen);
            if is_duplicate {
                batch.note_duplicate_letter();
            }
            return None;
        }
        let persistent = Properties::from_raw(message.properties.clone()).is_persistent();
        message.persistent = persistent && targets.iter().any(|id| self.state.is_durable(*id));
        let routed = RoutedMessage { message, targets, seen };
        self.reserve(&routed, batch);
        Some(routed)
    }
}

/// Whether the letter returns to `source` instead of being dropped as a cycle.
fn may_return(source: &Queue, letter: &Letter) -> bool {
    source.rules.has_delivery_setting && letter.is_at_delivery_limit()
}

fn dead_letters_refused(queue: &Queue) -> bool {
    queue.rules.dead_letter.is_some() && queue.rules.limits.is_some_and(Limits::dead_letters_refused)
}
