//! Replicas reach each other by IP address when their configured addresses lead nowhere, as with stale DNS records.

use std::collections::BTreeSet;

use crate::harness::{Broker, Client, Cluster, SilentDoor, drain_numbers, free_ports, loopback};

/// Restarts the broker with a closed port as the configured address of every replica.
fn restart_with_dead_peers(broker: &mut Broker) {
    let [dead] = free_ports();
    broker.settings.peers.iter_mut().for_each(|(_, port)| *port = dead);
    broker.restart();
}

fn publish(broker: &Broker, body: &'static str) {
    let mut client = Client::guest(broker.amqp()).publishing_to("work");
    client.publish_confirmed("work", body).unwrap();
}

#[test]
fn the_addresses_in_the_lease_serve_catch_up_relay_switchover_and_election() {
    let mut cluster = Cluster::start_with(|settings| {
        settings.extra.extend(["--pod-ip=127.0.0.1".into(), "--resume-records=0".into()]);
    });
    publish(&cluster.brokers[cluster.primary()], "1");
    let (first, [second, third]) = (cluster.primary(), cluster.backups());
    cluster.brokers[third].kill();
    std::fs::remove_dir_all(&cluster.brokers[third].settings.data).unwrap();
    for backup in [third, second] {
        restart_with_dead_peers(&mut cluster.brokers[backup]);
        cluster.await_all_in_sync();
    }
    publish(&cluster.brokers[third], "2");

    cluster.brokers[first].hand_over(cluster.lease().unwrap().epoch, &cluster.name(second)).unwrap();
    restart_with_dead_peers(&mut cluster.brokers[first]);
    cluster.await_all_in_sync();
    publish(&cluster.brokers[third], "3");

    // Recovery of a deleted Lease needs an answer from every replica, so it shows that an elector reaches the others. They
    // remember the addresses; the restarted primary knows none.
    let primary = cluster.primary();
    cluster.brokers.iter().for_each(Broker::freeze);
    cluster.brokers[primary].kill();
    std::fs::remove_file(cluster.lease_file()).unwrap();
    cluster.brokers.iter().for_each(Broker::thaw);
    cluster.brokers[primary].restart();
    cluster.await_all_in_sync();
    publish(&cluster.brokers[primary], "4");
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), BTreeSet::from([1, 2, 3, 4]));
}

#[test]
fn the_operators_address_is_used_and_a_stale_one_is_harmless() {
    let mut cluster = Cluster::start();
    let (primary, [backup, other]) = (cluster.primary(), cluster.backups());
    let ports: Vec<u16> = cluster.brokers.iter().map(|broker| broker.settings.grpc).collect();
    let name = cluster.name(primary);
    restart_with_dead_peers(&mut cluster.brokers[backup]);
    cluster.brokers[backup].follow(&name, ports[other]);
    cluster.brokers[backup].await_log(&format!("the address belongs to {:?}", cluster.name(other)));
    cluster.brokers[backup].follow(&name, ports[primary]);
    cluster.await_all_in_sync();

    // An address that accepts connections and never answers does not keep a backup from the configured one.
    let silent = SilentDoor::before(loopback(ports[primary]));
    cluster.brokers[other].follow(&name, silent.port);
    publish(&cluster.brokers[other], "1");
}
