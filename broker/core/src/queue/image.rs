//! One queue's part of a snapshot's topology: its declaration, and its state other than the messages.

use understudy_record::stream::StreamRecord;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{BasePiece, DeliveryMark, Index, KeyedBy, QueueId, Rejection};

use crate::bounds::MARKS_PER_RECORD;
use crate::queue::Queue;

/// The reader that a snapshot is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotScope {
    /// Another replica. Unreplicated messages are omitted.
    Replicated,
    /// This replica, from a checkpoint.
    Local,
}

#[derive(Debug)]
pub(crate) struct QueueImage {
    backlog: (QueueId, u64, u64),
    declaration: BasePiece,
    marks: Vec<DeliveryMark>,
    /// Additional pieces. Most queues have none.
    further: Vec<BasePiece>,
}

impl QueueImage {
    pub(crate) fn of(queue: &Queue, scope: SnapshotScope) -> Self {
        let backlog = match scope {
            SnapshotScope::Replicated => (queue.id, queue.replicated_len() as u64, queue.replicated_bytes()),
            SnapshotScope::Local => (queue.id, queue.len() as u64, queue.bytes()),
        };
        let mut further = Vec::new();
        if scope == SnapshotScope::Local || queue.is_replicated() {
            further.extend(queue.key_pieces());
            further.extend(queue.rejection_pieces());
            further.extend(queue.deferral_pieces());
        }
        further.extend(queue.had_consumer.then_some(BasePiece::Consumed { queue: queue.id }));
        further.extend(queue.retained_pieces());
        further.extend(queue.annotation_records().map(BasePiece::Record));
        if let Some(stream) = queue.stream() {
            let bounds = Some(stream.bounds()).filter(|_| !is_broken(Variant::SnapshotWithoutNextOffset));
            let changes = bounds
                .into_iter()
                .chain(stream.block_changes(Index(0)..=Index(u64::MAX)))
                .chain(stream.offset_changes());
            further.extend(changes.map(|change| BasePiece::Stream(StreamRecord::new(queue.id, change))));
        }
        let declaration = BasePiece::Queue { id: queue.id, spec: queue.spec.clone() }.within(queue.vhost);
        Self { backlog, declaration, marks: queue.marks().collect(), further }
    }

    /// The queue's ID, and the number and bytes of the messages that the snapshot's reader must fetch.
    pub(crate) fn backlog(&self) -> (QueueId, u64, u64) {
        self.backlog
    }

    /// Returns the declarations, and the pieces that must follow them.
    pub(crate) fn into_pieces(images: impl IntoIterator<Item = Self>) -> (Vec<BasePiece>, Vec<BasePiece>) {
        let (mut declarations, mut marks, mut further) = (Vec::new(), Vec::new(), Vec::new());
        for image in images {
            declarations.push(image.declaration);
            marks.extend(image.marks);
            further.extend(image.further);
        }
        further.extend(marks.chunks(MARKS_PER_RECORD).map(|marks| BasePiece::Marks { marks: marks.to_vec() }));
        (declarations, further)
    }
}

/// Retained dead letters in one snapshot piece: 36 KiB, far below the frame size limit.
const RETAINED_PER_PIECE: usize = 4096;

/// Rejections in one snapshot piece or record: 68 KiB, far below the frame size limit.
pub(crate) const REJECTIONS_PER_PIECE: usize = 4096;

impl Queue {
    /// Snapshot pieces for the deduplication keys that outlive their messages.
    pub(crate) fn key_pieces(&self) -> impl Iterator<Item = BasePiece> {
        let keys = self.keys.as_deref().filter(|keys| keys.outlive_messages());
        keys.into_iter().flat_map(|keys| keys.pieces(KeyedBy::Queue(self.id)))
    }

    /// Whether a rejection of this message is still to be logged. A snapshot cannot restore one that is also retained.
    pub(crate) fn needs_rejection(&self, index: Index) -> bool {
        self.contains(index) && self.retained.entry(index).is_none() && !self.rejected.contains_key(&index)
    }

    pub(crate) fn rejection_pieces(&self) -> Vec<BasePiece> {
        let all: Vec<Rejection> = self.rejected.values().copied().collect();
        let piece = |rejections: &[Rejection]| BasePiece::Rejections { rejections: rejections.to_vec() };
        all.chunks(REJECTIONS_PER_PIECE).map(piece).collect()
    }

    pub(crate) fn deferral_pieces(&self) -> impl Iterator<Item = BasePiece> {
        let all = self.deferrals_after(Index(0)).filter(|_| !is_broken(Variant::SnapshotWithoutDeferrals));
        self.defer_records(all).into_iter().map(BasePiece::Record)
    }

    /// Visits every retained message.
    fn retained_pieces(&self) -> Vec<BasePiece> {
        if is_broken(Variant::ForgetRetained) {
            return Vec::new();
        }
        let all: Vec<_> = self.retained.reasons().collect();
        let piece = |messages: &[_]| BasePiece::Retained { queue: self.id, messages: messages.to_vec() };
        all.chunks(RETAINED_PER_PIECE).map(piece).collect()
    }
}
