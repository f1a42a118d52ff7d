//! The reasons for which messages leave. That they add up is checked after every step of every story.

use understudy_core::{AdminCommand, Command, Core};
use understudy_protocol::FieldValue;
use understudy_record::{DeathReason, LogId, ParameterSpec};

use crate::delayed_retry::queue_with;
use crate::harness::*;
use crate::retained::at_most_once;

pub(crate) type Field = (&'static str, FieldValue);

pub(crate) fn number(name: &'static str, value: i32) -> Field {
    (name, FieldValue::I32(value))
}

pub(crate) fn dies_to(exchange: &str, key: &str) -> Vec<Field> {
    vec![("x-dead-letter-exchange", text_value(exchange)), ("x-dead-letter-routing-key", text_value(key))]
}

pub(crate) fn queue(name: &str, fields: &[Field]) -> Command {
    declare_with(name, "durable", arguments(fields))
}

/// The counts of all queues that are not 0.
pub(crate) fn left(core: &Core) -> String {
    let departures = core.departures();
    let counts = departures.iter().filter(|it| it.messages > 0);
    Vec::from_iter(counts.map(|it| format!("{} {} {}", it.messages, it.outcome, it.reason))).join(", ")
}

fn publishes(count: usize) -> impl Iterator<Item = Command> {
    (0..count).map(|_| publish("q", "m"))
}

#[test]
fn each_death_is_counted_by_its_reason_and_by_where_the_message_went() {
    let in_transaction = [Command::TxSelect, get("q", ""), nack(1, false, false), Command::TxCommit];
    for (rule, commands, reason) in [
        (None, vec![get("q", ""), nack(1, false, false)], "rejected"),
        (None, in_transaction.into(), "rejected"),
        (Some(number("x-message-ttl", 5)), vec![], "expired"),
        (Some(number("x-max-length", 0)), vec![], "maxlen"),
        (Some(number("x-delivery-limit", 0)), vec![get("q", ""), nack(1, false, true)], "delivery_limit"),
    ] {
        for (route, outcome) in [
            (vec![], "discarded"),
            (dies_to("", "dead"), "forwarded"),
            (dies_to("", "daed"), "lost"),
            ([dies_to("missing", ""), vec![at_most_once()]].concat(), "lost"),
            ([dies_to("", "full"), vec![at_most_once()]].concat(), "lost"),
        ] {
            let mut story = story();
            let fields = [route, Vec::from_iter(rule.clone()), vec![("x-queue-type", text_value("quorum"))]].concat();
            let full = queue("full", &[number("x-max-length", 0), ("x-overflow", text_value("reject-publish"))]);
            story.say(1, 1, [queue("q", &fields), queue("dead", &[]), full]).say(1, 1, publishes(1));
            commands.iter().for_each(|command| _ = story.say(1, 1, [command.clone()]));
            assert_eq!(left(&story.wait(30).core), format!("1 {outcome} {reason}"));
            let balance = story.core.balance(story.core.queues()[0].0).unwrap();
            assert_eq!((balance.entered, balance.held, balance.lost.is_some()), (1, 0, outcome == "lost"));
            assert_eq!(story.core.take_warnings().concat().contains("dead letters are lost"), outcome == "lost");
        }
    }
}

#[test]
fn settlements_of_one_step_keep_their_own_reasons_and_a_new_primary_inherits_the_rest() {
    let mut story = story();
    story.say(1, 1, [queue("q", &[])]).say(1, 1, publishes(9)).say(1, 1, (0..4).map(|_| get("q", "")));
    story.say(1, 1, [ack(1), nack(2, false, false), ack(3), nack(4, false, true), get("q", "no-ack")]);
    assert_eq!(left(&story.core), "3 consumed acknowledged, 1 discarded rejected");
    assert_eq!(story.core.departures().deaths(false, DeathReason::Rejected), [1, 0, 0]);
    let mut next = story.taken_over_by(story.replica());
    next.say(1, 1, [purge("q")]).say(1, 1, publishes(2));
    let balance = next.core.balance(next.core.queues()[0].0).unwrap();
    assert_eq!((balance.inherited, balance.entered, balance.held), (5, 2, 2));
    assert_eq!(left(&next.say(1, 1, [delete("q", "")]).core), "5 discarded purged, 2 discarded deleted");
}

#[test]
fn retention_counts_messages_and_not_their_blocks() {
    let mut story = story();
    story.say(1, 1, [queue("q", &[("x-queue-type", text_value("stream")), ("x-max-age", text_value("1s"))])]);
    story.say(1, 1, publishes(500)).wait(2000).wait(200);
    assert_eq!(left(&story.core), "500 discarded retention");
}

#[test]
fn expiry_to_the_default_exchange_without_a_key_is_a_cycle_unless_messages_can_have_other_keys() {
    let mut story = story();
    let keyless: Field = ("x-dead-letter-exchange", text_value(""));
    story.say(1, 1, [queue("q", &[keyless.clone(), ("x-message-ttl", 10.into())]), queue("retries", &[keyless])]);
    let fault = |story: &Story, name| story.core.dead_letter_fault(story.core.find_queue(&short("/"), &short(name))?);
    assert!(fault(&story, "q").is_some_and(|fault| fault.contains("cycle")));
    assert_eq!(fault(&story, "retries"), None);
    story.say(1, 1, [queue("own", &[&dies_to("", "own")[..], &[("x-delivery-limit", 3.into())]].concat())]);
    assert!(fault(&story, "own").is_some_and(|fault| fault.contains("cycle")));
    assert_eq!(fault(story.say(1, 1, [bind("q", "amq.fanout", "")]), "q"), None);
}

#[test]
fn a_route_that_leads_nowhere_is_found_before_its_first_message() {
    let with_alternate =
        exchange_with("other", "direct", "", arguments(&[("alternate-exchange", text_value("amq.direct"))]));
    for (exchange, key, expected) in [
        ("", "dead", ""),
        ("", "daed", "its dead-letter queue 'daed' does not exist"),
        ("x", "k", "its dead-letter exchange 'x' does not exist"),
        ("amq.fanout", "k", "its dead-letter exchange 'amq.fanout' has no bindings"),
        ("amq.direct", "k", ""),
        ("amq.direct", "j", "no binding of its dead-letter exchange 'amq.direct' matches the key 'j'"),
        ("amq.topic", "k.a.b", ""),
        ("amq.topic", "j.a", "no binding of its dead-letter exchange 'amq.topic' matches the key 'j.a'"),
        ("other", "k", ""),
    ] {
        let mut story = story();
        story.say(1, 1, [queue("q", &dies_to(exchange, key)), queue("dead", &[]), with_alternate.clone()]);
        story.say(1, 1, [bind("dead", "amq.direct", "k"), bind("dead", "amq.topic", "k.#")]);
        assert_eq!(story.core.dead_letter_fault(story.core.queues()[0].0).unwrap_or_default(), expected);
    }
}

#[test]
fn deletions_and_purges_name_their_user_unless_they_are_routine() {
    let mut story = story();
    story.say(1, 1, [queue("q", &[]), queue("idle", &[number("x-expires", 50)]), declare("own", "exclusive")]);
    story.say(1, 1, [purge("q"), publish("idle", "m"), delete("own", "")]).say(1, 1, publishes(3));
    story.enter(2, "+anna", "/").say(2, 1, [purge("q"), delete("q", "")]).wait(50);
    let entries =
        story.core.take_removals().into_iter().map(|it| format!("{:?} {} {}", it.user, it.change, it.messages));
    let expected = [
        r#"Some("anna") purge queue 'q' in '/' 3"#,
        r#"Some("anna") delete queue 'q' in '/' 0"#,
        "None delete queue 'idle' in '/' 1",
    ];
    assert_eq!(Vec::from_iter(entries), expected);
    // Empty queues cannot use up the allowance of the others.
    story.say(1, 1, (0..700).flat_map(|_| [queue("q", &[]), delete("q", "")]));
    story.say(1, 1, [queue("q", &[]), publish("q", "m"), delete("q", "")]);
    let entries = story.core.take_removals();
    assert_eq!((entries.len(), entries[599].messages), (600, 1));
    assert!(entries[598].change.ends_with("omitted for up to a minute"));
}

#[test]
fn a_preview_counts_what_a_policy_then_drops() {
    for (keys, expected, remaining) in [
        (vec![number("max-length", 10)], "90 of its 100 messages would be dropped under policy 'p'", 10),
        // Messages from before a byte limit count with their properties.
        (vec![number("max-length-bytes", 25)], "about 92 of its 100 messages would be dropped under policy 'p'", 8),
        (vec![number("max-length", 10), ("overflow", text_value("reject-publish"))], "", 100),
        (
            vec![number("max-length", 10), ("dead-letter-exchange", text_value("x"))],
            "90 of its 100 messages would be dead-lettered, or lost if the new route leads nowhere, under policy 'p'",
            10,
        ),
        (vec![number("max-length", 100), number("message-ttl", 1)], "", 100),
        (
            vec![number("expires", 20)],
            "it would be deleted with its 100 messages, unless it is used within 20 ms, under policy 'p'",
            0,
        ),
    ] {
        let (mut story, mut scratch) = (story(), story());
        story.say(1, 1, [queue("q", &[])]).say(1, 1, publishes(100));
        let backlog = story.core.queue_backlogs(&[story.core.queues()[0].0]).remove(0);
        let previewed = scratch.administer([policy("p", "", 0, &keys)]).core.preview_discard(&backlog);
        assert_eq!(previewed.unwrap_or_default().1, expected);
        assert_eq!(
            lengths(&story.administer([policy("p", "", 0, &keys)]).wait(30).core).iter().sum::<u64>(),
            remaining
        );
    }
}

/// What the queues would lose if these keys replaced the policy `p` of `q`.
fn previewed(story: &Story, keys: &[Field]) -> String {
    let mut scratch = crate::harness::story();
    scratch.administer([policy("p", "^q$", 0, keys)]);
    let backlogs = story.core.queue_backlogs(&story.core.queue_ids(None));
    backlogs.iter().filter_map(|it| scratch.core.preview_discard(it)).map(|(_, effect)| effect).collect()
}

#[test]
fn a_preview_counts_waiting_retries() {
    let mut story = queue_with(&[number("x-delayed-retry-min", 60_000)]);
    story.say(1, 1, publishes(100)).say(1, 1, (1..=100).flat_map(|tag| [get("q", ""), nack(tag, false, true)]));
    assert!(drain(&mut story, "q").is_empty());
    assert!(previewed(&story, &[number("max-length", 10)]).starts_with("90 of its 100 messages would be dropped"));
    assert!(previewed(&story, &[number("expires", 1000)]).starts_with("it would be deleted with its 100 messages"));
}

#[test]
fn a_preview_counts_the_dead_letters_that_wait_for_a_full_queue() {
    let mut story = queue_with(&[]);
    story.administer([policy("p", "^q$", 0, &[number("max-length", 10), ("overflow", text_value("reject-publish"))])]);
    story.say(1, 1, [queue("source", &[dies_to("", "q"), vec![number("x-message-ttl", 10)]].concat())]);
    story.say(1, 1, (0..100).map(|_| publish("source", "m"))).wait(100);
    assert!(previewed(&story, &[number("max-length", 20)]).starts_with("80 of its 100 messages would be dropped"));
}

#[test]
fn a_preview_names_expiring_messages_that_lose_their_route() {
    let mut story = queue_with(&[number("x-message-ttl", 60_000)]);
    story.administer([policy("p", "^q$", 0, &[("dead-letter-exchange", text_value("amq.fanout"))])]);
    let unrelated = [number("max-length", 1000)];
    assert_eq!(previewed(&story, &unrelated), "");
    assert!(previewed(story.say(1, 1, publishes(100)), &unrelated).starts_with("up to 100 messages would be dropped"));
}

#[test]
fn a_preview_names_a_queue_that_would_begin_to_take_an_upstreams_messages() {
    let (mut story, keys) = (queue_with(&[]), [("federation-upstream", text_value("up"))]);
    assert_eq!(previewed(&story, &keys), "", "there is no upstream");
    let (component, owner) = (short("federation-upstream"), LogId(7));
    let parameter = ParameterSpec { component, name: short("up"), value: "{}".into(), owner, origin: owner };
    story.administer([AdminCommand::SetParameter { vhost: short("/"), parameter }]);
    assert!(previewed(&story, &keys).starts_with("it would be federated"));
    assert_eq!(previewed(story.administer([policy("p", "^q$", 0, &keys)]), &keys), "", "it is federated already");
}
