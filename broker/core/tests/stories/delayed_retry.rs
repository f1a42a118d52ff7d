//! Delayed retry.

use understudy_core::{AdminCommand, Command, MESSAGES_PER_SLICE, Outputs};
use understudy_protocol::FieldValue;
use understudy_record::{Index, QueueId};

use crate::harness::*;

pub(crate) fn retry(kind: &str, min_ms: i32) -> Vec<(&'static str, FieldValue)> {
    vec![("x-delayed-retry-type", text_value(kind)), ("x-delayed-retry-min", min_ms.into())]
}

pub(crate) fn queue_with(settings: &[(&str, FieldValue)]) -> Story {
    let mut story = story();
    story.say(1, 1, [declare_with("q", "durable", arguments(settings))]).skip();
    story
}

/// The deliveries since the last call, as `CONSUMER:BODY`, with `+N` for a redelivery after N failures.
pub(crate) fn delivered(story: &mut Story) -> String {
    let text = story.take_text();
    let brief = |line: &str| {
        let (consumer, rest) = line.split_once("deliver ")?.1.split_once(" to ")?.1.split_once(": '")?;
        let (body, rest) = rest.split_once('\'')?;
        let count = rest.split_once("redelivered").map(|(_, it)| format!("+{}", it.strip_prefix(" x").unwrap_or("0")));
        Some(format!("{consumer}:{body}{}", count.unwrap_or_default()))
    };
    Vec::from_iter(text.lines().filter_map(brief)).join(" ")
}

pub(crate) fn id(story: &Story) -> QueueId {
    story.core.find_queue(&short("/"), &short("q")).unwrap()
}

/// Ready, unacknowledged and waiting messages.
fn depth(story: &Story) -> [u64; 3] {
    let contents = story.core.contents(id(story)).unwrap();
    [contents.ready, contents.unacknowledged, contents.retrying]
}

/// Connection 2 has been given "a".
fn holding(settings: &[(&str, FieldValue)]) -> Story {
    let mut story = queue_with(settings);
    assert_eq!(delivered(story.say(1, 1, [persistent("q", "a")]).say(2, 1, [consume("q", "c", "")])), "c:a");
    story
}

#[track_caller]
fn assert_returns_after(story: &mut Story, ms: u64, expected: &str) {
    assert_eq!(delivered(story.wait(ms)), "", "early");
    assert_eq!(delivered(story.wait(1)), expected);
}

#[test]
fn a_rejected_message_waits_longer_each_time_until_its_limit_and_delays_no_other() {
    let more = [("x-delayed-retry-max", 70_000.into()), ("x-delivery-limit", 3.into())];
    let story = &mut holding(&[retry("failed", 30_000), more.to_vec()].concat());
    assert_eq!(delivered(story.say(2, 1, [reject(1), persistent("q", "b")])), "c:b");
    assert_eq!(depth(story), [0, 1, 1]);
    assert_returns_after(story, 30_000, "c:a+1");
    assert_returns_after(story.say(2, 1, [reject(3)]), 60_000, "c:a+2");
    assert_returns_after(story.say(2, 1, [reject(4)]), 70_000, "c:a+3");
    assert_eq!(depth(story.say(2, 1, [reject(5)])), [0, 1, 0]);
}

#[test]
fn the_type_says_which_requeues_wait() {
    for (kind, expected) in [("failed", [1, 0]), ("returned", [0, 1]), ("all", [1, 1]), ("disabled", [0, 0])] {
        let waiting = [reject(1), nack(1, false, true)].map(|it| depth(holding(&retry(kind, 100)).say(2, 1, [it]))[2]);
        assert_eq!(waiting, expected, "{kind}");
    }
}

#[test]
fn returns_neither_lengthen_the_delay_nor_approach_the_limit() {
    let more = [("x-delayed-retry-max", 900.into()), ("x-delivery-limit", 1.into())];
    let story = &mut holding(&[retry("all", 100), more.to_vec()].concat());
    (1..4).for_each(|tag| assert_returns_after(story.say(2, 1, [nack(tag, false, true)]), 100, "c:a+0"));
    assert_returns_after(story.say(2, 1, [reject(4)]), 100, "c:a+1");
    assert_eq!(depth(story.say(2, 1, [reject(5)])), [0; 3]);
}

#[test]
fn without_a_type_a_nack_is_a_failure() {
    let settings =
        [("x-delayed-retry-min", 100.into()), ("x-delayed-retry-multiplier", 3.into()), ("x-delivery-limit", 2.into())];
    let story = &mut holding(&settings);
    assert_returns_after(story.say(2, 1, [nack(1, false, true)]), 100, "c:a+1");
    assert_returns_after(story.say(2, 1, [nack(2, false, true)]), 300, "c:a+2");
    assert_eq!(depth(story.say(2, 1, [nack(3, false, true)])), [0; 3]);
}

#[test]
fn a_lost_consumer_is_a_failure_a_timeout_a_return_and_an_interruption_neither() {
    assert_eq!(depth(holding(&retry("failed", 100)).close_connection(2)), [0, 0, 1]);
    let story = &mut holding(&[retry("returned", 9000), vec![("x-consumer-timeout", 1000.into())]].concat());
    assert_eq!(depth(story.wait(1000).wait(1000).wait(1000)), [0, 0, 1]);
    let (story, mut out) = (&mut holding(&retry("all", 100)), Outputs::default());
    story.core.connection_interrupted(understudy_core::ConnectionId(2), &mut out);
    assert_eq!(depth(story.end_step(out)), [1, 0, 0]);
}

#[test]
fn a_successor_keeps_the_time_and_the_count() {
    let story = &mut holding(&retry("failed", 1000));
    story.say(2, 1, [reject(1), persistent("q", "b")]).wait(400);
    for core in [story.replica(), from_checkpoint(&story.core)] {
        let next = &mut story.failed_over(core, 0);
        assert_eq!(delivered(next.say(3, 1, [consume("q", "d", "")])), "d:b+0");
        assert_returns_after(next, 600, "d:a+1");
    }
}

#[test]
fn a_deferral_takes_effect_with_its_requeue_or_not_at_all() {
    for commands in [vec![reject(1)], vec![Command::TxSelect, reject(1), persistent("q", "b"), Command::TxCommit]] {
        let story = &mut holding(&retry("failed", 1000));
        let before = story.core.last_index().0;
        let outcomes: Vec<u64> = (before..=story.say(2, 1, commands).core.last_index().0)
            .map(|last| {
                let next = story.failed_over(story.replica_at(Index(last)), 0);
                assert_eq!(next.core.replicated_text().contains(" x1 "), depth(&next)[2] == 1, "up to {last}");
                depth(&next)[2]
            })
            .collect();
        assert!(outcomes.is_sorted() && outcomes.starts_with(&[0, 0]) && outcomes.ends_with(&[1]), "{outcomes:?}");
    }
}

#[test]
fn an_unreplicated_queue_keeps_its_deferrals_on_its_own_store() {
    let story =
        &mut holding(&[retry("failed", 1000), vec![("x-understudy-replicate", text_value("configuration"))]].concat());
    story.say(2, 1, [reject(1)]);
    assert_eq!(story.replica().unreplicated_rejections(), []);
    assert!([story.own(), from_checkpoint(&story.core)].iter().all(|core| core.unreplicated_rejections().len() == 1));
}

#[test]
fn many_waiting_retries_are_inherited_and_purged_in_slices() {
    let (story, count) = (&mut queue_with(&retry("failed", 1000)), MESSAGES_PER_SLICE + 100);
    story.say(1, 1, (0..count).map(|_| persistent("q", ""))).say(2, 1, [consume("q", "c", "")]).close_connection(2);
    story.say(1, 1, [persistent("q", "b")]);
    let next = &mut story.failed_over(story.replica(), 0);
    assert_eq!(depth(next), [1, 0, count as u64]);
    let (connection, channel, mut out) =
        (understudy_core::ConnectionId(1), understudy_core::ChannelId(1), Outputs::default());
    assert!(next.say(1, 1, []).core.prepare(connection, channel, &purge("q"), &mut out));
    let text = next.end_step(out).skip().say(1, 1, [purge("q")]).take_text();
    assert!(text.contains(&format!("purge-ok, {} messages", count + 1)), "{text}");
    assert!(!next.replica().replicated_text().contains("Defer"));
}

#[test]
fn waiting_retries_count_against_length_limits_and_keep_a_queue_from_being_empty() {
    for (overflow, expected) in [("reject-publish", [0, 0, 1]), ("drop-head", [1, 0, 0])] {
        let limit = vec![("x-max-length", 1.into()), ("x-overflow", text_value(overflow))];
        let story = &mut holding(&[retry("failed", 1000), limit].concat());
        story.close_connection(2).say(3, 1, [delete("q", "if-empty")]);
        assert_eq!(depth(story.say(1, 1, [persistent("q", "b")])), expected, "{overflow}");
    }
}

#[test]
fn a_message_expires_only_when_it_is_ready_again() {
    let story = &mut holding(&[retry("failed", 1000), vec![("x-message-ttl", 100.into())]].concat());
    assert_eq!(depth(story.say(2, 1, [reject(1)]).wait(500)), [0, 0, 1]);
    assert_eq!((delivered(story.wait(501)), depth(story)), (String::new(), [0; 3]));
}

#[test]
fn an_administrator_can_end_a_delay_for_every_primary() {
    let (story, mut out) = (&mut holding(&retry("failed", 1000)), Outputs::default());
    story.close_connection(2);
    let waiting = story.core.waiting_retries(id(story), Index(0), 9);
    let request = AdminCommand::RetryNow { vhost: short("/"), queue: short("q"), messages: vec![waiting[0].message] };
    story.core.administer(request, &mut out).unwrap();
    assert_eq!(depth(story.end_step(out)), [1, 0, 0]);
    assert_eq!(delivered(story.failed_over(story.replica(), 0).say(3, 1, [consume("q", "d", "")])), "d:a+1");
}

#[test]
fn a_policy_enables_retry() {
    let definition = [
        ("delayed-retry-type", text_value("all")),
        ("delayed-retry-min", 50.into()),
        ("delayed-retry-jitter", 0.5.into()),
    ];
    let story = &mut holding(&[]);
    assert_eq!(depth(story.administer([policy("p", "", 0, &definition)]).say(2, 1, [reject(1)])), [0, 0, 1]);
    assert_eq!(delivered(story.wait(76)), "c:a+1");
}

#[test]
fn one_policy_gives_a_classic_queue_attempts_back_off_and_a_dead_letter_queue() {
    let definition = [
        ("delayed-retry-min", 50.into()),
        ("delivery-limit", 1.into()),
        ("dead-letter-exchange", text_value("")),
        ("dead-letter-routing-key", text_value("DLQ")),
    ];
    let story = &mut holding(&[]);
    story.say(3, 1, [declare("DLQ", ""), consume("DLQ", "d", "")]).administer([policy("p", "^q", 0, &definition)]);
    assert_returns_after(story.say(2, 1, [reject(1)]), 50, "c:a+1");
    assert_eq!(delivered(story.say(2, 1, [reject(2)])), "d:a");
}

#[test]
fn settings_without_effect_are_reported_on_their_queue() {
    let report = |settings: &[(&str, FieldValue)]| {
        let story = queue_with(settings);
        story.core.settings_without_effect(id(&story)).join("; ")
    };
    assert_eq!(report(&retry("all", 5)), "");
    assert_eq!(report(&retry("all", 0)), "");
    assert_eq!(
        report(&[("x-consumer-disconnected-timeout", 5.into())]),
        "argument 'x-consumer-disconnected-timeout' is stored but has no effect"
    );
    assert!(report(&retry("all", 5)[..1]).starts_with("delayed retry has no effect without"));
    assert!(report(&[("x-ordering-key", text_value("k"))]).starts_with("the ordering key has no effect without"));
    let story = &mut queue_with(&retry("all", 5));
    story.administer([policy("p", "", 0, &[("delivery-limit", 3.into())])]);
    assert!(story.core.settings_without_effect(id(story))[0].starts_with("a classic queue skips policy 'p'"));
}

#[test]
fn an_invalid_value_is_refused_with_its_range() {
    for (name, value, range) in [
        ("x-delayed-retry-type", text_value("sometimes"), "use disabled, failed, returned or all"),
        ("x-delayed-retry-min", (-1).into(), "from 0 to 604800000"),
        ("x-delayed-retry-max", 604_800_001.into(), "from 0 to 604800000"),
        ("x-delayed-retry-multiplier", 0.5.into(), "from 1 to 100"),
        ("x-delayed-retry-jitter", f64::NAN.into(), "from 0 to 1"),
        ("x-ordering", true.into(), "use serial, consumer or disabled"),
        ("x-ordering-key", text_value("@key"), "use @routing-key"),
    ] {
        let story = &mut queue_with(&[]);
        let declared = story.say(1, 1, [declare_with("r", "", arguments(&[(name, value.clone())]))]).take_text();
        let set = story.administer([policy("p", "", 0, &[(&name[2..], value)])]).take_text();
        assert!(declared.contains(range) && set.contains(range), "{declared}{set}");
    }
}

#[test]
fn a_policy_sets_the_type_and_the_smaller_delay_applies() {
    for (kind, min_ms, expected_ms) in [("all", 50, 50), ("all", 500, 100)] {
        let story = &mut holding(&retry("returned", 100));
        let definition = [("delayed-retry-type", text_value(kind)), ("delayed-retry-min", min_ms.into())];
        story.administer([policy("p", "", 0, &definition)]).say(2, 1, [reject(1)]);
        assert_returns_after(story, expected_ms, "c:a+1");
    }
}

#[test]
fn requeues_before_the_policy_neither_lengthen_the_delay_nor_use_up_attempts() {
    let story = &mut holding(&[]);
    (1..=20).for_each(|tag| _ = story.say(2, 1, [reject(tag)]));
    let definition =
        [("delayed-retry-min", 100.into()), ("delayed-retry-multiplier", 2.into()), ("delivery-limit", 9.into())];
    story.administer([policy("p", "", 0, &definition)]).skip().say(2, 1, [reject(21)]);
    assert_returns_after(story, 100, "c:a+1");
}

/// Queue `q` has the policy, and "a" in it fails twice. Returns the next deliveries, and the length of queue `other`.
fn at_the_limit(setup: Vec<Command>, dead_letter_exchange: &str, key: Option<&str>, min_ms: i32) -> (String, u64) {
    // A letter that returns must find room in its full queue.
    let story = &mut holding(&[("x-max-length", 1.into()), ("x-overflow", text_value("reject-publish"))]);
    story.say(1, 1, [declare("other", "durable"), exchange("x", "topic", "durable")]).say(1, 1, setup);
    let mut keys = vec![("delayed-retry-min", min_ms.into()), ("delivery-limit", 1.into())];
    keys.push(("dead-letter-exchange", text_value(dead_letter_exchange)));
    keys.extend(key.map(|key| ("dead-letter-routing-key", text_value(key))));
    story.administer([policy("p", "^q$", 0, &keys)]).skip();
    assert_eq!(delivered(story.say(2, 1, [reject(1)]).wait(10)), "c:a+1");
    let next = delivered(story.say(2, 1, [reject(2)]).wait(10));
    assert_eq!(story.core.dead_letter_fault(id(story)), None);
    let other = story.core.find_queue(&short("/"), &short("other")).unwrap();
    (next, story.core.contents(other).unwrap().ready)
}

#[test]
fn a_policy_that_matches_its_own_dead_letter_queue_drops_nothing_there() {
    let by_reason = arguments(&[("x-match", text_value("all-with-x")), ("x-last-death-queue", text_value("q"))]);
    for (setup, dead_letter_exchange, key, min_ms) in [
        (vec![], "", Some("q"), 1),
        (vec![], "", Some("q"), 0),
        (vec![], "", None, 1),
        (vec![bind("q", "x", "failed.*")], "x", Some("failed.q"), 1),
        (vec![bind("q", "x", "#")], "x", None, 1),
        (vec![bind_with("q", "amq.headers", "", by_reason)], "amq.headers", Some("failed"), 1),
        (vec![bind_exchange("x", "amq.fanout", ""), bind("q", "x", "#")], "amq.fanout", None, 1),
    ] {
        let outcome = at_the_limit(setup, dead_letter_exchange, key, min_ms);
        assert_eq!(outcome, ("c:a".to_owned(), 0), "{dead_letter_exchange} {key:?}");
    }
}

#[test]
fn a_letter_that_reaches_its_own_queue_and_another_goes_only_to_the_other() {
    for key in [Some("failed"), None] {
        let setup = vec![bind("q", "x", "#"), bind("other", "x", "#")];
        assert_eq!(at_the_limit(setup, "x", key, 1), (String::new(), 1), "{key:?}");
    }
}

#[test]
fn a_dead_letter_queue_at_its_limit_keeps_its_letter_and_sends_no_second_copy() {
    let full = [("x-max-length", 1.into()), ("x-overflow", text_value("reject-publish"))];
    for settings in [&[][..], &full] {
        let story = &mut queue_with(&[]);
        story.say(1, 1, [declare("work", "durable"), declare_with("other", "durable", arguments(settings))]);
        story.say(1, 1, [bind("q", "amq.fanout", ""), bind("other", "amq.fanout", "")]);
        let keys = [
            ("delayed-retry-min", 0.into()),
            ("delivery-limit", 0.into()),
            ("dead-letter-exchange", text_value("amq.fanout")),
        ];
        story.administer([policy("p", "^(q|work)$", 0, &keys)]);
        story.say(1, 1, [persistent("work", "a")]).say(2, 1, [consume("work", "w", ""), consume("q", "c", "")]).skip();
        for tag in 1..4 {
            assert_eq!(delivered(story.say(2, 1, [reject(tag)]).wait(10)), "c:a");
            let other = story.core.find_queue(&short("/"), &short("other")).unwrap();
            assert_eq!(story.core.contents(other).unwrap().ready, 1);
        }
    }
}
