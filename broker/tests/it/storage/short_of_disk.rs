//! The disk space of consumed messages is reclaimed even while publishers are blocked and the log barely grows.

use std::time::Instant;

use super::{SEGMENT_BYTES, make_primary, resumptions, small};
use crate::harness::{Client, Cluster, PATIENCE, Places, Settings, SmallDisk, await_true, write_certificates};

const DISK_MEGABYTES: u32 = 64;
const WATERMARK: u64 = 32 << 20;
const BODY_BYTES: usize = 256 << 10;
/// Somewhat more than fits before the watermark is reached, but less than the disk holds.
const MESSAGES: usize = (40 << 20) / BODY_BYTES;

/// The checkpoint interval is larger than the disk.
#[test]
fn a_disk_alarm_ends_once_its_messages_are_consumed() {
    let _places = Places::take(1);
    let root = tempfile::tempdir().unwrap();
    write_certificates(&root.path().join("tls"));
    let mut settings = Settings::single(root.path());
    std::fs::create_dir(&settings.data).unwrap();
    let Some(disk) = SmallDisk::mount(&settings.data, DISK_MEGABYTES) else { return };
    settings.through = disk.enter();
    settings.extra.push(format!("--disk-free-watermark={WATERMARK}"));
    settings.extra.push(format!("--segment-bytes={SEGMENT_BYTES}"));
    settings.extra.push(format!("--checkpoint-bytes={}", u64::from(DISK_MEGABYTES) << 21));
    let broker = settings.start();
    broker.await_ready();
    let mut publisher = Client::guest(broker.amqp()).publishing_to("work");
    // The alarm can start at any point and block the socket, so the publisher needs its own thread.
    let publisher = std::thread::spawn(move || {
        for _ in 0..MESSAGES {
            publisher.publish("work", vec![7; BODY_BYTES]);
        }
        publisher.await_confirms().unwrap();
        publisher
    });
    broker.await_metric("disk_alarm", 1);
    let mut consumer = Client::guest(broker.amqp());
    consumer.consume("work", 0).unwrap();
    for number in 0..MESSAGES {
        let delivery = consumer.next_delivery(Instant::now() + PATIENCE);
        let delivery = delivery.unwrap_or_else(|| panic!("{number} missing"));
        consumer.ack(delivery.delivery_tag, false);
    }
    let mut publisher = publisher.join().unwrap();
    publisher.await_blocked();
    publisher.await_unblocked();
    assert!(broker.metric("checkpoints_total") > Some(0));
    publisher.publish_confirmed("work", "more").unwrap();
}

/// Acknowledging a few large messages adds almost nothing to the log, but their space must still be reclaimed soon.
#[test]
fn a_drained_backlog_frees_its_disk_space_without_further_traffic() {
    let _places = Places::take(1);
    let root = tempfile::tempdir().unwrap();
    write_certificates(&root.path().join("tls"));
    let mut settings = Settings::single(root.path());
    settings.extra.push(format!("--segment-bytes={SEGMENT_BYTES}"));
    settings.extra.push(format!("--checkpoint-bytes={}", 4 * SEGMENT_BYTES));
    let data = settings.data.clone();
    let broker = settings.start();
    broker.await_ready();
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    for _ in 0..MESSAGES {
        client.publish("work", vec![7; BODY_BYTES]);
    }
    client.await_confirms().unwrap();
    let on_disk = || -> u64 {
        let names = std::fs::read_dir(&data).unwrap().flatten();
        names.filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum()
    };
    let full = on_disk();
    assert!(full > (MESSAGES * BODY_BYTES) as u64, "{full} bytes");
    client.consume("work", 0).unwrap();
    for number in 0..MESSAGES {
        let delivery = client.next_delivery(Instant::now() + PATIENCE);
        let delivery = delivery.unwrap_or_else(|| panic!("{number} missing"));
        client.ack(delivery.delivery_tag, false);
    }
    await_true("the disk is given back", || on_disk() < full / 4);
}

#[test]
fn a_disk_alarm_releases_the_log_that_is_kept_for_an_absent_backup() {
    let mut cluster = Cluster::start_with(small);
    let [primary, absent] = cluster.backups();
    let broker = &mut cluster.brokers[primary];
    let Some(disk) = SmallDisk::mount(&broker.settings.data, DISK_MEGABYTES) else { return };
    broker.settings.through = disk.enter();
    broker.settings.extra.push(format!("--disk-free-watermark={WATERMARK}"));
    broker.restart();
    broker.await_ready();
    make_primary(&mut cluster, primary);
    cluster.brokers[absent].kill();

    let (mut client, broker) = (cluster.client().publishing_to("work"), &cluster.brokers[primary]);
    for _ in 0..(12 << 20) / BODY_BYTES {
        client.publish_confirmed("work", vec![7; BODY_BYTES]).unwrap();
        client.purge("work").unwrap();
    }
    disk.put_file(&broker.settings.data.join("other"), 22);
    client.await_blocked();
    client.await_unblocked();
    cluster.brokers[absent].restart();
    cluster.await_all_in_sync();
    assert_eq!(resumptions(&cluster.brokers[absent]).last().map(String::as_str), Some("Base"));
}
