//! What kind of run a seed makes: how many replicas, which faults and how often, how busy the clients are. Each run has a few
//! kinds of faults in abundance instead of a little of all: that is how rare combinations are found.

use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use understudy_node::Settings;
use understudy_record::ReplicaName;

use crate::extra::Extra;
use crate::scenario::Scenario;
use crate::sessions::SessionPlan;
use crate::transient::TransientPlan;
use crate::upgrade::Upgrade;
use crate::volumes::Replacement;
use crate::workload::Workload;

/// What can go wrong. See `faults` for what each does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Kill,
    PowerLoss,
    PowerLossOfAll,
    Freeze,
    CutOneWay,
    CutBothWays,
    Isolate,
    LoseDisk,
    FailWrite,
    FailSync,
    FullDisk,
    StallDisk,
    ApiDown,
    ApiSlow,
    ApiCutFromOne,
    DeleteLease,
    OperatorAway,
    HandOver,
    ShutDown,
    BreakLink,
    /// One replica is told another `minInSync`.
    Retell,
    /// Every sync of one disk takes long, for a while.
    SlowDisk,
    ShutDownAll,
    /// Any member of the in-sync set is elected: see `elections`.
    Elect,
    /// One end of a connection learns long before the other that it is broken.
    ResetOneEnd,
    /// All backups lose their disks and return together, so that they compete for snapshots.
    LoseBackupDisks,
}

pub(crate) const FAULTS: [Fault; 21] = [
    Fault::Kill,
    Fault::PowerLoss,
    Fault::PowerLossOfAll,
    Fault::Freeze,
    Fault::CutOneWay,
    Fault::CutBothWays,
    Fault::Isolate,
    Fault::LoseDisk,
    Fault::FailWrite,
    Fault::FailSync,
    Fault::FullDisk,
    Fault::StallDisk,
    Fault::ApiDown,
    Fault::ApiSlow,
    Fault::ApiCutFromOne,
    Fault::DeleteLease,
    Fault::OperatorAway,
    Fault::HandOver,
    Fault::ShutDown,
    Fault::BreakLink,
    Fault::Retell,
];

/// The faults of the scenarios about replication. None makes a disk return an error, so there the journal must never fail.
const REPLICATION_FAULTS: [Fault; 7] = [
    Fault::Kill,
    Fault::PowerLoss,
    Fault::LoseDisk,
    Fault::LoseBackupDisks,
    Fault::BreakLink,
    Fault::ResetOneEnd,
    Fault::HandOver,
];

#[derive(Clone, Debug)]
pub struct Plan {
    pub(crate) scenario: Scenario,
    pub(crate) replicas: usize,
    pub(crate) min_in_sync: usize,
    pub(crate) replicated_only: bool,
    pub(crate) faults: Vec<Fault>,
    /// Between two faults, about.
    pub(crate) pause: Duration,
    /// The time of faults; calm follows.
    pub(crate) stormy: Duration,
    pub(crate) publishers: usize,
    pub(crate) consumers: usize,
    /// Between two publishes of one publisher, about.
    pub(crate) publish_every: Duration,
    pub(crate) largest_body: usize,
    pub(crate) workload: Workload,
    pub(crate) operator: bool,
    pub(crate) memory_budget: u64,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) resume_records: u64,
    pub(crate) scrub_interval: Duration,
    pub(crate) max_catch_ups: usize,
    /// Of ten answers of the API server, so many are lost.
    pub(crate) lost_answers: u32,
    /// How long a watch may lag, at most.
    pub(crate) watch_lag: Duration,
    /// The Lease is deleted while those who hold everything are away: see `absence`.
    pub(crate) absence: bool,
    /// A backup's disk hangs to the end: see `hung`.
    pub(crate) hung: bool,
    /// One replica's volume is replaced by a copy: see `volumes`.
    pub(crate) volume: Option<Replacement>,
    /// A backup's connection may reach another primary than the one it dialled, and break or lag during a snapshot: see `elections`.
    pub(crate) disturbs_connections: bool,
    pub(crate) upgrade: Option<Upgrade>,
    pub(crate) sessions: Option<SessionPlan>,
    pub(crate) transient: Option<TransientPlan>,
    pub(crate) extra: Option<Extra>,
}

pub(crate) const LEASE_DURATION: Duration = Duration::from_millis(2000);
pub(crate) const BACKUP_TIMEOUT: Duration = Duration::from_millis(500);
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_millis(1500);

impl Plan {
    pub(crate) fn of(scenario: Scenario, rng: &mut StdRng) -> Self {
        match scenario {
            Scenario::Standard => Self::standard(rng),
            Scenario::Elections => Self::elections(rng),
            Scenario::Upgrade => Self::upgrade(rng),
            Scenario::Sessions => Self::sessions(rng),
            Scenario::Moves => Self::moves(rng),
            Scenario::Transient => Self::transient(rng),
            Scenario::Standby => Self::standby(rng),
            Scenario::Links => Self::links(rng),
            Scenario::SharedStore => Self::shared_store(rng),
            Scenario::Group => Self { scenario: Scenario::Group, ..Self::moves(rng) },
        }
    }

    /// Adds a workload. The standard clients only keep their own checks going.
    pub(crate) fn with(self, extra: Extra) -> Self {
        let plan = Self {
            extra: Some(extra),
            pause: self.pause.max(Duration::from_millis(300)),
            stormy: Duration::from_secs(7),
            publishers: 1,
            consumers: self.consumers.min(1),
            publish_every: Duration::from_millis(60),
            absence: false,
            hung: false,
            volume: None,
            ..self
        };
        match extra {
            Extra::Streams | Extra::Xa | Extra::Ordering => plan,
            Extra::Memory => plan.with_memory_limit(),
            Extra::BitRot => plan.with_bit_rot(),
            Extra::SmallVolumes => plan.with_small_volumes(),
            Extra::SlowReplicas => plan.with_slow_replicas(),
        }
    }

    /// Messages are read from the disks, and no disk is lost with the last good copy.
    fn with_bit_rot(mut self) -> Self {
        self.faults.retain(|fault| !matches!(fault, Fault::LoseDisk | Fault::LoseBackupDisks));
        (self.replicas, self.min_in_sync, self.replicated_only) = (3, 2, false);
        Self { memory_budget: 0, checkpoint_bytes: 40_000, publish_every: Duration::from_millis(15), ..self }
    }

    /// Nothing else delays commits. What would be a smaller cluster becomes one of three that needs all its replicas.
    fn with_slow_replicas(mut self) -> Self {
        if self.replicas < 3 {
            (self.replicas, self.min_in_sync) = (3, 3);
        }
        (self.faults, self.lost_answers, self.watch_lag, self.replicated_only) =
            (Vec::new(), 0, Duration::from_millis(5), false);
        // Both work queues are consumed, so that a snapshot becomes cheaper than the log.
        self.consumers = self.consumers.max(2);
        Self { publish_every: Duration::from_millis(15), stormy: Duration::from_secs(10), ..self }
    }

    /// Replicas fall behind and resync, but keep their volumes.
    fn with_small_volumes(self) -> Self {
        let faults: Vec<Fault> = vec![Fault::BreakLink, Fault::Kill, Fault::Isolate, Fault::HandOver];
        let publish_every: Duration = Duration::from_millis(15);
        Self { faults, publish_every, publishers: 2, largest_body: 3000, replicated_only: false, ..self }
    }

    /// The standard clients fill the memory.
    fn with_memory_limit(mut self) -> Self {
        // A full virtual host refuses new queues, which these clients do not expect.
        (self.workload.changes_topology, self.workload.retains_letters) = (false, false);
        // Clients are disconnected, so the run must not count as fair.
        self.faults.push(Fault::BreakLink);
        Self { publishers: 2, consumers: 2, publish_every: Duration::from_millis(15), ..self }
    }

    fn elections(rng: &mut StdRng) -> Self {
        let kinds = rng.random_range(1..=4);
        Self {
            scenario: Scenario::Elections,
            replicas: 3,
            min_in_sync: 2,
            replicated_only: rng.random_bool(0.3),
            faults: REPLICATION_FAULTS.choose_multiple(rng, kinds).copied().chain([Fault::Elect]).collect(),
            pause: Duration::from_millis(rng.random_range(50..500)),
            stormy: Duration::from_secs(8),
            publish_every: Duration::from_millis(rng.random_range(5..40)),
            lost_answers: *[0, 0, 1, 3, 5].choose(rng).unwrap_or(&0),
            absence: false,
            hung: false,
            volume: None,
            disturbs_connections: true,
            max_catch_ups: 1,
            ..Self::standard(rng)
        }
    }

    fn upgrade(rng: &mut StdRng) -> Self {
        let mut plan = Self::elections(rng);
        plan.scenario = Scenario::Upgrade;
        plan.upgrade = Some(Upgrade::choose(rng));
        // Few enough faults that most upgrades finish among them.
        plan.pause *= 4;
        plan.lost_answers = plan.lost_answers.min(1);
        plan
    }

    /// Half of the runs have the standard faults, and half have many failovers.
    fn sessions(rng: &mut StdRng) -> Self {
        let mut plan = if rng.random_bool(0.5) { Self::standard(rng) } else { Self::elections(rng) };
        if plan.scenario == Scenario::Elections {
            plan.pause *= 2;
        }
        if !plan.is_scripted() {
            plan.stormy = plan.stormy.min(Duration::from_secs(6));
        }
        // The standard clients only keep their own checks going.
        (plan.publishers, plan.consumers) = (1, plan.consumers.min(1));
        plan.publish_every = Duration::from_millis(60);
        Self { scenario: Scenario::Sessions, sessions: Some(SessionPlan::of(rng)), ..plan }
    }

    /// Half of the runs have the standard faults, and half have many failovers. None has a script.
    fn moves(rng: &mut StdRng) -> Self {
        let plan = if rng.random_bool(0.5) { Self::standard(rng) } else { Self::elections(rng) };
        Self {
            scenario: Scenario::Moves,
            pause: plan.pause * 2,
            stormy: plan.stormy.min(Duration::from_secs(6)),
            // The standard clients only keep their own checks going.
            publishers: 1,
            consumers: plan.consumers.min(1),
            publish_every: Duration::from_millis(60),
            absence: false,
            hung: false,
            volume: None,
            ..plan
        }
    }

    /// Half of the runs have the standard faults, and half have many failovers. In most, disks also fall behind the network.
    fn transient(rng: &mut StdRng) -> Self {
        let mut plan = if rng.random_bool(0.5) { Self::standard(rng) } else { Self::elections(rng) };
        plan.faults.extend([Fault::StallDisk, Fault::SlowDisk].into_iter().filter(|_| rng.random_bool(0.5)));
        Self {
            scenario: Scenario::Transient,
            transient: Some(TransientPlan::of(rng, plan.replicated_only)),
            stormy: plan.stormy.min(Duration::from_secs(6)),
            absence: false,
            hung: false,
            volume: None,
            ..plan
        }
    }

    /// Half of the runs have the standard faults, and half have many failovers. In most, the commit also lags behind the log.
    fn standby(rng: &mut StdRng) -> Self {
        let mut plan = if rng.random_bool(0.5) { Self::standard(rng) } else { Self::elections(rng) };
        plan.faults.extend([Fault::StallDisk, Fault::SlowDisk].into_iter().filter(|_| rng.random_bool(0.5)));
        // A seal disconnects the clients, which a fair run must not.
        plan.faults.push(Fault::BreakLink);
        Self {
            scenario: Scenario::Standby,
            stormy: plan.stormy.min(Duration::from_secs(6)),
            absence: false,
            hung: false,
            volume: None,
            ..plan
        }
    }

    /// One run in three has no faults, and then no message may be duplicated.
    fn links(rng: &mut StdRng) -> Self {
        let plan = Self { scenario: Scenario::Links, ..Self::moves(rng) };
        if rng.random_bool(1.0 / 3.0) { Self { faults: Vec::new(), disturbs_connections: false, ..plan } } else { plan }
    }

    fn shared_store(rng: &mut StdRng) -> Self {
        let others =
            [Fault::Kill, Fault::FailSync, Fault::StallDisk, Fault::ApiDown, Fault::ApiCutFromOne, Fault::ShutDown];
        Self {
            scenario: Scenario::SharedStore,
            replicas: 1,
            min_in_sync: 1,
            replicated_only: false,
            faults: others.choose_multiple(rng, 2).copied().chain([Fault::PowerLoss, Fault::Freeze]).collect(),
            absence: false,
            hung: false,
            volume: None,
            ..Self::standard(rng)
        }
    }

    fn standard(rng: &mut StdRng) -> Self {
        let kinds = match rng.random_range(0..10) {
            0 => 0,
            n => 1 + n / 2,
        };
        let mut faults: Vec<Fault> = FAULTS.choose_multiple(rng, kinds).copied().collect();
        // Both together leave it open whether the lost disk was the only one with everything: that is for a person to decide.
        if faults.contains(&Fault::DeleteLease) {
            faults.retain(|fault| *fault != Fault::LoseDisk);
        }
        let replicated_only = rng.random_bool(0.15);
        // Nobody can tell whether a process that is gone was the only one with everything.
        if replicated_only {
            faults.retain(|fault| *fault != Fault::DeleteLease);
            faults.extend([Fault::ShutDown, Fault::ShutDownAll].into_iter().filter(|_| rng.random_bool(0.4)));
        }
        if faults.contains(&Fault::StallDisk) {
            faults.push(Fault::SlowDisk);
        }
        let replicas = *[1, 2, 3, 3, 3, 3, 3, 5].choose(rng).unwrap_or(&3);
        let millis = Duration::from_millis;
        let mut stormy = millis(rng.random_range(3_000..12_000));
        let absence = rng.random_bool(0.15) && replicas > 1 && !replicated_only;
        if absence {
            // It loses one disk and the one Lease itself, and takes its time.
            faults.retain(|fault| !matches!(fault, Fault::DeleteLease | Fault::LoseDisk));
            stormy += millis(4_000);
        }
        let hung = rng.random_bool(0.08) && replicas > 2 && !replicated_only && !absence;
        if hung {
            // Nothing else that confirms may wait for.
            faults = if rng.random_bool(0.5) { vec![Fault::ApiSlow] } else { Vec::new() };
            stormy = millis(16_000);
        }
        let is_eligible = replicas > 1 && !replicated_only && !absence && !hung;
        let volume = Replacement::ALL.choose(rng).copied().filter(|_| rng.random_bool(0.25) && is_eligible);
        if let Some(replacement) = volume {
            let allows = |fault: &Fault| !matches!(fault, Fault::DeleteLease | Fault::LoseDisk);
            faults.retain(|fault| replacement.allows_other_faults() && allows(fault));
            stormy += millis(3_000);
        }
        Self {
            scenario: Scenario::Standard,
            replicas,
            min_in_sync: rng.random_range(1..=2.min(replicas)),
            replicated_only,
            faults,
            // An API server that is slow now and then: one that never answers in time is rule 6's.
            pause: if hung { millis(5000) } else { millis(*[100, 300, 800, 2000].choose(rng).unwrap_or(&300)) },
            stormy,
            publishers: rng.random_range(1..=3),
            consumers: rng.random_range(0..=3),
            publish_every: millis(*[2, 5, 20, 60].choose(rng).unwrap_or(&20)),
            largest_body: *[16, 300, 3000].choose(rng).unwrap_or(&16),
            workload: Workload::of(rng),
            operator: rng.random_bool(0.7),
            memory_budget: *[0, 20_000, 1 << 30].choose(rng).unwrap_or(&0),
            checkpoint_bytes: *[8_000, 40_000, 1 << 30].choose(rng).unwrap_or(&40_000),
            resume_records: *[0, 20, 1_000_000].choose(rng).unwrap_or(&20),
            max_catch_ups: rng.random_range(1..=2),
            scrub_interval: millis(*[0, 500, 3000].choose(rng).unwrap_or(&500)),
            lost_answers: if hung { 0 } else { *[0, 0, 1, 3].choose(rng).unwrap_or(&0) },
            watch_lag: millis(*[20, 200, 3000].choose(rng).unwrap_or(&20)),
            absence,
            hung,
            volume,
            disturbs_connections: false,
            upgrade: None,
            sessions: None,
            transient: None,
            extra: None,
        }
    }

    pub(crate) fn settings(&self, min_in_sync: usize) -> Settings {
        Settings {
            replicas: (0..self.replicas).map(|place| ReplicaName::new(&format!("orders-{place}"))).collect(),
            min_in_sync,
            consumer_timeout: Duration::ZERO,
        }
    }

    /// Whether a script runs, which counts on the processes that it leaves running.
    pub(crate) fn is_scripted(&self) -> bool {
        self.absence || self.hung || self.volume.is_some() || self.extra == Some(Extra::SlowReplicas)
    }

    /// Whether the network, the processes, the disks and the Lease are left alone.
    pub(crate) fn is_fair(&self) -> bool {
        self.faults.is_empty() && self.lost_answers == 0 && !self.is_scripted()
    }
}
