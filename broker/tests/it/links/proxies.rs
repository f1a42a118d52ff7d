use std::time::Duration;

use understudy_protocol::{ClientConfig, ClientEnd, basic, tx};

use super::*;
use crate::harness::{CHANNEL, Dev, understudy};

/// Names that start with `far.` are proxies.
fn start() -> (Cluster, Single) {
    let (cluster, remote) = (Cluster::start(), Single::start());
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, r"^far\.", json!({"proxy-upstream": "far"}));
    (cluster, remote)
}

#[test]
fn a_proxy_queue_is_the_upstreams_and_shares_a_channel_with_local_ones() {
    let (cluster, remote) = start();
    let (mut client, mut there) = (confirming(cluster.client()), remote.client());
    ["far.jobs", "near"].into_iter().for_each(|queue| _ = client.declare(queue).unwrap());
    let large = "x".repeat(3 << 20);
    [("far.jobs", "1"), ("near", "2"), ("far.jobs", &large), ("far.jobs", "4")]
        .into_iter()
        .for_each(|(queue, body)| client.publish(queue, body.to_owned()));
    client.await_confirms().unwrap();
    assert_eq!((ready(&mut there, "far.jobs"), ready(&mut client, "far.jobs")), (3, 3));
    assert!(!cluster.understudy(&["queue", "list"]).unwrap().contains("far.jobs"));

    let taken = ["far.jobs", "near", "far.jobs", "far.jobs"].map(|queue| client.get(queue, false).unwrap());
    assert_eq!(
        taken.each_ref().map(|it| (it.delivery_tag.0, it.body.len())),
        [(1, 1), (2, 1), (3, large.len()), (4, 1)]
    );
    client.ack(taken[2].delivery_tag, true);
    client.close();
    assert_eq!((ready(&mut there, "far.jobs"), ready(&mut cluster.client(), "near")), (1, 0));

    let mut client = cluster.client();
    assert_eq!(client.delete("far.jobs").unwrap(), 1);
    let refused = client.call(basic::Get { queue: short("far.jobs"), no_ack: false }).unwrap_err();
    assert_eq!(
        (refused.code(), refused.text().as_str()),
        (404, "NOT_FOUND - upstream 'far': no queue 'far.jobs' in vhost '/'")
    );
    client.open_channel(crate::harness::CHANNEL);
    assert_eq!(ready(&mut client, "near"), 0);
}

#[test]
fn a_proxy_takes_no_more_than_its_consumer_and_confirms_only_after_the_upstream() {
    let (cluster, mut remote) = start();
    let (mut client, mut there) = (confirming(cluster.client()), confirming(remote.client()));
    there.declare("far.jobs").unwrap();
    (0..5).for_each(|number| there.publish_confirmed("far.jobs", number.to_string()).unwrap());
    let mut consumer = cluster.client();
    consumer.consume("far.jobs", 2).unwrap();
    assert_eq!(receive(&mut consumer), "0");
    ready(&mut consumer, "far.jobs");
    await_ready(&mut there, "far.jobs", 2);
    drop(consumer);
    await_ready(&mut there, "far.jobs", 4);
    assert_eq!(there.declare("far.jobs").unwrap().consumer_count, 0);

    client.publish_confirmed("far.jobs", "5").unwrap();
    remote.freeze();
    client.publish("far.jobs", "6");
    assert!(!client.await_confirm(Instant::now() + Duration::from_millis(500)));
    remote.kill();
    let ClientEnd::ByServer { code: 320, text } = client.await_ended() else { panic!("{:?}", client.ended()) };
    assert!(text.to_text().contains("upstream 'far'") && client.unconfirmed().len() == 1, "{text}");
}

#[test]
fn bindings_reach_across_brokers_in_both_directions() {
    let (cluster, remote) = start();
    let (mut client, mut there) = (confirming(cluster.client()), confirming(remote.client()));
    ["far.events", "events"].into_iter().for_each(|name| declare_exchange(&mut client, name, "direct"));
    ["far.jobs", "jobs"].into_iter().for_each(|queue| _ = client.declare(queue).unwrap());
    bind(&mut client, "jobs", "far.events", "in");
    ["other", "in"].into_iter().for_each(|key| there.publish_to("far.events", key, key));
    there.await_confirms().unwrap();
    bind(&mut client, "far.jobs", "events", "out");
    bind(&mut client, "far.jobs", "far.events", "remote");
    client.publish_to("events", "out", "out");
    client.publish_to("far.events", "remote", "remote");
    client.await_confirms().unwrap();
    await_ready(&mut there, "far.jobs", 2);
    await_ready(&mut client, "jobs", 1);
    assert_eq!(client.get("jobs", true).unwrap().routing_key, short("in"));

    client.call(exchange::Delete { exchange: short("far.events"), ..Default::default() }).unwrap();
    assert_eq!(client.delete("far.jobs").unwrap(), 2);
    await_true("the bridges are gone", || {
        links(&cluster).is_empty()
            && ["queue", "exchange"].iter().all(|it| !cluster.understudy(&[it, "list"]).unwrap().contains("amq.proxy"))
    });
    await_true("the upstream's queue is gone", || remote.metric("queues") == Some(0));
}

#[test]
fn local_permissions_apply_and_unsupported_uses_are_refused() {
    let (cluster, remote) = start();
    let mut client = cluster.client();
    ["far.open", "far.secret"].into_iter().for_each(|queue| _ = client.declare(queue).unwrap());
    assert!(client.call(tx::Select {}).unwrap_err().text().contains("cannot enter transaction mode"));

    let mut config = ClientConfig::default();
    let capabilities =
        understudy_protocol::FieldTable::new().with(understudy_protocol::discovery::SESSIONS_CAPABILITY, true);
    config.client_properties = config.client_properties.with("capabilities", capabilities);
    let mut session = Client::connect(cluster.addresses()[0], config).unwrap();
    assert!(session.declare("far.open").unwrap_err().text().contains("is a proxy for upstream 'far'"));
    session.open_channel(crate::harness::CHANNEL);
    session.publish("far.open", "x");
    assert_eq!(session.await_channel_closed().code(), 406);

    cluster.understudy(&["user", "add", "app", "secret"]).unwrap();
    cluster.understudy(&["permission", "set", "app", "--vhost", "/", "^$", "^$", "open"]).unwrap();
    let config = ClientConfig { user: "app".into(), password: "secret".into(), ..Default::default() };
    let mut app = Client::connect(cluster.addresses()[0], config.clone()).unwrap();
    assert_eq!(app.get("far.open", false), None);
    assert_eq!(app.call(basic::Get { queue: short("far.secret"), no_ack: false }).unwrap_err().code(), 403);
    app.open_channel(crate::harness::CHANNEL);
    let unknown_type = exchange::Declare { exchange: short("far.x"), kind: short("x-random"), ..Default::default() };
    assert_eq!(app.call(unknown_type).unwrap_err().code(), 403);
    let mut app = confirming(Client::connect(cluster.addresses()[0], config).unwrap());
    app.publish("far.open", "x");
    assert_eq!(app.await_channel_closed().code(), 403);
    assert_eq!(ready(&mut remote.client(), "far.open"), 0);
    cluster.understudy(&["user", "delete", "app"]).unwrap();
    assert!(matches!(app.await_ended(), ClientEnd::ByServer { code: 320, .. }));
}

fn unbind(client: &mut Client, queue: &str, exchange: &str, key: &str) {
    let (queue, exchange, routing_key) = (short(queue), short(exchange), short(key));
    client.call(queue::Unbind { queue, exchange, routing_key, ..Default::default() }).unwrap();
}

#[track_caller]
fn await_no_bridges(cluster: &Cluster) {
    await_true("the bridges are gone", || {
        links(cluster).is_empty() && !["queue", "exchange"].iter().any(|kind| lists(cluster, kind, "amq.proxy"))
    });
}

/// The full local queue `jobs` is bound to `far.events`, which has routed 20 messages to it.
fn start_with_incoming() -> (Cluster, Single) {
    let (cluster, remote) = start();
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote), "prefetch-count": 2}));
    let mut client = confirming(cluster.client());
    declare_exchange(&mut client, "far.events", "direct");
    client.declare("jobs").unwrap();
    fill(&cluster, "jobs");
    bind(&mut client, "jobs", "far.events", "old");
    publish_numbers(&mut client, "far.events", "old", 0..20);
    await_problem(&cluster, "may be full");
    (cluster, remote)
}

/// The proxy queue `far.jobs` is bound to `amq.fanout`. It has room for one of the three messages that were routed to it.
fn start_with_outgoing() -> (Cluster, Single) {
    let (cluster, remote) = start();
    let mut client = confirming(cluster.client());
    let limit = FieldTable::new().with("x-max-length", 1_i32).with("x-overflow", "reject-publish");
    client.declare_with("far.jobs", limit).unwrap();
    bind(&mut client, "far.jobs", "amq.fanout", "");
    publish_numbers(&mut client, "amq.fanout", "", 0..3);
    await_problem(&cluster, "may be full");
    (cluster, remote)
}

#[test]
fn messages_that_were_routed_before_an_unbind_arrive_even_after_a_failover() {
    let (mut cluster, remote) = start_with_incoming();
    let mut client = confirming(cluster.client());
    unbind(&mut client, "jobs", "far.events", "old");
    bind(&mut client, "jobs", "far.events", "new");
    publish_numbers(&mut client, "far.events", "old", 100..101);
    publish_numbers(&mut client, "far.events", "new", 20..25);
    unbind(&mut client, "jobs", "far.events", "new");
    cluster.fail_over();
    make_room(&cluster);
    await_no_bridges(&cluster);
    assert_eq!(take_numbers(&mut cluster.client(), "jobs"), Vec::from_iter(0..25));
    await_true("the upstream's queues are gone", || remote.metric("queues") == Some(0));
}

#[test]
fn queues_that_are_deleted_right_after_their_bind_leave_nothing_at_the_upstream() {
    let (cluster, remote) = start();
    cluster.understudy(&["vhost", "add", "other"]).unwrap();
    for upstream in [uri(&remote), "amqp:///other".to_owned()] {
        set(&cluster, "federation-upstream", "far", json!({"uri": upstream}));
        let mut client = cluster.client();
        declare_exchange(&mut client, "far.events", "fanout");
        for name in (0..20).map(|number| format!("brief-{number}")) {
            client.declare(&name).unwrap();
            bind(&mut client, &name, "far.events", "");
            client.delete(&name).unwrap();
        }
        await_true("the upstream's queues are gone", || {
            remote.metric("queues") == Some(0) && cluster.brokers[cluster.primary()].metric("queues") == Some(0)
        });
        await_no_bridges(&cluster);
    }
}

#[test]
fn a_queue_that_is_declared_and_bound_again_gets_each_message_once() {
    let (cluster, remote) = start();
    let (mut client, mut there) = (cluster.client(), confirming(remote.client()));
    declare_exchange(&mut client, "far.events", "fanout");
    for _ in 0..5 {
        client.declare("jobs").unwrap();
        bind(&mut client, "jobs", "far.events", "");
        publish_numbers(&mut there, "far.events", "", 0..10);
        await_true("the old queue at the upstream is gone, and the messages have arrived", || {
            remote.metric("queues") == Some(1) && ready(&mut client, "jobs") >= 10
        });
        assert_eq!(client.delete("jobs"), Ok(10));
    }
}

#[test]
fn a_bound_queue_can_bind_again_after_the_upstreams_settings_have_changed() {
    let (cluster, remote) = start();
    let mut client = confirming(cluster.client());
    declare_exchange(&mut client, "far.events", "direct");
    client.declare("jobs").unwrap();
    bind(&mut client, "jobs", "far.events", "old");
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote), "expires": 600_000}));
    bind(&mut client, "jobs", "far.events", "new");
    publish_numbers(&mut client, "far.events", "new", 0..3);
    await_ready(&mut client, "jobs", 3);
}

#[test]
fn the_bridge_of_a_bind_that_failed_is_deleted() {
    let (cluster, remote) = start();
    let mut client = cluster.client();
    client.declare("jobs").unwrap();
    let bind = queue::Bind { queue: short("jobs"), exchange: short("far.missing"), ..Default::default() };
    client.call(bind).unwrap_err();
    assert!(lists(&cluster, "exchange", "amq.proxy"));
    cluster.brokers[cluster.primary()].await_log("is removed once its queue at the source is empty");
    await_no_bridges(&cluster);
    assert_eq!(remote.metric("queues"), Some(0));
}

#[test]
fn messages_that_a_deleted_proxy_exchange_has_routed_arrive() {
    let (cluster, remote) = start_with_incoming();
    cluster.understudy(&["user", "add", "owner", "secret"]).unwrap();
    cluster.understudy(&["permission", "set", "owner", "--vhost", "/", r"^far\.", "^$", "^$"]).unwrap();
    let config = ClientConfig { user: "owner".into(), password: "secret".into(), ..Default::default() };
    let delete = exchange::Delete { exchange: short("far.events"), ..Default::default() };
    Client::connect(cluster.addresses()[0], config).unwrap().call(delete).unwrap();
    make_room(&cluster);
    await_no_bridges(&cluster);
    assert_eq!(take_numbers(&mut cluster.client(), "jobs"), Vec::from_iter(0..20));
    await_true("the upstream's queue is gone", || remote.metric("queues") == Some(0));
}

#[test]
fn the_bridge_of_an_unbound_or_former_proxy_queue_is_drained_and_deleted() {
    for removes_policy in [false, true] {
        let (cluster, remote) = start_with_outgoing();
        match removes_policy {
            true => _ = cluster.understudy(&["policy", "clear", "links"]).unwrap(),
            false => unbind(&mut cluster.client(), "far.jobs", "amq.fanout", ""),
        }
        await_true("the bridge is unbound", || !lists(&cluster, "binding", "amq.fanout"));
        let mut there = remote.client();
        there.consume("far.jobs", 0).unwrap();
        let mut bodies = [(); 3].map(|()| receive(&mut there));
        bodies.sort();
        assert_eq!(bodies, ["0", "1", "2"]);
        await_no_bridges(&cluster);
    }
}

#[test]
fn a_local_queue_that_replaces_a_proxy_gets_its_bindings_and_the_messages_of_its_bridge() {
    let (cluster, remote) = start_with_outgoing();
    cluster.understudy(&["parameter", "clear", "federation-upstream", "far"]).unwrap();
    await_problem(&cluster, "declare a local queue");
    let file = cluster.root.path().join("definitions.json");
    std::fs::write(&file, json!({"queues": [{"name": "far.jobs", "vhost": "/", "durable": true}]}).to_string())
        .unwrap();
    cluster.understudy(&["definitions", "import", file.to_str().unwrap()]).unwrap();
    let mut client = confirming(cluster.client());
    publish_numbers(&mut client, "amq.fanout", "", 3..4);
    await_no_bridges(&cluster);
    publish_numbers(&mut client, "amq.fanout", "", 4..5);
    assert_eq!(take_numbers(&mut remote.client(), "far.jobs"), [0]);
    assert_eq!(take_numbers(&mut client, "far.jobs"), [1, 2, 3, 4]);
}

#[test]
fn the_proxies_of_a_restored_copy_wait_to_be_resumed() {
    let (cluster, remote) = start();
    let mut there = confirming(remote.client());
    there.declare("far.jobs").unwrap();
    there.publish_confirmed("far.jobs", "kept").unwrap();
    let file = cluster.root.path().join("proxies.backup");
    cluster.understudy(&["backup", "create", file.to_str().unwrap()]).unwrap();
    let restored = Dev::start(&cluster.root.path().join("restored"), &["--restore", file.to_str().unwrap()]);
    let address = restored.await_ready()[0];
    let refusal = Client::guest(address).purge("far.jobs").unwrap_err();
    assert!(refusal.code() == 406 && refusal.text().contains("understudy link resume"), "{refusal:?}");
    let mut client = Client::guest(address);
    client.publish("far.jobs", "unwanted");
    assert_eq!((client.await_channel_closed().code(), ready(&mut there, "far.jobs")), (406, 1));

    understudy(&["link", "resume", "--dir", restored.dir()]).unwrap();
    client.open_channel(crate::harness::CHANNEL);
    assert_eq!(client.purge("far.jobs"), Ok(1));
}

#[test]
fn a_close_reports_the_channels_error_in_a_virtual_host_with_proxies() {
    let (cluster, _remote) = start();
    let mut client = cluster.client();
    for (exchange, code) in [("missing", 404), ("amq.fanout", 200), ("far.missing", 404)] {
        assert_eq!(client.publish_and_close_channel(exchange), code, "{exchange}");
        client.open_channel(CHANNEL);
    }
    client.declare("near").unwrap();
}

#[test]
fn only_the_consumers_own_failure_counts_against_the_upstreams_delivery_limit() {
    let (mut cluster, remote) = start();
    let mut there = confirming(remote.client());
    there.declare_with("far.jobs", FieldTable::new().with("x-delivery-limit", 0_i32)).unwrap();
    publish_numbers(&mut there, "", "far.jobs", 0..2);
    let events: [fn(&mut Cluster); 2] =
        [|cluster| _ = cluster.understudy(&["switchover"]).unwrap(), |cluster| _ = cluster.fail_over()];
    for event in events {
        let mut consumer = cluster.client();
        consumer.get("far.jobs", false).unwrap();
        event(&mut cluster);
        consumer.await_ended();
        await_ready(&mut there, "far.jobs", 2);
    }
    cluster.client().get("far.jobs", false).unwrap();
    await_true("the upstream has dropped the message", || remote.metric("messages_unacknowledged") == Some(0));
    assert_eq!(take_numbers(&mut there, "far.jobs"), [1]);
}

#[test]
fn a_bind_right_after_an_unbind_stays_in_effect() {
    let (cluster, remote) = start();
    let (mut client, mut there) = (cluster.client(), confirming(remote.client()));
    declare_exchange(&mut client, "far.events", "direct");
    client.declare("jobs").unwrap();
    ["other", "key"].into_iter().for_each(|key| bind(&mut client, "jobs", "far.events", key));
    let mut sent = 0;
    for _ in 0..40 {
        unbind(&mut client, "jobs", "far.events", "key");
        bind(&mut client, "jobs", "far.events", "key");
        // Long enough for the link to follow both changes.
        let end = Instant::now() + Duration::from_millis(130);
        while Instant::now() < end {
            publish_numbers(&mut there, "far.events", "key", sent..sent + 1);
            sent += 1;
        }
    }
    await_ready(&mut client, "jobs", sent);
}
