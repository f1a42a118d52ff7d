//! Writes publishes, settlements and transactions, and tells the components that watch the affected queues.

use understudy_protocol::stream::offset_of_index;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Deferral, Index, QueueId, Record, Rejection, SeenKey, Settled};

use crate::bounds::MAX_MESSAGES_PER_RECORD;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::connections::deliveries::Settlement;
use crate::primary::connections::requeue::RequeueReason;
use crate::primary::features::settlements::Fate;
use crate::primary::records::Settling;
use crate::routing::batch::RoutedMessage;
use crate::routing::delay::adjust_delay;

impl Primary {
    pub(in crate::primary) fn write_publish(&mut self, routed: RoutedMessage, out: &mut Outputs) -> Index {
        self.write_publish_at(routed, self.cx.time.wall_ms, out)
    }

    /// The message's TTL counts from `wall_ms`.
    pub(in crate::primary) fn write_publish_at(
        &mut self,
        routed: RoutedMessage,
        wall_ms: u64,
        out: &mut Outputs,
    ) -> Index {
        self.state.write_time_at(std::slice::from_ref(&routed), wall_ms, out);
        let RoutedMessage { mut message, targets, seen } = routed;
        adjust_delay(&mut message, self.cx.time.wall_ms);
        self.activity.routed += targets.len() as u64;
        self.state.write_seen(seen, false, out);
        let index = self.state.write_message(targets.clone(), message, false, out);
        targets.into_iter().for_each(|id| self.note_published(id, index));
        index
    }

    /// Writes a publish whose message the backups do not get. It has no deduplication keys.
    pub(in crate::primary) fn write_unreplicated(&mut self, routed: RoutedMessage, out: &mut Outputs) -> Index {
        self.state.write_time(std::slice::from_ref(&routed), &self.cx, out);
        let RoutedMessage { message, targets, .. } = routed;
        self.activity.routed += targets.len() as u64;
        let index = self.state.write(Record::PublishHere { targets: Vec::new(), here: targets.clone(), message }, out);
        targets.into_iter().for_each(|id| self.note_published(id, index));
        index
    }

    /// Writes messages and settlements so that all take effect with one record, which it returns. `None` if there is nothing
    /// to write. `seen`: the keys that messages which reached no queue leave at exchanges.
    pub(in crate::primary) fn write_transaction(
        &mut self,
        mut routed: Vec<RoutedMessage>,
        mut settled: Vec<Settling>,
        rejections: Vec<Rejection>,
        mut seen: Vec<SeenKey>,
        out: &mut Outputs,
    ) -> Option<Index> {
        if settled.is_empty() && rejections.is_empty() && routed.len() <= 1 && !self.state.branches().has_staged() {
            let Some(mut only) = routed.pop() else { return self.state.write_seen(seen, true, out) };
            only.seen.splice(..0, seen);
            return Some(self.write_publish(only, out));
        }
        let deferred = settled.iter_mut().filter(|it| !it.deferred.is_empty());
        let deferred: Vec<(QueueId, Vec<Deferral>)> =
            deferred.map(|it| (it.queue, std::mem::take(&mut it.deferred))).collect();
        deferred.iter().for_each(|(id, deferrals)| self.state.write_deferrals(*id, deferrals, true, out));
        self.state.write_time(&routed, &self.cx, out);
        let is_release = |it: &Settling| self.state.queue(it.queue).is_some_and(|queue| queue.is_internal());
        let is_split =
            is_broken(Variant::SplitTransaction) || is_broken(Variant::SplitRelease) && settled.iter().any(is_release);
        let (first, is_staged) = (self.state.last_index().next(), !is_split);
        let mut published = Vec::with_capacity(routed.len());
        for RoutedMessage { mut message, targets, seen: own } in routed {
            adjust_delay(&mut message, self.cx.time.wall_ms);
            seen.extend(own);
            self.activity.routed += targets.len() as u64;
            if !is_staged {
                self.state.write_seen(std::mem::take(&mut seen), false, out);
            }
            published.push((self.state.write_message(targets.clone(), message, is_staged, out), targets));
        }
        self.state.write_seen(seen, false, out);
        let staged = if is_staged { published.len() } else { 0 };
        let staged = u32::try_from(staged).expect("the messages of a transaction are limited");
        let requeued: Vec<_> = settled.iter().filter(|it| !it.requeued.is_empty()).map(|it| it.queue).collect();
        let settled: Vec<Settled> = settled.into_iter().map(|settling| self.state.settle(settling)).collect();
        let record = match rejections.is_empty() {
            true => Record::Transaction { staged, settled },
            false => Record::TransactionWithRejections { staged, settled, rejections },
        };
        let decision = self.state.write(record, out);
        self.transactions.note_written(first, decision);
        deferred.iter().for_each(|(id, deferrals)| self.withhold_deferred(*id, deferrals));
        requeued.into_iter().for_each(|id| self.note_requeued(id));
        for (index, targets) in published {
            targets.into_iter().for_each(|id| self.note_published(id, index));
        }
        Some(decision)
    }

    pub(in crate::primary) fn note_settled(&mut self, id: QueueId, index: Index, settlement: Settlement) {
        match settlement {
            _ if offset_of_index(index).is_some() => {}
            Settlement::Requeue(reason)
                if !reason.counts()
                    && self
                        .state
                        .queue(id)
                        .is_none_or(|it| Fate::of(it, index, settlement, &self.cx) == Fate::Requeued) =>
            {
                self.take_back(id, index, reason)
            }
            _ => self.settlements.note(id, index, settlement, &self.state, &mut self.dead_letters, &self.cx),
        }
    }

    /// Makes a delivered message ready as a change of primary does. It is flagged as redelivered unless it was released, its
    /// delivery count stays, and it displaces no message from a queue with a length limit. This needs no record, because
    /// deliveries are not logged.
    ///
    /// If a session held the message, the session's end must be in the log already, unless it has released the message.
    fn take_back(&mut self, id: QueueId, index: Index, reason: RequeueReason) {
        let Some(queue) = self.state.queue_mut(id) else { return };
        if !matches!(reason, RequeueReason::Released | RequeueReason::Declined) {
            queue.flag_up_to_cursor();
        }
        queue.take_back(index);
        self.state.queue(id).into_iter().for_each(|queue| self.length_limits.keep_returned(queue, &self.state));
        self.note_requeued(id);
    }

    pub(in crate::primary) fn write_settled(&mut self, out: &mut Outputs) {
        self.offsets.write(&mut self.state, out);
        while let Some(settled) = self.settlements.pop_first() {
            self.write_settlement(settled, out);
        }
    }

    pub(in crate::primary) fn write_settled_of(&mut self, id: QueueId, out: &mut Outputs) {
        self.settlements.take(id).into_iter().for_each(|settled| self.write_settlement(settled, out));
    }

    /// The queue has something to deliver once `index` is committed.
    pub(in crate::primary) fn note_published(&mut self, id: QueueId, index: Index) {
        let Some(queue) = self.state.queue(id) else { return };
        if queue.is_stream() {
            self.watch_stream(id, index);
        } else {
            self.length_limits.watch(queue);
            self.expiries.watch(queue);
            self.marks.note_added(queue, self.consumers.has_any(id));
        }
        self.consumers.wake_at_commit(id, index);
    }

    /// After a record that changed which policies apply: a queue may now be too long, or expire at another time.
    pub(in crate::primary) fn follow_changed_rules(&mut self) {
        for (id, expires_changed) in self.state.take_changed_rules() {
            self.watch_stream(id, Index(0));
            let Some(queue) = self.state.queue(id) else { continue };
            self.length_limits.watch(queue);
            self.expiries.watch(queue);
            self.consumers.wake(id);
            if expires_changed {
                self.unused.note_expires_changed(queue, &self.consumers, &self.cx);
            }
        }
    }

    fn write_settlement(&mut self, settling: Settling, out: &mut Outputs) {
        let Settling { queue, removed, requeued, deferred, postponed } = settling;
        self.state.write_deferrals(queue, &postponed, false, out);
        postponed.iter().for_each(|it| self.take_back(queue, it.message, RequeueReason::Declined));
        self.withhold_deferred(queue, &postponed);
        for messages in removed.chunks(MAX_MESSAGES_PER_RECORD) {
            self.state.write_removed(queue, messages, out);
        }
        let mut deferred = deferred.into_iter().peekable();
        for messages in requeued.chunks(MAX_MESSAGES_PER_RECORD) {
            let own: Vec<Deferral> =
                messages.iter().filter_map(|index| deferred.next_if(|it| it.message == *index)).collect();
            self.state.write_deferrals(queue, &own, true, out);
            self.state.write_requeue(queue, messages.to_vec(), out);
            self.withhold_deferred(queue, &own);
            self.note_requeued(queue);
        }
    }

    fn note_requeued(&mut self, id: QueueId) {
        if self.state.session_table().is_used(id) && !is_broken(Variant::NoRequeueGate) {
            // If the requeue were lost after the next delivery, two clients would claim the message.
            let record = self.state.last_index();
            self.state.queue_mut(id).into_iter().for_each(|queue| queue.deliver_after(record));
        }
        self.note_ready(id);
    }

    /// Older messages of the queue may have become ready.
    pub(in crate::primary) fn note_ready(&mut self, id: QueueId) {
        let Some(queue) = self.state.queue(id) else { return };
        self.consumers.wake(id);
        self.length_limits.watch(queue);
        self.expiries.watch(queue);
    }
}
