//! A no-ack delivery that has arrived never comes again, however its channel or session ends.

use understudy_core::AdminCommand;
use understudy_record::Index;
use understudy_session::Request::{self, OpenChannel};

use crate::pair::{Fault, Pair, TIMEOUT};
use crate::requests::*;

/// Client 0 has received message `a`, and its report waits behind a blocked publish.
fn blocked() -> Pair {
    let mut pair = Pair::new(1);
    pair.say(0, 1, [OpenChannel, declare("q"), consume("q", true)]);
    pair.may_commit = false;
    pair.say(0, 1, [publish("q", "a")]);
    pair.blocks_publishers = true;
    pair.say(0, 1, [publish("q", "blocked")]);
    pair.may_commit = true;
    assert_eq!((pair.say(0, 1, []).as_str(), pair.queues().as_str()), ("1 is a", "q 0/1"));
    pair
}

/// A message for client 0 is on its way.
fn delivering() -> Pair {
    let mut pair = Pair::new(1);
    pair.say(0, 1, [OpenChannel, declare("q"), consume("q", true)]);
    pair.may_commit = false;
    pair.say(0, 1, [publish("q", "a")]);
    pair.commit();
    pair.may_commit = true;
    pair
}

#[test]
fn a_blocked_session_times_out() {
    let mut pair = blocked();
    pair.clients[0].is_away = true;
    pair.cut_link(0);
    pair.wait(TIMEOUT);
    assert_eq!((pair.queues().as_str(), pair.core.sessions()), ("q 0/0", (0, 0)));
}

#[test]
fn an_administrator_closes_a_blocked_session() {
    let mut pair = blocked();
    pair.clients[0].is_away = true;
    pair.administer(AdminCommand::CloseConnection { id: pair.connection_of(0), reason: "stuck".to_owned() });
    assert_eq!((pair.queues().as_str(), pair.core.sessions()), ("q 0/0", (0, 0)));
}

#[test]
fn a_blocked_session_is_aborted_without_waiting_for_its_timeout() {
    let mut pair = blocked();
    pair.clients[0].session.abort();
    pair.cut_link(0);
    assert_eq!(pair.say(0, 1, []), "Closed");
    assert_eq!((pair.queues().as_str(), pair.core.sessions()), ("q 0/0", (0, 0)));
}

#[test]
fn an_abort_drops_an_acknowledgement_only_together_with_a_publish() {
    for (requests, left) in [(vec![ack(1, false)], "q 0/0"), (vec![publish("q", "blocked"), ack(1, false)], "q 1/0")] {
        let mut pair = Pair::new(1);
        assert!(pair.say(0, 1, [OpenChannel, declare("q"), publish("q", "a"), get("q", false)]).contains("got a"));
        pair.blocks_publishers = true;
        pair.clients[0].is_away = true;
        pair.cut_link(0);
        pair.say(0, 1, requests);
        pair.clients[0].session.abort();
        pair.clients[0].is_away = false;
        assert!(pair.say(0, 1, []).ends_with("Closed"));
        assert_eq!((pair.queues().as_str(), pair.core.sessions()), (left, (0, 0)));
    }
}

#[test]
fn an_acknowledgement_that_an_abort_has_dropped_stays_dropped_on_the_next_link() {
    for frames in 0.. {
        let mut pair = Pair::new(1);
        assert!(pair.say(0, 1, [OpenChannel, declare("q"), publish("q", "a"), get("q", false)]).contains("got a"));
        pair.blocks_publishers = true;
        pair.say(0, 1, [publish("q", "blocked"), ack(1, false)]);
        pair.clients[0].session.abort();
        pair.cut_link(0);
        pair.faults.push_back((frames, Fault::Reconnect));
        assert!(pair.say(0, 1, []).ends_with("Closed"), "{frames}");
        assert_eq!((pair.queues().as_str(), pair.core.sessions()), ("q 1/0", (0, 0)), "{frames}");
        if !pair.faults.is_empty() {
            return assert!(frames > 3, "the link was never cut");
        }
    }
}

#[test]
fn a_resume_settles_what_a_blocked_session_has_received() {
    let mut pair = blocked();
    pair.fail_over(Index(0));
    assert_eq!((pair.say(0, 1, []).as_str(), pair.queues().as_str()), ("", "q 0/0"));
}

#[test]
fn a_channel_fails_while_a_get_is_unanswered() {
    let mut pair = delivering();
    assert_eq!(pair.say(0, 1, [publish_to_missing_exchange(), get("q", true)]), "1 is a; channel error 404");
    assert_eq!(pair.queues(), "q 0/0");
}

#[test]
fn a_session_fails_before_it_has_reported_a_delivery() {
    let mut pair = delivering();
    let invalid = Request::Method(understudy_protocol::tx::CommitOk {}.into());
    pair.joins_frames = true;
    assert!(pair.say(0, 1, [prefetch(1), invalid]).starts_with("1 is a; Failed"));
    assert_eq!((pair.queues().as_str(), pair.core.sessions()), ("q 0/0", (0, 0)));
}

#[test]
fn a_close_by_the_client_requeues_what_has_not_arrived() {
    let mut pair = delivering();
    pair.clients[0].session.close();
    assert_eq!((pair.say(0, 1, []).as_str(), pair.queues().as_str()), ("Closed", "q 1/0"));
}
