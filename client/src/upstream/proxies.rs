//! Uses a virtual host's proxy queues and exchanges. The primary says where each request belongs. An upstream broker is reached
//! through a *tunnel*: another connection to the primary, which passes it on. The session in a tunnel is with the upstream, so
//! it outlasts a change of either primary.

mod places;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use understudy_protocol::extension::{Answer, Extension, UPSTREAM_PROPERTY};
use understudy_protocol::{ChannelId, Method, ReplyCode, basic};
use understudy_session::switch::{BrokerId, Output, Switch, Unrouted};
use understudy_session::{Request, SessionEvent};

use self::places::Places;
use super::{Failure, FailureKind, Stage, Upstream, UpstreamConfig, UpstreamEvent};

/// The longest timeout that a broker accepts for a session.
const MAX_SESSION_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Proxies {
    switch: Switch,
    /// With their upstreams' names, in the order of the switch's brokers after the home.
    tunnels: Vec<(String, Upstream)>,
    /// The requests whose routes the primary has been asked for.
    asked: BTreeMap<ChannelId, Request>,
    places: Places,
    reads_answers: bool,
    closing: Option<Closing>,
}

/// The tunnels close once the switch is idle, and then the client's own session.
#[derive(Clone, Copy)]
struct Closing {
    is_unasked: bool,
    has_closed_tunnels: bool,
    has_closed_home: bool,
}

impl Proxies {
    pub(super) fn new(Unrouted { prefixes, requests, .. }: Unrouted) -> Self {
        let mut proxies: Self = Self::default();
        proxies.places.set_prefixes(prefixes);
        requests.into_iter().for_each(|(channel, request)| proxies.submit(channel, request));
        proxies
    }

    pub(super) fn submit(&mut self, channel: ChannelId, request: Request) {
        if self.closing.is_none() {
            self.switch.submit(channel, request);
        }
    }

    pub(super) fn close(&mut self, is_unasked: bool) {
        self.stop_deliveries();
        self.closing.get_or_insert(Closing { is_unasked, has_closed_tunnels: false, has_closed_home: false });
    }

    pub(super) fn stop_deliveries(&mut self) {
        self.switch.stop_deliveries();
        self.tunnels.iter_mut().for_each(|(_, tunnel)| tunnel.stop_deliveries());
    }

    pub(super) fn awaits_settlements(&self) -> bool {
        self.switch.awaits_settlements()
    }

    pub(super) fn awaits_confirms(&self) -> bool {
        self.switch.awaits_confirms() || self.tunnels.iter().any(|(_, tunnel)| tunnel.awaits_confirms())
    }

    pub(super) fn is_full(&self) -> bool {
        self.switch.is_full() || self.tunnels.iter().any(|(_, tunnel)| tunnel.is_full())
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        let of_asked = self.asked.values().map(|it| if let Request::Publish(it) = it { it.body.len() } else { 0 });
        let of_tunnels = self.tunnels.iter().map(|(_, tunnel)| tunnel.buffered_bytes());
        self.switch.buffered_bytes() + of_asked.chain(of_tunnels).sum::<usize>()
    }

    /// Whether to read the client's own link, and the tunnels.
    pub(super) fn choose_reads(&mut self, may_read: bool) -> (bool, bool) {
        self.places.set_unread(!may_read);
        let awaits_route: bool = !self.asked.is_empty();
        let awaits_upstream: bool = !awaits_route && !self.switch.is_idle();
        (may_read || self.reads_answers && awaits_route, may_read || self.reads_answers && awaits_upstream)
    }

    /// Gives the switch one event of a tunnel, and returns whether there was any.
    fn take_tunnel_event(&mut self) -> bool {
        let mut events = (1..).zip(&mut self.tunnels).filter_map(|(at, (_, it))| Some((at, it.poll_event()?)));
        let Some((position, event)) = events.next() else { return false };
        match event {
            UpstreamEvent::Session(event) => self.switch.handle_event(BrokerId::at(position), event),
            UpstreamEvent::Failed(it) => {
                self.switch.handle_event(BrokerId::at(position), SessionEvent::Failed(it.fault))
            }
            _ => {}
        }
        true
    }
}

impl Upstream {
    /// Sets whether a link that may not be read is read all the same while a request waits for its answer, such as the route of a
    /// publish to a proxy. The caller then needs room for the deliveries before that answer.
    pub fn set_reads_answers(&mut self, reads_answers: bool) {
        self.proxies.iter_mut().for_each(|proxies| proxies.reads_answers = reads_answers);
    }

    #[inline]
    pub(super) fn tunnels(&mut self) -> impl Iterator<Item = &mut Self> {
        self.proxies.iter_mut().flat_map(|proxies| &mut proxies.tunnels).map(|(_, tunnel)| tunnel)
    }

    pub(super) fn poll_switched_event(&mut self) -> Option<UpstreamEvent> {
        while self.events.is_empty() && self.stage != Stage::Ended {
            let proxies: &mut Proxies = self.proxies.as_mut()?;
            match proxies.switch.poll_output() {
                Some(Output::Route(channel, request)) => self.route(channel, request),
                Some(Output::ToBroker(BrokerId::HOME, channel, request)) => self.session.submit(channel, request),
                Some(Output::ToBroker(broker, channel, request)) => {
                    proxies.tunnels[broker.position() - 1].1.submit(channel, request);
                }
                Some(Output::ToClient(SessionEvent::Failed(fault))) => {
                    self.session.close_unasked();
                    let is_lost: bool = fault.code == ReplyCode::ConnectionForced;
                    self.fail(Failure::new(if is_lost { FailureKind::SessionLost } else { FailureKind::Error }, fault));
                }
                Some(Output::ToClient(event)) => return Some(UpstreamEvent::Session(event)),
                None if proxies.take_tunnel_event() => {}
                None if self.continue_closing() => {}
                None => match self.poll_own_event()? {
                    UpstreamEvent::Session(event) => self.handle_own_event(event),
                    event => return Some(event),
                },
            }
        }
        self.events.pop_front()
    }

    fn route(&mut self, channel: ChannelId, request: Request) {
        let Some(proxies) = &mut self.proxies else { return };
        if let Some(upstream) = proxies.places.find(Instant::now(), &request) {
            return self.forward(channel, [(upstream, request)], 0);
        }
        let method: Method = match &request {
            Request::Method(method) => method.clone(),
            Request::Publish(it) => basic::Publish {
                exchange: it.exchange.clone(),
                routing_key: it.routing_key.clone(),
                ..Default::default()
            }
            .into(),
            Request::OpenChannel | Request::CloseChannel => return,
        };
        proxies.asked.insert(channel, request);
        self.session.submit(channel, Request::Method(Extension::Route(Box::new(method)).into()));
    }

    fn handle_own_event(&mut self, event: SessionEvent) {
        let Some(proxies) = &mut self.proxies else { return };
        let answer: Option<(ChannelId, Answer)> = match &event {
            SessionEvent::Return(channel, carrier) => Answer::decode(carrier).map(|answer| (*channel, answer)),
            SessionEvent::ChannelFailed(channel, _) | SessionEvent::ChannelClosed(channel) => {
                proxies.asked.remove(channel);
                None
            }
            _ => None,
        };
        match answer {
            Some((channel, Answer::Refused { code, text })) if proxies.asked.remove(&channel).is_some() => {
                proxies.switch.refuse(channel, code, &text);
            }
            Some((channel, Answer::Route { steps, main, prefixes })) => {
                proxies.places.set_prefixes(prefixes);
                let Some(request) = proxies.asked.remove(&channel) else { return };
                let upstream: Option<String> = steps.get(main).and_then(|(upstream, _)| upstream.clone());
                proxies.places.note(Instant::now(), &request, upstream.clone());
                match request {
                    Request::Publish(_) => self.forward(channel, [(upstream, request)], 0),
                    _ => self.forward(channel, steps.into_iter().map(|(at, it)| (at, Request::Method(it))), main),
                }
            }
            _ => proxies.switch.handle_event(BrokerId::HOME, event),
        }
    }

    fn forward(&mut self, channel: ChannelId, steps: impl IntoIterator<Item = (Option<String>, Request)>, main: usize) {
        let place = |(upstream, request): (Option<String>, Request)| {
            Ok((upstream.map_or(Ok(BrokerId::HOME), |name| self.tunnel_to(name))?, request))
        };
        let steps: std::io::Result<Vec<(BrokerId, Request)>> = steps.into_iter().map(place).collect();
        let Some(proxies) = &mut self.proxies else { return };
        match steps {
            Ok(steps) => proxies.switch.forward(channel, steps, main),
            Err(error) => {
                let text: String = format!("cannot create a session secret: {error}");
                proxies.switch.refuse(channel, ReplyCode::InternalError, &text);
            }
        }
    }

    /// Opens the tunnel at its first use.
    fn tunnel_to(&mut self, name: String) -> std::io::Result<BrokerId> {
        if let Some(at) = self.proxies.iter().flat_map(|it| &it.tunnels).position(|(known, _)| *known == name) {
            return Ok(BrokerId::at(at + 1));
        }
        let client_properties = self.config.client_properties.clone().with(UPSTREAM_PROPERTY, name.as_str());
        let mut config: UpstreamConfig = UpstreamConfig { client_properties, ..self.config.clone() };
        // The upstream keeps serving while this cluster has no primary, so its timeout has to cover that wait.
        if !config.session_timeout.is_zero() {
            config.session_timeout = config.session_timeout.max(config.resume_timeout.min(MAX_SESSION_TIMEOUT));
        }
        let mut tunnel: Self = Self::new(self.locator.clone(), config)?;
        (tunnel.is_tunnelled, tunnel.session_secret) = (true, self.session_secret);
        (tunnel.home, tunnel.virtual_host) = (self.current_set(), self.virtual_host.clone());
        let proxies: &mut Proxies = self.proxies.get_or_insert_default();
        let broker: BrokerId = proxies.switch.add_upstream(&name);
        proxies.tunnels.push((name, tunnel));
        Ok(broker)
    }

    /// Returns whether it has taken a step.
    fn continue_closing(&mut self) -> bool {
        let Some(Proxies { switch, tunnels, closing: Some(closing), .. }) = self.proxies.as_deref_mut() else {
            return false;
        };
        let close: fn(&mut Self) = if closing.is_unasked { Self::close_unasked } else { Self::close };
        if switch.is_idle() && !std::mem::replace(&mut closing.has_closed_tunnels, true) {
            tunnels.iter_mut().for_each(|(_, tunnel)| close(tunnel));
            return true;
        }
        let is_due: bool = closing.has_closed_tunnels && tunnels.iter().all(|(_, tunnel)| tunnel.has_ended());
        if !is_due || std::mem::replace(&mut closing.has_closed_home, true) {
            return false;
        }
        if closing.is_unasked {
            self.session.close_unasked()
        } else {
            self.session.close()
        }
        true
    }
}
