//! Broker processes: starting, ending and freezing them, and delivering their input.

use std::time::Duration;

use rand::Rng;
use understudy_node::{
    ClientEvent, Event, FollowerEvent, LeaseEvent, Outgoing, UpstreamEvent, read_available, read_log, read_part,
};
use understudy_record::StoreId;

use super::{ForProcess, Happening, World};
use crate::client::ClientStep;
use crate::faults::POWER_IS_BACK;
use crate::network::{Link, Place};
use crate::report::Situation;

/// How often a process looks at its clocks.
const TICK: Duration = Duration::from_millis(20);
/// How often a backup checks whether it must hold an election.
const BACKUP_LOOKS: Duration = Duration::from_millis(200);

impl World {
    pub(crate) fn plan_start(&mut self, machine: usize, millis: std::ops::Range<u64>) {
        self.machines[machine].starts += 1;
        let start = self.machines[machine].starts;
        let delay = Duration::from_millis(self.rng.random_range(millis));
        self.schedule.after(delay, Happening::Start(machine, start));
    }

    pub(super) fn start(&mut self, place: usize, start: u64) -> Result<(), String> {
        let machine = &mut self.machines[place];
        if machine.starts != start || machine.process.is_some() || !machine.has_power {
            return Ok(());
        }
        self.made += 1;
        let (key, now) = (self.made, self.schedule.now);
        let fresh = StoreId(u128::from(self.made) << 64 | u128::from(self.seed));
        let machine = &mut self.machines[place];
        let found = match machine.start(now, key, fresh, self.seed, &self.plan) {
            Ok(Some(found)) => found,
            Ok(None) => {
                self.counts.situations.note(Situation::StoreRefused);
                return Ok(()); // until it gets another build
            }
            Err(_) if machine.disk.is_dead() => {
                self.lose_power(place, POWER_IS_BACK); // while it read its log
                return Ok(());
            }
            // A fault that was ordered strikes once, and this was it.
            Err(error) if machine.disk.has_faults() || error.contains("EIO") => {
                machine.disk.set_faults(understudy_journal::sim::Faults::default());
                self.plan_start(place, 100..500);
                return Ok(());
            }
            Err(error) => return Err(format!("{} cannot open its log: {error}", machine.name)),
        };
        self.tell(|_| format!("machine {place} starts process {key}: log {}..{}", found.first, found.last));
        if self.machines[place].process.as_ref().is_some_and(|it| it.reader.damage().files > 0) {
            self.counts.situations.note(Situation::StartedWithDamage);
        }
        self.witness.found(place, &found.frames, found.last);
        self.versions.note_start(place, self.machines[place].build, found.version);
        self.recheck_members("a restart")?;
        let place = Place { machine: place, process: key };
        self.schedule.after(TICK, Happening::To(place, ForProcess::Tick));
        self.schedule.after(BACKUP_LOOKS, Happening::To(place, ForProcess::Look));
        if !self.is_calm && self.rng.random_bool(0.3) {
            let ago = self.rng.random_range(0..12);
            if let Some(stale) = self.api.seen_before(ago).filter(|stale| self.may_be_shown(stale)) {
                self.schedule.after(Duration::from_millis(1), Happening::To(place, ForProcess::Seen(stale)));
            }
        }
        self.show_lease_to(place);
        self.after_turn(place)
    }

    /// The process ends at once; `says_so`: its kernel tells the other ends.
    pub(crate) fn end_process(&mut self, machine: usize, says_so: bool) {
        let now = self.schedule.now;
        let Some(process) = self.machines[machine].process.take() else { return };
        self.machines.iter().for_each(|machine| machine.peers.disconnect());
        self.machines[machine].ended_at = now;
        let place = Place { machine, process: process.key };
        self.tell(|_| format!("machine {machine} process {} is gone", process.key));
        for (id, end) in process.outboxes {
            let at = now + if says_so { Duration::from_micros(300) } else { Duration::from_millis(700) };
            self.schedule.at(at, Happening::Client(end.client, ClientStep::Lost(id)));
        }
        self.end_client_links(place, says_so);
        let links: Vec<u64> = self.network.links.keys().copied().collect();
        for id in links {
            if self.network.links[&id].follower == place {
                self.close_link(id, false, says_so);
            } else if self.network.links[&id].primary == Some(place) {
                self.close_link(id, true, says_so);
            }
        }
    }

    pub(crate) fn deliver(&mut self, place: Place, what: ForProcess) -> Result<(), String> {
        let now = self.schedule.now;
        let machine = &self.machines[place.machine];
        if machine.process.as_ref().is_none_or(|process| process.key != place.process) {
            return Ok(());
        }
        // What was held up comes first: no connection brings its octets in another order.
        if machine.is_frozen(now) || !machine.deferred.is_empty() {
            self.machines[place.machine].deferred.push((place, what));
            return Ok(());
        }
        let clock = machine.clock(now);
        match what {
            ForProcess::Tick => {
                self.note_stall(place, now);
                self.turn(place, |process| process.node.tick())?;
                self.check_status(place)?;
                self.check_core(place);
                self.schedule.after(TICK, Happening::To(place, ForProcess::Tick));
                Ok(())
            }
            ForProcess::Work => {
                if let Some(process) = self.process_at(place) {
                    process.works = false;
                }
                self.turn(place, |_| {})
            }
            ForProcess::Look => {
                self.backup_looks(place)?;
                self.schedule.after(BACKUP_LOOKS, Happening::To(place, ForProcess::Look));
                Ok(())
            }
            // The standard clients read no answer to their login, so a refusal reaches them as a close.
            ForProcess::Client(ClientEvent::Opened { outbox, answer, .. })
                if answer.is_closed() && machine.process.as_ref().is_some_and(|it| it.node.core().is_suspended()) =>
            {
                _ = outbox.sender.send(Outgoing::Force("the set is suspended".into()));
                self.turn(place, |_| {})
            }
            ForProcess::Client(event) => self.turn(place, |process| process.node.handle_client(event)),
            ForProcess::Commands(events) => {
                self.turn(place, |process| events.into_iter().for_each(|event| process.node.handle_client(event)))
            }
            ForProcess::Link(link, input) => self.serve_link(link, input),
            ForProcess::Event(event) => self.turn(place, |process| process.node.handle(*event)),
            ForProcess::Seen(seen) => self.turn(place, |process| {
                process.tracker.observe(clock, seen.clone());
                process.node.handle(Event::Lease(LeaseEvent::Seen(seen)));
            }),
            ForProcess::Batch => self.carry_out_batch(place),
            ForProcess::Checkpoint => self.carry_out_checkpoint(place),
            ForProcess::ReadLog(stream, from) => self.turn(place, |process| {
                let frames = read_log(&mut process.reader.clone(), from);
                process.node.handle(Event::Follower(stream, FollowerEvent::LogRead { from, frames }));
            }),
            ForProcess::Load(epoch, load) => self.turn(place, |process| {
                let messages = read_available(&mut process.reader.clone(), &load.indexes);
                process.node.handle(Event::Loaded(epoch, load.queue, messages));
            }),
            ForProcess::LoadPart(epoch, load) => self.turn(place, |process| {
                let body = read_part(&mut process.reader.clone(), load.part.index);
                process.node.handle(Event::PartLoaded(epoch, load, body));
            }),
            ForProcess::Fill(job) => {
                let (chunk, reply) = *job;
                self.turn(place, |process| {
                    if let Some(event) = chunk.answer(&mut process.reader.clone(), reply) {
                        process.node.handle(event);
                    }
                })
            }
            ForProcess::Arrives(link) => {
                self.link_arrives(place, link);
                Ok(())
            }
            ForProcess::Connected(link) => self.link_connected(place, link),
            ForProcess::Word(link, word) => self.hear_word(place, link, word),
            ForProcess::Message(link, message) => self.hear_message(place, link, message),
            ForProcess::Backlog(fetch, backlog) => self.hear_backlog(place, fetch, *backlog),
            ForProcess::FetchFailed(link, reason) => {
                let Some(number) = self.network.links.get(&link).filter(|link| link.follower_open).map(|l| l.number)
                else {
                    return Ok(());
                };
                self.close_link(link, false, true);
                self.turn(place, |process| {
                    let closed = UpstreamEvent::Closed { reset: true, reason };
                    process.node.handle(Event::Upstream(number, closed));
                })
            }
            ForProcess::FetchNext(fetch) => self.ask_for_chunk(place, fetch),
            ForProcess::LinkEnded(link) => self.link_ended(place, link),
            ForProcess::NotConnected(link, reset) => {
                let waits = |link: &&Link| link.follower_open && link.words.is_none();
                let Some(number) = self.network.links.get(&link).filter(waits).map(|link| link.number) else {
                    return Ok(());
                };
                self.close_link(link, false, true);
                self.turn(place, |process| {
                    let closed = UpstreamEvent::Closed { reset, reason: "not reached".into() };
                    process.node.handle(Event::Upstream(number, closed));
                })
            }
        }
    }

    pub(crate) fn freeze(&mut self, machine: usize, until: Duration) {
        self.machines[machine].frozen_until = until;
        self.schedule.at(until, Happening::Thaw(machine));
    }

    pub(super) fn thaw(&mut self, machine: usize) -> Result<(), String> {
        if self.machines[machine].is_frozen(self.schedule.now) {
            return Ok(());
        }
        for (place, what) in std::mem::take(&mut self.machines[machine].deferred) {
            self.deliver(place, what)?;
        }
        Ok(())
    }

    pub(crate) fn note_stall(&mut self, place: Place, now: Duration) {
        if let Some(process) = self.process_at(place) {
            let since = process.batch_since;
            process.io.shelf().stalled_for = since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        }
    }
}
