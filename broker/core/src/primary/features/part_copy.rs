//! Copies the parts of a large message that is dead-lettered or moved, because a part belongs to one message only.

use std::sync::Arc;

use understudy_record::{Index, PartRef, QueueId};

use crate::effect::{Outputs, PartLoad};

#[derive(Debug)]
pub(crate) struct PartCopy {
    /// Holding this list keeps the originals in the log.
    parts: Arc<[PartRef]>,
    copied: Vec<PartRef>,
    /// The next part is being read.
    reading: bool,
}

impl PartCopy {
    pub(crate) fn new(parts: Arc<[PartRef]>) -> Self {
        Self { parts, copied: Vec::new(), reading: false }
    }

    /// Requests the next part, unless it is being read. Returns `true` once all are copied.
    pub(crate) fn advance(&mut self, queue: QueueId, out: &mut Outputs) -> bool {
        let Some(part) = self.parts.get(self.copied.len()).copied() else { return true };
        if !std::mem::replace(&mut self.reading, true) {
            out.part_loads.push(PartLoad { queue, part });
        }
        false
    }

    pub(crate) fn is_reading(&self) -> bool {
        self.reading
    }

    pub(crate) fn wants(&self, part: PartRef) -> bool {
        self.reading && self.parts.get(self.copied.len()) == Some(&part)
    }

    /// The wanted part has been written again, at `index`.
    pub(crate) fn note_copied(&mut self, part: PartRef, index: Index) {
        self.copied.push(PartRef { index, bytes: part.bytes });
        self.reading = false;
    }

    pub(crate) fn copied(&self) -> &[PartRef] {
        &self.copied
    }

    /// The new parts, which a message must claim or a record must discard. `None` if there are none.
    pub(crate) fn into_copied(self) -> Option<Arc<[PartRef]>> {
        (!self.copied.is_empty()).then(|| self.copied.into())
    }
}
