//! Selective replication of queues and exchanges: which records backups receive, and which state survives a failover.

use bytes::{Bytes, BytesMut};
use expect_test::expect;
use understudy_core::Command::{TxCommit, TxSelect};
use understudy_core::{Command, Core, Outputs};
use understudy_protocol::FieldValue;
use understudy_record::{
    BasePiece, Epoch, Frame, Identity, Index, Position, ProcessId, QueueId, Record, ReplicaName, Replicate, StoreId,
};

use crate::harness::*;

fn replicate(value: &str) -> Bytes {
    arguments(&[("x-understudy-replicate", text_value(value))])
}

fn declare_as(name: &str, value: &str) -> Command {
    declare_with(name, "durable", replicate(value))
}

fn exchange_as(name: &str, flags: &str, value: &str) -> Command {
    match exchange(name, "fanout", flags) {
        Command::ExchangeDeclare { name, kind, passive, durable, auto_delete, internal, no_wait, .. } => {
            let arguments = replicate(value);
            Command::ExchangeDeclare { name, kind, passive, durable, auto_delete, internal, no_wait, arguments }
        }
        other => other,
    }
}

fn epoch_of(store: u128) -> Record {
    let primary = Identity { name: ReplicaName::new("b"), store: StoreId(store), process: ProcessId(1) };
    Record::EpochStart { primary, in_sync: Vec::new() }
}

/// Starts an epoch and promotes `core`, as the node does.
fn elected(mut core: Core, store: u128, log: &[(Index, Record)]) -> Story {
    let mut out = Outputs::default();
    core.append(epoch_of(store), &mut out);
    core.promote(&mut out);
    core.assert_consistent();
    let mut story = Story::with(core);
    story.log = log.to_vec();
    story.take_outputs(out);
    story
}

/// Store 1 is the primary's. Queues #2 `all`, #3 `configuration`, #4 `none`, all bound to the exchange `x`.
fn three_queues() -> Story {
    let mut story = elected(Core::new(1), 1, &[]);
    story.wait(0).say(
        1,
        1,
        [declare_as("all", "all"), declare_as("conf", "configuration"), declare_as("none", "none")],
    );
    story.say(1, 1, [exchange_as("x", "durable", "all")]);
    story.say(1, 1, ["all", "conf", "none"].map(|queue| bind(queue, "x", ""))).commit().skip();
    story
}

/// Takes the transcript, and formats its records as backups receive them.
fn followed(story: &mut Story) -> String {
    let from = story.take_text().lines().filter(|line| line.starts_with("log ")).count();
    let records = &story.log[story.log.len() - from..];
    records.iter().map(|(index, record)| format!("{index} {}\n", describe_record(&as_followed(record)))).collect()
}

#[test]
fn messages_for_unreplicated_queues_stay_in_the_primary_s_log() {
    let mut story = three_queues();
    story.say(1, 1, [publish_to("x", "", "1"), persistent("conf", "2"), publish("none", "3"), publish("all", "4")]);
    story.commit().say(
        1,
        1,
        [get("conf", ""), get("conf", ""), get("none", "no-ack"), get("none", ""), get("all", "")],
    );
    story.say(1, 1, [ack(1), nack(2, false, true), ack(5)]).commit().say(1, 1, [purge("conf"), purge("all")]).commit();
    expect![[r#"
        10 publish '1' to #3 here #4 #5
        11 publish '2' to here #4 persistent
        12 publish '3' to here #5
        13 publish '4' to #3
        14 mark #4 up to 10
        15 mark #4 up to 11
        16 mark #5 up to 10
        17 mark #5 up to 12
        18 mark #3 up to 10
        19 dequeue 10 from #3
        20 dequeue 10 from #4 here
        21 requeue 11 in #4 here
        22 dequeue 10 from #5 here
        23 purge #4 here up to 22 except []
        24 purge #3 up to 23 except []
    "#]]
    .assert_eq(&records_text(&story.log[9..]));
    expect![[r#"
        10 publish '1' to #3
        11 withheld
        12 withheld
        13 publish '4' to #3
        14 mark #4 up to 10
        15 mark #4 up to 11
        16 mark #5 up to 10
        17 mark #5 up to 12
        18 mark #3 up to 10
        19 dequeue 10 from #3
        20 withheld
        21 withheld
        22 withheld
        23 withheld
        24 purge #3 up to 23 except []
    "#]]
    .assert_eq(&followed(&mut story));
    let follower = story.replica();
    assert_eq!(follower.replicated_text(), story.core.replicated_text());
    assert_eq!(story.own().own_text(), story.core.own_text());
    follower.assert_consistent();
}

fn records_text(log: &[(Index, Record)]) -> String {
    log.iter().map(|(index, record)| format!("{index} {}\n", describe_record(record))).collect()
}

#[test]
fn a_failover_empties_or_deletes_unreplicated_queues_on_every_replica() {
    let mut story = three_queues();
    story.say(1, 1, [exchange_as("y", "", "none"), exchange_as("z", "auto-delete", "configuration")]);
    story.say(1, 1, [bind("all", "y", ""), bind("conf", "z", ""), bind_exchange("y", "z", "")]);
    story.say(1, 1, [publish_to("x", "", "1"), publish("none", "2")]).commit();
    let mut next = elected(story.replica(), 2, &[]);
    next.read_from(&story);
    next.expect(expect![[r#"
        log 17 epoch start
        log 18 purge #4 up to 17 except []
        log 19 delete queue #5
        log 20 delete exchange y
    "#]]);
    next.commit().skip();
    next.say(1, 1, ["all", "conf", "none"].map(|queue| declare_with(queue, "passive", Bytes::new())));
    next.expect(expect![[r#"
        1/1 > queue.declare-ok all, 1 messages, 0 consumers
        1/1 > queue.declare-ok conf, 0 messages, 0 consumers
        1/1 > channel.close 404 NOT_FOUND - no queue 'none' in vhost '/' (50,10)
    "#]]);
    next.say(1, 2, [publish_to("x", "", "still bound"), get("conf", ""), get("all", ""), get("all", "")]).commit();
    next.expect(expect![[r#"
        log 21 publish 'still bound' to #3 here #4
        log 22 mark #4 up to 21
        log 23 mark #3 up to 15
        log 24 mark #3 up to 21
        committed 24, confirmable 24
        1/2 > get-ok 1: 'still bound', 0 left
        1/2 > get-ok 2: '1', 1 left
        1/2 > get-ok 3: 'still bound', 0 left
    "#]]);
    // The old primary becomes a backup, and loses its unreplicated messages too.
    let mut old = story.own();
    assert_eq!(old.queues().iter().map(|(_, messages, _)| *messages).collect::<Vec<_>>(), [1, 1, 2]);
    next.log.iter().for_each(|(index, record)| old.apply(*index, &as_followed(record)).unwrap());
    assert_eq!(old.replicated_text(), next.core.replicated_text());
    assert_eq!(old.queues().iter().map(|(_, messages, _)| *messages).collect::<Vec<_>>(), [2, 0]);
    old.assert_consistent();
}

/// The primary restarts once from its log and once from a checkpoint.
#[test]
fn unreplicated_messages_survive_a_restart_unless_another_store_was_primary() {
    let mut story = three_queues();
    story.say(1, 1, [publish_to("x", "", "1"), publish("none", "2")]).commit();
    let checkpoint = checkpoint(&story.core, story.core.last_index());
    let mut recovered = Core::new(4);
    checkpoint.into_iter().for_each(|piece| recovered.apply_base(piece).unwrap());
    for core in [story.own(), recovered] {
        let log = story.log.clone();
        let mut again = elected(core, 1, &log);
        assert_eq!(again.take_text(), format!("log {} epoch start\n", log.len() + 1));
        assert_eq!(again.core.queues().iter().map(|(_, messages, _)| *messages).collect::<Vec<_>>(), [1, 1, 2]);
        // The messages are lost if another store is the primary in between.
        let mut core = again.own();
        let mut other = elected(again.replica(), 2, &[]);
        other.commit();
        other.log.iter().for_each(|(index, record)| core.apply(*index, &as_followed(record)).unwrap());
        let mut last = elected(core, 1, &[]);
        assert_eq!(last.take_text(), "log 16 epoch start\nlog 17 purge #4 up to 16 except []\n");
    }
}

#[test]
fn a_transaction_is_atomic_across_replicated_and_unreplicated_queues() {
    let mut story = three_queues();
    story.say(2, 1, [publish("none", "in"), publish("all", "in")]).commit();
    story.say(1, 1, [TxSelect, get("none", ""), get("all", "")]).skip();
    story.say(1, 1, [ack(1), nack(2, false, true), publish_to("x", "", "1"), publish("none", "2"), TxCommit]);
    story.say(1, 1, [part("part"), publish("none", "rest"), part("part"), publish("all", "rest"), TxCommit]);
    story.say(1, 1, [part("part"), publish("conf", "alone"), TxCommit]);
    let written = story.take_text();
    let first = story.log.len() - written.lines().count();
    expect![[r#"
        log 14 staged '1' for #3 here #4 #5
        log 15 staged '2' for here #5
        log 16 transaction of 2 staged, requeue 11 in #3, dequeue 10 from #5
        log 17 part 'part'
        log 18 part 'part'
        log 19 staged [17] 'rest' for here #5
        log 20 staged [18] 'rest' for #3
        log 21 transaction of 2 staged
        log 22 part 'part'
        log 23 publish [22] 'alone' to here #4
    "#]]
    .assert_eq(&written);
    expect![[r#"
        14 staged '1' for #3
        15 staged '' for 
        16 transaction of 2 staged, requeue 11 in #3, dequeue 10 from #5
        17 part 'part'
        18 part 'part'
        19 staged [17] '' for 
        20 staged [18] 'rest' for #3
        21 transaction of 2 staged
        22 part 'part'
        23 discard 22
    "#]]
    .assert_eq(&records_text(&story.log[first..].iter().map(|(i, r)| (*i, as_followed(r))).collect::<Vec<_>>()));
    let mut follower = story.replica();
    assert_eq!(follower.replicated_text(), story.core.replicated_text());
    assert_eq!(story.own().own_text(), story.core.own_text());
    follower.assert_consistent();
    assert_eq!((follower.parts(), follower.unclaimed_parts().len()), (1, 0), "only those of the replicated message");
}

#[test]
fn unreplicated_messages_are_in_a_checkpoint_but_not_in_a_full_resync() {
    let mut story = three_queues();
    story.say(1, 1, [publish_to("x", "", "1"), publish("none", "2")]).commit();
    let sync_point = story.core.begin_sync();
    let sizes = |queues: Vec<(QueueId, u64, u64)>| queues.iter().map(|(_, n, _)| *n).collect::<Vec<_>>();
    assert_eq!(sizes(story.core.backlogs()), [1, 0, 0]);
    assert_eq!(sizes(story.core.queues()), [1, 1, 2]);
    let mut follower = Core::new(2);
    let start = BasePiece::Start { sync_point: Position::new(Epoch(1), sync_point), epochs: vec![], in_sync: vec![] };
    follower.apply_base(start).unwrap();
    story.core.snapshot_topology().into_iter().for_each(|piece| follower.apply_base(piece).unwrap());
    follower.apply_base(BasePiece::TopologyEnd).unwrap();
    for (queue, ..) in story.core.backlogs() {
        let chunk = story.core.backlog_chunk(queue, sync_point.next(), sync_point, 1000, 100);
        for message in chunk.messages() {
            let (index, message) = (message.index, (**message.message.as_ref().unwrap()).clone());
            follower
                .apply_base(BasePiece::Message { queue, index, delivery_count: 0, expires_ms: 0, message })
                .unwrap();
        }
        assert!(chunk.done);
        follower.apply_base(BasePiece::QueueDone { queue }).unwrap();
    }
    follower.apply_base(BasePiece::End { floor: sync_point }).unwrap();
    assert_eq!(follower.replicated_text(), story.core.replicated_text());
    assert_eq!(sizes(follower.queues()), [1, 0, 0]);
}

#[test]
fn unreplicated_messages_cause_little_replication_traffic() {
    let mut story = three_queues();
    let before = story.log.len();
    let body = "x".repeat(1000);
    story.say(1, 1, (0..100).map(|_| persistent("conf", &body))).commit();
    story.say(1, 1, [consume("conf", "c", "no-ack")]).commit();
    let (mut own, mut sent) = (0, 0);
    for (index, record) in &story.log[before..] {
        let position = Position::new(Epoch(1), *index);
        let frame = Frame::record(position, Index(0), record, &mut BytesMut::new());
        own += frame.len();
        sent += frame.for_followers().unwrap().len();
    }
    assert!(sent * 20 < own && own > 100_000, "{sent} of {own} bytes");
}

#[test]
fn exclusive_queues_are_never_replicated_and_others_use_the_cluster_default() {
    let mut story = elected(Core::new(1), 1, &[]);
    let spec = |story: &Story| match &story.log.last().unwrap().1 {
        Record::QueueDeclare(spec) => spec.replicate,
        Record::ExchangeDeclare(spec) => spec.replicate,
        other => panic!("{other:?}"),
    };
    story.wait(0).say(1, 1, [declare("mine", "exclusive")]);
    assert_eq!(spec(&story), Replicate::Nothing);
    story.say(1, 1, [declare_with("mine too", "exclusive", replicate("all"))]);
    assert_eq!(spec(&story), Replicate::Nothing);
    story.say(1, 1, [declare("a", "")]);
    assert_eq!(spec(&story), Replicate::All);
    story.core.set_default_replication(Replicate::Configuration);
    story.say(1, 1, [declare("b", "")]);
    assert_eq!(spec(&story), Replicate::Configuration);
    story.say(1, 1, [exchange("x", "fanout", "")]);
    assert_eq!(spec(&story), Replicate::Configuration);
    story.say(1, 1, [declare_as("c", "all")]);
    assert_eq!(spec(&story), Replicate::All);
    // A declaration without the argument matches the existing queue, whichever default it was created with.
    story.commit().skip().say(1, 1, [declare("a", ""), declare("b", "")]).expect(expect![[r#"
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
        1/1 > queue.declare-ok b, 0 messages, 0 consumers
    "#]]);
}

#[test]
fn the_argument_is_checked_and_compared() {
    let mut story = three_queues();
    let number = arguments(&[("x-understudy-replicate", FieldValue::I32(1))]);
    story.say(1, 1, [declare_as("q", "some")]).say(1, 2, [declare_with("q", "", number)]);
    story.say(1, 3, [exchange_as("e", "", "everything")]);
    story.say(1, 4, [declare_as("conf", "all")]).say(1, 5, [declare("conf", "durable")]);
    story.say(1, 6, [declare_as("conf", "configuration")]).say(1, 7, [exchange_as("x", "durable", "none")]);
    story.commit().expect(expect![[r#"
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-understudy-replicate' for queue 'q' in vhost '/': 'some'; expected all, configuration or none (50,10)
        1/2 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-understudy-replicate' for queue 'q' in vhost '/': type signedint; expected all, configuration or none (50,10)
        1/3 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-understudy-replicate' for exchange 'e' in vhost '/': 'everything'; expected all, configuration or none (40,10)
        1/4 > channel.close 406 PRECONDITION_FAILED - inequivalent arg 'x-understudy-replicate' for queue 'conf' in vhost '/': received 'all' but current is 'configuration' (50,10)
        1/5 > channel.close 406 PRECONDITION_FAILED - inequivalent arg 'x-understudy-replicate' for queue 'conf' in vhost '/': received none but current is the value 'configuration' of type 'longstr' (50,10)
        1/6 > queue.declare-ok conf, 0 messages, 0 consumers
        1/7 > channel.close 406 PRECONDITION_FAILED - inequivalent arg 'x-understudy-replicate' for exchange 'x' in vhost '/': received 'none' but current is 'all' (40,10)
        committed 9, confirmable 9
    "#]]);
}
