//! Publishes with confirms, keeps each delivery for a while, and then acknowledges, rejects or returns it. Unless the run is
//! steady, it also cancels its consumers, subscribes again and gets single messages.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use understudy_protocol::{BasicProperties, DeliveryTag, FieldTable, Method, Publish, basic, confirm};
use understudy_record::{Body, ShortStr};
use understudy_session::{Request, SessionEvent};

use super::ledger::Ledger;
use super::witnesses::Life;
use super::{Context, DELAY_MS, DELIVERY_LIMIT, ID_HEADER, Key, Queue, STUCK_KEY, Settings};
use crate::bodies::Label;
use crate::extra::{Application, Phase, Source};
use crate::ledger::MessageId;
use crate::report::Situation;

const MAX_UNCONFIRMED: usize = 4;

/// The workers publish only to prove that they live while the queues have more.
const MAX_BACKLOG: usize = 60;

pub(super) struct Worker {
    life: Life,
    /// It waits for so many replies.
    calls: usize,
    /// By queue.
    consumes: [bool; 2],
    /// By sequence number.
    unconfirmed: BTreeMap<u64, MessageId>,
    published: u64,
    last_published: MessageId,
    /// With the time of the settlement.
    unsettled: Vec<(DeliveryTag, MessageId, Duration)>,
    /// What the broker may still count as this worker's. A requeue has taken effect once the named message or a later one is
    /// confirmed.
    received: BTreeMap<MessageId, Option<MessageId>>,
    has_finished: bool,
}

impl Application for Worker {
    type Role = u8;
    type Settings = Settings;
    type Ledger = Ledger;

    const NAME: &'static str = "ordering";
    const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

    fn declare(cx: &mut Context) {
        for (queue, mode) in Queue::ALL.into_iter().zip(["serial", "consumer"]) {
            let arguments: FieldTable = FieldTable::new()
                .with("x-ordering", mode)
                .with("x-delayed-retry-type", "failed")
                .with("x-delayed-retry-min", DELAY_MS.cast_signed())
                .with("x-delayed-retry-max", 60_000)
                .with("x-delivery-limit", DELIVERY_LIMIT.cast_signed());
            cx.declare_queue(queue.short(), arguments);
        }
    }

    fn start(number: u8, cx: &mut Context) -> Self {
        let (life, prefetch_count): (Life, u16) = (cx.new_number(), cx.rng.random_range(2..7));
        cx.ledger.note_started(number, life);
        cx.send(basic::Qos { prefetch_count, ..Default::default() });
        cx.send(confirm::Select::default());
        let (unconfirmed, unsettled, received) = Default::default();
        let mut worker = Self {
            life,
            calls: 0,
            consumes: [false; 2],
            unconfirmed,
            published: 0,
            last_published: 0,
            unsettled,
            received,
            has_finished: false,
        };
        Queue::ALL.into_iter().for_each(|queue| worker.toggle(queue, cx));
        worker
    }

    fn act(&mut self, cx: &mut Context) {
        self.settle(cx);
        let (is_working, queue) = (cx.phase == Phase::Working, Queue::ALL[cx.rng.random_range(0..Queue::ALL.len())]);
        let may_change: bool = is_working && !cx.settings.is_steady;
        if self.calls > 0 {
        } else if !self.consumes[queue as usize] && cx.rng.random_bool(0.05) || may_change && cx.rng.random_bool(0.012)
        {
            self.toggle(queue, cx);
        } else if may_change && cx.rng.random_bool(0.01) {
            cx.send(basic::Get { queue: queue.short(), ..Default::default() });
            self.calls += 1;
        } else if cx.ledger.needs_proof(self.life, self.last_published) {
            self.publish(queue, None, cx);
        } else if cx.phase == Phase::Finishing && !std::mem::replace(&mut self.has_finished, true) {
            [STUCK_KEY, STUCK_KEY, STUCK_KEY + 1]
                .into_iter()
                .for_each(|key| self.publish(Queue::Serial, Some(key), cx));
        } else if is_working
            && self.unconfirmed.len() < MAX_UNCONFIRMED
            && cx.ledger.backlog() < MAX_BACKLOG
            && cx.rng.random_bool(0.1)
        {
            let key: Option<Key> = cx.rng.random_bool(0.95).then(|| cx.rng.random_range(0..cx.settings.keys));
            self.publish(queue, key, cx);
        }
    }

    fn handle(&mut self, event: SessionEvent, source: Source, cx: &mut Context) -> Result<(), String> {
        match event {
            SessionEvent::Delivery(_, it) => self.receive(it.delivery_tag, &it.body, source, cx)?,
            SessionEvent::GotMessage(_, it) => {
                self.calls -= 1;
                self.receive(it.delivery_tag, &it.body, source, cx)?;
            }
            SessionEvent::Method(_, Method::BasicConsumeOk(ok)) => {
                self.calls -= 1;
                if ok.consumer_tag == Queue::Consumer.short() {
                    cx.ledger.note_subscribed();
                }
            }
            SessionEvent::Method(_, Method::BasicCancelOk(_) | Method::BasicGetEmpty(_)) => self.calls -= 1,
            SessionEvent::Method(_, Method::BasicAck(basic::Ack { delivery_tag: DeliveryTag(last), multiple })) => {
                for (_, id) in self.unconfirmed.extract_if(if multiple { 0 } else { last }..=last, |_, _| true) {
                    self.received.retain(|_, barrier| barrier.is_none_or(|it| id < it));
                    cx.ledger.check_confirm(self.life, id)?;
                }
            }
            SessionEvent::Method(_, Method::BasicNack(_)) => return Err("a publish is refused".to_owned()),
            _ => {}
        }
        Ok(())
    }

    fn awaited(&self, _: &Context) -> Option<String> {
        let is_idle: bool = self.has_finished && self.unconfirmed.is_empty() && self.calls == 0;
        (!is_idle).then(|| format!("{} replies and the confirms of {:?}", self.calls, self.unconfirmed))
    }

    fn resumed(&self, has_moved: bool) -> Option<Situation> {
        self.unsettled.first().map(|_| if has_moved { Situation::KeyHolderMoved } else { Situation::KeyHolderResumed })
    }

    fn crashes(&self, cx: &mut Context) -> bool {
        !cx.settings.is_steady && cx.rng.random_bool(0.0004)
    }
}

impl Worker {
    fn toggle(&mut self, queue: Queue, cx: &mut Context) {
        self.consumes[queue as usize] ^= true;
        self.calls += 1;
        match self.consumes[queue as usize] {
            true => cx.send(basic::Consume { queue: queue.short(), consumer_tag: queue.short(), ..Default::default() }),
            false => cx.send(basic::Cancel { consumer_tag: queue.short(), no_wait: false }),
        }
    }

    fn publish(&mut self, queue: Queue, key: Option<Key>, cx: &mut Context) {
        let id: MessageId = cx.ledger.new_message(queue, key);
        let headers: FieldTable = FieldTable::new().with(ID_HEADER, id.cast_signed());
        let headers = Some(key.into_iter().fold(headers, |headers, key| headers.with("x-group-id", i32::from(key))));
        let filler = if cx.rng.random_bool(cx.settings.large) { 400..1500 } else { 0..80 };
        cx.requests.push(Request::Publish(Publish {
            exchange: ShortStr::EMPTY,
            routing_key: queue.short(),
            mandatory: false,
            immediate: false,
            properties: BasicProperties { delivery_mode: Some(2), headers, ..Default::default() }.encode(),
            body: Label { id, attempt: 0 }.chunk(0, cx.rng.random_range(filler)),
        }));
        (self.published, self.last_published) = (self.published + 1, id);
        self.unconfirmed.insert(self.published, id);
    }

    fn receive(&mut self, tag: DeliveryTag, body: &Body, source: Source, cx: &mut Context) -> Result<(), String> {
        let id: MessageId = Label::verify(&[], body)?.id;
        cx.ledger.check_delivery(self.life, id, source.wall_ms, |other| self.received.contains_key(&other));
        self.received.insert(id, None);
        let longest_ms: u64 = if cx.rng.random_bool(0.1) { 900 } else { 60 };
        self.unsettled.push((tag, id, cx.now + Duration::from_millis(cx.rng.random_range(0..longest_ms))));
        Ok(())
    }

    fn settle(&mut self, cx: &mut Context) {
        let is_working: bool = cx.phase == Phase::Working;
        let due = self.unsettled.extract_if(.., |(_, id, at)| match is_working {
            true => *at <= cx.now,
            false => !cx.ledger.must_keep(*id),
        });
        for (delivery_tag, id, _) in Vec::from_iter(due) {
            // Every tenth message is poison.
            let choice: u8 = if id % 10 == 0 { 0 } else { cx.rng.random_range(0..8) };
            let (is_failure, is_return): (bool, bool) = (is_working && choice == 0, is_working && choice == 1);
            match (is_failure, is_return) {
                (true, _) => cx.send(basic::Reject { delivery_tag, requeue: true }),
                (_, true) => cx.send(basic::Nack { delivery_tag, multiple: false, requeue: true }),
                _ => cx.send(basic::Ack { delivery_tag, multiple: false }),
            }
            if is_failure || is_return {
                self.received.insert(id, Some(cx.ledger.next_id()));
            }
            cx.ledger.note_settled(self.life, id, !is_failure && !is_return, is_failure);
        }
    }
}
