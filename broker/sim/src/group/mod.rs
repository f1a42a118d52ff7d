//! [`Scenario::Group`]: two or three whole clusters, each with its own faults, between which one virtual host keeps moving.
//!
//! The sets advance in step. Between the steps act the applications (`client`), the administrator with a cluster map that is
//! often stale (`catalog`), and each primary's half of a move (`transfers`). `ledger` has the checks.

mod catalog;
mod client;
mod ledger;
mod transfers;

use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::{Core, Holding};
use understudy_record::{ShortStr, VhostRole};

use self::catalog::Catalog;
use self::client::Client;
use self::ledger::Ledger;
use self::transfers::Transfers;
use crate::run::{finish, no_member_is_left};
use crate::scenario::Scenario;
use crate::world::{Happening, World};

const VHOST: &str = "tenant";
const SETS: [&str; 3] = ["set-0", "set-1", "set-2"];

/// Time for moves after the last set's faults have ended, so that some runs have undisturbed ones.
const QUIET_MOVES: Duration = Duration::from_secs(1);
const RESTS_WITHIN: Duration = Duration::from_secs(90);

/// The sets of one seed. The first keeps the counts of the whole group.
pub(crate) fn sets(seed: u64, tells: bool) -> Vec<World> {
    (0..2 + seed / 8 % 2).map(|set| World::new(Scenario::Group, seed ^ set << 40, tells)).collect()
}

pub(crate) fn run(sets: &mut [World]) -> Result<(), String> {
    let mut group = Group {
        rng: Scenario::Group.generator(!sets[0].seed),
        catalog: Catalog::new(sets.len()),
        transfers: Transfers::default(),
        clients: vec![Client::publisher(), Client::publisher(), Client::consumer()],
        ledger: Ledger::default(),
    };
    let ends_at = sets.iter().map(|set| set.plan.stormy).max().unwrap_or_default() + QUIET_MOVES;
    while sets[0].schedule.now < ends_at {
        group.step(sets, true)?;
    }
    while !group.is_at_rest(sets) {
        group.step(sets, false)?;
        if sets[0].schedule.now >= ends_at + RESTS_WITHIN {
            if sets.iter().any(no_member_is_left) {
                sets[0].counts.given_up += 1;
                return Ok(());
            }
            let holdings: Vec<_> =
                sets.iter().map(|set| (holding(set), primary_core(set).and_then(Core::move_status))).collect();
            return Err(format!("the group does not come to rest with one owner: {holdings:?}"));
        }
    }
    group.ledger.check_nothing_lost()?;
    sets.iter_mut().try_for_each(finish)
}

struct Group {
    rng: StdRng,
    catalog: Catalog,
    transfers: Transfers,
    clients: Vec<Client>,
    ledger: Ledger,
}

impl Group {
    /// `is_busy`: clients publish, and the administrator starts moves.
    fn step(&mut self, sets: &mut [World], is_busy: bool) -> Result<(), String> {
        let until = sets[0].schedule.now + Duration::from_millis(self.rng.random_range(1..12));
        for (number, set) in sets.iter_mut().enumerate() {
            set.run_to(until).map_err(|reason| format!("{}: {reason}", SETS[number]))?;
            if !set.is_calm && until >= set.plan.stormy {
                set.calm_down();
            }
        }
        self.catalog.step(sets, &mut self.rng, is_busy);
        self.transfers.step(sets, &mut self.rng)?;
        if self.catalog.is_set_up() {
            self.clients
                .iter_mut()
                .try_for_each(|client| client.step(sets, &mut self.ledger, &mut self.rng, is_busy))?;
        }
        Ok(())
    }

    /// One set owns the virtual host, whose queues are empty, and the others have nothing of it.
    fn is_at_rest(&self, sets: &[World]) -> bool {
        let Some(holdings) = sets.iter().map(holding).collect::<Option<Vec<_>>>() else { return false };
        let role = |holding: &Holding| holding.placement.as_ref().map(|placement| placement.role.clone());
        let owners = holdings.iter().filter(|it| role(it) == Some(VhostRole::Owned) && it.messages == 0).count();
        let others =
            holdings.iter().filter(|it| matches!(role(it), Some(VhostRole::Elsewhere { .. })) && it.is_empty).count();
        owners == 1 && others == sets.len() - 1 && self.clients.iter().all(Client::is_idle)
    }
}

impl World {
    fn run_to(&mut self, until: Duration) -> Result<(), String> {
        self.schedule.at(until, Happening::Group);
        while self.schedule.now < until {
            self.step()?;
        }
        Ok(())
    }
}

fn name(text: &'static str) -> ShortStr {
    ShortStr::from_static(text)
}

fn set_named(set: &[u8]) -> Option<usize> {
    SETS.iter().position(|name| name.as_bytes() == set)
}

fn primary_core(set: &World) -> Option<&Core> {
    Some(set.machines[set.primary()?].process.as_ref()?.node.core())
}

fn holding(set: &World) -> Option<Holding> {
    primary_core(set)?.holdings().into_iter().find(|holding| holding.name == name(VHOST))
}
