//! Moves, redrives and deletes messages. A batch is one transaction, so a failover leaves each message in exactly one queue.
//!
//! A request first reads its messages from the log, and copies the parts of a large one. Every decision is made again in the step
//! that writes the transaction, because queues, permissions and messages may have changed meanwhile.
//!
//! A moved message is a new message in its destination: it has a new index, no delivery count, and its TTL starts again.

use std::collections::BTreeSet;

use understudy_protocol::Properties;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{DeathReason, Epoch, Index, Message, QueueId, ShortStr};

use crate::balance::Departure;
use crate::bounds::{AUTHORIZATION_SLICE_WORK, MOVE_BATCH_BYTES, MOVE_BATCH_MESSAGES};
use crate::command::ConnectionInfo;
use crate::effect::Outputs;
use crate::error;
use crate::move_command::{
    MoveCursor, MoveProgress, MoveRefusal, MoveReport, MoveRequest, MoveSelection, MoveTarget, SkipReason,
};
use crate::primary::Primary;
use crate::primary::connections::access::{Kind, Need};
use crate::primary::connections::admission;
use crate::primary::features::letter::{LastDeath, last_death, mark_moved_deaths};
use crate::primary::features::moves::{Batch, Content, Move};
use crate::primary::features::part_copy::PartCopy;
use crate::primary::records::Settling;
use crate::queue::Queue;
use crate::queue::entry::message_bytes;
use crate::routing::batch::{RoutedMessage, RoutingBatch};
use crate::routing::bcc_storage;

/// The decisions about a batch.
#[derive(Default)]
struct Verdicts {
    moved: Vec<(Index, RoutedMessage)>,
    skipped: Vec<(Index, SkipReason)>,
    /// The first selected message that is left for a later request.
    next: Option<Index>,
}

/// Why a message does not move in this batch.
enum Stay {
    Skipped(SkipReason),
    /// Its destination is full now, but may have room for the next batch.
    Postponed,
}

impl From<SkipReason> for Stay {
    fn from(reason: SkipReason) -> Self {
        Self::Skipped(reason)
    }
}

impl Primary {
    pub(crate) fn begin_move(
        &mut self,
        request: MoveRequest,
        epoch: Epoch,
        continuous_since: Epoch,
        out: &mut Outputs,
    ) {
        self.cancel_move(out);
        self.moves.put(Box::new(Move { request, epoch, continuous_since, scan: None, batch: None }));
    }

    pub(crate) fn cancel_move(&mut self, out: &mut Outputs) {
        let copied = self.moves.take().and_then(|running| running.batch?.take_copied());
        self.state.write_discard(copied.as_ref(), out);
    }

    pub(crate) fn continue_move(&mut self, out: &mut Outputs) -> MoveProgress {
        let Some(mut running) = self.moves.take() else { return MoveProgress::Idle };
        let progress = self.advance_move(&mut running, out).unwrap_or_else(|refusal| MoveProgress::Done(Err(refusal)));
        let source = running.batch.as_ref().map(|batch| batch.queue);
        self.moves.put(running);
        match (&progress, source) {
            (MoveProgress::Done(_), _) => self.cancel_move(out),
            (_, Some(source)) => self.load(source, out),
            (_, None) => {}
        }
        progress
    }

    fn advance_move(&mut self, running: &mut Move, out: &mut Outputs) -> Result<MoveProgress, MoveRefusal> {
        self.authorize_move(&running.request)?;
        let source = self.move_source(running)?;
        if source.is_stream() {
            return Err(MoveRefusal::Invalid(format!(
                "'{}' is a stream, whose messages cannot be moved; copy them with a consumer",
                source.spec.name
            )));
        }
        // The ready messages of a held queue include those that sessions are about to claim.
        if source.delays_request() {
            return Ok(MoveProgress::Waiting);
        }
        let Move { request, epoch, scan, batch, .. } = running;
        let MoveRequest { target, selection, .. } = &*request;
        let report = match selection {
            MoveSelection::All => self.select_oldest(source, u64::MAX, scan, *epoch)?,
            MoveSelection::Oldest(count) => self.select_oldest(source, *count, scan, *epoch)?,
            MoveSelection::Ids(ids) => Some(self.select_ids(source, ids, *epoch)?),
            // A new primary has not committed its log yet.
            MoveSelection::Cursor(cursor) if reaches_beyond(cursor, self.cx.committed) => {
                return Ok(MoveProgress::Waiting);
            }
            MoveSelection::Cursor(cursor) if selection.is_deletion() => {
                let (settled, report): (Settling, MoveReport) = self.judge_deletion(source, cursor);
                if report.moved > 0 {
                    self.write_transaction(Vec::new(), vec![settled], Vec::new(), Vec::new(), out);
                }
                Some(report)
            }
            MoveSelection::Cursor(cursor) => {
                let batch = batch.get_or_insert_with(|| self.plan_batch(source, cursor, target));
                batch.skip_unreadable(|index| self.loads.is_unreadable(source.id, index));
                if !self.authorize_redrive(request, source, batch)? {
                    return Ok(MoveProgress::Working);
                }
                let report = self.move_batch(batch, cursor, target, out);
                return Ok(report.map_or(MoveProgress::Waiting, |report| MoveProgress::Done(Ok(report))));
            }
        };
        Ok(report.map_or(MoveProgress::Working, |report| MoveProgress::Done(Ok(report))))
    }

    fn authorize_move(&self, request: &MoveRequest) -> Result<(), MoveRefusal> {
        let MoveRequest { user, account, vhost, source, .. } = request;
        let id = self.state.vhosts().named(vhost).map(|vhost| vhost.id);
        let id = id.ok_or_else(|| MoveRefusal::NotFound(format!("vhost '{vhost}' does not exist")))?;
        self.check_served(id).map_err(|failure| MoveRefusal::Invalid(failure.text()))?;
        let info = ConnectionInfo { user: user.clone(), account: *account, ..ConnectionInfo::default() };
        let needs = [(Need::Read, Kind::Queue, source), (Need::Write, Kind::Exchange, &ShortStr::EMPTY)];
        let needs: &[(Need, Kind, &ShortStr)] = if request.selection.is_deletion() { &needs[..1] } else { &needs };
        let forbidden = |failure: crate::error::Failure| MoveRefusal::Forbidden(failure.text());
        admission::check_names(&info, id, needs, &self.state).map_err(forbidden)?;
        match &request.target {
            MoveTarget::Queue(queue) if !request.selection.is_deletion() => {
                admission::check_publish(&info, id, (ShortStr::EMPTY, queue.clone()), &self.state).map_err(forbidden)
            }
            _ => Ok(()),
        }
    }

    /// A redriven message appears to come from the exchange in its `x-death`, which a publisher may have written. Checks one
    /// slice, and returns whether all messages that have been read are checked.
    fn authorize_redrive(&self, request: &MoveRequest, source: &Queue, batch: &mut Batch) -> Result<bool, MoveRefusal> {
        let MoveRequest { user, account, target: MoveTarget::Redrive, .. } = request else { return Ok(true) };
        let info = ConnectionInfo { user: user.clone(), account: *account, ..ConnectionInfo::default() };
        let end = self.state.work().units().saturating_add(AUTHORIZATION_SLICE_WORK);
        for (index, content) in &batch.messages {
            let Content::Loaded(message) = content else { continue };
            if self.state.work().units() >= end {
                return Ok(false);
            }
            if !batch.authorized.insert(*index) {
                continue;
            }
            let Some(death) = last_death(&Properties::from_raw(message.properties.clone()), &source.spec.name) else {
                continue;
            };
            let check = |route| admission::check_publish(&info, source.vhost, route, &self.state);
            check((ShortStr::EMPTY, death.queue)).map_err(|failure| MoveRefusal::Forbidden(failure.text()))?;
            death.address.map_or(Ok(()), check).map_err(|failure| {
                let cause: String = failure.text();
                MoveRefusal::Forbidden(format!("{cause}; message {index} came from there, so move it instead"))
            })?;
        }
        Ok(true)
    }

    /// Validates the request, and returns its source queue.
    fn move_source(&self, running: &Move) -> Result<&Queue, MoveRefusal> {
        let MoveRequest { vhost, source: name, target, selection, .. } = &running.request;
        let invalid = |text: String| Err(MoveRefusal::Invalid(text));
        let source = self.state.vhosts().named(vhost).and_then(|vhost| self.state.queue_named(vhost.id, name));
        let missing = || MoveRefusal::NotFound(format!("{} does not exist", error::queue(vhost, name)));
        let source = source.filter(|it| running.scan.as_ref().is_none_or(|scan| scan.queue == it.id));
        let source = source.ok_or_else(missing)?;
        if source.is_exclusive() {
            return invalid(format!("{} is exclusive", error::queue(vhost, name)));
        }
        match (selection, target) {
            (MoveSelection::Cursor(cursor), _) if cursor.epoch < running.continuous_since => {
                invalid("the cursor is from before a forced promotion or a recovery: start the move again".into())
            }
            (MoveSelection::Cursor(cursor), _)
                if cursor.queue != source.id || reaches_beyond(cursor, self.state.last_index()) =>
            {
                invalid("the cursor belongs to another queue, or to an earlier queue of this name".into())
            }
            (MoveSelection::Cursor(_), _) | (_, MoveTarget::Redrive) => Ok(source),
            // No message could move, so the first request fails instead.
            (_, MoveTarget::Queue(destination)) => match self.move_destination(source, destination) {
                Ok(_) => Ok(source),
                Err(reason @ SkipReason::NoDestination(_)) => Err(MoveRefusal::NotFound(reason.to_string())),
                Err(reason) => invalid(reason.to_string()),
            },
        }
    }

    /// The named queue, if it may receive messages from `source`.
    fn move_destination(&self, source: &Queue, name: &ShortStr) -> Result<&Queue, SkipReason> {
        let Some(queue) = self.state.queue_named(source.vhost, name) else {
            return Err(SkipReason::NoDestination(name.detached()));
        };
        if queue.id == source.id {
            Err(SkipReason::SameQueue)
        } else if queue.is_exclusive() {
            Err(SkipReason::Exclusive(queue.spec.name.clone()))
        } else if source.is_replicated() && !queue.is_replicated() {
            Err(SkipReason::Unreplicated(queue.spec.name.clone()))
        } else if queue.rules.message_ttl == Some(0)
            && matches!(
                self.router().route_without_exchange(queue, self.state.last_index().next(), DeathReason::Expired),
                Some(Ok(_))
            )
        {
            Err(SkipReason::ZeroTtl(queue.spec.name.clone()))
        } else {
            Ok(queue)
        }
    }

    /// Chooses the oldest selected messages that are still in the queue.
    fn plan_batch(&self, source: &Queue, cursor: &MoveCursor, target: &MoveTarget) -> Batch {
        let destination = match target {
            MoveTarget::Queue(name) => self.move_destination(source, name).map(|_| ()),
            MoveTarget::Redrive => Ok(()),
        };
        let selected = cursor
            .ranges
            .iter()
            .flat_map(|range| source.entries_from(*range.start()).take_while(|(index, _)| index <= range.end()));
        let mut batch =
            Batch { queue: source.id, messages: Vec::new(), next: None, copy: None, authorized: BTreeSet::new() };
        let mut bytes = 0;
        for (index, entry) in selected {
            let is_full = batch.messages.len() == MOVE_BATCH_MESSAGES || bytes >= MOVE_BATCH_BYTES;
            if is_full || batch.copy.is_some() || entry.is_large() && bytes > 0 {
                batch.next = Some(index);
                break;
            }
            if let Err(reason) = self.check_ready(source, index).and(destination.clone()) {
                batch.messages.push((index, Content::Skipped(reason)));
                continue;
            }
            bytes += u64::from(entry.bytes()).max(1);
            batch.copy = self.state.parts().of(index).cloned().map(PartCopy::new);
            let content = entry.message().map_or(Content::Stored, |message| Content::Loaded((**message).clone()));
            batch.messages.push((index, content));
        }
        batch
    }

    /// Writes the batch. `None` while it has to wait.
    fn move_batch(
        &mut self,
        batch: &mut Batch,
        cursor: &MoveCursor,
        target: &MoveTarget,
        out: &mut Outputs,
    ) -> Option<MoveReport> {
        let source = self.state.queue(batch.queue)?;
        // Moves share the dead letters' bound on uncommitted bytes.
        if batch.needs_load(source) || self.dead_letters.is_throttled() {
            return None;
        }
        let Verdicts { mut moved, skipped, next } = self.judge_batch(source, batch, target);
        if next.is_some() && next == batch.messages.first().map(|(index, _)| *index) {
            return None; // the first message's destination is held
        }
        if let (Some(copy), [(_, large)]) = (&mut batch.copy, &mut moved[..]) {
            if !copy.advance(batch.queue, out) {
                return None;
            }
            large.message.parts = batch.take_copied();
        }
        let count = moved.len() as u64;
        let rest = next.map(|next| cursor.advanced(next, count + skipped.len() as u64));
        self.write_moved(batch.queue, moved, out);
        let remaining = rest.as_ref().map_or(0, |rest| rest.remaining);
        Some(MoveReport { moved: count, skipped, total: cursor.total, remaining, cursor: rest })
    }

    /// A deletion reads no message, so one batch holds all of it.
    fn judge_deletion(&self, source: &Queue, cursor: &MoveCursor) -> (Settling, MoveReport) {
        let mut deleted: Vec<Index> = Vec::new();
        let mut skipped: Vec<(Index, SkipReason)> = Vec::new();
        for index in cursor.ranges.iter().map(|range| *range.start()) {
            match self.check_ready(source, index) {
                Ok(()) => deleted.push(index),
                Err(reason) => skipped.push((index, reason)),
            }
        }
        let moved: u64 = deleted.len() as u64;
        let settled: Settling = Settling::removing(source.id, deleted, Departure::Purged);
        (settled, MoveReport { moved, skipped, total: cursor.total, remaining: 0, cursor: None })
    }

    fn judge_batch(&self, source: &Queue, batch: &Batch, target: &MoveTarget) -> Verdicts {
        let routing = RoutingBatch::at(self.cx.time.wall_ms);
        let mut verdicts = Verdicts { next: batch.next, ..Verdicts::default() };
        for (index, content) in &batch.messages {
            let verdict = match content {
                Content::Loaded(message) => self.route_moved(source, *index, message, target, &routing),
                Content::Skipped(reason) => Err(reason.clone().into()),
                Content::Stored => Err(SkipReason::NotInQueue.into()),
            };
            match verdict {
                Ok(routed) => verdicts.moved.push((*index, routed)),
                Err(Stay::Skipped(reason)) => verdicts.skipped.push((*index, reason)),
                Err(Stay::Postponed) => return Verdicts { next: Some(*index), ..verdicts },
            }
        }
        verdicts
    }

    /// The message as its destination receives it.
    fn route_moved(
        &self,
        source: &Queue,
        index: Index,
        message: &Message,
        target: &MoveTarget,
        routing: &RoutingBatch,
    ) -> Result<RoutedMessage, Stay> {
        self.check_ready(source, index)?;
        let mut message: Message = source.with_annotations(index, message).unwrap_or_else(|| message.clone());
        let properties: Properties = Properties::from_raw(message.properties.clone());
        let destination = match target {
            MoveTarget::Queue(name) => self.move_destination(source, name)?,
            MoveTarget::Redrive => {
                let death = last_death(&properties, &source.spec.name).ok_or(SkipReason::NoDeath)?;
                if let Some(address) = death.address {
                    (message.exchange, message.routing_key) = address;
                }
                let queue: &Queue = self.move_destination(source, &death.queue)?;
                // Otherwise a publisher could reach any queue with the permissions of the user who redrives.
                death.is_authentic.then_some(queue).ok_or(SkipReason::NoDeath)?
            }
        };
        let (messages, bytes) = routing.incoming(destination.id);
        if destination.overflows(messages + 1, bytes + message.body_bytes()) {
            // Consumers can take this batch's messages only once it is committed.
            return Err(match messages > 0 || destination.delays_request() {
                true => Stay::Postponed,
                false => SkipReason::Full(destination.spec.name.clone()).into(),
            });
        }
        let mut targets = vec![destination.id];
        // As for a dead letter, the key that a queue remembers from this same message makes it no duplicate.
        let died_there = |death: LastDeath| death.is_authentic && death.queue == destination.spec.name;
        let returns: bool =
            destination.key_cache().is_some() && last_death(&properties, &source.spec.name).is_some_and(died_there);
        if !returns && self.router().remove_duplicates(&mut targets, &message.properties, routing) {
            return Err(SkipReason::Duplicate(destination.spec.name.clone()).into());
        }
        routing.add_incoming(destination.id, message.body_bytes());
        // As after a publish by a client, earlier deaths no longer count towards a dead-letter cycle.
        if let Some(marked) = mark_moved_deaths(&properties) {
            message.properties = bcc_storage::attach(marked.as_bytes(), &bcc_storage::read(&message.properties));
        }
        message.persistent = properties.is_persistent() && destination.spec.durable;
        Ok(RoutedMessage { message, targets, seen: Vec::new() })
    }

    fn write_moved(&mut self, source: QueueId, moved: Vec<(Index, RoutedMessage)>, out: &mut Outputs) {
        if moved.is_empty() {
            return;
        }
        let (dequeued, routed): (Vec<_>, Vec<_>) = moved.into_iter().unzip();
        // The parts of a large message were counted when they were copied.
        let small = routed.iter().filter(|it| it.message.parts.is_none());
        let bytes = small.map(|it| u64::from(message_bytes(&it.message))).sum();
        if is_broken(Variant::SplitMove) {
            routed.into_iter().for_each(|routed| _ = self.write_publish(routed, out));
            self.state.write_dequeue(source, dequeued, Departure::Moved, out);
        } else {
            let settled = Settling::removing(source, dequeued, Departure::Moved);
            self.write_transaction(routed, vec![settled], Vec::new(), Vec::new(), out);
        }
        self.dead_letters.note_written(self.state.last_index(), bytes);
    }
}

fn reaches_beyond(cursor: &MoveCursor, index: Index) -> bool {
    cursor.ranges.last().is_some_and(|range| *range.end() > index)
}
