//! Sessions that follow their virtual host through the gateway. The clients have no reconnect logic.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;
use understudy_protocol::{BasicProperties, ClientConfig, Delivery, basic, queue, tx};

use super::{GROUP, Group};
use crate::gateway::Gateway;
use crate::harness::{Broker, Client, PATIENCE, await_true, short};

const REPLY_TO: &str = "amq.rabbitmq.reply-to";

pub(super) fn gateway_of(group: &Group) -> Gateway {
    let addresses = |at: usize| group.sets[at].brokers().iter().map(Broker::amqp);
    let flags = Vec::from_iter(addresses(1).map(|address| format!("--set=shop-1={address}")));
    Gateway::start(&Vec::from_iter(addresses(0)), &Vec::from_iter(flags.iter().map(String::as_str)))
}

fn connect(gateway: &Gateway, config: ClientConfig) -> Client {
    Client::connect(gateway.address, ClientConfig { virtual_host: "app".into(), heartbeat_seconds: 0, ..config })
        .unwrap()
}

fn guest(gateway: &Gateway) -> Client {
    connect(gateway, ClientConfig::default())
}

/// The virtual host `app` starts on the second set.
pub(super) fn group_of(replicas: usize) -> Group {
    let group = Group::start_with(&[replicas; 2], json!([{"pattern": "^app$", "set": "shop-1"}]), |_| {});
    group.add_vhost("app");
    group
}

#[track_caller]
fn expect_delivery(client: &mut Client, body: &str) -> Delivery {
    let delivery = client.next_delivery(Instant::now() + PATIENCE);
    let delivery = delivery.unwrap_or_else(|| panic!("no delivery of {body}: {:?}", client.ended()));
    assert_eq!((&delivery.body.to_contiguous()[..], delivery.redelivered), (body.as_bytes(), false));
    delivery
}

#[test]
fn sessions_keep_their_state_through_moves_and_a_restart_in_their_absence() {
    let mut group = group_of(1);
    let gateway = gateway_of(&group);
    let mut caller = guest(&gateway).publishing_to("work");
    caller.consume_without_ack(REPLY_TO).unwrap();
    caller.publish_as("work", BasicProperties { reply_to: Some(short(REPLY_TO)), ..Default::default() }, "call");
    ["in transaction", "waiting"].into_iter().for_each(|body| caller.publish_confirmed("work", body).unwrap());

    let mut worker = guest(&gateway);
    worker.declare_as(queue::Declare { queue: short("mine"), exclusive: true, ..Default::default() }).unwrap();
    worker.call(queue::Bind { queue: short("mine"), exchange: short("amq.fanout"), ..Default::default() }).unwrap();
    caller.publish_confirmed("mine", "private").unwrap();
    worker.consume("work", 2).unwrap();
    let [call, second] = ["call", "in transaction"].map(|body| expect_delivery(&mut worker, body));
    worker.call(tx::Select {}).unwrap();
    worker.ack(second.delivery_tag, false);
    worker.publish_to("amq.fanout", "", "committed");

    let mut listener = guest(&gateway);
    listener.declare_as(queue::Declare { queue: short("news"), auto_delete: true, ..Default::default() }).unwrap();
    listener.consume_without_ack("news").unwrap();

    group.move_vhost("app", 0);
    for client in [&mut caller, &mut worker, &mut listener] {
        client.declare("work").unwrap();
    }
    gateway.signal(Signal::STOP);
    [1, 0, 1].into_iter().for_each(|to| group.move_vhost("app", to));
    group.sets[1].brokers_mut()[0].kill();
    group.sets[1].brokers_mut()[0].restart();
    gateway.signal(Signal::CONT);

    assert_eq!(caller.declare("work").unwrap().message_count, 1, "the worker has the other two");
    assert_eq!(group.sets[1].client("app").declare("mine").unwrap_err().code(), 405);
    worker.publish(&call.properties.reply_to().unwrap().to_text(), "reply");
    worker.ack(call.delivery_tag, false);
    worker.call(tx::Commit {}).unwrap();
    expect_delivery(&mut caller, "reply");
    let last = expect_delivery(&mut worker, "waiting");
    assert_eq!(last.delivery_tag.0, 3);
    let private = std::iter::from_fn(|| worker.get("mine", true)).map(|message| message.body.to_contiguous());
    assert_eq!(Vec::from_iter(private), ["private", "committed"]);
    caller.publish_confirmed("news", "still listening").unwrap();
    expect_delivery(&mut listener, "still listening");

    worker.call(basic::Recover { requeue: true }).unwrap();
    [worker, listener, caller].into_iter().for_each(Client::close);
    group.await_status("only one message of one queue is left", |status| {
        status.sets.iter().map(|set| set.messages).eq([0, 1])
    });
}

#[test]
fn messages_without_confirms_arrive_once_and_in_order_while_primaries_are_killed() {
    let mut group = group_of(3);
    let gateway = gateway_of(&group);
    let (has_begun, is_done) = (AtomicBool::new(false), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            let (mut publisher, mut consumer, mut next) = (guest(&gateway), guest(&gateway), 0..);
            publisher.declare("work").unwrap();
            consumer.consume("work", 20).unwrap();
            has_begun.store(true, Ordering::Relaxed);
            while !is_done.load(Ordering::Relaxed) {
                let bodies = Vec::from_iter(next.by_ref().take(50).map(|number: u32| number.to_string()));
                bodies.iter().for_each(|body| publisher.publish("work", body.clone()));
                for body in bodies {
                    let delivery = expect_delivery(&mut consumer, &body);
                    consumer.ack(delivery.delivery_tag, false);
                }
            }
            publisher.publish("work", "last");
            expect_delivery(&mut consumer, "last");
        });
        let moves = std::panic::AssertUnwindSafe(|| {
            await_true("the clients are connected", || has_begun.load(Ordering::Relaxed));
            // The source fails in the first move, and the target in the second. Any step of the move is valid for a kill.
            for (to, victim, delay_ms) in [(0, 1, 20), (1, 1, 20)] {
                let (old, name) = (group.sets[victim].primary_at(), group.sets[to].name.clone());
                let path = format!("{GROUP}/vhosts/app/move");
                await_true("the move begins", || group.sets[0].request("POST", &path, &json!({"to": name})).0 == 202);
                std::thread::sleep(Duration::from_millis(delay_ms));
                group.sets[victim].fail_over();
                group.sets[victim].brokers_mut()[old].restart();
                group.await_status("the move has ended", |status| {
                    status.vhost("app").is_some_and(|it| it.set.as_ref() == Some(&name) && it.moving.is_none())
                });
            }
        });
        let moved = std::panic::catch_unwind(moves);
        is_done.store(true, Ordering::Relaxed);
        load.join().unwrap();
        moved.unwrap();
    });
}

#[test]
fn a_changed_password_does_not_end_a_moving_session_but_closing_its_user_does() {
    let group = group_of(1);
    let gateway = gateway_of(&group);
    let set_password =
        |password| group.sets[0].request("PUT", "/api/users/anna", &json!({"password": password, "tags": ""})).0;
    assert_eq!(set_password("old"), 201);
    group.sets[0].expect(
        201,
        "PUT",
        "/api/permissions/app/anna",
        &json!({"configure": ".*", "write": ".*", "read": ".*"}),
    );
    let anna = ClientConfig { user: "anna".into(), password: "old".into(), ..Default::default() };
    let mut client = connect(&gateway, anna).publishing_to("work");
    assert_eq!(set_password("new"), 204);

    gateway.signal(Signal::STOP);
    group.move_vhost("app", 0);
    gateway.signal(Signal::CONT);
    client.publish_confirmed("work", "moved").unwrap();

    gateway.signal(Signal::STOP);
    group.move_vhost("app", 1);
    group.sets[0].expect(204, "DELETE", "/api/connections/username/anna", &serde_json::Value::Null);
    gateway.signal(Signal::CONT);
    assert_eq!(client.publish_confirmed("work", "revoked").unwrap_err().code(), 320);
}
