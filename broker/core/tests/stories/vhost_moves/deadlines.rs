//! The deadlines of messages and the deduplication keys of queues in a move.

use understudy_core::{
    AdminCommand, Command, Core, Outputs, TRANSFER_BATCH_MESSAGES, TransferRecord, TransferRequest, TransferStep,
};
use understudy_protocol::{FieldTable, FieldValue};
use understudy_record::{Admin, Index, Record, VhostId};

use super::{Pair, dead_letters_to, drain, pair, receive, size, with_headers};
use crate::harness::*;

#[test]
fn deadlines_are_kept_and_the_copy_expires_nothing() {
    let mut pair = pair();
    let ttl = dead_letters_to("out", &[("x-message-ttl", 1000_i32.into())]);
    let delays = exchange_with("x", "x-delayed-message", "", arguments(&[("x-delayed-type", text_value("fanout"))]));
    pair.a.say(
        1,
        1,
        [declare("out", ""), declare_with("timed", "", ttl), delays, bind("out", "x", ""), publish("timed", "early")],
    );
    pair.wait(600);
    pair.a.say(
        1,
        1,
        [publish("timed", "expired"), with_headers("x", "", "delayed", FieldTable::new().with("x-delay", 1200_i32))],
    );
    pair.start().steps(2);
    pair.wait(500);
    pair.finish();
    assert_eq!(drain(&mut pair.b, "out"), ["early"]);
    for (ms, due) in [(450, vec![]), (100, vec!["expired"]), (100, vec![]), (100, vec!["delayed"])] {
        pair.wait(ms);
        assert_eq!(drain(&mut pair.b, "out"), due);
    }
}

#[test]
fn the_copy_gives_no_message_a_deadline_and_revives_no_key() {
    let mut pair = pair();
    let keys = arguments(&[
        ("x-message-deduplication", true.into()),
        ("x-cache-size", 9_i32.into()),
        ("x-cache-ttl", 1000_i32.into()),
    ]);
    let keyed = |body| with_headers("", "q", body, FieldTable::new().with("x-deduplication-header", "k"));
    pair.a.say(1, 1, [declare_with("q", "durable", keys), keyed("old")]);
    pair.wait(2000);
    for set in [&mut pair.a, &mut pair.b] {
        set.administer([policy("later", "q", 0, &[("message-ttl", 100_i32.into())])]);
    }
    pair.start().finish();
    pair.wait(200);
    pair.b.say(1, 1, [keyed("new")]);
    assert_eq!(drain(&mut pair.b, "q"), ["old", "new"]);
}

fn cached(size: i32, more: &[(&str, FieldValue)]) -> Command {
    let own = [("x-message-deduplication", true.into()), ("x-cache-size", size.into())];
    declare_with("q", "durable", arguments(&[&own[..], more].concat()))
}

/// Its key is its body.
fn keyed(body: &str) -> Command {
    with_headers("", "q", body, FieldTable::new().with("x-deduplication-header", body))
}

/// Publishes each key, and returns those that were not duplicates.
fn accepted(story: &mut Story, keys: &[&str]) -> Vec<String> {
    story.say(1, 1, keys.iter().map(|key| keyed(key)));
    drain(story, "q")
}

#[test]
fn a_queue_keeps_its_cache_in_order_through_moves_and_a_failover() {
    let mut pair = pair();
    pair.a.say(1, 1, [cached(4, &[]), keyed("evicted"), keyed("one"), keyed("two")]);
    pair.a.say(1, 1, [get("q", "no-ack"), get("q", ""), get("q", "no-ack")]);
    pair.start().steps(2);
    pair.a.say(1, 1, [keyed("three"), keyed("four")]).say(1, 1, [get("q", "no-ack")]);
    pair.finish();
    assert_eq!(size(&pair.b), (1, 2));

    // The sets swap their names, and the virtual host moves on to a new one.
    let mut pair = Pair { a: pair.b, ..super::pair() };
    pair.start().finish();
    let mut last = pair.b.taken_over_by(pair.b.replica());
    last.say(1, 1, ["one", "two", "three", "four"].map(keyed));
    assert_eq!(drain(&mut last, "q"), ["one", "four"]);
    assert_eq!(accepted(&mut last, &["evicted"]), ["evicted"]);
    assert_eq!(accepted(&mut last, &["two", "three", "four", "one"]), ["one"]);
    assert_eq!(accepted(&mut last, &["three", "four", "two"]), ["two"]);
}

#[test]
fn a_large_cache_is_copied_in_batches_before_the_pause() {
    let (mut pair, count) = (pair(), TRANSFER_BATCH_MESSAGES + 1);
    pair.a.say(1, 1, [cached(10_000, &[])]).say(1, 1, (0..count).map(|number| keyed(&number.to_string())));
    pair.a.say(1, 1, [purge("q")]).skip();
    pair.start().steps(3);
    assert!(pair.a.core.serves(&short("/")));
    pair.finish();
    assert_eq!(accepted(&mut pair.b, &["0", &(count - 1).to_string(), "new"]), ["new"]);
}

#[test]
fn keys_expire_when_they_would_have_at_the_source() {
    let ttl = |ms: i32| policy("ttl", "q", 0, &[("message-ttl", ms.into())]);
    // The policy at the publish, and at the move.
    for (before, after) in [(None, None), (Some(5000), Some(5000)), (None, Some(5000)), (Some(5000), None)] {
        let mut pair = pair();
        pair.a.administer(before.map(ttl)).say(1, 1, [cached(9, &[("x-cache-ttl", 1000_i32.into())])]);
        pair.a.say(1, 1, [keyed("consumed"), keyed("queued")]).say(1, 1, [get("q", "no-ack")]);
        pair.wait(600);
        pair.a.administer([after.map_or(clear_policy("ttl"), ttl)]);
        pair.b.administer(after.map(ttl));
        pair.start().finish();
        assert_eq!(drain(&mut pair.b, "q"), ["queued"]);
        pair.wait(399);
        assert!(accepted(&mut pair.b, &["consumed", "queued"]).is_empty(), "{before:?} {after:?}");
        pair.wait(1);
        assert_eq!(accepted(&mut pair.b, &["consumed", "queued"]).len(), 2, "{before:?} {after:?}");
    }
}

#[test]
fn a_key_whose_message_is_missing_ends_the_attempt() {
    let mut pair = pair();
    pair.a.say(1, 1, [cached(9, &[])]);
    let declared = pair.start().steps(1).step().unwrap();
    let records = [(7, Vec::new()), (0, Vec::new())].map(|(index, marks)| TransferRecord {
        index: Index(index),
        expires_ms: 0,
        record: Record::Marks { marks },
    });
    let request = TransferRequest { step: TransferStep::Records(records.into()), ..declared };
    assert!(receive(&mut pair.b, request).unwrap_err().contains("deduplication key"));
}

/// `q` has a message that expires in 1000 ms under a policy that no longer exists, and a later one without a deadline.
fn with_removed_ttl() -> Pair {
    let mut pair = pair();
    pair.a.administer([policy("ttl", "^q", 0, &[("message-ttl", 1000_i32.into())])]);
    pair.a.say(1, 1, [declare("out", ""), declare_with("q", "", dead_letters_to("out", &[])), publish("q", "timed")]);
    pair.a.administer([clear_policy("ttl")]).say(1, 1, [publish("q", "lasting")]);
    pair
}

#[test]
fn a_deadline_outlives_its_policy() {
    let mut pair = with_removed_ttl();
    pair.wait(600);
    pair.start().finish();
    for (ms, due) in [(350, vec![]), (100, vec!["timed"]), (1_000_000, vec![])] {
        pair.wait(ms);
        assert_eq!(drain(&mut pair.b, "out"), due);
    }
    assert_eq!(drain(&mut pair.b, "q"), ["lasting"]);
}

/// Below cluster version 6, the target had this policy during each step.
#[test]
fn a_new_primary_removes_the_policy_of_an_interrupted_step() {
    let (mut pair, mut out) = (with_removed_ttl(), Outputs::default());
    pair.start().steps(2);
    let AdminCommand::SetPolicy { policy, .. } = policy("amq.understudy.move", "", 0, &[("message-ttl", 9.into())])
    else {
        unreachable!()
    };
    pair.b.core.append(Record::Admin(Admin::PolicyPut { vhost: VhostId::DEFAULT, operator: true, policy }), &mut out);
    pair.b.take_outputs(out);
    let has_policy = |core: &Core| core.replicated_text().contains("amq.understudy.move");
    assert!(has_policy(&pair.b.replica()) && !has_policy(&pair.b.taken_over_by(pair.b.replica()).core));
}

/// Below cluster version 6, the target logged a key's stand-in as a message.
#[test]
fn a_key_that_is_stored_as_its_stand_in_is_known_and_moves_on() {
    let [mut first, mut old] = [pair(), pair()];
    first.a.say(1, 1, [cached(9, &[]), keyed("consumed"), purge("q")]);
    let TransferStep::Records(records) = first.start().steps(1).step().unwrap().step else { panic!("no records") };
    let stand_in = records.into_iter().map(|it| it.record).find(|it| matches!(it, Record::Publish { .. })).unwrap();
    old.a.say(1, 1, [cached(9, &[])]);
    let mut out = Outputs::default();
    old.a.core.append(Record::Time { wall_ms: 0 }, &mut out);
    old.a.core.append(stand_in, &mut out);
    old.a.take_outputs(out);
    old.a.commit().say(1, 1, [purge("q")]);
    assert_eq!(accepted(&mut old.a, &["consumed", "second"]), ["second"]);
    old.start().finish();
    assert_eq!(accepted(&mut old.b, &["consumed", "second", "third"]), ["third"]);
}

#[test]
fn a_move_logs_only_true_times_and_real_messages() {
    let mut pair = pair();
    pair.a.administer([policy("ttl", "^q", 0, &[("message-ttl", 1000_i32.into())])]);
    pair.a.say(1, 1, [cached(9, &[]), keyed("consumed"), keyed("queued")]).say(1, 1, [get("q", "no-ack")]);
    pair.wait(600);
    pair.start().finish();
    let kinds: [fn(&Record) -> bool; 4] = [
        |it| matches!(it, Record::Time { wall_ms } if *wall_ms != 1_000_600),
        |it| matches!(it, Record::Admin(Admin::PolicyPut { .. })),
        |it| matches!(it, Record::Publish { message, .. } if message.body.is_empty()),
        |it| matches!(it, Record::Deadlines { .. }),
    ];
    assert_eq!(kinds.map(|is_kind| pair.b.log.iter().any(|(_, record)| is_kind(record))), [false, false, false, true]);
}

#[test]
fn a_key_survives_any_number_of_moves() {
    let mut pair = pair();
    pair.a.say(1, 1, [cached(9, &[]), keyed("consumed"), purge("q")]);
    for _ in 0..20 {
        pair.start().finish();
        pair = Pair { a: pair.b, ..super::pair() };
    }
    assert_eq!(accepted(&mut pair.a, &["consumed", "new"]), ["new"]);
}

#[test]
fn the_moved_keys_of_an_unreplicated_queue_stay_on_the_primary() {
    let mut pair = pair();
    let queue = cached(9, &[("x-understudy-replicate", text_value("configuration"))]);
    pair.a.say(1, 1, [queue, keyed("consumed"), purge("q"), keyed("queued")]);
    pair.start().finish();
    assert_eq!([pair.b.own(), pair.b.replica()].map(|core| core.remembered_keys()), [2, 0]);
}

#[test]
fn no_checkpoint_separates_deadlines_from_their_message() {
    let mut pair = with_removed_ttl();
    pair.start().steps(2);
    let sets_deadlines = |record: &Record| matches!(record, Record::Deadlines { .. });
    let index = pair.b.log.iter().find(|(_, record)| sets_deadlines(record)).unwrap().0;
    assert_eq!([index, index.next()].map(|last| pair.b.replica_at(last).is_amid_transaction()), [true, false]);
    assert!(!pair.b.taken_over_by(pair.b.replica_at(index)).core.is_amid_transaction());
}

#[test]
fn the_evicted_key_of_a_queued_message_stays_evicted() {
    let mut pair = pair();
    let headers = |key: &str| FieldTable::new().with("x-deduplication-header", key).with("x-cache-ttl", 100_i32);
    pair.a.say(1, 1, [cached(2, &[]), keyed("evicted")]).say(1, 1, [get("q", "")]);
    pair.a.say(1, 1, ["one", "two"].map(|key| with_headers("", "q", key, headers(key))));
    pair.wait(200);
    assert_eq!(accepted(&mut pair.a, &["last"]), ["one", "two", "last"]);
    pair.start().finish();
    assert_eq!(drain(&mut pair.b, "q"), ["evicted"]);
    assert_eq!(accepted(&mut pair.b, &["evicted", "last"]), ["evicted"]);
}
