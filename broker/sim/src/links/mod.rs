//! [`Scenario::Links`](crate::Scenario): three shovels whose ends are all in the simulated cluster, so that each end fails over.
//!
//! One moves [`IN`] to [`OUT`], which is often full, through [`GATE`], which sometimes has no binding. Two copy between [`EAST`]
//! and [`WEST`] in a cycle. Every confirmed message must arrive, twice only if a connection has failed, and the cycle must end.
//! In half of the runs the shovels use sessions and lose their memory with the primary. Only a session's end then allows a repeat.
//! In some runs the shovel from [`EAST`] is removed while its queue has messages. [`fragments`] adds the links of a fragmented queue.

mod application;
mod fragments;
pub(crate) mod pipe;

use std::time::Duration;

use rand::Rng;
use understudy_core::{ConnectionId, Core};
use understudy_link::{Binding, Declaration, Destination, End, Kind, Link, LinkSpec, Removal, Source, Tap};
use understudy_protocol::{ClientConfig, ClientConnection, FieldTable};
use understudy_record::{Index, Record, SessionChange, ShortStr};

use self::application::{Application, name};
use self::fragments::Fragments;
use self::pipe::{Pipe, config};
use crate::network::Place;
use crate::report::Situation;
use crate::world::{Happening, World};

const IN: &str = "link-in";
const GATE: &str = "link-gate";
const OUT: &str = "link-out";
const EAST: &str = "link-east";
const WEST: &str = "link-west";
const COPIES: &str = "link-copies";
const TO_WEST: &str = "link-to-west";

/// The position of the shovel whose queue is [`TO_WEST`].
const REMOVED: usize = 1;

pub(crate) struct Links {
    shovels: Vec<Runner>,
    fragments: Fragments,
    application: Application,
    connection: Option<(Pipe, ClientConnection)>,
    connections: u64,
    /// Every shovel has made its bindings.
    is_ready: bool,
    is_finishing: bool,
    /// A connection has failed since then.
    is_disturbed: bool,
    /// Drawn in the first step.
    uses_sessions: Option<bool>,
    /// The number of sessions that have ended since the shovel at [`REMOVED`] was removed.
    ends_after_removal: usize,
}

/// A link with its connections.
struct Runner {
    link: Link,
    config: ClientConfig,
    pipes: [Option<Pipe>; 2],
}

impl Runner {
    fn new(link: Link, config: ClientConfig) -> Self {
        Self { link, config, pipes: [None, None] }
    }

    /// `next_number` numbers new connections. Returns whether a connection has ended.
    fn run(&mut self, world: &mut World, next_number: &mut impl FnMut() -> u64) -> Result<bool, String> {
        let (Self { link, config, pipes }, now) = (self, world.schedule.now);
        let (may_cut, mut has_ended) = (!world.is_calm && !world.plan.faults.is_empty(), false);
        for (end, pipe) in End::BOTH.into_iter().zip(pipes) {
            match (link.connection(end), pipe.as_mut()) {
                (Some(connection), _) if may_cut && world.rng.random_bool(0.003) => connection.handle_eof(),
                (Some(connection), Some(pipe)) if world.rng.random_bool(0.7) => pipe.transfer(world, connection)?,
                (Some(_), _) => {}
                (None, _) => {
                    has_ended |= pipe.is_some();
                    pipe.take().map_or(Ok(()), |pipe| pipe.close(world))?;
                }
            }
            if pipe.is_none() && link.wants_connection(now, end) {
                *pipe = Pipe::open(world, next_number());
                match pipe {
                    Some(_) => link.handle_connected(now, end, config.clone(), "amqp://simulated".to_owned()),
                    None => link.handle_unreachable(now, end, "there is no primary"),
                }
            }
        }
        link.advance(now, 0);
        Ok(has_ended)
    }
}

/// The source queue, the exchange that fills it, and the destination.
const SHOVELS: [(&str, Option<&str>, &str); 3] =
    [(IN, None, GATE), (TO_WEST, Some(EAST), WEST), ("link-to-east", Some(WEST), EAST)];

fn shovel(at: usize, uses_sessions: bool) -> Runner {
    let (queue, tapped, to) = SHOVELS[at];
    let tap = tapped.map(|it| Tap { exchange: name(it), exchange_type: None, uses_own_exchange: true });
    let queue = Declaration { name: name(queue), arguments: Some(FieldTable::new()) };
    let mut link = Link::new(LinkSpec {
        kind: Kind::Shovel { forward_header: None, timestamp_header: false, properties: Box::default(), limit: None },
        source: Source { queue, consumer_arguments: FieldTable::new(), tap },
        destination: Destination::Exchange { exchange: Some(name(to)), routing_key: None },
        prefetch: 8,
        retry: Some(Duration::from_millis(100)),
        keeps_user_id: true,
    });
    link.set_bindings(vec![Binding { routing_key: ShortStr::EMPTY, arguments: FieldTable::new() }]);
    if uses_sessions {
        link.use_sessions(to.to_owned());
    }
    Runner::new(link, config())
}

impl Links {
    pub(crate) fn new() -> Self {
        Self {
            shovels: Vec::new(),
            application: Application::default(),
            fragments: Fragments::new(),
            connection: None,
            connections: 0,
            is_ready: false,
            is_finishing: false,
            is_disturbed: false,
            uses_sessions: None,
            ends_after_removal: 0,
        }
    }

    pub(crate) fn finish(&mut self) {
        self.is_finishing = true;
        self.fragments.finish();
    }

    fn step(&mut self, world: &mut World) -> Result<(), String> {
        if self.uses_sessions.is_none() {
            let uses_sessions: bool = *self.uses_sessions.insert(world.rng.random_bool(0.5));
            self.shovels = (0..SHOVELS.len()).map(|at| shovel(at, uses_sessions)).collect();
        }
        self.fragments.step(world)?;
        self.run_application(world)?;
        if self.application.is_done_with_copies() {
            self.shovels[REMOVED].link.remove(world.schedule.now, Removal::Drain);
        }
        if self.application.is_set_up() || self.is_ready {
            (0..self.shovels.len()).try_for_each(|shovel| self.run_shovel(world, shovel))?;
        }
        let consumers = |queue| figures(world, queue).map(|(_, consumers)| consumers);
        self.is_ready |= [TO_WEST, "link-to-east"].into_iter().all(|queue| consumers(queue) == Some(1));
        Ok(())
    }

    fn run_application(&mut self, world: &mut World) -> Result<(), String> {
        let Some((pipe, client)) = &mut self.connection else {
            self.connections += 1;
            let connect = |pipe| (pipe, ClientConnection::new(world.schedule.now, config()));
            self.connection = Pipe::open(world, self.connections).map(connect);
            return Ok(());
        };
        pipe.transfer(world, client)?;
        self.application.act(client, &mut world.rng, self.is_ready && !self.is_finishing)?;
        if let Some((pipe, _)) = self.connection.take_if(|(_, client)| client.is_closed()) {
            self.is_disturbed |= self.is_ready;
            self.application.forget_connection();
            pipe.close(world)?;
        }
        Ok(())
    }

    fn run_shovel(&mut self, world: &mut World, at: usize) -> Result<(), String> {
        let uses_sessions: bool = self.uses_sessions == Some(true);
        if uses_sessions && !world.is_calm && !self.shovels[at].link.is_removed() && world.rng.random_bool(0.002) {
            // The link's own primary has changed.
            let earlier: Runner = std::mem::replace(&mut self.shovels[at], shovel(at, true));
            earlier.pipes.into_iter().flatten().try_for_each(|pipe| pipe.close(world))?;
            world.counts.situations.note(Situation::LinkRestarted);
        }
        let before = self.shovels[at].link.status();
        let has_ended = self.shovels[at].run(world, &mut || {
            self.connections += 1;
            self.connections + if uses_sessions { ConnectionId::FIRST_LINK.0 } else { 0 }
        })?;
        self.is_disturbed |= self.is_ready && has_ended && !self.shovels[at].link.is_removed();
        let after = self.shovels[at].link.status();
        (before.forwarded..after.forwarded).for_each(|_| world.counts.situations.note(Situation::LinkForwarded));
        if let Some(problem) = after.problem.filter(|problem| before.problem.as_ref() != Some(problem)) {
            let kinds = [("was refused", Situation::LinkRefused), ("has no queue", Situation::LinkReturned)];
            kinds
                .iter()
                .filter(|(text, _)| problem.contains(text))
                .for_each(|(_, it)| world.counts.situations.note(*it));
            world.tell(|_| format!("shovel {at}: {problem}"));
        }
        Ok(())
    }
}

fn core_of(world: &World) -> Option<&Core> {
    Some(world.machines[world.primary()?].process.as_ref()?.node.core())
}

/// The messages and consumers of a queue on the primary.
fn figures(world: &World, queue: &'static str) -> Option<(u64, u64)> {
    let core = core_of(world)?;
    let figures = core.queue_figures(core.find_queue(&name("/"), &name(queue))?)?;
    Some((figures.ready + figures.unacknowledged, figures.consumers))
}

impl World {
    pub(crate) fn links_step(&mut self) -> Result<(), String> {
        let Some(mut links) = self.links.take() else { return Ok(()) };
        let (outcome, pause) = (links.step(self), self.span(2..20));
        self.links = Some(links);
        self.schedule.after(pause, Happening::Links);
        outcome
    }

    /// The only sessions in this scenario are those of links.
    pub(crate) fn note_link_record(&mut self, place: Place, index: Index, record: &Record) {
        match (&mut self.links, record) {
            (Some(links), Record::Session(SessionChange::End { .. })) => {
                links.fragments.note_session_ended();
                // A shovel that is being removed ends its two sessions once its queue is gone.
                links.ends_after_removal +=
                    usize::from(links.shovels.get(REMOVED).is_some_and(|it| it.link.is_removed()));
                if !(1..=2).contains(&links.ends_after_removal) {
                    links.application.note_session_ended();
                }
            }
            (Some(_), Record::Session(SessionChange::Stamp(stamp))) if !stamp.outcomes.is_empty() => {
                self.plan_torn_receipt(place, index);
            }
            _ => {}
        }
    }

    pub(crate) fn are_links_at_rest(&self) -> bool {
        let is_empty = |queue| figures(self, queue) == Some((0, 1));
        let Some(links) = self.links.as_deref() else { return false };
        let is_settled = |link: &Link| link.status().is_running || link.has_ended();
        let is_west_at_rest = match links.application.is_done_with_copies() {
            true => links.shovels[REMOVED].link.is_removed() && figures(self, TO_WEST).is_none(),
            false => is_empty(TO_WEST),
        };
        links.application.is_idle()
            && !links.shovels.is_empty()
            && links.shovels.iter().all(|it| is_settled(&it.link))
            && links.fragments.is_at_rest(self)
            && is_west_at_rest
            && [IN, OUT, COPIES, "link-to-east"].into_iter().all(is_empty)
    }

    pub(crate) fn check_links(&mut self) -> Result<(), String> {
        let Some(links) = &self.links else { return Ok(()) };
        links.fragments.check()?;
        let missing = links.application.missing();
        if !missing.is_empty() {
            return Err(format!("links have lost the confirmed messages {missing:?}"));
        }
        if let Some(id) = links.application.repeated_by_link().filter(|_| links.uses_sessions == Some(true)) {
            return Err(format!("a shovel has duplicated message {id}, although no session has ended"));
        }
        let mut repeated = links.application.received().iter().filter(|(_, count)| **count > 1);
        if links.is_disturbed || links.uses_sessions == Some(true) {
            repeated.for_each(|_| self.counts.situations.note(Situation::LinkDuplicate));
            return Ok(());
        }
        self.counts.situations.note(Situation::LinkUndisturbed);
        repeated
            .next()
            .map_or(Ok(()), |(id, count)| Err(format!("message {id} arrived {count} times, and no connection failed")))
    }
}
