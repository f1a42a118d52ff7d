//! Manual promotion and fenced replicas.

use expect_test::expect;
use understudy_election::{Loss, Promotion};

use crate::case::{Case, healthy, name};

fn manual(to: Option<&str>) -> Case {
    let mut case = healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 990);
    case.view.spec.promotion = Promotion::Manual { to: to.map(name) };
    case
}

#[test]
fn manual_promotion_waits_for_a_named_member() {
    manual(None).check(expect![[r#"
        blocked
        AwaitsPromotion: the process of primary a has exited; promotion is manual: name one of b, c in the annotation understudy.dev/switchover
    "#]]);
    manual(None).by_backup("b").at(60_000).check(expect![[r#"
        blocked
        AwaitsPromotion: the process of primary a has exited; promotion is manual: name one of b, c in the annotation understudy.dev/switchover
    "#]]);
    manual(Some("d")).check(expect![[r#"
        blocked
        AwaitsPromotion: the process of primary a has exited; promotion is manual: name one of b, c in the annotation understudy.dev/switchover (it currently names d, which is not eligible)
    "#]]);
}

#[test]
fn manual_promotion_elects_the_named_member() {
    manual(Some("c")).check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: b/b, c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
}

/// Naming a replica has no effect until the primary fails.
#[test]
fn manual_promotion_keeps_a_healthy_primary() {
    let mut case = healthy(&["a", "b", "c"]);
    case.view.spec.promotion = Promotion::Manual { to: Some(name("c")) };
    case.check(expect![[r#"
        wait
        PrimaryHealthy: primary a is reachable
    "#]]);
}

/// A fenced replica is neither elected nor kept in the in-sync set.
#[test]
fn a_fenced_replica_is_not_elected() {
    let case = || healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 990);
    let mut one = case();
    one.view.spec.fenced = [name("b")].into();
    one.check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    let mut all = case();
    all.view.spec.fenced = [name("b"), name("c")].into();
    all.check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a) or b (store b) or c (store c), which may hold confirmed messages
    "#]]);
}
