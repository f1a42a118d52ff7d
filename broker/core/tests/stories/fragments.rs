//! One set's part of a fragmented queue: declarations, refusals, demand, and the connections of the links.

use expect_test::expect;
use understudy_core::{
    AdminCommand, Assignment, ChannelId, Command, ConnectionId, FragmentUse, SpreadObject, SpreadStep,
};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};

use crate::harness::*;

/// Takes messages from this set.
const SOURCE: u64 = ConnectionId::FIRST_PULL.0;
/// Brings messages from another set.
const DESTINATION: u64 = SOURCE + 1;
const MANAGEMENT: u64 = ConnectionId::FIRST_INTERNAL.0;

fn assign(to: Assignment) -> AdminCommand {
    AdminCommand::Assign { vhost: short("/"), generation: 1, to }
}

fn add_queue(name: &str, fields: &[(&str, FieldValue)]) -> AdminCommand {
    let (vhost, name, arguments) = (short("/"), short(name), arguments(fields));
    AdminCommand::DeclareQueue { vhost, name, durable: true, auto_delete: false, arguments }
}

/// `/` is spread, and has the queue `q`.
fn spread(fields: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    story.administer([assign(Assignment::Spread), add_queue("q", fields)]);
    story.say(DESTINATION, 1, [select(), declare("q", "passive")]).skip();
    story
}

/// The responses that the clients received.
fn replies(story: &mut Story) -> String {
    let text = story.take_text();
    let lines =
        text.lines().filter(|line| !line.starts_with("log ")).map(|line| format!("{line}\n")).collect::<String>();
    let names = [(SOURCE, "source"), (DESTINATION, "destination"), (MANAGEMENT, "management")];
    names.into_iter().fold(lines, |lines, (id, name)| lines.replace(&id.to_string(), name))
}

fn change(story: &Story, command: &Command, last_queue: Option<&str>) -> Option<AdminCommand> {
    story.core.spread_change((ConnectionId(1), ChannelId(1)), command, last_queue.map(short).as_ref())
}

fn step(story: &Story, connection: u64, command: &Command) -> Option<SpreadStep> {
    story.core.spread_step((ConnectionId(connection), ChannelId(1)), command, 7)
}

/// On connection 1.
fn declare_through_group(story: &mut Story, command: Command) {
    let Some(SpreadStep::AddTemporary(change)) = step(story.say(1, 1, []), 1, &command) else { panic!("no change") };
    assert!(replies(story.administer([change]).say(1, 1, [command])).contains("declare-ok"));
}

fn uses(story: &Story) -> Vec<FragmentUse> {
    story.core.fragment_uses().into_iter().map(|(_, kind)| kind).collect()
}

fn credit(story: &Story) -> Option<u64> {
    story.core.fragment_demands().first().map(|demand| demand.credit)
}

#[test]
fn a_declaration_succeeds_once_the_group_has_made_it() {
    let mut story = spread(&[]);
    story.enter(1, "guest", "/");
    let headers = bind_with("jobs", "amq.headers", "", arguments(&[("n", FieldValue::I32(1))]));
    let commands = [
        declare("jobs", "durable"),
        exchange("x", "topic", ""),
        bind("jobs", "x", "#"),
        bind_exchange("x", "amq.topic", "a"),
        headers,
    ];
    for command in commands {
        let (wanted, before) = (change(&story, &command, None).unwrap(), story.core.last_index());
        assert!(replies(story.say(1, 1, [command.clone()])).contains("the group's first set has not made this change"));
        assert_eq!(story.core.last_index(), before);
        let after = story.administer([wanted]).core.last_index();
        assert!(change(&story, &command, None).is_none());
        assert!(replies(story.say(1, 1, [command])).contains("-ok"));
        assert_eq!(story.core.last_index(), after);
    }
    let before = story.core.last_index();
    story.say(1, 1, [bind_with("jobs", "amq.headers", "", arguments(&[("n", FieldValue::I64(1))]))]);
    assert_eq!((replies(&mut story).as_str(), story.core.last_index()), ("1/1 > queue.bind-ok\n", before));
    let Some(AdminCommand::Bind(binding)) = change(&story, &bind("", "x", ""), Some("q")) else { panic!("no binding") };
    assert_eq!((binding.destination, binding.routing_key), (short("q"), short("q")));
}

#[test]
fn an_unauthorized_or_invalid_request_is_not_forwarded_to_the_group() {
    let mut story = spread(&[]);
    story.administer([add_user("u"), permit("u", "/", ["^own", "^own", "^own"])]).enter(1, "u", "/").skip();
    let dead_letters = declare_with("own", "", arguments(&[("x-dead-letter-exchange", text_value("other"))]));
    let invalid = declare_with("own", "", arguments(&[("x-max-length", text_value("many"))]));
    for command in [
        declare("other", ""),
        declare("amq.own", ""),
        dead_letters,
        invalid,
        exchange("other", "direct", ""),
        bind("q", "amq.direct", ""),
    ] {
        assert!(change(&story, &command, None).is_none(), "{command:?}");
        story.say(1, 1, [command]);
    }
    assert!(change(&story, &bind("", "amq.direct", ""), Some("q")).is_none());
    assert!(change(&story, &declare("own", ""), None).is_some());
    expect![[r#"
        1/1 > channel.close 403 ACCESS_REFUSED - access to queue 'other' in vhost '/' refused for user 'u' (50,10)
        1/1 > channel.close 403 ACCESS_REFUSED - queue name 'amq.own' contains reserved prefix 'amq.*' (50,10)
        1/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'other' in vhost '/' refused for user 'u' (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - invalid arg 'x-max-length' for queue 'own' in vhost '/': "expected integer, got longstr" (50,10)
        1/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'other' in vhost '/' refused for user 'u' (40,10)
        1/1 > channel.close 403 ACCESS_REFUSED - access to queue 'q' in vhost '/' refused for user 'u' (50,20)
    "#]].assert_eq(&replies(&mut story));
}

#[test]
fn features_that_need_a_single_set_are_refused() {
    let mut story = spread(&[]);
    let with = |name, value| declare_with("new", "", arguments(&[(name, value)]));
    let commands = [
        with("x-single-active-consumer", FieldValue::Bool(true)),
        with("x-message-deduplication", FieldValue::Bool(true)),
        with("x-understudy-replicate", text_value("none")),
        exchange_with("x", "x-message-deduplication", "", arguments(&[("x-cache-size", FieldValue::I32(9))])),
        consume("q", "c", "exclusive"),
        delete("q", "if-empty"),
        with("x-understudy-owner", text_value("1.0")),
    ];
    commands.into_iter().for_each(|command| _ = story.say(1, 1, [command]));
    story.say(MANAGEMENT, 1, [purge("q"), unbind("q", "amq.direct", ""), delete("q", "")]);
    expect![[r#"
        1/1 > channel.close 406 PRECONDITION_FAILED - vhost '/' is spread over several sets and does not support x-single-active-consumer; use a vhost that is not spread (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - vhost '/' is spread over several sets and does not support deduplication; use a vhost that is not spread (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - vhost '/' is spread over several sets and does not support the replication mode 'none'; set x-understudy-replicate to 'all' or 'configuration' (50,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - vhost '/' is spread over several sets and does not support deduplication; use a vhost that is not spread (40,10)
        1/1 > channel.close 406 PRECONDITION_FAILED - vhost '/' is spread over several sets and does not support exclusive consumers; use a vhost that is not spread (60,20)
        1/1 > channel.close 406 PRECONDITION_FAILED - vhost '/' is spread over several sets and does not support queue.delete with if-empty; delete the queue without it (50,40)
        1/1 > channel.close 406 PRECONDITION_FAILED - vhost '/' is spread over several sets and does not support x-understudy-owner; declare the queue without it (50,10)
        management/1 > queue.purge-ok, 0 messages
        management/1 > queue.unbind-ok
        management/1 > queue.delete-ok, 0 messages
    "#]].assert_eq(&replies(&mut story));
}

#[test]
fn a_removal_needs_the_permission_and_the_group() {
    let mut story = spread(&[]);
    story.administer([add_user("u"), permit("u", "/", ["^own", "^own", "^own"])]).enter(2, "u", "/");
    for command in [purge("q"), delete("q", "")] {
        assert_eq!(step(story.say(2, 1, []), 2, &command), None);
        assert!(replies(story.say(2, 1, [command.clone()])).contains("403"));
        assert!(replies(story.say(1, 1, [command])).contains("the group's first set has not made this change"));
    }
    let Some(SpreadStep::Remove { object, .. }) = step(story.say(1, 1, []), 1, &delete("q", "")) else { panic!() };
    assert_eq!(SpreadObject::from_key(&object.key()).as_ref(), Some(&object));
    assert_eq!(object.key(), "queue.Lw.cQ");
    story
        .administer([object.clone(), object].map(AdminCommand::RemoveSpreadObject))
        .core
        .finish_spread_step(ConnectionId(1), Ok(7));
    // The command does not delete a queue that has been declared again meanwhile.
    story.administer([add_queue("q", &[])]).skip().say(1, 1, [delete("q", "")]);
    assert_eq!(replies(&mut story), "1/1 > queue.delete-ok, 7 messages\n");
    assert!(story.core.find_queue(&short("/"), &short("q")).is_some());
}

#[test]
fn an_exclusive_fragment_is_locked_except_for_links_and_is_used_while_its_owner_is_connected() {
    let mut story = spread(&[]);
    declare_through_group(&mut story, declare("own", "exclusive"));
    assert_eq!(uses(&story), [FragmentUse::Busy]);
    for command in
        [declare("own", "exclusive"), consume("own", "c", ""), bind("own", "amq.direct", ""), delete("own", "")]
    {
        assert_eq!(step(story.say(2, 1, []), 2, &command), None);
        assert!(replies(story.say(2, 1, [command])).contains("405"));
    }
    assert!(replies(story.say(SOURCE, 1, [consume("own", "link", "")])).contains("consume-ok"));
    assert_eq!(uses(story.close_connection(1)), []);
    let review = step(story.say(2, 1, []), 2, &declare("own", "exclusive"));
    assert!(matches!(review, Some(SpreadStep::Claim { is_review: true, .. })), "{review:?}");
}

#[test]
fn only_clients_use_an_auto_delete_or_expiring_fragment() {
    let mut story = spread(&[]);
    declare_through_group(
        &mut story,
        declare_with("t", "auto-delete", arguments(&[("x-expires", FieldValue::I32(1000))])),
    );
    assert_eq!(uses(&story), [FragmentUse::Recent]);
    assert_eq!(step(&story, 1, &get("t", "")), None);
    story.say(1, 1, [get("t", "")]).wait(900).say(SOURCE, 1, [declare("t", "passive"), consume("t", "link", "")]);
    assert_eq!(uses(story.say(SOURCE, 1, [cancel("link"), consume("t", "link", "")]).wait(100)), []);
    // A command counts from the moment that it begins to wait for its claim.
    assert!(matches!(step(&story, 1, &consume("t", "c", "")), Some(SpreadStep::Claim { is_review: false, .. })));
    assert_eq!(uses(&story), [FragmentUse::Busy]);
    assert_eq!(uses(story.say(1, 1, [consume("t", "c", "")]).wait(2000)), [FragmentUse::Busy]);
    assert_eq!(uses(story.say(1, 1, [cancel("c")])), [FragmentUse::Abandoned]);
}

/// A primary of release 0.1.1 would delete its own fragment when a link stops consuming.
#[test]
fn a_fragment_is_stored_without_the_auto_delete_flag() {
    let mut story = spread(&[]);
    declare_through_group(&mut story, declare("t", "auto-delete"));
    assert!(story.core.definitions(true).queues.iter().all(|(_, spec)| !spec.auto_delete));
    let id = story.core.find_queue(&short("/"), &short("t")).unwrap();
    let shown = story.core.describe_queue(id).unwrap().spec;
    assert!(shown.auto_delete && shown.arguments.is_empty(), "{shown:?}");
}

#[test]
fn an_expiry_policy_deletes_no_fragment() {
    let mut story = spread(&[]);
    story.administer([policy("p", "", 0, &[("expires", FieldValue::I32(10))])]).wait(1000);
    assert!(story.core.find_queue(&short("/"), &short("q")).is_some());
}

#[test]
fn only_clients_count_as_demand() {
    let mut story = spread(&[]);
    story.say(SOURCE, 1, [qos(9, false), consume("q", "link", "")]).say(MANAGEMENT, 1, [get("q", "")]);
    assert_eq!(credit(&story), None);
    story.say(1, 1, [qos(2, false), consume("q", "c", ""), declare("q", "passive")]);
    assert_eq!(credit(&story), Some(2));
    story.say(2, 1, ["a", "b", "c"].map(|body| publish("q", body)));
    assert_eq!((credit(&story), story.core.fragment_demands()[0].taken), (Some(0), 2));
    story.say(1, 1, [cancel("c")]);
    assert_eq!(credit(&story), None);
    expect![[r#"
        source/1 > qos-ok
        source/1 > consume-ok link
        management/1 > get-empty
        1/1 > qos-ok
        1/1 > consume-ok c
        1/1 > queue.declare-ok q, 0 messages, 1 consumers
        1/1 > deliver 1 to c: 'a'
        1/1 > deliver 2 to c: 'b'
        source/1 > deliver 1 to link: 'c'
        1/1 > cancel-ok c
    "#]]
    .assert_eq(&replies(&mut story));
}

#[test]
fn a_pulled_message_is_not_routed_or_checked_again() {
    let mut story = spread(&[]);
    let counted =
        BasicProperties { headers: Some(FieldTable::new().with("x-delivery-count", 2_i64)), ..Default::default() };
    let of_other = BasicProperties { user_id: Some(short("other")), ..Default::default() };
    story.say(1, 1, [consume("q", "c", "")]);
    story.say(DESTINATION, 1, [publish_with("deleted", "key", "a", "", &of_other)]);
    story.say(DESTINATION, 1, [publish_with("", "elsewhere", "b", "mandatory", &counted)]);
    expect![[r#"
        1/1 > consume-ok c
        destination/1 > confirm 1
        1/1 > deliver 1 to c: 'a'
        destination/1 > confirm 2
        1/1 > deliver 2 to c: 'b' redelivered x2
    "#]]
    .assert_eq(&replies(&mut story));
    assert_eq!(story.replica().queues(), story.core.queues());
}

#[test]
fn a_pulled_message_keeps_its_failures_for_delayed_retry() {
    let mut story = spread(&crate::delayed_retry::retry("all", 1));
    let counted =
        BasicProperties { headers: Some(FieldTable::new().with("x-delivery-count", 2_i64)), ..Default::default() };
    story.say(DESTINATION, 1, [publish_with("", "q", "a", "mandatory", &counted)]);
    story.say(1, 1, [consume("q", "c", "")]).say(1, 1, [reject(1)]).wait(2);
    assert!(replies(&mut story).ends_with("deliver 2 to c: 'a' redelivered x3\n"));
}

#[test]
fn a_pulled_message_keeps_its_deadline_and_no_client_sees_how() {
    let deliver = |story: &mut Story, connection: u64| {
        let mut out = understudy_core::Outputs::default();
        story.say(connection, 1, []).core.handle(
            ConnectionId(connection),
            ChannelId(1),
            consume("q", "c", ""),
            &mut out,
        );
        story.core.handle_committed(story.core.last_index(), story.core.last_index(), &mut out);
        for _ in 0..2 {
            story.core.deliver(&mut out);
            story.core.handle_committed(story.core.last_index(), story.core.last_index(), &mut out);
        }
        out.effects.into_iter().find_map(|effect| match effect.kind {
            understudy_core::EffectKind::BasicDeliver { message, .. } => {
                Some(understudy_protocol::Properties::parse(message.properties.clone()).unwrap().decode())
            }
            _ => None,
        })
    };
    let ttl = [("x-message-ttl", FieldValue::I32(6000))];
    let mut source = spread(&ttl);
    let pulled = deliver(source.say(1, 1, [publish("q", "a")]).wait(4000), SOURCE).unwrap();
    for (wait, expected) in [(1999, Some(BasicProperties::default())), (2000, None)] {
        let mut target = spread(&ttl);
        target.say(DESTINATION, 1, [publish_with("", "q", "a", "", &pulled)]);
        assert_eq!(target.replica().replicated_text(), target.core.replicated_text());
        assert_eq!(deliver(target.wait(wait), 1), expected);
    }
}

#[test]
fn a_pulled_message_is_not_counted_as_consumed() {
    let mut story = spread(&[]);
    story.say(1, 1, [publish("q", "a")]).say(SOURCE, 1, [consume("q", "c", "")]).say(SOURCE, 1, [ack(1)]);
    assert_eq!(crate::balance::left(&story.core), "1 forwarded pulled");
}

#[test]
fn bcc_keys_reach_the_other_fragment_and_no_client() {
    let mut story = spread(&[]);
    let headers = FieldTable::new().with("BCC", FieldValue::Array(vec![text_value("secret")]));
    let blind = BasicProperties { headers: Some(headers), ..Default::default() };
    story
        .say(DESTINATION, 1, [publish_with("", "q", "a", "", &blind), publish_with("", "q", "b", "", &blind)])
        .wait(500);
    for (connection, headers) in [(1, Some(FieldTable::new())), (SOURCE, blind.headers)] {
        let mut out = understudy_core::Outputs::default();
        story.say(connection, 1, []).core.handle(ConnectionId(connection), ChannelId(1), get("q", ""), &mut out);
        story.core.handle_committed(story.core.last_index(), story.core.last_index(), &mut out);
        let understudy_core::EffectKind::BasicGetOk { message, .. } = &out.effects[0].kind else { panic!("{out:?}") };
        assert_eq!(understudy_protocol::Properties::parse(message.properties.clone()).unwrap().headers(), headers);
    }
}

#[test]
fn a_full_or_draining_fragment_refuses_and_drops_nothing() {
    let mut story = spread(&[("x-max-length", FieldValue::I32(1))]);
    story.say(DESTINATION, 1, [publish("q", "a")]).say(DESTINATION, 1, [publish("q", "b")]).say(
        1,
        1,
        [get("q", "no-ack")],
    );
    story.close_connection(1).administer([assign(Assignment::Draining(short("other")))]).say(
        DESTINATION,
        1,
        [publish("q", "b")],
    );
    expect![[r#"
        destination/1 > confirm 1
        destination/1 > refuse 2
        1/1 > get-ok 1: 'a', 0 left
        destination/1 > refuse 3
    "#]]
    .assert_eq(&replies(&mut story));
}

#[test]
fn a_failed_link_does_not_enforce_the_delivery_limit() {
    let mut story = spread(&[("x-delivery-limit", FieldValue::I32(0))]);
    story.say(SOURCE, 1, [consume("q", "link", "")]).say(1, 1, [publish("q", "a")]).close_connection(SOURCE).say(
        1,
        1,
        [get("q", "")],
    );
    expect![[r#"
        source/1 > consume-ok link
        source/1 > deliver 1 to link: 'a'
        1/1 > get-ok 1: 'a' redelivered, 0 left
    "#]]
    .assert_eq(&replies(&mut story));
}

#[test]
fn a_pulled_message_stays_for_a_moment() {
    let mut story = spread(&[]);
    story.say(SOURCE, 1, [consume("q", "link", "")]).say(DESTINATION, 1, [publish("q", "a")]).wait(400);
    assert!(!replies(&mut story).contains("deliver"));
    assert!(replies(story.wait(100)).contains("source/1 > deliver"));
}

#[test]
fn a_get_pulls_one_message_which_stays_while_its_connection_is_open() {
    let mut story = spread(&[]);
    story.say(SOURCE, 1, [consume("q", "link", "")]).say(1, 1, [get("q", "")]);
    assert_eq!(credit(&story), Some(1));
    story.say(DESTINATION, 1, [publish("q", "a")]);
    assert_eq!(credit(&story), Some(0));
    assert!(!replies(story.wait(30_000)).contains("deliver"));
    assert_eq!(credit(&story), None);
    assert!(replies(story.close_connection(1).wait(100)).contains("source/1 > deliver"));
}
