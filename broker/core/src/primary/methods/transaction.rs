//! Transactions, as in RabbitMQ. What a channel publishes, acknowledges and rejects takes effect at its commit, all or nothing,
//! on every replica and across a failover. A rollback or the channel's end drops the publishes and undoes the settlements.
//!
//! A message is routed and validated when it is published, and returned at the commit if no queue takes it. Whether it is a
//! duplicate is decided at the commit. Consuming, `basic.get`, `basic.recover` and declarations are not transactional.
//!
//! A rejected message that is large, not in memory or without room is dead-lettered by later records. The transaction therefore logs the
//! rejection itself, and a new primary writes the missing letters. Below cluster version 4 it cannot, and a failover before
//! `commit-ok` may requeue that message, as it may for a rejection outside a transaction.

use std::collections::BTreeMap;

use understudy_protocol::extension::Answer as ExtensionAnswer;
use understudy_protocol::{DeliveryTag, MethodId, basic, tx};
use understudy_record::stream::StreamRecord;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{DeathReason as Reason, Index, Message, OutcomeKind, QueueId, Record, Rejection, VhostId};

use crate::balance::Departure;
use crate::bounds::MAX_LETTER_WORK;
use crate::command::is_reply_queue;
use crate::effect::{EffectKind, Outputs};
use crate::error::{self, Failure, precondition_failed};
use crate::primary::Primary;
use crate::primary::connections::connection::{HeldPublish, Transaction};
use crate::primary::connections::deliveries::{Settlement, Unacked};
use crate::primary::connections::origin::{Caller, Origin};
use crate::primary::connections::reply::{Answer, Reply};
use crate::primary::features::router::Router;
use crate::primary::features::settlements::{Fate, Settlements};
use crate::primary::methods::publish::unrouted::return_outcome;
use crate::primary::records::Settling;
use crate::routing::batch::{RoutedMessage, RoutingBatch};
use crate::routing::exchange::{MAX_SELECTOR_STEPS, Routed};
use crate::state::State;

/// Entries that a transaction's dead letters add in its own step. Further letters follow in slices, and can wait for memory.
const MAX_LETTER_COPIES: usize = 1 << 16;

/// The outcome of a transaction's acknowledgements and rejections.
#[derive(Default)]
pub(in crate::primary) struct Outcome {
    pub(in crate::primary) settled: Vec<Settling>,
    pub(in crate::primary) letters: Vec<RoutedMessage>,
    /// Messages that are dead-lettered after the transaction.
    pub(in crate::primary) rejections: Vec<Rejection>,
}

impl Primary {
    pub(super) fn select_transactions(&mut self, origin: Origin, out: &mut Outputs) -> Result<(), Failure> {
        self.transactions.select(self.connections.channel(origin))?;
        // A commit must not appear to settle a message that a timeout has requeued.
        self.connections.channel(origin).deliveries.set_revoked(DeliveryTag(0));
        self.reply_after(Index(0), origin, EffectKind::TxSelectOk, out);
        Ok(())
    }

    pub(super) fn commit_transaction(&mut self, caller: Caller, out: &mut Outputs) -> Result<(), Failure> {
        self.connections.channel(caller.origin).transaction().and_then(|it| it.refusal.clone()).map_or(Ok(()), Err)?;
        self.refuse_missing_queues(caller)?;
        self.check_offsets_storable(caller.origin)?;
        let open = self
            .connections
            .get(caller.origin.connection)
            .and_then(|it| it.working_channel(caller.origin.channel)?.transaction());
        open.map_or(Ok(()), |transaction| self.check_disk_room(transaction, 1)).map_err(precondition_failed)?;
        let (origin, channel) = (caller.origin, self.connections.channel(caller.origin));
        // The channel closes, so nothing of the transaction takes effect.
        if let Some(queue) = channel.transaction().and_then(|transaction| full_queue(transaction, &self.state)) {
            return Err(precondition_failed(format!("tx.commit: {queue} is full")));
        } else if channel.transaction().is_some_and(|transaction| transaction.branch.is_some()) {
            return Err(precondition_failed("tx.commit: the transaction is an XA branch; prepare it instead"));
        }
        let was_at_limit = channel.is_at_limit();
        let Transaction { mut published, settled, .. } = self.transactions.take(channel)?;
        let messages = published.iter().map(|held| &held.routed.message);
        let direct_replies: Vec<Message> =
            messages.filter(|it| self.direct_replies.recipient(it).is_some()).cloned().collect();
        // Without a record of its own, the commit waits while a failover could undo the reason: the topology by which no queue
        // takes a message or an acknowledgement, or a duplicate's original.
        let is_empty = published.is_empty() && settled.is_empty();
        let mut gate = if is_empty { Index(0) } else { self.state.topology_index() };
        let batch = RoutingBatch::at(self.cx.time.wall_ms);
        published.iter().for_each(|held| self.router().reserve(&held.routed, &batch));
        self.offsets.write(&mut self.state, out);
        self.release_deliveries(
            origin,
            was_at_limit,
            settled.iter().map(|(_, unacked, settlement)| (*unacked, *settlement)),
        );
        let deliveries = settled.into_iter().map(|(_, it, settlement)| (it.queue, it.index, settlement));
        let Outcome { mut settled, letters, rejections } = self.settle_together(deliveries, &batch);
        self.dead_letters.assign_rejections(origin);
        while let Some((queue, change)) = self.offsets.pop_change() {
            self.state.write(Record::Stream(StreamRecord::staged(queue, change)), out);
            // The transaction then has a decision record, even if it does nothing else.
            settled.push(Settling::new(queue));
        }
        self.warnings.report_dropped(&batch, &self.state, &self.cx);
        let (mut promised, mut selector_steps) = (BTreeMap::new(), MAX_SELECTOR_STEPS);
        for held in &mut published {
            let is_duplicate: bool = self.route_held(caller.vhost, held, &mut promised, &mut selector_steps, &batch);
            if is_duplicate {
                gate = self.state.last_index();
            }
            if held.routed.targets.is_empty() {
                let is_reply: bool = self.direct_replies.recipient(&held.routed.message).is_some();
                let is_returned: bool = held.return_code().is_some();
                self.activity.unroutable_returned += u64::from(is_returned);
                if !is_returned && !is_reply && !is_duplicate {
                    self.activity.note_dropped(&held.routed.message);
                }
            }
        }
        let mut unrouted =
            published.iter().filter(|held| held.routed.targets.is_empty() && held.return_code().is_none());
        let drops = unrouted.any(|held| self.direct_replies.recipient(&held.routed.message).is_none());
        let (mut routed, mut returns) = (Vec::new(), Vec::new());
        for (position, held) in (0..).zip(published) {
            let code = held.return_code();
            match held.routed.targets.is_empty() {
                true => returns.extend(code.map(|code| return_outcome(position, code)).zip(self.drop_unrouted(
                    held.routed.message,
                    code,
                    out,
                ))),
                false => routed.push(held.routed),
            }
        }
        routed.extend(letters);
        let returned = returns.iter().map(|(outcome, _)| outcome.clone());
        let in_session =
            !is_empty && self.arm_stamp(origin, || returned.chain([OutcomeKind::Applied { count: 0 }]).collect());
        let mut gate = self.write_transaction(routed, settled, rejections, batch.orphans(), out).unwrap_or(gate);
        if in_session {
            self.state.write_armed_stamp(out);
            (gate, returns) = (self.state.last_index(), Vec::new());
        } else if drops {
            // Rule 5: a successor may have a queue for the dropped message.
            gate = self.state.write_barrier(out);
        }
        direct_replies.iter().for_each(|message| self.offer_direct_reply(message, gate));
        returns.into_iter().for_each(|(_, returned)| self.reply_after(gate, origin, returned, out));
        let gate = if is_broken(Variant::CommitOkAtOnce) { Index(0) } else { gate };
        let answer = match self.dead_letters.gate_of(origin, &self.state) {
            Some(_) => Answer::Known(EffectKind::TxCommitOk),
            None => Answer::CommitAfterDeadLetters,
        };
        self.push_reply(origin, Reply { confirmable: true, ..Reply::after(gate, answer) }, out);
        Ok(())
    }

    pub(super) fn roll_back_transaction(&mut self, origin: Origin, out: &mut Outputs) -> Result<(), Failure> {
        self.undo_transaction(origin, out)?;
        self.reply_after(Index(0), origin, EffectKind::TxRollbackOk, out);
        Ok(())
    }

    /// Whether the failure ends only the channel's transaction. The commit that requeues its deliveries has no publish, so it
    /// cannot be rolled back in turn.
    pub(super) fn survives_refusal(&mut self, origin: Origin, method: MethodId, failure: &Failure) -> bool {
        let is_refusable = |it: &Transaction| {
            method == basic::Publish::ID
                || method == tx::Commit::ID && it.branch.is_none() && (it.refusal.is_some() || !it.published.is_empty())
        };
        origin.connection.rules().gets_rollbacks
            && !failure.clone().of(method).code.is_hard()
            && self.connections.channel(origin).transaction().is_some_and(is_refusable)
    }

    /// A refused publish is reported at the commit. Nothing is logged, so a resumed session may repeat the transaction.
    pub(super) fn refuse_transaction(&mut self, origin: Origin, method: MethodId, failure: Failure, out: &mut Outputs) {
        if method == basic::Publish::ID {
            return self.connections.channel(origin).note_refusal(failure);
        }
        let error = failure.of(method);
        let answer =
            ExtensionAnswer::RolledBack { code: error.code, text: error.code.without_name(&error.text).to_owned() };
        _ = self.undo_transaction(origin, out);
        self.reply_after(Index(0), origin, EffectKind::answer(answer), out);
    }

    fn undo_transaction(&mut self, origin: Origin, out: &mut Outputs) -> Result<(), Failure> {
        let channel = self.connections.channel(origin);
        let Transaction { published, settled, .. } = self.transactions.take(channel)?;
        settled.into_iter().for_each(|(tag, unacked, _)| channel.deliveries.put_back(tag, unacked));
        published.iter().for_each(|held| self.state.write_discard(held.routed.message.parts.as_ref(), out));
        Ok(())
    }

    /// An AMQP 1.0 commit cannot return a message, so it fails if no queue takes a mandatory one.
    fn refuse_missing_queues(&mut self, Caller { origin, vhost }: Caller) -> Result<(), Failure> {
        let transaction = self
            .connections
            .channel(origin)
            .transaction()
            .filter(|_| !origin.connection.rules().gets_returns_at_commit);
        let is_lost =
            |HeldPublish { routed: RoutedMessage { message, targets, .. }, reroute_with, .. }: &HeldPublish| {
                let Some(more_keys) = reroute_with else {
                    return targets.iter().all(|id| self.state.queue(*id).is_none());
                };
                let batch = RoutingBatch::at(self.cx.time.wall_ms);
                let routed = Routed::new(&message.routing_key, more_keys, &message.properties, &batch).without_limit();
                self.state.route(vhost, &message.exchange, &routed).is_empty() && !batch.is_duplicate()
            };
        let lost = transaction
            .into_iter()
            .flat_map(|it| &it.published)
            .find(|held| held.mandatory && !is_reply_queue(&held.routed.message.routing_key) && is_lost(held));
        lost.map_or(Ok(()), |held| {
            let (vhost, Message { exchange, routing_key, .. }) = (self.state.vhost(vhost).name(), &held.routed.message);
            Err(match exchange.is_empty() {
                true => error::no_queue(vhost, routing_key),
                false => precondition_failed(format!(
                    "{} has no route for '{routing_key}'",
                    error::exchange(vhost, exchange)
                )),
            })
        })
    }

    /// Removes the targets that have been deleted since the publish, or know the message. Returns whether it is a duplicate
    /// anywhere. Its flags then say why it is returned. `promised` counts the immediate messages for each queue.
    fn route_held(
        &self,
        vhost: VhostId,
        held: &mut HeldPublish,
        promised: &mut BTreeMap<QueueId, usize>,
        selector_steps: &mut usize,
        batch: &RoutingBatch,
    ) -> bool {
        let RoutedMessage { message, targets, seen } = &mut held.routed;
        let mut is_duplicate = false;
        if let Some(more_keys) = &held.reroute_with {
            let routed = Routed::new(&message.routing_key, more_keys, &message.properties, batch).without_limit();
            *targets = self.state.route(vhost, &message.exchange, &routed);
            (*seen, is_duplicate) = batch.passed();
        }
        targets.retain(|id| self.state.queue(*id).is_some());
        held.mandatory &= targets.is_empty();
        if held.immediate {
            targets.retain(|id| {
                self.can_deliver_now(*id, message, promised.get(id).copied().unwrap_or(0), selector_steps)
            });
            targets.iter().for_each(|id| *promised.entry(*id).or_default() += 1);
            held.immediate = targets.is_empty() && !is_duplicate && self.direct_replies.recipient(message).is_none();
        }
        is_duplicate |= self.router().remove_duplicates(targets, &message.properties, batch);
        message.persistent &= targets.iter().any(|id| self.state.is_durable(*id));
        if targets.is_empty() && !held.immediate {
            batch.orphan(std::mem::take(seen));
        }
        is_duplicate
    }

    /// The deliveries no longer count against their consumers' and their channel's limits.
    pub(in crate::primary) fn release_deliveries(
        &mut self,
        origin: Origin,
        was_at_limit: bool,
        deliveries: impl Iterator<Item = (Unacked, Settlement)>,
    ) {
        for (unacked, settlement) in deliveries {
            let now = self.cx.time.steady;
            self.consumers.note_settled(origin, unacked, settlement, was_at_limit, now, &mut self.connections);
            self.note_read(unacked, settlement);
        }
        if was_at_limit {
            self.consumers.resume_channel(origin, false, &mut self.connections);
        }
    }

    pub(in crate::primary) fn settle_together(
        &mut self,
        deliveries: impl IntoIterator<Item = (QueueId, Index, Settlement)>,
        batch: &RoutingBatch,
    ) -> Outcome {
        let (mut outcome, mut settled, mut copies) = (Outcome::default(), Settlements::default(), 0);
        let end: usize = self.state.work().units().saturating_add(MAX_LETTER_WORK);
        for (id, index, settlement) in deliveries {
            self.count_acknowledgement(id, settlement);
            let Some(queue) = self.state.queue(id).filter(|queue| !queue.is_stream()) else { continue };
            let fate = Fate::of(queue, index, settlement, &self.cx);
            if !fate.is_requeue() && self.state.counts().deduplicating > 0 {
                batch.leave(id, index);
            }
            let reason: Reason = match fate {
                Fate::DeadLettered(reason) => reason,
                Fate::Dequeued(departure) => {
                    settled.remove(id, index, departure);
                    continue;
                }
                Fate::Requeued => {
                    settled.requeue(id, index);
                    continue;
                }
                Fate::Deferred(deferral) => {
                    settled.defer(id, deferral);
                    continue;
                }
            };
            let has_room = copies < MAX_LETTER_COPIES
                && self.state.work().units() <= end
                && !self.shares.is_full(queue.vhost, &self.cx);
            let route = || self.router().route_rejected(queue, index, reason, batch);
            let Some(letters) = has_room.then(route).flatten() else {
                batch.stay(id, index);
                self.dead_letters.add(id, index, reason);
                let rejection =
                    Rejection { queue: id, message: index, at_delivery_limit: reason == Reason::DeliveryLimit };
                outcome.rejections.extend(queue.needs_rejection(index).then_some(rejection));
                continue;
            };
            copies += letters.iter().map(|letter| letter.targets.len()).sum::<usize>();
            let departure: Departure = Router::departure(queue, reason, &letters, batch);
            settled.remove(id, index, departure);
            outcome.letters.extend(letters);
        }
        outcome.settled.extend(std::iter::from_fn(|| settled.pop_first()));
        outcome.settled.iter().for_each(|settling| self.report_losses(settling));
        outcome
    }
}

/// Names a queue that would reject some of the transaction's messages, which all arrive at once.
pub(super) fn full_queue(transaction: &Transaction, state: &State) -> Option<String> {
    let mut incoming: BTreeMap<QueueId, (u64, u64)> = BTreeMap::new();
    for HeldPublish { routed, .. } in transaction.published.iter().take_while(|_| state.counts().limited > 0) {
        for target in &routed.targets {
            let (messages, bytes) = incoming.entry(*target).or_default();
            (*messages, *bytes) = (*messages + 1, *bytes + routed.message.body_bytes());
        }
    }
    let full = incoming
        .into_iter()
        .find_map(|(id, (messages, bytes))| state.queue(id).filter(|it| it.refuses(messages, bytes)));
    full.map(|full| match (state.vhost(full.vhost).name(), full.delaying_exchange()) {
        (vhost, Some(exchange)) => error::exchange(vhost, exchange),
        (vhost, None) => error::queue(vhost, &full.spec.name),
    })
}
