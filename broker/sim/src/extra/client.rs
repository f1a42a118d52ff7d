//! Connects one application to whichever set serves its virtual host, with or without a session. The link breaks at random. When
//! the connection or session ends, a new application takes the place of the old one.

use std::fmt;
use std::time::Duration;

use rand::Rng;
use understudy_core::{ConnectionId, RESUME_GRACE};
use understudy_protocol::{ChannelId, ClientConfig, ReplyCode};
use understudy_record::Epoch;
use understudy_session::{Request, Session, SessionConfig, SessionEvent};

use super::{Context, Phase};
use crate::group::primary_core;
use crate::links::pipe::{Pipe, config};
use crate::report::Situation;
use crate::sessions::{Endpoint, Polled, brief, brief_request};
use crate::world::World;

const CHANNEL: ChannelId = ChannelId(1);

/// Above the numbers of the other applications' connections.
const FIRST_CONNECTION: u64 = 1 << 41;

/// The user of one channel.
pub(crate) trait Application: Sized {
    type Role: Copy + fmt::Debug;
    type Settings;
    type Ledger;

    const NAME: &'static str;
    const SESSION_TIMEOUT: Duration;

    /// Precedes the first start on each connection or session.
    fn declare(cx: &mut Context<Self>);

    /// The channel has opened.
    fn start(role: Self::Role, cx: &mut Context<Self>) -> Self;

    fn act(&mut self, cx: &mut Context<Self>);

    fn handle(&mut self, event: SessionEvent, source: Source, cx: &mut Context<Self>) -> Result<(), String>;

    fn awaited(&self, cx: &Context<Self>) -> Option<String>;

    /// What the report counts for a resume.
    fn resumed(&self, has_moved: bool) -> Option<Situation>;

    /// Whether it abandons its session now.
    fn crashes(&self, _: &mut Context<Self>) -> bool {
        false
    }

    fn connects_after_checks(_: Self::Role) -> bool {
        false
    }
}

/// Where an event comes from.
#[derive(Clone, Copy)]
pub(crate) struct Source {
    pub(crate) is_session: bool,
    /// The broker has not been deposed.
    pub(crate) is_primary: bool,
    /// By the broker's clock. Without a link it is the latest possible time.
    pub(crate) wall_ms: u64,
}

pub(crate) struct Client<A: Application> {
    role: A::Role,
    has_session: bool,
    endpoint: Endpoint,
    has_connected: bool,
    /// `None` until the first channel is open.
    application: Option<A>,
    link: Option<Link>,
    away_until: Duration,
    /// The set on which the session was last attached, and when.
    attached: Option<(usize, Duration)>,
    /// From each set's Lease, when the session began.
    continuous_since: Vec<Option<Epoch>>,
    /// A set may have lost data since then, which ends sessions.
    has_seen_loss: bool,
}

struct Link {
    set: usize,
    pipe: Pipe,
    is_open: bool,
    /// Taken when the session attaches.
    opened_at: Option<Duration>,
}

impl<A: Application> Client<A> {
    pub(crate) fn new(role: A::Role, has_session: bool) -> Self {
        Self {
            role,
            has_session,
            endpoint: Endpoint::new(None),
            has_connected: false,
            application: None,
            link: None,
            away_until: Duration::ZERO,
            attached: None,
            continuous_since: Vec::new(),
            has_seen_loss: false,
        }
    }

    pub(super) fn awaited(&self, cx: &Context<A>) -> Option<String> {
        self.application.as_ref().map_or_else(|| Some("a channel".to_owned()), |it| it.awaited(cx))
    }

    pub(super) fn step(&mut self, sets: &mut [World], cx: &mut Context<A>) -> Result<(), String> {
        self.transfer(sets, cx)?;
        self.has_seen_loss |= !continuity(sets).eq(self.continuous_since.iter().copied())
            || sets.iter().filter_map(primary_core).any(|core| core.is_suspended());
        while let Some(polled) = self.endpoint.poll(cx.now) {
            match polled {
                Polled::Connected => self.handle_connected(cx),
                Polled::Event(event) => {
                    sets[0].tell(|_| format!("{self} gets {}", brief(&event)));
                    self.handle(event, sets, cx)?;
                }
            }
        }
        if self.endpoint.is_attached() {
            // Until the session is restored, the primary counts from the attach, which preceded its answer.
            self.attached = self.link.as_mut().map(|link| (link.set, link.opened_at.take().unwrap_or(cx.now)));
        }
        if let Some(application) = self.application.as_mut().filter(|_| self.endpoint.takes_requests()) {
            application.act(cx);
        }
        for request in cx.requests.drain(..) {
            sets[0].tell(|_| format!("{self} sends {}", brief_request(&request)));
            self.endpoint.submit(CHANNEL, request)?;
        }
        if cx.phase == Phase::Working && cx.rng.random_bool(0.006) {
            let longest_ms = if cx.rng.random_bool(0.1) { 2000 } else { 150 };
            self.away_until = cx.now + Duration::from_millis(cx.rng.random_range(0..longest_ms));
            self.drop_link(sets, cx)?;
        }
        if cx.phase == Phase::Working
            && self.endpoint.is_attached()
            && self.application.as_ref().is_some_and(|it| it.crashes(cx))
        {
            sets[0].tell(|_| format!("{self} crashes"));
            self.endpoint = Endpoint::new(None);
            self.drop_link(sets, cx)?;
        }
        Ok(())
    }

    fn transfer(&mut self, sets: &mut [World], cx: &mut Context<A>) -> Result<(), String> {
        let Some(Link { set, pipe, .. }) = &mut self.link else {
            self.connect(sets, cx);
            return Ok(());
        };
        let world = &mut sets[*set];
        // A deposed primary keeps its clients for a few steps.
        let stays = world.primary() == Some(pipe.place().machine) || cx.rng.random_bool(0.8);
        match self.endpoint.link().filter(|_| stays) {
            Some(connection) => pipe.transfer(world, connection),
            None => self.drop_link(sets, cx),
        }
    }

    fn connect(&mut self, sets: &[World], cx: &mut Context<A>) {
        let set = cx.rng.random_range(0..sets.len());
        let is_finished = cx.phase >= Phase::Checked && !A::connects_after_checks(self.role);
        if primary_core(&sets[set]).is_none() || is_finished || cx.now < self.away_until {
            return;
        }
        if !self.has_connected {
            let config =
                SessionConfig { secret: cx.rng.random(), timeout: A::SESSION_TIMEOUT, max_buffered_bytes: 16 << 10 };
            *self = Self {
                endpoint: Endpoint::new(self.has_session.then(|| Session::new(config))),
                continuous_since: continuity(sets).collect(),
                ..Self::new(self.role, self.has_session)
            };
        }
        let number = ConnectionId::FIRST_MOVABLE.0 + FIRST_CONNECTION + cx.new_number();
        self.link =
            Pipe::open(&sets[set], number).map(|pipe| Link { set, pipe, is_open: false, opened_at: Some(cx.now) });
        self.endpoint.connect(cx.now, ClientConfig { virtual_host: cx.vhost.to_owned(), ..config() });
    }

    fn handle_connected(&mut self, cx: &mut Context<A>) {
        self.link.iter_mut().for_each(|link| link.is_open = true);
        if !std::mem::replace(&mut self.has_connected, true) {
            cx.requests.push(Request::OpenChannel);
        }
    }

    fn handle(&mut self, event: SessionEvent, sets: &mut [World], cx: &mut Context<A>) -> Result<(), String> {
        let set = self.link.as_ref().filter(|link| link.is_open).map(|link| link.set);
        match (event, &mut self.application) {
            (SessionEvent::LinkLost(_), _) => self.drop_link(sets, cx),
            // The set has redirected the client.
            (SessionEvent::Failed(_), _) if set.is_none() => self.drop_link(sets, cx),
            (SessionEvent::Failed(fault), _) => {
                let fastest_clock =
                    sets.iter().flat_map(|set| &set.machines).map(|it| it.clock_rate).fold(0.0, f64::max);
                let is_late = self.attached.is_none_or(|(_, at)| (cx.now - at).mul_f64(fastest_clock) >= RESUME_GRACE);
                if fault.code != ReplyCode::ConnectionForced || !(is_late || self.has_seen_loss) {
                    return Err(format!("it failed without a cause: {fault:?}"));
                }
                self.endpoint = Endpoint::new(None);
                self.drop_link(sets, cx)
            }
            (SessionEvent::ChannelOpened(_), application) => {
                if application.is_none() {
                    A::declare(cx);
                }
                *application = Some(A::start(self.role, cx));
                Ok(())
            }
            // The primary has not yet reached the end of the client's previous connection.
            (SessionEvent::ChannelFailed(_, fault), _)
                if !self.has_session && fault.text.contains("another consumer uses") =>
            {
                self.drop_link(sets, cx)
            }
            (SessionEvent::ChannelFailed(_, fault), _) => Err(format!("its channel failed: {fault:?}")),
            (SessionEvent::Attached { .. }, Some(application)) => {
                cx.situations.extend(self.attached.and_then(|(before, _)| application.resumed(Some(before) != set)));
                Ok(())
            }
            (event, Some(application)) => {
                let is_primary =
                    self.link.as_ref().is_some_and(|it| sets[it.set].primary() == Some(it.pipe.place().machine));
                let machine = self.link.as_ref().map(|it| &sets[it.set].machines[it.pipe.place().machine]);
                let wall_ms: u64 = machine.map_or(u64::MAX, |it| it.wall_ms(cx.now));
                application.handle(event, Source { is_session: self.has_session, is_primary, wall_ms }, cx)
            }
            _ => Ok(()),
        }
    }

    fn drop_link(&mut self, sets: &mut [World], cx: &mut Context<A>) -> Result<(), String> {
        self.endpoint.disconnect();
        if !self.endpoint.is_session() {
            (self.has_connected, self.application) = (false, None);
            cx.requests.clear();
        }
        let Some(link) = self.link.take() else { return Ok(()) };
        sets[0].tell(|_| format!("{self} leaves its link to set {}", link.set));
        link.pipe.close(&mut sets[link.set])
    }
}

impl<A: Application> fmt::Display for Client<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {:?}", A::NAME, if self.has_session { "session" } else { "client" }, self.role)
    }
}

fn continuity(sets: &[World]) -> impl Iterator<Item = Option<Epoch>> {
    sets.iter().map(|set| set.api.lease().map(|lease| lease.continuity().since))
}
