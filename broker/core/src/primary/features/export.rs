//! Turns one virtual host into batches of records for the target of a move, while the virtual host keeps changing.
//!
//! Each batch has the changes to the topology, the oldest further messages of all queues, and the changes to messages that were
//! copied. After a complete batch the copy equals the virtual host at that moment. Exclusive queues are left out, unless they
//! move with their session.
//!
//! A queue's deduplication cache is copied with its messages, in their common order, so the target evicts what the source has
//! evicted. A key whose message has left travels as a stand-in (`routing::moved_keys`).

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashSet;
use understudy_record::stream::{StreamChange, StreamRecord};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{
    Admin, Binding, Destination, HeldKey, Index, QueueId, Record, SeenKey, SessionChange, ShortStr, VhostId,
};

use crate::bounds::{
    MARKS_PER_RECORD, MAX_MESSAGES_PER_RECORD, MAX_MOVED_DELIVERY_COUNT, SEEN_PER_RECORD, TRANSFER_BATCH_BYTES,
    TRANSFER_BATCH_MESSAGES,
};
use crate::queue::Queue;
use crate::queue::copied::CopiedChanges;
use crate::queue::entry::Entry;
use crate::queue::oldest_first::oldest_first;
use crate::state::State;
use crate::state::parameters::SHOVEL_RUN;
use crate::state::queue_pause::QueuePause;
use crate::state::vhost::Vhost;
use crate::transfer::{TransferItem, TransferRecord};

/// What the target has been sent.
#[derive(Debug)]
pub(crate) struct Export {
    vhost: VhostId,
    topology_index: Option<Index>,
    /// With the record that declared each.
    exchanges: BTreeMap<ShortStr, Index>,
    /// With whether each is internal.
    queues: BTreeMap<QueueId, bool>,
    bindings: Vec<Binding>,
    paused: BTreeSet<QueueId>,
    bytes_copied: u64,
}

/// A message's index, whether it has a cached key, and its deadline. In this order, copies that can share a record are adjacent.
type Place = (Index, bool, u64);

/// A batch in the making.
#[derive(Default)]
struct Batch {
    items: Vec<TransferItem>,
    messages: Vec<(Place, TransferItem)>,
    bytes: u64,
}

impl Export {
    pub(crate) fn new(vhost: VhostId) -> Self {
        let (exchanges, queues, bindings, paused) = Default::default();
        Self { vhost, topology_index: None, exchanges, queues, bindings, paused, bytes_copied: 0 }
    }

    /// The next batch, and whether it is complete.
    pub(crate) fn next_batch(&mut self, state: &mut State) -> (Vec<TransferItem>, bool) {
        let mut batch = Batch::default();
        if self.topology_index.is_none() {
            // A target of release 0.3.0 learns from this record that every cached key will be announced.
            batch.items.push(Record::Session(SessionChange::Barrier).into());
        }
        if self.topology_index.replace(state.topology_index()) != Some(state.topology_index()) {
            self.add_topology(state, &mut batch.items);
        }
        self.add_pauses(state, &mut batch.items);
        let (horizon, is_complete): (Index, bool) = self.horizon(state);
        let mut later: Vec<TransferItem> = Vec::new();
        for id in self.queues.keys() {
            let Some(mut changes) = state.queue_mut(*id).map(Queue::take_copied_changes) else { continue };
            let Some(queue) = state.queue(*id) else { continue };
            let before = batch.bytes;
            let up_to: Index = batch.add_messages(queue, horizon, state, &mut changes);
            if let Some(stream) = queue.stream().filter(|_| up_to > queue.copied_up_to()) {
                later.extend(stream_items(*id, stream.block_changes(queue.copied_up_to().next()..=up_to)));
            }
            add_changes(queue, changes, &mut later);
            state.queue_mut(*id).into_iter().for_each(|queue| queue.note_copied(up_to, batch.bytes - before));
        }
        self.bytes_copied += batch.bytes;
        // Stable, so that a key's notice stays before its message.
        batch.messages.sort_by_key(|(place, _)| *place);
        batch.items.extend(batch.messages.into_iter().map(|(_, item)| item).chain(later));
        (batch.items, is_complete)
    }

    /// The newest index of the next batch, and whether nothing lies beyond it.
    fn horizon(&self, state: &State) -> (Index, bool) {
        let uncopied = |queue| uncopied(queue).map(|(index, entry, _)| (index, entry.map_or(0, Entry::bytes)));
        let (mut horizon, mut messages, mut bytes): (Index, usize, u64) = Default::default();
        for next in oldest_first(self.queues(state).map(uncopied).collect()) {
            if messages >= TRANSFER_BATCH_MESSAGES || bytes >= TRANSFER_BATCH_BYTES {
                return (horizon, false);
            }
            (horizon, messages, bytes) = (next.index, messages + next.queues, bytes + u64::from(next.bytes));
        }
        (horizon, true)
    }

    /// The state that only clients change, for the last batch. Messages up to `flag_up_to` count as delivered.
    pub(crate) fn closing_items(&self, state: &State, flag_up_to: Index) -> Vec<TransferItem> {
        let marks: Vec<_> = self.queues(state).flat_map(|queue| queue.marks_at_least(flag_up_to)).collect();
        let marks = marks.chunks(MARKS_PER_RECORD).map(|marks| Record::Marks { marks: marks.to_vec() });
        let consumed = self.queues(state).filter(|it| it.had_consumer).map(|it| Record::Consumed { queue: it.id });
        let mut keys = Vec::new();
        for name in self.exchanges.keys() {
            let held = state.vhost(self.vhost).exchanges.get(name).and_then(|exchange| exchange.keys.as_deref());
            keys.extend(held.into_iter().flat_map(|held| held.held()).map(|held| SeenKey {
                vhost: self.vhost,
                exchange: name.clone(),
                key: held.key,
                expires_ms: held.expires_ms,
            }));
        }
        let seen = keys.chunks(SEEN_PER_RECORD).map(|keys| Record::Seen { keys: keys.to_vec(), alone: true });
        let streams =
            self.queues(state).filter_map(|queue| Some((queue.id, queue.stream()?))).flat_map(|(id, stream)| {
                let bounds = Some(stream.bounds()).filter(|_| !is_broken(Variant::MoveWithoutNextOffset));
                stream_items(id, bounds.into_iter().chain(stream.moved_offsets()))
            });
        let (parameters, component) = (state.parameters(), ShortStr::from_static(SHOVEL_RUN));
        let runs = parameters.run_names(self.vhost, state.vhost(self.vhost).name()).filter_map(|name| {
            let parameter = parameters.get(VhostId::DEFAULT, &component, &name)?.clone();
            Some(Record::Admin(Admin::Parameter { vhost: VhostId::DEFAULT, parameter }))
        });
        let annotations = self.queues(state).flat_map(Queue::annotation_records);
        marks
            .chain(consumed)
            .chain(annotations)
            .chain(seen)
            .chain(runs)
            .map(TransferItem::from)
            .chain(streams)
            .collect()
    }

    pub(crate) fn queues<'a>(&'a self, state: &'a State) -> impl Iterator<Item = &'a Queue> {
        self.queues.keys().filter_map(|id| state.queue(*id))
    }

    pub(crate) fn bytes_copied(&self) -> u64 {
        self.bytes_copied
    }

    /// Stops tracking changes.
    pub(crate) fn end(self, state: &mut State) {
        self.queues.keys().for_each(|id| state.queue_mut(*id).into_iter().for_each(Queue::forget_copied));
    }

    fn add_pauses(&mut self, state: &State, items: &mut Vec<TransferItem>) {
        let paused: &BTreeSet<QueueId> = state.parameters().paused();
        let changed = paused.symmetric_difference(&self.paused).filter(|id| self.queues.contains_key(id));
        items.extend(changed.map(|&queue| QueuePause { queue, is_paused: paused.contains(&queue) }.record().into()));
        self.paused.clone_from(paused);
    }

    fn add_topology(&mut self, state: &State, items: &mut Vec<TransferItem>) {
        let vhost = state.vhost(self.vhost);
        let is_replaced =
            |name: &ShortStr, declared: &Index| vhost.exchanges.get(name).is_none_or(|it| it.declared != *declared);
        let deleted = self.exchanges.extract_if(.., |name, declared| is_replaced(name, declared));
        let deleted: BTreeSet<ShortStr> = deleted.map(|(name, _)| name).collect();
        // The target removes the bindings of a deleted exchange, also if its successor has the same ones.
        let is_gone = |binding: &mut Binding| {
            let to_deleted = matches!(&binding.destination, Destination::Exchange(name) if deleted.contains(name));
            to_deleted || deleted.contains(&binding.source) || !vhost.is_bound(binding)
        };
        items.extend(self.bindings.extract_if(.., is_gone).map(|binding| Record::Unbind(binding).into()));
        let gone = self.queues.extract_if(.., |id, _| state.queue(*id).is_none());
        items.extend(
            gone.filter(|(_, is_internal)| !is_internal).map(|(queue, _)| Record::QueueDelete { queue }.into()),
        );
        items.extend(deleted.into_iter().map(|name| Record::ExchangeDelete { name }.into()));
        self.add_declarations(vhost, state, items);
        let known: HashSet<&Binding> = self.bindings.iter().collect();
        let is_copied = |binding: &Binding| match &binding.destination {
            Destination::Queue(queue) => self.queues.contains_key(queue),
            Destination::Exchange(_) => true,
        };
        let new: Vec<_> = vhost.binding_snapshot().filter(|it| is_copied(it) && !known.contains(it)).collect();
        drop(known);
        items.extend(new.iter().map(|binding| Record::Bind(binding.clone()).into()));
        self.bindings.extend(new);
    }

    fn add_declarations(&mut self, vhost: &Vhost, state: &State, items: &mut Vec<TransferItem>) {
        let creating = |index, record| TransferItem::Record(Box::new(TransferRecord { index, expires_ms: 0, record }));
        let exchanges =
            vhost.exchanges.values().filter(|it| !it.is_built_in() && !self.exchanges.contains_key(&it.spec.name));
        for (name, exchange) in exchanges.map(|it| (it.spec.name.clone(), it)).collect::<BTreeMap<_, _>>() {
            self.exchanges.insert(name, exchange.declared);
            self.queues.extend(exchange.delay_queue.map(|id| (id, true)));
            let index = exchange.delay_queue.map_or(Index(0), |id| id.0);
            items.push(creating(index, Record::ExchangeDeclare(exchange.spec.clone())));
        }
        let queues: BTreeSet<_> = vhost.names.values().copied().filter(|id| !self.queues.contains_key(id)).collect();
        let moves = |it: &&Queue| !it.spec.exclusive || state.session_table().is_used(it.id);
        for queue in queues.into_iter().filter_map(|id| state.queue(id)).filter(moves) {
            self.queues.insert(queue.id, false);
            items.push(creating(queue.id.0, Record::QueueDeclare(queue.spec.clone())));
        }
    }
}

impl Batch {
    /// Adds the queue's messages and cached keys up to `horizon`, and their delivery counts to `changes`. Returns the newest that
    /// is copied.
    fn add_messages(&mut self, queue: &Queue, horizon: Index, state: &State, changes: &mut CopiedChanges) -> Index {
        let mut up_to: Index = queue.copied_up_to();
        for (index, entry, held) in uncopied(queue).take_while(|(index, ..)| *index <= horizon) {
            let expires_ms: u64 = queue.expires(index).map_or(0, |deadline| deadline.get());
            let place: Place = (index, held.is_some(), expires_ms);
            if let Some(entry) = entry {
                self.messages.extend(held.map(|held| (place, key_notice(held))));
                let (message, parts) = (entry.message().cloned(), state.parts().of(index).cloned());
                self.messages
                    .push((place, TransferItem::Message { queue: queue.id, index, expires_ms, message, parts }));
                changes.returned.extend((entry.delivery_count > 0).then_some((index, entry.delivery_count)));
                changes.retained.extend(queue.retained.reason(index).map(|_| index));
                self.bytes += u64::from(entry.bytes());
            } else if let Some(message) =
                queue.key_cache().zip(held).and_then(|(cache, it)| cache.stand_in(it.key, it.expires_ms))
            {
                let record = Record::Publish { targets: vec![queue.id], message };
                self.messages
                    .push((place, TransferItem::Record(Box::new(TransferRecord { index, expires_ms: 0, record }))));
                changes.removed.push(index);
            }
            up_to = index;
        }
        up_to
    }
}

/// The queue's messages and cached keys that are not copied yet, oldest first.
fn uncopied(queue: &Queue) -> impl Iterator<Item = (Index, Option<&Entry>, Option<HeldKey>)> {
    let from: Index = queue.copied_up_to().next();
    let mut keys = queue.key_cache().into_iter().flat_map(move |cache| cache.held_from(from.0)).peekable();
    let mut entries = queue.entries_from(from).peekable();
    std::iter::from_fn(move || {
        let next = [entries.peek().map(|(index, _)| *index), keys.peek().map(|held| Index(held.place))];
        let index: Index = next.into_iter().flatten().min()?;
        let entry: Option<&Entry> = entries.next_if(|(next, _)| *next == index).map(|(_, entry)| entry);
        Some((index, entry, keys.next_if(|held| held.place == index.0)))
    })
}

/// Tells the target that the next message has a key in its queue's cache, and when that expires.
fn key_notice(HeldKey { place, expires_ms, .. }: HeldKey) -> TransferItem {
    let record = Record::Marks { marks: Vec::new() };
    TransferItem::Record(Box::new(TransferRecord { index: Index(place), expires_ms, record }))
}

fn stream_items(id: QueueId, changes: impl IntoIterator<Item = StreamChange>) -> impl Iterator<Item = TransferItem> {
    changes.into_iter().map(move |change| Record::Stream(StreamRecord::new(id, change)).into())
}

fn add_changes(
    of: &Queue,
    CopiedChanges { removed, returned, retained }: CopiedChanges,
    items: &mut Vec<TransferItem>,
) {
    let queue = of.id;
    let repeat =
        |(index, count): (Index, u32)| std::iter::repeat_n(index, count.min(MAX_MOVED_DELIVERY_COUNT) as usize);
    let deferrals = of.defer_records(returned.keys().filter_map(|index| of.deferral(*index)));
    let returned: Vec<_> = returned.into_iter().flat_map(repeat).collect();
    let retained: Vec<_> = retained.into_iter().filter_map(|index| Some((index, of.retained.reason(index)?))).collect();
    let dequeues = removed.chunks(MAX_MESSAGES_PER_RECORD).map(|it| Record::Dequeue { queue, messages: it.to_vec() });
    let requeues = returned.chunks(MAX_MESSAGES_PER_RECORD).map(|it| Record::Requeue { queue, messages: it.to_vec() });
    let retains = retained.chunks(MAX_MESSAGES_PER_RECORD).map(|it| Record::Retain { queue, messages: it.to_vec() });
    items.extend(dequeues.chain(requeues).chain(deferrals).chain(retains).map(TransferItem::from));
}
