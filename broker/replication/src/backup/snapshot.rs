//! The backup's side of a full resync: waiting for the snapshot, receiving its topology and backlogs, completing it.

use std::time::Duration;

use bytes::BytesMut;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BasePiece, Frame, Index};

use super::{Backup, BackupOutput, Building, Connection, FollowError, Session};
use crate::catch_up::CatchUp;
use crate::history::History;
use crate::message::{Acknowledge, Backlog, Base, Waiting};
use crate::primary::RESUME_TIMEOUTS;

/// A resync that receives no chunk for this many backup timeouts is restarted. The lower bound is there because a chunk
/// can take several seconds under a bandwidth limit.
const STALL_TIMEOUTS: u32 = 5;
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(10);

impl Backup {
    /// Handles the heartbeat that the primary sends until the snapshot is ready.
    pub fn handle_waiting(
        &mut self,
        now: Duration,
        waiting: Waiting,
        out: &mut Vec<BackupOutput>,
    ) -> Result<(), FollowError> {
        self.check_epoch(waiting.epoch)?;
        let Connection::AwaitingSnapshot { last_contact, place, .. } = &mut self.connection else {
            return Err(FollowError::OutOfPlace { what: "catch-up queue position" });
        };
        (*last_contact, *place) = (now, waiting.place);
        if self.epoch_is_durable {
            // This only shows that the backup is alive. It claims no records, because the snapshot replaces the log.
            let (durable, received) = (Index(0), Index(0));
            out.push(BackupOutput::Acknowledge(Acknowledge { epoch: self.known_epoch, durable, received }));
        }
        Ok(())
    }

    /// Starts a new log from the snapshot's topology. The old log stays on disk, unused, until the new one is complete.
    pub fn handle_base(&mut self, now: Duration, base: Base, out: &mut Vec<BackupOutput>) -> Result<(), FollowError> {
        let Connection::AwaitingSnapshot { primary, .. } = &self.connection else {
            return Err(FollowError::OutOfPlace { what: "snapshot" });
        };
        let primary = primary.clone();
        self.check_epoch(base.epoch)?;
        let start = base.frames.first().ok_or_else(|| FollowError::BadBase("it is empty".into()))?;
        let start = start.decode_base().map_err(|error| FollowError::BadBase(error.to_string()))?;
        let BasePiece::Start { sync_point, epochs, .. } = start else {
            return Err(FollowError::BadBase("its start marker is missing".into()));
        };
        let history = History::new(epochs, sync_point.index).filter(|history| history.last() == sync_point);
        let history = history.filter(|_| sync_point == base.sync_point);
        self.history = history
            .ok_or_else(|| FollowError::BadBase("its epochs are not in order".into()))?
            .with_log_id(self.history.log_id());
        self.known_committed = Index(0);
        self.first = sync_point.index.next();
        (self.committed, self.applied, self.floor) = (sync_point.index, sync_point.index, sync_point.index);
        self.session += 1;
        (self.durable, self.log_session) = (Index(0), self.session);
        self.pending.clear();
        self.building = Building::Snapshot(Box::new(CatchUp::new(now, self.known_epoch, &base)));
        self.completed = None;
        self.connection = Connection::Following { primary, last_contact: now };
        out.push(BackupOutput::BeginBase);
        out.push(BackupOutput::Append(self.session, base.frames.clone()));
        out.push(BackupOutput::ApplyBase(base.frames));
        self.fetch_next(out);
        Ok(())
    }

    /// Stores and applies a chunk of a queue's backlog.
    pub fn handle_backlog(
        &mut self,
        now: Duration,
        backlog: Backlog,
        out: &mut Vec<BackupOutput>,
    ) -> Result<(), FollowError> {
        let Building::Snapshot(catch_up) = &mut self.building else { return Ok(()) };
        if catch_up.id().sync_id != backlog.sync_id {
            return Ok(()); // from an abandoned resync
        }
        if !catch_up.record_chunk(now, &backlog) {
            return Err(FollowError::OutOfPlace { what: "chunk of queue contents" });
        }
        let Backlog { queue, as_of, mut frames, done, .. } = backlog;
        self.floor = self.floor.max(as_of);
        if done {
            let piece = BasePiece::QueueDone { queue };
            frames.push(Frame::base(catch_up.sync_point(), self.committed, &piece, &mut BytesMut::new()));
        }
        out.push(BackupOutput::Append(self.session, frames.clone()));
        out.push(BackupOutput::ApplyBase(frames));
        self.fetch_next(out);
        Ok(())
    }

    /// The journal has replaced the old log with the new one.
    pub fn handle_base_completed(&mut self, session: Session, out: &mut Vec<BackupOutput>) {
        let Building::Snapshot(catch_up) = &self.building else { return };
        if catch_up.completing() != Some(session) {
            return;
        }
        self.completed = Some(catch_up.id());
        self.building = Building::Nothing;
        self.damaged = false;
        if let Connection::Following { .. } = self.connection {
            out.push(BackupOutput::CaughtUp(self.floor));
        }
    }

    /// Restarts a stalled resync, and abandons one whose primary has not returned in time.
    pub(super) fn check_resync(&mut self, now: Duration, out: &mut Vec<BackupOutput>) {
        let timeout = self.config.backup_timeout;
        let Building::Snapshot(catch_up) = &self.building else { return };
        if catch_up.is_stalled(now, (timeout * STALL_TIMEOUTS).max(MIN_STALL_TIMEOUT)) {
            out.push(BackupOutput::Close("the catch-up has stalled; restarting it".into()));
            self.building = Building::Abandoned;
            self.handle_disconnected(now, true, out);
        } else if let Connection::Down { .. } = self.connection
            && catch_up.interrupted_at().is_some_and(|since| now.saturating_sub(since) >= timeout * RESUME_TIMEOUTS)
        {
            self.building = Building::Abandoned;
            out.push(BackupOutput::Recover);
        }
    }

    /// Requests more backlogs, and completes the snapshot once everything has arrived.
    pub(super) fn fetch_next(&mut self, out: &mut Vec<BackupOutput>) {
        let Building::Snapshot(catch_up) = &mut self.building else { return };
        let (epoch, sync_id) = (self.known_epoch, catch_up.id().sync_id);
        while let Some(queues) = catch_up.next_request() {
            out.push(BackupOutput::Fetch { epoch, sync_id, queues });
        }
        let reached = self.history.last().index >= self.floor; // the log has every record that the chunks reflect
        let reached = reached || is_broken(Variant::CompleteSnapshotEarly);
        if catch_up.has_all_backlogs() && catch_up.completing().is_none() && reached {
            catch_up.complete_under(self.session);
            let piece = BasePiece::End { floor: self.floor };
            let end = vec![Frame::base(catch_up.sync_point(), self.committed, &piece, &mut BytesMut::new())];
            out.push(BackupOutput::Append(self.session, end.clone()));
            out.push(BackupOutput::ApplyBase(end));
            out.push(BackupOutput::CompleteBase(self.session));
            // The snapshot's pieces lie between the records written so far, so the journal cannot truncate those.
            if !is_broken(Variant::TruncateIntoSnapshot) {
                self.floor = self.floor.max(self.history.last().index);
            }
        }
    }
}
