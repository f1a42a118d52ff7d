//! Handles what the client sends.

use bytes::Bytes;
use understudy_client::upstream::{Upstream, UpstreamConfig};
use understudy_protocol::{
    ChannelId, ClientConfig, End, Event, FieldTable, Method, ReplyCode, connection, discovery, sasl, session,
};
use understudy_record::ShortStr;
use understudy_session::{Fault, Request};

use super::flow::SESSION_BYTES;
use super::{Connection, Step, fault};
use crate::description;
use crate::relay::{self, Relay};

/// A client should wait for each answer. The updates of one that does not would pile up while the broker blocks it.
const MAX_SECRET_UPDATES: u8 = 16;

impl Connection {
    /// Returns whether there was any event.
    pub(super) fn handle_requests(&mut self) -> bool {
        let (mut any, mut published) = (false, false);
        while let Some(event) = self.protocol.poll_event() {
            any = true;
            match event {
                Event::Publish(channel, publish) => {
                    published = true;
                    self.submit(channel, Request::Publish(publish));
                }
                Event::Method(_, method)
                    if method.id().class == session::Attach::ID.class && self.protocol.translator().is_none() =>
                {
                    let text = "the gateway does not accept session methods; connect to the brokers instead";
                    self.fail(Fault { cause: method.id(), ..fault(ReplyCode::NotImplemented, text) });
                }
                Event::Method(channel, method) => {
                    self.takes_confirms |= matches!(method, Method::ConfirmSelect(_) | Method::TxSelect(_));
                    self.charge_method(channel, &method);
                    self.submit(channel, Request::Method(method));
                }
                Event::ChannelOpen(channel) => {
                    self.charge_channel(channel);
                    self.submit(channel, Request::OpenChannel);
                }
                Event::ChannelClose(channel) => {
                    self.refund_channel(channel);
                    self.submit(channel, Request::CloseChannel);
                }
                Event::ChannelFailed { channel, code, text } => {
                    tracing::info!(peer = %self.peer, channel = channel.0, code = code.number(), "channel closed: {text}");
                    self.failed_channels.push(channel);
                    self.refund_channel(channel);
                    self.submit(channel, Request::CloseChannel);
                }
                Event::Authenticate { mechanism, response, client_properties, .. } => {
                    self.log_in(&mechanism, &response, client_properties);
                }
                Event::Open { virtual_host } => self.open(&virtual_host),
                Event::UpdateSecret { secret, .. } => self.update_secret(&secret),
                Event::PublishBegin(..) | Event::PublishPart(..) => unreachable!("bodies are configured to be whole"),
                Event::Ended(end) => self.handle_end(&end),
            }
        }
        if any
            && self.to_broker.awaits_completion()
            && (published || self.protocol.assembling_bytes() == 0)
            && self.upstream.as_ref().is_some_and(|upstream| upstream.transaction_bytes() == 0)
        {
            self.to_broker.note_complete();
        }
        if any {
            self.deadlines.note_activity();
        }
        any
    }

    #[inline]
    fn submit(&mut self, channel: ChannelId, request: Request) {
        if let Some(upstream) = &mut self.upstream {
            upstream.submit(channel, request);
        }
    }

    fn log_in(&mut self, mechanism: &ShortStr, response: &Bytes, client_properties: FieldTable) {
        if self.refusal.is_some() {
            return self.accept_login();
        }
        self.step = Step::Authenticating { amqplain: mechanism.as_bytes() == b"AMQPLAIN" };
        self.deadlines.await_broker();
        let (user, password) = match credentials(mechanism, response) {
            Ok(credentials) => credentials,
            Err(text) => return self.refuse_login(&text),
        };
        if self.offers_relay && relay::is_named(&client_properties) && self.protocol.translator().is_none() {
            return match Relay::admit(
                &self.shared,
                self.peer,
                ClientConfig { user, password, client_properties, ..Default::default() },
            ) {
                Ok(relay) => self.relay = Some(Box::new(relay)),
                Err(text) => self.fail(Fault { cause: connection::Open::ID, ..fault(ReplyCode::NotAllowed, text) }),
            };
        }
        let admission = self.shared.logins.queue(&user, &password);
        let limits = &self.shared.limits;
        let config = UpstreamConfig {
            user,
            password,
            client_properties: client_properties
                .with(discovery::GATEWAY_PROPERTY, true)
                .with(description::PROPERTY, self.shared.description.as_str()),
            session_timeout: limits.session_timeout,
            resume_timeout: limits.resume_timeout,
            resume: true,
            max_buffered_bytes: SESSION_BYTES,
        };
        match Upstream::routed(&self.shared.router, config) {
            Ok(upstream) => (self.upstream, self.admission) = (Some(Box::new(upstream)), admission),
            Err(error) => {
                self.fail(fault(ReplyCode::InternalError, format!("cannot create a session secret: {error}")))
            }
        }
    }

    pub(super) fn refuse_login(&mut self, text: &str) {
        self.shared.logins.log_refusal(self.peer, text);
        self.shared.metrics.refused_connections.inc();
        self.protocol.refuse_authentication(self.now(), text);
        self.step = Step::Ended;
    }

    fn update_secret(&mut self, secret: &[u8]) {
        let Some(upstream) = &mut self.upstream else { return };
        if self.secret_updates == MAX_SECRET_UPDATES {
            let text = format!("more than {MAX_SECRET_UPDATES} connection.update-secret methods are unanswered");
            self.fail(Fault { cause: connection::UpdateSecret::ID, ..fault(ReplyCode::ResourceError, text) });
        } else if upstream.update_secret(String::from_utf8_lossy(secret).into_owned()) {
            self.secret_updates += 1;
        } else {
            self.confirm_secret();
        }
    }

    fn open(&mut self, virtual_host: &ShortStr) {
        self.step = Step::Opening;
        self.deadlines.await_broker();
        if let Some(refusal) = self.refusal.take() {
            return self.fail(*refusal);
        }
        if !self.join_account(&virtual_host.to_text()) {
            return;
        }
        self.place = self.shared.places.clone().try_acquire_owned().ok();
        match (&self.place, &mut self.upstream) {
            (Some(_), Some(upstream)) => upstream.open(virtual_host),
            _ => {
                let text: String = self.shared.refuse_at_limit(self.peer);
                self.fail(Fault { cause: connection::Open::ID, ..fault(ReplyCode::NotAllowed, text) });
            }
        }
    }

    fn handle_end(&mut self, end: &End) {
        match (end, self.step) {
            (End::ByPeer { .. }, _) | (_, Step::Greeting | Step::Ended) => tracing::debug!(peer = %self.peer, "{end}"),
            _ => tracing::info!(peer = %self.peer, "connection ended: {end}"),
        }
        self.deadlines.await_broker();
        match (end, &mut self.upstream) {
            // As on a broker, `close-ok` says that everything before the close has taken effect.
            (End::ByPeer { .. }, Some(upstream)) => {
                self.step = Step::Closing;
                upstream.close();
            }
            _ => {
                self.step = Step::Ended;
                self.protocol.connection_closed();
                self.release_session();
            }
        }
    }
}

fn credentials(mechanism: &ShortStr, response: &Bytes) -> Result<(String, String), String> {
    if mechanism.as_bytes() == sasl::EXTERNAL.as_bytes() {
        return Err("EXTERNAL cannot pass a gateway; log in with a password, or connect to the brokers".to_owned());
    }
    let sasl::Credentials { user, password } =
        sasl::parse(mechanism.as_bytes(), response).map_err(|it| it.to_string())?;
    let text = |bytes: Bytes| String::from_utf8(bytes.into()).map_err(|_| "the user name and password must be UTF-8");
    Ok((text(user)?, text(password)?))
}
