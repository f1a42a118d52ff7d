use std::time::Duration;

use serde_json::json;
use understudy_protocol::{ClientConfig, ClientEnd, basic, tx};

use super::*;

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
