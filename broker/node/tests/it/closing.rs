//! When `close-ok` is sent, for a channel (1) and for a connection (0).

use bytes::Bytes;
use understudy_core::{CLOSE_TIMEOUT, Command, DeliveryTag};
use understudy_node::Event;
use understudy_record::Body;

use crate::client::{Client, reject, take_large_message};
use crate::scene::{EPOCH, Scene};

const NONE: [&str; 0] = [];

/// A client that holds a committed large message.
fn holding() -> (Scene, Client) {
    let mut scene = Scene::of_primary(&[1]);
    let client = Client::connect(&mut scene, 1);
    client.send(&mut scene, take_large_message());
    scene.journal_completes();
    (scene, client)
}

fn ack() -> Command {
    Command::BasicAck { delivery_tag: DeliveryTag(1), multiple: false }
}

#[test]
fn close_ok_waits_for_the_commit_of_an_acknowledgement() {
    for channel in [0, 1] {
        let (mut scene, mut client) = holding();
        client.send(&mut scene, [ack()]);
        client.close(&mut scene, channel);
        assert_eq!(client.close_answers(), NONE);
        scene.journal_completes();
        assert_eq!(client.close_answers(), [format!("close-ok {channel}")]);
    }
}

#[test]
fn close_ok_waits_for_the_dead_letter_of_a_rejected_message() {
    for channel in [0, 1] {
        let (mut scene, mut client) = holding();
        client.send(&mut scene, [reject()]);
        client.close(&mut scene, channel);
        scene.journal_completes();
        let load = scene.io.requests().part_loads.pop().expect("the part is read");
        scene.turn(Event::PartLoaded(EPOCH, load, Ok(Some(Body::new(Bytes::from_static(b"body"))))));
        assert_eq!(client.close_answers(), NONE);
        scene.journal_completes();
        assert_eq!(client.close_answers(), [format!("close-ok {channel}")]);
    }
}

#[test]
fn a_close_that_is_not_committed_in_time_ends_the_connection_without_close_ok() {
    let timeout = u64::try_from(CLOSE_TIMEOUT.as_millis()).expect("seconds");
    for (channel, settlement) in [(0, ack()), (1, ack()), (0, reject()), (1, reject())] {
        let (mut scene, mut client) = holding();
        client.send(&mut scene, [settlement]);
        client.close(&mut scene, channel);
        scene.wait(timeout - 1);
        assert_eq!(client.close_answers(), NONE);
        scene.wait(1);
        scene.journal_completes();
        assert_eq!(client.close_answers(), ["forced"]);
        assert_eq!(scene.node.core().stats().connections, 0);
    }
}

#[test]
fn a_client_that_did_nothing_closes_while_commits_are_held() {
    for channel in [0, 1] {
        let (mut scene, other) = holding();
        other.send(&mut scene, [ack()]);
        let mut idle = Client::connect(&mut scene, 2);
        idle.close(&mut scene, channel);
        assert_eq!(idle.close_answers(), [format!("close-ok {channel}")]);
    }
}
