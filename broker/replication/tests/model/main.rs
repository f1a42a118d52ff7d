//! Explores every interleaving of three replicas and one Lease with `stateright`, within bounds. It covers elections at
//! any moment that are noticed late, crashes, lost disks, broken streams, late acknowledgements, unanswered Lease
//! updates that take effect late or never, and a Lease that is deleted, created blank, and restored or recovered.
//!
//! It runs the real `Primary`, `Backup`, `LeaseKeeper` and `Lease`, and `decide` for a recovery. It connects them as
//! the broker does: one journal, one connection to a primary, and one Lease request at a time. It does not cover timing
//! (elections, timeouts and retries may happen at any moment), the choice among candidates, snapshots, checkpoints,
//! heartbeats or forced elections.
//!
//! Each test prints its number of states. To explore other bounds:
//!
//! ```text
//! MODEL=elections=2,silences=1 cargo test -p understudy-replication --test model -- --ignored --nocapture
//! ```

#![allow(clippy::unwrap_used, reason = "the model fails as a test does")]

mod cluster;
mod electors;
mod lease_actions;
mod lease_store;
mod possible_actions;
mod replica;
mod rules;
mod transitions;

use std::sync::Arc;

use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};
use understudy_election::Lease;

use cluster::{Action, Cluster, Ledger, State, Used};
use lease_store::LeaseStore;
use replica::{LEASE, Replica};
use rules::{Bounds, Broken, CALM, JOINING, LAGGING, PAIR};
use transitions::Step;

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.settled()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.possible(state, actions);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut step = Step { cluster: self, state: state.clone() };
        step.take(action).then(|| step.finish())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "no confirmed record is lost while a disk in sync lives",
                |cluster: &Self, state: &State| {
                    let mut living = state.living_members(cluster).peekable();
                    living.peek().is_none() || living.any(|holds_all| holds_all)
                },
            ),
            Property::always("an electable store holds every confirmed record", |cluster: &Self, state: &State| {
                state.living_members(cluster).all(|holds_all| holds_all)
            }),
            Property::always("at most one primary commits in an epoch", |_: &Self, state: &State| {
                !state.ledger.two_committed
            }),
            Property::always("committed logs are prefixes of each other", |_: &Self, state: &State| {
                !state.ledger.diverged
            }),
            Property::always("no epoch is given twice, nor a lower one", |_: &Self, state: &State| {
                !state.ledger.epoch_lowered
            }),
            Property::sometimes(FAILOVER, |_: &Self, state: &State| {
                state.replicas.iter().any(|it| it.leader().is_some_and(|leader| leader.primary.epoch().0 > 1))
            }),
            Property::sometimes(CONFIRM_AFTER, |_: &Self, state: &State| state.ledger.confirmed_after_failover),
            Property::sometimes(JOINS, |_: &Self, state: &State| state.ledger.joined),
            Property::sometimes(RECREATED, |_: &Self, state: &State| state.ledger.recreated),
            Property::sometimes(RECOVERED, |_: &Self, state: &State| state.ledger.recovered),
        ]
    }
}

const FAILOVER: &str = "a failover happens";
const CONFIRM_AFTER: &str = "something is confirmed after a failover";
const JOINS: &str = "a member joins";
const RECREATED: &str = "a deleted Lease is written anew";
const RECOVERED: &str = "a deleted Lease is recovered";

impl Cluster {
    /// The initial state: `a` is the primary of epoch 1, the members follow it, and its first record is committed.
    fn settled(&self) -> State {
        let replicas = std::array::from_fn(|number| Arc::new(Replica::new(number, self.names_processes())));
        let members = replicas[..self.bounds.in_sync].iter();
        let in_sync = members.map(|it: &Arc<Replica>| it.identity().member(self.names_processes())).collect();
        let first = Lease::bootstrap(&replicas[0].identity(), in_sync, LEASE).unwrap();
        let mut state = State {
            replicas,
            links: Vec::new(),
            store: LeaseStore::new(first),
            requests: Vec::new(),
            elector: None,
            ledger: Ledger::default(),
            used: Used::default(),
        };
        let sound = Cluster { broken: self.broken.filter(|it| *it == Broken::ProcessesNotInSet), bounds: self.bounds };
        let calm = |action: &Action| match action {
            Action::TakeRole { .. } | Action::Deliver { .. } | Action::Acknowledge { .. } => true,
            Action::AskLease { .. } | Action::ServeLease { .. } | Action::AnswerLease { .. } => true,
            Action::JournalCompletes { .. } => true,
            Action::Connect { backup, .. } => *backup < self.bounds.in_sync,
            _ => false,
        };
        loop {
            let mut actions = Vec::new();
            sound.possible(&state, &mut actions);
            let mut next = actions.into_iter().filter(calm).filter_map(|action| sound.next_state(&state, action));
            let Some(next) = next.next() else { break };
            state = next;
        }
        for replica in &mut state.replicas {
            Arc::make_mut(replica).connects = 0;
        }
        assert_eq!(state.ledger.committed.len(), 1, "{state:#?}");
        state
    }
}

/// The number and depth of the states, the `sometimes` properties that occurred, and the shortest violation found.
struct Outcome {
    states: usize,
    depth: usize,
    seen: Vec<&'static str>,
    violation: Option<(&'static str, Vec<Action>)>,
}

fn explore(bounds: Bounds, broken: Option<Broken>) -> Outcome {
    let threads = if broken.is_some() { 1 } else { 2 }; // one thread finds a near-shortest violation
    let checker = Cluster { bounds, broken }.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    let found: Vec<_> = checker.discoveries().into_iter().map(|(name, path)| (name, path.into_actions())).collect();
    let is_violation = |name| checker.model().property(name).expectation == Expectation::Always;
    let (violations, seen): (Vec<_>, Vec<_>) = found.into_iter().partition(|(name, _)| is_violation(name));
    Outcome {
        states: checker.unique_state_count(),
        depth: checker.max_depth() - 1,
        seen: seen.into_iter().map(|(name, _)| name).collect(),
        violation: violations.into_iter().min_by_key(|(_, actions)| actions.len()),
    }
}

/// Asserts that no property is violated within `bounds`, and that every `expected` event occurs.
fn holds(bounds: Bounds, expected: &[&str]) {
    let Outcome { states, depth, seen, violation } = explore(bounds, None);
    if let Some((property, actions)) = violation {
        panic!("{bounds:?}: not so that {property}, after {} steps:\n{actions:#?}", actions.len());
    }
    println!("{states} states, {depth} steps deep: {bounds:?}");
    let missing: Vec<_> = expected.iter().filter(|name| !seen.contains(name)).collect();
    assert!(missing.is_empty(), "{bounds:?}: never {missing:?}");
}

#[test]
fn elections() {
    holds(CALM, &[FAILOVER, CONFIRM_AFTER]);
    holds(Bounds { publishes: 0, elections: 2, ..CALM }, &[FAILOVER, CONFIRM_AFTER]);
}

#[test]
fn members_leave_and_come_back() {
    holds(Bounds { silences: 1, ..CALM }, &[FAILOVER, CONFIRM_AFTER, JOINS]);
    holds(Bounds { elections: 0, silences: 1, breaks: 1, connects: 2, ..CALM }, &[JOINS]);
}

#[test]
fn lease_responses_are_lost() {
    holds(Bounds { publishes: 0, silences: 1, lost_answers: 1, ..CALM }, &[FAILOVER, CONFIRM_AFTER, JOINS]);
    holds(Bounds { breaks: 1, lost_answers: 1, ..JOINING }, &[JOINS]);
}

#[test]
fn a_newcomer_joins() {
    holds(Bounds { elections: 1, ..JOINING }, &[FAILOVER, CONFIRM_AFTER, JOINS]);
}

#[test]
fn processes_crash() {
    holds(Bounds { crashes: 1, ..CALM }, &[FAILOVER, CONFIRM_AFTER]);
    holds(Bounds { crashes: 1, slow_journals: true, ..PAIR }, &[FAILOVER, CONFIRM_AFTER]);
}

#[test]
fn processes_crash_with_replicated_durability() {
    holds(Bounds { crashes: 1, in_memory: true, ..CALM }, &[FAILOVER, CONFIRM_AFTER]);
}

#[test]
fn disks_are_lost() {
    holds(Bounds { lost_disks: 1, ..CALM }, &[FAILOVER, CONFIRM_AFTER]);
    holds(Bounds { lost_disks: 1, ..JOINING }, &[JOINS]);
}

#[test]
fn the_lease_is_deleted_between_two_elections() {
    holds(Bounds { publishes: 0, elections: 2, deletions: 1, ..PAIR }, &[FAILOVER, CONFIRM_AFTER, RECREATED]);
}

#[test]
fn the_lease_is_deleted_and_recovered() {
    let bounds = Bounds { deletions: 1, recoveries: 1, ..PAIR };
    holds(bounds, &[FAILOVER, CONFIRM_AFTER, RECREATED, RECOVERED]);
    holds(Bounds { publishes: 0, knowing_electors: true, ..bounds }, &[RECREATED, RECOVERED]);
    holds(Bounds { publishes: 0, lost_answers: 1, ..bounds }, &[RECREATED, RECOVERED]);
}

#[test]
fn the_lease_is_deleted_while_a_journal_lags() {
    holds(LAGGING, &[RECREATED, RECOVERED]);
}

#[test]
fn the_lease_is_deleted_twice() {
    let bounds = Bounds { publishes: 0, deletions: 2, recoveries: 2, ..PAIR };
    holds(bounds, &[FAILOVER, CONFIRM_AFTER, RECREATED, RECOVERED]);
}

#[test]
fn the_lease_is_deleted_three_times() {
    let bounds = Bounds { publishes: 0, elections: 0, crashes: 1, deletions: 3, recoveries: 2, ..PAIR };
    holds(bounds, &[FAILOVER, CONFIRM_AFTER, RECREATED, RECOVERED]);
}

/// `BROKEN=TakesLowerEpochs` also breaks that rule, and prints the actions that lead to a violation.
#[test]
#[ignore = "bounds come from MODEL"]
fn within_other_bounds() {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let bounds = CALM.with(&variable("MODEL"));
    let broken = Broken::ALL.iter().find(|(_, broken, _)| format!("{broken:?}") == variable("BROKEN"));
    let Some((_, broken, _)) = broken else { return holds(bounds, &[]) };
    let Outcome { states, depth, violation, .. } = explore(bounds, Some(*broken));
    println!("{broken:?}: {states} states, {depth} steps deep: {violation:#?}");
}

#[test]
fn each_broken_rule_is_detected() {
    let mut unnoticed = Vec::new();
    for (rule, broken, bounds) in Broken::ALL {
        let Outcome { states, violation, .. } = explore(bounds, Some(broken));
        match violation {
            Some((property, actions)) => {
                println!("rule {rule}, {broken:?}: not so that {property}, {} steps, {states} states", actions.len());
            }
            None => unnoticed.push((rule, broken, states)),
        }
    }
    assert!(unnoticed.is_empty(), "nothing came of breaking {unnoticed:?}");
}
