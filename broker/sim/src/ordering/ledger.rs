//! The committed queues, and what the workers have done with each message. It checks these rules:
//!
//! 1. A deferred message is never delivered early by its primary's clock, and in the end it is delivered.
//! 2. Only a consumer adds a failure or starts a delay. Failovers and moves do not.
//! 3. No two live workers hold one key.
//! 4. No message is delivered while an older one of its key is in the queue, unless the same consumer has that.
//! 5. While the consumers stay the same, so does each key's owner.
//! 6. A blocked key delays no other: the workers settle [`STUCK_KEY`] last.

use std::collections::{BTreeMap, BTreeSet};

use super::witnesses::{Life, Witnesses};
use super::{DELAY_MS, DELIVERY_LIMIT, Key, Queue, STUCK_KEY, WORKERS};
use crate::ledger::MessageId;
use crate::report::Situation;

/// Apart from the IDs of the other applications' messages.
const FIRST_ID: MessageId = 9_000_000_000_000;

/// A message in a committed queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) id: MessageId,
    pub(super) due_ms: u64,
    pub(super) failures: u32,
}

#[derive(Clone, Copy)]
struct Message {
    queue: Queue,
    key: Option<Key>,
    rejections: u32,
    is_acknowledged: bool,
    may_retry_now: bool,
}

#[derive(Default)]
pub(crate) struct Ledger {
    /// From [`FIRST_ID`] on.
    messages: Vec<Message>,
    /// Of both queues, oldest first.
    stored: Vec<Stored>,
    /// The deliveries that their workers have not settled.
    held: BTreeSet<(MessageId, Life)>,
    /// `None` if the consumers change.
    owners: Option<Owners>,
    witnesses: Witnesses,
    situations: Vec<Situation>,
}

#[derive(Default)]
struct Owners {
    subscribed: u8,
    /// The first message that was published after all workers had subscribed.
    since: Option<MessageId>,
    by_key: BTreeMap<Key, Life>,
}

impl Ledger {
    pub(super) fn new(is_steady: bool) -> Self {
        Self { owners: is_steady.then(Owners::default), ..Self::default() }
    }

    pub(super) fn take_situations(&mut self) -> Vec<Situation> {
        std::mem::take(&mut self.situations)
    }

    pub(super) fn awaited(&self) -> Option<String> {
        let first = self.stored.iter().min_by_key(|it| self.is_stuck(it.id));
        let queued = first.map(|it| format!("{} is not delivered and settled: {it:?}", self.describe(it.id)));
        queued.or_else(|| self.witnesses.awaited())
    }

    pub(super) fn backlog(&self) -> usize {
        self.stored.len()
    }

    /// Whether a worker must keep the message, because those of other keys have to pass it first.
    pub(super) fn must_keep(&self, id: MessageId) -> bool {
        self.is_stuck(id) && self.stored.iter().any(|it| !self.is_stuck(it.id))
    }

    pub(super) fn needs_proof(&self, life: Life, published: MessageId) -> bool {
        self.witnesses.need_proof(life, published)
    }

    // ---- the workers and the administrator

    pub(super) fn note_started(&mut self, worker: u8, life: Life) {
        self.witnesses.begin(worker, life);
        self.held.retain(|(_, life)| self.witnesses.may_live(*life));
    }

    pub(super) fn note_subscribed(&mut self) {
        let next: MessageId = self.next_id();
        if let Some(owners) = self.owners.as_mut().filter(|it| it.since.is_none()) {
            owners.subscribed += 1;
            owners.since = (owners.subscribed == WORKERS).then_some(next);
        }
    }

    pub(super) fn new_message(&mut self, queue: Queue, key: Option<Key>) -> MessageId {
        self.messages.push(Message { queue, key, rejections: 0, is_acknowledged: false, may_retry_now: false });
        self.next_id() - 1
    }

    pub(super) fn next_id(&self) -> MessageId {
        FIRST_ID + self.messages.len() as MessageId
    }

    pub(super) fn check_confirm(&mut self, life: Life, id: MessageId) -> Result<(), String> {
        self.witnesses.note_confirm(life, id)
    }

    pub(super) fn note_settled(&mut self, life: Life, id: MessageId, is_acknowledged: bool, is_failure: bool) {
        self.held.remove(&(id, life));
        let message: &mut Message = &mut self.messages[(id - FIRST_ID) as usize];
        message.is_acknowledged |= is_acknowledged;
        message.rejections += u32::from(is_failure);
    }

    /// Returns whether the message is in that queue and has a delay, which an administrator may then end.
    pub(super) fn allow_retry(&mut self, queue: Queue, id: MessageId) -> bool {
        let is_deferred: bool = self.of(id).queue == queue && self.stored.iter().any(|it| it.id == id && it.due_ms > 0);
        self.messages[(id - FIRST_ID) as usize].may_retry_now |= is_deferred;
        is_deferred
    }

    /// `wall_ms` is by the broker's clock. `has` tells whether the broker may still count a message as this worker's.
    pub(super) fn check_delivery(&mut self, life: Life, id: MessageId, wall_ms: u64, has: impl Fn(MessageId) -> bool) {
        let (next, name, Message { queue, key, .. }) = (self.next_id(), self.describe(id), *self.of(id));
        let place: usize = self.stored.iter().position(|it| it.id == id).unwrap_or_default();
        match self.stored.get(place).filter(|it| it.id == id) {
            Some(stored) if wall_ms < stored.due_ms => {
                self.witnesses.suspect(&[life], next, format!("{name} is delivered at {wall_ms}, early: {stored:?}"));
            }
            Some(stored) if stored.due_ms > 0 => self.situations.push(Situation::RetryDelivered),
            _ => {}
        }
        let older = self.stored[..place].iter().map(|it| it.id).filter(|other| self.share_key(id, *other));
        if let Some(other) = { older }.find(|other| queue == Queue::Serial || !has(*other)) {
            self.witnesses.suspect(&[life], next, format!("{name} is delivered before message {other}"));
        }
        let rivals = self.held.iter().filter(|(other, holder)| *holder != life && self.share_key(id, *other));
        for (other, holder) in Vec::from_iter(rivals.copied()) {
            let violation = format!("{name} is delivered while another worker holds message {other}");
            self.witnesses.suspect(&[life, holder], next, violation);
        }
        self.held.insert((id, life));
        if let Some(key) = key.filter(|_| queue == Queue::Consumer)
            && let Some(owners) = self.owners.as_mut().filter(|it| it.since.is_some_and(|since| since <= id))
            && owners.by_key.insert(key, life).is_some_and(|before| before != life)
        {
            self.witnesses.suspect_all(next, format!("{name} goes to a new owner, although all sessions live"));
        }
    }

    // ---- the log

    /// The state after a record that has requeued these messages at `wall_ms`.
    pub(super) fn note_committed(
        &mut self,
        stored: Vec<Stored>,
        requeued: &[MessageId],
        wall_ms: u64,
        starts_epoch: bool,
    ) -> Result<(), String> {
        for before in std::mem::replace(&mut self.stored, stored) {
            match self.stored.iter().find(|it| it.id == before.id).copied() {
                Some(after) if requeued.contains(&after.id) => self.check_requeue(before, after, wall_ms)?,
                Some(after) if after == before => {}
                Some(after) if after == (Stored { due_ms: 0, ..before }) && self.of(after.id).may_retry_now => {
                    self.situations.push(Situation::RetriedNow);
                }
                Some(after) => return Err(format!("{before:?} becomes {after:?} without a requeue")),
                None if self.of(before.id).is_acknowledged => {}
                None if before.failures == DELIVERY_LIMIT => self.situations.push(Situation::RetriesExhausted),
                None => return Err(format!("{} is lost: {before:?}", self.describe(before.id))),
            }
        }
        self.situations.extend((starts_epoch && self.has_waiting(wall_ms)).then_some(Situation::RetryInherited));
        Ok(())
    }

    /// Another set serves the queues from now on.
    pub(super) fn note_activated(&mut self, mut stored: Vec<Stored>) -> Result<(), String> {
        let by_queue = |it: &Stored| self.messages[(it.id - FIRST_ID) as usize].queue;
        self.stored.sort_by_key(by_queue);
        stored.sort_by_key(by_queue);
        // The first queue can get messages before the second is declared.
        if stored != self.stored && !self.stored.is_empty() {
            return Err(format!("the move changes {:?} into {stored:?}", self.stored));
        }
        self.situations.extend(self.has_waiting(0).then_some(Situation::RetryMoved));
        self.stored = stored;
        Ok(())
    }

    /// A failure starts the next delay, and a return changes nothing.
    fn check_requeue(&mut self, before: Stored, after: Stored, wall_ms: u64) -> Result<(), String> {
        let failures: u32 = before.failures + 1;
        let failed = Stored { due_ms: wall_ms + DELAY_MS * u64::from(failures) + 1, failures, ..before };
        if after != failed && after != (Stored { due_ms: 0, ..before }) || after.failures > DELIVERY_LIMIT {
            return Err(format!("a requeue at {wall_ms} changes {before:?} into {after:?}"));
        }
        if after.failures > self.of(after.id).rejections {
            let violation = format!("{after:?} has more failures than rejections, although all sessions live");
            self.witnesses.suspect_all(self.next_id(), violation);
        }
        Ok(())
    }

    fn has_waiting(&self, wall_ms: u64) -> bool {
        self.stored.iter().any(|it| it.due_ms > wall_ms)
    }

    fn of(&self, id: MessageId) -> &Message {
        &self.messages[(id - FIRST_ID) as usize]
    }

    fn share_key(&self, id: MessageId, other: MessageId) -> bool {
        let (message, other) = (self.of(id), self.of(other));
        message.key.is_some() && (message.queue, message.key) == (other.queue, other.key)
    }

    fn is_stuck(&self, id: MessageId) -> bool {
        (self.of(id).queue, self.of(id).key) == (Queue::Serial, Some(STUCK_KEY))
    }

    fn describe(&self, id: MessageId) -> String {
        format!("message {id} with the key {:?} in {}", self.of(id).key, self.of(id).queue.name())
    }
}
