//! [`Scenario::Group`]: the group's real coordinator and members (`broker`, `tasks`), in two settings.
//!
//! - Two or three whole clusters, each with its own faults, between which one virtual host keeps moving. The sets advance in
//!   step. Between the steps act the applications (`client`), the `administrator`, and each primary's half of a move
//!   (`transfers`). `ledger` and `deadlines` have the checks. `session_client` and `session_ledger` are the same for
//!   applications with a session.
//! - Several histories in which sets lose their data (`recovery`).

mod administrator;
mod broker;
mod client;
mod deadlines;
mod ledger;
mod recovery;
mod session_client;
mod session_ledger;
mod tasks;
mod transfers;

use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_core::{AdminCommand, Core, Holding, TransferRequest, TransferStep};
use understudy_group::{GroupSpec, GroupState, Rule, SetSpec, Tenure};
use understudy_node::{AdminOutcomes, AdminReply, ClientRoute, ControlEvent};
use understudy_record::{ShortStr, VhostRole, VhostSpec};

use self::administrator::Administrator;
use self::client::Client;
use self::ledger::Ledger;
use self::session_client::SessionClient;
use self::session_ledger::SessionLedger;
use self::tasks::{Cluster, Tasks};
use self::transfers::Transfers;
use crate::extra::{Extra, ExtraWorkload};
use crate::run::{finish, no_member_is_left};
use crate::scenario::Scenario;
use crate::world::{Happening, World};

pub(crate) const VHOST: &str = "tenant";
/// The standard clients of every whole cluster use this virtual host, so the group is not told of it.
const PRIVATE: &str = "/";
const SETS: [&str; 4] = ["set-0", "set-1", "set-2", "set-3"];

/// One seed in eight runs this scenario, so there is one history for each seed.
const HISTORIES: u64 = 8;

/// Time for moves after the last set's faults have ended, so that some runs have undisturbed ones.
const QUIET_MOVES: Duration = Duration::from_secs(1);
const RESTS_WITHIN: Duration = Duration::from_secs(90);

/// The sets of one seed. The first keeps the counts of the whole group.
pub(crate) fn sets(extra: Option<Extra>, seed: u64, tells: bool) -> Vec<World> {
    (0..2 + seed / 8 % 2).map(|set| World::new(Scenario::Group, extra, seed ^ set << 40, tells)).collect()
}

pub(crate) fn run(sets: &mut [World]) -> Result<(), String> {
    let World { seed, counts, story, plan, .. } = &mut sets[0];
    let extra = plan.extra.map(|it| it.start(VHOST, Scenario::Standard.generator(!*seed)));
    (0..if extra.is_some() { 0 } else { HISTORIES }).try_for_each(|history| {
        recovery::run(seed.wrapping_mul(HISTORIES).wrapping_add(history), &mut counts.situations, story)
    })?;
    let mut group = Group {
        rng: Scenario::Group.generator(!sets[0].seed),
        tasks: Tasks::new(sets.len(), Some(PRIVATE)),
        administrator: Administrator::default(),
        transfers: Transfers::default(),
        clients: vec![Client::publisher(), Client::publisher(), Client::consumer()],
        ledger: Ledger::default(),
        session_clients: [false, false, true, true].map(SessionClient::new),
        session_ledger: SessionLedger::default(),
        extra,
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
            if let Some(awaited) = group.extra.as_ref().filter(|it| !it.is_checked()).and_then(|it| it.awaited()) {
                return Err(awaited);
            }
            let holdings: Vec<_> =
                sets.iter().map(|set| (holding(set), primary_core(set).and_then(Core::move_status))).collect();
            return Err(format!("the group does not come to rest with one owner: {holdings:?}"));
        }
    }
    group.ledger.check_nothing_lost()?;
    group.session_ledger.check_at_rest()?;
    sets.iter_mut().try_for_each(finish)
}

struct Group {
    rng: StdRng,
    tasks: Tasks,
    administrator: Administrator,
    transfers: Transfers,
    clients: Vec<Client>,
    ledger: Ledger,
    session_clients: [SessionClient; 4],
    session_ledger: SessionLedger,
    extra: Option<Box<dyn ExtraWorkload>>,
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
        self.administrator.step(sets, &mut self.tasks, &mut self.rng, is_busy);
        let is_stormy = sets.iter().any(|set| !set.is_calm);
        self.tasks.step(sets, &mut self.rng, is_stormy);
        self.transfers.step(sets, &mut self.rng)?;
        if self.administrator.is_set_up() {
            self.clients
                .iter_mut()
                .try_for_each(|client| client.step(sets, &mut self.ledger, &mut self.rng, is_busy))?;
            if let Some(extra) = &mut self.extra {
                if !is_busy {
                    extra.finish();
                    extra.delete();
                }
                extra.step(sets)?;
            }
            for client in &mut self.session_clients {
                client.step(sets, &mut self.session_ledger, &mut self.rng, is_busy)?;
            }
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
        // A set whose Lease was deleted refuses all its clients until its review.
        let is_reviewed = |(number, set)| {
            self.tasks.broker(number).is_some_and(|broker| broker.has_view())
                && primary_core(set).is_some_and(|core| !core.is_suspended())
        };
        sets.iter().enumerate().all(is_reviewed)
            && self.extra.as_ref().is_none_or(|it| it.is_checked())
            && owners == 1
            && others == sets.len() - 1
            && self.clients.iter().all(Client::is_idle)
            && self.session_clients.iter().all(SessionClient::is_idle)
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

impl Cluster for World {
    fn serving(&self, set: usize) -> Option<((u64, u64), &Core, Tenure)> {
        let process = self.machines[self.primary()?].process.as_ref()?;
        let (shared, epoch) = (&process.shared, process.shared.status.borrow().epoch);
        let tenure = Tenure::new(SETS[set], epoch, shared.log_id()?, shared.continuous_since());
        (*shared.door.borrow() == ClientRoute::Here).then(|| ((process.key, epoch.0), process.node.core(), tenure))
    }

    fn administer(&mut self, commands: Vec<AdminCommand>, reply: AdminReply<AdminOutcomes>) {
        if let Some(primary) = self.primary() {
            self.control(primary, ControlEvent::Administer(commands, reply));
        }
    }
}

/// The spec of a group of these sets.
fn spec(sets: impl Iterator<Item = usize>) -> GroupSpec {
    let set =
        |set: usize| SetSpec { name: SETS[set].to_owned(), addresses: vec!["host:1".to_owned()], draining: false };
    let rules = vec![Rule { pattern: recovery::SPREAD.to_owned(), set: None, spread: true }];
    GroupSpec { name: "group".to_owned(), id: "1".to_owned(), sets: sets.map(set).collect(), rules }
}

/// What the target checks before its core gets the step of a move.
fn check_arrival(core: &Core, request: &TransferRequest) -> Result<(), String> {
    if request.step != TransferStep::Begin {
        return Ok(());
    }
    let state = GroupState::parse(core.group().ok_or("the target is joining")?)?;
    state.check_arrival(core.placement(&request.vhost), &request.from.to_text())
}

fn add_vhost(vhost: &str) -> AdminCommand {
    AdminCommand::AddVhost(VhostSpec { name: short(vhost), ..VhostSpec::default() })
}

fn declare_queue(vhost: &str, queue: &str) -> AdminCommand {
    let (vhost, name, arguments) = (short(vhost), short(queue), bytes::Bytes::new());
    AdminCommand::DeclareQueue { vhost, name, durable: true, auto_delete: false, arguments }
}

fn short(text: &str) -> ShortStr {
    text.try_into().unwrap_or_default()
}

fn name(text: &'static str) -> ShortStr {
    ShortStr::from_static(text)
}

fn set_named(set: &[u8]) -> Option<usize> {
    SETS.iter().position(|name| name.as_bytes() == set)
}

pub(crate) fn primary_core(set: &World) -> Option<&Core> {
    Some(set.machines[set.primary()?].process.as_ref()?.node.core())
}

fn holding(set: &World) -> Option<Holding> {
    primary_core(set)?.holdings().into_iter().find(|holding| holding.name == name(VHOST))
}
