//! The applications of the `group` scenario that have a session. They publish without confirms, keep deliveries for a while, and
//! sometimes stay away for several moves. Each also sends messages to its own exclusive queue.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::{ConnectionId, RESUME_GRACE};
use understudy_protocol::{
    BasicProperties, ChannelId, ClientConfig, ClientConnection, ClientEvent, DeliveryTag, Method, Publish, basic, queue,
};
use understudy_record::{Body, ShortStr};
use understudy_session::{Request, Session, SessionConfig, SessionEvent};

use super::session_ledger::SessionLedger;
use super::{VHOST, name, primary_core, short};
use crate::links::pipe::{Pipe, config};
use crate::report::Situation;
use crate::world::World;

const CHANNEL: ChannelId = ChannelId(1);

/// Only sessions use it.
const SHARED: &str = "carried";

const TIMEOUT: Duration = Duration::from_secs(10);

/// Above the numbers of the other applications' connections.
const FIRST_CONNECTION: u64 = ConnectionId::FIRST_MOVABLE.0 + (1 << 40);

pub(super) struct SessionClient {
    consumes: bool,
    application: Option<Application>,
}

struct Application {
    number: usize,
    session: Session,
    link: Option<Link>,
    /// The set on which it was last attached.
    home: Option<usize>,
    last_attached: Duration,
    away_until: Duration,
    /// A set has been suspended since it began, which closes the sessions there.
    has_seen_loss: bool,
    unacknowledged: VecDeque<DeliveryTag>,
}

struct Link {
    set: usize,
    pipe: Pipe,
    /// Until the virtual host is open.
    opening: Option<ClientConnection>,
}

impl SessionClient {
    pub(super) fn new(consumes: bool) -> Self {
        Self { consumes, application: None }
    }

    pub(super) fn is_idle(&self) -> bool {
        let is_idle = |it: &Application| {
            it.session.is_attached() && it.session.buffered_bytes() == 0 && it.unacknowledged.is_empty()
        };
        self.application.as_ref().is_some_and(is_idle)
    }

    pub(super) fn step(
        &mut self,
        sets: &mut [World],
        ledger: &mut SessionLedger,
        rng: &mut StdRng,
        is_busy: bool,
    ) -> Result<(), String> {
        let now = sets[0].schedule.now;
        let application =
            self.application.get_or_insert_with(|| Application::new(ledger.next_session(), self.consumes, now, rng));
        application.has_seen_loss |= sets.iter().filter_map(primary_core).any(|core| core.is_suspended());
        application.transfer(sets, ledger, rng)?;
        while let Some(event) = application.session.poll_event(now) {
            if let SessionEvent::Failed(fault) = event {
                if now < application.last_attached + RESUME_GRACE && !application.has_seen_loss {
                    return Err(format!(
                        "session {} has ended although it came in time: {}",
                        application.number, fault.text
                    ));
                }
                ledger.note_ended(application.number);
                return self.application.take().map_or(Ok(()), |mut it| it.drop_link(sets));
            }
            application.handle(event, sets, ledger)?;
        }
        if application.session.is_attached() {
            application.last_attached = now;
        }
        application.act(is_busy, self.consumes, ledger, rng);
        if is_busy && rng.random_bool(0.004) {
            let longest_ms = if rng.random_bool(0.1) { 3000 } else { 600 };
            application.away_until = now + Duration::from_millis(rng.random_range(0..longest_ms));
            application.drop_link(sets)?;
        }
        Ok(())
    }
}

impl Application {
    fn new(number: usize, consumes: bool, now: Duration, rng: &mut StdRng) -> Self {
        let config = SessionConfig { secret: rng.random(), timeout: TIMEOUT, max_buffered_bytes: 8 << 10 };
        let consume = |queue, no_ack| Method::from(basic::Consume { queue, no_ack, ..Default::default() });
        let mut methods: Vec<Method> =
            vec![queue::Declare { queue: name(SHARED), durable: true, ..Default::default() }.into()];
        if consumes {
            methods.extend([
                queue::Declare { queue: private_queue(number), exclusive: true, ..Default::default() }.into(),
                basic::Qos { prefetch_count: 4, ..Default::default() }.into(),
                consume(private_queue(number), true),
                basic::Consume { queue: name(SHARED), consumer_tag: name(SHARED), ..Default::default() }.into(),
            ]);
        }
        let mut session = Session::new(config);
        session.submit(CHANNEL, Request::OpenChannel);
        methods.into_iter().for_each(|method| session.submit(CHANNEL, Request::Method(method)));
        Self {
            number,
            session,
            link: None,
            home: None,
            last_attached: now,
            away_until: now,
            has_seen_loss: false,
            unacknowledged: VecDeque::new(),
        }
    }

    /// Tries the sets at random, and leaves a primary that has been replaced.
    fn transfer(&mut self, sets: &mut [World], ledger: &mut SessionLedger, rng: &mut StdRng) -> Result<(), String> {
        let now = sets[0].schedule.now;
        let Some(Link { set, pipe, opening }) = &mut self.link else {
            let set = rng.random_range(0..sets.len());
            let config = ClientConfig { virtual_host: VHOST.to_owned(), ..config() };
            let pipe =
                Pipe::open(&sets[set], FIRST_CONNECTION + ledger.next_connection()).filter(|_| now >= self.away_until);
            self.link = pipe.map(|pipe| Link { set, pipe, opening: Some(ClientConnection::new(now, config)) });
            return Ok(());
        };
        let world = &mut sets[*set];
        let is_current =
            world.primary() == Some(pipe.place().machine) && !world.machines[pipe.place().machine].is_frozen(now);
        let Some(protocol) = opening.as_mut().or(self.session.link()).filter(|_| is_current) else {
            return self.drop_link(sets);
        };
        pipe.transfer(world, protocol)?;
        match opening.as_mut().and_then(ClientConnection::poll_event) {
            Some(ClientEvent::Connected { .. }) => {
                opening.take().into_iter().for_each(|link| self.session.connect(link))
            }
            Some(ClientEvent::Ended(_)) => self.drop_link(sets)?,
            _ => {}
        }
        Ok(())
    }

    fn drop_link(&mut self, sets: &mut [World]) -> Result<(), String> {
        self.session.disconnect();
        self.link.take().map_or(Ok(()), |link| link.pipe.close(&mut sets[link.set]))
    }

    fn handle(&mut self, event: SessionEvent, sets: &mut [World], ledger: &mut SessionLedger) -> Result<(), String> {
        match event {
            SessionEvent::Attached { .. } => {
                let set = self.link.as_ref().map(|link| link.set);
                if std::mem::replace(&mut self.home, set).is_some_and(|home| Some(home) != set) {
                    sets[0].counts.situations.note(Situation::SessionMoved);
                }
            }
            SessionEvent::LinkLost(_) => self.drop_link(sets)?,
            SessionEvent::Delivery(_, delivery) => {
                let id = String::from_utf8_lossy(&delivery.body.to_contiguous()).parse();
                ledger.note_received(
                    self.number,
                    id.map_err(|_| "a move has changed a body")?,
                    delivery.redelivered,
                )?;
                self.unacknowledged.extend((delivery.consumer_tag == name(SHARED)).then_some(delivery.delivery_tag));
            }
            SessionEvent::ChannelFailed(..) | SessionEvent::Method(_, Method::BasicCancel(_)) => {
                return Err(format!("session {} has got {event:?}", self.number));
            }
            _ => {}
        }
        Ok(())
    }

    fn act(&mut self, is_busy: bool, consumes: bool, ledger: &mut SessionLedger, rng: &mut StdRng) {
        while let Some(delivery_tag) = self.unacknowledged.pop_front_if(|_| rng.random_bool(0.3)) {
            self.session.submit(CHANNEL, Request::Method(basic::Ack { delivery_tag, multiple: false }.into()));
        }
        while is_busy && !self.session.is_full() && rng.random_bool(0.2) {
            let id = ledger.note_published(self.number, consumes);
            let publish = Publish {
                exchange: ShortStr::EMPTY,
                routing_key: if consumes { private_queue(self.number) } else { name(SHARED) },
                mandatory: false,
                immediate: false,
                properties: BasicProperties { delivery_mode: Some(2), ..Default::default() }.encode(),
                body: Body::new(Bytes::from(id.to_string())),
            };
            self.session.submit(CHANNEL, Request::Publish(publish));
        }
    }
}

fn private_queue(session: usize) -> ShortStr {
    short(&format!("private-{session}"))
}
