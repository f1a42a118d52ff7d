//! Policies apply immediately to the queues and exchanges that they match, on every replica.

use expect_test::expect;
use understudy_core::{AdminCommand, Core};
use understudy_protocol::FieldValue;
use understudy_record::{ApplyTo, PolicySpec};

use crate::harness::*;

fn number(value: i32) -> FieldValue {
    FieldValue::I32(value)
}

fn for_what(mut policy: AdminCommand, apply_to: ApplyTo) -> AdminCommand {
    if let AdminCommand::SetPolicy { policy: PolicySpec { apply_to: to, .. }, .. } = &mut policy {
        *to = apply_to;
    }
    policy
}

fn publishes(queue: &str, numbers: std::ops::RangeInclusive<u32>) -> Vec<understudy_core::Command> {
    numbers.map(|number| publish(queue, &number.to_string())).collect()
}

#[test]
fn lowering_a_limit_drops_messages_and_lifting_it_restores_none() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("b", "")]).say(1, 1, publishes("a", 1..=4));
    story.say(1, 1, publishes("b", 1..=3)).skip();
    story.administer([policy("short", "^a", 0, &[("max-length", number(2))])]);
    story.administer([policy("short", "^a", 0, &[("max-length", number(1))])]);
    story.administer([policy("short", "^a", 0, &[("max-length", number(1))])]);
    story.administer([policy("short", "^b", 0, &[("max-length", number(1))])]).say(1, 1, publishes("a", 5..=6));
    story.administer([clear_policy("short"), clear_policy("short")]).say(1, 1, publishes("b", 4..=5));
    story.expect(expect![[r#"
        log 11 policy short in @0 for all '^a', priority 0
        log 12 dequeue 4 5 from #2
        log 13 policy short in @0 for all '^a', priority 0
        log 14 dequeue 6 from #2
        as it was
        log 15 policy short in @0 for all '^b', priority 0
        log 16 dequeue 8 9 from #3
        log 17 publish '5' to #2
        log 18 publish '6' to #2
        refused: there is no policy 'short' in virtual host '/'
        log 19 delete policy short in @0
        log 20 publish '4' to #3
        log 21 publish '5' to #3
    "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn only_the_highest_priority_policy_applies_and_an_operator_policy_caps_it() {
    let mut story = story();
    story.administer([
        policy("low", "", 1, &[("max-length", number(1)), ("message-ttl", number(5))]),
        policy("high", "^a", 2, &[("max-length", number(3))]),
        policy("same", "^a", 2, &[("max-length", number(9))]),
    ]);
    story.say(1, 1, [declare("a", ""), declare("b", "")]).say(1, 1, publishes("a", 1..=4)).skip();
    // The other keys of the lower-priority policy are ignored, so no message expires.
    story.say(1, 1, [get("a", "no-ack")]).wait(10).say(1, 1, [declare("a", "passive")]);
    story.expect(expect![[r#"
        log 12 mark #5 up to 8
        log 13 dequeue 8 from #5
        1/1 > get-ok 1: '2', 2 left
        1/1 > queue.declare-ok a, 2 messages, 0 consumers
    "#]]);
    story.administer([operator(policy("bound", "^a", 0, &[("max-length", number(2)), ("message-ttl", number(9))]))]);
    story.say(1, 1, publishes("a", 5..=5)).wait(9);
    story.expect(expect![[r#"
        log 14 operator policy bound in @0 for all '^a', priority 0
        log 15 it is 1000010
        log 16 publish '5' to #5
        log 17 dequeue 9 from #5
        log 18 dequeue 16 from #5
    "#]]);
    // An operator policy also applies on its own. It does not raise a lower limit that another policy sets.
    story.administer([clear_policy("high"), clear_policy("same"), clear_policy("low")]).skip();
    story.administer([operator(policy("bound", "^a", 0, &[("max-length", number(1))]))]);
    story.administer([operator(policy("bound", "^a", 0, &[("max-length", number(5))]))]);
    story.administer([policy("low", "", 0, &[("max-length", number(0))])]);
    story.expect(expect![[r#"
        log 22 operator policy bound in @0 for all '^a', priority 0
        log 23 operator policy bound in @0 for all '^a', priority 0
        log 24 policy low in @0 for all '', priority 0
        log 25 dequeue 10 from #5
    "#]]);
}

#[test]
fn an_operator_policy_overrides_the_overflow_of_a_policy() {
    let mut story = story();
    story.say(1, 1, [declare("a", "")]);
    story.administer([
        policy("p", "", 0, &[("max-length", number(1)), ("overflow", text_value("drop-head"))]),
        operator(policy("o", "", 0, &[("overflow", text_value("reject-publish")), ("target-group-size", number(3))])),
    ]);
    story.say(1, 1, [select()]).say(1, 1, publishes("a", 1..=1)).skip();
    story.say(1, 1, publishes("a", 2..=2));
    story.expect(expect![[r#"
        1/1 > refuse 2
    "#]]);
}

#[test]
fn arguments_and_policies_together() {
    let mut story = story();
    let own = [("x-max-length", number(2)), ("x-overflow", text_value("reject-publish"))];
    let quorum = [&own[..], &[("x-queue-type", text_value("quorum"))]].concat();
    story.say(1, 1, [declare_with("c", "", arguments(&own)), declare_with("q", "durable", arguments(&quorum))]);
    story.administer([policy("p", "", 0, &[("max-length", number(3)), ("overflow", text_value("drop-head"))])]).skip();
    // The smaller limit applies. For the overflow mode, a classic queue uses the argument and a quorum queue the
    // policy.
    story.say(1, 1, [select()]).say(1, 1, publishes("c", 1..=3)).say(1, 1, publishes("q", 1..=3));
    story.expect(expect![[r#"
        1/1 > confirm.select-ok
        log 5 publish '1' to #2
        log 6 publish '2' to #2
        1/1 > refuse 3
        1/1 > confirm up to 2
        log 7 publish '1' to #3
        log 8 publish '2' to #3
        log 9 publish '3' to #3
        log 10 dequeue 7 from #3
        1/1 > confirm up to 6
    "#]]);
    story.administer([policy("p", "", 0, &[("max-length", number(1)), ("overflow", text_value("drop-head"))])]);
    story.expect(expect![[r#"
        log 11 policy p in @0 for all '', priority 0
        log 12 dequeue 8 from #3
    "#]]);
}

/// More than the default delivery limit of RabbitMQ 4.
const OFTEN: u64 = 25;

/// As in RabbitMQ 4.
#[test]
fn a_negative_delivery_limit_is_unlimited_and_any_other_limit_overrides_it() {
    let none: Option<i32> = None;
    for (own, users, operators, limit) in [
        (none, none, none, none),
        (Some(-1), none, none, none),
        (Some(-1), Some(-7), Some(-1), none),
        (none, Some(-1), none, none),
        (Some(-1), Some(2), none, Some(2)),
        (Some(3), Some(-1), none, Some(3)),
        (Some(-1), Some(-1), Some(0), Some(0)),
        (Some(2), Some(4), none, Some(2)),
    ] {
        let mut story = story();
        for (limit, is_operator) in [(users, false), (operators, true)] {
            let Some(limit) = limit else { continue };
            let set = policy("p", "", 0, &[("delivery-limit", number(limit))]);
            story.administer([if is_operator { operator(set) } else { set }]);
        }
        let own_limit = own.map(|limit| ("x-delivery-limit", number(limit)));
        let fields: Vec<_> = own_limit.into_iter().chain([("x-queue-type", text_value("quorum"))]).collect();
        story.say(1, 1, [declare_with("q", "", arguments(&fields)), publish("q", "m")]).skip();
        let mut returns = 0;
        while returns < OFTEN && story.say(1, 1, [get("q", "")]).take_text().contains("get-ok") {
            returns += 1;
            story.say(1, 1, [nack(returns, false, true)]).skip();
        }
        // The first requeue beyond the limit removes the message.
        let expected = limit.map_or(OFTEN, |limit: i32| u64::from(limit.unsigned_abs()) + 1);
        assert_eq!(returns, expected, "argument {own:?}, policies {users:?} and {operators:?}");
    }
}

#[test]
fn a_policy_applies_only_to_selected_queue_types_that_support_its_keys() {
    let mut story = story();
    let quorum = arguments(&[("x-queue-type", text_value("quorum"))]);
    let drop = [("max-length", number(0))];
    story.say(1, 1, [declare("c", ""), declare_with("q", "durable", quorum)]);
    let fill = |story: &mut Story| {
        story.skip().say(1, 1, [publish("c", "c"), publish("q", "q")]);
    };
    for apply_to in [ApplyTo::ClassicQueues, ApplyTo::QuorumQueues, ApplyTo::Queues] {
        fill(&mut story);
        story.skip().administer([for_what(policy("p", "", 0, &drop), apply_to)]).administer([clear_policy("p")]);
        let text = story.take_text();
        let gone = |queue: &str| text.contains(&format!("from #{queue}"));
        assert_eq!(gone("2"), apply_to != ApplyTo::QuorumQueues, "{text}");
        assert_eq!(gone("3"), apply_to != ApplyTo::ClassicQueues, "{text}");
    }
    for (apply_to, also, classic, quorum) in [
        (ApplyTo::Exchanges, "max-length-bytes", false, false),
        (ApplyTo::Streams, "max-length-bytes", false, false),
        (ApplyTo::All, "delivery-limit", false, true),
        (ApplyTo::All, "ha-mode", true, false),
    ] {
        fill(&mut story);
        let drop = [drop[0].clone(), (also, number(1_000_000))];
        story.skip().administer([for_what(policy("p", "", 0, &drop), apply_to)]).administer([clear_policy("p")]);
        let text = story.take_text();
        assert_eq!(text.contains("from #2"), classic, "{also}: {text}");
        assert_eq!(text.contains("from #3"), quorum, "{also}: {text}");
    }
}

#[test]
fn policies_set_the_dead_letter_and_alternate_exchanges() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("dead", ""), declare("more", ""), exchange("x", "fanout", "")]);
    story.say(1, 1, [bind("more", "x", "")]).administer([
        policy(
            "dlx",
            "^a$",
            0,
            &[("dead-letter-exchange", text_value("")), ("dead-letter-routing-key", text_value("dead"))],
        ),
        policy("ae", r"^amq\.direct$", 0, &[("alternate-exchange", text_value("x"))]),
    ]);
    story.say(1, 1, [publish("a", "1"), publish("a", "2")]).skip();
    story.say(1, 1, [publish_to("amq.direct", "nobody", "3"), get("a", ""), nack(1, false, false)]);
    story.administer([clear_policy("dlx"), clear_policy("ae")]);
    story.say(1, 1, [publish_to("amq.direct", "nobody", "4"), get("a", ""), nack(2, false, false)]);
    story.expect(expect![[r#"
        log 11 publish '3' to #4
        log 12 mark #2 up to 9
        log 13 staged '1' (rejected in a x1) for #3
        log 14 transaction of 1 staged, dequeue 9 from #2
        1/1 > get-ok 1: '1', 1 left
        log 15 delete policy dlx in @0
        log 16 delete policy ae in @0
        log 17 mark #2 up to 10
        log 18 dequeue 10 from #2
        1/1 > get-ok 2: '2', 0 left
    "#]]);
}

/// The parts that have already been copied are discarded.
#[test]
fn clearing_the_policy_cancels_a_large_dead_letter_in_progress() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("dead", "")]);
    let letters = [("dead-letter-exchange", text_value("")), ("dead-letter-routing-key", text_value("dead"))];
    story.administer([policy("dlx", "^a$", 0, &letters)]);
    story.say(1, 1, [part("one"), part("two"), publish("a", "three")]);
    story.hold_parts().say(1, 1, [get("a", ""), nack(1, false, false)]).answer_parts().skip();
    story.administer([clear_policy("dlx")]).answer_parts();
    story.expect(expect![[r#"
        log 10 delete policy dlx in @0
        log 11 part 'two'
        log 12 discard 9 11
        log 13 dequeue 7 from #2
    "#]]);
}

#[test]
fn queue_expiry_follows_policy_changes() {
    let mut story = story();
    story.say(1, 1, [declare("a", "")]).administer([policy("p", "", 0, &[("expires", number(100))])]).wait(60);
    // Changing `expires` restarts the timer. Changing another key does not.
    story.administer([policy("p", "", 0, &[("expires", number(50))])]).wait(40);
    story.administer([policy("p", "", 0, &[("expires", number(50)), ("max-length", number(9))])]).skip().wait(10);
    story.expect(expect![[r#"
        log 6 delete queue #2
    "#]]);
    story.say(1, 1, [declare("a", "")]).administer([clear_policy("p")]).wait(1000).say(1, 1, [declare("a", "passive")]);
    story.expect(expect![[r#"
        log 7 declare queue a
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
        log 8 delete policy p in @0
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
    "#]]);
}

/// Policy changes do not affect existing queues, and an argument overrides the policy.
#[test]
fn the_replication_mode_is_fixed_when_a_queue_is_declared() {
    let mut story = story();
    story.administer([policy("p", "", 0, &[("understudy-replicate", text_value("configuration"))])]).skip();
    let own = arguments(&[("x-understudy-replicate", text_value("none"))]);
    story.say(1, 1, [declare("a", ""), declare_with("b", "", own), exchange("x", "fanout", "")]);
    story.administer([clear_policy("p")]).say(1, 1, [declare("a", ""), declare("c", ""), publish("a", "1")]);
    story.expect(expect![[r#"
        log 3 declare queue a replicated as configuration
        log 4 declare queue b not replicated
        log 5 declare fanout exchange x replicated as configuration
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
        1/1 > queue.declare-ok b, 0 messages, 0 consumers
        1/1 > exchange.declare-ok
        log 6 delete policy p in @0
        log 7 declare queue c
        log 8 publish '1' to here #3
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
        1/1 > queue.declare-ok c, 0 messages, 0 consumers
    "#]]);
}

#[test]
fn a_policy_sets_the_consumer_timeout() {
    let mut story = story();
    story.administer([policy("p", "", 0, &[("consumer-timeout", number(60_000))])]);
    story.say(1, 1, [declare("a", ""), publish("a", "1"), consume("a", "c", "")]).skip();
    story.administer([policy("p", "", 0, &[("consumer-timeout", number(120_000))])]).wait(100_000).wait(120_000);
    story.expect(expect![[r#"
        log 6 policy p in @0 for all '', priority 0
        log 7 Defer { queue: QueueId(Index(3)), messages: [Deferral { message: Index(4), due_ms: 0, failures: 0 }], is_staged: true, is_replicated: true }
        log 8 requeue 4 in #3
        1/1 > channel.close 406 PRECONDITION_FAILED - delivery acknowledgement on channel 1 timed out. Timeout value used: 120000 ms. This timeout value can be configured, see consumers doc guide to learn more (0,0)
    "#]]);
}

#[test]
fn invalid_policies_are_refused_and_policies_match_only_in_their_vhost() {
    let mut story = story();
    story.administer([
        policy("p", "(", 0, &[("max-length", number(1))]),
        policy("p", "", 0, &[]),
        policy("p", "", 0, &[("max-size", number(1))]),
        operator(policy("p", "", 0, &[("dead-letter-exchange", text_value("x"))])),
        policy("", "", 0, &[("max-length", number(1))]),
        clear_policy("p"),
        AdminCommand::ClearPolicy { vhost: short("/"), operator: true, name: short("p") },
        AdminCommand::ClearPolicy { vhost: short("none"), operator: true, name: short("p") },
        add_vhost("shop"),
        policy("p", "", 0, &[("max-length", number(0))]),
    ]);
    let text = story.take_text();
    expect![[r#"
        refused: pattern should be regular expression but is invalid: unclosed group
        refused: no policy provided
        refused: [{<<"max-size">>,1}] are not recognised policy settings
        refused: [{<<"dead-letter-exchange">>,<<"x">>}] are not recognised policy settings
        refused: a policy needs a name in valid UTF-8
        refused: there is no policy 'p' in virtual host '/'
        refused: there is no operator policy 'p' in virtual host '/'
        refused: there is no virtual host 'none'
        log 2 create vhost shop
        log 3 policy p in @0 for all '', priority 0
    "#]]
    .assert_eq(&text);
    story.enter(2, "+root", "shop").say(2, 1, [declare("q", ""), publish("q", "1"), get("q", "")]);
    assert!(story.take_text().contains("get-ok 1: '1'"));
}

/// A replica that loads a snapshot or a checkpoint gets the policies before the objects that they apply to.
#[test]
fn a_snapshot_includes_policies_and_a_scrub_compares_them() {
    let mut story = story();
    story.administer([
        add_vhost("shop"),
        policy("p", "^q", -3, &[("max-length", number(2)), ("message-ttl", number(1000))]),
        operator(policy("p", "", 7, &[("expires", number(5000))])),
        for_what(policy("ae", "", 0, &[("alternate-exchange", text_value("amq.fanout"))]), ApplyTo::Exchanges),
    ]);
    story.say(1, 1, [declare("q", "durable"), publish("q", "1"), exchange("x", "direct", "")]);
    let mut copy = Core::new(3);
    checkpoint(&story.core, story.core.last_index()).into_iter().for_each(|piece| copy.apply_base(piece).unwrap());
    assert_eq!(copy.replicated_text(), story.core.replicated_text());
    assert!(copy.replicated_text().contains("max-length"), "{}", copy.replicated_text());
    copy.assert_consistent();
    // The policies are in effect on the copy: its messages expire, and its queue has the same length limit.
    let mut next = story.successor(promoted(copy));
    next.commit().skip().say(1, 1, publishes("q", 2..=4)).commit();
    next.wait(1000).commit();
    next.expect(expect![[r#"
        log 10 publish '2' to #6
        log 11 publish '3' to #6
        log 12 publish '4' to #6
        log 13 dequeue 8 10 from #6
        committed 13, confirmable 13
        log 14 dequeue 11 12 from #6
        committed 14, confirmable 14
    "#]]);

    let mut out = understudy_core::Outputs::default();
    let mut pass = story.core.begin_scrub();
    story.core.scrub(&mut pass, 10, &mut out).unwrap();
    let (index, scrub) = out.records.pop().unwrap();
    let mut same = story.replica();
    same.apply(index, &scrub).unwrap();
    assert_eq!(same.take_difference(), None);
    // The scrub detects a replica whose policies have different priorities.
    let mut other = Core::new(4);
    for (at, record) in &story.log {
        let mut record = record.clone();
        if let understudy_record::Record::Admin(understudy_record::Admin::PolicyPut { policy, .. }) = &mut record {
            policy.priority += 1;
        }
        other.apply(*at, &record).unwrap();
    }
    other.apply(index, &scrub).unwrap();
    assert!(other.take_difference().is_some());
    assert_ne!(other.digest(), same.digest());
}
