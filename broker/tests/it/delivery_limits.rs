//! Messages on their last allowed delivery survive everything but their consumer's failure.

use serde_json::json;
use understudy_protocol::FieldTable;

use crate::harness::{Broker, Client, Cluster, Dev, await_true, drain_numbers, understudy};
use crate::standby::{accept_standbys, source_arguments};

const MESSAGES: u64 = 20;

fn last_delivery() -> FieldTable {
    FieldTable::new().with("x-queue-type", "quorum").with("x-delivery-limit", 0)
}

fn fill(client: &mut Client, queue: &str, arguments: FieldTable) {
    client.declare_with(queue, arguments).unwrap();
    client.select_confirms();
    (0..MESSAGES).for_each(|number| client.publish(queue, number.to_string()));
    client.await_confirms().unwrap();
}

/// Fills the queue `work`, and takes all its messages without acknowledging them.
pub(crate) fn hold_last_deliveries(mut client: Client) -> Client {
    fill(&mut client, "work", last_delivery());
    (0..MESSAGES).for_each(|_| assert!(client.get("work", false).is_some()));
    client
}

#[track_caller]
pub(crate) fn assert_all_kept(mut client: Client) {
    assert_eq!(drain_numbers(&mut client, "work"), (0..MESSAGES).collect());
}

#[test]
fn a_planned_promotion_keeps_them_on_both_clusters() {
    let cluster = Cluster::start_with(accept_standbys);
    // This also writes the file by which `promote` finds the source.
    cluster.understudy(&["status"]).unwrap();
    let [addresses, tls] = source_arguments(&Vec::from_iter(cluster.brokers.iter().map(|broker| &broker.settings)));
    let standby = Dev::start(&cluster.root.path().join("standby"), &[&addresses, &tls, "--standby-port=0"]);
    standby.await_event("standby");
    let _holder = hold_last_deliveries(cluster.client());

    understudy(&["promote", "--dir", standby.dir(), "--source-dir", cluster.root.path().to_str().unwrap()]).unwrap();
    assert_all_kept(Client::guest(standby.await_ready()[0]));
    cluster.understudy(&["unseal", "--yes", "--force"]).unwrap();
    assert_all_kept(cluster.client());
}

#[test]
fn a_shovel_with_a_full_destination_keeps_them() {
    let cluster = Cluster::start();
    let (mut client, mut witness) = (cluster.client(), cluster.client());
    let timed = || last_delivery().with("x-consumer-timeout", 1000);
    fill(&mut client, "work", timed());
    fill(&mut witness, "witness", timed());
    let full = FieldTable::new().with("x-max-length", 0).with("x-overflow", "reject-publish");
    client.declare_with("full", full).unwrap();
    let shovel = json!({"src-uri": "amqp://", "src-queue": "work", "dest-uri": "amqp://", "dest-queue": "full"});
    cluster.understudy(&["parameter", "set", "shovel", "s", &shovel.to_string()]).unwrap();
    await_true("the shovel holds messages", || {
        u64::from(client.declare_with("work", timed()).unwrap().message_count) < MESSAGES
    });

    // This delivery is younger than the shovel's.
    witness.get("witness", false).unwrap();
    assert_eq!(witness.await_channel_closed().code(), 406);
    cluster.understudy(&["parameter", "clear", "shovel", "s"]).unwrap();
    await_true("the shovel has stopped", || client.declare_with("work", timed()).unwrap().consumer_count == 0);
    await_true("its messages are ready", || {
        u64::from(client.declare_with("work", timed()).unwrap().message_count) == MESSAGES
    });
    assert_all_kept(client);
}

#[test]
fn the_end_of_a_backup_that_proxies_their_consumer_keeps_them() {
    let ends: [fn(&mut Broker); 2] = [|backup| backup.terminate(), Broker::kill];
    for (end, has_proxies) in ends.into_iter().flat_map(|end| [(end, false), (end, true)]) {
        let mut cluster = Cluster::start();
        if has_proxies {
            cluster.add_unused_proxy();
        }
        let (primary, backup) = (cluster.primary(), (cluster.primary() + 1) % 3);
        let _holder = hold_last_deliveries(Client::guest(cluster.brokers[backup].amqp()));
        cluster.brokers[primary].await_metric("messages_unacknowledged", MESSAGES);
        end(&mut cluster.brokers[backup]);
        cluster.brokers[primary].await_metric("messages_unacknowledged", 0);
        assert_all_kept(Client::guest(cluster.brokers[primary].amqp()));
    }
}

#[test]
fn a_consumer_that_fails_behind_a_backup_is_counted() {
    let cluster = Cluster::start();
    let primary = &cluster.brokers[cluster.primary()];
    let holder = hold_last_deliveries(Client::guest(cluster.brokers[(cluster.primary() + 1) % 3].amqp()));
    primary.await_metric("messages_unacknowledged", MESSAGES);
    drop(holder);
    primary.await_metric("messages_unacknowledged", 0);
    assert_eq!(cluster.client().get("work", true), None);
}
