//! The administrator of the replicated sets. It forms the group, and starts and cancels moves without waiting for an answer.

use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::{AdminCommand, Assignment};
use understudy_group::{Hint, PlacementChange, SetState, Target};

use super::broker::Call;
use super::tasks::Tasks;
use super::{PRIVATE, SETS, VHOST, add_vhost, name, primary_core, short, spec};
use crate::report::Situation;
use crate::world::World;

#[derive(Default)]
pub(super) struct Administrator {
    /// Every placement that the catalog has had, oldest first.
    history: Vec<Hint>,
}

impl Administrator {
    /// Whether every set has the virtual host, so that none tells a client that it does not exist.
    pub(super) fn is_set_up(&self) -> bool {
        !self.history.is_empty()
    }

    pub(super) fn step(&mut self, sets: &mut [World], tasks: &mut Tasks, rng: &mut StdRng, starts_moves: bool) {
        let count = sets.len();
        let read = |coordinator: &mut understudy_group::Coordinator| {
            let catalog = coordinator.catalog()?;
            let is_formed = catalog.state.sets_in(SetState::Active).count() == count;
            let is_everywhere = self.is_set_up() || coordinator.sets_without(catalog.stamp).next().is_none();
            catalog.hints.get(VHOST).filter(|_| is_formed && is_everywhere).cloned()
        };
        let hint = tasks.broker(0).and_then(|broker| broker.with(read).ok()?);
        self.history.extend(hint.filter(|hint| self.history.last() != Some(hint)));
        for (number, set) in sets.iter_mut().enumerate() {
            // A first set whose Lease was deleted may wait for the spec.
            if number == 0 && tasks.tick().is_multiple_of(100) && self.is_set_up() {
                tasks.spawn(0, async move |broker| _ = broker.decide(|local| local.set_spec(spec(0..count))).await);
            }
            if !self.is_set_up() {
                form(set, number, count, tasks);
                continue;
            }
            // The core must ignore a stale placement by itself.
            if rng.random_bool(0.025) {
                set.counts.situations.note(Situation::StaleMap);
                let Hint { generation, target: Target::Set(owner) } =
                    &self.history[rng.random_range(0..self.history.len())]
                else {
                    continue;
                };
                let to = if owner == SETS[number] { Assignment::Here } else { Assignment::Set(short(owner)) };
                let assign = AdminCommand::Assign { vhost: name(VHOST), generation: *generation, to };
                tasks.spawn(number, async move |broker| _ = broker.run(vec![assign]).await);
            }
            let change = match rng.random_range(0..250) {
                0..10 => PlacementChange::MoveTo(SETS[(number + rng.random_range(1..count)) % count].to_owned()),
                10 => PlacementChange::CancelMove,
                _ => continue,
            };
            if starts_moves {
                tasks.spawn(number, async move |broker| _ = broker.serve(Call::Place(VHOST.to_owned(), change)).await);
            }
        }
    }
}

/// Repeats what the set still lacks. The other sets are cut off until they have placed their own virtual host.
fn form(set: &World, number: usize, count: usize, tasks: &mut Tasks) {
    let Some(core) = primary_core(set) else { return };
    let (is_placed, has_group, has_vhost) =
        (core.placement(&name(PRIVATE)).is_some(), core.group().is_some(), core.has_vhost(&name(VHOST)));
    let is_suspended = core.is_suspended();
    if !is_placed {
        tasks.cut_off(number, 2);
    }
    if tasks.tick().is_multiple_of(4) {
        tasks.spawn(number, async move |broker| {
            _ = if !is_placed {
                broker
                    .run(vec![AdminCommand::Assign { vhost: name(PRIVATE), generation: 1, to: Assignment::Here }])
                    .await
                    .map(drop)
            } else if number == 0 && (!has_group || is_suspended) {
                broker.decide(|local| local.set_spec(spec(0..count))).await
            } else if number == 0 && !has_vhost {
                broker.change(add_vhost(VHOST)).await.map(drop)
            } else {
                Ok(())
            };
        });
    }
}
