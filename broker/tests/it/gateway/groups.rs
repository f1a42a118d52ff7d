//! Gateways in front of a group that `understudy dev` runs, and the commands for groups.

use std::net::SocketAddr;
use std::path::Path;

use rustix::process::{Pid, Signal};
use serde_json::Value;
use understudy_client::{Connection, ConsumeOptions, Event, Failover, Message, QueueOptions};
use understudy_protocol::{ClientConfig, ClientEnd, PROTOCOL_HEADER};

use super::{Gateway, assert_closed};
use crate::harness::raw::Raw;
use crate::harness::{Client, Dev, PATIENCE, Places, await_true, send_signal, understudy};

/// Three sets of two brokers.
const BROKERS: usize = 6;

struct Group {
    dev: Dev,
    ready: Value,
}

impl Group {
    fn start(dir: &Path, arguments: &[&str]) -> Self {
        let dev = Dev::start(dir, &[&["--gateway-port=0"], arguments].concat());
        Self { ready: dev.await_event("ready"), dev }
    }

    /// The gateway inside `dev`.
    fn gateway(&self) -> SocketAddr {
        self.ready["gateway"].as_str().unwrap().parse().unwrap()
    }

    fn brokers(&self, set: &str) -> impl Iterator<Item = &Value> {
        self.ready["brokers"].as_array().unwrap().iter().filter(move |broker| broker["set"] == set)
    }

    fn addresses(&self, set: &str) -> Vec<SocketAddr> {
        self.brokers(set).map(|broker| broker["amqp"].as_str().unwrap().parse().unwrap()).collect()
    }

    /// A gateway process that knows the first set and `sets`.
    fn start_gateway(&self, sets: &[&str]) -> Gateway {
        let flags =
            sets.iter().flat_map(|set| self.addresses(set).into_iter().map(move |at| format!("--set={set}={at}")));
        let flags = Vec::from_iter(flags);
        Gateway::start(&self.addresses("set-0"), &Vec::from_iter(flags.iter().map(String::as_str)))
    }

    fn run(&self, line: &str) -> Result<String, String> {
        understudy(&Vec::from_iter(line.split(' ').chain(["--dir", self.dev.dir()])))
    }

    /// One field of every set in the group's status.
    fn of_sets(&self, field: &str) -> Vec<Value> {
        let status: Value = serde_json::from_str(&self.run("group status --json").unwrap()).unwrap();
        status["sets"].as_array().unwrap().iter().map(|set| set[field].clone()).collect()
    }
}

fn signal(broker: &Value, signal: Signal) {
    send_signal(Pid::from_raw(broker["pid"].as_i64().unwrap().try_into().unwrap()).unwrap(), signal).unwrap();
}

fn connect(address: SocketAddr, vhost: &str) -> Result<Client, ClientEnd> {
    Client::connect(address, ClientConfig { virtual_host: vhost.into(), heartbeat_seconds: 0, ..Default::default() })
}

#[track_caller]
fn publish(address: SocketAddr, vhost: &str, body: &'static str) -> Client {
    let mut client = connect(address, vhost).unwrap().publishing_to("work");
    client.publish_confirmed("work", body).unwrap();
    client
}

/// Removes and returns the messages.
#[track_caller]
fn take_all(address: SocketAddr, vhost: &str) -> Vec<String> {
    let mut client = connect(address, vhost).unwrap();
    let bodies = std::iter::from_fn(|| client.get("work", true));
    let bodies = bodies.map(|message| String::from_utf8(message.body.to_contiguous().to_vec()).unwrap()).collect();
    client.close();
    bodies
}

#[test]
fn clients_reach_their_virtual_hosts_while_other_sets_fail() {
    let (_places, dir) = (Places::take(BROKERS), tempfile::tempdir().unwrap());
    let group = Group::start(dir.path(), &["--sets=3", "--place=^eu=set-1", "--place=^us=set-2", "--spread=^jobs$"]);
    let gateway = group.start_gateway(&["set-1", "set-2"]);
    for vhost in ["eu", "us", "jobs"] {
        group.run(&format!("vhost add {vhost}")).unwrap();
    }
    for (vhost, set) in [("eu", "set-1"), ("us", "set-2")] {
        (0..3).for_each(|_| publish(gateway.address, vhost, "routed").close());
        assert_eq!(take_all(group.addresses(set)[0], vhost), ["routed"; 3]);
    }
    assert!(gateway.metric("redirects_total") >= 2);
    for _ in 0..3 {
        assert_closed(&connect(gateway.address, "missing").err().unwrap(), 530, "not found");
    }
    let mut raw = Raw::connect(gateway.address);
    raw.send(&PROTOCOL_HEADER);
    assert!(!raw.start().server_properties.contains("group"));

    let spread = Vec::from_iter((0..6).map(|_| connect(gateway.address, "jobs").unwrap()));
    await_true("each set has two connections", || group.of_sets("connections") == [2, 2, 2]);
    spread.into_iter().for_each(Client::close);

    for (sets, text) in [(&[][..], "set 'set-2' serves vhost 'us'"), (&["set-1"], "no address for set 'set-2'")] {
        assert_closed(&connect(group.start_gateway(sets).address, "us").err().unwrap(), 530, text);
    }

    let mut client = publish(gateway.address, "eu", "before");
    signal(group.brokers("set-1").find(|broker| broker["role"] == "primary").unwrap(), Signal::KILL);
    client.publish_confirmed("work", "after").unwrap();
    assert_eq!(take_all(gateway.address, "eu"), ["before", "after"]);

    group.brokers("set-0").for_each(|broker| signal(broker, Signal::STOP));
    let late = group.start_gateway(&["set-1", "set-2"]);
    for address in [gateway.address, late.address] {
        (0..3).for_each(|_| publish(address, "us", "routed").close());
        assert_eq!(take_all(address, "us"), ["routed"; 3]);
    }
    // This gateway knows the first set only by its name.
    group.brokers("set-0").for_each(|broker| signal(broker, Signal::CONT));
    publish(late.address, "/", "first").close();
}

#[test]
fn a_full_set_refuses_only_its_own_clients() {
    let (_places, dir) = (Places::take(4), tempfile::tempdir().unwrap());
    let group = Group::start(dir.path(), &["--sets=2", "--place=^eu$=set-1", "--broker-arg=--max-connections=8"]);
    group.run("vhost add eu").unwrap();
    let _clients = Vec::from_iter((0..8).map(|_| connect(group.gateway(), "eu").unwrap()));
    // Every other login is at the full set.
    (0..4).for_each(|_| connect(group.gateway(), "/").unwrap().close());
    assert_closed(&connect(group.gateway(), "eu").err().unwrap(), 530, "node connection limit");
}

#[test]
fn a_move_closes_direct_clients_and_the_gateway_follows_it() {
    let (_places, dir) = (Places::take(4), tempfile::tempdir().unwrap());
    let group = Group::start(dir.path(), &["--sets=2", "--place=^shop$=set-1", "--place=^other$=set-1"]);
    group.run("vhost add shop").unwrap();
    group.run("vhost add other").unwrap();
    let mut bystander = publish(group.gateway(), "other", "stays");
    for (to, from) in [("set-0", "set-1"), ("set-1", "set-0")] {
        // The second connection finds the set in the cache.
        publish(group.gateway(), "shop", "1").close();
        let mut client = publish(group.gateway(), "shop", "2");
        let mut direct = connect(group.addresses(from)[0], "shop").unwrap();
        assert!(direct.get("work", false).is_some());
        let moved = group.run(&format!("vhost move shop --to {to}")).unwrap();
        assert_eq!(moved, format!("virtual host 'shop' is served by {to}\n"));
        assert_closed(&direct.await_ended(), 320, "is moving");
        client.publish_confirmed("work", "3").unwrap();
        client.close();
        assert_closed(&connect(group.addresses(from)[0], "shop").err().unwrap(), 530, to);
        assert_eq!(take_all(group.addresses(to)[0], "shop"), ["1", "2", "3"]);
    }
    bystander.publish_confirmed("work", "stays").unwrap();
    assert!(group.run("vhost move shop --to set-7").unwrap_err().contains("set-7"));
    assert!(group.run("vhost move none --to set-0").unwrap_err().contains("no virtual host 'none'"));
    assert!(group.run("vhost spread shop").is_err(), "it has a queue");

    assert_eq!(group.run("group drain set-1").unwrap(), "set-1 is drained\n");
    assert_eq!(take_all(group.addresses("set-0")[0], "other"), ["stays"; 2]);
    group.run("group drain set-1 --cancel").unwrap();
    await_true("both sets are active", || group.of_sets("state") == ["active"; 2]);
}

#[test]
fn the_library_finds_the_owner_and_follows_a_move() {
    let (_places, dir) = (Places::take(4), tempfile::tempdir().unwrap());
    let group = Group::start(dir.path(), &["--sets=2", "--place=^shop$=set-1"]);
    group.run("vhost add shop").unwrap();
    let broker = |set, is_primary| group.brokers(set).find(|it| (it["role"] == "primary") == is_primary).unwrap();
    let through = |brokers: &[&Value]| {
        let hosts = brokers.iter().map(|broker| broker["amqp"].as_str().unwrap());
        Connection::builder().hosts(hosts).virtual_host("shop").connect_timeout(PATIENCE)
    };
    let test = async {
        let refusal = through(&[broker("set-0", true)]).connect().await.err().unwrap().to_string();
        assert!(refusal.contains("no address for set 'set-1'"), "{refusal}");

        // One broker of each set, of which the owner's is a backup.
        let builder = through(&[broker("set-0", true), broker("set-1", false)]);
        let automatic = builder.clone().failover(Failover::Automatic).connect().await.unwrap();
        let (mut events, channel) = (automatic.events(), automatic.channel().await.unwrap());
        channel.queue_declare("work", QueueOptions::durable()).await.unwrap();
        let mut consumer = channel.consume("work", ConsumeOptions::default()).await.unwrap();
        let transparent = builder.connect().await.unwrap();
        let publisher = transparent.channel().await.unwrap();
        publisher.confirm_select().await.unwrap();

        group.run("vhost move shop --to set-0").unwrap();
        while !matches!(events.recv().await.unwrap(), Event::Recovered) {}

        // The only listed broker of the new owner fails. The other set must not be taken for its successor.
        signal(broker("set-0", true), Signal::KILL);
        assert!(publisher.publish("", "work", Message::new("moved")).await.unwrap().await.unwrap().is_ack());
        assert_eq!(&consumer.recv().await.unwrap().unwrap().body()[..], b"moved");
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(2 * PATIENCE, test).await.expect("the test did not finish") });
}

#[test]
fn dev_turns_a_cluster_into_a_group_and_adds_and_removes_sets() {
    let (_places, dir) = (Places::take(BROKERS), tempfile::tempdir().unwrap());
    let standalone = Group::start(dir.path(), &[]);
    publish(standalone.gateway(), "/", "old").close();
    assert!(standalone.run("group status").unwrap_err().contains("not in a group"));
    drop(standalone);

    let two = Group::start(dir.path(), &["--sets=2"]);
    assert_eq!(two.of_sets("state"), ["active"; 2]);
    two.run("vhost move / --to set-1").unwrap();
    drop(two);

    let three = Group::start(dir.path(), &["--sets=3", "--place=^new$=set-2"]);
    three.run("vhost add new").unwrap();
    publish(three.gateway(), "new", "new").close();
    let status = understudy(&["status", "--dir", dir.path().join("sets/set-2").to_str().unwrap()]).unwrap();
    assert!(status.contains("Set set-2 of group dev"), "{status}");
    drop(three);

    let one = Group::start(dir.path(), &["--sets=1"]);
    assert_eq!([(); 2].map(|()| one.dev.await_event("removed")["set"].clone()), ["set-1", "set-2"]);
    assert_eq!(std::fs::read_dir(dir.path().join("sets")).unwrap().count(), 0);
    drop(one);

    let kept = Group::start(dir.path(), &[]);
    assert_eq!(kept.of_sets("name"), ["set-0"]);
    assert_eq!(take_all(kept.gateway(), "/"), ["old"]);
    assert_eq!(take_all(kept.gateway(), "new"), ["new"]);
}
