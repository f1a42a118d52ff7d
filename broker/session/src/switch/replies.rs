//! Handles what the brokers send.

use understudy_protocol::{ChannelId, DeliveryTag, Method, MethodId, ReplyCode, basic};
use understudy_record::ShortStr;

use super::{BrokerId, Switch};
use crate::event::{Fault, SessionEvent};

impl Switch {
    /// Takes an event of one broker's session.
    pub fn handle_event(&mut self, broker: BrokerId, event: SessionEvent) {
        match event {
            SessionEvent::ChannelOpened(id) => self.handle_opened(broker, id),
            SessionEvent::ChannelClosed(id) => {
                let Some(channel) = self.channels.get_mut(&id) else { return };
                channel.note_closed(broker);
                self.close_channel(id);
            }
            SessionEvent::ChannelFailed(id, fault) => self.handle_failed(broker, id, fault),
            SessionEvent::Method(id, method) => self.handle_answer(broker, id, method),
            SessionEvent::Delivery(id, mut delivery) => {
                let Some(channel) = self.channels.get_mut(&id).filter(|it| !it.is_closing()) else { return };
                let needs_ack: bool = channel.consumer_acknowledges(&delivery.consumer_tag);
                if self.takes_deliveries || !needs_ack {
                    delivery.delivery_tag = channel.note_delivery(broker, delivery.delivery_tag, needs_ack);
                    self.send_to_client(SessionEvent::Delivery(id, delivery));
                }
            }
            SessionEvent::GotMessage(id, mut message) => {
                let Some(channel) = self.channels.get_mut(&id) else { return };
                let Some(Method::BasicGet(get)) = channel.take_call(broker).map(|call| call.method) else { return };
                message.delivery_tag = channel.note_delivery(broker, message.delivery_tag, !get.no_ack);
                self.send_to_client(SessionEvent::GotMessage(id, message));
            }
            returned @ SessionEvent::Return(..) => self.send_to_client(returned),
            SessionEvent::Blocked { reason } => {
                let text: String = format!("{}{reason}", self.brokers[broker.0].label);
                let reason: ShortStr = text[..text.floor_char_boundary(255)].try_into().unwrap_or_default();
                self.set_blocked(broker, true, SessionEvent::Blocked { reason });
            }
            SessionEvent::Unblocked => self.set_blocked(broker, false, SessionEvent::Unblocked),
            // Deliveries and unconfirmed publishes are lost with a broker's session, so the client's ends too.
            SessionEvent::Failed(fault) if broker == BrokerId::HOME => self.fail(fault),
            SessionEvent::Failed(Fault { code, text, cause }) => {
                let name: &str = if code == ReplyCode::ConnectionForced { "" } else { code.name() };
                let (label, separator) = (&self.brokers[broker.0].label, if name.is_empty() { "" } else { " - " });
                self.fail(Fault::new(ReplyCode::ConnectionForced, cause, format!("{label}{name}{separator}{text}")));
            }
            SessionEvent::Attached { .. } | SessionEvent::LinkLost(_) | SessionEvent::Closed => {}
        }
    }

    fn handle_opened(&mut self, broker: BrokerId, id: ChannelId) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        channel.note_opened(broker);
        let is_closing: bool = channel.is_closing();
        if broker == BrokerId::HOME {
            self.send_to_client(SessionEvent::ChannelOpened(id));
        }
        if is_closing { self.close_channel(id) } else { self.run_steps(id) }
    }

    fn handle_failed(&mut self, broker: BrokerId, id: ChannelId, Fault { code, text, cause }: Fault) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        channel.note_failed(broker);
        let cause: MethodId = if cause == MethodId::NONE { channel.cause() } else { cause };
        let code: ReplyCode = if code.is_hard() { ReplyCode::PreconditionFailed } else { code };
        self.fail_channel(id, Fault::new(code, cause, format!("{}{text}", self.brokers[broker.0].label)));
    }

    fn handle_answer(&mut self, broker: BrokerId, id: ChannelId, method: Method) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        match method {
            Method::BasicAck(ack) => {
                for delivery_tag in
                    channel.take_confirmed(broker, ack.delivery_tag.0, ack.multiple).into_iter().map(DeliveryTag)
                {
                    self.send_to_client(SessionEvent::Method(id, basic::Ack { delivery_tag, multiple: false }.into()));
                }
            }
            Method::BasicNack(nack) => {
                for delivery_tag in
                    channel.take_confirmed(broker, nack.delivery_tag.0, nack.multiple).into_iter().map(DeliveryTag)
                {
                    let nack = basic::Nack { delivery_tag, multiple: false, requeue: nack.requeue };
                    self.send_to_client(SessionEvent::Method(id, nack.into()));
                }
            }
            Method::BasicCancel(cancel) => {
                channel.forget_consumer(&cancel.consumer_tag);
                self.send_to_client(SessionEvent::Method(id, cancel.into()));
            }
            reply => {
                let Some(call) = channel.take_call(broker) else { return };
                channel.note_reply(&call, &reply);
                if !call.is_silent {
                    self.send_to_client(SessionEvent::Method(id, reply));
                }
                self.run_steps(id);
            }
        }
    }

    /// The client is blocked while any broker blocks it.
    fn set_blocked(&mut self, broker: BrokerId, is_blocked: bool, event: SessionEvent) {
        self.brokers[broker.0].is_blocked = false;
        let is_alone: bool = !self.brokers.iter().any(|it| it.is_blocked);
        self.brokers[broker.0].is_blocked = is_blocked;
        if is_alone {
            self.send_to_client(event);
        }
    }
}
