//! A proxy's line to one broker: a plain connection, or a session that outlasts its connections and the upstream's primary.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, ClientEnd, ClientEvent, FieldValue, HeaderTooLarge, Method, MethodId,
    Publish, PublishRef, ReplyCode,
};
use understudy_record::ShortStr;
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
    /// With a session, this is only the connection that is logging in, or else a closed one.
    connection: ClientConnection,
    /// Until it is known whether the broker offers sessions.
    secret: Option<[u8; 32]>,
    session: Option<Box<Resumable>>,
}

struct Resumable {
    session: Session,
    /// The open channels. For one that is closing, the reply code and text with which it will be reported.
    channels: BTreeMap<ChannelId, Option<(u16, ShortStr)>>,
    outage: Option<Outage>,
    has_ended: bool,
    cause: MethodId,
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
        Self { connection: ClientConnection::new(now, config), secret, session: None }
    }

    /// For the input, output and timers of the current socket.
    pub(super) fn connection(&mut self) -> &mut ClientConnection {
        self.session.as_mut().and_then(|it| it.session.link()).unwrap_or(&mut self.connection)
    }

    /// Not before its `Connected` event has been polled, because a session must attach before any channel opens.
    pub(super) fn is_open(&self) -> bool {
        self.session.as_ref().map_or(self.connection.is_open() && self.secret.is_none(), |it| !it.has_ended)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.session.as_ref().map_or(self.connection.is_closed(), |it| it.has_ended)
    }

    pub(super) fn close_cause(&self) -> MethodId {
        self.session.as_ref().map_or(self.connection.close_cause(), |it| it.cause)
    }

    /// The memory of the requests that a session keeps, and whether it has no room for more.
    pub(super) fn kept(&self) -> (usize, bool) {
        self.session.as_ref().map_or((0, false), |it| (it.session.buffered_bytes(), it.session.is_full()))
    }

    pub(super) fn open_channel(&mut self, id: ChannelId) {
        match &mut self.session {
            Some(it) => it.session.submit(id, Request::OpenChannel),
            None => self.connection.open_channel(id),
        }
    }

    /// Does nothing unless the channel is open.
    pub(super) fn close_channel(&mut self, id: ChannelId) {
        let Some(it) = &mut self.session else { return self.connection.close_channel(id) };
        if let Some(closing @ None) = it.channels.get_mut(&id) {
            *closing = Some((ReplyCode::ReplySuccess.number(), ShortStr::EMPTY));
            it.session.submit(id, Request::CloseChannel);
        }
    }

    pub(super) fn send_method(&mut self, id: ChannelId, method: &Method) {
        match &mut self.session {
            Some(it) => it.submit(id, Request::Method(method.clone())),
            None => self.connection.send_method(id, method),
        }
    }

    pub(super) fn publish(&mut self, id: ChannelId, it: Publish) -> Result<(), HeaderTooLarge> {
        if let Some(resumable) = &mut self.session {
            resumable.submit(id, Request::Publish(it));
            return Ok(());
        }
        let (exchange, routing_key) = (it.exchange.as_bytes(), it.routing_key.as_bytes());
        let (mandatory, properties, body) = (it.mandatory, it.properties.as_bytes(), &it.body);
        self.connection.publish(id, &PublishRef { exchange, routing_key, mandatory, properties, body })
    }

    /// Understudy does not count the requeues of a forced close against delivery limits.
    pub(super) fn close(&mut self, now: Duration, is_forced: bool) {
        let code = if is_forced { ReplyCode::ConnectionForced } else { ReplyCode::ReplySuccess };
        match &mut self.session {
            Some(it) if is_forced => it.session.close_unasked(),
            Some(it) => it.session.close(),
            None => self.connection.close_with(now, code, "the client has gone"),
        }
    }

    /// Returns `true` once for each attempt to resume.
    pub(super) fn wants_connection(&mut self, now: Duration) -> bool {
        let is_due: bool = self.outage().is_some_and(|it| it.dials_at.take_if(|at| now >= *at).is_some());
        if is_due {
            self.connection.handle_eof();
            while self.connection.poll_event().is_some() {}
        }
        is_due
    }

    pub(super) fn handle_dialled(&mut self, now: Duration, outcome: Result<ClientConfig, String>) {
        let Some(outage) = self.outage() else { return };
        match outcome {
            Ok(config) => {
                outage.dials_at = Some(now + LOGIN_TIMEOUT);
                self.connection = ClientConnection::new(now, config);
            }
            Err(problem) => (outage.dials_at, outage.problem) = (Some(now + RETRY_PAUSE), problem),
        }
    }

    /// The timers of a session's link are not included, because only [`Self::connection`] reaches it.
    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        let outage = self.session.as_ref().and_then(|it| it.outage.as_ref());
        let of_outage = outage.into_iter().flat_map(|it| it.dials_at.into_iter().chain([it.gives_up_at]));
        of_outage.chain(self.connection.poll_timeout()).min()
    }

    pub(super) fn poll_event(&mut self, now: Duration) -> Option<ClientEvent> {
        if self.session.is_none() {
            let event: ClientEvent = self.connection.poll_event()?;
            if let ClientEvent::Connected { .. } = event {
                self.start_session(now);
            }
            return Some(event);
        }
        let it: &mut Resumable = self.session.as_mut()?;
        while let Some((event, outage)) = self.connection.poll_event().zip(it.outage.as_mut()) {
            match event {
                ClientEvent::Connected { .. } => {
                    outage.dials_at = None;
                    it.session.connect(std::mem::replace(&mut self.connection, closed(now)));
                }
                ClientEvent::Ended(end) => {
                    (outage.dials_at, outage.problem) = (Some(now + RETRY_PAUSE), end.to_string())
                }
                _ => {}
            }
        }
        it.poll_event(now)
    }

    fn start_session(&mut self, now: Duration) {
        let capabilities = self.connection.server_properties().get("capabilities").and_then(FieldValue::as_table);
        let is_offered: bool = capabilities.and_then(|it| it.get(SESSIONS_CAPABILITY)?.as_bool()) == Some(true);
        let Some(secret) = self.secret.take().filter(|_| is_offered) else { return };
        let mut session =
            Session::new(SessionConfig { secret, timeout: SESSION_TIMEOUT, max_buffered_bytes: SESSION_BYTES });
        session.connect(std::mem::replace(&mut self.connection, closed(now)));
        let channels = BTreeMap::new();
        self.session =
            Some(Box::new(Resumable { session, channels, outage: None, has_ended: false, cause: MethodId::NONE }));
    }

    fn outage(&mut self) -> Option<&mut Outage> {
        self.session.as_mut()?.outage.as_mut()
    }
}

impl Resumable {
    fn submit(&mut self, id: ChannelId, request: Request) {
        if let Some(None) = self.channels.get(&id) {
            self.session.submit(id, request);
        }
    }

    /// Reports what a plain connection would.
    fn poll_event(&mut self, now: Duration) -> Option<ClientEvent> {
        if let Some(Outage { problem, .. }) = self.outage.take_if(|it| now >= it.gives_up_at) {
            self.session.disconnect();
            let text: String = format!("no primary for {RESUME_TIMEOUT:?}: {problem}");
            return Some(self.fail(&Fault { code: ReplyCode::ConnectionForced, text, cause: MethodId::NONE }));
        }
        loop {
            return Some(match self.session.poll_event(now)? {
                _ if self.has_ended => continue,
                SessionEvent::Attached { .. } => {
                    self.outage = None;
                    continue;
                }
                SessionEvent::LinkLost(end) => {
                    // The first attempt starts at once.
                    let pause: Duration = if self.outage.is_some() { RETRY_PAUSE } else { Duration::ZERO };
                    let gives_up_at: Duration = self.outage.as_ref().map_or(now + RESUME_TIMEOUT, |it| it.gives_up_at);
                    self.outage = Some(Outage { gives_up_at, dials_at: Some(now + pause), problem: end.to_string() });
                    continue;
                }
                SessionEvent::ChannelOpened(id) => {
                    self.channels.insert(id, None);
                    ClientEvent::ChannelOpened(id)
                }
                SessionEvent::ChannelFailed(channel, fault) => {
                    let (code, text) = (fault.code.number(), fault.code.text(&fault.text));
                    // A close that was submitted is still answered, and the channel's number is in use until then.
                    if let Some(Some(closing)) = self.channels.get_mut(&channel) {
                        *closing = (code, text);
                        continue;
                    }
                    self.channels.remove(&channel);
                    ClientEvent::ChannelClosed { channel, code, text }
                }
                SessionEvent::ChannelClosed(channel) => {
                    let Some((code, text)) = self.channels.remove(&channel).flatten() else { continue };
                    ClientEvent::ChannelClosed { channel, code, text }
                }
                SessionEvent::Method(id, method) => ClientEvent::Method(id, method),
                SessionEvent::Delivery(id, delivery) => ClientEvent::Delivery(id, delivery),
                SessionEvent::GotMessage(id, message) => ClientEvent::GotMessage(id, message),
                SessionEvent::Return(id, returned) => ClientEvent::Return(id, returned),
                SessionEvent::Blocked { reason } => ClientEvent::Blocked { reason },
                SessionEvent::Unblocked => ClientEvent::Unblocked,
                SessionEvent::Closed => {
                    (self.has_ended, self.outage) = (true, None);
                    ClientEvent::Ended(ClientEnd::ByUs)
                }
                SessionEvent::Failed(fault) => self.fail(&fault),
            });
        }
    }

    fn fail(&mut self, fault: &Fault) -> ClientEvent {
        (self.has_ended, self.outage, self.cause) = (true, None, fault.cause);
        ClientEvent::Ended(ClientEnd::ByServer { code: fault.code.number(), text: fault.code.text(&fault.text) })
    }
}

impl std::fmt::Debug for Line {
    /// Omits the session's secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Line").field("has_session", &self.session.is_some()).finish_non_exhaustive()
    }
}

/// A placeholder for the time without a socket.
fn closed(now: Duration) -> ClientConnection {
    let mut connection = ClientConnection::new(now, ClientConfig::default());
    connection.handle_eof();
    while connection.poll_event().is_some() {}
    connection
}
