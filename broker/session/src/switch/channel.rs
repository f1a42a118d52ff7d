//! One channel of a switch. Every broker numbers deliveries and publishes by itself, and the client sees one sequence of each.

use std::collections::{BTreeMap, VecDeque};

use understudy_protocol::{DeliveryTag, Method, MethodId, basic, confirm};
use understudy_record::ShortStr;

use super::BrokerId;
use crate::event::Request;

/// The channel at one broker.
#[derive(Debug, Default)]
struct Leg {
    is_open: bool,
    /// Its close has been submitted.
    is_closing: bool,
    publishes: u64,
    /// The client's number of each unconfirmed publish, by the broker's.
    unconfirmed: BTreeMap<u64, u64>,
}

/// A method whose reply is awaited.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) broker: BrokerId,
    pub(super) method: Method,
    is_main: bool,
    /// The client does not get the reply.
    pub(super) is_silent: bool,
}

#[derive(Debug, Default)]
pub(super) struct Channel {
    legs: BTreeMap<BrokerId, Leg>,
    /// Each with whether it stands for the client's request.
    steps: VecDeque<(BrokerId, Request, bool)>,
    call: Option<Call>,
    /// The request whose route the caller is finding.
    routing: Option<MethodId>,
    is_closing: bool,
    is_close_awaited: bool,
    has_failed: bool,
    /// Then only the home is used, so its numbers are the client's.
    is_transactional: bool,
    /// The number of publishes since `confirm.select`.
    publishes: Option<u64>,
    /// The last `basic.qos` for consumers and for the channel.
    limits: [Option<basic::Qos>; 2],
    last_queue: ShortStr,
    last_tag: u64,
    unacknowledged: BTreeMap<DeliveryTag, (BrokerId, DeliveryTag)>,
    /// Each consumer's broker, and whether it acknowledges.
    consumers: BTreeMap<ShortStr, (BrokerId, bool)>,
}

impl Channel {
    /// Whether it can take the client's next request.
    pub(super) fn is_ready(&self) -> bool {
        !self.is_closing && !self.is_busy()
    }

    pub(super) fn is_busy(&self) -> bool {
        let has_work: bool = !self.steps.is_empty() || self.call.is_some() || self.routing.is_some();
        has_work || !self.is_closing && !self.legs.values().all(|leg| leg.is_open)
    }

    pub(super) fn is_close_awaited(&self) -> bool {
        self.is_close_awaited
    }

    pub(super) fn awaits_settlements(&self) -> bool {
        !self.is_closing && !self.unacknowledged.is_empty()
    }

    pub(super) fn awaits_confirms(&self) -> bool {
        self.legs.values().any(|leg| !leg.unconfirmed.is_empty())
    }

    pub(super) fn await_route(&mut self, request: MethodId) {
        self.routing = Some(request);
    }

    pub(super) fn await_close(&mut self) {
        self.is_close_awaited = true;
    }

    /// Returns whether it is the first.
    pub(super) fn note_failure(&mut self) -> bool {
        !std::mem::replace(&mut self.has_failed, true)
    }

    pub(super) fn forget_get(&mut self) {
        self.call.take_if(|call| matches!(call.method, Method::BasicGet(_)));
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closing && self.legs.is_empty()
    }

    pub(super) fn is_transactional(&self) -> bool {
        self.is_transactional
    }

    pub(super) fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.legs.keys().copied()
    }

    pub(super) fn last_queue(&self) -> &ShortStr {
        &self.last_queue
    }

    pub(super) fn cause(&self) -> MethodId {
        self.call.as_ref().map(|call| call.method.id()).or(self.routing).unwrap_or(MethodId::NONE)
    }

    pub(super) fn consumer(&self, tag: &ShortStr) -> Option<BrokerId> {
        self.consumers.get(tag).map(|(broker, _)| *broker)
    }

    pub(super) fn consumer_acknowledges(&self, tag: &ShortStr) -> bool {
        self.consumers.get(tag).is_none_or(|(_, acknowledges)| *acknowledges)
    }

    pub(super) fn forget_consumer(&mut self, tag: &ShortStr) {
        self.consumers.remove(tag);
    }

    /// Returns whether the channel is new at that broker. It is then given this channel's settings first.
    pub(super) fn add_leg(&mut self, broker: BrokerId) -> bool {
        if self.legs.contains_key(&broker) {
            return false;
        }
        self.legs.insert(broker, Leg::default());
        let confirms = self.publishes.map(|_| Method::from(confirm::Select { no_wait: false }));
        let limits = self.limits.iter().flatten().map(|limit| Method::from(limit.clone()));
        for setting in confirms.into_iter().chain(limits) {
            self.steps.push_front((broker, Request::Method(setting), false));
        }
        true
    }

    pub(super) fn note_opened(&mut self, broker: BrokerId) {
        self.legs.entry(broker).or_default().is_open = true;
    }

    pub(super) fn note_closed(&mut self, broker: BrokerId) {
        self.legs.remove(&broker);
    }

    /// A close that has been submitted is still answered.
    pub(super) fn note_failed(&mut self, broker: BrokerId) {
        self.legs.retain(|at, leg| *at != broker || leg.is_closing);
    }

    /// Returns the brokers at which it is to be closed now. One at which it is still opening follows later.
    pub(super) fn close_legs(&mut self) -> impl Iterator<Item = BrokerId> {
        (self.is_closing, self.call, self.routing) = (true, None, None);
        self.steps.clear();
        let is_due = |leg: &mut Leg| leg.is_open && !std::mem::replace(&mut leg.is_closing, true);
        self.legs.iter_mut().filter_map(move |(broker, leg)| is_due(leg).then_some(*broker))
    }

    pub(super) fn plan(&mut self, steps: Vec<(BrokerId, Request)>, main: usize) {
        self.routing = None;
        self.steps.extend(steps.into_iter().enumerate().map(|(at, (broker, request))| (broker, request, at == main)));
    }

    /// The broker of the next step, unless a reply is awaited.
    pub(super) fn next_broker(&self) -> Option<BrokerId> {
        self.steps.front().filter(|_| self.call.is_none()).map(|(broker, ..)| *broker)
    }

    /// The next step, if its broker has opened the channel. A method is changed so that it has a reply, which is then awaited.
    pub(super) fn take_step(&mut self) -> Option<Request> {
        let broker = self.next_broker()?;
        let leg = self.legs.get_mut(&broker).filter(|leg| leg.is_open)?;
        let (_, mut request, is_main) = self.steps.pop_front()?;
        match &mut request {
            Request::Method(method) => {
                let is_silent = take_no_wait(method) | !is_main;
                self.call = Some(Call { broker, method: method.clone(), is_main, is_silent });
            }
            Request::OpenChannel | Request::CloseChannel => {}
            Request::Publish(_) => {
                if let Some(publishes) = &mut self.publishes {
                    *publishes += 1;
                    leg.publishes += 1;
                    leg.unconfirmed.insert(leg.publishes, *publishes);
                }
            }
        }
        Some(request)
    }

    /// Takes the call that `broker` has answered.
    pub(super) fn take_call(&mut self, broker: BrokerId) -> Option<Call> {
        self.call.take_if(|call| call.broker == broker)
    }

    pub(super) fn note_reply(&mut self, call: &Call, reply: &Method) {
        match (&call.method, reply) {
            (_, Method::QueueDeclareOk(queue)) if call.is_main => {
                self.last_queue = queue.queue.detached();
            }
            (Method::BasicConsume(consume), Method::BasicConsumeOk(ok)) => {
                self.consumers.insert(ok.consumer_tag.detached(), (call.broker, !consume.no_ack));
            }
            (Method::BasicCancel(cancel), _) => self.forget_consumer(&cancel.consumer_tag),
            (Method::BasicQos(limit), _) => self.limits[usize::from(limit.global)] = Some(limit.clone()),
            (Method::ConfirmSelect(_), _) => _ = self.publishes.get_or_insert(0),
            (Method::TxSelect(_), _) => {
                self.is_transactional = true;
                self.unacknowledged.clear();
            }
            _ => {}
        }
    }

    /// Returns the client's tag.
    pub(super) fn note_delivery(&mut self, broker: BrokerId, tag: DeliveryTag, needs_ack: bool) -> DeliveryTag {
        self.last_tag += 1;
        if needs_ack && !self.is_transactional {
            self.unacknowledged.insert(DeliveryTag(self.last_tag), (broker, tag));
        }
        DeliveryTag(self.last_tag)
    }

    /// Translates a settlement into one tag for each broker that it concerns. `None` if the tag is unknown.
    pub(super) fn settle(&mut self, tag: DeliveryTag, multiple: bool) -> Option<BTreeMap<BrokerId, DeliveryTag>> {
        if self.is_transactional {
            return Some([(BrokerId::HOME, tag)].into());
        }
        if multiple && tag.0 == 0 {
            return Some(std::mem::take(&mut self.unacknowledged).into_values().collect());
        }
        let last = self.unacknowledged.remove(&tag)?;
        let mut highest = BTreeMap::new();
        while let Some(earlier) = self.unacknowledged.first_entry().filter(|first| multiple && *first.key() < tag) {
            highest.extend([earlier.remove()]);
        }
        highest.extend([last]);
        Some(highest)
    }

    /// The client's numbers of the publishes that a broker has answered.
    pub(super) fn take_confirmed(&mut self, broker: BrokerId, sequence: u64, multiple: bool) -> Vec<u64> {
        let Some(Leg { unconfirmed, .. }) = self.legs.get_mut(&broker) else { return Vec::new() };
        let later = match (multiple, sequence) {
            (false, _) => return unconfirmed.remove(&sequence).into_iter().collect(),
            (true, 0) => BTreeMap::new(),
            (true, _) => unconfirmed.split_off(&sequence.saturating_add(1)),
        };
        std::mem::replace(unconfirmed, later).into_values().collect()
    }
}

fn take_no_wait(method: &mut Method) -> bool {
    let no_wait = match method {
        Method::ExchangeDeclare(it) => &mut it.no_wait,
        Method::ExchangeDelete(it) => &mut it.no_wait,
        Method::ExchangeBind(it) => &mut it.no_wait,
        Method::ExchangeUnbind(it) => &mut it.no_wait,
        Method::QueueDeclare(it) => &mut it.no_wait,
        Method::QueueBind(it) => &mut it.no_wait,
        Method::QueuePurge(it) => &mut it.no_wait,
        Method::QueueDelete(it) => &mut it.no_wait,
        Method::BasicConsume(it) => &mut it.no_wait,
        Method::BasicCancel(it) => &mut it.no_wait,
        Method::ConfirmSelect(it) => &mut it.no_wait,
        _ => return false,
    };
    std::mem::take(no_wait)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_multiple_acknowledgement_is_split_by_broker_and_skips_what_needs_none() {
        let (mut channel, away) = (Channel::default(), BrokerId(1));
        for (broker, tag, needs_ack) in
            [(away, 1, true), (BrokerId::HOME, 1, true), (away, 2, true), (BrokerId::HOME, 2, false), (away, 3, true)]
        {
            channel.note_delivery(broker, DeliveryTag(tag), needs_ack);
        }
        let expected = [(BrokerId::HOME, DeliveryTag(1)), (away, DeliveryTag(2))];
        assert_eq!(channel.settle(DeliveryTag(3), true), Some(expected.into()));
        assert_eq!((channel.settle(DeliveryTag(2), false), channel.settle(DeliveryTag(4), true)), (None, None));
        assert_eq!(channel.settle(DeliveryTag(0), true), Some([(away, DeliveryTag(3))].into()));
    }
}
