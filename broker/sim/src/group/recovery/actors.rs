//! The clients, the administrator and the operator. Each request is a task on the primary that receives it.

use std::collections::BTreeSet;

use rand::Rng;
use rand::seq::{IndexedRandom, IteratorRandom};
use understudy_core::{AdminCommand, Assignment};
use understudy_group::{GroupStatus, Peers, PlacementChange, SetState, leave};
use understudy_record::{PasswordHash, UserSpec, VhostRole};

use super::facts::{Subject, has_queue, role};
use super::set::Loss;
use super::{Answered, ORDINARY, Recovery, SPREAD};
use crate::group::broker::Call;
use crate::group::{SETS, add_vhost, declare_queue, name, set_named, short, spec};
use crate::report::Situation;

/// Is added and deleted again and again.
const TEMPORARY: &str = "temporary";

impl Recovery {
    pub(super) fn act_as_client(&mut self) {
        let set = self.rng.random_range(0..self.sets.len());
        let Some(core) = self.sets[set].core().filter(|_| self.admits_clients(set)) else { return };
        let (answers, vhost) = (self.answers.clone(), ORDINARY[self.rng.random_range(0..ORDINARY.len())]);
        if core.serves(&name(vhost)) && self.rng.random_bool(0.1) {
            let queue = format!("m{}", self.tasks.tick());
            self.tasks.spawn(set, async move |broker| {
                if broker.run(vec![declare_queue(vhost, &queue)]).await.is_ok_and(|refusals| refusals.is_empty()) {
                    answers.borrow_mut().push(Answered::Confirm(vhost, queue));
                }
            });
        } else if role(core, SPREAD) == Some(&VhostRole::Spread) && self.rng.random_bool(0.2) {
            // Several clients declare each queue at about the same time.
            let queue = format!("q{}", self.tasks.tick() / 80);
            let (exists, losses) = (has_queue(core, SPREAD, &queue), self.losses.clone());
            let is_settled = exists && self.sets[set].state().is_some_and(|state| state.is_settled(SPREAD));
            let call = Call::Declare(SPREAD, Vec::from_iter((!exists).then(|| declare_queue(SPREAD, &queue))));
            self.tasks.spawn(set, async move |broker| {
                if is_settled || broker.call(0, call).await.is_ok() {
                    let holders = BTreeSet::from([set]);
                    answers.borrow_mut().push(Answered::Change {
                        subject: Subject::Declared(queue),
                        exists: true,
                        holders,
                        losses,
                    });
                }
            });
        }
    }

    pub(super) fn act_as_administrator(&mut self) {
        let (set, other) = (self.rng.random_range(0..self.sets.len()), self.rng.random_range(0..self.sets.len()));
        let vhost = ORDINARY.choose(&mut self.rng).map_or(TEMPORARY, |vhost| vhost);
        let change = match self.rng.random_range(0..100) {
            0..20 => PlacementChange::MoveTo(SETS[other].to_owned()),
            20 => PlacementChange::CancelMove,
            21..24 => return self.change_user(),
            24 => return self.change_temporary_vhost(),
            25 if self.rng.random_bool(0.3) && set > 0 => return self.add_or_remove(set),
            _ => return,
        };
        self.tasks.spawn(set, async move |broker| _ = broker.serve(Call::Place(vhost.to_owned(), change)).await);
    }

    /// Sends the spec and the virtual hosts again. A set that is no longer wanted drains, and is then removed.
    pub(super) fn act_as_operator(&mut self) {
        let state = self.sets[0].state().filter(|_| self.admits_clients(0));
        let is_drained = |set: &usize| state.is_some_and(|state| state.state_of(SETS[*set]) == Some(SetState::Drained));
        let is_dropped = |set: &usize| state.is_some_and(|state| state.state_of(SETS[*set]).is_none());
        let mut listed: BTreeSet<_> = self.listed.iter().copied().filter(|set| !is_dropped(set)).collect();
        // A restored first set may list a set that was removed.
        let is_known = |set: &usize| self.sets[0].state().is_some_and(|state| state.state_of(SETS[*set]).is_some());
        listed.extend((0..self.sets.len()).filter(|set| self.wanted.contains(set) || is_known(set)));
        let mut spec = spec(listed.iter().copied().filter(|set| self.wanted.contains(set) || !is_drained(set)));
        for set in &mut spec.sets {
            set.draining = set_named(set.name.as_bytes()).is_some_and(|set| !self.wanted.contains(&set));
        }
        self.listed = listed;
        self.tasks.spawn(0, async move |broker| {
            _ = broker.decide(|local| local.set_spec(spec)).await;
            let Ok(snapshot) = broker.read().await else { return };
            for vhost in ORDINARY.into_iter().chain([SPREAD]).filter(|vhost| snapshot.local.vhost(vhost).is_none()) {
                _ = broker.change(add_vhost(vhost)).await;
            }
        });
    }

    /// Does what the problems in the group's status ask for.
    pub(super) fn resolve_conflicts(&mut self, status: &GroupStatus) {
        for (number, set) in status.sets.iter().filter_map(|set| Some((set_named(set.name.as_bytes())?, set))) {
            let problem = set.problem.as_deref().unwrap_or_default();
            if let Some(vhost) = after(problem, "an unused copy of vhost '") {
                self.situations.note(Situation::CopyDiscarded);
                let call = Call::Place(vhost.to_owned(), PlacementChange::Discard);
                self.tasks.spawn(0, async move |broker| _ = broker.call(number, call).await);
            } else if let Some(vhost) = after(problem, "nobody serves vhost '") {
                self.keep(vhost.to_owned(), number);
            } else if problem.contains("has a catalog that the first set lacks") {
                self.lose(number, Loss::Wipe);
            } else if after(problem, "it keeps vhost '") == Some(TEMPORARY) {
                self.tasks.spawn(0, async move |broker| _ = broker.change(add_vhost(TEMPORARY)).await);
            } else if problem.contains("it belongs to an earlier group")
                || (problem.contains("has queues or exchanges in this set") && self.sets[number].state().is_none())
            {
                self.lose(number, Loss::Wipe);
            }
        }
        for vhost in &status.vhosts {
            let Some((moving, source)) = vhost.moving.as_ref().zip(vhost.set.clone()) else { continue };
            let (problem, vhost) = (moving.problem.as_deref().unwrap_or_default(), vhost.name.clone());
            let Some(number) = set_named(source.as_bytes()) else { continue };
            if problem.contains(&format!("--keep {source}")) {
                self.situations.note(Situation::SealResolved);
                self.keep(vhost, number);
            } else if problem.contains("cancel the move") || status.set(&moving.to).is_none() {
                self.tasks.spawn(0, async move |broker| {
                    _ = broker.call(number, Call::Place(vhost, PlacementChange::CancelMove)).await
                });
            }
        }
    }

    fn keep(&mut self, vhost: String, set: usize) {
        self.tasks.spawn(0, async move |broker| {
            let Ok(snapshot) = broker.read().await else { return };
            if let Ok(Ok(Some(change))) = broker.with(|it| it.keep(&snapshot.local, &vhost, SETS[set])) {
                _ = broker.call(set, Call::Place(vhost, change)).await;
            }
        });
    }

    fn change_user(&mut self) {
        if !self.admits_clients(0) {
            return;
        }
        let deleted = self.users.iter().choose(&mut self.rng).filter(|_| self.rng.random_bool(0.5)).cloned();
        let (user, exists) = deleted.map_or_else(|| (format!("u{}", self.tasks.tick()), true), |user| (user, false));
        let command = if exists {
            AdminCommand::PutUser(UserSpec { name: short(&user), password: PasswordHash::default(), tags: Vec::new() })
        } else {
            self.users.remove(&user);
            AdminCommand::DeleteUser { name: short(&user) }
        };
        let (subject, answers, losses) = (Subject::User(user), self.answers.clone(), self.losses.clone());
        self.facts.note_requested(&subject);
        self.tasks.spawn(0, async move |broker| {
            let Ok(stamp) = broker.change(command).await else { return };
            let peers: Peers = broker.with(|coordinator| coordinator.peers()).unwrap_or_default();
            let is_admitted = |set: &str| broker.with(|coordinator| coordinator.state().is_admitted(set)) == Ok(true);
            let holders = peers.iter().filter(|(set, peer)| peer.report.applied >= Some(stamp) && is_admitted(set));
            let holders = holders.filter_map(|(set, _)| set_named(set.as_bytes())).chain([0]).collect();
            answers.borrow_mut().push(Answered::Change { subject, exists, holders, losses });
        });
    }

    fn change_temporary_vhost(&mut self) {
        self.tasks.spawn(0, async move |broker| {
            let Ok(snapshot) = broker.read().await else { return };
            let generation = snapshot.local.vhost(TEMPORARY).zip(snapshot.local.state.as_ref());
            let command = match generation.map(|(held, state)| state.last_generation(held.generation)) {
                Some(generation) => {
                    AdminCommand::Assign { vhost: name(TEMPORARY), generation, to: Assignment::Deleting }
                }
                None => add_vhost(TEMPORARY),
            };
            _ = broker.change(command).await;
        });
    }

    /// A removed set returns as it is, after `group leave`, or without data.
    fn add_or_remove(&mut self, set: usize) {
        if self.wanted.remove(&set) {
            return self.facts.note_departure(set);
        }
        let is_removed =
            self.admits_clients(0) && self.sets[0].state().is_some_and(|state| state.state_of(SETS[set]).is_none());
        if is_removed {
            self.situations.note(Situation::SetReturned);
            match self.rng.random_range(0..3) {
                0 => self.lose(set, Loss::Wipe),
                1 => self.leave(set),
                _ => {}
            }
        }
        self.wanted.insert(set);
    }

    /// The administrator also deletes its users, which the group would import.
    fn leave(&mut self, set: usize) {
        self.facts.note_departure(set);
        self.sets[set].fail_over(0, &mut self.rng);
        _ = self.sets[set].step(self.tasks.tick(), &mut self.rng);
        self.sets[set].on_core(|core, out| {
            let users =
                core.definitions(false).users.into_iter().map(|user| AdminCommand::DeleteUser { name: user.spec.name });
            let vhosts: Vec<_> = core.holdings().into_iter().map(Into::into).collect();
            for command in users.chain(leave(&vhosts, core.parameters())) {
                _ = core.administer(command, out);
            }
        });
    }
}

/// The quoted name that follows `prefix`.
fn after<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    text.split_once(prefix)?.1.split('\'').next()
}
