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

/// A federated exchange `events` whose local queue `orders` is full, and 20 messages for it at the upstream.
fn start_with_backlog() -> (Cluster, Single) {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let mut here = cluster.client();
    declare_exchange(&mut here, "events", "fanout");
    here.declare("orders").unwrap();
    bind(&mut here, "orders", "events", "");
    fill(&cluster, "orders");
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote), "prefetch-count": 2}));
    set_policy(&cluster, "^events$", json!({"federation-upstream": "far"}));
    await_link(&cluster, "events", "running");
    publish_numbers(&mut confirming(remote.client()), "events", "", 0..20);
    await_problem(&cluster, "may be full");
    (cluster, remote)
}

#[test]
fn a_removed_link_drains_and_deletes_its_queue_when_the_upstream_is_back() {
    let (cluster, mut remote) = start_with_backlog();
    remote.kill();
    cluster.understudy(&["parameter", "clear", "federation-upstream", "far"]).unwrap();
    cluster.brokers[cluster.primary()].await_log("is removed once its queue at the source is empty");
    remote.restart();
    make_room(&cluster);
    await_true("the link and its queue are gone", || links(&cluster).is_empty() && remote.metric("queues") == Some(0));
    assert_eq!(take_numbers(&mut cluster.client(), "orders"), Vec::from_iter(0..20));
}

#[test]
fn the_next_primary_finishes_the_removal_of_a_link() {
    let (mut cluster, mut remote) = start_with_backlog();
    remote.kill();
    cluster.understudy(&["parameter", "clear", "federation-upstream", "far"]).unwrap();
    cluster.fail_over();
    remote.restart();
    await_problem(&cluster, "may be full");
    assert!(!lists(&cluster, "parameter", "amqp://"), "the record of the queue is listed");
    make_room(&cluster);
    await_true("the link and its queue are gone", || links(&cluster).is_empty() && remote.metric("queues") == Some(0));
    assert_eq!(take_numbers(&mut cluster.client(), "orders"), Vec::from_iter(0..20));
}

#[test]
fn the_next_primary_drains_the_queues_at_all_former_upstreams() {
    let (mut cluster, remote) = start_with_backlog();
    let others = [Single::start(), Single::start()];
    for other in &others {
        set(&cluster, "federation-upstream", "far", json!({"uri": uri(other)}));
        await_true("the link has bound a queue at the new upstream", || {
            links(&cluster).iter().any(|it| {
                it["state"] == "running" && it["source"][0].as_str().unwrap().contains(&other.amqp().to_string())
            })
        });
    }
    publish_numbers(&mut confirming(others[1].client()), "events", "", 20..25);
    cluster.fail_over();
    make_room(&cluster);
    await_true("the old queues are gone", || [&remote, &others[0]].iter().all(|it| it.metric("queues") == Some(0)));
    await_ready(&mut cluster.client(), "orders", 25);
    assert_eq!(take_numbers(&mut cluster.client(), "orders"), Vec::from_iter(0..25));
    assert_eq!(others[1].metric("queues"), Some(1));
}

#[test]
fn a_link_that_is_set_again_while_it_drains_keeps_its_queue() {
    let (cluster, remote) = start_with_backlog();
    cluster.understudy(&["policy", "clear", "links"]).unwrap();
    cluster.brokers[cluster.primary()].await_log("is removed once its queue at the source is empty");
    set_policy(&cluster, "^events$", json!({"federation-upstream": "far"}));
    make_room(&cluster);
    let mut here = cluster.client();
    await_ready(&mut here, "orders", 20);
    await_link(&cluster, "events", "running");
    publish_numbers(&mut confirming(remote.client()), "events", "", 20..21);
    await_ready(&mut here, "orders", 21);
    assert_eq!(take_numbers(&mut here, "orders"), Vec::from_iter(0..21));
}

#[test]
fn the_queue_of_a_deleted_exchange_is_deleted_with_its_messages() {
    let (cluster, remote) = start_with_backlog();
    cluster.client().call(exchange::Delete { exchange: short("events"), ..Default::default() }).unwrap();
    await_true("the link and its queue are gone", || links(&cluster).is_empty() && remote.metric("queues") == Some(0));
}

#[test]
fn a_federated_queue_with_a_limit_drops_nothing() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let mut there = confirming(remote.client());
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^x-", json!({"federation-upstream": "far"}));
    for (limit, value) in [("x-max-length", 5_i32), ("x-max-length-bytes", 12)] {
        let mut here = cluster.client();
        there.declare(limit).unwrap();
        publish_numbers(&mut there, "", limit, 0..120);
        here.declare_with(limit, FieldTable::new().with(limit, value)).unwrap();
        here.consume(limit, 3).unwrap();
        let mut numbers: Vec<u32> = (0..120).map(|_| receive(&mut here).parse().unwrap()).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..120), "{limit}");
    }
}

#[test]
fn a_federated_queue_with_a_ttl_pulls_no_more_than_its_consumers_have_room_for() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let (mut here, mut there) = (cluster.client(), confirming(remote.client()));
    there.declare("jobs").unwrap();
    publish_numbers(&mut there, "", "jobs", 0..400);
    here.declare_with("jobs", FieldTable::new().with("x-message-ttl", 300_i32)).unwrap();
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^jobs$", json!({"federation-upstream": "far"}));
    here.consume("jobs", 50).unwrap();
    let mut numbers: Vec<u32> = (0..150).map(|_| receive(&mut here).parse().unwrap()).collect();
    // The consumer is busy for longer than the TTL.
    std::thread::sleep(std::time::Duration::from_secs(1));
    numbers.extend((150..400).map(|_| receive(&mut here).parse::<u32>().unwrap()));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..400));
}

#[test]
fn a_message_above_a_federated_queues_byte_limit_reaches_its_idle_consumer() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let (mut here, mut there, large) = (cluster.client(), confirming(remote.client()), "x".repeat(2000));
    there.declare("jobs").unwrap();
    there.publish_confirmed("jobs", large.clone()).unwrap();
    here.declare_with("jobs", FieldTable::new().with("x-max-length-bytes", 1000_i32)).unwrap();
    here.consume("jobs", 1).unwrap();
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^jobs$", json!({"federation-upstream": "far"}));
    assert_eq!(receive(&mut here), large);
}

#[test]
fn a_federated_queue_takes_nothing_to_expire_behind_a_busy_consumer() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let (mut here, mut there) = (cluster.client(), confirming(remote.client()));
    there.declare("jobs").unwrap();
    publish_numbers(&mut there, "", "jobs", 0..200);
    here.declare_with("jobs", FieldTable::new().with("x-message-ttl", 0_i32)).unwrap();
    here.consume("jobs", 1).unwrap();
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^jobs$", json!({"federation-upstream": "far"}));
    here.next_delivery(Instant::now() + PATIENCE).expect("a delivery");
    await_true("the link has cancelled its consumer", || there.declare("jobs").unwrap().consumer_count == 0);
    // The link may take another one before the consumer has the first.
    assert!(ready(&mut there, "jobs") >= 190);
}

#[test]
fn a_changed_uri_removes_the_queue_at_the_old_upstream_only_if_that_is_another_broker() {
    let (cluster, remote) = start_with_backlog();
    let (other, mut here) = (Cluster::start(), cluster.client());
    let set_uri = |at: usize| {
        set(&cluster, "federation-upstream", "far", json!({"uri": format!("amqp://{}", other.addresses()[at])}));
    };
    set_uri(0);
    await_true("the link has connected to the new upstream", || lists(&other, "queue", "federation: "));
    make_room(&cluster);
    await_true("the old queue is gone", || remote.metric("queues") == Some(0));
    assert_eq!(take_numbers(&mut here, "orders"), Vec::from_iter(0..20));

    set_uri(1);
    cluster.brokers[cluster.primary()].await_log("has a new address for the same source");
    await_link(&cluster, "events", "running");
    publish_numbers(&mut confirming(other.client()), "events", "", 0..1);
    await_ready(&mut here, "orders", 1);
}

#[test]
fn a_message_that_returns_to_a_deduplicating_federated_queue_is_kept() {
    let clusters = [Cluster::start(), Cluster::start()];
    for (at, cluster) in clusters.iter().enumerate() {
        let arguments = FieldTable::new().with("x-message-deduplication", true).with("x-cache-size", 100_i32);
        cluster.client().declare_with("jobs", arguments).unwrap();
        set(
            cluster,
            "federation-upstream",
            "other",
            json!({"uri": format!("amqp://{}", clusters[1 - at].addresses()[0])}),
        );
        set_policy(cluster, "^jobs$", json!({"federation-upstream": "other"}));
    }
    let mut publisher = confirming(clusters[0].client());
    publisher.publish_as("jobs", with_header("x-deduplication-header", "key"), "only copy");
    publisher.await_confirms().unwrap();
    for at in [1, 0, 1] {
        let mut worker = clusters[at].client();
        worker.consume("jobs", 1).unwrap();
        assert!(worker.next_delivery(Instant::now() + PATIENCE).is_some(), "it has not reached cluster {at}");
        worker.close();
    }
}

#[test]
fn links_bind_again_to_an_exchange_that_was_deleted_and_declared() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let (mut here, mut there) = (cluster.client(), confirming(remote.client()));
    [&mut here, &mut there].into_iter().for_each(|client| declare_exchange(client, "events", "fanout"));
    here.declare("federated").unwrap();
    bind(&mut here, "federated", "events", "");
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^events$", json!({"federation-upstream": "far"}));
    let shovel =
        json!({"src-uri": uri(&remote), "src-exchange": "events", "dest-uri": "amqp://", "dest-queue": "shovelled"});
    set(&cluster, "shovel", "s", shovel);
    ["events", "s"].into_iter().for_each(|name| _ = await_link(&cluster, name, "running"));
    there.call(exchange::Delete { exchange: short("events"), ..Default::default() }).unwrap();
    declare_exchange(&mut there, "events", "fanout");
    await_true("messages arrive again", || {
        publish_numbers(&mut there, "events", "", 0..1);
        ["federated", "shovelled"].iter().all(|queue| ready(&mut here, queue) > 0)
    });
}

#[test]
fn a_link_whose_window_is_full_still_makes_new_bindings() {
    let (cluster, remote) = (Cluster::start(), Cluster::start());
    let (mut here, mut there) = (cluster.client(), confirming(remote.client()));
    declare_exchange(&mut here, "events", "direct");
    ["full", "open"].into_iter().for_each(|queue| _ = here.declare(queue).unwrap());
    bind(&mut here, "full", "events", "large");
    fill(&cluster, "full");
    set(
        &cluster,
        "federation-upstream",
        "far",
        json!({"uri": format!("amqp://{}", remote.addresses()[0]), "reconnect-delay": 60}),
    );
    set_policy(&cluster, "^events$", json!({"federation-upstream": "far"}));
    await_link(&cluster, "events", "running");
    (0..20).for_each(|_| there.publish_to("events", "large", vec![0; 1 << 20]));
    there.await_confirms().unwrap();
    await_true("the link holds 16 MiB", || links(&cluster)[0]["unacknowledged"].as_u64() >= Some(16));
    for key in ["key-1", "key-2", "key-3"] {
        bind(&mut here, "open", "events", key);
        await_true("the upstream has the binding", || lists(&remote, "binding", key));
    }
}
