//! A backup without a log catches up from the primary while publishing continues, and can then replace it.

use std::collections::BTreeSet;

use crate::harness::{Broker, Client, Cluster, Load, await_some, await_true, drain_numbers};

#[test]
fn a_backup_whose_disk_was_lost_catches_up_under_load_and_has_everything() {
    let mut cluster = Cluster::start();
    let mut client = cluster.client().publishing_to("old");
    (0..3000_u64).for_each(|number| client.publish("old", number.to_string()));
    client.await_confirms().unwrap();
    let load = Load::start(cluster.addresses(), "work");
    load.await_more(100);
    let [backup, other] = cluster.backups();
    cluster.brokers[backup].restart_empty();
    cluster.await_all_in_sync();
    assert!(cluster.brokers[backup].log().contains("resume="), "it followed");
    load.await_more(100);

    // Kill the other replicas to show that this one has every message. The backup is killed first, so that it cannot be
    // elected.
    cluster.brokers[other].kill();
    let primary = cluster.primary();
    cluster.await_set(&[primary, backup]);
    load.await_more(50);
    cluster.brokers[primary].kill();
    assert_eq!(cluster.await_other_primary(primary), backup);
    cluster.brokers[other].restart();
    load.await_more(50);
    let published = load.stop();
    let mut client = Client::guest(cluster.brokers[backup].amqp());
    published.check(&drain_numbers(&mut client, "work"));
    assert_eq!(drain_numbers(&mut client, "old"), (0..3000).collect::<BTreeSet<u64>>());
    assert_eq!(
        published.closed.len(),
        1,
        "publishing was disturbed by more than the primary's death: {:?}",
        published.closed
    );
}

#[test]
fn a_backup_that_returns_at_once_with_a_new_disk_replaces_its_old_store_in_the_set() {
    let mut cluster = Cluster::start();
    let [backup, _] = cluster.backups();
    let primary = cluster.primary();
    let mut client = cluster.client().publishing_to("work");
    let store = |cluster: &Cluster| {
        let lease = std::fs::read_to_string(cluster.lease_file()).unwrap();
        let at = lease.rfind(&format!("\"{}/", cluster.name(backup))).expect("the backup is in the set");
        lease[at..].lines().next().unwrap().to_owned()
    };
    // Removing the old store races with adding the new one, so repeat the test.
    for _ in 0..4 {
        let old = store(&cluster);
        cluster.brokers[backup].restart_empty();
        cluster.brokers[backup].await_ready();
        cluster.await_all_in_sync();
        assert_ne!(store(&cluster), old, "it is in the set as what it is no longer");
        client.publish_confirmed("work", "1").unwrap();
        assert_eq!(cluster.primary(), primary);
    }
}

#[test]
fn a_message_of_20_mb_is_on_every_replica_also_through_a_catch_up() {
    let mut cluster = Cluster::start();
    let body: Vec<u8> = (0..20 << 20).map(|at: u32| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut client = cluster.client().publishing_to("large");
    client.publish_confirmed("large", body.clone()).unwrap();
    let [backup, other] = cluster.backups();
    cluster.brokers[backup].restart_empty();
    cluster.await_all_in_sync();
    let primary = cluster.primary();
    cluster.brokers[other].kill();
    cluster.await_set(&[primary, backup]);
    cluster.brokers[primary].kill();
    assert_eq!(cluster.await_other_primary(primary), backup);
    let mut client = Client::guest(cluster.brokers[backup].amqp());
    let got = client.get("large", true).expect("it is there");
    assert!(got.body.to_contiguous() == body, "{} octets came", got.body.len());
}

#[test]
fn many_small_queues_are_caught_up_with_their_messages() {
    const COUNT: usize = 600;
    // Without a memory budget the messages are read from the log.
    let mut cluster = Cluster::start_with(|settings| {
        settings.extra.extend(["--resume-records=0".into(), "--memory-budget=0".into()]);
    });
    let mut client = cluster.client();
    client.select_confirms();
    (0..COUNT).for_each(|number| {
        client.declare_no_wait(&format!("q{number}"));
        client.publish(&format!("q{number}"), number.to_string());
    });
    client.await_confirms().unwrap();
    let ([backup, _], primary) = (cluster.backups(), cluster.primary());
    cluster.brokers[backup].restart_empty();
    cluster.await_all_in_sync();
    let log = cluster.brokers[primary].log();
    assert!(log.contains(&format!("queues={COUNT}")), "the backup got no snapshot:\n{log}");

    cluster.brokers[primary].hand_over(cluster.lease().unwrap().epoch, &cluster.name(backup)).unwrap();
    cluster.brokers[backup].await_metric("messages_ready", COUNT as u64);
    let mut client = Client::guest(cluster.brokers[backup].amqp());
    for number in (0..COUNT).step_by(73) {
        assert_eq!(drain(&mut client, &format!("q{number}")), [number]);
    }
}

const QUEUES: [&str; 4] = ["a", "b", "c", "d"];

/// Messages per queue in the tests below. They total 4 MiB, so a catch-up at 1 MiB/s takes a few seconds.
const MESSAGES: usize = 64;
const MESSAGE_BYTES: usize = 16 << 10;

/// A replica with an empty disk gets a snapshot, because the log has far more records than there are messages.
fn slow_catch_ups() -> Cluster {
    let cluster = Cluster::start_with(|settings| {
        settings.extra.extend(["--catch-up-bandwidth=1048576".into(), "--resume-records=1".into()]);
    });
    let mut client = cluster.client();
    client.select_confirms();
    client.declare("gone").unwrap();
    (0..10 * MESSAGES).for_each(|_| client.publish("gone", "0"));
    client.await_confirms().unwrap();
    client.delete("gone").unwrap();
    for queue in QUEUES {
        client.declare(queue).unwrap();
        (0..MESSAGES).for_each(|number| client.publish(queue, format!("{number:0>MESSAGE_BYTES$}")));
    }
    client.await_confirms().unwrap();
    cluster
}

fn drain(client: &mut Client, queue: &str) -> Vec<usize> {
    let mut numbers = Vec::new();
    while let Some(message) = client.get(queue, true) {
        numbers.push(String::from_utf8_lossy(&message.body.to_contiguous()).parse().unwrap());
    }
    numbers
}

#[test]
fn an_interrupted_catch_up_resumes() {
    let mut cluster = slow_catch_ups();
    let ([backup, other], primary) = (cluster.backups(), cluster.primary());
    cluster.brokers[backup].restart_empty();
    await_true("part of it is there", || {
        cluster.brokers[backup].metric("catch_up_messages_done").is_some_and(|n| n > 0)
    });
    cluster.brokers[backup].freeze();
    cluster.brokers[primary].await_log("closing a backup's stream: no response for");

    // Meanwhile, fetched messages are consumed, unfetched ones are purged, one queue is deleted and another is
    // declared.
    let mut client = cluster.client();
    client.select_confirms();
    (0..10).for_each(|number| assert_eq!(drain_one(&mut client, "a"), Some(number)));
    client.purge("b").unwrap();
    client.delete("c").unwrap();
    client.declare("e").unwrap();
    client.publish_confirmed("b", "1000").unwrap();
    client.publish_confirmed("e", "2000").unwrap();
    cluster.brokers[backup].thaw();
    cluster.await_all_in_sync();
    let log = cluster.brokers[backup].log();
    assert!(log.contains("resume=SameBase"), "it started over:\n{log}");
    let bases = cluster.brokers[primary].log().matches("sending a snapshot to a backup").count();
    assert_eq!(bases, 1, "it was given another base:\n{log}");

    cluster.brokers[other].kill();
    cluster.await_set(&[primary, backup]);
    cluster.brokers[primary].kill();
    assert_eq!(cluster.await_other_primary(primary), backup);
    let mut client = Client::guest(cluster.brokers[backup].amqp());
    assert_eq!(drain(&mut client, "a"), (10..MESSAGES).collect::<Vec<_>>());
    assert_eq!(drain(&mut client, "b"), [1000]);
    assert_eq!(drain(&mut client, "d"), (0..MESSAGES).collect::<Vec<_>>());
    assert_eq!(drain(&mut client, "e"), [2000]);
    assert_eq!(client.declare("c").unwrap().message_count, 0);
}

/// The bytes sent to a backup according to the primary's metrics: for the log, and for snapshots and their messages.
fn sent_to(primary: &Broker, follower: &str) -> (u64, u64) {
    let sent =
        |kind| primary.metric(&format!("replication_sent_bytes_total{{follower=\"{follower}\",kind=\"{kind}\"}}"));
    (sent("log").expect("it follows"), sent("backlog").unwrap_or(0) + sent("base").unwrap_or(0))
}

#[test]
fn a_returning_backup_is_sent_only_the_records_it_missed() {
    let cluster = Cluster::start();
    let load = Load::paced(cluster.addresses(), "work", 500);
    load.await_more(100);
    let ([backup, other], primary) = (cluster.backups(), cluster.primary());
    let names = [backup, other].map(|at| cluster.name(at));
    let sent = || names.each_ref().map(|name| sent_to(&cluster.brokers[primary], name));
    let before = sent();
    cluster.brokers[backup].freeze();
    cluster.await_set(&[primary, other]);
    load.await_more(2000);
    cluster.brokers[backup].thaw();
    cluster.await_all_in_sync();
    let after = sent();
    let published = load.stop();
    // The other backup stayed connected, so it was sent each byte of the log exactly once.
    let [to_backup, to_other] = [0, 1].map(|at| after[at].0 - before[at].0);
    let ratio = to_backup as f64 / to_other as f64;
    eprintln!("{to_backup} bytes sent to a backup that missed {to_other}: {ratio:.3}");
    assert!(to_other > 2000 * 1500, "{to_other} bytes for 2,000 messages of 1,500 on average");
    assert!((0.9..1.3).contains(&ratio), "{to_backup} bytes sent to a backup that missed {to_other}");
    assert_eq!([after[0].1, after[1].1], [before[0].1, before[1].1], "somebody began anew");
    assert_eq!(cluster.primary(), primary);
    published.check(&drain_numbers(&mut cluster.client(), "work"));
}

fn drain_one(client: &mut Client, queue: &str) -> Option<usize> {
    client.get(queue, true).map(|message| String::from_utf8_lossy(&message.body.to_contiguous()).parse().unwrap())
}

#[test]
fn full_resyncs_run_one_at_a_time() {
    let mut cluster = slow_catch_ups();
    let ([one, other], primary) = (cluster.backups(), cluster.primary());
    for backup in [one, other] {
        cluster.brokers[backup].kill();
        std::fs::remove_dir_all(&cluster.brokers[backup].settings.data).unwrap();
    }
    cluster.await_set(&[primary]);
    [one, other].into_iter().for_each(|backup| cluster.brokers[backup].restart());
    let waits = |at: usize| cluster.brokers[at].metric("catch_up_place") == Some(1);
    let waiting = await_some("one waits", || [one, other].into_iter().find(|at| waits(*at)));
    assert!(!cluster.brokers[waiting].is_ready());
    let first = one + other - waiting;
    cluster.brokers[first].await_metric("catch_up_queues", QUEUES.len() as u64);
    cluster.await_set(&[primary, first]);
    cluster.await_all_in_sync();
}
