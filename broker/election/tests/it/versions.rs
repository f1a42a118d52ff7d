//! Cluster versions: a build that does not support the version is not elected, and a new cluster uses a common one.

use expect_test::expect;
use understudy_election::{Decision, Lease, Loss, decide};
use understudy_record::version::ClusterVersion;

use crate::case::{Case, healthy, knows, ms};

/// The cluster version of the Lease that the election writes.
fn written(case: &Case) -> ClusterVersion {
    match decide(ms(case.now_ms), &case.view) {
        Decision::Elect { lease, .. } => Lease::cluster_version(&lease),
        other => panic!("nothing is written: {other:?}"),
    }
}

fn primary_gone() -> Case {
    healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 0).at_version(3)
}

#[test]
fn a_build_that_does_not_support_the_version_is_not_elected() {
    let case = primary_gone().builds(&["c"], 3).log_ends("b", 3, 60);
    case.check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    assert_eq!(written(&case), ClusterVersion(3));
}

#[test]
fn the_elector_waits_for_a_member_with_an_outdated_build() {
    primary_gone().builds(&["b", "c"], 2).gone("c").check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a) or c (store c) or b (store b), which may hold confirmed messages (the build of b supports versions 1 to 2, but the cluster is at version 3: upgrade to a build that supports version 3; the cluster version cannot be lowered)
    "#]]);
    primary_gone().builds(&["b", "c"], 2).new_store("c").forced().check(expect![[r#"
        wait
        NobodyToForce: an election was forced, but no replica with an intact store responds; to elect a damaged replica, name it in the annotation understudy.dev/force-primary
    "#]]);
}

/// Such a replica refuses to start as the primary, and the election would have removed the others from the set.
#[test]
fn a_build_that_does_not_support_the_version_cannot_be_forced() {
    let with_old_b = |case: Case| case.builds(&["a", "c"], 3).builds(&["b"], 2).forcing("b");
    let serving = || with_old_b(healthy(&["a", "b", "c"]).at_version(3));
    for case in [serving(), serving().lease_deleted_unseen().log_ends("b", 3, 60)] {
        let Decision::Wait { reason, .. } = decide(ms(case.now_ms), &case.view) else { panic!("b is elected") };
        assert!(reason.to_string().contains("the build of b supports versions 1 to 2"), "{reason}");
    }
    let case = with_old_b(primary_gone());
    let Decision::Elect { candidate, .. } = decide(ms(case.now_ms), &case.view) else { panic!("no failover") };
    assert_eq!(candidate.name.as_str(), "c");
}

#[test]
fn a_new_cluster_starts_at_the_newest_common_version() {
    let new_cluster = |newest| healthy(&["a", "b", "c"]).builds(&["a", "b"], 4).builds(&["c"], newest).new_cluster();
    assert_eq!(written(&new_cluster(2)), ClusterVersion(2));
    assert_eq!(written(&new_cluster(4)), ClusterVersion(4));
    let mut apart = new_cluster(2);
    apart.report("a").knows.oldest = ClusterVersion(3);
    apart.check(expect![[r#"
        wait
        NoCommonVersion: the replicas' builds have no cluster version in common: a supports versions 3 to 4, b supports versions 1 to 4, c supports versions 1 to 2
    "#]]);
}

/// Rule 7: the stores record the cluster version of the deleted Lease.
#[test]
fn a_lease_is_recovered_at_the_version_of_the_stores() {
    let deleted = || healthy(&["a", "b", "c"]).at_version(3).builds(&["a", "b", "c"], 3).lease_deleted_unseen();
    assert_eq!(written(&deleted()), ClusterVersion(3));
    let mut one_has_heard = deleted();
    one_has_heard.report("a").cluster_version = ClusterVersion(2);
    one_has_heard.report("b").cluster_version = ClusterVersion(2);
    assert_eq!(written(&one_has_heard), ClusterVersion(3));
    deleted().builds(&["a"], 2).check(expect![[r#"
        elect at version 9: epoch 10003 held by b/b/1; in sync: b/b, c/c
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:50
    "#]]);
    deleted().builds(&["a"], 2).log_ends("a", 3, 60).check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: the build of a supports versions 1 to 2, but the cluster is at version 3: upgrade to a build that supports version 3; the cluster version cannot be lowered. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
    deleted().builds(&["a", "b", "c"], 2).check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: the build of a supports versions 1 to 2, but the cluster is at version 3: upgrade to a build that supports version 3; the cluster version cannot be lowered, the build of b supports versions 1 to 2, but the cluster is at version 3: upgrade to a build that supports version 3; the cluster version cannot be lowered, the build of c supports versions 1 to 2, but the cluster is at version 3: upgrade to a build that supports version 3; the cluster version cannot be lowered. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

/// The replicas in `new` run a build that serves only version 6. The Lease and the stores are at version 5.
fn with_new_builds(mut case: Case, new: &[&str]) -> Case {
    case = case.at_version(5).builds(&["a", "b", "c"], 5);
    for name in new {
        case.report(name).knows = knows(6, 6);
    }
    case
}

#[test]
fn an_election_raises_an_old_cluster_once_no_older_build_answers() {
    let stopped = || healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 0);
    assert_eq!(written(&with_new_builds(stopped(), &["b", "c"])), ClusterVersion(6));
    assert_eq!(written(&with_new_builds(stopped(), &["b", "c"]).forcing("c")), ClusterVersion(6));
    let without_lease = with_new_builds(healthy(&["a", "b", "c"]), &["a", "b", "c"]).lease_deleted_unseen();
    assert_eq!(written(&without_lease), ClusterVersion(6));
}

#[test]
fn an_old_cluster_continues_without_a_new_build() {
    let stopped = healthy(&["a", "b", "c"]).gone("a").lost_primary(&["b", "c"], Loss::Reset, 0);
    let case = with_new_builds(stopped, &["b"]).log_ends("b", 3, 60);
    case.check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    assert_eq!(written(&case), ClusterVersion(5));
}
