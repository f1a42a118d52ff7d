//! When a session ends, and what it cannot hide.

use std::time::Duration;

use understudy_core::{AdminCommand, Limit, LimitOf, RESUME_GRACE};
use understudy_protocol::extension::Extension;
use understudy_protocol::{BasicProperties, ChannelId, FieldTable, Method, Publish, confirm, queue, tx};
use understudy_record::{ApplyTo, Index, PolicySpec, Record, SessionChange};
use understudy_session::Request::{self, OpenChannel};
use understudy_session::{MAX_BUFFERED_REQUESTS, Session, SessionConfig};

use crate::pair::{Pair, TIMEOUT};
use crate::requests::*;

const MOMENT: Duration = Duration::from_millis(1);

/// Client 0 has message `a` of queue `q` and an exclusive queue. Client 1 has only a channel.
fn holding() -> Pair {
    let mut pair = Pair::new(2);
    let requests = [OpenChannel, declare_exclusive("own"), declare("q"), publish("q", "a"), get("q", false)];
    assert_eq!(pair.say(0, 1, requests), "got a; own has 0; q has 0");
    assert_eq!(pair.say(1, 1, [OpenChannel]), "");
    pair
}

#[test]
fn a_dead_client_delays_a_shared_queue_by_the_grace_period() {
    let mut pair = holding();
    pair.clients[0].is_away = true;
    pair.fail_over(Index(0));
    assert_eq!(pair.say(1, 1, [get("q", false)]), "");
    pair.wait(RESUME_GRACE - MOMENT);
    assert_eq!(pair.say(1, 1, []), "");
    pair.wait(MOMENT);
    assert_eq!(pair.say(1, 1, []), "got a again");
    assert_eq!(pair.queues(), "q 0/1");
    pair.clients[0].is_away = false;
    assert_eq!(pair.say(0, 1, []), "failed 320");
}

#[test]
fn a_session_without_a_link_keeps_its_messages_until_its_timeout() {
    let mut pair = holding();
    pair.clients[0].is_away = true;
    pair.cut_link(0);
    pair.wait(TIMEOUT - MOMENT);
    assert_eq!(pair.say(1, 1, [get("q", false)]), "basic.get-empty");
    assert_eq!(pair.queues(), "own 0/0; q 0/1");
    pair.wait(MOMENT);
    assert_eq!(pair.say(1, 1, [get("q", false)]), "got a again");
    assert_eq!((pair.queues().as_str(), pair.core.sessions()), ("q 0/1", (1, 0)));
}

#[test]
fn a_session_with_only_exclusive_queues_has_its_whole_timeout_after_a_failover() {
    let mut pair = Pair::new(2);
    pair.say(0, 1, [OpenChannel, declare_exclusive("own"), consume("own", true)]);
    pair.clients[0].is_away = true;
    pair.fail_over(Index(0));
    assert_eq!(pair.say(1, 1, [OpenChannel, publish("own", "a"), get("own", true)]), "channel error 405");
    pair.wait(TIMEOUT - MOMENT);
    pair.clients[0].is_away = false;
    assert_eq!(pair.say(0, 1, []), "1 is a");
}

#[test]
fn no_session_resumes_on_a_log_that_may_have_lost_records() {
    let mut pair = holding();
    pair.fail_over(Index(pair.log.len() as u64 + 1));
    assert_eq!([0, 1].map(|client| pair.say(client, 1, [])), ["failed 320"; 2]);
    assert_eq!(pair.queues(), "q 1/0");
}

#[test]
fn the_loss_of_an_unreplicated_queue_ends_its_consumers_sessions() {
    let mut pair = Pair::new(2);
    let local = declare_with("local", FieldTable::new().with("x-understudy-replicate", "configuration"));
    pair.say(0, 1, [OpenChannel, local, consume("local", false)]);
    pair.say(1, 1, [OpenChannel, publish("local", "a")]);
    assert_eq!(pair.say(0, 1, []), "1 is a");
    pair.fail_over(Index(0));
    assert_eq!([0, 1].map(|client| pair.say(client, 1, [count("local")])), ["failed 320", "local has 0"]);
}

#[test]
fn another_user_cannot_resume_a_session_or_end_it() {
    let mut pair = holding();
    pair.cut_link(0);
    pair.clients[0].user = "other";
    assert_eq!(pair.say(0, 1, [ack(1, false)]), "failed 320");
    assert_eq!((pair.queues().as_str(), pair.core.sessions()), ("own 0/0; q 0/1", (2, 1)));
}

#[test]
fn a_resume_confirms_nothing_while_the_primary_may_not() {
    let mut pair = Pair::new(1);
    pair.say(0, 1, [OpenChannel, declare("q"), call(confirm::Select::default())]);
    pair.say(0, 2, [OpenChannel, call(tx::Select {})]);
    pair.may_confirm = false;
    assert_eq!(pair.say(0, 1, [publish("q", "a")]), "");
    assert_eq!(pair.say(0, 2, [publish("q", "b"), call(tx::Commit {})]), "");
    pair.fail_over(Index(0));
    assert_eq!(pair.say(0, 1, [count("q")]), "q has 2");
    pair.may_confirm = true;
    assert_eq!(pair.say(0, 1, []), "ack 1; tx.commit-ok");
    assert_eq!(pair.queues(), "q 2/0");
}

#[test]
fn a_batch_of_publishes_has_one_stamp() {
    let mut pair = Pair::new(1);
    pair.say(0, 1, [OpenChannel, declare("q")]);
    let before = pair.log.len();
    pair.say(0, 1, (0..10).map(|_| publish("q", "a")));
    assert_eq!(pair.log.len() - before, 11);
    assert!(matches!(&pair.log[before], Record::Session(SessionChange::Stamp(stamp)) if stamp.commands == 10));
}

#[test]
fn a_session_is_full_at_its_limit_of_requests_or_bytes() {
    for (size, fitting) in [(0, (1 << 20) / 258 + 1), (1 << 19, 2)] {
        let mut pair = Pair::new(1);
        let (session, mut submitted) = (&mut pair.clients[0].session, 0);
        while !session.is_full() {
            session.submit(ChannelId(1), publish("q", &"x".repeat(size)));
            submitted += 1;
        }
        assert_eq!(submitted, fitting.min(MAX_BUFFERED_REQUESTS));
        pair.say(0, 1, []);
        assert_eq!(pair.clients[0].session.buffered_bytes(), 0);
    }
}

#[test]
fn arguments_and_annotations_count_towards_the_limit_of_bytes() {
    let table = || FieldTable::new().with("x-note", "x".repeat(16_000).as_str());
    let methods: [Method; 2] = [
        Extension::Annotate { tags: Vec::new(), headers: table() }.into(),
        queue::Declare { arguments: table(), ..Default::default() }.into(),
    ];
    for method in methods {
        let mut pair = Pair::new(1);
        let (session, mut submitted) = (&mut pair.clients[0].session, 0);
        while !session.is_full() {
            session.submit(ChannelId(1), Request::Method(method.clone()));
            submitted += 1;
        }
        assert!((28..=35).contains(&submitted), "{submitted} of {}", method.name());
        pair.say(0, 1, []);
        assert_eq!(pair.clients[0].session.buffered_bytes(), 0);
    }
}

#[test]
fn new_sessions_do_not_prolong_a_hold() {
    let mut pair = holding();
    pair.clients[0].is_away = true;
    pair.fail_over(Index(0));
    assert_eq!(pair.say(1, 1, [get("q", false)]), "");
    pair.wait(RESUME_GRACE - MOMENT);
    pair.add_client();
    pair.wait(Duration::ZERO);
    pair.wait(MOMENT);
    assert_eq!(pair.say(1, 1, []), "got a again");
}

#[test]
fn an_expired_sessions_message_goes_to_nobody_before_its_end_is_committed() {
    let mut pair = holding();
    assert_eq!(pair.say(1, 1, [consume("q", false)]), "basic.consume-ok");
    pair.clients[0].is_away = true;
    pair.fail_over(Index(0));
    pair.wait(MOMENT);
    pair.may_commit = false;
    pair.wait(RESUME_GRACE);
    assert_eq!((pair.say(1, 1, []).as_str(), pair.core.sessions()), ("", (1, 0)));
    pair.may_commit = true;
    assert_eq!(pair.say(1, 1, []), "1 is a again");
}

#[test]
fn a_clone_of_the_primarys_volume_does_not_resume_the_consumer_of_an_unreplicated_queue() {
    let mut pair = Pair::new(1);
    let local = declare_with("local", FieldTable::new().with("x-understudy-replicate", "configuration"));
    pair.say(0, 1, [OpenChannel, local, consume("local", false)]);
    pair.has_cloned_stores = true;
    pair.fail_over(Index(0));
    assert_eq!(pair.say(0, 1, []), "failed 320");
}

#[test]
fn an_ended_session_does_not_continue_in_a_later_one_with_its_secret() {
    let mut pair = Pair::new(2);
    pair.clients[1].is_away = true;
    pair.say(0, 1, [OpenChannel]);
    pair.clients[0].is_away = true;
    pair.cut_link(0);
    pair.wait(TIMEOUT);
    pair.clients[1].session = Session::new(SessionConfig { secret: [0; 32], timeout: TIMEOUT, max_buffered_bytes: 1 });
    pair.clients[1].is_away = false;
    pair.wait(MOMENT);
    assert_eq!(pair.core.sessions(), (1, 0));
    (pair.clients[0].is_away, pair.clients[1].is_away) = (false, true);
    assert_eq!(pair.say(0, 1, []), "failed 320");
}

#[test]
fn a_session_resumes_without_the_unreplicated_messages_of_a_shared_queue() {
    let headers = Some(FieldTable::new().with("x-understudy-replicate", "none"));
    let properties = BasicProperties { headers, ..BasicProperties::default() }.encode();
    let local = |queue, body| Request::Publish(Publish { properties: properties.clone(), ..message(queue, body) });
    let mut pair = Pair::new(1);
    let declares = [OpenChannel, declare_exclusive("own"), declare("q")];
    assert_eq!(pair.say(0, 1, declares), "own has 0; q has 0");
    let requests = [local("q", "a"), local("q", "b"), publish("q", "c"), local("own", "d"), get("q", false)];
    assert_eq!(pair.say(0, 1, requests), "got a");
    assert_eq!(pair.queues(), "own 1/0; q 2/1");
    pair.fail_over(Index(0));
    assert_eq!(pair.say(0, 1, [ack(1, false), get("q", true), get("own", true)]), "got c; got d");
    assert_eq!(pair.queues(), "own 0/0; q 0/0");
}

#[test]
fn a_session_that_nobody_waits_for_has_its_whole_timeout_after_a_failover() {
    for (absence, expected) in [(TIMEOUT - MOMENT, "q has 0"), (TIMEOUT, "failed 320")] {
        let mut pair = holding();
        pair.clients[0].is_away = true;
        pair.fail_over(Index(0));
        pair.wait(RESUME_GRACE);
        pair.wait(absence - RESUME_GRACE);
        pair.clients[0].is_away = false;
        assert_eq!(pair.say(0, 1, [count("q")]), expected);
    }
}

#[test]
fn a_client_that_begins_to_wait_after_the_grace_period_is_served_promptly() {
    let mut pair = holding();
    pair.clients[0].is_away = true;
    pair.fail_over(Index(0));
    pair.wait(MOMENT);
    pair.wait(RESUME_GRACE);
    assert_eq!(pair.say(1, 1, [get("q", false)]), "");
    pair.wait(RESUME_GRACE / 10);
    assert_eq!(pair.say(1, 1, []), "got a again");
}

#[test]
fn the_time_in_which_the_primary_does_not_run_is_no_part_of_the_grace_period() {
    let mut pair = holding();
    pair.clients[0].is_away = true;
    pair.fail_over(Index(0));
    assert_eq!(pair.say(1, 1, [get("q", false)]), "");
    pair.wait(RESUME_GRACE - MOMENT);
    pair.core.note_stall(RESUME_GRACE / 2);
    pair.wait(RESUME_GRACE / 2);
    assert_eq!(pair.say(1, 1, []), "");
    pair.wait(MOMENT);
    assert_eq!(pair.say(1, 1, []), "got a again");
}

#[test]
fn no_session_resumes_on_a_copy_that_lacks_its_committed_work() {
    let unroutable = || Request::Publish(Publish { mandatory: false, ..message("none", "x") });
    let cases = [
        (Duration::ZERO, vec![], "q has 0"),
        (Duration::ZERO, vec![publish("q", "b")], "failed 320"),
        (Duration::ZERO, vec![unroutable()], "failed 320"),
        (Duration::from_secs(1), vec![ack(1, false)], "failed 320"),
    ];
    for (pause, lost, expected) in cases {
        let mut pair = holding();
        let copied = pair.log.len();
        pair.wait(pause);
        pair.say(0, 1, lost);
        pair.log.truncate(copied);
        pair.fail_over(Index(0));
        assert_eq!(pair.say(0, 1, [count("q")]), expected);
    }
}

#[test]
fn a_publish_that_no_queue_took_is_not_mistaken_for_a_loss() {
    let mut pair = holding();
    pair.say(0, 1, [Request::Publish(Publish { mandatory: false, ..message("none", "x") })]);
    pair.fail_over(Index(0));
    assert_eq!(pair.say(0, 1, [count("q")]), "q has 0");
}

#[test]
fn policies_and_limits_on_queues_do_not_apply_to_direct_replies() {
    let policies = [
        FieldTable::new().with("message-ttl", 1),
        FieldTable::new().with("max-length-bytes", 1).with("overflow", "reject-publish"),
        FieldTable::new().with("max-length", 0).with("dead-letter-exchange", "amq.fanout"),
    ];
    for definition in policies {
        let mut pair = Pair::new(2);
        let (name, pattern, definition) = (short("all"), "^amq".to_owned(), definition.to_bytes().slice(4..));
        let policy = PolicySpec { name, pattern, apply_to: ApplyTo::Queues, priority: 0, definition };
        pair.administer(AdminCommand::SetPolicy { vhost: short("/"), operator: false, policy });
        let (of, limit) = (LimitOf::Vhost(short("/")), Limit::MaxQueues);
        pair.administer(AdminCommand::SetLimit { of, limit, value: Some(1) });
        pair.say(0, 1, [OpenChannel, consume("amq.rabbitmq.reply-to", true)]);
        assert_eq!(pair.say(1, 1, [OpenChannel, declare("rpc"), consume("rpc", true)]), "basic.consume-ok; rpc has 0");
        assert_eq!(pair.core.stats().queues, 1);
        let properties = BasicProperties { reply_to: Some(short("amq.rabbitmq.reply-to")), ..Default::default() };
        pair.say(0, 1, [Request::Publish(Publish { properties: properties.encode(), ..message("rpc", "ping") })]);
        pair.clients[0].is_away = true;
        pair.cut_link(0);
        let reply_to = pair.clients[1].reply_to.to_text().into_owned();
        pair.say(1, 1, [publish(&reply_to, "pong")]);
        pair.wait(TIMEOUT / 2);
        pair.clients[0].is_away = false;
        assert_eq!(pair.say(0, 1, []), "1 is pong");
    }
}
