//! Writes records on the primary. Each is applied to the primary's own state at once, ahead of its commit.

use std::sync::Arc;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::{
    Binding, Deferral, Index, Message, PartRef, QueueId, Record, SeenKey, SessionChange, Settled, Stamp, VhostId,
};

use crate::balance::Departure;
use crate::bounds::SEEN_PER_RECORD;
use crate::context::Context;
use crate::effect::Outputs;
use crate::primary::growth::{Growth, Room, weigh};
use crate::queue::Queue;
use crate::queue::deferred::DEFERRALS_PER_RECORD;
use crate::routing::batch::RoutedMessage;
use crate::state::State;
use crate::state::error::ApplyError;
use crate::state::incoming::{Placement, Residency};

/// The changes to one queue's messages that a record is to make.
#[derive(Debug)]
pub(crate) struct Settling {
    pub(crate) queue: QueueId,
    pub(crate) removed: Vec<(Index, Departure)>,
    pub(crate) requeued: Vec<Index>,
    /// For some of the requeued messages, in their order.
    pub(crate) deferred: Vec<Deferral>,
    /// Released messages that wait. They are not requeued, because that would flag them. Never part of a transaction.
    pub(crate) postponed: Vec<Deferral>,
}

impl Settling {
    pub(crate) fn new(queue: QueueId) -> Self {
        Self { queue, removed: Vec::new(), requeued: Vec::new(), deferred: Vec::new(), postponed: Vec::new() }
    }

    pub(crate) fn removing(queue: QueueId, messages: impl IntoIterator<Item = Index>, departure: Departure) -> Self {
        Self { queue, removed: messages.into_iter().map(|index| (index, departure)).collect(), ..Self::new(queue) }
    }
}

impl State {
    /// Not for a record that [adds state](Growth::State).
    #[inline]
    pub(crate) fn write(&mut self, record: Record, out: &mut Outputs) -> Index {
        debug_assert!(weigh(&record).0 != Growth::State, "this record needs room in the accounts: {record:?}");
        self.write_growth(Room::Included, record, out)
    }

    /// Writes a record of any kind.
    pub(crate) fn write_growth(&mut self, _room: Room, record: Record, out: &mut Outputs) -> Index {
        if let Some(stamp) = self.take_armed_stamp()
            && let Err(stamp) = self.join_stamp(stamp, &mut out.records)
        {
            self.write(Record::Session(SessionChange::Stamp(stamp)), out);
        }
        let index = self.last_index().next();
        if let Err(error) = self.apply(index, &record, Residency::Resident) {
            panic!("the primary wrote a record that does not fit its own state: {error}: {record:?}");
        }
        self.note_written(weigh(&record).1);
        out.records.push((index, record));
        index
    }

    /// Writes a record that came from another set, and so may not fit. On an error nothing has changed.
    pub(super) fn try_write(&mut self, record: Record, out: &mut Outputs) -> Result<Index, ApplyError> {
        let index = self.last_index().next();
        self.apply(index, &record, Residency::Resident)?;
        self.note_written(weigh(&record).1);
        out.records.push((index, record));
        Ok(index)
    }

    /// Writes the armed stamp, if there is one, for a command that has no further record.
    pub(super) fn write_armed_stamp(&mut self, out: &mut Outputs) {
        if let Some(stamp) = self.take_armed_stamp() {
            self.write(Record::Session(SessionChange::Stamp(Stamp { commands: 0, ..stamp })), out);
        }
    }

    /// Writes a message: as a publish, or staged for the decision of a transaction.
    pub(super) fn write_message(
        &mut self,
        mut targets: Vec<QueueId>,
        message: Message,
        staged: bool,
        out: &mut Outputs,
    ) -> Index {
        let here: Vec<QueueId> = match self.counts().unreplicated {
            0 => Vec::new(),
            _ => targets.extract_if(.., |queue| self.is_unreplicated(*queue)).collect(),
        };
        let record = match (staged, here.is_empty()) {
            (false, true) => Record::Publish { targets, message },
            (false, false) => Record::PublishHere { targets, here, message },
            (true, true) => Record::Staged { targets, message },
            (true, false) => Record::StagedHere { targets, here, message },
        };
        self.write(record, out)
    }

    /// Counts the messages that are about to leave. The result must be written next, in a transaction.
    pub(super) fn settle(&mut self, Settling { queue, removed, requeued, .. }: Settling) -> Settled {
        Settled { queue, dequeued: self.count_removed(queue, &removed), requeued }
    }

    fn count_removed(&mut self, id: QueueId, removed: &[(Index, Departure)]) -> Vec<Index> {
        for run in removed.chunk_by(|(_, one), (_, next)| one == next) {
            let held: u64 = self.queue(id).map_or(0, |queue| queue.count_held(run.iter().map(|(index, _)| *index)));
            if !(matches!(run[0].1, Departure::DeadLettered(_)) && is_broken(Variant::UncountedDeadLetters)) {
                self.count_departures(id, run[0].1, held);
            }
        }
        removed.iter().map(|(index, _)| *index).collect()
    }

    pub(super) fn write_dequeue(
        &mut self,
        queue: QueueId,
        messages: Vec<Index>,
        departure: Departure,
        out: &mut Outputs,
    ) -> Index {
        self.write_removed(queue, &Settling::removing(queue, messages, departure).removed, out)
    }

    /// A dequeue of messages that leave for different reasons.
    pub(super) fn write_removed(&mut self, queue: QueueId, removed: &[(Index, Departure)], out: &mut Outputs) -> Index {
        let messages: Vec<Index> = self.count_removed(queue, removed);
        match self.is_unreplicated(queue) {
            true => self.write(Record::DequeueHere { queue, messages }, out),
            false => self.write(Record::Dequeue { queue, messages }, out),
        }
    }

    pub(super) fn write_requeue(&mut self, queue: QueueId, messages: Vec<Index>, out: &mut Outputs) -> Index {
        match self.is_unreplicated(queue) {
            true => self.write(Record::RequeueHere { queue, messages }, out),
            false => self.write(Record::Requeue { queue, messages }, out),
        }
    }

    /// Staged deferrals precede their command's stamp, because a backup may get only a placeholder for them.
    pub(super) fn write_deferrals(&mut self, id: QueueId, deferrals: &[Deferral], is_staged: bool, out: &mut Outputs) {
        let stamp: Option<Stamp> = self.take_armed_stamp();
        for messages in deferrals.chunks(DEFERRALS_PER_RECORD) {
            let record = self.queue(id).map(|queue| queue.defer_record(messages, is_staged));
            record.into_iter().for_each(|record| _ = self.write(record, out));
        }
        stamp.into_iter().for_each(|stamp| self.arm_stamp(stamp));
    }

    pub(super) fn write_purge(&mut self, queue: QueueId, up_to: Index, except: Vec<Index>, out: &mut Outputs) {
        let record: Record = match self.is_unreplicated(queue) {
            true => Record::PurgeHere { queue, up_to, except },
            false => Record::Purge { queue, up_to, except },
        };
        self.write_counted(queue, record, Departure::Purged, out);
    }

    /// Empties an unreplicated queue on every replica, even if it is empty here: the old primary has to empty its copy too.
    pub(super) fn write_unreplicated_purge(&mut self, queue: QueueId, out: &mut Outputs) {
        let record: Record = Record::Purge { queue, up_to: self.last_index(), except: Vec::new() };
        self.write_counted(queue, record, Departure::NotReplicated, out);
    }

    /// Writes a record that removes messages without listing them.
    fn write_counted(&mut self, id: QueueId, record: Record, departure: Departure, out: &mut Outputs) {
        let before: u64 = self.queue(id).map_or(0, Queue::held);
        self.write(record, out);
        self.count_departures(id, departure, before - self.queue(id).map_or(0, Queue::held));
    }

    /// Counts all messages of a queue that the next record deletes.
    pub(super) fn count_deleted(&mut self, id: QueueId) {
        self.count_departures(id, Departure::Deleted, self.queue(id).map_or(0, Queue::held));
    }

    /// Discards parts that no message will claim. They stay in the log while the list is held, to return a message.
    pub(super) fn write_discard(&mut self, parts: Option<&Arc<[PartRef]>>, out: &mut Outputs) {
        let Some(parts) = parts else { return };
        self.write(Record::Discard { parts: parts.iter().map(|part| part.index).collect() }, out);
        self.pin_parts(parts.clone());
    }

    /// Returns a record that no backup has been sent yet, and writes one without effect if there is none. Its commit proves
    /// that no later primary had changed anything by now (rule 5).
    pub(crate) fn write_barrier(&mut self, out: &mut Outputs) -> Index {
        match out.records.last() {
            Some((index, _)) => *index,
            // Unlike a session's barrier, every cluster version has this record.
            None => self.write(Record::Discard { parts: Vec::new() }, out),
        }
    }

    /// Writes the deduplication keys that messages leave at exchanges, and returns the last record. The keys take effect with
    /// the next message or, if `alone`, at once.
    pub(super) fn write_seen(&mut self, seen: Vec<SeenKey>, alone: bool, out: &mut Outputs) -> Option<Index> {
        let records = seen.chunks(SEEN_PER_RECORD).map(|keys| Record::Seen { keys: keys.to_vec(), alone });
        records.fold(None, |_, record| Some(self.write(record, out)))
    }

    /// Logs the time if a message enters a stream, or it or its deduplication key gets a deadline. All replicas then agree on it.
    pub(super) fn write_time(&mut self, messages: &[RoutedMessage], cx: &Context, out: &mut Outputs) {
        self.write_time_at(messages, cx.time.wall_ms, out);
    }

    pub(super) fn write_time_at(&mut self, messages: &[RoutedMessage], wall_ms: u64, out: &mut Outputs) {
        if wall_ms == self.wall_ms() {
            return;
        }
        let counts = self.counts();
        let any_timed = counts.expiring + counts.deduplicating + counts.internal + counts.streams > 0;
        let is_timed = |queue: &Queue| {
            queue.rules.message_ttl.is_some()
                || queue.is_internal()
                || queue.is_stream()
                || queue.keys.as_ref().is_some_and(|keys| keys.outlive_messages())
        };
        let expires = |routed: &RoutedMessage| {
            Placement::of(&routed.message.properties).expiration.is_some()
                || any_timed && routed.targets.iter().any(|id| self.queue(*id).is_some_and(is_timed))
        };
        if messages.iter().any(expires) {
            self.write(Record::Time { wall_ms }, out);
        }
    }

    /// Logs that an auto-delete queue has a consumer, once per queue.
    pub(super) fn write_consumed(&mut self, id: QueueId, out: &mut Outputs) {
        let is_first = |queue: &Queue| !queue.had_consumer && queue.is_auto_delete() && !queue.spec.exclusive;
        if self.queue(id).is_some_and(is_first) {
            self.write(Record::Consumed { queue: id }, out);
        }
    }

    /// Writes nothing if the binding exists.
    pub(super) fn write_bind(&mut self, room: Room, vhost: VhostId, binding: Binding, out: &mut Outputs) {
        if !self.vhost(vhost).is_bound(&binding) {
            self.write_growth(room, Record::Bind(binding).within(vhost), out);
        }
    }
}
