//! The target's side of a move. It replays the source's records under its own IDs. The copied queues are held until the
//! activation, so they expire, drop and deliver nothing.

use std::collections::BTreeMap;

use understudy_record::stream::{StreamChange, StreamRecord};
use understudy_record::{
    Admin, Binding, DeliveryMark, Destination, Index, Message, PartRef, QueueId, Record, SeenKey, ShortStr, VhostId,
    VhostPlacement, VhostRole,
};

use crate::balance::Departure;
use crate::effect::Outputs;
use crate::primary::Primary;
use crate::primary::features::transfers::{Import, ImportedQueue};
use crate::primary::growth::Room;
use crate::queue::Queue;
use crate::state::parameters::SHOVEL_RUN;
use crate::state::queue_pause::QueuePause;
use crate::transfer::{TransferRecord, TransferRequest, TransferStep};
use understudy_record::Deferral;

const RESTARTED: &str = "the target no longer has this attempt's copy; its primary may have changed";

/// A source recognises by this text that the target's release takes no sessions.
const FOREIGN_RECORD: &str = "a record that does not belong in a move";

impl Primary {
    pub(crate) fn receive_transfer(&mut self, request: TransferRequest, out: &mut Outputs) -> Result<(), String> {
        let TransferRequest { vhost: name, from, generation, step } = request;
        if self.is_suspended() {
            return Err("the target is recovering from a loss of data".to_owned());
        }
        let unknown = || format!("the target has not received virtual host '{name}' from the catalog yet");
        let vhost = self.state.vhosts().named(&name).ok_or_else(unknown)?;
        let (id, from, known) = (vhost.id, from.detached(), vhost.placement.as_ref().ok_or_else(unknown)?);
        let is_current = known.generation == generation;
        match (step, &known.role) {
            (TransferStep::Begin, VhostRole::Elsewhere { .. }) if !vhost.is_empty() => {
                return Err(format!(
                    "the target still has queues or exchanges of virtual host '{name}' that it does not serve"
                ));
            }
            (TransferStep::Begin, VhostRole::Elsewhere { .. }) if is_current => {
                self.begin_import(id, generation, from, out)
            }
            (
                TransferStep::Begin,
                VhostRole::Elsewhere { .. } | VhostRole::Receiving { .. } | VhostRole::Received { .. },
            ) if known.generation < generation => {
                self.begin_import(id, generation, from, out);
            }
            (TransferStep::Records(records), VhostRole::Receiving { .. }) if is_current => {
                self.note_growth();
                if let Some(block) = self.shares.blocks().get(&id).filter(|block| !block.admits_workers) {
                    return Err(format!("the target has no room for the copy ({})", block.reason));
                }
                self.import(id, records, out)?
            }
            (TransferStep::Finish(counts), VhostRole::Receiving { .. }) if is_current => {
                self.check_import(id, &counts, out)?;
                self.place(id, VhostPlacement { generation, role: VhostRole::Received { from } }, out);
            }
            (TransferStep::Activate, VhostRole::Received { .. }) if is_current => {
                self.activate(id, generation.saturating_add(1), out);
            }
            // The source is sealed, so only an earlier activation can have raised the generation.
            (TransferStep::Activate, _) if known.generation > generation => {}
            (TransferStep::Activate, _) => {
                return Err(format!(
                    "the target has lost its copy of virtual host '{name}'; to serve the source's, run `understudy group \
                     resolve {name} --keep {from}`"
                ));
            }
            (_, role) => {
                return Err(format!(
                    "the target has virtual host '{name}' as {role:?} in generation {}, not {generation}",
                    known.generation
                ));
            }
        }
        Ok(())
    }

    pub(super) fn activate(&mut self, vhost: VhostId, generation: u64, out: &mut Outputs) {
        self.place(vhost, VhostPlacement { generation, role: VhostRole::Owned }, out);
        self.keep_excess_of(vhost);
        let mut queues: Vec<_> = self.state.vhost(vhost).queue_ids().collect();
        queues.sort_unstable();
        self.lift_holds(queues, out);
        // Quotas did not apply to the staged copy.
        self.review_memory();
    }

    fn begin_import(&mut self, vhost: VhostId, generation: u64, from: ShortStr, out: &mut Outputs) {
        self.forget_transfers(vhost, out);
        // First, so that no log has a complete copy with some of its queues deleted.
        self.place(vhost, VhostPlacement { generation, role: VhostRole::Receiving { from } }, out);
        self.clear_vhost(vhost, out);
        self.revoke_earlier_sessions(&self.state.vhost(vhost).name().clone(), out);
        self.transfers.put_import(vhost, Import::default());
        self.review_memory();
    }

    /// After an error the attempt cannot continue.
    fn import(&mut self, vhost: VhostId, records: Vec<TransferRecord>, out: &mut Outputs) -> Result<(), String> {
        // The end of a session has deleted its exclusive queues, for which more records may follow.
        let has_lost_session = |it: &Import| it.sessions.iter().any(|session| self.passports.get(*session).is_none());
        if self.transfers.import(vhost).is_some_and(has_lost_session) {
            self.forget_transfers(vhost, out);
            return Err("a session has ended at the target during the move".to_owned());
        }
        let mut import = self.transfers.take_import(vhost).ok_or(RESTARTED)?;
        let outcome = records.into_iter().try_for_each(|next| {
            match import.arriving.is_some() || matches!(next.record, Record::Session(_)) {
                true => self.import_session_record(vhost, &mut import, next, out).map_err(unexpected),
                false => self.import_record(vhost, &mut import, next, out),
            }
        });
        self.write_wall_ms(self.cx.time.wall_ms, out);
        self.transfers.put_import(vhost, import);
        outcome.inspect_err(|_| self.forget_transfers(vhost, out))
    }

    /// Ends the import, and checks that each queue has as many messages as at the source.
    fn check_import(&mut self, vhost: VhostId, counts: &[(QueueId, u64)], out: &mut Outputs) -> Result<(), String> {
        let import = self.transfers.take_import(vhost).ok_or(RESTARTED)?;
        let copy = |source| self.state.queue(import.queues.get(source)?.id).filter(|it| it.has_whole_directory());
        let length = |source| Some(copy(source)?.len() as u64);
        let is_whole = counts.len() == self.state.vhost(vhost).queue_ids().count()
            && counts.iter().all(|(source, count)| length(source) == Some(*count));
        let outcome = match is_whole {
            true => self.finish_arrivals(vhost, &import, out).map_err(unexpected),
            false => Err("the copy differs from the source in its number of queues or messages".to_owned()),
        };
        import.queues.values().filter(|_| outcome.is_ok()).for_each(|queue| self.inherit_deferrals(queue.id));
        self.transfers.put_import(vhost, import);
        self.forget_transfers(vhost, out);
        outcome
    }

    fn import_record(
        &mut self,
        vhost: VhostId,
        import: &mut Import,
        TransferRecord { index: source, expires_ms, record }: TransferRecord,
        out: &mut Outputs,
    ) -> Result<(), String> {
        let key = import.next_key.take_if(|_| !matches!(record, Record::Part { .. }));
        if key.is_some_and(|(message, _)| message != source) {
            return Err("a message left the source's log before its deduplication key was copied".to_owned());
        }
        match record {
            Record::Marks { marks } if marks.is_empty() => import.next_key = Some((source, expires_ms)),
            Record::Publish { targets, message } => {
                let ids = targets.iter().map(|queue| Ok(queue_of(import, *queue)?.id));
                let mut ids: Vec<QueueId> = ids.collect::<Result<_, String>>()?;
                ids.sort_unstable();
                match ids[..] {
                    [id] if key.is_none() && self.write_carried_key(id, &message, out) => return Ok(()),
                    [_] => {}
                    [_, ..] if key.is_none() => {}
                    _ => return Err(unexpected("a message for several queues, or for none")),
                }
                let index = self.import_message(import, ids, message, expires_ms, key.map(|(_, ms)| ms), out)?;
                for queue in targets {
                    queue_of(import, queue)?.messages.insert(source, index);
                }
            }
            Record::Part { body } if !import.parts.contains_key(&source) => {
                let bytes = u32::try_from(body.len()).map_err(|_| unexpected("an oversized part"))?;
                import.parts.insert(source, PartRef { index: self.state.write(Record::Part { body }, out), bytes });
            }
            Record::Dequeue { queue, messages } => {
                let queue = queue_of(import, queue)?;
                let messages: Vec<Index> = messages.iter().filter_map(|it| queue.messages.remove(it)).collect();
                if !messages.is_empty() {
                    self.state.write_dequeue(queue.id, messages, Departure::Moved, out);
                }
            }
            Record::Requeue { queue, messages } => {
                let queue = queue_of(import, queue)?;
                self.state.write_requeue(
                    queue.id,
                    messages.iter().filter_map(|it| queue.messages.get(it).copied()).collect(),
                    out,
                );
            }
            Record::Retain { queue, messages } => {
                let queue = queue_of(import, queue)?;
                let messages =
                    messages.iter().filter_map(|(it, reason)| Some((*queue.messages.get(it)?, *reason))).collect();
                self.state.write(Record::Retain { queue: queue.id, messages }, out);
                self.retries.schedule(queue.id, [], self.cx.time.steady);
            }
            Record::Annotations { queue, message, headers } => {
                let queue = queue_of(import, queue)?;
                if let Some(index) = queue.messages.get(&message) {
                    self.write_annotations(Room::Included, queue.id, *index, headers, out);
                }
            }
            Record::Defer { queue, messages, .. } => {
                let queue = queue_of(import, queue)?;
                let own = |it: &Deferral| Some(Deferral { message: *queue.messages.get(&it.message)?, ..*it });
                self.state.write_deferrals(queue.id, &Vec::from_iter(messages.iter().filter_map(own)), false, out);
            }
            Record::Marks { marks } => self.import_marks(import, marks, out)?,
            Record::Stream(record) => self.import_stream_change(import, record, out)?,
            Record::Admin(Admin::Parameter { parameter, .. })
                if parameter.component.as_bytes() == SHOVEL_RUN.as_bytes() =>
            {
                // The links' planner deletes the run of a shovel that this set does not have.
                self.write_imported(Record::Admin(Admin::Parameter { vhost: VhostId::DEFAULT, parameter }), out)?;
            }
            Record::Admin(Admin::Parameter { parameter, .. }) => {
                let pause = QueuePause::of(&parameter).ok_or_else(|| unexpected(FOREIGN_RECORD))?;
                self.write_pause(QueuePause { queue: queue_of(import, pause.queue)?.id, ..pause }, out)?;
            }
            Record::Consumed { queue } => {
                _ = self.state.write(Record::Consumed { queue: queue_of(import, queue)?.id }, out)
            }
            Record::Seen { keys, alone: true } => {
                self.write_wall_ms(self.cx.time.wall_ms, out);
                let keys = keys.into_iter().map(|key| SeenKey { vhost, ..key }).collect();
                self.write_imported(Record::Seen { keys, alone: true }, out)?;
            }
            record => self.import_topology(vhost, import, source, record, out)?,
        }
        Ok(())
    }

    fn import_topology(
        &mut self,
        vhost: VhostId,
        import: &mut Import,
        source: Index,
        record: Record,
        out: &mut Outputs,
    ) -> Result<(), String> {
        match record {
            Record::QueueDeclare(_) | Record::ExchangeDeclare(_) => {
                // A delayed-message exchange creates a queue too.
                let id = QueueId(self.write_imported(record.within(vhost), out)?);
                if let Some(queue) = self.state.queue_mut(id) {
                    queue.hold();
                    import.queues.insert(QueueId(source), ImportedQueue { id, messages: BTreeMap::new() });
                }
            }
            Record::QueueDelete { queue } => {
                let id = queue_of(import, queue)?.id;
                if self.state.queue(id).is_none_or(Queue::is_internal) {
                    return Err(unexpected("the deletion of an internal queue"));
                }
                import.queues.remove(&queue);
                self.discard_queue(id, out);
            }
            Record::ExchangeDelete { name }
                if self.state.vhost(vhost).exchanges.get(&name).is_some_and(|it| !it.is_built_in()) =>
            {
                self.delete_one_exchange(vhost, name, None, out);
                import.queues.retain(|_, queue| self.state.queue(queue.id).is_some());
            }
            Record::Bind(binding) => {
                _ = self.write_imported(Record::Bind(own_binding(import, binding)?).within(vhost), out)?
            }
            Record::Unbind(binding) => {
                _ = self.write_imported(Record::Unbind(own_binding(import, binding)?).within(vhost), out)?
            }
            _ => return Err(unexpected(FOREIGN_RECORD)),
        }
        Ok(())
    }

    fn import_message(
        &mut self,
        import: &mut Import,
        ids: Vec<QueueId>,
        mut message: Message,
        message_ms: u64,
        key_ms: Option<u64>,
        out: &mut Outputs,
    ) -> Result<Index, String> {
        let claimed = message.parts.take();
        if let Some(parts) = &claimed {
            let parts = parts.iter().map(|part| import.parts.get(&part.index).copied()).collect::<Option<_>>();
            message.parts = Some(parts.ok_or_else(|| unexpected("a message without its parts"))?);
        }
        self.state
            .check_publish(self.state.last_index().next(), &ids, &[], &message)
            .map_err(|error| unexpected(&error.to_string()))?;
        claimed.iter().flat_map(|parts| parts.iter()).for_each(|part| _ = import.parts.remove(&part.index));
        let index = self.write_with_deadlines(&ids, message, message_ms, key_ms, out);
        ids.into_iter().for_each(|id| self.note_published(id, index));
        Ok(index)
    }

    fn import_stream_change(
        &mut self,
        import: &mut Import,
        StreamRecord { queue, mut change, .. }: StreamRecord,
        out: &mut Outputs,
    ) -> Result<(), String> {
        let ImportedQueue { id, messages } = queue_of(import, queue)?;
        if let StreamChange::Blocks(blocks) = &mut change {
            // A block is missing if it left the source before it was read.
            blocks.retain_mut(|block| messages.get(&block.index).map(|own| block.index = *own).is_some());
            blocks.iter().for_each(|block| self.packing.note_finished(*id, block.index));
        }
        self.write_imported(Record::Stream(StreamRecord::new(*id, change)), out).map(drop)
    }

    /// The messages that the source may have delivered are flagged like those of an earlier primary.
    fn import_marks(
        &mut self,
        import: &mut Import,
        source: Vec<DeliveryMark>,
        out: &mut Outputs,
    ) -> Result<(), String> {
        let mut marks = Vec::new();
        for DeliveryMark { queue, priority, up_to } in source {
            let queue = queue_of(import, queue)?;
            let last = queue.messages.range(..=up_to).next_back();
            marks.extend(last.map(|(_, up_to)| DeliveryMark { queue: queue.id, priority, up_to: *up_to }));
        }
        if !marks.is_empty() {
            self.write_imported(Record::Marks { marks: marks.clone() }, out)?;
        }
        marks.iter().for_each(|mark| self.state.queue_mut(mark.queue).into_iter().for_each(Queue::inherit_marks));
        Ok(())
    }

    fn write_imported(&mut self, record: Record, out: &mut Outputs) -> Result<Index, String> {
        self.state.try_write(record, out).map_err(|error| unexpected(&error.to_string()))
    }
}

fn queue_of(import: &mut Import, source: QueueId) -> Result<&mut ImportedQueue, String> {
    import.queues.get_mut(&source).ok_or_else(|| unexpected("a record for an unknown queue"))
}

fn own_binding(import: &mut Import, mut binding: Binding) -> Result<Binding, String> {
    if let Destination::Queue(queue) = &mut binding.destination {
        *queue = queue_of(import, *queue)?.id;
    }
    Ok(binding)
}

fn unexpected(what: &str) -> String {
    format!("the target cannot apply what the source sent: {what}")
}
