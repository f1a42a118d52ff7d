//! The faults that only this scenario has: of clients, of their links, and of a primary at the worst moment.

use rand::Rng;
use rand::seq::IndexedRandom;
use understudy_record::{Frame, Index};

use super::Step;
use super::client::State;
use super::link::{Direction, LinkId};
use crate::network::Place;
use crate::report::Situation;
use crate::world::World;

impl World {
    pub(super) fn disturb_client(&mut self) -> Result<(), String> {
        let Some(plan) = self.plan.sessions.as_ref().filter(|plan| !self.is_calm && !plan.is_gentle) else {
            return Ok(());
        };
        let pause = plan.pause.as_millis() as u64;
        self.later_step(Step::Disturb, pause / 4..2 * pause);
        let clients = self.sessions.clients.iter().enumerate();
        let linked: Vec<_> = clients.filter_map(|(id, client)| Some((id, client.link?))).collect();
        let Some(&(id, link)) = linked.choose(&mut self.rng) else { return Ok(()) };
        let client = &self.sessions.clients[id];
        let may_close = client.state == State::Working && client.endpoint.takes_requests();
        match self.rng.random_range(0..20) {
            0 | 1 => {
                self.tell(|_| format!("client {id} is killed"));
                if self.sessions.clients[id].endpoint.is_session() {
                    self.counts.situations.note(Situation::GatewayKilled);
                }
                if self.rng.random_bool(0.5) {
                    self.break_client_link(link);
                }
                self.end_client(id);
            }
            2 | 3 if may_close => return self.close_client(id),
            4..7 => self.abandon_with_bytes_under_way(link),
            7..10 => {
                let span = self.span(20..800);
                self.stall_link(link, Direction::ToClient, span);
                // Answers and deliveries are lost, although the commands have arrived.
                if self.rng.random_bool(0.5) {
                    self.later_step(Step::Abandon(link), 10..200);
                }
            }
            _ => self.plan_cut(link),
        }
        Ok(())
    }

    /// A session is about to send `session.attach` on a link that is not its first.
    pub(super) fn interrupt_resume(&mut self, link: LinkId) {
        let Some(plan) = self.plan.sessions.as_ref().filter(|_| !self.is_calm) else { return };
        if !self.rng.random_bool(plan.interrupted_share) {
            return;
        }
        match self.rng.random_range(0..if plan.is_gentle { 1 } else { 5 }) {
            0 => self.later_step(Step::KillPrimary(self.sessions.links[link].place), 0..15),
            1 | 2 => {
                self.counts.situations.note(Situation::StaleAttach);
                self.abandon_with_bytes_under_way(link);
            }
            _ => self.plan_cut(link),
        }
    }

    /// The client gives up the link.
    pub(super) fn abandon_link(&mut self, link: LinkId) {
        let id = self.sessions.links[link].client;
        match &self.sessions.clients[id] {
            client if client.link != Some(link) => {}
            client if client.endpoint.is_session() => self.leave_link(id),
            _ => self.end_client(id),
        }
    }

    pub(super) fn kill_primary(&mut self, place: Place) {
        if self.process_at(place).is_some() && self.may_kill_at_will(place.machine) {
            self.tell(|_| format!("machine {} is killed during a resume", place.machine));
            self.counts.situations.note(Situation::FailoverDuringResume);
            self.counts.crashes += 1;
            self.end_process(place.machine, true);
            self.plan_start(place.machine, 50..1000);
        }
    }

    /// Now and then the primary dies after it has sent only the beginning of this batch.
    pub(super) fn plan_torn_batch(&mut self, place: Place, frames: &[Frame]) {
        let share = self.plan.sessions.as_ref().map_or(0.0, |plan| plan.torn_share);
        if frames.len() > 1 && self.rng.random_bool(share) && self.may_kill_at_will(place.machine) {
            let last: Option<Index> = frames.choose(&mut self.rng).map(|frame| frame.position.index);
            self.counts.situations.note(Situation::TornBatch);
            self.last_to_send = last;
        }
    }

    /// What the client sends from now on arrives after it has connected again.
    fn abandon_with_bytes_under_way(&mut self, link: LinkId) {
        let span = self.span(100..1_500);
        self.stall_link(link, Direction::ToBroker, span);
        self.later_step(Step::Abandon(link), 10..100);
    }

    fn may_kill_at_will(&self, machine: usize) -> bool {
        !self.is_calm && !self.plan.is_scripted() && !self.plan.faults.is_empty() && self.may_end(machine)
    }
}
