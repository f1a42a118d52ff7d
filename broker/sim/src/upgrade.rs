//! [`Scenario::Upgrade`](crate::Scenario): a cluster starts with the current build and moves to one of the next cluster version.
//! Both run the current code, and differ in the versions that they support. The safety checks are in `versions`.

use rand::Rng;
use understudy_node::ControlEvent;
use understudy_record::version::{ClusterVersion, VersionRange};

use crate::machine::Machine;
use crate::report::Situation;
use crate::run::is_whole;
use crate::world::{Happening, World};

const NEXT: ClusterVersion = ClusterVersion(ClusterVersion::NEWEST.0 + 1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Upgrade {
    /// The next build cannot join a cluster of the current version, so an election has to raise the version.
    pub(crate) is_migration: bool,
    /// Replicas stop gracefully, in the operator's order. Otherwise they are killed in any order until the faults end.
    pub(crate) is_rolling: bool,
    /// The first replica keeps the current build, so the cluster version must not change.
    pub(crate) is_partial: bool,
}

impl Upgrade {
    pub(crate) fn choose(rng: &mut impl Rng) -> Self {
        let is_migration: bool = rng.random_bool(0.25);
        let (is_rolling, is_partial): (bool, bool) = (rng.random_bool(0.5), rng.random_bool(0.15));
        Self { is_migration, is_rolling: is_rolling && !is_migration, is_partial: is_partial && !is_migration }
    }

    fn next_build(self) -> VersionRange {
        VersionRange { oldest: if self.is_migration { NEXT } else { ClusterVersion::OLDEST }, newest: NEXT }
    }

    /// The build with which `machine` ends the run.
    fn target(self, machine: usize) -> VersionRange {
        if self.is_partial && machine == 0 { VersionRange::OWN } else { self.next_build() }
    }
}

impl World {
    pub(crate) fn upgrade_step(&mut self, upgrade: Upgrade) {
        let pause = self.span(50..600);
        self.schedule.after(pause, Happening::Upgrade(upgrade));
        let Some(version) = self.api.lease().map(|lease| lease.cluster_version()) else { return };
        let is_outdated = |machine: &Machine| !machine.build.contains(version);
        if self.machines.iter().any(|machine| machine.process.is_some() && is_outdated(machine)) {
            self.counts.situations.note(Situation::OutdatedReplica);
        }
        let anyone = self.rng.random_range(0..self.machines.len());
        let cannot_wait = |it: &Machine| it.build == VersionRange::OWN && (upgrade.is_migration || is_outdated(it));
        let (is_graceful, outdated) = (upgrade.is_rolling || self.is_calm, self.machines.iter().position(cannot_wait));
        if !self.is_calm && self.rng.random_bool(0.2) {
            self.roll_back(anyone, VersionRange::OWN, is_graceful);
        } else if !is_graceful {
            self.install(anyone, upgrade.target(anyone), false);
        } else if let Some(machine) = outdated {
            self.install(machine, upgrade.next_build(), true);
        } else if let Some(machine) = self.next_to_update(upgrade) {
            self.counts.situations.note(Situation::RollingRestart);
            self.install(machine, upgrade.next_build(), true);
        }
    }

    /// As in the operator: one replica at a time, only while all are in sync, and the primary last.
    fn next_to_update(&self, upgrade: Upgrade) -> Option<usize> {
        let is_settled = is_whole(self) && !self.machines.iter().any(Machine::is_changing_build);
        let primary = self.primary().filter(|_| is_settled)?;
        let old = (0..self.machines.len()).filter(|machine| self.machines[*machine].build != upgrade.target(*machine));
        old.min_by_key(|machine| *machine == primary)
    }

    /// Half of the time the disk is replaced too, so that only the Lease and the primary can tell the build that it is too old.
    fn roll_back(&mut self, machine: usize, build: VersionRange, is_graceful: bool) {
        if self.machines[machine].build == build || !self.may_end(machine) {
            return;
        }
        self.counts.situations.note(Situation::Rollback);
        if self.rng.random_bool(0.5) {
            self.restart_with_empty_disk(machine, 50..400);
        }
        self.install(machine, build, is_graceful);
    }

    /// Restarts `machine` with `build`.
    fn install(&mut self, machine: usize, build: VersionRange, is_graceful: bool) {
        if self.machines[machine].is_changing_build() || !(self.is_calm || self.may_end(machine)) {
            return;
        }
        self.tell(|_| format!("machine {machine} restarts with a build that supports {build}"));
        self.machines[machine].next_build = build;
        if is_graceful && self.machines[machine].process.is_some() {
            return self.control(machine, ControlEvent::Shutdown);
        }
        self.end_process(machine, true);
        self.plan_start(machine, 50..400);
    }

    /// Counts `situation` if the replicas have different builds.
    pub(crate) fn note_if_mixed(&mut self, situation: Situation) {
        if self.machines.iter().any(|machine| machine.build != self.machines[0].build) {
            self.counts.situations.note(situation);
        }
    }

    /// Every replica runs its final build, at the newest cluster version that all of them support.
    pub(crate) fn is_upgraded(&self) -> bool {
        let Some(upgrade) = self.plan.upgrade else { return true };
        self.machines.iter().enumerate().all(|(place, machine)| {
            let version = machine.process.as_ref().map(|process| process.shared.status.borrow().cluster_version);
            let has_build = machine.build == upgrade.target(place) && !machine.is_changing_build();
            has_build && version == Some(upgrade.target(0).newest)
        })
    }
}
