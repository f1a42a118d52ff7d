//! Streams as the source and the destination of links and proxies.

use understudy_protocol::discovery::LINK_CAPABILITY;
use understudy_protocol::{FieldValue, basic};

use super::*;

fn declare_stream(client: &mut Client, name: &str) {
    client.declare_with(name, FieldTable::new().with("x-queue-type", "stream")).unwrap();
}

/// The number of messages does not show that a shovel has acknowledged them.
fn await_stored(cluster: &Cluster, stream: &str, offsets: &[u32]) {
    await_true("the shovels' offsets are stored", || {
        let shown = cluster.understudy(&["queue", "show", stream, "--json"]).unwrap();
        let shown: Value = serde_json::from_str(&shown).unwrap();
        crate::management::http::column(&shown["stream"]["stored_offsets"], "offset") == json!(offsets)
    });
}

fn shovel(cluster: &Cluster, from: &str, to: &str, limit: Value) {
    let value = json!({
        "src-uri": "amqp://", "src-queue": from, "dest-uri": "amqp://", "dest-queue": to, "src-delete-after": limit,
    });
    set(cluster, "shovel", to, value);
}

#[test]
fn each_shovel_copies_a_whole_stream_once_through_a_pause_and_a_failover() {
    let mut cluster = Cluster::start();
    let mut client = confirming(cluster.client());
    ["log", "copy"].into_iter().for_each(|name| declare_stream(&mut client, name));
    publish_numbers(&mut client, "", "log", 0..10);
    shovel(&cluster, "log", "part", json!(4));
    await_stored(&cluster, "log", &[4]);
    await_true("the limited shovel is deleted", || links(&cluster).is_empty());
    shovel(&cluster, "log", "copy", json!("never"));
    await_stored(&cluster, "log", &[4, 10]);
    // A declaration commits the offsets that were logged before it.
    client.declare("out").unwrap();

    cluster.fail_over();
    let mut client = confirming(cluster.client());
    publish_numbers(&mut client, "", "log", 10..20);
    shovel(&cluster, "log", "part", json!("never"));
    shovel(&cluster, "copy", "out", json!("never"));
    await_stored(&cluster, "log", &[20, 20]);
    await_stored(&cluster, "copy", &[20]);
    for queue in ["part", "out"] {
        assert_eq!(take_numbers(&mut client, queue), Vec::from_iter(0..20), "{queue}");
    }
}

#[test]
fn a_shovel_continues_in_another_brokers_stream_unless_it_was_declared_again() {
    let (mut cluster, remote) = (Cluster::start(), Single::start());
    let mut there = confirming(remote.client());
    declare_stream(&mut there, "log");
    publish_numbers(&mut there, "", "log", 0..10);
    let foreign = super::destinations::hide(remote.amqp(), &[LINK_CAPABILITY, "cluster_id"]);
    let source = format!("amqp://guest:guest@{foreign}");
    set(
        &cluster,
        "shovel",
        "s",
        json!({"src-uri": source, "src-queue": "log", "dest-uri": "amqp://", "dest-queue": "copy"}),
    );
    await_forwarded(&cluster, 10);
    let mut client = confirming(cluster.client());
    // No listing shows the internal parameter.
    let mut search = std::process::Command::new("grep");
    search.args(["-rqF", r#""offset":10"#]).arg(cluster.root.path());
    await_true("the offset is logged", || search.status().unwrap().success());
    client.declare("committed").unwrap();
    assert_eq!(take_numbers(&mut client, "copy"), Vec::from_iter(0..10));
    cluster.fail_over();
    await_link(&cluster, "s", "running");
    publish_numbers(&mut there, "", "log", 10..12);
    await_true("the new messages are copied", || links(&cluster)[0]["forwarded"].as_u64() >= Some(2));
    let mut client = cluster.client();
    assert_eq!(take_numbers(&mut client, "copy"), [10, 11]);
    client.declare("committed too").unwrap();

    cluster.brokers.iter_mut().for_each(|broker| broker.kill());
    // The new stream has the same message at each offset, so only its age shows that it is new. AMQP's times are in seconds.
    let second = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let last_read = second();
    await_true("the next second begins", || second() > last_read);
    there.delete("log").unwrap();
    declare_stream(&mut there, "log");
    publish_numbers(&mut there, "", "log", 0..20);
    cluster.brokers.iter_mut().for_each(|broker| broker.restart());
    await_link(&cluster, "s", "running");
    let mut client = cluster.client();
    await_ready(&mut client, "copy", 20);
    assert_eq!(take_numbers(&mut client, "copy"), Vec::from_iter(0..20));
}

#[test]
fn an_offset_that_is_reset_while_its_shovel_is_away_makes_it_copy_everything_again() {
    let (mut cluster, remote) = (Cluster::start(), Single::start());
    let (mut client, mut there) = (cluster.client(), confirming(remote.client()));
    declare_stream(&mut there, "log");
    bind(&mut there, "log", "amq.direct", "unbound");
    publish_numbers(&mut there, "", "log", 0..50);
    publish_numbers(&mut there, "amq.direct", "unbound", 50..51);
    publish_numbers(&mut there, "", "log", 51..100);
    client.declare("out").unwrap();
    bind(&mut client, "out", "amq.topic", "log");
    // One message has no route, so the offset stays there, and the later ones keep their receipts.
    let value = json!({
        "src-uri": uri(&remote), "src-queue": "log", "src-consumer-args": {"x-stream-offset-name": "mine"},
        "dest-uri": "amqp://", "dest-exchange": "amq.topic",
    });
    set(&cluster, "shovel", "s", value);
    await_ready(&mut client, "out", 99);
    client.call(queue::Purge { queue: short("out"), ..Default::default() }).unwrap();

    cluster.brokers.iter_mut().for_each(|broker| broker.kill());
    let arguments =
        FieldTable::new().with("x-stream-offset-name", "mine").with("x-stream-automatic-offset-tracking", false);
    await_true("the offset is deleted", || {
        let mut admin = remote.client();
        admin.call(basic::Qos { prefetch_count: 1, ..Default::default() }).unwrap();
        admin.call(basic::Consume { queue: short("log"), arguments: arguments.clone(), ..Default::default() }).is_ok()
    });
    cluster.brokers.iter_mut().for_each(|broker| broker.restart());
    let mut client = cluster.client();
    bind(&mut client, "out", "amq.topic", "unbound");
    await_ready(&mut client, "out", 100);
    assert_eq!(take_numbers(&mut client, "out"), Vec::from_iter(0..100));
}

#[test]
fn links_that_cannot_keep_their_place_in_a_stream_say_so() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let (mut client, mut there) = (cluster.client(), confirming(remote.client()));
    declare_stream(&mut there, "fed.log");
    declare_stream(&mut client, "fed.local");
    client.declare("fed.log").unwrap();
    client.consume("fed.log", 1).unwrap();
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^fed", json!({"federation-upstream": "far"}));
    await_problem(&cluster, "invalid arg 'x-priority'");
    assert_eq!(links(&cluster).len(), 1, "a local stream is not federated");

    let tapping = json!({
        "src-uri": "amqp://", "src-exchange": "amq.topic", "src-queue-args": {"x-queue-type": "stream"},
        "dest-uri": "amqp://", "dest-queue": "out",
    });
    set(&cluster, "shovel", "tapping", tapping);
    await_problem(&cluster, "cannot be a stream");

    shovel(&cluster, "fed.local", "out", json!("queue-length"));
    await_problem(&cluster, "cannot be queue-length for a stream");
}

#[test]
fn a_policy_with_an_invalid_max_age_is_refused() {
    let refusal = Cluster::start().understudy(&["policy", "set", "age", "", r#"{"max-age": "7d"}"#]).unwrap_err();
    assert!(refusal.contains("is not a valid max age; use a positive whole number"), "{refusal}");
}

#[test]
fn a_deleted_stream_is_not_replaced_by_an_ordinary_queue() {
    let cluster = Cluster::start();
    let mut client = confirming(cluster.client());
    ["log", "copy"].into_iter().for_each(|name| declare_stream(&mut client, name));
    for (from, to) in [("log", "out"), ("in", "copy")] {
        shovel(&cluster, from, to, json!("never"));
        await_link(&cluster, to, "running");
    }
    ["log", "copy"].into_iter().for_each(|name| _ = client.delete(name).unwrap());
    publish_numbers(&mut client, "", "in", 0..1);
    for name in ["log", "copy"] {
        await_problem(&cluster, &format!("no queue '{name}' in vhost '/'; it was a stream"));
    }
    declare_stream(&mut client, "copy");
    client.declare("log").unwrap();
    publish_numbers(&mut client, "", "log", 0..1);
    await_problem(&cluster, "an ordinary queue has replaced the stream");
    await_ready(&mut client, "copy", 1);
    assert_eq!(ready(&mut client, "log"), 1);
}

#[test]
fn an_amqp10_shovel_continues_at_its_stored_offset_and_does_not_replace_the_stream() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    let (mut client, mut there) = (cluster.client(), confirming(remote.client()));
    declare_stream(&mut there, "log");
    client.declare("out").unwrap();
    let start = |limit: Value| {
        let value = json!({
            "src-protocol": "amqp10", "src-uri": uri(&remote), "src-address": "log", "src-delete-after": limit,
            "dest-uri": "amqp://", "dest-queue": "out",
        });
        set(&cluster, "shovel", "amqp10", value);
    };
    publish_numbers(&mut there, "", "log", 0..5);
    start(json!(3));
    await_ready(&mut client, "out", 3);
    await_true("the limited shovel is deleted", || links(&cluster).is_empty());
    publish_numbers(&mut there, "", "log", 5..10);
    start(json!("never"));
    await_ready(&mut client, "out", 10);
    assert_eq!(take_numbers(&mut client, "out"), Vec::from_iter(0..10));
    there.delete("log").unwrap();
    await_problem(&cluster, "the stream has been deleted; declare it again");
}

#[test]
fn a_start_may_be_a_byte_array() {
    let broker = Single::start();
    let mut client = confirming(broker.client());
    declare_stream(&mut client, "log");
    publish_numbers(&mut client, "", "log", 0..2);
    let arguments = FieldTable::new().with("x-stream-offset", FieldValue::Binary("last".into()));
    client.call(basic::Qos { prefetch_count: 1, ..Default::default() }).unwrap();
    client.call(basic::Consume { queue: short("log"), arguments, ..Default::default() }).unwrap();
    assert_eq!(receive(&mut client), "1");
}

#[test]
fn a_proxy_passes_offsets_on_and_a_federated_exchange_fills_a_stream() {
    let (cluster, remote) = (Cluster::start(), Single::start());
    set(&cluster, "federation-upstream", "far", json!({"uri": uri(&remote)}));
    set_policy(&cluster, "^far", json!({"proxy-upstream": "far"}));
    let (mut client, mut there) = (confirming(cluster.client()), confirming(remote.client()));
    declare_stream(&mut client, "far.log");
    publish_numbers(&mut client, "", "far.log", 0..5);
    for expected in ["2", "3"] {
        let arguments = FieldTable::new().with("x-stream-offset", 2_i64).with("x-stream-offset-name", "reader");
        let mut reader = cluster.client();
        reader.call(basic::Qos { prefetch_count: 1, ..Default::default() }).unwrap();
        reader.call(basic::Consume { queue: short("far.log"), arguments, ..Default::default() }).unwrap();
        assert_eq!(receive(&mut reader), expected);
        reader.close();
        await_true("the reader has left", || there.declare_as(passive("far.log")).unwrap().consumer_count == 0);
    }

    declare_exchange(&mut client, "events", "fanout");
    declare_stream(&mut client, "log");
    bind(&mut client, "log", "events", "");
    set_policy(&cluster, "^events", json!({"federation-upstream": "far"}));
    await_link(&cluster, "events", "running");
    publish_numbers(&mut there, "events", "", 0..5);
    await_ready(&mut client, "log", 5);
}
