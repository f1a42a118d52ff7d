//! What a snapshot's topology says about one queue: its declaration and the state that is not part of its messages.

use understudy_record::{BasePiece, DeliveryMark, QueueId};

use crate::MARKS_PER_RECORD;
use crate::queue::Queue;

/// Who reads a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotScope {
    /// Another replica. It learns nothing about the messages of unreplicated queues.
    Replicated,
    /// This replica, from a checkpoint.
    Local,
}

#[derive(Debug)]
pub(crate) struct QueueImage {
    backlog: (QueueId, u64, u64),
    declaration: BasePiece,
    marks: Vec<DeliveryMark>,
    /// Most queues have none.
    further: Vec<BasePiece>,
}

impl QueueImage {
    pub(crate) fn of(queue: &Queue, scope: SnapshotScope) -> Self {
        let (mut backlog, mut further) = ((queue.id, 0, 0), Vec::new());
        if scope == SnapshotScope::Local || queue.is_replicated() {
            backlog = (queue.id, queue.len() as u64, queue.bytes());
            further.extend(queue.key_pieces());
            further.extend(queue.rejection_pieces());
        }
        further.extend(queue.had_consumer.then_some(BasePiece::Consumed { queue: queue.id }));
        further.extend(queue.retained_pieces());
        let declaration = BasePiece::Queue { id: queue.id, spec: queue.spec.clone() }.within(queue.vhost);
        Self { backlog, declaration, marks: queue.marks().collect(), further }
    }

    /// The queue, with the number and bytes of the messages that the snapshot's reader is to fetch.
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
