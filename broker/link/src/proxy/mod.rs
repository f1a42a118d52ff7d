//! Serves one client's connection from its own broker, the *home*, and from upstream brokers. Each request goes to the broker
//! that has its queue or exchange, on a channel of the same number. The proxy stores nothing: a confirm, an acknowledgement and
//! a prefetch limit all pass through, and an upstream has a consumer only while the client has.
//!
//! The caller takes each [`Request`] from [`Proxy::advance`], decides where it belongs, and answers with [`Proxy::forward`] or
//! [`Proxy::refuse`]. `requests` handles the client's side, `replies` the brokers', `channel` translates their numbers, and `line`
//! hides an upstream's failover.

mod channel;
mod line;
mod replies;
mod requests;

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, Event, Method, MethodId, Publish, ReplyCode, ServerConnection,
};

use self::channel::Channel;
use self::line::Line;

/// One of a proxy's broker connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerId(usize);

impl BrokerId {
    pub const HOME: Self = Self(0);
}

/// A request that names a queue or an exchange.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Method(Method),
    Publish(Publish),
}

#[derive(Debug)]
struct Broker {
    /// Begins its error texts. Empty for the home.
    label: String,
    line: Line,
    is_blocked: bool,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Proxy {
    client: ServerConnection,
    brokers: Vec<Broker>,
    channels: BTreeMap<ChannelId, Channel>,
    /// The client's next event, if it has to wait for its channel. Nothing overtakes it.
    waiting: Option<Event>,
    /// The client's connection has ended, and those to the brokers are closing.
    is_closing: bool,
    /// The proxy has closed the client's connection with 320, which is not the client's fault.
    is_forced: bool,
}

impl Proxy {
    /// `client` has sent `connection.open`, which the home answers.
    pub fn new(now: Duration, mut client: ServerConnection, home: ClientConfig) -> Self {
        client.config_mut().whole_body_bytes = u64::MAX;
        let mut proxy = Self {
            client,
            brokers: Vec::new(),
            channels: BTreeMap::new(),
            waiting: None,
            is_closing: false,
            is_forced: false,
        };
        proxy.add_broker(String::new(), Line::new(now, home, None));
        proxy
    }

    /// Starts a connection to an upstream. Requests for it wait until that is open.
    pub fn add_upstream(&mut self, now: Duration, name: &str, config: ClientConfig) -> BrokerId {
        self.add_broker(format!("upstream '{name}': "), Line::new(now, config, None))
    }

    /// Like [`Self::add_upstream`], with a session if the upstream offers one. `secret` must come from the operating system's
    /// random generator. The caller must also poll [`Self::wants_connection`], and the timeouts of [`Self::brokers`].
    pub fn add_resumable(&mut self, now: Duration, name: &str, config: ClientConfig, secret: [u8; 32]) -> BrokerId {
        self.add_broker(format!("upstream '{name}': "), Line::new(now, config, Some(secret)))
    }

    /// The next upstream whose socket is to be replaced. Answer with [`Self::handle_dialled`].
    pub fn wants_connection(&mut self, now: Duration) -> Option<BrokerId> {
        self.brokers.iter_mut().position(|broker| broker.line.wants_connection(now)).map(BrokerId)
    }

    pub fn handle_dialled(&mut self, now: Duration, broker: BrokerId, outcome: Result<ClientConfig, String>) {
        self.brokers[broker.0].line.handle_dialled(now, outcome);
    }

    /// The memory of the requests that sessions keep until they have taken effect, and whether one has no room for more.
    pub fn kept_requests(&self) -> (usize, bool) {
        self.brokers.iter().map(|broker| broker.line.kept()).fold((0, false), |all, it| (all.0 + it.0, all.1 || it.1))
    }

    pub fn client(&mut self) -> &mut ServerConnection {
        &mut self.client
    }

    /// In the order in which they were added, the home first.
    pub fn brokers(&mut self) -> impl Iterator<Item = &mut ClientConnection> {
        self.brokers.iter_mut().map(|broker| broker.line.connection())
    }

    /// Whether the client's events have all been handled, so that more may be read.
    pub fn wants_requests(&self) -> bool {
        self.waiting.is_none()
    }

    /// Whether every connection is closed. Their last output may still have to be written.
    pub fn has_ended(&self) -> bool {
        self.client.is_closed() && self.brokers.iter().all(|broker| broker.line.is_closed())
    }

    pub fn poll_timeout(&self) -> Option<Duration> {
        let of_brokers = self.brokers.iter().filter_map(|broker| broker.line.poll_timeout());
        of_brokers.chain(self.client.poll_timeout()).min()
    }

    pub fn handle_timeout(&mut self, now: Duration) {
        self.client.handle_timeout(now);
        self.brokers().for_each(|connection| connection.handle_timeout(now));
    }

    /// Handles everything that needs no decision, and returns the next request that does. Call it until it returns `None`.
    pub fn advance(&mut self, now: Duration) -> Option<(ChannelId, Request)> {
        self.handle_replies(now);
        let request = self.next_request(now);
        // A session does its pending work, such as a close, only when it is polled.
        if request.is_none() && self.is_closing {
            self.handle_replies(now);
        }
        request
    }

    /// Sends the requests one after the other, each when the previous one has succeeded. `main` is the position of the
    /// one that stands for the client's request. The client gets only its reply.
    pub fn forward(&mut self, now: Duration, id: ChannelId, steps: Vec<(BrokerId, Request)>, main: usize) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        if channel.is_transactional() && steps.iter().any(|(broker, _)| *broker != BrokerId::HOME) {
            let text = "a channel in transaction mode cannot use a proxy; use publisher confirms";
            return self.refuse(now, id, ReplyCode::PreconditionFailed, text);
        }
        channel.plan(steps, main);
        self.run_steps(now, id);
    }

    /// Closes the channel, or the connection if the code is a connection error.
    pub fn refuse(&mut self, now: Duration, id: ChannelId, code: ReplyCode, text: &str) {
        let cause = self.channels.get(&id).map_or(MethodId::NONE, Channel::cause);
        if code.is_hard() {
            self.close_client(now, code, text, cause);
        } else {
            self.client.fail_channel(id, code, text, cause);
            self.close_channel(id);
        }
    }

    fn close_client(&mut self, now: Duration, code: ReplyCode, text: &str, cause: MethodId) {
        self.is_forced |= code == ReplyCode::ConnectionForced;
        self.client.close_connection(now, code, text, cause);
    }

    fn add_broker(&mut self, label: String, line: Line) -> BrokerId {
        self.brokers.push(Broker { label, line, is_blocked: false });
        BrokerId(self.brokers.len() - 1)
    }

    /// Each broker requeues its own deliveries.
    fn close_channel(&mut self, id: ChannelId) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        channel.begin_close().for_each(|broker| self.brokers[broker.0].line.close_channel(id));
        if channel.is_closed() {
            self.channels.remove(&id);
            self.client.channel_closed(id);
        }
    }
}
