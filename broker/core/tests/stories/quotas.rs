//! The quotas of virtual hosts, and the expired keys of queues that count towards them.

use std::iter::repeat_n;
use std::ops::Range;

use understudy_core::{AdminCommand, Command, ConnectionId};
use understudy_protocol::FieldValue;
use understudy_record::{LogId, ParameterSpec, Quota};

use crate::harness::*;
use crate::shares::{blocked, tenants, used, with_header};

pub(crate) const MEMORY: &str = "max-memory";
pub(crate) const STORED: &str = "max-stored-bytes";

/// For `/`.
pub(crate) fn quota(name: &str, value: &str) -> AdminCommand {
    let (component, owner) = (short(Quota::COMPONENT), LogId(7));
    let parameter = ParameterSpec { component, name: short(name), value: value.into(), owner, origin: owner };
    AdminCommand::SetParameter { vhost: short("/"), parameter }
}

/// Declares a queue on `amq.direct` that remembers keys for a second.
pub(crate) fn cache(name: &str, replicate: &str) -> [Command; 2] {
    let arguments = arguments(&[
        ("x-message-deduplication", FieldValue::Bool(true)),
        ("x-cache-size", FieldValue::I32(100_000)),
        ("x-cache-ttl", FieldValue::I32(1000)),
        ("x-understudy-replicate", text_value(replicate)),
    ]);
    [declare_with(name, "durable", arguments), bind(name, "amq.direct", "")]
}

pub(crate) fn keyed(keys: Range<i64>) -> impl Iterator<Item = Command> {
    keys.map(|key| with_header("amq.direct", "x-deduplication-header", key))
}

fn limited(name: &str, value: &str) -> Story {
    let mut story = tenants();
    story.core.set_memory_allowance(u64::MAX, u64::MAX);
    story.administer([quota(name, value)]).skip();
    story
}

fn waits(story: &Story) -> bool {
    story.core.waits_for_memory(ConnectionId(1), &publish("a", ""))
}

fn reason(story: &Story) -> &str {
    story.core.blocked_vhosts().next().map_or("", |(_, block)| &block.reason)
}

/// It stores 1,000 bytes in each queue, with its properties.
fn kilobyte(exchange: &str, key: &str) -> Command {
    publish_to(exchange, key, &"x".repeat(998))
}

#[test]
fn stored_bytes_block_publishers_at_the_quota_and_workers_an_eighth_later() {
    let (mut story, message) = (limited(STORED, "16000"), kilobyte("amq.fanout", ""));
    assert_eq!(reason(story.say(1, 1, repeat_n(message.clone(), 7))), "");
    story.say(1, 1, [message.clone()]);
    assert!(reason(&story).starts_with("vhost '/' has reached its max-stored-bytes quota of 16000 bytes: consume"));
    assert!(waits(&story));
    story.core.mark_forwarder(ConnectionId(1));
    assert!(!waits(&story) && waits(story.say(1, 1, [message])));
    assert_eq!([used(&mut story.core).stored, used(&mut story.replica()).stored], [18_000; 2]);
    let reviews = story.core.memory_reviews();
    assert_eq!(blocked(story.say(2, 1, repeat_n(kilobyte("", "n"), 50))), ["/"]);
    assert_eq!(story.core.memory_reviews(), reviews);
    assert_eq!(blocked(story.say(1, 1, repeat_n(get("a", "no-ack"), 3)).wait(100)), ["/"]);
    assert_eq!(reason(story.say(1, 1, [get("a", "no-ack")]).wait(100)), "");
}

#[test]
fn a_consumer_can_publish_its_results_however_far_others_have_passed_the_quota() {
    let mut story = limited(STORED, "800");
    assert!(waits(story.say(1, 1, [kilobyte("", "a")])));
    assert!(!waits(story.say(1, 1, [get("a", "")]).wait(100)));
    assert_eq!(reason(story.say(1, 1, [publish("b", "ok"), ack(1)]).wait(100)), "");
}

#[test]
fn one_large_message_blocks_at_once_until_it_is_removed() {
    for removal in [purge("a"), delete("a", "")] {
        let mut story = limited(STORED, "100");
        assert!(waits(story.say(1, 1, [part(&"x".repeat(5000)), publish("a", "")])));
        assert_eq!(reason(story.say(1, 1, [removal]).wait(100)), "");
    }
}

#[test]
fn messages_expire_and_are_dead_lettered_beyond_the_quota() {
    let (mut story, ttl) = (limited(STORED, "100"), ("x-message-ttl", FieldValue::I32(150)));
    let dying = arguments(&[ttl.clone(), ("x-dead-letter-exchange", text_value("amq.direct"))]);
    story.say(1, 1, [declare_with("first", "", dying), declare_with("last", "", arguments(&[ttl]))]);
    story.say(1, 1, [bind("last", "amq.direct", "first"), kilobyte("", "first")]);
    assert!(waits(story.wait(200).wait(100)));
    assert_eq!(reason(story.wait(200).wait(100)), "");
}

#[test]
fn a_stream_counts_until_its_retention_ends() {
    let mut story = limited(STORED, "5000");
    let stream = arguments(&[("x-queue-type", text_value("stream")), ("x-max-age", text_value("10s"))]);
    assert!(waits(story.say(1, 1, [declare_with("s", "durable", stream)]).say(1, 1, repeat_n(kilobyte("", "s"), 6))));
    assert_eq!(reason(story.wait(11_000).wait(1000).wait(1000)), "");
}

#[test]
fn a_change_applies_at_once_and_a_new_primary_enforces_it() {
    let mut story = limited(STORED, "1000");
    assert_eq!(blocked(story.say(1, 1, [kilobyte("", "a")])), ["/"]);
    assert_eq!(reason(story.administer([quota(STORED, "1001")])), "");
    assert!(waits(story.administer([quota(STORED, "500")])));
    for core in [story.replica(), from_checkpoint(&story.core)] {
        assert_eq!((core.foreign_parameters(LogId(8)), core.links_index()), (0, None));
        assert_eq!(reason(&story.taken_over_by(core)), reason(&story));
    }
    assert_eq!(reason(story.administer([quota(STORED, "")])), "");
}

#[test]
fn max_memory_refuses_topology_first_and_then_blocks_publishers() {
    let mut story = limited(MEMORY, "40000");
    let text = story.say(1, 2, (0..30).map(|number| declare(&number.to_string(), ""))).take_text();
    assert!(text.contains("406 PRECONDITION_FAILED - vhost '/' has no room for more topology"), "{text}");
    assert_eq!(reason(&story), "");
    assert!(story.say(1, 1, [delete("0", ""), declare("new", "")]).take_text().contains("declare-ok"));
    assert!((0..1000).any(|_| waits(story.say(1, 1, [publish("a", "m")]))));
    assert!(reason(&story).contains("max-memory quota of 40000 bytes"));
    assert!((40_000..41_000).contains(&used(&mut story.core).state()));
    assert_eq!(reason(story.say(1, 1, [purge("a")]).wait(100)), "");
}

#[test]
fn the_keys_of_an_exchange_without_queues_count_at_once() {
    let (mut story, size) = (limited(MEMORY, "10000"), arguments(&[("x-cache-size", FieldValue::I32(1000))]));
    story.say(1, 1, [exchange_with("x", "x-message-deduplication", "", size)]);
    assert!(waits(story.say(1, 1, (0..200).map(|key| with_header("x", "x-deduplication-header", key)))));
}

#[test]
fn open_transactions_must_fit_each_quota_together() {
    for name in [MEMORY, STORED] {
        let mut story = limited(name, "20000");
        let open = || [Command::TxSelect].into_iter().chain(repeat_n(kilobyte("amq.fanout", ""), 9));
        let text = story.say(1, 1, open()).say(1, 2, open()).take_text();
        assert_eq!(text.matches(&format!("would exceed its {name} quota")).count(), 1, "{text}");
        story.say(1, 1, [Command::TxRollback]).say(1, 3, open()).say(1, 3, [Command::TxCommit]);
        assert_eq!(used(&mut story.core).stored, 18_000);
    }
}

#[test]
fn a_quota_needs_a_known_name_and_a_number() {
    let mut story = tenants();
    let mut answer = |name, value| story.administer([quota(name, value)]).take_text();
    assert_eq!(answer(MEMORY, ""), "as it was\n");
    assert!(answer("max-disk", "1").contains("use max-memory or max-stored-bytes"));
    for value in ["-1", "+1", "01", "1.5", "1Mi", "9223372036854775808"] {
        assert!(answer(STORED, value).contains("must be a whole number of bytes"), "{value}");
    }
}

#[test]
fn the_expired_keys_of_a_queue_stop_blocking_its_vhost() {
    let mut story = tenants();
    story.say(1, 1, cache("c", "all")).say(1, 1, keyed(0..5000)).wait(900).say(1, 1, keyed(5000..5010));
    assert_eq!(blocked(story.say(1, 1, [purge("c")]).wait(50)), ["/"]);
    story.wait(350);
    assert_eq!(reason(story.wait(100)), "");
    assert_eq!(story.say(1, 1, keyed(4999..5010)).core.stats().messages_ready, 1);
    assert_eq!((story.replica().digest(), story.core.links_index()), (story.core.digest(), None));
    assert_eq!(story.wait(2000).core.remembered_keys(), 11, "nothing is logged while memory is plentiful");
}

#[test]
fn each_horizon_drops_a_bounded_number_of_keys_and_the_same_on_every_replica() {
    let mut story = limited(MEMORY, "100000");
    story.say(1, 1, cache("local", "configuration")).say(1, 1, cache("c", "all"));
    story.say(1, 1, keyed(0..18_384).chain([purge("local"), purge("c")])).wait(1000);
    assert_eq!([story.core.remembered_keys(), story.replica().remembered_keys()], [4000, 2000]);
    assert_eq!(from_checkpoint(&story.core).replicated_text(), story.replica().replicated_text());
    assert_eq!(story.wait(100).core.remembered_keys(), 0);
}

/// Its connection bounds these. If they waited, so would the acknowledgements and attaches that could end the block.
#[test]
fn the_messages_that_an_amqp_1_0_client_has_in_transit_never_wait() {
    let (mut story, translator) = (limited(STORED, "16000"), ConnectionId(ConnectionId::FIRST_TRANSLATOR.0 + 5));
    story.say(translator.0, 1, repeat_n(kilobyte("amq.fanout", ""), 12));
    assert!(story.core.blocked_vhosts().any(|(_, block)| !block.admits_workers) && waits(&story));
    assert!(!story.core.waits_for_memory(translator, &publish("a", "")));
}

#[test]
fn an_import_of_many_quotas_reviews_the_virtual_hosts_once() {
    let mut story = limited(STORED, "1");
    let before = story.core.memory_reviews();
    story.administer((2..100).map(|bytes| quota(STORED, &bytes.to_string())));
    assert_eq!(story.core.memory_reviews() - before, 1);
}
