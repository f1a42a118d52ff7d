//! Builds a summary of a local cluster from its brokers' statuses.

use std::path::Path;

use understudy_proto as proto;

use super::model::{CatchUp, Membership, Replica, Summary};
use super::remote::Remote;
use crate::control::{Tls, role_name};
use crate::local::GROUP_NAME;
use crate::local::cluster_file::{BrokerEntry, ClusterFile};
use crate::local::query::{self, Reply};

pub(crate) async fn summary(dir: &Path) -> anyhow::Result<Summary> {
    let file = ClusterFile::read(dir)?;
    let tls = Tls::read(&file.tls_dir)?;
    let replies = query::statuses(&file, &tls).await;
    Ok(summarize(&file, replies))
}

const SLOW: &str = "too slow to keep up with the primary; check its disk, CPU and network";

/// The in-sync set and other cluster-wide values come from the primary.
fn summarize(file: &ClusterFile, replies: Vec<Reply>) -> Summary {
    let primary = query::primary(file, &replies);
    let in_sync = primary.map(|(_, status)| query::in_sync(status)).unwrap_or_default();
    let replicas = file.brokers.iter().zip(&replies).map(|(broker, reply)| {
        let in_sync = in_sync.contains(&broker.name);
        let is_standby = reply.as_ref().is_ok_and(|status| status.standby.is_some());
        let amqp = (!is_standby).then(|| broker.amqp.to_string());
        match reply {
            Ok(status) => Replica { amqp, ..replica(broker, status, in_sync, primary.map(|(_, primary)| primary)) },
            Err(message) => Replica {
                name: broker.name.clone(),
                role: "unreachable".into(),
                in_sync,
                amqp,
                message: Some(message.clone()),
                ..Default::default()
            },
        }
    });
    let standby = replies.iter().flatten().find(|status| status.standby.is_some());
    Summary {
        remote: primary.map(|(_, status)| status).or(standby).map(Remote::of).unwrap_or_default(),
        cluster: file.cluster.clone(),
        group: file.set.clone().map(|set| Membership { name: GROUP_NAME.into(), set }),
        primary: primary.map(|(broker, _)| broker.name.clone()),
        epoch: primary.map(|(_, status)| status.epoch),
        cluster_version: primary.map(|(_, status)| status.cluster_version).filter(|version| *version > 0),
        confirms_held: primary.and_then(|(_, status)| not_empty(&status.confirms_held)),
        publishers_blocked: primary.and_then(|(_, status)| not_empty(&status.publishers_blocked)),
        replicas: replicas.collect(),
        in_sync,
        ..Summary::default()
    }
}

fn replica(broker: &BrokerEntry, status: &proto::Status, in_sync: bool, primary: Option<&proto::Status>) -> Replica {
    let last_index = |status: &proto::Status| status.last.map(|last| last.index);
    let lag = primary.and_then(last_index).map(|last| last.saturating_sub(status.durable));
    let is_slow: bool = primary.is_some_and(|primary| primary.slow_backups.contains(&broker.name));
    Replica {
        name: broker.name.clone(),
        role: if status.standby.is_some() { "standby" } else { role_name(status.role()) }.into(),
        in_sync,
        position: status.last.map(|last| format!("{}:{}", last.epoch, last.index)),
        lag: lag.filter(|_| status.role() != proto::Role::Primary),
        catch_up: status.catch_up.map(|catch_up| CatchUp {
            queues_done: catch_up.queues_done,
            queues: catch_up.queues,
            messages_done: catch_up.messages_done,
            messages: catch_up.messages,
            bytes_done: catch_up.bytes_done,
            bytes: catch_up.bytes,
            bytes_per_second: catch_up.bytes_per_second,
            remaining_seconds: catch_up.remaining_seconds,
        }),
        amqp: None,
        message: not_empty(&status.message).or_else(|| is_slow.then(|| SLOW.to_owned())),
        alarms: status.alarms.map(|alarms| alarms.describe(&broker.name)).unwrap_or_default(),
    }
}

fn not_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::summary::View;

    const STORE: &str = "00000000000000000000000000000abc";

    fn file() -> ClusterFile {
        let broker = |n: u16| BrokerEntry {
            name: format!("dev-{n}"),
            pid: Some(1),
            amqp: ([127, 0, 0, 1], 5672 + n).into(),
            grpc: ([127, 0, 0, 1], 7672 + n).into(),
            http: ([127, 0, 0, 1], 15692 + n).into(),
            data_dir: "data".into(),
            log: "log".into(),
        };
        ClusterFile {
            pid: 1,
            cluster: "dev".into(),
            set: None,
            min_in_sync: 2,
            durability: "fsync".into(),
            tls_dir: "tls".into(),
            lease_dir: "lease".into(),
            brokers: (0..3).map(broker).collect(),
        }
    }

    fn status(role: proto::Role, epoch: u64, durable: u64) -> proto::Status {
        proto::Status {
            role: role.into(),
            epoch,
            last: Some(proto::Position { epoch, index: durable }),
            durable,
            ..Default::default()
        }
    }

    #[test]
    fn the_primary_with_the_highest_epoch_describes_the_cluster() {
        let demoted_unawares = status(proto::Role::Primary, 4, 90);
        let primary = proto::Status {
            in_sync: vec![format!("dev-1/{STORE}"), "garbled".into()],
            confirms_held: "1 of 2 in sync".into(),
            cluster_version: 2,
            ..status(proto::Role::Primary, 5, 120)
        };
        let summary = summarize(&file(), vec![Ok(demoted_unawares), Ok(primary), Err("does not answer".into())]);
        expect![[r#"
            ! Confirms are held: 1 of 2 in sync

            dev  primary dev-1, epoch 5, version 2, 2 of 3 in sync, also in sync: garbled
            ├── dev-0  primary      not in sync  at 4:90   127.0.0.1:5672
            ├── dev-1  primary      in sync      at 5:120  127.0.0.1:5673
            └── dev-2  unreachable  not in sync            127.0.0.1:5674
                       does not answer
        "#]]
        .assert_eq(&summary.to_text(&View::plain()));
    }

    #[test]
    fn alarms_and_blocked_publishers_are_shown() {
        let disk = Some(proto::Shortage { bytes: 80_000_000, watermark: 107_374_182 });
        let low = "dev-1 is low on disk: 80 MB free, watermark 107 MB";
        let primary = proto::Status { publishers_blocked: low.into(), ..status(proto::Role::Primary, 5, 120) };
        let backup =
            proto::Status { alarms: Some(proto::Alarms { memory: None, disk }), ..status(proto::Role::Backup, 5, 120) };
        let summary = summarize(&file(), vec![Ok(primary), Ok(backup), Ok(status(proto::Role::Backup, 5, 120))]);
        expect![[r#"
            ! Publishers are blocked: dev-1 is low on disk: 80 MB free, watermark 107 MB

            dev  primary dev-0, epoch 5, 0 of 3 in sync
            ├── dev-0  primary  not in sync  at 5:120         127.0.0.1:5672
            ├── dev-1  backup   not in sync  at 5:120  lag 0  127.0.0.1:5673
            │          dev-1 is low on disk: 80 MB free, watermark 107 MB
            └── dev-2  backup   not in sync  at 5:120  lag 0  127.0.0.1:5674
        "#]]
        .assert_eq(&summary.to_text(&View::plain()));
        let json = serde_json::to_value(&summary).unwrap();
        assert_eq!((&json["publishersBlocked"], &json["replicas"][1]["alarms"][0]), (&low.into(), &low.into()));
    }

    #[test]
    fn a_source_shows_its_seal_and_observers_and_a_standby_its_lag() {
        let lag = Some(proto::Lag { records: 900, bytes: 3 << 20, age_ms: 1500 });
        let identity = Some(proto::Identity { name: "far-0".into(), store: STORE.into(), ..Default::default() });
        let observers = vec![proto::Observer { identity, connected: false, catching_up: false, lag }];
        let source = proto::Status { sealed: true, observers, ..status(proto::Role::Primary, 5, 120) };
        let complete = Some(proto::Position { epoch: 5, index: 20 });
        let standby = proto::Standby { complete, lag, problem: "no connection".into(), ..Default::default() };
        let standby = proto::Status { standby: Some(standby), ..status(proto::Role::Idle, 5, 20) };
        let [source, standby] = [source, standby].map(|status| summarize(&file(), vec![Ok(status)]));
        expect![[r#"
            dev  primary dev-0, epoch 5, 0 of 1 in sync
            └── dev-0  primary  not in sync  at 5:120  127.0.0.1:5672

            Sealed for a promotion: clients are refused until `understudy unseal`
            Observer far-0 (store 00000000): disconnected, lag 1.5 s, 3.0 MiB
            dev  standby of another cluster
            └── dev-0  standby  at 5:20

            Standby: complete up to 5:20; lag 1.5 s; no connection
        "#]]
        .assert_eq(&(source.to_text(&View::plain()) + &standby.to_text(&View::plain())));
        assert_eq!(serde_json::to_value(&source).unwrap()["observers"][0]["lag"]["milliseconds"], 1500);
    }

    #[tokio::test]
    async fn a_directory_without_a_cluster_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let error = summary(dir.path()).await.unwrap_err().to_string();
        assert!(error.contains("understudy dev --dir"), "{error}");
    }
}
