//! Messages are evicted from memory when they exceed the budget, and loaded from the log before they are delivered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use expect_test::expect;
use proptest::prelude::*;
use understudy_core::{
    Command, DeliveryTag, EffectKind, HEAD_BYTES, LOAD_BYTES, LOAD_MESSAGES, MAX_EVICTIONS_PER_STEP, MAX_LOADING_BYTES,
    Outputs,
};
use understudy_record::{Index, QueueId};

use crate::desk::Desk;
use crate::harness::*;

const QUEUE: QueueId = QueueId(Index(2));

// ---- eviction

#[test]
fn eviction_takes_delivered_messages_then_the_tail_then_the_head() {
    let mut desk = Desk::new();
    desk.say(declare("a", ""));
    // Each of the ten messages is a fifth of the size of the head, which is evicted last.
    let weight = HEAD_BYTES as usize / 5;
    (0..10).for_each(|number| _ = desk.publish("a", weight + number));
    desk.say(qos(2, false));
    desk.say(consume("a", "c", ""));
    assert_eq!(desk.deliveries().len(), 2);
    let total = desk.core.resident_bytes();
    assert_eq!(total, desk.core.message_bytes());
    let mut seen = vec![desk.residency(QUEUE)];
    for gone in 1..=10 {
        desk.evict(total.saturating_sub(gone * weight as u64));
        seen.push(desk.residency(QUEUE));
    }
    // The first five ready messages are the head. The first of them stays, because the queue has a consumer.
    expect![[r#"
        rrrrrrrrrr
        srrrrrrrrr
        ssrrrrrrrr
        ssrrrrrrrs
        ssrrrrrrss
        ssrrrrrsss
        ssrrrrssss
        ssrrrsssss
        ssrrssssss
        ssrsssssss
        ssrsssssss
    "#]]
    .assert_eq(&format!("{}\n", seen.join("\n")));
    desk.say(cancel("c"));
    desk.evict(0);
    assert_eq!((desk.residency(QUEUE), desk.core.resident_messages()), ("s".repeat(10), 0));
    assert_eq!(desk.core.message_bytes(), total);
}

#[test]
fn heads_stay_while_any_queue_has_a_tail() {
    let mut desk = Desk::new();
    ["a", "b", "c"].iter().for_each(|name| desk.say(declare(name, "")));
    let weight = HEAD_BYTES as usize / 4;
    for (number, name) in ["a", "a", "a", "a", "a", "a", "b", "b", "c", "c"].iter().enumerate() {
        desk.publish(name, weight + number);
    }
    desk.say(qos(1, false));
    desk.say(consume("b", "c", ""));
    let all = |desk: &Desk| [2, 3, 4].map(|queue| desk.residency(QueueId(Index(queue)))).join(" ");
    let mut seen = Vec::new();
    for left in [8, 7, 5, 2, 1, 0] {
        desk.evict(left * (weight as u64 + 10));
        seen.push(all(&desk));
    }
    // Tails and b's unacknowledged message are evicted first, then the heads of a and c. Queue b keeps only the next
    // message for its consumer.
    expect![[r#"
        rrrrss rr rr
        rrrrss sr rr
        rrssss sr rr
        rsssss sr ss
        ssssss sr ss
        ssssss sr ss
    "#]]
    .assert_eq(&format!("{}\n", seen.join("\n")));
}

#[test]
fn messages_are_not_evicted_before_they_are_in_the_log() {
    let mut desk = Desk::new();
    desk.say(declare("a", ""));
    let indexes: Vec<_> = (1..=6).map(|bytes| desk.publish("a", bytes)).collect();
    assert!(!desk.core.evict(indexes[3], 0));
    assert_eq!(desk.residency(QUEUE), "ssssrr");
    assert!(!desk.core.evict(indexes[3], 0), "nothing more until the log has more");
    assert!(!desk.core.evict(indexes[5], 6));
    assert_eq!(desk.residency(QUEUE), "ssssrs", "down to the budget, from the tail");
    assert!(!desk.core.evict(indexes[5], 5), "within the budget");
    desk.evict(0);
    assert_eq!(desk.residency(QUEUE), "ssssss");
}

#[test]
fn eviction_rotates_over_queues_and_is_bounded_per_step() {
    let mut desk = Desk::new();
    let names: Vec<_> = (0..8).map(|number| format!("q{number}")).collect();
    names.iter().for_each(|name| desk.say(declare(name, "")));
    let mut bytes = 100;
    for _ in 0..2000 {
        for name in &names {
            desk.publish(name, bytes);
            bytes += 1;
        }
    }
    let queues: Vec<_> = desk.core.queues().into_iter().map(|(queue, ..)| queue).collect();
    let total = desk.core.resident_bytes();
    let last = desk.core.last_index();
    let before = desk.core.resident_messages();
    assert!(desk.core.evict(last, 0), "more could leave");
    let freed = before - desk.core.resident_messages();
    assert!(freed <= MAX_EVICTIONS_PER_STEP as u64, "{freed} left in one step");
    desk.evict(total / 2);
    let left = queues.iter().map(|queue| desk.residency(*queue).matches('r').count());
    let (least, most) = (left.clone().min().unwrap(), left.max().unwrap());
    assert!(most - least <= 3 * understudy_core::EVICTIONS_PER_TURN, "between {least} and {most}");
    assert!(desk.core.resident_bytes() <= total / 2);
}

#[test]
fn a_message_in_several_queues_counts_once_and_is_shared_after_loading() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("b", ""), exchange("x", "fanout", "")]);
    story.say(1, 1, [bind("a", "x", ""), bind("b", "x", ""), publish_to("x", "", "1234")]);
    let weight = story.core.message_bytes();
    assert_eq!((story.core.resident_bytes(), story.core.resident_messages()), (weight, 1));
    story.evict();
    assert_eq!((story.core.resident_bytes(), story.core.message_bytes()), (0, weight));
    story.say(1, 1, [qos(1, false), consume("a", "c", "")]);
    assert_eq!(story.core.resident_bytes(), weight);
    story.say(1, 1, [consume("b", "d", "")]);
    assert_eq!((story.core.resident_bytes(), story.core.resident_messages()), (weight, 1));
    let chunks = [2, 3].map(|queue| {
        let last = story.core.last_index();
        story
            .core
            .backlog_chunk(QueueId(Index(queue)), last.next(), last, 100, 100)
            .messages()
            .next()
            .unwrap()
            .message
            .clone()
    });
    assert!(std::sync::Arc::ptr_eq(chunks[0].as_ref().unwrap(), chunks[1].as_ref().unwrap()));
    story.say(1, 1, [ack_to(0)]);
    assert_eq!((story.core.resident_bytes(), story.core.message_bytes()), (0, 0));
}

// ---- loading

/// A consumer receives a long backlog completely and in order. After the first delivery it never waits for the disk,
/// provided that each load completes within one step.
#[test]
fn messages_are_read_back_ahead_of_their_consumer() {
    let mut desk = Desk::new();
    desk.say(declare("a", ""));
    let indexes: Vec<_> = (0..10_000).map(|number| desk.publish("a", 600 + number)).collect();
    desk.restart();
    assert_eq!(desk.core.resident_bytes(), 0);
    desk.say(qos(20, false));
    desk.say(consume("a", "c", ""));
    let (mut got, mut loads, mut most) = (Vec::new(), 0, 0);
    while got.len() < indexes.len() {
        // A load requested before this step completes during it, after the client's acknowledgement.
        let on_the_way = desk.loads.pop_front();
        let delivered = desk.deliveries();
        assert!(!delivered.is_empty() || got.is_empty(), "nothing came after {} messages", got.len());
        got.extend(delivered.into_iter().map(|(_, index)| index));
        desk.say(ack_to(0));
        if let Some(load) = on_the_way {
            loads += 1;
            desk.answer(&load);
        }
        most = most.max(desk.core.resident_bytes());
        desk.core.assert_consistent();
    }
    assert_eq!(got, indexes);
    assert!(most <= LOAD_BYTES + HEAD_BYTES + 20 * 11_000, "{most} bytes were in memory");
    let bytes: u64 = desk.store.values().map(|message| message.body.len() as u64).sum();
    assert!(loads < 2 * bytes / HEAD_BYTES, "{loads} loads for {bytes} bytes");
    assert!(desk.loads.is_empty(), "nothing is left to be read");
}

#[test]
fn a_consumer_makes_progress_with_a_memory_budget_of_zero() {
    let mut desk = Desk::new();
    desk.say(declare("a", ""));
    let indexes: Vec<_> = (1..=50).map(|bytes| desk.publish("a", bytes)).collect();
    desk.restart();
    desk.say(qos(1, false));
    desk.say(consume("a", "c", ""));
    let mut got = Vec::new();
    while got.len() < indexes.len() {
        if let Some(load) = desk.loads.pop_front() {
            let (messages, mut out) = (desk.read(&load), Outputs::default());
            desk.core.handle_loaded(load.queue, messages, &mut out);
            desk.evict(0);
            desk.end_step(out);
        }
        desk.evict(0);
        let delivered = desk.deliveries();
        assert!(!delivered.is_empty(), "a load brought nothing");
        got.extend(delivered.into_iter().map(|(_, index)| index));
        desk.say(ack_to(0));
    }
    assert_eq!(got, indexes);
}

/// Messages that were read ahead are evicted again before the consumer has room for them.
#[test]
fn read_amplification_is_bounded_when_memory_is_short() {
    let mut desk = Desk::new();
    desk.say(declare("a", ""));
    let indexes: Vec<_> = (1..=3000).map(|bytes| desk.publish("a", bytes)).collect();
    desk.restart();
    desk.say(qos(8, false));
    desk.say(consume("a", "c", ""));
    let (mut got, mut read) = (Vec::new(), 0);
    while got.len() < indexes.len() {
        // While the client is idle, the cycle of loading and eviction must stop.
        while let Some(load) = desk.loads.pop_front() {
            read += load.indexes.len();
            assert!(read < 8 * (got.len() + LOAD_MESSAGES), "{read} messages were read and {} delivered", got.len());
            desk.answer(&load);
            desk.evict(0);
        }
        let delivered = desk.deliveries();
        assert!(!delivered.is_empty(), "nothing comes any more");
        got.extend(delivered.into_iter().map(|(_, index)| index));
        desk.say(ack_to(0));
    }
    assert_eq!(got, indexes);
}

#[test]
fn concurrent_loads_are_bounded_and_every_queue_is_served() {
    let mut desk = Desk::new();
    let queues = 100;
    let mut bytes = 100_000;
    for number in 0..queues {
        desk.say(declare(&number.to_string(), ""));
        for _ in 0..6 {
            desk.publish(&number.to_string(), bytes);
            bytes += 1;
        }
    }
    desk.restart();
    for number in 0..queues {
        desk.say(consume(&number.to_string(), "", ""));
    }
    let mut got = BTreeSet::new();
    loop {
        let on_the_way: usize =
            desk.loads.iter().flat_map(|load| &load.indexes).map(|at| desk.store[at].body.len()).sum();
        assert!(on_the_way as u64 <= MAX_LOADING_BYTES + LOAD_BYTES, "{on_the_way} bytes are on the way");
        got.extend(desk.deliveries().into_iter().map(|(_, index)| index));
        desk.core.assert_consistent();
        if !desk.answer_next() {
            break;
        }
    }
    assert_eq!(got.len(), queues * 6);
}

/// A deleted queue's share of the limit on concurrent loads passes to another queue.
#[test]
fn deleting_queues_makes_room_for_the_loads_of_other_queues() {
    let mut desk = Desk::new();
    for number in 0..50 {
        desk.say(declare(&number.to_string(), ""));
        desk.publish(&number.to_string(), 500_000 + number);
    }
    desk.restart();
    (0..50).for_each(|number| desk.say(consume(&number.to_string(), "", "")));
    let waiting = 50 - desk.loads.len();
    assert!(waiting > 0);
    let old: Vec<_> = desk.loads.iter().cloned().collect();
    (0..old.len()).for_each(|number| desk.say(delete(&number.to_string(), "")));
    // Completed loads for deleted queues are ignored.
    while desk.answer_next() {}
    assert_eq!(desk.deliveries().len(), waiting);
    desk.core.assert_consistent();
}

#[test]
fn a_message_missing_from_a_load_is_requested_again() {
    let mut desk = Desk::new();
    desk.say(declare("a", ""));
    (1..=3).for_each(|bytes| _ = desk.publish("a", bytes));
    desk.restart();
    desk.say(consume("a", "c", ""));
    let load = desk.loads.pop_front().unwrap();
    assert_eq!(load.indexes, [Index(3), Index(4), Index(5)]);
    let (mut messages, mut out) = (desk.read(&load), Outputs::default());
    messages.remove(1);
    desk.core.handle_loaded(load.queue, messages, &mut out);
    desk.end_step(out);
    assert_eq!(desk.deliveries(), [(1, Index(3))]);
    assert_eq!(desk.loads[0].indexes, [Index(4)]);
    desk.answer_next();
    assert_eq!(desk.deliveries(), [(2, Index(4)), (3, Index(5))]);
}

// ---- gets

#[test]
fn a_get_of_a_stored_message_keeps_its_place_among_the_replies() {
    let mut old = story();
    old.say(1, 1, [declare("a", ""), declare("b", ""), publish("a", "1"), publish("b", "2"), publish("a", "3")]);
    let mut story = old.restarted();
    story.hold_loads();
    let commands = [get("a", ""), get("b", "no-ack"), qos(1, false), get("a", "no-ack"), get("a", "")];
    story.say(1, 1, commands).say(2, 1, [get("a", "")]).expect(expect![[r#"
        log 7 mark #2 up to 4
        log 8 mark #3 up to 5
        log 9 mark #2 up to 6
        load 4 6 for #2
        load 5 for #3
        2/1 > get-empty
    "#]]);
    // The second load completes first, and its reply waits for the first reply.
    story.answer_last().expect(expect![[r#"
        log 10 dequeue 5 from #3
    "#]]);
    story.answer().expect(expect![[r#"
        log 11 dequeue 6 from #2
        1/1 > get-ok 1: '1', 1 left
        1/1 > get-ok 2: '2', 0 left
        1/1 > qos-ok
        1/1 > get-ok 3: '3', 0 left
        1/1 > get-empty
    "#]]);
}

#[test]
fn a_get_finds_nothing_if_its_queue_is_deleted_first_and_is_spared_by_a_purge() {
    let mut old = story();
    old.say(1, 1, [declare("a", ""), publish("a", "1"), publish("a", "2"), publish("a", "3")]);
    let mut story = old.restarted();
    story.hold_loads();
    story.say(1, 1, [get("a", ""), get("a", "no-ack")]).say(2, 1, [purge("a")]).expect(expect![[r#"
        log 6 mark #2 up to 3
        log 7 mark #2 up to 4
        load 3 4 5 for #2
        log 8 purge #2 up to 7 except [3 4]
        2/1 > queue.purge-ok, 1 messages
    "#]]);
    story.answer().expect(expect![[r#"
        log 9 dequeue 4 from #2
        1/1 > get-ok 1: '1', 2 left
        1/1 > get-ok 2: '2', 1 left
    "#]]);

    let mut story = old.restarted();
    story.hold_loads();
    story.say(1, 1, [get("a", ""), get("a", "no-ack"), qos(1, false)]).say(2, 1, [delete("a", "")]).expect(expect![[
        r#"
        log 6 mark #2 up to 3
        log 7 mark #2 up to 4
        load 3 4 5 for #2
        log 8 delete queue #2
        1/1 > get-empty
        1/1 > get-empty
        1/1 > qos-ok
        2/1 > queue.delete-ok, 1 messages
    "#
    ]]);
    story.answer().expect(expect![""]);
}

/// This also applies to a no-ack get, because the client has not received the message.
#[test]
fn the_message_of_a_pending_get_is_requeued_when_the_connection_closes() {
    let mut old = story();
    old.say(1, 1, [declare("a", ""), publish("a", "1"), publish("a", "2")]);
    let mut story = old.restarted();
    story.hold_loads();
    story.say(1, 1, [get("a", "no-ack"), get("a", "")]).close_connection(1).skip();
    story.answer().expect(expect![""]);
    assert_eq!(story.core.stats().messages_ready, 2);
    story.say(2, 1, [consume("a", "c", "")]).expect(expect![[r#"
        2/1 > consume-ok c
        2/1 > deliver 1 to c: '1' redelivered x1
        2/1 > deliver 2 to c: '2' redelivered x1
    "#]]);
}

/// A new primary can inherit messages that are not in memory and not yet committed.
#[test]
fn a_get_loads_an_uncommitted_message_only_after_its_commit() {
    let mut old = uncommitted_story();
    old.say(1, 1, [declare("a", ""), publish("a", "1"), publish("a", "2")]);
    let mut story = old.successor(promoted(old.replica()));
    story.hold_loads();
    story.say(1, 1, [get("a", ""), get("a", ""), qos(1, false)]).expect(expect![[r#"
        log 5 mark #2 up to 3
        log 6 mark #2 up to 4
    "#]]);
    story.commit_to(2, 2).expect(expect![[r#"
        committed 2, confirmable 2
    "#]]);
    story.commit().answer().expect(expect![[r#"
        committed 6, confirmable 6
        load 3 4 for #2
        1/1 > get-ok 1: '1', 1 left
        1/1 > get-ok 2: '2', 0 left
        1/1 > qos-ok
    "#]]);
}

/// The client acknowledges all deliveries before it has received the tag of the get.
#[test]
fn a_get_that_is_acknowledged_early_is_still_answered() {
    let mut old = story();
    old.say(1, 1, [declare("a", ""), publish("a", "1"), publish("a", "2")]);
    let mut story = old.restarted();
    story.hold_loads();
    story.say(1, 1, [get("a", ""), ack_to(0)]).answer().expect(expect![[r#"
        log 5 mark #2 up to 3
        log 6 dequeue 3 from #2
        load 3 4 for #2
        1/1 > get-ok 1: '1', 1 left
    "#]]);
    assert_eq!(story.core.stats().messages_unacked, 0);
}

#[test]
fn an_evicted_message_that_is_requeued_is_loaded_and_keeps_its_position() {
    let mut story = story();
    story.hold_loads();
    story.say(1, 1, [declare("a", ""), publish("a", "1"), publish("a", "2"), publish("a", "3")]);
    story.say(1, 1, [qos(2, false), consume("a", "c", "")]).evict().skip();
    story.say(1, 1, [nack(1, false, true)]).expect(expect![[r#"
        log 7 requeue 3 in #2
        load 3 for #2
    "#]]);
    story.answer().expect(expect![[r#"
        1/1 > deliver 3 to c: '1' redelivered x1
    "#]]);
    story.say(1, 1, [ack_to(0)]).expect(expect![[r#"
        log 8 dequeue 4 3 from #2
        1/1 > deliver 4 to c: '3'
    "#]]);
}

// ---- random histories

#[derive(Clone, Debug)]
enum Event {
    Publish(usize),
    Get(bool),
    Consume(u16),
    Cancel,
    /// An index into the unacknowledged deliveries, modulo their number.
    Ack(usize),
    Nack(usize),
    Purge,
    Evict {
        permille: u64,
        unwritten: u64,
    },
    Answer,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        // Many small messages fit into one batch, and a few large ones fill it.
        10 => prop_oneof![Just(1_000), Just(60_000), Just(400_000), Just(900_000)].prop_map(Event::Publish),
        2 => any::<bool>().prop_map(Event::Get),
        2 => (0..6_u16).prop_map(Event::Consume),
        1 => Just(Event::Cancel),
        5 => any::<usize>().prop_map(Event::Ack),
        3 => any::<usize>().prop_map(Event::Nack),
        1 => Just(Event::Purge),
        5 => (0..1000_u64, 0..3_u64).prop_map(|(permille, unwritten)| Event::Evict { permille, unwritten }),
        8 => Just(Event::Answer),
    ]
}

/// The expected behaviour of the queue: messages are delivered in order, each to one recipient.
#[derive(Default)]
struct Model {
    ready: BTreeSet<Index>,
    unacked: BTreeMap<u64, Index>,
    gets: VecDeque<(Index, bool)>,
}

impl Model {
    fn see(&mut self, desk: &mut Desk) {
        for effect in std::mem::take(&mut desk.effects) {
            match effect {
                EffectKind::BasicDeliver { delivery_tag, message, .. } => {
                    let index = desk.indexes[&message.body.len()];
                    assert_eq!(Some(index), self.ready.pop_first(), "out of order");
                    self.unacked.insert(delivery_tag.0, index);
                }
                EffectKind::BasicGetOk { delivery_tag, message, .. } => {
                    let (index, no_ack) = self.gets.pop_front().expect("an answer without a get");
                    assert_eq!(index, desk.indexes[&message.body.len()]);
                    if !no_ack {
                        self.unacked.insert(delivery_tag.0, index);
                    }
                }
                EffectKind::BasicGetEmpty => assert_eq!(self.gets.pop_front(), Some((Index(0), true))),
                EffectKind::CloseChannel { error } => panic!("{error}"),
                _ => {}
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn eviction_and_loading_preserve_the_delivery_order(events in proptest::collection::vec(event(), 1..300)) {
        let (mut desk, mut model, mut weight) = (Desk::new(), Model::default(), 0);
        desk.say(declare("a", ""));
        let mut consuming = false;
        for event in events {
            match event {
                Event::Publish(bytes) => {
                    weight += 1;
                    model.ready.insert(desk.core.next_index());
                    desk.publish("a", bytes + weight);
                }
                Event::Get(no_ack) => {
                    model.gets.push_back(model.ready.pop_first().map_or((Index(0), true), |index| (index, no_ack)));
                    desk.say(get("a", if no_ack { "no-ack" } else { "" }));
                }
                Event::Consume(prefetch) if !consuming => {
                    consuming = true;
                    desk.say(qos(prefetch, false));
                    desk.say(consume("a", "c", ""));
                }
                Event::Cancel if consuming => {
                    consuming = false;
                    desk.say(cancel("c"));
                }
                Event::Consume(_) | Event::Cancel => {}
                Event::Ack(which) | Event::Nack(which) if !model.unacked.is_empty() => {
                    let tag = *model.unacked.keys().nth(which % model.unacked.len()).unwrap();
                    let index = model.unacked.remove(&tag).unwrap();
                    let tag = DeliveryTag(tag);
                    if matches!(event, Event::Ack(_)) {
                        desk.say(Command::BasicAck { delivery_tag: tag, multiple: false });
                    } else {
                        model.ready.insert(index);
                        desk.say(Command::BasicReject { delivery_tag: tag, requeue: true });
                    }
                }
                Event::Ack(_) | Event::Nack(_) => {}
                Event::Purge => {
                    model.ready.clear();
                    desk.say(purge("a"));
                }
                Event::Evict { permille, unwritten } => {
                    let budget = desk.core.resident_bytes() * permille / 1000;
                    let stored = Index(desk.core.last_index().0 - unwritten.min(desk.core.last_index().0));
                    while desk.core.evict(stored, budget) {}
                }
                Event::Answer => _ = desk.answer_next(),
            }
            model.see(&mut desk);
            desk.core.assert_consistent();
        }
        if !consuming {
            desk.say(qos(0, false));
            desk.say(consume("a", "c", ""));
        }
        loop {
            model.see(&mut desk);
            let more = desk.answer_next();
            model.see(&mut desk);
            if !model.unacked.is_empty() {
                model.unacked.clear();
                desk.say(ack_to(0));
            } else if !more {
                break;
            }
        }
        prop_assert_eq!((model.ready.len(), model.gets.len()), (0, 0));
        let stats = desk.core.stats();
        prop_assert_eq!((stats.messages_ready, stats.messages_unacked, stats.resident_bytes), (0, 0, 0));
    }
}
