//! Gives the replicas so little memory that the standard clients' publishes are parked, and disconnects clients meanwhile.
//!
//! Some queues have no consumer until the end of a run. The allowance therefore grows now and then, and ends with the faults.
//! `ledger` and `transactions` check the messages, as in every run.

use std::ops::Range;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_node::MemoryPlan;

use crate::extra::ExtraWorkload;
use crate::machine::Process;
use crate::report::Situation;
use crate::world::World;

/// One increase of the allowance: up to about a hundred messages.
const RAISE_BYTES: Range<u64> = 500..4000;

/// How long the virtual host stays full before an increase.
const FULL_MS: Range<u64> = 50..1200;

/// The chance that a client is disconnected in a step in which the virtual host is full.
const DISCONNECT_CHANCE: f64 = 0.03;

pub(crate) struct MemoryLimit {
    rng: StdRng,
    /// `None` before the topology is committed, and after the faults.
    allowance: Option<u64>,
    raise_at: Option<Duration>,
}

impl MemoryLimit {
    pub(crate) fn new(rng: StdRng) -> Self {
        Self { rng, allowance: None, raise_at: None }
    }

    fn step_while_full(&mut self, world: &mut World) {
        let now = world.schedule.now;
        let due = *self.raise_at.get_or_insert_with(|| now + Duration::from_millis(self.rng.random_range(FULL_MS)));
        if now >= due {
            self.raise_at = None;
            self.allowance = self.allowance.map(|bytes| bytes + self.rng.random_range(RAISE_BYTES));
            world.counts.situations.note(Situation::AllowanceRaised);
        } else if self.rng.random_bool(DISCONNECT_CHANCE)
            && world.disconnect_if_publishing(self.rng.random_range(0..world.clients.len()))
        {
            world.counts.situations.note(Situation::PublishAbandoned);
        }
    }
}

impl ExtraWorkload for MemoryLimit {
    fn step(&mut self, sets: &mut [World]) -> Result<(), String> {
        let world = &mut sets[0];
        if world.is_calm {
            self.allowance = None;
        } else if processes(world).any(is_full) {
            self.step_while_full(world);
        } else if self.allowance.is_none()
            && world.ledger.confirmed > 0
            && processes(world).any(|process| process.node.core().state_bytes() > 0)
        {
            // A single virtual host is blocked at four fifths of the allowance.
            self.allowance = processes(world).map(state_bytes).max().map(|bytes| (bytes + RAISE_BYTES.end) * 5 / 4);
        }
        let mut plan = MemoryPlan::new(u64::MAX, u64::MAX, world.plan.memory_budget);
        plan.state = self.allowance.unwrap_or(plan.state);
        for process in processes(world) {
            process.shared.memory.set_plan(plan);
            let (replica, bytes) = (&process.identity, state_bytes(process));
            if bytes > plan.state {
                return Err(format!("{replica} holds {bytes} bytes of state, and its allowance is {}", plan.state));
            }
        }
        Ok(())
    }

    fn finish(&mut self) {}

    fn is_checked(&self) -> bool {
        true
    }

    fn awaited(&self) -> Option<String> {
        None
    }
}

fn processes(world: &World) -> impl Iterator<Item = &Process> {
    world.machines.iter().filter_map(|machine| machine.process.as_ref())
}

fn state_bytes(process: &Process) -> u64 {
    process.node.core().memory_by_vhost().map(|(_, used)| used.state()).sum()
}

/// Whether it parks publishes.
fn is_full(process: &Process) -> bool {
    process.node.core().blocked_vhosts().next().is_some()
}
