//! `queue.purge`: removes all ready messages and waiting retries. Unacknowledged ones and retained dead letters stay. An administrator purges
//! those dead letters, and delayed messages, separately.

use understudy_record::{Index, OutcomeKind, QueueId, ShortStr, VhostId};

use crate::balance::Departure;
use crate::bounds::{MAX_MESSAGES_PER_RECORD, MESSAGES_PER_SLICE};
use crate::effect::Outputs;
use crate::error::Failure;
use crate::primary::Primary;
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::features::removals::Removal;
use crate::primary::methods::lookup::amqp_count;
use crate::queue::Queue;
use crate::spread_object::SpreadObject;

impl Primary {
    /// Returns the number of messages, including those of earlier slices. The reply waits for the whole log, even if nothing
    /// was ready: an uncommitted purge or acknowledgement may be the reason.
    pub(super) fn purge(&mut self, caller: Caller, name: ShortStr, out: &mut Outputs) -> Result<u32, Failure> {
        let id = self.resolve_queue(caller, name)?;
        self.refuse_stream(id, "queue.purge")?;
        self.write_settled_of(id, out);
        while let Some(queue) = self.state.queue_mut(id)
            && let Some((_, index)) = queue.next_retry()
        {
            queue.end_wait(index);
        }
        let Some(queue) = self.state.queue(id) else { return Ok(0) };
        let purged = std::mem::take(&mut self.connections.channel(caller.origin).purged_ahead) + queue.ready();
        let applied = || vec![OutcomeKind::Applied { count: amqp_count(purged) }];
        if queue.unacked() > MAX_MESSAGES_PER_RECORD {
            // The exceptions would not fit one record, so the purged messages are listed instead.
            let ready = queue.ready_indexes(usize::MAX);
            let mut chunks = ready.chunks(MAX_MESSAGES_PER_RECORD).peekable();
            while let Some(messages) = chunks.next() {
                if chunks.peek().is_none() {
                    self.arm_stamp(caller.origin, applied);
                }
                self.state.write_dequeue(id, messages.to_vec(), Departure::Purged, out);
            }
        } else if purged > 0 {
            let except = queue.unacked_indexes();
            self.arm_stamp(caller.origin, applied);
            self.state.write_purge(id, self.state.last_index(), except, out);
        }
        self.last_purges.insert(id, self.state.last_index());
        self.report_removal(Removal::Purge, id, purged as u64, Some(caller.origin.connection));
        Ok(amqp_count(purged))
    }

    /// Purges a fragment, or one slice of a long one, for a client of another set.
    pub(in crate::primary) fn purge_fragment(&mut self, queue: &SpreadObject, out: &mut Outputs) {
        let Some(id) = self.fragment_of(queue).map(|queue| queue.id) else { return };
        self.write_settled_of(id, out);
        self.write_purge_slice(id, out);
    }

    /// Purges one slice of an exchange's delayed messages, or of a queue's retained dead letters.
    pub(in crate::primary) fn purge_waiting(
        &mut self,
        vhost: VhostId,
        name: &ShortStr,
        is_exchange: bool,
        up_to: Index,
        out: &mut Outputs,
    ) {
        let here = self.state.vhost(vhost);
        let id: Option<QueueId> = if is_exchange { here.delay_queue(name) } else { here.names.get(name).copied() };
        let Some(queue) = id.and_then(|id| self.state.queue(id)) else { return };
        let waiting = queue.waiting().take_while(|index| *index <= up_to);
        let (id, messages): (QueueId, Vec<Index>) = (queue.id, waiting.take(MESSAGES_PER_SLICE).collect());
        if messages.is_empty() {
            return;
        }
        self.state.work().add(messages.len());
        self.report_removal(Removal::Purge, id, messages.len() as u64, None);
        self.retries.forget(id, messages.iter().copied());
        self.scheduled.forget_queue(id);
        self.state.write_dequeue(id, messages, Departure::Purged, out);
        self.dead_letters.wake(id);
        self.delete_drained_exchange(id, out);
    }

    /// Purges the oldest ready messages of a long queue. Returns `false` if the rest is for [`Self::purge`].
    pub(super) fn purge_slice(&mut self, origin: Origin, id: QueueId, out: &mut Outputs) -> bool {
        if self.state.queue(id).is_none_or(|queue| queue.length() <= MESSAGES_PER_SLICE || queue.is_stream()) {
            return false;
        }
        self.write_settled_of(id, out);
        self.connections.channel(origin).purged_ahead += self.write_purge_slice(id, out);
        true
    }

    /// Removes [`MESSAGES_PER_SLICE`] messages, or all if there are fewer, and returns their number. Waiting retries go first.
    fn write_purge_slice(&mut self, id: QueueId, out: &mut Outputs) -> usize {
        let Some(queue) = self.state.queue(id).filter(|queue| queue.length() > 0) else { return 0 };
        let count: usize = queue.length().min(MESSAGES_PER_SLICE);
        if let Some((up_to, except)) = first_slice(queue) {
            self.state.write_purge(id, up_to, except, out);
        } else {
            let mut messages: Vec<Index> = queue.waits_after(Index(0)).map(|it| it.message).take(count).collect();
            messages.extend(queue.ready_indexes(count - messages.len()));
            messages.sort_unstable();
            self.state.work().add(messages.len());
            self.state.write_dequeue(id, messages, Departure::Purged, out);
        }
        self.last_purges.insert(id, self.state.last_index());
        count
    }
}

/// The last of the oldest [`MESSAGES_PER_SLICE`] ready messages, and the unacknowledged ones before it if all fit a record.
fn first_slice(queue: &Queue) -> Option<(Index, Vec<Index>)> {
    if queue.unacked() > MAX_MESSAGES_PER_RECORD || queue.waiting_retries() > 0 {
        return None;
    }
    let mut except = Vec::new();
    let in_lanes = queue.entries().map(|(index, _)| index).filter(|index| queue.retained.entry(*index).is_none());
    let mut ready = in_lanes.filter(|index| {
        let is_ready = queue.is_ready(*index);
        except.extend((!is_ready).then_some(*index));
        is_ready
    });
    let last = ready.nth(MESSAGES_PER_SLICE - 1)?;
    drop(ready);
    Some((last, except))
}
