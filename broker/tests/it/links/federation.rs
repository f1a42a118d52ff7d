use serde_json::json;

use super::*;

#[test]
fn a_federated_exchange_follows_its_bindings_and_collects_during_a_failover() {
    let (mut cluster, remote) = (Cluster::start(), Single::start());
    let (mut here, mut there) = (cluster.client(), confirming(remote.client()));
    declare_exchange(&mut here, "events", "topic");
    here.declare("orders").unwrap();
    bind(&mut here, "orders", "events", "order.*");
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^events$", json!({"federation-upstream-set": "all"}));
    await_link(&cluster, "events", "running");

    let old = cluster.primary();
    cluster.brokers[old].kill();
    ["user.new", "order.new"].into_iter().for_each(|key| there.publish_to("events", key, key));
    there.await_confirms().unwrap();
    cluster.await_other_primary(old);
    let mut here = cluster.client();
    await_ready(&mut here, "orders", 1);
    let message = here.get("orders", true).unwrap();
    assert_eq!((message.exchange, message.routing_key), (short("events"), short("order.new")));
    assert!(message.properties.headers().unwrap().contains("x-received-from"));
    assert_eq!(await_link(&cluster, "events", "running")["forwarded"], 1);

    bind(&mut here, "orders", "events", "user.*");
    await_true("the new binding has reached the upstream", || {
        there.publish_to("events", "user.new", "");
        there.await_confirms().unwrap();
        ready(&mut here, "orders") > 0
    });
}

#[test]
fn two_clusters_of_one_name_federate_each_other_without_echoes_and_clean_up() {
    let clusters = [Cluster::start(), Cluster::start()];
    let mut clients = clusters.each_ref().map(|cluster| confirming(cluster.client()));
    for (at, (cluster, client)) in clusters.iter().zip(&mut clients).enumerate() {
        client.declare("all").unwrap();
        bind(client, "all", "amq.topic", "#");
        let uri = format!("amqp://{}", clusters[1 - at].addresses()[0]);
        set(cluster, "federation-upstream", "other", json!({"uri": uri, "max-hops": 5}));
        set_policy(cluster, "^amq.topic$", json!({"federation-upstream": "other"}));
        await_link(cluster, "amq.topic", "running");
        client.consume("all", 0).unwrap();
    }
    // An echo of one message would arrive before the other side's next message.
    for (from, body) in [(0, "a"), (1, "b"), (0, "c"), (1, "d")] {
        clients[from].publish_to("amq.topic", "key", body);
        assert_eq!([receive(&mut clients[from]), receive(&mut clients[1 - from])], [body, body]);
    }
    clusters[0].understudy(&["policy", "clear", "links"]).unwrap();
    await_true("the link's queue and exchange are deleted", || {
        ["queue", "exchange"]
            .iter()
            .all(|kind| !clusters[1].understudy(&[kind, "list"]).unwrap().contains("federation: "))
    });
}

#[test]
fn a_federated_queue_takes_messages_only_for_its_consumers() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let (mut here, mut there) = (cluster.client(), confirming(remote.client()));
    [&mut here, &mut there].into_iter().for_each(|client| _ = client.declare("jobs").unwrap());
    there.publish_confirmed("jobs", "first").unwrap();
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^jobs$", json!({"federation-upstream": "far"}));
    await_link(&cluster, "jobs", "running");
    let upstream = there.declare("jobs").unwrap();
    assert_eq!((upstream.message_count, upstream.consumer_count), (1, 0));

    here.consume("jobs", 1).unwrap();
    assert_eq!(receive(&mut here), "first");
    here.close();
    await_true("the link has cancelled its consumer", || there.declare("jobs").unwrap().consumer_count == 0);
    assert_eq!(ready(&mut there, "jobs"), 0);
}
