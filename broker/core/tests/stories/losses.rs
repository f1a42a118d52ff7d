//! Combinations of features in which a message must not get lost, and the means to remove messages that therefore wait.

use understudy_core::{AdminCommand, Command, Outputs};
use understudy_protocol::{BasicProperties, FieldTable};

use crate::balance::{Field, dies_to, left, number, queue};
use crate::harness::*;

fn safely_to(exchange: &str, key: &str) -> Vec<Field> {
    let strategy =
        [("x-dead-letter-strategy", text_value("at-least-once")), ("x-overflow", text_value("reject-publish"))];
    [dies_to(exchange, key), strategy.into()].concat()
}

fn remembering() -> Vec<Field> {
    vec![("x-message-deduplication", true.into()), number("x-cache-size", 9)]
}

fn delaying(flags: &str, more: &[Field]) -> Command {
    let fields = [&[("x-delayed-type", text_value("direct"))], more].concat();
    exchange_with("later", "x-delayed-message", flags, arguments(&fields))
}

/// It has a deduplication key, and a delay of 10 ms.
fn message(exchange: &str, key: &str) -> Command {
    let headers = FieldTable::new().with("x-deduplication-header", text_value("k")).with("x-delay", 10);
    publish_with(exchange, key, "m", "", &BasicProperties { headers: Some(headers), ..BasicProperties::default() })
}

fn reject(story: &mut Story, tag: u64) -> &mut Story {
    story.say(1, 1, [get("q", "")]).say(1, 1, [nack(tag, false, false)])
}

/// Long enough for delays, TTLs and a round of retries.
fn rest(story: &mut Story) -> &mut Story {
    [20, 20, 1000, 20, 20, 20].into_iter().for_each(|ms| _ = story.wait(ms));
    story
}

fn purge_waiting(story: &mut Story, name: &str, is_exchange: bool) {
    let (up_to, mut out) = (story.core.last_index(), Outputs::default());
    let request = AdminCommand::PurgeWaiting { vhost: short("/"), name: short(name), is_exchange, up_to };
    assert_eq!(story.core.administer(request, &mut out), Ok(true));
    story.end_step(out);
}

#[test]
fn a_retried_message_is_no_duplicate_of_itself_but_a_resent_one_is() {
    let retry = |exchange| queue("retry", &[dies_to(exchange, "q"), vec![number("x-message-ttl", 5)]].concat());
    let front = || vec![exchange_with("x", "direct", "", arguments(&remembering())), bind("q", "x", "q")];
    for (of_queue, others, exchange) in [
        ([remembering(), safely_to("", "retry")].concat(), vec![retry("")], ""),
        ([remembering(), dies_to("", "q")].concat(), vec![], ""),
        ([remembering(), dies_to("later", "q")].concat(), vec![delaying("", &[]), bind("q", "later", "q")], ""),
        (dies_to("", "retry"), [front(), vec![retry("x")]].concat(), "x"),
        (dies_to("x", "q"), front(), "x"),
        (dies_to("amq.fanout", "q"), [front(), vec![bind_exchange("x", "amq.fanout", "")]].concat(), "x"),
        (dies_to("later", "q"), [front(), vec![delaying("", &[]), bind_exchange("x", "later", "q")]].concat(), "x"),
        (dies_to("x", "q"), [front(), vec![bind_exchange("x", "amq.fanout", "")]].concat(), "amq.fanout"),
    ] {
        let mut story = story();
        story.say(1, 1, [queue("q", &of_queue)]).say(1, 1, others).say(1, 1, [message(exchange, "q")]);
        (1..=3).for_each(|tag| _ = rest(reject(&mut story, tag)));
        assert_eq!(drain(story.say(1, 1, [message(exchange, "q")]), "q"), ["m"], "{of_queue:?}");
        assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
    }
}

#[test]
fn the_dead_letter_of_another_message_with_a_known_key_is_counted_as_a_duplicate() {
    let mut story = story();
    story.say(
        1,
        1,
        [queue("q", &dies_to("", "dead")), queue("dead", &remembering()), message("", "q"), message("", "q")],
    );
    reject(reject(&mut story, 1), 2);
    assert_eq!(left(&story.core), "1 discarded duplicate, 1 forwarded rejected");
}

#[test]
fn only_an_at_least_once_letter_waits_for_a_route_behind_a_delay_also_through_a_failover() {
    for (route, expected) in [(safely_to("later", "k"), vec!["m"]), (dies_to("later", "k"), vec![])] {
        let mut story = story();
        story.say(1, 1, [queue("q", &route), delaying("", &[]), message("", "q")]);
        rest(reject(&mut story, 1));
        assert_eq!(left(&story.core).contains("1 lost unroutable"), expected.is_empty());
        let mut next = story.taken_over_by(story.replica());
        rest(rest(&mut next).say(1, 1, [queue("out", &[]), bind("out", "later", "k")]));
        assert_eq!(drain(&mut next, "out"), expected);
    }
}

#[test]
fn a_delayed_letter_outlasts_the_strategy_and_the_existence_of_its_source() {
    let safe = Vec::from_iter(safely_to("later", "k").into_iter().map(|(name, value)| (&name[2..], value)));
    for is_deleted in [false, true] {
        let mut story = story();
        story.say(1, 1, [queue("q", &[("x-queue-type", text_value("quorum"))]), delaying("", &[]), message("", "q")]);
        reject(story.administer([policy("p", "^q$", 0, &safe)]), 1);
        match is_deleted {
            true => story.say(1, 1, [delete("q", "")]),
            false => rest(&mut story).administer([clear_policy("p")]),
        };
        rest(rest(&mut story).say(1, 1, [queue("out", &[]), bind("out", "later", "k")]));
        assert_eq!(drain(&mut story, "out"), ["m"]);
    }
}

#[test]
fn a_large_refused_message_does_not_wait_for_a_target_that_has_filled() {
    let limited = |length, overflow| vec![number("x-max-length", length), ("x-overflow", text_value(overflow))];
    let mut story = story();
    story.say(
        1,
        1,
        [queue("q", &[dies_to("", "dead"), limited(0, "reject-publish-dlx")].concat()), queue("audit", &[])],
    );
    story.say(
        1,
        1,
        [queue("dead", &limited(1, "reject-publish")), bind("q", "amq.fanout", ""), bind("audit", "amq.fanout", "")],
    );
    story.say(1, 1, (0..3).flat_map(|_| [part("one"), publish_to("amq.fanout", "", "end")]));
    assert_eq!(lengths(&rest(rest(&mut story)).core), [0, 3, 1]);
    assert_eq!(left(&story.core), "1 forwarded maxlen, 2 lost maxlen");
}

#[test]
fn retained_letters_outlast_their_rules_until_they_are_forwarded_or_purged() {
    let keys = safely_to("", "dead").into_iter().map(|(name, value)| (&name[2..], value));
    let (safe, plain) = (Vec::from_iter(keys), [("dead-letter-exchange", text_value("amq.fanout"))]);
    for is_purged in [false, true] {
        let mut story = story();
        story.say(
            1,
            1,
            [queue("q", &[("x-queue-type", text_value("quorum"))]), message("", "q"), publish("q", "ready")],
        );
        reject(story.administer([policy("p", "^q$", 0, &safe)]), 1);
        rest(rest(story.administer([clear_policy("p")])).administer([policy("p", "^q$", 0, &plain)]));
        assert_eq!(lengths(&story.core), [2]);
        if is_purged {
            purge_waiting(&mut story, "q", false);
        }
        rest(story.say(1, 1, [queue("out", &[]), bind("out", "amq.fanout", "")]));
        assert_eq!(left(&story.core), if is_purged { "1 discarded purged" } else { "1 forwarded rejected" });
        assert_eq!(drain(&mut story, "q"), ["ready"]);
    }
}

#[test]
fn a_paused_queue_does_not_expire_and_has_its_whole_time_after_the_pause() {
    let pause = |pauses| [AdminCommand::PauseQueue { vhost: short("/"), queue: short("q"), pauses }];
    for declaration in [queue("q", &[number("x-expires", 3000)]), declare("q", "auto-delete")] {
        let mut story = story();
        story.say(1, 1, [declaration, consume("q", "c", "")]).administer(pause(true));
        story.say(1, 1, [publish("q", "m"), cancel("c")]).wait(600_000).wait(600_000);
        assert_eq!(lengths(&story.administer(pause(false)).wait(2999).core), [1]);
        assert_eq!(left(&story.wait(600_000).core), "1 discarded deleted");
    }
}

#[test]
fn a_large_refused_message_is_dead_lettered_by_every_full_queue_beside_those_that_take_it() {
    let full = |name| {
        let limit = vec![number("x-max-length", 0), ("x-overflow", text_value("reject-publish-dlx"))];
        queue(name, &[dies_to("", "dead"), limit].concat())
    };
    let mut story = story();
    story.say(1, 1, [full("a"), queue("audit", &[]), full("b"), queue("dead", &[]), select()]);
    story.say(1, 1, ["a", "audit", "b"].map(|name| bind(name, "amq.fanout", ""))).skip();
    let text = story.say(1, 1, [part("one"), part("two"), publish_to("amq.fanout", "", "end")]).take_text();
    assert!(text.contains("refuse 1"), "{text}");
    assert_eq!((lengths(&rest(&mut story).core), story.core.parts()), (vec![0, 1, 0, 2], 6));
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn a_deduplicating_queue_dead_letters_a_large_refused_message_and_takes_its_next_attempt() {
    for cache in [&remembering()[..1], &remembering()] {
        let limit = vec![number("x-max-length", 1), ("x-overflow", text_value("reject-publish-dlx"))];
        let mut story = story();
        story.say(1, 1, [queue("q", &[dies_to("", "dead"), limit, cache.to_vec()].concat())]);
        story.say(1, 1, [queue("audit", &[]), queue("dead", &[]), publish("q", "first")]);
        story.say(1, 1, ["q", "audit"].map(|name| bind(name, "amq.fanout", "")));
        story.say(1, 1, [part("one"), message("amq.fanout", "")]);
        assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
        assert_eq!(lengths(&rest(&mut story).core), [1, 1, 1]);
        assert_eq!(drain(&mut story, "q"), ["first"]);
        story.say(1, 1, [part("one"), message("amq.fanout", "")]);
        assert_eq!(lengths(&rest(&mut story).core), [1, 2, 1]);
    }
}

#[test]
fn a_large_refused_message_displaces_no_key_from_a_full_cache() {
    let limit = vec![number("x-max-length", 1), ("x-overflow", text_value("reject-publish-dlx"))];
    let cache = vec![("x-message-deduplication", true.into()), number("x-cache-size", 1), number("x-cache-ttl", 9000)];
    let headers = Some(FieldTable::new().with("x-deduplication-header", text_value("other")));
    let other = publish_with("amq.fanout", "", "m", "", &BasicProperties { headers, ..BasicProperties::default() });
    let mut story = story();
    story.say(
        1,
        1,
        [queue("q", &[dies_to("", "dead"), limit, cache].concat()), queue("audit", &[]), queue("dead", &[])],
    );
    story.say(1, 1, ["q", "audit"].map(|name| bind(name, "amq.fanout", ""))).say(1, 1, [message("", "q")]);
    assert_eq!(drain(rest(story.wait(5).say(1, 1, [part("one"), other])), "q"), ["m"]);
    assert_eq!(lengths(&story.say(1, 1, [message("", "q")]).core), [0, 1, 1]);
    assert_eq!(story.replica().replicated_text(), story.core.replicated_text());
}

#[test]
fn an_exchange_with_delayed_messages_is_in_use_until_they_are_released_or_purged() {
    for is_purged in [false, true] {
        let mut story = story();
        let exists = |story: &Story| story.core.delayed_messages(&short("/"), &short("later"));
        story.say(
            1,
            1,
            [delaying("auto-delete", &[]), queue("q", &[]), bind("q", "later", "k"), message("later", "k")],
        );
        let text = story.say(1, 1, [unbind("q", "later", "k"), delete_exchange("later", "if-unused")]).take_text();
        assert!(text.contains("in use") && exists(&story) == Some(1), "{text}");
        if is_purged {
            purge_waiting(&mut story, "later", true);
            assert_eq!((exists(&story), left(&story.core).as_str()), (None, "1 discarded purged"));
        } else {
            assert_eq!(drain(rest(story.say(1, 1, [bind("q", "later", "k")])), "q"), ["m"]);
            assert_eq!(exists(&story), Some(0));
        }
    }
}

#[test]
fn the_limit_of_delayed_messages_follows_the_argument_and_the_policy_on_every_primary() {
    let nacks = |story: &mut Story| {
        let publishes = (0..4).map(|_| message("later", "k"));
        story.say(1, 1, [select()]).skip().say(1, 1, publishes).take_text().matches("refuse").count()
    };
    let mut story = story();
    story.say(1, 1, [delaying("durable", &[number("x-max-delayed-messages", 3)])]);
    assert_eq!(nacks(story.administer([policy("p", "^later$", 0, &[number("max-delayed-messages", 1)])])), 3);
    for core in [story.replica(), from_checkpoint(&story.core)] {
        let mut next = story.taken_over_by(core);
        assert_eq!([nacks(&mut next), nacks(next.administer([clear_policy("p")]))], [4, 2]);
    }
    let invalid =
        crate::harness::story().say(1, 1, [delaying("", &[number("x-max-delayed-messages", -1)])]).take_text();
    assert!(invalid.contains("must be an integer of 0 or more"), "{invalid}");
}
