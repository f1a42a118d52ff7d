//! Connects a direct client, its switch and the lines.

use std::time::Duration;

use understudy_protocol::{ChannelId, Event, MethodId, ReplyCode, connection};
use understudy_session::switch::{Output, Switch};
use understudy_session::{Fault, Request as SessionRequest, SessionEvent};

use super::{BrokerId, Proxy, Request, Stage};

impl Proxy {
    /// Takes one step, and sets `has_work` if there was one.
    pub(super) fn step_switched(&mut self, now: Duration, has_work: &mut bool) -> Option<(ChannelId, Request)> {
        *has_work = true;
        match self.switch.as_mut()?.poll_output() {
            Some(Output::Route(id, SessionRequest::Method(method))) => return Some((id, Request::Method(method))),
            Some(Output::Route(id, SessionRequest::Publish(publish))) => return Some((id, Request::Publish(publish))),
            Some(Output::ToBroker(broker, id, request)) => self.lines[broker.position()].submit(id, request),
            Some(Output::ToClient(event)) => self.send_to_client(now, event),
            Some(_) => {}
            None => *has_work = self.take_reply(now) || self.take_request(now),
        }
        None
    }

    fn take_reply(&mut self, now: Duration) -> bool {
        let Some((broker, event)) = self.poll_lines(now) else { return false };
        match event {
            SessionEvent::Attached { .. } if broker == BrokerId::HOME => self.client.open_connection(now),
            SessionEvent::Method(ChannelId::CONNECTION, _) => self.send_to_client(now, event),
            event => self.switch.iter_mut().zip([event]).for_each(|(switch, it)| switch.handle_event(broker, it)),
        }
        true
    }

    fn take_request(&mut self, now: Duration) -> bool {
        if self.stage == Stage::Finishing && self.switch.as_ref().is_some_and(Switch::is_idle) {
            self.close_lines(now);
            return true;
        }
        let Some(switch) = self.switch.as_mut().filter(|it| !it.has_waiting_requests()) else { return false };
        let Some(event) = self.client.poll_event() else { return false };
        match event {
            Event::ChannelOpen(id) => switch.submit(id, SessionRequest::OpenChannel),
            Event::ChannelClose(id) | Event::ChannelFailed { channel: id, .. } => {
                switch.submit(id, SessionRequest::CloseChannel);
            }
            Event::Publish(id, publish) => switch.submit(id, SessionRequest::Publish(publish)),
            Event::Method(ChannelId::CONNECTION, method) => {
                let text: String = format!("{} is not available in a virtual host with proxies", method.name());
                self.close_client(now, &Fault { code: ReplyCode::NotImplemented, text, cause: MethodId::NONE });
            }
            Event::Method(id, method) => switch.submit(id, SessionRequest::Method(method)),
            Event::UpdateSecret { secret, reason } => {
                self.update_secret(connection::UpdateSecret { new_secret: secret, reason });
            }
            Event::Ended(_) => self.stage = Stage::Finishing,
            _ => {}
        }
        true
    }
}
