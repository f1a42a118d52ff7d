//! `--snapshot-source=backup`: an in-sync backup sends the messages of resyncs, standby snapshots and backup files.

use std::collections::BTreeSet;

use understudy_proto as wire;
use understudy_proto::backlogs_client::BacklogsClient;

use crate::harness::{Broker, Client, Cluster, Dev, await_some, await_true, drain_numbers, understudy};
use crate::standby::{accept_standbys, source_arguments};

const MESSAGE_BYTES: usize = 16 << 10;
const LARGE_BYTES: usize = 1_500_000;

/// Has `count` messages in the queue `work`. An empty replica gets a snapshot, because most of the log is obsolete.
fn filled(count: u64, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start_with(|settings| {
        accept_standbys(settings);
        let flags = ["--snapshot-source=backup", "--resume-records=1"].iter().chain(flags);
        settings.extra.extend(flags.map(|flag| (*flag).to_owned()));
    });
    let mut client = cluster.client();
    client.select_confirms();
    client.declare("gone").unwrap();
    (0..3 * count + 100).for_each(|_| client.publish("gone", "0"));
    client.delete("gone").unwrap();
    client.declare("work").unwrap();
    (0..count).for_each(|number| client.publish("work", format!("{number:<MESSAGE_BYTES$}")));
    client.await_confirms().unwrap();
    cluster
}

fn backlog_sent(broker: &Broker, to: &str) -> u64 {
    broker.metric(&format!("replication_sent_bytes_total{{follower=\"{to}\",kind=\"backlog\"}}")).unwrap_or(0)
}

fn replace_disk(broker: &mut Broker) {
    broker.restart_empty();
}

/// Makes the replica the primary, and connects to it.
fn client_of(cluster: &Cluster, replica: usize, messages: u64) -> Client {
    cluster.brokers[cluster.primary()].hand_over(cluster.lease().unwrap().epoch, &cluster.name(replica)).unwrap();
    cluster.brokers[replica].await_metric("messages_ready", messages);
    Client::guest(cluster.brokers[replica].amqp())
}

#[test]
fn a_backup_sends_the_messages_of_a_resync() {
    let mut cluster = filled(100, &[]);
    let large: Vec<u8> = (0..LARGE_BYTES).map(|at| (at % 251) as u8).collect();
    let mut client = cluster.client();
    client.select_confirms();
    for (queue, body) in [("large", large.clone()), ("small-1", b"1".to_vec()), ("small-2", b"2".to_vec())] {
        client.declare(queue).unwrap();
        client.publish_confirmed(queue, body).unwrap();
    }
    let ([empty, donor], primary) = (cluster.backups(), cluster.primary());
    replace_disk(&mut cluster.brokers[empty]);
    cluster.await_all_in_sync();
    let sent = [primary, donor].map(|from| backlog_sent(&cluster.brokers[from], &cluster.name(empty)));
    assert!(sent[0] == 0 && sent[1] > (100 * MESSAGE_BYTES + LARGE_BYTES) as u64, "{sent:?}");

    let mut client = client_of(&cluster, empty, 103);
    assert_eq!(drain_numbers(&mut client, "work"), (0..100).collect::<BTreeSet<u64>>());
    assert_eq!(drain_numbers(&mut client, "small-2"), [2].into());
    assert!(client.get("large", true).unwrap().body.to_contiguous() == large);
}

#[test]
fn the_primary_continues_a_resync_whose_donor_is_killed() {
    const COUNT: u64 = 320;
    let mut cluster = filled(COUNT, &["--catch-up-bandwidth=1048576"]);
    let ([empty, donor], primary) = (cluster.backups(), cluster.primary());
    let (name, total) = (cluster.name(empty), COUNT * MESSAGE_BYTES as u64);
    replace_disk(&mut cluster.brokers[empty]);
    let received =
        |cluster: &Cluster| cluster.brokers[empty].metric("replication_received_bytes_total{kind=\"backlog\"}");
    let early = await_some("the donor has sent a part", || received(&cluster).filter(|bytes| *bytes > 0));
    assert!(backlog_sent(&cluster.brokers[donor], &name) >= early);
    assert_eq!(backlog_sent(&cluster.brokers[primary], &name), 0);
    cluster.brokers[donor].kill();
    cluster.await_set(&[primary, empty]);
    cluster.brokers[empty].await_ready();

    // The snapshot was continued, and not started again.
    let rest = backlog_sent(&cluster.brokers[primary], &name);
    assert!(rest > 0 && rest < total, "the primary sent {rest} of {total} bytes");
    assert!(received(&cluster).unwrap() < total + total / 20);
    cluster.brokers[donor].restart();
    cluster.await_all_in_sync();
    assert_eq!(drain_numbers(&mut client_of(&cluster, empty, COUNT), "work"), (0..COUNT).collect::<BTreeSet<u64>>());
}

#[test]
fn a_backup_sends_the_messages_of_a_backup_file_and_of_a_standby() {
    let cluster = filled(100, &[]);
    let file = cluster.root.path().join("file.backup");
    let created = cluster.understudy(&["backup", "create", file.to_str().unwrap(), "--json"]).unwrap();
    assert_eq!(serde_json::from_str::<serde_json::Value>(&created).unwrap()["messages"], 100);
    let [addresses, tls] = source_arguments(&Vec::from_iter(cluster.brokers.iter().map(|broker| &broker.settings)));
    let arguments = [addresses.as_str(), tls.as_str(), "--broker-arg=--snapshot-source=backup"];
    let standby = Dev::start(&cluster.root.path().join("standby"), &arguments);
    standby.await_event("standby");

    for receiver in ["backup-file", "standby"] {
        let by_backups: u64 = cluster.backups().iter().map(|at| backlog_sent(&cluster.brokers[*at], receiver)).sum();
        assert!(by_backups > 100 * MESSAGE_BYTES as u64, "{receiver}: {by_backups}");
        assert_eq!(backlog_sent(&cluster.brokers[cluster.primary()], receiver), 0, "{receiver}");
    }
    understudy(&["promote", "--dir", standby.dir(), "--emergency", "--yes"]).unwrap();
    let mut client = Client::guest(standby.await_ready()[0]);
    assert_eq!(drain_numbers(&mut client, "work"), (0..100).collect::<BTreeSet<u64>>());
}

#[test]
fn a_backup_refuses_a_plan_that_it_cannot_follow_exactly() {
    let cluster = filled(2, &[]);
    let [backup, other] = cluster.backups().map(|at| &cluster.brokers[at]);
    let committed = cluster.brokers[cluster.primary()].status().unwrap().committed;
    await_true("the backup has everything", || backup.status().unwrap().last.unwrap().index >= committed);
    let epoch = cluster.lease().unwrap().epoch;
    let refusal = |donor: &Broker, epoch, indexes: &[u64]| {
        let items = indexes.iter().map(|&index| wire::PlannedItem { index, ..Default::default() }).collect();
        let plan =
            wire::ChunkPlan { sync_point: Some(wire::Position { epoch, index: 1 }), items, ..Default::default() };
        let donor = donor.status().unwrap().identity;
        let request = wire::ReadChunksRequest { donor, chunks: vec![plan], ..Default::default() };
        let status =
            backup.over_grpc(async |channel| BacklogsClient::new(channel).read_chunks(request).await).unwrap_err();
        assert_eq!(status.code(), tonic::Code::FailedPrecondition, "{status}");
        status.message().to_owned()
    };
    let cases: [(_, _, &[u64], _); 7] = [
        (other, epoch, &[], "is not the backup"),
        (backup, epoch + 1, &[], "the plan is of epoch"),
        (backup, epoch, &[u64::MAX], "has not written"),
        (backup, epoch, &[0], "has not written"),
        (backup, epoch, &[1, 2], "not ordered"),
        (backup, epoch, &[1; 5000], "more than 4096"),
        // The first record is not a message.
        (backup, epoch, &[1], "has left the log"),
    ];
    for (donor, epoch, indexes, expected) in cases {
        let reason = refusal(donor, epoch, indexes);
        assert!(reason.contains(expected), "{reason}");
    }
    cluster.await_all_in_sync();
}
