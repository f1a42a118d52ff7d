//! Backups of several logs under one prefix.

use serde_json::Value;

use super::fill;
use crate::harness::{Bucket, Client, Cluster, Dev, Places, await_true, understudy};

const PREFIX: &str = "s3://backups/orders/";

/// Returns the backup's URL.
fn back_up(bucket: &Bucket, dir: &str) -> String {
    let created = bucket.understudy(&["backup", "create", PREFIX, "--keep=1", "--json", "--dir", dir]).unwrap();
    serde_json::from_str::<Value>(&created).unwrap()["url"].as_str().unwrap().to_owned()
}

fn restore(bucket: &Bucket, url: &str) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    bucket.understudy(&["backup", "restore", url, "--skip-existing", "--data-dir", dir.path().to_str().unwrap()])
}

/// Checks that the cluster in `dir` prunes its own backups but not `good`, which has five messages, and that a restore asks.
fn check_survives(bucket: &Bucket, good: &str, dir: &str) {
    back_up(bucket, dir);
    let newest = back_up(bucket, dir);
    assert_eq!(bucket.backups(), [good, &newest]);
    let refusal = restore(bucket, PREFIX).unwrap_err();
    assert!(refusal.contains("several logs") && refusal.contains(good) && refusal.contains(&newest), "{refusal}");
    assert!(restore(bucket, good).unwrap().contains("messages: 5 "));
    assert!(bucket.understudy(&["backup", "verify", PREFIX]).unwrap().starts_with(&newest));
}

#[test]
fn a_failover_continues_the_series() {
    let (bucket, mut cluster) = (Bucket::start(), Cluster::start());
    let dir = cluster.root.path().to_str().unwrap().to_owned();
    cluster.understudy(&["status"]).unwrap();
    back_up(&bucket, &dir);
    fill(cluster.client(), 5);
    let primary = cluster.primary();
    cluster.brokers[primary].kill();
    let newest = back_up(&bucket, &dir);
    assert_eq!(bucket.backups(), [newest]);
    assert!(restore(&bucket, PREFIX).unwrap().contains("messages: 5 "));
}

#[test]
fn an_empty_or_restored_cluster_keeps_the_backups_of_the_original() {
    let (root, _places) = (tempfile::tempdir().unwrap(), Places::take(4));
    let (original, file) = (Dev::start(&root.path().join("original"), &[]), root.path().join("file"));
    let file = file.to_str().unwrap();
    fill(Client::guest(original.await_ready()[0]), 5);
    understudy(&["backup", "create", file, "--dir", original.dir()]).unwrap();
    for (name, arguments) in [("empty", &[][..]), ("restored", &["--restore", file])] {
        let bucket = Bucket::start();
        let good = back_up(&bucket, original.dir());
        let other = Dev::start(&root.path().join(name), arguments);
        other.await_ready();
        check_survives(&bucket, &good, other.dir());
    }
}

/// The Lease outlives the volumes, and gives the empty log the old ID.
#[test]
fn a_cluster_that_was_forced_to_start_empty_keeps_its_earlier_backups() {
    let (bucket, root, _places) = (Bucket::start(), tempfile::tempdir().unwrap(), Places::take(2));
    let cluster = Dev::start(root.path(), &[]);
    fill(Client::guest(cluster.await_ready()[0]), 5);
    let good = back_up(&bucket, cluster.dir());
    drop(cluster);
    for store in ["dev-0", "dev-1", "cluster.json"].map(|name| root.path().join(name)) {
        std::fs::rename(&store, store.with_extension("lost")).unwrap();
    }
    let cluster = Dev::start(root.path(), &[]);
    await_true("both brokers have started", || {
        let status = understudy(&["status", "--dir", cluster.dir()]);
        status.is_ok_and(|status| status.matches(" at 0:0").count() == 2 && !status.contains("recovering"))
    });
    understudy(&["force", "--dir", cluster.dir(), "dev-0", "--yes"]).unwrap();
    check_survives(&bucket, &good, cluster.dir());
}

#[test]
fn backups_of_an_earlier_release_are_restored_and_never_deleted() {
    let (bucket, root, _places) = (Bucket::start(), tempfile::tempdir().unwrap(), Places::take(2));
    let (cluster, file) = (Dev::start(&root.path().join("cluster"), &[]), root.path().join("file"));
    fill(Client::guest(cluster.await_ready()[0]), 5);
    understudy(&["backup", "create", file.to_str().unwrap(), "--dir", cluster.dir()]).unwrap();
    let keys =
        ["01T030000.000Z-5f0c61d2", "02T030000.000Z-0b7e11aa"].map(|it| format!("orders/understudy-202001{it}.backup"));
    for key in &keys {
        bucket.put(key, std::fs::read(&file).unwrap());
    }
    let [older, old] = keys.map(|key| format!("s3://backups/{key}"));
    assert!(restore(&bucket, PREFIX).unwrap().starts_with(&format!("restored {old}")));
    let new = back_up(&bucket, cluster.dir());
    assert_eq!(bucket.backups(), [older.as_str(), &old, &new]);
    let refusal = restore(&bucket, PREFIX).unwrap_err();
    assert!(refusal.contains(&old) && refusal.contains("newest of 2 from an earlier release"), "{refusal}");
}
