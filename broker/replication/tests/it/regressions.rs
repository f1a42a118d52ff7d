//! Regression tests for interleavings that could lose data or stall replication.

use bytes::BytesMut;
use understudy_election::{Incarnation, Lease, Version};
use understudy_record::version::{ClusterVersion, VersionRange};
use understudy_record::*;
use understudy_replication::*;

use crate::fixtures::{ack, at, empty_log, frame, hello, id, set, three_in_sync};

fn version(number: u64) -> Version {
    Version::new(Incarnation::new("1"), number.to_string())
}

fn backup_config(replicated_only: bool) -> BackupConfig {
    BackupConfig { me: id(2, 2), replicated_only, backup_timeout: at(2000), knows: VersionRange::OWN }
}
fn welcome(resume: Resume) -> Welcome {
    Welcome { epoch: Epoch(1), primary: id(1, 1), version: ClusterVersion::OLDEST, resume }
}

#[test]
fn a_large_message_synced_locally_first_leaves_no_unsettled_bytes() {
    let (mut p, mut out) = three_in_sync();
    assert_eq!(p.unsettled_bytes(), 0);
    p.handle_appended(at(3), &[frame(2, 70 << 20, 1)], &mut out);
    p.handle_durable(at(4), Epoch(1), Index(2), &mut out); // durable locally first
    ack(&mut p, 5, 2, 2, &mut out);
    ack(&mut p, 5, 3, 2, &mut out);
    assert_eq!(p.committed(), Index(2));
    assert_eq!(p.unsettled_bytes(), 0, "everything is committed, publishers stay paused above 64 MiB");
}

#[test]
fn a_returning_member_ends_the_isolation_while_the_lease_is_unavailable() {
    let (mut p, mut out) = three_in_sync();
    p.handle_stream_closed(at(10), StreamId(2), &mut out);
    p.handle_timeout(at(700), &mut out); // the removal is proposed, and the API server does not answer
    assert!(out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(_))));
    let mut history = History::default();
    history.extend(Position::new(Epoch(1), Index(1)));
    p.handle_hello(at(800), StreamId(20), &hello(2, 2, history), 0, &mut out);
    out.clear();
    for now in (900..9000).step_by(100) {
        ack(&mut p, now, 20, 1, &mut out);
        ack(&mut p, now, 3, 1, &mut out);
        p.handle_timeout(at(now), &mut out);
    }
    assert!(p.hears_all());
    assert!(!out.iter().any(|o| matches!(o, PrimaryOutput::CloseClients(_))), "every member acknowledges (rule 6)");
}

#[test]
fn no_record_is_sent_before_the_snapshot() {
    let (mut p, mut out) = three_in_sync();
    out.clear();
    // Backup 4 is not clean, so it needs a snapshot.
    let mut h = hello(4, 4, History::default());
    h.clean = false;
    p.handle_hello(at(10), StreamId(4), &h, 0, &mut out);
    p.handle_appended(at(10), &[frame(2, 10, 1)], &mut out); // the node may append before it carries out `TakeBase`
    let to4: Vec<_> = out
        .iter()
        .filter_map(|o| match o {
            PrimaryOutput::Send(StreamId(4), m) => Some(m),
            _ => None,
        })
        .collect();
    assert!(!to4.iter().any(|m| matches!(m, PrimaryMessage::Records(_))), "{to4:?}");
}

#[test]
fn a_backup_whose_disk_hangs_leaves_the_set() {
    let (mut p, mut out) = three_in_sync();
    p.handle_appended(at(10), &[frame(2, 10, 1)], &mut out);
    p.handle_durable(at(11), Epoch(1), Index(2), &mut out);
    ack(&mut p, 12, 3, 2, &mut out);
    out.clear();
    for now in (100..60_000).step_by(100) {
        // Backup 2 acknowledges every heartbeat, but its journal makes no progress.
        ack(&mut p, now, 2, 1, &mut out);
        ack(&mut p, now, 3, 2, &mut out);
        p.handle_timeout(at(now), &mut out);
    }
    assert!(
        out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(_))),
        "a minute without a commit: {:?}",
        p.hold(at(60_000))
    );
}

/// Otherwise the status would alternate between "held" and "healthy" many times a second.
#[test]
fn a_hold_is_reported_for_a_stalled_member_but_not_for_records_in_flight() {
    let (mut p, mut out) = three_in_sync();
    for index in 2..100 {
        let now = index * 20;
        p.handle_appended(at(now), &[frame(index, 10, index - 1)], &mut out);
        p.handle_durable(at(now + 5), Epoch(1), Index(index), &mut out);
        [2, 3].iter().for_each(|n| ack(&mut p, now + 10, *n, index - 1, &mut out));
        assert!(p.committed() < p.last().index);
        assert_eq!(p.hold(at(now + 10)), None);
    }
    ack(&mut p, 2_000, 3, 99, &mut out);
    assert_eq!(p.hold(at(2_900)), None);
    let hold = p.hold(at(3_000)).map(|hold| hold.to_string());
    assert_eq!(hold.as_deref(), Some("waiting for r2 to make records durable"));
}

/// The backup reconnects at once after its removal. If it joined now, it would block the confirms just released.
#[test]
fn a_backup_whose_disk_hangs_does_not_join_again_before_its_journal_answers() {
    let (mut p, mut out) = three_in_sync();
    p.handle_appended(at(10), &[frame(2, 10, 1)], &mut out);
    p.handle_durable(at(11), Epoch(1), Index(2), &mut out);
    ack(&mut p, 12, 3, 2, &mut out);
    p.handle_stream_closed(at(1_000), StreamId(2), &mut out);
    ack(&mut p, 1_690, 3, 2, &mut out);
    p.handle_timeout(at(1_700), &mut out);
    assert!(out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(_))), "{:?}", p.hold(at(1_700)));
    let mut history = History::default();
    history.extend(Position::new(Epoch(1), Index(1)));
    history.extend(Position::new(Epoch(1), Index(2)));
    p.handle_hello(at(1_720), StreamId(20), &hello(2, 2, history), 0, &mut out);
    out.clear();
    p.handle_outcome(at(1_730), SwapOutcome::Applied, &mut out);
    p.handle_timeout(at(1_740), &mut out);
    assert_eq!(p.committed(), Index(2));
    assert!(!out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(_))), "{out:?}");
    // Its disk recovers.
    ack(&mut p, 1_750, 20, 2, &mut out);
    assert!(out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(set) if set.len() == 3)), "{out:?}");
}

#[test]
fn the_set_can_shrink_after_a_cancelled_switchover() {
    let (mut p, mut out) = three_in_sync();
    let lease = Lease::bootstrap(&id(1, 1), set(&[1, 2, 3], false), at(5000)).unwrap();
    let mut k = LeaseKeeper::new(at(0), id(1, 1), lease, version(1), at(5000));
    k.poll_request(at(0), true, true).unwrap().unwrap();
    k.handle_answer(at(1), LeaseAnswer::Written(version(2)));
    p.handle_stream_closed(at(10), StreamId(2), &mut out);
    p.handle_timeout(at(700), &mut out);
    let proposed = out
        .iter()
        .find_map(|o| match o {
            PrimaryOutput::ProposeSet(s) => Some(s.clone()),
            _ => None,
        })
        .unwrap();
    k.propose(proposed);
    k.poll_request(at(700), true, true).unwrap().unwrap();
    // Backup 2 reconnects before the response arrives, and is chosen as the successor.
    let mut history = History::default();
    history.extend(Position::new(Epoch(1), Index(1)));
    p.handle_hello(at(800), StreamId(20), &hello(2, 2, history), 0, &mut out);
    p.handle_own_leaving();
    k.hand_over(id(2, 2), [id(1, 1), id(2, 2), id(3, 3)].into());
    k.handle_answer(at(810), LeaseAnswer::Written(version(3)));
    p.handle_outcome(at(810), SwapOutcome::Applied, &mut out);
    let next = k.poll_request(at(820), true, true).unwrap();
    assert!(
        !matches!(&next, Some(LeaseRequest::Swap { lease, .. }) if lease.epoch() > Epoch(1)),
        "2 is not in the set"
    );
    assert!(k.successor().is_none());
    p.handle_staying(); // as the node does
    out.clear();
    p.handle_stream_closed(at(1000), StreamId(3), &mut out);
    for now in (1100..20_000).step_by(100) {
        p.handle_timeout(at(now), &mut out);
    }
    assert!(out.iter().any(|o| matches!(o, PrimaryOutput::ProposeSet(_))), "{out:?}");
}

#[test]
fn an_abandoned_join_does_not_block_restoring_the_lease() {
    let (mut p, mut out) = three_in_sync();
    let mut history = History::default();
    history.extend(Position::new(Epoch(1), Index(1)));
    // The commit stays ahead of backup 4, so that it is awaited but not proposed.
    p.handle_hello(at(10), StreamId(4), &hello(4, 4, history), 0, &mut out);
    p.handle_appended(at(10), &[frame(2, 10, 1)], &mut out);
    p.handle_durable(at(11), Epoch(1), Index(2), &mut out);
    ack(&mut p, 11, 2, 2, &mut out);
    ack(&mut p, 11, 3, 2, &mut out);
    ack(&mut p, 12, 4, 1, &mut out); // awaited; lacks record 2
    p.handle_stream_closed(at(13), StreamId(4), &mut out);
    assert!(p.hears_all(), "4 was never a member");
}

#[test]
fn a_rejected_batch_leaves_the_history_unchanged() {
    let log = RecoveredLog { known_epoch: Epoch(1), ..empty_log() };
    let mut b = Backup::new(at(0), backup_config(false), log);
    let mut out = Vec::new();
    b.handle_connected(at(0));
    b.handle_welcome(at(0), welcome(Resume::After(Index(0))), &mut out).unwrap();
    out.clear();
    let bad = Records { epoch: Epoch(1), committed: Index(0), frames: vec![frame(1, 1, 0), frame(3, 1, 0)] };
    assert!(b.handle_records(at(1), bad, &mut out).is_err());
    assert!(out.is_empty());
    assert_eq!(b.history().last().index, Index(0));
}

#[test]
fn a_snapshot_is_completed_only_when_the_log_reaches_its_floor() {
    let log = RecoveredLog { known_epoch: Epoch(1), ..empty_log() };
    let mut b = Backup::new(at(0), backup_config(false), log);
    let mut out = Vec::new();
    b.handle_connected(at(0));
    b.handle_welcome(at(0), welcome(Resume::Base), &mut out).unwrap();
    let s = Position::new(Epoch(1), Index(5));
    let pieces = [
        BasePiece::Start { sync_point: s, epochs: vec![Position::new(Epoch(1), Index(1))], in_sync: vec![] },
        BasePiece::TopologyEnd,
    ];
    let frames = pieces.iter().map(|p| Frame::base(s, Index(5), p, &mut BytesMut::new())).collect();
    let queues = vec![BacklogQueue { queue: QueueId(Index(2)), messages: 1, bytes: 1 }];
    b.handle_base(at(1), Base { epoch: Epoch(1), sync_id: SyncId(1), sync_point: s, frames, queues }, &mut out)
        .unwrap();
    out.clear();
    // The chunk reflects record 9, but records 6 to 9 have not arrived yet.
    b.handle_backlog(
        at(2),
        Backlog {
            sync_id: SyncId(1),
            queue: QueueId(Index(2)),
            from: BacklogCursor::START,
            next: Index(2).into(),
            as_of: Index(9),
            frames: vec![],
            messages: 0,
            bytes: 0,
            done: true,
        },
        &mut out,
    )
    .unwrap();
    assert!(
        !out.iter().any(|o| matches!(o, BackupOutput::CompleteBase(_))),
        "the journal refuses this and the process ends"
    );
}

#[test]
fn nothing_is_acknowledged_before_its_epoch_is_on_disk() {
    for replicated_only in [false, true] {
        let log = empty_log();
        let config = backup_config(replicated_only);
        let mut b = Backup::new(at(0), config, log);
        let mut out = Vec::new();
        b.handle_connected(at(1));
        let welcome = welcome(Resume::After(Index(0)));
        b.handle_welcome(at(2), welcome, &mut out).unwrap();
        let Some(BackupOutput::Barrier(session)) = out.last().cloned() else { panic!("{out:?}") };
        for frames in [vec![], vec![frame(1, 10, 0)], vec![]] {
            b.handle_records(at(3), Records { epoch: Epoch(1), committed: Index(0), frames }, &mut out).unwrap();
        }
        let acknowledges = |out: &[BackupOutput]| out.iter().any(|o| matches!(o, BackupOutput::Acknowledge(_)));
        assert!(!acknowledges(&out), "the journal has not reported yet: {out:?}");
        b.handle_durable(session, Index(1), &mut out);
        assert!(acknowledges(&out));
    }
}

/// The journal installed a checkpoint of the old log just before it started the new one, and reports that late.
#[test]
fn a_checkpoint_of_the_old_log_is_ignored_during_a_resync() {
    let config = backup_config(false);
    let mut b = Backup::new(at(0), config, RecoveredLog { known_epoch: Epoch(1), ..empty_log() });
    let mut out = Vec::new();
    b.handle_connected(at(0));
    b.handle_welcome(at(0), welcome(Resume::Base), &mut out).unwrap();
    let s = Position::new(Epoch(1), Index(50));
    let pieces = [
        BasePiece::Start { sync_point: s, epochs: vec![Position::new(Epoch(1), Index(1))], in_sync: vec![] },
        BasePiece::TopologyEnd,
    ];
    let frames = pieces.iter().map(|p| Frame::base(s, Index(50), p, &mut BytesMut::new())).collect();
    b.handle_base(at(1), Base { epoch: Epoch(1), sync_id: SyncId(1), sync_point: s, frames, queues: vec![] }, &mut out)
        .unwrap();
    b.handle_log_start(Index(7), Index(20));
    assert_eq!(b.first(), Index(51), "as primary it would offer a follower records that its log does not have");
}

/// Otherwise the log kept for an absent member could fill a small volume and block publishers.
#[test]
fn a_disk_alarm_retains_records_only_for_connected_backups() {
    let (mut p, mut out) = three_in_sync();
    p.handle_appended(at(3), &[frame(2, 10, 1), frame(3, 10, 1)], &mut out);
    ack(&mut p, 5, 2, 3, &mut out);
    assert_eq!((p.retain_from(true), p.retain_from(false)), (Index(2), Index(4)), "3 has acknowledged the first only");
    p.handle_stream_closed(at(10), StreamId(3), &mut out);
    assert_eq!((p.retain_from(true), p.retain_from(false)), (Index(2), Index(4)));
    p.handle_stream_closed(at(10), StreamId(2), &mut out);
    assert_eq!((p.retain_from(true), p.retain_from(false)), (Index(2), Index(u64::MAX)));
}

#[test]
fn nothing_is_retained_for_a_backup_that_can_no_longer_resume() {
    let (mut p, mut out) = three_in_sync();
    p.handle_appended(at(3), &[frame(2, 10, 1), frame(3, 10, 1)], &mut out);
    ack(&mut p, 5, 2, 3, &mut out);
    p.handle_stream_closed(at(10), StreamId(3), &mut out);
    for (first, retained) in [(2, 2), (3, 4)] {
        p.handle_log_start(Index(first));
        assert_eq!(p.retain_from(true), Index(retained));
    }
}

fn unreplicated(index: u64, bytes: usize) -> Frame {
    let Ok(Record::Publish { targets: here, message }) = frame(index, bytes, 0).decode_record() else {
        panic!("it publishes")
    };
    let record = Record::PublishHere { targets: Vec::new(), here, message };
    Frame::record(Position { epoch: Epoch(1), index: Index(index) }, Index(0), &record, &mut BytesMut::new())
}

/// This holds for records from memory and from the journal. Their full size still counts towards pausing publishers.
#[test]
fn unreplicated_messages_are_withheld_but_count_as_unsettled() {
    let (mut p, mut out) = three_in_sync();
    out.clear();
    p.handle_appended(at(3), &[unreplicated(2, 1 << 20), frame(3, 10, 1)], &mut out);
    assert!(p.unsettled_bytes() > 1 << 20);
    p.handle_hello(at(4), StreamId(4), &hello(4, 4, History::default()), 0, &mut out);
    p.handle_log_read(at(5), StreamId(4), Index(1), Ok(vec![frame(1, 10, 0), unreplicated(2, 1 << 20)]), &mut out);
    let mut seen = 0;
    for output in out {
        let PrimaryOutput::Send(_, PrimaryMessage::Records(records)) = output else { continue };
        for sent in records.frames.iter().filter(|sent| sent.position.index == Index(2)) {
            assert_eq!(sent.decode_record(), Ok(Record::Withheld));
            seen += 1;
        }
    }
    assert_eq!(seen, 3, "two that keep pace, and one from the beginning");
    let mut out = Vec::new();
    p.handle_durable(at(6), Epoch(1), Index(3), &mut out);
    [2, 3].iter().for_each(|n| ack(&mut p, 6, *n, 3, &mut out));
    assert_eq!((p.committed(), p.unsettled_bytes()), (Index(3), 0));
}

/// Otherwise the backup would reconnect and ask for the same record forever.
#[test]
fn a_backup_that_lacks_an_unreadable_record_gets_a_snapshot() {
    let resumed = |out: &[PrimaryOutput]| {
        out.iter().find_map(|output| match output {
            PrimaryOutput::Send(_, PrimaryMessage::Welcome(welcome)) => Some(welcome.resume),
            _ => None,
        })
    };
    let (mut p, mut out) = three_in_sync();
    p.handle_appended(at(3), &(2..=8).map(|index| frame(index, 2 << 20, 1)).collect::<Vec<_>>(), &mut out);
    p.handle_durable(at(3), Epoch(1), Index(8), &mut out);
    [2, 3].iter().for_each(|n| ack(&mut p, 4, *n, 8, &mut out));
    let connect = |p: &mut Primary, stream: u64, hello: Hello| {
        let mut out = Vec::new();
        p.handle_hello(at(5), StreamId(stream), &hello, 0, &mut out);
        out
    };
    let asked = |out: &[PrimaryOutput], stream: u64, from: u64| {
        out.contains(&PrimaryOutput::ReadLog(StreamId(stream), Index(from)))
    };

    // After a transient error, the record is read again.
    let out = connect(&mut p, 4, hello(4, 4, History::default()));
    assert!(resumed(&out) == Some(Resume::After(Index(0))) && asked(&out, 4, 1));
    let mut out = Vec::new();
    p.handle_log_read(at(5), StreamId(4), Index(1), Err(LogReadError::Passing("too many open files".into())), &mut out);
    assert!(matches!(&out[..], [PrimaryOutput::Close(StreamId(4), _)]), "{out:?}");
    let out = connect(&mut p, 5, hello(4, 4, History::default()));
    assert!(resumed(&out) == Some(Resume::After(Index(0))) && asked(&out, 5, 1));

    // The first record is readable, and the second is damaged.
    let mut out = Vec::new();
    p.handle_log_read(at(5), StreamId(5), Index(1), Ok(vec![frame(1, 10, 0)]), &mut out);
    assert!(asked(&out, 5, 2), "{out:?}");
    out.clear();
    p.handle_log_read(at(5), StreamId(5), Index(2), Err(LogReadError::Damaged("a bad sector".into())), &mut out);
    assert!(matches!(&out[..], [PrimaryOutput::Close(StreamId(5), _)]), "{out:?}");
    let mut history = History::default();
    history.extend(Position { epoch: Epoch(1), index: Index(1) });
    let out = connect(&mut p, 6, hello(4, 4, history.clone()));
    assert_eq!(resumed(&out), Some(Resume::Base));
    // A backup that has the damaged record needs no snapshot.
    history.extend(Position { epoch: Epoch(1), index: Index(2) });
    let out = connect(&mut p, 7, hello(5, 5, history));
    assert!(resumed(&out) == Some(Resume::After(Index(2))) && asked(&out, 7, 3));

    // A member must leave the set before it gets a snapshot.
    let mut out = connect(&mut p, 8, hello(2, 2, History::default()));
    assert_eq!(resumed(&out), None, "refused");
    p.handle_timeout(at(6), &mut out);
    assert!(out.contains(&PrimaryOutput::ProposeSet(set(&[1, 3], false))), "{out:?}");
}
