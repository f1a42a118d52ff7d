//! A remote standby that `understudy dev --replica-of` runs: following, promotion and failback.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use understudy_proto as wire;
use understudy_proto::disaster_recovery_client::DisasterRecoveryClient;
use understudy_protocol::queue::{Bind, Declare};
use understudy_protocol::{ClientConfig, tx};

use crate::harness::{
    Client, Cluster, Dev, Load, Settings, Single, await_some, await_true, call, drain_numbers, free_ports, loopback,
    short, understudy, write_certificates,
};

fn standby_tls(settings: &Settings) -> PathBuf {
    settings.tls.with_file_name("standby-tls")
}

pub(crate) fn accept_standbys(settings: &mut Settings) {
    let ([port], tls) = (free_ports(), standby_tls(settings));
    if !tls.exists() {
        write_certificates(&tls);
    }
    settings.extra = understudy_proto::launch::standby_access(loopback(port), &tls).into();
}

fn standby_address(settings: &Settings) -> SocketAddr {
    settings.extra[0].strip_prefix("--standby-listen=").unwrap().parse().unwrap()
}

/// The arguments of a standby of these brokers.
pub(crate) fn source_arguments(source: &[&Settings]) -> [String; 2] {
    let addresses: Vec<_> = source.iter().map(|settings| standby_address(settings).to_string()).collect();
    understudy_proto::launch::replica_of(&addresses.join(","), &standby_tls(source[0]))
}

/// Has a complete copy on return.
fn start_standby(dir: &Path, source: &[&Settings]) -> Dev {
    let [addresses, tls] = source_arguments(source);
    let standby = Dev::start(dir, &[&addresses, &tls, "--standby-port=0"]);
    standby.await_event("standby");
    standby
}

fn standby_of(cluster: &Cluster) -> Dev {
    // This also writes the file by which `promote` finds the source.
    cluster.understudy(&["status"]).unwrap();
    start_standby(
        &cluster.root.path().join("standby"),
        &Vec::from_iter(cluster.brokers.iter().map(|broker| &broker.settings)),
    )
}

fn promote(standby: &Dev, arguments: &[&str]) -> Result<String, String> {
    understudy(&[&["promote", "--dir", standby.dir()], arguments].concat())
}

fn refusal(address: SocketAddr) -> String {
    Client::connect(address, ClientConfig::default()).err().map(|end| end.to_string()).unwrap_or_default()
}

fn await_position(standby: &Dev, index: u64) {
    await_true(&format!("the standby has record {index}"), || {
        let position = standby.status()["standby"]["position"].as_str().unwrap().to_owned();
        position.split_once(':').unwrap().1.parse::<u64>().unwrap() >= index
    });
}

fn await_level(source: &crate::harness::Broker) {
    await_true("the standby has everything", || {
        let observers = source.status().unwrap().observers;
        matches!(&observers[..], [only] if only.connected && !only.catching_up && only.lag.unwrap().records == 0)
    });
}

#[test]
fn the_expiry_of_a_peer_certificate_is_exported_and_follows_a_renewal() {
    let source = Single::start_with(accept_standbys);
    let metric = |name: &str| format!("peer_certificate_not_after_seconds{{certificate=\"{name}\"}}");
    let first = await_some("the cluster's certificate", || source.metric(&metric("cluster")).filter(|it| *it > 0));
    assert_eq!(source.metric(&metric("source")), None);

    let key = rcgen::KeyPair::generate().unwrap();
    let mut renewed = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    renewed.not_after = rcgen::date_time_ymd(2100, 1, 1);
    let directory = standby_tls(&source.settings);
    std::fs::write(directory.join("tls.crt"), renewed.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(directory.join("tls.key"), key.serialize_pem()).unwrap();
    source.await_metric(&metric("standby"), 4_102_444_800);
    assert_eq!(source.metric(&metric("cluster")), Some(first));
}

#[test]
fn a_planned_promotion_and_a_failback_lose_nothing() {
    let mut cluster = Cluster::start_with(accept_standbys);
    let load = Load::paced(cluster.addresses(), "work", 300);
    load.await_more(200);
    let standby = standby_of(&cluster);
    let primary = cluster.primary();
    cluster.brokers[primary].restart();
    standby.signal_first(Signal::KILL);
    cluster.await_all_in_sync();
    load.await_more(100);
    await_true("the standby follows the new primary", || {
        let status = standby.status();
        status["standby"]["lag"].is_object() && status["standby"]["problem"].is_null()
    });
    // The seal disconnects this queue's only consumer.
    let mut consumer = cluster.client();
    consumer
        .declare_as(Declare { queue: short("brief"), durable: true, auto_delete: true, ..Default::default() })
        .unwrap();
    consumer.consume("brief", 1).unwrap();
    consumer.select_confirms();
    consumer.publish_confirmed("brief", "7").unwrap();

    let source_dir = cluster.root.path().to_str().unwrap().to_owned();
    promote(&standby, &["--source-dir", &source_dir]).unwrap();
    let source = standby.await_event("source");
    let promoted = standby.await_ready();
    let published = load.stop();
    assert!(published.closed.last().unwrap().contains("sealed"), "{:?}", published.closed);
    assert_eq!(Client::guest(promoted[0]).get("brief", true).unwrap().body.to_contiguous(), "7");

    let primary = cluster.primary();
    cluster.brokers[primary].kill();
    let successor = &cluster.brokers[cluster.await_other_primary(primary)];
    successor.await_metric("sealed", 1);
    assert!(refusal(successor.amqp()).contains("sealed"));
    cluster.brokers.iter_mut().for_each(|broker| broker.kill());

    let (addresses, tls) = (source["addresses"].as_str().unwrap(), source["tls_dir"].as_str().unwrap());
    let home = Dev::start(&cluster.root.path().join("home"), &["--replica-of", addresses, "--source-tls-dir", tls]);
    home.await_event("standby");
    let mut client = Client::guest(promoted[1]).publishing_to("away");
    client.publish_confirmed("away", "8").unwrap();
    promote(&home, &["--source-dir", standby.dir()]).unwrap();
    let address = home.await_ready()[0];
    published.check(&drain_numbers(&mut Client::guest(address), "work"));
    assert_eq!(drain_numbers(&mut Client::guest(address), "away"), [8].into());
}

#[test]
fn a_frozen_standby_delays_nothing_and_an_emergency_promotion_keeps_a_prefix() {
    let mut cluster = Cluster::start_with(accept_standbys);
    let standby = standby_of(&cluster);
    let load = Load::paced(cluster.addresses(), "work", 300);
    load.await_more(200);
    let (primary, replicated) = (&cluster.brokers[cluster.primary()], load.confirms());
    await_position(&standby, primary.status().unwrap().last.unwrap().index);
    standby.signal_first(Signal::STOP);
    await_true("the source gives up on the standby, and reports its lag", || {
        let observers = primary.status().unwrap().observers;
        let lag = observers[0].lag.unwrap();
        !observers[0].connected && lag.age_ms > 1000 && lag.bytes > 10_000
    });
    assert!(primary.http("/metrics").unwrap().contains("understudy_observer_lag_seconds{observer=\"dev-0\""));
    load.await_more(100);
    let published = load.stop();
    assert_eq!((published.closed.len(), cluster.lease().unwrap().in_sync.len()), (0, 3));
    cluster.brokers.iter_mut().for_each(|broker| broker.kill());
    standby.signal_first(Signal::CONT);

    let refused = promote(&standby, &["--emergency"]).unwrap_err();
    assert!(refused.contains("may be lost") && refused.contains("pass --yes"), "{refused}");
    promote(&standby, &["--emergency", "--yes"]).unwrap();
    let kept = drain_numbers(&mut Client::guest(standby.await_ready()[0]), "work");
    let count = kept.len() as u64;
    assert!(
        kept.iter().copied().eq(0..count) && (replicated..published.confirmed.len() as u64).contains(&count),
        "{kept:?}"
    );
}

#[test]
fn a_standby_of_chosen_queues_gets_only_their_messages_and_can_be_promoted() {
    const OTHER_BYTES: usize = 10_000;
    let source = Single::start_with(|settings| {
        accept_standbys(settings);
        settings.scrub_interval_ms = 50;
    });
    let mut client = source.client();
    for queue in ["orders", "logs"] {
        client.declare(queue).unwrap();
        client.call(Bind { queue: short(queue), exchange: short("amq.fanout"), ..Default::default() }).unwrap();
    }
    client.select_confirms();
    let mut publish = |numbers: std::ops::Range<u64>| {
        for number in numbers {
            client.publish_to("amq.fanout", "", number.to_string());
            client.publish("logs", vec![b'x'; OTHER_BYTES]);
        }
        client.await_confirms().unwrap();
    };
    publish(0..100);
    let (dir, [addresses, tls]) = (source.root.path().join("standby"), source_arguments(&[&source.settings]));
    let start = || {
        let filter = ["--replica-queues=^ord", "--replica-vhosts=^/$", "--broker-arg=--scrub-interval-ms=50"];
        let standby = Dev::start(&dir, &[&[addresses.as_str(), tls.as_str()][..], &filter[..]].concat());
        standby.await_event("standby");
        standby
    };
    let standby = start();
    publish(100..200);
    await_position(&standby, source.status().unwrap().committed);
    drop(standby);

    let other = tempfile::tempdir().unwrap();
    let broker =
        Settings { data: dir.join("dev-0"), tls: source.settings.tls.clone(), ..Settings::single(other.path()) };
    for filter in [None, Some("--replica-queues=^logs".to_owned())] {
        let extra = [addresses.clone(), tls.clone()].into_iter().chain(filter).collect();
        let error = Settings { extra, ..broker.clone() }.fails();
        assert!(error.contains("made with --replica-queues '^ord' --replica-vhosts '^/$'"), "{error}");
    }

    publish(200..210);
    let mut client = source.client();
    client.get("orders", true).unwrap();
    client.get("logs", true).unwrap();
    client.call(tx::Select {}).unwrap();
    client.publish("logs", vec![b'x'; 5 * OTHER_BYTES]);
    client.publish("orders", "210");
    client.call(tx::Commit {}).unwrap();
    let standby = start();
    await_position(&standby, source.status().unwrap().committed);
    let sent = |kind| source.metric(&format!("replication_sent_bytes_total{{follower=\"standby\",kind=\"{kind}\"}}"));
    let sent: u64 = ["log", "backlog", "base"].into_iter().map(|kind| sent(kind).unwrap()).sum();
    assert!(sent < 30 * OTHER_BYTES as u64, "{sent} bytes were sent; the other queue has 215 times {OTHER_BYTES}");

    assert!(promote(&standby, &["--emergency"]).unwrap_err().contains("copies only chosen queues"));
    promote(&standby, &["--emergency", "--yes"]).unwrap();
    let mut client = Client::guest(standby.await_ready()[0]);
    assert_eq!(client.declare("logs").unwrap().message_count, 0);
    // Only scrubs advance the log now. A backup that disagreed with one would log it and leave the set.
    let position =
        || Some(standby.status()["replicas"][1]["position"].as_str()?.split_once(':')?.1.parse::<u64>().unwrap());
    let before = await_some("the new backup has a position", position);
    await_true("the new backup has applied several scrubs", || position() > Some(before + 5));
    client.select_confirms();
    client.publish_to("amq.fanout", "", "211");
    client.await_confirms().unwrap();
    let log = std::fs::read_to_string(dir.join("dev-1.log")).unwrap();
    assert!(!log.contains("diverged"), "{log}");
    assert_eq!(drain_numbers(&mut client, "orders"), (1..212).collect());
    assert_eq!(drain_numbers(&mut client, "logs"), [211].into());
}

#[test]
fn a_standby_is_not_overwritten_by_a_source_that_went_backwards() {
    let mut source = Single::start_with(accept_standbys);
    let (data, old) = (source.settings.data.clone(), source.root.path().join("old"));
    let publish = |source: &Single, body: &'static str| {
        let mut client = source.client().publishing_to("work");
        client.publish_confirmed("work", body).unwrap();
    };
    publish(&source, "1");
    source.kill();
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &old]).status().unwrap().success());
    source.restart();
    source.await_ready();
    let standby = start_standby(&source.root.path().join("standby"), &[&source.settings]);
    publish(&source, "2");
    await_level(&source);

    source.kill();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::remove_dir_all(&source.settings.lease)).unwrap();
    std::fs::rename(&old, &data).unwrap();
    source.restart();
    source.await_ready();
    publish(&source, "3");
    await_true("the standby says why it does not follow", || {
        standby.status()["standby"]["problem"]
            .as_str()
            .is_some_and(|text| text.contains("the source is behind this standby"))
    });
    promote(&standby, &["--emergency", "--yes"]).unwrap();
    assert_eq!(drain_numbers(&mut Client::guest(standby.await_ready()[0]), "work"), [1, 2].into());
}

#[test]
fn a_directory_changes_its_role_only_by_a_promotion() {
    let source = Single::start_with(accept_standbys);
    let (dir, [addresses, tls]) = (source.root.path().join("standby"), source_arguments(&[&source.settings]));
    drop(start_standby(&dir, &[&source.settings]));
    assert!(Dev::refusal(&dir, &[]).contains("holds a standby"));
    let other = tempfile::tempdir().unwrap();
    let broker =
        Settings { data: dir.join("dev-0"), tls: source.settings.tls.clone(), ..Settings::single(other.path()) };
    assert!(broker.fails().contains("holds a standby that was not promoted"));

    let standby = start_standby(&dir, &[&source.settings]);
    promote(&standby, &["--emergency", "--yes"]).unwrap();
    standby.await_ready();
    assert!(promote(&standby, &["--emergency", "--yes"]).unwrap_err().contains("is not a standby"));
    drop(standby);
    assert!(Dev::refusal(&dir, &[&addresses, &tls]).contains("holds a cluster's own data"));
    assert!(Settings { extra: vec![addresses, tls], ..broker }.fails().contains("holds a cluster's own data"));
    assert_eq!(source.status().unwrap().observers, []);
}

#[test]
fn only_the_standbys_own_source_is_sealed_and_a_seal_can_be_removed() {
    let cluster = Cluster::start_with(accept_standbys);
    let other = Dev::start(&cluster.root.path().join("other"), &[]);
    let (standby, address) = (standby_of(&cluster), other.await_ready()[0]);
    let error = promote(&standby, &["--source-dir", other.dir()]).unwrap_err();
    assert!(error.contains("nothing was changed") && error.contains("follows another cluster"), "{error}");
    assert_eq!(refusal(address), "");

    let primary = &cluster.brokers[cluster.primary()];
    let request = wire::SealRequest { sealed: true, log_id: String::new() };
    let sealed = primary.over_grpc(async |channel| DisasterRecoveryClient::new(channel).seal(request).await).unwrap();
    assert!(refusal(primary.amqp()).contains("sealed"));
    primary.await_metric("sealed", 1);
    assert!(cluster.understudy(&["status"]).unwrap().contains("Sealed"));
    let error = promote(&standby, &["--source-dir", cluster.root.path().to_str().unwrap()]).unwrap_err();
    assert!(error.contains("sealed already"), "{error}");
    assert!(cluster.understudy(&["unseal"]).unwrap_err().contains("pass --yes"));
    cluster.understudy(&["unseal", "--yes"]).unwrap();
    cluster.client().declare("work").unwrap();

    // A promotion that relies on the removed seal is refused.
    let committed = primary.status().unwrap().committed;
    await_position(&standby, committed);
    let file: serde_json::Value =
        serde_json::from_slice(&std::fs::read(Path::new(standby.dir()).join("cluster.json")).unwrap()).unwrap();
    let grpc = file["brokers"][0]["grpc"].as_str().unwrap().parse::<SocketAddr>().unwrap().port();
    let request = wire::PromoteStandbyRequest { log_id: primary.status().unwrap().log_id, required: sealed.position };
    let reply = call(grpc, &Path::new(standby.dir()).join("tls"), async |channel| {
        DisasterRecoveryClient::new(channel).promote_standby(request).await
    });
    assert_eq!(reply.unwrap_err().code(), tonic::Code::OutOfRange);
}

#[test]
fn after_a_planned_promotion_the_source_refuses_a_second_one_and_unsealing_unless_forced() {
    let cluster = Cluster::start_with(accept_standbys);
    // This also writes the file by which `promote` finds the source.
    cluster.understudy(&["status"]).unwrap();
    let sources: Vec<&Settings> = cluster.brokers.iter().map(|broker| &broker.settings).collect();
    let [first, second] = ["first", "second"].map(|name| start_standby(&cluster.root.path().join(name), &sources));
    let source: [&str; 3] = ["--source-dir", cluster.root.path().to_str().unwrap(), "--yes"];
    promote(&first, &source).unwrap();
    let error = promote(&second, &source).unwrap_err();
    assert!(error.contains("was not promoted") && error.contains("a second standby"), "{error}");

    // The claim is replicated.
    cluster.understudy(&["switchover"]).unwrap();
    let error = cluster.understudy(&["unseal", "--yes"]).unwrap_err();
    assert!(error.contains("a planned promotion has claimed") && error.contains("--force"), "{error}");
    assert!(refusal(cluster.brokers[cluster.primary()].amqp()).contains("sealed"));
    cluster.understudy(&["unseal", "--yes", "--force"]).unwrap();
    cluster.client().declare("work").unwrap();

    // Neither cluster has kept the claim.
    cluster.understudy(&["unseal", "--yes"]).unwrap();
    first.await_ready();
    for command in ["seal", "unseal"] {
        understudy(&[command, "--yes", "--dir", first.dir()]).unwrap();
    }
}

/// The operator promotes in this way, because it cannot reach the source.
#[test]
fn a_standby_claims_an_existing_seal_through_the_standby_port() {
    let cluster = Cluster::start_with(accept_standbys);
    let standby = standby_of(&cluster);
    let file: serde_json::Value =
        serde_json::from_slice(&std::fs::read(Path::new(standby.dir()).join("cluster.json")).unwrap()).unwrap();
    let grpc = file["brokers"][0]["grpc"].as_str().unwrap().parse::<SocketAddr>().unwrap().port();
    let (tls, log_id) =
        (Path::new(standby.dir()).join("tls"), cluster.brokers[cluster.primary()].status().unwrap().log_id);
    let claim = |store: u128| {
        let request =
            wire::ClaimSealRequest { log_id: log_id.clone(), store: understudy_record::StoreId(store).to_string() };
        let reply =
            call(grpc, &tls, async |channel| DisasterRecoveryClient::new(channel).claim_source_seal(request).await);
        reply.map(|reply| reply.position).map_err(|status| status.code())
    };
    assert_eq!(claim(1), Err(tonic::Code::OutOfRange));
    cluster.client().declare("work").unwrap();

    let seal = wire::SealRequest { sealed: true, log_id: String::new() };
    let primary = &cluster.brokers[cluster.primary()];
    primary.over_grpc(async |channel| DisasterRecoveryClient::new(channel).seal(seal).await).unwrap();
    claim(1).unwrap();
    assert_eq!(claim(2), Err(tonic::Code::InvalidArgument));
    let required = claim(1).unwrap();
    assert!(cluster.understudy(&["unseal", "--yes"]).unwrap_err().contains("a planned promotion has claimed"));
    await_position(&standby, required.unwrap().index);
    let request = wire::PromoteStandbyRequest { log_id, required };
    call(grpc, &tls, async |channel| DisasterRecoveryClient::new(channel).promote_standby(request).await).unwrap();
    standby.await_ready();
}

#[test]
fn the_standby_port_is_read_only_and_has_its_own_certificates() {
    let source = Single::start_with(accept_standbys);
    let (own, port, tls) = (&source.settings, standby_address(&source.settings).port(), standby_tls(&source.settings));
    let probe = |port, tls: &Path| {
        call(port, tls, async |channel| {
            wire::observation_client::ObservationClient::new(channel).probe(wire::ProbeRequest {}).await
        })
    };
    let accepted = [(port, &tls), (port, &own.tls), (own.grpc, &tls), (own.grpc, &own.tls)]
        .map(|(port, tls)| probe(port, tls).is_ok());
    assert_eq!(accepted, [true, false, false, true]);

    let seal =
        call(port, &tls, async |channel| DisasterRecoveryClient::new(channel).seal(wire::SealRequest::default()).await);
    let fence = call(port, &tls, async |channel| {
        wire::control_client::ControlClient::new(channel).fence(wire::FenceRequest::default()).await
    });
    assert_eq!(
        [seal.map(drop), fence.map(drop)].map(|reply| reply.unwrap_err().code()),
        [tonic::Code::Unimplemented; 2]
    );
    let of_backup = wire::FetchQueuesRequest { epoch: 1, sync_id: 1, ..Default::default() };
    let replies = [
        call(port, &tls, async |channel| {
            wire::backlog_runs_client::BacklogRunsClient::new(channel).fetch(of_backup.clone()).await
        })
        .map(drop),
        call(port, &tls, async |channel| {
            wire::backlogs_client::BacklogsClient::new(channel).fetch_queues(of_backup.clone()).await
        })
        .map(drop),
    ];
    assert_eq!(replies.map(|reply| reply.unwrap_err().code()), [tonic::Code::PermissionDenied; 2]);
}
