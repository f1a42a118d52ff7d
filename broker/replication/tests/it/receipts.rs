//! Confirms from memory: the position that every member has received.

use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::*;
use understudy_replication::*;

use crate::fixtures::{at, config, empty_log, frame, hello, id, set, three_in_sync};

/// The positions reported since the last call.
fn reported(out: &mut Vec<PrimaryOutput>) -> Vec<u64> {
    let index = |output| if let PrimaryOutput::Received(Index(index)) = output { Some(index) } else { None };
    out.drain(..).filter_map(index).collect()
}

fn acknowledge(p: &mut Primary, stream: u64, durable: u64, received: u64, out: &mut Vec<PrimaryOutput>) {
    let ack = Acknowledge { epoch: Epoch(1), durable: Index(durable), received: Index(received) };
    p.handle_acknowledge(at(20), StreamId(stream), ack, out);
}

fn log_to(last: u64) -> History {
    History::new(vec![Position::new(Epoch(1), Index(1))], Index(last)).unwrap()
}

/// Record 1 is committed. Records 2 and 3 are sent, and on no disk.
fn sent() -> (Primary, Vec<PrimaryOutput>) {
    let (mut p, mut out) = three_in_sync();
    p.enable_confirms_from_memory();
    p.handle_appended(at(10), &[frame(2, 10, 1), frame(3, 10, 1)], &mut out);
    assert_eq!(reported(&mut out), [1]);
    (p, out)
}

#[test]
fn every_member_must_have_received_it_and_no_disk_is_needed() {
    let (mut p, mut out) = sent();
    acknowledge(&mut p, 2, 1, 3, &mut out);
    assert_eq!(reported(&mut out), []);
    acknowledge(&mut p, 3, 1, 2, &mut out);
    assert_eq!(reported(&mut out), [2]);
    // Like a backup of version 0.1.0, which acknowledges only after its sync.
    acknowledge(&mut p, 3, 3, 3, &mut out);
    assert_eq!((reported(&mut out), p.committed()), (vec![3], Index(1)));
}

#[test]
fn without_the_option_receipts_cause_no_output() {
    let (mut p, mut out) = three_in_sync();
    p.handle_appended(at(10), &[frame(2, 10, 1)], &mut out);
    out.clear();
    [2, 3].into_iter().for_each(|stream| acknowledge(&mut p, stream, 1, 2, &mut out));
    assert_eq!(out, []);
    assert!(!p.may_lack_confirmed(&id(2, 2)));
}

#[test]
fn nothing_is_reported_below_min_in_sync() {
    let (mut p, mut out) = sent();
    p.set_min_in_sync(at(11), 4, &mut out);
    [2, 3].into_iter().for_each(|stream| acknowledge(&mut p, stream, 1, 3, &mut out));
    assert_eq!(reported(&mut out), []);
    p.set_min_in_sync(at(21), 3, &mut out);
    assert_eq!(reported(&mut out), [3]);
}

#[test]
fn nothing_is_reported_before_the_primary_has_written_the_lease() {
    let log = OwnLog { history: History::default(), first: Index(1), durable: Index(0) };
    let config = PrimaryConfig { min_in_sync: 1, ..config(false) };
    let (mut p, mut out) = (Primary::new(at(0), config, Epoch(1), log, set(&[1], false)), Vec::new());
    p.enable_confirms_from_memory();
    p.handle_appended(at(0), &[frame(1, 10, 0), frame(2, 10, 0)], &mut out);
    p.handle_durable(at(1), Epoch(1), Index(1), &mut out);
    assert_eq!(reported(&mut out), []);
    p.handle_lease_held(at(2), &mut out);
    assert_eq!(reported(&mut out), [2]);
}

#[test]
fn a_leaving_member_is_awaited_until_the_lease_has_changed() {
    let (mut p, mut out) = sent();
    p.handle_leaving(at(11), StreamId(3), &mut out);
    assert!(out.contains(&PrimaryOutput::ProposeSet(set(&[1, 2], false))), "{out:?}");
    acknowledge(&mut p, 2, 1, 3, &mut out);
    assert_eq!(reported(&mut out), []);
    p.handle_outcome(at(21), SwapOutcome::Applied, &mut out);
    assert_eq!(reported(&mut out), [3]);
}

#[test]
fn a_restarted_member_stays_in_the_set_and_its_receipts_are_void() {
    let (mut p, mut out) = sent();
    acknowledge(&mut p, 2, 1, 3, &mut out);
    acknowledge(&mut p, 3, 1, 2, &mut out);
    assert_eq!(reported(&mut out), [2]);
    p.handle_hello(at(20), StreamId(12), &hello(2, 12, log_to(1)), 0, &mut out);
    acknowledge(&mut p, 3, 1, 3, &mut out);
    assert_eq!((reported(&mut out), p.in_force()), (vec![], &set(&[1, 2, 3], false)));
    assert!(p.may_lack_confirmed(&id(2, 12)) && !p.may_lack_confirmed(&id(3, 3)));
    acknowledge(&mut p, 12, 1, 3, &mut out);
    assert_eq!(reported(&mut out), [3]);
    assert!(!p.may_lack_confirmed(&id(2, 12)));
}

#[test]
fn a_newcomer_must_have_received_what_was_confirmed() {
    let (mut p, mut out) = sent();
    [2, 3].into_iter().for_each(|stream| acknowledge(&mut p, stream, 1, 3, &mut out));
    p.handle_hello(at(20), StreamId(4), &hello(4, 4, log_to(1)), 0, &mut out);
    let proposal = PrimaryOutput::ProposeSet(set(&[1, 2, 3, 4], false));
    acknowledge(&mut p, 4, 1, 2, &mut out);
    assert!(!out.contains(&proposal), "{out:?}");
    acknowledge(&mut p, 4, 1, 3, &mut out);
    assert!(out.contains(&proposal), "{out:?}");
}

#[test]
fn a_backup_acknowledges_a_receipt_only_on_request_and_once_its_epoch_is_stored() {
    for enabled in [false, true] {
        let config =
            BackupConfig { me: id(2, 2), replicated_only: false, backup_timeout: at(2000), knows: VersionRange::OWN };
        let log = empty_log();
        let (mut b, mut out) = (Backup::new(at(0), config, log), Vec::new());
        if enabled {
            b.enable_confirms_from_memory();
        }
        b.handle_connected(at(1));
        let (primary, version, resume) = (id(1, 1), ClusterVersion::OLDEST, Resume::After(Index(0)));
        b.handle_welcome(at(2), Welcome { epoch: Epoch(1), primary, version, resume }, &mut out).unwrap();
        let Some(BackupOutput::Barrier(session)) = out.pop() else { panic!("{out:?}") };
        let receipts = |b: &mut Backup, index| {
            let records = Records { epoch: Epoch(1), committed: Index(0), frames: vec![frame(index, 10, 0)] };
            let mut out = Vec::new();
            b.handle_records(at(3), records, &mut out).unwrap();
            out.retain(|output| matches!(output, BackupOutput::Acknowledge(_)));
            out
        };
        assert_eq!(receipts(&mut b, 1), []);
        b.handle_durable(session, Index(0), &mut out);
        let ack = BackupOutput::Acknowledge(Acknowledge { epoch: Epoch(1), durable: Index(0), received: Index(2) });
        assert_eq!(receipts(&mut b, 2), Vec::from_iter(enabled.then_some(ack)));
    }
}
