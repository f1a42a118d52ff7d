use serde_json::json;
use understudy_group::{Join, place};

use crate::{LOG, catalog, configuration, peers, state, stored, text, vhosts};

fn join_c(first: &str, group_items: &str, own: &str, own_items: &str) -> Join {
    let (catalog, own) = (catalog(state(json!([]), "b", ""), first, group_items), vhosts(own));
    Join::check(&catalog, "c", &configuration(&own, own_items), &own, LOG)
}

#[test]
fn the_group_imports_what_it_lacks_unless_there_is_a_conflict() {
    let (full, all) = ("v unplaced 0 5", "user u 1, permit u v, shovel v 1");
    let cases = [
        ("v owned 1", "user u 1", "v", "", "ready"),
        ("", "", full, all, "state, +vhost v, v at c 1, +user u, +permit u v, +shovel v owner 77 origin 9"),
        ("v elsewhere:c 1", "user u 1", full, all, "+permit u v, +shovel v owner 77 origin 9"),
        ("v elsewhere:c 1", all, full, all, "ready"),
        ("v", "", full, "", "state, v at c 1"),
        ("v owned 1", "", "v", "user u 1, permit u v", "conflict: the permission of user 'u'"),
        ("v owned 1", "user u 1, permit u v", "v", "user u 1, permit u v", "ready"),
        ("v deleting 9", "user u 1", "v", all, "ready"),
        ("v owned 1", "", full, "user u 1", "conflict: vhost 'v'"),
        ("v spread 1", "", full, "", "conflict: vhost 'v'"),
        ("", "user u 2", full, all, "conflict: user 'u'"),
        ("v owned 1", "", "v", "policy v p", "conflict: the policy or parameter 'p'"),
        ("", "", "", "no-guest", "conflict: this set has changed or deleted"),
        ("", "", "", "user guest 1", "conflict: this set has changed or deleted"),
        ("", "no-guest", "", "user guest 1", "+user guest"),
        ("", "user guest 1", "", "", "ready"),
    ];
    for (first, group_items, own, own_items, expected) in cases {
        match join_c(first, group_items, own, own_items) {
            Join::Ready => assert_eq!("ready", expected),
            Join::Import(commands) => assert_eq!(text(&commands), expected),
            Join::Conflicts(conflicts) => {
                let reason = expected.strip_prefix("conflict: ");
                assert!(reason.is_some_and(|it| conflicts[0].starts_with(it)), "{conflicts:?}, not {expected}");
            }
        }
    }
}

#[test]
fn a_vhost_whose_import_was_cut_short_stays_with_the_joining_set() {
    let Join::Import(commands) = join_c("", "", "v unplaced 0 5", "") else { panic!("nothing to import") };
    let resumed = place(&stored(&commands[0]), &vhosts("v"), &peers(["", "", "down"]));
    assert_eq!(text(&resumed), "v at c 1, state");
    assert_eq!(text(&place(&stored(&resumed[1]), &vhosts("v elsewhere:c 1"), &peers([""; 3]))), "");
}
