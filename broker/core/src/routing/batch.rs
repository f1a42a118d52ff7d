//! Messages that are routed together before any of them is written: those of a transaction, or one turn's dead letters.
//!
//! Deduplication and length limits must see the effect of the batch's earlier messages, which is not in the state yet.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use understudy_protocol::FieldTable;
use understudy_record::{Index, Message, MessageKey, QueueId, SeenKey, ShortStr, VhostId};

use crate::routing::dedup_keys::Keys;

/// Most batches record no changes, and then allocate nothing.
#[derive(Debug, Default)]
pub(crate) struct RoutingBatch {
    now_ms: u64,
    changes: OnceCell<Box<BatchChanges>>,
}

#[derive(Debug, Default)]
struct BatchChanges {
    exchanges: RefCell<BTreeSet<(VhostId, ShortStr, MessageKey)>>,
    queues: RefCell<BTreeSet<(QueueId, MessageKey)>>,
    /// Messages that this batch removes from their queues.
    leaving: RefCell<BTreeSet<(QueueId, Index)>>,
    /// The deduplication keys that the current message adds to exchanges.
    seen: RefCell<Vec<SeenKey>>,
    /// An exchange has dropped the current message as a duplicate.
    is_duplicate: Cell<bool>,
    /// The last dead letter reached no queue, because it is a duplicate.
    is_duplicate_letter: Cell<bool>,
    /// The deduplication keys of messages that reached no queue.
    orphans: RefCell<Vec<SeenKey>>,
    /// Messages and body bytes on their way into queues that reject publishes when full.
    incoming: RefCell<BTreeMap<QueueId, (u64, u64)>>,
    /// Full queues that have rejected a dead letter.
    dropped_by: RefCell<BTreeSet<QueueId>>,
    /// Queues whose dead letters were dropped, because routing them exceeded its limit.
    too_costly: RefCell<BTreeSet<QueueId>>,
}

impl RoutingBatch {
    /// `now_ms` is the primary's Unix time.
    pub(crate) fn at(now_ms: u64) -> Self {
        Self { now_ms, changes: OnceCell::new() }
    }

    fn changes(&self) -> &BatchChanges {
        self.changes.get_or_init(Box::default)
    }

    /// Records that the batch removes this message from its queue.
    pub(crate) fn leave(&self, queue: QueueId, index: Index) {
        self.changes().leaving.borrow_mut().insert((queue, index));
    }

    /// Undoes [`Self::leave`].
    pub(crate) fn stay(&self, queue: QueueId, index: Index) {
        self.changes().leaving.borrow_mut().remove(&(queue, index));
    }

    /// Runs an exchange's deduplication check. Returns `true` if the message passes.
    pub(crate) fn pass(&self, vhost: VhostId, exchange: &ShortStr, keys: &Keys, headers: &FieldTable) -> bool {
        let Some(key) = keys.key_of(headers) else { return true };
        let is_known = keys.find(key, self.now_ms).next().is_some();
        let changes = self.changes();
        if is_known || !changes.exchanges.borrow_mut().insert((vhost, exchange.clone(), key)) {
            changes.is_duplicate.set(true);
            return false;
        }
        let expires_ms = keys.expiry(headers, self.now_ms);
        changes.seen.borrow_mut().push(SeenKey { vhost, exchange: exchange.clone(), key, expires_ms });
        true
    }

    /// Runs a queue's deduplication check. Returns `true` if the queue accepts the message. `leaves` tells whether an
    /// existing message with the same key is about to be removed.
    pub(crate) fn enter(
        &self,
        queue: QueueId,
        keys: &Keys,
        headers: &FieldTable,
        leaves: impl Fn(Index) -> bool,
    ) -> bool {
        let Some(key) = keys.key_of(headers) else { return true };
        let changes = self.changes();
        let stays = |index| !changes.leaving.borrow().contains(&(queue, index)) && !leaves(index);
        let is_known = keys.find(key, self.now_ms).any(|place| keys.outlive_messages() || stays(Index(place)));
        !is_known && changes.queues.borrow_mut().insert((queue, key))
    }

    /// Takes the keys that the current message adds to exchanges, and whether an exchange dropped it as a duplicate.
    pub(crate) fn passed(&self) -> (Vec<SeenKey>, bool) {
        self.changes.get().map_or((Vec::new(), false), |changes| (changes.seen.take(), changes.is_duplicate.take()))
    }

    /// Whether an exchange has dropped the current message as a duplicate.
    pub(crate) fn is_duplicate(&self) -> bool {
        self.changes.get().is_some_and(|changes| changes.is_duplicate.get())
    }

    pub(crate) fn note_duplicate_letter(&self) {
        self.changes().is_duplicate_letter.set(true);
    }

    pub(crate) fn take_duplicate_letter(&self) -> bool {
        self.changes.get().is_some_and(|changes| changes.is_duplicate_letter.take())
    }

    pub(crate) fn add_incoming(&self, queue: QueueId, body_bytes: u64) {
        let (messages, bytes) = self.incoming(queue);
        self.changes().incoming.borrow_mut().insert(queue, (messages + 1, bytes + body_bytes));
    }

    pub(crate) fn incoming(&self, queue: QueueId) -> (u64, u64) {
        self.changes.get().and_then(|changes| changes.incoming.borrow().get(&queue).copied()).unwrap_or_default()
    }

    pub(crate) fn note_dropped_by(&self, queue: QueueId) {
        self.changes().dropped_by.borrow_mut().insert(queue);
    }

    pub(crate) fn note_too_costly(&self, source: QueueId) {
        self.changes().too_costly.borrow_mut().insert(source);
    }

    pub(crate) fn too_costly(&self) -> BTreeSet<QueueId> {
        self.changes.get().map_or_else(BTreeSet::new, |changes| changes.too_costly.take())
    }

    pub(crate) fn dropped_by(&self) -> BTreeSet<QueueId> {
        self.changes.get().map_or_else(BTreeSet::new, |changes| changes.dropped_by.take())
    }

    /// Keeps the deduplication keys of a message that reached no queue.
    pub(crate) fn orphan(&self, seen: Vec<SeenKey>) {
        if !seen.is_empty() {
            self.changes().orphans.borrow_mut().extend(seen);
        }
    }

    pub(crate) fn orphans(&self) -> Vec<SeenKey> {
        self.changes.get().map_or_else(Vec::new, |changes| changes.orphans.take())
    }
}

/// A message that is routed but not written yet.
#[derive(Debug)]
pub(crate) struct RoutedMessage {
    pub(crate) message: Message,
    pub(crate) targets: Vec<QueueId>,
    /// The deduplication keys that it adds to exchanges.
    pub(crate) seen: Vec<SeenKey>,
}
