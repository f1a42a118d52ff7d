//! A proxy's line to one broker: a plain connection, or a session that outlasts its connections and the upstream's primary.

use std::time::Duration;

use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::{ChannelId, ClientConfig, ClientConnection, ClientEvent, MethodId, ReplyCode};
use understudy_session::{Fault, Request, Session, SessionConfig, SessionEvent};

/// How long a serving upstream keeps the session. It is short, because nobody resumes it if the proxy's own broker has failed,
/// and its client then waits for the messages and exclusive queues that it holds.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the proxy tries to resume.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// After this time without a login, the next attempt may reach another broker.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The requests that a session keeps until they have taken effect.
const SESSION_BYTES: usize = 4 << 20;

pub(super) struct Line {
    /// The connection that is logging in, or else a closed one.
    login: ClientConnection,
    session: Session,
    wants_session: bool,
    /// `None` until the first login has succeeded.
    offers_sessions: Option<bool>,
    outage: Option<Outage>,
    has_ended: bool,
}

struct Outage {
    gives_up_at: Duration,
    /// `None` while the caller dials, and while the session attaches.
    dials_at: Option<Duration>,
    problem: String,
}

impl Line {
    /// With a `secret`, it has a session if the broker offers one.
    pub(super) fn new(now: Duration, config: ClientConfig, secret: Option<[u8; 32]>) -> Self {
        let (wants_session, secret) = (secret.is_some(), secret.unwrap_or_default());
        Self {
            login: ClientConnection::new(now, config),
            session: Session::new(SessionConfig {
                secret,
                timeout: SESSION_TIMEOUT,
                max_buffered_bytes: SESSION_BYTES,
            }),
            wants_session,
            offers_sessions: None,
            outage: None,
            has_ended: false,
        }
    }

    /// For the input, output and timers of the current socket.
    pub(super) fn connection(&mut self) -> &mut ClientConnection {
        self.session.link().unwrap_or(&mut self.login)
    }

    pub(super) fn offers_sessions(&self) -> bool {
        self.offers_sessions == Some(true)
    }

    pub(super) fn max_message_bytes(&mut self) -> Option<u64> {
        self.connection().server_properties().get("max_message_size")?.as_int()?.try_into().ok()
    }

    pub(super) fn is_resuming(&self) -> bool {
        self.outage.is_some()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.has_ended
    }

    /// The memory of the requests that a session keeps, and whether it has no room for more.
    pub(super) fn kept(&self) -> (usize, bool) {
        (self.session.buffered_bytes(), self.session.is_full())
    }

    pub(super) fn submit(&mut self, id: ChannelId, request: Request) {
        self.session.submit(id, request);
    }

    /// Understudy does not count the requeues of a forced close against delivery limits.
    pub(super) fn close(&mut self, now: Duration, is_forced: bool) {
        match self.offers_sessions {
            None => self.login.close(now, "the client has gone"),
            Some(_) if is_forced => self.session.close_unasked(),
            Some(_) => self.session.close(),
        }
    }

    /// Gives up the socket and its unread input. A session resumes on another.
    pub(super) fn abandon(&mut self) {
        self.connection().handle_eof();
    }

    /// Returns `true` once for each attempt to resume.
    pub(super) fn wants_connection(&mut self, now: Duration) -> bool {
        let is_due: bool = self.outage.as_mut().is_some_and(|it| it.dials_at.take_if(|at| now >= *at).is_some());
        if is_due {
            self.login = closed(now);
        }
        is_due
    }

    pub(super) fn handle_dialled(&mut self, now: Duration, outcome: Result<ClientConfig, String>) {
        let Some(outage) = &mut self.outage else { return };
        match outcome {
            Ok(config) => {
                outage.dials_at = Some(now + LOGIN_TIMEOUT);
                self.login = ClientConnection::new(now, config);
            }
            Err(problem) => (outage.dials_at, outage.problem) = (Some(now + RETRY_PAUSE), problem),
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        let of_outage = self.outage.iter().flat_map(|it| it.dials_at.into_iter().chain([it.gives_up_at]));
        of_outage.chain(self.login.poll_timeout()).chain(self.session.poll_timeout()).min()
    }

    /// Never `LinkLost`.
    pub(super) fn poll_event(&mut self, now: Duration) -> Option<SessionEvent> {
        let event: SessionEvent = self.advance_login(now).or_else(|| self.advance_session(now))?;
        if let SessionEvent::Closed | SessionEvent::Failed(_) = event {
            (self.has_ended, self.outage) = (true, None);
        }
        Some(event)
    }

    /// Returns the line's last event if the login has failed for good.
    fn advance_login(&mut self, now: Duration) -> Option<SessionEvent> {
        while let Some(event) = self.login.poll_event() {
            match (event, &mut self.outage) {
                (ClientEvent::Connected { server_properties }, outage) => {
                    outage.iter_mut().for_each(|it| it.dials_at = None);
                    let offers: bool = server_properties.has_capability(SESSIONS_CAPABILITY);
                    let link: ClientConnection = std::mem::replace(&mut self.login, closed(now));
                    match *self.offers_sessions.get_or_insert(offers) && self.wants_session {
                        true => self.session.connect(link),
                        false => self.session.connect_plain(link),
                    }
                }
                (ClientEvent::Ended(end), Some(outage)) => {
                    (outage.dials_at, outage.problem) = (Some(now + RETRY_PAUSE), end.to_string());
                }
                (ClientEvent::Ended(end), None) if !self.has_ended => {
                    return Some(SessionEvent::of_end(&end, self.login.close_cause()));
                }
                _ => {}
            }
        }
        let Outage { problem, .. } = self.outage.take_if(|it| now >= it.gives_up_at)?;
        self.session.disconnect();
        self.login = closed(now);
        let text: String = format!("no primary for {RESUME_TIMEOUT:?}: {problem}");
        Some(SessionEvent::Failed(Fault { code: ReplyCode::ConnectionForced, text, cause: MethodId::NONE }))
    }

    fn advance_session(&mut self, now: Duration) -> Option<SessionEvent> {
        loop {
            match self.session.poll_event(now)? {
                _ if self.has_ended => {}
                SessionEvent::LinkLost(end) => {
                    // The first attempt starts at once.
                    let pause: Duration = if self.outage.is_some() { RETRY_PAUSE } else { Duration::ZERO };
                    let gives_up_at: Duration = self.outage.as_ref().map_or(now + RESUME_TIMEOUT, |it| it.gives_up_at);
                    self.outage = Some(Outage { gives_up_at, dials_at: Some(now + pause), problem: end.to_string() });
                }
                attached @ SessionEvent::Attached { .. } => {
                    self.outage = None;
                    return Some(attached);
                }
                event => return Some(event),
            }
        }
    }
}

impl std::fmt::Debug for Line {
    /// Omits the session's secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Line").field("offers_sessions", &self.offers_sessions).finish_non_exhaustive()
    }
}

/// A placeholder for the time without a socket.
fn closed(now: Duration) -> ClientConnection {
    let mut connection = ClientConnection::new(now, ClientConfig::default());
    connection.handle_eof();
    while connection.poll_event().is_some() {}
    connection
}
