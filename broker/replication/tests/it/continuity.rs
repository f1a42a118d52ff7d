//! Rule 9: how a primary treats a backup whose log is foreign, rolled back, or ahead of its own.

use understudy_election::Continuity;
use understudy_record::{Epoch, Index, LogId, Position};
use understudy_replication::{Hello, History, OwnLog, Primary, PrimaryMessage, PrimaryOutput, StreamId};

use crate::fixtures::{ack, at, config, frame, hello, set, three_in_sync};

const OURS: LogId = LogId(1);

fn log_to(last: u64) -> History {
    History::new(vec![Position::new(Epoch(1), Index(1))], Index(last)).unwrap()
}

/// The response to `hello` from the primary of epoch 3, which was elected with 10 records.
fn answer(since: u64, hello: &Hello) -> Vec<PrimaryOutput> {
    let log = OwnLog { history: log_to(10).with_log_id(Some(OURS)), first: Index(1), durable: Index(10) };
    let mut primary = Primary::new(at(0), config(false), Epoch(3), log, set(&[1], false));
    primary.set_continuity(Continuity { since: Epoch(since), committed: Position::default(), log_id: Some(OURS) });
    let mut out = Vec::new();
    primary.handle_durable(at(0), Epoch(3), Index(10), &mut out);
    primary.handle_hello(at(1), StreamId(2), hello, 0, &mut out);
    out
}

fn kinds(out: &[PrimaryOutput]) -> Vec<&'static str> {
    let kind = |output: &PrimaryOutput| match output {
        PrimaryOutput::Send(_, PrimaryMessage::LogId(_)) => Some("log id"),
        PrimaryOutput::Send(_, PrimaryMessage::Welcome(_)) => Some("welcome"),
        PrimaryOutput::Send(_, PrimaryMessage::Refusal(_)) => Some("refusal"),
        PrimaryOutput::GiveWay(_) => Some("give way"),
        PrimaryOutput::Demote { .. } => Some("demote"),
        _ => None,
    };
    out.iter().filter_map(kind).collect()
}

#[test]
fn the_log_id_is_checked_before_the_epoch() {
    let foreign = log_to(5).with_log_id(Some(LogId(2)));
    for epoch in [Epoch(1), Epoch(9)] {
        assert_eq!(kinds(&answer(1, &Hello { epoch, ..hello(2, 2, foreign.clone()) })), ["log id", "refusal"]);
    }
    for history in [log_to(5).with_log_id(Some(OURS)), log_to(5), History::default().with_log_id(Some(LogId(2)))] {
        assert_eq!(kinds(&answer(1, &hello(2, 2, history))), ["log id", "welcome"]);
    }
}

#[test]
fn committed_records_are_given_up_only_after_a_forced_election() {
    let ahead = |committed| hello(2, 2, log_to(20).with_log_id(Some(OURS)).with_committed(Index(committed)));
    assert_eq!(kinds(&answer(1, &ahead(11))), ["refusal", "give way"]);
    assert_eq!(kinds(&answer(1, &ahead(10))), ["log id", "welcome"], "an uncommitted tail is cut");
    assert_eq!(kinds(&answer(2, &ahead(11))), ["log id", "welcome"], "epoch 2 was forced");
    let unidentified = hello(2, 2, log_to(20).with_committed(Index(11)));
    assert_eq!(kinds(&answer(1, &unidentified)), ["log id", "welcome"], "it may be another cluster's log");
}

#[test]
fn acknowledgements_from_before_a_rollback_do_not_count() {
    let (mut primary, mut out) = three_in_sync();
    primary.handle_appended(at(3), &[frame(2, 10, 1)], &mut out);
    ack(&mut primary, 4, 2, 2, &mut out);
    ack(&mut primary, 4, 3, 2, &mut out);
    primary.handle_hello(at(5), StreamId(4), &hello(2, 7, log_to(1)), 0, &mut out);
    primary.handle_durable(at(6), Epoch(1), Index(2), &mut out);
    assert_eq!(primary.committed(), Index(1));
    ack(&mut primary, 7, 4, 2, &mut out);
    assert_eq!(primary.committed(), Index(2));
}

#[test]
fn a_member_that_lacks_committed_records_is_refused_until_it_has_left_the_set() {
    let (mut primary, _) = three_in_sync();
    let mut out = Vec::new();
    for stream in [4, 5] {
        primary.handle_hello(at(5), StreamId(stream), &hello(2, 7, History::default()), 0, &mut out);
    }
    primary.handle_timeout(at(5), &mut out);
    assert_eq!(kinds(&out), ["refusal", "refusal"]);
    assert!(out.contains(&PrimaryOutput::ProposeSet(set(&[1, 3], false))), "{out:?}");
}
