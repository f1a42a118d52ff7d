//! The choice of the candidate, once the primary must be replaced.

use expect_test::expect;
use understudy_election::Loss;

use crate::case::{Case, healthy};

fn dead_primary() -> Case {
    healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 990)
}

#[test]
fn candidates_rank_by_log_then_preference_then_name() {
    dead_primary().check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    dead_primary().preferring("c").check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    dead_primary().preferring("c").log_ends("b", 3, 51).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
}

/// A stalled member could confirm nothing. Any other member has every confirmed message, even with a shorter log.
#[test]
fn a_stalled_member_is_the_last_choice() {
    let case = || dead_primary().log_ends("b", 3, 51).stalled("b", 2_000);
    case().check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    case().stalled("b", 1_999).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    case().stalled("c", 2_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    case().dirty("c").check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b
        PrimaryGone: the process of primary a has exited
    "#]]);
}

/// Rule 1: a replica outside the in-sync set is not elected, however long its log is.
#[test]
fn a_replica_outside_the_set_is_not_elected() {
    dead_primary().in_sync(&["a", "b"]).log_ends("c", 3, 99).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b
        PrimaryGone: the process of primary a has exited
    "#]]);
    dead_primary().in_sync(&["a"]).log_ends("c", 3, 99).check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a), which may hold confirmed messages
    "#]]);
}

#[test]
fn a_damaged_store_is_not_elected() {
    dead_primary().dirty("b").check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    dead_primary().dirty("b").dirty("c").new_store("a").check(expect![[r#"
        blocked
        NoInSyncMemberLeft: a restarted with a different store, so primary a/a/1 no longer exists; no remaining replica is known to have every confirmed message: a lost store a and restarted with store 9a, b has a damaged or incomplete store, c has a damaged or incomplete store. Bring an in-sync replica back with its volume, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

#[test]
fn members_that_are_not_reached_leave_the_set() {
    dead_primary().reset("c").check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b
        PrimaryGone: the process of primary a has exited
    "#]]);
}

#[test]
fn a_replica_removed_from_the_spec_is_the_last_choice() {
    dead_primary().scaled_down("b").log_ends("b", 3, 51).check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    dead_primary().scaled_down("b").reset("c").check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b
        PrimaryGone: the process of primary a has exited
    "#]]);
    dead_primary().scaled_down("b").gone("b").new_store("a").new_store("c").check(expect![[r#"
        blocked
        NoInSyncMemberLeft: a restarted with a different store, so primary a/a/1 no longer exists; no remaining replica is known to have every confirmed message: a lost store a and restarted with store 9a, b was removed from the cluster, c lost store c and restarted with store 9c. Bring an in-sync replica back with its volume, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

#[test]
fn the_elector_waits_for_members_that_may_return() {
    dead_primary().in_sync(&["a", "b"]).reset("b").check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a) or b (store b), which may hold confirmed messages
    "#]]);
    dead_primary().in_sync(&["a", "b"]).new_store("b").check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a), which may hold confirmed messages (b lost store b and restarted with store 9b)
    "#]]);
    dead_primary().in_sync(&["a", "b"]).new_store("a").new_store("b").check(expect![[r#"
        blocked
        NoInSyncMemberLeft: a restarted with a different store, so primary a/a/1 no longer exists; no remaining replica is known to have every confirmed message: a lost store a and restarted with store 9a, b lost store b and restarted with store 9b. Bring an in-sync replica back with its volume, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

#[test]
fn a_forced_election_chooses_the_longest_intact_log() {
    let lost = || dead_primary().in_sync(&["a", "b"]).new_store("a").new_store("b").log_ends("c", 3, 40);
    lost().forced().check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        Forced: forced by an administrator; c continues from 3:40; possible data loss: a lost store a and restarted with store 9a; b lost store b and restarted with store 9b
    "#]]);
    lost().forced().dirty("c").check(expect![[r#"
        elect at version 7: epoch 4 held by a/9a/2; in sync: a/9a, b/9b
        Forced: forced by an administrator; a continues from 0:0; possible data loss: c has at least 40 more records, up to 3:40; a lost store a and restarted with store 9a; b lost store b and restarted with store 9b
    "#]]);
}

#[test]
fn force_is_not_used_while_a_member_can_be_elected() {
    dead_primary().forced().check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    healthy(&["a", "b", "c"]).forced().check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
}
