//! Reads one stream. It acknowledges late and out of order, in some channels in transactions, and keeps subscribing again.

use std::collections::BTreeMap;

use rand::Rng;
use rand::seq::IteratorRandom;
use understudy_protocol::{Delivery, DeliveryTag, FieldTable, FieldValue, Method, basic, tx};
use understudy_record::ShortStr;
use understudy_session::{Request, SessionEvent};

use super::ledger::{Filter, Ledger, Start, SubscriptionId, filter_value};
use super::{Context, Phase, Stream};
use crate::bodies::Label;
use crate::report::Situation;

pub(super) struct Reader {
    stream: Stream,
    is_named: bool,
    is_transactional: bool,
    prefetch: u16,
    state: State,
    subscription: SubscriptionId,
    /// A requeue has stopped the stored offset until the next subscription.
    has_requeued: bool,
    /// The subscription and offset of each unsettled delivery.
    unsettled: BTreeMap<DeliveryTag, (SubscriptionId, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Subscribing,
    Reading,
    /// It has cancelled its consumer or closed its channel.
    Leaving,
}

impl Reader {
    pub(super) fn new(stream: Stream, is_named: bool, cx: &mut Context) -> Self {
        let (is_transactional, prefetch) = (cx.rng.random_bool(0.25), cx.rng.random_range(1..20));
        if is_transactional {
            cx.send(tx::Select {});
        }
        cx.send(basic::Qos { prefetch_count: prefetch, ..Default::default() });
        Self {
            stream,
            is_named,
            is_transactional,
            prefetch,
            state: State::Subscribing,
            subscription: subscribe(stream, is_named, cx),
            has_requeued: false,
            unsettled: BTreeMap::new(),
        }
    }

    pub(super) fn awaited(&self, ledger: &Ledger) -> Option<String> {
        match self.state {
            State::Reading => ledger.awaited_by(self.subscription),
            state => Some(format!("an answer while {state:?}")),
        }
    }

    pub(super) fn act(&mut self, cx: &mut Context) {
        if self.state != State::Reading {
            return;
        }
        let is_working = cx.phase == Phase::Working;
        if !is_working || cx.rng.random_bool(0.3) {
            self.settle(is_working, cx);
        }
        let leaves = if is_working { cx.rng.random_bool(0.012) } else { self.has_requeued };
        if leaves {
            self.state = State::Leaving;
            // A transaction fails if it settles the deliveries of a named consumer that has been replaced.
            match cx.rng.random_bool(0.5) && !(self.is_named && self.is_transactional) {
                true => cx.send(basic::Cancel { consumer_tag: consumer_tag(self.subscription), no_wait: false }),
                false => cx.requests.push(Request::CloseChannel),
            }
        }
    }

    pub(super) fn handle(&mut self, event: SessionEvent, in_session: bool, cx: &mut Context) -> Result<(), String> {
        match event {
            SessionEvent::Method(_, Method::BasicConsumeOk(_)) => {
                self.state = State::Reading;
                cx.ledger.note_subscribed(self.subscription, in_session, cx.now);
            }
            SessionEvent::Method(_, Method::BasicCancelOk(_)) => {
                (self.state, self.has_requeued) = (State::Subscribing, false);
                self.subscription = subscribe(self.stream, self.is_named, cx);
            }
            SessionEvent::ChannelClosed(_) => cx.requests.push(Request::OpenChannel),
            SessionEvent::Method(_, Method::BasicCancel(_)) if cx.phase != Phase::Deleting => {
                return Err("the broker has cancelled its consumer".to_owned());
            }
            SessionEvent::Delivery(_, delivery) => return self.receive(&delivery, cx),
            _ => {}
        }
        Ok(())
    }

    fn receive(&mut self, delivery: &Delivery, cx: &mut Context) -> Result<(), String> {
        let id = Label::verify(&[], &delivery.body)?.id;
        let headers = delivery.properties.headers().unwrap_or_default();
        let offset = headers.get("x-stream-offset").and_then(|offset| u64::try_from(offset.as_int()?).ok());
        let offset = offset.ok_or_else(|| format!("message {id} has no offset"))?;
        if headers.get("x-stream-filter-value").and_then(FieldValue::as_str) != filter_value(id) {
            return Err(format!("the headers of message {id} have changed: {headers:?}"));
        }
        if self.state == State::Subscribing || delivery.consumer_tag != consumer_tag(self.subscription) {
            return Err(format!("offset {offset} arrives outside its subscription"));
        }
        cx.ledger.note_delivered(self.subscription, offset, id)?;
        self.unsettled.insert(delivery.delivery_tag, (self.subscription, offset));
        if self.unsettled.values().filter(|(of, _)| *of == self.subscription).count() > self.prefetch.into() {
            return Err(format!("offset {offset} exceeds the prefetch limit of {}", self.prefetch));
        }
        let is_large = delivery.body.len() > crate::sessions::WHOLE_BODY_BYTES.into();
        cx.situations.push(if is_large { Situation::LargeStreamDelivery } else { Situation::StreamDelivery });
        Ok(())
    }

    fn settle(&mut self, is_working: bool, cx: &mut Context) {
        let mut tags = self.unsettled.keys().copied();
        let Some(delivery_tag) = (if is_working { tags.choose(&mut cx.rng) } else { tags.next_back() }) else { return };
        let (multiple, requeue) = (!is_working || cx.rng.random_bool(0.6), is_working && cx.rng.random_bool(0.02));
        match requeue {
            true => cx.send(basic::Nack { delivery_tag, multiple, requeue }),
            false => cx.send(basic::Ack { delivery_tag, multiple }),
        }
        if self.is_transactional {
            if is_working && cx.rng.random_bool(0.2) {
                return cx.send(tx::Rollback {});
            }
            cx.send(tx::Commit {});
        }
        self.has_requeued |= requeue && self.is_named;
        self.unsettled.retain(|tag, (_, offset)| {
            let is_settled = *tag == delivery_tag || multiple && *tag < delivery_tag;
            if is_settled && self.is_named && !requeue {
                cx.ledger.note_acknowledged(self.stream, *offset, cx.now);
            }
            !is_settled
        });
    }
}

fn subscribe(stream: Stream, is_named: bool, cx: &mut Context) -> SubscriptionId {
    let any = Filter::random(&mut cx.rng);
    let (start, filter) = match cx.rng.random_range(0..7) {
        _ if is_named => (Start::Stored, cx.ledger.named_filter()),
        _ if cx.phase != Phase::Working => (Start::First, Filter::All),
        0 => (Start::First, any),
        1 => (Start::Last, any),
        2 => (Start::Offset(cx.rng.random_range(0..=cx.ledger.committed())), any),
        3 => (Start::SecondAgo, any),
        _ => (Start::Next, any),
    };
    let from = |start: FieldValue| FieldTable::new().with("x-stream-offset", start);
    let arguments = match start {
        Start::First => from("first".into()),
        Start::Last => from("last".into()),
        Start::Next => from("next".into()),
        Start::Offset(offset) => from(offset.cast_signed().into()),
        Start::SecondAgo => from("1s".into()),
        // Two readers share this stream's offset.
        Start::Stored => from("first".into())
            .with("x-stream-offset-name", "reader")
            .with("x-single-active-consumer", stream == Stream::Unlimited),
    };
    let arguments = match filter {
        Filter::All => arguments,
        Filter::Value { value, or_none } => {
            arguments.with("x-stream-filter", value).with("x-stream-match-unfiltered", or_none)
        }
    };
    let id = cx.ledger.new_subscription(stream, start, filter, cx.now);
    cx.send(basic::Consume { queue: stream.queue(), consumer_tag: consumer_tag(id), arguments, ..Default::default() });
    id
}

fn consumer_tag(subscription: SubscriptionId) -> ShortStr {
    subscription.to_string().as_str().try_into().unwrap_or_default()
}
