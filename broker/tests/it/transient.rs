//! Transient messages that are not replicated, or are confirmed from memory, through a failover of real processes.

use std::collections::BTreeSet;

use understudy_protocol::{BasicProperties, FieldTable};

use crate::harness::{Client, Cluster, drain_numbers};

const TRANSIENT: u8 = 1;
const PERSISTENT: u8 = 2;

fn publish(client: &mut Client, number: u64, mode: u8, replicate: Option<&'static str>) {
    let headers = replicate.map(|value| FieldTable::new().with("x-understudy-replicate", value));
    let properties = BasicProperties { headers, delivery_mode: Some(mode), ..BasicProperties::default() };
    client.publish_as("work", properties, number.to_string());
}

fn publisher(cluster: &Cluster) -> Client {
    cluster.client().publishing_to("work")
}

#[test]
fn a_failover_loses_only_unreplicated_messages_and_the_old_primary_drops_them() {
    let mut cluster = Cluster::start_with(|settings| settings.extra.push("--replicate=persistent".into()));
    let mut client = publisher(&cluster);
    publish(&mut client, 1, PERSISTENT, None);
    publish(&mut client, 2, TRANSIENT, None);
    publish(&mut client, 3, PERSISTENT, Some("none"));
    publish(&mut client, 4, TRANSIENT, Some("all"));
    client.await_confirms().unwrap();
    assert_eq!(client.declare("work").unwrap().message_count, 4);

    let (first, second) = cluster.fail_over();
    assert_eq!(Client::guest(cluster.brokers[second].amqp()).declare("work").unwrap().message_count, 2);

    cluster.brokers[first].restart();
    cluster.await_all_in_sync();
    cluster.brokers[second].hand_over(cluster.lease().unwrap().epoch, &cluster.name(first)).unwrap();
    assert_eq!(cluster.await_other_primary(second), first);
    assert_eq!(drain_numbers(&mut cluster.client(), "work"), BTreeSet::from([1, 4]));
}

#[test]
fn messages_confirmed_from_memory_survive_a_failover() {
    let mut cluster = Cluster::start_with(|settings| settings.extra.push("--confirm-transient-from-memory".into()));
    let mut client = publisher(&cluster);
    (0..2000).for_each(|number| publish(&mut client, number, TRANSIENT, None));
    client.await_confirms().unwrap();
    let (_, second) = cluster.fail_over();
    assert_eq!(drain_numbers(&mut Client::guest(cluster.brokers[second].amqp()), "work"), (0..2000).collect());
}
