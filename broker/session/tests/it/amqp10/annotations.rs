//! The annotations of a `modified` outcome.

use fe2o3_amqp_types::messaging::message::__private::Serializable;
use fe2o3_amqp_types::messaging::{Message, MessageAnnotations};
use fe2o3_amqp_types::primitives::Value;

use super::*;

fn modified(failed: bool, undeliverable: bool, name: &str, value: impl Into<Value>) -> DeliveryState {
    DeliveryState::Modified(Modified {
        delivery_failed: Some(failed),
        undeliverable_here: Some(undeliverable),
        message_annotations: Some([(name.into(), value.into())].into_iter().collect()),
    })
}

fn setup() -> [Request; 2] {
    let arguments = FieldTable::new().with("x-dead-letter-exchange", "").with("x-dead-letter-routing-key", "dead");
    [declare_with("q", arguments), declare("dead")]
}

/// The client gets a message that has the annotation `x-opt-a`.
fn receive(pair: &mut Pair) {
    let faults = std::mem::take(&mut pair.faults);
    let annotations = MessageAnnotations::builder().insert("x-opt-a", 0).build();
    let message = Message::builder().message_annotations(annotations).value("m").build();
    pair.tell(1, [sender(1, "q"), transfer(1, 0, None, serde_amqp::to_vec(&Serializable(message)).unwrap())]);
    pair.tell(1, [receiver(0, "q"), allow(0, 9)]);
    pair.faults = faults;
}

fn dead_letter(pair: &Pair) -> String {
    let last = pair.log.iter().rev().find_map(|record| match record {
        Record::Publish { message, .. } | Record::Staged { message, .. } => Some(message),
        _ => None,
    });
    let headers = understudy_protocol::Properties::from_raw(last.unwrap().properties.clone()).headers().unwrap();
    format!(
        "{} {}",
        headers.get("x-opt-a").unwrap().as_int().unwrap(),
        headers.get("x-opt-b").unwrap().as_str().unwrap()
    )
}

#[test]
fn they_are_merged_into_redeliveries_and_the_dead_letter() {
    let conversation = |pair: &mut Pair| {
        receive(pair);
        vec![
            pair.tell(1, [dispose(0, modified(true, false, "x-opt-a", 1), true)]),
            pair.tell(1, [dispose(1, modified(true, false, "x-opt-b", "why"), true)]),
            pair.tell(1, [dispose(2, modified(true, true, "x-opt-a", 2), true)]) + &dead_letter(pair),
        ]
    };
    let expected = expect![[r#"
        1 is m a=Int(1) after 1
        2 is m a=Int(1) b=String("why") after 2
        2 why
        queues: q 0/0; dead 1/0
    "#]];
    check(&setup(), conversation, &expected);
}

#[test]
fn a_release_keeps_them_and_they_take_memory_until_the_message_leaves() {
    let pair = &mut start(&setup());
    receive(pair);
    let annotated = |pair: &Pair| pair.core.replicated_text().contains("Annotations");
    assert_eq!(pair.tell(1, [dispose(0, modified(false, false, "x-opt-a", 1), true)]), "1 is m a=Int(1)");
    assert!(annotated(pair));
    assert_eq!(
        pair.tell(1, [dispose(1, modified(false, false, "x-opt-b", "x".repeat(20_000)), true)]),
        "2 is m a=Int(1)"
    );
    pair.tell(1, [dispose(2, ACCEPTED, true)]);
    assert!(!annotated(pair));
}

#[test]
fn their_names_may_be_strings() {
    let pair = &mut start(&setup());
    receive(pair);
    let mut body = serde_amqp::to_vec(&dispose(0, modified(true, false, "x-opt-a", 1), true).0).unwrap();
    let symbol = body.windows(9).position(|it| it == b"\xa3\x07x-opt-a").unwrap();
    body[symbol] = 0xa1;
    pair.peer(1).send_raw(0, &body);
    assert_eq!(pair.tell(1, []), "1 is m a=Int(1) after 1");
}
