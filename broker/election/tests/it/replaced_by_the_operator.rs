//! When the operator replaces the primary.

use expect_test::expect;
use understudy_election::{Contact, Loss, Role};
use understudy_record::Epoch;

use crate::case::{RENEWED, healthy, ms};

#[test]
fn a_healthy_primary_is_kept() {
    healthy(&["a", "b", "c"]).check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
}

#[test]
fn an_exited_primary_is_replaced() {
    let case = healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 990);
    case.check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
}

#[test]
fn a_primary_lost_by_two_witnesses_is_replaced() {
    let case = healthy(&["a", "b", "c"]).reset("a").lost_primary(&["b", "c"], Loss::Reset, 990);
    case.check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryLost: neither the elector nor b can reach primary a
    "#]]);
}

/// The elector and one backup may be behind the same broken link, for example on one node or in one zone.
#[test]
fn two_witnesses_do_not_outvote_a_connected_member() {
    let case = || healthy(&["a", "b", "c"]).reset("a").lost_primary(&["c"], Loss::Reset, 990);
    case().check(expect![[r#"
        wait until +5000
        PrimaryStillHeard: b can still reach primary a
    "#]]);
    let silent = case().silent_since("b", 990);
    silent.check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        PrimaryLost: neither the elector nor c can reach primary a
    "#]]);
    case().at(5_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        LeaseExpired: primary a is unreachable and has not renewed its Lease for 5000 ms
    "#]]);
}

#[test]
fn a_primary_lost_only_by_the_operator_is_kept() {
    let case = healthy(&["a", "b", "c"]).reset("a");
    case.check(expect![[r#"
        wait until +5000
        PrimaryStillHeard: b can still reach primary a
    "#]]);
}

#[test]
fn a_primary_lost_only_by_backups_is_kept() {
    let case = healthy(&["a", "b", "c"]).lost_primary(&["b", "c"], Loss::Reset, 990);
    case.check(expect![[r#"
        wait until +5990
        PrimaryHealthy: primary a is reachable
    "#]]);
}

#[test]
fn silence_counts_after_the_backup_timeout() {
    let frozen = || healthy(&["a", "b", "c"]).silent_since("a", 500).lost_primary(&["b", "c"], Loss::Silent, 700);
    frozen().at(2_000).check(expect![[r#"
        wait until +2700
        PrimaryNotHeard: primary a is unreachable, but its Lease has not expired
    "#]]);
    frozen().at(2_699).check(expect![[r#"
        wait until +2700
        PrimaryNotHeard: primary a is unreachable, but its Lease has not expired
    "#]]);
    frozen().at(2_700).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryLost: neither the elector nor b can reach primary a
    "#]]);
}

#[test]
fn a_witness_of_an_earlier_epoch_does_not_count() {
    let earlier = Role::Lost { epoch: Epoch(2), since: ms(RENEWED), how: Loss::Reset };
    healthy(&["a", "b", "c"]).reset("a").role("b", earlier).role("c", Role::Idle).check(expect![[r#"
        wait until +5000
        PrimaryNotHeard: primary a is unreachable, but its Lease has not expired
    "#]]);
}

#[test]
fn a_witness_outside_the_set_does_not_count() {
    let case = healthy(&["a", "b", "c"]).in_sync(&["a", "b"]).reset("a").lost_primary(&["c"], Loss::Reset, 990);
    case.check(expect![[r#"
        wait until +5000
        PrimaryStillHeard: b can still reach primary a
    "#]]);
}

#[test]
fn a_primary_that_was_never_reached_is_replaced_after_expiry() {
    let case = || {
        let case = healthy(&["a", "b", "c"]).contact("a", Contact::Unknown);
        case.role("b", Role::Idle).role("c", Role::Idle)
    };
    case().at(4_999).check(expect![[r#"
        wait until +5000
        PrimaryNotHeard: primary a is unreachable, but its Lease has not expired
    "#]]);
    case().at(5_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        LeaseExpired: primary a is unreachable and has not renewed its Lease for 5000 ms
    "#]]);
}

#[test]
fn a_stalled_primary_is_replaced() {
    let stalled = |for_ms| healthy(&["a", "b", "c"]).stalled("a", for_ms);
    stalled(9_999).check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
    stalled(10_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        JournalStalled: the journal of primary a has made no progress for 10000 ms
    "#]]);
    stalled(10_000).in_sync(&["a"]).check(expect![[r#"
        wait
        InSyncMembersAway: the journal of primary a has made no progress for 10000 ms; waiting for a (store a), which may hold confirmed messages
    "#]]);
}

/// The primary would leave the set for a successor that cannot write either, and the next such election would leave a
/// single member. The first member that writes again is elected instead.
#[test]
fn a_running_primary_is_not_replaced_by_a_stalled_member() {
    let hang = || healthy(&["a", "b", "c"]).stalled("a", 10_000).stalled("b", 10_000).stalled("c", 10_000);
    hang().check(expect![[r#"
        wait
        InSyncMembersAway: the journal of primary a has made no progress for 10000 ms; waiting for a (store a) or b (store b) or c (store c), which may hold confirmed messages
    "#]]);
    hang().stalled("c", 1_999).check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: b/b, c/c
        JournalStalled: the journal of primary a has made no progress for 10000 ms
    "#]]);
    let idle = hang().at(5_000).stalled("a", 0).role("a", Role::Idle);
    idle.check(expect![[r#"
        wait
        InSyncMembersAway: a holds the Lease and responds, but neither renews it nor acts as primary; waiting for a (store a) or b (store b) or c (store c), which may hold confirmed messages
    "#]]);
    // If the primary has exited, a stalled member is better than none.
    hang().gone("a").lost_primary(&["b", "c"], Loss::Reset, 990).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
}

#[test]
fn a_holder_that_never_takes_its_role_is_replaced_after_expiry() {
    let case = || healthy(&["a", "b", "c"]).role("a", Role::Idle);
    case().at(4_999).check(expect![[r#"
        wait until +5000
        PrimaryHealthy: primary a is reachable
    "#]]);
    case().at(5_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryNotServing: a holds the Lease and responds, but neither renews it nor acts as primary
    "#]]);
}

#[test]
fn a_deleted_pod_stays_primary_while_backups_reach_it() {
    let case = || healthy(&["a", "b", "c"]).gone("a");
    case().check(expect![[r#"
        wait until +5000
        PrimaryStillHeard: b can still reach primary a
    "#]]);
    case().lost_primary(&["b", "c"], Loss::Reset, 990).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
}
