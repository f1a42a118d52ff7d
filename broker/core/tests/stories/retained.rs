//! Dead letters that have no route or meet a full queue, with both dead-letter strategies.

use std::time::Duration;

use expect_test::expect;
use understudy_core::{ChannelId, Command, ConnectionId, Core, EffectKind, Outputs, Time};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};

use understudy_record::BasePiece;

use crate::harness::*;
use crate::replicas::{messages, piece, start};

type Field = (&'static str, FieldValue);

fn at_least_once() -> Vec<Field> {
    vec![("x-dead-letter-strategy", text_value("at-least-once")), ("x-overflow", text_value("reject-publish"))]
}

pub(crate) fn at_most_once() -> Field {
    ("x-dead-letter-strategy", text_value("at-most-once"))
}

fn number(name: &'static str, value: i32) -> Field {
    (name, FieldValue::I32(value))
}

/// A quorum queue whose dead letters go to queue `to`.
fn source(name: &str, to: &str, more: &[Field]) -> Command {
    let rules = [
        ("x-queue-type", text_value("quorum")),
        ("x-dead-letter-exchange", text_value("")),
        ("x-dead-letter-routing-key", text_value(to)),
    ];
    declare_with(name, "durable", arguments(&[&rules, more].concat()))
}

fn bounded(name: &str, length: i32) -> Command {
    declare_with(name, "", arguments(&[number("x-max-length", length), ("x-overflow", text_value("reject-publish"))]))
}

/// Queue `a` sends its dead letters to `dead`, and its messages expire after 5 ms.
fn expiring(more: &[Field]) -> Story {
    let mut story = story();
    story.say(1, 1, [source("a", "dead", &[&[number("x-message-ttl", 5)], more].concat())]).skip();
    story
}

fn publishes(count: usize) -> impl Iterator<Item = Command> {
    (0..count).map(|number| publish("a", &number.to_string()))
}

/// Long enough for a pause and a round of retries.
fn retry(story: &mut Story) -> &mut Story {
    story.wait(1000);
    (0..6).for_each(|_| _ = story.wait(20));
    story
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[test]
fn letters_wait_for_their_target_and_a_failed_retry_writes_nothing() {
    let mut story = expiring(&at_least_once());
    story.say(1, 1, publishes(10)).wait(5);
    let written = story.core.last_index();
    assert_eq!(retry(&mut story).core.last_index(), written);
    assert_eq!(drain(&mut story, "a"), [""; 0]);
    assert_eq!(story.core.take_warnings().len(), 1);
    retry(story.say(1, 1, [declare("dead", "")]));
    assert_eq!(drain(&mut story, "dead"), numbers(10));
    assert_eq!(story.core.message_bytes(), 0);
}

#[test]
fn a_blocked_queue_reads_its_letters_once_a_second() {
    let mut story = expiring(&at_least_once());
    story.say(1, 1, publishes(2)).wait(5).hold_loads().skip();
    story.wait(999).expect(expect![""]).wait(1).expect(expect!["load 4 for #2\n"]);
    story.answer().wait(20).expect(expect!["load 4 5 for #2\n"]);
    story.answer().wait(20).wait(999).expect(expect![""]).wait(1).expect(expect!["load 4 for #2\n"]);
}

#[test]
fn a_rejected_message_is_not_delivered_again_by_a_new_primary_and_keeps_its_reason() {
    let mut story = story();
    story.say(1, 1, [source("a", "dead", &at_least_once())]).say(1, 1, publishes(3));
    story.say(1, 1, [get("a", ""), get("a", ""), nack(2, false, false)]);
    for successor in [story.replica(), from_checkpoint(&story.core)] {
        assert_eq!(successor.replicated_text(), story.core.replicated_text());
        let mut next = story.taken_over_by(successor);
        assert_eq!(drain(&mut next, "a"), ["0", "2"]);
        retry(next.say(1, 1, [declare("dead", "")])).skip().say(1, 1, [get("dead", "")]);
        assert!(next.take_text().contains("'1' (rejected in a x1), 0 left"));
    }
}

/// One message is retained before the snapshot position and one after it. Then a purge removes the third.
#[test]
fn a_resync_agrees_whenever_its_backlog_is_read_and_applied() {
    for read_late in [false, true] {
        let mut story = story();
        story.say(1, 1, [source("a", "dead", &at_least_once())]).say(1, 1, publishes(3));
        story.say(1, 1, [get("a", ""), get("a", ""), nack(2, false, false)]);
        let (sync_point, topology) = (story.core.begin_sync(), story.core.snapshot_topology());
        let queue = story.core.queues()[0].0;
        let read = |core: &Core| messages(core.backlog_chunk(queue, sync_point.next(), sync_point, 1 << 20, 10)).0;
        let early = read(&story.core);
        story.say(1, 1, [nack(1, false, false)]).say(1, 1, [purge("a")]);
        let mut backlog = if read_late { read(&story.core) } else { early };
        backlog.iter_mut().for_each(|it| it.message = Some(story.store().message(it.index).clone().into()));
        let records = &story.log[sync_point.0 as usize..];
        for applied_first in 0..=records.len() {
            let mut replica = Core::new(5);
            let head = [vec![start(sync_point)], topology.clone(), vec![BasePiece::TopologyEnd]].concat();
            head.into_iter().for_each(|piece| replica.apply_base(piece).unwrap());
            let (before, after) = records.split_at(applied_first);
            before.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
            backlog.iter().for_each(|message| replica.apply_base(piece(queue, message.clone())).unwrap());
            replica.apply_base(BasePiece::QueueDone { queue }).unwrap();
            after.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
            replica.assert_consistent();
            assert_eq!(replica.replicated_text(), story.core.replicated_text(), "{read_late} {applied_first}");
            assert_eq!(replica.replicated_text().matches("retained as rejected").count(), 2);
        }
    }
}

#[test]
fn retained_letters_count_against_the_limits_and_survive_a_purge() {
    for limit in [number("x-max-length", 2), number("x-max-length-bytes", 2)] {
        let mut story = expiring(&[at_least_once(), vec![limit]].concat());
        story.say(1, 1, publishes(2)).wait(5).skip().say(1, 1, [purge("a"), select(), publish("a", "x")]);
        let text = story.take_text();
        assert!(text.contains("purge-ok, 0 messages") && text.contains("refuse 1"), "{text}");
        assert!(story.say(2, 1, [delete("a", "if-empty")]).take_text().contains("not empty"));
        retry(story.say(1, 1, [declare("dead", "")]));
        assert_eq!(drain(&mut story, "dead"), numbers(2));
        assert!(story.say(1, 1, [publish("a", "x")]).take_text().contains("confirm"));
    }
}

#[test]
fn a_policy_sets_the_strategy_and_without_it_only_later_letters_are_dropped() {
    let mut story = expiring(&[]);
    let keys = [("dead-letter-strategy", text_value("at-least-once")), ("overflow", text_value("reject-publish"))];
    story.administer([policy("p", "^a$", 0, &keys)]).say(1, 1, publishes(3)).wait(5);
    assert_eq!(retry(&mut story).core.queues()[0].1, 3);
    story.administer([clear_policy("p")]).say(1, 1, publishes(2)).wait(5);
    assert_eq!(retry(&mut story).core.queues()[0].1, 3);
}

#[test]
fn at_least_once_retains_with_drop_head_even_what_the_limit_drops() {
    let mut story = expiring(&[at_least_once()[0].clone(), number("x-max-length", 1)]);
    assert_eq!(story.core.take_warnings(), [""; 0]);
    retry(story.say(1, 1, publishes(3)).wait(5));
    let mut next = story.taken_over_by(from_checkpoint(&story.core));
    assert_eq!(drain(retry(retry(&mut next).say(1, 1, [declare("dead", "")])), "dead"), numbers(3));
}

/// Lets a message die in a queue whose dead-letter exchange is missing or leads to a full queue. Returns whether it arrives later.
fn arrives_later(flags: &str, more: &[Field], is_missing: bool, death: &[Command]) -> bool {
    let mut story = story();
    let rules = [&[("x-dead-letter-exchange", text_value("dlx"))], more].concat();
    story.say(1, 1, [declare_with("a", flags, arguments(&rules)), bounded("dead", 1), publish("dead", "filler")]);
    let route = [exchange("dlx", "fanout", ""), bind("dead", "dlx", "")];
    story.say(1, 1, route.clone().into_iter().filter(|_| !is_missing));
    retry(story.say(1, 1, [publish("a", "letter")]).say(1, 1, death.to_vec()).wait(5));
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    assert_eq!(drain(&mut story, "dead"), ["filler"]);
    drain(retry(story.say(1, 2, route)), "dead") == ["letter"]
}

#[test]
fn by_default_a_durable_queue_retains_letters_for_a_missing_exchange_or_a_full_target() {
    let rejection = [get("a", ""), nack(1, false, false)];
    let in_transaction = [&[Command::TxSelect], &rejection[..], &[Command::TxCommit]].concat();
    for is_missing in [true, false] {
        let arrives = |flags: &str, more: &[Field], death: &[Command]| arrives_later(flags, more, is_missing, death);
        assert!(arrives("durable", &[], &rejection) && arrives("durable", &[], &in_transaction));
        assert!(arrives("durable", &[number("x-message-ttl", 5)], &[]));
        assert!(arrives("durable", &[number("x-delivery-limit", 0)], &[get("a", ""), reject(1)]));
        for flags in ["", "durable auto-delete", "durable exclusive"] {
            assert!(!arrives(flags, &[], &rejection), "{flags}");
        }
        assert!(!arrives("durable", &[number("x-max-length", 0)], &[]));
        assert!(!arrives("durable", &[at_most_once()], &rejection));
    }
}

#[test]
fn a_delayed_message_that_exhausts_the_selectors_is_retained() {
    let mut story = story();
    let delaying = arguments(&[("x-delayed-type", text_value("fanout"))]);
    story.say(1, 1, [exchange_with("x", "x-delayed-message", "durable", delaying), declare("q", "")]);
    let selector = |number| arguments(&[("x-understudy-selector", text_value(&format!("text LIKE '%a_b{number}%'")))]);
    story.say(1, 1, (0..600).map(|number| bind_with("q", "x", "", selector(number))));
    let headers = Some(FieldTable::new().with("x-delay", 5).with("text", "a".repeat(40_000).as_str()));
    story.say(1, 1, [publish_with("x", "", "m", "", &BasicProperties { headers, ..BasicProperties::default() })]);
    assert_eq!(drain(retry(&mut story), "q"), [""; 0]);
    assert_eq!(story.core.delayed_messages(&short("/"), &short("x")), Some(1));
}

#[test]
fn large_messages_and_transactions_are_retained_too() {
    let mut story = story();
    story.say(1, 1, [source("a", "dead", &at_least_once()), part("lar"), publish("a", "ge"), publish("a", "small")]);
    story.say(1, 1, [get("a", ""), get("a", ""), Command::TxSelect, nack(2, true, false), Command::TxCommit]);
    assert!(story.take_text().contains("tx.commit-ok"));
    retry(story.say(1, 1, [declare("dead", "")]));
    assert_eq!(drain(&mut story, "dead"), ["ge", "small"]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn a_letter_too_large_for_its_target_is_not_copied_and_does_not_block_smaller_ones() {
    let mut story = story();
    story.say(1, 1, [source("a", "dead", &at_least_once()), part("one"), part("two"), publish("a", "!")]);
    story.say(1, 1, [publish("a", "small"), get("a", ""), get("a", ""), nack(2, true, false)]);
    let limit = arguments(&[number("x-max-length-bytes", 5), ("x-overflow", text_value("reject-publish"))]);
    retry(story.say(1, 1, [declare_with("dead", "", limit)]));
    assert_eq!(drain(&mut story, "dead"), ["small"]);
    let written = retry(&mut story).core.last_index();
    assert_eq!(retry(&mut story).core.last_index(), written);
}

#[test]
fn a_letter_without_a_route_does_not_block_those_with_other_keys() {
    let mut story = story();
    let rules = [vec![("x-dead-letter-exchange", text_value("dlx"))], at_least_once()].concat();
    story.say(1, 1, [declare_with("a", "", arguments(&rules)), bind("a", "amq.fanout", "")]);
    let expiring = BasicProperties { expiration: Some(short("1")), ..BasicProperties::default() };
    story.say(1, 1, ["never", "later"].map(|key| publish_with("amq.fanout", key, key, "", &expiring))).wait(1);
    retry(story.say(1, 1, [exchange("dlx", "direct", ""), declare("dead", ""), bind("dead", "dlx", "later")]));
    assert_eq!(drain(&mut story, "dead"), ["later"]);
    assert_eq!(story.core.queues()[0].1, 1);
}

#[test]
fn at_least_once_letters_wait_for_room_in_a_full_target() {
    let mut story = expiring(&at_least_once());
    story.say(1, 1, [bounded("dead", 2)]).say(1, 1, publishes(5)).wait(5);
    for expected in numbers(5).chunks(2) {
        assert_eq!(drain(retry(&mut story), "dead"), expected);
    }
}

#[test]
fn a_full_target_rejects_at_most_once_letters() {
    let mut story = expiring(&[at_most_once()]);
    story.say(1, 1, [bounded("dead", 2)]).say(1, 1, publishes(5)).wait(5);
    assert_eq!(drain(&mut story, "dead"), numbers(2));
    assert_eq!(story.core.message_bytes(), 0);
    assert!(story.core.take_warnings()[0].starts_with("queue 'dead' in vhost '/': the queue is full"));
}

#[test]
fn a_batch_of_letters_does_not_overflow_a_target_whose_consumer_has_room() {
    let mut story = expiring(&[]);
    story.say(2, 1, [bounded("dead", 2), qos(5, false), consume("dead", "c", "")]).say(1, 1, publishes(9));
    let stats = story.wait(5).core.stats();
    assert_eq!((stats.messages_unacked, stats.messages_ready), (5, 2));
}

#[test]
fn a_full_target_with_reject_publish_dlx_passes_letters_on() {
    let mut story = expiring(&[]);
    let full = |length| [number("x-max-length", length), ("x-overflow", text_value("reject-publish-dlx"))];
    story.say(1, 1, [source("dead", "last", &full(1)), source("last", "dead", &full(1))]);
    story.say(1, 1, publishes(3)).wait(5);
    assert_eq!([drain(&mut story, "dead"), drain(&mut story, "last")], [["0"], ["1"]]);
}

#[test]
fn a_transaction_and_its_dead_letters_share_the_room_in_a_queue() {
    let mut story = story();
    story.say(1, 1, [source("a", "dead", &[]), bounded("dead", 1), publish("a", "letter"), get("a", "")]);
    story.say(1, 1, [Command::TxSelect, publish("dead", "published"), nack(1, false, false), Command::TxCommit]);
    assert_eq!(drain(&mut story, "dead"), ["published"]);
}

/// If it were delivered, a transaction could reject it after it is retained, and a snapshot would not restore that state.
#[test]
fn a_backward_clock_step_does_not_revive_an_expired_message() {
    let mut story = expiring(&at_least_once());
    story.say(1, 1, publishes(1));
    let (queue, index) = (story.core.queues()[0].0, story.core.last_index());
    let message = story.store().message(index).clone();
    let (core, out) = (&mut story.evict().hold_loads().wait(5).core, &mut Outputs::default());
    core.set_time(Time { wall_ms: 999_000, steady: Duration::from_secs(2) });
    core.handle(ConnectionId(1), ChannelId(1), get("a", ""), out);
    core.handle_loaded(queue, vec![(index, message)], out);
    core.deliver(out);
    for command in [Command::TxSelect, nack(0, true, false), Command::TxCommit] {
        core.handle(ConnectionId(1), ChannelId(1), command, out);
    }
    assert_eq!(from_checkpoint(core).replicated_text(), core.replicated_text());
    assert!(matches!(out.effects[0].kind, EffectKind::BasicGetEmpty), "{:?}", out.effects);
    assert_eq!(core.replicated_text().matches("retained as expired").count(), 1);
    core.assert_consistent();
}

#[test]
fn the_total_of_retained_letters_follows_forwarding_and_deletion() {
    let mut story = expiring(&at_least_once());
    story.say(1, 1, [bounded("dead", 2)]).say(1, 1, publishes(5)).wait(5);
    for core in [&story.core, &story.replica(), &from_checkpoint(&story.core)] {
        assert_eq!(core.retained_letters(), 3);
    }
    story.core.update_stats();
    drain(&mut story, "dead");
    assert_eq!(retry(&mut story).core.retained_letters(), 1);
    assert_eq!(story.say(1, 1, [delete("a", "")]).core.retained_letters(), 0);
}
