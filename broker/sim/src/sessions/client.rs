//! One client: an application with its channels, and the gateway or library below it, which finds the primary and reconnects.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use rand::Rng;
use rand::seq::IndexedRandom;
use understudy_core::ConnectionId;
use understudy_node::ClientRoute;
use understudy_protocol::{ChannelId, ReplyCode};
use understudy_record::Epoch;
use understudy_session::{Fault, Session, SessionConfig, SessionEvent};

use super::channel::{Channel, Context, Role};
use super::endpoint::{Endpoint, Polled};
use super::ledger::Queue;
use super::link::{Direction, Link, LinkId};
use super::plan::ClientPlan;
use super::server::Server;
use super::translated::Application;
use super::{ClientId, Step};
use crate::links::pipe::config;
use crate::network::Place;
use crate::report::Situation;
use crate::world::World;

const MAX_BUFFERED_BYTES: usize = 64 << 10;

pub(super) struct Client {
    pub(super) plan: ClientPlan,
    pub(super) endpoint: Endpoint,
    pub(super) link: Option<LinkId>,
    pub(super) channels: Vec<Channel>,
    /// Replaces the channels.
    pub(super) translated: Option<Box<Application>>,
    pub(super) state: State,
    input: BytesMut,
    /// The epoch of the last primary that was sent `session.attach`.
    attempted: Option<Epoch>,
    /// The machine that has the messages of the unreplicated queue which it consumes.
    bound_to: Option<usize>,
    /// It does not connect before then.
    away_until: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Working,
    Closing,
    Ended,
}

impl Client {
    fn is_drainer(&self) -> bool {
        matches!(self.plan.roles[..], [Role::Drainer(_), ..])
    }
}

impl World {
    pub(super) fn add_client(&mut self, plan: ClientPlan) {
        let config =
            |timeout| SessionConfig { secret: self.rng.random(), timeout, max_buffered_bytes: MAX_BUFFERED_BYTES };
        let endpoint = Endpoint::new(plan.timeout.map(config).map(Session::new));
        let channels = (1..).zip(&plan.roles).map(|(number, role)| Channel::new(ChannelId(number), *role)).collect();
        let id = self.sessions.clients.len();
        self.tell(|_| format!("client {id} starts: {plan:?}"));
        self.sessions.clients.push(Client {
            translated: plan.roles.is_empty().then(|| Application::new().into()),
            plan,
            endpoint,
            link: None,
            channels,
            state: State::Working,
            input: BytesMut::new(),
            attempted: None,
            bound_to: None,
            away_until: Duration::ZERO,
        });
        self.later_step(Step::Locate(id), 0..20);
        self.later_step(Step::Act(id), 0..20);
    }

    /// The application acts on one of its channels. When the clients stop, it waits for all answers and closes.
    pub(super) fn act_as_client(&mut self, id: ClientId) -> Result<(), String> {
        let (Some(plan), client) = (&self.plan.sessions, &self.sessions.clients[id]) else { return Ok(()) };
        if client.state != State::Working {
            return Ok(());
        }
        let (count, takes_requests) = (client.channels.len().max(1), client.endpoint.takes_requests());
        let is_finishing = self.sessions.is_finishing && !client.is_drainer();
        let is_idle = is_finishing
            && client.channels.iter().all(|it| it.awaited(&self.sessions.ledger).is_none())
            && client.translated.iter().all(|it| it.awaited().is_none());
        let pace = plan.pace.as_millis() as u64;
        self.later_step(Step::Act(id), 0..2 * pace / count as u64);
        if !takes_requests {
            return Ok(());
        }
        if is_idle {
            return self.close_client(id);
        }
        if self.sessions.clients[id].translated.is_some() {
            self.with_translated(id, if is_finishing { Application::finish } else { Application::act })?;
        } else if !is_finishing {
            let channel = self.rng.random_range(0..count);
            self.with_channels(id, |channels, cx| {
                channels[channel].act(cx);
                Ok(())
            })?;
        }
        self.run_client(id)
    }

    pub(super) fn close_client(&mut self, id: ClientId) -> Result<(), String> {
        self.tell(|_| format!("client {id} closes"));
        self.with_channels(id, |channels, cx| {
            channels.iter_mut().for_each(|channel| channel.begin_close(cx));
            Ok(())
        })?;
        let client = &mut self.sessions.clients[id];
        client.state = State::Closing;
        client.endpoint.close(self.schedule.now);
        self.sessions.lifetimes.allow_end(id);
        self.run_client(id)
    }

    /// Connects if there is no link. A session also leaves its link once another primary reports a higher epoch.
    pub(super) fn locate(&mut self, id: ClientId) -> Result<(), String> {
        let (now, client) = (self.schedule.now, &self.sessions.clients[id]);
        if client.state == State::Ended {
            return Ok(());
        }
        let (link, is_away) = (client.link, now < client.away_until);
        self.later_step(Step::Locate(id), 5..80);
        let primaries = self.reachable_primaries();
        let Some(newest) = primaries.iter().copied().max_by_key(|(epoch, _)| *epoch) else { return Ok(()) };
        if let Some(link) = link {
            if self.sessions.links[link].epoch < newest.0 && self.sessions.clients[id].endpoint.is_session() {
                self.leave_link(id);
            }
            return Ok(());
        }
        if is_away {
            return Ok(());
        }
        let any = *primaries.choose(&mut self.rng).unwrap_or(&newest);
        let (epoch, place) = if !self.is_calm && self.rng.random_bool(0.1) { any } else { newest };
        let link = self.sessions.links.len();
        self.tell(|_| format!("client {id} opens link {link} to machine {} of epoch {epoch}", place.machine));
        self.sessions.links.push(Link::new(id, place, epoch, now));
        let range = self.sessions.clients[id]
            .translated
            .as_ref()
            .map_or(0, |_| ConnectionId::FIRST_TRANSLATOR.0 + ConnectionId::FIRST_WITH_ROLLBACKS.0);
        self.sessions.servers.insert(link, Server::new(ConnectionId(range + self.network.number())));
        let client = &mut self.sessions.clients[id];
        client.link = Some(link);
        client.endpoint.connect(now, config());
        if !client.endpoint.is_session() && epoch < self.sessions.lifetimes.newest_epoch() {
            self.sessions.ledger.cut_off(id, now);
        }
        self.run_client(id)
    }

    /// `None` is the end of the stream.
    pub(super) fn receive_bytes(
        &mut self,
        link: LinkId,
        sent_at: Duration,
        bytes: Option<Bytes>,
    ) -> Result<(), String> {
        let Link { client: id, epoch, .. } = self.sessions.links[link];
        let client = &mut self.sessions.clients[id];
        let Some(connection) = client.endpoint.link().filter(|_| client.link == Some(link)) else { return Ok(()) };
        match bytes {
            Some(bytes) => {
                client.input.extend_from_slice(&bytes);
                connection.handle_bytes(self.schedule.now, &mut client.input);
            }
            None => connection.handle_eof(),
        }
        // The first bytes of a close can follow the broker's detaching the session.
        let is_whole = client.input.is_empty();
        self.run_client(id)?;
        if is_whole && self.sessions.clients[id].endpoint.is_attached() {
            self.sessions.lifetimes.note_served(id, epoch, sent_at);
        }
        Ok(())
    }

    /// The client closes its socket. Now and then it then stays away, possibly for longer than its session lasts.
    pub(super) fn leave_link(&mut self, id: ClientId) {
        let is_gentle = self.is_calm || self.plan.sessions.as_ref().is_none_or(|plan| plan.is_gentle);
        let away = if !is_gentle && self.rng.random_bool(0.08) { self.span(0..3_500) } else { Duration::ZERO };
        let client = &mut self.sessions.clients[id];
        let Some(link) = client.link.take() else { return };
        client.endpoint.disconnect();
        client.input.clear();
        client.away_until = self.schedule.now + away;
        self.tell(|_| format!("client {id} leaves link {link}, and stays away for {away:?}"));
        self.hang_up(link, Direction::ToBroker, Duration::ZERO);
    }

    /// The application ends, and a new one takes its place.
    pub(super) fn end_client(&mut self, id: ClientId) {
        self.leave_link(id);
        let client = &mut self.sessions.clients[id];
        client.state = State::Ended;
        if !client.endpoint.is_session() {
            self.sessions.ledger.cut_off(id, self.schedule.now);
        }
        if client.plan.roles.iter().any(|role| role.queue() == Some(Queue::SessionsOnly)) {
            self.sessions.ledger.allow_inexact_flags();
        }
        self.sessions.lifetimes.allow_end(id);
        let plan = client.plan.clone();
        self.later_step(Step::Add(plan), 5..200);
    }

    /// The broker has let go of the link's connection, which ends everything that an ordinary client has.
    pub(super) fn note_server_ended(&mut self, link: LinkId) {
        let id = self.sessions.links[link].client;
        if !self.sessions.clients[id].endpoint.is_session() {
            self.sessions.ledger.cut_off(id, self.schedule.now);
        }
    }

    /// A new client takes the place of one that has ended, unless the clients are stopping.
    pub(super) fn replace_client(&mut self, plan: ClientPlan) {
        if !self.sessions.is_finishing || matches!(plan.roles[..], [Role::Drainer(_), ..]) {
            self.add_client(plan);
        }
    }

    fn reachable_primaries(&self) -> Vec<(Epoch, Place)> {
        let awake = self.machines.iter().enumerate().filter(|(_, machine)| !machine.is_frozen(self.schedule.now));
        let processes = awake.filter_map(|(machine, state)| Some((machine, state.process.as_ref()?)));
        processes
            .filter(|(machine, process)| {
                self.volumes.takes_clients(*machine) && *process.shared.door.borrow() == ClientRoute::Here
            })
            .map(|(machine, process)| (process.shared.status.borrow().epoch, Place { machine, process: process.key }))
            .collect()
    }

    /// Handles the client's events, and sends its output.
    fn run_client(&mut self, id: ClientId) -> Result<(), String> {
        while self.sessions.clients[id].state != State::Ended
            && let Some(polled) = self.sessions.clients[id].endpoint.poll(self.schedule.now)
        {
            match polled {
                Polled::Connected => self.handle_connected(id),
                Polled::Event(event) => {
                    self.tell(|_| format!("client {id} hears {}", super::brief(&event)));
                    self.handle_client_event(id, event).map_err(|why| format!("client {id}: {why}"))?;
                }
            }
        }
        self.flush_client(id);
        Ok(())
    }

    fn flush_client(&mut self, id: ClientId) {
        let client = &mut self.sessions.clients[id];
        if let (Some(link), Some(connection)) = (client.link, client.endpoint.link()) {
            let output = connection.output();
            let bytes = output.copy_to_bytes(output.remaining());
            self.transmit(link, Direction::ToBroker, bytes);
        }
    }

    fn handle_connected(&mut self, id: ClientId) {
        let client = &mut self.sessions.clients[id];
        let Some(link) = client.link.filter(|_| client.endpoint.is_session()) else { return };
        let epoch = self.sessions.links[link].epoch;
        let Some(before) = client.attempted.replace(epoch) else { return };
        // That primary requeues, with the flag, what it has sent in vain.
        if epoch <= before {
            self.sessions.ledger.allow_inexact_flags();
        }
        self.interrupt_resume(link);
    }

    fn handle_client_event(&mut self, id: ClientId, event: SessionEvent) -> Result<(), String> {
        let client = &self.sessions.clients[id];
        match event {
            SessionEvent::Attached { id: session, .. } => self.handle_attached(id, session)?,
            SessionEvent::LinkLost(_) if client.endpoint.is_session() => self.leave_link(id),
            SessionEvent::LinkLost(_) => self.end_client(id),
            SessionEvent::Closed if client.state == State::Closing => {
                self.with_channels(id, |channels, cx| channels.iter_mut().try_for_each(|it| it.finish_close(cx)))?;
                if self.sessions.clients[id].endpoint.is_session() {
                    self.counts.situations.note(Situation::SessionClosed);
                }
                self.end_client(id);
            }
            SessionEvent::Closed => return Err("its connection was closed although it had not asked for that".into()),
            SessionEvent::Failed(fault) => {
                self.check_failure(id, &fault)?;
                self.flush_client(id);
                self.end_client(id);
            }
            SessionEvent::Blocked { .. } | SessionEvent::Unblocked => {}
            event if client.translated.is_some() => self.with_translated(id, |it, cx| it.handle(event, cx))?,
            SessionEvent::ChannelOpened(channel)
            | SessionEvent::ChannelClosed(channel)
            | SessionEvent::ChannelFailed(channel, _)
            | SessionEvent::Method(channel, _)
            | SessionEvent::Delivery(channel, _)
            | SessionEvent::GotMessage(channel, _)
            | SessionEvent::Return(channel, _) => {
                self.with_channels(id, |channels, cx| {
                    let place = usize::from(channel.0).checked_sub(1).and_then(|place| channels.get_mut(place));
                    let state = place.ok_or_else(|| format!("{event:?} is for no channel"))?;
                    state.handle(event, cx).map_err(|why| format!("channel {channel} ({:?}): {why}", state.role()))
                })?;
                let client = &mut self.sessions.clients[id];
                let machine = client.link.map(|link| self.sessions.links[link].place.machine);
                client.bound_to =
                    client.bound_to.or(machine).filter(|_| client.channels.iter().any(Channel::depends_on_primary));
            }
        }
        Ok(())
    }

    fn handle_attached(&mut self, id: ClientId, session: u64) -> Result<(), String> {
        let client = &self.sessions.clients[id];
        let Some(Link { epoch, opened_at, place, .. }) = client.link.map(|link| &self.sessions.links[link]) else {
            return Err("its session is attached without a link".into());
        };
        let depends_on_primary = client.channels.iter().any(Channel::depends_on_primary);
        if client.bound_to.is_some_and(|bound_to| depends_on_primary && bound_to != place.machine) {
            return Err("its session resumed although the messages of its unreplicated queue are lost".into());
        }
        self.sessions.ledger.note_attached(id, *opened_at)?;
        match self.sessions.lifetimes.note_attached(id, session, *epoch)? {
            None => self.counts.situations.note(Situation::SessionOpened),
            Some(before) if before == *epoch => self.counts.situations.note(Situation::ResumedInPlace),
            Some(_) if self.sessions.ledger.is_exact(Queue::SessionsOnly) => {
                self.counts.situations.note(Situation::ResumedElsewhere);
                self.counts.situations.note(Situation::ResumedWithExactFlags);
            }
            Some(_) => self.counts.situations.note(Situation::ResumedElsewhere),
        }
        if self.sessions.lifetimes.may_have_ended(id) {
            self.sessions.ledger.cut_off(id, self.schedule.now);
        }
        Ok(())
    }

    /// A session may fail only with 320, and only if a primary has ended it or it has lost an unreplicated queue.
    fn check_failure(&mut self, id: ClientId, fault: &Fault) -> Result<(), String> {
        let client = &self.sessions.clients[id];
        let epoch = client.link.map(|link| self.sessions.links[link].epoch);
        let has_moved = epoch.is_some_and(|epoch| self.sessions.lifetimes.has_moved(id, epoch));
        let situation = match fault.code {
            ReplyCode::ConnectionForced if has_moved && client.plan.roles.contains(&Role::Unreplicated) => {
                Situation::SessionLostQueue
            }
            ReplyCode::ConnectionForced if self.sessions.lifetimes.may_have_ended(id) => Situation::SessionExpired,
            _ => return Err(format!("it failed without a cause: {fault:?}")),
        };
        self.counts.situations.note(situation);
        Ok(())
    }

    /// A session that is closing drops deliveries, so the application's checks end there.
    fn with_translated(
        &mut self,
        id: ClientId,
        step: impl FnOnce(&mut Application, &mut Context<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let client = &mut self.sessions.clients[id];
        let Some(mut application) = client.translated.take_if(|_| client.state == State::Working) else {
            return Ok(());
        };
        let result = self.with_channels(id, |_, cx| step(&mut application, cx));
        self.sessions.clients[id].translated = Some(application);
        result
    }

    /// Runs one step of the application, and submits its requests.
    fn with_channels(
        &mut self,
        id: ClientId,
        step: impl FnOnce(&mut [Channel], &mut Context<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let (Some(plan), client) = (&self.plan.sessions, &mut self.sessions.clients[id]) else { return Ok(()) };
        let mut cx = Context {
            now: self.schedule.now,
            client: id,
            is_session: client.endpoint.is_session(),
            may_skip_answers: !client.endpoint.is_session() || client.state == State::Closing,
            plan,
            rng: &mut self.rng,
            ledger: &mut self.sessions.ledger,
            situations: &mut self.counts.situations,
            requests: Vec::new(),
            confirmed: Vec::new(),
        };
        step(&mut client.channels, &mut cx)?;
        let Context { requests, confirmed, .. } = cx;
        for (channel, request) in requests {
            self.tell(|_| format!("client {id} asks on channel {channel}: {}", super::brief_request(&request)));
            self.sessions.clients[id].endpoint.submit(channel, request)?;
        }
        if confirmed.is_empty() {
            return Ok(());
        }
        let standings = self.standings();
        confirmed
            .into_iter()
            .try_for_each(|message| self.witness.confirmed(message, false, self.api.lease(), &standings))
    }
}
