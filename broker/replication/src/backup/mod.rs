//! The backup's side of replication: which primary it accepts, which records it holds, and which it may apply. Its
//! outputs tell the caller what to write to the journal, apply to the state and send to the primary.
//!
//! A backup applies only committed records. It accepts records only from the highest epoch that it knows, and
//! acknowledges nothing before that epoch is durable (rule 2). The journal executes commands in order, so the
//! completion of any command issued after [`BackupOutput::PersistEpoch`] proves that.

mod handshake;
mod snapshot;

use std::collections::VecDeque;
use std::time::Duration;

use understudy_record::variant::{Variant, is_broken};
use understudy_record::version::{ClusterVersion, UnknownVersion, VersionRange};
use understudy_record::{BacklogCursor, Epoch, Frame, Identity, Index, LogId, QueueId};

use crate::catch_up::{CatchUp, CatchUpProgress};
use crate::history::{History, OwnLog};
use crate::message::{Acknowledge, HalfBase, PrimaryMessage, Records, SyncId};
use crate::primary::OBSERVER_TIMEOUTS;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BackupConfig {
    pub me: Identity,
    /// `durability: Replicated`: receipt counts for a commit, so records are acknowledged when they arrive.
    pub replicated_only: bool,
    pub backup_timeout: Duration,
    /// The cluster versions that this build supports.
    pub knows: VersionRange,
}

/// The log as it was read from disk. All of it is durable.
#[derive(Clone, Debug)]
pub struct RecoveredLog {
    pub known_epoch: Epoch,
    /// The highest cluster version that this store has seen.
    pub cluster_version: ClusterVersion,
    pub history: History,
    /// The first index that the journal holds as a record.
    pub first: Index,
    /// The log cannot be truncated below this index, because a snapshot or checkpoint reflects the records up to it.
    pub floor: Index,
    pub applied: Index,
    /// The records after `applied`, to the log's end.
    pub pending: VecDeque<Frame>,
    /// Part of the log is unreadable, or the state built from it has diverged from the primary's.
    pub damaged: bool,
}

/// Tags journal commands, and changes with each connection, snapshot and election; unrelated to client sessions. A
/// completion from an earlier session is not acknowledged, because the log may have been truncated since.
pub type Session = u64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupOutput {
    /// Journal: make the epoch durable.
    PersistEpoch(Epoch),
    /// Journal: store the cluster version, before any record of that version is written.
    PersistVersion(ClusterVersion),
    /// Journal: record which log this store holds, before any record of it is written.
    PersistLogId(LogId),
    /// Journal: truncate the log after this index.
    Truncate(Index),
    /// Journal: append, and report the session and last index once durable.
    Append(Session, Vec<Frame>),
    /// Journal: report the session and the last index once everything so far is durable.
    Barrier(Session),
    /// Journal: start a new log beside the old one, for the snapshot and the later records. State: reset to empty.
    BeginBase,
    /// Journal: replace the old log with the complete new one, and report the session once that is durable.
    CompleteBase(Session),
    /// State: apply these records. They are committed, or this replica has been elected.
    Apply(Vec<Frame>),
    /// State: apply these pieces of the snapshot.
    ApplyBase(Vec<Frame>),
    /// Send this to the primary.
    Acknowledge(Acknowledge),
    /// Tell the primary that the snapshot is complete, and its floor: the index that this backup must reach to join.
    CaughtUp(Index),
    /// Ask the primary for the backlogs of these queues, each from its cursor.
    Fetch { epoch: Epoch, sync_id: SyncId, queues: Vec<(QueueId, BacklogCursor)> },
    /// Close the connection and dial again.
    Close(String),
    /// Discard the incomplete snapshot and read the old log again, as at startup.
    Recover,
}

/// Why the backup cannot follow this primary. The caller must close the connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FollowError {
    #[error("the primary's epoch {theirs} is stale: this replica knows epoch {known}")]
    OldEpoch { theirs: Epoch, known: Epoch },
    #[error("the primary changed from epoch {expected} to {found} without a new handshake")]
    EpochChanged { expected: Epoch, found: Epoch },
    #[error("received record {found}, expected {expected}")]
    Gap { expected: Index, found: Index },
    #[error("the primary asked to truncate the log after {after}, but records up to {floor} cannot be truncated")]
    BelowFloor { after: Index, floor: Index },
    #[error("the primary asked to resume after {after}, but the log ends at {last}")]
    BeyondEnd { after: Index, last: Index },
    #[error("unexpected {what}")]
    OutOfPlace { what: &'static str },
    #[error("this build {0}")]
    Version(#[from] UnknownVersion),
    #[error("the snapshot is damaged: {0}")]
    BadBase(String),
    #[error(
        "the data directory belongs to another cluster: it holds log {own}, and the primary has log {primary}. It is left \
         unchanged and takes no part in this cluster. Attach the correct volume, or an empty one to copy the primary's data"
    )]
    ForeignLog { own: LogId, primary: LogId },
}

/// The state of the connection to the primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Connection {
    Down {
        since: Duration,
        reset: bool,
    },
    /// The hello was sent at `sent_at`. The backup has had no primary since `since`.
    Handshaking {
        since: Duration,
        sent_at: Duration,
    },
    /// The primary has accepted the hello, and a snapshot comes next.
    AwaitingSnapshot {
        primary: Identity,
        last_contact: Duration,
        /// The place in the waiting list, from 1; 0 until the primary reports one.
        place: u64,
    },
    Following {
        primary: Identity,
        last_contact: Duration,
    },
}

/// The new log that a full resync writes beside the current one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Building {
    Nothing,
    Snapshot(Box<CatchUp>),
    /// An incomplete snapshot that will not be resumed. The next snapshot replaces it.
    Abandoned,
}

/// The replication state of a replica that is not the primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Backup {
    config: BackupConfig,
    /// Records are acknowledged when they arrive, and again when they are durable.
    acknowledges_receipt: bool,
    is_observer: bool,
    /// The highest epoch known. It is durable before anything is acknowledged under it (rule 2).
    known_epoch: Epoch,
    cluster_version: ClusterVersion,
    history: History,
    first: Index,
    /// Records up to this index may be applied: the primary's commit index, or the snapshot position.
    committed: Index,
    /// Unlike `committed`, this never counts a snapshot position, which may be ahead of the commit.
    known_committed: Index,
    /// The log cannot be truncated below this. Together with `applied`, it is never below the journal's own floor.
    floor: Index,
    applied: Index,
    /// Records that are not applied yet, in order, up to the log's end.
    pending: VecDeque<Frame>,
    durable: Index,
    session: Session,
    /// The session that last truncated or replaced the log. Completions from earlier sessions describe another log.
    log_session: Session,
    /// The journal has reported on this connection, so the primary's epoch is on disk (rule 2).
    epoch_is_durable: bool,
    connection: Connection,
    building: Building,
    /// The last completed snapshot. The primary may not know yet that it is complete.
    completed: Option<HalfBase>,
    /// The log cannot be trusted. Only a full resync clears this.
    damaged: bool,
    has_followed: bool,
}

impl Backup {
    pub fn new(now: Duration, config: BackupConfig, log: RecoveredLog) -> Self {
        let RecoveredLog { known_epoch, cluster_version, history, first, floor, applied, pending, damaged } = log;
        Self {
            acknowledges_receipt: config.replicated_only,
            is_observer: false,
            config,
            known_epoch,
            cluster_version,
            first,
            committed: applied,
            known_committed: history.committed(),
            floor: floor.max(applied),
            applied,
            pending,
            durable: history.last().index,
            history,
            session: 0,
            log_session: 0,
            epoch_is_durable: false,
            connection: Connection::Down { since: now, reset: false },
            building: Building::Nothing,
            completed: None,
            damaged,
            has_followed: false,
        }
    }

    /// Lets the primary confirm from memory without waiting for this replica's disk, at the cost of one more
    /// acknowledgement per batch.
    pub fn enable_confirms_from_memory(&mut self) {
        self.acknowledges_receipt = true;
    }

    /// Follows as an observer (rule 10): with longer timeouts, and without ever discarding a record. Call it once,
    /// before the first connection.
    pub fn make_observer(&mut self) {
        (self.is_observer, self.acknowledges_receipt) = (true, false);
        self.config.backup_timeout *= OBSERVER_TIMEOUTS;
    }

    // Getters.

    pub fn known_epoch(&self) -> Epoch {
        self.known_epoch
    }

    /// The highest cluster version that this store has seen.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.cluster_version
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn first(&self) -> Index {
        self.first
    }

    pub fn applied(&self) -> Index {
        self.applied
    }

    pub fn committed(&self) -> Index {
        self.committed
    }

    /// The last record of this log that a primary has reported as committed.
    pub fn known_committed(&self) -> Index {
        self.known_committed.min(self.history.last().index)
    }

    /// The last record of this log that is on disk.
    pub fn durable(&self) -> Index {
        self.durable
    }

    pub fn is_clean(&self) -> bool {
        matches!(self.building, Building::Nothing) && !self.damaged
    }

    pub fn is_connected(&self) -> bool {
        !matches!(self.connection, Connection::Down { .. })
    }

    /// The progress of the full resync that is running or waiting to start.
    pub fn catch_up(&self, now: Duration) -> Option<CatchUpProgress> {
        match (&self.building, &self.connection) {
            (Building::Snapshot(catch_up), _) => Some(catch_up.progress(now)),
            (_, Connection::AwaitingSnapshot { place, .. }) if *place > 0 => {
                Some(CatchUpProgress { place: *place, ..CatchUpProgress::default() })
            }
            _ => None,
        }
    }

    /// Whether any primary has accepted this process. Until then, it cannot have lost one.
    pub fn has_followed(&self) -> bool {
        self.has_followed
    }

    /// The primary that has accepted the current connection.
    pub fn primary(&self) -> Option<&Identity> {
        match &self.connection {
            Connection::AwaitingSnapshot { primary, .. } | Connection::Following { primary, .. } => Some(primary),
            Connection::Down { .. } | Connection::Handshaking { .. } => None,
        }
    }

    /// Since when the backup has had no primary, and whether the connection was reset; `None` while it has one.
    pub fn lost(&self) -> Option<(Duration, bool)> {
        match self.connection {
            Connection::Down { since, reset } => Some((since, reset)),
            Connection::Handshaking { since, .. } => Some((since, false)),
            Connection::AwaitingSnapshot { .. } | Connection::Following { .. } => None,
        }
    }

    // Inputs.

    /// The fence of rule 2, for the epoch of a welcome or an election. Rejects an epoch below the highest known one,
    /// and has the journal store a higher one. Later messages on the connection must carry the same epoch.
    fn admit_epoch(&mut self, epoch: Epoch, out: &mut Vec<BackupOutput>) -> Result<(), FollowError> {
        if epoch < self.known_epoch {
            return Err(FollowError::OldEpoch { theirs: epoch, known: self.known_epoch });
        }
        if epoch > self.known_epoch {
            self.known_epoch = epoch;
            out.push(BackupOutput::PersistEpoch(epoch));
        }
        Ok(())
    }

    /// Passes a message of the primary to its handler. A refusal needs none, because the primary then ends the stream.
    pub fn handle_message(
        &mut self,
        now: Duration,
        message: PrimaryMessage,
        out: &mut Vec<BackupOutput>,
    ) -> Result<(), FollowError> {
        match message {
            PrimaryMessage::Welcome(welcome) => self.handle_welcome(now, welcome, out),
            PrimaryMessage::Records(records) => self.handle_records(now, records, out),
            PrimaryMessage::Base(snapshot) => self.handle_base(now, snapshot, out),
            PrimaryMessage::Version(version) => self.handle_version(version, out),
            PrimaryMessage::LogId(log_id) => self.handle_log_id(log_id, out),
            PrimaryMessage::Waiting(waiting) => self.handle_waiting(now, waiting, out),
            PrimaryMessage::Refusal(_) | PrimaryMessage::Lag(_) => Ok(()),
        }
    }

    /// The primary has raised the cluster version.
    pub fn handle_version(&mut self, version: ClusterVersion, out: &mut Vec<BackupOutput>) -> Result<(), FollowError> {
        if self.primary().is_none() {
            return Err(FollowError::OutOfPlace { what: "cluster version" });
        }
        self.admit_version(version, out)
    }

    fn admit_version(&mut self, version: ClusterVersion, out: &mut Vec<BackupOutput>) -> Result<(), FollowError> {
        self.config.knows.check(version)?;
        if version > self.cluster_version && !is_broken(Variant::ForgetVersion) {
            self.cluster_version = version;
            out.push(BackupOutput::PersistVersion(version));
        }
        Ok(())
    }

    /// Appends records, and applies those that are now committed. Heartbeats are acknowledged at once.
    pub fn handle_records(
        &mut self,
        now: Duration,
        records: Records,
        out: &mut Vec<BackupOutput>,
    ) -> Result<(), FollowError> {
        let Connection::Following { last_contact, .. } = &mut self.connection else {
            return Err(FollowError::OutOfPlace { what: "record" });
        };
        *last_contact = now;
        self.check_epoch(records.epoch)?;
        let mut last = self.history.last();
        for frame in &records.frames {
            if frame.position.index != last.index.next() {
                return Err(FollowError::Gap { expected: last.index.next(), found: frame.position.index });
            }
            if frame.position.epoch > records.epoch || frame.position.epoch < last.epoch {
                return Err(FollowError::EpochChanged { expected: last.epoch, found: frame.position.epoch });
            }
            last = frame.position;
        }
        // The whole batch is checked first, so that the history never names a record that the journal did not get.
        records.frames.iter().for_each(|frame| self.history.extend(frame.position));
        self.committed = self.committed.max(records.committed);
        self.known_committed = self.known_committed.max(records.committed);
        let due = records.frames.is_empty() || self.acknowledges_receipt;
        let at_once = is_broken(Variant::AcknowledgeAtOnce);
        if due && self.epoch_is_durable || at_once {
            let received = self.history.last().index;
            let durable = if at_once { received } else { self.durable };
            out.push(BackupOutput::Acknowledge(Acknowledge { epoch: self.known_epoch, durable, received }));
        }
        if !records.frames.is_empty() {
            self.pending.extend(records.frames.iter().cloned());
            out.push(BackupOutput::Append(self.session, records.frames));
        }
        self.apply(out);
        self.fetch_next(out); // these may be the last records that a snapshot needed
        Ok(())
    }

    /// The journal has made the log durable up to `index`, and the session's earlier commands too. Acknowledges that.
    pub fn handle_durable(&mut self, session: Session, index: Index, out: &mut Vec<BackupOutput>) {
        if session >= self.log_session {
            self.durable = self.durable.max(index).min(self.history.last().index);
        }
        if session != self.session {
            return;
        }
        match self.connection {
            Connection::Following { .. } => self.epoch_is_durable = true,
            // The index refers to the log that the snapshot will replace, so it is not acknowledged.
            Connection::AwaitingSnapshot { .. } => return self.epoch_is_durable = true,
            Connection::Down { .. } | Connection::Handshaking { .. } => return,
        }
        let (durable, received) = (self.durable, self.history.last().index);
        out.push(BackupOutput::Acknowledge(Acknowledge { epoch: self.known_epoch, durable, received }));
    }

    /// This replica's state has diverged from the primary's. It is not electable until it has done a full resync.
    pub fn handle_inconsistent(&mut self) {
        self.damaged = true;
    }

    /// A checkpoint was installed: the log now starts at `first`, and cannot be truncated below `floor`.
    pub fn handle_log_start(&mut self, first: Index, floor: Index) {
        if !matches!(self.building, Building::Nothing) {
            return; // the checkpoint belongs to the old log, which the snapshot will replace
        }
        self.first = first;
        self.floor = self.floor.max(floor);
    }

    /// Call every few milliseconds. Detects a silent primary and a stalled resync.
    pub fn handle_timeout(&mut self, now: Duration, out: &mut Vec<BackupOutput>) {
        let timeout = self.config.backup_timeout;
        if let Connection::Following { last_contact, .. }
        | Connection::AwaitingSnapshot { last_contact, .. }
        | Connection::Handshaking { sent_at: last_contact, .. } = self.connection
            && now.saturating_sub(last_contact) >= timeout
        {
            out.push(BackupOutput::Close(format!("no response from the primary for {} ms", timeout.as_millis())));
            self.handle_disconnected(last_contact, false, out); // the loss dates from the last message
            return;
        }
        self.check_resync(now, out);
    }

    /// Ends the backup role after an election. The whole log is kept and applied, because the old primary may have
    /// confirmed any of it. The epoch is stored before anything is written under it (rule 2). A damaged log is
    /// accepted, because only a forced election chooses one (rule 1).
    ///
    /// # Errors
    /// If the epoch is stale, a snapshot is incomplete (such a store is in no in-sync set), or this build does not
    /// support the cluster version.
    pub fn handle_elected(
        &mut self,
        epoch: Epoch,
        version: ClusterVersion,
        out: &mut Vec<BackupOutput>,
    ) -> Result<OwnLog, FollowError> {
        if !matches!(self.building, Building::Nothing) {
            return Err(FollowError::OutOfPlace { what: "election of a replica that is still catching up" });
        }
        if epoch <= self.history.last().epoch && !is_broken(Variant::ResumeOldRole) {
            return Err(FollowError::OldEpoch { theirs: epoch, known: self.history.last().epoch });
        }
        self.admit_version(version, out)?;
        self.admit_epoch(epoch, out)?;
        self.session += 1;
        out.push(BackupOutput::Apply(self.pending.drain(..).collect()));
        Ok(OwnLog { history: self.history_with_committed(), first: self.first, durable: self.durable })
    }

    fn history_with_committed(&self) -> History {
        self.history.clone().with_committed(self.known_committed)
    }

    fn floor(&self) -> Index {
        self.floor.max(self.applied)
    }

    fn check_epoch(&self, found: Epoch) -> Result<(), FollowError> {
        if found == self.known_epoch {
            return Ok(());
        }
        Err(FollowError::EpochChanged { expected: self.known_epoch, found })
    }

    fn apply(&mut self, out: &mut Vec<BackupOutput>) {
        let count = self.pending.iter().take_while(|frame| frame.position.index <= self.committed).count();
        if count > 0 {
            let ready: Vec<Frame> = self.pending.drain(..count).collect();
            self.applied = ready.last().map_or(self.applied, |frame| frame.position.index);
            out.push(BackupOutput::Apply(ready));
        }
    }
}
