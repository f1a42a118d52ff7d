//! Exchanges of type `x-delayed-message`.

use std::time::Duration;

use expect_test::expect;
use understudy_core::{
    AdminCommand, ChannelId, Command, ConnectionId, Core, EffectKind, Limit, LimitOf, MAX_DEAD_LETTERS_PER_STEP,
    Outputs, Time,
};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue, Properties};
use understudy_record::{BasePiece, Index, Message, QueueId, Record};

use crate::harness::*;
use crate::replicas::{messages, piece, start};

const TYPE: &str = "x-delayed-message";

fn delaying(name: &str, kind: &str, flags: &str, more: &[(&str, FieldValue)]) -> Command {
    exchange_with(name, TYPE, flags, arguments(&[&[("x-delayed-type", text_value(kind))], more].concat()))
}

/// The delayed direct exchange `x` (record 2), to which queue `q` (record 3) is bound by `k`.
fn delayed_story() -> Story {
    let mut story = story();
    story.say(1, 1, [delaying("x", "direct", "durable", &[]), declare("q", "durable"), bind("q", "x", "k")]).skip();
    story
}

fn delay(ms: i64) -> BasicProperties {
    let headers = Some(FieldTable::new().with("x-delay", ms));
    BasicProperties { headers, delivery_mode: Some(2), ..BasicProperties::default() }
}

fn after(ms: i64, body: &str) -> Command {
    publish_with("x", "k", body, "", &delay(ms))
}

fn pending(core: &Core) -> Option<u64> {
    core.delayed_messages(&short("/"), &short("x"))
}

/// The message as a client gets it.
fn next_message(story: &mut Story, queue: &str) -> Message {
    story.say(7, 1, []);
    let mut out = Outputs::default();
    story.core.handle(ConnectionId(7), ChannelId(1), get(queue, ""), &mut out);
    let last = story.core.last_index();
    story.core.handle_committed(last, last, &mut out);
    let message = out.effects.iter().find_map(|effect| match &effect.kind {
        EffectKind::BasicGetOk { message, .. } => Some(Message::clone(message)),
        _ => None,
    });
    story.take_outputs(out);
    message.unwrap()
}

#[test]
fn a_message_is_confirmed_at_its_commit_and_released_in_one_transaction() {
    let mut story = delayed_story();
    story.say(1, 1, [select()]).auto_commit(false).skip();
    story.say(1, 1, [publish_with("x", "k", "m", "mandatory", &delay(100))]).commit().expect(expect![[r#"
        log 5 it is 1000000
        log 6 publish 'm' to #2 persistent
        committed 6, confirmable 6
        1/1 > confirm 1
    "#]]);
    assert_eq!(pending(&story.core), Some(1));
    story.wait(100).expect(expect![""]).wait(1).expect(expect![[r#"
        log 7 staged 'm' for #3 persistent
        log 8 transaction of 1 staged, dequeue 6 from #2
    "#]]);
    assert_eq!(pending(&story.core), Some(0));
}

#[test]
fn a_message_without_a_positive_delay_is_routed_at_once() {
    let mut story = delayed_story();
    story.say(1, 1, [publish_to("x", "k", "none"), after(0, "zero"), after(-5, "negative"), after(i64::MAX, "never")]);
    assert_eq!(drain(story.wait(1 << 40), "q"), ["none", "zero", "negative"]);
    story.say(1, 1, [publish_with("x", "other", "m", "mandatory", &delay(0))]).expect(expect![[r#"
        1/1 > return 312 NO_ROUTE: 'm'
    "#]]);
}

#[test]
fn messages_are_released_by_deadline_and_then_in_publishing_order() {
    let mut story = delayed_story();
    let delay_of = |number: &i64| 1 + number * 7919 % 500;
    story.say(1, 1, (0..3000).map(|number| after(delay_of(&number), &number.to_string()))).evict();
    let before = story.log.len();
    story.wait(1000);
    let released = story.log[before..].iter().filter_map(|(_, record)| match record {
        Record::Staged { message, .. } => String::from_utf8_lossy(&message.body.to_contiguous()).parse().ok(),
        _ => None,
    });
    let mut expected: Vec<i64> = (0..3000).collect();
    expected.sort_by_key(delay_of);
    assert_eq!(released.collect::<Vec<i64>>(), expected);
}

#[test]
fn routing_uses_the_bindings_at_the_time_of_the_release() {
    let mut story = delayed_story();
    story.say(
        1,
        1,
        [after(10, "moved"), after(20, "dropped"), unbind("q", "x", "k"), declare("r", ""), bind("r", "x", "k")],
    );
    story.wait(11).say(1, 1, [unbind("r", "x", "k")]).wait(10);
    assert_eq!(drain(&mut story, "q"), [""; 0]);
    assert_eq!(drain(&mut story, "r"), ["moved"]);
    assert_eq!((pending(&story.core), story.core.message_bytes()), (Some(0), 0));
}

#[test]
fn the_alternate_exchange_gets_only_what_is_unroutable_at_the_release() {
    let mut story = story();
    let exchange = delaying("x", "topic", "", &[("alternate-exchange", text_value("amq.fanout"))]);
    story.say(
        1,
        1,
        [exchange, declare("q", ""), bind("q", "x", "k.#"), declare("rest", ""), bind("rest", "amq.fanout", "")],
    );
    story.say(1, 1, [after(10, "routed"), publish_with("x", "other", "unrouted", "", &delay(10))]);
    assert_eq!(drain(&mut story, "rest"), [""; 0]);
    assert_eq!(drain(story.wait(11), "rest"), ["unrouted"]);
    assert_eq!(drain(&mut story, "q"), ["routed"]);
    assert_eq!(story.core.take_warnings(), [""; 0]);
}

#[test]
fn behind_another_exchange_it_delays_once_and_keeps_the_message_intact() {
    let mut story = delayed_story();
    story.say(1, 1, [bind_exchange("x", "amq.fanout", ""), declare("now", ""), bind("now", "amq.fanout", "")]);
    story.say(1, 1, [delaying("y", "fanout", "", &[]), bind_exchange("y", "x", "blind"), bind_exchange("x", "y", "")]);
    story.say(1, 1, [declare("r", ""), bind("r", "y", "")]);
    let keys = |key: &str| FieldValue::Array(vec![text_value(key)]);
    let headers = FieldTable::new().with("x-delay", "50").with("CC", keys("k")).with("BCC", keys("blind"));
    let sent = BasicProperties { headers: Some(headers), expiration: Some(short("10")), ..BasicProperties::default() };
    story.say(1, 1, [publish_with("amq.fanout", "own", "m", "", &sent)]);
    assert_eq!(drain(&mut story, "now"), ["m"]);
    assert_eq!(drain(story.wait(50), "q"), [""; 0]);

    let message = next_message(story.wait(1).wait(9), "r");
    let headers = Some(FieldTable::new().with("x-delay", FieldValue::I32(-50)).with("CC", keys("k")));
    assert_eq!(&message.properties, BasicProperties { headers, ..sent }.encode().as_bytes());
    assert_eq!((message.exchange, message.routing_key), (short("amq.fanout"), short("own")));
    let ready = |story: &Story| story.core.stats().messages_ready;
    assert_eq!((ready(&story), ready(story.wait(1))), (1, 0), "the expiration counts from the release");
}

#[test]
fn a_dead_letter_with_a_delay_is_delayed() {
    let mut story = delayed_story();
    let rules = [("x-dead-letter-exchange", text_value("x")), ("x-message-ttl", FieldValue::I32(5))];
    story.say(1, 1, [declare_with("k", "", arguments(&rules)), publish_with("", "k", "m", "", &delay(100))]);
    assert_eq!(drain(story.wait(5).wait(100), "q"), [""; 0]);
    let headers = Properties::from_raw(next_message(story.wait(1), "q").properties).headers().unwrap();
    assert_eq!(headers.get("x-death").and_then(FieldValue::as_array).map(<[_]>::len), Some(1));
}

#[test]
fn the_delay_of_a_transaction_begins_at_its_commit() {
    let mut story = delayed_story();
    story.say(1, 1, [Command::TxSelect, after(10, "undone"), Command::TxRollback, after(10, "a"), after(10, "b")]);
    story.wait(100).say(1, 1, [Command::TxCommit]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    assert_eq!(drain(story.wait(10), "q"), [""; 0]);
    assert_eq!(drain(story.wait(1), "q"), ["a", "b"]);
    story.say(1, 1, [after(10, "orphan")]).say(1, 2, [delete_exchange("x", "")]).say(1, 1, [Command::TxCommit]);
    assert_eq!(story.core.message_bytes(), 0);
}

#[test]
fn a_successor_with_any_part_of_the_log_releases_each_message_once_and_on_time() {
    let mut story = delayed_story();
    story.say(1, 1, [after(10, "a"), part("large"), after(10, "b"), after(10, "c"), after(500, "later")]);
    let confirmed = story.log.len();
    story.wait(11);
    for length in confirmed..=story.log.len() {
        let mut replica = Core::new(2);
        story.log[..length].iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
        let mut next = story.taken_over_by(replica);
        assert_eq!(drain(next.wait(500), "q"), ["a", "b", "c"], "after record {length}");
        assert_eq!(drain(next.wait(1), "q"), ["later"], "after record {length}");
        assert_eq!((next.core.message_bytes(), next.core.parts()), (0, 0));
    }
}

#[test]
fn checkpoints_and_resyncs_keep_the_deadlines() {
    let mut story = delayed_story();
    story.say(1, 1, [after(30, "c"), after(10, "a"), after(20, "b")]);
    let (sync_point, topology, held) = (story.core.begin_sync(), story.core.snapshot_topology(), QueueId(Index(2)));
    let backlog = messages(story.core.backlog_chunk(held, sync_point.next(), sync_point, 1 << 20, 10)).0;
    let mut pieces = [vec![start(sync_point)], topology, vec![BasePiece::TopologyEnd]].concat();
    pieces.extend(backlog.into_iter().map(|message| piece(held, message)));
    pieces.extend([held, QueueId(Index(3))].map(|queue| BasePiece::QueueDone { queue }));
    pieces.push(BasePiece::End { floor: sync_point });
    let mut resynced = Core::new(5);
    pieces.into_iter().for_each(|piece| resynced.apply_base(piece).unwrap());
    for successor in [resynced, from_checkpoint(&story.core)] {
        assert_eq!(successor.replicated_text(), story.core.replicated_text());
        assert_eq!(pending(&successor), Some(3));
        let mut next = story.taken_over_by(successor);
        assert_eq!(drain(next.wait(30), "q"), ["a", "b"]);
        assert_eq!(drain(next.say(1, 1, [after(1, "d")]).wait(2), "q"), ["c", "d"]);
    }
}

#[test]
fn the_scrub_finds_a_different_deadline() {
    let mut story = delayed_story();
    story.say(1, 1, [after(10, "a")]);
    let (mut pass, mut out) = (story.core.begin_scrub(), Outputs::default());
    while !pass.is_done() {
        story.core.scrub(&mut pass, 100, &mut out);
    }
    story.take_outputs(out);
    assert!(story.replica().take_difference().is_none());
    for (_, record) in &mut story.log {
        if let Record::Time { wall_ms } = record {
            *wall_ms += 1;
        }
    }
    assert!(story.replica().take_difference().is_some());
}

#[test]
fn records_that_separate_an_exchange_from_its_queue_are_errors() {
    let story = delayed_story();
    let internal = story.core.snapshot_topology().into_iter().find_map(|piece| match piece {
        BasePiece::Queue { id, spec } if spec.name.is_empty() => Some((id, spec)),
        _ => None,
    });
    let (queue, spec) = internal.unwrap();
    expect![[r#"QueueSpec { name: "", durable: true, exclusive: false, auto_delete: false, replicate: All, deduplicates: false, arguments: b"\x08exchangeS\0\0\0\x01x" }"#]].assert_eq(&format!("{spec:?}"));
    for record in [Record::QueueDelete { queue }, Record::QueueDeclare(spec.clone())] {
        assert!(story.replica().apply(story.core.last_index().next(), &record).is_err(), "{record:?}");
    }
    let mut without_exchange = Core::new(5);
    without_exchange.apply_base(start(Index(9))).unwrap();
    assert!(without_exchange.apply_base(BasePiece::Queue { id: queue, spec }).is_err());
}

#[test]
fn due_messages_wait_for_room_in_a_full_queue_also_through_a_failover() {
    let mut story = story();
    let limit = arguments(&[("x-max-length", FieldValue::I32(2)), ("x-overflow", text_value("reject-publish"))]);
    story.say(1, 1, [delaying("x", "fanout", "", &[]), declare_with("q", "", limit), bind("q", "x", "")]);
    story.say(1, 1, ["a", "b", "c", "d"].map(|body| after(10, body))).wait(11);
    assert_eq!(pending(&story.core), Some(2));
    expect!["exchange 'x' in vhost '/': delayed messages that are due stay in this exchange until their target queues have room"].assert_eq(&story.core.take_warnings().join("\n"));
    let mut next = story.taken_over_by(from_checkpoint(&story.core));
    let mut bodies = Vec::new();
    for _ in 0..3 {
        bodies.extend(drain(&mut next, "q"));
        (0..60).for_each(|_| _ = next.wait(20));
    }
    assert_eq!(bodies, ["a", "b", "c", "d"]);
}

fn rejecting(name: &str, length: i32) -> Command {
    let limit = [("x-max-length", FieldValue::I32(length)), ("x-overflow", text_value("reject-publish"))];
    declare_with(name, "", arguments(&limit))
}

#[test]
fn messages_that_wait_for_one_full_queue_do_not_delay_those_for_another() {
    let mut story = story();
    story.say(1, 1, [delaying("x", "direct", "", &[]), rejecting("stuck", 1), rejecting("q", 1)]);
    story.say(1, 1, [bind("stuck", "x", "s"), bind("q", "x", "k")]);
    story.say(1, 1, vec![publish_with("x", "s", "", "", &delay(10)); 4 * MAX_DEAD_LETTERS_PER_STEP]);
    story.say(1, 1, ["a", "b", "c", "d"].map(|body| after(10, body))).wait(11);
    let one_round = |story: &mut Story| {
        story.wait(1000);
        (0..10).for_each(|_| _ = story.wait(20));
    };
    assert_eq!(drain(&mut story, "q"), ["a"]);
    one_round(&mut story);
    let mut next = story.taken_over_by(from_checkpoint(&story.core));
    one_round(&mut next);
    for body in ["b", "c", "d"] {
        assert_eq!(drain(&mut next, "q"), [body]);
        one_round(&mut next);
    }
    assert_eq!(pending(&next.core), Some(4 * MAX_DEAD_LETTERS_PER_STEP as u64 - 1));
}

#[test]
fn the_routing_of_blocked_messages_counts_towards_a_slice() {
    const QUEUES: usize = 200;
    let mut story = story();
    story.say(1, 1, [delaying("x", "fanout", "", &[]), rejecting("full", 0), bind("full", "x", "")]);
    let names = (0..QUEUES).map(|number| format!("q{number}"));
    story.say(1, 1, names.flat_map(|name| [declare(&name, ""), bind(&name, "x", "")]));
    story.say(1, 1, vec![after(10, "m"); 100]);
    let before = story.log.len();
    story.wait(11);
    let slices = story.log[before..].iter().filter_map(|(_, record)| match record {
        Record::Retain { messages, .. } => Some(messages.len()),
        _ => None,
    });
    let slices: Vec<usize> = slices.collect();
    assert_eq!(slices.iter().sum::<usize>(), 100);
    assert!(slices.iter().all(|messages| messages * QUEUES <= 2 * MAX_DEAD_LETTERS_PER_STEP), "{slices:?}");
}

#[test]
fn deleting_the_exchange_deletes_its_messages_even_amid_their_release() {
    let mut story = story();
    story.say(1, 1, [delaying("x", "direct", "", &[]), declare("q", ""), bind("q", "x", "k")]);
    story.say(1, 1, [part("one"), part("two"), after(10, "large"), after(10, "small"), after(900, "later")]);
    story.evict().hold_parts().wait(11).answer_parts().say(1, 1, [delete_exchange("x", "")]).answer_parts();
    assert_eq!((pending(&story.core), story.core.message_bytes(), story.core.parts()), (None, 0, 0));
    story.say(1, 1, [delaying("x", "direct", "", &[]), declare("q", ""), bind("q", "x", "k")]);
    assert_eq!(drain(story.wait(1000), "q"), [""; 0]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn an_auto_delete_exchange_follows_its_last_message() {
    for removal in [unbind("q", "x", "k"), delete("q", "")] {
        let mut story = story();
        story.say(1, 1, [delaying("x", "direct", "auto-delete", &[]), declare("q", ""), bind("q", "x", "k")]);
        story.say(1, 1, [part("one"), part("two"), after(10, "large"), after(10, "small"), after(900, "later")]);
        story.evict().hold_parts().wait(11).answer_parts().say(1, 1, [removal]).answer_parts();
        assert_eq!(pending(&story.core), Some(1));
        for mut story in [story.taken_over_by(story.replica()), story] {
            // Its losses are reported for a quarter of an hour.
            assert_eq!(pending(&story.wait(1000).wait(899_000).core), Some(0));
            assert_eq!((pending(&story.wait(1000).core), story.core.message_bytes(), story.core.parts()), (None, 0, 0));
            assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
        }
    }
}

#[test]
fn deleting_the_virtual_host_deletes_its_messages() {
    let mut story = story();
    story.administer([add_vhost("shop")]).enter(1, "+admin", "shop");
    story.say(1, 1, [delaying("x", "direct", "", &[]), after(10, "a"), after(900, "b")]);
    let in_shop = |core: &Core| core.delayed_messages(&short("shop"), &short("x"));
    assert_eq!((in_shop(&from_checkpoint(&story.core)), pending(&story.core)), (Some(2), None));
    story.evict().hold_loads().wait(11).administer([delete_vhost("shop")]).answer().wait(1000);
    assert_eq!((in_shop(&story.core), story.core.message_bytes(), story.core.queues().len()), (None, 0, 0));
}

#[test]
fn the_internal_queue_is_invisible() {
    let mut story = story();
    let one_queue = AdminCommand::SetLimit { of: LimitOf::Vhost(short("/")), limit: Limit::MaxQueues, value: Some(1) };
    let strict = |name, priority| {
        policy(
            name,
            "^(|amq.*|x)$",
            priority,
            &["max-length", "message-ttl", "expires"].map(|key| (key, FieldValue::I32(1))),
        )
    };
    story.administer([one_queue, strict("before", 0)]);
    story.say(
        1,
        1,
        [delaying("x", "direct", "", &[]), declare("q", ""), bind("q", "x", "k"), after(50, "a"), after(50, "b")],
    );
    story.administer([strict("after", 1)]).skip();
    story.say(1, 2, [publish_with("", "", "m", "mandatory", &delay(1)), declare("", "passive")]).expect(expect![[r#"
        1/2 > return 312 NO_ROUTE: 'm'
        1/2 > channel.close 404 NOT_FOUND - no queue '' in vhost '/' (50,10)
    "#]]);

    let (stats, definitions) = (story.core.stats(), story.core.definitions(true));
    assert_eq!((stats.queues, stats.messages_ready, story.core.queue_stats().len()), (1, 0, 1));
    assert_eq!((definitions.exchanges.len(), definitions.queues.len(), definitions.bindings.len()), (1, 1, 1));
    assert_eq!(story.core.delayed_messages(&short("/"), &short("amq.direct")), None);
    assert_eq!(drain(story.wait(25).wait(26), "q"), ["a", "b"]);
}

#[test]
fn a_delayed_exchange_can_hash_or_deduplicate_at_the_release() {
    let mut story = story();
    story.say(1, 1, [delaying("x", "x-consistent-hash", "", &[]), declare("q", ""), declare("r", "")]);
    story.say(1, 1, [bind("q", "x", "1"), bind("r", "x", "1")]).skip().say(1, 1, [bind("q", "x", "k")]).expect(
        expect![[r#"
        1/1 > channel.close 406 PRECONDITION_FAILED - The binding key must be an integer: <<"k">> (50,20)
    "#]],
    );
    story.say(1, 1, [after(0, "now"), after(10, "later")]).wait(11);
    let mut queues = [drain(&mut story, "q"), drain(&mut story, "r")];
    queues.sort();
    assert_eq!(queues, [vec![], vec!["now", "later"]]);

    let once = delaying("y", "x-message-deduplication", "", &[("x-cache-size", FieldValue::I32(10))]);
    let keyed = |ms: i64, body| {
        let headers = Some(FieldTable::new().with("x-delay", ms).with("x-deduplication-header", "same"));
        publish_with("y", "", body, "", &BasicProperties { headers, ..BasicProperties::default() })
    };
    story.say(1, 1, [once, bind("q", "y", ""), keyed(20, "second"), keyed(10, "first")]);
    assert_eq!(drain(story.wait(21), "q"), ["first"]);
}

#[test]
fn bad_declarations_are_refused() {
    let mut story = delayed_story();
    let declarations = [
        exchange("y", TYPE, ""),
        exchange_with("y", TYPE, "", arguments(&[("x-delayed-type", FieldValue::I32(1))])),
        delaying("y", "pigeon", "", &[]),
        delaying("y", TYPE, "", &[]),
        delaying("y", "x-consistent-hash", "", &[("hash-property", text_value("type"))]),
        exchange("x", "direct", "durable"),
    ];
    declarations.into_iter().for_each(|declaration| _ = story.say(1, 1, [declaration]));
    story.expect(expect![[r#"
        1/1 > channel.close 406 PRECONDITION_FAILED - Invalid argument, 'x-delayed-type' must be an existing exchange type (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - Invalid argument, 'x-delayed-type' must be an existing exchange type (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - unknown exchange type 'pigeon' (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - Invalid argument, 'x-delayed-message' can't be used for 'x-delayed-type' (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - Unsupported property: type (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - inequivalent arg 'type' for exchange 'x' in vhost '/': received 'direct' but current is 'x-delayed-message' (40,10)
    "#]]);
}

/// Drives the core without the harness, which checks the whole state after each step.
fn release_backlog(count: i64) {
    const BUDGET: u64 = 1 << 20;
    let story = delayed_story();
    let (mut store, mut core) = (story.store(), story.core);
    let mut step = |core: &mut Core, mut out: Outputs| {
        core.deliver(&mut out);
        out.records.iter().for_each(|(index, record)| store.note(*index, record));
        let last = core.last_index();
        core.handle_committed(last, last, &mut out);
        while core.evict(last, BUDGET) {}
        assert!(core.resident_bytes() <= BUDGET, "{} bytes are in memory", core.resident_bytes());
        let mut next = Outputs::default();
        out.loads.iter().for_each(|load| core.handle_loaded(load.queue, store.read(load), &mut next));
        next
    };
    let body = "b".repeat(100);
    for first in (0..count).step_by(1000) {
        let mut out = Outputs::default();
        for number in first..first + 1000 {
            core.handle(ConnectionId(1), ChannelId(1), after(1 + number * 7919 % 100_003, &body), &mut out);
        }
        step(&mut core, out);
    }
    assert_eq!(pending(&core), Some(count.unsigned_abs()));

    // All are due at once. The clock then stands still, so no batch may wait for a timer.
    core.set_time(Time { wall_ms: 2_000_000, steady: Duration::from_secs(1000) });
    let mut out = Outputs::default();
    for tick in 0..count / 100 {
        let before = pending(&core).unwrap();
        out = step(&mut core, out);
        assert!(before - pending(&core).unwrap() <= MAX_DEAD_LETTERS_PER_STEP as u64, "step {tick}");
    }
    assert_eq!((pending(&core), core.stats().messages_ready as i64), (Some(0), count));
    core.assert_consistent();
}

#[test]
fn a_backlog_stays_within_the_memory_budget_and_is_released_in_slices() {
    release_backlog(20_000);
}
