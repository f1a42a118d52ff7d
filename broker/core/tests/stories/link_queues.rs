//! Which policies may discard the messages that wait in a link's own queue.

use understudy_core::AdminCommand;

use crate::balance::{Field, number, queue};
use crate::harness::*;

const NAMES: [&str; 3] = ["shovel: 1:/:s", "federation: 1:/:u:x", "proxy: 1:/:u:x"];
const DISCARDING: [&str; 4] = ["message-ttl", "expires", "max-length", "max-length-bytes"];

fn with_backlog(name: &str, own: &[Field], policies: Vec<AdminCommand>) -> Story {
    let mut story = story();
    story.administer(policies).say(1, 1, [queue(name, own), publish(name, "a"), publish(name, "b")]);
    story
}

fn held(story: &Story) -> u64 {
    lengths(&story.core).iter().sum()
}

#[test]
fn only_an_operator_policy_or_a_pattern_that_names_them_discards() {
    for (name, key) in NAMES.into_iter().flat_map(|name| DISCARDING.map(|key| (name, key))) {
        let on = |pattern: &str| policy("p", pattern, 0, &[number(key, 1)]);
        let mut story = with_backlog(name, &[], vec![on(".*")]);
        story.wait(100);
        assert_eq!(drain(&mut story.taken_over_by(story.replica()), name), ["a", "b"], "{name} {key}");
        for policy in [operator(on(".*")), on("^(shovel|federation|proxy):")] {
            assert!(held(with_backlog(name, &[], vec![policy]).wait(100)) < 2, "{name} {key}");
        }
    }
}

#[test]
fn the_links_own_ttl_still_applies() {
    let general = policy("p", ".*", 0, &[number("message-ttl", 10)]);
    let story = &mut with_backlog(NAMES[1], &[number("x-message-ttl", 500)], vec![general]);
    assert_eq!([held(story.wait(499)), held(story.wait(1))], [2, 0]);
}

#[test]
fn clearing_the_policy_expires_nothing() {
    let story = &mut with_backlog(NAMES[0], &[], vec![policy("p", ".*", 0, &[number("message-ttl", 10)])]);
    assert_eq!(drain(story.wait(100).administer([clear_policy("p")]).wait(100), NAMES[0]), ["a", "b"]);
}

#[test]
fn a_limit_that_rejects_publishes_applies() {
    let keys = [number("max-length", 1), ("overflow", text_value("reject-publish"))];
    assert_eq!(drain(&mut with_backlog(NAMES[0], &[], vec![policy("p", ".*", 0, &keys)]), NAMES[0]), ["a"]);
}
