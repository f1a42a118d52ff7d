//! A prepared branch stays in doubt, and can be decided, in every kind of copy of its cluster.

use std::net::SocketAddr;

use understudy_client::{Error, XaCode};

use super::Transfer;
use crate::harness::{Cluster, Dev, await_true, understudy};
use crate::standby::{accept_standbys, source_arguments};

/// Checks that the branch is in doubt, and decides it as its transaction manager.
fn recover(transfer: &Transfer, address: SocketAddr, commits: bool) {
    transfer.expect_messages(address, [false, false]);
    transfer.connect(address, async |_, channel| {
        let xid = transfer.xid();
        assert!(channel.xa_recover().await.unwrap().contains(&xid));
        let outcome = if commits { channel.xa_commit(&xid).await } else { channel.xa_rollback(&xid).await };
        outcome.unwrap();
        assert!(!channel.xa_recover().await.unwrap().contains(&xid));
    });
}

pub(crate) fn finish(transfer: &Transfer, address: SocketAddr, commits: bool) {
    recover(transfer, address, commits);
    transfer.expect_messages(address, [!commits, commits]);
}

fn primary(cluster: &Cluster) -> SocketAddr {
    cluster.brokers[cluster.primary()].amqp()
}

#[test]
#[ignore = "slow; `make xa-recovery` runs it"]
fn branches_survive_checkpoints_a_restart_of_all_a_full_resync_and_a_restore() {
    let flags = ["--segment-bytes=65536", "--checkpoint-bytes=65536"];
    let mut cluster = Cluster::start_with(|settings| settings.extra = flags.map(str::to_owned).into());
    let [early, late, aborted] = ["early", "late", "aborted"].map(Transfer::large);
    let manual = Transfer::new("manual");
    [&early, &aborted, &manual].iter().for_each(|transfer| transfer.prepare(primary(&cluster)));
    cluster.understudy(&["transaction", "rollback", &manual.xid().to_string(), "--yes"]).unwrap();
    let checkpoints = || cluster.brokers.iter().map(|broker| broker.metric("checkpoints_total").unwrap());
    let (before, mut client) = (Vec::from_iter(checkpoints()), cluster.client().publishing_to("filler"));
    await_true("every replica has begun and finished a checkpoint", || {
        client.publish_confirmed("filler", vec![0_u8; 100_000]).unwrap();
        client.purge("filler").unwrap();
        checkpoints().zip(&before).all(|(now, before)| now > before + 1)
    });
    late.prepare(primary(&cluster));

    cluster.brokers.iter_mut().for_each(|broker| broker.kill());
    cluster.brokers.iter_mut().for_each(|broker| broker.restart());
    cluster.await_all_in_sync();

    let [resynced, _] = cluster.backups();
    cluster.brokers[resynced].restart_empty();
    cluster.await_all_in_sync();
    cluster.brokers[cluster.primary()].await_log("sending a snapshot to a backup");
    cluster.understudy(&["switchover", &cluster.name(resynced)]).unwrap();
    assert_eq!(cluster.primary(), resynced);
    assert!(cluster.brokers[resynced].metric("xa_large_message_bytes").unwrap() > 3_000_000);

    let file = cluster.root.path().join("backup").display().to_string();
    cluster.understudy(&["backup", "create", &file]).unwrap();
    understudy(&["backup", "verify", &file]).unwrap();
    let restored = Dev::start(&cluster.root.path().join("restored"), &["--restore", &file]);
    for address in [primary(&cluster), restored.await_ready()[0]] {
        finish(&early, address, true);
        finish(&late, address, true);
        finish(&aborted, address, false);
        manual.connect(address, async |_, channel| {
            let outcome = channel.xa_commit(&manual.xid()).await;
            assert!(matches!(outcome, Err(Error::Xa { code: XaCode::HeuristicRollback, .. })), "{outcome:?}");
        });
        manual.expect_messages(address, [true, false]);
    }
    cluster.brokers[resynced].await_metric("xa_large_message_bytes", 0);
}

/// The standby gets the `early` branches with its snapshot, and the `late` ones from the log.
fn promote_with(early: &[&Transfer], late: &[&Transfer], filter: &[&str], check: impl FnOnce(SocketAddr)) {
    let cluster = Cluster::start_with(accept_standbys);
    early.iter().for_each(|transfer| transfer.prepare(primary(&cluster)));
    let [addresses, tls] = source_arguments(&Vec::from_iter(cluster.brokers.iter().map(|broker| &broker.settings)));
    let standby = Dev::start(&cluster.root.path().join("standby"), &[&[addresses.as_str(), &tls], filter].concat());
    standby.await_event("standby");
    late.iter().for_each(|transfer| transfer.prepare(primary(&cluster)));
    // This writes the file by which `promote` finds the source.
    cluster.understudy(&["status"]).unwrap();
    let source = cluster.root.path().to_str().unwrap();
    understudy(&["promote", "--yes", "--dir", standby.dir(), "--source-dir", source]).unwrap();
    check(standby.await_ready()[0]);
}

#[test]
#[ignore = "slow; `make xa-recovery` runs it"]
fn branches_survive_a_planned_promotion() {
    let [early, late, aborted] = ["early", "late", "aborted"].map(Transfer::large);
    promote_with(&[&early, &aborted], &[&late], &[], |address| {
        finish(&early, address, true);
        finish(&late, address, true);
        finish(&aborted, address, false);
    });
}

#[test]
#[ignore = "slow; `make xa-recovery` runs it"]
fn a_standby_of_chosen_queues_keeps_every_branch_but_only_their_messages() {
    let [early, late, other_early, other_late] = ["chosen-early", "chosen-late", "early", "late"].map(Transfer::large);
    promote_with(&[&early, &other_early], &[&late, &other_late], &["--replica-queues=chosen"], |address| {
        for (chosen, other) in [(&early, &other_early), (&late, &other_late)] {
            finish(chosen, address, true);
            recover(other, address, true);
            other.expect_messages(address, [false, false]);
        }
    });
}
