//! With `durability: Replicated`, a replica that stopped gracefully can be elected again. One that crashed cannot.

use std::collections::BTreeSet;

use crate::harness::{Broker, Client, Cluster, Settings, Single, await_true, drain_numbers};

fn replicated(settings: &mut Settings) {
    settings.extra.push("--durability=replicated".into());
}

fn publish(broker: &Broker, numbers: std::ops::Range<u64>) {
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    numbers.for_each(|number| client.publish("work", number.to_string()));
    client.await_confirms().unwrap();
}

fn stop(broker: &mut Broker) {
    broker.terminate();
    assert!(broker.await_end().success());
}

#[test]
fn a_single_replica_survives_graceful_stops_and_a_later_crash_is_not_taken_for_one() {
    let mut broker = Single::start_with(replicated);
    let store = broker.settings.data.join("store");
    let mut first_stop = None;
    for round in 0..2 {
        publish(&broker, round * 50..(round + 1) * 50);
        stop(&mut broker);
        first_stop.get_or_insert(std::fs::read_to_string(&store).unwrap());
        broker.restart();
        broker.await_ready();
        assert!(!std::fs::read_to_string(&store).unwrap().contains("stopped"));
    }
    assert_eq!(drain_numbers(&mut Client::guest(broker.amqp()), "work"), (0..100).collect::<BTreeSet<u64>>());

    // After the crash, not even the record of an earlier stop makes it a member.
    broker.kill();
    std::fs::write(&store, first_stop.unwrap()).unwrap();
    broker.restart();
    await_true("it reports that it is no member", || {
        broker.status().is_ok_and(|status| status.message.contains("is not in sync"))
    });
    assert!(!broker.is_ready());
}

#[test]
fn a_cluster_that_was_stopped_gracefully_elects_a_primary_with_every_message() {
    let mut cluster = Cluster::start_with(replicated);
    let (primary, backups) = (cluster.primary(), cluster.backups());
    publish(&cluster.brokers[primary], 0..100);
    backups.into_iter().for_each(|backup| stop(&mut cluster.brokers[backup]));
    stop(&mut cluster.brokers[primary]);
    cluster.brokers.iter_mut().for_each(Broker::restart);
    cluster.await_all_in_sync();
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), (0..100).collect::<BTreeSet<u64>>());
}

#[test]
fn a_primary_that_stops_stays_a_member_in_case_its_only_successor_is_dead() {
    let mut cluster = Cluster::start_with(|settings| {
        replicated(settings);
        settings.backup_timeout_ms = 20_000;
    });
    let (primary, [successor, other]) = (cluster.primary(), cluster.backups());
    publish(&cluster.brokers[primary], 0..100);
    stop(&mut cluster.brokers[other]);
    cluster.await_set(&[primary, successor]);
    cluster.brokers[successor].freeze();
    stop(&mut cluster.brokers[primary]);
    assert_eq!(cluster.lease().unwrap().holder, cluster.name(successor));
    cluster.await_set(&[primary, successor]);
    cluster.brokers[successor].kill();
    cluster.brokers.iter_mut().for_each(Broker::restart);
    cluster.await_all_in_sync();
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), (0..100).collect::<BTreeSet<u64>>());
}

#[test]
fn hibernation_keeps_every_member_although_the_backups_are_signalled_first() {
    let mut cluster = Cluster::start_with(|settings| settings.backup_timeout_ms = 20_000);
    let (primary, [first, second]) = (cluster.primary(), cluster.backups());
    publish(&cluster.brokers[primary], 0..100);
    cluster.brokers.iter().for_each(Broker::prepare_hibernation);
    for broker in [first, second, primary] {
        cluster.brokers[broker].terminate();
    }
    cluster.brokers.iter_mut().for_each(|broker| assert!(broker.await_end().success()));
    cluster.await_set(&[primary, first, second]);
    cluster.brokers.iter_mut().for_each(Broker::restart);
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), (0..100).collect::<BTreeSet<u64>>());
}
