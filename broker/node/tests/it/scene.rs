//! Drives a newly elected node event by event. The test acts as the journal, the Lease store and the backups.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use understudy_core::{Core, Time};
use understudy_election::{Incarnation, Lease, LeaseParts, Stored, Version};
use understudy_node::{
    Event, FollowerEvent, JournalCommand, JournalEvent, LeaseEvent, Node, NodeConfig, RecordedSets, Recovered,
    Settings, Shared, Writer,
};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Epoch, Identity, Index, Position, ProcessId, Record, ReplicaName, Replicate, StoreId};
use understudy_replication::{Acknowledge, Hello, History, LeaseAnswer, LeaseRequest, RecoveredLog, StreamId};

use crate::io::RecordingIo;

/// The epoch for which the node was elected. Its log is from the previous epoch.
pub(crate) const EPOCH: Epoch = Epoch(2);
/// The last index of that log.
pub(crate) const LOG_END: u64 = 9;

pub(crate) struct Scene {
    pub(crate) node: Node,
    pub(crate) io: RecordingIo,
    pub(crate) shared: Arc<Shared>,
    now: Duration,
    revision: u64,
    replicated_only: bool,
    cluster_version: ClusterVersion,
    /// Keeps the backups' streams open. The messages sent on them are never read.
    streams: Vec<mpsc::UnboundedReceiver<understudy_replication::PrimaryMessage>>,
}

pub(crate) fn id(n: u64) -> Identity {
    Identity { name: ReplicaName::new(&format!("r{n}")), store: StoreId(n.into()), process: ProcessId(n) }
}

fn log_to(last: u64) -> History {
    History::new(vec![Position::new(Epoch(1), Index(1))], Index(last)).expect("a log")
}

fn config(replicated_only: bool) -> NodeConfig {
    NodeConfig {
        settings: Settings {
            replicas: [1, 2, 3].map(|n| id(n).name).into(),
            min_in_sync: 1,
            consumer_timeout: Duration::ZERO,
        },
        seed: 0,
        replicated_only,
        lease_duration: Duration::from_secs(5),
        automatic_promotion: true,
        backup_timeout: Duration::from_secs(2),
        stall_timeout: Duration::from_secs(10),
        resume_records: 1000,
        max_catch_ups: 1,
        checkpoint_bytes: u64::MAX,
        memory_budget: u64::MAX,
        replicate: Replicate::All,
        scrub_interval: Duration::ZERO,
        accept_differences: false,
    }
}

impl Scene {
    /// Replica 1 is the primary, with the in-sync set `set`. It has stored its epoch and written the Lease once.
    pub(crate) fn of_primary(set: &[u64]) -> Self {
        Self::of_primary_at(ClusterVersion::OLDEST, set)
    }

    pub(crate) fn of_primary_at(cluster_version: ClusterVersion, set: &[u64]) -> Self {
        Self::of_configured_primary(config(false), cluster_version, set)
    }

    pub(crate) fn with_manual_promotion(set: &[u64]) -> Self {
        let config = NodeConfig { automatic_promotion: false, ..config(false) };
        Self::of_configured_primary(config, ClusterVersion::OLDEST, set)
    }

    fn of_configured_primary(config: NodeConfig, cluster_version: ClusterVersion, set: &[u64]) -> Self {
        let mut scene = Self::started(config, cluster_version);
        scene.see_lease(1, EPOCH, set);
        scene.journal_completes();
        scene.answer_lease();
        scene
    }

    /// Replica 1 has just seen the Lease.
    pub(crate) fn with_holder(holder: u64, epoch: Epoch, set: &[u64]) -> Self {
        Self::with_durability(false, holder, epoch, set)
    }

    pub(crate) fn with_durability(replicated_only: bool, holder: u64, epoch: Epoch, set: &[u64]) -> Self {
        let mut scene = Self::started(config(replicated_only), ClusterVersion::OLDEST);
        scene.see_lease(holder, epoch, set);
        scene
    }

    fn started(config: NodeConfig, cluster_version: ClusterVersion) -> Self {
        let replicated_only: bool = config.replicated_only;
        let mut core = Core::new(0);
        (1..=LOG_END).for_each(|index| {
            core.apply(Index(index), &Record::InSyncSet { members: Vec::new() }).expect("it changes nothing");
        });
        let log = RecoveredLog {
            known_epoch: Epoch(1),
            cluster_version,
            history: log_to(LOG_END),
            first: Index(1),
            floor: Index(0),
            applied: Index(LOG_END),
            pending: Default::default(),
            damaged: false,
        };
        let recovered = Recovered { core, log, recorded_sets: RecordedSets::default(), inconsistency: None };
        let io = RecordingIo::default();
        let shared = Arc::new(Shared::new(id(1)));
        let node = Node::new(Duration::ZERO, config, id(1), Box::new(io.clone()), shared.clone(), recovered, 0);
        Self {
            node,
            io,
            shared,
            now: Duration::ZERO,
            revision: 0,
            replicated_only,
            cluster_version,
            streams: Vec::new(),
        }
    }

    pub(crate) fn see_lease(&mut self, holder: u64, epoch: Epoch, set: &[u64]) {
        let lease = Lease::from_parts(LeaseParts {
            holder: Some(id(holder)),
            epoch,
            given: None,
            in_sync: set.iter().map(|n| id(*n).member(self.replicated_only)).collect(),
            duration: Duration::from_secs(5),
            cluster_version: self.cluster_version,
            renewed: None,
        });
        let version = self.next_version();
        self.turn(Event::Lease(LeaseEvent::Seen(Stored::Held(lease.expect("a Lease"), version))));
    }

    fn next_version(&mut self) -> Version {
        self.revision += 1;
        Version::new(Incarnation::new("1"), self.revision.to_string())
    }

    fn begin_turn(&mut self) {
        let wall_ms = self.now.as_millis().try_into().expect("a short test");
        self.node.begin_turn(Time { wall_ms, steady: self.now });
    }

    pub(crate) fn turn(&mut self, event: Event) {
        self.begin_turn();
        self.node.handle(event);
        self.node.settle();
    }

    /// Advances the time and ticks.
    pub(crate) fn wait(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
        self.begin_turn();
        self.node.tick();
        self.node.settle();
    }

    /// Reports all pending journal commands as durable.
    pub(crate) fn journal_completes(&mut self) {
        let orders = std::mem::take(&mut self.io.requests().orders);
        let ends = orders.iter().filter_map(|order| match order {
            JournalCommand::Append(Writer::Primary(EPOCH), frames) => frames.last().map(|frame| frame.position.index),
            _ => None,
        });
        if let Some(end) = ends.max() {
            self.turn(Event::Journal(JournalEvent::Durable(Writer::Primary(EPOCH), end)));
        }
    }

    /// Completes all pending Lease requests. Returns the Leases that were written.
    pub(crate) fn answer_lease(&mut self) -> Vec<Lease> {
        let mut written = Vec::new();
        loop {
            let requests = std::mem::take(&mut self.io.requests().lease_requests);
            if requests.is_empty() {
                return written;
            }
            for request in requests {
                let LeaseRequest::Swap { lease, .. } = request else { panic!("{request:?}") };
                written.push(lease);
                let version = self.next_version();
                self.turn(Event::Lease(LeaseEvent::Answer(EPOCH, LeaseAnswer::Written(version))));
            }
        }
    }

    /// Connects a backup whose log is from the previous epoch and ends at `log_end`. Its number is also its stream ID.
    pub(crate) fn connect_backup(&mut self, backup: u64, log_end: u64) {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.streams.push(receiver);
        let hello = Hello {
            follower: id(backup),
            epoch: Epoch(1),
            history: log_to(log_end),
            first: Index(1),
            floor: Index(0),
            clean: true,
            half_base: None,
            lacks_room: false,
            knows: VersionRange::OWN,
        };
        self.receive(backup, FollowerEvent::Hello(Box::new(hello), sender));
    }

    pub(crate) fn receive(&mut self, backup: u64, event: FollowerEvent) {
        self.turn(Event::Follower(StreamId(backup), event));
    }

    pub(crate) fn acknowledges(&mut self, backup: u64, index: Index) {
        let ack = Acknowledge { epoch: EPOCH, durable: index, received: index };
        self.receive(backup, FollowerEvent::Acknowledge(ack));
    }
}
