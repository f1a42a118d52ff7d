//! Permissions follow RabbitMQ's rules and error texts. Changes apply immediately to open connections.

use bytes::Bytes;
use expect_test::expect;
use understudy_core::{Account, AdminCommand, Command, ConnectionId, ConnectionInfo, Limit, LimitOf, Outputs};
use understudy_protocol::{BasicProperties, FieldTable, FieldValue};
use understudy_record::{HashAlgorithm, PasswordHash};

use crate::harness::*;

fn of_anna() -> Story {
    let mut story = story();
    story.administer([add_vhost("shop"), add_user("anna"), permit("anna", "shop", ["^a", "^w|^a", "^r|^a"])]);
    story.administer([permit_topics("anna", "shop", "amq.topic", ["^w\\.", "^{username}\\."])]);
    story.enter(1, "+root", "shop").say(1, 1, [declare("q", ""), declare("a1", ""), exchange("alt", "fanout", "")]);
    story.skip();
    story
}

fn with(argument: &str, value: &str) -> Bytes {
    arguments(&[(argument, text_value(value))])
}

fn exchange_with(name: &str, arguments: Bytes) -> Command {
    let Command::ExchangeDeclare { name, kind, passive, durable, auto_delete, internal, no_wait, .. } =
        exchange(name, "direct", "")
    else {
        unreachable!()
    };
    Command::ExchangeDeclare { name, kind, passive, durable, auto_delete, internal, no_wait, arguments }
}

/// The expected text has the responses of RabbitMQ 3.10.8 to the same commands in the same order.
#[test]
fn each_operation_needs_the_same_permissions_as_in_rabbitmq() {
    let mut story = of_anna();
    let commands = [
        declare("q", ""),
        declare("a1", ""),
        declare("", ""),
        declare("q", "passive"),
        declare_with("a2", "", with("x-dead-letter-exchange", "zz")),
        declare_with("a2", "", with("x-dead-letter-exchange", "w")),
        exchange("x", "direct", ""),
        exchange("ax", "direct", ""),
        exchange_with("ay", with("alternate-exchange", "nope")),
        exchange_with("ay", with("alternate-exchange", "alt")),
        delete("q", ""),
        delete_exchange("x", ""),
        get("q", ""),
        consume("q", "", ""),
        purge("q"),
        bind("a1", "source", "k"),
        bind("q", "ax", "k"),
        bind("a1", "amq.topic", "bob.x"),
        bind("a1", "amq.topic", "anna.x"),
        bind("a1", "", "anna.x"),
        unbind("a1", "source", "k"),
        bind_exchange("x", "ax", "k"),
        bind_exchange("ax", "x", "k"),
        bind_exchange("ax", "ax", "k"),
        publish("a1", "x"),
        publish_to("amq.topic", "bad", "x"),
        publish_to("amq.topic", "w.1", "x"),
        publish_to("xx", "w.1", "x"),
        publish_to("amissing", "w.1", "x"),
        consume("amq.rabbitmq.reply-to", "", "no-ack"),
        exchange("", "direct", ""),
        declare("amq.mine", ""),
    ];
    let mut text = String::new();
    for command in commands {
        story.enter(2, "anna", "shop").say(2, 1, [command]).close_connection(2);
        text += &story.take_text();
    }
    expect![[r#"
        2/1 > channel.close 403 ACCESS_REFUSED - access to queue 'q' in vhost 'shop' refused for user 'anna' (50,10)
        2/1 > queue.declare-ok a1, 0 messages, 0 consumers
        log 9 in @2: declare queue amq.gen-YRgw02QaaPlKaQ3MJdH0sA
        2/1 > queue.declare-ok amq.gen-…, 0 messages, 0 consumers
        2/1 > queue.declare-ok q, 0 messages, 0 consumers
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'zz' in vhost 'shop' refused for user 'anna' (50,10)
        log 10 in @2: declare queue a2
        2/1 > queue.declare-ok a2, 0 messages, 0 consumers
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'x' in vhost 'shop' refused for user 'anna' (40,10)
        log 11 in @2: declare direct exchange ax
        2/1 > exchange.declare-ok
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'nope' in vhost 'shop' refused for user 'anna' (40,10)
        log 12 in @2: declare direct exchange ay
        2/1 > exchange.declare-ok
        2/1 > channel.close 403 ACCESS_REFUSED - access to queue 'q' in vhost 'shop' refused for user 'anna' (50,40)
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'x' in vhost 'shop' refused for user 'anna' (40,20)
        2/1 > channel.close 403 ACCESS_REFUSED - access to queue 'q' in vhost 'shop' refused for user 'anna' (60,70)
        2/1 > channel.close 403 ACCESS_REFUSED - access to queue 'q' in vhost 'shop' refused for user 'anna' (60,20)
        2/1 > channel.close 403 ACCESS_REFUSED - access to queue 'q' in vhost 'shop' refused for user 'anna' (50,30)
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'source' in vhost 'shop' refused for user 'anna' (50,20)
        2/1 > channel.close 403 ACCESS_REFUSED - access to queue 'q' in vhost 'shop' refused for user 'anna' (50,20)
        2/1 > channel.close 403 ACCESS_REFUSED - access to topic 'bob.x' in exchange 'amq.topic' in vhost 'shop' refused for user 'anna' (50,20)
        log 13 in @2: bind #7 to amq.topic by 'anna.x'
        2/1 > queue.bind-ok
        2/1 > channel.close 403 ACCESS_REFUSED - operation not permitted on the default exchange (50,20)
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'source' in vhost 'shop' refused for user 'anna' (50,50)
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'x' in vhost 'shop' refused for user 'anna' (40,30)
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'x' in vhost 'shop' refused for user 'anna' (40,30)
        log 14 in @2: bind exchange ax to ax by 'k'
        2/1 > exchange.bind-ok
        log 15 publish 'x' to #7
        2/1 > channel.close 403 ACCESS_REFUSED - access to topic 'bad' in exchange 'amq.topic' in vhost 'shop' refused for user 'anna' (60,40)
        2/1 > channel.close 403 ACCESS_REFUSED - access to exchange 'xx' in vhost 'shop' refused for user 'anna' (60,40)
        2/1 > channel.close 404 NOT_FOUND - no exchange 'amissing' in vhost 'shop' (60,40)
        2/1 > consume-ok amq.ctag-…
        2/1 > channel.close 403 ACCESS_REFUSED - operation not permitted on the default exchange (40,10)
        2/1 > channel.close 403 ACCESS_REFUSED - queue name 'amq.mine' contains reserved prefix 'amq.*' (50,10)
    "#]].assert_eq(&text);
}

#[test]
fn topic_permissions_apply_to_every_routing_key_of_a_message() {
    let mut story = of_anna();
    let keys = FieldValue::Array(["w.2", "x.3"].map(text_value).to_vec());
    let headers = Some(FieldTable::new().with("CC", keys));
    let properties = BasicProperties { headers, ..BasicProperties::default() };
    let publish = |to| publish_with(to, "w.1", "", "", &properties);
    story.enter(2, "anna", "shop").say(2, 1, [publish("amq.direct")]).say(2, 1, [publish("amq.topic")]);
    story.expect(expect![[r#"
        2/1 > channel.close 403 ACCESS_REFUSED - access to topic 'x.3' in exchange 'amq.topic' in vhost 'shop' refused for user 'anna' (60,40)
    "#]]);
}

#[test]
fn a_topic_permission_for_the_default_exchange_names_the_queues_that_a_user_may_send_to() {
    let copied = Some(FieldTable::new().with("CC", vec![text_value("a2")]));
    let copied = publish_with("", "a1", "", "", &BasicProperties { headers: copied, ..BasicProperties::default() });
    let dying = |name, fields: &[_]| crate::balance::queue(name, fields);
    let cases = [
        (publish("a1", ""), true),
        (publish("a2", ""), false),
        (publish("a.missing", ""), false),
        (copied, false),
        (dying("a3", &crate::balance::dies_to("", "a1")), true),
        (dying("a3", &crate::balance::dies_to("", "a2")), false),
        (dying("a3", &[("x-dead-letter-exchange", text_value(""))]), false),
        (exchange_with("ax", arguments(&[("alternate-exchange", text_value(""))])), true),
    ];
    for (command, is_allowed) in cases {
        for exchange in ["", "amq.default"] {
            let mut story = of_anna();
            story
                .administer([permit("anna", "shop", [".*"; 3]), permit_topics("anna", "shop", exchange, ["^a1$", ""])]);
            let text = story.enter(2, "anna", "shop").say(2, 1, [command.clone()]).take_text();
            assert_eq!(!text.contains("ACCESS_REFUSED"), is_allowed || exchange.is_empty(), "{command:?}: {text}");
        }
    }
}

#[test]
fn user_id_must_match_the_publisher_unless_it_is_an_impersonator() {
    let mut story = of_anna();
    let properties = BasicProperties { user_id: Some(short("bob")), ..BasicProperties::default() };
    let publish = || publish_with("", "a1", "", "", &properties);
    story.enter(2, "anna", "shop").say(2, 1, [publish()]);
    story.administer([AdminCommand::SetTags { user: short("anna"), tags: vec![short("impersonator")] }]);
    story.say(2, 2, [publish()]);
    story.expect(expect![[r#"
        2/1 > channel.close 406 PRECONDITION_FAILED - user_id property set to 'bob' but authenticated user was 'anna' (60,40)
        log 9 user anna ["impersonator"]
        log 10 publish '' to #7
    "#]]);
}

#[test]
fn permission_changes_apply_immediately_to_open_connections() {
    let mut story = of_anna();
    story.enter(2, "anna", "shop").say(2, 1, [publish("a1", "1"), publish_to("alt", "", "")]).skip();
    story.administer([permit("anna", "shop", ["", "^z", ""])]).say(2, 2, [publish("a1", "2")]);
    story.administer([permit("anna", "shop", [".*", ".*", ".*"])]).say(2, 3, [publish("a1", "3"), declare("new", "")]);
    story.say(2, 4, [publish_to("amq.topic", "bad", "")]);
    let all = AdminCommand::ClearTopicPermission { user: short("anna"), vhost: short("shop"), exchange: None };
    story.administer([all]).say(2, 5, [publish_to("amq.topic", "bad", "")]);
    let clear = || AdminCommand::ClearPermission { user: short("anna"), vhost: short("shop") };
    story.administer([clear(), clear()]).say(2, 6, [publish("a1", "4")]).enter(3, "anna", "shop");
    story.expect(expect![[r#"
        log 10 permit anna in @2 '' '^z' ''
        2/2 > channel.close 403 ACCESS_REFUSED - access to exchange 'amq.default' in vhost 'shop' refused for user 'anna' (60,40)
        log 11 permit anna in @2 '.*' '.*' '.*'
        log 12 publish '3' to #7
        log 13 in @2: declare queue new
        2/3 > queue.declare-ok new, 0 messages, 0 consumers
        2/4 > channel.close 403 ACCESS_REFUSED - access to topic 'bad' in exchange 'amq.topic' in vhost 'shop' refused for user 'anna' (60,40)
        log 14 free topics of amq.topic in @2 for anna
        as it was
        log 15 forbid anna in @2
        2/6 > channel.close 403 ACCESS_REFUSED - access to exchange 'amq.default' in vhost 'shop' refused for user 'anna' (60,40)
        3 refused: 530 NOT_ALLOWED - access to vhost 'shop' refused for user 'anna' (10,40)
    "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn a_user_can_connect_only_to_vhosts_where_it_has_permissions() {
    let mut story = of_anna();
    story.enter(2, "anna", "/").enter(3, "nobody", "/").enter(4, "guest", "shop").enter(5, "anna", "shop");
    story.expect(expect![[r#"
        2 refused: 530 NOT_ALLOWED - access to vhost '/' refused for user 'anna' (10,40)
        3 refused: 530 NOT_ALLOWED - access to vhost '/' refused for user 'nobody' (10,40)
    "#]]);
}

#[test]
fn deleting_a_user_closes_its_connections_after_the_commit() {
    let mut story = of_anna();
    let mut story = {
        let mut next = story.successor(promoted(story.replica()));
        next.commit().skip();
        story.skip();
        next
    };
    story.enter(2, "anna", "shop").enter(3, "+anna", "shop").enter(4, "+root", "shop");
    story.say(2, 1, [declare("a3", "exclusive"), consume("a1", "", "no-wait")]).commit().skip();
    story.administer([AdminCommand::DeleteUser { name: short("anna") }]);
    story.say(2, 1, [declare("a4", "")]).enter(5, "anna", "shop");
    story.expect(expect![[r#"
        log 10 delete queue #9
        log 11 delete user anna
        5 refused: 530 NOT_ALLOWED - access to vhost 'shop' refused for user 'anna' (10,40)
    "#]]);
    story.commit().close_connection(2).say(3, 1, [declare("b", "")]).commit();
    story.administer([AdminCommand::DeleteUser { name: short("anna") }]);
    story.expect(expect![[r#"
        committed 11, confirmable 11
        2/0 > connection.close 320 CONNECTION_FORCED - user 'anna' is deleted (0,0)
        log 12 in @2: declare queue b
        committed 12, confirmable 12
        3/1 > queue.declare-ok b, 0 messages, 0 consumers
        refused: there is no user 'anna'
    "#]]);
}

/// Only setting a password stores the built-in guest. A stored guest without a password would lock every client out.
#[test]
fn the_built_in_guest_cannot_be_changed_until_it_has_a_password() {
    let mut story = story();
    story.administer([add_vhost("shop")]).skip();
    let tags = AdminCommand::SetTags { user: short("guest"), tags: Vec::new() };
    story.administer([permit("guest", "shop", ["", "", ""]), tags]).expect(expect![[r#"
        refused: user 'guest' has no password of its own yet: set one first (`understudy user password guest`)
        refused: user 'guest' has no password of its own yet: set one first (`understudy user password guest`)
    "#]]);
    assert!(story.core.login_since(None).unwrap().1.has_open_guest);
}

#[test]
fn a_refused_password_leaves_the_built_in_guest_as_it_is() {
    let mut story = story();
    let password = PasswordHash { algorithm: HashAlgorithm::Argon2id, text: "x".repeat(5000) };
    story.administer([AdminCommand::SetPassword { user: short("guest"), password }]).expect(expect![[r#"
        refused: a description, password hash or pattern is longer than 4096 bytes
    "#]]);
    assert!(story.core.login_since(None).unwrap().1.has_open_guest);
}

#[test]
fn the_built_in_guest_has_full_access_until_it_is_stored_or_deleted() {
    let mut story = story();
    story.administer([add_vhost("shop")]).enter(1, "guest", "/").enter(2, "guest", "shop").skip();
    story.administer([add_user("guest"), add_user("anna")]).say(1, 1, [declare("q", "")]);
    assert!(story.core.login_since(None).unwrap().1.has_open_guest);
    let password = PasswordHash { algorithm: HashAlgorithm::Argon2id, text: "another".into() };
    story.administer([AdminCommand::SetPassword { user: short("guest"), password }]);
    assert!(!story.core.login_since(None).unwrap().1.has_open_guest);
    story.say(1, 1, [declare("r", "")]).administer([permit("guest", "/", ["^a", "", ""])]);
    story.say(1, 1, [declare("r", "")]).say(2, 1, [declare("r", "")]);
    story.expect(expect![[r#"
        differs: user 'guest' exists already
        log 3 user anna []
        log 4 declare queue q
        1/1 > queue.declare-ok q, 0 messages, 0 consumers
        log 5 user guest ["administrator"]
        log 6 permit guest in @0 '.*' '.*' '.*'
        log 7 permit guest in @2 '.*' '.*' '.*'
        log 8 user guest ["administrator"]
        log 9 declare queue r
        1/1 > queue.declare-ok r, 0 messages, 0 consumers
        log 10 permit guest in @0 '^a' '' ''
        1/1 > channel.close 403 ACCESS_REFUSED - access to queue 'r' in vhost '/' refused for user 'guest' (50,10)
        log 11 in @2: declare queue r
        2/1 > queue.declare-ok r, 0 messages, 0 consumers
    "#]]);
    let mut story = crate::harness::story();
    story.enter(1, "guest", "/").skip();
    story.administer([AdminCommand::DeleteUser { name: short("guest") }]).enter(2, "guest", "/");
    story.administer([AdminCommand::DeleteUser { name: short("guest") }]);
    story.expect(expect![[r#"
        log 2 delete user guest
        1/0 > connection.close 320 CONNECTION_FORCED - user 'guest' is deleted (0,0)
        2 refused: 530 NOT_ALLOWED - access to vhost '/' refused for user 'guest' (10,40)
        refused: there is no user 'guest'
    "#]]);
    let replica = story.replica();
    assert_eq!(replica.login_since(None).unwrap().1, story.core.login_since(None).unwrap().1);
}

#[test]
fn user_limits_apply_to_new_connections_and_channels() {
    let mut story = of_anna();
    story.administer([permit("anna", "/", [".*", ".*", ".*"])]).enter(2, "anna", "shop").enter(3, "anna", "/").skip();
    let set = |limit, value| AdminCommand::SetLimit { of: LimitOf::User(short("anna")), limit, value };
    story.administer([set(Limit::MaxConnections, Some(2)), set(Limit::MaxChannels, Some(2))]);
    story.administer([set(Limit::MaxQueues, Some(2))]).enter(4, "anna", "/").enter(5, "+anna", "/");
    story.open_channel(2, 1).open_channel(3, 1).open_channel(2, 2);
    story.close_connection(2).administer([set(Limit::MaxChannels, None)]).enter(4, "anna", "/");
    story.open_channel(4, 1).open_channel(4, 2).open_channel(4, 3).say(4, 3, [declare("q", "")]);
    story.expect(expect![[r#"
        log 10 limit anna to Some(2) connections, None channels
        log 11 limit anna to Some(2) connections, Some(2) channels
        refused: max-queues applies to virtual hosts, not to users
        4 refused: 530 NOT_ALLOWED - connection refused for user 'anna': user connection limit (2) is reached (10,40)
        2/2 > connection.close 530 NOT_ALLOWED - number of channels opened for user 'anna' has reached the maximum allowed user limit of (2) (0,0)
        log 12 limit anna to Some(2) connections, None channels
        log 13 declare queue q
        4/3 > queue.declare-ok q, 0 messages, 0 consumers
    "#]]);
}

#[test]
fn invalid_changes_are_refused_and_redundant_ones_are_not_logged() {
    let mut story = of_anna();
    story.administer([add_user("anna"), permit("anna", "none", ["", "", ""]), permit("bob", "shop", ["", "", ""])]);
    story.administer([permit("anna", "shop", ["(", "", ""]), permit("anna", "shop", ["^a", "^w|^a", "^r|^a"])]);
    story.administer([permit_topics("anna", "shop", "amq.topic", ["{", ""])]);
    story.administer([AdminCommand::SetTags { user: short("anna"), tags: vec![short("monitoring")] }]);
    story.administer([AdminCommand::SetTags { user: short("anna"), tags: vec![short("monitoring")] }]);
    story.administer([AdminCommand::SetTags { user: short("bob"), tags: vec![] }]);
    story.expect(expect![[r#"
        differs: user 'anna' exists already
        refused: there is no virtual host 'none'
        refused: there is no user 'bob'
        refused: '(' is not a valid pattern: unclosed group
        as it was
        refused: '{' is not a valid pattern: repetition operator missing expression
        log 9 user anna ["monitoring"]
        as it was
        refused: there is no user 'bob'
    "#]]);
}

#[test]
fn consumers_are_checked_in_slices_when_their_permission_changes() {
    let mut story = story();
    story.administer([add_user("anna"), permit("anna", "/", [".*"; 3])]).enter(1, "anna", "/");
    for number in 0..10 {
        let name = format!("orders.eu-west.tenant-{number:06}.invoices");
        story.say(1, 1, [declare(&name, ""), consume(&name, &name, "")]);
    }
    let mut out = Outputs::default();
    story.core.administer(permit("anna", "/", ["", "", r"^([\w-]+\.?)+(?<=\.dlq)$"]), &mut out).unwrap();
    assert_eq!(story.core.consumer_count(), 9);
    while story.core.continue_administration(&mut out) {}
    assert_eq!(story.core.consumer_count(), 0);
}

#[test]
fn a_login_compiles_no_pattern() {
    let mut story = of_anna();
    story.administer((0..2000).map(|it| permit_topics("anna", "shop", &format!("x{it}"), [&format!("^{it}$"), ""])));
    story.core.take_work();
    let user =
        ConnectionInfo { user: "anna".into(), account: Account::Recorded, vhost: short("shop"), ..Default::default() };
    story.core.connection_opened(ConnectionId(2), user).unwrap();
    assert!(story.core.take_work() < 10);
}

#[test]
fn a_delay_exchange_needs_the_permissions_of_its_target() {
    let declare_delay = |name: &str, target: &str| Command::ExchangeDeclare {
        name: short(&format!("understudy.delayed.{name}")),
        kind: short("x-delayed-message"),
        passive: false,
        durable: true,
        auto_delete: false,
        internal: false,
        no_wait: false,
        arguments: arguments(&[("x-delayed-type", text_value("direct")), ("alternate-exchange", text_value(target))]),
    };
    let (topic, secret) = ("understudy.delayed.amq.topic", "understudy.delayed.secret");
    let (least, most) = (["", "^a", ""], ["^a|^u"; 3]);
    for (patterns, command, is_allowed) in [
        (most, publish_to(topic, "closed", ""), false),
        (most, publish_to(secret, "", ""), false),
        (most, bind_exchange(secret, "alt", ""), false),
        (most, declare_with("a2", "", with("x-dead-letter-exchange", secret)), false),
        (most, exchange_with("ay", with("alternate-exchange", secret)), false),
        // These would divert the messages of other users.
        (most, bind("a1", topic, "closed"), false),
        (most, declare_delay("amq.default", "alt"), false),
        (least, delete_exchange(topic, ""), false),
        (least, declare_delay("absent", "absent"), false),
        (least, declare_delay("apart", "apart"), false),
        (least, declare_delay("amq.default", ""), true),
        (least, declare_delay("alt", "alt"), true),
        (least, publish_to(topic, "w.1", ""), true),
    ] {
        let mut story = of_anna();
        story.say(1, 1, [exchange("secret", "fanout", ""), exchange("apart", "fanout", "internal")]);
        story.say(1, 1, ["amq.topic", "secret"].map(|name| declare_delay(name, name)));
        story.administer([permit("anna", "shop", patterns)]).enter(2, "anna", "shop").skip();
        let told = story.say(2, 1, [command.clone()]).take_text();
        assert_eq!([told.contains("close"), told.contains("ACCESS_REFUSED")], [!is_allowed; 2], "{command:?}: {told}");
    }
}
