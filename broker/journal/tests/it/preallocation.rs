//! Preallocated zeros after the log's end: when they are written, and how recovery and inspection treat them.

use std::sync::Arc;
use std::time::Duration;

use understudy_journal::inspect::{Depth, inspect};
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{DirStorage, Journal, Options, Storage};

use crate::story::*;

const STEP: u64 = 1024;

/// Syncs records of 60 bytes one at a time.
fn fill(storage: impl Storage + 'static, last: u64) -> Journal {
    let mut journal = open(storage).journal;
    journal.set_preallocation(STEP);
    for index in 1..=last {
        journal.append(&[sized(1, index, 0)]).expect("the disk works");
        journal.sync().expect("the disk works");
    }
    journal
}

fn zeros_at_end(bytes: &[u8]) -> usize {
    bytes.iter().rev().take_while(|byte| **byte == 0).count()
}

fn tail(storage: &SimStorage) -> (String, Vec<u8>) {
    let name = segments(storage).pop().expect("a log has a segment");
    let bytes = storage.read(&name).expect("it was listed");
    (name, bytes)
}

#[test]
fn small_batches_do_not_grow_the_file_and_zeros_are_no_torn_tail() {
    let (short, longer) = (SimStorage::new(), SimStorage::new());
    drop((fill(short.clone(), 1), fill(longer.clone(), 5)));
    assert_eq!(tail(&short).1.len(), tail(&longer).1.len());
    assert!(zeros_at_end(&tail(&longer).1) > 100);
    let inspected = inspect(&longer, Depth::Everything, Duration::ZERO).unwrap();
    assert_eq!((inspected.cut, inspected.damage, inspected.last), (None, vec![], Some(position(1, 5))));
    let found = open(longer.clone());
    assert_eq!((found.recovery.cut, found.frames.len()), (None, 5));
}

#[test]
fn a_large_batch_is_not_followed_by_zeros() {
    let storage = SimStorage::new();
    let mut journal = fill(storage.clone(), 0);
    journal.append(&[sized(1, 1, 200)]).unwrap();
    journal.sync().unwrap();
    assert_eq!(tail(&storage).1.len() as u64, journal.log_bytes());
}

#[test]
fn the_zeros_grow_with_the_batch() {
    let zeros_after = |bytes| {
        let storage = SimStorage::new();
        let (mut journal, _) =
            Journal::open(Arc::new(storage.clone()), Options::default(), STORE, &mut |_| Ok(())).unwrap();
        journal.set_preallocation(256 << 10);
        journal.append(&[sized(1, 1, bytes)]).unwrap();
        journal.sync().unwrap();
        (tail(&storage).1.len() as u64 - journal.log_bytes()).div_ceil(16 << 10) * 16
    };
    assert_eq!([1000, 15_000, 32_000, 33_000].map(zeros_after), [64, 128, 256, 0]);
}

#[test]
fn zeros_in_place_of_a_synced_record_are_damage() {
    let storage = SimStorage::new();
    drop(fill(storage.clone(), 5));
    let (name, mut bytes) = tail(&storage);
    bytes[64..64 + sized(1, 1, 0).len()].fill(0);
    storage.overwrite(&name, &bytes);
    assert!(try_open(storage.clone()).err().unwrap().is_damage());
    assert_eq!(inspect(&storage, Depth::Everything, Duration::ZERO).unwrap().damage.len(), 1);
}

#[test]
fn a_disk_without_room_for_zeros_still_takes_records() {
    let storage = SimStorage::new();
    let mut journal = fill(storage.clone(), 0);
    storage.set_faults(Faults { space: Some(STEP / 2), ..Faults::default() });
    journal.append(&[sized(1, 1, 0)]).unwrap();
    assert_eq!(journal.sync(), Ok(position(1, 1)));
    storage.crash(1);
    assert_eq!(open(storage).frames.len(), 1);
}

#[test]
fn a_real_directory_reopens_across_closed_segments() {
    let directory = tempfile::tempdir().unwrap();
    drop(fill(DirStorage::open(directory.path()).unwrap(), 50));
    let found = open(DirStorage::open(directory.path()).unwrap());
    assert_eq!((found.recovery.cut, found.frames), (None, (1..=50).map(|index| sized(1, index, 0)).collect()));
}
