use serde_json::json;
use understudy_group::{SetState, advance};

use crate::{active, catalog, peers, state, stored, text};

#[test]
fn a_set_is_drained_only_if_nothing_can_reach_it() {
    let cases = [
        ("", ["", "", "jobs draining:a 1 0"], true),
        ("", ["", "", "jobs draining:a 1 1"], false),
        ("", ["", "", "jobs spread 1"], false),
        ("", ["", "", "v owned 1"], false),
        ("", ["", "", "v receiving:b 2"], false),
        ("", ["", "", "v elsewhere:b 2 1"], false),
        ("", ["", "v sending:c 2", ""], false),
        ("", ["", "", "old"], false),
        ("", ["", "old", ""], false),
        ("", ["", "down", ""], false),
        ("v elsewhere:c 1", ["", "", ""], false),
    ];
    for (first, reports, is_drained) in cases {
        let commands = advance(&catalog(state(json!([]), "bc", "c"), first, ""), &peers(reports));
        let next = commands.first().and_then(|command| stored(command).state_of("c"));
        assert_eq!(next, is_drained.then_some(SetState::Drained), "{reports:?}");
    }
    let mut drained = state(json!([]), "bc", "c");
    drained.set_drained("c", true);
    let drained = catalog(drained, "", "");
    assert_eq!(advance(&drained, &peers(["", "down", "down"])), []);
    let commands = advance(&drained, &peers(["", "", "jobs draining:a 1 1"]));
    assert_eq!(stored(&commands[0]).state_of("c"), Some(SetState::Draining));
}

#[test]
fn the_first_set_deletes_a_vhost_last() {
    let cases = [
        (["v deleting 9 5", "", ""], "-vhost v"),
        (["", "v owned 1", ""], ""),
        (["", "old", ""], ""),
        (["", "", "down"], ""),
    ];
    for (reports, expected) in cases {
        assert_eq!(text(&advance(&catalog(active(), "v deleting 9", ""), &peers(reports))), expected, "{reports:?}");
    }
    let joining = catalog(state(json!([]), "b", ""), "v deleting 9", "");
    assert_eq!(text(&advance(&joining, &peers(["", "", "down"]))), "-vhost v");
}
