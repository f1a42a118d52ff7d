//! Applies records to the state, in index order. This file dispatches on the record type and handles publishes,
//! dequeues, requeues and purges. The primary runs it on the records it has just written, and every backup runs it too,
//! so it makes no decisions.

use std::cell::OnceCell;
use std::sync::Arc;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Admin, HeldKey, Index, Message, QueueId, Record, VhostId};

use crate::bounds::MESSAGES_PER_SLICE;
use crate::queue::Queue;
use crate::queue::entry::{Entry, message_bytes};
use crate::routing::dedup_keys::headers_of;
use crate::state::State;
use crate::state::apply_topology::TOPOLOGY_WORK;
use crate::state::error::ApplyError;
use crate::state::incoming::Deadlines;
use crate::state::incoming::{Arriving, Placement, Residency, release_time};
use crate::state::memory::ASSUMED_BYTES;
use crate::state::parts::release;
use crate::state::vhost::Vhost;

impl State {
    /// On an error nothing has changed.
    pub(crate) fn apply(&mut self, index: Index, record: &Record, keep: Residency) -> Result<(), ApplyError> {
        let expected = self.last_index.next();
        if index != expected {
            return Err(ApplyError::OutOfOrder { expected, found: index });
        }
        let continues = matches!(
            record,
            Record::Staged { .. }
                | Record::StagedHere { .. }
                | Record::Seen { alone: false, .. }
                | Record::Transaction { .. }
                | Record::TransactionWithRejections { .. }
                | Record::EpochStart { .. }
        );
        if !self.staged.is_empty() && !continues {
            return Err(ApplyError::AmidTransaction { index });
        }
        match record {
            Record::Time { wall_ms } => self.wall_ms = *wall_ms,
            Record::EpochStart { primary, .. } => {
                self.writers = [self.writers[1], Some(primary.store)];
                if self.has_new_writer() && !is_broken(Variant::KeepUnreplicated) {
                    self.drop_unreplicated();
                }
                self.staged = Vec::new();
                self.staged_for_streams = Vec::new();
                self.staged_deferrals = Vec::new();
                self.seen = Vec::new();
                self.parts.discard_all();
                self.begin_epoch_of_branches();
                self.sessions.end_stamp();
            }
            Record::InSyncSet { .. } | Record::Withheld => {}
            Record::ExchangeDeclare(_)
            | Record::ExchangeDelete { .. }
            | Record::QueueDeclare(_)
            | Record::Bind(_)
            | Record::Unbind(_) => self.change(index, VhostId::DEFAULT, record)?,
            Record::In { vhost, change } => self.change(index, *vhost, change)?,
            Record::QueueDelete { queue } => self.delete_queue(index, *queue)?,
            Record::Admin(change) => self.administer(index, change)?,
            Record::Publish { targets, message } => self.publish(index, targets, &[], message, keep)?,
            Record::PublishHere { targets, here, message } => self.publish(index, targets, here, message, keep)?,
            Record::Staged { targets, message } => self.stage(index, targets, &[], message, keep)?,
            Record::StagedHere { targets, here, message } => self.stage(index, targets, here, message, keep)?,
            Record::Transaction { staged, settled } => self.decide(index, *staged, settled)?,
            Record::TransactionWithRejections { staged, settled, rejections } => {
                self.check_rejections(index, rejections)?;
                self.decide(index, *staged, settled)?;
                self.add_rejections(rejections);
            }
            Record::Seen { keys, alone } => self.see(index, keys, *alone)?,
            Record::Session(change) => self.change_session(index, change)?,
            Record::Branch(record) => self.change_branches(index, record)?,
            Record::Stream(record) => self.change_stream(index, record)?,
            Record::Marks { marks } => self.set_marks(index, marks)?,
            Record::MarksBegin { unmarked_up_to } => self.begin_version_4(*unmarked_up_to),
            Record::Retain { queue, messages } => self.retain(index, *queue, messages)?,
            Record::Consumed { queue } => self.known_queue_mut(index, *queue)?.had_consumer = true,
            &Record::Deadlines { message_ms, key_ms } => {
                self.given_deadlines = Some((index.next(), Deadlines { message_ms, key_ms }));
            }
            &Record::QueueKey { queue, key, expires_ms, .. } => {
                self.add_queue_key(index, queue, HeldKey { place: index.0, key, expires_ms })?;
            }
            Record::KeyHorizon { wall_ms } => self.drop_expired_keys(*wall_ms),
            Record::Displaced { messages } => self.add_displaced(messages),
            Record::SealClaimant { standby } => self.seal_claimant = *standby,
            Record::Annotations { queue, message, headers } => self.annotate(index, *queue, *message, headers)?,
            Record::Refusers { queues } => self.refusers.clone_from(queues),
            Record::Defer { queue, messages, is_staged, .. } => self.defer(index, *queue, messages, *is_staged)?,
            Record::Part { body } => self.parts.add(index, u32::try_from(body.len()).unwrap_or(u32::MAX)),
            Record::Discard { parts } => self.parts.discard(index, parts)?,
            Record::Dequeue { queue, messages } | Record::DequeueHere { queue, messages } => {
                self.dequeue(index, *queue, messages)?
            }
            Record::Requeue { queue, messages } | Record::RequeueHere { queue, messages } => {
                let unknown = ApplyError::UnknownQueue { index, queue: *queue };
                let queue = self.queues.get_mut(queue).ok_or(unknown)?;
                messages.iter().for_each(|message| queue.give_back(*message, &self.open_snapshots));
                self.apply_staged_deferrals();
            }
            Record::Purge { queue, up_to, except } | Record::PurgeHere { queue, up_to, except } => {
                if self.is_unreplicated(*queue) && matches!(record, Record::Purge { .. }) {
                    self.drop_retained(*queue);
                }
                let unknown = ApplyError::UnknownQueue { index, queue: *queue };
                let queue = self.queues.get_mut(queue).ok_or(unknown)?;
                let (remembered, length) = (queue.remembered(), queue.len());
                let (tally, parts) = (&mut self.tally, &mut self.parts);
                queue.purge(*up_to, except, |index, entry| release(tally, parts, index, &entry));
                self.freeing.extend(queue.stamp_removals(index).then_some((queue.id, index)));
                self.work.add(length - queue.len() + except.len());
                if !queue.is_replicated() && matches!(record, Record::Purge { .. }) {
                    // A new primary lacks the queue's messages, so a republished one must not count as a duplicate.
                    queue.keys.iter_mut().for_each(|keys| keys.clear());
                }
                self.remembered -= remembered - queue.remembered();
            }
            // The primary computed the digests from this same state, so only backups compare.
            Record::Scrub { digests } => {
                if keep == Residency::Stored {
                    self.compare(index, digests);
                }
            }
            #[cfg(feature = "made-up-version")]
            Record::MadeUp { .. } => {}
        }
        if !self.seen.is_empty()
            && !matches!(record, Record::Seen { .. } | Record::Staged { .. } | Record::StagedHere { .. })
        {
            self.remember_seen();
        }
        if !self.refusers.is_empty() && !keeps_refusers(record) {
            self.refusers = Vec::new();
        }
        if self.sessions.has_pending_stamp() {
            self.sessions.note_applied(index, record);
        }
        if is_topology(record) {
            self.topology_index = index;
            self.work.add(TOPOLOGY_WORK);
            // Frees more than one record can add, so that a long replay does not accumulate them.
            self.free_deleted_bindings(2);
        }
        if !self.deleted.is_empty() {
            // Frees a short queue at once. A caller that never frees deleted messages still gets its memory back.
            self.free_deleted(if is_topology(record) { MESSAGES_PER_SLICE } else { 1 });
        }
        self.last_index = index;
        Ok(())
    }

    fn publish(
        &mut self,
        index: Index,
        targets: &[QueueId],
        here: &[QueueId],
        message: &Message,
        keep: Residency,
    ) -> Result<(), ApplyError> {
        self.check_publish(index, targets, here, message)?;
        let resident = (keep == Residency::Resident).then(|| Arc::new(message.clone()));
        let arriving = Arriving {
            bytes: message_bytes(message),
            parts: message.parts.as_ref(),
            placement: Placement::of(&message.properties),
            properties: &message.properties,
            resident,
        };
        self.take_in(index, targets, here, arriving);
        here.iter().for_each(|id| self.queues.get_mut(id).into_iter().for_each(|queue| queue.mark_unreplicated(index)));
        Ok(())
    }

    /// Removes the unreplicated messages from replicated queues. Only the previous primary's store has any.
    fn drop_unreplicated(&mut self) {
        let ids: Vec<_> = self.queues.values().filter(|it| it.has_unreplicated()).map(|queue| queue.id).collect();
        for id in ids {
            let Some(queue) = self.queues.get_mut(&id) else { continue };
            queue.drop_unreplicated(|index, entry| release(&mut self.tally, &mut self.parts, index, &entry));
        }
    }

    pub(crate) fn check_publish(
        &self,
        index: Index,
        targets: &[QueueId],
        here: &[QueueId],
        message: &Message,
    ) -> Result<(), ApplyError> {
        let ascend = |queues: &[QueueId]| queues.is_sorted_by(|one, next| one < next);
        if !ascend(targets) || !ascend(here) {
            return Err(ApplyError::Targets { index });
        }
        for target in targets.iter().chain(here) {
            self.known_queue(index, *target)?;
        }
        message.parts.as_ref().map_or(Ok(()), |parts| self.parts.check(index, parts))
    }

    /// Adds a message to its queues. Each queue must exist and be in only one of the lists.
    pub(crate) fn take_in(&mut self, index: Index, targets: &[QueueId], here: &[QueueId], arriving: Arriving<'_>) {
        let Arriving { bytes, parts, placement, properties, mut resident } = arriving;
        if let Some(parts) = parts {
            self.parts.claim(index, parts, targets.len() + here.len());
        }
        self.work.add(targets.len() + here.len());
        self.grown_bytes += (targets.len() + here.len()) as u64 * ASSUMED_BYTES;
        match (&mut resident, targets, here) {
            (None, ..) => {}
            (Some(_), [only], []) | (Some(_), [], [only]) => self.attached.add(*only, index),
            // Its queues share one copy, which could not be replaced later.
            (Some(message), ..) => *message = Arc::new(message.detached()),
        }
        let stored = || Entry::stored(bytes, 0, parts.is_some());
        let (headers, given) = (OnceCell::new(), self.deadlines_of(index));
        let resident = resident.map(|message| (message, stored().memory_bytes()));
        let vhost =
            || targets.iter().chain(here).find_map(|id| self.queues.get(id)).map_or(VhostId::DEFAULT, |it| it.vhost);
        self.tally.publish(index, vhost, targets.len() + here.len(), bytes, resident.as_ref());
        for target in targets.iter().chain(here) {
            let Some(queue) = self.queues.get_mut(target) else { continue };
            if queue.has_priorities() {
                self.work.add(queue.lane_work());
            }
            let expires = match given {
                Some(given) => given.of_message(queue),
                None if queue.is_internal() => {
                    release_time(headers.get_or_init(|| headers_of(properties)), self.wall_ms)
                }
                None => placement.deadline(queue, self.wall_ms),
            };
            if let Some(keys) = queue.keys.as_mut().filter(|_| self.refusers.binary_search(target).is_err()) {
                let before = keys.len();
                keys.note(
                    index,
                    headers.get_or_init(|| headers_of(properties)),
                    given.map(|it| it.key_ms),
                    self.wall_ms,
                );
                self.remembered = self.remembered + keys.len() - before;
            }
            match &resident {
                Some((message, _)) => {
                    queue.push(index, Entry::resident(message.clone(), bytes), placement.priority, expires);
                    self.evictable.note(queue);
                }
                None => queue.push(index, stored(), placement.priority, expires),
            }
            queue.set_property_size(index, placement.property_bytes);
            if queue.is_stream() {
                self.append_to_stream(*target, index);
            }
        }
    }

    fn dequeue(&mut self, index: Index, queue: QueueId, messages: &[Index]) -> Result<(), ApplyError> {
        let unknown = ApplyError::UnknownQueue { index, queue };
        let queue = self.queues.get_mut(&queue).ok_or(unknown)?;
        let remembered = queue.remembered();
        for message in messages {
            if let Some(entry) = queue.remove(*message) {
                release(&mut self.tally, &mut self.parts, *message, &entry);
            }
        }
        self.freeing.extend(queue.stamp_removals(index).then_some((queue.id, index)));
        self.remembered -= remembered - queue.remembered();
        Ok(())
    }

    pub(crate) fn known_queue(&self, index: Index, id: QueueId) -> Result<&Queue, ApplyError> {
        self.queues.get(&id).ok_or(ApplyError::UnknownQueue { index, queue: id })
    }

    pub(crate) fn known_queue_mut(&mut self, index: Index, id: QueueId) -> Result<&mut Queue, ApplyError> {
        self.queues.get_mut(&id).ok_or(ApplyError::UnknownQueue { index, queue: id })
    }

    pub(crate) fn vhost_mut(&mut self, index: Index, id: VhostId) -> Result<&mut Vhost, ApplyError> {
        self.vhosts.get_mut(id).ok_or(ApplyError::UnknownVhost { index, vhost: id })
    }
}

/// Whether the record can come between [`Record::Refusers`] and their message, of which a replica may get only a placeholder.
fn keeps_refusers(record: &Record) -> bool {
    matches!(
        record,
        Record::Session(_)
            | Record::Refusers { .. }
            | Record::Deadlines { .. }
            | Record::QueueKey { .. }
            | Record::KeyHorizon { .. }
            | Record::Displaced { .. }
            | Record::SealClaimant { .. }
            | Record::Annotations { .. }
            | Record::Defer { .. }
    )
}

fn is_topology(record: &Record) -> bool {
    matches!(
        record,
        Record::ExchangeDeclare(_)
            | Record::ExchangeDelete { .. }
            | Record::QueueDeclare(_)
            | Record::QueueDelete { .. }
            | Record::Bind(_)
            | Record::Unbind(_)
            | Record::In { .. }
            | Record::Admin(Admin::VhostCreate(_) | Admin::VhostDelete { .. })
    )
}
