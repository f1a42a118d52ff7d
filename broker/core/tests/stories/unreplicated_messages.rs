//! Single messages that are not replicated although their queue is.

use expect_test::expect;
use understudy_core::Command::{self, TxCommit, TxSelect};
use understudy_core::{Core, Outputs, SnapshotScope};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::{BacklogCursor, Identity, Index, ProcessId, QueueId, Record, ReplicaName, StoreId};

use crate::harness::*;

const HEADER: &str = "x-understudy-replicate";

fn with_headers(exchange: &str, key: &str, body: &str, headers: FieldTable) -> Command {
    let properties = BasicProperties { headers: Some(headers), delivery_mode: Some(2), ..BasicProperties::default() };
    publish_with(exchange, key, body, "", &properties)
}

/// A persistent message that asks not to be replicated.
fn local(queue: &str, body: &str) -> Command {
    with_headers("", queue, body, FieldTable::new().with(HEADER, "none"))
}

/// `core` has applied the log of `earlier`, and becomes the primary with this store.
fn elected(earlier: &Story, mut core: Core, store: u128) -> Story {
    let primary = Identity { name: ReplicaName::new("b"), store: StoreId(store), process: ProcessId(1) };
    let mut out = Outputs::default();
    core.append(Record::EpochStart { primary, in_sync: Vec::new() }, &mut out);
    core.promote(&mut out);
    let mut story = earlier.successor(core);
    story.log = earlier.log.clone();
    story.auto_commit(true).end_step(out).skip();
    story
}

/// Store 1 is the primary, and has the queues `q`, with these arguments, and `dead`.
fn primary_with(more: &[(&str, FieldValue)]) -> Story {
    let to = [("x-dead-letter-exchange", text_value("")), ("x-dead-letter-routing-key", text_value("dead"))];
    let mut story = elected(&Story::with(Core::new(1)), Core::new(1), 1);
    story
        .say(1, 1, [declare_with("q", "durable", arguments(&[&to[..], more].concat())), declare("dead", "durable")])
        .skip();
    story
}

/// Runs the commands, and tells whether the backups got fewer messages than the primary.
fn is_withheld(story: &mut Story, commands: impl IntoIterator<Item = Command>) -> bool {
    let totals = |story: &Story| [&story.core, &story.replica()].map(|core| lengths(core).iter().sum::<u64>());
    let before = totals(story);
    let text = story.skip().say(1, 2, commands).take_text();
    let after = totals(story);
    assert!(after[0] > before[0], "nothing was published: {text}");
    after[1] == before[1]
}

/// Scrubs in small slices. No replica may differ: neither a backup nor the primary's own store, however it is read back.
fn assert_replicas_agree(story: &mut Story) {
    let mut replicas = [story.replica(), story.own(), from_checkpoint(&story.core)];
    let (mut pass, mut out) = (story.core.begin_scrub(), Outputs::default());
    while story.core.scrub(&mut pass, 2, &mut out).is_some() {}
    for replica in &mut replicas {
        out.records.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
        replica.assert_consistent();
        assert_eq!(replica.take_difference(), None);
        assert_eq!(replica.replicated_text(), story.core.replicated_text());
    }
    assert_eq!(replicas[2].own_text(), story.core.own_text());
    story.take_outputs(out);
}

#[test]
fn the_header_decides_and_otherwise_the_default_does() {
    for replicates_transient in [true, false] {
        let mut story = primary_with(&[]);
        story.core.set_replicate_transient(replicates_transient);
        let headed = |mode, value: FieldValue| {
            let headers = Some(FieldTable::new().with(HEADER, value));
            publish_with(
                "",
                "q",
                "m",
                "",
                &BasicProperties { headers, delivery_mode: Some(mode), ..Default::default() },
            )
        };
        for mode in [1, 2] {
            assert!(is_withheld(&mut story, [headed(mode, text_value("none"))]));
            assert!(is_withheld(&mut story, [headed(mode, FieldValue::Bool(false))]));
            assert!(!is_withheld(&mut story, [headed(mode, text_value("all"))]));
            assert!(!is_withheld(&mut story, [headed(mode, FieldValue::Bool(true))]));
        }
        assert!(!is_withheld(&mut story, [persistent("q", "m")]));
        assert_eq!(is_withheld(&mut story, [publish("q", "m")]), !replicates_transient);
        assert_eq!(is_withheld(&mut story, [declare("t", ""), persistent("t", "m")]), !replicates_transient);
        assert_replicas_agree(&mut story);
    }
}

#[test]
fn a_queue_overrides_the_default_and_not_the_header() {
    for argument in [(HEADER, text_value("all")), ("x-queue-type", text_value("quorum"))] {
        let mut story = primary_with(&[argument]);
        story.core.set_replicate_transient(false);
        assert!(!is_withheld(&mut story, [publish("q", "m")]));
        assert!(is_withheld(&mut story, [local("q", "m")]));
    }
}

#[test]
fn an_invalid_header_closes_the_channel() {
    let mut story = primary_with(&[]);
    for value in [text_value("configuration"), FieldValue::I64(0)] {
        story.say(1, 1, [with_headers("", "q", "m", FieldTable::new().with(HEADER, value))]);
    }
    story.expect(expect![[r#"
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid message: header x-understudy-replicate is 'configuration'; expected all, none or a boolean (60,40)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid message: header x-understudy-replicate has type long; expected all, none or a boolean (60,40)
    "#]]);
}

#[test]
fn unsupported_combinations_are_replicated() {
    let keyed = || FieldTable::new().with(HEADER, "none").with("x-deduplication-header", "key");
    let mut story = primary_with(&[]);
    let once = declare_with("once", "durable", arguments(&[("x-message-deduplication", FieldValue::Bool(true))]));
    assert!(!is_withheld(&mut story, [once, with_headers("", "once", "m", keyed())]));
    let cache = arguments(&[("x-cache-size", FieldValue::I64(9))]);
    let filter = exchange_with("filter", "x-message-deduplication", "durable", cache);
    assert!(!is_withheld(&mut story, [filter, bind("q", "filter", ""), with_headers("filter", "", "m", keyed())]));
    let later =
        exchange_with("later", "x-delayed-message", "durable", arguments(&[("x-delayed-type", text_value("fanout"))]));
    let delayed = with_headers("later", "", "m", keyed().with("x-delay", 1000));
    assert!(!is_withheld(&mut story, [later, bind("q", "later", ""), delayed]));
    assert!(!is_withheld(&mut story, [part("large"), local("q", "m")]));
    assert!(!is_withheld(&mut story, [TxSelect, local("q", "m"), TxCommit]));
    assert!(!is_withheld(&mut story, [local("q", "m"), local("q", "m"), TxCommit]));
    assert_replicas_agree(&mut story);
}

#[test]
fn replicas_agree_through_requeues_limits_expiry_and_purges() {
    let limits = [("x-max-length", 4), ("x-message-ttl", 1000), ("x-max-priority", 2)];
    let mut story = primary_with(&limits.map(|(name, value)| (name, FieldValue::I64(value))));
    let mixed = || [local("q", "a"), persistent("q", "b"), local("q", "c"), persistent("q", "d")];
    let steps = [
        (mixed().to_vec(), [4, 0], [2, 0]),
        (vec![get("q", ""), get("q", ""), nack(2, true, true)], [4, 0], [2, 0]),
        // The dead letter of an unreplicated message is replicated.
        (vec![local("q", "over the limit")], [4, 1], [2, 1]),
        (vec![get("q", ""), get("q", ""), ack_to(4)], [2, 1], [1, 1]),
        (vec![purge("q")], [0, 1], [0, 1]),
        (mixed().to_vec(), [4, 1], [2, 1]),
    ];
    for (commands, on_primary, on_backup) in steps {
        story.evict().say(1, 1, commands);
        assert_eq!([lengths(&story.core), lengths(&story.replica())], [on_primary, on_backup]);
        assert_replicas_agree(&mut story);
    }
    story.wait(1001);
    assert_eq!([lengths(&story.core), lengths(&story.replica())], [[0, 5], [0, 5]]);
    assert_replicas_agree(&mut story);
}

#[test]
fn unreplicated_messages_survive_a_restart_but_not_a_failover() {
    let mut story = primary_with(&[]);
    story.say(1, 1, [local("q", "a"), persistent("q", "b"), local("q", "c")]);
    let next = elected(&story, story.replica(), 2);
    assert_eq!(lengths(&next.core), [1, 0]);
    // The last one wrote its checkpoint as a backup.
    for restarted in [story.own(), from_checkpoint(&story.core), from_checkpoint(&story.own())] {
        assert_eq!(lengths(&elected(&story, restarted, 1).core), [3, 0]);
    }
    for mut demoted in [story.own(), from_checkpoint(&story.core)] {
        next.log[story.log.len()..].iter().for_each(|(index, record)| demoted.apply(*index, record).unwrap());
        demoted.assert_consistent();
        assert_eq!(demoted.own_text(), next.core.own_text());
    }
}

#[test]
fn a_checkpoint_before_any_unreplicated_message_still_names_the_store() {
    let mut story = primary_with(&[]);
    let (mut restarted, covered) = (from_checkpoint(&story.own()), story.log.len());
    story.say(1, 1, [local("q", "a")]);
    story.log[covered..].iter().for_each(|(index, record)| restarted.apply(*index, record).unwrap());
    assert_eq!(lengths(&elected(&story, restarted, 1).core), [1, 0]);
}

#[test]
fn a_retained_dead_letter_stays_unreplicated() {
    let strategy =
        [("x-dead-letter-strategy", text_value("at-least-once")), ("x-overflow", text_value("reject-publish"))];
    let mut story = primary_with(&strategy);
    story.say(1, 1, [delete("dead", ""), local("q", "a"), get("q", ""), nack(1, false, false)]);
    assert!(story.core.own_text().contains("unreplicated\nretained as rejected"), "{}", story.core.own_text());
    assert_replicas_agree(&mut story);
    assert_eq!(lengths(&elected(&story, story.replica(), 2).own()), [0]);
}

#[test]
fn the_logged_rejection_of_a_lost_message_is_removed() {
    let mut story = primary_with(&[]);
    story.say(1, 1, [local("q", "a"), get("q", ""), TxSelect]).evict().hold_loads();
    story.say(1, 1, [nack(1, false, false), TxCommit]);
    assert!(story.replica().replicated_text().contains("Rejection"));
    assert_replicas_agree(&mut story);
    assert_eq!(lengths(&elected(&story, story.own(), 1).core), [0, 1]);
    let mut next = elected(&story, story.replica(), 2);
    assert_eq!(lengths(&next.core), [0, 0]);
    assert!(!next.core.replicated_text().contains("Rejection"));
    assert_replicas_agree(&mut next);
}

#[test]
fn a_snapshot_for_a_backup_omits_unreplicated_messages_in_bounded_steps() {
    let mut story = primary_with(&[]);
    story.say(1, 1, [persistent("q", "old")]).say(1, 1, (0..4).map(|_| local("q", "m"))).say(
        1,
        1,
        [persistent("q", "new")],
    );
    let mut topology = story.core.begin_topology(SnapshotScope::Replicated);
    story.core.read_topology(&mut topology, usize::MAX);
    let backlogs = topology.into_backlogs();
    assert_eq!(backlogs, story.replica().queues());
    let (queue, position): (QueueId, Index) = (backlogs[0].0, story.core.begin_sync());
    assert_eq!(story.core.omitted_messages(queue), 4);
    let mut from = BacklogCursor::from(position.next());
    let chunks = [(); 3].map(|()| {
        let chunk = story.core.backlog_chunk(queue, from, position, usize::MAX, 2);
        from = chunk.next;
        (chunk.messages().count(), chunk.done)
    });
    assert_eq!(chunks, [(1, false), (0, false), (1, true)]);
}
