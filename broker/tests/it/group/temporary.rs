//! Temporary queues, direct reply-to, and clients' deletions and purges in a spread virtual host.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use understudy_group::SetState;
use understudy_protocol::{BasicProperties, FieldTable, basic, exchange, queue};

use super::fragments::{addresses, drain, next, spread_group};
use super::{GROUP, Group};
use crate::gateway::Gateway;
use crate::harness::{Client, PATIENCE, await_true, short};

const REPLY_TO: &str = "amq.rabbitmq.reply-to";

#[test]
fn an_exclusive_queue_is_reached_from_every_set_and_ends_with_its_connection() {
    let group = spread_group(&[1, 1, 1]);
    let mut owner = client(&group, 1);
    declare_exchange(&mut owner, "logs", true);
    let name = owner.declare_as(exclusive("")).unwrap().queue.to_string();
    assert!(name.starts_with("amq.gen-"), "{name}");
    owner.call(queue::Bind { exchange: short("logs"), ..Default::default() }).unwrap();
    for set in 0..3 {
        let mut other = client(&group, set);
        other.publish_to("logs", "", format!("bound {set}"));
        other.publish_confirmed(&name, format!("named {set}")).unwrap();
        assert_eq!(other.consume(&name, 1).unwrap_err().code(), 405);
    }
    owner.call(basic::Consume { no_ack: true, exclusive: true, ..Default::default() }).unwrap();
    let mut bodies = Vec::from_iter((0..6).map(|_| next_body(&mut owner)));
    bodies.sort();
    assert_eq!(bodies, ["bound 0", "bound 1", "bound 2", "named 0", "named 1", "named 2"]);

    let listed = group.sets[0].expect(200, "GET", &format!("/api/queues/%2F/{name}"), &Value::Null);
    assert_eq!((&listed["exclusive"], &listed["arguments"]), (&Value::Bool(true), &serde_json::json!({})));
    let exported = group.sets[2].definitions(true).unwrap();
    assert_eq!((exported.exchanges.len(), exported.queues.len(), exported.bindings.len()), (1, 0, 0));

    drop(owner);
    await_gone(&group, &name);
    group.sets.iter().for_each(|set| _ = set.expect(404, "GET", "/api/exchanges/%2F/logs", &Value::Null));
}

#[test]
fn an_exclusive_name_has_one_owner_and_is_free_at_once_after_its_close() {
    let group = spread_group(&[1, 1, 1]);
    for round in 0..3 {
        let clients = [0, 1, 2].map(|set| client(&group, set));
        let results = std::thread::scope(|scope| {
            let race = |mut client: Client| scope.spawn(move || client.declare_as(exclusive("lock")).map(|_| client));
            clients.map(race).map(|thread| thread.join().unwrap())
        });
        let codes = Vec::from_iter(results.iter().filter_map(|result| Some(result.as_ref().err()?.code())));
        assert_eq!(codes, [405, 405], "round {round}");
        let mut winner = results.into_iter().find_map(Result::ok).unwrap();
        assert_eq!(winner.declare_as(exclusive("lock")).unwrap().message_count, 0);
        winner.publish_confirmed("lock", "for the first owner").unwrap();
        winner.close();
    }
}

#[test]
fn auto_delete_and_expiry_count_the_clients_of_all_sets() {
    let group = spread_group(&[1, 1, 1]);
    let shared = queue::Declare { queue: short("shared"), auto_delete: true, ..Default::default() };
    let expiring = || FieldTable::new().with("x-expires", 500_i32);
    let [mut first, mut second, mut other] = [0, 1, 2].map(|set| client(&group, set));
    other.declare_as(queue::Declare { queue: short("unconsumed"), ..shared.clone() }).unwrap();
    second.declare_with("consumed", expiring()).unwrap();
    second.consume("consumed", 1).unwrap();
    for client in [&mut first, &mut second] {
        client.declare_as(shared.clone()).unwrap();
        client.consume("shared", 1).unwrap();
    }
    first.close();

    // The first set has had current reports from all sets when this has expired.
    other.declare_with("idle", expiring()).unwrap();
    await_gone(&group, "idle");
    for queue in ["shared", "consumed"] {
        other.publish_confirmed(queue, queue).unwrap();
        assert_eq!(next_body(&mut second), queue);
    }

    // A declaration right after the last consumer has left creates a new queue, which waits for a consumer again.
    second.close();
    other.declare_as(queue::Declare { arguments: FieldTable::new().with("x-max-length", 5_i32), ..shared }).unwrap();
    await_gone(&group, "consumed");
    assert!(group.sets.iter().all(|set| has_queue(set, "shared") && has_queue(set, "unconsumed")));
}

#[test]
fn an_auto_delete_queue_with_a_consumer_is_declared_again_without_the_first_set() {
    let mut group = spread_group(&[1, 1, 1]);
    let replies = queue::Declare { queue: short("replies"), auto_delete: true, ..Default::default() };
    let [mut consumer, mut publisher] = [1, 2].map(|set| client(&group, set));
    consumer.declare_as(replies.clone()).unwrap();
    consumer.consume("replies", 1).unwrap();
    // A change to the catalog is answered when every set has it, and so knows that the declaration is settled.
    group.add_vhost("other");
    group.sets[0].brokers_mut()[0].kill();
    publisher.declare_as(replies).unwrap();
    publisher.publish_confirmed("replies", "m").unwrap();
    assert_eq!(next_body(&mut consumer), "m");
}

#[test]
fn administrators_neither_see_nor_set_the_arguments_that_mark_fragments() {
    let group = spread_group(&[1, 1]);
    group.sets[1].expect(201, "PUT", "/api/queues/%2F/replies", &json!({"auto_delete": true}));
    let exported = group.sets[1].expect(200, "GET", "/api/definitions", &Value::Null);
    assert_eq!(
        (&exported["queues"][0]["auto_delete"], &exported["queues"][0]["arguments"]),
        (&json!(true), &json!({}))
    );

    let owned = json!({"arguments": {"x-understudy-owner": "me"}});
    let (status, body) = group.sets[1].request("PUT", "/api/queues/%2F/own", &owned);
    assert!(status >= 400 && body.to_string().contains("is reserved"), "{status}: {body}");
}

#[test]
fn a_client_purges_unbinds_and_deletes_in_every_set() {
    let group = spread_group(&[1, 1, 1]);
    let mut clients = [0, 1, 2].map(|set| client(&group, set));
    let publish_everywhere = |clients: &mut [Client]| {
        for client in clients {
            client.publish_to("x", "", "m");
            client.await_confirms().unwrap();
        }
    };
    declare_exchange(&mut clients[1], "x", false);
    clients[1].declare("q").unwrap();
    clients[1].call(queue::Bind { queue: short("q"), exchange: short("x"), ..Default::default() }).unwrap();
    publish_everywhere(&mut clients);
    assert_eq!(clients[1].purge("q"), Ok(3));

    // The unbind does not overtake the publishes before it.
    (0..500).for_each(|_| clients[2].publish_to("x", "", "m"));
    clients[2].call(queue::Unbind { queue: short("q"), exchange: short("x"), ..Default::default() }).unwrap();
    publish_everywhere(&mut clients);
    assert_eq!(clients[0].delete("q"), Ok(500));
    assert!(!group.sets.iter().any(|set| has_queue(set, "q")));
    assert_eq!(clients[1].delete("q"), Ok(0));

    clients[2].declare_with("q", FieldTable::new().with("x-max-length", 5_i32)).unwrap();
    clients[0].consume("q", 1).unwrap();
    clients[1].publish_confirmed("q", "for the new queue").unwrap();
    assert_eq!(next_body(&mut clients[0]), "for the new queue");
    let refused = clients[1].call(queue::Delete { queue: short("q"), if_unused: true, ..Default::default() });
    assert!(refused.unwrap_err().text().contains("in use"));

    clients[2].call(exchange::Delete { exchange: short("x"), ..Default::default() }).unwrap();
    assert!((0..3).all(|set| client(&group, set).publish_and_close_channel("x") == 404));
}

#[test]
fn sessions_keep_their_queues_and_replies_through_failovers_and_direct_clients_do_not() {
    let mut group = spread_group(&[3, 3]);
    let gateway = Gateway::start(&addresses(&group.sets[1]), &[]);
    let mut caller = Client::guest(gateway.address).publishing_to("requests");
    caller.declare_as(exclusive("kept")).unwrap();
    caller.consume_without_ack("kept").unwrap();
    caller.consume_without_ack(REPLY_TO).unwrap();
    let address = reply_address(&mut caller, &mut client(&group, 0));
    let mut direct = client(&group, 1);
    direct.declare_as(exclusive("lost")).unwrap();

    for set in [1, 0] {
        group.sets[set].fail_over();
        let mut server = client(&group, 0);
        // This needs a current report from every set, so it would also delete the session's queues if they had ended.
        server.declare_as(exclusive("lost")).unwrap();
        for queue in ["kept", &address] {
            server.publish_confirmed(queue, format!("{set} {queue}")).unwrap();
            assert_eq!(next_body(&mut caller), format!("{set} {queue}"));
        }
    }
    assert_eq!(caller.delete("requests"), Ok(0));
    caller.close();
    await_gone(&group, "kept");
}

#[test]
fn a_server_named_declaration_that_a_failover_interrupts_makes_one_queue() {
    let mut group = spread_group(&[1, 3, 1]);
    let gateway = Gateway::start(&addresses(&group.sets[1]), &[]);
    let [mut session, mut other] = [(); 2].map(|()| Client::guest(gateway.address));
    // Both sessions use the same number for these.
    let mut names = Vec::from([&mut session, &mut other].map(|it| it.declare_as(exclusive("")).unwrap().queue));
    let queues = |group: &mut Group| group.sets[0].brokers_mut()[0].metric("queues").unwrap();
    await_true("the first set counts both queues", || queues(&mut group) == 2);

    // The declaration waits for this set.
    group.sets[2].brokers_mut()[0].freeze();
    std::thread::scope(|scope| {
        let declaring = scope.spawn(|| session.declare_as(exclusive("")).unwrap().queue);
        await_true("the first set has the queue", || queues(&mut group) == 3);
        group.sets[1].fail_over();
        assert!(!declaring.is_finished());
        group.sets[2].brokers_mut()[0].thaw();
        names.push(declaring.join().unwrap());
    });
    let listed = group.sets[0].expect(200, "GET", "/api/queues", &Value::Null);
    let mut listed = Vec::from_iter(listed.as_array().unwrap().iter().map(|it| short(it["name"].as_str().unwrap())));
    listed.sort();
    names.sort();
    assert_eq!(listed, names);
    assert_eq!(client(&group, 0).declare("amq.declaration.2").unwrap_err().code(), 403);
}

#[test]
fn a_direct_reply_reaches_its_caller_from_another_set() {
    let group = spread_group(&[1, 1]);
    let (mut caller, mut server) = (client(&group, 0).publishing_to("requests"), client(&group, 1));
    caller.consume_without_ack(REPLY_TO).unwrap();
    let address = reply_address(&mut caller, &mut server);
    (0..5).for_each(|number| server.publish(&address, number.to_string()));
    (0..5).for_each(|number| assert_eq!(next_body(&mut caller), number.to_string()));
    let listed = group.sets[0].expect(200, "GET", "/api/queues", &Value::Null).to_string();
    let links = group.sets[0].expect(200, "GET", "/api/understudy/links", &Value::Null).to_string();
    assert!(!listed.contains(REPLY_TO) && !links.contains(&address), "{listed} {links}");

    caller.close();
    await_true("replies are returned", || {
        server.publish_mandatory(&address, "late");
        server.next_return(Instant::now() + Duration::from_millis(100)).is_some()
    });
}

#[test]
fn sets_that_were_away_follow_deletions_and_exclusive_queues() {
    let mut group = spread_group(&[1, 1]);
    let mut owner = client(&group, 0);
    owner.declare("deleted").unwrap();
    owner.declare_as(exclusive("own")).unwrap();
    drain(&group, 1);
    group.sets[1].brokers_mut()[0].kill();
    assert_eq!(owner.delete("deleted"), Ok(0));

    group.sets[1].brokers_mut()[0].restart();
    group.sets[0].expect(204, "DELETE", &format!("{GROUP}/sets/shop-1/drain"), &Value::Null);
    group.await_status("the set is active", |status| status.sets[1].state == SetState::Active);
    group.add_set(1, |_| {});
    group.form();
    owner.consume_without_ack("own").unwrap();
    for set in [1, 2] {
        await_true("the set admits clients", || group.sets[set].connect("/").is_ok());
        assert!(!has_queue(&group.sets[set], "deleted"));
        client(&group, set).publish_confirmed("own", "m").unwrap();
        assert!(owner.next_delivery(Instant::now() + PATIENCE).is_some());
    }
}

/// In confirm mode.
fn client(group: &Group, set: usize) -> Client {
    let mut client = group.sets[set].client("/");
    client.select_confirms();
    client
}

fn exclusive(name: &str) -> queue::Declare {
    queue::Declare { queue: short(name), exclusive: true, ..Default::default() }
}

fn declare_exchange(client: &mut Client, name: &str, auto_delete: bool) {
    let declare = exchange::Declare { exchange: short(name), kind: short("fanout"), auto_delete, ..Default::default() };
    client.call(declare).unwrap();
}

/// Sends a request to the queue `requests`, and returns the `reply-to` with which it arrives.
fn reply_address(caller: &mut Client, server: &mut Client) -> String {
    caller.publish_as("requests", BasicProperties { reply_to: Some(short(REPLY_TO)), ..Default::default() }, "request");
    server.consume_without_ack("requests").unwrap();
    next(server).properties.reply_to().unwrap().to_string()
}

#[track_caller]
fn next_body(client: &mut Client) -> String {
    String::from_utf8(next(client).body.to_contiguous().to_vec()).unwrap()
}

/// Asks the set's own core, and does not use the queue.
fn has_queue(set: &super::Set, name: &str) -> bool {
    let mut client = set.client("/");
    client.select_confirms();
    client.publish_mandatory(name, "probe");
    client.await_confirms().unwrap();
    client.next_return(Instant::now()).is_none()
}

#[track_caller]
fn await_gone(group: &Group, name: &str) {
    await_true(&format!("no set has '{name}'"), || !group.sets.iter().any(|set| has_queue(set, name)));
}

#[test]
fn a_binding_to_the_failover_exchange_stays_in_its_set() {
    let group = spread_group(&[1, 1]);
    for set in 0..2 {
        let (mut client, exchange) = (client(&group, set), short("amq.failover"));
        client.declare_as(exclusive("")).unwrap();
        client.call(queue::Bind { exchange: exchange.clone(), ..Default::default() }).unwrap();
        client.consume("", 0).unwrap();
        assert_eq!(next(&mut client).exchange, exchange);
        client.call(queue::Unbind { exchange, ..Default::default() }).unwrap();
    }
}
