//! Handles what the brokers send.

use std::time::Duration;

use understudy_protocol::{
    ChannelId, ClientEnd, ClientEvent, DeliverRef, DeliveryTag, GetOkRef, HeaderTooLarge, Method, MethodId, ReplyCode,
    ReturnRef,
};
use understudy_record::ShortStr;

use super::{BrokerId, Proxy};

impl Proxy {
    pub(super) fn handle_replies(&mut self, now: Duration) {
        for broker in (0..self.brokers.len()).map(BrokerId) {
            while let Some(event) = self.brokers[broker.0].line.poll_event(now) {
                if let Err(error) = self.handle_reply(now, broker, event) {
                    let text = format!("{error}: reconnect with a larger frame_max");
                    self.client.close_connection(now, ReplyCode::FrameError, &text, MethodId::NONE);
                }
            }
        }
    }

    /// Answers the client's `connection.close` once every broker has answered ours.
    pub(super) fn finish_close(&mut self) {
        if self.brokers.iter().all(|broker| broker.line.is_closed()) {
            self.client.connection_closed();
        }
    }

    fn handle_reply(&mut self, now: Duration, broker: BrokerId, event: ClientEvent) -> Result<(), HeaderTooLarge> {
        match event {
            ClientEvent::Connected { .. } if broker == BrokerId::HOME => self.client.open_connection(now),
            ClientEvent::Connected { .. } => {
                self.channels.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.run_steps(now, id));
            }
            ClientEvent::ChannelOpened(id) => {
                let Some(channel) = self.channels.get_mut(&id) else { return Ok(()) };
                channel.note_opened(broker);
                if channel.is_closing() {
                    self.brokers[broker.0].line.close_channel(id);
                }
                if broker == BrokerId::HOME {
                    self.client.open_channel(id);
                }
                self.run_steps(now, id);
            }
            ClientEvent::ChannelClosed { channel, code, text } => self.handle_closed(now, broker, channel, code, &text),
            ClientEvent::Method(ChannelId::CONNECTION, method) => {
                self.client.send_method(ChannelId::CONNECTION, &method)
            }
            ClientEvent::Method(id, method) => self.handle_answer(now, broker, id, &method),
            ClientEvent::Delivery(id, it) => {
                let Some(channel) = self.channels.get_mut(&id) else { return Ok(()) };
                let needs_ack = channel.consumer_acknowledges(&it.consumer_tag);
                return self.client.send_deliver(
                    id,
                    &DeliverRef {
                        consumer_tag: &it.consumer_tag,
                        delivery_tag: channel.note_delivery(broker, it.delivery_tag, needs_ack),
                        redelivered: it.redelivered,
                        exchange: &it.exchange,
                        routing_key: &it.routing_key,
                        properties: it.properties.as_bytes(),
                        body: &it.body,
                    },
                );
            }
            ClientEvent::GotMessage(id, it) => {
                let Some(channel) = self.channels.get_mut(&id) else { return Ok(()) };
                let Some(Method::BasicGet(get)) = channel.take_call(broker).map(|call| call.method) else {
                    return Ok(());
                };
                return self.client.send_get_ok(
                    id,
                    &GetOkRef {
                        delivery_tag: channel.note_delivery(broker, it.delivery_tag, !get.no_ack),
                        redelivered: it.redelivered,
                        exchange: &it.exchange,
                        routing_key: &it.routing_key,
                        message_count: it.message_count,
                        properties: it.properties.as_bytes(),
                        body: &it.body,
                    },
                );
            }
            ClientEvent::Return(id, it) => {
                return self.client.send_return(
                    id,
                    &ReturnRef {
                        code: ReplyCode::from_number(it.code).unwrap_or(ReplyCode::NoRoute),
                        text: &it.text.to_text(),
                        exchange: &it.exchange,
                        routing_key: &it.routing_key,
                        properties: it.properties.as_bytes(),
                        body: &it.body,
                    },
                );
            }
            ClientEvent::Blocked { reason } => {
                self.brokers[broker.0].is_blocked = true;
                self.client.block(&format!("{}{reason}", self.brokers[broker.0].label));
            }
            ClientEvent::Unblocked => {
                self.brokers[broker.0].is_blocked = false;
                if !self.brokers.iter().any(|broker| broker.is_blocked) {
                    self.client.unblock();
                }
            }
            ClientEvent::Ended(end) => self.handle_ended(now, broker, &end),
        }
        Ok(())
    }

    fn handle_answer(&mut self, now: Duration, broker: BrokerId, id: ChannelId, method: &Method) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        match method {
            Method::BasicAck(ack) => {
                let confirmed = channel.take_confirmed(broker, ack.delivery_tag.0, ack.multiple);
                confirmed.into_iter().for_each(|number| self.client.send_ack(id, DeliveryTag(number), false));
            }
            Method::BasicNack(nack) => {
                let refused = channel.take_confirmed(broker, nack.delivery_tag.0, nack.multiple);
                refused.into_iter().for_each(|number| self.client.send_nack(id, DeliveryTag(number), false));
            }
            Method::BasicCancel(cancel) => {
                channel.forget_consumer(&cancel.consumer_tag);
                if self.client.client_capability("consumer_cancel_notify") {
                    self.client.send_method(id, method);
                }
            }
            reply => {
                let Some(call) = channel.take_call(broker) else { return };
                channel.note_reply(&call, reply);
                if !call.is_silent {
                    self.client.send_method(id, reply);
                }
                self.run_steps(now, id);
            }
        }
    }

    fn handle_closed(&mut self, now: Duration, broker: BrokerId, id: ChannelId, code: u16, text: &ShortStr) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        channel.note_closed(broker);
        if channel.is_closing() && code == ReplyCode::ReplySuccess.number() {
            return self.close_channel(id);
        }
        let code = ReplyCode::from_number(code).filter(|code| !code.is_hard()).unwrap_or(ReplyCode::PreconditionFailed);
        let text = format!("{}{}", self.brokers[broker.0].label, code.without_name(&text.to_text()));
        self.refuse(now, id, code, &text);
    }

    /// Deliveries and unconfirmed publishes are lost with a broker's connection or session, so the client's ends too.
    fn handle_ended(&mut self, now: Duration, broker: BrokerId, end: &ClientEnd) {
        let label = &self.brokers[broker.0].label;
        let (code, text) = match end {
            ClientEnd::ByUs => return self.finish_close(),
            ClientEnd::ByServer { code, text } if broker == BrokerId::HOME => {
                let code = ReplyCode::from_number(*code).unwrap_or(ReplyCode::InternalError);
                (code, code.without_name(&text.to_text()).to_owned())
            }
            end => (ReplyCode::ConnectionForced, format!("{label}{end}")),
        };
        self.close_client(now, code, &text, self.brokers[broker.0].line.close_cause());
        self.client.refuse_close(code, &text);
    }
}
