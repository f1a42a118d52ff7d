//! Forced elections of a named replica, and the possible loss that they report.

use expect_test::expect;
use understudy_election::{Contact, Loss};

use crate::case::{Case, RENEWED, healthy, ms};

/// `c` left the in-sync set and fell behind. Then `a` and `b` failed.
fn stale_c() -> Case {
    let case = healthy(&["a", "b", "c"]).in_sync(&["a", "b"]).log_ends("c", 3, 40);
    case.gone("a").reset("b").lost_primary(&["c"], Loss::Reset, 900)
}

#[test]
fn forcing_a_stale_replica_reports_the_longer_logs() {
    stale_c().check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a) or b (store b), which may hold confirmed messages
    "#]]);
    stale_c().forcing("c").check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        Forced: forced by an administrator; c continues from 3:40; possible data loss: a has 10 more records, up to 3:50 (unreachable); b has 10 more records, up to 3:50 (last reached 0.1 s ago)
    "#]]);
}

#[test]
fn an_unreachable_replica_cannot_be_forced() {
    stale_c().contact("c", Contact::Unknown).forcing("c").check(expect![[r#"
        wait
        ForcedUnheard: the election of c was forced, but it does not respond
    "#]]);
}

/// A request to force an unreachable replica does not prevent a lossless election.
#[test]
fn forcing_an_unreachable_replica_does_not_block_a_failover() {
    let dead = || healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 900);
    dead().forcing("a").check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    dead().in_sync(&["a", "b"]).reset("c").forcing("c").check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b
        PrimaryGone: the process of primary a has exited
    "#]]);
}

#[test]
fn a_damaged_store_may_be_named_and_is_alone_in_its_set() {
    let lost = || healthy(&["a", "b", "c"]).restarted("a").lost_primary(&["b", "c"], Loss::Reset, 900);
    let all_damaged = || lost().dirty("a").dirty("b").dirty("c");
    all_damaged().check(expect![[r#"
        blocked
        NoInSyncMemberLeft: a was restarted, and a restarted process does not resume as primary; no remaining replica is known to have every confirmed message: a has a damaged or incomplete store, b has a damaged or incomplete store, c has a damaged or incomplete store. Bring an in-sync replica back with its volume, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
    all_damaged().forced().check(expect![[r#"
        wait
        NobodyToForce: an election was forced, but no replica with an intact store responds; to elect a damaged replica, name it in the annotation understudy.dev/force-primary
    "#]]);
    all_damaged().forcing("b").check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b
        Forced: forced by an administrator; b continues from 3:50; possible data loss: unreadable messages in the damaged or incomplete store of b, and all of an unfinished resync; a has a damaged or incomplete store; c has a damaged or incomplete store
    "#]]);
}

#[test]
fn the_loss_across_epochs_is_a_lower_bound() {
    stale_c().log_ends("c", 2, 45).forcing("c").check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        Forced: forced by an administrator; c continues from 2:45; possible data loss: a has at least 5 more records, up to 3:50 (unreachable); b has at least 5 more records, up to 3:50 (last reached 0.1 s ago)
    "#]]);
}

#[test]
fn forcing_a_member_loses_nothing_and_keeps_the_set() {
    healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 900).forcing("c").check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: b/b, c/c
        Forced: forced by an administrator; c continues from 3:50; possible data loss: none known
    "#]]);
}

#[test]
fn forcing_replaces_a_healthy_primary_unless_it_is_the_named_one() {
    healthy(&["a", "b", "c"]).in_sync(&["a", "b"]).log_ends("c", 3, 40).forcing("c").check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        Forced: forced by an administrator; c continues from 3:40; possible data loss: a has 10 more records, up to 3:50; b has 10 more records, up to 3:50
    "#]]);
    healthy(&["a", "b", "c"]).forcing("a").check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
}

#[test]
fn a_named_replica_can_be_forced_without_a_lease() {
    let deleted = || healthy(&["a", "b", "c"]).lease_deleted().dirty("a").dirty("b").log_ends("b", 3, 60).dirty("c");
    deleted().forcing("c").check(expect![[r#"
        elect at version 9: epoch 10003 held by c/c/1; in sync: c/c
        Forced: forced by an administrator; missing replicas: none; c continues from 3:50; possible data loss: unreadable messages in the damaged or incomplete store of c, and all of an unfinished resync; b has 10 more records, up to 3:60; b has a damaged or incomplete store
    "#]]);
    let silent = Contact::Lost { since: ms(RENEWED - 40_000), how: Loss::Silent };
    let stale = healthy(&["a", "b", "c"]).lease_deleted().contact("a", silent).log_ends("c", 3, 20);
    stale.forcing("c").check(expect![[r#"
        elect at version 9: epoch 10003 held by c/c/1; in sync: c/c
        Forced: forced by an administrator; missing replicas: a; c continues from 3:20; possible data loss: a has 30 more records, up to 3:50 (last reached 41.0 s ago); b has 30 more records, up to 3:50
    "#]]);
}
