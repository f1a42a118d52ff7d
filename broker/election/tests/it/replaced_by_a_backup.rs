//! When a backup replaces the primary without an operator.

use expect_test::expect;
use understudy_election::{Contact, Decision, Elector, Lease, LeaseParts, Loss, Register, Renewal, Role, decide};
use understudy_record::Epoch;

use crate::case::{RENEWED, healthy, ms};

#[test]
fn a_backup_waits_for_the_lease_to_expire() {
    let case = || healthy(&["a", "b", "c"]).by_backup("b").reset("a").lost_primary(&["b", "c"], Loss::Reset, 990);
    case().at(4_999).check(expect![[r#"
        wait until +5000
        PrimaryNotHeard: primary a is unreachable, but its Lease has not expired
    "#]]);
    case().at(5_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        LeaseExpired: primary a is unreachable and has not renewed its Lease for 5000 ms
    "#]]);
}

/// The writer's and the reader's clocks are never compared. Even if they differ by an hour, only the time at which this
/// backup last saw a change counts.
#[test]
fn expiry_ignores_clock_skew() {
    for skew_us in [-3_600_000_000, 0, 3_600_000_000] {
        let mut case = healthy(&["a", "b", "c"]).by_backup("b").reset("a").lost_primary(&["b"], Loss::Reset, 990);
        let Register::Held(observed) = &mut case.view.register else { panic!("no Lease in this case") };
        let lease = observed.lease.clone();
        observed.lease = Lease::from_parts(LeaseParts {
            holder: lease.holder().cloned(),
            epoch: lease.epoch(),
            given: None,
            in_sync: lease.in_sync().clone(),
            duration: lease.duration(),
            cluster_version: lease.cluster_version(),
            renewed: Some(Renewal(RENEWED as i64 * 1_000 + skew_us)),
        })
        .unwrap();
        let before = decide(ms(RENEWED + 4_999), &case.view);
        assert!(matches!(before, Decision::Wait { .. }), "skew {skew_us}: {before:?}");
        let after = decide(ms(RENEWED + 5_000), &case.view);
        assert!(matches!(after, Decision::Elect { .. }), "skew {skew_us}: {after:?}");
    }
}

/// The primary was elected while its disk hung. No backup follows it, because its epoch is not on its disk (rule 2).
#[test]
fn a_stalled_primary_is_replaced_after_expiry() {
    let case =
        || healthy(&["a", "b", "c"]).by_backup("b").role("b", Role::Idle).role("c", Role::Idle).stalled("a", 10_000);
    case().at(4_999).check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
    case().at(5_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        JournalStalled: the journal of primary a has made no progress for 10000 ms
    "#]]);
    case().at(5_000).stalled("a", 9_999).check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
    // The backup still reaches the primary, which may be about to switch over.
    case().at(5_000).role("b", Role::Hears { epoch: Epoch(3) }).check(expect![[r#"
        wait
        PrimaryStillHeard: b can still reach primary a
    "#]]);
}

/// Rule 6: the API server is unavailable, and the last renewal was two hours ago.
#[test]
fn a_backup_never_replaces_a_primary_that_it_follows() {
    healthy(&["a", "b", "c"]).by_backup("b").at(7_200_000).check(expect![[r#"
        wait
        PrimaryStillHeard: b can still reach primary a
    "#]]);
}

/// Rule 6: the primary can neither commit without `b` nor shrink the set without the Lease.
#[test]
fn a_primary_that_only_another_backup_reaches_is_replaced_after_expiry() {
    let case = || healthy(&["a", "b", "c"]).by_backup("b").contact("a", Contact::Unknown);
    case().lost_primary(&["b"], Loss::Silent, 0).at(5_000).check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/1; in sync: b/b, c/c
        LeaseExpired: primary a is unreachable and has not renewed its Lease for 5000 ms
    "#]]);
}

#[test]
fn a_backup_outside_the_set_starts_no_election() {
    let case = healthy(&["a", "b", "c"]).in_sync(&["a", "b"]).by_backup("c").reset("a");
    case.lost_primary(&["b", "c"], Loss::Reset, 990).at(60_000).check(expect![[r#"
        wait
        NotInSync: c is not in sync and is waiting for a (store a) or b (store b), which may hold confirmed messages
    "#]]);
}

#[test]
fn the_holder_starts_no_election() {
    healthy(&["a", "b", "c"]).by_backup("a").role("a", Role::Idle).at(60_000).check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
}

/// Rule 8: the primary's next process starts an election at once, provided that the other members can stay in the set.
#[test]
fn a_restarted_primary_elects_early_if_it_reaches_all_members() {
    let restarted = |others: Contact| {
        let case = healthy(&["a", "b", "c"]).restarted("a").lost_primary(&["b", "c"], Loss::Reset, 990);
        let mut case = case.contact("b", others).contact("c", others);
        case.view.elector = Elector::Backup(case.report("a").identity.clone());
        case
    };
    restarted(Contact::Reachable).check(expect![[r#"
        elect at version 7: epoch 4 held by a/a/2; in sync: a/a, b/b, c/c
        PrimaryRestarted: a was restarted, and a restarted process does not resume as primary
    "#]]);
    restarted(Contact::Unknown).check(expect![[r#"
        wait until +5000
        PrimaryEnded: primary a has exited; waiting for a response from b, c
    "#]]);
    restarted(Contact::Unknown).at(5_000).check(expect![[r#"
        elect at version 7: epoch 4 held by a/a/2; in sync: a/a
        PrimaryRestarted: a was restarted, and a restarted process does not resume as primary
    "#]]);
}
