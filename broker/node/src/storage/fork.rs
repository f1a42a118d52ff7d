//! Turns a copy of another cluster's log into the log of a new cluster (rule 10).

use bytes::BytesMut;
use understudy_journal::{Journal, JournalError};
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{
    Admin, Epoch, Frame, Identity, LogId, Member, Position, ProcessId, Record, ReplicaName, StoreId,
};

/// Gives a [promoted](understudy_journal::StandbyState::Promoted) store the ID `log_id`, and makes it the only member of the
/// recorded in-sync set. The cluster then starts as after a deleted Lease (rule 7), which also ends the source's sessions.
///
/// Returns the frames that it appended. If it is interrupted, the store is still marked as promoted, and the call can be repeated.
///
/// # Errors
/// If the disk fails.
pub fn fork(journal: &mut Journal, name: &ReplicaName, log_id: LogId) -> Result<Vec<Frame>, JournalError> {
    if !is_broken(Variant::ForkKeepsLogId) {
        journal.persist_log_id(log_id)?;
    }
    let epoch = Epoch(journal.known_epoch().0.saturating_add(1));
    // No store wrote this epoch, so the first primary treats unreplicated queues as after any failover.
    let primary = Identity { name: name.clone(), store: StoreId(0), process: ProcessId(0) };
    let in_sync = vec![Member { name: name.clone(), store: journal.store_id(), process: None }];
    let mut last = journal.last().index;
    let records = [Record::EpochStart { primary, in_sync }, Record::Admin(Admin::Seal { sealed: false })];
    let frames = records.iter().map(|record| {
        let committed = last;
        last = last.next();
        Frame::record(Position::new(epoch, last), committed, record, &mut BytesMut::new())
    });
    // A cluster version that has no seal has none to remove.
    let version = journal.cluster_version();
    let frames: Vec<Frame> = frames.take_while(|frame| frame.since().is_some_and(|since| since <= version)).collect();
    journal.append(&frames)?;
    journal.persist_standby_state(None)?;
    Ok(frames)
}
