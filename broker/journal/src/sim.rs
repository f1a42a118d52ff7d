//! An in-memory disk with injected faults and seeded power loss, for tests and simulations only.
//!
//! A power loss is as harsh as a real file system allows. Any prefix of a file's unsynced appends and truncations
//! survives. The last surviving append can be torn at any byte, and appended sectors can be zero. Any subset of the
//! overwritten sectors survives, as does any subset of the unsynced directory changes, each atomically.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::{Storage, StorageFile};

const SECTOR_BYTES: usize = 512;

/// A simulated directory. Clones share the same disk.
#[derive(Clone, Default)]
pub struct SimStorage {
    disk: Arc<Mutex<Disk>>,
    /// Notified when the faults change.
    changed: Arc<Condvar>,
}

/// The faults to inject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// Power fails after this many more changes, during the next. A change is any operation that writes or syncs.
    pub power_loss_at: Option<u64>,
    /// This many more writes succeed, then one fails with EIO.
    pub write_error_after: Option<u64>,
    /// This many more file or directory syncs succeed, then one fails with EIO.
    pub sync_error_after: Option<u64>,
    /// This many more reads succeed, then one fails with EIO.
    pub read_error_after: Option<u64>,
    /// The free space in bytes. Writes beyond it fail with ENOSPC. Removing, replacing or truncating a file frees space.
    pub space: Option<u64>,
    /// File syncs block while this is true.
    pub hang_syncs: bool,
}

#[derive(Clone, Default)]
struct Disk {
    files: Vec<File>,
    names: Names,
    durable_names: Names,
    unsynced_names: Vec<NameChange>,
    /// Removed or replaced files. Each is emptied once it is closed and no power loss can restore its name.
    unnamed: Vec<usize>,
    faults: Faults,
    changes: u64,
    dead: bool,
}

type Names = BTreeMap<String, usize>;

#[derive(Clone, Default)]
struct File {
    data: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Change>,
    /// Ranges that a failed sync left only in the cache, marked as clean. Later syncs do not write them.
    cached_only: Vec<Range<usize>>,
    /// Each handle has a clone.
    handles: Arc<()>,
}

#[derive(Clone)]
enum Change {
    Append(Vec<u8>),
    Overwrite(usize, Vec<u8>),
    Truncate(usize),
}

#[derive(Clone)]
enum NameChange {
    Put(String, usize),
    Remove(String),
    Rename(String, String, usize),
}

impl SimStorage {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn set_faults(&self, faults: Faults) {
        self.disk().faults = faults;
        self.changed.notify_all();
    }

    /// Whether a fault is pending or the space is limited.
    pub fn has_faults(&self) -> bool {
        self.disk().faults != Faults::default()
    }

    /// The number of changes so far. Each is a point at which power can fail.
    pub fn changes(&self) -> u64 {
        self.disk().changes
    }

    /// Whether power failed.
    pub fn is_dead(&self) -> bool {
        self.disk().dead
    }

    /// Simulates a power loss and a reboot, and clears all faults. Open files must not be used afterwards.
    pub fn crash(&self, seed: u64) {
        let mut rng = StdRng::seed_from_u64(seed);
        let disk = &mut *self.disk();
        for file in &mut disk.files {
            file.lose_power(&mut rng);
        }
        let mut names = disk.durable_names.clone();
        for change in std::mem::take(&mut disk.unsynced_names) {
            if rng.random_ratio(1, 2) {
                change.apply(&mut names);
            }
        }
        disk.names.clone_from(&names);
        disk.durable_names = names;
        (disk.faults, disk.dead) = (Faults::default(), false);
    }

    /// A file's contents, including unsynced data.
    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        let disk = self.disk();
        disk.names.get(name).map(|&id| disk.files[id].data.clone())
    }

    /// Replaces or creates a file durably, to simulate corruption or a manual edit.
    pub fn overwrite(&self, name: &str, bytes: &[u8]) {
        let disk = &mut *self.disk();
        let id = disk.names.get(name).copied().unwrap_or(disk.files.len());
        if id == disk.files.len() {
            disk.files.push(File::default());
        }
        disk.files[id] = File { data: bytes.to_vec(), durable: bytes.to_vec(), ..File::default() };
        disk.names.insert(name.to_owned(), id);
        disk.durable_names.insert(name.to_owned(), id);
    }

    /// Flips one bit on the disk and in its cache, as bit rot would. Does nothing beyond the end of the file.
    pub fn flip(&self, name: &str, bit: usize) {
        let disk = &mut *self.disk();
        let Some(File { data, durable, .. }) = disk.names.get(name).map(|id| &mut disk.files[*id]) else { return };
        data.get_mut(bit / 8).into_iter().chain(durable.get_mut(bit / 8)).for_each(|byte| *byte ^= 1 << (bit % 8));
    }

    /// Copies the disk, keeping the distinction between synced and unsynced data.
    pub fn fork_unsynced(&self) -> Self {
        Self { disk: Arc::new(Mutex::new(self.disk().clone())), changed: Arc::default() }
    }

    /// Copies the visible files to a new disk, on which they are all durable.
    pub fn fork(&self) -> Self {
        let disk = self.disk();
        let fork = Self::new();
        for (name, &id) in &disk.names {
            fork.overwrite(name, &disk.files[id].data);
        }
        fork
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk {
    /// Counts a change. Returns `Err` if the power is off, and `Ok(true)` if it fails during this change.
    fn change(&mut self) -> io::Result<bool> {
        self.alive()?;
        self.changes += 1;
        let dies = self.faults.power_loss_at == Some(0);
        self.faults.power_loss_at = self.faults.power_loss_at.map(|left| left.saturating_sub(1));
        self.dead = dies;
        Ok(dies)
    }

    fn alive(&self) -> io::Result<()> {
        if self.dead { Err(no_power()) } else { Ok(()) }
    }

    fn rename_change(&mut self, change: NameChange) -> io::Result<()> {
        let dies = self.change()?;
        if let NameChange::Remove(name) | NameChange::Rename(_, name, _) = &change {
            self.unnamed.extend(self.names.get(name));
        }
        change.apply(&mut self.names);
        self.unsynced_names.push(change);
        if dies { Err(no_power()) } else { Ok(()) }
    }

    /// Call this after a directory sync. Long simulations would otherwise keep every file that they ever wrote.
    fn empty_unnamed_files(&mut self) {
        self.unnamed.retain(|id| {
            let is_named = self.names.values().any(|named| named == id);
            let is_open = Arc::strong_count(&self.files[*id].handles) > 1;
            if !is_named && !is_open {
                self.files[*id] = File::default();
            }
            !is_named && is_open
        });
    }

    fn sync_fails(&mut self) -> io::Result<()> {
        let due = self.faults.sync_error_after == Some(0);
        self.faults.sync_error_after = self.faults.sync_error_after.and_then(|left| left.checked_sub(1));
        if due { Err(io::Error::other("EIO")) } else { Ok(()) }
    }

    fn find(&self, name: &str) -> io::Result<usize> {
        self.alive()?;
        self.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn no_power() -> io::Error {
    io::Error::other("no power")
}

impl NameChange {
    fn apply(&self, names: &mut Names) {
        match self {
            Self::Put(name, id) => _ = names.insert(name.clone(), *id),
            Self::Remove(name) => _ = names.remove(name),
            Self::Rename(from, to, id) => {
                names.remove(from);
                names.insert(to.clone(), *id);
            }
        }
    }
}

impl File {
    fn lose_power(&mut self, rng: &mut StdRng) {
        let changes = std::mem::take(&mut self.unsynced);
        let survive = rng.random_range(0..=changes.len());
        for (at, change) in changes.into_iter().enumerate() {
            match change {
                Change::Overwrite(offset, bytes) => self.overwrite_some_sectors(offset, &bytes, rng),
                // Writes after a truncation go to new blocks, which are unreachable without it.
                Change::Truncate(_) if at >= survive => break,
                Change::Append(_) if at >= survive => {}
                Change::Truncate(len) => self.durable.truncate(len),
                Change::Append(mut bytes) => {
                    if at + 1 == survive {
                        bytes.truncate(rng.random_range(0..=bytes.len()));
                    }
                    // The new file length reached the disk, but some of the data did not.
                    for sector in bytes.chunks_mut(SECTOR_BYTES) {
                        if rng.random_ratio(1, 8) {
                            sector.fill(0);
                        }
                    }
                    self.durable.extend(bytes);
                }
            }
        }
        self.data.clone_from(&self.durable);
        self.cached_only.clear();
    }

    fn overwrite_some_sectors(&mut self, offset: usize, bytes: &[u8], rng: &mut StdRng) {
        let (mut from, end) = (offset, self.durable.len().min(offset + bytes.len()));
        while from < end {
            let to = end.min((from + 1).next_multiple_of(SECTOR_BYTES));
            if rng.random_ratio(3, 4) {
                self.durable[from..to].copy_from_slice(&bytes[from - offset..to - offset]);
            }
            from = to;
        }
    }

    fn overwrite(&mut self, offset: usize, bytes: &[u8]) {
        self.data[offset..offset + bytes.len()].copy_from_slice(bytes);
        self.forget_cached_only(offset..offset + bytes.len());
        self.unsynced.push(Change::Overwrite(offset, bytes.to_vec()));
    }

    fn forget_cached_only(&mut self, range: Range<usize>) {
        let parts = |cached: &Range<usize>| {
            [cached.start..cached.end.min(range.start), cached.start.max(range.end)..cached.end]
        };
        self.cached_only = self.cached_only.iter().flat_map(parts).filter(|part| !part.is_empty()).collect();
    }
}

impl Storage for SimStorage {
    fn list(&self) -> io::Result<Vec<String>> {
        let disk = self.disk();
        disk.alive()?;
        Ok(disk.names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        let mut disk = self.disk();
        if disk.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        disk.files.push(File::default());
        let id = disk.files.len() - 1;
        disk.rename_change(NameChange::Put(name.to_owned(), id))?;
        Ok(Arc::new(SimFile { storage: self.clone(), id, _handle: disk.files[id].handles.clone() }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn StorageFile>> {
        let disk = self.disk();
        let id = disk.find(name)?;
        Ok(Arc::new(SimFile { storage: self.clone(), id, _handle: disk.files[id].handles.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let disk = &mut *self.disk();
        let id = disk.find(from)?;
        let freed = disk.find(to).map_or(0, |replaced| disk.files[replaced].data.len() as u64);
        disk.rename_change(NameChange::Rename(from.to_owned(), to.to_owned(), id))?;
        disk.faults.space.iter_mut().for_each(|space| *space += freed);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let disk = &mut *self.disk();
        let id = disk.find(name)?;
        disk.rename_change(NameChange::Remove(name.to_owned()))?;
        let freed = disk.files[id].data.len() as u64;
        disk.faults.space.iter_mut().for_each(|space| *space += freed);
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let disk = &mut *self.disk();
        if disk.change()? {
            return Err(no_power());
        }
        disk.sync_fails()?;
        disk.unsynced_names.clear();
        disk.durable_names.clone_from(&disk.names);
        disk.empty_unnamed_files();
        Ok(())
    }

    fn free_space(&self) -> io::Result<u64> {
        Ok(self.disk().faults.space.unwrap_or(u64::MAX))
    }

    fn place(&self) -> String {
        "/sim".to_owned()
    }
}

struct SimFile {
    storage: SimStorage,
    id: usize,
    _handle: Arc<()>,
}

impl StorageFile for SimFile {
    fn append(&self, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        let end = self.storage.disk().files[self.id].data.len();
        self.write_at(slices, end as u64)
    }

    fn write_at(&self, slices: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        let disk = &mut *self.storage.disk();
        let dies = disk.change()?;
        let mut bytes = Vec::with_capacity(slices.iter().map(|slice| slice.len()).sum());
        slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
        let file = &mut disk.files[self.id];
        let inside = bytes.len().min(file.data.len() - offset as usize);
        if inside > 0 {
            file.overwrite(offset as usize, bytes.drain(..inside).as_slice());
        }
        let due = disk.faults.write_error_after == Some(0);
        disk.faults.write_error_after = disk.faults.write_error_after.and_then(|left| left.checked_sub(1));
        let mut outcome = if due { Err(io::Error::other("EIO")) } else { Ok(()) };
        if let Some(space) = &mut disk.faults.space {
            if (bytes.len() as u64) > *space {
                outcome = Err(io::ErrorKind::StorageFull.into());
                bytes.truncate(*space as usize);
            }
            *space -= bytes.len() as u64;
        }
        let file = &mut disk.files[self.id];
        file.data.extend_from_slice(&bytes);
        file.unsynced.push(Change::Append(bytes));
        if dies { Err(no_power()) } else { outcome }
    }

    fn rewrite(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let disk = &mut *self.storage.disk();
        let dies = disk.change()?;
        let file = &mut disk.files[self.id];
        let range = offset as usize..offset as usize + bytes.len();
        assert_eq!(file.data.get(range.clone()), Some(bytes), "what is rewritten stands there already");
        file.overwrite(range.start, bytes);
        if dies { Err(no_power()) } else { Ok(()) }
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut disk = self.storage.disk();
        while disk.faults.hang_syncs {
            disk = self.storage.changed.wait(disk).unwrap_or_else(PoisonError::into_inner);
        }
        let disk = &mut *disk;
        if disk.change()? {
            return Err(no_power());
        }
        let failed = disk.sync_fails();
        let file = &mut disk.files[self.id];
        if failed.is_err() {
            file.cached_only.push(file.durable.len().min(file.data.len())..file.data.len());
            for change in file.unsynced.drain(..) {
                if let Change::Overwrite(offset, bytes) = change {
                    // Rewritten bytes that were already on the disk stay there.
                    let on_disk =
                        file.durable.iter().skip(offset).zip(&bytes).take_while(|(old, new)| old == new).count();
                    file.cached_only.push(offset + on_disk..offset + bytes.len());
                }
            }
            // What was overwritten may have been cut off since. An append in its place is dirty.
            file.forget_cached_only(file.data.len()..usize::MAX);
            return failed;
        }
        let changes = std::mem::take(&mut file.unsynced);
        if changes.iter().all(|change| !matches!(change, Change::Truncate(_))) && file.durable.len() <= file.data.len()
        {
            let durable = file.durable.len();
            file.durable.extend_from_slice(&file.data[durable..]);
            for change in changes {
                if let Change::Overwrite(offset, bytes) = change {
                    file.durable[offset..offset + bytes.len()].copy_from_slice(&bytes);
                }
            }
        } else {
            file.durable.clone_from(&file.data);
        }
        for range in &file.cached_only {
            let end = range.end.min(file.durable.len());
            file.durable[range.start.min(end)..end].fill(0);
        }
        Ok(())
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let disk = &mut *self.storage.disk();
        disk.alive()?;
        let due = disk.faults.read_error_after == Some(0);
        disk.faults.read_error_after = disk.faults.read_error_after.and_then(|left| left.checked_sub(1));
        if due {
            return Err(io::Error::other("EIO"));
        }
        let data = &disk.files[self.id].data;
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(data.len());
        let count = into.len().min(data.len() - from);
        into[..count].copy_from_slice(&data[from..from + count]);
        Ok(count)
    }

    fn len(&self) -> io::Result<u64> {
        let disk = self.storage.disk();
        disk.alive()?;
        Ok(disk.files[self.id].data.len() as u64)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let disk = &mut *self.storage.disk();
        let dies = disk.change()?;
        let file = &mut disk.files[self.id];
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        if let Some(space) = &mut disk.faults.space {
            *space += file.data.len().saturating_sub(len) as u64;
        }
        file.data.truncate(len);
        file.forget_cached_only(len..usize::MAX);
        file.unsynced.push(Change::Truncate(len));
        if dies { Err(no_power()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_sync_loses_nothing_that_is_appended_later() {
        let storage = SimStorage::new();
        storage.overwrite("log", b"ab..");
        let file = storage.open("log").unwrap();
        file.write_at(&mut [IoSlice::new(b"xx")], 2).unwrap();
        file.truncate(2).unwrap();
        storage.set_faults(Faults { sync_error_after: Some(0), ..Faults::default() });
        file.sync_data().unwrap_err();
        file.sync_data().unwrap();
        file.append(&mut [IoSlice::new(b"cd")]).unwrap();
        file.sync_data().unwrap();
        storage.crash(0);
        assert_eq!(storage.read("log").unwrap(), b"abcd");
    }
}
