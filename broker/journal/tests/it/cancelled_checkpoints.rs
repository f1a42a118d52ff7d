//! Checkpoints that fail or are cancelled must delete their own files and no others.

use std::sync::Arc;

use bytes::BytesMut;
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{CheckpointError, Checkpointer, Draft, Finished, Journal, Storage};
use understudy_record::{BasePiece, Body, Frame, HeldMessage, Index, Message, QueueId, Record};

use crate::story::*;

fn opened() -> (SimStorage, Journal) {
    let storage = SimStorage::new();
    let (journal, _) = Journal::open(Arc::new(storage.clone()), SMALL, STORE, &mut |_| Ok(())).expect("opens");
    (storage, journal)
}

fn write(journal: &mut Journal, indexes: std::ops::RangeInclusive<u64>) {
    journal.append(&records(1, indexes)).expect("room enough");
    journal.sync().expect("a disk that works");
}

/// Drafts a checkpoint at the log's end, with the messages `live`.
fn draft(journal: &Journal, maker: &Checkpointer, live: &[u64]) -> Draft {
    let sync_point = journal.last();
    let mut draft = maker.begin().expect("room enough");
    let held =
        |index: &u64| HeldMessage { index: Index(*index), bytes: (*index as u32 * 37) % 700, ..HeldMessage::default() };
    let mut messages: Vec<HeldMessage> = live.iter().map(held).collect();
    messages.reverse();
    let queue = QueueId(Index(1));
    let pieces = [
        BasePiece::Start { sync_point, epochs: vec![position(1, 1)], in_sync: Vec::new() },
        BasePiece::TopologyEnd,
        BasePiece::Held { queue, messages },
        BasePiece::QueueDone { queue },
    ];
    draft.add(sync_point.index, &pieces, &mut |_| true).expect("room enough");
    draft
}

fn finish(journal: &Journal, draft: Draft) -> Result<Finished, CheckpointError> {
    draft.finish(journal.last().index, Index(u64::MAX), &mut |_| true)
}

fn checkpoint(journal: &Journal, maker: &Checkpointer, live: &[u64]) -> Finished {
    finish(journal, draft(journal, maker, live)).expect("room enough")
}

fn install(journal: &mut Journal, maker: &Checkpointer, finished: &Finished) {
    let obsolete = journal.install(finished).expect("a disk that works").expect("it is of this log");
    maker.remove(obsolete, &mut || ()).expect("a disk that works");
}

fn names(storage: &SimStorage) -> Vec<String> {
    let mut names = storage.list().expect("listing");
    names.sort();
    names
}

#[track_caller]
fn assert_readable(journal: &Journal, live: &[u64]) {
    let live: Vec<Index> = live.iter().copied().map(Index).collect();
    journal.reader().messages(&live).expect("every live message");
}

/// A checkpoint may be discarded while its successor is being written or waits to be installed.
#[test]
fn discarding_a_checkpoint_does_not_affect_its_successor() {
    for whole in [false, true] {
        let (_storage, mut journal) = opened();
        let maker = journal.checkpointer();
        write(&mut journal, 1..=20);
        let earlier = checkpoint(&journal, &maker, &[2, 9]);
        write(&mut journal, 21..=30);
        let later = draft(&journal, &maker, &[2, 9, 25]);
        let later = if whole {
            let later = finish(&journal, later).expect("room enough");
            maker.discard(earlier).expect("a disk that works");
            later
        } else {
            maker.discard(earlier).expect("a disk that works");
            finish(&journal, later).expect("room enough")
        };
        install(&mut journal, &maker, &later);
        assert_readable(&journal, &[2, 9, 25]);
    }
}

/// A backup applies committed records as they arrive, so a checkpoint may include records that its log does not have
/// yet, while an older epoch's records still hold those indexes. Truncating them invalidates its segment list.
#[test]
fn a_checkpoint_made_before_a_truncation_is_not_installed_after_it() {
    let (storage, mut journal) = opened();
    let maker = journal.checkpointer();
    write(&mut journal, 1..=40);
    let mut draft = maker.begin().expect("room enough");
    let (sync_point, queue) = (position(2, 36), QueueId(Index(1)));
    let live: Vec<u64> = (2..=36).collect();
    let held =
        live.iter().rev().map(|index| HeldMessage { index: Index(*index), bytes: 500, ..HeldMessage::default() });
    let pieces = [
        BasePiece::Start { sync_point, epochs: vec![position(1, 1), position(2, 13)], in_sync: Vec::new() },
        BasePiece::TopologyEnd,
        BasePiece::Held { queue, messages: held.collect() },
        BasePiece::QueueDone { queue },
    ];
    draft.add(sync_point.index, &pieces, &mut |_| true).expect("room enough");
    let early = draft.finish(sync_point.index, Index(u64::MAX), &mut |_| true).expect("room enough");
    journal.truncate_after(Index(12)).expect("nothing below is in force");
    let others: Vec<Frame> = (13..=50).map(|index| sized(2, index, 90 + index as usize % 7 * 40)).collect();
    journal.append(&others).expect("room enough");
    journal.sync().expect("a disk that works");
    assert!(journal.install(&early).expect("a disk that works").is_none(), "it names what was cut off");
    maker.discard(early).expect("a disk that works");
    assert_readable(&journal, &live);
    drop(journal);
    assert_readable(&open(storage).journal, &live);
}

#[test]
fn dropping_a_draft_leaves_its_successor_alone() {
    let (_storage, mut journal) = opened();
    let maker = journal.checkpointer();
    write(&mut journal, 1..=20);
    let earlier = draft(&journal, &maker, &[2]);
    let later = draft(&journal, &maker, &[2]);
    drop(earlier);
    let later = finish(&journal, later).expect("room enough");
    install(&mut journal, &maker, &later);
}

/// A full resync can be abandoned, so discarding a checkpoint during one must leave the old log's segments intact.
#[test]
fn discarding_a_checkpoint_during_a_resync_leaves_the_old_log_intact() {
    let (storage, mut journal) = opened();
    let maker = journal.checkpointer();
    write(&mut journal, 1..=20);
    let first = checkpoint(&journal, &maker, &[2, 3, 5, 7, 9]);
    install(&mut journal, &maker, &first);
    assert!(names(&storage).iter().any(|name| name.starts_with("kept-")), "{:?}", names(&storage));
    write(&mut journal, 21..=30);
    let second = checkpoint(&journal, &maker, &[2, 3, 5, 7, 9, 25]);
    journal.begin_base().expect("a disk that works");
    maker.discard(second).expect("a disk that works");
    journal.abandon_base().expect("a disk that works");
    assert_readable(&journal, &[2, 3, 5, 7, 9, 25]);
    drop(journal);
    assert_readable(&open(storage).journal, &[2, 3, 5, 7, 9, 25]);
}

/// Completing a full resync must not fail on files that a discarded checkpoint has deleted.
#[test]
fn a_resync_completes_after_a_checkpoint_was_discarded() {
    let (storage, mut journal) = opened();
    let maker = journal.checkpointer();
    write(&mut journal, 1..=20);
    let first = checkpoint(&journal, &maker, &[2, 3, 5, 7, 9]);
    install(&mut journal, &maker, &first);
    write(&mut journal, 21..=30);
    let second = checkpoint(&journal, &maker, &[2, 3, 5, 7, 9, 25]);
    journal.begin_base().expect("a disk that works");
    journal.append(&[base_start(position(1, 30)), base_end(position(1, 30), 30)]).expect("a base without a backlog");
    maker.discard(second).expect("a disk that works");
    journal.complete_base().expect("the new log is whole");
    drop(journal);
    open(storage);
}

/// This includes compacted segments, so that failed attempts do not fill a nearly full disk.
#[test]
fn a_failed_or_cancelled_checkpoint_leaves_no_file() {
    let (storage, mut journal) = opened();
    let maker = journal.checkpointer();
    write(&mut journal, 1..=40);
    let before = names(&storage);
    let live = [2, 5, 9, 13, 18, 22, 27, 31];
    let mut written = 0;
    let whole = draft(&journal, &maker, &live).finish(Index(40), Index(u64::MAX), &mut |bytes| {
        written += bytes;
        true
    });
    maker.discard(whole.expect("room enough")).expect("a disk that works");
    assert_eq!(names(&storage), before, "after one that was discarded");
    let mut failures = 0;
    for space in (0..written + 2000).step_by(23) {
        let draft = draft(&journal, &maker, &live);
        storage.set_faults(Faults { space: Some(space), ..Faults::default() });
        let outcome = finish(&journal, draft);
        storage.set_faults(Faults::default());
        match outcome {
            Ok(finished) => maker.discard(finished).expect("a disk that works"),
            Err(error) => {
                failures += 1;
                assert!(matches!(&error, CheckpointError::Failed(failure) if failure.is_full()), "{error}");
            }
        }
        assert_eq!(names(&storage), before, "after one with room for {space} bytes");
    }
    assert!(failures > 3, "{failures}");
    let mut left = 300_u64;
    let given_up = draft(&journal, &maker, &live).finish(Index(40), Index(u64::MAX), &mut |bytes| {
        left = left.saturating_sub(bytes);
        left > 0
    });
    assert!(matches!(given_up, Err(CheckpointError::GivenUp)), "{given_up:?}");
    assert_eq!(names(&storage), before, "after one that was given up");
    drop(draft(&journal, &maker, &live));
    assert_eq!(names(&storage), before, "after one that never ended");
}

#[test]
fn a_checkpoint_that_frees_nothing_leaves_room_for_a_full_resync() {
    for (space, is_written) in [(8_000, false), (40_000, true)] {
        let (storage, mut journal) = opened();
        let maker = journal.checkpointer();
        write(&mut journal, 1..=1);
        let before = names(&storage);
        let draft = draft(&journal, &maker, &[1]);
        storage.set_faults(Faults { space: Some(space), ..Faults::default() });
        let outcome = finish(&journal, draft);
        assert_eq!(outcome.is_ok(), is_written, "{outcome:?}");
        assert_eq!(names(&storage) != before, is_written);
    }
}

#[test]
fn copies_leave_room_for_the_records_that_wait_for_the_journal() {
    for (queued, copies) in [(0, true), (99_000, false)] {
        let (storage, mut journal) = opened();
        let mut maker = journal.checkpointer();
        maker.watch_queued_bytes(std::sync::Arc::new(queued.into()));
        write(&mut journal, 1..=100);
        let draft = draft(&journal, &maker, &[2, 30, 60]);
        storage.set_faults(Faults { space: Some(100_000), ..Faults::default() });
        let finished = finish(&journal, draft).expect("nothing need be moved");
        assert_eq!(finished.moved_bytes > 0, copies, "{queued} bytes wait");
    }
}

/// The journal fails if a record that it has accepted does not fit.
#[test]
fn the_checkpoint_itself_leaves_room_for_the_records_that_wait_for_the_journal() {
    let (storage, mut journal) = opened();
    let mut maker = journal.checkpointer();
    maker.watch_queued_bytes(std::sync::Arc::new(100_000.into()));
    write(&mut journal, 1..=1);
    let mut draft = maker.begin().expect("room enough");
    storage.set_faults(Faults { space: Some(100_000), ..Faults::default() });
    let start = BasePiece::Start { sync_point: journal.last(), epochs: vec![position(1, 1)], in_sync: Vec::new() };
    let outcome = draft.add(Index(1), &[start], &mut |_| true);
    assert_eq!(storage.free_space().unwrap(), 100_000);
    assert!(matches!(&outcome, Err(CheckpointError::Failed(failure)) if failure.is_full()), "{outcome:?}");
}

/// Segments without live messages are deleted even if there is no room to compact the others.
#[test]
fn dead_segments_are_deleted_on_a_full_disk() {
    let (storage, mut journal) = opened();
    let maker = journal.checkpointer();
    write(&mut journal, 1..=100);
    let before = storage.list().expect("listing").len();
    let live = [2, 30, 60];
    let draft = draft(&journal, &maker, &live);
    // Enough for the manifest, but not for the messages.
    storage.set_faults(Faults { space: Some(600), ..Faults::default() });
    let finished = finish(&journal, draft).expect("nothing need be moved");
    install(&mut journal, &maker, &finished);
    storage.set_faults(Faults::default());
    let after = storage.list().expect("listing").len();
    assert!(after < before / 2, "{after} files of {before}");
    assert_readable(&journal, &live);
    drop(journal);
    assert_readable(&open(storage).journal, &live);
}

/// In a shortage, a tenth of dead bytes makes a segment due. Its header must not count as such.
#[test]
fn a_compacted_segment_with_one_short_message_stays_in_a_shortage() {
    let (storage, mut journal) = opened();
    let mut maker = journal.checkpointer();
    maker.set_free_watermark(1 << 20);
    write(&mut journal, 1..=40);
    storage.set_faults(Faults { space: Some(1 << 20), ..Faults::default() });
    let moved = [(); 3].map(|()| {
        let finished = checkpoint(&journal, &maker, &[2]);
        install(&mut journal, &maker, &finished);
        finished.moved_bytes
    });
    assert!(moved[0] > 0 && moved[1..] == [0, 0], "{moved:?} bytes were moved");
}

/// A frame that names many queues is much longer than its estimated size. It must not be copied by every checkpoint.
#[test]
fn fully_live_segments_are_not_compacted_repeatedly() {
    let (_storage, mut journal) = opened();
    let maker = journal.checkpointer();
    let targets: Vec<QueueId> = (1..=60).map(|queue| QueueId(Index(queue))).collect();
    let wide = |index: u64| {
        let Ok(Record::Publish { message, .. }) = record(1, index).decode_record() else { panic!("{index}") };
        let record =
            Record::Publish { targets: targets.clone(), message: Message { body: Body::default(), ..message } };
        Frame::record(position(1, index), Index(index - 1), &record, &mut BytesMut::new())
    };
    let frames: Vec<Frame> = (1..=40).map(wide).collect();
    journal.append(&frames).expect("room enough");
    journal.sync().expect("a disk that works");
    let live: Vec<u64> = (1..=40).collect();
    let mut moved = Vec::new();
    for round in 0..4 {
        let sync_point = journal.last();
        let mut draft = maker.begin().expect("room enough");
        let held = |index: &u64| HeldMessage { index: Index(*index), bytes: 2, ..HeldMessage::default() };
        let queue = QueueId(Index(1));
        let pieces = [
            BasePiece::Start { sync_point, epochs: vec![position(1, 1)], in_sync: Vec::new() },
            BasePiece::TopologyEnd,
            BasePiece::Held { queue, messages: live.iter().rev().map(held).collect() },
            BasePiece::QueueDone { queue },
        ];
        draft.add(sync_point.index, &pieces, &mut |_| true).expect("room enough");
        let finished = finish(&journal, draft).expect("room enough");
        moved.push(finished.moved_bytes);
        install(&mut journal, &maker, &finished);
        let next = journal.last().index.0 + 1;
        if round < 3 {
            write(&mut journal, next..=next + 9); // adds log segments without live messages
        }
    }
    assert_readable(&journal, &live);
    assert!(moved[0] > 0 && moved[2..] == [0, 0], "{moved:?} bytes were moved");
}
