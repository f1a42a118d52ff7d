//! Damage in what recovery reads.

use std::sync::Arc;

use understudy_journal::sim::SimStorage;
use understudy_journal::{Bypasses, DamagedStore, Journal, Means, Mended, Options, Peers, Progress, Storage};
use understudy_record::{Frame, Index};

use crate::repairs::{Answers, LOG, damage, peers, repair, replica};
use crate::snapshot_segments::{ALL, check, checkpoint, reopen, resynced};
use crate::story::*;

/// Opens the store as a broker does. The error is the attempt that achieved nothing.
fn start(storage: &SimStorage, peers: &dyn Peers, means: Means) -> Result<Found, Mended> {
    let (storage, mut bypasses) = (Arc::new(storage.clone()), Bypasses::default());
    loop {
        let (mut frames, options) = (Vec::new(), Options { segment_bytes: 20_000, ..SMALL });
        let mut visit = |frame| {
            frames.push(frame);
            Ok(())
        };
        let error = match Journal::open_mended(
            storage.clone(),
            options,
            STORE,
            &Progress::default(),
            bypasses.clone(),
            &mut visit,
        ) {
            Ok((journal, recovery)) => return Ok(Found { journal, recovery, frames }),
            Err(error) => error,
        };
        let file = error.damaged_file().unwrap_or_else(|| panic!("{error}"));
        let mended = DamagedStore::new(storage.clone()).mend(file, peers, means, &mut bypasses);
        if !mended.is_progress() {
            return Err(mended);
        }
    }
}

/// Returns whether the store opens.
pub(crate) fn mend(storage: &SimStorage, peers: &dyn Peers) -> bool {
    start(storage, peers, Means::Verified).is_ok()
}

fn alone(storage: &SimStorage) -> Result<Found, Mended> {
    start(storage, &*peers(&[]), Means::LastResort)
}

fn unopened(disks: &[SimStorage]) -> impl Peers + use<> {
    let stores = Vec::from_iter(disks.iter().map(|disk| DamagedStore::new(Arc::new(disk.clone()))));
    Answers(stores.len(), move |peer: usize, request: &_| stores[peer].copies(request))
}

fn zero(storage: &SimStorage, name: &str, range: std::ops::Range<usize>) {
    let mut bytes = storage.read(name).expect("the file exists");
    bytes[range].fill(0);
    storage.overwrite(name, &bytes);
}

#[test]
fn records_and_marks_that_recovery_needs_are_restored_from_a_peer_that_cannot_open_either() {
    let ((original, _), (other, _), (_, later)) = (replica(1, 20), replica(1, 20), replica(2, 20));
    damage(&other, &sized(1, 2, 300), 200);
    let peer = unopened(&[other]);
    let (name, seventh) = (&segments(&original)[0], 64 + 6 * sized(1, 1, 300).len());
    for byte in seventh..seventh + sized(1, 1, 300).len() + 40 {
        let storage = original.fork();
        storage.flip(name, 8 * byte + byte % 8);
        let is_original = |disk: &SimStorage| disk.read(name).unwrap().starts_with(&original.read(name).unwrap());
        // A record of another epoch can supply bytes that both have, but never replaces this one.
        let trial = storage.fork();
        assert_eq!(mend(&trial, &*peers(&[&later])), is_original(&trial), "byte {byte}");
        assert!(mend(&storage, &peer) && is_original(&storage), "byte {byte}");
    }
}

#[test]
fn a_zeroed_sector_that_recovery_needs_is_restored_from_a_peer_with_the_same_records() {
    let ((original, _), (_, peer), (_, later)) = (replica(1, 50), replica(1, 50), replica(2, 50));
    let name = &segments(&original)[0];
    for start in (512..12_000).step_by(512) {
        let storage = original.fork();
        zero(&storage, name, start..start + 4096);
        assert!(!mend(&storage, &*peers(&[&later])) && mend(&storage, &*peers(&[&later, &peer])), "at {start}");
        assert!(open(storage).frames == open(original.fork()).frames, "at {start}");
    }
}

#[test]
fn a_record_that_is_damaged_on_every_replica_is_combined_from_their_copies() {
    let original = open(replica(1, 20).0).frames;
    for bytes in [&[100, 200][..], &[100, 200, 300], &[9, 200, 300], &[1, 26, 300]] {
        let disks = Vec::from_iter(bytes.iter().map(|_| replica(1, 20).0));
        disks.iter().zip(bytes).for_each(|(disk, byte)| damage(disk, &original[9], *byte));
        assert!(start(&disks[0], &unopened(&disks[1..]), Means::Verified).unwrap().frames == original, "{bytes:?}");
    }
}

#[test]
fn a_message_without_a_good_copy_is_recovered_but_stays_unreadable() {
    let ((storage, _), (other, _), lost) = (replica(1, 20), replica(1, 20), sized(1, 10, 300));
    [&storage, &other].into_iter().for_each(|disk| damage(disk, &lost, 200));
    assert!(start(&storage, &unopened(&[other]), Means::Verified).is_err_and(|it| it.is_damaged_on_peer));
    let Found { mut journal, frames, .. } = alone(&storage).unwrap();
    assert!(frames.iter().filter_map(Frame::message_index).eq((1..=20).map(Index)));
    assert!(frames[9].body().pieces().flatten().eq(&[0; 300]));
    assert!(journal.reader().messages(&[Index(10)]).is_err() && journal.reader().read_from(Index(10), 1).is_err());

    // A demotion replays the log, and the next primary may truncate it.
    journal.truncate_after(Index(12)).unwrap();
    let mut replayed = Vec::new();
    let mut visit = |frame| {
        replayed.push(frame);
        Ok(())
    };
    journal.reader().replay(&mut visit).unwrap();
    assert!(replayed == frames[..12]);

    assert_eq!((repair(&mut journal, ALL), journal.reader().unreadable(Index(0), 9)), (1, vec![Index(10)]));
    journal.set_peers(peers(&[&replica(1, 20).1]));
    assert_eq!(repair(&mut journal, ALL), 0);
    assert_eq!(reopen(&storage).reader().messages(&[Index(10)]).unwrap(), [lost]);
}

/// The stores have a checkpoint with a location table, or else a snapshot that recovery must apply.
#[test]
fn no_single_flipped_bit_keeps_the_only_replica_from_starting() {
    for has_checkpoint in [true, false] {
        let (original, mut journal) = resynced(5, 8, true);
        if has_checkpoint {
            checkpoint(&mut journal, ALL).unwrap();
        }
        journal.append(&records(1, 17..=20)).and_then(|()| journal.sync()).unwrap();
        let all = Vec::from_iter((1..=20).map(Index));
        let (messages, order) = (journal.reader().messages(&all).unwrap(), positions(&open(original.fork()).frames));
        for name in original.list().unwrap() {
            for byte in (0..original.read(&name).unwrap().len()).step_by(if name.ends_with(".seg") { 7 } else { 1 }) {
                let storage = original.fork();
                storage.flip(&name, 8 * byte + byte % 8);
                let found = alone(&storage).unwrap_or_else(|it| panic!("{name} at {byte}: {it:?}"));
                let read = found.journal.reader().available_messages(&all).unwrap();
                let is_right =
                    |(index, frame): &(Index, Option<Frame>)| frame.as_ref() == Some(&messages[index.0 as usize - 1]);
                assert!(read.len() >= 19 && read.iter().all(is_right), "{name} at {byte}: {}", read.len());
                assert_eq!(positions(&found.frames), order, "{name} at {byte}");
            }
        }
    }
}

#[test]
fn a_zeroed_sector_before_the_checkpoint_affects_only_its_messages() {
    let (storage, mut journal) = replica(1, 30);
    checkpoint(&mut journal, ALL).unwrap();
    journal.append(&records(1, 31..=33)).and_then(|()| journal.sync()).unwrap();
    let expected = open(storage.fork()).frames;
    zero(&storage, &segments(&storage)[0], 1024..1536);
    let Found { mut journal, frames, .. } = start(&storage, &*peers(&[]), Means::Verified).unwrap();
    assert!(frames == expected);
    assert_eq!((repair(&mut journal, ALL), journal.reader().unreadable(Index(0), 9)), (1, [3, 4, 5].map(Index).into()));
}

#[test]
fn a_hole_between_snapshot_pieces_is_not_filled_with_sync_marks() {
    let ((original, mut journal), (_, peer)) = (resynced(5, 45, false), replica(1, 46));
    journal.persist_log_id(LOG).unwrap();
    checkpoint(&mut journal, ALL).unwrap();
    journal.append(&[sized(1, 46, 300)]).and_then(|()| journal.sync()).unwrap();
    for index in 1..=45 {
        let storage = original.fork();
        damage(&storage, &base_message(position(1, 45), index), 200);
        let found = start(&storage, &*peers(&[&peer]), Means::Verified).unwrap();
        let read = found.journal.reader().available_messages(&Vec::from_iter((1..=46).map(Index))).unwrap();
        assert_eq!(read.len(), 45, "message {index}");
    }
}

#[test]
fn records_without_any_trace_stop_recovery_until_the_log_is_truncated() {
    let (storage, _) = replica(1, 120);
    let name = &segments(&storage)[0];
    zero(&storage, name, 1024..1536);
    let before = storage.read(name);
    let end = alone(&storage).err().and_then(|it| it.end).unwrap();
    assert!(storage.read(name) == before);
    DamagedStore::new(Arc::new(storage.clone())).truncate(end).unwrap();
    let mut journal = alone(&storage).unwrap().journal;
    assert_eq!((end.record(), journal.last().index), (Index(4), Index(3)));
    // The sector began in the body of the third message.
    assert_eq!(repair(&mut journal, |index| *index < 3), 0);
    check(&storage, &journal, |index| *index < 3);
}

#[test]
fn a_damaged_length_hides_no_later_record() {
    let (original, name) = (replica(1, 20).0, "log-00000000-00000000.seg");
    for value in 2..=255 {
        let (storage, mut bytes) = (original.fork(), original.read(name).unwrap());
        bytes[64 + 4 * sized(1, 1, 300).len() + 13] = value;
        bytes.resize(100_000, 0); // preallocated
        storage.overwrite(name, &bytes);
        let outcome = alone(&storage).map(|it| it.frames.len()).map_err(|it| it.end.map(|end| end.record()));
        assert_eq!(outcome, if (value ^ 1).is_power_of_two() { Ok(20) } else { Err(Some(Index(5))) }, "{value}");
    }
}

#[test]
fn two_peers_outvote_the_damaged_metadata_of_an_unreadable_message() {
    let (disks, lost) = ([(); 3].map(|()| replica(1, 20).0), sized(1, 2, 300));
    disks.iter().for_each(|disk| damage(disk, &lost, 200));
    disks[0].flip(&segments(&disks[0])[0], 8 * (64 + lost.len() + 46));
    let found = start(&disks[0], &unopened(&disks[1..]), Means::LastResort).unwrap();
    assert_eq!(found.frames[1].pieces().next().unwrap()[40..], lost.pieces().next().unwrap()[40..]);
}

#[test]
fn a_destroyed_segment_header_is_written_again() {
    let (original, mut journal) = replica(1, 120);
    for at in [0, 1, 2, 3] {
        if at == 3 {
            checkpoint(&mut journal, ALL).unwrap();
        }
        let (storage, name) = (original.fork(), format!("log-00000000-{:08x}.seg", at.min(2)));
        zero(&storage, &name, 0..64);
        assert!(alone(&storage).unwrap().frames == open(original.fork()).frames);
        assert!(storage.read(&name).unwrap().starts_with(&original.read(&name).unwrap()));
    }
}

#[test]
fn a_store_that_does_not_open_supplies_its_intact_messages_of_the_same_epoch() {
    let (broken, mut journal) = resynced(5, 70, true);
    journal.persist_log_id(LOG).unwrap();
    checkpoint(&mut journal, ALL).unwrap();
    zero(&broken, "checkpoint", 0..200);
    zero(&broken, &segments(&broken)[0], 0..512);
    for (epoch, is_supplied) in [(1, true), (2, false)] {
        let (storage, mut journal) = replica(epoch, 140);
        journal.set_peers(Arc::new(unopened(std::slice::from_ref(&broken))));
        for index in [30, 31, 80, 139] {
            damage(&storage, &sized(epoch, index, 300), 200);
            assert_eq!(journal.reader().messages(&[Index(index)]).is_ok(), is_supplied, "{epoch}:{index}");
        }
    }
}
