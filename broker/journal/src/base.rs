//! Full resync: writes the next *generation* of the log beside the current one. It receives snapshot pieces and new
//! records as they arrive. Once it is complete, one rename of the `store` file switches to it. A crash before that
//! leaves the old log in effect, and recovery deletes the partial one.

use std::sync::{Arc, Mutex};

use understudy_record::Position;

use crate::Journal;
use crate::checkpoint::CHECKPOINT_NAME;
use crate::error::{Failure, JournalError};
use crate::index_file;
use crate::journal::Log;
use crate::reader::{Segment, lock};
use crate::recovery::create_segment;
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentId};
use crate::state::{Base, LogState};
use crate::store::{Flaw, StoreMeta};
use crate::store_map::StoreMap;
use crate::tail::Tail;

/// The log that stays in effect during a full resync.
pub(crate) struct PreviousLog {
    log: Log,
    segments: Vec<Segment>,
    older: StoreMap,
    checkpoint: Option<Position>,
}

impl Journal {
    /// Starts a full resync. [`append`](Self::append) then writes to a new log: first the snapshot's `Start` piece,
    /// then its other pieces and the records after the snapshot position, interleaved in any way.
    pub fn begin_base(&mut self) -> Result<(), JournalError> {
        if self.base_in_progress() {
            return Err(JournalError::BaseInProgress);
        }
        self.sync()?;
        let begun = self.new_log(self.log.tail.id().generation + 1, LogState::awaiting_base());
        let log = self.or_fail(begun)?;
        self.switch_to(log);
        Ok(())
    }

    /// Puts the new log into effect, clears any flaw and deletes the old log. Durable on return. Fails unless the log
    /// has the snapshot's `End` piece and every record up to its floor.
    pub fn complete_base(&mut self) -> Result<Position, JournalError> {
        self.usable()?;
        if !self.base_in_progress() {
            return Err(JournalError::NoBase);
        }
        match self.log.state.head.base {
            Base::Whole { floor, .. } if self.last().index >= floor => {}
            Base::Whole { .. } => {
                return Err(JournalError::BaseIncomplete {
                    missing: "records that its queue contents depend on are missing",
                });
            }
            Base::None | Base::Awaited | Base::Open { .. } => {
                return Err(JournalError::BaseIncomplete { missing: "its last piece is missing" });
            }
        }
        let durable = self.sync()?;
        self.usable()?; // writing the sync mark may have failed
        let meta = StoreMeta { generation: self.log.tail.id().generation, flaw: None, ..self.meta.clone() };
        let written = meta.write(&*self.storage);
        self.or_fail(written)?;
        self.meta = meta;
        // Sort the snapshot's message index now. Otherwise a reader would sort it while the writer waits for the lock.
        let mut shared = lock(&self.shared);
        shared.older.base();
        shared.previous = None;
        shared.forget_removed();
        drop(shared);
        self.remove_previous().map(|()| durable)
    }

    /// Makes room for a full resync: marks the store as damaged, and replaces its current log by an empty one. Does nothing
    /// outside a full resync. The caller must have checked rule 17. A crash meanwhile can leave a store that does not open.
    pub fn release_previous(&mut self) -> Result<(), JournalError> {
        if self.previous.as_ref().is_none_or(|previous| previous.log.state.head.last == Position::default()) {
            return Ok(());
        }
        self.mark_flawed(Flaw::Unreadable)?;
        lock(&self.shared).previous = None;
        self.remove_previous()?;
        // Only the first generation can be without a snapshot.
        let created = self.new_log(0, LogState::default());
        let created = created.and_then(|mut log| log.make_durable(&*self.storage).map(|()| log));
        let log: Log = self.or_fail(created)?;
        let segments: Vec<Segment> = vec![Segment::new(log.tail.id(), log.state.first())];
        self.previous = Some(PreviousLog { log, segments, older: StoreMap::default(), checkpoint: None });
        self.replace_meta(StoreMeta { generation: 0, ..self.meta.clone() })
    }

    fn remove_previous(&mut self) -> Result<(), JournalError> {
        let Some(old) = self.previous.take() else { return Ok(()) };
        lock(&self.shared).bypasses = Default::default(); // a later log can have segments of the same names
        let ids = old.segments.iter().map(|segment| segment.id).chain(old.older.ids());
        ids.clone().for_each(|id| index_file::remove(&*self.storage, id));
        let names = ids.map(SegmentId::name).chain(old.checkpoint.map(|_| CHECKPOINT_NAME.to_owned()));
        let removed = self.remove_files(names.collect());
        self.or_fail(removed)
    }

    /// Cancels a full resync: returns to the current log and deletes the partial one.
    pub fn abandon_base(&mut self) -> Result<(), JournalError> {
        self.usable()?;
        let Some(previous) = self.previous.take() else { return Err(JournalError::NoBase) };
        self.log = previous.log;
        let half = {
            let mut shared = lock(&self.shared);
            shared.version += 1;
            shared.follow(&self.log.state);
            (shared.older, shared.checkpoint, shared.previous) = (previous.older, previous.checkpoint, None);
            let half: Vec<Segment> = std::mem::replace(&mut shared.segments, previous.segments);
            shared.forget_removed();
            half
        };
        let removed = self.remove_files(half.iter().map(|segment| segment.id.name()).collect());
        self.or_fail(removed)
    }

    fn new_log(&self, generation: u32, state: LogState) -> Result<Log, Failure> {
        let tail_id = SegmentId::log(generation, 0);
        let tail = create_segment(&*self.storage, self.meta.id, tail_id, Position::default())?;
        let tail = Tail::new(tail_id, tail, SEGMENT_HEADER_BYTES);
        let mut log = Log { state, durable: Position::default(), tail, names_unsynced: false };
        log.require_sync();
        Ok(log)
    }

    fn switch_to(&mut self, log: Log) {
        let segment = Segment::new(log.tail.id(), log.state.first());
        let log = std::mem::replace(&mut self.log, log);
        let mut shared = lock(&self.shared);
        shared.previous = Some(Arc::new(Mutex::new(shared.clone())));
        shared.version += 1;
        shared.follow(&self.log.state);
        let segments = std::mem::replace(&mut shared.segments, vec![segment]);
        let (older, checkpoint) = (std::mem::take(&mut shared.older), shared.checkpoint.take());
        drop(shared);
        self.previous = Some(PreviousLog { log, segments, older, checkpoint });
    }

    /// Removes files of a generation that is not in effect. A gap among them is harmless, so one sync is enough.
    fn remove_files(&self, names: Vec<String>) -> Result<(), Failure> {
        let storage = &*self.storage;
        for name in names.iter().rev() {
            match storage.remove(name) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {} // that may have been the damage
                removed => removed.map_err(Failure::of(storage, "remove", name))?,
            }
        }
        storage.sync_dir().map_err(Failure::of(storage, "sync", "the directory"))
    }
}
