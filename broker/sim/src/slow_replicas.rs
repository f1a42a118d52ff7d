//! One replica becomes slow while nothing else fails. The cluster must soon confirm without it, keep `minInSync` members,
//! and move the role at most once. In some runs the primary loses power just after it has removed a backup.

use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use understudy_election::{Cause, Lease};
use understudy_record::Epoch;

use crate::extra::ExtraWorkload;
use crate::faults::POWER_IS_BACK;
use crate::report::Situation;
use crate::world::World;

/// Long enough for a few publishes, and shorter than the stall timeout, after which the tolerant rule would act.
const REMOVAL_WITHIN: Duration = Duration::from_millis(1400);
const SWITCHOVER_WITHIN: Duration = Duration::from_secs(5);

/// A stalling backup is frozen for this long, and then runs briefly. Two stalls without an acknowledgement between them
/// stay below the backup timeout.
const STALL: Duration = Duration::from_millis(200);
const BETWEEN_STALLS: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sickness {
    StallingBackup,
    BackupDisk,
    PrimaryDisk,
    /// The disk of each primary in turn.
    Role,
}

pub(crate) struct SlowReplicas {
    rng: StdRng,
    sickness: Sickness,
    /// The sick machine, and the time and epoch at which it became so.
    onset: Option<(usize, Duration, Epoch)>,
    has_left: bool,
    has_cut_power: bool,
}

impl SlowReplicas {
    pub(crate) fn new(mut rng: StdRng) -> Self {
        let all = [Sickness::StallingBackup, Sickness::BackupDisk, Sickness::PrimaryDisk, Sickness::Role];
        Self { sickness: all[rng.random_range(0..all.len())], rng, onset: None, has_left: false, has_cut_power: false }
    }

    fn affects_primary(&self) -> bool {
        matches!(self.sickness, Sickness::PrimaryDisk | Sickness::Role)
    }

    fn afflict(&self, world: &mut World, sick: usize, primary: usize) {
        let now: Duration = world.schedule.now;
        match self.sickness {
            Sickness::StallingBackup if now < world.machines[sick].frozen_until + BETWEEN_STALLS => {}
            Sickness::StallingBackup => world.freeze(sick, now + STALL),
            Sickness::BackupDisk | Sickness::PrimaryDisk => world.machines[sick].slow_until = now + STALL,
            Sickness::Role => world.machines[primary].slow_until = now + STALL,
        }
    }
}

impl ExtraWorkload for SlowReplicas {
    fn step(&mut self, sets: &mut [World]) -> Result<(), String> {
        let (now, world): (Duration, &mut World) = (sets[0].schedule.now, &mut sets[0]);
        let current: Option<(Lease, usize)> = world.api.lease().cloned().zip(world.primary());
        let Some((lease, primary)) = current.filter(|_| !world.is_calm) else { return Ok(()) };
        let (members, replicas): (usize, usize) = (lease.in_sync().len(), world.machines.len());
        let Some((sick, since, epoch)) = self.onset else {
            let sick: usize = (primary + usize::from(!self.affects_primary())) % replicas;
            self.onset = (members == replicas).then_some((sick, now, lease.epoch()));
            return Ok(());
        };
        self.afflict(world, sick, primary);
        if self.has_cut_power {
            return Ok(());
        }
        if members < world.plan.min_in_sync {
            return Err(format!("{:?}: only {members} members are left", self.sickness));
        }
        if lease.epoch().0 > epoch.0 + u64::from(self.affects_primary()) {
            return Err(format!("{:?}: the epoch has risen from {epoch} to {}", self.sickness, lease.epoch()));
        }
        let is_member: bool = lease.in_sync().iter().any(|member| member.name == world.machines[sick].name);
        if !self.has_left && (!is_member || lease.epoch() > epoch) {
            self.has_left = true;
            if lease.cause().is_some_and(Cause::is_slow_disk) {
                world.counts.situations.note(Situation::SlowPrimaryReplaced);
            } else if self.rng.random_bool(0.5) && world.may_end(primary) {
                self.has_cut_power = true;
                world.lose_power(primary, POWER_IS_BACK);
                world.counts.situations.note(Situation::PrimaryLostAfterRemoval);
            }
        }
        let limit: Duration = if self.affects_primary() { SWITCHOVER_WITHIN } else { REMOVAL_WITHIN };
        match self.has_left || now < since + limit || world.plan.min_in_sync == replicas {
            true => Ok(()),
            false => Err(format!("{:?}: commits still wait for machine {sick}", self.sickness)),
        }
    }

    fn finish(&mut self) {}

    fn is_checked(&self) -> bool {
        true
    }

    fn awaited(&self) -> Option<String> {
        None
    }
}
