//! Restrictions on the client of a session. `broker/session/tests` covers well-behaved clients.

use expect_test::expect;
use understudy_core::{
    Account, AdminCommand, Attach, ChannelId, Command, ConnectionId, ConnectionInfo, DeliveryTag, Limit, LimitOf,
    Outputs, Restore, SessionCommand,
};
use understudy_protocol::{
    BasicProperties, Claim, ConsumerTicket, DeliveryId, FieldValue, Properties, TICKET_ARGUMENT,
};
use understudy_record::{Index, PasswordHash, QueueId, Record};

use crate::harness::*;

pub(crate) fn attach(story: &mut Story, connection: u64, user: &str, generation: u64) {
    attach_with(story, connection, user, 7, generation);
}

fn attach_with(story: &mut Story, connection: u64, user: &str, secret: u8, generation: u64) {
    let attach =
        Attach { secret: vec![secret; 32].into(), generation, timeout_ms: 10_000, received: 0, resume: generation > 1 };
    let mut out = Outputs::default();
    story.enter(connection, user, "/");
    story.core.handle(
        ConnectionId(connection),
        ChannelId(0),
        Command::Session(SessionCommand::Attach(attach)),
        &mut out,
    );
    story.take_outputs(out);
    story.commit();
}

pub(crate) fn start(sequence: u64) -> Command {
    Command::Session(SessionCommand::Start { sequence })
}

/// Restores a channel that claims the queue's message at this place, from 0.
fn claim(story: &Story, queue: &str, place: usize) -> [Command; 2] {
    let queue: QueueId = story.core.queue_stats().iter().find(|it| it.name == short(queue)).unwrap().id;
    let is_in_queue = |record: &Record| matches!(record, Record::Publish { targets, .. } if targets == &[queue]);
    let index: Index = story.log.iter().filter(|(_, record)| is_in_queue(record)).nth(place).unwrap().0;
    let (tag, empty) = (DeliveryTag(1), short(""));
    let claims = vec![Claim { tag, delivery: DeliveryId { queue, index, requeues: 0 } }];
    [
        Restore::Channel {
            last_tag: tag,
            prefetch: 0,
            shared_prefetch: 0,
            last_queue: empty.clone(),
            transactional: false,
        },
        Restore::Claims { consumer_tag: empty, no_ack: false, claims },
    ]
    .map(|restore| Command::Session(SessionCommand::Restore(restore)))
}

/// Restores a consumer of the queue `q` with these arguments.
fn restore(tag: &str, fields: &[(&str, FieldValue)]) -> Command {
    let (queue, tag, arguments) = (short("q"), short(tag), arguments(fields));
    let consumer =
        Restore::Consumer { queue, tag, prefetch: 0, no_ack: false, exclusive: false, paused: false, arguments };
    Command::Session(SessionCommand::Restore(consumer))
}

/// Anna's session has the first of two messages of queue `a`. She may not read `secret`.
fn of_anna() -> Story {
    let mut story = story();
    story.administer([
        add_user("anna"),
        permit("anna", "/", ["", "", "^a"]),
        add_user("ben"),
        permit("ben", "/", [".*"; 3]),
    ]);
    story.enter(1, "+root", "/").say(1, 1, [declare("a", ""), declare("secret", "")]);
    story.say(1, 1, [publish("a", "one"), publish("a", "two"), publish("secret", "three")]);
    attach(&mut story, 2, "anna", 1);
    story.say(2, 1, [start(0), get("a", "")]).skip();
    story
}

fn depths(story: &Story) -> Vec<(usize, usize)> {
    story.core.queue_stats().iter().map(|queue| (queue.ready, queue.unacked)).collect()
}

#[test]
fn another_user_or_an_earlier_attempt_is_refused_and_the_session_continues() {
    let mut story = of_anna();
    attach(&mut story, 3, "ben", 2);
    attach(&mut story, 4, "anna", 1);
    story.expect(expect![[r#"
        log 16 Barrier
        committed 16, confirmable 16
        3/0 > connection.close 530 NOT_ALLOWED - the session has ended: it was closed, it was not resumed in time, or messages that it depends on were lost (0,0)
        4/0 > connection.close 530 NOT_ALLOWED - the session has been attached by a later attempt (0,0)
        committed 16, confirmable 16
    "#]]);
    assert_eq!((story.core.sessions(), depths(&story)), ((1, 0), vec![(1, 1), (1, 0)]));
}

#[test]
fn a_claim_from_another_queue_ends_the_session() {
    let mut story = of_anna();
    attach(&mut story, 3, "anna", 2);
    let claim = claim(&story, "secret", 0);
    story.skip().say(3, 1, claim).expect(expect![[r#"
        log 17 End { session: SessionId(Index(11)) }
        3/1 > connection.close 530 NOT_ALLOWED - a claim names a queue that the session has not taken from (0,0)
    "#]]);
    assert_eq!((story.core.sessions(), depths(&story)), ((0, 0), vec![(2, 0), (1, 0)]));
}

#[test]
fn a_claim_needs_the_read_permission_of_the_moment() {
    let mut story = of_anna();
    story.administer([permit("anna", "/", ["", "", "^b"])]);
    attach(&mut story, 3, "anna", 2);
    let claim = claim(&story, "a", 0);
    story.skip().say(3, 1, claim).expect(expect![[r#"
        log 18 End { session: SessionId(Index(11)) }
        3/1 > connection.close 320 CONNECTION_FORCED - the session cannot be resumed: ACCESS_REFUSED - access to queue 'a' in vhost '/' refused for user 'anna' (0,0)
    "#]]);
    story.say(1, 1, [get("a", "")]).expect(expect![[r#"
        1/1 > get-ok 1: 'one' redelivered, 1 left
    "#]]);
}

#[test]
fn a_claim_beyond_the_delivery_mark_is_void() {
    for (place, depth) in [(0, (1, 0)), (1, (2, 0))] {
        let mut story = of_anna();
        attach(&mut story, 3, "anna", 2);
        let claim = claim(&story, "a", place);
        story.say(3, 1, claim).say(3, 1, [start(1), ack(1)]);
        assert_eq!((story.core.sessions(), depths(&story)[0]), ((1, 0), depth));
    }
}

#[test]
fn attaching_again_and_again_does_not_prolong_a_hold() {
    let mut story = of_anna();
    story.say(1, 1, [qos(1, false), consume("a", "waits", "")]);
    for generation in 2..5 {
        attach(&mut story, generation + 1, "anna", generation);
        story.wait(1500);
    }
    attach(&mut story, 9, "anna", 5);
    assert_eq!(story.wait(499).core.sessions(), (1, 1));
    assert_eq!(story.wait(1).core.sessions(), (0, 0));
}

#[test]
fn a_checkpoint_has_the_sessions() {
    let mut story = of_anna();
    story.say(2, 1, [get("secret", "")]);
    let text = story.core.replicated_text();
    assert!(text.contains("Failed { code: 403") && text.contains("Tracked"), "{text}");
    assert_eq!(from_checkpoint(&story.core).replicated_text(), text);
    assert_eq!(story.replica().replicated_text(), text);
}

const RESUMING: u64 = ConnectionId::FIRST_RESUMING.0;

fn limit(of: LimitOf, limit: Limit, value: u64) -> AdminCommand {
    AdminCommand::SetLimit { of, limit, value: Some(value) }
}

fn has_session(story: &Story, user: &str, secret: u8) -> bool {
    let info = ConnectionInfo { user: user.to_owned(), account: Account::Recorded, ..ConnectionInfo::default() };
    story.core.has_session(&info, &[secret; 32])
}

#[test]
fn a_session_resumes_although_a_newcomer_has_reached_a_connection_limit() {
    for of in [LimitOf::Vhost(short("/")), LimitOf::User(short("anna"))] {
        let mut story = of_anna();
        story.administer([limit(of, Limit::MaxConnections, 1)]);
        let mut next = story.taken_over_by(story.replica());
        assert!(next.enter(3, "anna", "/").enter(4, "anna", "/").take_text().contains("4 refused: 530"));
        attach(&mut next, RESUMING, "anna", 2);
        assert_eq!(next.say(RESUMING, 1, [start(1)]).core.sessions(), (1, 0));
    }
}

#[test]
fn a_session_keeps_its_channels_under_a_lowered_limit_and_gains_none() {
    let mut story = of_anna();
    story.open_channel(2, 2).administer([limit(LimitOf::User(short("anna")), Limit::MaxChannels, 1)]);
    let mut story = story.taken_over_by(story.replica());
    for generation in [2, 3] {
        attach(&mut story, generation + 1, "anna", generation);
        story.open_channel(generation + 1, 1).open_channel(generation + 1, 2).say(generation + 1, 1, [start(2)]);
        assert_eq!(story.core.sessions(), (1, 0));
    }
    attach(&mut story, 5, "anna", 4);
    assert!(!story.open_channel(5, 1).open_channel(5, 2).take_text().contains("connection.close 530"));
    assert!(story.open_channel(5, 3).take_text().contains("connection.close 530"));
}

#[test]
fn a_login_by_a_sessions_secret_is_good_for_nothing_else() {
    let mut story = of_anna();
    assert_eq!(
        [("anna", 7), ("anna", 8), ("ben", 7)].map(|(user, secret)| has_session(&story, user, secret)),
        [true, false, false]
    );
    let text = story.enter(RESUMING, "anna", "/").open_channel(RESUMING, 1).take_text();
    assert!(text.contains("connection.close 530 NOT_ALLOWED - the connection has no session"), "{text}");
    attach(&mut story, RESUMING + 1, "ben", 1);
    assert!(story.take_text().contains("connection.close 530"));
    assert_eq!(story.core.sessions(), (1, 0));
}

#[test]
fn a_user_that_is_deleted_and_added_again_does_not_get_its_absent_sessions() {
    let story = of_anna();
    let mut next = story.taken_over_by(story.replica());
    assert!(has_session(&next, "anna", 7));
    next.administer([
        AdminCommand::DeleteUser { name: short("anna") },
        add_user("anna"),
        permit("anna", "/", [".*"; 3]),
    ]);
    assert_is_revoked(next);
}

/// Anna's session resumes neither on this primary nor on its successor, and her next one does.
#[track_caller]
fn assert_is_revoked(story: Story) {
    let successors = [story.taken_over_by(story.replica()), story.taken_over_by(from_checkpoint(&story.core))];
    for mut story in successors.into_iter().chain([story]) {
        assert!(!has_session(&story, "anna", 7));
        assert_eq!(story.core.parameters(), []);
        attach(&mut story, 3, "anna", 2);
        assert!(story.take_text().contains("connection.close 530 NOT_ALLOWED - the session has ended"));
        attach_with(&mut story, 4, "anna", 8, 1);
        assert!(has_session(&story.taken_over_by(story.replica()), "anna", 8));
    }
}

#[test]
fn disconnecting_a_user_revokes_its_absent_sessions_and_no_others() {
    let mut story = of_anna();
    attach_with(&mut story, 5, "ben", 7, 1);
    let mut next = story.taken_over_by(story.replica());
    next.administer([AdminCommand::DisconnectUser { user: short("anna"), reason: "leaked".into() }]);
    assert!(has_session(&next, "ben", 7));
    assert_is_revoked(next);
}

#[test]
fn disconnecting_a_user_stops_a_resume_between_its_login_and_its_start() {
    let story = of_anna();
    let mut next = story.taken_over_by(story.replica());
    attach(&mut next, RESUMING, "anna", 2);
    next.enter(RESUMING + 1, "anna", "/").take_text();
    let text =
        next.administer([AdminCommand::DisconnectUser { user: short("anna"), reason: "leaked".into() }]).take_text();
    assert_eq!(text.matches("connection.close 320 CONNECTION_FORCED - leaked").count(), 2, "{text}");
    assert_eq!(next.core.sessions(), (0, 0));
}

#[test]
fn the_secret_of_a_session_does_not_replace_the_token_of_a_user_that_gets_a_password() {
    let set_password = |text: &str| AdminCommand::SetPassword {
        user: short("anna"),
        password: PasswordHash { text: text.into(), ..PasswordHash::default() },
    };
    let mut story = of_anna();
    assert!(has_session(story.administer([set_password("changed"), set_password("")]), "anna", 7));
    story.administer([set_password("first")]);
    assert_is_revoked(story);
}

#[test]
fn a_revocation_is_removed_when_its_sessions_have_ended() {
    let story = of_anna();
    let mut next = story.taken_over_by(story.replica());
    next.administer([AdminCommand::DeleteUser { name: short("anna") }]);
    let count = |story: &Story| story.core.internal_parameters(&short("understudy.revoked-sessions")).len();
    assert_eq!(count(&next.taken_over_by(next.replica())), 1);
    next.wait(11_000).commit();
    assert_eq!((next.core.sessions(), count(&next.taken_over_by(next.replica()))), ((0, 0), 0));
}

#[test]
fn a_gateway_that_shuts_down_leaves_the_no_ack_deliveries_that_it_has_not_reported() {
    let mut story = of_anna();
    story.say(2, 1, [get("a", "no-ack"), Command::Session(SessionCommand::Abort)]);
    assert_eq!((story.core.sessions(), depths(&story)), ((0, 0), vec![(2, 0), (1, 0)]));
}

#[test]
fn a_single_active_consumer_without_a_ticket_precedes_those_that_have_one() {
    let mut story = story();
    story.administer(["anna", "ben"].into_iter().flat_map(|user| [add_user(user), permit(user, "/", [".*"; 3])]));
    let single = arguments(&[("x-single-active-consumer", true.into())]);
    story.enter(1, "+root", "/").say(1, 1, [declare_with("q", "durable", single)]);
    for (connection, user) in [(2, "anna"), (3, "ben")] {
        attach(&mut story, connection, user, 1);
        story.say(connection, 1, [start(0), consume("q", user, "")]);
    }
    let mut next = story.taken_over_by(story.replica());
    let ticket = [(TICKET_ARGUMENT, ConsumerTicket::new(1, 0).encode().cast_signed().into())];
    for (connection, user, ticket) in [(5, "ben", &ticket[..]), (4, "anna", &[])] {
        attach(&mut next, connection, user, 2);
        next.say(connection, 1, [restore(user, ticket), start(1)]);
    }
    let text = next.enter(6, "+root", "/").say(6, 1, [publish("q", "one")]).take_text();
    assert!(text.contains("deliver 1 to anna: 'one'"), "{text}");
}

/// Ben has a session on connection 2, which has sent these commands after the administrator's.
fn of_ben(set_up: impl IntoIterator<Item = Command>, commands: impl IntoIterator<Item = Command>) -> Story {
    let mut story = story();
    story.administer([add_user("ben"), permit("ben", "/", [".*"; 3])]).enter(1, "+root", "/").say(1, 1, set_up);
    attach(&mut story, 2, "ben", 1);
    story.say(2, 1, [start(0)]).say(2, 1, commands).skip();
    story
}

#[test]
fn a_message_that_no_session_has_claimed_stays_unflagged_after_the_sessions_have_ended() {
    // The marks run ahead of a consumer, and so cover the second message.
    let mut story = of_ben([declare("q", "durable")], [qos(1, false), consume("q", "c", "")]);
    story.say(1, 1, [persistent("q", "one"), persistent("q", "two")]);
    let (mut resumed, mut expired) = (story.taken_over_by(story.replica()), story.taken_over_by(story.replica()));
    attach(&mut resumed, 3, "ben", 2);
    resumed.say(3, 1, claim(&story, "q", 0)).say(3, 1, [start(2)]).close_connection(3);
    expired.wait(11_000);
    let successor = resumed.taken_over_by(resumed.replica());
    for (mut next, second) in
        [(resumed, "'two', 0 left"), (successor, "'two', 0 left"), (expired, "'two' redelivered, 0 left")]
    {
        let text = next.enter(4, "+root", "/").skip().say(4, 1, [get("q", ""), get("q", "")]).take_text();
        assert!(text.contains("'one' redelivered") && text.contains(second), "{text}");
    }
}

#[test]
fn the_consumer_timeout_does_not_apply_while_a_session_has_no_connection() {
    let rules = arguments(&[("x-delivery-limit", 0_i32.into()), ("x-consumer-timeout", 1000_i32.into())]);
    let mut story = of_ben([declare_with("q", "durable", rules), persistent("q", "one")], [get("q", "")]);
    assert!(story.core.detach(ConnectionId(2)));
    assert_eq!(depths(story.wait(1000).wait(2000).wait(2000)), [(0, 1)]);
    attach(&mut story, 3, "ben", 2);
    let claim = claim(&story, "q", 0);
    story.say(3, 1, claim).say(3, 1, [start(1)]);
    assert_eq!(depths(story.wait(500)), [(0, 1)]);
    assert_eq!(depths(story.wait(1000).wait(2000)), [(1, 0)], "it applies again after the resume");
}

#[test]
fn a_consumer_of_lower_priority_is_served_while_a_session_has_no_connection() {
    let high = [("x-priority", 1_i32.into())];
    let mut story = of_ben([declare("q", "durable")], [consume("q", "high", "")]);
    attach(&mut story, 3, "ben", 2);
    story.say(3, 1, [restore("high", &high), start(1)]);
    let text = story.say(1, 1, [consume("q", "low", "no-ack"), publish("q", "one")]).take_text();
    assert!(text.contains("to high: 'one'"), "{text}");

    assert!(story.core.detach(ConnectionId(3)));
    let text = story.say(1, 1, [publish("q", "two")]).take_text();
    assert!(text.contains("to low: 'two'"), "{text}");
}

#[test]
fn a_late_direct_reply_does_not_reach_a_later_consumer_with_the_same_tag() {
    let pseudo_queue = "amq.rabbitmq.reply-to";
    let properties = BasicProperties { reply_to: Some(short(pseudo_queue)), ..BasicProperties::default() };
    let call = || [consume(pseudo_queue, "rpc", "no-ack"), publish_with("", "q", "ask", "", &properties)];
    let mut story = of_ben([declare("q", "durable")], call());
    story.say(2, 1, [cancel("rpc")]).say(2, 1, call());
    let address = |(_, record): &(Index, Record)| match record {
        Record::Publish { message, .. } => Properties::from_raw(message.properties.clone()).reply_to(),
        _ => None,
    };
    let addresses: Vec<_> = story.log.iter().filter_map(address).map(|it| it.to_string()).collect();
    let text = story.skip().say(1, 1, [publish(&addresses[0], "late"), publish(&addresses[1], "due")]).take_text();
    assert!(text.contains("deliver 1 to rpc: 'due'") && !text.contains("to rpc: 'late'"), "{text}");
}

#[test]
fn a_session_ends_if_a_failover_deletes_an_exchange_that_feeds_its_queue() {
    for (source, sessions) in [("brief", 0), ("behind", 0), ("amq.fanout", 1)] {
        let unreplicated = arguments(&[("x-understudy-replicate", text_value("none"))]);
        let exchanges =
            [exchange_with("brief", "fanout", "durable", unreplicated), exchange("behind", "fanout", "durable")];
        let set_up =
            exchanges.into_iter().chain([bind_exchange("behind", "brief", ""), bind_exchange("brief", "behind", "")]);
        let story = of_ben(set_up, [declare("mine", "exclusive"), bind("mine", source, "")]);
        assert_eq!(story.taken_over_by(story.replica()).core.sessions().0, sessions, "{source}");
        assert_eq!(story.restarted().core.sessions().0, 1, "a restart keeps the exchange");
    }
}

#[test]
fn a_length_limit_applies_in_full_once_the_sessions_have_claimed_their_messages() {
    for (resumes, depth) in [(true, (1, 1)), (false, (2, 0))] {
        let limit = arguments(&[("x-max-length", 1_i32.into())]);
        let mut story = of_ben([declare_with("q", "durable", limit), persistent("q", "one")], [get("q", "")]);
        story.say(1, 1, [persistent("q", "two")]);
        let mut next = story.taken_over_by(story.replica());
        if resumes {
            attach(&mut next, 3, "ben", 2);
            next.say(3, 1, claim(&story, "q", 0));
        }
        // The queue is held, and the primary fails before it has dropped anything for this message.
        next.enter(4, "+root", "/").say(4, 1, [persistent("q", "three")]);
        if resumes {
            next = next.taken_over_by(next.replica());
            attach(&mut next, 5, "ben", 3);
            next.say(5, 1, claim(&story, "q", 0)).say(5, 1, [start(1)]);
        }
        assert_eq!(depths(next.wait(3000).commit()), [depth]);
    }
}

#[test]
fn a_length_limit_drops_nothing_that_a_sessions_consumer_would_have_taken() {
    for is_on_its_way in [false, true] {
        let limit = arguments(&[("x-max-length", 1_i32.into())]);
        let mut story = of_ben([declare_with("q", "durable", limit)], [qos(4, false), consume("q", "c", "")]);
        assert!(is_on_its_way || story.core.detach(ConnectionId(2)));
        (0..4).for_each(|_| _ = story.say(1, 1, [persistent("q", "kept")]));
        let before = if is_on_its_way { (1, 4) } else { (4, 0) };
        assert_eq!(depths(story.say(1, 1, [persistent("q", "beyond the prefetch")])), [before]);
        let kept = before.0 + before.1;
        attach(&mut story, 3, "ben", 2);
        let (queue, tag, arguments) = (short("q"), short("c"), arguments(&[]));
        let consumer =
            Restore::Consumer { queue, tag, prefetch: 4, no_ack: false, exclusive: false, paused: false, arguments };
        story.say(3, 1, [Command::Session(SessionCommand::Restore(consumer))]);
        let mut out = Outputs::default();
        story.core.handle(ConnectionId(3), ChannelId(1), start(2), &mut out);
        story.core.handle_writable(ConnectionId(3), false, &mut out);
        assert_eq!(depths(story.end_step(out).wait(10).commit()), [(kept, 0)], "{is_on_its_way}");
        assert_eq!(depths(story.writable(3, true).commit()), [(kept - 4, 4)], "{is_on_its_way}");
    }
}

#[test]
fn a_length_limit_counts_the_room_under_a_shared_prefetch_once() {
    let queue = declare_with("q", "durable", arguments(&[("x-max-length", 1_i32.into())]));
    let mut story = of_ben([queue], [qos(2, true), consume("q", "c", ""), consume("q", "d", "")]);
    story.auto_commit(false).say(1, 1, [(); 9].map(|()| persistent("q", "m")));
    let mut next = story.taken_over_by(story.replica());
    attach(&mut next, 3, "ben", 2);
    let (last_tag, last_queue) = (DeliveryTag(0), short(""));
    let channel = Restore::Channel { last_tag, prefetch: 0, shared_prefetch: 2, last_queue, transactional: false };
    let consumers = ["c", "d"].map(|tag| {
        let (queue, tag, arguments) = (short("q"), short(tag), arguments(&[]));
        Restore::Consumer { queue, tag, prefetch: 0, no_ack: false, exclusive: false, paused: false, arguments }
    });
    let restores = [channel].into_iter().chain(consumers).map(|it| Command::Session(SessionCommand::Restore(it)));
    next.say(3, 1, restores.chain([start(3)]));
    assert_eq!(depths(story.commit().commit()), [(1, 2)], "without a failover");
    assert_eq!(depths(next.wait(10).commit()), [(1, 2)]);
}

#[test]
fn a_length_limit_spares_no_more_than_a_resumed_consumer_has_room_for() {
    for limit in [("x-max-length", 1_i32.into()), ("x-max-length-bytes", 4_i32.into())] {
        let queue = declare_with("q", "durable", arguments(&[limit]));
        let mut story = of_ben([queue], [qos(2, false), consume("q", "c", "")]);
        story.auto_commit(false).say(1, 1, [(); 5].map(|()| persistent("q", "four")));
        let mut next = story.taken_over_by(story.replica());
        attach(&mut next, 3, "ben", 2);
        let (queue, tag, arguments) = (short("q"), short("c"), arguments(&[]));
        let consumer =
            Restore::Consumer { queue, tag, prefetch: 2, no_ack: false, exclusive: false, paused: false, arguments };
        next.say(3, 1, [Command::Session(SessionCommand::Restore(consumer)), start(2)]);
        assert_eq!(depths(story.commit().commit()), [(1, 2)], "without a failover");
        assert_eq!(depths(next.wait(10).commit()), [(1, 2)]);
    }
}

#[test]
fn a_single_active_consumer_without_a_ticket_stays_active_before_a_later_one_of_higher_priority() {
    let single = arguments(&[("x-single-active-consumer", true.into())]);
    let mut story = of_ben([declare_with("q", "durable", single)], [consume("q", "old", "")]);
    attach(&mut story, 3, "ben", 2);
    let text = story.say(3, 1, [restore("old", &[]), start(1), consume("q", "new", "")]).take_text();
    // A ticket is sent in the place of a log index.
    let ticket = ConsumerTicket::new(2, u32::MAX).encode();
    assert!(text.contains(&ticket.to_string()), "{text}");

    let mut next = story.taken_over_by(story.replica());
    attach(&mut next, 4, "ben", 3);
    let fields = [(TICKET_ARGUMENT, ticket.cast_signed().into()), ("x-priority", 1_i32.into())];
    next.say(4, 1, [restore("new", &fields), restore("old", &[]), start(2)]);
    let text = next.enter(6, "+root", "/").say(6, 1, [publish("q", "one")]).take_text();
    assert!(text.contains("deliver 1 to old: 'one'"), "{text}");
}

#[test]
fn the_holder_of_a_delivery_stays_the_active_consumer_of_a_quorum_queue_without_tickets() {
    let rules = arguments(&[("x-single-active-consumer", true.into()), ("x-queue-type", text_value("quorum"))]);
    let consumers = [consume("q", "first", ""), consume("q", "second", "")];
    let story = of_ben([declare_with("q", "durable", rules), persistent("q", "one")], consumers);
    let mut next = story.taken_over_by(story.replica());
    attach(&mut next, 3, "ben", 2);
    let [channel, mut claims] = claim(&story, "q", 0);
    if let Command::Session(SessionCommand::Restore(Restore::Claims { consumer_tag, .. })) = &mut claims {
        *consumer_tag = short("first");
    }
    next.say(3, 1, [channel, restore("second", &[]), restore("first", &[]), claims, start(2)]);
    let text = next.enter(6, "+root", "/").say(6, 1, [publish("q", "two")]).take_text();
    assert!(text.contains("deliver 2 to first: 'two'"), "{text}");
}
