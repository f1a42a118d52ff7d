//! The file store: crashes, frozen writers and damaged files.

use std::fs::{self, File};
use std::sync::Arc;

use futures::StreamExt;
use tempfile::TempDir;
use understudy_election::{Incarnation, Stored, Version};
use understudy_lease::{LeaseError, LeaseStore, LocalLease, SwapError};
use understudy_record::version::ClusterVersion;

use super::{begin, contract, elected, first_lease, held, identity, within};

/// Three stores that share one directory, which does not exist yet.
fn handles(dir: &TempDir) -> contract::Handles {
    let store = || Arc::new(LocalLease::new(dir.path().join("cluster"))) as Arc<dyn LeaseStore>;
    vec![store(), store(), store()]
}

macro_rules! contract {
    ($($name:ident),+) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
        async fn $name() {
            let dir = tempfile::tempdir().unwrap();
            contract::$name(handles(&dir)).await;
        }
    )+};
}
contract!(
    a_written_lease_is_read_back,
    only_the_version_expected_is_replaced,
    each_epoch_has_one_winner,
    a_watch_yields_the_current_state_and_changes
);

#[tokio::test]
async fn a_recreated_lease_reuses_no_version() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    let before = begin(&store, &first_lease()).await;
    fs::remove_file(dir.path().join("lease.json")).unwrap();
    assert_eq!(store.swap(&before, &first_lease()).await, Err(SwapError::Conflict));
    begin(&store, &first_lease()).await;
    assert_eq!(store.swap(&before, &first_lease()).await, Err(SwapError::Conflict));
}

/// A crash leaves an unlocked lock file and a partly written temporary file beside the current Lease.
#[tokio::test]
async fn a_crash_leaves_the_current_lease_intact() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    let version = begin(&store, &first_lease()).await;
    let torn = dir.path().join("lease.new-1-0");
    fs::write(&torn, "{\"incarnation\": 1, \"cou").unwrap();

    assert_eq!(held(&store).await.1, version);
    store.swap(&version, &elected(&first_lease(), "b")).await.unwrap();
    assert!(!torn.exists(), "what a dead writer left is removed");
}

#[tokio::test]
async fn a_writer_that_froze_with_the_lock_blocks_nobody_and_cannot_finish() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    let version = begin(&store, &first_lease()).await;
    let (lock, frozen) = (File::open(dir.path().join("lease.lock")).unwrap(), dir.path().join("lease.new-1-0"));
    fs::copy(dir.path().join("lease.json"), &frozen).unwrap();
    lock.lock().unwrap();
    let next = within(store.swap(&version, &elected(&first_lease(), "b"))).await.unwrap();
    fs::rename(frozen, dir.path().join("lease.json")).unwrap_err();
    assert_eq!(held(&store).await.1, next);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_version_has_at_most_one_successor_without_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    let (first, lease) = (begin(&store, &first_lease()).await, first_lease());
    let lock = File::open(dir.path().join("lease.lock")).unwrap();
    lock.lock().unwrap();
    for _ in 0..10 {
        let version = held(&store).await.1;
        let outcomes = futures::future::join_all((0..8).map(|_| store.swap(&version, &lease))).await;
        let winners = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        assert_eq!(winners, usize::from(held(&store).await.1 != version), "{outcomes:?}");
    }
    assert_ne!(held(&store).await.1, first);
}

#[tokio::test]
async fn a_lease_without_a_cluster_version_is_at_version_1() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    let raised = first_lease().raised(&identity("a"), ClusterVersion(3)).unwrap();
    begin(&store, &raised).await;
    let file = dir.path().join("lease.json");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace("  \"cluster_version\": 3,\n", "")).unwrap();
    assert_eq!(held(&store).await.0.cluster_version(), ClusterVersion::FIRST);
}

#[tokio::test]
async fn damage_is_named_and_not_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    let version = begin(&store, &first_lease()).await;
    let file = dir.path().join("lease.json");
    let whole = fs::read_to_string(&file).unwrap();
    for (damaged, field) in [
        (String::new(), "lease.json"),
        (whole[..whole.len() / 2].to_owned(), "lease.json"),
        ("x".repeat(1 << 20), "lease.json"),
        (whole.replace("a/000", "a/xyz"), "holder"),
        (whole.replace("b/000", "b/xyz"), "in_sync"),
        (whole.replace("\"epoch\": 1", "\"epoch\": 0"), "lease.json"),
        (whole.replace("\"epoch\": 1", "\"epoch\": null"), "epoch"),
        (whole.replace("\"in_sync\"", "\"in-sync\""), "in_sync"),
        (whole.replace("\"duration_ms\"", "\"duration\""), "duration_ms"),
        (whole.replace("\"incarnation\"", "\"life\""), "lease.json"),
        (whole.replace("\"cluster_version\": 1", "\"cluster_version\": 0"), "lease.json"),
    ] {
        fs::write(&file, &damaged).unwrap();
        let error = store.read().await.unwrap_err();
        assert!(matches!(error, LeaseError::Malformed { field: found, .. } if found == field), "{field}: {error}");
        let refused = store.swap(&version, &first_lease()).await.unwrap_err();
        assert!(matches!(refused, SwapError::Refused { .. }), "{refused}");
        assert_eq!(fs::read_to_string(&file).unwrap(), damaged);
    }
}

#[tokio::test]
async fn a_watch_reports_damage_and_continues() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    let mut watch = store.watch();
    assert_eq!(within(watch.next()).await, Some(Ok(Stored::Absent)));
    fs::write(dir.path().join("lease.json"), "{}").unwrap();
    assert!(within(watch.next()).await.unwrap().is_err());
    fs::remove_file(dir.path().join("lease.json")).unwrap();
    assert_eq!(within(watch.next()).await, Some(Ok(Stored::Absent)));
    let version = begin(&store, &first_lease()).await;
    assert_eq!(within(watch.next()).await.unwrap().unwrap().into_held().unwrap().1, version);
}

#[tokio::test]
async fn a_version_of_another_store_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = LocalLease::new(dir.path());
    begin(&store, &first_lease()).await;
    for (incarnation, counter) in [("", ""), ("", "7"), ("x", "1"), ("1", "x"), ("1", "18446744073709551615")] {
        let version = Version::new(Incarnation::new(incarnation), counter);
        let refused = store.swap(&version, &first_lease()).await.unwrap_err();
        assert!(matches!(refused, SwapError::Refused { .. }), "{version}: {refused}");
    }
}
