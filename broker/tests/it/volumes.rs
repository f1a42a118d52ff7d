//! Volumes that are not what they claim to be: restored from a snapshot, cloned, taken from another cluster, or corrupt.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;

use crate::durability::written;
use crate::harness::{Cluster, Settings, await_true, drain_numbers};

type Files = BTreeMap<String, Vec<u8>>;

/// The files of a data directory whose broker is stopped or frozen.
fn snapshot(data: &Path) -> Files {
    let entries = fs::read_dir(data).unwrap().map(Result::unwrap);
    let named = entries.map(|entry| (entry.file_name().into_string().unwrap(), entry.path()));
    named.filter(|(name, _)| name != "lock").map(|(name, path)| (name, fs::read(path).unwrap())).collect()
}

fn snapshot_running(cluster: &Cluster, at: usize) -> Files {
    let broker = &cluster.brokers[at];
    broker.freeze();
    let files = snapshot(&broker.settings.data);
    broker.thaw();
    files
}

/// Kills the broker and replaces its data directory.
fn restore(cluster: &mut Cluster, at: usize, files: &Files) {
    let broker = &mut cluster.brokers[at];
    broker.kill();
    let data = &broker.settings.data;
    fs::remove_dir_all(data).unwrap();
    fs::create_dir(data).unwrap();
    for (name, bytes) in files {
        fs::write(data.join(name), bytes).unwrap();
    }
}

/// Each message is confirmed before the next is sent, so the log's records show how far it was committed.
fn publish(cluster: &Cluster, numbers: Range<u64>) {
    let mut client = cluster.client();
    client.select_confirms();
    client.declare("work").unwrap();
    for number in numbers {
        client.publish_confirmed("work", number.to_string()).unwrap();
    }
}

#[track_caller]
fn assert_holds(cluster: &Cluster, numbers: Range<u64>) {
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), numbers.collect::<BTreeSet<_>>());
}

fn switch_to(cluster: &Cluster, at: usize) {
    cluster.await_all_in_sync();
    if cluster.primary() != at {
        cluster.brokers[cluster.primary()].hand_over(cluster.lease().unwrap().epoch, &cluster.name(at)).unwrap();
        await_true("the switchover is complete", || cluster.primary() == at);
    }
}

/// Publishes 100 messages and stops the cluster so that the primary is the only member of the set. Its volume is then restored
/// to the first 10 messages. Returns that replica and the two intact ones.
fn stopped_with_the_last_member_restored() -> (Cluster, usize, [usize; 2]) {
    let mut cluster = Cluster::start();
    let (primary, backups) = (cluster.primary(), cluster.backups());
    publish(&cluster, 0..10);
    let old = snapshot_running(&cluster, primary);
    publish(&cluster, 10..100);
    for backup in backups {
        cluster.brokers[backup].terminate();
        cluster.brokers[backup].await_end();
    }
    cluster.await_set(&[primary]);
    restore(&mut cluster, primary, &old);
    (cluster, primary, backups)
}

fn force_and_check(cluster: &Cluster, intact: usize, restored: usize) {
    await_true("the intact replica answers", || cluster.brokers[intact].status().is_ok_and(|status| status.clean));
    cluster.understudy(&["force", "--yes", &cluster.name(intact)]).unwrap();
    switch_to(cluster, restored);
    assert_holds(cluster, 0..100);
}

#[test]
fn a_volume_that_is_older_than_the_lease_is_not_elected() {
    let (mut cluster, restored, intact) = stopped_with_the_last_member_restored();
    let epoch = cluster.lease().unwrap().epoch;
    cluster.brokers.iter_mut().for_each(|broker| broker.restart());

    cluster.brokers[restored].await_log(&format!("the volume of {} was rolled back", cluster.name(restored)));
    assert_eq!(cluster.lease().unwrap().epoch, epoch);
    force_and_check(&cluster, intact[0], restored);
}

#[test]
fn an_elected_volume_gives_way_to_a_replica_with_more_committed_records() {
    let (mut cluster, restored, intact) = stopped_with_the_last_member_restored();
    // As if the snapshot were newer than the last write to the Lease.
    let mut lease: serde_json::Value = serde_json::from_slice(&fs::read(cluster.lease_file()).unwrap()).unwrap();
    lease["continuity"] = format!("epoch={} since=1 committed=0:0", lease["epoch"]).into();
    fs::write(cluster.lease_file(), lease.to_string()).unwrap();
    cluster.brokers[restored].restart();
    assert_eq!(cluster.primary(), restored);

    cluster.brokers[intact[0]].restart();
    assert!(!cluster.brokers[restored].await_end().success());
    cluster.brokers[restored].await_log(&format!("this volume was rolled back: {} has", cluster.name(intact[0])));
    cluster.brokers[restored].restart();
    cluster.brokers[intact[1]].restart();
    cluster.brokers[restored].await_log("has a damaged or incomplete store");
    force_and_check(&cluster, intact[0], restored);
}

#[test]
fn a_restored_backup_leaves_the_set_before_it_catches_up() {
    // The primary waits a quarter of this for a backup whose connection was reset, so the backup returns as a member.
    let mut cluster = Cluster::start_with(|settings: &mut Settings| settings.backup_timeout_ms = 60_000);
    let (primary, [restored, _]) = (cluster.primary(), cluster.backups());
    publish(&cluster, 0..10);
    let old = snapshot_running(&cluster, restored);
    publish(&cluster, 10..100);
    restore(&mut cluster, restored, &old);
    cluster.brokers[restored].restart();

    cluster.brokers[primary].await_log(&format!("the volume of {} was rolled back", cluster.name(restored)));
    cluster.brokers[restored].await_log("following");
    await_true("it has left the set and joined it again", || {
        let log = cluster.brokers[primary].log();
        log.rsplit_once("was rolled back").is_some_and(|(_, after)| {
            after.lines().any(|line| line.contains("the in-sync set is") && line.contains(&cluster.name(restored)))
        })
    });
    switch_to(&cluster, restored);
    assert_holds(&cluster, 0..100);
}

#[test]
fn a_volume_of_another_cluster_is_refused_and_left_unchanged() {
    // One has a log that passes for a prefix of ours, the other a higher epoch.
    for switchovers in [0, 2] {
        let foreign = {
            let other = Cluster::start();
            publish(&other, 1000..1020);
            (0..switchovers).for_each(|_| switch_to(&other, other.backups()[0]));
            snapshot_running(&other, other.primary())
        };
        let mut cluster = Cluster::start();
        publish(&cluster, 0..50);
        let (primary, [replaced, other]) = (cluster.primary(), cluster.backups());
        let epoch = cluster.lease().unwrap().epoch;
        restore(&mut cluster, replaced, &foreign);
        cluster.brokers[replaced].restart();

        let says_why = |status: understudy_proto::Status| status.message.contains("belongs to another cluster");
        await_true("its status says why", || cluster.brokers[replaced].status().is_ok_and(says_why));
        cluster.brokers[primary].await_log(&format!("the data directory of {} belongs", cluster.name(replaced)));
        cluster.await_set(&[primary, other]);
        assert_eq!(cluster.lease().unwrap().epoch, epoch);
        assert!(cluster.brokers[primary].hand_over(epoch, &cluster.name(replaced)).is_err());

        // Its epoch does not block a failover.
        cluster.brokers[primary].restart();
        await_true("a new primary is elected", || cluster.lease().is_some_and(|lease| lease.epoch > epoch));
        cluster.await_set(&[primary, other]);
        assert_holds(&cluster, 0..50);
        // Opening a log replaces its preallocated zeros with a sync mark.
        let now = snapshot_running(&cluster, replaced);
        assert_eq!(now["store"], foreign["store"]);
        assert!(foreign.iter().all(|(name, bytes)| now[name].starts_with(written(bytes))));
    }
}

#[test]
fn a_clone_of_another_replica_joins_as_a_new_member() {
    let mut cluster = Cluster::start();
    let (primary, [clone, source]) = (cluster.primary(), cluster.backups());
    publish(&cluster, 0..10);
    let copy = snapshot_running(&cluster, source);
    publish(&cluster, 10..100);
    restore(&mut cluster, clone, &copy);
    cluster.await_set(&[primary, source]);
    cluster.brokers[clone].restart();

    switch_to(&cluster, clone);
    assert_holds(&cluster, 0..100);
}

/// A backup with a corrupt log has left the set and restarted, and the two other replicas are stopped.
fn stopped_with_a_quarantined_log() -> (Cluster, usize, [usize; 2]) {
    let mut cluster = Cluster::start();
    let (primary, [corrupt, other]) = (cluster.primary(), cluster.backups());
    publish(&cluster, 0..100);
    let mut files = snapshot_running(&cluster, corrupt);
    let (_, segment) = files.iter_mut().find(|(name, _)| name.ends_with(".seg")).unwrap();
    segment[20] ^= 1; // in the header, which no peer can supply
    restore(&mut cluster, corrupt, &files);
    fs::write(cluster.brokers[corrupt].settings.data.join("notes.txt"), "not the broker's").unwrap();
    cluster.await_set(&[primary, other]);

    // Without a primary it cannot be in sync, so the damaged log is kept.
    [primary, other].into_iter().for_each(|at| cluster.brokers[at].kill());
    cluster.brokers[corrupt].restart();
    cluster.brokers[corrupt].await_log("moved the damaged log");
    let quarantine = cluster.brokers[corrupt].settings.data.join("damaged");
    files.retain(|name, _| !name.starts_with('.'));
    assert_eq!(snapshot(&quarantine), files);
    (cluster, corrupt, [primary, other])
}

#[test]
fn a_corrupt_backup_repairs_itself() {
    let (mut cluster, corrupt, others) = stopped_with_a_quarantined_log();
    others.into_iter().for_each(|at| cluster.brokers[at].restart());
    cluster.brokers[corrupt].await_log("deleted the damaged log");
    assert!(!cluster.brokers[corrupt].settings.data.join("damaged").exists());
    switch_to(&cluster, corrupt);
    assert_holds(&cluster, 0..100);
}

#[test]
fn a_corrupt_log_is_kept_if_its_replica_is_forced_to_be_the_primary() {
    let (mut cluster, corrupt, others) = stopped_with_a_quarantined_log();
    await_true("it answers", || cluster.brokers[corrupt].status().is_ok_and(|status| status.clean));
    cluster.understudy(&["force", "--yes", &cluster.name(corrupt)]).unwrap();
    cluster.brokers[corrupt].await_log("stays until you delete it");

    others.into_iter().for_each(|at| cluster.brokers[at].restart());
    switch_to(&cluster, others[0]);
    cluster.brokers[corrupt].restart();
    cluster.await_all_in_sync();
    assert!(cluster.brokers[corrupt].settings.data.join("damaged/store").exists());
}
