//! Scrubs: the digests that the primary logs, and when replicas compare their state with them.

use bytes::Bytes;
use expect_test::expect;
use understudy_core::{Core, Outputs};
use understudy_record::{BasePiece, Index, KeyedBy, QueueId, QueueSpec, Record, Replicate};

use crate::harness::*;

/// The records of a whole pass.
fn pass(core: &mut Core, max_messages: usize) -> Vec<(Index, Record)> {
    let (mut pass, mut out) = (core.begin_scrub(), Outputs::default());
    while core.scrub(&mut pass, max_messages, &mut out).is_some() {}
    assert!(pass.is_done(), "{pass:?}");
    out.records
}

/// Two queues, a binding, an exchange, a requeued message and a large message.
fn some_state() -> Story {
    let mut story = story();
    story.say(1, 1, [declare("a", "durable"), declare("b", ""), exchange("x", "topic", ""), bind("b", "x", "k.#")]);
    story.say(1, 1, [publish("a", "1"), publish("a", "2"), part("first"), publish("b", "last"), part("unclaimed")]);
    story.say(1, 1, [get("a", ""), nack(1, false, true)]);
    story
}

/// The digests are part of the log format, so every build must compute the same values.
#[test]
fn the_digests_of_a_state_are_pinned() {
    let mut story = some_state();
    let text: String =
        pass(&mut story.core, 2).iter().map(|(index, record)| format!("{index} {record:#x?}\n")).collect();
    expect![[r#"
        13 Scrub {
            digests: [
                Topology {
                    exchanges: 0x1,
                    queues: 0x2,
                    digest: 0xba56051050f5276f,
                },
            ],
        }
        14 Scrub {
            digests: [
                Queue {
                    queue: QueueId(
                        Index(
                            0x2,
                        ),
                    ),
                    from: Index(
                        0x0,
                    ),
                    to: Index(
                        0xffffffffffffffff,
                    ),
                    messages: 0x2,
                    digest: 0x78bf3b96125c0f02,
                },
            ],
        }
        15 Scrub {
            digests: [
                Queue {
                    queue: QueueId(
                        Index(
                            0x3,
                        ),
                    ),
                    from: Index(
                        0x0,
                    ),
                    to: Index(
                        0xffffffffffffffff,
                    ),
                    messages: 0x1,
                    digest: 0xdf4609f4e85d89af,
                },
            ],
        }
    "#]]
    .assert_eq(&text);
}

#[test]
fn a_replica_compares_digests_only_after_the_floor_of_its_snapshot() {
    let mut story = some_state();
    let sync_point = story.core.begin_sync();
    let mut base = checkpoint(&story.core, sync_point);
    // The snapshot is read after the second message was removed. The replica therefore appears to lack a message until
    // it has applied the removal.
    let BasePiece::Held { messages, .. } =
        base.iter_mut().find(|piece| matches!(piece, BasePiece::Held { .. })).unwrap()
    else {
        panic!("queue a holds messages")
    };
    messages.remove(0);
    let early = pass(&mut story.core, 9);
    story.skip().say(1, 1, [get("a", ""), get("a", ""), ack(3)]);
    let floor = story.core.last_index();
    base.pop();
    base.push(BasePiece::End { floor });
    let late = pass(&mut story.core, 9);

    let recovered = |base: &[BasePiece]| {
        let mut replica = Core::new(2);
        base.iter().cloned().for_each(|piece| replica.apply_base(piece).unwrap());
        replica
    };
    let mut replica = recovered(&base);
    let between = story.log.iter().filter(|(index, _)| *index > sync_point);
    early.iter().chain(between).chain(&late).for_each(|(index, record)| replica.apply(*index, record).unwrap());
    assert_eq!(replica.take_difference(), None);

    // With a floor that is too low, the same replica reports a false divergence.
    base.pop();
    base.push(BasePiece::End { floor: sync_point });
    let mut replica = recovered(&base);
    early.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
    expect![[r#"
        as of record 14, in queue "a", the primary has 2 messages from 0 on in queue 2, digest 78bf3b96125c0f02; this replica has 1 messages from 0 on in queue 2, digest 8a41c5365ab36c4a
    "#]].assert_eq(&(replica.take_difference().unwrap().to_string() + "\n"));
}

#[test]
fn a_queue_that_a_replica_lacks_is_named() {
    let mut story = some_state();
    let mut base = checkpoint(&story.core, story.core.last_index());
    base.retain(|piece| !matches!(piece, BasePiece::Queue { id: QueueId(Index(2)), .. }));
    base.retain(|piece| !matches!(piece, BasePiece::Marks { .. }));
    let mut replica = Core::new(2);
    base.into_iter().for_each(|piece| replica.apply_base(piece).unwrap());
    let records = pass(&mut story.core, 9);
    // The first record reveals the wrong number of queues, and the second identifies the queue.
    let found = records.iter().filter_map(|(index, record)| {
        replica.apply(*index, record).unwrap();
        replica.take_difference().map(|difference| difference.to_string() + "\n")
    });
    expect![[r#"
        as of record 13 the primary has 1 exchanges and 2 queues, digest ba56051050f5276f; this replica has 1 exchanges and 1 queues, digest ba56051050f5276f
        as of record 14 the primary has 2 messages from 0 on in queue 2, digest 78bf3b96125c0f02; this replica has no such queue
    "#]].assert_eq(&found.collect::<String>());
}

#[test]
fn a_pass_advances_in_slices_that_a_replica_can_verify() {
    let mut story = story();
    story.say(1, 1, [declare("a", ""), declare("b", ""), declare("c", "")]);
    (0..5).for_each(|_| _ = story.say(1, 1, [publish("a", ""), publish("c", "")]));
    let (mut pass, mut out) = (story.core.begin_scrub(), Outputs::default());
    for _ in 0..2 {
        story.core.scrub(&mut pass, 3, &mut out).unwrap(); // the topology, and part of `a`
    }
    let half = pass.progress();
    assert!(half > 0.0 && half < 0.5, "{half}");
    story.core.scrub(&mut pass, 1, &mut out).unwrap();
    let mut replica = story.replica();
    out.records.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
    assert_eq!((replica.take_difference(), replica.last_index()), (None, story.core.last_index()));
    assert!(pass.progress() > half);
}

/// Changes one detail of a checkpoint. Returns `None` if it has no item of the chosen kind.
pub(crate) fn alter(pieces: &mut Vec<BasePiece>, whichever: usize) -> Option<()> {
    // The contents of unreplicated queues are not compared.
    let shared = |queue: &QueueId| {
        let spec = |piece: &BasePiece| matches!(piece, BasePiece::Queue { id, spec } if id == queue && spec.replicate == Replicate::All);
        pieces.iter().any(spec)
    };
    let shared_message = |index: &Index| {
        let holds = |piece: &BasePiece| matches!(piece, BasePiece::Held { queue, messages } if shared(queue) && messages.iter().any(|held| held.index == *index));
        pieces.iter().any(holds)
    };
    let place = |wanted: &dyn Fn(&BasePiece) -> bool| {
        let places: Vec<_> = pieces.iter().enumerate().filter(|(_, piece)| wanted(piece)).map(|(at, _)| at).collect();
        (!places.is_empty()).then(|| places[whichever / 9 % places.len()])
    };
    let held = || {
        place(&|piece| matches!(piece, BasePiece::Held { queue, messages } if !messages.is_empty() && shared(queue)))
    };
    match whichever % 9 {
        0 => _ = pieces.remove(place(&|piece| matches!(piece, BasePiece::Binding(_)))?),
        1 => {
            let at = place(&|piece| matches!(piece, BasePiece::Queue { .. }))?;
            let BasePiece::Queue { spec, .. } = &mut pieces[at] else { return None };
            spec.durable = !spec.durable;
        }
        2 => {
            let at = place(&|piece| matches!(piece, BasePiece::Exchange(_)))?;
            let BasePiece::Exchange(spec) = &mut pieces[at] else { return None };
            spec.internal = !spec.internal;
        }
        3 => {
            _ = pieces
                .remove(place(&|piece| matches!(piece, BasePiece::Parts { message, .. } if shared_message(message)))?)
        }
        4 => {
            let at = place(&|piece| *piece == BasePiece::TopologyEnd)?;
            let spec = QueueSpec {
                name: short("one too many"),
                durable: false,
                exclusive: false,
                auto_delete: false,
                arguments: Bytes::new(),
                replicate: Replicate::All,
                deduplicates: false,
            };
            let id = QueueId(Index(0));
            pieces.insert(at, BasePiece::Queue { id, spec });
            pieces.insert(at + 2, BasePiece::QueueDone { queue: id });
        }
        8 => {
            let shared = |of: &KeyedBy| match of {
                KeyedBy::Queue(queue) => shared(queue),
                KeyedBy::Exchange(_) => true,
            };
            let keys =
                |piece: &BasePiece| matches!(piece, BasePiece::Keys { of, keys } if !keys.is_empty() && shared(of));
            let at = place(&keys)?;
            let BasePiece::Keys { keys, .. } = &mut pieces[at] else { return None };
            let which = whichever / 72 % keys.len();
            keys[which].key.0[0] ^= 1;
        }
        change => {
            let at = held()?;
            let BasePiece::Held { messages, .. } = &mut pieces[at] else { return None };
            let which = whichever / 72 % messages.len();
            match change {
                5 => _ = messages.remove(which),
                6 => messages[which].delivery_count += 1,
                _ => messages[which].bytes ^= 1,
            }
        }
    }
    Some(())
}
