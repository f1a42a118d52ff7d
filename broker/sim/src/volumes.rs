//! Rule 9: one replica's volume is replaced by a copy that is not what it claims to be. This happens at most once in a run, at a
//! moment when all replicas are in sync.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use understudy_election::{Decision, Elector, Force, Lease, LeaseTracker, decide};
use understudy_journal::Flaw;
use understudy_journal::sim::SimStorage;
use understudy_node::{JournalCommand, NodeStatus};
use understudy_record::{Index, Position};

use crate::elector::{Sight, report, view};
use crate::network::Place;
use crate::run::is_whole;
use crate::scenario::Scenario;
use crate::world::{Asker, Happening, World};

const STEP: Duration = Duration::from_millis(50);
/// How long the other replicas are without power, in milliseconds: longer than the Lease lasts.
const OTHERS_AWAY: std::ops::Range<u64> = 3_500..5_000;
/// How long the other cluster runs before one of its volumes is taken, and how long that volume stays attached.
const FOREIGN_FOR: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replacement {
    /// A snapshot from before the Lease's commit position, while the others are away. It must not be elected.
    OldSnapshot,
    /// A snapshot that the Lease cannot expose, under a running primary. It must leave the set before it catches up.
    RecentSnapshot,
    /// The same while the others are away. It is elected, must give way when they return, and an administrator forces an election.
    ElectedSnapshot,
    /// A copy of another replica's volume. It must join as a new member.
    Clone,
    /// A volume of another cluster. It must stay unchanged until an administrator empties it.
    Foreign,
}

impl Replacement {
    pub(crate) const ALL: [Self; 5] =
        [Self::OldSnapshot, Self::RecentSnapshot, Self::ElectedSnapshot, Self::Clone, Self::Foreign];

    /// A recent snapshot is detected only by a replica that knows better, and other faults could take that replica away.
    pub(crate) fn allows_other_faults(self) -> bool {
        !matches!(self, Self::RecentSnapshot | Self::ElectedSnapshot)
    }
}

#[derive(Default)]
pub(crate) struct Volumes {
    snapshot: Option<Snapshot>,
    replaced: Option<Replaced>,
    is_done: bool,
}

struct Snapshot {
    machine: usize,
    disk: SimStorage,
    /// The primary's last record when it was taken. The snapshot has nothing beyond it.
    end: Position,
    /// The primary's last record once it had committed more than `end`. Every later record carries that commit index.
    overtaken_at: Option<Index>,
}

/// A volume that the usual checks do not count on until it is back in the set.
struct Replaced {
    machine: usize,
    kind: Replacement,
    since: Duration,
    is_welcomed: bool,
}

impl Volumes {
    pub(crate) fn is_replaced(&self, machine: usize) -> bool {
        self.kind_on(machine).is_some()
    }

    /// A snapshot that is elected serves stale data until another replica returns. That is a documented limit.
    pub(crate) fn takes_clients(&self, machine: usize) -> bool {
        self.kind_on(machine) != Some(Replacement::ElectedSnapshot)
    }

    /// # Errors
    /// If the order would change another cluster's log.
    pub(crate) fn check_order(&self, machine: usize, order: &JournalCommand) -> Result<(), String> {
        let is_change = !matches!(order, JournalCommand::Install(_) | JournalCommand::Barrier(_));
        if is_change && self.kind_on(machine) == Some(Replacement::Foreign) {
            return Err(format!("machine {machine} writes to the volume of another cluster"));
        }
        Ok(())
    }

    fn kind_on(&self, machine: usize) -> Option<Replacement> {
        self.replaced.as_ref().filter(|replaced| replaced.machine == machine).map(|replaced| replaced.kind)
    }
}

impl World {
    pub(crate) fn volume_step(&mut self) -> Result<(), String> {
        let Some(kind) = self.plan.volume else { return Ok(()) };
        match &self.volumes.replaced {
            None if self.volumes.is_done || self.is_calm => return Ok(()),
            None => self.prepare_replacement(kind)?,
            Some(replaced) if kind == Replacement::Foreign && self.schedule.now > replaced.since + FOREIGN_FOR => {
                let machine = replaced.machine;
                self.volumes.replaced = None;
                self.attach(machine, SimStorage::new());
            }
            Some(_) if kind == Replacement::ElectedSnapshot => self.force_if_blocked(),
            Some(_) => {}
        }
        self.schedule.after(STEP, Happening::Volume);
        Ok(())
    }

    fn prepare_replacement(&mut self, kind: Replacement) -> Result<(), String> {
        let Some(primary) = self.settled_primary() else { return Ok(()) };
        let machine = self.rng.random_range(0..self.machines.len());
        match kind {
            Replacement::Clone => {
                let disk = self.machines[(machine + 1) % self.machines.len()].disk.fork();
                self.replace(machine, disk, kind);
                self.volumes.replaced = None; // it lacks nothing that it has acknowledged
            }
            Replacement::Foreign => match foreign_volume(self.rng.random())? {
                Some(disk) => self.replace(machine, disk, kind),
                None => self.volumes.is_done = true,
            },
            Replacement::OldSnapshot | Replacement::RecentSnapshot | Replacement::ElectedSnapshot => {
                self.prepare_restore(kind, machine, &primary);
            }
        }
        Ok(())
    }

    fn prepare_restore(&mut self, kind: Replacement, machine: usize, primary: &NodeStatus) {
        let Some(mut snapshot) = self.volumes.snapshot.take() else {
            // A recent snapshot is exposed by the running primary, so it must be a backup's.
            if kind != Replacement::RecentSnapshot || self.machines[machine].name != primary.me.name {
                let disk = self.machines[machine].disk.fork();
                self.volumes.snapshot = Some(Snapshot { machine, disk, end: primary.last, overtaken_at: None });
            }
            return;
        };
        let in_lease = self.api.lease().map(|lease| lease.continuity().committed).unwrap_or_default();
        if primary.committed > snapshot.end.index {
            snapshot.overtaken_at.get_or_insert(primary.last.index);
        }
        let is_due = match kind {
            Replacement::OldSnapshot => in_lease > snapshot.end,
            _ if in_lease > snapshot.end || primary.epoch != snapshot.end.epoch => return, // take a newer one
            _ => snapshot.overtaken_at.is_some_and(|last| primary.committed > last),
        };
        if !is_due {
            self.volumes.snapshot = Some(snapshot);
            return;
        }
        self.replace(snapshot.machine, snapshot.disk, kind);
        if kind != Replacement::RecentSnapshot {
            for other in (0..self.machines.len()).filter(|other| *other != snapshot.machine) {
                self.lose_power(other, OTHERS_AWAY);
            }
        }
    }

    /// The primary's current status, if every replica is in sync under its epoch and no Lease write is pending.
    fn settled_primary(&mut self) -> Option<NodeStatus> {
        let lease = self.api.lease().filter(|_| self.requests_under_way == 0 && is_whole(self))?.clone();
        let mut primary = None;
        for machine in &mut self.machines {
            let process = machine.process.as_mut()?;
            process.node.publish_status();
            let status = process.shared.status.borrow().clone();
            if status.epoch != lease.epoch() || lease.entry_of(&status.me).is_none() {
                return None;
            }
            primary = primary.or((lease.holder() == Some(&status.me)).then_some(status));
        }
        primary
    }

    fn replace(&mut self, machine: usize, disk: SimStorage, kind: Replacement) {
        self.tell(|_| format!("the volume of machine {machine} is replaced: {kind:?}"));
        self.counts.volumes_replaced += 1;
        self.attach(machine, disk);
        self.volumes.replaced = Some(Replaced { machine, kind, since: self.schedule.now, is_welcomed: false });
        self.volumes.is_done = true;
    }

    fn attach(&mut self, machine: usize, disk: SimStorage) {
        self.end_process(machine, true);
        self.machines[machine].disk = disk;
        self.machines[machine].store = None;
        self.plan_start(machine, 1..100);
    }

    /// # Errors
    /// If a replaced volume is accepted while it is in the set and lacks confirmed messages.
    pub(crate) fn replaced_volume_welcomed(&mut self, machine: usize) -> Result<(), String> {
        let Some(replaced) = self.volumes.replaced.as_mut().filter(|it| it.machine == machine) else { return Ok(()) };
        replaced.is_welcomed = true;
        let Some(lease) = self.api.lease().cloned() else { return Ok(()) };
        self.check_replaced_volume(&lease)?;
        self.witness.lease_changed(&lease, &self.standings())
    }

    /// Returns the replaced volume to the usual checks once it has been welcomed and is in the set.
    ///
    /// # Errors
    /// If it is elected although the Lease exposes it.
    pub(crate) fn check_replaced_volume(&mut self, lease: &Lease) -> Result<(), String> {
        let Some(replaced) = &self.volumes.replaced else { return Ok(()) };
        let Some(process) = &self.machines[replaced.machine].process else { return Ok(()) };
        if replaced.is_welcomed && lease.entry_of(&process.identity).is_some() {
            self.volumes.replaced = None;
        } else if lease.holder() == Some(&process.identity) && replaced.kind == Replacement::OldSnapshot {
            return Err(format!("{} is elected with a volume that was rolled back", process.identity));
        }
        Ok(())
    }

    /// Whether this process may end with its store marked as damaged. If so, the mark is written.
    pub(crate) fn accept_flaw(&mut self, place: Place, flaw: Flaw) -> Result<bool, String> {
        if self.volumes.kind_on(place.machine) != Some(Replacement::ElectedSnapshot) {
            return Ok(false);
        }
        let Some(process) = self.process_at(place) else { return Ok(false) };
        let (noted, _) = std::sync::mpsc::channel();
        process.journal.batch(JournalCommand::MarkFlawed(flaw, noted), || None, |_| {}, &mut |_| {})?;
        Ok(true)
    }

    /// An administrator who has all replicas running and is told that nobody can be elected forces the highest intact log.
    fn force_if_blocked(&mut self) {
        let now = self.schedule.now;
        let mut tracker = LeaseTracker::default();
        tracker.observe(now, self.api.seen());
        let mut sights = BTreeMap::new();
        for machine in &self.machines {
            let Some(process) = &machine.process else { return };
            let Some(said) = report(&process.shared.status.borrow(), machine.build, now) else { return };
            let mut sight = Sight::default();
            sight.hear(now, Some(said));
            sights.insert(machine.name.clone(), sight);
        }
        let mut view = view(now, Elector::Operator, &tracker, &sights, &self.names(), false);
        if !matches!(decide(now, &view), Decision::Blocked { .. }) {
            return;
        }
        view.spec.forced = Force::Highest;
        if let Some(request) = self.request_of(decide(now, &view)) {
            self.request(Asker::Operator, request);
        }
    }
}

/// Runs another cluster for a while and copies a volume that holds records.
fn foreign_volume(seed: u64) -> Result<Option<SimStorage>, String> {
    let mut other = World::new(Scenario::Standard, None, seed, false);
    other.plan.volume = None;
    while other.schedule.now < FOREIGN_FOR {
        other.step().map_err(|why| format!("in the other cluster: {why}"))?;
    }
    let has_records = |status: &NodeStatus| status.is_clean() && status.durable.index > Index(0);
    let mut machines = other.machines.iter();
    let machine = machines.find(|it| it.process.as_ref().is_some_and(|it| has_records(&it.shared.status.borrow())));
    Ok(machine.map(|machine| machine.disk.fork()))
}
