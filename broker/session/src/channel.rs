//! What a new primary has to be told about one channel.

use std::collections::{BTreeMap, VecDeque};

use understudy_protocol::extension::Credit;
use understudy_protocol::stream::{ReaderPosition, offset_of_index};
use understudy_protocol::{DeliveryId, DeliveryTag, FieldValue, Method, TICKET_ARGUMENT, basic, session};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, OutcomeKind, QueueId, ShortStr};

use crate::event::Request;
use crate::in_flight::{Command, Held};

#[derive(Debug, Default)]
pub(crate) struct Channel {
    /// At most one, so that a repeated call cannot overtake a later command of its channel.
    pub(crate) call: Option<Call>,
    /// Requests that wait for the call's answer.
    pub(crate) waiting: VecDeque<Request>,
    /// The number of publishes since `confirm.select`.
    pub(crate) published: Option<u64>,
    /// Returned publishes are reported as `basic.nack` with `requeue`.
    pub(crate) nacks_returns: bool,
    /// The publishes and settlements since the last commit or rollback. Set in transactional mode.
    pub(crate) transaction: Option<Vec<Command>>,
    pub(crate) deliveries: Deliveries,
    pub(crate) consumers: Consumers,
    pub(crate) prefetch: u16,
    pub(crate) shared_prefetch: u16,
    /// The queue that an empty name refers to.
    pub(crate) last_queue: ShortStr,
}

/// A synchronous command that has not been answered.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) sequence: u64,
    /// The number under which it was first sent.
    pub(crate) first_sequence: Option<u64>,
    pub(crate) kind: CallKind,
    /// Whether the client expects the answer.
    pub(crate) is_awaited: bool,
    /// Set once the command is known to have taken effect. It is then not repeated.
    pub(crate) outcome: Option<OutcomeKind>,
}

#[derive(Debug)]
pub(crate) enum CallKind {
    Open,
    Close,
    Method(Method),
}

impl Channel {
    pub(crate) fn called(&self) -> Option<&Method> {
        if let CallKind::Method(method) = &self.call.as_ref()?.kind { Some(method) } else { None }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.call.as_ref().is_some_and(|call| matches!(call.kind, CallKind::Close))
    }

    pub(crate) fn awaits_settlements(&self) -> bool {
        !self.deliveries.unacked.is_empty()
            || self.transaction.iter().flatten().any(|command| matches!(command, Command::Settle { .. }))
    }

    /// Whether `session.taken` may be sent. With an older broker, deliveries can overtake the answer to a get.
    pub(crate) fn may_report_taken(&self) -> bool {
        let may_cover_get = self.deliveries.has_skipped_tag && matches!(self.called(), Some(Method::BasicGet(_)));
        !self.is_closing() && !may_cover_get
    }

    /// As in the broker: without `global` it also lifts the shared limit.
    pub(crate) fn set_prefetch(&mut self, qos: &basic::Qos) {
        (self.prefetch, self.shared_prefetch) =
            if qos.global { (self.prefetch, qos.prefetch_count) } else { (qos.prefetch_count, 0) };
    }

    /// Counts a delivery that has just been added. A browser's is never claimed, and becomes its position.
    pub(crate) fn use_credit(&mut self, consumer_tag: &ShortStr, tag: DeliveryTag) {
        let Some(credit) = self.consumers.credit_mut(consumer_tag) else { return };
        if !is_broken(Variant::ForgetUsedCredit) {
            credit.note_delivered();
        }
        if let Some(last) = credit.browsed_mut()
            && let Some(copy) = self.deliveries.unacked.remove(&tag)
        {
            *last = copy.id;
        }
    }

    /// Moves a stream's reader past a delivery that has just been added.
    pub(crate) fn advance_reader(&mut self, consumer_tag: &ShortStr, tag: DeliveryTag) {
        if let Some(position) = self.consumers.positions.get_mut(consumer_tag)
            && let Some(offset) = self.deliveries.unacked.get(&tag).and_then(|held| offset_of_index(held.id.index))
            && !is_broken(Variant::ReaderRestarts)
        {
            *position = ReaderPosition::new(offset + 1, 0);
        }
    }

    /// Remembers a consumer that the broker has accepted.
    pub(crate) fn add_consumer(&mut self, consume: basic::Consume) {
        let queue = if consume.queue.is_empty() { self.last_queue.clone() } else { consume.queue };
        let mut arguments = consume.arguments;
        if let Some(position) = self.deliveries.announced[1].and_then(ReaderPosition::of_announcement) {
            self.deliveries.forget_call();
            self.consumers.positions.insert(consume.consumer_tag.clone(), position);
            if is_broken(Variant::ReaderResolvesAgain) {
                arguments = arguments.with("start", position.offset.cast_signed());
            }
        }
        match self.deliveries.take_ticket() {
            Some(ticket) => {
                arguments.insert(ShortStr::from_static(TICKET_ARGUMENT), FieldValue::I64(ticket.cast_signed()))
            }
            None => _ = arguments.remove(TICKET_ARGUMENT),
        }
        self.consumers.add(session::RestoreConsumer {
            queue,
            consumer_tag: consume.consumer_tag,
            prefetch: self.prefetch,
            no_ack: consume.no_ack,
            exclusive: consume.exclusive,
            paused: false,
            arguments,
        });
    }
}

#[derive(Debug, Default)]
pub(crate) struct Consumers {
    /// Each has a number, because a tag may be used again while deliveries to its earlier consumer are unsettled.
    by_tag: BTreeMap<ShortStr, (u32, session::RestoreConsumer)>,
    last_number: u32,
    /// Only deliveries that have arrived count here.
    credits: BTreeMap<ShortStr, Credit>,
    /// The consumers have been restored without their credit.
    is_withheld: bool,
    /// Of the readers of streams.
    positions: BTreeMap<ShortStr, ReaderPosition>,
}

impl Consumers {
    /// The consumer's number, and whether it does not acknowledge.
    pub(crate) fn find(&self, tag: &ShortStr) -> Option<(u32, bool)> {
        self.by_tag.get(tag).map(|(number, consumer)| (*number, consumer.no_ack))
    }

    pub(crate) fn credit_mut(&mut self, tag: &ShortStr) -> Option<&mut Credit> {
        self.credits.get_mut(tag)
    }

    pub(crate) fn take_withheld_credits(&mut self) -> BTreeMap<ShortStr, Credit> {
        if std::mem::take(&mut self.is_withheld) { self.credits.clone() } else { BTreeMap::new() }
    }

    /// Writes each consumer's current credit into the arguments that restore it. If a requeue has to be repeated, the credit
    /// is withheld until then. Otherwise later messages, or the end of a drain, would overtake the requeued one.
    pub(crate) fn record_credits(&mut self, repeats_requeue: bool) {
        self.is_withheld = repeats_requeue && !is_broken(Variant::CreditBeforeRequeue);
        for (tag, mut credit) in self.credits.iter().map(|(tag, credit)| (tag, *credit)) {
            if self.is_withheld || is_broken(Variant::ForgetDrain) && credit.drain().is_some() {
                credit.end_drain();
            }
            if let Some((_, consumer)) = self.by_tag.get_mut(tag) {
                consumer.arguments = credit.add_to(std::mem::take(&mut consumer.arguments));
            }
        }
    }

    /// Writes each reader's position into the arguments that restore it.
    pub(crate) fn record_positions(&mut self) {
        for (tag, position) in &self.positions {
            if let Some((_, consumer)) = self.by_tag.get_mut(tag) {
                consumer.arguments = position.add_to(std::mem::take(&mut consumer.arguments));
            }
        }
    }

    /// After a move, their positions mean nothing. The broker then cancels the browsers that have begun.
    pub(crate) fn invalidate_browsers(&mut self) {
        self.credits.values_mut().filter_map(Credit::browsed_mut).for_each(|last| last.queue = QueueId(Index(0)));
    }

    pub(crate) fn remove(&mut self, tag: &ShortStr) -> bool {
        self.credits.remove(tag);
        self.positions.remove(tag);
        self.by_tag.remove(tag).is_some()
    }

    pub(crate) fn clear(&mut self) {
        self.by_tag.clear();
        self.credits.clear();
        self.positions.clear();
    }

    /// Oldest first, which is the order in which single active consumers take over.
    pub(crate) fn by_number(&self) -> BTreeMap<u32, &session::RestoreConsumer> {
        self.by_tag.values().map(|(number, consumer)| (*number, consumer)).collect()
    }

    fn add(&mut self, consumer: session::RestoreConsumer) {
        self.last_number = self.last_number.checked_add(1).unwrap_or(1);
        self.credits.extend(Credit::of_arguments(&consumer.arguments).map(|it| (consumer.consumer_tag.clone(), it)));
        self.by_tag.insert(consumer.consumer_tag.clone(), (self.last_number, consumer));
    }
}

/// The deliveries that the client has been given and has not settled. Their tags are the same on every link.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    last_tag: DeliveryTag,
    /// A tag has been left out since the last `basic.get-ok`.
    has_skipped_tag: bool,
    unacked: BTreeMap<DeliveryTag, Held>,
    /// No-ack deliveries that the broker keeps until it is told that they have arrived.
    unreported: Vec<(DeliveryTag, Held)>,
    /// Announced for the next `basic.deliver` and for the answer to the channel's call.
    announced: [Option<DeliveryId>; 2],
}

impl Deliveries {
    pub(crate) fn last_tag(&self) -> DeliveryTag {
        self.last_tag
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (DeliveryTag, Held)> {
        self.unacked.iter().map(|(tag, held)| (*tag, *held)).chain(self.unreported.iter().copied())
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Held> {
        self.unacked.values_mut().chain(self.unreported.iter_mut().map(|(_, held)| held))
    }

    pub(crate) fn announce(&mut self, id: DeliveryId, is_get: bool) {
        self.announced[usize::from(is_get)] = Some(id);
    }

    /// A call that is sent again, or has no use for its announcement, must not leave it to the next one.
    pub(crate) fn forget_call(&mut self) {
        self.announced[1] = None;
    }

    /// The encoded ticket that was announced for `basic.consume-ok`.
    fn take_ticket(&mut self) -> Option<u64> {
        self.announced[1].take().map(|announced| announced.index.0)
    }

    /// `consumer` is 0 for a get. Returns `None` if the delivery was not announced.
    pub(crate) fn add(&mut self, tag: DeliveryTag, consumer: u32, no_ack: bool) -> Option<()> {
        let id = self.announced[usize::from(consumer == 0)].take()?;
        self.has_skipped_tag = consumer != 0 && (self.has_skipped_tag || tag.0.saturating_sub(self.last_tag.0) > 1);
        self.last_tag = self.last_tag.max(tag);
        self.put_back(tag, Held { id, consumer, no_ack });
        Some(())
    }

    fn put_back(&mut self, tag: DeliveryTag, held: Held) {
        if held.no_ack {
            self.unreported.push((tag, held));
        } else {
            self.unacked.insert(tag, held);
        }
    }

    /// Takes the deliveries that an acknowledgement names, in ascending order. `None` if its tag is unknown.
    pub(crate) fn take(&mut self, tag: DeliveryTag, multiple: bool) -> Option<Vec<(DeliveryTag, Held)>> {
        if !multiple {
            return self.unacked.remove(&tag).map(|held| vec![(tag, held)]);
        }
        if tag.0 == 0 {
            return Some(std::mem::take(&mut self.unacked).into_iter().collect());
        }
        self.unacked.contains_key(&tag).then(|| self.unacked.extract_if(..=tag, |_, _| true).collect())
    }

    pub(crate) fn has_unreported(&self) -> bool {
        !self.unreported.is_empty()
    }

    pub(crate) fn take_unreported(&mut self) -> Vec<(DeliveryTag, Held)> {
        std::mem::take(&mut self.unreported)
    }

    /// Takes back the settlements among commands that have had no effect.
    pub(crate) fn undo(&mut self, commands: Vec<Command>) {
        for command in commands {
            if let Command::Settle { deliveries, .. } = command {
                deliveries.into_iter().for_each(|(tag, held)| self.put_back(tag, held));
            }
        }
    }
}
