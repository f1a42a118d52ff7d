//! Writes a file's contents into a new store.

use std::io::Read;
use std::sync::Arc;

use understudy_journal::{Journal, Options, StandbyState, Storage};
use understudy_record::StoreId;
use understudy_record::version::ClusterVersion;

use crate::replay::replay;
use crate::{Error, Summary};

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
    let summary = replay(input, progress, &mut |frames| Ok(journal.append(frames)?))?;
    journal.persist_version(ClusterVersion(summary.trailer.cluster_version))?;
    journal.complete_base()?;
    journal.persist_standby_state(Some(StandbyState::Promoted))?;
    Ok(summary)
}
