//! Transactions are atomic for clients, on replicas and across crashes.

use expect_test::expect;
use understudy_core::Command::{ChannelClose, TxCommit, TxRollback, TxSelect};
use understudy_core::{
    Command, Core, MAX_OPEN_TRANSACTIONS_BYTES, MAX_TRANSACTION_BYTES, MAX_TRANSACTION_MESSAGES, Outputs, Publish,
};
use understudy_protocol::BasicProperties;
use understudy_record::{Body, Index, QueueId, Record, Settled};

use crate::harness::*;

fn mandatory(queue: &str, body: &str) -> Command {
    publish_with("", queue, body, "mandatory", &BasicProperties::default())
}

fn in_transaction() -> Story {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("b", "durable"), TxSelect]).skip();
    story
}

#[test]
fn publishes_become_visible_together_at_the_commit() {
    let mut story = uncommitted_story();
    story.say(1, 1, [declare("a", ""), declare("b", "durable"), TxSelect]);
    story.say(2, 1, [consume("a", "c", ""), get("b", "")]).commit().skip();
    story.say(1, 1, [publish("a", "1"), persistent("b", "2"), persistent("a", "3")]).expect(expect![[""]]);
    story.say(1, 1, [TxCommit]).expect(expect![[r#"
        log 4 staged '1' for #2
        log 5 staged '2' for #3 persistent
        log 6 staged '3' for #2
        log 7 transaction of 3 staged
        log 8 mark #2 up to 6
    "#]]);
    // A get finds a message whose record is not committed yet, and waits for it.
    story.say(2, 1, [get("b", "")]).expect(expect![[r#"
        log 9 mark #3 up to 5
    "#]]);
    // Nothing is visible until the transaction's last record is committed.
    story.commit_to(6, 6).expect(expect![[r#"
        committed 6, confirmable 6
    "#]]);
    story.commit_to(9, 6).expect(expect![[r#"
        committed 9, confirmable 6
        2/1 > get-ok 1: '2', 0 left
        2/1 > deliver 2 to c: '1'
        2/1 > deliver 3 to c: '3'
    "#]]);
    story.commit_to(9, 7).expect(expect![[r#"
        committed 9, confirmable 7
        1/1 > tx.commit-ok
    "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn the_next_transaction_begins_with_the_commit() {
    let mut story = in_transaction();
    story.say(1, 1, [publish("a", "1"), TxCommit, TxCommit, publish("b", "2"), publish("b", "3"), TxCommit]);
    story.expect(expect![[r#"
        log 4 publish '1' to #2
        log 5 staged '2' for #3
        log 6 staged '3' for #3
        log 7 transaction of 2 staged
        1/1 > tx.commit-ok
        1/1 > tx.commit-ok
        1/1 > tx.commit-ok
    "#]]);
}

#[test]
fn a_rollback_discards_publishes_and_undoes_settlements() {
    let mut story = in_transaction();
    story.say(2, 1, (1..=4).map(|n| publish("a", &n.to_string())));
    story.say(1, 1, [qos(4, false), consume("a", "c", "")]).skip();
    story
        .say(1, 1, [ack(2), nack(3, false, true), publish("b", "never"), part("part"), publish("b", "neither")])
        .expect(expect![[r#"
            log 9 part 'part'
        "#]]);
    // A delivery can be settled only once, even in a transaction, but a rollback makes it unacknowledged again.
    story.say(1, 1, [TxRollback]).expect(expect![[r#"
        log 10 discard 9
        1/1 > tx.rollback-ok
    "#]]);
    assert_eq!(story.core.unclaimed_parts().len(), 0);
    story.say(1, 1, [ack_to(3), nack(4, false, false), TxCommit]).expect(expect![[r#"
        log 11 transaction of 0 staged, dequeue 4 5 6 7 from #2
        1/1 > tx.commit-ok
    "#]]);
    story.say(1, 1, [TxRollback, ChannelClose]).expect(expect![[r#"
        1/1 > tx.rollback-ok
    "#]]);
}

#[test]
fn acks_and_rejects_take_effect_with_the_commit_and_free_the_prefetch_then() {
    let mut story = in_transaction();
    story.say(2, 1, (1..=5).map(|n| publish("a", &n.to_string())));
    story.say(2, 1, [publish("b", "b")]);
    story.say(1, 1, [qos(3, false), consume("a", "c", ""), get("b", "")]).skip();
    story.say(1, 1, [ack(2), nack(3, false, true), nack(4, false, false), ack(1)]).expect(expect![[""]]);
    assert_eq!(story.core.stats().messages_unacked, 4);
    story.say(1, 1, [publish("b", "answer"), TxCommit]).expect(expect![[r#"
        log 12 staged 'answer' for #3
        log 13 transaction of 1 staged, dequeue 4 6 from #2, requeue 5 in #2, dequeue 9 from #3
        1/1 > deliver 5 to c: '2' redelivered x1
        1/1 > deliver 6 to c: '4'
        1/1 > deliver 7 to c: '5'
        1/1 > tx.commit-ok
    "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn a_delivery_is_settled_once_and_recover_leaves_settled_ones_alone() {
    let mut story = in_transaction();
    story.say(2, 1, (1..=3).map(|n| publish("a", &n.to_string()))).say(1, 1, [consume("a", "c", "")]).skip();
    story.say(1, 1, [ack(1), Command::BasicRecover { requeue: true }]).expect(expect![[r#"
        log 8 requeue 5 6 in #2
        1/1 > recover-ok
        1/1 > deliver 4 to c: '2' redelivered x1
        1/1 > deliver 5 to c: '3' redelivered x1
    "#]]);
    // Closing the channel rolls the transaction back and requeues all its deliveries.
    story.say(1, 1, [publish("b", "lost"), ack(1)]).expect(expect![[r#"
        log 9 requeue 5 6 4 in #2
        1/1 > channel.close 406 PRECONDITION_FAILED - unknown delivery tag 1 (60,80)
    "#]]);
    story.say(2, 1, [get("a", ""), get("b", "")]).expect(expect![[r#"
        2/1 > get-ok 1: '1' redelivered x1, 2 left
        2/1 > get-empty
    "#]]);
}

#[test]
fn closing_the_connection_rolls_back() {
    let mut story = in_transaction();
    story.say(1, 1, [publish("a", "1"), part("part"), publish("a", "2"), part("cut off")]).close_connection(1);
    story.expect(expect![[r#"
        log 4 part 'part'
        log 5 part 'cut off'
        log 6 discard 5
        log 7 discard 4
    "#]]);
    assert_eq!(story.core.transaction_bytes(), 0);
}

/// As in RabbitMQ, a message goes to the queues that matched at its publish, except those deleted since then.
#[test]
fn routing_happens_at_the_publish_and_returns_are_sent_at_the_commit() {
    let mut story = in_transaction();
    story.say(1, 1, [publish_to("x", "", "nowhere")]).expect(expect![[r#"
        1/1 > channel.close 404 NOT_FOUND - no exchange 'x' in vhost '/' (60,40)
    "#]]);
    story.say(1, 1, [TxSelect, mandatory("c", "early"), publish("c", "early too"), mandatory("a", "late")]);
    story.say(2, 1, [declare("c", ""), delete("a", "")]).say(1, 1, [publish("c", "in time")]).skip();
    story.say(1, 1, [TxCommit]).expect(expect![[r#"
        log 6 publish 'in time' to #4
        1/1 > return 312 NO_ROUTE: 'early'
        1/1 > return 312 NO_ROUTE: 'late'
        1/1 > tx.commit-ok
    "#]]);
}

/// The commit omits the acks and copies for a deleted queue. A message stays persistent only if it still reaches a
/// durable queue.
#[test]
fn a_commit_omits_queues_that_were_deleted_before_it() {
    let mut story = in_transaction();
    story.say(2, 1, [exchange("x", "fanout", ""), bind("a", "x", ""), bind("b", "x", ""), publish("b", "old")]);
    story.say(1, 1, [get("b", "")]);
    let both = publish_with("x", "", "both", "", &BasicProperties { delivery_mode: Some(2), ..Default::default() });
    story.say(1, 1, [ack(1), both.clone(), both]).say(2, 1, [delete("b", "")]).skip();
    story.say(1, 1, [TxCommit]).expect(expect![[r#"
        log 10 staged 'both' for #2
        log 11 staged 'both' for #2
        log 12 transaction of 2 staged
        1/1 > tx.commit-ok
    "#]]);
}

/// `commit-ok` must wait until a failover can no longer undo the topology that made the message unroutable.
#[test]
fn a_commit_of_unroutable_messages_waits_for_the_topology() {
    let mut story = uncommitted_story();
    story.say(1, 1, [declare("a", ""), TxSelect, publish("nowhere", "1"), TxCommit]);
    story.commit_to(2, 1).expect(expect![[r#"
        log 2 declare queue a
        committed 2, confirmable 1
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
        1/1 > tx.select-ok
    "#]]);
    story.commit().expect(expect![[r#"
        committed 2, confirmable 2
        1/1 > tx.commit-ok
    "#]]);
}

#[test]
fn tx_and_confirm_modes_are_exclusive_and_commit_needs_tx_mode() {
    let mut story = story();
    story.say(1, 1, [select(), TxSelect]).say(1, 2, [TxSelect, TxSelect, select()]);
    story.say(1, 3, [TxCommit]).say(1, 4, [TxRollback]).expect(expect![[r#"
        1/1 > confirm.select-ok
        1/1 > channel.close 406 PRECONDITION_FAILED - cannot switch from confirm to tx mode (90,10)
        1/2 > tx.select-ok
        1/2 > tx.select-ok
        1/2 > channel.close 406 PRECONDITION_FAILED - cannot switch from tx to confirm mode (85,10)
        1/3 > channel.close 406 PRECONDITION_FAILED - channel is not transactional (90,20)
        1/4 > channel.close 406 PRECONDITION_FAILED - channel is not transactional (90,30)
    "#]]);
}

// ---- bounds

/// `body` is not copied.
fn publish_bytes(queue: &str, body: &Body) -> Command {
    let Command::BasicPublish(publish) = publish(queue, "") else { panic!("it publishes") };
    Command::BasicPublish(Publish { body: body.clone(), ..publish })
}

#[test]
fn transactions_are_limited_individually_and_in_total() {
    let mut story = in_transaction();
    let many = std::iter::repeat_n(publish("a", ""), MAX_TRANSACTION_MESSAGES);
    story.say(1, 1, many.chain([TxCommit]));
    assert!(story.take_text().ends_with("tx.commit-ok\n"));
    story.say(1, 1, std::iter::repeat_n(publish("a", ""), MAX_TRANSACTION_MESSAGES + 1)).expect(expect![[r#"
        1/1 > channel.close 406 PRECONDITION_FAILED - transaction too large: at most 32768 messages and 64 MiB can wait for one commit; commit more often (60,40)
    "#]]);
    let body = Body::new(bytes::Bytes::from(vec![0; MAX_TRANSACTION_BYTES as usize / 4]));
    story.say(1, 1, [TxSelect]).say(1, 1, std::iter::repeat_n(publish_bytes("a", &body), 4)).expect(expect![[r#"
        1/1 > tx.select-ok
        1/1 > channel.close 406 PRECONDITION_FAILED - transaction too large: at most 32768 messages and 64 MiB can wait for one commit; commit more often (60,40)
    "#]]);
    assert_eq!(story.core.transaction_bytes(), 0);
    let body = Body::new(bytes::Bytes::from(vec![0; 4 << 20]));
    // Each transaction is within its limit, but their total is not. The last one is refused, and the others commit.
    let fit = (MAX_OPEN_TRANSACTIONS_BYTES / (3 * (body.len() as u64 + 258))) as u16;
    for channel in 1..=fit {
        story.say(2, channel, [TxSelect]).say(2, channel, std::iter::repeat_n(publish_bytes("b", &body), 3));
    }
    story.skip().say(3, 1, [TxSelect]).say(3, 1, std::iter::repeat_n(publish_bytes("b", &body), 3)).expect(expect![[r#"
        3/1 > tx.select-ok
        3/1 > channel.close 406 PRECONDITION_FAILED - the open transactions of this vhost hold 124 MiB, which is their share of memory; commit more often, and close channels that never commit (60,40)
    "#]]);
    (1..=fit).for_each(|channel| _ = story.say(2, channel, [TxCommit]));
    assert_eq!(story.core.transaction_bytes(), 0);
    assert_eq!(story.take_text().matches("tx.commit-ok").count(), usize::from(fit));
}

// ---- replicas, and crashes

/// Two transactions with every kind of operation, interleaved with another client's records.
fn busy() -> Story {
    let mut story = in_transaction();
    story.say(2, 1, (1..=4).map(|n| publish("a", &n.to_string())));
    story.say(1, 1, [qos(3, false), consume("a", "c", "")]).say(1, 1, [ack(1), nack(2, false, true), part("one")]);
    story.say(2, 1, [publish("b", "between"), part("other's")]);
    story.say(1, 1, [part("two"), publish("b", "rest"), persistent("b", "x"), publish("a", "y"), TxCommit]);
    story.say(2, 1, [publish("b", "other's rest")]);
    story.say(1, 1, [publish("a", "z"), publish("b", "w"), TxCommit]).say(2, 1, [publish("a", "after")]);
    story.skip();
    story
}

/// Each possible length of the log, paired with the number of records that take effect at that length.
fn ends(log: &[(Index, Record)]) -> Vec<(usize, usize)> {
    let mut whole = 0;
    let mut ends = vec![(0, 0)];
    for (at, (_, record)) in log.iter().enumerate() {
        if !matches!(record, Record::Staged { .. }) {
            whole = at + 1;
        }
        ends.push((at + 1, whole));
    }
    ends
}

fn messages_text(core: &Core) -> String {
    core.replicated_text().lines().filter(|line| line.contains(" holds ")).map(|line| format!("{line}\n")).collect()
}

#[test]
fn a_crash_between_any_two_records_leaves_whole_transactions() {
    let story = busy();
    let mut cut = 0;
    for (end, whole) in ends(&story.log) {
        let (mut core, mut expected) = (Core::new(2), Core::new(3));
        story.log[..end].iter().for_each(|(index, record)| core.apply(*index, record).unwrap());
        story.log[..whole].iter().for_each(|(index, record)| expected.apply(*index, record).unwrap());
        core.assert_consistent();
        assert_eq!(core.is_amid_transaction(), end != whole);
        assert_eq!(messages_text(&core), messages_text(&expected), "nothing shows before the decision");
        cut += end - whole;
        let mut backup = Core::new(4);
        story.log[..end].iter().for_each(|(index, record)| backup.apply(*index, record).unwrap());
        let mut out = Outputs::default();
        core.append(epoch_start(), &mut out);
        core.promote(&mut out);
        core.assert_consistent();
        assert!(!core.is_amid_transaction());
        assert_eq!(messages_text(&core), messages_text(&expected));
        assert_eq!(core.unclaimed_parts().len(), 0);
        out.records.iter().for_each(|(index, record)| backup.apply(*index, record).unwrap());
        assert_eq!(backup.replicated_text(), core.replicated_text(), "cut after {end} records");
        assert_eq!(backup.parts(), expected.parts() - expected_unclaimed(&mut expected));
    }
    assert_eq!(cut, 1 + 2 + 3 + 1 + 2, "the story has two transactions of three and two messages");
}

fn expected_unclaimed(core: &mut Core) -> u64 {
    core.unclaimed_parts().len() as u64
}

/// A replica takes a checkpoint at every permitted position, and recovers from it and the later records.
#[test]
fn a_checkpoint_never_splits_a_transaction() {
    let story = busy();
    let mut replica = Core::new(2);
    let mut taken = 0;
    for (at, (index, record)) in story.log.iter().enumerate() {
        replica.apply(*index, record).unwrap();
        if replica.is_amid_transaction() {
            continue;
        }
        taken += 1;
        let mut recovered = Core::new(3);
        checkpoint(&replica, *index).into_iter().for_each(|piece| recovered.apply_base(piece).unwrap());
        assert_eq!(recovered.replicated_text(), replica.replicated_text());
        story.log[at + 1..].iter().for_each(|(index, record)| recovered.apply(*index, record).unwrap());
        assert_eq!(recovered.replicated_text(), story.core.replicated_text(), "from a checkpoint at {index}");
        recovered.assert_consistent();
    }
    assert_eq!(taken, story.log.len() - 5);
}

#[test]
fn inconsistent_transaction_records_are_refused_and_change_nothing() {
    let story = busy();
    let first = story.log.iter().position(|(_, record)| matches!(record, Record::Staged { .. })).unwrap();
    let mut core = Core::new(2);
    story.log[..=first].iter().for_each(|(index, record)| core.apply(*index, record).unwrap());
    let next = core.last_index().next();
    let before = core.replicated_text();
    let unknown = Settled { queue: QueueId(Index(99)), dequeued: vec![], requeued: vec![] };
    for (record, error) in [
        (Record::Transaction { staged: 2, settled: vec![] }, "commits 2 staged messages, but 1 are staged"),
        (
            Record::Transaction { staged: 1, settled: vec![unknown] },
            "names queue 99, which does not exist on this replica",
        ),
        (Record::Part { body: Body::default() }, "is between a transaction's messages and its decision"),
        // The first staged message has already claimed this part.
        (story.log[first].1.clone(), "names part 9, which is missing, is already claimed, or has another length"),
    ] {
        let refused = core.apply(next, &record).unwrap_err().to_string();
        assert_eq!(refused, format!("record {next} {error}"));
        assert_eq!(core.replicated_text(), before);
    }
}
