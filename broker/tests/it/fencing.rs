//! Fencing of replicas by an administrator.

use crate::harness::{Client, Cluster, Single, await_true};

/// A fenced primary switches over, leaves the in-sync set and restarts inactive. It rejoins when it is unfenced.
#[test]
fn a_fenced_replica_stays_inactive_until_it_is_unfenced() {
    let mut cluster = Cluster::start();
    let mut client = cluster.client().publishing_to("work");
    client.publish_confirmed("work", "before").unwrap();
    let primary = cluster.primary();
    cluster.brokers[primary].fence(true);
    assert!(cluster.brokers[primary].await_end().success());
    let successor = cluster.await_other_primary(primary);
    let mut client = Client::guest(cluster.brokers[successor].amqp());
    client.select_confirms();

    // The marker file keeps the replica fenced across restarts.
    for _ in 0..2 {
        cluster.brokers[primary].restart();
        await_true("the replica to say that it is fenced", || {
            cluster.brokers[primary].status().is_ok_and(|status| status.fenced)
        });
        assert!(!cluster.brokers[primary].is_ready());
        assert!(cluster.brokers[primary].http("/livez").is_some());
        client.publish_confirmed("work", "meanwhile").unwrap();
        let in_sync = cluster.brokers[successor].status().unwrap().in_sync;
        assert_eq!(in_sync.len(), 2, "{in_sync:?}");
        cluster.brokers[primary].kill();
    }
    cluster.brokers[primary].restart();
    await_true("it to answer", || cluster.brokers[primary].status().is_ok_and(|status| status.fenced));
    cluster.brokers[primary].fence(false);
    assert!(cluster.brokers[primary].await_end().success());
    cluster.brokers[primary].restart();
    cluster.await_all_in_sync();
    assert!(!cluster.brokers[primary].status().unwrap().fenced);
    let bodies: Vec<Vec<u8>> =
        std::iter::from_fn(|| client.get("work", true)).map(|got| got.body.to_contiguous().to_vec()).collect();
    assert_eq!(bodies, [b"before".to_vec(), b"meanwhile".to_vec(), b"meanwhile".to_vec()]);
}

/// Simulates a request that its caller cancelled just after the marker file was written.
#[test]
fn an_interrupted_fence_request_completes_when_repeated() {
    let mut broker = Single::start();
    let mark = broker.settings.data.join("fenced");
    std::fs::write(&mark, "").unwrap();
    broker.fence(true);
    assert!(broker.await_end().success());
    broker.restart();
    await_true("the replica to say that it is fenced", || broker.status().is_ok_and(|status| status.fenced));
    // The same applies to unfencing. A request for the current state does not stop the process.
    broker.fence(true);
    std::fs::remove_file(&mark).unwrap();
    broker.fence(false);
    assert!(broker.await_end().success());
    broker.restart();
    broker.await_ready();
    broker.fence(false);
    assert!(!broker.status().unwrap().fenced);
}
