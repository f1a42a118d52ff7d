//! Deletes obsolete segments in steps. A sync of the journal waits while the disk frees or discards blocks, so a step is as
//! small as the amount to delete and the growth of the log allow.

use super::{CheckpointError, Checkpointer, Obsolete};
use crate::error::Failure;
use crate::index_file;
use crate::reader::lock;

const MIN_STEP_BYTES: u64 = 256 << 10;
const MAX_STEP_BYTES: u64 = 4 << 20;

/// A removal takes at most this many steps, unless they would exceed [`MAX_STEP_BYTES`].
const USUAL_STEPS: u64 = 256;

/// A step frees at least this multiple of what the log has grown since the previous step.
const FREED_PER_WRITTEN_BYTE: u64 = 4;

struct Steps {
    least_bytes: u64,
    /// The length of the last segment at the previous step.
    tail_bytes: u64,
}

impl Steps {
    fn next(&mut self, tail_bytes: u64) -> u64 {
        let before: u64 = std::mem::replace(&mut self.tail_bytes, tail_bytes);
        // A shorter tail is a new segment.
        let written: u64 = tail_bytes.checked_sub(before).unwrap_or(tail_bytes);
        written.saturating_mul(FREED_PER_WRITTEN_BYTE).max(self.least_bytes).clamp(MIN_STEP_BYTES, MAX_STEP_BYTES)
    }
}

impl Checkpointer {
    /// Deletes the segments that [`Journal::install`](crate::Journal::install) returned. Calls `pause` between steps,
    /// so that the journal's syncs are not starved. First writes the index files of the segments that stay.
    pub fn remove(&self, obsolete: Obsolete, pause: &mut dyn FnMut()) -> Result<(), CheckpointError> {
        index_file::unload_all(&*self.storage, &self.shared);
        let bytes: u64 = self.options.segment_bytes.saturating_mul(obsolete.0.len() as u64);
        let least_bytes: u64 = if self.space().is_short() { MAX_STEP_BYTES } else { bytes / USUAL_STEPS };
        let mut steps = Steps { least_bytes, tail_bytes: self.tail_bytes() };
        for id in obsolete.0 {
            index_file::remove(&*self.storage, id);
            let name: String = id.name();
            self.shrink(&name, &mut steps, pause)?;
            self.remove_file(&name)?;
        }
        // The directory is not synced. If a file reappears after a power loss, recovery deletes it.
        Ok(())
    }

    /// Truncates a file until about one step is left. A remainder gets no pause of its own, or the log could outgrow the removal
    /// of small segments.
    fn shrink(&self, name: &str, steps: &mut Steps, pause: &mut dyn FnMut()) -> Result<(), Failure> {
        // The file can still be removed if opening fails, as with too many open files. Removal reports other faults.
        let Ok(file) = self.storage.open(name) else { return Ok(()) };
        let mut len: u64 = file.len().map_err(Failure::of(&*self.storage, "measure", name))?;
        while let left @ MIN_STEP_BYTES.. = len.saturating_sub(steps.next(self.tail_bytes())) {
            // A cut within a block would make the file system write the rest of that block.
            len = left - left % MIN_STEP_BYTES;
            file.truncate(len).map_err(Failure::of(&*self.storage, "shorten", name))?;
            pause();
        }
        Ok(())
    }

    fn tail_bytes(&self) -> u64 {
        lock(&self.shared).segments.last().map_or(0, |segment| segment.len)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use understudy_record::StoreId;

    use super::*;
    use crate::segment::SegmentId;
    use crate::sim::{Faults, SimStorage};
    use crate::{Journal, Options, Storage};

    const KIB: u64 = 1 << 10;

    /// The KiB freed by the first step, and by the second, before which the log grows by `written` bytes.
    fn first_steps(segments: u32, written: u64, watermark: u64) -> Vec<u64> {
        let storage = SimStorage::new();
        let (journal, _) =
            Journal::open(Arc::new(storage.clone()), Options::default(), StoreId(1), &mut |_| Ok(())).unwrap();
        let ids: Vec<SegmentId> = (0..segments).map(|number| SegmentId::kept(0, number)).collect();
        let (file, mut len) = (storage.create(&ids[0].name()).unwrap(), 9 << 20);
        storage.overwrite(&ids[0].name(), &vec![0; len as usize]);
        storage.set_faults(Faults { space: Some(1 << 30), ..Faults::default() });
        let (mut maker, mut freed) = (journal.checkpointer(), Vec::new());
        maker.set_free_watermark(watermark);
        let mut pause = || {
            freed.push((std::mem::replace(&mut len, file.len().unwrap()) - len) / KIB);
            lock(&journal.shared).segments.last_mut().unwrap().len += written;
        };
        maker.remove(Obsolete(ids.clone()), &mut pause).unwrap();
        assert_eq!(storage.read(&ids[0].name()), None);
        freed[..2].to_vec()
    }

    #[test]
    fn steps_grow_with_the_amount_to_delete_and_with_the_load() {
        assert_eq!(first_steps(1, 50 * KIB, 0), [256, 256]);
        assert_eq!(first_steps(1, 512 * KIB, 0), [256, 2048]);
        assert_eq!(first_steps(4, 0, 0), [1024, 1024]);
        assert_eq!(first_steps(100, 0, 0), [4096, 4096]);
    }

    #[test]
    fn a_disk_that_is_short_of_space_gets_the_largest_steps() {
        assert_eq!(first_steps(1, 0, 1 << 30), [4096, 4096]);
    }
}
