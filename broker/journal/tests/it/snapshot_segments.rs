//! Checkpoints after a full resync. Three queues share the indexes, so the ranges of the snapshot's segments overlap.

use std::sync::Arc;
use std::time::Duration;

use understudy_journal::inspect::{Depth, inspect};
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{Finished, Journal, Options, Storage};
use understudy_record::version::ClusterVersion;
use understudy_record::{BasePiece, Frame, HeldMessage, Index, QueueId};

use crate::model::check_inspection;
use crate::story::*;

const SEGMENT_BYTES: u64 = 20_000;
const MESSAGES: u64 = 600;

pub(crate) type IsLive = fn(&u64) -> bool;
pub(crate) const ALL: IsLive = |_| true;
const SOME: IsLive = |index| index % 5 < 2;

pub(crate) fn reopen(storage: &SimStorage) -> Journal {
    let options = Options { segment_bytes: SEGMENT_BYTES, ..SMALL };
    Journal::open(Arc::new(storage.clone()), options, STORE, &mut |_| Ok(())).expect("no fault is due").0
}

/// A publish follows each message of the snapshot if `is_busy`.
fn resync(journal: &mut Journal, messages: u64, is_busy: bool) {
    let at = position(1, messages);
    let mut frames = vec![base_start(at)];
    let by_queue = (0..3).flat_map(|queue| (1..=messages).rev().filter(move |index| index % 3 == queue));
    for (index, next) in by_queue.zip(messages + 1..) {
        frames.push(base_message(at, index));
        frames.extend(is_busy.then(|| sized(1, next, 300)));
    }
    frames.push(base_end(at, messages));
    journal.begin_base().expect("no fault is due");
    journal.append(&frames).expect("no fault is due");
    journal.complete_base().expect("no fault is due");
}

pub(crate) fn resynced(version: u32, messages: u64, is_busy: bool) -> (SimStorage, Journal) {
    let storage = SimStorage::new();
    let mut journal = reopen(&storage);
    resync(&mut journal, messages, is_busy);
    journal.persist_version(ClusterVersion(version)).expect("no fault is due");
    (storage, journal)
}

pub(crate) fn checkpoint(journal: &mut Journal, is_live: IsLive) -> Result<Finished, Box<dyn std::error::Error>> {
    let (maker, last) = (journal.checkpointer(), journal.last());
    let held = |index| HeldMessage { index: Index(index), bytes: 300, ..HeldMessage::default() };
    let messages = (1..=last.index.0).rev().filter(is_live).map(held).collect();
    let start = BasePiece::Start { sync_point: last, epochs: vec![position(1, 1)], in_sync: Vec::new() };
    let mut draft = maker.begin()?;
    draft.add(last.index, &[start, BasePiece::Held { queue: QueueId(Index(1)), messages }], &mut |_| true)?;
    let finished = draft.finish(last.index, Index(u64::MAX), &mut |_| true)?;
    maker.remove(journal.install(&finished)?.ok_or("not installed")?, &mut || ())?;
    Ok(finished)
}

pub(crate) fn check(storage: &SimStorage, journal: &Journal, is_live: IsLive) {
    let live: Vec<Index> = (1..=journal.last().index.0).filter(is_live).map(Index).collect();
    let frames = journal.reader().messages(&live).expect("all are stored");
    assert!(frames.iter().filter_map(Frame::message_index).eq(live));
    check_inspection(storage, "after a full resync");
}

#[test]
fn the_first_checkpoint_copies_nothing() {
    // The larger table takes two writes.
    for (messages, is_busy) in [(8500, false), (MESSAGES, true)] {
        let (storage, mut journal) = resynced(5, messages, is_busy);
        assert_eq!(checkpoint(&mut journal, ALL).unwrap().moved_bytes, 0);
        let journal = reopen(&storage);
        assert!(journal.log_bytes() < 2 * SEGMENT_BYTES);
        // A page's header, its rows and the frame.
        storage.set_faults(Faults { read_error_after: Some(3), ..Faults::default() });
        assert_eq!(journal.reader().messages(&[Index(400)]).unwrap(), [base_message(position(1, messages), 400)]);
        storage.set_faults(Faults::default());
        check(&storage, &journal, ALL);
    }
}

#[test]
fn below_cluster_version_5_the_manifest_has_the_released_layout() {
    let (storage, mut journal) = resynced(4, MESSAGES, false);
    assert!(checkpoint(&mut journal, ALL).unwrap().moved_bytes > MESSAGES * 300);
    let file = storage.read("checkpoint").unwrap();
    let footer = file.len() - 24;
    let manifest = u64::from_le_bytes(file[footer..][..8].try_into().unwrap()) as usize;
    assert_eq!(footer - manifest, 16 + 29 * usize::from(file[manifest + 12]));
    journal.persist_version(ClusterVersion(5)).unwrap();
    checkpoint(&mut journal, SOME).unwrap();
    check(&storage, &reopen(&storage), SOME);
}

#[test]
fn mostly_dead_segments_are_compacted_in_bounded_steps() {
    for (is_busy, budgets) in [(false, 1), (true, 2)] {
        let (storage, mut journal) = resynced(5, MESSAGES, is_busy);
        for is_live in [ALL, SOME, |index| index % 20 == 0, |_| false] {
            let is_last = |_| {
                let finished = checkpoint(&mut journal, is_live).unwrap();
                assert!(finished.moved_bytes <= (budgets + 1) * SEGMENT_BYTES, "{}", finished.moved_bytes);
                check(&storage, &journal, is_live);
                journal = reopen(&storage);
                !finished.has_more_to_compact()
            };
            assert!((0..10).any(is_last));
            let live_bytes = (1..=journal.last().index.0).filter(is_live).count() * 400;
            let bytes: usize = segments(&storage).iter().map(|name| storage.read(name).unwrap().len()).sum();
            assert!(bytes <= 2 * live_bytes + journal.log_bytes() as usize, "{bytes} for {live_bytes}");
        }
    }
}

#[test]
fn compaction_survives_a_power_loss_at_every_change() {
    let (original, mut journal) = resynced(5, 150, true);
    checkpoint(&mut journal, ALL).unwrap();
    for point in 0.. {
        let storage = original.fork();
        let mut journal = reopen(&storage);
        storage.set_faults(Faults { power_loss_at: Some(point), ..Faults::default() });
        let (outcome, is_dead) = (checkpoint(&mut journal, SOME), storage.is_dead());
        storage.crash(point);
        let mut journal = reopen(&storage);
        check(&storage, &journal, SOME);
        checkpoint(&mut journal, SOME).unwrap();
        check(&storage, &journal, SOME);
        if !is_dead {
            assert!(outcome.unwrap().moved_bytes > 0);
            break;
        }
    }
}

#[test]
fn a_nearly_full_disk_drops_dead_segments_and_copies_what_fits() {
    let (storage, _) = resynced(5, MESSAGES, false);
    let is_live: IsLive = |index| index % 9 == 0;
    let needed = checkpoint(&mut reopen(&storage.fork()), is_live).unwrap();
    for (room, expected) in [(0, (false, 5)), (needed.moved_bytes - 1000, (true, 4))] {
        let storage = storage.fork();
        let mut journal = reopen(&storage);
        storage.set_faults(Faults { space: Some(room + needed.bytes + 700), ..Faults::default() });
        let finished = checkpoint(&mut journal, is_live).unwrap();
        assert_eq!((finished.moved_bytes > 0, segments(&storage).len()), expected);
        assert!(finished.has_more_to_compact(), "the freed space allows more");
        check(&storage, &reopen(&storage), is_live);
    }
}

#[test]
fn the_next_full_resync_deletes_the_segments() {
    let (storage, mut journal) = resynced(5, MESSAGES, false);
    checkpoint(&mut journal, SOME).unwrap();
    journal.begin_base().unwrap();
    journal.abandon_base().unwrap();
    check(&storage, &journal, SOME);
    resync(&mut journal, 3, false);
    assert_eq!(segments(&storage), ["log-00000002-00000000.seg"]);
}

#[test]
fn recovery_or_a_read_and_inspection_name_the_damaged_file() {
    let (original, mut journal) = resynced(5, MESSAGES, false);
    checkpoint(&mut journal, ALL).unwrap();
    let (segment, live) = ("log-00000001-00000001.seg", (1..=MESSAGES).map(Index).collect::<Vec<_>>());
    for (name, from_end) in [("checkpoint", Some(1000)), (segment, Some(10)), (segment, None)] {
        let (storage, mut bytes) = (original.fork(), original.read(name).unwrap());
        storage.remove(name).unwrap();
        if let Some(from_end) = from_end {
            *bytes.iter_mut().nth_back(from_end).unwrap() ^= 1;
            storage.overwrite(name, &bytes);
        }
        let damage = inspect(&storage, Depth::Everything, Duration::ZERO).unwrap().damage;
        assert!(damage.len() == 1 && format!("{damage:?}").contains(name), "{damage:?}");
        let error = match try_open(storage) {
            Ok(found) => found.journal.reader().messages(&live).unwrap_err().to_string(),
            Err(error) => error.to_string(),
        };
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn a_released_log_never_returns_as_an_undamaged_shorter_one() {
    let (original, mut journal) = resynced(5, 150, true);
    checkpoint(&mut journal, SOME).unwrap();
    for point in 0.. {
        let storage = original.fork();
        let mut journal = reopen(&storage);
        journal.begin_base().unwrap();
        storage.set_faults(Faults { power_loss_at: Some(point), ..Faults::default() });
        let is_done = journal.release_previous().is_ok();
        let crashed = storage.fork_unsynced();
        crashed.crash(point);
        match try_open(crashed.clone()) {
            Ok(found) if found.journal.flaw().is_none() => {
                assert_eq!((found.journal.last().index, is_done), (Index(300), false))
            }
            Ok(found) => assert!(!is_done || found.frames.is_empty()),
            Err(error) => assert!(error.is_damage() && !is_done, "{error}"),
        }
        if is_done {
            assert_eq!(segments(&storage).len(), 2);
            storage.set_faults(Faults::default());
            journal.abandon_base().unwrap();
            resync(&mut journal, 400, false);
            assert_eq!(reopen(&storage).flaw(), None);
            return check(&storage, &reopen(&storage), ALL);
        }
    }
}
