//! Messages that leave their queue without having been consumed.

use bytes::Bytes;
use expect_test::expect;
use understudy_core::{Command, Outputs};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};

use crate::harness::*;

fn dying(exchange: &str, more: &[(&str, FieldValue)]) -> Bytes {
    let first = ("x-dead-letter-exchange", text_value(exchange));
    arguments(&[&[first], more].concat())
}

fn limit(name: &str, value: i32) -> (&str, FieldValue) {
    (name, FieldValue::I32(value))
}

/// `a`'s dead letters go to `b`, by the default exchange.
fn a_dies_into_b() -> Vec<Command> {
    let key = ("x-dead-letter-routing-key", text_value("b"));
    vec![declare_with("a", "durable", dying("", &[key])), declare("b", "durable")]
}

#[test]
fn rejected_messages_are_dead_lettered_in_one_transaction() {
    let mut story = story();
    story
        .say(1, 1, a_dies_into_b())
        .say(1, 1, [persistent("a", "one"), publish("a", "two"), publish("a", "three"), consume("a", "c", "")])
        .skip()
        .say(1, 1, [nack(2, true, false), ack(3)])
        .say(1, 1, [get("b", ""), get("b", "")])
        .expect(expect![[r#"
            log 8 dequeue 6 from #2
            log 9 staged 'one' (rejected in a x1) for #3 persistent
            log 10 staged 'two' (rejected in a x1) for #3
            log 11 transaction of 2 staged, dequeue 4 5 from #2
            log 12 mark #3 up to 9
            log 13 mark #3 up to 10
            1/1 > get-ok 4: 'one' (rejected in a x1), 1 left
            1/1 > get-ok 5: 'two' (rejected in a x1), 0 left
        "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn an_unroutable_dead_letter_is_dropped() {
    story()
        .say(1, 1, [declare_with("a", "", dying("gone", &[])), declare_with("b", "", dying("amq.direct", &[]))])
        .say(1, 1, [publish("a", "one"), publish("b", "two"), consume("a", "c", ""), consume("b", "d", "")])
        .skip()
        .say(1, 1, [nack(0, true, false)])
        .expect(expect![[r#"
            log 7 dequeue 4 from #2
            log 8 dequeue 5 from #3
        "#]]);
}

/// Routing so many keys is expensive, so the core yields to other work after each such dead letter.
#[test]
fn letters_with_a_thousand_routing_keys_go_one_by_one() {
    let keys = FieldValue::Array(vec![text_value("nobody"); 1000]);
    let properties =
        BasicProperties { headers: Some(FieldTable::new().with("CC", keys)), ..BasicProperties::default() };
    let mut story = story();
    story.say(1, 1, [declare_with("a", "durable", dying("", &[])), declare("b", "durable")]);
    story.say(1, 1, [bind("b", "amq.fanout", "")]);
    story.say(1, 1, [declare_with("c", "durable", dying("amq.fanout", &[]))]);
    for body in ["one", "two"] {
        story.say(1, 1, [publish_with("", "c", body, "", &properties)]);
    }
    story.say(1, 1, [consume("c", "c", "")]).evict().skip().say(1, 1, [nack(0, true, false)]).expect(expect![[r#"
        log 9 staged 'one' (rejected in c x1) for #3
        log 10 transaction of 1 staged, dequeue 6 from #5
        log 11 staged 'two' (rejected in c x1) for #3
        log 12 transaction of 1 staged, dequeue 7 from #5
    "#]]);
}

/// Evicted messages are loaded from the log, and dead-lettered in the order of their rejection.
#[test]
fn an_evicted_message_is_dead_lettered_after_it_is_loaded() {
    let mut story = story();
    story
        .say(1, 1, a_dies_into_b())
        .say(1, 1, [publish("a", "one"), publish("a", "two"), publish("a", "three"), consume("a", "c", "")])
        .evict()
        .hold_loads()
        .skip()
        .say(1, 1, [nack(2, false, false), nack(1, false, false)])
        .say(1, 1, [get("b", "")])
        .answer()
        .expect(expect![[r#"
            load 4 5 for #2
            1/1 > get-empty
            log 8 staged 'two' (rejected in a x1) for #3
            log 9 staged 'one' (rejected in a x1) for #3
            log 10 transaction of 2 staged, dequeue 5 4 from #2
        "#]]);
}

#[test]
fn a_pending_dead_letter_survives_a_purge_but_not_the_deletion_of_its_queue() {
    story()
        .say(1, 1, a_dies_into_b())
        .say(1, 1, [publish("a", "one"), publish("a", "two"), consume("a", "c", "")])
        .evict()
        .hold_loads()
        .skip()
        .say(1, 1, [nack(1, false, false), purge("a")])
        .answer()
        .expect(expect![[r#"
            1/1 > queue.purge-ok, 0 messages
            load 4 for #2
            log 7 staged 'one' (rejected in a x1) for #3
            log 8 transaction of 1 staged, dequeue 4 from #2
        "#]])
        .evict()
        .say(1, 1, [nack(2, false, false)])
        .say(1, 1, [delete("a", "")])
        .answer()
        .expect(expect![[r#"
            load 5 for #2
            log 9 delete queue #2
            1/1 > queue.delete-ok, 0 messages
            1/1 > cancel c
        "#]]);
}

#[test]
fn a_full_queue_dead_letters_its_oldest_messages() {
    story()
        .say(1, 1, [declare_with("a", "", dying("amq.fanout", &[limit("x-max-length", 1)])), declare("b", "")])
        .say(1, 1, [bind("b", "amq.fanout", "")])
        .skip()
        .say(1, 1, [publish("a", "one"), publish("a", "two"), publish("a", "three")])
        .expect(expect![[r#"
            log 5 publish 'one' to #2
            log 6 publish 'two' to #2
            log 7 publish 'three' to #2
            log 8 staged 'one' (maxlen in a x1) for #3
            log 9 staged 'two' (maxlen in a x1) for #3
            log 10 transaction of 2 staged, dequeue 5 6 from #2
        "#]]);
}

/// The publisher gets a nack, the other queue keeps its copy, and the refused copy is dead-lettered.
#[test]
fn reject_publish_dlx_dead_letters_refused_messages() {
    let refusing = |queue: &str| {
        let rules = [limit("x-max-length", 0), ("x-overflow", text_value("reject-publish-dlx"))];
        declare_with(queue, "", dying("amq.fanout", &rules))
    };
    let mut story = story();
    story
        .say(1, 1, [refusing("a"), declare("b", ""), declare("c", "")])
        .say(1, 1, [bind("a", "amq.direct", "k"), bind("b", "amq.direct", "k"), bind("c", "amq.fanout", ""), select()])
        .skip()
        .say(1, 1, [publish("a", "one"), publish_to("amq.direct", "k", "two")])
        .expect(expect![[r#"
            log 8 publish 'one' (maxlen in a x1) to #4
            log 9 publish 'two' to #3
            log 10 publish 'two' (maxlen in a x1) to #4
            1/1 > refuse 1
            1/1 > refuse 2
        "#]])
        // Parts belong to one message only, so a large message that another queue accepts is not dead-lettered.
        .say(1, 1, [part("thr"), publish("a", "ee"), part("fo"), publish_to("amq.direct", "k", "ur")])
        .expect(expect![[r#"
            log 11 part 'thr'
            log 12 publish [11] 'ee' (maxlen in a x1) to #4
            log 13 part 'fo'
            log 14 publish [13] 'ur' to #2 #3
            log 15 retain 14 maxlen in #2
            1/1 > refuse 3
            1/1 > refuse 4
            log 16 part 'fo'
            log 17 staged [16] 'ur' (maxlen in a x1) for #4
            log 18 transaction of 1 staged, dequeue 14 from #2
        "#]]);
    assert_eq!(story.core.unclaimed_parts().len(), 0);
}

#[test]
fn a_message_over_its_delivery_limit_is_dead_lettered() {
    let mut story = story();
    let rules = [limit("x-delivery-limit", 1)];
    story
        .say(1, 1, [declare_with("a", "", dying("amq.fanout", &rules)), declare("b", "")])
        .say(1, 1, [declare_with("c", "", arguments(&rules)), bind("b", "amq.fanout", "")])
        .say(1, 1, [publish("a", "one"), publish("c", "two"), consume("a", "c", ""), consume("c", "d", "")])
        .skip()
        .say(1, 1, [nack(0, true, true)])
        .close_connection(1)
        .expect(expect![[r#"
            log 9 requeue 6 in #2
            log 10 requeue 7 in #4
            1/1 > deliver 3 to c: 'one' redelivered x1
            1/1 > deliver 4 to d: 'two' redelivered x1
            log 11 dequeue 7 from #4
            log 12 staged 'one' (delivery_limit in a x1) for #3
            log 13 transaction of 1 staged, dequeue 6 from #2
        "#]]);
}

#[test]
fn a_dead_letter_cycle_ends_unless_it_includes_a_rejection() {
    let back = |to: &str, limits: &[(&str, FieldValue)]| {
        let key = ("x-dead-letter-routing-key", text_value(to));
        dying("", &[&[key], limits].concat())
    };
    let mut story = story();
    story
        // This queue dead-letters to itself and is always full.
        .say(1, 1, [declare_with("self", "", back("self", &[limit("x-max-length", 0)]))])
        .say(1, 1, [declare_with("a", "", back("b", &[limit("x-max-length", 0)]))])
        .say(1, 1, [declare_with("b", "", back("a", &[]))])
        .skip()
        .say(1, 1, [publish("self", "one"), publish("a", "two")])
        .expect(expect![[r#"
            log 5 publish 'one' to #2
            log 6 publish 'two' to #3
            log 7 dequeue 5 from #2
            log 8 staged 'two' (maxlen in a x1) for #4
            log 9 transaction of 1 staged, dequeue 6 from #3
        "#]])
        .say(1, 1, [consume("b", "c", "")])
        .say(1, 1, [nack(1, false, false)])
        .say(1, 1, [nack(2, false, false)])
        .expect(expect![[r#"
            log 10 mark #4 up to 8
            1/1 > consume-ok c
            1/1 > deliver 1 to c: 'two' (maxlen in a x1)
            log 11 staged 'two' (rejected in b x1, maxlen in a x1) for #3
            log 12 transaction of 1 staged, dequeue 8 from #4
            log 13 staged 'two' (maxlen in a x2, rejected in b x1) for #4
            log 14 transaction of 1 staged, dequeue 11 from #3
            log 15 mark #4 up to 13
            1/1 > deliver 2 to c: 'two' (maxlen in a x2, rejected in b x1)
            log 16 staged 'two' (rejected in b x2, maxlen in a x2) for #3
            log 17 transaction of 1 staged, dequeue 13 from #4
            log 18 staged 'two' (maxlen in a x3, rejected in b x2) for #4
            log 19 transaction of 1 staged, dequeue 16 from #3
            log 20 mark #4 up to 18
            1/1 > deliver 3 to c: 'two' (maxlen in a x3, rejected in b x2)
        "#]]);
}

#[test]
fn a_large_message_is_written_again_in_parts() {
    let mut story = story();
    story
        .say(1, 1, a_dies_into_b())
        .say(1, 1, [part("one"), part("two"), publish("a", "three"), publish("a", "four"), consume("a", "c", "")])
        .evict()
        .skip()
        .say(1, 1, [nack(0, true, false)])
        .say(1, 1, [get("b", "no-ack"), get("b", "no-ack")])
        .expect(expect![[r#"
            log 9 part 'one'
            log 10 part 'two'
            log 11 staged [9] [10] 'three' (rejected in a x1) for #3
            log 12 transaction of 1 staged, dequeue 6 from #2
            log 13 staged 'four' (rejected in a x1) for #3
            log 14 transaction of 1 staged, dequeue 7 from #2
            log 15 mark #3 up to 11
            log 16 mark #3 up to 13
            log 17 dequeue 11 13 from #3
            1/1 > get-ok 3: [9] [10] 'three' (rejected in a x1), 1 left
            1/1 > get-ok 4: 'four' (rejected in a x1), 0 left
        "#]]);
    assert_eq!(story.core.parts(), 0);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn an_interrupted_large_dead_letter_leaves_no_parts() {
    // The target or the source queue is deleted while the parts are being copied.
    for victim in ["b", "a"] {
        let mut story = uncommitted_story();
        story.say(1, 1, a_dies_into_b());
        story.say(1, 1, [part("one"), part("two"), publish("a", "three")]);
        story.commit();
        story.say(1, 1, [consume("a", "c", "")]);
        story.commit();
        story.hold_parts().say(1, 1, [nack(1, false, false)]).answer_parts();
        assert_eq!(story.core.unclaimed_parts().len(), 1);
        story.say(1, 1, [delete(victim, "")]).answer_parts().commit();
        assert_eq!((story.core.parts(), story.core.unclaimed_parts().len()), (0, 0), "without {victim}");
        let stats = story.core.stats();
        assert_eq!((stats.messages_ready, stats.messages_unacked), (0, 0), "without {victim}");
    }
}

#[test]
fn a_transaction_includes_the_dead_letters_of_its_rejections() {
    let mut story = story();
    story
        .say(1, 1, a_dies_into_b())
        .say(1, 1, [publish("a", "one"), publish("a", "two"), consume("a", "c", "")])
        .skip()
        .say(1, 1, [Command::TxSelect, nack(1, false, false), publish("b", "three"), Command::TxCommit])
        .expect(expect![[r#"
            log 7 staged 'three' for #3
            log 8 staged 'one' (rejected in a x1) for #3
            log 9 transaction of 2 staged, dequeue 4 from #2
            1/1 > tx.select-ok
            1/1 > tx.commit-ok
        "#]])
        // An evicted message is loaded first and dead-lettered afterwards.
        .evict()
        .say(1, 1, [nack(2, false, false), Command::TxCommit])
        .expect(expect![[r#"
            log 10 transaction of 0 staged, reject 5 in #2
            log 11 staged 'two' (rejected in a x1) for #3
            log 12 transaction of 1 staged, dequeue 5 from #2
            1/1 > tx.commit-ok
        "#]]);
}

/// Wherever the log ends, each message is in exactly one of the two queues.
#[test]
fn a_failover_finds_each_message_once() {
    let mut story = story();
    story.say(1, 1, a_dies_into_b());
    story.say(1, 1, [publish("a", "one"), publish("a", "two"), consume("a", "c", "")]);
    story.say(1, 1, [nack(0, true, false)]);
    for end in 0..=story.log.len() {
        let mut core = understudy_core::Core::new(4);
        story.log[..end].iter().for_each(|(index, record)| core.apply(*index, record).unwrap());
        let published = story.log[..end].iter().filter(|(_, r)| matches!(r, understudy_record::Record::Publish { .. }));
        let published = published.count();
        let mut out = Outputs::default();
        core.append(epoch_start(), &mut out);
        core.promote(&mut out);
        assert_eq!(core.stats().messages_ready, published, "after {end} records");
    }
}
