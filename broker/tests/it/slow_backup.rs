//! A backup that runs only now and then is named and leaves the in-sync set. The rule itself is tested in the replication crate.

use std::time::Duration;

use crate::harness::{Cluster, Load, await_true};

#[test]
fn a_backup_that_keeps_pausing_is_named_and_removed() {
    let cluster = Cluster::start_with(|settings| {
        // The pauses are far below the backup timeout. The limits of the rule follow the stall timeout.
        settings.backup_timeout_ms = 20_000;
        settings.lease_duration_ms = 20_000;
        settings.extra.push("--stall-timeout-ms=4000".into());
    });
    let (primary, [slow, other]) = (cluster.primary(), cluster.backups());
    let load = Load::paced(vec![cluster.brokers[primary].amqp()], "work", 100);
    load.await_more(10);
    let name = cluster.name(slow);
    let metric = format!("follower_slow{{follower=\"{name}\"}}");
    cluster.brokers[primary].await_metric(&metric, 0);
    await_true("the backup counts as slow", || {
        cluster.brokers[slow].freeze();
        std::thread::sleep(Duration::from_millis(1000));
        cluster.brokers[slow].thaw();
        load.await_more(1);
        cluster.brokers[primary].metric(&metric) == Some(1)
    });
    // Frozen, it cannot recover before the test has looked.
    cluster.brokers[slow].freeze();
    assert_eq!(cluster.brokers[primary].status().unwrap().slow_backups, std::slice::from_ref(&name));
    cluster.await_set(&[primary, other]);
    cluster.brokers[primary].await_log(&format!("backup {name} is slow"));
    load.await_more(10);
    load.stop();
}

#[test]
fn confirms_continue_without_a_frozen_backup_and_survive_the_primary() {
    let mut cluster = Cluster::start_with(|settings| {
        // No timeout can remove the backup before the test gives up.
        settings.backup_timeout_ms = 600_000;
        settings.extra.extend(["--stall-timeout-ms=600000", "--slow-replicas=avoid"].map(String::from));
    });
    let (primary, [slow, other]) = (cluster.primary(), cluster.backups());
    let mut client = cluster.client().publishing_to("work");
    cluster.await_all_in_sync();
    cluster.brokers[slow].freeze();
    (0..100).for_each(|number| client.publish_confirmed("work", number.to_string()).unwrap());
    cluster.await_set(&[primary, other]);
    cluster.brokers[primary].await_metric(&format!("follower_slow{{follower=\"{}\"}}", cluster.name(slow)), 1);

    cluster.brokers[primary].kill();
    cluster.brokers[slow].thaw();
    assert_eq!(cluster.await_other_primary(primary), other);
    cluster.await_set(&[slow, other]);
    assert_eq!(cluster.client().declare("work").unwrap().message_count, 100);
}

#[test]
fn a_removed_backup_skips_the_log_of_consumed_messages() {
    let cluster = Cluster::start_with(|settings| {
        settings.backup_timeout_ms = 600_000;
        let flags = ["--stall-timeout-ms=600000", "--slow-replicas=avoid", "--checkpoint-bytes=65536"];
        settings.extra.extend(flags.map(String::from));
    });
    let (primary, [slow, _]) = (cluster.primary(), cluster.backups());
    let mut client = cluster.client().publishing_to("work");
    cluster.await_all_in_sync();
    cluster.brokers[slow].freeze();
    (0..50).for_each(|_| client.publish_confirmed("work", ".".repeat(20_000)).unwrap());
    let reason = "a full resync is cheaper";
    assert!(!cluster.brokers[primary].log().contains(reason), "a snapshot would have all of these");
    let snapshots = || cluster.brokers[primary].log().matches("sending a snapshot").count();
    let before = snapshots();
    assert_eq!(client.purge("work").unwrap(), 50);
    cluster.brokers[primary].await_log(reason);
    cluster.brokers[slow].thaw();
    cluster.await_all_in_sync();
    assert_eq!(snapshots(), before + 1);
}

#[test]
fn a_switchover_waits_for_a_backup_that_stalls_several_times() {
    let cluster = Cluster::start_with(|settings| {
        settings.backup_timeout_ms = 600_000;
        settings.extra.extend(["--stall-timeout-ms=600000", "--slow-replicas=avoid"].map(String::from));
    });
    let (primary, [slow, other]) = (cluster.primary(), cluster.backups());
    let load = Load::paced(vec![cluster.brokers[primary].amqp()], "work", 100);
    cluster.await_all_in_sync();
    cluster.brokers[slow].freeze();
    cluster.await_set(&[primary, other]);
    std::thread::scope(|scope| {
        let switchover = scope.spawn(|| cluster.understudy(&["switchover", &cluster.name(slow)]));
        for _ in 0..4 {
            cluster.brokers[slow].freeze();
            std::thread::sleep(Duration::from_millis(300));
            cluster.brokers[slow].thaw();
            std::thread::sleep(Duration::from_millis(20));
        }
        switchover.join().unwrap().unwrap();
    });
    assert_eq!(cluster.primary(), slow);
    load.stop();
}
