//! Serves one client's connection from its own broker, the *home*, and from upstream brokers. The proxy stores nothing.
//!
//! The caller takes each [`Request`] from [`Proxy::advance`], decides where it belongs, and answers with [`Proxy::forward`] or
//! [`Proxy::refuse`]. `switched` serves a direct client through a [`Switch`]. A gateway has its own switch, and `tunnel` passes
//! one of its connections on to one upstream. `line` hides an upstream's failover.

mod line;
mod switched;
mod tunnel;

use std::time::Duration;

use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, Method, MethodId, Publish, ReplyCode, ServerConnection, connection,
};
pub use understudy_session::switch::BrokerId;
use understudy_session::switch::Switch;
use understudy_session::{Fault, SessionEvent};

use self::line::Line;

/// A request that may name a queue or an exchange.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Method(Method),
    Publish(Publish),
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Proxy {
    client: ServerConnection,
    lines: Vec<Line>,
    /// `None` in a tunnel.
    switch: Option<Switch>,
    stage: Stage,
    /// The client has not asked for the end of its connection, and is not at fault.
    is_forced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Serving,
    /// The home has admitted a tunnel, which has no upstream yet.
    Admitted,
    /// The client's connection has ended. A switch still sends its last requests, and a tunnel drops them.
    Finishing,
    Closing,
}

impl Proxy {
    /// `client` has sent `connection.open`, which the home answers.
    pub fn new(now: Duration, client: ServerConnection, home: ClientConfig) -> Self {
        Self { switch: Some(Switch::default()), ..Self::tunnel(now, client, home) }
    }

    /// Like [`Self::new`], for a connection that belongs to one upstream altogether, and may carry a session there. The home
    /// only admits and ends it. Add the upstream when [`Self::wants_upstream`].
    pub fn tunnel(now: Duration, mut client: ServerConnection, home: ClientConfig) -> Self {
        client.config_mut().whole_body_bytes = u64::MAX;
        Self { client, lines: vec![Line::new(now, home, None)], switch: None, stage: Stage::Serving, is_forced: false }
    }

    /// Returns `true` once, when the home has admitted a tunnel.
    pub fn wants_upstream(&mut self) -> bool {
        let is_due: bool = self.stage == Stage::Admitted;
        if is_due {
            self.stage = Stage::Serving;
        }
        is_due
    }

    /// Starts a connection to an upstream. Requests for it wait until that is open.
    pub fn add_upstream(&mut self, now: Duration, name: &str, config: ClientConfig) -> BrokerId {
        self.add_line(name, Line::new(now, config, None))
    }

    /// Like [`Self::add_upstream`], with a session if the upstream offers one. `secret` must come from the operating system's
    /// random generator. The caller must also poll [`Self::wants_connection`].
    pub fn add_resumable(&mut self, now: Duration, name: &str, config: ClientConfig, secret: [u8; 32]) -> BrokerId {
        self.add_line(name, Line::new(now, config, Some(secret)))
    }

    /// The next upstream whose socket is to be replaced. Answer with [`Self::handle_dialled`].
    pub fn wants_connection(&mut self, now: Duration) -> Option<BrokerId> {
        self.lines.iter_mut().position(|line| line.wants_connection(now)).map(BrokerId::at)
    }

    pub fn handle_dialled(&mut self, now: Duration, broker: BrokerId, outcome: Result<ClientConfig, String>) {
        self.lines[broker.position()].handle_dialled(now, outcome);
    }

    /// The memory of the requests that sessions keep until they have taken effect, and whether one has no room for more.
    pub fn kept_requests(&self) -> (usize, bool) {
        self.lines.iter().map(Line::kept).fold((0, false), |all, it| (all.0 + it.0, all.1 || it.1))
    }

    pub fn client(&mut self) -> &mut ServerConnection {
        &mut self.client
    }

    /// In the order in which they were added, the home first.
    pub fn brokers(&mut self) -> impl Iterator<Item = &mut ClientConnection> {
        self.lines.iter_mut().map(Line::connection)
    }

    /// One of [`Self::brokers`], and whether its session is resuming. It must then be read, even if the client does not read.
    pub fn broker(&mut self, broker: BrokerId) -> (&mut ClientConnection, bool) {
        let line: &mut Line = &mut self.lines[broker.position()];
        let is_resuming: bool = line.is_resuming();
        (line.connection(), is_resuming)
    }

    /// Whether the client's events have all been handled, so that more may be read.
    pub fn wants_requests(&self) -> bool {
        !self.switch.as_ref().is_some_and(Switch::has_waiting_requests)
    }

    /// Whether every connection is closed. Their last output may still have to be written.
    pub fn has_ended(&self) -> bool {
        self.client.is_closed() && self.lines.iter().all(Line::is_closed)
    }

    pub fn poll_timeout(&self) -> Option<Duration> {
        self.lines.iter().filter_map(Line::poll_timeout).chain(self.client.poll_timeout()).min()
    }

    pub fn handle_timeout(&mut self, now: Duration) {
        self.client.handle_timeout(now);
        self.brokers().for_each(|connection| connection.handle_timeout(now));
    }

    /// Handles everything that needs no decision, and returns the next request that does. Call it until it returns `None`.
    pub fn advance(&mut self, now: Duration) -> Option<(ChannelId, Request)> {
        loop {
            let mut has_work: bool = false;
            let request = match self.switch {
                Some(_) => self.step_switched(now, &mut has_work),
                None => self.step_tunnel(now, &mut has_work),
            };
            if self.stage == Stage::Closing && self.lines.iter().all(Line::is_closed) {
                self.client.connection_closed();
            }
            if request.is_some() || !has_work {
                return request;
            }
        }
    }

    /// Sends the requests one after the other, each when the previous one has succeeded. `main` is the position of the
    /// one that stands for the client's request. The client gets only its reply.
    pub fn forward(&mut self, _now: Duration, id: ChannelId, steps: Vec<(BrokerId, Request)>, main: usize) {
        let steps = steps.into_iter().map(|(broker, request)| match request {
            Request::Method(method) => (broker, understudy_session::Request::Method(method)),
            Request::Publish(publish) => (broker, understudy_session::Request::Publish(publish)),
        });
        match &mut self.switch {
            Some(switch) => switch.forward(id, steps.collect(), main),
            None => steps.for_each(|(broker, request)| self.lines[broker.position()].submit(id, request)),
        }
    }

    /// Closes the channel, or the connection if the code is a connection error or this is a tunnel.
    pub fn refuse(&mut self, now: Duration, id: ChannelId, code: ReplyCode, text: &str) {
        match &mut self.switch {
            Some(switch) => switch.refuse(id, code, text),
            None => {
                self.stage = if self.stage == Stage::Closing { Stage::Closing } else { Stage::Finishing };
                self.close_client(now, &Fault { code, text: text.to_owned(), cause: MethodId::NONE });
            }
        }
    }

    fn add_line(&mut self, name: &str, line: Line) -> BrokerId {
        self.switch.iter_mut().for_each(|switch| _ = switch.add_upstream(name));
        self.lines.push(line);
        BrokerId::at(self.lines.len() - 1)
    }

    fn poll_lines(&mut self, now: Duration) -> Option<(BrokerId, SessionEvent)> {
        self.lines.iter_mut().enumerate().find_map(|(at, line)| Some((BrokerId::at(at), line.poll_event(now)?)))
    }

    fn send_to_client(&mut self, now: Duration, event: SessionEvent) {
        if let SessionEvent::Failed(fault) = &event {
            self.close_client(now, fault);
        } else if let Err(error) = event.send_to(&mut self.client) {
            let text: String = format!("{error}: reconnect with a larger frame_max");
            self.client.close_connection(now, ReplyCode::FrameError, &text, MethodId::NONE);
        }
    }

    fn close_client(&mut self, now: Duration, Fault { code, text, cause }: &Fault) {
        self.is_forced |= *code == ReplyCode::ConnectionForced;
        self.client.close_connection(now, *code, text, *cause);
        self.client.refuse_close(*code, text);
    }

    fn update_secret(&mut self, update: connection::UpdateSecret) {
        let request = understudy_session::Request::Method(update.into());
        self.lines[BrokerId::HOME.position()].submit(ChannelId::CONNECTION, request);
    }

    fn close_lines(&mut self, now: Duration) {
        self.stage = Stage::Closing;
        self.lines.iter_mut().for_each(|line| line.close(now, self.is_forced));
    }
}
