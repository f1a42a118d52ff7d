//! The replicated state, which changes only by applying records in index order, or the pieces of a snapshot.
//!
//! The primary and the backups run the same code, so it makes no decisions and knows nothing of clients. Code outside
//! this folder can change only unreplicated bookkeeping: which messages are delivered, and which are in memory.

pub(crate) mod accounts;
pub(crate) mod apply;
mod apply_attributes;
pub(crate) mod apply_delay;
pub(crate) mod apply_features;
mod apply_policies;
pub(crate) mod apply_snapshot;
mod apply_stream;
pub(crate) mod apply_topology;
pub(crate) mod apply_transaction;
pub(crate) mod backlog;
pub(crate) mod branches;
mod departures;
pub(crate) mod digest;
pub(crate) mod divergence;
pub(crate) mod error;
pub(crate) mod export;
pub(crate) mod holders;
pub(crate) mod incoming;
pub(crate) mod link_key;
mod memory;
pub(crate) mod parameters;
pub(crate) mod parts;
pub(crate) mod pull_key;
pub(crate) mod queue_pause;
pub(crate) mod scrub;
pub(crate) mod sessions;
pub(crate) mod single_bodies;
pub(crate) mod topology;
pub(crate) mod vhost;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use hashbrown::HashMap;
use understudy_record::stream::StreamRecord;
use understudy_record::{
    Binding, Destination, Index, Message, MessageKey, PartRef, QueueId, SeenKey, ShortStr, StoreId, VhostId,
};

use crate::balance::Departures;
use crate::collections::slots::Slots;
use crate::policy::name_pattern::PatternCompiler;
use crate::policy::pattern_cache::PatternCache;
use crate::queue::Queue;
use crate::queue::detach::Attached;
use crate::queue::entry::Entry;
use crate::queue::evict::Evictable;
use crate::queue::table::Queues;
use crate::queue::tally::Tally;
use crate::routing::deleted_routes::DeletedRoutes;
use crate::routing::exchange::Routed;
use crate::state::accounts::Accounts;
use crate::state::divergence::Difference;
use crate::state::incoming::{Deadlines, Staged};
use crate::state::parts::Parts;
use crate::state::sessions::SessionTable;
use crate::state::vhost::{Vhost, Vhosts};
use crate::work::Work;

#[derive(Debug, Default)]
pub(crate) struct State {
    vhosts: Vhosts,
    queues: Queues,
    /// The messages of deleted queues, until they are freed.
    deleted: VecDeque<Slots<Entry>>,
    /// Virtual hosts that may have bindings of deleted queues and exchanges left to free.
    unbinding: BTreeSet<VhostId>,
    deleted_routes: Vec<DeletedRoutes>,
    /// The queues whose rules the last policy change affected, each with whether `expires` changed.
    changed_rules: Vec<(QueueId, bool)>,
    /// The queues in which the commit of a record frees an ordering key, until the primary has seen them.
    freeing: Vec<(QueueId, Index)>,
    work: Work,
    /// The estimated size of the records that this primary has written.
    written_bytes: u64,
    /// The part of that which has added users, permissions, policies, parameters and virtual hosts.
    configured_bytes: u64,
    departures: Departures,
    /// See [`Self::dropped_replies`].
    dropped_replies: u64,
    compiler: PatternCompiler,
    permission_patterns: PatternCache,
    accounts: Accounts,
    last_index: Index,
    /// The last record that changed exchanges, queues or bindings.
    topology_index: Index,
    snapshot: SnapshotState,
    /// The snapshot that the state was built from may reflect records up to this index.
    floor: Index,
    /// The first divergence from the primary that a scrub has found.
    divergence: Option<Difference>,
    /// The positions of the snapshots being read for resyncs and checkpoints, with the number of readers of each.
    open_snapshots: BTreeMap<Index, usize>,
    tally: Tally,
    parts: Parts,
    evictable: Evictable,
    attached: Attached,
    /// See [`Self::growth`].
    grown_bytes: u64,
    counts: QueueCounts,
    /// The stores of the previous and the latest epoch's primaries, if known.
    writers: [Option<StoreId>; 2],
    /// The last time that a primary logged, in milliseconds since 1970. 0 if none has.
    wall_ms: u64,
    /// The messages of the transaction that awaits its decision record.
    staged: Vec<Staged>,
    staged_for_streams: Vec<StreamRecord>,
    /// They take effect with the next requeue or transaction.
    staged_deferrals: Vec<(QueueId, understudy_record::Deferral)>,
    /// Deduplication keys that passed exchanges and await their message's record.
    seen: Vec<SeenKey>,
    /// The last deadlines that a record has set, with the index of their message.
    given_deadlines: Option<(Index, Deadlines)>,
    /// The queues that have refused the next message, in ascending order.
    refusers: Vec<QueueId>,
    /// See [`Self::displaced`].
    displaced: VecDeque<(QueueId, Index)>,
    /// The number of deduplication keys in all queues and exchanges.
    remembered: usize,
    /// The deduplication keys of the messages in the next snapshot piece.
    expected_keys: HashMap<Index, MessageKey>,
    /// Messages up to this index may have been delivered without a delivery mark. `None`: marks are not in use.
    unmarked_up_to: Option<Index>,
    /// JSON text by name.
    global_parameters: BTreeMap<ShortStr, String>,
    parameters: parameters::Parameters,
    /// The last administrative record.
    admin_index: Index,
    is_sealed: bool,
    seal_claimant: Option<understudy_record::StoreId>,
    /// The caller's JSON text, while this cluster is a set of a group.
    group: Option<String>,
    sessions: SessionTable,
    branches: branches::BranchTable,
}

/// The progress of applying a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SnapshotState {
    /// The state was built from the beginning of the log.
    #[default]
    None,
    Topology {
        sync_point: Index,
    },
    Backlog {
        sync_point: Index,
    },
    Complete,
}

/// How many queues use each feature, so that publishing skips the features that none uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueCounts {
    pub(crate) unreplicated: usize,
    pub(crate) limited: usize,
    /// Queues with a message TTL.
    pub(crate) expiring: usize,
    pub(crate) deduplicating: usize,
    pub(crate) internal: usize,
    /// The local queues of bindings to proxy queues.
    pub(crate) bridges: usize,
    pub(crate) streams: usize,
    pub(crate) ordered: usize,
}

impl QueueCounts {
    fn add(&mut self, queue: &Queue) {
        self.used_by(queue).for_each(|count| *count += 1);
    }

    fn remove(&mut self, queue: &Queue) {
        self.used_by(queue).for_each(|count| *count -= 1);
    }

    fn used_by(&mut self, queue: &Queue) -> impl Iterator<Item = &mut usize> {
        let counts = [
            (&mut self.unreplicated, !queue.is_replicated()),
            (&mut self.limited, queue.rules.limits.is_some()),
            (&mut self.expiring, queue.rules.message_ttl.is_some()),
            (&mut self.deduplicating, queue.keys.is_some()),
            (&mut self.internal, queue.is_internal()),
            (&mut self.streams, queue.is_stream()),
            (&mut self.ordered, queue.is_ordered()),
            (&mut self.bridges, crate::command::bridged_name(&queue.spec.name).is_some()),
        ];
        counts.into_iter().filter_map(|(count, is_used)| is_used.then_some(count))
    }
}

impl State {
    pub(crate) fn last_index(&self) -> Index {
        self.last_index
    }

    pub(crate) fn topology_index(&self) -> Index {
        self.topology_index
    }

    pub(crate) fn queue(&self, id: QueueId) -> Option<&Queue> {
        self.queues.get(&id)
    }

    pub(crate) fn queue_named(&self, vhost: VhostId, name: &ShortStr) -> Option<&Queue> {
        self.queue(*self.vhost(vhost).names.get(name)?)
    }

    pub(crate) fn queues(&self) -> &Queues {
        &self.queues
    }

    pub(crate) fn counts(&self) -> QueueCounts {
        self.counts
    }

    pub(crate) fn vhosts(&self) -> &Vhosts {
        &self.vhosts
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    pub(crate) fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    pub(crate) fn group(&self) -> Option<&str> {
        self.group.as_deref()
    }

    pub(crate) fn global_parameters(&self) -> &BTreeMap<ShortStr, String> {
        &self.global_parameters
    }

    pub(crate) fn is_paused(&self, queue: QueueId) -> bool {
        self.parameters.paused().contains(&queue)
    }

    pub(crate) fn parameters(&self) -> &parameters::Parameters {
        &self.parameters
    }

    /// The last record that changed the topology or a setting.
    pub(crate) fn configuration_index(&self) -> Index {
        self.topology_index.max(self.admin_index)
    }

    pub(crate) fn parts(&self) -> &Parts {
        &self.parts
    }

    pub(crate) fn tally(&self) -> &Tally {
        &self.tally
    }

    #[inline]
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    #[inline]
    pub(crate) fn note_written(&mut self, bytes: usize) {
        self.written_bytes += bytes as u64;
    }

    pub(crate) fn configured_bytes(&self) -> u64 {
        self.configured_bytes
    }

    pub(crate) fn note_configured(&mut self, bytes: usize) {
        self.configured_bytes += bytes as u64;
    }

    pub(crate) fn work(&self) -> &Work {
        &self.work
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    pub(crate) fn unmarked_up_to(&self) -> Option<Index> {
        self.unmarked_up_to
    }

    pub(crate) fn remembered_keys(&self) -> usize {
        self.remembered
    }

    pub(crate) fn is_snapshot_complete(&self) -> bool {
        matches!(self.snapshot, SnapshotState::None | SnapshotState::Complete)
    }

    pub(crate) fn is_amid_transaction(&self) -> bool {
        !self.staged.is_empty()
            || !self.staged_for_streams.is_empty()
            || !self.staged_deferrals.is_empty()
            || !self.seen.is_empty()
            || !self.refusers.is_empty()
            || self.deadlines_of(self.last_index.next()).is_some()
            || self.branches.has_staged()
            || self.sessions.has_pending_stamp()
    }

    /// Whether the primaries of the last two epochs had different stores.
    pub(crate) fn has_new_writer(&self) -> bool {
        self.writers[0] != self.writers[1]
    }

    /// Whether deleted queues, exchanges and virtual hosts still have messages or bindings to free.
    pub(crate) fn has_deleted(&self) -> bool {
        !self.deleted.is_empty() || !self.unbinding.is_empty() || !self.deleted_routes.is_empty()
    }

    pub(crate) fn is_durable(&self, id: QueueId) -> bool {
        self.queue(id).is_some_and(|queue| queue.spec.durable)
    }

    /// The queues that a message reaches, sorted and without duplicates.
    pub(crate) fn route(&self, vhost: VhostId, exchange: &ShortStr, message: &Routed<'_>) -> Vec<QueueId> {
        self.vhost(vhost).route(exchange, message, &self.work)
    }

    /// `id` must come from an open connection or an existing queue.
    pub(crate) fn vhost(&self, id: VhostId) -> &Vhost {
        self.vhosts.get(id).expect("with a virtual host its queues are deleted and its connections closed")
    }

    /// Unordered.
    pub(crate) fn bindings_to(&self, vhost: VhostId, destination: &Destination) -> impl Iterator<Item = &Binding> {
        self.vhosts.get(vhost).into_iter().flat_map(move |vhost| vhost.bindings_to(destination))
    }

    /// Whether the log has reached cluster version 4, which every primary begins with
    /// [`MarksBegin`](understudy_record::Record::MarksBegin).
    pub(crate) fn is_version_4(&self) -> bool {
        self.unmarked_up_to.is_some()
    }

    /// Whether the queue's messages exist only on the primary.
    pub(crate) fn is_unreplicated(&self, queue: QueueId) -> bool {
        // Skips the lookup in the usual case that all queues are replicated.
        self.counts.unreplicated > 0 && self.queues.get(&queue).is_some_and(|queue| !queue.is_replicated())
    }

    // ---- bookkeeping that is not replicated

    pub(crate) fn queue_mut(&mut self, id: QueueId) -> Option<&mut Queue> {
        self.queues.get_mut(&id)
    }

    pub(crate) fn queues_mut(&mut self) -> &mut Queues {
        &mut self.queues
    }

    /// Hands out the queue's next message, which may then be evicted.
    pub(crate) fn hand_out(&mut self, id: QueueId, index: Index) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.hand_out(index);
        self.evictable.note(queue);
    }

    /// Notes that more of the queue's messages may have become evictable.
    pub(crate) fn note_evictable(&mut self, id: QueueId) {
        self.queues.get_mut(&id).into_iter().for_each(|queue| self.evictable.note(queue));
    }

    pub(crate) fn evict(&mut self, stored: Index, budget: u64, has_consumers: impl Fn(QueueId) -> bool) -> bool {
        self.evictable.evict(&mut self.queues, &mut self.tally, stored, budget, has_consumers)
    }

    /// Removes a stream's block from memory, and returns it if it was there. The local log must have it.
    pub(crate) fn evict_block(&mut self, id: QueueId, index: Index) -> Option<Arc<Message>> {
        let queue = self.queues.get_mut(&id)?;
        let message = queue.entry(index)?.message()?.clone();
        self.tally.evict_message(index, queue.evict_block(index)?);
        Some(message)
    }

    /// Stores a message that was read from the log, if its queue still needs it.
    pub(crate) fn load(&mut self, queue: QueueId, index: Index, message: Message) {
        let Some(queue) = self.queues.get_mut(&queue).filter(|queue| queue.is_wanted(index)) else { return };
        queue.load(index, |bytes| self.tally.load(index, bytes, message));
        self.evictable.note(queue);
    }

    /// Keeps the parts in the log for as long as anyone holds this list.
    pub(crate) fn pin_parts(&mut self, parts: Arc<[PartRef]>) {
        self.parts.retire(parts);
    }

    pub(crate) fn pinned_parts(&mut self) -> Vec<PartRef> {
        self.free_deleted(usize::MAX);
        self.parts.pinned()
    }

    pub(crate) fn take_freeing(&mut self) -> Vec<(QueueId, Index)> {
        std::mem::take(&mut self.freeing)
    }

    pub(crate) fn take_changed_rules(&mut self) -> Vec<(QueueId, bool)> {
        std::mem::take(&mut self.changed_rules)
    }

    pub(crate) fn take_divergence(&mut self) -> Option<Difference> {
        self.divergence.take()
    }

    pub(crate) fn permission_patterns(&self) -> &PatternCache {
        &self.permission_patterns
    }

    pub(crate) fn take_work(&mut self) -> usize {
        self.work.take()
    }
}
