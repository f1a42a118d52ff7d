//! Default queue types, global parameters, look-around in patterns, and warnings about settings that have no effect.

use expect_test::expect;
use understudy_core::{AdminCommand, Command, MAX_GLOBAL_PARAMETER_BYTES, MAX_GLOBAL_PARAMETERS};
use understudy_protocol::FieldValue;
use understudy_record::QueueType;

use crate::harness::*;

fn default_type(queue_type: QueueType) -> AdminCommand {
    AdminCommand::SetDefaultQueueType { vhost: short("/"), queue_type }
}

fn parameter(name: &str, value: &str) -> AdminCommand {
    AdminCommand::SetGlobalParameter { name: short(name), value: value.to_owned() }
}

fn one(key: &'static str) -> (&'static str, FieldValue) {
    (key, FieldValue::I32(1))
}

/// Publishes two messages to each queue, and returns the names of those that kept only one.
fn limited_queues(story: &mut Story) -> Vec<String> {
    let queues = story.core.queue_stats().into_iter().map(|queue| queue.name.to_string());
    story.say(1, 1, queues.flat_map(|queue| [publish(&queue, "1"), publish(&queue, "2")]));
    let queues = story.core.queue_stats().into_iter().filter(|queue| queue.ready == 1);
    queues.map(|queue| queue.name.to_string()).collect()
}

#[test]
fn new_durable_queues_without_a_type_take_the_default_on_every_primary() {
    let mut story = story();
    story.say(1, 1, [declare("older", "durable")]);
    // A policy with a delivery limit applies to quorum queues only.
    story
        .administer([default_type(QueueType::Quorum), policy("p", "", 0, &[one("delivery-limit"), one("max-length")])]);
    for successor in [story.replica(), from_checkpoint(&story.core)] {
        let mut next = story.taken_over_by(successor);
        let classic = declare_with("classic", "durable", arguments(&[("x-queue-type", text_value("classic"))]));
        next.say(1, 1, [declare("older", "durable"), declare("new", "durable"), classic, declare("transient", "")]);
        next.say(1, 1, [declare("temporary", "durable auto-delete"), declare("own", "durable exclusive")]);
        next.administer([default_type(QueueType::Classic)]).say(
            1,
            1,
            [declare("new", "durable"), declare("last", "durable")],
        );
        assert!(!next.take_text().contains("channel.close"));
        assert_eq!(limited_queues(&mut next), ["new"]);
    }
}

#[test]
fn global_parameters_are_stored_replaced_and_removed() {
    let mut story = story();
    story.administer([parameter("a", "1"), parameter("b", "2"), parameter("a", "[3]"), parameter("b", "")]).skip();
    story.administer([parameter("a", "[3]"), parameter("b", "")]).expect(expect!["as it was\nas it was\n"]);
    for core in [story.replica(), from_checkpoint(&story.core)] {
        assert_eq!(core.definitions(false).global_parameters, [(short("a"), "[3]".to_owned())]);
    }
    story.administer((1..MAX_GLOBAL_PARAMETERS).map(|number| parameter(&number.to_string(), "0"))).skip();
    story.administer([parameter("more", "0"), parameter("a", &"1".repeat(MAX_GLOBAL_PARAMETER_BYTES + 1))]).expect(
        expect![[r#"
        refused: the limit of 256 global parameters is reached; remove one first
        refused: the value is longer than 16384 bytes
    "#]],
    );
}

#[test]
fn permissions_and_policies_may_use_look_around() {
    let mut story = story();
    story.administer([add_user("anna"), permit("anna", "/", [".*", r"^(?!amq\.).*", ".*"])]);
    story.administer([policy("p", r".*(?<!\.dlq)$", 0, &[one("max-length")])]).enter(2, "anna", "/");
    story.say(2, 1, [declare("a", ""), declare("a.dlq", ""), exchange("x", "direct", ""), publish_to("x", "", "")]);
    assert!(!story.take_text().contains("refused"));
    assert!(story.say(2, 1, [publish_to("amq.direct", "", "")]).take_text().contains("403 ACCESS_REFUSED"));
    assert_eq!(limited_queues(&mut story), ["a"]);
}

/// A new primary on the story's log as cluster version 3 would have written it, without the record that begins the marks.
fn migrated(story: &mut Story) -> Story {
    story.log[0].1 = understudy_record::Record::Withheld;
    story.taken_over_by(story.replica())
}

/// The rules change with the record that begins the delivery marks, which a log from before cluster version 4 lacks.
#[test]
fn a_stored_policy_with_a_leader_locator_comes_to_apply_to_classic_queues() {
    let locator = || policy("p", "", 0, &[("queue-leader-locator", text_value("balanced")), one("max-length")]);
    let mut story = migrated(story().administer([locator()]).say(1, 1, [declare("a", "")]));
    assert_eq!(limited_queues(&mut story), ["a"]);
    assert_eq!(limited_queues(&mut story.taken_over_by(from_checkpoint(&story.core))), ["a"]);
}

#[test]
fn a_queue_stops_expiring_when_that_migration_gives_it_another_policy() {
    let expiring = policy("low", "", 0, &[("expires", FieldValue::I32(100))]);
    let locator = policy("high", "", 1, &[("queue-leader-locator", text_value("balanced"))]);
    let mut story = migrated(story().administer([expiring, locator]).say(1, 1, [declare("a", "")]));
    assert_eq!(story.wait(0).wait(200).core.stats().queues, 1);
}

#[test]
fn a_quorum_queue_expires_by_the_shorter_of_argument_and_policy() {
    let rules = [("x-queue-type", text_value("quorum")), ("x-expires", FieldValue::I32(10))];
    let mut story = story();
    story.administer([policy("p", "", 0, &[("expires", FieldValue::I32(1000))])]);
    assert_eq!(story.say(1, 1, [declare_with("a", "durable", arguments(&rules))]).wait(10).core.stats().queues, 0);
}

#[test]
fn arguments_and_keys_without_effect_are_reported_once() {
    let table = || arguments(&[one("x-max-length"), one("x-max-lenght"), ("x-queue-mode", text_value("lazy"))]);
    let declares = || -> [Command; 2] {
        [declare_with("a", "", table()), exchange_with("x", "direct", "", arguments(&[one("hash-header")]))]
    };
    let mirrored = || [policy("p", "", 0, &[("ha-mode", text_value("all"))])];
    let mut story = story();
    story.say(1, 1, declares()).administer(mirrored()).say(1, 1, declares()).administer(mirrored());
    let warning = "arguments 'x-max-lenght', 'x-queue-mode' are stored but have no effect";
    assert_eq!(
        story.core.take_warnings(),
        [
            format!("queue 'a' in vhost '/': {warning}").as_str(),
            "exchange 'x' in vhost '/': argument 'hash-header' is stored but has no effect",
            "policy 'p' in vhost '/': key 'ha-mode' is stored but has no effect",
        ]
    );
    let (vhost, name) = (short("/"), short("a"));
    let import = AdminCommand::DeclareQueue { vhost, name, durable: true, auto_delete: false, arguments: table() };
    assert_eq!(import.warning().as_deref(), Some(warning));
    story.say(1, 1, (0..200).map(|number| declare_with(&number.to_string(), "", table())));
    assert_eq!(story.core.take_warnings().len(), 97 + 1, "the rest of this minute's, and a note that more are omitted");
}
