//! Replicas that return under the same name with another process or store.

use expect_test::expect;
use understudy_election::{Lease, LeaseParts, Loss, Register};
use understudy_record::Epoch;

use crate::case::{case, healthy, ms};

/// Rule 8: every process start is a new identity.
#[test]
fn a_restarted_primary_needs_a_new_election() {
    let case = || healthy(&["a", "b", "c"]).restarted("a").lost_primary(&["b", "c"], Loss::Reset, 990);
    case().check(expect![[r#"
        elect at version 7: epoch 4 held by a/a/2; in sync: a/a, b/b, c/c
        PrimaryRestarted: a was restarted, and a restarted process does not resume as primary
    "#]]);
    case().log_ends("b", 3, 51).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: a/a, b/b, c/c
        PrimaryRestarted: a was restarted, and a restarted process does not resume as primary
    "#]]);
}

/// The primary's pod and volume are both deleted.
#[test]
fn a_primary_that_lost_its_disk_is_replaced_and_comes_back_outside_the_set() {
    let case = healthy(&["a", "b", "c"]).new_store("a").lost_primary(&["b", "c"], Loss::Reset, 990);
    case.check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryRestarted: a restarted with a different store, so primary a/a/1 no longer exists
    "#]]);
}

#[test]
fn a_single_replica_waits_for_its_store_and_is_elected_with_it() {
    healthy(&["a"]).gone("a").check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a), which may hold confirmed messages
    "#]]);
    healthy(&["a"]).restarted("a").check(expect![[r#"
        elect at version 7: epoch 4 held by a/a/2; in sync: a/a
        PrimaryRestarted: a was restarted, and a restarted process does not resume as primary
    "#]]);
    healthy(&["a"]).new_store("a").check(expect![[r#"
        blocked
        NoInSyncMemberLeft: a restarted with a different store, so primary a/a/1 no longer exists; no remaining replica is known to have every confirmed message: a lost store a and restarted with store 9a. Bring an in-sync replica back with its volume, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

/// With `durability: Replicated`, acknowledged records may be only in memory.
#[test]
fn processes_that_restarted_have_lost_what_they_held_in_memory() {
    let case = || case(&["a", "b", "c"], true);
    case().restarted("a").lost_primary(&["b", "c"], Loss::Reset, 990).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b/1, c/c/1
        PrimaryRestarted: a was restarted, and a restarted process does not resume as primary
    "#]]);
    case().restarted("a").restarted("b").restarted("c").check(expect![[r#"
        blocked
        NoInSyncMemberLeft: a was restarted, and a restarted process does not resume as primary; no remaining replica is known to have every confirmed message: a was restarted and lost the data that it held in memory, b was restarted and lost the data that it held in memory, c was restarted and lost the data that it held in memory. Bring an in-sync replica back with its volume, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
    case().restarted("a").restarted("b").restarted("c").forced().check(expect![[r#"
        elect at version 7: epoch 4 held by a/a/2; in sync: a/a/2, b/b/2, c/c/2
        Forced: forced by an administrator; a continues from 3:50; possible data loss: a was restarted and lost the data that it held in memory; b was restarted and lost the data that it held in memory; c was restarted and lost the data that it held in memory
    "#]]);
}

#[test]
fn a_vacant_lease_is_taken_at_once() {
    let mut case = healthy(&["a", "b"]);
    let Register::Held(observed) = &mut case.view.register else { panic!("no Lease in this case") };
    observed.lease = Lease::from_parts(LeaseParts {
        holder: None,
        epoch: Epoch(3),
        given: None,
        in_sync: observed.lease.in_sync().clone(),
        duration: ms(5_000),
        cluster_version: observed.lease.cluster_version(),
        renewed: None,
    })
    .unwrap();
    case.check(expect![[r#"
        elect at version 7: epoch 4 held by a/a/1; in sync: a/a, b/b
        NoHolder: the Lease names no primary
    "#]]);
}
