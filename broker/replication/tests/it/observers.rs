//! Rule 10: what an observer is sent, and that it never counts.

use understudy_record::*;
use understudy_replication::*;

use crate::fixtures::{ack, at, frame, hello, id, set, three_in_sync};

const OBSERVER: StreamId = StreamId(9);

/// The hello of an observer that has the same name as the backup `r2`, and the records up to `last`.
fn observer(store: u128, last: u64) -> Hello {
    let starts = (last > 0).then(|| Position::new(Epoch(1), Index(1))).into_iter().collect();
    let history = History::new(starts, Index(last)).unwrap();
    Hello { follower: Identity { store: StoreId(store), ..id(2, 9) }, ..hello(2, 9, history) }
}

fn connect(primary: &mut Primary, stream: StreamId, hello: &Hello) -> Vec<PrimaryOutput> {
    let mut out = Vec::new();
    primary.handle_observer_hello(at(3), stream, hello, 0, &mut out);
    out
}

/// Appends a record, which is then durable on the primary only.
fn append(primary: &mut Primary, index: u64) -> Vec<PrimaryOutput> {
    let mut out = Vec::new();
    primary.handle_appended(at(4), &[frame(index, 1000, 1)], &mut out);
    primary.handle_durable(at(4), Epoch(1), Index(index), &mut out);
    out
}

fn commit(primary: &mut Primary, index: u64) -> Vec<PrimaryOutput> {
    let mut out = Vec::new();
    [2, 3].into_iter().for_each(|backup| ack(primary, 5, backup, index, &mut out));
    assert_eq!(primary.committed(), Index(index));
    out
}

fn sent(out: &[PrimaryOutput]) -> Vec<String> {
    let describe = |output: &PrimaryOutput| match output {
        PrimaryOutput::Send(OBSERVER, PrimaryMessage::Records(records)) => {
            Some(format!("records {:?}", records.frames.iter().map(|frame| frame.position.index.0).collect::<Vec<_>>()))
        }
        PrimaryOutput::Send(OBSERVER, PrimaryMessage::Base(base)) => Some(format!("snapshot {}", base.sync_point)),
        PrimaryOutput::Send(OBSERVER, PrimaryMessage::Refusal(refusal)) => Some(refusal.reason.clone()),
        _ => None,
    };
    out.iter().filter_map(describe).collect()
}

fn snapshot_requests(out: &[PrimaryOutput]) -> Vec<SyncId> {
    out.iter().filter_map(|output| if let PrimaryOutput::TakeBase(_, id) = output { Some(*id) } else { None }).collect()
}

#[test]
fn an_observer_gets_only_confirmable_records_and_nothing_waits_for_it() {
    let (mut primary, _) = three_in_sync();
    connect(&mut primary, OBSERVER, &observer(90, 1));
    assert_eq!(sent(&[append(&mut primary, 2), append(&mut primary, 3)].concat()), [""; 0]);
    assert_eq!(sent(&commit(&mut primary, 2)), ["records [2]"]);
    primary.set_min_in_sync(at(5), 4, &mut Vec::new());
    assert_eq!(sent(&commit(&mut primary, 3)), [""; 0]);

    let mut out = Vec::new();
    let from_the_future = Acknowledge { epoch: Epoch(7), durable: Index(2), received: Index(2) };
    primary.handle_observer_acknowledge(at(6), OBSERVER, from_the_future, &mut out);
    assert_eq!(out, []);
    assert_eq!((primary.in_force(), primary.followers().count()), (&set(&[1, 2, 3], false), 2));
}

#[test]
fn a_snapshot_waits_until_its_position_is_confirmable() {
    let (mut primary, _) = three_in_sync();
    append(&mut primary, 2);
    let [sync_id] = snapshot_requests(&connect(&mut primary, OBSERVER, &observer(90, 0)))[..] else {
        panic!("no snapshot")
    };
    let mut out = Vec::new();
    primary.send_base(at(4), OBSERVER, sync_id, Vec::new(), Vec::new(), &mut out);
    append(&mut primary, 3);
    assert_eq!(sent(&out), [""; 0]);
    assert_eq!(sent(&commit(&mut primary, 2)), ["snapshot 1:2"]);
}

#[test]
fn observers_have_their_own_snapshot_slots_and_a_limit() {
    let (mut primary, _) = three_in_sync();
    let started =
        (10..18).map(|n| snapshot_requests(&connect(&mut primary, StreamId(n), &observer(n.into(), 0))).len());
    assert_eq!(started.collect::<Vec<_>>(), [1, 1, 0, 0, 0, 0, 0, 0]);
    assert!(sent(&connect(&mut primary, OBSERVER, &observer(90, 0)))[0].ends_with("which is the limit"));
    let mut out = Vec::new();
    primary.handle_hello(at(4), StreamId(4), &Hello { clean: false, ..hello(4, 4, History::default()) }, 0, &mut out);
    assert_eq!(snapshot_requests(&out).len(), 1);
}

#[test]
fn an_observer_that_is_ahead_is_refused_and_demotes_nobody() {
    for hello in
        [observer(90, 5), Hello { clean: false, ..observer(90, 5) }, Hello { epoch: Epoch(2), ..observer(90, 1) }]
    {
        let out = connect(&mut three_in_sync().0, OBSERVER, &hello);
        assert!(matches!(out[..], [PrimaryOutput::Send(..), PrimaryOutput::Close(OBSERVER, _)]), "{out:?}");
        assert!(sent(&out)[0].starts_with("the source is behind this standby"), "{out:?}");
    }
}

#[test]
fn an_absent_observer_has_a_growing_lag_and_keeps_the_log_except_in_a_disk_alarm() {
    let (mut primary, _) = three_in_sync();
    connect(&mut primary, OBSERVER, &observer(90, 1));
    primary.handle_stream_closed(at(3), OBSERVER, &mut Vec::new());
    append(&mut primary, 2);
    commit(&mut primary, 2);
    let [status] = &primary.observers(at(905)).collect::<Vec<_>>()[..] else { panic!("not one observer") };
    let lag = Lag { records: 1, bytes: frame(2, 1000, 1).len() as u64, age: at(900) };
    assert_eq!((status.is_connected, status.lag), (false, lag));
    assert_eq!([true, false].map(|has_room| primary.retain_from(has_room)), [Index(2), Index(3)]);
}

#[test]
fn a_lag_is_reported_only_if_all_of_it_is_known() {
    let reports = |primary: &mut Primary, now| {
        let mut out = Vec::new();
        primary.handle_timeout(at(now), &mut out);
        let lag = |output| {
            if let PrimaryOutput::Send(stream, PrimaryMessage::Lag(lag)) = output {
                Some((stream, lag.records))
            } else {
                None
            }
        };
        out.into_iter().filter_map(lag).collect::<Vec<_>>()
    };
    let (mut primary, _) = three_in_sync();
    append(&mut primary, 2);
    commit(&mut primary, 2);
    // One lacks a record of unknown age, and the other has no complete log.
    connect(&mut primary, OBSERVER, &observer(90, 1));
    connect(&mut primary, StreamId(10), &Hello { clean: false, ..observer(91, 2) });
    assert_eq!(reports(&mut primary, 500), []);
    let ack = Acknowledge { epoch: Epoch(1), durable: Index(2), received: Index(2) };
    primary.handle_observer_acknowledge(at(600), OBSERVER, ack, &mut Vec::new());
    assert_eq!(reports(&mut primary, 1000), [(OBSERVER, 0)]);
}

#[test]
fn an_isolated_primary_disconnects_its_observers() {
    let (mut primary, mut out) = three_in_sync();
    connect(&mut primary, OBSERVER, &observer(90, 1));
    // Both backups fall silent, and the Lease update gets no answer.
    [2100, 7200, 7210].into_iter().for_each(|now| primary.handle_timeout(at(now), &mut out));
    assert!(
        out.iter().any(|output| matches!(output, PrimaryOutput::Close(OBSERVER, why) if why.contains("isolated"))),
        "{out:?}"
    );
    assert!(sent(&connect(&mut primary, OBSERVER, &observer(90, 1)))[0].contains("isolated"));
}

#[test]
fn a_lack_of_room_is_reported_until_the_observer_writes_again() {
    let (mut primary, _) = three_in_sync();
    let lacks_room = |primary: &Primary| Vec::from_iter(primary.observers(at(6)).map(|it| it.lacks_room));
    connect(&mut primary, OBSERVER, &Hello { lacks_room: true, ..observer(90, 1) });
    append(&mut primary, 2);
    commit(&mut primary, 2);
    for (durable, expected) in [(1, true), (2, false)] {
        let written = Acknowledge { epoch: Epoch(1), durable: Index(durable), received: Index(durable) };
        primary.handle_observer_acknowledge(at(6), OBSERVER, written, &mut Vec::new());
        assert_eq!(lacks_room(&primary), [expected]);
    }
}
