//! Applies the records for delivery marks, rejections, retained dead letters and deduplication keys.

use understudy_record::{
    DeathReason as Reason, DeliveryMark, HeldKey, Index, KeyedBy, QueueId, Rejection, SeenKey, VhostId,
};

use crate::bounds::KEY_BYTES;
use crate::routing::dedup_keys::Keys;
use crate::state::State;
use crate::state::error::ApplyError;
use crate::state::parts::release;

impl State {
    /// Applies the marks of the record or snapshot at `index`. On an error nothing has changed.
    pub(crate) fn set_marks(&mut self, index: Index, marks: &[DeliveryMark]) -> Result<(), ApplyError> {
        if let Some(unknown) = marks.iter().find(|mark| !self.queues.contains_key(&mark.queue)) {
            return Err(ApplyError::UnknownQueue { index, queue: unknown.queue });
        }
        for mark in marks {
            if let Some(queue) = self.queues.get_mut(&mark.queue) {
                queue.set_mark(mark);
            }
        }
        Ok(())
    }

    /// Applies the rejections of the snapshot at `index`. On an error nothing has changed.
    pub(crate) fn restore_rejections(&mut self, index: Index, rejections: &[Rejection]) -> Result<(), ApplyError> {
        self.check_rejections(index, rejections)?;
        rejections.iter().for_each(|rejection| self.keep_rejection(*rejection));
        Ok(())
    }

    pub(crate) fn check_rejections(&self, index: Index, rejections: &[Rejection]) -> Result<(), ApplyError> {
        match rejections.iter().find(|rejection| !self.queues.contains_key(&rejection.queue)) {
            Some(unknown) => Err(ApplyError::UnknownQueue { index, queue: unknown.queue }),
            None => Ok(()),
        }
    }

    /// Applies the rejections of a transaction. During a resync the message may arrive later. A backup never gets the
    /// message of an unreplicated queue, nor the record that removes it.
    pub(crate) fn add_rejections(&mut self, rejections: &[Rejection]) {
        for rejection in rejections {
            let queue = self.queues.get(&rejection.queue);
            if queue.is_some_and(|queue| queue.is_replicated() || queue.contains(rejection.message)) {
                self.keep_rejection(*rejection);
            }
        }
    }

    fn keep_rejection(&mut self, rejection: Rejection) {
        if let Some(queue) = self.queues.get_mut(&rejection.queue) {
            queue.rejected.insert(rejection.message, rejection);
        }
    }

    /// Ordered by queue, then by message.
    pub(crate) fn rejections(&self) -> Vec<Rejection> {
        let mut rejections: Vec<_> = self.queues.values().flat_map(|queue| queue.rejected.values().copied()).collect();
        rejections.sort_unstable_by_key(|rejection| (rejection.queue, rejection.message));
        rejections
    }

    /// Applies the record or snapshot piece at `index`. On an error nothing has changed.
    pub(crate) fn retain(&mut self, index: Index, id: QueueId, messages: &[(Index, Reason)]) -> Result<(), ApplyError> {
        let queue = self.queues.get_mut(&id).ok_or(ApplyError::UnknownQueue { index, queue: id })?;
        for (message, reason) in messages.iter().copied() {
            queue.rejected.remove(&message);
            queue.forget_deferral(message);
            if let Some(keys) = queue.keys.as_mut().filter(|_| reason == Reason::MaxLength) {
                let before: usize = keys.len();
                keys.refused(message);
                self.remembered -= before - keys.len();
            }
            let property_bytes = queue.property_size(message);
            let Some(mut entry) = queue.remove_from_lane(message) else {
                queue.retain_on_arrival(message, reason);
                continue;
            };
            if entry.evict_message() {
                self.tally.evict_message(message, entry.memory_bytes());
            }
            queue.retained.insert(message, entry, reason);
            queue.note_retained(message);
            queue.retained.set_property_size(message, property_bytes);
        }
        self.freeing.extend(queue.stamp_removals(index).then_some((id, index)));
        Ok(())
    }

    /// Drops the retained dead letters of an unreplicated queue after the primary has moved to another store.
    pub(crate) fn drop_retained(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        for (index, entry) in std::mem::take(&mut queue.retained).into_entries() {
            release(&mut self.tally, &mut self.parts, index, &entry);
        }
    }

    /// Applies the deduplication keys that passed exchanges. They take effect with their message's record, or at once
    /// if `alone`.
    pub(crate) fn see(&mut self, index: Index, keys: &[SeenKey], alone: bool) -> Result<(), ApplyError> {
        for seen in keys {
            let unknown = || ApplyError::UnknownExchange { index, name: seen.exchange.clone() };
            let exchange = self.vhost_mut(index, seen.vhost)?.exchanges.get(&seen.exchange).ok_or_else(unknown)?;
            exchange.keys.as_ref().ok_or_else(unknown)?;
        }
        match alone {
            true => self.remember(keys.iter().cloned()),
            false => {
                self.seen.extend(keys.iter().map(|seen| SeenKey { exchange: seen.exchange.detached(), ..seen.clone() }))
            }
        }
        Ok(())
    }

    /// Stores the pending keys once their message's record is applied.
    pub(crate) fn remember_seen(&mut self) {
        let seen = std::mem::take(&mut self.seen);
        self.remember(seen.into_iter());
    }

    fn remember(&mut self, seen: impl Iterator<Item = SeenKey>) {
        for SeenKey { vhost, exchange, key, expires_ms } in seen {
            self.grown_bytes += KEY_BYTES;
            let pass = |keys: &mut Keys| keys.pass(key, expires_ms, self.wall_ms);
            if let Some([before, after]) = self.vhosts.get_mut(vhost).and_then(|it| it.change_keys(&exchange, pass)) {
                self.remembered = self.remembered + after - before;
            }
        }
    }

    /// Restores deduplication keys from a snapshot piece.
    pub(crate) fn take_keys(&mut self, vhost: VhostId, of: KeyedBy, held: &[HeldKey]) -> Result<(), ApplyError> {
        let put = |keys: &mut Keys| held.iter().for_each(|held| keys.put(*held));
        let counts = match of {
            KeyedBy::Queue(queue) => self.queues.get_mut(&queue).and_then(|queue| {
                let before = queue.remembered();
                put(queue.keys.as_deref_mut()?);
                Some([before, queue.remembered()])
            }),
            KeyedBy::Exchange(name) => self.vhosts.get_mut(vhost).and_then(|vhost| vhost.change_keys(&name, put)),
        };
        let [before, after] =
            counts.ok_or(ApplyError::Base { what: "keys of a queue or exchange without deduplication" })?;
        self.remembered = self.remembered + after - before;
        Ok(())
    }
}
