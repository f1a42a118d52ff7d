use understudy_record::{Epoch, QueueId};

use super::*;
use crate::Journal;
use crate::files::{Checkpoint, Files};
use crate::reader::Segment;
use crate::sim::SimStorage;

/// The segments exist only in the list.
#[test]
fn checkpoint_and_recovery_handle_the_segment_list_of_a_terabyte() {
    const SEGMENTS: u32 = 16_384;
    const BYTES: u32 = 64 << 20;
    let storage = SimStorage::new();
    let (journal, _) =
        Journal::open(Arc::new(storage.clone()), Options::default(), StoreId(1), &mut |_| Ok(())).unwrap();
    let (mut messages, mut names) = (Vec::new(), vec![checkpoint::CHECKPOINT_NAME.to_owned()]);
    for number in 1..=SEGMENTS {
        let (id, index) = (SegmentId::kept(0, number), Index(number.into()));
        lock(&journal.shared).older.kept.push(KeptSegment::of_log(
            &Segment::unread(id, index, BYTES.into()),
            index,
            index,
        ));
        messages.push(HeldMessage { index, bytes: BYTES, ..HeldMessage::default() });
        names.push(id.name());
    }
    let last = Index(SEGMENTS.into());
    let start = BasePiece::Start { sync_point: Position::new(Epoch(1), last), epochs: Vec::new(), in_sync: Vec::new() };
    messages.reverse();
    let mut draft = journal.checkpointer().begin().unwrap();
    draft.add(last, &[start, BasePiece::Held { queue: QueueId(Index(1)), messages }], &mut |_| true).unwrap();
    assert_eq!(draft.finish(last, last, &mut |_| true).unwrap().obsolete, []);

    storage.rename(CHECKPOINT_DRAFT_NAME, checkpoint::CHECKPOINT_NAME).unwrap();
    let files = Files::sort(&names, &journal.meta, &Checkpoint::find(&storage, &journal.meta, &names).unwrap());
    assert_eq!((files.kept.len(), files.leftovers.len()), (SEGMENTS as usize, 0));
}
