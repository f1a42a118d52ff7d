//! Delivery marks and their encoding. The core decides when a mark moves and what follows from it.

use crate::record::RecordError;
use crate::wire::{Reader, Writer};
use crate::{Index, QueueId};

/// The boundary between the messages of a queue that may have been delivered and those that never were.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryMark {
    pub queue: QueueId,
    /// Each priority is delivered in index order and has its own mark. 0 in a queue without priorities.
    pub priority: u8,
    /// No message of this priority with a higher index has been delivered.
    pub up_to: Index,
}

const MARK_BYTES: usize = 17;

pub(crate) fn write_marks(w: &mut Writer<'_>, marks: &[DeliveryMark]) {
    w.list(marks, |w, mark| _ = w.u64(mark.queue.0.0).u8(mark.priority).u64(mark.up_to.0));
}

pub(crate) fn read_marks(r: &mut Reader) -> Result<Vec<DeliveryMark>, RecordError> {
    (0..r.count(MARK_BYTES)?)
        .map(|_| Ok(DeliveryMark { queue: r.queue()?, priority: r.u8()?, up_to: r.index()? }))
        .collect()
}
