//! Rule 4: a primary that cannot confirm removes no member, and no backup joins if it could block confirms.

use understudy_record::*;
use understudy_replication::*;

use crate::fixtures::{ack, at, config, frame, hello, id, set, three_in_sync};

fn proposed(out: &[PrimaryOutput]) -> Vec<InSyncSet> {
    let set = |output: &PrimaryOutput| match output {
        PrimaryOutput::ProposeSet(set) => Some(set.clone()),
        _ => None,
    };
    out.iter().filter_map(set).collect()
}

fn steps_down(out: &[PrimaryOutput]) -> bool {
    out.iter().any(|output| matches!(output, PrimaryOutput::GiveWay(_)))
}

fn empty_log() -> OwnLog {
    OwnLog { history: History::default(), first: Index(1), durable: Index(0) }
}

/// A log of epoch 1 that ends at `last`.
fn log_to(last: u64) -> History {
    History::new(vec![Position::new(Epoch(1), Index(1))], Index(last)).expect("a log")
}

/// The primary was elected while its disk hung. The waiting backups must stay in the set, so that one can take over.
#[test]
fn no_member_is_removed_before_the_epoch_is_on_the_primarys_disk() {
    let mut p = Primary::new(at(0), config(false), Epoch(1), empty_log(), set(&[1, 2, 3], false));
    let mut out = Vec::new();
    p.handle_lease_held(at(0), &mut out);
    p.handle_appended(at(0), &[frame(1, 10, 0)], &mut out);
    p.handle_hello(at(1), StreamId(2), &hello(2, 2, History::default()), 0, &mut out);
    for now in (100..30_000).step_by(100) {
        p.handle_timeout(at(now), &mut out);
    }
    assert_eq!(proposed(&out), []);
    // The disk recovers. Waiting backups are answered, and disconnected ones get a grace period.
    p.handle_hello(at(29_990), StreamId(3), &hello(3, 3, History::default()), 0, &mut out);
    p.handle_stream_closed(at(29_995), StreamId(2), &mut out);
    p.handle_durable(at(30_000), Epoch(1), Index(1), &mut out);
    p.handle_timeout(at(30_010), &mut out);
    assert_eq!(proposed(&out), []);
    p.handle_timeout(at(30_500), &mut out);
    assert_eq!(proposed(&out), [set(&[1, 3], false)]);
}

/// Removing them would release no confirm, and the first replica that can write again should become the primary.
#[test]
fn no_member_is_removed_while_the_primarys_disk_hangs() {
    let (mut p, mut out) = three_in_sync();
    p.handle_appended(at(10), &[frame(2, 10, 1)], &mut out);
    let mut streams = [2, 3];
    for now in (1_000..30_000).step_by(1_000) {
        // The backups acknowledge every heartbeat, but nothing on a new stream, because their journals hang too.
        streams.iter().filter(|n| **n < 10).for_each(|n| ack(&mut p, now, *n, 1, &mut out));
        p.handle_timeout(at(now), &mut out);
        for n in &mut streams {
            if out.iter().any(|output| matches!(output, PrimaryOutput::Close(stream, _) if stream.0 == *n)) {
                let replica = *n % 10;
                *n += 10;
                p.handle_hello(at(now), StreamId(*n), &hello(replica, replica, log_to(2)), 0, &mut out);
            }
        }
    }
    assert_eq!(proposed(&out), []);
    assert!(p.followers().all(|follower| !p.writes(at(30_000), &follower.identity)), "none of them could take over");
    // One backup recovers, and the other disconnects.
    ack(&mut p, 30_000, streams[1], 2, &mut out);
    assert!(p.writes(at(30_000), &id(3, 3)));
    p.handle_stream_closed(at(30_000), StreamId(streams[0]), &mut out);
    p.handle_timeout(at(31_000), &mut out);
    assert_eq!(proposed(&out), []);
    // The primary's disk recovers. The disconnected backup gets a new grace period before it is removed.
    p.handle_durable(at(31_001), Epoch(1), Index(2), &mut out);
    p.handle_timeout(at(31_002), &mut out);
    assert_eq!(proposed(&out), []);
    p.handle_timeout(at(31_501), &mut out);
    assert_eq!(proposed(&out), [set(&[1, 3], false)]);
}

/// Commits need no disk here, but the only remaining member would be the one whose disk hangs.
#[test]
fn no_member_is_removed_while_the_primarys_disk_hangs_with_replicated_durability() {
    let mut p = Primary::new(at(0), config(true), Epoch(1), empty_log(), set(&[1, 2, 3], true));
    let mut out = Vec::new();
    p.handle_lease_held(at(0), &mut out);
    p.handle_appended(at(0), &[frame(1, 10, 0)], &mut out);
    p.handle_durable(at(0), Epoch(1), Index(1), &mut out);
    [2, 3].iter().for_each(|n| p.handle_hello(at(1), StreamId(*n), &hello(*n, *n, log_to(1)), 0, &mut out));
    p.handle_appended(at(10), &[frame(2, 10, 0)], &mut out);
    for now in (1_000..30_000).step_by(1_000) {
        for n in [2, 3] {
            let ack = Acknowledge { epoch: Epoch(1), durable: Index(1), received: Index(2) };
            p.handle_acknowledge(at(now), StreamId(n), ack, &mut out);
        }
        p.handle_timeout(at(now), &mut out);
    }
    assert_eq!((p.committed(), proposed(&out)), (Index(2), vec![]));
}

/// An election would have changed the Lease, so no other primary exists.
#[test]
fn a_primary_whose_disk_hangs_keeps_its_clients_while_it_has_the_lease() {
    let (mut p, mut out) = three_in_sync();
    let closes = |out: &[PrimaryOutput]| out.iter().any(|output| matches!(output, PrimaryOutput::CloseClients(_)));
    p.handle_appended(at(10), &[frame(2, 10, 1)], &mut out);
    for now in (100..30_000).step_by(100) {
        p.handle_timeout(at(now), &mut out);
    }
    assert!(!closes(&out) && proposed(&out).is_empty(), "{out:?}");
    p.handle_lease_contact(false);
    for now in (30_000..36_000).step_by(100) {
        p.handle_timeout(at(now), &mut out);
    }
    assert!(closes(&out), "another primary may exist: {out:?}");
    // The recovery of its own disk does not rule that out.
    out.clear();
    p.handle_durable(at(36_000), Epoch(1), Index(2), &mut out);
    p.handle_timeout(at(36_100), &mut out);
    assert!(!out.contains(&PrimaryOutput::ServeClients), "{out:?}");
}

/// The outcome of the Lease update would stay unknown, so losing the new member would block confirms.
#[test]
fn no_backup_joins_while_the_lease_is_unavailable() {
    let (mut p, mut out) = three_in_sync();
    p.handle_stream_closed(at(10), StreamId(2), &mut out);
    p.handle_timeout(at(700), &mut out);
    p.handle_outcome(at(710), SwapOutcome::Applied, &mut out);
    p.handle_lease_contact(false);
    let mut history = History::default();
    history.extend(Position::new(Epoch(1), Index(1)));
    p.handle_hello(at(800), StreamId(20), &hello(2, 2, history), 0, &mut out);
    out.clear();
    ack(&mut p, 810, 20, 1, &mut out);
    p.handle_appended(at(820), &[frame(2, 10, 1)], &mut out);
    p.handle_durable(at(821), Epoch(1), Index(2), &mut out);
    ack(&mut p, 822, 3, 2, &mut out);
    assert_eq!(p.committed(), Index(2), "the set's two have it: {:?}", p.hold(at(822)));
    assert!(!out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(_))), "{out:?}");
    ack(&mut p, 830, 20, 2, &mut out);
    p.handle_lease_contact(true);
    p.handle_timeout(at(840), &mut out);
    assert!(out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(set) if set.len() == 3)), "{out:?}");
}

/// The same holds if commits already wait for the joining backup, and for a primary that starts to leave.
#[test]
fn commits_stop_waiting_for_a_joining_backup_when_the_lease_is_unavailable() {
    for leaves in [false, true] {
        let (mut p, mut out) = three_in_sync();
        p.handle_appended(at(3), &[frame(2, 10, 1)], &mut out);
        p.handle_durable(at(3), Epoch(1), Index(2), &mut out);
        [2, 3].iter().for_each(|n| ack(&mut p, 4, *n, 2, &mut out));
        p.handle_hello(at(4), StreamId(4), &hello(4, 4, log_to(1)), 0, &mut out);
        ack(&mut p, 5, 4, 1, &mut out);
        p.handle_appended(at(5), &[frame(3, 10, 2)], &mut out);
        p.handle_durable(at(5), Epoch(1), Index(3), &mut out);
        [2, 3].iter().for_each(|n| ack(&mut p, 6, *n, 3, &mut out));
        assert_eq!(p.committed(), Index(2), "4 is awaited");
        if leaves {
            p.handle_own_leaving()
        } else {
            p.handle_lease_contact(false)
        }
        ack(&mut p, 7, 4, 2, &mut out);
        p.handle_timeout(at(8), &mut out);
        assert_eq!((proposed(&out), p.committed()), (vec![], Index(3)));
        ack(&mut p, 8, 4, 3, &mut out);
        p.handle_staying();
        p.handle_lease_contact(true);
        p.handle_timeout(at(9), &mut out);
        assert_eq!(proposed(&out), [set(&[1, 2, 3, 4], false)]);
    }
}

/// It could not take over once the proposed change succeeds.
#[test]
fn a_member_proposed_for_removal_is_not_reported_as_in_sync() {
    let (mut p, mut out) = three_in_sync();
    let in_sync = |p: &Primary| {
        let names = p.followers().filter(|follower| follower.in_sync).map(|follower| follower.identity);
        names.collect::<Vec<_>>()
    };
    p.handle_stream_closed(at(10), StreamId(2), &mut out);
    p.handle_timeout(at(700), &mut out);
    assert_eq!(proposed(&out), [set(&[1, 3], false)]);
    p.handle_hello(at(800), StreamId(20), &hello(2, 2, log_to(1)), 0, &mut out);
    assert_eq!(in_sync(&p), [id(3, 3)], "the outcome is not known yet");
    p.handle_outcome(at(900), SwapOutcome::Refused, &mut out);
    assert_eq!(in_sync(&p), [id(3, 3), id(2, 2)]);
}

/// A primary that was elected with nine records. The tests make the last ones, which the backups lack, unreadable.
fn damaged(automatic_promotion: bool) -> (Primary, Vec<PrimaryOutput>) {
    let log = OwnLog { history: log_to(9), first: Index(1), durable: Index(9) };
    let config = PrimaryConfig { automatic_promotion, ..config(false) };
    let mut p = Primary::new(at(0), config, Epoch(2), log, set(&[1, 2], false));
    let mut out = Vec::new();
    p.handle_lease_held(at(0), &mut out);
    p.handle_durable(at(1), Epoch(2), Index(9), &mut out);
    (p, out)
}

fn damage() -> Result<Vec<Frame>, LogReadError> {
    Err(LogReadError::Damaged("a bad sector".into()))
}

/// The member has every confirmed record. Removing it would leave only the damaged log.
#[test]
fn a_primary_steps_down_if_a_member_needs_its_damaged_records() {
    let (mut p, mut out) = damaged(true);
    p.handle_hello(at(2), StreamId(2), &hello(2, 2, log_to(7)), 0, &mut out);
    assert!(out.contains(&PrimaryOutput::ReadLog(StreamId(2), Index(8))), "{out:?}");
    p.handle_log_read(at(3), StreamId(2), Index(8), damage(), &mut out);
    assert!(steps_down(&out) && proposed(&out).is_empty(), "{out:?}");

    // A backup outside the set runs into the damage first.
    let (mut p, mut out) = damaged(true);
    p.handle_hello(at(2), StreamId(3), &hello(3, 3, log_to(7)), 0, &mut out);
    p.handle_log_read(at(3), StreamId(3), Index(8), damage(), &mut out);
    assert!(!steps_down(&out), "3 may lack what was confirmed: {out:?}");
    p.handle_hello(at(4), StreamId(2), &hello(2, 2, log_to(7)), 0, &mut out);
    p.handle_timeout(at(5), &mut out);
    assert!(steps_down(&out) && proposed(&out).is_empty(), "{out:?}");
}

/// No replica would take over until an administrator acts.
#[test]
fn a_damaged_primary_keeps_serving_if_promotion_is_manual() {
    let (mut p, mut out) = damaged(false);
    p.handle_hello(at(2), StreamId(2), &hello(2, 2, log_to(7)), 0, &mut out);
    p.handle_log_read(at(3), StreamId(2), Index(8), damage(), &mut out);
    p.handle_hello(at(4), StreamId(2), &hello(2, 2, log_to(7)), 0, &mut out);
    p.handle_timeout(at(5), &mut out);
    assert!(!steps_down(&out), "{out:?}");
    assert_eq!(proposed(&out), [set(&[1], false)], "2 has to fetch everything anew");
}

/// The read may belong to an earlier term as primary, whose log was different.
#[test]
fn a_failed_read_for_a_closed_stream_is_ignored() {
    let (mut p, mut out) = damaged(true);
    p.handle_log_read(at(2), StreamId(77), Index(8), damage(), &mut out);
    p.handle_hello(at(3), StreamId(2), &hello(2, 2, log_to(7)), 0, &mut out);
    let resumes = out.iter().filter_map(|output| match output {
        PrimaryOutput::Send(_, PrimaryMessage::Welcome(welcome)) => Some(welcome.resume),
        _ => None,
    });
    assert_eq!(resumes.collect::<Vec<_>>(), [Resume::After(Index(7))]);
}
