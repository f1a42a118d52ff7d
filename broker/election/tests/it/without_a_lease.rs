//! Elections with a missing or blank Lease: in a new cluster, or after the Lease was deleted (rule 7).

use expect_test::expect;
use understudy_election::{Contact, Incarnation, Register, Role};
use understudy_record::Epoch;

use crate::case::{Case, case, healthy, identity};

#[test]
fn a_new_cluster_begins_once_every_replica_has_answered() {
    let new_cluster = || healthy(&["a", "b", "c"]).new_cluster();
    new_cluster().contact("c", Contact::Unknown).check(expect![[r#"
        wait
        ReplicasUnheard: the Lease is missing or blank; the election is waiting for these replicas to respond: c
    "#]]);
    new_cluster().check(expect![[r#"
        elect at version 9: epoch 1 held by a/a/1; in sync: a/a, b/b, c/c
        NewCluster: new cluster: all replicas have responded and are empty
    "#]]);
    new_cluster().preferring("b").by_backup("c").check(expect![[r#"
        elect at version 9: epoch 1 held by b/b/1; in sync: a/a, b/b, c/c
        NewCluster: new cluster: all replicas have responded and are empty
    "#]]);
}

#[test]
fn recovery_waits_for_a_running_primary() {
    let case = healthy(&["a", "b", "c"]).lease_deleted();
    case.role("b", Role::Hears { epoch: Epoch(3) }).check(expect![[r#"
        wait
        PrimaryRecreatesLease: the Lease is missing, but b reports a running primary of epoch 3, which will recreate it
    "#]]);
}

#[test]
fn recovery_elects_the_longest_log_of_all_replicas() {
    let case = || healthy(&["a", "b", "c"]).log_ends("b", 3, 60).log_ends("a", 2, 90);
    case().lease_deleted().check(expect![[r#"
        elect at version 9: epoch 10003 held by b/b/1; in sync: b/b
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:60
    "#]]);
    case().lease_deleted_unseen().check(expect![[r#"
        elect at version 9: epoch 10003 held by b/b/1; in sync: b/b
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:60
    "#]]);
    case().lease_deleted().reset("a").check(expect![[r#"
        wait
        ReplicasUnheard: the Lease is missing or blank; the election is waiting for these replicas to respond: a
    "#]]);
}

/// Rule 7: after a report that predates this blank Lease, the replica may have served as the primary. Having seen
/// another blank Lease proves nothing, because it may have been elected in that one too.
#[test]
fn a_report_counts_only_if_it_names_the_current_blank_lease() {
    let seeing = |seen: Option<&str>| {
        let mut case = healthy(&["a", "b", "c"]).lease_deleted();
        case.report("b").blank_seen = seen.map(Incarnation::new);
        case
    };
    seeing(None).check(expect![[r#"
        wait
        ReplicasUnheard: the Lease is missing or blank; the election is waiting for these replicas to respond: b
    "#]]);
    seeing(Some("1")).check(expect![[r#"
        wait
        ReplicasUnheard: the Lease is missing or blank; the election is waiting for these replicas to respond: b
    "#]]);
}

/// Rule 7: a create request may take effect late, so it has no content. It waits for the same replicas as the election.
#[test]
fn a_blank_lease_is_created_once_a_replica_is_electable() {
    let case = || healthy(&["a", "b", "c"]).lease_deleted().none_created();
    case().check(expect![[r#"
        create a blank Lease, for a/a/1
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:50
    "#]]);
    case().by_backup("b").check(expect![[r#"
        create a blank Lease, for a/a/1
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:50
    "#]]);
    case().reset("c").check(expect![[r#"
        wait
        ReplicasUnheard: the Lease is missing or blank; the election is waiting for these replicas to respond: c
    "#]]);
    case().role("b", Role::Hears { epoch: Epoch(3) }).check(expect![[r#"
        wait
        PrimaryRecreatesLease: the Lease is missing, but b reports a running primary of epoch 3, which will recreate it
    "#]]);
    case().new_store("a").check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: a lost store a and restarted with store 9a. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
    case().new_store("a").forced().check(expect![[r#"
        create a blank Lease, for b/b/1
        Forced: forced by an administrator; missing replicas: none; b continues from 3:50; possible data loss: a lost store a and restarted with store 9a
    "#]]);
    healthy(&["a", "b", "c"]).new_cluster().none_created().check(expect![[r#"
        create a blank Lease, for a/a/1
        NewCluster: new cluster: all replicas have responded and are empty
    "#]]);
}

#[test]
fn logs_that_end_at_the_same_position_form_the_set() {
    healthy(&["a", "b", "c"]).log_ends("c", 3, 49).lease_deleted_unseen().check(expect![[r#"
        elect at version 9: epoch 10003 held by a/a/1; in sync: a/a, b/b
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:50
    "#]]);
}

/// Rule 7: a confirm requires the record on every member's disk. A power failure loses records that are only in memory,
/// so they count neither for the longest log nor for membership of the new set.
#[test]
fn recovery_counts_only_durable_records() {
    let behind = || healthy(&["a", "b", "c"]).durable_to("b", 3, 49);
    behind().lease_deleted().check(expect![[r#"
        elect at version 9: epoch 10003 held by a/a/1; in sync: a/a, c/c
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:50
    "#]]);
    let longest = || behind().log_ends("b", 3, 60).durable_to("b", 3, 49);
    longest().lease_deleted_unseen().check(expect![[r#"
        elect at version 9: epoch 10003 held by a/a/1; in sync: a/a, c/c
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:50
    "#]]);
    longest().lease_deleted_unseen().new_store("c").forced().check(expect![[r#"
        elect at version 9: epoch 10003 held by a/a/1; in sync: a/a
        Forced: forced by an administrator; missing replicas: none; a continues from 3:50; possible data loss: c lost store c and restarted with store 9c
    "#]]);
    let of_processes = || case(&["a", "b", "c"], true).log_ends("b", 3, 60).durable_to("b", 3, 49);
    of_processes().lease_deleted_unseen().check(expect![[r#"
        elect at version 9: epoch 10003 held by b/b/1; in sync: b/b/1
        LeaseRecovered: the Lease was deleted; all replicas have responded, and the most recent log ends at 3:60
    "#]]);
}

#[test]
fn a_members_lost_store_blocks_recovery() {
    let case = || healthy(&["a", "b", "c"]).new_store("a");
    case().lease_deleted().check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: a lost store a and restarted with store 9a. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
    case().lease_deleted_unseen().check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: a lost store a and restarted with store 9a. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
    case().lease_deleted_unseen().forced().check(expect![[r#"
        elect at version 9: epoch 10003 held by b/b/1; in sync: b/b, c/c
        Forced: forced by an administrator; missing replicas: none; b continues from 3:50; possible data loss: a lost store a and restarted with store 9a
    "#]]);
}

#[test]
fn a_longer_damaged_log_blocks_recovery() {
    let case = healthy(&["a", "b", "c"]).log_ends("b", 3, 60).dirty("b");
    case.lease_deleted_unseen().check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: b has a damaged or incomplete store. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

/// The Lease listed only `a` as in sync, which the other replicas' logs do not record.
#[test]
fn the_lease_as_last_seen_outweighs_what_logs_record() {
    let mut case = healthy(&["a", "b", "c"]).in_sync(&["a"]).log_ends("b", 2, 40).log_ends("c", 2, 40);
    case.report("b").recorded_set = [identity("b").member(false), identity("c").member(false)].into();
    case.report("c").recorded_set = case.report("b").recorded_set.clone();
    case.lease_deleted().new_store("a").check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: a lost store a and restarted with store 9a. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

#[test]
fn empty_stores_are_not_a_new_cluster_if_a_lease_was_seen() {
    let case = healthy(&["a", "b"]).new_store("a").new_store("b");
    let mut case = case.lease_deleted_of_two();
    case.view.spec.preferred = None;
    case.check(expect![[r#"
        blocked
        RecoveryUnsafe: the Lease is missing, and some confirmed messages may exist only on these replicas: a lost store a and restarted with store 9a, b lost store b and restarted with store 9b. Bring them back, or accept the loss of any confirmed messages that the remaining replicas lack by setting the annotation understudy.dev/force-recovery
    "#]]);
}

#[test]
fn a_forced_recovery_proceeds_without_missing_replicas() {
    let case = || healthy(&["a", "b", "c"]).lease_deleted_unseen().reset("a").reset("b");
    case().check(expect![[r#"
        wait
        ReplicasUnheard: the Lease is missing or blank; the election is waiting for these replicas to respond: a, b
    "#]]);
    case().forced().check(expect![[r#"
        elect at version 9: epoch 10003 held by c/c/1; in sync: c/c
        Forced: forced by an administrator; missing replicas: a, b; c continues from 3:50; possible data loss: a is unreachable; b is unreachable
    "#]]);
    case().reset("c").forced().check(expect![[r#"
        wait
        NobodyToForce: an election was forced, but no replica with an intact store responds; to elect a damaged replica, name it in the annotation understudy.dev/force-primary
    "#]]);
}

#[test]
fn recovery_is_blocked_without_an_intact_store() {
    healthy(&["a", "b", "c"]).lease_deleted().dirty("a").dirty("b").dirty("c").check(expect![[r#"
        blocked
        NoCleanStore: the Lease is missing, and no replica has an intact store: a, b, c. Inspect the volumes, and name the replica to continue with in the annotation understudy.dev/force-primary. Messages that it cannot read are lost
    "#]]);
}

impl Case {
    fn lease_deleted_of_two(self) -> Self {
        let Register::Held(observed) = self.view.register.clone() else { panic!("no Lease in this case") };
        self.blank_instead(Some(observed.lease))
    }
}
