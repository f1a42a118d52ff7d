//! Gives a connection to a broker without sessions the interface of one. Nothing is numbered or kept, so it ends with its link.

use understudy_protocol::{ChannelId, ClientConnection, ClientEvent, MethodId, PublishRef, ReplyCode, basic};

use super::{Closing, Phase, Session};
use crate::channel::{CallKind, Channel};
use crate::event::{Fault, Request, SessionEvent};

impl Session {
    /// Like the first [`Self::connect`], for a broker without sessions. Use a channel only once it has opened.
    pub fn connect_plain(&mut self, link: ClientConnection) {
        self.link = Some(Box::new(link));
        self.begin_plain();
    }

    pub(super) fn begin_plain(&mut self) {
        (self.phase, self.waiting) = (Phase::Plain, (0, 0));
        self.events.push_back(SessionEvent::Attached { id: 0, resumed: false });
        std::mem::take(&mut self.unsent).into_iter().for_each(|(id, request)| self.pass_request(id, request));
    }

    pub(super) fn pass_request(&mut self, id: ChannelId, request: Request) {
        let Some(link) = &mut self.link else { return };
        match request {
            Request::OpenChannel => {
                self.channels.insert(id, Channel::default());
                link.open_channel(id);
            }
            Request::CloseChannel if self.channels.contains_key(&id) => {
                link.close_channel(id);
                self.call(id, CallKind::Close, true);
            }
            Request::CloseChannel => self.events.push_back(SessionEvent::ChannelClosed(id)),
            Request::Method(method) => link.send_method(id, &method),
            Request::Publish(it) => {
                let (exchange, routing_key) = (it.exchange.as_bytes(), it.routing_key.as_bytes());
                let (mandatory, properties, body) = (it.mandatory, it.properties.as_bytes(), &it.body);
                let message = PublishRef { exchange, routing_key, mandatory, properties, body };
                if let Err(error) = link.publish_with(id, &message, it.immediate) {
                    self.fail(Fault::new(ReplyCode::FrameError, basic::Publish::ID, error.to_string()));
                }
            }
        }
        self.count_unsent();
    }

    pub(super) fn pass_event(&mut self, event: ClientEvent) {
        let event: SessionEvent = match event {
            ClientEvent::Connected { .. } => return,
            ClientEvent::ChannelOpened(id) => SessionEvent::ChannelOpened(id),
            ClientEvent::ChannelClosed { channel, code, text } => {
                let is_awaited: bool = self.channels.remove(&channel).is_some_and(|it| it.is_closing());
                if !is_awaited || code != ReplyCode::ReplySuccess.number() {
                    let fault: Fault = Fault::of_close(code, &text, MethodId::NONE);
                    self.events.push_back(SessionEvent::ChannelFailed(channel, fault));
                }
                return self.events.extend(is_awaited.then_some(SessionEvent::ChannelClosed(channel)));
            }
            ClientEvent::Method(id, method) => SessionEvent::Method(id, method),
            ClientEvent::Delivery(id, delivery) => SessionEvent::Delivery(id, delivery),
            ClientEvent::GotMessage(id, message) => SessionEvent::GotMessage(id, message),
            ClientEvent::Return(id, returned) => SessionEvent::Return(id, returned),
            ClientEvent::Blocked { reason } => SessionEvent::Blocked { reason },
            ClientEvent::Unblocked => SessionEvent::Unblocked,
            ClientEvent::Ended(end) => {
                let cause: MethodId = self.link.as_ref().map_or(MethodId::NONE, |link| link.close_cause());
                return self.end(SessionEvent::of_end(&end, cause));
            }
        };
        self.events.push_back(event);
    }

    pub(super) fn tend_plain(&mut self) {
        self.count_unsent();
        if self.closing == Closing::Requested {
            self.send_close();
        }
    }

    fn count_unsent(&mut self) {
        self.waiting.1 = self.link.as_mut().map_or(0, |link| link.output().len());
    }
}
