//! Rule 9: members whose volumes were restored to an older state.

use expect_test::expect;
use understudy_election::{Continuity, Decision, Loss, Register, decide};
use understudy_record::{Epoch, Index, LogId, Position};

use crate::case::{Case, healthy, ms};

const RECORDED: Continuity =
    Continuity { since: Epoch(1), committed: Position { epoch: Epoch(3), index: Index(40) }, log_id: Some(LogId(7)) };

fn recorded(mut case: Case) -> Case {
    let Register::Held(observed) = &mut case.view.register else { panic!("no Lease in this case") };
    observed.lease = observed.lease.clone().with_continuity(RECORDED);
    case
}

/// The primary has ended, and `b` has restarted with a log that ends at `index`.
fn restored(index: u64) -> Case {
    recorded(healthy(&["a", "b", "c"])).gone("a").restarted("b").log_ends("b", 3, index)
}

fn continuity_after(case: &Case) -> Continuity {
    match decide(ms(case.now_ms), &case.view) {
        Decision::Elect { lease, .. } => lease.continuity(),
        other => panic!("nobody is elected: {other:?}"),
    }
}

#[test]
fn a_member_that_lacks_the_commit_position_is_not_elected() {
    restored(39).gone("c").check(expect![[r#"
        wait
        InSyncMembersAway: the process of primary a has exited; waiting for a (store a) or c (store c), which may hold confirmed messages (the volume of b was rolled back to 3:39 after 3:40 was committed)
    "#]]);
    restored(40).gone("c").check(expect![[r#"
        elect at version 7: epoch 4 held by b/b/2; in sync: b/b
        PrimaryGone: the process of primary a has exited
    "#]]);
}

#[test]
fn an_intact_member_is_elected_and_the_restored_one_leaves_the_set() {
    let case = restored(39).lost_primary(&["c"], Loss::Reset, 990);
    case.check(expect![[r#"
        elect at version 7: epoch 4 held by c/c/1; in sync: c/c
        PrimaryGone: the process of primary a has exited
    "#]]);
    assert_eq!(continuity_after(&case), RECORDED);
}

#[test]
fn a_running_member_whose_report_is_older_than_the_lease_is_elected() {
    let case = recorded(healthy(&["a", "b"])).gone("a").lost_primary(&["b"], Loss::Reset, 990).log_ends("b", 3, 39);
    assert_eq!(continuity_after(&case), RECORDED);
}

#[test]
fn a_forced_election_starts_a_new_sequence_of_the_same_log() {
    let case = restored(39).gone("c").forcing("b");
    assert_eq!(continuity_after(&case), Continuity { since: Epoch(4), committed: Position::default(), ..RECORDED });
}
