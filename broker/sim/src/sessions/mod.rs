//! [`Scenario::Sessions`](crate::Scenario): clients whose [`Session`](understudy_session::Session) hides lost links and failovers
//! from their application, beside ordinary clients on the same queues. They all exchange real bytes with the brokers.
//!
//! From the application to the broker: `channel`, `client`, `endpoint`, `link`, `server`. The checks are in `channel` (answers),
//! `ledger` (messages) and `lifetimes` (sessions). The standard clients run too, on their own queues, as does the AMQP 1.0
//! application in `translated`.

mod channel;
mod client;
mod endings;
mod endpoint;
mod faults;
mod ledger;
mod lifetimes;
mod link;
mod plan;
mod server;
mod translated;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use understudy_election::Lease;
use understudy_protocol::extension::Answer;
use understudy_record::{Epoch, Frame, Record};
use understudy_session::{Request, SessionEvent};

use self::channel::Role;
use self::client::{Client, State};
use self::endings::Endings;
pub(crate) use self::endpoint::{Endpoint, Polled};
use self::ledger::{Ledger, Queue};
use self::lifetimes::Lifetimes;
use self::link::Link;
pub(crate) use self::link::LinkId;
use self::plan::ClientPlan;
pub(crate) use self::plan::{SessionPlan, WHOLE_BODY_BYTES};
pub(crate) use self::server::Input;
pub(crate) use self::server::Server;
use crate::bodies::Label;
use crate::network::Place;
use crate::world::{Happening, World};

/// The position in the list of all clients of a run.
type ClientId = usize;

#[derive(Default)]
pub(crate) struct Sessions {
    clients: Vec<Client>,
    links: Vec<Link>,
    /// The ends of links that a broker still has open.
    servers: BTreeMap<LinkId, Server>,
    ledger: Ledger,
    endings: Endings,
    lifetimes: Lifetimes,
    /// The applications start nothing new.
    is_finishing: bool,
}

#[derive(Debug)]
pub(crate) enum Step {
    Add(ClientPlan),
    Act(ClientId),
    Locate(ClientId),
    /// `None` is the end of the stream.
    Receive {
        link: LinkId,
        sent_at: Duration,
        bytes: Option<Bytes>,
    },
    Disturb,
    Abandon(LinkId),
    KillPrimary(Place),
}

impl World {
    pub(crate) fn start_sessions(&mut self) {
        let Some(plan) = &self.plan.sessions else { return };
        plan.clients.clone().into_iter().for_each(|client| self.later_step(Step::Add(client), 200..600));
        self.later_step(Step::Disturb, 600..1_500);
    }

    pub(crate) fn session_step(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Add(plan) => self.replace_client(plan),
            Step::Act(client) => return self.act_as_client(client),
            Step::Locate(client) => return self.locate(client),
            Step::Receive { link, sent_at, bytes } => return self.receive_bytes(link, sent_at, bytes),
            Step::Disturb => return self.disturb_client(),
            Step::Abandon(link) => self.abandon_link(link),
            Step::KillPrimary(place) => self.kill_primary(place),
        }
        Ok(())
    }

    /// The primary of `epoch` has written `frames`.
    pub(crate) fn check_session_batch(&mut self, place: Place, epoch: Epoch, frames: &[Frame]) {
        if self.plan.sessions.is_none() {
            return;
        }
        self.plan_torn_batch(place, frames);
        self.sessions.endings.begin_batch();
        if self.sessions.lifetimes.note_epoch(self.schedule.now, epoch) {
            let older = self.sessions.servers.keys().copied().filter(|link| self.sessions.links[*link].epoch < epoch);
            older.collect::<Vec<_>>().into_iter().for_each(|link| self.note_server_ended(link));
        }
    }

    pub(crate) fn check_session_record(&mut self, frame: &Frame, record: &Record) -> Result<(), String> {
        if self.plan.sessions.is_some() || self.plan.extra.is_some() {
            self.tell(|_| format!("record {}: {}", frame.position, brief_record(record)));
        }
        if self.plan.sessions.is_some() {
            self.sessions.endings.note_record(frame.position.index, record, &mut self.sessions.ledger);
        }
        match record {
            Record::EpochStart { .. } => self.sessions.lifetimes.note_start(self.schedule.now, frame.position.epoch),
            Record::MarksBegin { .. } if self.sessions.lifetimes.has_any_break() => {
                self.sessions.ledger.allow_inexact_flags()
            }
            _ => {}
        }
        let Record::Session(change) = record else { return Ok(()) };
        let (now, epoch) = (self.schedule.now, frame.position.epoch);
        let Some(id) = self.sessions.lifetimes.note_change(epoch, change)? else { return Ok(()) };
        self.sessions.ledger.cut_off(id, now);
        let ClientPlan { timeout, roles } = &self.sessions.clients[id].plan;
        self.sessions.endings.note_ended(id, roles.iter().filter_map(|role| role.no_ack_queue()));
        if roles.iter().any(|role| role.queue() == Some(Queue::SessionsOnly)) {
            self.sessions.ledger.allow_inexact_flags();
        }
        let may_have_lost = roles.contains(&Role::Unreplicated) || self.sessions.lifetimes.predates_break(id);
        if may_have_lost && self.sessions.lifetimes.is_inherited(now, id, epoch) {
            return Ok(());
        }
        self.sessions.lifetimes.check_end(now, epoch, id, timeout.unwrap_or_default())
    }

    pub(crate) fn note_continuity(&mut self, lease: &Lease) {
        self.sessions.lifetimes.note_continuous_since(lease.continuity().since);
    }

    /// The applications wait for what they are owed, and close.
    pub(crate) fn finish_sessions(&mut self) {
        self.sessions.is_finishing = true;
        self.end_broken_links();
    }

    /// The clients that have not ended, and what they wait for.
    pub(crate) fn unfinished_clients(&self) -> impl Iterator<Item = String> {
        let clients = self.sessions.clients.iter().enumerate().filter(|(_, client)| client.state != State::Ended);
        clients.map(|(id, Client { state, link, channels, translated, .. })| {
            let awaited: Vec<String> = channels
                .iter()
                .filter_map(|it| it.awaited(&self.sessions.ledger))
                .chain(translated.iter().filter_map(|it| it.awaited()))
                .collect();
            format!("client {id} is {state:?} on link {link:?} and awaits {awaited:?}")
        })
    }

    /// Now and then, lets the core of an idle primary check its own counters, holds and deadlines. It panics if they are wrong.
    pub(crate) fn check_core(&mut self, place: Place) {
        if (self.plan.sessions.is_some() || self.plan.extra.is_some())
            && self.rng.random_bool(0.05)
            && self.primary() == Some(place.machine)
            && let Some(process) = self.process_at(place).filter(|process| !process.node.has_work())
        {
            process.node.core().assert_consistent();
        }
    }

    /// The primary's session table is empty, so it holds no queue either.
    pub(crate) fn have_sessions_ended(&self) -> bool {
        let process = self.primary().and_then(|machine| self.machines[machine].process.as_ref());
        process.is_some_and(|process| process.node.core().sessions() == (0, 0))
    }

    pub(crate) fn drain_session_queues(&mut self) {
        if self.plan.sessions.is_some() {
            self.sessions.ledger.allow_inexact_flags();
            self.add_client(ClientPlan { timeout: None, roles: Queue::SHARED.map(Role::Drainer).to_vec() });
        }
    }

    /// Call when all queues are empty.
    pub(crate) fn check_sessions_drained(&self) -> Result<(), String> {
        match self.sessions.ledger.ids().find(|id| self.witness.committed_copies(*id) > 1) {
            Some(id) => Err(format!("message {id} is in the committed log twice")),
            None => self.sessions.ledger.check_drained(),
        }
    }

    fn later_step(&mut self, step: Step, millis: Range<u64>) {
        let delay = Duration::from_micros(self.rng.random_range(millis.start * 1000..millis.end * 1000));
        self.schedule.after(delay, Happening::Session(step));
    }
}

// The lines of a story name a message by its ID instead of printing its body.

pub(crate) fn brief(event: &SessionEvent) -> String {
    let (what, channel, tag, redelivered, body) = match event {
        SessionEvent::Delivery(channel, it) => ("delivery", channel, it.delivery_tag, it.redelivered, &it.body),
        SessionEvent::GotMessage(channel, it) => ("get-ok", channel, it.delivery_tag, it.redelivered, &it.body),
        SessionEvent::Return(channel, it) => {
            return match Answer::decode(it) {
                Some(answer) => format!("on channel {channel} {answer:?}"),
                None => format!("on channel {channel} the return of {:?}", Label::of(&it.body)),
            };
        }
        other => return format!("{other:?}"),
    };
    format!("on channel {channel} {what} {tag} of {:?}, redelivered {redelivered}", Label::of(body))
}

pub(crate) fn brief_request(request: &Request) -> String {
    match request {
        Request::Publish(it) => format!("publish {:?} to {:?} {:?}", Label::of(&it.body), it.exchange, it.routing_key),
        other => format!("{other:?}"),
    }
}

fn brief_record(record: &Record) -> String {
    match record {
        Record::Publish { targets, message } => format!("publish {:?} to {targets:?}", Label::of(&message.body)),
        other => format!("{other:?}").chars().take(300).collect(),
    }
}
