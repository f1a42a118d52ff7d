//! Full resyncs, backup files and restores of messages that are in several queues.

use std::process::Command;

use understudy_protocol::queue;

use super::{make_primary, patient, small};
use crate::harness::{Cluster, SmallDisk, program, short};

const QUEUES: [&str; 4] = ["a", "b", "c", "d"];

/// One is stored in parts.
fn bodies() -> impl Iterator<Item = Vec<u8>> {
    (0..100).map(|number| vec![number; if number == 50 { 3 << 20 } else { 50_000 }])
}

/// Returns the size of the bodies too.
fn fanned_out() -> (Cluster, u64) {
    let cluster = Cluster::start_with(|settings| {
        small(settings);
        patient(settings);
    });
    let mut client = cluster.client().publishing_to("a");
    for name in QUEUES {
        client.declare(name).unwrap();
        client.call(queue::Bind { queue: short(name), exchange: short("amq.fanout"), ..Default::default() }).unwrap();
    }
    bodies().for_each(|body| client.publish_to("amq.fanout", "", body));
    client.await_confirms().unwrap();
    (cluster, bodies().map(|body| body.len() as u64).sum())
}

#[test]
fn a_full_resync_receives_each_body_once() {
    let (mut cluster, bytes) = fanned_out();
    let [empty, _] = cluster.backups();
    cluster.brokers[empty].restart_empty();
    cluster.brokers[empty].await_ready();
    cluster.await_all_in_sync();
    let received = cluster.brokers[empty].metric("replication_received_bytes_total{kind=\"backlog\"}").unwrap();
    assert_eq!(received / bytes, 1, "{received} bytes for {bytes}");
    make_primary(&mut cluster, empty);
    let mut client = cluster.client();
    for name in QUEUES {
        assert!(std::iter::from_fn(|| client.get(name, true)).map(|it| it.body.to_contiguous()).eq(bodies()), "{name}");
    }
}

/// So few copies fit in one response that each queue gets its messages one at a time.
#[test]
fn references_add_little_to_a_backup_of_a_wide_fanout() {
    const QUEUES: u64 = 200;
    const MESSAGES: u64 = 50;
    let cluster = Cluster::start_with(|settings| {
        patient(settings);
        // Each scrub during the backup would add a digest of every queue to the file.
        settings.scrub_interval_ms = 3_600_000;
    });
    let root = tempfile::tempdir().unwrap();
    let mut client = cluster.client().publishing_to("q0");
    for name in (0..QUEUES).map(|number| format!("q{number}")) {
        client.declare(&name).unwrap();
        client.call(queue::Bind { queue: short(&name), exchange: short("amq.fanout"), ..Default::default() }).unwrap();
    }
    (0..MESSAGES).for_each(|_| client.publish_to("amq.fanout", "", vec![7; 50_000]));
    client.await_confirms().unwrap();
    let file = root.path().join("backup");
    cluster.understudy(&["backup", "create", file.to_str().unwrap()]).unwrap();
    let per_copy = (file.metadata().unwrap().len() - MESSAGES * 50_000) / (QUEUES * MESSAGES);
    assert!(per_copy < 30, "{per_copy} bytes");
}

#[test]
fn a_restore_that_cannot_fit_is_refused_with_both_sizes() {
    let ((cluster, bytes), root) = (fanned_out(), tempfile::tempdir().unwrap());
    let (file, data) = (root.path().join("backup"), root.path().join("data"));
    cluster.understudy(&["backup", "create", file.to_str().unwrap()]).unwrap();
    assert_eq!(file.metadata().unwrap().len() / bytes, 1);
    std::fs::create_dir(&data).unwrap();
    let Some(disk) = SmallDisk::mount(&data, 7) else { return };
    let restore = || {
        let enter = disk.enter();
        let mut command = Command::new(&enter[0]);
        command.args(&enter[1..]).arg(program("understudy")).args(["backup", "restore"]).arg(&file);
        command.arg("--data-dir").arg(&data).output().unwrap()
    };
    let error = String::from_utf8(restore().stderr).unwrap();
    assert!(error.contains("it needs 7.7 MiB of disk space") && error.contains("has 7.0 MiB"), "{error}");
    disk.resize(&data, 9);
    assert!(restore().status.success());
}

/// Each queue alone would fit.
#[test]
fn a_full_resync_that_cannot_fit_does_not_begin() {
    let (mut cluster, bytes) = fanned_out();
    let mut client = cluster.client().publishing_to("own");
    (0..100).for_each(|_| client.publish("own", vec![7; 50_000]));
    client.await_confirms().unwrap();
    let [tiny, _] = cluster.backups();
    let broker = &mut cluster.brokers[tiny];
    let Some(disk) = SmallDisk::mount(&broker.settings.data, 11) else { return };
    broker.settings.through = disk.enter();
    broker.restart();
    // Each message also has three bytes of properties. With shared messages, only the frames of the longest queue count.
    let needed = bytes + 100 * 50_000 + 200 * 3 + 100 * 56;
    broker.await_log(&format!("a full resync needs at least {needed} bytes, and this volume has room for 10"));
    assert_eq!(broker.metric("replication_received_bytes_total{kind=\"backlog\"}").unwrap_or(0), 0);
}
