//! No indirect route takes a user's messages where a publish could not.

use understudy_core::{AdminCommand, Command};

use crate::balance::{dies_to, queue};
use crate::harness::*;

/// Anna may use the keys `own…` at three topic exchanges, of which `future` does not exist yet.
fn of_anna(patterns: [&str; 3]) -> Story {
    let mut story = story();
    story.administer([add_user("anna"), permit("anna", "/", patterns)]);
    story.administer(["amq.topic", "later", "future"].map(|name| permit_topics("anna", "/", name, ["^own"; 2])));
    let later = exchange_with("later", "x-delayed-message", "", arguments(&[("x-delayed-type", text_value("topic"))]));
    story.enter(1, "+root", "/").say(1, 1, [later, exchange("own.in", "fanout", ""), queue("payroll", &[])]);
    story.enter(2, "anna", "/").skip();
    story
}

fn is_allowed(story: &mut Story, command: Command) -> bool {
    let text = story.skip().say(2, 1, [command]).take_text();
    assert_eq!(text.contains("close"), text.contains("ACCESS_REFUSED"), "{text}");
    !text.contains("close")
}

fn with_alternate(name: &str, alternate: &str) -> Command {
    exchange_with(name, "direct", "", arguments(&[("alternate-exchange", text_value(alternate))]))
}

/// Each passes messages on to the exchange, with a key that Anna may not use there or with any key.
fn routes_to(target: &str) -> [Command; 4] {
    [
        queue("own.q", &dies_to(target, "billing")),
        queue("own.q", &dies_to(target, "")[..1]),
        with_alternate("own.x", target),
        bind_exchange(target, "own.in", ""),
    ]
}

#[test]
fn an_empty_alternate_exchange_reaches_no_queue() {
    let mut story = of_anna([".*"; 3]);
    story.administer([policy("p", "^by-policy$", 0, &[("alternate-exchange", text_value(""))])]);
    story.say(1, 1, [with_alternate("by-argument", ""), exchange("by-policy", "direct", "")]);
    story.say(2, 1, ["by-argument", "by-policy"].map(|name| publish_to(name, "payroll", name)));
    assert_eq!(drain(&mut story, "payroll"), [""; 0]);
}

#[test]
fn a_new_route_needs_the_topic_permission_for_every_key_that_it_can_carry() {
    for target in ["amq.topic", "later", "future"] {
        for command in routes_to(target) {
            assert!(!is_allowed(&mut of_anna([".*"; 3]), command.clone()), "{command:?}");
        }
        assert!(is_allowed(&mut of_anna([".*"; 3]), queue("own.q", &dies_to(target, "own.dead"))), "{target}");
    }
    assert!(!is_allowed(&mut of_anna([".*"; 3]), publish_to("later", "billing", "")));
    assert!(is_allowed(&mut of_anna([".*"; 3]), publish_to("later", "own", "")));
}

#[test]
fn a_route_is_allowed_if_it_exists_or_if_all_keys_are() {
    for command in routes_to("amq.topic") {
        assert!(is_allowed(of_anna([".*"; 3]).say(1, 1, [command.clone()]), command.clone()), "{command:?}");
        let all: AdminCommand = permit_topics("anna", "/", "amq.topic", [".*", "^own"]);
        assert!(is_allowed(of_anna([".*"; 3]).administer([all]), command.clone()), "{command:?}");
    }
}

#[test]
fn a_passive_declaration_needs_some_use_of_the_queue() {
    let passive = || declare("payroll", "passive");
    assert!(!is_allowed(&mut of_anna(["^own"; 3]), passive()));
    for patterns in [["^pay", "", ""], ["", "^pay", ""], ["", "", "^pay"], ["", "^amq.default$", ""]] {
        assert!(is_allowed(&mut of_anna(patterns), passive()), "{patterns:?}");
    }
    let others: AdminCommand = permit_topics("anna", "/", "amq.default", ["^own", ""]);
    assert!(!is_allowed(of_anna(["", "^amq.default$", ""]).administer([others]), passive()));
}
