//! One replica: the real [`Backup`], or the real [`Primary`] and [`LeaseKeeper`], over a disk that is a list of frames.

use std::time::Duration;

use bytes::BytesMut;
use understudy_election::{Incarnation, Lease, Version};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::{Epoch, Frame, Identity, Index, Position, ProcessId, Record, ReplicaName, StoreId};
use understudy_replication::{
    Backup, BackupConfig, History, LeaseKeeper, OwnLog, Primary, PrimaryConfig, RecoveredLog, Session,
};

pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];

/// The model has only three moments. Roles start at `BEGIN`, and inputs arrive at `NOW`. At `LATER`, a primary times
/// out its disconnected members and sends Lease requests.
pub(crate) const BEGIN: Duration = Duration::ZERO;
pub(crate) const NOW: Duration = Duration::from_secs(1);
pub(crate) const LATER: Duration = Duration::from_secs(2);
pub(crate) const LEASE: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Replica {
    pub(crate) number: usize,
    pub(crate) store: u8,
    pub(crate) process: u8,
    pub(crate) disk: Disk,
    /// Journal commands that have not been executed yet.
    pub(crate) commands: Vec<Command>,
    pub(crate) role: Role,
    pub(crate) connects: u8,
    /// The blank Leases that this process has seen, in order, since it last learned which Lease is the current one.
    pub(crate) blanks_seen: Vec<Incarnation>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    pub(crate) log: Vec<Frame>,
    pub(crate) epoch: Epoch,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Command {
    PersistEpoch(Epoch),
    Truncate(Index),
    Append(Vec<Frame>),
    Barrier,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    Down,
    /// With the session of the last journal command that needs a report.
    Backup(Box<Backup>, Session),
    Primary(Box<Leader>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    pub(crate) primary: Primary,
    pub(crate) keeper: LeaseKeeper,
    /// A blank Lease, and the record that every member must acknowledge before the primary restores it (rule 7).
    pub(crate) proof: Option<(Option<Incarnation>, Index)>,
}

impl Disk {
    fn execute(&mut self, command: Command) {
        match command {
            Command::PersistEpoch(epoch) => self.epoch = self.epoch.max(epoch),
            Command::Truncate(after) => self.log.retain(|frame| frame.position.index <= after),
            Command::Append(frames) => self.log.extend(frames),
            Command::Barrier => {}
        }
    }

    pub(crate) fn last(&self) -> Index {
        self.log.last().map(|frame| frame.position.index).unwrap_or_default()
    }

    fn history(&self) -> History {
        let mut history = History::default();
        self.log.iter().for_each(|frame| history.extend(frame.position));
        history
    }
}

impl Replica {
    /// A running backup with an empty disk.
    pub(crate) fn new(number: usize, in_memory: bool) -> Self {
        let (disk, commands) = (Disk::default(), Vec::new());
        let mut replica = Self {
            number,
            store: 0,
            process: 0,
            disk,
            commands,
            role: Role::Down,
            connects: 0,
            blanks_seen: Vec::new(),
        };
        replica.start(in_memory);
        replica
    }

    pub(crate) fn name(&self) -> ReplicaName {
        ReplicaName::new(NAMES[self.number])
    }

    pub(crate) fn identity(&self) -> Identity {
        let (store, process) = (StoreId(self.store.into()), ProcessId(self.process.into()));
        Identity { name: self.name(), store, process }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.role != Role::Down
    }

    pub(crate) fn leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Primary(leader) => Some(leader),
            _ => None,
        }
    }

    pub(crate) fn backup(&self) -> Option<&Backup> {
        match &self.role {
            Role::Backup(backup, _) => Some(backup),
            _ => None,
        }
    }

    pub(crate) fn see_blank(&mut self, incarnation: &Incarnation) {
        self.blanks_seen.retain(|seen| seen != incarnation);
        self.blanks_seen.push(incarnation.clone());
    }

    /// The log as it will be once the journal has executed its commands.
    pub(crate) fn received(&self) -> Vec<Frame> {
        let mut disk = self.disk.clone();
        self.commands.iter().cloned().for_each(|command| disk.execute(command));
        disk.log
    }

    /// Executes all journal commands. The caller reports their completion.
    pub(crate) fn sync(&mut self) {
        for command in std::mem::take(&mut self.commands) {
            self.disk.execute(command);
        }
    }

    /// Becomes a backup with the log on disk: at startup, and after a demotion.
    pub(crate) fn start(&mut self, in_memory: bool) {
        let log = RecoveredLog {
            cluster_version: ClusterVersion::OLDEST,
            known_epoch: self.disk.epoch,
            history: self.disk.history(),
            first: Index(1),
            floor: Index(0),
            applied: Index(0),
            pending: self.disk.log.iter().cloned().collect(),
            damaged: false,
        };
        let config = BackupConfig {
            knows: VersionRange::OWN,
            me: self.identity(),
            replicated_only: in_memory,
            backup_timeout: LATER,
        };
        self.role = Role::Backup(Box::new(Backup::new(BEGIN, config, log)), 0);
    }

    /// Becomes the primary that `lease` names.
    pub(crate) fn lead(&mut self, log: OwnLog, lease: Lease, version: Version, in_memory: bool) {
        let config = PrimaryConfig {
            max_catch_ups: 1,
            knows: VersionRange::OWN,
            version: ClusterVersion::OLDEST,
            me: self.identity(),
            min_in_sync: 1,
            replicated_only: in_memory,
            backup_timeout: LATER,
            stall_timeout: LEASE,
            lease_duration: LEASE,
            automatic_promotion: true,
            resume_records: u64::MAX,
        };
        let in_force = lease.in_sync().clone();
        let primary = Primary::new(BEGIN, config, lease.epoch(), log, in_force);
        let keeper = LeaseKeeper::new(BEGIN, self.identity(), lease, version, LEASE);
        self.role = Role::Primary(Box::new(Leader { primary, keeper, proof: None }));
    }
}

/// Frames carry no commit index. A backup therefore knows less, and accepts more truncations.
pub(crate) fn frame(epoch: Epoch, index: Index, record: &Record) -> Frame {
    Frame::record(Position { epoch, index }, Index(0), record, &mut BytesMut::new())
}
