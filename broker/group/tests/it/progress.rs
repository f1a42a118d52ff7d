use serde_json::json;
use understudy_group::{Report, SetState, advance, place};

use crate::{active, catalog, peers, state, stored, text, vhosts};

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
        (["v deleting 9 5", "", ""], "state, -vhost v"),
        (["", "v owned 1", ""], ""),
        (["", "old", ""], ""),
        (["", "", "down"], ""),
    ];
    for (reports, expected) in cases {
        assert_eq!(text(&advance(&catalog(active(), "v deleting 9", ""), &peers(reports))), expected, "{reports:?}");
    }
    let joining = catalog(state(json!([]), "b", ""), "v deleting 9", "");
    assert_eq!(text(&advance(&joining, &peers(["", "", "down"]))), "state, -vhost v");
}

#[test]
fn a_new_vhost_outranks_every_copy_of_a_deleted_one() {
    let last = active().last_generation(5);
    let deleted = stored(&advance(&catalog(active(), &format!("v deleting {last}"), ""), &peers([""; 3]))[0]);
    let created = last + 2;
    assert_eq!(text(&place(&deleted, &vhosts("v"), &peers([""; 3]))), format!("v here {created}"));
    assert_eq!(place(&deleted, &vhosts(&format!("v owned {created}")), &peers(["", "v draining:c 5", ""])), []);
}

#[test]
fn a_set_is_admitted_before_it_applies_a_catalog_and_counts_from_then_on() {
    let joining = catalog(state(json!([]), "b", ""), "", "");
    assert_eq!(advance(&joining, &peers([""; 3])), [], "a catalog from an earlier membership does not count");
    let mut ready = peers([""; 3]);
    ready.get_mut("c").unwrap().report = Report { is_ready: true, ..Report::default() }.into();
    let admitted = stored(&advance(&joining, &ready)[0]);
    assert_eq!((admitted.is_admitted("c"), admitted.state_of("c")), (true, Some(SetState::Joining)));

    let mut smaller = admitted.spec().clone();
    smaller.sets.pop();
    assert!(admitted.with_spec(smaller, &joining.hints).is_err());
    let deleting = catalog(admitted, "v deleting 9", "");
    assert_eq!(advance(&deleting, &peers(["", "", "down"])), []);
    assert_eq!(stored(&advance(&deleting, &peers([""; 3]))[0]).state_of("c"), Some(SetState::Active));
}
