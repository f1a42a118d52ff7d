//! Deduplication by exchanges and queues: which messages are dropped, how and when their publishers are answered, and
//! that a new primary behaves in the same way.

use expect_test::expect;
use understudy_core::Command::{TxCommit, TxSelect};
use understudy_core::{Command, Core, MAX_CACHE_SIZE, Outputs};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::{BasePiece, Index, QueueId, Record};

use crate::harness::*;

const KNOWS: (&str, FieldValue) = ("x-message-deduplication", FieldValue::Bool(true));

fn knowing(queue: &str, more: &[(&str, FieldValue)]) -> Command {
    declare_with(queue, "durable", arguments(&[&[KNOWS], more].concat()))
}

fn number(name: &str, value: i32) -> (&str, FieldValue) {
    (name, FieldValue::I32(value))
}

fn headers(fields: &[(&str, FieldValue)]) -> BasicProperties {
    let mut table = FieldTable::new();
    fields.iter().for_each(|(name, value)| table.insert(short(name), value.clone()));
    BasicProperties { headers: Some(table), ..BasicProperties::default() }
}

/// A message with a deduplication key.
fn keyed_to(exchange: &str, routing_key: &str, key: &str, body: &str, flags: &str) -> Command {
    publish_with(exchange, routing_key, body, flags, &headers(&[("x-deduplication-header", text_value(key))]))
}

fn keyed(queue: &str, key: &str, body: &str) -> Command {
    keyed_to("", queue, key, body, "")
}

/// An exchange `x` that remembers `size` keys.
fn remembering(size: i32, more: &[(&str, FieldValue)]) -> Command {
    let all = [&[number("x-cache-size", size)], more].concat();
    exchange_with("x", "x-message-deduplication", "durable", arguments(&all))
}

/// Asserts, directly and with a scrub, that four replicas have the primary's state: a backup that applied the log, one
/// loaded from a checkpoint, one loaded from a snapshot, and the restarted primary.
fn all_agree(story: &mut Story) {
    let last = story.core.last_index();
    let mut from_checkpoint = Core::new(5);
    checkpoint(&story.core, last).into_iter().for_each(|piece| from_checkpoint.apply_base(piece).unwrap());
    let mut from_base = Core::new(6);
    let base = checkpoint(&story.core, last);
    let queues: Vec<QueueId> = story.core.queues().into_iter().map(|(queue, ..)| queue).collect();
    let of_topology = base.into_iter().take_while(|piece| *piece != BasePiece::TopologyEnd);
    of_topology.chain([BasePiece::TopologyEnd]).for_each(|piece| from_base.apply_base(piece).unwrap());
    let store = story.store();
    for queue in queues {
        let chunk = story.core.backlog_chunk(queue, last.next(), last, usize::MAX, usize::MAX);
        for message in chunk.messages() {
            let (index, delivery_count, expires_ms) = (message.index, message.delivery_count, message.expires_ms);
            let message = store.message(index).clone();
            from_base.apply_base(BasePiece::Message { queue, index, delivery_count, expires_ms, message }).unwrap();
        }
        from_base.apply_base(BasePiece::QueueDone { queue }).unwrap();
    }
    from_base.apply_base(BasePiece::End { floor: last }).unwrap();
    let (mut pass, mut out) = (story.core.begin_scrub(), Outputs::default());
    while story.core.scrub(&mut pass, 9, &mut out).is_some() {}
    for mut replica in [story.replica(), story.own(), from_checkpoint, from_base] {
        out.records.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
        assert_eq!(replica.take_difference(), None);
        replica.assert_consistent();
        assert_eq!(replica.replicated_text(), story.core.replicated_text());
    }
    story.take_outputs(out);
    story.skip();
}

#[test]
fn a_queue_drops_duplicates_of_the_messages_that_it_holds() {
    let mut story = story();
    story
        .say(1, 1, [knowing("a", &[]), select()])
        .say(1, 1, [keyed("a", "k", "one"), keyed("a", "k", "two"), keyed("a", "l", "three"), publish("a", "four")])
        .say(1, 1, [publish("a", "five"), keyed_to("", "a", "k", "six", "mandatory")])
        .expect(expect![[r#"
            log 2 declare queue a durable
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > confirm.select-ok
            log 3 publish 'one' to #2
            log 4 publish 'three' to #2
            log 5 publish 'four' to #2
            1/1 > confirm up to 4
            log 6 publish 'five' to #2
            1/1 > confirm up to 6
        "#]]);
    // A delivered message keeps its key until it is acknowledged.
    story
        .say(1, 1, [get("a", ""), keyed("a", "k", "seven")])
        .say(1, 1, [nack(1, false, true), keyed("a", "k", "eight")])
        .say(1, 1, [get("a", ""), ack(2)])
        .say(1, 1, [keyed("a", "k", "nine")])
        .expect(expect![[r#"
            log 7 mark #2 up to 3
            1/1 > get-ok 1: 'one', 3 left
            1/1 > confirm 7
            log 8 discard
            log 9 requeue 3 in #2
            1/1 > confirm 8
            log 10 dequeue 3 from #2
            1/1 > get-ok 2: 'one' redelivered x1, 3 left
            log 11 publish 'nine' to #2
            1/1 > confirm 9
        "#]]);
    all_agree(&mut story);
    assert_eq!(story.core.remembered_keys(), 2);
}

#[test]
fn the_parts_of_a_large_duplicate_are_dropped() {
    let mut story = story();
    story.say(1, 1, [knowing("a", &[]), select(), part("la"), keyed("a", "k", "rge")]).skip();
    story.say(1, 1, [part("du"), part("pli"), keyed("a", "k", "cate")]).expect(expect![[r#"
        log 5 part 'du'
        log 6 part 'pli'
        log 7 discard 5 6
        1/1 > confirm 2
    "#]]);
    assert_eq!((story.core.parts(), story.core.unclaimed_parts().len()), (1, 0));
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

/// The acknowledgement is logged at the end of the step, and a dead letter possibly later. The key must be free before
/// that, because the client has already settled the message.
#[test]
fn a_client_can_republish_a_message_immediately_after_settling_it() {
    let mut story = story();
    let dies = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("dead"))];
    story.say(1, 1, [knowing("a", &dies), declare("dead", ""), keyed("a", "k", "1")]).skip();
    story.say(1, 1, [get("a", ""), ack(1), keyed("a", "k", "2"), keyed("a", "k", "3")]).expect(expect![[r#"
        log 5 mark #2 up to 4
        log 6 publish '2' to #2
        log 7 dequeue 4 from #2
        1/1 > get-ok 1: '1', 0 left
    "#]]);
    story.say(1, 1, [get("a", ""), nack(2, false, false), keyed("a", "k", "4"), keyed("a", "k", "5")]);
    story.expect(expect![[r#"
        log 8 mark #2 up to 6
        log 9 publish '4' to #2
        log 10 staged '2' (rejected in a x1) for #3
        log 11 transaction of 1 staged, dequeue 6 from #2
        1/1 > get-ok 2: '2', 0 left
    "#]]);
    all_agree(&mut story);
    story.say(1, 1, [get("a", ""), nack(3, false, true), keyed("a", "k", "6")]).expect(expect![[r#"
        log 14 mark #2 up to 9
        log 15 requeue 9 in #2
        1/1 > get-ok 3: '4', 0 left
    "#]]);
    all_agree(&mut story);
}

#[test]
fn every_kind_of_removal_frees_the_key_of_a_message() {
    let mut story = story();
    let limit = [number("x-message-ttl", 50), number("x-max-length", 2)];
    story.say(1, 1, [knowing("a", &limit), keyed("a", "k", "1")]).skip();
    let leaves = |story: &mut Story, how: &dyn Fn(&mut Story)| {
        story.say(1, 1, [keyed("a", "k", "a duplicate")]);
        how(story);
        assert_eq!(story.core.queues()[0].1, 0, "nothing is left");
        story.say(1, 1, [keyed("a", "k", "again")]).skip();
        assert_eq!((story.core.queues()[0].1, story.core.remembered_keys()), (1, 1));
    };
    leaves(&mut story, &|story| _ = story.say(1, 1, [get("a", "no-ack")]));
    leaves(&mut story, &|story| _ = story.wait(60));
    leaves(&mut story, &|story| _ = story.say(1, 1, [purge("a")]));
    leaves(&mut story, &|story| _ = story.say(1, 1, [get("a", "")]).say(1, 1, [nack(0, true, false)]));
    leaves(&mut story, &|story| {
        story.say(1, 1, [keyed("a", "l", "2"), keyed("a", "m", "3"), keyed("a", "n", "4")]);
        story.say(1, 1, [keyed("a", "k", "5"), purge("a")]);
    });
    leaves(&mut story, &|story| _ = story.say(1, 1, [delete("a", ""), knowing("a", &limit)]));
    all_agree(&mut story);
}

#[test]
fn a_queue_with_a_cache_remembers_keys_after_their_messages_are_removed() {
    let mut story = story();
    let of = [number("x-cache-size", 2), number("x-cache-ttl", 100), ("x-deduplication-header", text_value("id"))];
    let identified = |id: i32, ttl: Option<i32>, body| {
        let ttl = ttl.map(|ttl| number("x-cache-ttl", ttl));
        let fields: Vec<_> = [number("id", id)].into_iter().chain(ttl).collect();
        publish_with("", "a", body, "", &headers(&fields))
    };
    story
        .say(1, 1, [knowing("a", &of), identified(1, None, "1"), get("a", "no-ack"), identified(1, None, "2")])
        .say(1, 1, [keyed("a", "k", "another header says nothing"), identified(2, Some(10), "3")])
        .wait(10)
        .say(1, 1, [identified(2, Some(20), "4"), identified(1, None, "5")])
        .expect(expect![[r#"
            log 2 declare queue a durable
            log 3 it is 1000000
            log 4 publish '1' to #2
            log 5 mark #2 up to 4
            log 6 dequeue 4 from #2
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > get-ok 1: '1', 0 left
            log 7 publish 'another header says nothing' to #2
            log 8 publish '3' to #2
            log 9 it is 1000010
            log 10 publish '4' to #2
        "#]]);
    all_agree(&mut story);
    story.say(1, 1, [identified(3, None, "6"), purge("a")]).skip();
    story.say(1, 1, [identified(1, None, "7"), identified(3, None, "8"), identified(2, None, "9")]).expect(expect![[
        r#"
        log 15 publish '7' to #2
        log 16 publish '9' to #2
    "#
    ]]);
    story.wait(100).say(1, 1, [identified(2, None, "10")]).expect(expect![[r#"
        log 17 it is 1000110
        log 18 publish '10' to #2
    "#]]);
    all_agree(&mut story);
}

#[test]
fn an_exchange_drops_what_it_has_seen() {
    let mut story = story();
    let seen = |key: &str, body: &str| keyed_to("x", "", key, body, "mandatory");
    story
        .say(1, 1, [remembering(2, &[number("x-cache-ttl", 100)]), declare("a", "durable"), select()])
        .say(1, 1, [seen("k", "nobody"), bind("a", "x", "")])
        .say(1, 1, [seen("k", "known"), seen("l", "one"), seen("l", "two"), publish_to("x", "", "three")])
        .expect(expect![[r#"
            log 2 declare x-message-deduplication exchange x durable
            log 3 declare queue a durable
            1/1 > exchange.declare-ok
            1/1 > queue.declare-ok a, 0 messages, 0 consumers
            1/1 > confirm.select-ok
            log 4 seen alone by x until 1000100
            log 5 bind #3 to x by ''
            1/1 > return 312 NO_ROUTE: 'nobody'
            1/1 > queue.bind-ok
            1/1 > confirm 1
            log 6 seen by x until 1000100
            log 7 publish 'one' to #3
            log 8 publish 'three' to #3
            1/1 > return 312 NO_ROUTE: 'known'
            1/1 > confirm 2
            1/1 > return 312 NO_ROUTE: 'two'
            1/1 > confirm up to 5
        "#]]);
    all_agree(&mut story);
    story.say(1, 1, [get("a", "no-ack"), seen("m", "four"), seen("k", "five"), seen("m", "six")]).expect(expect![[
        r#"
        log 11 mark #3 up to 7
        log 12 seen by x until 1000100
        log 13 publish 'four' to #3
        log 14 seen by x until 1000100
        log 15 publish 'five' to #3
        1/1 > return 312 NO_ROUTE: 'six'
        1/1 > confirm up to 8
        log 16 dequeue 7 from #3
        1/1 > get-ok 1: 'one', 1 left
    "#
    ]]);
    story.wait(100).say(1, 1, [seen("m", "seven")]).expect(expect![[r#"
        log 17 seen by x until 1000200
        log 18 publish 'seven' to #3
        1/1 > confirm 9
    "#]]);
    all_agree(&mut story);
    assert_eq!(story.core.remembered_keys(), 2);
    story.say(1, 1, [delete_exchange("x", "")]).skip();
    assert_eq!(story.core.remembered_keys(), 0);
}

#[test]
fn any_exchange_type_can_deduplicate_without_affecting_other_exchanges() {
    let mut story = story();
    let of = arguments(&[KNOWS, ("x-cache-size", text_value("9")), ("alternate-exchange", text_value("else"))]);
    story.administer([add_vhost("shop")]).enter(2, "+root", "shop");
    let topology = [
        exchange_with("x", "topic", "", of),
        exchange("y", "fanout", ""),
        exchange("else", "fanout", ""),
        bind_exchange("x", "y", "k"),
        declare("a", ""),
        declare("b", ""),
        declare("c", ""),
        bind("a", "x", "#"),
        bind("b", "y", ""),
        bind("c", "else", ""),
    ];
    story.say(2, 1, topology).skip();
    story.say(2, 1, [keyed_to("y", "k", "1", "one", ""), keyed_to("y", "k", "1", "two", "")]).expect(expect![[r#"
        log 13 seen by x until 0
        log 14 publish 'one' to #7 #8
        log 15 publish 'two' to #8 #9
    "#]]);
    all_agree(&mut story);
    story.administer([delete_vhost("shop")]);
    assert_eq!(story.core.remembered_keys(), 0);
}

/// An earlier confirm would wrongly tell the publisher that the message is safe.
#[test]
fn a_duplicate_is_not_confirmed_before_its_original() {
    for to in [|key, body| keyed("a", key, body), |key, body| keyed_to("x", "", key, body, "")] {
        let mut story = uncommitted_story();
        story.say(1, 1, [knowing("a", &[]), declare("b", ""), remembering(9, &[]), bind("b", "x", ""), select()]);
        story.say(2, 1, [select()]).commit().skip();
        let original = story.say(1, 1, [to("k", "one")]).core.last_index().0;
        let last = story.say(2, 1, [to("k", "two")]).skip().core.last_index().0;
        story.commit_to(last, original - 1);
        assert!(!story.take_text().contains("confirm 1"), "nothing is confirmed");
        story.commit_to(last, last);
        let told = story.take_text();
        assert!(told.contains("1/1 > confirm 1") && told.contains("2/1 > confirm 1"), "{told}");
        story.say(2, 1, [to("k", "three")]);
        assert!(!story.take_text().contains("confirm 2"), "a successor may have forgotten the key");
        assert!(story.commit().take_text().contains("2/1 > confirm 2"));
    }
}

/// This is the main use case: the primary fails before it confirms, and the publisher sends the message again.
#[test]
fn after_a_failover_the_retry_is_dropped() {
    let mut story = uncommitted_story();
    story.say(1, 1, [knowing("a", &[]), declare("b", ""), remembering(9, &[]), bind("b", "x", "")]);
    story.say(1, 1, [keyed("a", "k", "one"), keyed_to("x", "", "k", "one", "")]).skip();
    let mut next = story.restarted();
    next.say(1, 1, [select(), keyed("a", "k", "one"), keyed_to("x", "", "k", "one", "")]).expect(expect![[r#"
        log 9 discard
        1/1 > confirm.select-ok
        1/1 > confirm up to 2
    "#]]);
    assert_eq!(next.core.queues().iter().map(|(_, messages, _)| *messages).collect::<Vec<_>>(), [1, 1]);
}

/// If the log ends between a key and its message, neither takes effect, so the retry is accepted.
#[test]
fn no_log_prefix_leaves_a_key_without_its_message() {
    let mut story = story();
    story.say(1, 1, [declare("a", "durable"), remembering(9, &[]), bind("a", "x", "")]);
    story.say(1, 1, [keyed_to("x", "", "k", "one", "")]);
    let mut transaction = vec![TxSelect];
    transaction.extend(["l", "m", "l"].map(|key| keyed_to("x", "", key, key, "")));
    story.say(2, 1, transaction).say(2, 1, [TxCommit]);
    let mut cut = 0;
    for end in 0..=story.log.len() {
        let mut core = Core::new(2);
        story.log[..end].iter().for_each(|(index, record)| core.apply(*index, record).unwrap());
        let amid = core.is_amid_transaction();
        cut += usize::from(amid);
        let mut out = Outputs::default();
        core.append(epoch_start(), &mut out);
        assert!(!core.is_amid_transaction());
        core.assert_consistent();
        let messages: u64 = core.queues().iter().map(|(_, messages, _)| *messages).sum();
        assert_eq!(messages, core.remembered_keys(), "after {end} records");
    }
    assert_eq!(cut, 1 + 3, "between key and message; between two messages, their keys and the decision");
    all_agree(&mut story);
}

#[test]
fn a_transaction_is_checked_for_duplicates_at_its_commit() {
    let mut story = story();
    story.say(1, 1, [knowing("a", &[]), declare("b", ""), remembering(9, &[]), bind("b", "x", "")]).skip();
    let seen = |key: &str, body: &str| keyed_to("x", "", key, body, "mandatory");
    story.say(1, 1, [TxSelect, keyed("a", "k", "1"), keyed("a", "k", "2"), seen("k", "3"), seen("k", "4")]).skip();
    // Another client publishes the same key before the commit.
    story.say(2, 1, [seen("k", "5"), publish("b", "6")]).skip();
    story.say(1, 1, [TxCommit]).expect(expect![[r#"
        log 9 publish '1' to #2
        1/1 > return 312 NO_ROUTE: '3'
        1/1 > return 312 NO_ROUTE: '4'
        1/1 > tx.commit-ok
    "#]]);
    // A transaction can reuse the key of a message that it acknowledges.
    story.say(1, 1, [get("a", ""), keyed("a", "k", "7"), ack(1), TxCommit]).expect(expect![[r#"
        log 10 mark #2 up to 9
        log 11 staged '7' for #2
        log 12 transaction of 1 staged, dequeue 9 from #2
        1/1 > get-ok 1: '1', 0 left
        1/1 > tx.commit-ok
    "#]]);
    story.say(1, 1, [keyed("a", "k", "8"), TxCommit]).expect(expect![[r#"
        log 13 discard
        1/1 > tx.commit-ok
    "#]]);
    all_agree(&mut story);
}

#[test]
fn a_duplicate_in_a_transaction_waits_for_its_original() {
    let mut story = uncommitted_story();
    story.say(1, 1, [knowing("a", &[]), TxSelect]).commit().skip();
    story.say(2, 1, [keyed("a", "k", "one")]).say(1, 1, [keyed("a", "k", "two"), TxCommit]).skip();
    let last = story.core.last_index().0;
    story.commit_to(last, last - 1).expect(expect![[r#"
        committed 4, confirmable 3
    "#]]);
    story.commit_to(last, last).expect(expect![[r#"
        committed 4, confirmable 4
        1/1 > tx.commit-ok
    "#]]);
}

#[test]
fn a_duplicate_dead_letter_is_dropped() {
    let mut story = story();
    let dies = [("x-dead-letter-exchange", text_value("x"))];
    let back = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("own"))];
    story.say(1, 1, [knowing("a", &dies), declare("b", ""), remembering(9, &[]), bind("b", "x", "")]);
    story.say(1, 1, [knowing("own", &back), keyed("a", "k", "1"), keyed("own", "k", "2")]).skip();
    story.say(1, 1, [get("a", "")]).say(1, 1, [nack(1, false, false)]).expect(expect![[r#"
        log 9 mark #2 up to 7
        1/1 > get-ok 1: '1', 0 left
        log 10 staged '1' (rejected in a x1) for #3
        log 11 seen by x until 0
        log 12 transaction of 1 staged, dequeue 7 from #2
    "#]]);
    story.say(1, 1, [keyed("a", "k", "3"), get("a", "")]).say(1, 1, [nack(2, false, false)]).expect(expect![[r#"
        log 13 publish '3' to #2
        log 14 mark #2 up to 13
        1/1 > get-ok 2: '3', 0 left
        log 15 dequeue 13 from #2
    "#]]);
    // A message that is dead-lettered to its own queue is not a duplicate of itself.
    story.say(1, 1, [get("own", "")]).say(1, 1, [nack(3, false, false)]).expect(expect![[r#"
        log 16 mark #6 up to 8
        1/1 > get-ok 3: '2', 0 left
        log 17 staged '2' (rejected in own x1) for #6
        log 18 transaction of 1 staged, dequeue 8 from #6
    "#]]);
    all_agree(&mut story);
}

/// The publisher will retry, and the retry must not count as a duplicate.
#[test]
fn the_key_of_a_message_refused_by_a_full_queue_is_not_remembered() {
    let mut story = story();
    let full = arguments(&[number("x-max-length", 1), ("x-overflow", text_value("reject-publish"))]);
    story.say(1, 1, [declare_with("a", "", full), remembering(9, &[]), bind("a", "x", ""), select()]).skip();
    let seen = |key: &str, body: &str| keyed_to("x", "", key, body, "");
    story.say(1, 1, [seen("k", "1"), seen("l", "2"), seen("k", "3"), get("a", "no-ack")]).say(1, 1, [seen("l", "2")]);
    story.expect(expect![[r#"
        log 5 seen by x until 0
        log 6 publish '1' to #2
        log 7 mark #2 up to 6
        log 8 dequeue 6 from #2
        1/1 > refuse 2
        1/1 > get-ok 1: '1', 0 left
        1/1 > confirm up to 3
        log 9 seen by x until 0
        log 10 publish '2' to #2
        1/1 > confirm 4
    "#]]);
    all_agree(&mut story);
}

/// Other stores have neither the messages nor the keys of an unreplicated queue.
#[test]
fn the_keys_of_an_unreplicated_queue_are_not_replicated() {
    for size in [None, Some(number("x-cache-size", 9))] {
        let mut story = story();
        story.core.append(epoch_start(), &mut Outputs::default());
        let start = (story.core.last_index(), epoch_start());
        story.log.push(start);
        let more: Vec<_> = [("x-understudy-replicate", text_value("configuration"))].into_iter().chain(size).collect();
        story.say(1, 1, [knowing("a", &more), keyed("a", "k", "one")]).skip();
        assert_eq!((story.core.remembered_keys(), story.replica().remembered_keys()), (1, 0));
        assert_eq!(story.own().remembered_keys(), 1);
        let mut recovered = Core::new(5);
        let last = story.core.last_index();
        checkpoint(&story.core, last).into_iter().for_each(|piece| recovered.apply_base(piece).unwrap());
        assert_eq!(recovered.own_text(), story.core.own_text());
        assert!(!story.core.snapshot_topology().iter().any(|piece| matches!(piece, BasePiece::Keys { .. })));
        // The old primary becomes a backup, and applies the new primary's purge of the queue.
        let mut own = story.own();
        let purge = Record::Purge { queue: QueueId(Index(3)), up_to: last, except: Vec::new() };
        own.apply(last.next(), &purge).unwrap();
        own.assert_consistent();
        assert_eq!(own.remembered_keys(), 0);
    }
}

#[test]
fn invalid_declarations_are_refused_with_a_remedy() {
    let mut story = story();
    story.say(1, 1, [knowing("there", &[number("x-cache-size", 5)]), declare("plain", "durable")]).skip();
    let size = |value: FieldValue| ("x-cache-size", value);
    let of_x = |arguments: &[(&str, FieldValue)]| {
        exchange_with("x", "x-message-deduplication", "", self::arguments(arguments))
    };
    let declares = [
        of_x(&[]),
        of_x(&[size(FieldValue::I32(0))]),
        of_x(&[size(FieldValue::I64(MAX_CACHE_SIZE as i64 + 1))]),
        of_x(&[size(text_value("many"))]),
        of_x(&[size(FieldValue::I32(5)), number("x-cache-ttl", 0)]),
        of_x(&[size(FieldValue::I32(5)), ("x-cache-persistence", text_value("tape"))]),
        exchange_with("x", "direct", "", arguments(&[KNOWS])),
        knowing("q", &[number("x-cache-ttl", 5)]),
        knowing("q", &[("x-deduplication-header", FieldValue::I32(5))]),
        declare_with("q", "", arguments(&[number("x-message-deduplication", 1)])),
        knowing("there", &[number("x-cache-size", 6)]),
        knowing("there", &[size(text_value("5"))]),
        declare("there", "durable"),
        knowing("plain", &[]),
    ];
    declares.into_iter().for_each(|command| _ = story.say(1, 1, [command]));
    story.expect(expect![[r#"
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-size' for exchange 'x' in vhost '/': it is missing; set how many keys are remembered, an integer from 1 to 1000000 (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-size' for exchange 'x' in vhost '/': set how many keys are remembered, an integer from 1 to 1000000 (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-size' for exchange 'x' in vhost '/': set how many keys are remembered, an integer from 1 to 1000000 (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-size' for exchange 'x' in vhost '/': set how many keys are remembered, an integer from 1 to 1000000 (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-ttl' for exchange 'x' in vhost '/': set how many milliseconds a key is remembered, an integer from 1 to 315360000000 (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-persistence' for exchange 'x' in vhost '/': set 'disk' or 'memory', which are the same here (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-size' for exchange 'x' in vhost '/': it is missing; set how many keys are remembered, an integer from 1 to 1000000 (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-cache-ttl' for queue 'q' in vhost '/': without x-cache-size a key is remembered as long as its message; set both or neither (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-deduplication-header' for queue 'q' in vhost '/': set the name of a header (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-message-deduplication' for queue 'q' in vhost '/': it is a signedint; set it to true or false (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - inequivalent arg 'x-cache-size' for queue 'there' in vhost '/': received '6' but current is '5' (50,10)
        1/1 > queue.declare-ok there, 0 messages, 0 consumers
        1/1 > channel.close 406 PRECONDITION_FAILED - inequivalent arg 'x-message-deduplication' for queue 'there' in vhost '/': received 'false' but current is 'true' (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - inequivalent arg 'x-message-deduplication' for queue 'plain' in vhost '/': received 'true' but current is 'false' (50,10)
    "#]]);
}

#[test]
fn valid_deduplication_arguments_are_accepted() {
    let mut story = story();
    let most = FieldValue::I64(MAX_CACHE_SIZE as i64);
    let all =
        [("x-cache-size", most), ("x-cache-ttl", text_value("60000")), ("x-cache-persistence", text_value("disk"))];
    story.say(1, 1, [exchange_with("x", "x-message-deduplication", "", arguments(&all))]);
    story.say(1, 1, [exchange_with("x", "x-message-deduplication", "", arguments(&all))]);
    story.say(1, 1, [declare_with("a", "", arguments(&[("x-message-deduplication", FieldValue::Bool(false))]))]);
    story.say(1, 1, [declare("a", ""), keyed("a", "k", "1"), keyed("a", "k", "2")]);
    story.expect(expect![[r#"
        log 2 declare x-message-deduplication exchange x
        1/1 > exchange.declare-ok
        1/1 > exchange.declare-ok
        log 3 declare queue a
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
        log 4 publish '1' to #3
        log 5 publish '2' to #3
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
    "#]]);
}

#[test]
fn a_message_that_a_link_brings_back_is_a_duplicate_only_of_a_ready_message() {
    let link = understudy_core::ConnectionId::FIRST_LINK.0;
    let headers = FieldTable::new().with("x-deduplication-header", "key");
    let headers = Some(headers.with("x-understudy-pulled-again", true));
    let message =
        || publish_with("", "q", "one", "", &BasicProperties { headers: headers.clone(), ..Default::default() });
    let ready = |story: &Story| story.core.queue_stats()[0].ready;
    for size in [None, Some(("x-cache-size", 10_i32.into()))] {
        let rules: Vec<_> = [("x-message-deduplication", true.into())].into_iter().chain(size).collect();
        let mut story = story();
        story.say(1, 1, [declare_with("q", "durable", arguments(&rules)), message(), get("q", "")]);
        assert_eq!(ready(story.say(1, 1, [message()])), 0, "an application's header has no effect");
        assert_eq!(ready(story.say(link, 1, [message(), message()])), 1);
        assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    }
}
