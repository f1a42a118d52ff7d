//! Requests messages that are not in memory from the log, and takes them in when they arrive.
//!
//! A queue makes a request when a consumer, a `basic.get`, a dead letter or a move waits for a message, and ahead of that while it
//! delivers. It has one batch in flight at a time. All batches together are bounded too, and queues beyond that take turns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use understudy_record::{Index, Message, QueueId};

use crate::bounds::{LOAD_BYTES, LOAD_MESSAGES, MAX_LOADING_BYTES};
use crate::context::Context;
use crate::effect::{Load, Outputs};
use crate::primary::connections::origin::Origin;
use crate::primary::consumers::dispatch::Consumers;
use crate::primary::features::dead_letters::DeadLetters;
use crate::primary::features::moves::Moves;
use crate::primary::features::streams::cache::BlockCache;
use crate::primary::features::unreadable::Unreadable;
use crate::queue::Queue;
use crate::queue::entry::Entry;
use crate::state::State;

/// How long a batch is kept for selectors and browsers.
const SEARCHED_LIFETIME: Duration = Duration::from_secs(1);

/// Above this many batches, each is kept only while its queue is being searched.
const MAX_IDLE_SEARCHED: usize = 32;

/// What a loaded message takes beside its content.
const MESSAGE_OVERHEAD_BYTES: u64 = 512;

#[derive(Debug, Default)]
pub(crate) struct Loads {
    queues: HashMap<QueueId, QueueLoads>,
    /// Of all batches in flight.
    bytes: u64,
    /// Queues that wait for other queues' batches to arrive; each at most once.
    throttled: VecDeque<QueueId>,
    /// Queues with a get or a dead letter that waits for the commit of its message or delivery mark.
    uncommitted: BTreeSet<(Index, QueueId)>,
    /// Each queue's last batch for a search. In the queue, these messages would be the first to be evicted again.
    searched: BTreeMap<QueueId, SearchedBatch>,
    blocks: BlockCache,
    unreadable: Unreadable,
}

#[derive(Debug)]
struct SearchedBatch {
    messages: HashMap<Index, Arc<Message>>,
    expires: Duration,
}

#[derive(Debug, Default)]
struct QueueLoads {
    /// The bytes and the messages of the batch in flight.
    in_flight: Option<(u64, Vec<Index>)>,
    is_throttled: bool,
    /// Each also has a reply waiting on its channel.
    gets: Vec<WaitingGet>,
    /// The messages that a search needs next.
    to_search: Vec<Index>,
    /// The batch in flight has such messages.
    is_for_search: bool,
}

#[derive(Clone, Copy, Debug)]
struct WaitingGet {
    origin: Origin,
    index: Index,
    bytes: u32,
    /// The batch in flight was asked to include it. It may also be there by chance.
    requested: bool,
    /// The record that must be committed first. `None`: it waits for the outcome of a switchover.
    gate: Option<Index>,
}

/// A get that can be answered. The message is `None` if it has left its queue.
pub(crate) type LoadedGet = (Origin, Index, Option<Arc<Message>>);

impl Loads {
    pub(crate) fn is_loading(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| queue.in_flight.is_some())
    }

    /// Whether a batch is in flight, or will be when others have arrived.
    pub(crate) fn is_busy(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| queue.in_flight.is_some() || queue.is_throttled)
    }

    /// Whether the queue waits before it asks for unreadable messages again.
    pub(crate) fn will_retry(&self, id: QueueId) -> bool {
        self.unreadable.has_any(id)
    }

    pub(crate) fn is_unreadable(&self, id: QueueId, index: Index) -> bool {
        self.unreadable.has(id, index)
    }

    /// Another kind of load has failed to bring this message.
    pub(crate) fn note_unreadable(&mut self, id: QueueId, index: Index, cx: &Context) {
        self.unreadable.add(id, index, cx.time.steady);
    }

    #[inline]
    pub(crate) fn pop_retry(&mut self, cx: &Context) -> Option<QueueId> {
        self.unreadable.pop_due(cx.time.steady)
    }

    /// Requests the queue's next batch, if it needs one and has none in flight.
    pub(crate) fn request(
        &mut self,
        queue: &mut Queue,
        consumers: &Consumers,
        dead_letters: &DeadLetters,
        moves: &Moves,
        cx: &Context,
        out: &mut Outputs,
    ) {
        let id = queue.id;
        if self.is_busy(id) {
            return;
        }
        let (waiting, is_readable) = (self.queues.get(&id), |index: Index| !self.unreadable.has(id, index));
        let for_search = waiting.is_some_and(|loads| !loads.to_search.is_empty());
        let for_gets =
            waiting.is_some_and(|loads| loads.gets.iter().any(|get| get.is_due(cx) && is_readable(get.index)));
        let for_consumers = !queue.is_stream()
            && consumers.has_any(id)
            && !queue.has_enough_ahead(consumers.has_ready(id))
            && queue.peek().is_none_or(|(next, _)| is_readable(next));
        let letters = dead_letters.of(id).filter(|pending| pending.needs_load(queue, cx.committed));
        let letters = letters.filter(|pending| pending.first().is_some_and(|(first, _)| is_readable(first)));
        let moving = moves.loading(queue);
        if !for_gets && !for_search && !for_consumers && letters.is_none() && moving.is_none() {
            return;
        }
        let loads = self.queues.entry(id).or_default();
        if self.bytes >= MAX_LOADING_BYTES {
            loads.is_throttled = true;
            return self.throttled.push_back(id);
        }
        let mut batch = queue.new_batch();
        for get in loads.gets.iter_mut().filter(|get| get.is_due(cx) && is_readable(get.index)) {
            get.requested = batch.add(get.index, get.bytes);
            if !get.requested {
                break;
            }
        }
        letters.into_iter().for_each(|pending| pending.fill_batch(queue, cx.committed, &mut batch));
        // The scan of an ordered queue also needs the messages that are handed out.
        let is_missing = |index: &Index| {
            queue.is_wanted(*index) || queue.is_ordered() && queue.entry(*index).is_some_and(|it| !it.is_resident())
        };
        for index in std::mem::take(&mut loads.to_search).into_iter().filter(is_missing) {
            loads.is_for_search = true;
            if !batch.add(index, queue.entry(index).map_or(0, Entry::memory_bytes)) || batch.is_half_full() {
                break;
            }
        }
        if for_gets || for_consumers {
            queue.look_ahead(cx.committed, Some(&mut batch));
        }
        moving.into_iter().for_each(|moving| moving.fill_load(queue, &mut batch));
        batch.indexes.retain(|index| is_readable(*index));
        loads.is_for_search &= !batch.indexes.is_empty();
        if !batch.indexes.is_empty() {
            queue.extend_reach();
            batch.indexes.sort_unstable();
            batch.indexes.dedup();
            let bytes: u64 = batch.bytes + batch.indexes.len() as u64 * MESSAGE_OVERHEAD_BYTES;
            loads.in_flight = Some((bytes, batch.indexes.clone()));
            self.bytes += bytes;
            out.loads.push(Load { queue: id, indexes: batch.indexes });
        }
    }

    /// Takes in a batch and returns the gets that it answers. `None` if the queue has no batch in flight.
    pub(crate) fn receive(
        &mut self,
        id: QueueId,
        mut messages: Vec<(Index, Message)>,
        state: &mut State,
        dead_letters: &mut DeadLetters,
        cx: &Context,
    ) -> Option<Vec<LoadedGet>> {
        let loads = self.queues.get_mut(&id)?;
        let (bytes, requested) = loads.in_flight.take()?;
        self.bytes -= bytes;
        messages.sort_unstable_by_key(|(index, _)| *index);
        if messages.len() < requested.len() {
            let queue: &mut Queue = state.queue_mut(id)?;
            queue.forget_ahead();
            let absent = requested.into_iter().filter(|index| messages.binary_search_by_key(index, |it| it.0).is_err());
            absent
                .filter(|index| queue.contains(*index))
                .for_each(|index| self.unreadable.add(id, index, cx.time.steady));
        }
        // Only the state's own list keeps parts in the log. A get that was acknowledged before its message came finds none.
        messages.retain_mut(|(index, message)| {
            let is_large = message.parts.is_some();
            message.parts = state.parts().of(*index).filter(|_| is_large).cloned();
            message.parts.is_some() == is_large
        });
        let is_for_search = std::mem::take(&mut loads.is_for_search);
        if state.queue(id)?.is_stream() {
            messages.drain(..).for_each(|(index, block)| self.blocks.insert(index, Arc::new(block), cx));
        } else if is_for_search {
            let messages = messages.iter().map(|(index, message)| (*index, Arc::new(message.clone()))).collect();
            self.searched.insert(id, SearchedBatch { messages, expires: cx.time.steady + SEARCHED_LIFETIME });
        }
        let (queue, mut answers) = (state.queue(id)?, Vec::new());
        loads.gets.retain_mut(|get| {
            if !get.is_due(cx) {
                return true;
            }
            let place = messages.binary_search_by_key(&get.index, |(index, _)| *index).ok();
            let was_requested = std::mem::take(&mut get.requested);
            if place.is_none() && (!was_requested || queue.contains(get.index)) {
                return true;
            }
            answers.push((get.origin, get.index, place.map(|place| Arc::new(messages[place].1.clone()))));
            false
        });
        for (index, message) in messages {
            if let Some(message) = dead_letters.keep_loaded(state.queue(id)?, index, message) {
                state.load(id, index, message);
            }
        }
        Some(answers)
    }

    /// The queue makes its request once `gate` is committed.
    pub(crate) fn wait_for_commit(&mut self, id: QueueId, gate: Index) {
        self.uncommitted.insert((gate, id));
    }

    pub(crate) fn waits_for_commit(&self, id: QueueId, gate: Index) -> bool {
        self.uncommitted.contains(&(gate, id))
    }

    pub(crate) fn pop_committed(&mut self, cx: &Context) -> Option<QueueId> {
        self.uncommitted.first().filter(|(gate, _)| *gate <= cx.committed)?;
        self.uncommitted.pop_first().map(|(_, id)| id)
    }

    /// The next throttled queue, if there is room for its batch.
    pub(crate) fn pop_throttled(&mut self) -> Option<QueueId> {
        let id = self.throttled.pop_front_if(|_| self.bytes < MAX_LOADING_BYTES)?;
        self.queues.get_mut(&id).into_iter().for_each(|loads| loads.is_throttled = false);
        Some(id)
    }

    // ---- selectors and browsers

    /// One search is served at a time. The others ask again when its batch has arrived.
    pub(crate) fn add_search(&mut self, id: QueueId, upcoming: impl Iterator<Item = Index>) {
        let loads = self.queues.entry(id).or_default();
        if loads.to_search.is_empty() && !loads.is_for_search {
            loads.to_search.extend(upcoming.take(LOAD_MESSAGES).take_while(|index| !self.unreadable.has(id, *index)));
        }
    }

    pub(crate) fn searched(&self, id: QueueId, index: Index) -> Option<&Arc<Message>> {
        self.searched.get(&id)?.messages.get(&index)
    }

    /// The estimated memory of the streams' blocks and the searches' batches.
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.blocks.bytes() + self.searched.len() as u64 * LOAD_BYTES
    }

    pub(crate) fn drop_searched(&mut self, consumers: &Consumers, cx: &Context) {
        self.blocks.trim(cx);
        if !self.searched.is_empty() {
            let has_room: bool = self.searched.len() <= MAX_IDLE_SEARCHED;
            self.searched.retain(|id, batch| has_room && cx.time.steady < batch.expires || consumers.is_runnable(*id));
        }
    }

    // ---- streams

    pub(crate) fn blocks(&self) -> &BlockCache {
        &self.blocks
    }

    pub(crate) fn keep_block(&mut self, index: Index, block: Arc<Message>, cx: &Context) {
        self.blocks.insert(index, block, cx);
    }

    /// Like [`Self::add_search`], for the blocks from `offset` up to the first that is in memory.
    pub(crate) fn add_blocks(&mut self, queue: &Queue, offset: u64, committed: Index) {
        let loads = self.queues.entry(queue.id).or_default();
        if let Some(stream) = queue.stream().filter(|_| loads.to_search.is_empty() && !loads.is_for_search) {
            let blocks =
                stream.blocks_from(offset).take_while(|it| it.offset < offset.saturating_add(LOAD_MESSAGES as u64));
            let is_missing = |index: &Index| {
                *index <= committed
                    && self.blocks.get(queue, *index).is_none()
                    && !self.unreadable.has(queue.id, *index)
            };
            loads.to_search.extend(blocks.map(|block| block.index).take_while(is_missing));
        }
    }

    // ---- basic.get

    /// A get has taken a message and waits for it to be read. `gate` is `None` while it waits for a switchover.
    pub(crate) fn add_get(&mut self, origin: Origin, queue: &Queue, index: Index, gate: Option<Index>, cx: &Context) {
        let bytes = queue.entry(index).map_or(0, Entry::memory_bytes);
        self.queues.entry(queue.id).or_default().gets.push(WaitingGet { origin, index, bytes, requested: false, gate });
        self.uncommitted.extend(gate.filter(|gate| *gate > cx.committed).map(|gate| (gate, queue.id)));
    }

    pub(crate) fn has_get(&self, id: QueueId, index: Index) -> bool {
        self.queues.get(&id).is_some_and(|loads| loads.gets.iter().any(|get| get.index == index))
    }

    /// The switchover was aborted, and the log up to `gate` has marks for the gets that waited for it.
    pub(crate) fn release_held_gets(&mut self, id: QueueId, gate: Index) {
        let gets = self.queues.get_mut(&id).into_iter().flat_map(|loads| &mut loads.gets);
        gets.for_each(|get| _ = get.gate.get_or_insert(gate));
        self.wait_for_commit(id, gate);
    }

    pub(crate) fn forget_gets(&mut self, id: QueueId, origin: Origin) {
        self.queues.get_mut(&id).into_iter().for_each(|loads| loads.gets.retain(|get| get.origin != origin));
    }

    /// Returns the queue's gets, which find nothing, and whether it had a batch in flight.
    pub(crate) fn forget_queue(&mut self, id: QueueId) -> (Vec<LoadedGet>, bool) {
        let QueueLoads { in_flight, is_throttled, gets, .. } = self.queues.remove(&id).unwrap_or_default();
        if is_throttled {
            self.throttled.retain(|other| *other != id);
        }
        self.bytes -= in_flight.as_ref().map_or(0, |(bytes, _)| *bytes);
        (gets.into_iter().map(|get| (get.origin, get.index, None)).collect(), in_flight.is_some())
    }

    pub(crate) fn assert_consistent(&self, state: &State, cx: &Context) {
        let in_flight = self.queues.values().filter_map(|loads| loads.in_flight.as_ref());
        assert_eq!(self.bytes, in_flight.map(|(bytes, _)| bytes).sum::<u64>(), "bytes being read");
        for (id, loads) in &self.queues {
            assert!(state.queue(*id).is_some(), "the loads of deleted queue {id} are kept");
            let is_due = loads.gets.iter().any(|get| get.is_due(cx));
            assert!(
                !is_due || self.is_busy(*id) || self.will_retry(*id),
                "a get of queue {id} waits for a message that is not requested"
            );
        }
    }
}

impl WaitingGet {
    fn is_due(&self, cx: &Context) -> bool {
        self.gate.is_some_and(|gate| gate <= cx.committed)
    }
}
