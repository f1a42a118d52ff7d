//! Elections after every replica has stopped and started again.

use expect_test::expect;
use understudy_election::{Decision, Lease, Register, decide};
use understudy_record::{LogId, Position, ProcessId};

use crate::case::{Case, case, healthy, ms};

const ALL: [&str; 3] = ["a", "b", "c"];

fn with_lease(mut case: Case, change: impl FnOnce(&Lease) -> Lease) -> Case {
    let Register::Held(observed) = &mut case.view.register else { panic!("no Lease in this case") };
    observed.lease = change(&observed.lease);
    case
}

/// The replica stopped gracefully, and its next process has taken its place in the set.
fn resumed(case: Case, name: &str) -> Case {
    let mut case = case.restarted(name);
    let identity = case.report(name).identity.clone();
    with_lease(case, |lease| lease.with_successor(&identity, &[ProcessId(1)]).expect("it was a member"))
}

#[test]
fn a_vacant_lease_is_not_taken_before_the_other_members_answer_or_it_expires() {
    for is_backup in [true, false] {
        let first_back = || {
            let case = resumed(case(&ALL, true), "a").log_ends("a", 3, 45).reset("b").reset("c");
            if is_backup { case.by_backup("a") } else { case }
        };
        first_back().check(expect![[r#"
            wait until +5000
            InSyncMembersAway: the Lease names no primary; waiting for b (store b) or c (store c), which may hold confirmed messages
        "#]]);
        resumed(resumed(first_back(), "b"), "c").check(expect![[r#"
            elect at version 7: epoch 4 held by b/b/2; in sync: a/a/2, b/b/2, c/c/2
            NoHolder: the Lease names no primary
        "#]]);
        first_back().at(5_000).check(expect![[r#"
            elect at version 7: epoch 4 held by a/a/2; in sync: a/a/2
            NoHolder: the Lease names no primary
        "#]]);
    }
}

/// Only that store has the messages of unreplicated queues.
#[test]
fn among_equal_logs_the_store_of_the_last_primary_is_elected() {
    let woken = || ALL.into_iter().fold(healthy(&["c", "a", "b"]), Case::restarted);
    woken().check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/2; in sync: a/a, b/b, c/c
        PrimaryRestarted: c was restarted, and a restarted process does not resume as primary
    "#]]);
    woken().log_ends("c", 3, 49).check(expect![[r#"
        elect at version 7: epoch 4 held by a/a/2; in sync: a/a, b/b, c/c
        PrimaryRestarted: c was restarted, and a restarted process does not resume as primary
    "#]]);
}

/// The first election was written after the processes that it lists had stopped.
fn never_started(version: u32) -> Case {
    let listed = case(&ALL, true).at_version(version).builds(&ALL, version);
    let register = listed.view.register.clone();
    let mut case = ALL.into_iter().fold(listed.new_cluster(), Case::restarted);
    case.view.register = register;
    case.at(5_000)
}

#[test]
fn a_first_election_that_no_process_took_up_is_repeated() {
    for case in [never_started(4), never_started(4).by_backup("b")] {
        case.check(expect![[r#"
            elect at version 7: epoch 4 held by a/a/2; in sync: a/a/2, b/b/2, c/c/2
            NewCluster: new cluster: all replicas have responded and are empty
        "#]]);
        case.at(4_999).check(expect![[r#"
            wait until +5000
            PrimaryNotHeard: primary a is unreachable, but its Lease has not expired
        "#]]);
    }
}

#[test]
fn a_first_election_is_not_repeated_if_anything_may_have_been_confirmed() {
    let written = with_lease(never_started(4), |lease| lease.clone().with_log(Some(LogId(7)), Position::default()));
    for (why, case) in [
        ("a primary has written the Lease", written),
        ("an earlier release leaves no trace in the Lease", never_started(3)),
        ("a replica has records", never_started(4).log_ends("c", 3, 1)),
        ("a replica does not answer", never_started(4).reset("c")),
        ("a volume was replaced", never_started(4).new_store("c")),
    ] {
        let decision = decide(ms(case.now_ms), &case.view);
        assert!(!matches!(decision, Decision::Elect { .. }), "{why}: {decision:?}");
    }
}
