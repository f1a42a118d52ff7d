//! Delayed retry and ordering keys.

use std::time::Duration;

use fe2o3_amqp_types::messaging::message::__private::Serializable;
use fe2o3_amqp_types::messaging::{Message, Properties};
use fe2o3_amqp_types::primitives::{Timestamp, Value};

use super::*;

fn started(arguments: FieldTable) -> Pair {
    let mut pair = start(&[]);
    pair.say(0, 1, [declare_with("q", arguments)]);
    pair
}

fn modified(failed: bool, delivery_time: Option<Value>) -> DeliveryState {
    DeliveryState::Modified(Modified {
        delivery_failed: Some(failed),
        undeliverable_here: None,
        message_annotations: delivery_time.map(|it| [("x-opt-delivery-time".into(), it)].into_iter().collect()),
    })
}

/// What arrives after this time, and not before it.
#[track_caller]
fn after(pair: &mut Pair, ms: u64) -> String {
    pair.wait(Duration::from_millis(ms - 1));
    assert_eq!(pair.tell(1, []), "");
    pair.wait(Duration::from_millis(2));
    pair.tell(1, [])
}

#[test]
fn a_failure_lengthens_the_delay_and_a_release_does_not() {
    let settings = FieldTable::new().with("x-delayed-retry-type", "all").with("x-delayed-retry-min", 100);
    let pair = &mut started(settings.with("x-delayed-retry-multiplier", 3));
    pair.say(0, 1, [publish("q", "a")]);
    pair.tell(1, [receiver(0, "q"), allow(0, 9)]);
    let steps = [
        (RELEASED, 100, "1 is a"),
        (modified(true, None), 100, "2 is a after 1"),
        (modified(true, None), 300, "3 is a after 2"),
        (RELEASED, 300, "4 is a after 2"),
    ];
    for (id, (state, delay_ms, expected)) in (0..).zip(steps) {
        assert_eq!(pair.tell(1, [dispose(id, state, true)]), "");
        assert_eq!(after(pair, delay_ms), expected);
    }
}

#[test]
fn a_consumer_can_choose_the_time_on_any_queue_and_it_survives_a_failover() {
    for (failed, time) in [(false, Value::Long(501)), (true, Value::Timestamp(Timestamp::from_milliseconds(501)))] {
        let pair = &mut started(FieldTable::new());
        pair.say(0, 1, [publish("q", "a")]);
        pair.tell(1, [receiver(0, "q"), allow(0, 9)]);
        assert_eq!(pair.tell(1, [dispose(0, modified(failed, Some(time)), true)]), "");
        pair.fail_over(Index(0));
        assert!(after(pair, 500).starts_with("1 is a"));
        assert!(pair.tell(1, [dispose(1, modified(true, None), true)]).starts_with("2 is a"));
    }
}

#[test]
fn the_group_id_is_the_ordering_key_and_a_selector_is_refused() {
    let pair = &mut started(FieldTable::new().with("x-ordering", "serial"));
    let transfers = (0..).zip(["a1", "a2", "b1"]).map(|(id, body)| {
        let message = Message::builder().properties(Properties::builder().group_id(body[..1].to_owned()).build());
        transfer(1, id, None, serde_amqp::to_vec(&Serializable(message.value(body).build())).unwrap())
    });
    pair.tell(1, [sender(1, "q")].into_iter().chain(transfers));
    assert_eq!(pair.tell(1, [receiver(0, "q"), allow(0, 9)]), "0 is a1; 1 is b1; attached 0");
    assert_eq!(pair.tell(1, [dispose(0, ACCEPTED, true)]), "2 is a2");
    let refusal = pair.tell(1, [jms::read(2, jms::source("q", "k = 1"))]);
    assert!(refusal.contains("precondition-failed"), "{refusal}");
}
