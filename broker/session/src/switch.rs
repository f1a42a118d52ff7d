//! Presents the sessions at several brokers as one. Each request goes to the broker that has its queue or exchange, on a channel
//! of the same number. A confirm, an acknowledgement and a prefetch limit all pass through, and a broker has a consumer only
//! while the client has.
//!
//! `requests` handles the client's side, `replies` the brokers', and `channel` translates their numbers. The caller opens and
//! closes the sessions, and carries out [`Switch::poll_output`] until it returns `None`.

mod channel;
mod replies;
mod requests;

use std::collections::{BTreeMap, VecDeque};

use understudy_protocol::{ChannelId, MethodId, ReplyCode};
use understudy_record::ShortStr;

use self::channel::Channel;
use crate::event::{Fault, Request, SessionEvent};

/// Requests that wait for their channel, above which the switch is full.
const MAX_WAITING_BYTES: usize = 256 << 10;

/// One of the brokers behind a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerId(usize);

impl BrokerId {
    /// The broker to which the client has connected.
    pub const HOME: Self = Self(0);

    /// Brokers are numbered in the order in which they were added, after the home.
    pub const fn at(position: usize) -> Self {
        Self(position)
    }

    pub const fn position(self) -> usize {
        self.0
    }
}

/// What a session hands over when it learns that its virtual host has proxies.
#[derive(Debug)]
pub struct Unrouted {
    /// Every proxy's name starts with one of these.
    pub prefixes: Vec<ShortStr>,
    /// Those submitted so far.
    pub requests: Vec<(ChannelId, Request)>,
}

#[derive(Debug)]
pub enum Output {
    /// The request may name a queue or an exchange. Its channel waits for [`Switch::forward`] or [`Switch::refuse`].
    Route(ChannelId, Request),
    ToBroker(BrokerId, ChannelId, Request),
    /// `Failed` means that the caller has to end all sessions.
    ToClient(SessionEvent),
}

#[derive(Debug, Default)]
struct Broker {
    /// Begins its error texts. Empty for the home.
    label: String,
    is_blocked: bool,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Switch {
    brokers: Vec<Broker>,
    channels: BTreeMap<ChannelId, Channel>,
    /// The first of these waits for its channel, and nothing overtakes it.
    waiting: VecDeque<(ChannelId, Request)>,
    waiting_bytes: usize,
    /// A session has ended, so no answer is awaited.
    is_broken: bool,
    takes_deliveries: bool,
    generated_tags: u64,
    output: VecDeque<Output>,
}

impl Default for Switch {
    fn default() -> Self {
        let (channels, waiting, waiting_bytes, is_broken, generated_tags, output) = Default::default();
        let (brokers, takes_deliveries) = (vec![Broker::default()], true);
        Self { brokers, channels, waiting, waiting_bytes, is_broken, takes_deliveries, generated_tags, output }
    }
}

impl Switch {
    pub fn add_upstream(&mut self, name: &str) -> BrokerId {
        self.brokers.push(Broker { label: format!("upstream '{name}': "), is_blocked: false });
        BrokerId(self.brokers.len() - 1)
    }

    pub fn submit(&mut self, id: ChannelId, request: Request) {
        self.waiting_bytes += request.bytes();
        self.waiting.push_back((id, request));
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        while self.output.is_empty() && self.handle_next_request() {}
        self.output.pop_front()
    }

    /// Sends the requests one after the other, each when the previous one has succeeded. `main` is the position of the
    /// one that stands for the client's request. The client gets only its reply.
    pub fn forward(&mut self, id: ChannelId, steps: Vec<(BrokerId, Request)>, main: usize) {
        let Some(channel) = self.channels.get_mut(&id).filter(|channel| !channel.is_closing()) else { return };
        match steps.iter().find(|(broker, _)| *broker != BrokerId::HOME) {
            Some(_) if channel.is_transactional() => {
                let text: &str = "a channel in transaction mode cannot use a proxy; use publisher confirms";
                self.refuse(id, ReplyCode::PreconditionFailed, text);
            }
            Some((_, Request::Publish(publish))) if publish.immediate => {
                self.refuse(id, ReplyCode::NotImplemented, "a message for a proxy cannot be immediate");
            }
            _ => {
                channel.plan(steps, main);
                self.run_steps(id);
            }
        }
    }

    /// Closes the channel, or fails altogether if the code is a connection error.
    pub fn refuse(&mut self, id: ChannelId, code: ReplyCode, text: &str) {
        let cause: MethodId = self.channels.get(&id).map_or(MethodId::NONE, Channel::cause);
        self.fail_channel(id, Fault::new(code, cause, text));
    }

    /// Messages that need an acknowledgement are no longer passed on, and gets are no longer answered.
    pub fn stop_deliveries(&mut self) {
        self.takes_deliveries = false;
        self.channels.values_mut().for_each(Channel::forget_get);
    }

    /// Whether every request has reached its broker.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && (self.is_broken || !self.channels.values().any(Channel::is_busy))
    }

    pub fn has_waiting_requests(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.waiting_bytes >= MAX_WAITING_BYTES
    }

    /// The memory of the requests that have not reached their broker.
    pub fn buffered_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub fn awaits_settlements(&self) -> bool {
        self.channels.values().any(Channel::awaits_settlements)
    }

    pub fn awaits_confirms(&self) -> bool {
        !self.is_idle() || self.channels.values().any(Channel::awaits_confirms)
    }

    fn fail_channel(&mut self, id: ChannelId, fault: Fault) {
        if fault.code.is_hard() {
            return self.fail(fault);
        }
        if self.channels.get_mut(&id).is_some_and(Channel::note_failure) {
            self.send_to_client(SessionEvent::ChannelFailed(id, fault));
        }
        self.close_channel(id);
    }

    fn fail(&mut self, fault: Fault) {
        self.is_broken = true;
        self.send_to_client(SessionEvent::Failed(fault));
    }

    /// Each broker requeues its own deliveries.
    fn close_channel(&mut self, id: ChannelId) {
        let Some(channel) = self.channels.get_mut(&id) else { return };
        self.output.extend(channel.close_legs().map(|broker| Output::ToBroker(broker, id, Request::CloseChannel)));
        if channel.is_closed() {
            let is_awaited: bool = channel.is_close_awaited();
            self.channels.remove(&id);
            self.output.extend(is_awaited.then_some(Output::ToClient(SessionEvent::ChannelClosed(id))));
        }
    }

    fn send_to_client(&mut self, event: SessionEvent) {
        self.output.push_back(Output::ToClient(event));
    }
}
