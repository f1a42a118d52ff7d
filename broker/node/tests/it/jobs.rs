//! Long requests are carried out in slices, between other clients' requests.

use bytes::Bytes;
use tokio::sync::oneshot;
use understudy_core::{AdminCommand, Command, Publish};
use understudy_node::{ControlEvent, Event};
use understudy_record::version::ClusterVersion;
use understudy_record::{Body, ShortStr, VhostSpec};

use crate::client::{Client, start};
use crate::scene::{EPOCH, LOG_END, Scene};

const QUEUES: usize = 200;
const PUBLISHES: usize = 500;

fn name(number: usize) -> ShortStr {
    ShortStr::try_from(format!("q{number}").as_str()).expect("a short name")
}

fn fanout() -> ShortStr {
    ShortStr::from_static("amq.fanout")
}

fn declare(number: usize, exclusive: bool) -> [Command; 2] {
    let (queue, arguments, no_wait) = (name(number), Bytes::new(), true);
    [
        Command::QueueDeclare {
            name: queue.clone(),
            passive: false,
            durable: false,
            exclusive,
            auto_delete: false,
            no_wait,
            arguments: arguments.clone(),
        },
        Command::QueueBind { queue, exchange: fanout(), routing_key: ShortStr::EMPTY, no_wait, arguments },
    ]
}

fn publish(exchange: ShortStr) -> Command {
    let (properties, body) = (Bytes::from_static(&[0, 0]), Body::default());
    Command::BasicPublish(Publish {
        exchange,
        routing_key: name(0),
        mandatory: false,
        immediate: false,
        properties,
        body,
    })
}

fn consume(no_ack: bool) -> Command {
    let (queue, consumer_tag, arguments) = (name(0), name(0), Bytes::new());
    Command::BasicConsume { queue, consumer_tag, no_local: false, no_ack, exclusive: false, no_wait: true, arguments }
}

/// Takes turns, each committed, until there is no work.
fn finish(scene: &mut Scene) {
    let mut turns = 0;
    scene.journal_completes();
    while scene.node.has_work() {
        scene.wait(0);
        scene.journal_completes();
        turns += 1;
        assert!(turns < 1000, "the work does not end");
    }
    scene.journal_completes();
}

fn with_queues(count: usize, exclusive: bool) -> (Scene, Client) {
    let mut scene = Scene::of_primary(&[1]);
    let client = Client::connect(&mut scene, 1);
    client.send(&mut scene, (0..count).flat_map(|number| declare(number, exclusive)));
    finish(&mut scene);
    assert_eq!(scene.node.core().stats().queues, count);
    (scene, client)
}

fn ready(scene: &Scene) -> usize {
    scene.node.core().stats().messages_ready
}

#[test]
fn a_burst_to_a_wide_fanout_is_sliced_and_other_clients_are_served_meanwhile() {
    let (mut scene, mut client) = with_queues(QUEUES, false);
    client.send(&mut scene, vec![publish(fanout()); PUBLISHES]);
    client.close(&mut scene, 0);
    let first = ready(&scene);
    assert!((1..QUEUES * PUBLISHES / 4).contains(&first), "{first} in the first turn");
    assert!(client.is_paused());

    let other = Client::connect(&mut scene, 2);
    other.send(&mut scene, [publish(ShortStr::EMPTY)]);
    assert_eq!(ready(&scene), first + 1);
    assert_eq!(client.close_answers(), [""; 0]);

    finish(&mut scene);
    assert_eq!(ready(&scene), QUEUES * PUBLISHES + 1);
    assert_eq!(client.close_answers(), ["close-ok 0"]);
    assert!(!client.is_paused());
}

#[test]
fn a_virtual_host_gets_no_more_turns_for_having_more_connections() {
    let mut scene = Scene::of_primary_at(ClusterVersion::NEWEST, &[1]);
    Client::connect(&mut scene, 1).send(&mut scene, (0..QUEUES).flat_map(|number| declare(number, false)));
    let other = VhostSpec { name: ShortStr::from_static("other"), description: String::new(), tags: Vec::new() };
    scene.turn(Event::Control(ControlEvent::Administer(vec![AdminCommand::AddVhost(other)], oneshot::channel().0)));
    finish(&mut scene);
    scene.node.set_slice_work(100);
    let crowd: Vec<_> = (10..1110).map(|id| Client::connect(&mut scene, id)).collect();
    crowd.iter().for_each(|client| client.send(&mut scene, vec![publish(fanout()); 2]));
    assert!(crowd.last().is_some_and(Client::is_paused));
    assert!(scene.node.accepts_client_events());
    assert!(ready(&scene) < 50 * QUEUES, "most of the crowd has not run at all");
    let neighbour = Client::connect_to(&mut scene, 2, "other");
    neighbour.send(&mut scene, vec![publish(fanout()); 101]);
    assert!(neighbour.is_paused());
    for _ in 0..20 {
        scene.journal_completes();
        scene.wait(0);
    }
    assert!(!neighbour.is_paused());
}

#[test]
fn the_earlier_connection_of_a_resumed_session_is_released_without_waiting_for_its_turn() {
    for ends_first in [true, false] {
        let mut scene = Scene::of_primary_at(ClusterVersion::NEWEST, &[1]);
        Client::connect(&mut scene, 1).send(&mut scene, (0..QUEUES).flat_map(|number| declare(number, false)));
        let earlier = Client::attach(&mut scene, 2, 1);
        finish(&mut scene);
        scene.node.set_slice_work(100);
        let crowd: Vec<_> = (10..110).map(|id| Client::connect(&mut scene, id)).collect();
        crowd.iter().chain([&earlier]).for_each(|client| client.send(&mut scene, vec![publish(fanout()); 2]));
        if ends_first {
            earlier.lose_socket(&mut scene);
        }
        assert!(earlier.is_paused() && earlier.is_kept());

        Client::attach(&mut scene, 3, 2);
        scene.wait(0);
        assert!(!earlier.is_paused());
        if !ends_first {
            earlier.send(&mut scene, vec![publish(fanout()); 2]);
            earlier.lose_socket(&mut scene);
        }
        assert!(!earlier.is_kept());
        finish(&mut scene);
        assert_eq!(ready(&scene), 2 * crowd.len() * QUEUES, "the session sends its publishes again");
    }
}

#[test]
fn a_resuming_session_starts_ahead_of_deferred_publishes_and_its_own_wait_for_their_turn() {
    // With a slice of 1, no restoring command runs on arrival.
    for slice_work in [100, 1] {
        let mut scene = Scene::of_primary_at(ClusterVersion::NEWEST, &[1]);
        Client::connect(&mut scene, 1).send(&mut scene, (0..QUEUES).flat_map(|number| declare(number, false)));
        let earlier = Client::attach(&mut scene, 2, 1);
        finish(&mut scene);
        let crowd: Vec<_> = (10..110).map(|id| Client::connect(&mut scene, id)).collect();
        scene.node.set_slice_work(slice_work);
        crowd.iter().for_each(|client| client.send(&mut scene, vec![publish(fanout()); 2]));
        earlier.lose_socket(&mut scene);

        let resumed = Client::begin_restoring(&mut scene, 3, 2);
        resumed.send(&mut scene, [Command::ChannelOpen, start(1), publish(ShortStr::EMPTY)]);
        for _ in 0..10 {
            scene.journal_completes();
            scene.wait(0);
        }
        assert_eq!(scene.node.core().sessions(), (1, 0), "slices of {slice_work}");
        assert_eq!(ready(&scene) % QUEUES, 0, "its publish has not run");
        scene.node.set_slice_work(1000);
        finish(&mut scene);
        assert_eq!(ready(&scene), 2 * crowd.len() * QUEUES + 1);
    }
}

#[test]
fn expensive_publishes_wait_while_nothing_is_committed_and_cheap_ones_do_not() {
    for batch in [1, PUBLISHES] {
        let (mut scene, client) = with_queues(QUEUES, false);
        (0..PUBLISHES / batch).for_each(|_| client.send(&mut scene, vec![publish(fanout()); batch]));
        (0..100).for_each(|_| scene.wait(0));
        let ahead = ready(&scene);
        assert!(ahead < QUEUES * PUBLISHES / 2, "{ahead} are uncommitted");
        assert!(!scene.node.has_work());

        let other = Client::connect(&mut scene, 2);
        (0..3).for_each(|_| other.send(&mut scene, vec![publish(ShortStr::EMPTY); 100]));
        assert_eq!(ready(&scene), ahead + 300);

        finish(&mut scene);
        assert_eq!(ready(&scene), QUEUES * PUBLISHES + 300);
    }
}

#[test]
fn uncommitted_ordinary_publishes_do_not_hold_deferred_jobs_back() {
    let (mut scene, client) = with_queues(QUEUES, false);
    let other = Client::connect(&mut scene, 2);
    (0..40).for_each(|_| other.send(&mut scene, vec![publish(ShortStr::EMPTY); 1000]));
    client.send(&mut scene, vec![publish(fanout()); 100]);
    assert!(client.is_paused());
    (0..3).for_each(|_| scene.wait(0));
    assert_eq!(ready(&scene), 40_000 + 100 * QUEUES);
}

#[test]
fn a_client_that_has_closed_gets_no_deliveries_while_its_jobs_are_finished() {
    let (mut scene, client) = with_queues(QUEUES, false);
    client.send(&mut scene, std::iter::once(consume(true)).chain(vec![publish(fanout()); PUBLISHES]));
    client.close(&mut scene, 0);
    finish(&mut scene);
    assert_eq!(ready(&scene), QUEUES * PUBLISHES);
}

#[test]
fn a_switchover_waits_for_deferred_jobs() {
    let mut scene = Scene::of_primary(&[1, 2]);
    scene.connect_backup(2, LOG_END);
    let commit = |scene: &mut Scene| {
        scene.journal_completes();
        scene.acknowledges(2, scene.node.core().last_index());
    };
    commit(&mut scene);
    scene.node.set_slice_work(100);
    let client = Client::connect(&mut scene, 1);
    client.send(&mut scene, (0..QUEUES).flat_map(|number| declare(number, false)));
    let (reply, _answer) = oneshot::channel();
    scene.turn(Event::Control(ControlEvent::HandOver { epoch: EPOCH, to: None, goes_away: false, reply }));
    while scene.io.requests().lease_requests.is_empty() {
        scene.wait(1);
        commit(&mut scene);
    }
    assert_eq!(scene.node.core().stats().queues, QUEUES);
}

#[test]
fn many_exclusive_queues_are_deleted_in_slices_before_close_ok() {
    let (mut scene, mut client) = with_queues(5000, true);
    client.close(&mut scene, 0);
    scene.journal_completes();
    assert!(scene.node.core().stats().queues > 0);
    assert_eq!(client.close_answers(), [""; 0]);
    finish(&mut scene);
    assert_eq!(scene.node.core().stats().queues, 0);
    assert_eq!(client.close_answers(), ["close-ok 0"]);
}

#[test]
fn a_long_administrative_request_is_sliced_and_answered_as_a_whole() {
    let mut scene = Scene::of_primary(&[1]);
    scene.node.set_slice_work(100);
    let commands = (0..QUEUES).map(|number| AdminCommand::DeclareQueue {
        vhost: ShortStr::from_static("/"),
        name: name(number),
        durable: true,
        auto_delete: false,
        arguments: Bytes::new(),
    });
    let (reply, mut answer) = oneshot::channel();
    scene.turn(Event::Control(ControlEvent::Administer(commands.collect(), reply)));
    assert!((1..QUEUES).contains(&scene.node.core().stats().queues));
    finish(&mut scene);
    assert_eq!(answer.try_recv(), Ok(Ok(vec![Ok(true); QUEUES])));
}

/// How many of 2,000 publishes one turn takes, after a consumer has got its first window of the backlog.
fn burst_beside_consumer(prefetch_count: u16, backlog: usize) -> usize {
    let (mut scene, publisher) = with_queues(1, false);
    publisher.send(&mut scene, vec![publish(ShortStr::EMPTY); backlog]);
    finish(&mut scene);
    let qos = Command::BasicQos { prefetch_size: 0, prefetch_count, global: false };
    Client::connect(&mut scene, 2).send(&mut scene, [qos, consume(false)]);
    finish(&mut scene);
    scene.wait(0);
    let before = ready(&scene);
    assert_eq!(before, backlog.saturating_sub(prefetch_count.into()));
    (0..4).for_each(|_| publisher.send(&mut scene, vec![publish(ShortStr::EMPTY); 500]));
    let taken = ready(&scene) - before;
    finish(&mut scene);
    assert_eq!(scene.node.core().stats().messages_unacked + ready(&scene), backlog + 2000);
    assert!(!publisher.is_paused());
    taken
}

#[test]
fn publishers_get_small_slices_while_a_prefetch_limit_holds_a_consumer_back() {
    assert_eq!(burst_beside_consumer(256, 200), 2000);
    let taken = burst_beside_consumer(256, 300);
    assert!((64..=260).contains(&taken), "{taken} in one turn");
}

#[test]
fn a_stuck_consumer_does_not_slow_publishers() {
    let (mut scene, publisher) = with_queues(1, false);
    let qos = Command::BasicQos { prefetch_size: 0, prefetch_count: 10, global: false };
    Client::connect(&mut scene, 2).send(&mut scene, [qos, consume(false)]);
    for _ in 0..3 {
        publisher.send(&mut scene, vec![publish(ShortStr::EMPTY); 1000]);
        finish(&mut scene);
        scene.wait(0);
    }
    publisher.send(&mut scene, vec![publish(ShortStr::EMPTY); 1000]);
    assert_eq!(ready(&scene), 3990);
}
