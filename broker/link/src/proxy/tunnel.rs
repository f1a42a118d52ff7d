//! Passes a connection on to one upstream, method for method. The tunnel keeps no state, so a session that it carries outlasts
//! it, and resumes through the next primary's tunnel. The caller still checks each request, because the upstream sees only the
//! user in its URI.

use std::time::Duration;

use understudy_protocol::extension::Extension;
use understudy_protocol::{ChannelId, End, Event, Method, ReplyCode, connection};
use understudy_session::{Request as SessionRequest, SessionEvent};

use super::{BrokerId, Proxy, Request, Stage};

const UPSTREAM: usize = 1;

impl Proxy {
    /// Takes one step, and sets `has_work` if there was one.
    pub(super) fn step_tunnel(&mut self, now: Duration, has_work: &mut bool) -> Option<(ChannelId, Request)> {
        if let Some((broker, event)) = self.poll_lines(now) {
            *has_work = true;
            match (broker, event) {
                (BrokerId::HOME, SessionEvent::Attached { .. }) if self.stage == Stage::Serving => {
                    self.stage = Stage::Admitted;
                }
                (_, SessionEvent::Attached { .. }) => self.client.open_connection(now),
                (_, event) => self.send_to_client(now, event),
            }
            return None;
        }
        let event: Event = self.client.poll_event()?;
        *has_work = true;
        let Some(upstream) = self.lines.get_mut(UPSTREAM) else {
            if let Event::Ended(_) = event {
                self.close_lines(now);
            }
            return None;
        };
        if let Event::Method(_, Method::SessionAttach(_)) = event
            && let Some(bytes) = upstream.max_message_bytes()
        {
            self.client.send_method(ChannelId::CONNECTION, &Extension::MaxMessageSize(bytes).into());
        }
        match event {
            // After a gap, the upstream would give a later command the number of the missing one.
            _ if self.stage == Stage::Finishing && !matches!(event, Event::Ended(_)) => {}
            Event::ChannelOpen(id) => upstream.submit(id, SessionRequest::OpenChannel),
            Event::ChannelClose(id) => upstream.submit(id, SessionRequest::CloseChannel),
            // A session's commands would no longer have the same numbers at both ends.
            Event::ChannelFailed { channel, code, text } => self.refuse(now, channel, code, &text),
            Event::Method(_, Method::SessionAttach(_)) if !upstream.offers_sessions() => {
                self.client.send_method(ChannelId::CONNECTION, &Extension::NoSession.into());
            }
            Event::Method(id, method) => return Some((id, Request::Method(method))),
            Event::Publish(id, publish) => return Some((id, Request::Publish(publish))),
            Event::UpdateSecret { secret, reason } => {
                self.update_secret(connection::UpdateSecret { new_secret: secret, reason });
            }
            Event::Ended(End::ByPeer { code, .. }) => {
                self.is_forced = code == ReplyCode::ConnectionForced.number();
                self.close_lines(now);
            }
            Event::Ended(_) => {
                // A close would end the session.
                if upstream.offers_sessions() {
                    upstream.abandon();
                }
                self.is_forced = true;
                self.close_lines(now);
            }
            _ => {}
        }
        None
    }
}
