//! Virtual hosts are isolated from each other, and deleting one deletes its contents.

use expect_test::expect;
use understudy_core::{AdminCommand, Core, Limit, LimitOf, Outputs};
use understudy_record::{BasePiece, Record};

use crate::harness::*;

fn limit(of: LimitOf, limit: Limit, value: u64) -> AdminCommand {
    AdminCommand::SetLimit { of, limit, value: Some(value) }
}

#[test]
fn virtual_hosts_are_isolated() {
    let mut story = story();
    story.administer([add_vhost("shop")]).enter(1, "+root", "/").enter(2, "+root", "shop");
    for connection in [1, 2] {
        story.say(connection, 1, [declare("q", "durable"), exchange("x", "fanout", ""), bind("q", "x", "")]);
    }
    story.say(1, 1, [publish("q", "in /")]).say(2, 1, [publish_to("x", "", "in shop")]);
    story.say(2, 1, [publish_to("amq.direct", "k", "nowhere"), bind("q", "amq.direct", "k")]);
    story.say(
        2,
        1,
        [publish_to("amq.direct", "k", "somewhere"), publish_to("x", "", "more"), delete_exchange("x", "")],
    );
    story.say(1, 1, [get("q", "no-ack"), get("q", "no-ack")]);
    story.say(2, 1, [get("q", "no-ack"), get("q", "no-ack"), get("q", "no-ack"), get("q", "no-ack")]);
    story.say(2, 1, [unbind("q", "amq.direct", "k"), delete("q", "")]);
    story.expect(expect![[r#"
        log 2 create vhost shop
        log 3 declare queue q durable
        log 4 declare fanout exchange x
        log 5 bind #3 to x by ''
        1/1 > queue.declare-ok q, 0 messages, 0 consumers
        1/1 > exchange.declare-ok
        1/1 > queue.bind-ok
        log 6 in @2: declare queue q durable
        log 7 in @2: declare fanout exchange x
        log 8 in @2: bind #6 to x by ''
        2/1 > queue.declare-ok q, 0 messages, 0 consumers
        2/1 > exchange.declare-ok
        2/1 > queue.bind-ok
        log 9 publish 'in /' to #3
        log 10 publish 'in shop' to #6
        log 11 in @2: bind #6 to amq.direct by 'k'
        2/1 > queue.bind-ok
        log 12 publish 'somewhere' to #6
        log 13 publish 'more' to #6
        log 14 in @2: delete exchange x
        2/1 > exchange.delete-ok
        log 15 mark #3 up to 9
        log 16 dequeue 9 from #3
        1/1 > get-ok 1: 'in /', 0 left
        1/1 > get-empty
        log 17 mark #6 up to 10
        log 18 mark #6 up to 12
        log 19 mark #6 up to 13
        log 20 dequeue 10 12 13 from #6
        2/1 > get-ok 1: 'in shop', 2 left
        2/1 > get-ok 2: 'somewhere', 1 left
        2/1 > get-ok 3: 'more', 0 left
        2/1 > get-empty
        log 21 in @2: unbind #6 to amq.direct by 'k'
        log 22 delete queue #6
        2/1 > queue.unbind-ok
        2/1 > queue.delete-ok, 0 messages
    "#]]);
    story.say(2, 1, [get("q", "")]).say(2, 2, [publish_to("x", "", "")]);
    story.say(2, 3, [declare("q", "exclusive")]).enter(3, "+root", "shop").say(3, 1, [purge("q")]);
    story.expect(expect![[r#"
        2/1 > channel.close 404 NOT_FOUND - no queue 'q' in vhost 'shop' (60,70)
        2/2 > channel.close 404 NOT_FOUND - no exchange 'x' in vhost 'shop' (60,40)
        log 23 in @2: declare queue q exclusive
        2/3 > queue.declare-ok q, 0 messages, 0 consumers
        3/1 > channel.close 405 RESOURCE_LOCKED - cannot obtain exclusive access to locked queue 'q' in vhost 'shop'. It could be originally declared on another connection or the exclusive property value does not match that of the original declaration. (50,30)
    "#]]);
}

#[test]
fn adding_a_vhost_is_idempotent_and_a_missing_vhost_refuses_connections() {
    let mut story = story();
    story.administer([add_vhost("/"), add_vhost("shop"), add_vhost("shop"), add_vhost("")]);
    story.administer([delete_vhost("/"), delete_vhost("none")]);
    story.enter(1, "+root", "none").enter(2, "+root", "/").enter(3, "+root", "shop");
    story.expect(expect![[r#"
        as it was
        as it was
        refused: a virtual host needs a name
        log 2 create vhost shop
        refused: virtual host '/' cannot be deleted
        refused: there is no virtual host 'none'
        1 refused: 530 NOT_ALLOWED - vhost none not found (10,40)
    "#]]);
}

#[test]
fn an_uncommitted_vhost_is_invisible_to_clients() {
    let mut story = uncommitted_story();
    story.administer([add_vhost("shop")]).enter(1, "+root", "shop").commit().enter(1, "+root", "shop");
    story.expect(expect![[r#"
        log 2 create vhost shop
        1 refused: 530 NOT_ALLOWED - vhost shop not found (10,40)
        committed 2, confirmable 2
    "#]]);
}

#[test]
fn deleting_a_vhost_removes_only_its_own_queues_and_connections() {
    let mut story = uncommitted_story();
    story.administer([add_vhost("shop")]).commit().enter(1, "+root", "/").enter(2, "+root", "shop");
    for connection in [1, 2] {
        let queues = [declare("q", "durable"), declare("mine", "exclusive"), declare("auto", "auto-delete")];
        story.say(connection, 1, queues.into_iter().chain([bind("q", "amq.fanout", "")]));
        story.say(connection, 1, [publish("q", "1"), publish("q", "2"), publish("auto", "3")]);
        story.say(connection, 1, [consume("auto", "", "no-wait"), part("cut off")]).commit();
        story.say(connection, 1, [qos(1, false), consume("q", "", "no-wait")]);
    }
    story.skip().administer([delete_vhost("shop")]);
    story.say(2, 1, [declare("late", "")]).enter(3, "+root", "shop");
    story.expect(expect![[r#"
        log 25 discard 22
        log 26 delete queue #16
        log 27 delete queue #15
        log 28 delete vhost @2
        3 refused: 530 NOT_ALLOWED - vhost shop not found (10,40)
    "#]]);
    story.commit().close_connection(2).say(1, 1, [get("q", "")]);
    story.expect(expect![[r#"
        committed 28, confirmable 28
        2/0 > connection.close 320 CONNECTION_FORCED - vhost 'shop' is deleted (0,0)
        1/1 > get-ok 3: '2', 0 left
    "#]]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    // The name can be reused for a new, empty virtual host.
    story.administer([add_vhost("shop")]).commit().enter(4, "+root", "shop").say(4, 1, [declare("q", "passive")]);
    story.expect(expect![[r#"
        log 29 create vhost shop
        committed 29, confirmable 29
        4/1 > channel.close 404 NOT_FOUND - no queue 'q' in vhost 'shop' (50,10)
    "#]]);
}

#[test]
fn a_vhost_can_be_deleted_while_its_messages_are_being_loaded() {
    let mut story = story();
    story.administer([add_vhost("shop")]).enter(1, "+root", "shop");
    story.say(1, 1, [declare("q", ""), publish("q", "1"), publish("q", "2")]).evict().hold_loads();
    story.say(1, 1, [get("q", "")]).skip();
    story.administer([delete_vhost("shop")]).answer();
    story.expect(expect![[r#"
        log 7 delete vhost @2
        1/0 > connection.close 320 CONNECTION_FORCED - vhost 'shop' is deleted (0,0)
    "#]]);
}

#[test]
fn a_snapshot_includes_vhosts_and_a_scrub_detects_their_divergence() {
    let mut story = story();
    story.administer([add_vhost("shop"), add_user("anna"), permit("anna", "shop", ["^a", ".*", ""])]);
    story.administer([limit(LimitOf::Vhost(short("shop")), Limit::MaxQueues, 3)]);
    story.administer([permit_topics("anna", "shop", "amq.topic", ["a", "b"])]);
    story.administer([limit(LimitOf::User(short("anna")), Limit::MaxChannels, 9)]);
    story.administer([AdminCommand::DeleteUser { name: short("guest") }]);
    story.enter(1, "+root", "shop").enter(2, "+root", "/");
    for connection in [1, 2] {
        story.say(connection, 1, [declare("q", "durable"), exchange("x", "topic", ""), bind("q", "x", "#")]);
        story.say(connection, 1, [bind_exchange("amq.fanout", "x", "a"), publish_to("x", "a", "1")]);
    }
    let sync_point = story.core.last_index();
    let base = checkpoint(&story.core, sync_point);
    let recovered = |base: &[BasePiece]| {
        let mut replica = Core::new(2);
        base.iter().cloned().for_each(|piece| replica.apply_base(piece).unwrap());
        replica
    };
    let replica = recovered(&base);
    assert_eq!(replica.replicated_text(), story.core.replicated_text());
    assert_eq!(replica.definitions(true), story.core.definitions(true));

    let mut out = Outputs::default();
    let mut pass = story.core.begin_scrub();
    while story.core.scrub(&mut pass, 9, &mut out).is_some() {}
    let differs = |mut replica: Core| {
        out.records.iter().for_each(|(index, record)| replica.apply(*index, record).unwrap());
        replica.take_difference().is_some()
    };
    assert!(!differs(replica));
    // The scrub detects a missing administrative piece, and a missing binding of `shop`.
    let mut noticed = 0;
    for at in 1..base.len() {
        let of_admin = matches!(base[at], BasePiece::Admin(_));
        let of_vhost = matches!(&base[at], BasePiece::In { piece, .. } if matches!(**piece, BasePiece::Binding(_)));
        if of_admin || of_vhost {
            let mut without = base.clone();
            without.remove(at);
            let mut replica = Core::new(2);
            if without.iter().cloned().all(|piece| replica.apply_base(piece).is_ok()) {
                assert!(differs(replica), "{:?}", base[at]);
                noticed += 1;
            }
        }
    }
    assert!(noticed >= 6, "{noticed}");
}

#[test]
fn the_default_vhost_needs_no_vhost_records() {
    let mut story = story();
    story.say(1, 1, [declare("q", ""), exchange("x", "fanout", ""), bind("q", "x", ""), unbind("q", "x", "")]);
    story.say(1, 1, [delete_exchange("x", ""), delete("q", "")]);
    let tells = |record: &Record| matches!(record, Record::In { .. } | Record::Admin(_));
    assert!(!story.log.iter().any(|(_, record)| tells(record)));
    assert_eq!(
        story.core.snapshot_topology(),
        [understudy_record::BasePiece::MarksBegin { unmarked_up_to: understudy_record::Index(0) }]
    );
}

#[test]
fn vhost_limits_apply_to_new_queues_and_connections() {
    let mut story = story();
    story.administer([add_vhost("shop")]).enter(1, "+root", "shop").enter(2, "+root", "shop");
    story.say(1, 1, [declare("a", ""), declare("b", "")]).skip();
    let shop = || LimitOf::Vhost(short("shop"));
    story.administer([limit(shop(), Limit::MaxQueues, 1), limit(shop(), Limit::MaxConnections, 2)]);
    story.administer([limit(shop(), Limit::MaxQueues, 1), limit(shop(), Limit::MaxChannels, 2)]);
    story.say(1, 1, [declare("a", ""), declare("c", "")]).enter(3, "+root", "shop").enter(4, "+root", "/");
    story.close_connection(2).enter(3, "+root", "shop");
    story.administer([AdminCommand::SetLimit { of: shop(), limit: Limit::MaxQueues, value: None }]);
    story.say(1, 2, [declare("c", "")]);
    story.expect(expect![[r#"
        log 5 limit @2 to None connections, Some(1) queues
        log 6 limit @2 to Some(2) connections, Some(1) queues
        as it was
        refused: max-channels applies to users, not to virtual hosts
        1/1 > queue.declare-ok a, 0 messages, 0 consumers
        1/1 > channel.close 406 PRECONDITION_FAILED - cannot declare queue 'c': queue limit in vhost 'shop' (1) is reached (50,10)
        3 refused: 530 NOT_ALLOWED - access to vhost 'shop' refused for user 'root': connection limit (2) is reached (10,40)
        log 7 limit @2 to Some(2) connections, None queues
        log 8 in @2: declare queue c
        1/2 > queue.declare-ok c, 0 messages, 0 consumers
    "#]]);
}
