//! Faults of [`Scenario::Elections`](crate::Scenario). The real electors wait for timeouts and choose the best candidate. Safety
//! must depend on neither, so this elector picks any member of the in-sync set at any moment.

use rand::Rng;
use understudy_election::Stored;
use understudy_node::RoleStatus;
use understudy_replication::LeaseRequest;

use crate::faults::FaultStep;
use crate::report::Situation;
use crate::world::{Asker, Happening, World};

impl World {
    /// Elects the process on `machine`, if it is a member, with a random part of the in-sync set.
    pub(crate) fn elect_arbitrarily(&mut self, machine: usize) {
        let Stored::Held(lease, expected) = self.api.seen() else { return };
        let state = &self.machines[machine];
        let Some(process) = state.process.as_ref().filter(|_| !state.is_changing_build()) else { return };
        if !process.shared.status.borrow().is_clean() || !state.build.contains(lease.cluster_version()) {
            return;
        }
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let reachable = processes.filter(|_| self.rng.random_bool(0.7)).map(|it| it.identity.clone()).collect();
        let Ok(lease) = lease.elect(&process.identity, &reachable) else { return };
        self.request(Asker::Operator, LeaseRequest::Swap { expected, lease });
        let Some(primary) = self.primary().filter(|primary| *primary != machine) else { return };
        self.counts.situations.note(Situation::ElectionAgainstPrimary);
        // The old primary then learns of its successor only from other replicas.
        if self.rng.random_bool(0.5) {
            let span = self.span(200..3000);
            self.cut_from_api(primary, span);
        }
    }

    /// The machine that a connection from `from` to `to` reaches. As with a stale address, that may be another one that acts as
    /// the primary.
    pub(crate) fn route(&mut self, from: usize, to: usize) -> usize {
        if !self.plan.disturbs_connections || self.is_calm {
            return to;
        }
        let other = (0..self.machines.len()).filter(|other| ![from, to].contains(other)).find(|other| {
            let process = self.machines[*other].process.as_ref();
            process.is_some_and(|process| matches!(process.shared.status.borrow().role, RoleStatus::Primary { .. }))
        });
        let Some(other) = other.filter(|_| self.rng.random_bool(0.5)) else { return to };
        self.counts.situations.note(Situation::Misrouted);
        other
    }

    /// A snapshot takes only milliseconds here, so a fault at a random time would hardly ever hit one. Either its connection
    /// breaks, or the records that follow it are delayed, so that the queues' messages overtake them.
    pub(crate) fn disturb_snapshot(&mut self, link: u64) {
        if !self.plan.disturbs_connections || self.is_calm {
            return;
        }
        if self.rng.random_bool(0.5) {
            let span = self.span(0..8);
            return self.schedule.after(span, Happening::FaultEnds(FaultStep::BreakLink(link)));
        }
        let (requests_after, records_after) = (self.span(0..100), self.span(0..300));
        let Some(link) = self.network.links.get_mut(&link) else { return };
        link.up_at = link.up_at.max(self.schedule.now + requests_after);
        link.down_at = link.down_at.max(self.schedule.now + records_after);
    }
}
