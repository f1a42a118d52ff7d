//! Scrubs, and repairs from peers.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{CopyRequest, Journal, LogReader, Peers, Scrub, Storage};
use understudy_record::{Frame, Index, LogId, Record};

use crate::mending::mend;
use crate::snapshot_segments::{ALL, IsLive, check, checkpoint, reopen, resynced};
use crate::story::*;

pub(crate) const LOG: LogId = LogId(7);

pub(crate) struct Answers<F>(pub(crate) usize, pub(crate) F);

impl<F: Fn(usize, &CopyRequest) -> Option<Bytes> + Send + Sync> Peers for Answers<F> {
    fn count(&self) -> usize {
        self.0
    }

    fn ask(&self, peer: usize, request: &CopyRequest) -> Option<Bytes> {
        self.1(peer, request)
    }
}

pub(crate) fn peers(journals: &[&Journal]) -> Arc<dyn Peers> {
    let readers: Vec<LogReader> = journals.iter().map(|it| it.reader()).collect();
    Arc::new(Answers(readers.len(), move |peer: usize, request: &_| readers[peer].clone().copies(request).ok()))
}

pub(crate) fn with_frames(frames: &[Frame]) -> (SimStorage, Journal) {
    let storage = SimStorage::new();
    let mut journal = reopen(&storage);
    journal.persist_log_id(LOG).expect("no fault is due");
    for batch in frames.chunks(7) {
        journal.append(batch).and_then(|()| journal.sync()).expect("no fault is due");
    }
    (storage, journal)
}

pub(crate) fn replica(epoch: u64, messages: u64) -> (SimStorage, Journal) {
    with_frames(&Vec::from_iter((1..=messages).map(|index| sized(epoch, index, 300))))
}

fn bytes_of(frame: &Frame) -> Vec<u8> {
    frame.pieces().flatten().copied().collect()
}

/// Flips one bit in this byte of the frame.
pub(crate) fn damage(storage: &SimStorage, frame: &Frame, byte: usize) {
    damage_all(storage, frame, [byte]);
}

fn damage_all(storage: &SimStorage, frame: &Frame, places: impl IntoIterator<Item = usize>) {
    let bytes = bytes_of(frame);
    let find = |name: String| Some((storage.read(&name)?.windows(bytes.len()).position(|it| it == bytes)?, name));
    let (offset, name) = segments(storage).into_iter().find_map(find).expect("the frame is stored");
    places.into_iter().for_each(|byte| storage.flip(&name, 8 * (offset + byte) + 3));
}

/// Returns the number of damaged files.
pub(crate) fn scrub(journal: &Journal) -> u64 {
    let mut scrub = Scrub::new(journal.reader(), 1);
    while scrub.step(5000).is_some() {}
    journal.reader().damage().files
}

/// Returns the number of files that stay damaged.
pub(crate) fn repair(journal: &mut Journal, is_live: IsLive) -> u64 {
    for _ in 0..2 {
        while checkpoint(journal, is_live).expect("damage stops no checkpoint").has_more_to_compact() {}
    }
    scrub(journal)
}

/// The store has a location table, snapshot pieces, compacted segments and a log. Its peer has only records.
#[test]
fn a_flipped_bit_in_any_part_of_any_file_is_found_and_repaired() {
    let is_live: IsLive = |index| *index > 100 || index % 3 == 0;
    let ((original, mut journal), (_, peer)) = (resynced(5, 70, true), replica(1, 140));
    journal.persist_log_id(LOG).unwrap();
    checkpoint(&mut journal, is_live).unwrap();
    assert_eq!(scrub(&journal), 0);
    for name in original.list().unwrap() {
        let len = original.read(&name).unwrap().len();
        for byte in (3..len).step_by(len / 23) {
            let storage = original.fork();
            let mut journal = reopen(&storage);
            journal.set_peers(peers(&[&peer]));
            storage.flip(&name, 8 * byte + byte % 5);
            assert_eq!((scrub(&journal), repair(&mut journal, is_live)), (1, 0), "{name} at {byte}");
            check(&storage, &reopen(&storage), is_live);
        }
    }
}

#[test]
fn a_deleted_truncated_or_zeroed_segment_is_fetched_again() {
    let (_, peer) = replica(1, 120);
    for (at, content) in [0, 2].into_iter().flat_map(|at| [None, Some(0), Some(30_000)].map(|len| (at, len))) {
        let (storage, mut journal) = replica(1, 120);
        journal.set_peers(peers(&[&peer]));
        let name = &segments(&storage)[at];
        content.map_or_else(|| storage.remove(name).unwrap(), |len| storage.overwrite(name, &vec![0; len]));
        assert_eq!((scrub(&journal), repair(&mut journal, ALL)), (1, 0), "{name} {content:?}");
        check(&storage, &reopen(&storage), ALL);
    }
}

#[test]
fn one_good_copy_is_enough_even_directly_between_damaged_ones() {
    let mut replicas = [(); 3].map(|()| replica(1, 60));
    for (at, (storage, _)) in (0..).zip(&replicas) {
        (10..30).filter(|index| index % 3 != at).for_each(|index| damage(storage, &sized(1, index, 300), 200));
    }
    let others = peers(&[&replicas[1].1, &replicas[2].1]);
    replicas[0].1.set_peers(others);
    let mut reader = replicas[0].1.reader();
    for index in 1..=60 {
        assert_eq!(reader.messages(&[Index(index)]).unwrap(), [sized(1, index, 300)]);
        assert_eq!(reader.read_from(Index(index), 1).unwrap()[0], sized(1, index, 300));
    }
}

#[test]
fn a_message_without_a_good_copy_is_named_and_keeps_its_file_until_it_has_left_the_queues() {
    for byte in (0..40).chain([200]).step_by(2) {
        let (storage, mut journal) = replica(1, 60);
        damage(&storage, &sized(1, 10, 300), byte);
        assert_eq!((scrub(&journal), repair(&mut journal, ALL)), (1, 1));
        assert_eq!(journal.reader().unreadable(Index(0), 9), [Index(10)], "byte {byte}");
        let available = reopen(&storage.fork()).reader().available_messages(&[9, 10, 11].map(Index)).unwrap();
        assert_eq!(available, [9, 11].map(|index| (Index(index), Some(sized(1, index, 300)))));
        assert_eq!((repair(&mut journal, |index| *index != 10), journal.reader().damage().unreadable), (0, 0));
        check(&storage, &reopen(&storage), |index| *index != 10);
    }
}

#[test]
fn another_log_or_epoch_supplies_nothing_and_a_silent_peer_leaves_a_doubt() {
    let ((storage, mut journal), (_, later), (_, mut foreign)) = (replica(1, 20), replica(2, 20), replica(1, 20));
    foreign.persist_log_id(LogId(8)).unwrap();
    damage(&storage, &sized(1, 10, 300), 200);
    journal.set_peers(peers(&[&later, &foreign]));
    assert!(journal.reader().read_from(Index(10), 1).is_err());
    assert_eq!(journal.reader().confirm_unreadable(&[9, 10].map(Index)).unwrap(), (vec![Index(10)], true));
    journal.set_peers(Arc::new(Answers(1, |_, _: &_| None)));
    assert_eq!(journal.reader().confirm_unreadable(&[Index(10)]).unwrap(), (vec![Index(10)], false));
}

#[test]
fn a_peer_supplies_from_its_old_log_during_a_full_resync() {
    let ((storage, mut journal), (_, mut peer)) = (replica(1, 20), replica(1, 20));
    peer.begin_base().unwrap();
    damage(&storage, &sized(1, 10, 300), 200);
    journal.set_peers(peers(&[&peer]));
    assert_eq!(journal.reader().messages(&[Index(10)]).unwrap(), [sized(1, 10, 300)]);
}

#[test]
fn frames_in_the_body_of_a_damaged_message_replace_no_other() {
    let body = Bytes::from([1, 3, 4].map(|index| bytes_of(&sized(1, index, 5))).concat());
    let carrier = Frame::record(position(1, 2), Index(1), &Record::Part { body: body.into() }, &mut BytesMut::new());
    for byte in 0..40 {
        let (storage, journal) = with_frames(&[record(1, 1), carrier.clone(), record(1, 3), record(1, 4)]);
        damage(&storage, &carrier, byte);
        let available = journal.reader().available_messages(&[1, 2, 3, 4].map(Index)).unwrap();
        assert_eq!(available, [1, 3, 4].map(|index| (Index(index), Some(record(1, index)))), "byte {byte}");
    }
}

#[test]
fn a_repair_survives_a_power_loss_at_every_change() {
    let ((original, _), (_, peer)) = (replica(1, 60), replica(1, 60));
    for point in 0.. {
        let storage = original.fork();
        let mut journal = reopen(&storage);
        journal.set_peers(peers(&[&peer]));
        [10, 58].into_iter().for_each(|index| damage(&storage, &sized(1, index, 300), 200));
        assert_eq!(scrub(&journal), 2);
        storage.set_faults(Faults { power_loss_at: Some(point), ..Faults::default() });
        let is_done = (0..2).all(|_| checkpoint(&mut journal, ALL).is_ok()) && !storage.is_dead();
        storage.crash(point);
        assert!(mend(&storage, &*peers(&[&peer])));
        let mut journal = reopen(&storage);
        assert!(scrub(&journal) == 0 || !is_done);
        journal.set_peers(peers(&[&peer]));
        assert_eq!((journal.last().index, repair(&mut journal, ALL)), (Index(60), 0), "point {point}");
        check(&storage, &journal, ALL);
        if is_done {
            return assert!(point > 20);
        }
    }
}

#[test]
fn copies_that_are_damaged_in_different_places_are_combined() {
    let snapshot = || {
        let (storage, mut journal) = resynced(5, 60, false);
        journal.persist_log_id(LOG).unwrap();
        checkpoint(&mut journal, ALL).unwrap();
        (storage, journal)
    };
    let kinds: [(&dyn Fn() -> _, Frame); 2] =
        [(&|| replica(1, 60), sized(1, 10, 300)), (&snapshot, base_message(position(1, 60), 10))];
    // Two copies tolerate six damaged places together, and three any number.
    for ((make, frame), (copies, places)) in
        kinds.iter().flat_map(|kind| [(2, 1), (2, 3), (3, 12)].map(|it| (kind, it)))
    {
        let mut replicas = Vec::from_iter((0..copies).map(|_| make()));
        for (at, (storage, _)) in replicas.iter().enumerate() {
            damage_all(storage, frame, (0..places).flat_map(|place| [0, 1].map(|it| 100 + 21 * place + 7 * at + it)));
        }
        let (storage, mut journal) = replicas.remove(0);
        journal.set_peers(peers(&Vec::from_iter(replicas.iter().map(|(_, journal)| journal))));
        assert_eq!((scrub(&journal), repair(&mut journal, ALL)), (1, 0), "{copies} copies, {places} places");
        assert_eq!(reopen(&storage).reader().messages(&[Index(10)]).unwrap()[0], *frame);
    }
}

#[test]
fn copies_of_another_epoch_or_with_the_same_damage_are_not_combined() {
    for (epoch, bytes) in [(2, [100, 300]), (1, [200, 200])] {
        let ((storage, mut journal), others) = (replica(1, 20), bytes.map(|_| replica(epoch, 20)));
        damage(&storage, &sized(1, 10, 300), 200);
        others.iter().zip(bytes).for_each(|((storage, _), byte)| damage(storage, &sized(epoch, 10, 300), byte));
        journal.set_peers(peers(&[&others[0].1, &others[1].1]));
        let read = journal.reader().messages(&[Index(10)]);
        assert!(read.as_ref().is_err_and(|error| error.is_damage()), "epoch {epoch}: {read:?}");
    }
}
