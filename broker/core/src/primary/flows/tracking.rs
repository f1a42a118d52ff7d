//! Logs who takes messages from a queue.
//!
//! Sessions claim everything that they have received. If only sessions have taken from a queue and all of them resume, its
//! unclaimed messages have never been seen, and need no `redelivered` flag although a delivery mark covers them. Such a queue is
//! *tracked*. The tracking ends before an ordinary client receives a message, and with the end of any of the sessions.

use std::collections::BTreeMap;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, QueueId, Record, SessionChange, SessionId};

use crate::bounds::{MAX_LOOK_AHEAD, MAX_SESSION_QUEUES};
use crate::command::ConnectionId;
use crate::effect::Outputs;
use crate::error::{self, Failure};
use crate::primary::Primary;
use crate::primary::connections::deliveries::Unacked;
use crate::primary::connections::origin::Origin;
use crate::queue::Queue;

impl Primary {
    /// Call it before the channel takes from the queue. Returns whether the channel belongs to a session.
    pub(in crate::primary) fn note_taker(
        &mut self,
        origin: Origin,
        id: QueueId,
        out: &mut Outputs,
    ) -> Result<bool, Failure> {
        let Some(session) = self.connections.attachment_mut(origin.connection).map(|attachment| attachment.session)
        else {
            self.untrack(id, out);
            return Ok(false);
        };
        if self.state.session_table().get(session).is_some_and(|stored| !stored.queues.contains(&id)) {
            self.check_session_queues(origin)?;
            let record = self.state.write(Record::Session(SessionChange::Use { session, queue: id }), out);
            self.connections
                .attachment_mut(origin.connection)
                .into_iter()
                .for_each(|attachment| attachment.gate = record);
            self.track(id, out);
        }
        Ok(true)
    }

    /// Fails if the channel's session may not use one more queue.
    pub(in crate::primary) fn check_session_queues(&mut self, origin: Origin) -> Result<(), Failure> {
        let stored = self
            .connections
            .attachment_mut(origin.connection)
            .and_then(|attachment| self.state.session_table().get(attachment.session));
        match stored.is_some_and(|stored| stored.queues.len() >= MAX_SESSION_QUEUES) {
            true => Err(error::too_many_session_queues(MAX_SESSION_QUEUES)),
            false => Ok(()),
        }
    }

    /// Begins to track a queue that only sessions consume from, above everything that may have been delivered so far.
    pub(in crate::primary) fn track(&mut self, id: QueueId, out: &mut Outputs) {
        if let Some(above) = self.state.queue(id).filter(|queue| !queue.is_stream()).map(Queue::delivered_up_to) {
            self.track_above(id, above, out);
        }
    }

    /// The same, if every later message that a client has received is claimed by a session, or settled in the log.
    pub(in crate::primary) fn track_above(&mut self, id: QueueId, above: Index, out: &mut Outputs) {
        let table = self.state.session_table();
        if table.is_used(id) && table.tracked_above(id).is_none() && !self.consumers.has_ordinary(id) {
            self.state.write(Record::Session(SessionChange::Track { queue: id, above: Some(above) }), out);
        }
    }

    /// Call it when all sessions of the queue have claimed their deliveries. The other messages then stay unflagged, even
    /// after the tracking has ended, and count against the queue's length limit as if no session had been absent.
    pub(in crate::primary) fn keep_unseen(&mut self, id: QueueId) {
        let Some((above, queue)) = self.state.session_table().tracked_above(id).zip(self.state.queue_mut(id)) else {
            return;
        };
        queue.unflag_above(above);
        self.marks.withdraw(queue);
        let is_flagged = |(index, _)| index <= self.marks.flag_up_to();
        // A consumer with room may have had deliveries on their way.
        let credit: usize = self.consumers.joint_credit(id, &self.connections);
        let is_unknown: bool = queue.has_inherited()
            || queue.entries_from(Index(0)).next().is_some_and(is_flagged)
            || credit >= MAX_LOOK_AHEAD
            || credit > 0 && self.consumers.has_too_many_to_count(id);
        self.length_limits.review_excess(queue, if is_unknown { usize::MAX } else { credit });
    }

    /// Where the tracking of the session's queues can continue after its end: above the messages that its connection holds. Only
    /// valid if the session has claimed all its deliveries. Writes the pending settlements, which must precede that.
    pub(in crate::primary) fn tracking_after(
        &mut self,
        session: SessionId,
        connection: ConnectionId,
        out: &mut Outputs,
    ) -> BTreeMap<QueueId, Index> {
        self.write_settled(out);
        let table = self.state.session_table();
        let queues = table.get(session).into_iter().flat_map(|stored| &stored.queues);
        let settled = queues.filter(|id| self.dead_letters.of(**id).is_none());
        let mut above: BTreeMap<_, _> = settled.filter_map(|id| Some((*id, table.tracked_above(*id)?))).collect();
        for channel in self.connections.get(connection).into_iter().flat_map(|it| it.channels().values()) {
            let uncommitted = channel.transaction().into_iter().flat_map(|it| &it.settled).map(|(_, held, _)| *held);
            for Unacked { queue, index, .. } in channel.deliveries.iter().chain(uncommitted) {
                above.entry(queue).and_modify(|above| *above = index.max(*above));
            }
        }
        above
    }

    fn untrack(&mut self, id: QueueId, out: &mut Outputs) {
        let is_tracked =
            self.state.session_table().tracked_above(id).is_some() && !is_broken(Variant::UntrackedConsumer);
        let change = SessionChange::Track { queue: id, above: None };
        let record = is_tracked.then(|| self.state.write(Record::Session(change), out));
        if let Some(queue) = self.state.queue_mut(id) {
            record.into_iter().for_each(|record| queue.note_untracked(record));
            queue.wait_until_untracked();
        }
    }
}
