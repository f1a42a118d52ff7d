//! A full disk. Unwritten messages are not confirmed: a primary exits with an error that names the remedy, and a backup
//! waits. Once there is space again, every confirmed message is still there.
//!
//! The disk alarm would block publishers long before the disk is full, so these tests disable it.

use std::collections::BTreeSet;

use understudy_protocol::{ClientConfig, FieldTable};

use crate::harness::{Broker, Client, Cluster, Places, Settings, SmallDisk, drain_numbers, write_certificates};

/// The bytes that follow the number in each message.
const PADDING: usize = 8 << 10;

/// No alarm before the disk is full.
const REGARDLESS: &str = "--disk-free-watermark=0";

#[test]
fn a_full_disk_confirms_nothing_it_could_not_write_and_loses_nothing_it_confirmed() {
    let _places = Places::take(1);
    let root = tempfile::tempdir().unwrap();
    write_certificates(&root.path().join("tls"));
    let mut settings = Settings::single(root.path());
    std::fs::create_dir(&settings.data).unwrap();
    let Some(disk) = SmallDisk::mount(&settings.data, 8) else { return };
    settings.through = disk.enter();
    settings.extra.push(REGARDLESS.into());
    let mut broker = settings.start();
    broker.await_ready();
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    let mut confirmed = BTreeSet::new();
    // Publish up to twice the disk's capacity.
    for number in 0..(16 << 20) / PADDING as u64 {
        let body = format!("{number}{}", " ".repeat(PADDING));
        if client.publish_confirmed("work", body).is_err() {
            break;
        }
        confirmed.insert(number);
    }
    assert!(client.ended().is_some(), "all was confirmed on a disk that cannot hold it");
    assert!(confirmed.len() > 100, "{} confirmed", confirmed.len());
    expect_full(&mut broker);

    disk.resize(&settings.data, 64);
    broker.restart();
    broker.await_ready();
    let mut client = Client::guest(broker.amqp());
    client.select_confirms();
    let seen = drain_numbers(&mut client, "work");
    let lost: Vec<_> = confirmed.difference(&seen).collect();
    assert!(lost.is_empty(), "confirmed and lost: {lost:?}");
    assert!(seen.len() <= confirmed.len() + 1, "more than the one message whose confirm did not come");
    client.publish_confirmed("work", "0").unwrap();
}

/// Checks that the broker exits and logs the cause and the remedy.
#[track_caller]
fn expect_full(broker: &mut Broker) {
    let status = broker.await_end();
    assert!(status.code().is_some_and(|code| code != 0), "{status}");
    let log = broker.log();
    let last = log.lines().last().unwrap();
    for words in ["ERROR", "No space left on device", "free up space or expand the volume, then restart this broker"] {
        assert!(last.contains(words), "no {words:?} in: {last}");
    }
}

#[test]
fn a_full_disk_stops_only_the_affected_replica() {
    let mut cluster = Cluster::start();
    let (small, other) = (cluster.backups()[0], cluster.backups()[1]);
    let first = cluster.primary();
    let mut ledger = Ledger::default();
    ledger.publish_until(&mut cluster, |_, published| published == 10);
    // Give the replica a new, small disk.
    cluster.brokers[small].kill();
    let data = cluster.brokers[small].settings.data.clone();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::create_dir(&data).unwrap();
    let Some(disk) = SmallDisk::mount(&data, 8) else { return };
    cluster.brokers[small].settings.through = disk.enter();
    cluster.brokers[small].settings.extra.push(REGARDLESS.into());
    cluster.brokers[small].restart();
    cluster.await_all_in_sync();

    // As a backup, it leaves the in-sync set and waits, and the others continue.
    ledger.publish_until(&mut cluster, |_, published| published == (12 << 20) / PADDING as u64);
    cluster.await_set(&[first, other]);
    assert!(!cluster.brokers[small].has_ended());
    assert_eq!(cluster.primary(), first);

    // As primary it is replaced.
    disk.resize(&data, 24);
    cluster.brokers[small].restart();
    cluster.await_all_in_sync();
    cluster.brokers[other].kill();
    cluster.await_set(&[first, small]);
    cluster.brokers[first].kill();
    assert_eq!(cluster.await_other_primary(first), small);
    cluster.brokers[first].restart();
    cluster.brokers[other].restart();
    cluster.await_all_in_sync();
    ledger.publish_until(&mut cluster, |cluster, _| cluster.brokers[small].has_ended());
    expect_full(&mut cluster.brokers[small]);
    cluster.await_other_primary(small);
    ledger.publish_until(&mut cluster, |_, published| published == 10);

    disk.resize(&data, 96);
    cluster.brokers[small].restart();
    cluster.await_all_in_sync();
    let seen = drain_numbers(&mut cluster.client(), "work");
    let lost: Vec<_> = ledger.confirmed.difference(&seen).collect();
    assert!(lost.is_empty(), "confirmed and lost: {lost:?}");
}

#[test]
fn a_backup_that_has_no_room_for_records_without_messages_leaves_the_set_and_rejoins() {
    let mut cluster = Cluster::start();
    let [small, _] = cluster.backups();
    let Some(disk) = SmallDisk::mount(&cluster.brokers[small].settings.data, 4) else { return };
    cluster.brokers[small].settings.through = disk.enter();
    cluster.brokers[small].settings.extra.push(REGARDLESS.into());
    cluster.brokers[small].restart();
    cluster.brokers[small].await_ready();
    cluster.await_all_in_sync();

    let mut client = cluster.client();
    let arguments = || FieldTable::default().with("note", "n".repeat(3000).as_str());
    for _ in 0..1600 {
        client.declare_with("temporary", arguments()).unwrap();
        client.delete("temporary").unwrap();
    }
    assert!(!cluster.brokers[small].has_ended());
    cluster.brokers[small].await_log("this volume has no room");
    cluster.await_all_in_sync();
}

/// Publishes large, uniquely numbered messages to the current primary, one at a time.
#[derive(Default)]
struct Ledger {
    next: u64,
    confirmed: BTreeSet<u64>,
}

impl Ledger {
    /// Publishes until `done` returns true. `done` receives the number of confirms so far.
    fn publish_until(&mut self, cluster: &mut Cluster, mut done: impl FnMut(&mut Cluster, u64) -> bool) {
        let mut published = 0;
        let mut client = None;
        // Far more than any disk here holds.
        for _ in 0..(256 << 20) / PADDING {
            if done(cluster, published) {
                return;
            }
            let Some(open) = client.take().or_else(|| connect(cluster)) else { continue };
            let open = client.insert(open);
            let body = format!("{}{}", self.next, " ".repeat(PADDING));
            match open.publish_confirmed("work", body) {
                Ok(()) => {
                    published += 1;
                    self.confirmed.insert(self.next);
                }
                Err(_) => client = None,
            }
            self.next += 1;
        }
        panic!("{published} messages, and still not done");
    }
}

/// `None` if the primary went away meanwhile.
fn connect(cluster: &Cluster) -> Option<Client> {
    let mut client = Client::connect(cluster.brokers[cluster.primary()].amqp(), ClientConfig::default()).ok()?;
    client.declare("work").ok()?;
    client.select_confirms();
    Some(client)
}
