//! Rejections that a transaction has committed ahead of their dead letters, and their encoding.

use crate::record::RecordError;
use crate::wire::{Reader, Writer};
use crate::{Index, QueueId};

/// A message that is pending dead-letter: it stays in its queue, undeliverable, until its dead letter is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub queue: QueueId,
    pub message: Index,
    /// The client requeued it, but it had reached the queue's delivery limit.
    pub at_delivery_limit: bool,
}

const REJECTION_BYTES: usize = 17;

pub(crate) fn write_rejections(w: &mut Writer<'_>, rejections: &[Rejection]) {
    w.list(rejections, |w, it| _ = w.u64(it.queue.0.0).u64(it.message.0).bool(it.at_delivery_limit));
}

pub(crate) fn read_rejections(r: &mut Reader) -> Result<Vec<Rejection>, RecordError> {
    (0..r.count(REJECTION_BYTES)?)
        .map(|_| Ok(Rejection { queue: r.queue()?, message: r.index()?, at_delivery_limit: r.bool()? }))
        .collect()
}
