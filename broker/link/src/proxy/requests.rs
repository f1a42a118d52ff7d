//! Handles what the client sends.

use std::time::Duration;

use understudy_protocol::{ChannelId, DeliveryTag, Event, Method, ReplyCode, basic, connection};

use super::channel::Channel;
use super::{BrokerId, Proxy, Request};

impl Proxy {
    pub(super) fn next_request(&mut self, now: Duration) -> Option<(ChannelId, Request)> {
        loop {
            let event = self.waiting.take().or_else(|| self.client.poll_event())?;
            if self.must_wait(&event) {
                self.waiting = Some(event);
                return None;
            }
            match event {
                Event::ChannelOpen(id) => {
                    self.channels.entry(id).or_default().add_leg(BrokerId::HOME);
                    self.brokers[BrokerId::HOME.0].line.open_channel(id);
                }
                Event::ChannelClose(id) if !self.channels.contains_key(&id) => self.client.channel_closed(id),
                Event::ChannelClose(id) | Event::ChannelFailed { channel: id, .. } => self.close_channel(id),
                Event::Publish(id, publish) if self.is_usable(id) => match publish.immediate {
                    true => self.refuse(now, id, ReplyCode::NotImplemented, "immediate=true"),
                    false => return Some((id, Request::Publish(publish))),
                },
                Event::Method(ChannelId::CONNECTION, method) => {
                    let text = format!("{} is not available in a virtual host with proxies", method.name());
                    self.refuse(now, ChannelId::CONNECTION, ReplyCode::NotImplemented, &text);
                }
                Event::Method(id, method) if self.is_usable(id) => {
                    if let Some(method) = self.handle_method(now, id, method) {
                        return Some((id, Request::Method(method)));
                    }
                }
                Event::UpdateSecret { secret, reason } => {
                    let update = connection::UpdateSecret { new_secret: secret, reason }.into();
                    self.brokers[BrokerId::HOME.0].line.send_method(ChannelId::CONNECTION, &update);
                }
                Event::Ended(_) => {
                    self.is_closing = true;
                    self.brokers.iter_mut().for_each(|broker| broker.line.close(now, self.is_forced));
                    self.finish_close();
                }
                _ => {}
            }
        }
    }

    /// Sends what a channel has planned, as far as no answer is needed first.
    pub(super) fn run_steps(&mut self, now: Duration, id: ChannelId) {
        while let Some(channel) = self.channels.get_mut(&id)
            && let Some(broker) = channel.next_broker()
        {
            let line = &mut self.brokers[broker.0].line;
            if line.is_open() && channel.add_leg(broker) {
                line.open_channel(id);
            }
            match channel.take_step() {
                None => return,
                Some(Request::Method(method)) => line.send_method(id, &method),
                Some(Request::Publish(publish)) => {
                    if let Err(error) = line.publish(id, publish) {
                        self.refuse(now, id, ReplyCode::PreconditionFailed, &error.to_string());
                    }
                }
            }
        }
    }

    fn is_usable(&self, id: ChannelId) -> bool {
        !self.is_closing && self.channels.get(&id).is_some_and(Channel::is_ready)
    }

    fn must_wait(&self, event: &Event) -> bool {
        let is_busy = |channel: &Channel| !channel.is_ready() && !channel.is_closing();
        // After a failure, no answer may ever come.
        if self.brokers.iter().any(|broker| broker.line.is_closed()) {
            return false;
        }
        match event {
            Event::ChannelOpen(id) => self.channels.contains_key(id) || !self.brokers[0].line.is_open(),
            Event::Method(id, _) | Event::Publish(id, _) | Event::ChannelClose(id) => {
                self.channels.get(id).is_some_and(is_busy)
            }
            // A publish may still be waiting for its upstream's channel.
            Event::Ended(_) => self.channels.values().any(is_busy),
            _ => false,
        }
    }

    /// Returns the method if it names a queue or an exchange.
    fn handle_method(&mut self, now: Duration, id: ChannelId, mut method: Method) -> Option<Method> {
        let channel = self.channels.get_mut(&id)?;
        let to = |broker, method: &Method| (broker, Request::Method(method.clone()));
        let steps: Vec<_> = match &method {
            &Method::BasicAck(basic::Ack { delivery_tag, multiple }) => {
                self.settle(now, id, delivery_tag, multiple, |delivery_tag| {
                    basic::Ack { delivery_tag, multiple }.into()
                });
                return None;
            }
            &Method::BasicNack(basic::Nack { delivery_tag, multiple, requeue }) => {
                let nack = |delivery_tag| basic::Nack { delivery_tag, multiple, requeue }.into();
                self.settle(now, id, delivery_tag, multiple, nack);
                return None;
            }
            &Method::BasicReject(basic::Reject { delivery_tag, requeue }) => {
                self.settle(now, id, delivery_tag, false, |delivery_tag| {
                    basic::Reject { delivery_tag, requeue }.into()
                });
                return None;
            }
            // As a requeue of what the client has got, so that deliveries on their way stay valid.
            Method::BasicRecover(basic::Recover { requeue: true })
            | Method::BasicRecoverAsync(basic::RecoverAsync { requeue: true })
                if !channel.is_transactional() =>
            {
                let nack = |delivery_tag| basic::Nack { delivery_tag, multiple: true, requeue: true }.into();
                self.settle(now, id, DeliveryTag(0), true, nack);
                if let Method::BasicRecover(_) = method {
                    self.client.send_method(id, &basic::RecoverOk {}.into());
                }
                return None;
            }
            Method::BasicRecoverAsync(_) => {
                self.brokers[BrokerId::HOME.0].line.send_method(id, &method);
                return None;
            }
            Method::BasicQos(_) | Method::ConfirmSelect(_) => channel.brokers().map(|at| to(at, &method)).collect(),
            Method::BasicCancel(cancel) => {
                vec![to(channel.consumer(&cancel.consumer_tag).unwrap_or(BrokerId::HOME), &method)]
            }
            Method::BasicConsume(consume) if channel.consumer(&consume.consumer_tag).is_some() => {
                let text = format!("attempt to reuse consumer tag '{}'", consume.consumer_tag);
                self.refuse(now, id, ReplyCode::NotAllowed, &text);
                return None;
            }
            Method::TxSelect(_) if channel.brokers().count() > 1 => {
                let text = "a channel that has used a proxy cannot enter transaction mode; use publisher confirms";
                self.refuse(now, id, ReplyCode::PreconditionFailed, text);
                return None;
            }
            _ => {
                name_last_queue(&mut method, channel);
                return Some(method);
            }
        };
        let last = steps.len().saturating_sub(1);
        self.forward(now, id, steps, last);
        None
    }

    fn settle(
        &mut self,
        now: Duration,
        id: ChannelId,
        tag: DeliveryTag,
        multiple: bool,
        to: impl Fn(DeliveryTag) -> Method,
    ) {
        match self.channels.get_mut(&id).and_then(|channel| channel.settle(tag, multiple)) {
            Some(tags) => tags.into_iter().for_each(|(at, tag)| self.brokers[at.0].line.send_method(id, &to(tag))),
            None => self.refuse(now, id, ReplyCode::PreconditionFailed, &format!("unknown delivery tag {}", tag.0)),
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
