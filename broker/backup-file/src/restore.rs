//! Writes a file's contents into a new store.

use std::io::Read;
use std::sync::Arc;

use bytes::BytesMut;
use understudy_core::SingleBodies;
use understudy_journal::{Journal, Options, StandbyState, Storage};
use understudy_record::version::ClusterVersion;
use understudy_record::{Admin, Frame, Position, Record, StoreId};

use crate::replay::replay;
use crate::{Contents, Error, Summary};

/// Creates the store `id` in `storage`, and checks the file like [`verify`](crate::verify) on the way. The store is marked like a
/// promoted standby's, so the first broker that opens it starts a new cluster.
///
/// # Errors
/// If the file is unusable or `storage` already has a store. After an error or a crash a new store is marked as a following
/// standby's, so that no broker serves from it.
pub fn restore(
    input: impl Read,
    storage: Arc<dyn Storage>,
    id: StoreId,
    progress: &mut dyn FnMut(u64),
) -> Result<Summary, Error> {
    PendingStore::fill(input, storage, id, progress)?.finish().map(|contents| contents.summary)
}

/// About the size of the store that [`restore`] would create. Checks the file like [`verify`](crate::verify).
///
/// # Errors
/// If the file is unusable.
pub fn restored_bytes(input: impl Read) -> Result<u64, Error> {
    let (mut bodies, mut bytes): (SingleBodies, u64) = Default::default();
    replay(input, &mut |_| {}, &mut |frames| {
        bytes += bodies.reduce(frames.to_vec()).iter().map(|frame| frame.len() as u64).sum::<u64>();
        Ok(())
    })?;
    Ok(bytes)
}

/// A store that has a file's contents, but from which no broker serves until it is finished.
pub struct PendingStore {
    journal: Journal,
    contents: Contents,
}

impl PendingStore {
    /// The first half of [`restore`].
    ///
    /// # Errors
    /// As those of [`restore`].
    pub fn fill(
        input: impl Read,
        storage: Arc<dyn Storage>,
        id: StoreId,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Self, Error> {
        // Opening an existing store could change it.
        if StandbyState::read(&*storage).is_ok() {
            return Err(Error::NotEmpty);
        }
        let (mut journal, recovery) = Journal::open(storage, Options::default(), id, &mut |_| Ok(()))?;
        if !recovery.fresh {
            return Err(Error::NotEmpty);
        }
        journal.persist_standby_state(Some(StandbyState::Following))?;
        journal.begin_base()?;
        let mut bodies: SingleBodies = SingleBodies::default();
        let contents = replay(input, progress, &mut |frames| Ok(journal.append(&bodies.reduce(frames.to_vec()))?))?;
        journal.persist_version(ClusterVersion(contents.summary.trailer.cluster_version))?;
        journal.complete_base()?;
        Ok(Self { journal, contents })
    }

    /// What the file contained.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Replaces [`Contents::group`] in the store. It does nothing outside a group.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn replace_group(&mut self, state: String) -> Result<(), Error> {
        if self.contents.group.is_some() {
            let (last, record) = (self.journal.last(), Record::Admin(Admin::Group { state }));
            let position = Position::new(last.epoch, last.index.next());
            self.journal.append(&[Frame::record(position, last.index, &record, &mut BytesMut::new())])?;
            self.journal.sync()?;
        }
        Ok(())
    }

    /// # Errors
    /// If the disk fails.
    pub fn finish(mut self) -> Result<Contents, Error> {
        self.journal.persist_standby_state(Some(StandbyState::Promoted))?;
        Ok(self.contents)
    }
}
