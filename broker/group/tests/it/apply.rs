use serde_json::json;
use understudy_group::{Catalog, apply, enter};

use crate::{LOG, STAMP, active, catalog, configuration, state, text, vhosts};

/// Applies the catalog in `b`. Returns the commands and the problems.
fn in_b(catalog: &Catalog, own: &str, items: &str) -> (String, String) {
    let own = vhosts(own);
    let changes = apply(catalog, &catalog.state.for_set("b", STAMP), &configuration(&own, items), &own, LOG);
    (text(&changes.commands), changes.problems.join("; "))
}

#[test]
fn settings_are_made_to_match() {
    let cases = [
        ("user u 1, permit u v", "user u 1, permit u v", "state"),
        ("user u 2, permit u v, policy v p", "user u 1", "state, =user u, +permit u v, +policy p"),
        ("policy v a, policy v zz", "policy v bb, policy v y", "state, +policy zz, +policy a, -policy y, -policy bb"),
        ("", "user u 1, permit u v, policy v p, shovel v 1", "state, -shovel v, -permit u v, -user u, -policy p"),
        ("shovel v 1", "", "state, +shovel v owner 77 origin 9"),
        ("shovel v 1", "shovel v 1", "state"),
        ("shovel v 0", "shovel v 1", "state, +shovel v owner 0 origin 9"),
        ("no-guest", "", "state, -user guest"),
        ("no-guest", "no-guest", "state"),
        ("user guest 1", "", "state, =user guest"),
    ];
    for (wanted, own, expected) in cases {
        let outcome = in_b(&catalog(active(), "v owned 1", wanted), "v elsewhere:a 1", own);
        assert_eq!(outcome, (expected.to_owned(), String::new()), "{wanted:?} over {own:?}");
    }
}

#[test]
fn placements_follow_newer_hints_and_messages_survive_an_omission() {
    let cases = [
        ("v elsewhere:b 1", "", "state, +vhost v, v here 1", ""),
        ("v owned 1, w elsewhere:b 1", "v, w unplaced 0 5", "state, v at a 1, w here 1", ""),
        ("v elsewhere:c 4", "v elsewhere:a 1", "state, v at c 4", ""),
        ("v owned 1", "v owned 3 5", "state", ""),
        ("v receiving:c 2", "v elsewhere:c 1", "state, v at c 2", ""),
        ("v draining:c 1", "", "state, +vhost v, v drains to a 1, v spread 1", ""),
        ("v spread 1", "v draining:c 1", "state, v drains to a 1, v spread 1", ""),
        ("v", "", "state, +vhost v", ""),
        ("v deleting 9", "v owned 1 5", "state, -vhost v", ""),
        ("v deleting 9", "", "state", ""),
        ("v deleting 9", "v owned 10 5", "state", ""),
        ("v owned 1", "v owned 1 5", "state", "it serves vhost 'v'"),
        ("", "v elsewhere:a 1, w", "state, -vhost v, -vhost w", ""),
        ("", "v owned 1", "state", "it keeps vhost 'v'"),
        ("", "v spread 1 5", "state", "it keeps vhost 'v' with 5 messages"),
        ("", "v elsewhere:a 1 5", "state", "it keeps vhost 'v'"),
        ("v owned 2", "v elsewhere:a 2 5", "state", "it keeps an unused copy of vhost 'v' with 5 messages"),
    ];
    for (first, own, expected, problem) in cases {
        let (commands, problems) = in_b(&catalog(active(), first, ""), own, "");
        assert_eq!(commands, expected, "{first:?} over {own:?}");
        assert!(problems.starts_with(problem) && problems.is_empty() == problem.is_empty(), "{own:?}: {problems}");
    }
    assert_eq!(
        in_b(&catalog(active(), "", ""), "v owned 1 5", "policy v p").0,
        "state",
        "a kept vhost keeps its policies"
    );
}

#[test]
fn a_draining_set_redirects_spread_vhosts_to_an_active_one() {
    let catalog = catalog(state(json!([]), "bc", "ab"), "v draining:c 1", "");
    for (own, expected) in
        [("spread", "state, v drains to c 1"), ("draining:a", "state, v drains to c 1"), ("draining:c", "state")]
    {
        assert_eq!(in_b(&catalog, &format!("v {own} 1"), "").0, expected);
    }
}

#[test]
fn a_joining_set_places_its_own_vhosts_before_it_stores_the_state() {
    let catalog = catalog(active(), "v owned 1, w elsewhere:b 1, x owned 1", "");
    let commands = enter(&catalog, &catalog.state.for_set("b", STAMP), &vhosts("v, w unplaced 0 5"));
    assert_eq!(text(&commands), "v at a 1, w here 1, state");
}
