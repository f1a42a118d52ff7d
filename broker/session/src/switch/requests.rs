//! Handles what the client sends.

use understudy_protocol::{ChannelId, DeliveryTag, Method, ReplyCode, basic};
use understudy_record::ShortStr;

use super::channel::Channel;
use super::{BrokerId, Output, Switch};
use crate::event::{Request, SessionEvent};

impl Switch {
    /// Returns `false` if there is none, or it has to wait.
    pub(super) fn handle_next_request(&mut self) -> bool {
        if self.waiting.front().is_some_and(|(id, request)| self.must_wait(*id, request)) {
            return false;
        }
        let Some((id, request)) = self.waiting.pop_front() else { return false };
        self.waiting_bytes -= request.bytes();
        match (request, self.channels.get_mut(&id)) {
            (Request::OpenChannel, None) => {
                self.channels.entry(id).or_default().add_leg(BrokerId::HOME);
                self.output.push_back(Output::ToBroker(BrokerId::HOME, id, Request::OpenChannel));
            }
            (Request::CloseChannel, None) => self.send_to_client(SessionEvent::ChannelClosed(id)),
            (Request::CloseChannel, Some(channel)) => {
                channel.await_close();
                self.close_channel(id);
            }
            (Request::Method(method), Some(channel)) if channel.is_ready() => self.handle_method(id, method),
            (publish @ Request::Publish(_), Some(channel)) if channel.is_ready() => {
                channel.await_route(basic::Publish::ID);
                self.output.push_back(Output::Route(id, publish));
            }
            _ => {}
        }
        true
    }

    /// Sends what a channel has planned, as far as no answer is needed first.
    pub(super) fn run_steps(&mut self, id: ChannelId) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        while let Some(broker) = channel.next_broker() {
            if channel.add_leg(broker) {
                self.output.push_back(Output::ToBroker(broker, id, Request::OpenChannel));
            }
            let Some(mut request) = channel.take_step() else { return };
            // Two brokers could choose the same tag.
            if let Request::Method(Method::BasicConsume(consume)) = &mut request
                && consume.consumer_tag.is_empty()
                && broker != BrokerId::HOME
            {
                self.generated_tags += 1;
                let tag: String = format!("amq.ctag-proxy-{}", self.generated_tags);
                consume.consumer_tag = ShortStr::try_from(tag.as_str()).unwrap_or_default();
            }
            self.output.push_back(Output::ToBroker(broker, id, request));
            if !self.takes_deliveries {
                channel.forget_get();
            }
        }
    }

    fn must_wait(&self, id: ChannelId, request: &Request) -> bool {
        let waits_for = |channel: &Channel| matches!(request, Request::OpenChannel) || channel.is_busy();
        !self.is_broken && self.channels.get(&id).is_some_and(waits_for)
    }

    fn handle_method(&mut self, id: ChannelId, mut method: Method) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        let to = |broker, method: &Method| (broker, Request::Method(method.clone()));
        let steps: Vec<_> = match &method {
            &Method::BasicAck(basic::Ack { delivery_tag, multiple }) => {
                self.settle(id, delivery_tag, multiple, |delivery_tag| basic::Ack { delivery_tag, multiple }.into());
                return;
            }
            &Method::BasicNack(basic::Nack { delivery_tag, multiple, requeue }) => {
                let nack = |delivery_tag| basic::Nack { delivery_tag, multiple, requeue }.into();
                self.settle(id, delivery_tag, multiple, nack);
                return;
            }
            &Method::BasicReject(basic::Reject { delivery_tag, requeue }) => {
                self.settle(id, delivery_tag, false, |delivery_tag| basic::Reject { delivery_tag, requeue }.into());
                return;
            }
            // As a requeue of what the client has got, so that deliveries on their way stay valid.
            Method::BasicRecover(basic::Recover { requeue: true })
            | Method::BasicRecoverAsync(basic::RecoverAsync { requeue: true })
                if !channel.is_transactional() =>
            {
                let nack = |delivery_tag| basic::Nack { delivery_tag, multiple: true, requeue: true }.into();
                self.settle(id, DeliveryTag(0), true, nack);
                if let Method::BasicRecover(_) = method {
                    self.send_to_client(SessionEvent::Method(id, basic::RecoverOk {}.into()));
                }
                return;
            }
            // These have no reply, or one that arrives as a return.
            Method::BasicRecoverAsync(_) | Method::SessionRestoreConsumer(_) => {
                return self.output.push_back(Output::ToBroker(BrokerId::HOME, id, Request::Method(method)));
            }
            Method::BasicQos(_) | Method::ConfirmSelect(_) => channel.brokers().map(|at| to(at, &method)).collect(),
            Method::BasicCancel(cancel) => {
                vec![to(channel.consumer(&cancel.consumer_tag).unwrap_or(BrokerId::HOME), &method)]
            }
            Method::BasicConsume(consume) if channel.consumer(&consume.consumer_tag).is_some() => {
                let text = format!("attempt to reuse consumer tag '{}'", consume.consumer_tag);
                self.refuse(id, ReplyCode::NotAllowed, &text);
                return;
            }
            Method::TxSelect(_) if channel.brokers().count() > 1 => {
                let text = "a channel that has used a proxy cannot enter transaction mode; use publisher confirms";
                self.refuse(id, ReplyCode::PreconditionFailed, text);
                return;
            }
            Method::TxSelect(_) | Method::TxCommit(_) | Method::TxRollback(_) => vec![to(BrokerId::HOME, &method)],
            _ => {
                name_last_queue(&mut method, channel);
                channel.await_route(method.id());
                return self.output.push_back(Output::Route(id, Request::Method(method)));
            }
        };
        let last = steps.len().saturating_sub(1);
        self.forward(id, steps, last);
    }

    fn settle(&mut self, id: ChannelId, tag: DeliveryTag, multiple: bool, to: impl Fn(DeliveryTag) -> Method) {
        match self.channels.get_mut(&id).and_then(|channel| channel.settle(tag, multiple)) {
            Some(tags) => {
                self.output.extend(tags.into_iter().map(|(at, tag)| Output::ToBroker(at, id, Request::Method(to(tag)))))
            }
            None => self.refuse(id, ReplyCode::PreconditionFailed, &format!("unknown delivery tag {}", tag.0)),
        }
    }
}

/// An empty queue name means the channel's last declared queue, which may be at another broker.
fn name_last_queue(method: &mut Method, channel: &Channel) {
    let (queue, routing_key) = match method {
        Method::QueueBind(it) => (&mut it.queue, Some(&mut it.routing_key)),
        Method::QueueUnbind(it) => (&mut it.queue, Some(&mut it.routing_key)),
        Method::QueuePurge(it) => (&mut it.queue, None),
        Method::QueueDelete(it) => (&mut it.queue, None),
        Method::BasicConsume(it) => (&mut it.queue, None),
        Method::BasicGet(it) => (&mut it.queue, None),
        _ => return,
    };
    if queue.is_empty() {
        queue.clone_from(channel.last_queue());
        routing_key.into_iter().filter(|key| key.is_empty()).for_each(|key| key.clone_from(queue));
    }
}
