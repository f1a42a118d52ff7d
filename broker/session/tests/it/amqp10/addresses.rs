//! A name means the same for JMS and for other clients.

use fe2o3_amqp_types::messaging::{Target, TerminusDurability};
use fe2o3_amqp_types::primitives::Symbol;
use understudy_core::AdminCommand;
use understudy_protocol::exchange;
use understudy_record::{ApplyTo, PolicySpec};

use super::*;

fn jms_receiver(handle: u32, address: &str, kind: &str) -> Frame {
    let source = Source::builder().address(address).capabilities(vec![Symbol::from(kind)]).build();
    attach(handle, Role::Receiver, Some(source), None)
}

fn jms_sender(handle: u32, address: &str, kind: &str) -> Frame {
    let target = Target::builder().address(address).capabilities(vec![Symbol::from(kind)]).build();
    attach(handle, Role::Sender, None, Some(target.into()))
}

fn set_policy(pair: &mut Pair, pattern: &str, priority: i32, (key, value): (&'static str, &'static str)) {
    let definition = FieldTable::new().with(key, value).to_bytes().slice(4..);
    let (name, pattern, apply_to) = (short(key), pattern.to_owned(), ApplyTo::Exchanges);
    let policy = PolicySpec { name, pattern, apply_to, priority: priority.into(), definition };
    pair.administer(AdminCommand::SetPolicy { vhost: short("/"), operator: false, policy });
}

fn declare_topics(pair: &mut Pair, pattern: &str) {
    set_policy(pair, pattern, 0, ("understudy-address", "topic"));
}

#[test]
fn a_plain_sender_reaches_the_subscribers_of_a_jms_topic() {
    let conversation = |pair: &mut Pair| {
        pair.tell(1, [jms_receiver(0, "news", "topic"), allow(0, 5)]);
        vec![
            pair.tell(1, [sender(1, "news"), send(1, 0, "a")]),
            pair.tell(1, [sender(2, ""), send_to(2, 1, "b", "news")]),
        ]
    };
    let expected = expect![[r#"
        0 accepted; 0 is a; attached 1
        1 accepted; 1 is b; attached 2
        queues: amq.gen- 0/2
    "#]];
    check(&[], conversation, &expected);
}

#[test]
fn each_plain_receiver_of_a_declared_topic_gets_every_message() {
    let pair = &mut start(&[declare("news.old")]);
    declare_topics(pair, r"^news\.");
    let durable = Source::builder().address("news.old").durable(TerminusDurability::UnsettledState).build();
    pair.tell(1, [receiver(0, "news.old"), attach(1, Role::Receiver, Some(durable), None), sender(2, "news.old")]);
    pair.tell(1, [send(2, 0, "a"), jms_sender(3, "news.old", "topic"), send(3, 1, "b")]);
    pair.tell(1, [jms_sender(4, "news.old", "queue"), send(4, 2, "c"), sender(5, "other"), send(5, 3, "d")]);
    assert_eq!(pair.queues(), "news.old 1/0; amq.gen- 2/0; subscription.durable..1 2/0; other 1/0");
}

#[test]
fn neither_a_queue_nor_another_protocols_binding_becomes_a_topic() {
    let bind = call(queue::Bind {
        queue: short("q"),
        exchange: short("amq.topic"),
        routing_key: short("new"),
        ..Default::default()
    });
    let pair = &mut start(&[declare("q"), bind]);
    pair.tell(1, [jms_receiver(0, "q", "topic"), jms_receiver(1, "#", "topic")]);
    pair.tell(1, [sender(2, "q"), send(2, 0, "a"), sender(3, "new"), send(3, 1, "b")]);
    assert_eq!(pair.queues(), "q 1/0; amq.gen- 0/0; amq.gen- 0/0; new 1/0");
}

#[test]
fn a_qualified_name_refers_to_its_queue_unless_a_queue_has_the_whole_name() {
    let pair = &mut start(&[declare("q"), declare("old::name")]);
    pair.tell(1, [jms_sender(0, "orders::q", "queue"), send(0, 0, "a"), sender(1, "old::name"), send(1, 1, "b")]);
    pair.tell(1, [jms_receiver(2, "news::mine", "topic"), jms_sender(3, "news", "topic"), send(3, 2, "c")]);
    assert_eq!(pair.queues(), "q 1/0; old::name 1/0; mine 1/0");
    assert_eq!(pair.tell(1, [receiver(4, "orders::q"), allow(4, 1)]), "0 is a; attached 4");
}

#[test]
fn a_queue_that_any_client_names_has_priorities_and_can_be_declared_without_them() {
    let pair = &mut start(&[]);
    pair.tell(1, [sender(0, "q")]);
    let with_priority = |body, priority| {
        let properties = BasicProperties { priority: Some(priority), ..Default::default() }.encode();
        Request::Publish(Publish { properties, ..message("q", body) })
    };
    let durable = call(queue::Declare { queue: short("q"), durable: true, ..Default::default() });
    pair.say(0, 1, [durable, with_priority("low", 1), with_priority("high", 9)]);
    assert_eq!(pair.tell(1, [receiver(1, "q"), allow(1, 1)]), "0 is high; attached 1");
}

#[test]
fn a_commit_is_rolled_back_if_an_exchange_has_no_route_but_not_for_a_topic() {
    for (address, expected) in
        [("/exchanges/amq.direct/k", "2 rejected amqp:transaction:rollback"), ("/topics/k", "2 accepted")]
    {
        let pair = &mut start(&[]);
        pair.tell(1, [sender(1, address), coordinator(), begin(0), transfer(1, 1, Some(within(1)), text("x"))]);
        assert_eq!(pair.tell(1, [discharge(2, 1, false)]), expected);
    }
}

#[test]
fn a_commit_is_rolled_back_if_a_deduplicating_exchange_has_no_route_but_not_for_a_duplicate() {
    let arguments = FieldTable::new().with("x-cache-size", 10);
    let (exchange, kind) = (short("once"), short("x-message-deduplication"));
    let pair = &mut start(&[declare("q"), call(exchange::Declare { exchange, kind, arguments, ..Default::default() })]);
    pair.tell(1, [sender(1, "/exchanges/once"), coordinator()]);
    let commit = |pair: &mut Pair, number: u32| {
        let key = [&b"\0\x53\x72\xc1\x1c\x02\xa3\x16x-deduplication-header\xa1\x01k"[..], &text("x")].concat();
        let (first, transaction) = (3 * number, u64::from(number) + 1);
        pair.tell(1, [begin(first), transfer(1, first + 1, Some(within(transaction)), key)]);
        pair.tell(1, [discharge(first + 2, transaction, false)])
    };
    assert_eq!(commit(pair, 0), "2 rejected amqp:transaction:rollback");
    pair.say(0, 1, [call(queue::Bind { queue: short("q"), exchange: short("once"), ..Default::default() })]);
    assert_eq!([commit(pair, 1), commit(pair, 2), pair.queues()], ["5 accepted", "8 accepted", "q 1/0"]);
}

#[test]
fn a_commit_declares_a_plain_names_deleted_queue_again() {
    for is_xa in [false, true] {
        let pair = &mut start(&[]);
        pair.tell(1, [sender(1, "q"), coordinator()]);
        pair.say(0, 1, [delete("q")]);
        pair.tell(1, [begin(0), transfer(1, 1, Some(within(1)), text("x"))]);
        if is_xa {
            pair.tell(1, [sender(8, "/$xa"), transfer(8, 2, Some(within(1)), text("commit-one-phase 1:aa: 0"))]);
        }
        assert_eq!(pair.tell(1, [discharge(3, 1, false)]) + "; " + &pair.queues(), "3 accepted; q 1/0");
    }
}

#[test]
fn a_subscriber_with_any_form_of_address_makes_a_topic() {
    for address in ["/topics/k", "/topic/k", "/exchanges/amq.topic/k"] {
        let pair = &mut start(&[]);
        pair.tell(1, [receiver(0, address), sender(1, "k"), send(1, 0, "a")]);
        assert_eq!(pair.queues(), "amq.gen- 1/0", "{address}");
    }
}

#[test]
fn a_policy_about_something_else_does_not_hide_a_declared_topic() {
    let pair = &mut start(&[]);
    declare_topics(pair, "^news$");
    set_policy(pair, ".*", 5, ("alternate-exchange", "amq.fanout"));
    assert_eq!(pair.tell(1, [sender(0, "news"), send(0, 0, "a")]) + "; " + &pair.queues(), "0 accepted; attached 0; ");
}

#[test]
fn a_qualified_name_keeps_the_binding_that_an_administrator_has_made() {
    let arguments = FieldTable::new().with("x-understudy-selector", "colour = 'red'");
    let (queue, exchange, routing_key) = (short("q"), short("amq.topic"), short("news"));
    let pair =
        &mut start(&[declare("q"), call(queue::Bind { queue, exchange, routing_key, arguments, no_wait: false })]);
    pair.tell(1, [jms_receiver(0, "news::q", "topic"), jms_sender(1, "news", "topic"), send(1, 0, "a")]);
    assert_eq!(pair.queues(), "q 0/0");
}
