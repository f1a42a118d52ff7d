//! The data promise: the three data directories and the Lease that a released build left after `kill -9` open with all their
//! contents, and so does its backup file. A committed archive is never regenerated; each release adds its own.

mod group;
mod jms;
mod version_4;
mod version_5;
mod version_6;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use understudy_protocol::{BasicProperties, ClientConfig, FieldTable, FieldValue, exchange, queue, tx};
use understudy_record::version::ClusterVersion;

use super::{files, patient, resumptions, small};
use crate::harness::{Client, Cluster, Dev, Places, await_true, short, understudy};

/// Each release's archive, and its cluster version.
const ARCHIVES: [(&str, u32); 4] =
    [("store-2ebd1e9", 3), ("store-9e7eba4", 4), ("store-6f235de", 5), ("store-40c16a4", 6)];

/// In the archives from cluster version 4 on.
const BACKUP_FILE: &str = "cluster.backup";

/// Two virtual hosts with the same contents. One is recovered from a checkpoint, the other from the log after it.
const CHECKPOINTED: &str = "checkpointed";
const LOGGED: &str = "logged";

const ORDERS: u64 = 20;
/// The first orders are acknowledged, the next is dead-lettered, and the one after it is requeued.
const ACKNOWLEDGED: u64 = 5;
const REJECTED: u64 = ACKNOWLEDGED;
const REQUEUED: u64 = REJECTED + 1;

#[test]
fn every_replica_of_a_released_store_has_all_its_contents() {
    for ((name, version), replica) in ARCHIVES.into_iter().flat_map(|it| (0..3).map(move |replica| (it, replica))) {
        let cluster = start_on(name, &[0, 1, 2]);
        let primary = cluster.primary();
        if primary != replica {
            cluster.brokers[primary].hand_over(cluster.lease().unwrap().epoch, &cluster.name(replica)).unwrap();
            assert_eq!(cluster.await_other_primary(primary), replica);
        }
        cluster.await_all_in_sync();

        check_contents(&cluster, version);

        // A full resync would hide a store that could not be read.
        let resumed: Vec<String> = cluster.brokers.iter().flat_map(resumptions).collect();
        assert!(resumed.len() >= 2 && resumed.iter().all(|how| how == "After"), "{resumed:?}");
    }
}

/// The missing replica cannot show whether it runs an older build, and the election raises the version without it.
#[test]
fn a_released_store_opens_with_one_replica_missing() {
    std::thread::scope(|scope| {
        for ((name, version), present) in ARCHIVES.into_iter().zip([[1, 2], [0, 2], [0, 1], [1, 2]]) {
            scope.spawn(move || check_contents(&start_on(name, &present), version));
        }
    });
}

#[test]
fn a_released_backup_file_restores_all_its_contents() {
    for (name, version) in ARCHIVES.into_iter().filter(|(_, version)| *version >= 4) {
        let (_places, root) = (Places::take(2), tempfile::tempdir().unwrap());
        tar(root.path(), &["-xzf", &archive(name), BACKUP_FILE, "definitions.json"]);
        let file = root.path().join(BACKUP_FILE);
        understudy(&["backup", "verify", file.to_str().unwrap()]).unwrap();
        let restored = Dev::start(&root.path().join("restored"), &["--restore", file.to_str().unwrap()]);
        let address = restored.await_ready()[0];
        check_definitions(root.path(), &understudy(&["definitions", "export", "--dir", restored.dir()]).unwrap());
        for vhost in [CHECKPOINTED, LOGGED] {
            check_delivery_count(restored.dir(), vhost);
            let mut client = connect_to(address, vhost);
            check_messages(&mut client);
            version_4::check(&mut client);
            assert_eq!(drain(&mut client, "marked"), ["delivered", "undelivered"]);
            if version >= 5 {
                version_5::check(address, vhost);
            }
            if version >= 6 {
                version_6::check(address, vhost, restored.dir());
            }
        }
    }
}

fn start_on(name: &str, replicas: &[usize]) -> Cluster {
    Cluster::start_only(replicas, |settings| {
        patient(settings);
        if !settings.data.exists() {
            tar(settings.data.parent().unwrap(), &["-xzf", &archive(name)]);
        }
    })
}

fn check_contents(cluster: &Cluster, version: u32) {
    assert_eq!(cluster.lease().unwrap().version, u64::from(ClusterVersion::NEWEST.0));
    let primary = cluster.brokers[cluster.primary()].amqp();
    check_definitions(cluster.root.path(), &cluster.understudy(&["definitions", "export"]).unwrap());
    for vhost in [CHECKPOINTED, LOGGED] {
        check_delivery_count(cluster.root.path().to_str().unwrap(), vhost);
        let mut client = connect(cluster, vhost);
        check_messages(&mut client);
        if version >= 4 {
            version_4::check(&mut client);
            version_4::check_marks(&mut client);
        }
        if version >= 5 {
            version_5::check(primary, vhost);
        }
        if version >= 6 {
            version_6::check(primary, vhost, cluster.root.path().to_str().unwrap());
        }
    }
}

fn archive(name: &str) -> String {
    format!("{}/tests/it/data/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"))
}

/// `root` has the release's export.
fn check_definitions(root: &Path, current: &str) {
    let released = std::fs::read_to_string(root.join("definitions.json")).unwrap();
    let [mut released, current] = [&released, current].map(|text| text.parse::<Value>().unwrap());
    // Releases before 0.2.0 exported Argon2id hashes as they are stored, which RabbitMQ refuses.
    for hash in released["users"].as_array_mut().unwrap().iter_mut().map(|user| &mut user["password_hash"]) {
        if let Some(stored) = hash.as_str().filter(|text| text.starts_with("$argon2id")) {
            *hash = STANDARD.encode(stored).into();
        }
    }
    for (kind, entries) in released.as_object().unwrap().iter().filter(|(_, entries)| entries.is_array()) {
        assert!(extends(&current[kind], entries), "{kind}: {entries} became {}", current[kind]);
    }
}

/// Equality, except that objects in `current` may have more fields.
fn extends(current: &Value, released: &Value) -> bool {
    match (current, released) {
        (Value::Object(_), Value::Object(old)) => old.iter().all(|(key, value)| extends(&current[key], value)),
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| extends(new, old))
        }
        _ => current == released,
    }
}

/// The oldest message was requeued once. A classic queue does not tell its consumers that.
fn check_delivery_count(dir: &str, vhost: &str) {
    let page = understudy(&["queue", "peek", "orders", "--vhost", vhost, "--json", "--dir", dir]).unwrap();
    assert_eq!(page.parse::<Value>().unwrap()["items"][0]["delivery_count"], 1, "{page}");
}

fn check_messages(client: &mut Client) {
    for number in REQUEUED..ORDERS {
        let message = client.get("orders", true).unwrap();
        assert_eq!(message.body.to_contiguous(), order(number));
        assert_eq!((message.exchange, message.routing_key), (short("events"), short("order.new")));
        let properties = message.properties.decode();
        let headers = properties.headers.clone().unwrap();
        assert_eq!(headers.get("tenant").and_then(FieldValue::as_str), Some("north"));
        assert_eq!(properties, BasicProperties { headers: Some(headers), ..order_properties(number) });
    }
    assert!(client.get("orders", true).is_none());
    assert_eq!(drain(client, "dead"), [order(REJECTED)]);
    assert_eq!(drain(client, "priorities"), ["5", "3", "1"]);
    assert_eq!(drain(client, "transactions"), ["committed 1", "committed 2"]);
    assert_eq!(drain(client, "purged"), ["after the purge"]);
    assert!(drain(client, "large") == [large_body()], "the large message differs");

    client.select_confirms();
    publish_with_key(client, "old key");
    publish_with_key(client, "new key");
    client.publish_to("events", "order.new", "routed");
    client.await_confirms().unwrap();
    assert_eq!(drain(client, "deduplicated"), ["new key"]);
    assert_eq!(drain(client, "orders"), ["routed"]);
}

#[test]
#[ignore = "writes the archive RELEASED_ARCHIVE with the programs in TEST_BIN_DIR; run once per release"]
fn write_archive() {
    let (archive, _) = (variable("RELEASED_ARCHIVE"), variable("TEST_BIN_DIR"));
    let mut cluster = Cluster::start_with(|settings| {
        patient(settings);
        small(settings);
    });
    write_vhost(&cluster, CHECKPOINTED);
    let _holder = version_4::write(&cluster, CHECKPOINTED);
    let mut client = cluster.client();
    client.select_confirms();
    let segments: Vec<_> = cluster.brokers.iter().map(|broker| files(&broker.settings.data, "log-")).collect();
    client.declare("traffic").unwrap();
    await_true("every replica has compacted its latest segment", || {
        client.publish_confirmed("traffic", vec![0; 50_000]).unwrap();
        client.purge("traffic").unwrap();
        cluster.brokers.iter().zip(&segments).all(|(broker, segments)| {
            let data = &broker.settings.data;
            !files(data, "kept-").is_empty() && !data.join(segments.last().unwrap()).exists()
        })
    });
    client.delete("traffic").unwrap();

    // With the default sizes there is no further checkpoint.
    for replica in 0..3 {
        cluster.brokers[replica].settings.extra.clear();
        cluster.brokers[replica].restart();
        cluster.await_all_in_sync();
    }
    write_vhost(&cluster, LOGGED);
    let _holder = version_4::write(&cluster, LOGGED);
    cluster.understudy(&["backup", "create", cluster.root.path().join(BACKUP_FILE).to_str().unwrap()]).unwrap();
    let definitions = cluster.understudy(&["definitions", "export"]).unwrap();
    std::fs::write(cluster.root.path().join("definitions.json"), definitions).unwrap();

    cluster.brokers.iter().for_each(|broker| broker.freeze());
    cluster.brokers.iter_mut().for_each(|broker| broker.kill());
    let files = ["test-0", "test-1", "test-2", "lease", "definitions.json", BACKUP_FILE];
    tar(cluster.root.path(), &[&["-czf", &archive][..], &files].concat());
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("set {name} to an absolute path"))
}

fn write_vhost(cluster: &Cluster, vhost: &'static str) {
    cluster.understudy(&["vhost", "add", vhost]).unwrap();
    cluster.understudy_with(&["user", "add", vhost, "--tag", "monitoring"], "secret\n").unwrap();
    let dead_letters = r#"{"dead-letter-exchange": "", "dead-letter-routing-key": "dead"}"#;
    for command in [
        &["permission", "set", vhost, ".*", ".*", ".*"][..],
        &["permission", "set", vhost, "^order", ".*", "--topic", "events"],
        &["limit", "set", "max-queues", "50"],
        &["policy", "set", "dead-letters", "^orders$", dead_letters, "--apply-to", "queues"],
    ] {
        cluster.understudy(&[command, &["--vhost", vhost]].concat()).unwrap();
    }
    let mut client = connect(cluster, vhost);
    write_topology(&mut client);
    write_messages(&mut client);

    let mut client = connect(cluster, vhost);
    client.call(tx::Select {}).unwrap();
    client.publish("transactions", "rolled back");
    client.call(tx::Rollback {}).unwrap();
    client.publish("transactions", "committed 1");
    client.publish("transactions", "committed 2");
    client.call(tx::Commit {}).unwrap();

    let (address, dir) = (cluster.brokers[cluster.primary()].amqp(), cluster.root.path().to_str().unwrap());
    version_5::write(address, vhost, dir);
    version_6::write(address, vhost, dir);
}

fn write_topology(client: &mut Client) {
    for name in ["orders", "dead", "transactions", "purged", "large", "deleted"] {
        client.declare(name).unwrap();
    }
    client.delete("deleted").unwrap();
    client.declare_with("priorities", FieldTable::new().with("x-max-priority", 5_i64)).unwrap();
    let deduplication = FieldTable::new().with("x-message-deduplication", true).with("x-cache-size", 10_i64);
    client.declare_with("deduplicated", deduplication).unwrap();
    let (exchange, kind, routing_key) = (short("events"), short("topic"), short("order.*"));
    client.call(exchange::Declare { exchange: exchange.clone(), kind, durable: true, ..Default::default() }).unwrap();
    client.call(queue::Bind { queue: short("orders"), exchange, routing_key, ..Default::default() }).unwrap();
}

fn write_messages(client: &mut Client) {
    client.select_confirms();
    client.publish("large", large_body());
    for number in 0..ORDERS {
        client.publish_to_as("events", "order.new", order_properties(number), order(number));
    }
    for priority in [1, 5, 3] {
        let properties = BasicProperties { priority: Some(priority), ..persistent() };
        client.publish_as("priorities", properties, priority.to_string());
    }
    publish_with_key(client, "old key");
    client.publish_confirmed("purged", "before the purge").unwrap();

    assert_eq!(drain(client, "deduplicated"), ["old key"]);
    for number in 0..=REQUEUED {
        let tag = client.get("orders", false).unwrap().delivery_tag;
        match number {
            ..ACKNOWLEDGED => client.ack(tag, false),
            _ => client.nack(tag, number == REQUEUED),
        }
    }
    assert_eq!(client.purge("purged").unwrap(), 1);
    client.publish_confirmed("purged", "after the purge").unwrap();
}

fn connect(cluster: &Cluster, vhost: &str) -> Client {
    connect_to(cluster.brokers[cluster.primary()].amqp(), vhost)
}

/// Logs in as the stored user that is named after the virtual host.
fn connect_to(address: SocketAddr, vhost: &str) -> Client {
    let (user, password, virtual_host) = (vhost.into(), "secret".into(), vhost.into());
    let config = ClientConfig { user, password, virtual_host, ..Default::default() };
    Client::connect(address, config).unwrap()
}

fn drain(client: &mut Client, queue: &str) -> Vec<String> {
    let messages = std::iter::from_fn(|| client.get(queue, true));
    messages.map(|message| String::from_utf8(message.body.to_contiguous().to_vec()).unwrap()).collect()
}

fn publish_with_key(client: &mut Client, key: &'static str) {
    let headers = Some(FieldTable::new().with("x-deduplication-header", key));
    client.publish_as("deduplicated", BasicProperties { headers, ..persistent() }, key);
}

fn order(number: u64) -> String {
    format!("order {number}")
}

fn order_properties(number: u64) -> BasicProperties {
    BasicProperties {
        content_type: Some(short("text/plain")),
        headers: Some(FieldTable::new().with("tenant", "north")),
        message_id: Some(short(&number.to_string())),
        timestamp: Some(1_700_000_000 + number),
        ..persistent()
    }
}

fn persistent() -> BasicProperties {
    BasicProperties { delivery_mode: Some(2), ..Default::default() }
}

/// Large enough to be split across records, and compressible.
fn large_body() -> String {
    ('a'..='z').map(|letter| letter.to_string().repeat(100_000)).collect()
}

fn tar(directory: &Path, arguments: &[&str]) {
    let status = Command::new("tar").current_dir(directory).args(arguments).status().unwrap();
    assert!(status.success(), "tar {arguments:?}: {status}");
}
