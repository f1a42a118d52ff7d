//! Requested switchovers. Clients are disconnected once and told the successor's name. A failed switchover does not
//! affect them.

use std::time::Duration;

use understudy_protocol::{ClientConfig, ClientEnd};

use crate::harness::{Client, Cluster, Load, Settings, await_some, await_true, drain_numbers};

/// A switchover that ran into the backup timeout would pause confirms for this long.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(8);

fn start() -> Cluster {
    Cluster::start_with(|settings: &mut Settings| settings.backup_timeout_ms = BACKUP_TIMEOUT.as_millis() as u64)
}

#[test]
fn a_switchover_under_load_closes_each_client_once_and_names_the_successor() {
    const ROUNDS: usize = 4;
    let cluster = start();
    let load = Load::start(cluster.addresses(), "work");
    let mut primary = cluster.primary();
    for _ in 0..ROUNDS {
        load.await_more(200);
        let before = cluster.lease().unwrap();
        let mut idle = [primary, (primary + 1) % 3].map(|at| Client::guest(cluster.brokers[at].amqp()));
        let target = (primary + 1) % 3;
        let handed_over = cluster.brokers[primary].hand_over(before.epoch, &cluster.name(target));
        assert_eq!(handed_over, Ok((cluster.name(target), before.epoch + 1)));
        for client in &mut idle {
            let end = client.await_ended();
            let ClientEnd::ByServer { code: 320, text } = &end else { panic!("{end}") };
            assert_eq!(text.to_string(), format!("CONNECTION_FORCED - {} is the primary now", cluster.name(target)));
        }
        load.await_more(50);
        assert_eq!(cluster.primary(), target);
        assert_eq!(cluster.lease().unwrap().epoch, before.epoch + 1, "one swap, and nobody stood against it");
        cluster.await_all_in_sync();
        primary = target;
    }
    load.await_more(50);
    let published = load.stop();
    assert_eq!(published.closed.len(), ROUNDS, "one disconnect for each switchover: {:?}", published.closed);
    published.check(&drain_numbers(&mut cluster.client(), "work"));
    assert!(published.gap < BACKUP_TIMEOUT, "{:?}", published.gap);
    eprintln!(
        "{ROUNDS} switchovers: {} confirmed, {} uncertain, longest gap {:?}",
        published.confirmed.len(),
        published.uncertain.len(),
        published.gap
    );
}

/// A relayed client would be closed again with the broker that relays it. If that broker stays after all, it relays again.
#[test]
fn a_primary_that_is_about_to_stop_refuses_new_clients_after_the_switchover() {
    let cluster = start();
    let (primary, epoch) = (cluster.primary(), cluster.lease().unwrap().epoch);
    let [backup, other] = cluster.backups();
    cluster.brokers[primary].hand_over_and_go(epoch, &cluster.name(backup)).unwrap();
    let come = |at: usize| Client::connect(cluster.brokers[at].amqp(), ClientConfig::default());
    let Err(ClientEnd::ByServer { code: 320, text }) = come(primary) else { panic!("not refused") };
    let (old, new) = (cluster.name(primary), cluster.name(backup));
    assert_eq!(text.to_string(), format!("CONNECTION_FORCED - {old} is a backup; the primary is {new}"));
    come(other).unwrap();
    come(backup).unwrap();
    await_some("it relays again", || come(primary).ok());
}

/// The old primary replays its log before it follows. The successor's first confirms must not wait for that, unless
/// `minInSync` requires it.
#[test]
fn the_old_primary_stays_in_the_set_only_where_min_in_sync_needs_it() {
    let cluster = Cluster::start();
    let (primary, epoch) = (cluster.primary(), cluster.lease().unwrap().epoch);
    let [backup, other] = cluster.backups();
    cluster.brokers[primary].hand_over(epoch, &cluster.name(backup)).unwrap();
    assert_eq!(cluster.primary(), backup);
    let log = cluster.brokers[backup].log();
    let elected = log.lines().find(|line| line.contains(&format!("primary epoch={}", epoch + 1)));
    let elected = elected.unwrap_or_else(|| panic!("no election in the log:\n{log}"));
    assert!(elected.contains(&cluster.name(other)), "{elected}");
    assert!(!elected.contains(&cluster.name(primary)), "{elected}");
    cluster.await_all_in_sync();

    cluster.brokers[other].freeze();
    cluster.await_set(&[primary, backup]);
    cluster.brokers[backup].hand_over(epoch + 1, &cluster.name(primary)).unwrap();
    assert_eq!(cluster.primary(), primary);
    let mut client = Client::guest(cluster.brokers[primary].amqp()).publishing_to("work");
    client.publish_confirmed("work", "1").unwrap();
    cluster.await_set(&[primary, backup]);
    cluster.brokers[other].thaw();
    cluster.await_all_in_sync();
}

#[test]
fn a_switchover_without_a_target_chooses_a_backup() {
    let cluster = start();
    let (primary, epoch) = (cluster.primary(), cluster.lease().unwrap().epoch);
    let (successor, now) = cluster.brokers[primary].hand_over(epoch, "").unwrap();
    assert_ne!(successor, cluster.name(primary));
    assert_eq!(now, epoch + 1);
    await_true("it serves", || cluster.name(cluster.primary()) == successor);
}

#[test]
fn an_invalid_switchover_is_refused_with_a_reason_and_does_not_affect_clients() {
    let cluster = Cluster::start();
    let (primary, epoch) = (cluster.primary(), cluster.lease().unwrap().epoch);
    let [backup, other] = cluster.backups();
    let load = Load::start(cluster.addresses()[primary..=primary].to_vec(), "work");
    load.await_more(50);
    let refused = |at: usize, epoch: u64, to: &str| cluster.brokers[at].hand_over(epoch, to).unwrap_err();
    let name = |at: usize| cluster.name(at);
    assert_eq!(refused(primary, epoch + 1, &name(backup)), format!("the epoch is {epoch}, not {}", epoch + 1));
    assert_eq!(refused(primary, epoch, &name(primary)), format!("{} is the primary already", name(primary)));
    assert_eq!(refused(backup, epoch, &name(other)), format!("{} is not the primary", name(backup)));
    let lacks = |who: &str| format!("{who} is not in sync, or not connected: it may lack confirmed messages");
    assert_eq!(refused(primary, epoch, "nobody"), lacks("nobody"));
    cluster.brokers[backup].freeze();
    cluster.await_set(&[primary, other]);
    assert_eq!(refused(primary, epoch, &name(backup)), lacks(&name(backup)));
    cluster.brokers[backup].thaw();
    load.await_more(50);
    let published = load.stop();
    assert!(published.closed.is_empty(), "clients noticed: {:?}", published.closed);
    assert_eq!(cluster.lease().unwrap().epoch, epoch);
    published.check(&drain_numbers(&mut cluster.client(), "work"));
}

#[test]
fn a_switchover_that_cannot_update_the_lease_resumes_confirms_and_can_be_retried() {
    let cluster = start();
    let (primary, epoch) = (cluster.primary(), cluster.lease().unwrap().epoch);
    let [backup, _] = cluster.backups();
    let load = Load::start(cluster.addresses()[primary..=primary].to_vec(), "work");
    load.await_more(50);
    // Every Lease update needs a lock on this file.
    let lock = cluster.lease_file().with_file_name("lease.lock");
    std::fs::remove_file(&lock).unwrap();
    std::fs::create_dir(&lock).unwrap();
    let refused = cluster.brokers[primary].hand_over(epoch, &cluster.name(backup)).unwrap_err();
    assert!(refused.starts_with("the Lease could not be changed: "), "{refused}");
    load.await_more(100);
    std::fs::remove_dir(&lock).unwrap();
    let handed_over = await_some("the Lease can be changed", || {
        cluster.brokers[primary].hand_over(epoch, &cluster.name(backup)).ok()
    });
    assert_eq!(handed_over, (cluster.name(backup), epoch + 1));
    load.await_more(100);
    let published = load.stop();
    assert_eq!(published.closed.len(), 1, "{:?}", published.closed);
    published.check(&drain_numbers(&mut cluster.client(), "work"));
    cluster.await_all_in_sync();
}

/// A stopping backup has asked to leave the in-sync set, but the primary dies before removing it. It is now the only
/// live replica with every message.
#[test]
fn a_stopping_backup_that_is_elected_becomes_the_primary_and_switches_over() {
    let mut cluster = Cluster::start();
    let primary = cluster.primary();
    let [leaving, other] = cluster.backups();
    cluster.brokers[other].kill();
    cluster.await_set(&[primary, leaving]);
    let mut client = Client::guest(cluster.brokers[primary].amqp()).publishing_to("work");
    client.publish_confirmed("work", "1").unwrap();

    cluster.brokers[primary].freeze();
    cluster.brokers[leaving].terminate();
    cluster.brokers[leaving].await_log("asked the primary to remove this backup");
    cluster.brokers[primary].kill();
    cluster.brokers[leaving].await_log("primary epoch=2");
    cluster.brokers[other].restart();
    assert!(cluster.brokers[leaving].await_end().success());
    let log = cluster.brokers[leaving].log();
    assert!(log.contains("demoted: ") && !log.contains("graceful stop timed out"), "{log}");
    assert_eq!(cluster.await_other_primary(leaving), other);
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), [1].into());
}
