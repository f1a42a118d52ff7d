//! The life of one link: dial, log in, attach, and what follows when any step fails or the link is lost.

use std::io;
use std::time::{Duration, Instant};

use understudy_protocol::discovery::{
    LINK_CAPABILITY, SESSION_MOVES_CAPABILITY, SESSIONS_CAPABILITY, is_moving, redirected_set,
};
use understudy_protocol::envelope::is_translator;
use understudy_protocol::extension::PROXIES_CAPABILITY;
use understudy_protocol::sasl::{SESSION_LOGIN_CAPABILITY, SessionLogin};
use understudy_protocol::{
    ClientConfig, ClientConnection, ClientEnd, ClientEvent, FieldTable, Method, MethodId, ReplyCode,
};
use understudy_record::ShortStr;
use understudy_session::{Fault, SessionEvent};

use super::outage::{Outage, backoff, close_of, forced};
use super::proxies::Proxies;
use super::secret::Renewal;
use super::socket::Socket;
use super::{Failure, FailureKind, Offer, Stage, State, Upstream, UpstreamEvent, newer_epoch};
use crate::transport::Stream;

/// A link is lost after two such intervals of silence. A failover is noticed sooner, through the locator.
const HEARTBEAT_SECONDS: u16 = 10;

/// From dialing to being attached. It exceeds the broker's own handshake timeout, so that a queue of logins is not left early.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// A link that is lost sooner than this counts as a failed attempt, so that repeated losses back off too.
const STABLE_AFTER: Duration = Duration::from_secs(1);

impl Upstream {
    /// Like [`Self::close`], but also ends a session that is blocked: if a publish has not taken effect, it drops all requests
    /// that have not.
    pub fn abort(&mut self) {
        self.close();
        self.session.abort();
        self.tunnels().for_each(Self::abort);
        if self.is_attached() {
            self.drop_link();
            if self.interrupt("the session is ended on a new link".to_owned(), None) {
                self.dial();
            }
        }
    }

    pub(super) fn handle_dialed(&mut self, dialed: io::Result<(Stream, u64)>) {
        let (stream, epoch) = match dialed {
            Ok(dialed) => dialed,
            Err(error) => return self.retry(error.to_string()),
        };
        self.follow(epoch);
        let defaults = ClientConfig::default();
        let mut client_properties = self.config.client_properties.clone();
        if let Some(capabilities) = defaults.client_properties.get("capabilities").and_then(|it| it.as_table()) {
            let mut capabilities = capabilities.clone().with(SESSIONS_CAPABILITY, true);
            if client_properties.has_capability(LINK_CAPABILITY) {
                capabilities = capabilities.with(LINK_CAPABILITY, true);
            }
            if self.can_follow_moves() {
                capabilities = capabilities.with(SESSION_MOVES_CAPABILITY, true);
            }
            if self.stage < Stage::Opened && !is_translator(&client_properties) {
                capabilities = capabilities.with(PROXIES_CAPABILITY, true);
            }
            client_properties.insert(ShortStr::from_static("capabilities"), capabilities);
        }
        let config = ClientConfig {
            user: self.config.user.clone(),
            password: self.config.password.clone(),
            client_properties,
            heartbeat_seconds: HEARTBEAT_SECONDS,
            ..defaults
        };
        let mut link = Box::new(ClientConnection::new(self.origin.elapsed(), config));
        link.defer_open();
        if let Some(virtual_host) =
            self.virtual_host.as_ref().filter(|_| self.stage == Stage::Opened || self.is_tunnelled)
        {
            let login = SessionLogin::new(self.session_secret, virtual_host.clone());
            // Routing decides between the login and `connection.open`. An older broker would count a failed login.
            let may_pipeline = self.routing.is_none() && self.locator.primary_supports(epoch, SESSION_LOGIN_CAPABILITY);
            match self.last_offer.take().filter(|_| may_pipeline) {
                Some(offer) => link.pipeline_session_login(&login, offer),
                None => link.set_session_login(login),
            }
        }
        self.renewal = Renewal::default();
        self.routing.iter_mut().for_each(|routing| routing.handle_new_link());
        self.attempted = Instant::now();
        self.state = State::LoggingIn { socket: Socket::new(stream), link, open_sent: false };
    }

    pub(super) fn advance_login(&mut self) {
        let State::LoggingIn { link, open_sent, .. } = &mut self.state else { return };
        match link.poll_event() {
            Some(ClientEvent::Connected { server_properties }) => return self.attach(&server_properties),
            Some(ClientEvent::Ended(end)) => {
                let close = close_of(&end, link.close_cause());
                return self.handle_login_ended(&end, close);
            }
            _ => {}
        }
        if *open_sent || !link.is_authenticated() {
            return;
        }
        if let (Stage::New, Some(tune)) = (self.stage, link.offer()) {
            let offer = Offer { server_properties: link.server_properties().detached(), tune: tune.clone() };
            self.stage = Stage::Authenticated;
            self.events.push_back(UpstreamEvent::Authenticated(Box::new(offer)));
        }
        if let Some(virtual_host) = &self.virtual_host {
            link.open_virtual_host(virtual_host.clone());
            *open_sent = true;
        }
    }

    fn attach(&mut self, server_properties: &FieldTable) {
        let capabilities = server_properties.get("capabilities").and_then(|value| value.as_table());
        let supports_sessions = capabilities.and_then(|table| table.get(SESSIONS_CAPABILITY)?.as_bool());
        if supports_sessions != Some(true) {
            let text = "the server does not support sessions: connect to Understudy brokers, and upgrade all of them";
            let fault = Fault { code: ReplyCode::NotImplemented, text: text.to_owned(), cause: MethodId::NONE };
            return self.handle_refusal(FailureKind::SessionLost, fault);
        }
        let waiting = State::Waiting { until: self.origin };
        if let State::LoggingIn { socket, link, .. } = std::mem::replace(&mut self.state, waiting) {
            self.last_offer = link.offer().cloned();
            self.session.connect(*link);
            self.state = State::Linked(socket);
        }
    }

    fn handle_login_ended(&mut self, end: &ClientEnd, close: Option<Fault>) {
        if reports_move(end) {
            self.follow_move();
        }
        match close {
            Some(fault) if let Some(set) = redirect_of(end) => self.handle_redirect(set, fault),
            // A full broker may have room later, and older ones apply every limit to a resume. The reply code does not tell
            // limits from revoked access.
            Some(fault) if self.stage == Stage::Opened && is_connection_limit(&fault) => self.retry(end.to_string()),
            // The token may have expired, and a newer one has arrived during this login.
            Some(_) if self.renewal.is_unsent() => self.retry(end.to_string()),
            // 320 means that this broker is not the primary, or no longer is.
            Some(fault) if fault.code != ReplyCode::ConnectionForced => {
                if !self.route_refusal(&fault) {
                    self.handle_refusal(FailureKind::AccessRevoked, fault);
                }
            }
            _ => self.retry(end.to_string()),
        }
    }

    /// `kind` applies if the session was open before.
    pub(super) fn handle_refusal(&mut self, kind: FailureKind, fault: Fault) {
        let failure = match &self.outage {
            Some(outage) if self.stage == Stage::Opened => {
                outage.refused(kind, format!("cannot resume the session: {}", fault.text))
            }
            _ => Failure::new(FailureKind::Refused, fault),
        };
        self.fail(failure);
    }

    /// Returns the event if it is for the caller as it is.
    #[inline]
    pub(super) fn handle_session_event(&mut self, event: SessionEvent) -> Option<SessionEvent> {
        match event {
            SessionEvent::Attached { id, .. } => self.handle_attached(id),
            SessionEvent::LinkLost(end) => self.handle_link_lost(&end),
            SessionEvent::Closed => self.end(UpstreamEvent::Closed),
            SessionEvent::Failed(fault) => self.handle_session_failed(fault),
            SessionEvent::Method(_, Method::ConnectionUpdateSecretOk(_)) => self.renewal.handle_answer(),
            event => return Some(event),
        }
        None
    }

    fn handle_attached(&mut self, session: u64) {
        self.end_routing();
        if let Some(unrouted) = self.session.take_unrouted() {
            self.proxies = Some(Box::new(Proxies::new(unrouted)));
        }
        let pause = self.outage.take().map_or(Duration::ZERO, |outage| outage.elapsed());
        self.events.push_back(match std::mem::replace(&mut self.stage, Stage::Opened) {
            Stage::Opened => UpstreamEvent::Resumed { pause },
            _ => UpstreamEvent::Opened { session },
        });
        self.send_secret();
    }

    fn handle_session_failed(&mut self, fault: Fault) {
        let failure = match (&self.outage, fault.code) {
            _ if self.stage < Stage::Opened => Failure::new(FailureKind::Refused, fault),
            (Some(outage), ReplyCode::ConnectionForced) => outage.refused(FailureKind::SessionLost, fault.text),
            (None, ReplyCode::ConnectionForced) => Failure::new(FailureKind::SessionLost, fault),
            _ => Failure::new(FailureKind::Error, fault),
        };
        self.fail(failure);
    }

    fn handle_link_lost(&mut self, end: &ClientEnd) {
        if reports_move(end) {
            self.follow_move();
        }
        if self.attempted.elapsed() >= STABLE_AFTER && self.outage.is_none() {
            self.failures = 0;
        }
        if self.interrupt(end.to_string(), close_of(end, MethodId::NONE).map(|close| close.text)) {
            self.retry(end.to_string());
        }
    }

    /// A frozen primary closes nothing, so the link is abandoned as soon as any broker reports its successor.
    pub(super) fn handle_newer_epoch(&mut self, epoch: u64) {
        self.follow(epoch);
        self.failures = 0;
        self.drop_link();
        if self.interrupt(format!("a new primary was elected, in epoch {epoch}"), None) {
            self.dial();
        }
    }

    /// Begins an outage unless one is in progress. Returns false if the session has failed instead.
    fn interrupt(&mut self, reason: String, close_text: Option<String>) -> bool {
        if self.outage.is_some() {
            return true;
        }
        if !self.config.resume {
            self.fail(Failure::new(FailureKind::LinkLost, forced(close_text.unwrap_or(reason))));
            return false;
        }
        self.outage = Some(Outage::begin(self.config.resume_timeout, close_text));
        self.events.push_back(UpstreamEvent::Interrupted { reason });
        true
    }

    pub(super) fn outage_timeout(&self) -> Option<Instant> {
        let gives_up_at = self.outage.as_ref()?.gives_up_at();
        gives_up_at.into_iter().chain([self.attempt_timeout()]).min()
    }

    fn attempt_timeout(&self) -> Instant {
        match self.state {
            State::Waiting { until } => until,
            _ => self.attempted + ATTEMPT_TIMEOUT,
        }
    }

    pub(super) fn handle_outage_timeout(&mut self) {
        let Some(outage) = &self.outage else { return };
        let now = Instant::now();
        if outage.gives_up_at().is_some_and(|at| at <= now) {
            let failure = outage.timed_out(self.locator.problem());
            self.drop_link();
            self.fail(failure);
        } else if self.attempt_timeout() <= now {
            match self.state {
                State::Waiting { .. } | State::Dialing(_) => self.dial(),
                State::LoggingIn { .. } | State::Linked(_) => {
                    self.retry(format!("the primary did not answer within {} s", ATTEMPT_TIMEOUT.as_secs()));
                }
            }
        }
    }

    fn retry(&mut self, error: String) {
        self.drop_link();
        if let Some(outage) = &mut self.outage {
            outage.note_error(error);
        }
        self.dial_after(backoff(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn dial_after(&mut self, delay: Duration) {
        match delay {
            Duration::ZERO => self.dial(),
            delay => self.state = State::Waiting { until: Instant::now() + delay },
        }
    }

    fn dial(&mut self) {
        self.attempted = Instant::now();
        self.state = State::dial(&self.locator);
    }

    pub(super) fn drop_link(&mut self) {
        if let State::Linked(_) = std::mem::replace(&mut self.state, State::Waiting { until: self.origin }) {
            self.session.disconnect();
        }
    }

    pub(super) fn follow(&mut self, epoch: u64) {
        self.newer_epoch = newer_epoch(self.locator.primary(), epoch);
    }

    pub(super) fn fail(&mut self, failure: Failure) {
        self.end(UpstreamEvent::Failed(Box::new(failure)));
    }
}

/// The set that serves the virtual host, if the broker refused it for that reason.
fn redirect_of(end: &ClientEnd) -> Option<String> {
    let ClientEnd::ByServer { code, text } = end else { return None };
    redirected_set(&text.to_text()).filter(|_| *code == ReplyCode::NotAllowed.number()).map(str::to_owned)
}

fn reports_move(end: &ClientEnd) -> bool {
    matches!(end, ClientEnd::ByServer { text, .. } if is_moving(&text.to_text()))
}

fn is_connection_limit(fault: &Fault) -> bool {
    fault.code == ReplyCode::NotAllowed
        && fault.text.contains("connection limit (")
        && fault.text.ends_with("is reached")
}
