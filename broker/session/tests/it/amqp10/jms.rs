//! Selectors, browsers, subscriptions and delivery delay.

use std::time::Duration;

use fe2o3_amqp_types::messaging::message::__private::Serializable;
use fe2o3_amqp_types::messaging::{DistributionMode, Message, MessageAnnotations, TerminusDurability};
use fe2o3_amqp_types::performatives::Detach;
use fe2o3_amqp_types::primitives::{Symbol, Value};
use serde_amqp::described::Described;
use serde_amqp::descriptor::Descriptor;

use super::*;

/// The filter is a selector or `no-local`.
pub(super) fn source(address: &str, filter: &str) -> Source {
    let descriptor = Descriptor::Code(if filter == "no-local" { 0x468c_0000_0003 } else { 0x468c_0000_0004 });
    let filter = Value::Described(Box::new(Described { descriptor, value: filter.into() }));
    Source {
        address: Some(address.into()),
        filter: Some([("f".into(), filter)].into_iter().collect()),
        ..Source::default()
    }
}

pub(super) fn read(handle: u32, source: Source) -> Frame {
    attach(handle, Role::Receiver, Some(source), None)
}

fn browser(handle: u32, selector: &str) -> Frame {
    read(handle, Source { distribution_mode: Some(DistributionMode::Copy), ..source("q", selector) })
}

fn durable(filter: &str) -> Source {
    Source { durable: TerminusDurability::UnsettledState, ..source("/topics/t", filter) }
}

fn shared(source: Source) -> Source {
    Source { capabilities: Some(vec![Symbol::from("shared")].into()), ..source }
}

/// Detaches without closing.
fn leave(handle: u32) -> Frame {
    (Performative::Detach(Detach { handle: handle.into(), closed: false, error: None }), Vec::new())
}

/// Its property `k` is the body.
fn keyed(exchange: &str, key: &str, body: &str, priority: u8) -> Request {
    let (headers, priority) = (Some(FieldTable::new().with("k", body)), Some(priority));
    let properties = BasicProperties { headers, priority, ..Default::default() }.encode();
    Request::Publish(Publish { exchange: short(exchange), properties, mandatory: false, ..message(key, body) })
}

fn to_queue(bodies: &str) -> impl Iterator<Item = Request> {
    bodies.split_whitespace().map(|body| keyed("", "q", body, 0))
}

fn to_topic(bodies: &str) -> impl Iterator<Item = Request> {
    bodies.split_whitespace().map(|body| keyed("amq.topic", "t", body, 0))
}

fn due_at(time: i64) -> Vec<u8> {
    let annotations = MessageAnnotations::builder().insert("x-opt-delivery-time", time).build();
    let message = Message::builder().message_annotations(annotations).value(time.to_string()).build();
    serde_amqp::to_vec(&Serializable(message)).unwrap()
}

#[test]
fn a_selector_leaves_the_other_messages_in_order_and_finds_requeued_ones() {
    let conversation = |pair: &mut Pair| {
        vec![
            pair.tell(1, [receiver(0, "q"), allow(0, 1), read(1, source("q", "k LIKE 'a%'"))]),
            pair.tell(1, [allow(1, 5)]),
            pair.tell(1, [dispose(0, RELEASED, true), drain(1, 5)]),
            pair.tell(1, [drain(0, 5)]),
        ]
    };
    let expected = expect![[r#"
        0 is a1; attached 0; attached 1
        1 is a2
        2 is a1; drained to 5
        3 is b1; 4 is b2; drained to 5
        queues: q 0/4
    "#]];
    check(&Vec::from_iter([declare("q")].into_iter().chain(to_queue("a1 b1 a2 b2"))), conversation, &expected);
}

#[test]
fn a_requeue_precedes_the_credit_after_it() {
    let conversation = |pair: &mut Pair| {
        let failed = Modified { delivery_failed: Some(true), undeliverable_here: None, message_annotations: None };
        pair.tell(1, [receiver(0, "q"), allow(0, 1)]);
        vec![pair.tell(1, [dispose(0, DeliveryState::Modified(failed), true), allow(0, 2)])]
    };
    check(&queue_with("a b"), conversation, &expect![["1 is a after 1\nqueues: q 1/1\n"]]);
}

#[test]
fn a_selector_reaches_past_a_backlog_on_disk_and_survives_many_requeues() {
    let pair = &mut start(&[declare("q")]);
    pair.say(0, 1, to_queue(&("a ".to_owned() + &"b ".repeat(4200) + "a")));
    while pair.core.evict(pair.core.last_index(), 0) {}
    assert_eq!(pair.core.resident_bytes(), 0);
    assert_eq!(
        pair.tell(1, [read(0, source("q", "k = 'a'")), drain(0, 5)]),
        "0 is a; 1 is a; attached 0; drained to 5"
    );
    pair.say(0, 1, [crate::requests::consume("q", false)]);
    pair.tell(1, [dispose(0, RELEASED, true)]);
    assert_eq!(pair.queues(), "q 0/4202");
    pair.say(0, 1, [Request::CloseChannel]);
    assert_eq!(pair.tell(1, [drain(0, 10)]), "2 is a after 1; drained to 10");
}

#[test]
fn a_browser_sees_each_ready_message_once_and_takes_none() {
    let arguments = FieldTable::new().with("x-max-priority", 9).with("x-single-active-consumer", true);
    let messages =
        [("a", 9), ("d", 1), ("b", 5), ("x", 5), ("c", 5)].map(|(body, priority)| keyed("", "q", body, priority));
    let conversation = |pair: &mut Pair| {
        pair.tell(1, [receiver(0, "q"), allow(0, 1)]);
        vec![
            pair.tell(1, [browser(1, "k <> 'x'"), drain(1, 9)]),
            pair.tell(1, [dispose(1, ACCEPTED, false), detach(1)]),
        ]
    };
    let expected = expect![[r#"
        1 is b; 2 is c; 3 is d; attached 1; drained to 9
        1 accepted; detached 1
        queues: q 4/1
    "#]];
    check(&[&[declare_with("q", arguments)], &messages[..]].concat(), conversation, &expected);
}

#[test]
fn a_browser_does_not_use_its_queue() {
    let pair = &mut start(&[call(queue::Declare { queue: short("q"), auto_delete: true, ..Default::default() })]);
    pair.tell(1, [browser(0, ""), detach(0), browser(1, "")]);
    assert!(pair.core.queue_stats()[0].consumers == 0 && !pair.core.queue_stats()[0].durable);
    assert_eq!(pair.tell(1, [receiver(0, "q"), detach(0)]), "attached 0; detached 0; detached 1 amqp:resource-deleted");
}

#[test]
fn a_durable_subscription_lasts_until_it_is_replaced_or_closed() {
    let conversation = |pair: &mut Pair| {
        let by_name = || attach(0, Role::Receiver, None, None);
        pair.tell(1, [read(0, durable("k = 'a'")), leave(0)]);
        vec![
            pair.say(0, 1, to_topic("a b")) + &pair.queues(),
            pair.tell(1, [read(0, durable("k = 'b'")), leave(0)]),
            pair.say(0, 1, to_topic("a b")) + &pair.tell(1, [by_name(), drain(0, 5)]),
            pair.tell(1, [detach(0), by_name()]),
        ]
    };
    let expected = expect![[r#"
        q 0/0; subscription.durable..0 1/0
        attached 0; detached 0
        0 is b; attached 0; drained to 5
        detached 0; detached 0 amqp:not-found
        queues: q 0/0
    "#]];
    check(&queue_with(""), conversation, &expected);
}

#[test]
fn a_subscription_in_use_is_neither_replaced_nor_deleted() {
    let cases = [
        (durable(""), durable(""), "detached 0 amqp:resource-locked"),
        (durable(""), shared(durable("")), "detached 0 amqp:resource-locked"),
        (shared(durable("")), shared(durable("k = 'b'")), "detached 0 amqp:resource-locked"),
        (shared(durable("")), shared(durable("")), "attached 0; detached 0 amqp:precondition-failed"),
    ];
    for (first, second, expected) in cases {
        let pair = &mut start(&[]);
        pair.add_translated_client();
        pair.tell(1, [read(0, first)]);
        pair.say(0, 1, to_topic("a"));
        assert_eq!(pair.tell(2, [read(0, second), detach(0)]), expected);
        assert_eq!(pair.tell(1, [allow(0, 5)]), "0 is a");
    }
}

#[test]
fn a_refused_subscription_leaves_no_queue() {
    let missing = source("/exchanges/none/k", "");
    let cases = [
        (Source { durable: TerminusDurability::Configuration, ..missing.clone() }, "not-found"),
        (shared(missing), "not-found"),
        (durable("k ="), "invalid-field"),
        (shared(durable("no-local")), "not-implemented"),
    ];
    for (source, condition) in cases {
        let pair = &mut start(&[]);
        assert_eq!(pair.tell(1, [read(0, source)]) + &pair.queues(), format!("detached 0 amqp:{condition}"));
    }
}

#[test]
fn no_local_excludes_the_messages_of_the_same_container() {
    let pair = &mut start(&[]);
    pair.tell(1, [read(0, durable("no-local")), read(1, source("/topics/t", "JMSType = 'own'")), sender(2, "")]);
    pair.fail_over(Index(0));
    pair.tell(1, [send_to(2, 0, "own", "/topics/t")]);
    pair.say(0, 1, to_topic("other"));
    assert_eq!([0, 1].map(|link| pair.tell(1, [allow(link, 5)])), ["0 is other", "1 is own"]);
}

#[test]
fn a_delayed_message_arrives_once_and_not_early() {
    let conversation = |pair: &mut Pair| {
        let at = |id, time| transfer(1, id, None, due_at(time));
        pair.tell(1, [receiver(0, "q"), allow(0, 5), sender(1, "q")]);
        let sent = pair.tell(1, [at(0, 1000), at(1, 1)]);
        // A new primary checks a due message again after 20 ms.
        let [early, due, rechecked] = [998, 2, 20].map(|milliseconds| {
            pair.wait(Duration::from_millis(milliseconds));
            pair.tell(1, [])
        });
        vec![sent + &early, due + &rechecked]
    };
    check(&queue_with(""), conversation, &expect![["0 accepted; 0 is 1; 1 accepted\n1 is 1000\nqueues: q 0/2\n"]]);
}

#[test]
fn a_transaction_changes_neither_the_order_nor_the_times_of_delayed_messages() {
    let pair = &mut start(&queue_with(""));
    pair.tell(1, [receiver(0, "q"), allow(0, 5), sender(1, "q"), coordinator()]);
    pair.tell(1, [begin(0), transfer(1, 1, Some(within(2)), due_at(900))]);
    pair.wait(Duration::from_millis(500));
    pair.tell(1, [transfer(1, 2, Some(within(2)), due_at(901)), discharge(3, 2, false)]);
    pair.wait(Duration::from_millis(500));
    assert_eq!(pair.tell(1, []), "0 is 900; 1 is 901");
}

#[test]
fn a_prepared_branch_is_rolled_back_when_the_queue_of_its_delayed_message_is_deleted() {
    for (deleted, expected) in [("other", "4 accepted"), ("q", "4 rejected understudy:xa:6")] {
        let pair = &mut start(&[declare("q"), declare("other")]);
        pair.tell(1, [sender(1, "q"), sender(8, "/$xa"), coordinator(), begin(0)]);
        pair.tell(1, [transfer(1, 1, Some(within(1)), due_at(900))]);
        pair.tell(1, [transfer(8, 2, Some(within(1)), text("prepare 1:aa: 0"))]);
        assert_eq!(pair.tell(1, [discharge(3, 1, false)]), "3 accepted");
        pair.say(0, 1, [delete(deleted)]);
        assert_eq!(pair.tell(1, [send(8, 4, "commit 1:aa:")]), expected);
    }
}

#[test]
fn a_browser_behind_a_closed_window_does_not_pause_its_connection() {
    let pair = &mut start(&[declare("q")]);
    pair.tell(1, [browser(0, ""), flow(0, 100, false, 40)]);
    pair.may_commit = false;
    (0..40).for_each(|number| _ = pair.say(0, 1, [publish("q", &"x".repeat(600_000 + number))]));
    pair.may_commit = true;
    // The broker uses its credit before the translator has seen the size of a message.
    (0..40).for_each(|_| pair.commit());
    pair.tell(1, []);
    assert!(pair.peer(1).unsent_bytes() > 16 << 20);
    assert!(pair.peer(1).wants_deliveries());
    let seen = pair.tell(1, [flow(0, 100, false, 100_000)]).replace("; part", "");
    assert!((0..40).all(|id| seen.contains(&format!("{id} is {} bytes", 600_000 + id))), "{seen}");
}

#[test]
fn a_refused_subscription_replaces_none() {
    let pair = &mut start(&[]);
    pair.tell(1, [read(0, durable("")), leave(0)]);
    pair.say(0, 1, to_topic("a"));
    let missing = Source { address: Some("/exchanges/none/k".into()), ..durable("") };
    assert_eq!(pair.tell(1, [read(0, missing)]), "detached 0 amqp:not-found");
    assert_eq!(pair.queues(), "subscription.durable..0 1/0");
}

#[test]
fn a_waiting_selector_gets_its_messages_before_they_expire_or_are_dropped() {
    for limit in ["x-message-ttl", "x-max-length"] {
        let pair = &mut start(&[declare_with("q", FieldTable::new().with(limit, 0))]);
        pair.tell(1, [read(0, source("q", "k = 'a'")), allow(0, 5)]);
        pair.say(0, 1, to_queue(&("b ".repeat(50) + "a ").repeat(3)));
        pair.wait(Duration::from_millis(50));
        assert_eq!(pair.queues(), "q 0/3", "{limit}");
    }
}

#[test]
fn a_publish_is_refused_if_its_selectors_take_too_long() {
    let pair = &mut start(&[]);
    let selector = format!("k LIKE '%z{}%'", "_".repeat(60));
    pair.tell(1, (0..20).map(|handle| read(handle, source("/topics/t", &selector))));
    assert_eq!(pair.say(0, 1, to_topic(&"z".repeat(100))), "");
    assert_eq!(pair.say(0, 1, to_topic(&"z".repeat(40_000))), "channel error 406");
    assert!(pair.core.queue_stats().iter().map(|queue| queue.ready).eq([1; 20]));
}

#[test]
fn a_claim_behind_a_long_backlog_is_sliced() {
    let pair = &mut start(&[declare("q")]);
    pair.say(0, 1, to_queue(&("b ".repeat(33_000) + "a")));
    assert_eq!(pair.tell(1, [read(0, source("q", "k = 'a'")), allow(0, 1)]), "0 is a; attached 0");
    pair.fail_over(Index(0));
    pair.tell(1, [dispose(0, ACCEPTED, true)]);
    assert_eq!((pair.slices, pair.queues().as_str()), (1, "q 33000/0"));
}
