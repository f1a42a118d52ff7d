use serde_json::json;
use understudy_group::{GroupStatus, next_move, place};

use crate::{active, catalog, peers, state, text, vhosts};

#[test]
fn new_vhosts_go_by_rule_or_to_the_least_loaded_set() {
    let rules = json!([{"pattern": "^eu-", "set": "c"}, {"pattern": "jobs", "spread": true}]);
    let cases = [
        ("bc", "", "/ owned 1, u, v, w, x", ["", "", ""], "u at b 1, v at c 1, w here 1, x at b 1"),
        ("bc", "", "u, v, w", ["", "y spread 1 9", ""], "u here 1, v at c 1, w at b 1"),
        ("bc", "", "/ owned 1, u, v", ["", "down", ""], "u at c 1, v here 1"),
        ("c", "a", "u, v", ["", "", ""], "u at c 1, v at c 1"),
        ("bc", "", "eu-1, eu-jobs, my-jobs", ["", "", ""], "eu-1 at c 1, eu-jobs at c 1, my-jobs spread 1"),
        ("b", "", "eu-1, u", ["", "", ""], "u here 1"),
        ("bc", "c", "eu-1", ["", "", ""], "eu-1 here 1"),
        ("b", "a", "jobs", ["", "", ""], "jobs drains to b 1"),
        ("bc", "", "eu-1 unplaced 0 0", ["", "", ""], "eu-1 here 1"),
    ];
    for (joined, draining, first, reports, expected) in cases {
        let commands = place(&state(rules.clone(), joined, draining), &vhosts(first), &peers(reports));
        assert_eq!(text(&commands), expected, "{first}");
    }
}

#[test]
fn the_highest_reported_generation_wins() {
    let cases = [
        ("v elsewhere:b 1", ["", "v sealed:c 2", "v owned 3"], "v at c 3"),
        ("v elsewhere:b 1", ["", "v sending:c 2", "v receiving:b 2"], "v at b 2"),
        ("v elsewhere:b 1", ["", "v draining:c 2", ""], "v spread 2"),
        ("v elsewhere:b 1", ["", "v elsewhere:c 3", ""], ""),
        ("v owned 3", ["", "v sealed:a 2", ""], ""),
        ("v", ["", "", "v owned 4 5"], "v at c 4"),
        ("v deleting 9", ["", "v owned 1", ""], ""),
        ("v elsewhere:b 2", ["", "v owned 2", "v receiving:b 2"], "v at b 3"),
        // Failed attempts to move a stale copy raise its generation too.
        ("v elsewhere:b 3", ["", "v owned 3", "v sending:b 9"], ""),
        ("v elsewhere:b 3", ["", "down", "v sending:b 9"], ""),
        ("v elsewhere:b 3", ["", "v elsewhere:c 4", "v sending:a 5"], "v at c 5"),
    ];
    for (first, reports, expected) in cases {
        assert_eq!(text(&place(&active(), &vhosts(first), &peers(reports))), expected, "{first}, {reports:?}");
    }
}

#[test]
fn a_draining_set_moves_one_vhost_at_a_time() {
    let state = state(json!([{"pattern": "^eu", "set": "a"}]), "bc", "c");
    let catalog = catalog(state, "/ owned 1, v elsewhere:c 1, w elsewhere:c 1, eu elsewhere:c 1", "");
    let cases = [
        (["", "", "v owned 1 9, w owned 1 2"], Some(("w", "b"))),
        (["", "", "eu owned 1"], Some(("eu", "a"))),
        (["", "down", "v owned 1"], Some(("v", "a"))),
        (["", "old", "v owned 1"], None),
        (["down", "", "eu owned 1"], None),
        (["", "", "v sending:b 2, w owned 1"], None),
        (["", "", "unlisted owned 1, jobs draining:a 1 5"], None),
    ];
    for (reports, expected) in cases {
        let next = next_move(&catalog, "c", &peers(reports));
        assert_eq!(next.as_ref().map(|(vhost, to)| (vhost.as_str(), to.as_str())), expected, "{reports:?}");
    }
    assert_eq!(next_move(&catalog, "a", &peers(["/ owned 1", "", ""])), None);
}

#[test]
fn the_map_shows_the_new_owner_as_soon_as_either_side_reports_it() {
    let cases = [
        (["", "v sending:c 2 5", "v receiving:b 2 3"], ("b", 5)),
        (["", "v elsewhere:c 3", "v receiving:b 2 5"], ("c", 5)),
        (["", "v sealed:c 2 5", "v owned 3 6"], ("c", 6)),
    ];
    for (reports, (owner, messages)) in cases {
        let status = GroupStatus::new(&active(), &vhosts("v elsewhere:b 1"), &peers(reports));
        assert_eq!((status.vhosts[0].set.as_deref(), status.vhosts[0].messages), (Some(owner), messages));
        assert_eq!(status.set(owner).unwrap().vhosts, 1);
    }
}
