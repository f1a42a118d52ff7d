//! Writes a small backup file, and reads it back whole, truncated and damaged.

#![allow(clippy::unwrap_used, reason = "a failed setup step fails the test")]

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use understudy_backup_file::{Backup, Error, GroupWriter, Summary, Trailer, Writer, restore, verify};
use understudy_journal::sim::{Faults, SimStorage};
use understudy_journal::{Journal, Options, StandbyState};
use understudy_record::*;

const SNAPSHOT: Position = Position { epoch: Epoch(3), index: Index(10) };
const QUEUE: QueueId = QueueId(Index(2));

fn message(bytes: usize) -> Message {
    Message {
        exchange: ShortStr::EMPTY,
        routing_key: ShortStr::EMPTY,
        properties: Bytes::from_static(&[0, 0]),
        persistent: true,
        parts: None,
        body: Body::new(vec![7; bytes].into()),
    }
}

/// A queue with the messages 5 and 6. While they are read, 11 is published and 5 is acknowledged.
fn frames(body_bytes: usize) -> Vec<Frame> {
    let piece = |piece| Frame::base(SNAPSHOT, Index(10), &piece, &mut BytesMut::new());
    let record =
        |index, record| Frame::record(Position::new(Epoch(3), Index(index)), Index(10), &record, &mut BytesMut::new());
    let queued = |index| BasePiece::Message {
        queue: QUEUE,
        index: Index(index),
        delivery_count: 0,
        expires_ms: 0,
        message: message(body_bytes),
    };
    let spec = QueueSpec {
        name: ShortStr::from_static("orders"),
        durable: true,
        exclusive: false,
        auto_delete: false,
        replicate: Replicate::All,
        deduplicates: false,
        arguments: Bytes::new(),
    };
    let epochs = vec![Position::new(Epoch(3), Index(1))];
    vec![
        piece(BasePiece::Start { sync_point: SNAPSHOT, epochs, in_sync: Vec::new() }),
        piece(BasePiece::Queue { id: QUEUE, spec }),
        piece(BasePiece::TopologyEnd),
        record(11, Record::Publish { targets: vec![QUEUE], message: message(body_bytes) }),
        piece(queued(6)),
        piece(queued(5)),
        record(12, Record::Dequeue { queue: QUEUE, messages: vec![Index(5)] }),
        piece(BasePiece::QueueDone { queue: QUEUE }),
        piece(BasePiece::End { floor: Index(12) }),
    ]
}

fn trailer() -> Trailer {
    Trailer { cluster: "shop".into(), cluster_version: 4, epoch: 3, index: 12, started_ms: 1, finished_ms: 2 }
}

/// The header, a block for each frame, and the trailer.
fn blocks(frames: &[Frame], trailer: &Trailer) -> Vec<Bytes> {
    let (mut writer, header) = Writer::begin();
    let mut blocks = vec![header];
    blocks.extend(frames.chunks(1).flat_map(|frame| writer.frames(frame)));
    blocks.push(writer.finish(trailer));
    blocks
}

fn file() -> Vec<u8> {
    blocks(&frames(3), &trailer()).concat()
}

fn check(file: &[u8]) -> Result<Summary, Error> {
    verify(file, &mut |_| {})
}

fn restored(file: &[u8], disk: &SimStorage) -> Result<Summary, Error> {
    restore(file, Arc::new(disk.clone()), StoreId(1), &mut |_| {})
}

#[test]
fn a_file_is_summarized_whatever_the_size_of_its_frames() {
    for body_bytes in [3, 3 << 20] {
        let file = blocks(&frames(body_bytes), &trailer()).concat();
        let (file_bytes, message_bytes) = (file.len() as u64, 2 * (body_bytes as u64 + 2));
        let expected = Summary { trailer: trailer(), file_bytes, vhosts: 1, queues: 1, messages: 2, message_bytes };
        assert_eq!(check(&file).unwrap(), expected);
    }
}

#[test]
fn the_container_format_is_fixed() {
    let file = blocks(&[], &trailer()).concat();
    expect_test::expect![[r#"undrbkup\x01\x00\x00\x00\x02Z\x00\x00\x00{\"cluster\":\"shop\",\"cluster_version\":4,\"epoch\":3,\"index\":12,\"started_ms\":1,\"finished_ms\":2}\xe0\xe0#I"#]].assert_eq(&file.escape_ascii().to_string());
}

#[test]
fn every_truncation_is_reported_with_its_length() {
    let file = file();
    for length in 0..file.len() {
        match check(&file[..length]) {
            Err(Error::NotABackup) if length < 8 => {}
            Err(Error::Truncated { bytes }) => assert_eq!(bytes, length as u64),
            other => panic!("{length}: {other:?}"),
        }
    }
}

#[test]
fn every_changed_byte_is_detected() {
    for at in 0..file().len() {
        let mut file = file();
        file[at] ^= 0x10;
        assert!(check(&file).is_err(), "byte {at}");
    }
}

#[test]
fn missing_repeated_and_additional_blocks_are_detected() {
    let whole = blocks(&frames(3), &trailer());
    for at in 1..whole.len() {
        let (mut without, mut twice) = (whole.clone(), whole.clone());
        twice.insert(at, without.remove(at));
        assert!(matches!(check(&without.concat()), Err(Error::Damaged { .. } | Error::Truncated { .. })), "block {at}");
        assert!(matches!(check(&twice.concat()), Err(Error::Damaged { .. })), "block {at}");
    }
}

#[test]
fn valid_checksums_do_not_excuse_an_incomplete_state() {
    for missing in [0, 3, 6, 8] {
        let mut frames = frames(3);
        frames.remove(missing);
        assert!(matches!(check(&blocks(&frames, &trailer()).concat()), Err(Error::Damaged { .. })), "frame {missing}");
    }
}

#[test]
fn a_file_of_a_later_release_is_not_called_damaged() {
    let file = blocks(&frames(3), &Trailer { cluster_version: 99, ..trailer() }).concat();
    assert!(check(&file).unwrap_err().to_string().starts_with("it has cluster version 99, which this release"));
}

#[test]
fn a_restored_store_has_the_frames_and_is_never_overwritten() {
    let disk = SimStorage::new();
    assert_eq!(restored(&file(), &disk).unwrap().messages, 2);
    let changes = disk.changes();
    assert!(matches!(restored(&file(), &disk), Err(Error::NotEmpty)));
    assert_eq!(disk.changes(), changes);
    disk.crash(1);
    let mut found = Vec::new();
    let mut visit = |frame| {
        found.push(frame);
        Ok(())
    };
    let (journal, _) = Journal::open(Arc::new(disk), Options::default(), StoreId(2), &mut visit).unwrap();
    assert_eq!((journal.standby_state(), journal.cluster_version().0), (Some(StandbyState::Promoted), 4));
    let bytes = |frames: &[Frame]| frames.iter().flat_map(Frame::pieces).flatten().copied().collect::<Vec<u8>>();
    assert_eq!(bytes(&found), bytes(&frames(3)));
}

#[test]
fn a_power_loss_never_leaves_a_partial_store_that_could_be_served() {
    let mut interrupted = 0;
    for step in 0.. {
        let disk = SimStorage::new();
        disk.set_faults(Faults { power_loss_at: Some(step), ..Faults::default() });
        if restored(&file(), &disk).is_ok() {
            break;
        }
        interrupted += 1;
        disk.crash(step);
        disk.set_faults(Faults::default());
        let (journal, _) = Journal::open(Arc::new(disk), Options::default(), StoreId(2), &mut |_| Ok(())).unwrap();
        match journal.standby_state() {
            None => assert_eq!(journal.last().index, Index(0), "step {step}"),
            Some(StandbyState::Promoted) => assert_eq!(journal.last().index, Index(12), "step {step}"),
            Some(StandbyState::Following) => {}
        }
    }
    assert!(interrupted > 10, "{interrupted}");
}

/// A group's backup that lists the sets `a` and `b`, and has files of these.
fn group_file(sets: &[&str]) -> Vec<u8> {
    let (mut writer, start) = GroupWriter::begin(&["a".into(), "b".into()], true);
    let mut blocks = vec![start];
    for part in file().chunks(400) {
        blocks.extend(sets.iter().flat_map(|set| writer.data(set, part)));
    }
    blocks.push(writer.finish());
    blocks.concat()
}

/// Verifies the files of these sets, and returns their sizes.
fn read_sets(bytes: &[u8], sets: &[&str]) -> Result<Vec<u64>, Error> {
    let Backup::Group(mut group) = Backup::open(bytes)? else { return Err(Error::NotABackup) };
    group.read_sets(sets.iter().map(|set| (*set, |input| Ok(verify(input, &mut |_| {})?.file_bytes))))
}

fn read_group(bytes: &[u8]) -> Result<Vec<u64>, Error> {
    read_sets(bytes, &["a"])
}

#[test]
fn the_consumer_that_fails_first_gives_the_error() {
    let (mut writer, start) = GroupWriter::begin(&["a".into(), "b".into()], true);
    let mut damaged = file();
    damaged[20] ^= 1;
    let mut blocks = vec![start];
    blocks.extend((0..20).flat_map(|_| writer.data("b", &damaged)));
    blocks.extend(writer.data("a", &file()));
    blocks.push(writer.finish());
    let error = read_sets(&blocks.concat(), &["a", "b"]).unwrap_err();
    assert!(error.to_string().contains("checksum mismatch"), "{error}");
}

#[test]
fn a_group_needs_a_file_of_each_listed_set_and_no_other() {
    assert_eq!(read_sets(&group_file(&["b", "a"]), &["a", "b"]).unwrap(), [file().len() as u64; 2]);
    let error = |sets| read_group(&group_file(sets)).unwrap_err().to_string();
    assert!(error(&["a"]).contains("no file of set \"b\""));
    assert!(error(&["a", "b", "c"]).contains("a set that it does not list"));
}

#[test]
fn any_damage_to_the_backup_of_a_group_is_detected() {
    let good = group_file(&["b", "a"]);
    for at in 0..good.len() {
        let error = read_group(&good[..at]).unwrap_err();
        assert!(at < 12 || matches!(error, Error::Truncated { bytes } if bytes == at as u64), "{at}: {error}");
        let mut changed = good.clone();
        changed[at] ^= 0x10;
        assert!(read_group(&changed).is_err(), "{at}");
    }
    assert!(matches!(read_group(&[&good[..], b"x"].concat()), Err(Error::Damaged { .. })));
}

#[test]
fn the_bytes_of_a_group_are_the_same_in_every_release() {
    let (mut writer, start) = GroupWriter::begin(&["a".into()], true);
    let blocks = [start, writer.data("a", b"file").concat().into(), writer.finish()];
    expect_test::expect![[r#"undrbkup\x02\x00\x00\x00\x01\"\x00\x00\x00{\"sets\":[\"a\"],\"synchronized\":true}\x994\x0f\xb8\x02\x01\x00\x00\x00aj)3\xcd\x03\x04\x00\x00\x00file=\xe6o\xd9\x04\x00\x00\x00\x00\x7f\xe1\xcf\x19"#]].assert_eq(&blocks.concat().escape_ascii().to_string());
}
