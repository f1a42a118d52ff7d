//! A machine: a disk, a clock, at most one broker process on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use understudy_core::ConnectionId;
use understudy_election::LeaseTracker;
use understudy_journal::sim::SimStorage;
use understudy_journal::{Bypasses, DamagedStore, Journal, LogReader, Means, OpenError, Options, Progress};
use understudy_node::{
    BacklogReply, CheckpointCommand, CheckpointId, CheckpointWorker, JournalCommand, JournalWorker, Node, NodeConfig,
    Outgoing, Rebuild, Shared,
};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Frame, Identity, Index, ProcessId, ReplicaName, Replicate, Shortage, StoreId};

use crate::bit_rot::{SimPeers, StartupRot};
use crate::elector::Sight;
use crate::network::Place;
use crate::node_io::SimIo;
use crate::plan::{BACKUP_TIMEOUT, LEASE_DURATION, Plan, STALL_TIMEOUT};
use crate::world::ForProcess;

/// Segments are small, so that there are many.
const SEGMENT_BYTES: u64 = 16 << 10;

/// Of the wall clocks, when the world begins: in 2026.
const BEGINNING_MS: u64 = 1_780_000_000_000;

/// Machines' wall clocks are right but for so much.
pub(crate) const WALL_CLOCKS_DIFFER: Duration = Duration::from_millis(500);

pub(crate) struct Machine {
    pub(crate) name: ReplicaName,
    pub(crate) disk: SimStorage,
    pub(crate) peers: Arc<SimPeers>,
    pub(crate) rot: StartupRot,
    /// Of the disk, once a process has looked.
    pub(crate) store: Option<StoreId>,
    pub(crate) process: Option<Process>,
    pub(crate) has_power: bool,
    /// Its volume was filled while it was away.
    pub(crate) is_filled: bool,
    pub(crate) frozen_until: Duration,
    /// What has come meanwhile, in order.
    pub(crate) deferred: Vec<(Place, ForProcess)>,
    /// The disk answers no sync before.
    pub(crate) stalled_until: Duration,
    /// Until then every sync is slow.
    pub(crate) slow_until: Duration,
    /// Until then each of the journal's orders takes its own, longer sync.
    pub(crate) unbatched_until: Duration,
    /// This clock against the world's.
    pub(crate) clock_offset: Duration,
    pub(crate) clock_rate: f64,
    /// When the process last ended, and whether its kernel lives to say so.
    pub(crate) ended_at: Duration,
    /// Counts starts that were planned, so that one plan does not start two processes.
    pub(crate) starts: u64,
    /// The cluster versions that the last build to start here supports.
    pub(crate) build: VersionRange,
    /// The same for the next start.
    pub(crate) next_build: VersionRange,
}

pub(crate) struct Process {
    /// Never used twice in a run.
    pub(crate) key: u64,
    pub(crate) identity: Identity,
    pub(crate) node: Node,
    pub(crate) shared: Arc<Shared>,
    pub(crate) io: SimIo,
    pub(crate) journal: JournalWorker,
    pub(crate) orders: VecDeque<JournalCommand>,
    /// The old log is to be released after this many of `orders`.
    pub(crate) release_after: Option<usize>,
    /// A batch is under way since then.
    pub(crate) batch_since: Option<Duration>,
    pub(crate) checkpoints: CheckpointWorker,
    /// What `orders` will append, as of the checkpoint writer's current step.
    pub(crate) queued_bytes: Arc<AtomicUsize>,
    pub(crate) checkpoint_orders: VecDeque<(CheckpointId, CheckpointCommand)>,
    pub(crate) checkpoint_busy: bool,
    pub(crate) reader: LogReader,
    pub(crate) disk_alarm: Option<Shortage>,
    /// The backup's own elector.
    pub(crate) tracker: LeaseTracker,
    pub(crate) sights: BTreeMap<ReplicaName, Sight>,
    pub(crate) outboxes: BTreeMap<ConnectionId, ClientEnd>,
    /// Answers to fetches that wait, by the fetch.
    pub(crate) replies: BTreeMap<u64, oneshot::Receiver<Result<BacklogReply, String>>>,
    /// More to do at once.
    pub(crate) works: bool,
}

/// A client's connection as its broker's side has it.
pub(crate) struct ClientEnd {
    pub(crate) client: usize,
    pub(crate) outgoing: UnboundedReceiver<Outgoing>,
    pub(crate) pending_bytes: Arc<std::sync::atomic::AtomicUsize>,
    pub(crate) congested: Arc<std::sync::atomic::AtomicBool>,
}

/// What a start found on the disk.
pub(crate) struct Found {
    pub(crate) frames: Vec<Frame>,
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) version: ClusterVersion,
}

impl Machine {
    pub(crate) fn new(name: &str) -> Self {
        let build: VersionRange = VersionRange::OWN;
        Self {
            name: ReplicaName::new(name),
            disk: SimStorage::new(),
            peers: Arc::default(),
            rot: StartupRot::default(),
            store: None,
            process: None,
            has_power: true,
            is_filled: false,
            frozen_until: Duration::ZERO,
            deferred: Vec::new(),
            stalled_until: Duration::ZERO,
            slow_until: Duration::ZERO,
            unbatched_until: Duration::ZERO,
            clock_offset: Duration::ZERO,
            clock_rate: 1.0,
            ended_at: Duration::ZERO,
            starts: 0,
            build,
            next_build: build,
        }
    }

    /// This machine's wall clock, in ms of the Unix epoch.
    pub(crate) fn wall_ms(&self, now: Duration) -> u64 {
        let ahead = self.clock_offset.as_millis() % WALL_CLOCKS_DIFFER.as_millis();
        BEGINNING_MS + u64::try_from(now.as_millis() + ahead).unwrap_or(u64::MAX)
    }

    /// This machine's monotonic clock.
    pub(crate) fn clock(&self, now: Duration) -> Duration {
        self.clock_offset + now.mul_f64(self.clock_rate)
    }

    /// It keeps what it is given, as far as anybody knows.
    pub(crate) fn disk_is_sound(&self) -> bool {
        self.has_power && !self.disk.is_dead()
    }

    pub(crate) fn is_frozen(&self, now: Duration) -> bool {
        now < self.frozen_until
    }

    pub(crate) fn is_changing_build(&self) -> bool {
        self.build != self.next_build
    }

    /// Mends only injected damage, since any other is a failure. Every other process gets no answer from its peers.
    fn open_log(&mut self, fresh: StoreId, seed: u64, key: u64) -> Result<(Journal, Rebuild, Vec<Frame>), OpenError> {
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            retain_bytes: SEGMENT_BYTES,
            retain_for_followers_bytes: SEGMENT_BYTES * 8,
            newest_version: self.build.newest,
        };
        let (disk, mut bypasses): (Arc<SimStorage>, Bypasses) = (self.disk.clone().into(), Bypasses::default());
        let (may_be_damaged, has_faults): (bool, bool) = (self.rot.apply(&disk), disk.has_faults());
        let peers: Arc<SimPeers> = if key.is_multiple_of(2) { self.peers.clone() } else { Arc::default() };
        loop {
            let (mut rebuild, mut frames): (Rebuild, Vec<Frame>) = (Rebuild::new(seed, false), Vec::new());
            let mut visit = |frame: Frame| {
                frames.push(self.rot.original_of(&frame));
                rebuild.take(frame)
            };
            let progress: Progress = Progress::default();
            let error: OpenError =
                match Journal::open_mended(disk.clone(), options, fresh, &progress, bypasses.clone(), &mut visit) {
                    Ok((journal, _)) => return Ok((journal, rebuild, frames)),
                    Err(error) => error,
                };
            let mend =
                |file: &str| DamagedStore::new(disk.clone()).mend(file, &*peers, Means::LastResort, &mut bypasses);
            // The caller clears a pending I/O fault, and starts again.
            if !error
                .damaged_file()
                .filter(|_| may_be_damaged && !has_faults)
                .map(mend)
                .is_some_and(|it| it.is_progress())
            {
                return Err(error);
            }
        }
    }

    /// A process begins and reads its log. `None` if the build refuses the store's cluster version.
    ///
    /// # Errors
    /// If the log cannot be opened: in words.
    pub(crate) fn start(
        &mut self,
        now: Duration,
        key: u64,
        fresh: StoreId,
        seed: u64,
        plan: &Plan,
    ) -> Result<Option<Found>, String> {
        self.build = self.next_build;
        let (mut journal, rebuild, frames) = match self.open_log(fresh, seed, key) {
            Err(OpenError::Version { .. }) => return Ok(None),
            opened => opened.map_err(|error| error.to_string())?,
        };
        journal.set_preallocation(SEGMENT_BYTES / 3);
        journal.set_peers(self.peers.clone());
        let version = journal.cluster_version();
        let recovered = rebuild.finish(&journal)?;
        let (first, last) = (journal.first(), journal.last().index);
        let identity = Identity { name: self.name.clone(), store: journal.store_id(), process: ProcessId(key) };
        self.store = Some(identity.store);
        let config = NodeConfig {
            max_catch_ups: plan.max_catch_ups,
            settings: plan.settings(plan.min_in_sync),
            replicate: Replicate::All,
            scrub_interval: plan.scrub_interval,
            accept_differences: false,
            seed,
            replicated_only: plan.replicated_only,
            lease_duration: LEASE_DURATION,
            automatic_promotion: true,
            backup_timeout: BACKUP_TIMEOUT,
            stall_timeout: STALL_TIMEOUT,
            resume_records: plan.resume_records,
            checkpoint_bytes: plan.checkpoint_bytes,
            memory_budget: plan.memory_budget,
        };
        let (reader, log_bytes) = (journal.reader(), journal.log_bytes());
        let (mut checkpointer, queued_bytes) = (journal.checkpointer(), Arc::<AtomicUsize>::default());
        checkpointer.watch_queued_bytes(queued_bytes.clone());
        let checkpoints = CheckpointWorker::new(checkpointer);
        let shared = Arc::new(Shared::new(identity.clone()));
        let io = SimIo::default();
        io.shelf().stopped = journal.stopped();
        io.shelf().reader = Some(reader.clone());
        io.shelf().build = self.build;
        let mut node = Node::new(
            self.clock(now),
            config,
            identity.clone(),
            Box::new(io.clone()),
            shared.clone(),
            recovered,
            log_bytes,
        );
        if let Some(transient) = plan.transient {
            node.set_transient_options(transient.options_of(key));
        }
        shared.set_avoids_outliers(!seed.is_multiple_of(3) || plan.extra == Some(crate::Extra::SlowReplicas));
        // Every other process defers most requests of more than one command.
        if key.is_multiple_of(2) {
            node.set_slice_work(3);
        }
        self.process = Some(Process {
            key,
            identity,
            node,
            shared,
            io,
            journal: JournalWorker::new(journal),
            orders: VecDeque::new(),
            release_after: None,
            batch_since: None,
            checkpoints,
            queued_bytes,
            checkpoint_orders: VecDeque::new(),
            checkpoint_busy: false,
            reader,
            disk_alarm: None,
            tracker: LeaseTracker::default(),
            sights: BTreeMap::new(),
            outboxes: BTreeMap::new(),
            replies: BTreeMap::new(),
            works: false,
        });
        Ok(Some(Found { frames, first, last, version }))
    }
}
