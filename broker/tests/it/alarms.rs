//! Memory and disk alarms. An alarm on any in-sync replica blocks publishers and tells them why, while deliveries and
//! acknowledgements continue. It clears automatically, and no message is lost.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use understudy_protocol::ClientConfig;

use crate::gateway::Gateway;
use crate::harness::raw10::{Raw10, text_section};
use crate::harness::{Client, Cluster, PATIENCE, Single, SmallDisk, await_some, drain_numbers};

/// How long a test waits to show that something does not happen. It covers several of the broker's resource checks,
/// which run twice a second.
const A_WHILE: Duration = Duration::from_millis(1500);

const DISK_MEGABYTES: u32 = 64;
const WATERMARK: u64 = 32 << 20;
/// Leaves less than the watermark free, and more than half of it.
const OTHERS_MEGABYTES: u32 = 40;

/// A cluster in which one backup uses a small disk that the test can fill.
struct Crowded {
    cluster: Cluster,
    backup: usize,
    disk: SmallDisk,
    file: PathBuf,
}

impl Crowded {
    /// Returns `None` if this machine cannot mount such a disk.
    fn start() -> Option<Self> {
        // A pause on a busy machine must not cause a timeout: falling below minInSync would also block publishers.
        let mut cluster = Cluster::start_with(|settings| {
            (settings.backup_timeout_ms, settings.lease_duration_ms) = (5_000, 5_000);
        });
        let backup = cluster.backups()[0];
        let broker = &mut cluster.brokers[backup];
        broker.kill();
        let mount = cluster.root.path().join("small");
        std::fs::create_dir(&mount).unwrap();
        let disk = SmallDisk::mount(&mount, DISK_MEGABYTES)?;
        broker.settings.data = mount.join("data");
        broker.settings.through = disk.enter();
        broker.settings.extra.push(format!("--disk-free-watermark={WATERMARK}"));
        broker.restart();
        cluster.await_all_in_sync();
        Some(Self { cluster, backup, disk, file: mount.join("others") })
    }

    fn crowd(&self) {
        self.disk.put_file(&self.file, OTHERS_MEGABYTES);
    }

    fn make_room(&self) {
        self.disk.put_file(&self.file, 0);
    }
}

#[track_caller]
fn expect_deliveries(consumer: &mut Client, numbers: impl IntoIterator<Item = u32>) {
    for number in numbers {
        let delivery = consumer.next_delivery(Instant::now() + PATIENCE).unwrap_or_else(|| panic!("{number} missing"));
        assert_eq!(delivery.body.to_contiguous(), number.to_string());
        consumer.ack(delivery.delivery_tag, false);
    }
}

#[test]
fn a_disk_alarm_on_a_backup_blocks_only_publishers_until_it_clears() {
    let Some(crowded) = Crowded::start() else { return };
    let cluster = &crowded.cluster;
    let (primary, backup) = (&cluster.brokers[cluster.primary()], &cluster.brokers[crowded.backup]);
    let mut publisher = cluster.client().publishing_to("work");
    (0..10_u32).for_each(|number| publisher.publish_confirmed("work", number.to_string()).unwrap());
    let mut consumer = cluster.client();
    consumer.consume("work", 1).unwrap();
    expect_deliveries(&mut consumer, 0..2);
    assert_eq!(backup.metric("disk_free_watermark_bytes"), Some(WATERMARK));

    crowded.crowd();
    // A connection that has published before is notified without publishing again.
    let reason = publisher.await_blocked();
    let begins = format!("{} is low on disk: ", backup.settings.name);
    assert!(reason.starts_with(&begins) && reason.ends_with(" MB free, watermark 34 MB"), "{reason}");
    primary.await_metric("publishers_blocked", 1);
    assert_eq!((backup.metric("disk_alarm"), primary.metric("disk_alarm")), (Some(1), Some(0)));
    primary.await_metric("confirms_held", 0);
    backup.await_log(&format!("alarm: {begins}"));
    publisher.publish("work", "10");
    // Closing the connection right after a publish does not bypass the alarm.
    let mut hasty = cluster.client();
    hasty.publish_and_close("work", "11");

    // A consumer still receives and acknowledges messages, and is not notified.
    expect_deliveries(&mut consumer, 2..6);
    // A blocked connection still gets deliveries. They make it a worker, which may publish.
    let mut other = cluster.client();
    other.consume("work", 3).unwrap();
    (7..10).for_each(|_| _ = other.next_delivery(Instant::now() + PATIENCE).expect("three more"));
    let mut worker = cluster.client().publishing_to("results");
    worker.consume("work", 0).unwrap();
    worker.publish("results", "12");
    assert!(worker.await_blocked().starts_with(&begins));
    drop(other);
    expect_deliveries(&mut worker, 7..10);
    expect_deliveries(&mut consumer, 6..7);
    worker.await_confirms().unwrap();
    primary.await_metric("messages_unacknowledged", 0);
    assert!(!publisher.await_confirm(Instant::now() + A_WHILE), "confirmed in spite of the alarm");
    assert_eq!(primary.metric("messages_ready"), Some(1));
    assert!(!consumer.has_been_blocked());
    assert!(hasty.ended().is_none());

    crowded.make_room();
    publisher.await_unblocked();
    publisher.await_confirms().unwrap();
    hasty.await_ended();
    worker.close();
    consumer.close();
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), [10, 11].into());
    primary.await_metric("publishers_blocked", 0);
    backup.await_metric("disk_alarm", 0);
    publisher.publish_confirmed("work", "13").unwrap();
}

#[test]
fn a_worker_that_publishes_before_it_acknowledges_drains_its_queue_during_a_disk_alarm() {
    const TASKS: u32 = 50;
    let mut broker = Single::start();
    let mut publisher = Client::guest(broker.amqp());
    publisher.declare("work").unwrap();
    publisher.declare("results").unwrap();
    publisher.select_confirms();
    (0..TASKS).for_each(|number| publisher.publish("work", number.to_string()));
    publisher.await_confirms().unwrap();
    let watermark = await_some("a sample", || broker.metric("disk_free_bytes").filter(|free| *free > 0)) / 5 * 7;
    broker.settings.extra.push(format!("--disk-free-watermark={watermark}"));
    broker.restart();
    broker.await_metric("publishers_blocked", 1);
    let mut worker = Client::guest(broker.amqp());
    worker.select_confirms();
    worker.consume("work", 2).unwrap();
    for _ in 0..TASKS {
        let task = worker.next_delivery(Instant::now() + PATIENCE).expect("the next task");
        worker.publish("results", task.body.to_contiguous().to_vec());
        worker.ack(task.delivery_tag, false);
    }
    broker.await_metric("messages_unacknowledged", 0);
    assert!(!worker.has_been_blocked());
    // It has earned four publishes with each task, and has used one of them.
    (0..3 * TASKS).for_each(|number| worker.publish_confirmed("results", (TASKS + number).to_string()).unwrap());
    assert!(worker.await_blocked().starts_with("solo-0 is low on disk: "));
    assert_eq!(drain_numbers(&mut Client::guest(broker.amqp()), "results").len() as u32, 4 * TASKS);
}

#[test]
fn a_backups_alarm_blocks_publishers_only_while_it_is_in_sync() {
    let Some(mut crowded) = Crowded::start() else { return };
    let mut publisher = crowded.cluster.client().publishing_to("work");
    publisher.publish_confirmed("work", "0").unwrap();
    crowded.crowd();
    publisher.await_blocked();
    publisher.publish("work", "1");
    crowded.cluster.brokers[crowded.backup].kill();
    publisher.await_unblocked();
    publisher.await_confirms().unwrap();
    crowded.cluster.brokers[crowded.backup].restart();
    let reason = publisher.await_blocked();
    assert!(reason.starts_with(&format!("{} is low on disk", crowded.cluster.name(crowded.backup))), "{reason}");
    crowded.make_room();
    publisher.await_unblocked();
    publisher.publish_confirmed("work", "2").unwrap();
}

/// The backups report their alarms to each new primary.
#[test]
fn an_alarm_still_blocks_publishers_after_a_failover() {
    let Some(mut crowded) = Crowded::start() else { return };
    let old = crowded.cluster.primary();
    let mut publisher = crowded.cluster.client();
    publisher.declare("work").unwrap();
    crowded.crowd();
    crowded.cluster.brokers[crowded.backup].await_metric("disk_alarm", 1);
    crowded.cluster.brokers[old].kill();
    let new = crowded.cluster.await_other_primary(old);
    crowded.cluster.brokers[new].await_metric("publishers_blocked", 1);
    let mut publisher = crowded.cluster.client();
    publisher.select_confirms();
    publisher.publish("work", "0");
    let reason = publisher.await_blocked();
    assert!(reason.starts_with(&format!("{} is low on disk", crowded.cluster.name(crowded.backup))), "{reason}");
    crowded.make_room();
    publisher.await_unblocked();
    publisher.await_confirms().unwrap();
}

/// Checks that a publish is not confirmed and that consumers are served. Returns the reason given to the publisher.
fn expect_alarm(broker: &Single) -> String {
    broker.await_metric("publishers_blocked", 1);
    let mut publisher = Client::guest(broker.amqp()).publishing_to("work");
    assert!(!publisher.has_been_blocked(), "who has not published need not know");
    let mut consumer = Client::guest(broker.amqp());
    consumer.consume("work", 0).unwrap();
    publisher.publish("work", "0");
    let reason = publisher.await_blocked();
    assert!(!publisher.await_confirm(Instant::now() + A_WHILE), "confirmed in spite of the alarm");
    assert!(consumer.get("work", true).is_none());
    reason
}

#[test]
fn a_broker_above_its_memory_watermark_blocks_publishers() {
    // No broker fits into a mebibyte.
    let broker = Single::start_with(|settings| settings.extra.push("--memory-limit=1048576".into()));
    let reason = expect_alarm(&broker);
    assert!(
        reason.starts_with("solo-0 is low on memory: ") && reason.ends_with(" in use, watermark 0.8 MB"),
        "{reason}"
    );
    let metric = |name| broker.metric(name).unwrap();
    assert_eq!((metric("memory_alarm"), metric("disk_alarm")), (1, 0));
    assert_eq!((metric("memory_limit_bytes"), metric("memory_budget_bytes")), (1 << 20, (1 << 20) * 2 / 5));
    assert!(metric("memory_resident_bytes") > 1 << 20);
}

/// An unconsumed backlog fills the memory up to the watermark. Publishers resume once it is consumed.
#[test]
fn a_memory_alarm_clears_once_the_backlog_is_consumed() {
    const BODY: usize = 16 << 10;
    let limit = 256_u64 << 20;
    let broker = Single::start_with(|settings| {
        settings.extra.push(format!("--memory-limit={limit}"));
        settings.extra.push("--memory-watermark=50".into());
        // This is the largest budget that the watermark allows, so the alarm starts before bodies are evicted.
        settings.extra.push(format!("--memory-budget={}", limit / 2 - 1));
    });
    let mut publisher = Client::guest(broker.amqp()).publishing_to("work");
    let mut published = 0;
    while !publisher.has_been_blocked() {
        assert!(published * BODY < 1 << 30, "no alarm after a gibibyte");
        // Nothing limits the unconfirmed messages, so the socket is full when the broker stops reading.
        publisher.publish("work", vec![b'x'; BODY]);
        published += 1;
    }
    let reason = publisher.await_blocked();
    assert!(
        reason.starts_with("solo-0 is low on memory: ") && reason.ends_with(" in use, watermark 134 MB"),
        "{reason}"
    );
    let mut consumer = Client::guest(broker.amqp());
    consumer.consume("work", 0).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            publisher.await_unblocked();
            publisher.await_confirms().unwrap();
        });
        for taken in 0..published {
            let delivery = consumer.next_delivery(Instant::now() + PATIENCE).unwrap_or_else(|| panic!("{taken} came"));
            consumer.ack(delivery.delivery_tag, false);
        }
    });
}

#[test]
fn a_single_replica_low_on_disk_blocks_publishers_until_the_watermark_is_lowered() {
    let mut broker =
        Single::start_with(|settings| settings.extra.push(format!("--disk-free-watermark={}", 1_u64 << 60)));
    let reason = expect_alarm(&broker);
    assert!(reason.starts_with("solo-0 is low on disk: "), "{reason}");
    let metric = |name| broker.metric(name).unwrap();
    assert_eq!((metric("memory_alarm"), metric("disk_alarm")), (0, 1));
    assert!((1..1 << 60).contains(&metric("disk_free_bytes")));
    broker.settings.extra.clear();
    broker.restart();
    broker.await_ready();
    let mut publisher = Client::guest(broker.amqp());
    publisher.select_confirms();
    publisher.publish_confirmed("work", "1").unwrap();
}

/// The broker has stopped reading from the connection, so missing heartbeats do not mean that the client is dead.
#[test]
fn a_blocked_publisher_is_not_closed_for_missed_heartbeats() {
    const HEARTBEAT_SECONDS: u16 = 1;
    let broker = Single::start_with(|settings| settings.extra.push("--memory-limit=1048576".into()));
    let config = ClientConfig { heartbeat_seconds: HEARTBEAT_SECONDS, ..ClientConfig::default() };
    let mut publisher = Client::connect(broker.amqp(), config).unwrap();
    publisher.publish("work", "0");
    publisher.await_blocked();
    // A silent client is normally disconnected after two intervals.
    let beats = Duration::from_secs(HEARTBEAT_SECONDS.into()) * 4;
    assert!(!publisher.await_confirm(Instant::now() + beats));
    assert_eq!(publisher.ended(), None);
}

#[test]
fn a_vertx_sender_keeps_its_credit_and_waits_for_its_outcome_while_publishers_are_blocked() {
    let cluster = Cluster::start();
    let mut client = cluster.client();
    client.declare("work").unwrap();
    let gateway = Gateway::start(&cluster.addresses(), &[]);
    let routes = [cluster.brokers[cluster.primary()].amqp(), gateway.address];
    let mut senders = routes.map(|route| Raw10::sender_of("vertx-amqp-client", route, "work"));
    assert!(senders.iter_mut().all(|sender| sender.publish(&text_section("before"))));
    let mut other = Raw10::sender(gateway.address, "work");

    cluster.understudy(&["limit", "set", "--vhost", "/", "max-stored-bytes", "0"]).unwrap();
    other.await_flow();
    for sender in &mut senders {
        sender.send_start(&text_section("during"));
        sender.send_end();
        assert!(sender.hears_nothing(A_WHILE), "its credit was withdrawn, or its message has passed the block");
    }
    assert_eq!(client.declare("work").unwrap().message_count, 2);

    cluster.understudy(&["limit", "clear", "--vhost", "/", "max-stored-bytes"]).unwrap();
    assert!(senders.iter_mut().all(Raw10::is_accepted));
    assert_eq!(client.declare("work").unwrap().message_count, 4);
}
