use understudy_record::{ProcessId, ReplicaName, StoreId};

use super::*;

const LEASE: Duration = Duration::from_secs(3);

fn replica(number: u64) -> Identity {
    let name = ReplicaName::new(&format!("r{number}"));
    Identity { name, store: StoreId(number.into()), process: ProcessId(number) }
}

fn set(numbers: &[u64]) -> InSyncSet {
    numbers.iter().map(|&number| replica(number).member(false)).collect()
}

fn version(number: u64) -> Version {
    Version::new(Incarnation::new("1"), number.to_string())
}

fn blank(incarnation: u64, number: u64) -> Version {
    Version::new(Incarnation::new(incarnation.to_string()), number.to_string())
}

fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Replica 1 was elected with the set 1, 2 and 3. Its first renewal has moved the Lease from version 10 to 11.
fn keeper() -> LeaseKeeper {
    let lease = Lease::bootstrap(&replica(1), set(&[1, 2, 3]), LEASE).unwrap();
    let mut keeper = LeaseKeeper::new(at(0), replica(1), lease, version(10), LEASE);
    let Ok(Some(LeaseRequest::Swap { .. })) = keeper.poll_request(at(0), true, true) else { panic!("renews at once") };
    assert_eq!(keeper.handle_answer(at(1), LeaseAnswer::Written(version(11))), [KeeperOutput::Held]);
    keeper
}

fn swap_of(keeper: &mut LeaseKeeper, now: Duration) -> (Version, InSyncSet) {
    match keeper.poll_request(now, true, true) {
        Ok(Some(LeaseRequest::Swap { expected, lease })) => (expected, lease.in_sync().clone()),
        other => panic!("a swap is due, not {other:?}"),
    }
}

#[test]
fn renews_in_time_and_only_while_the_journal_makes_progress() {
    let mut k = keeper();
    assert_eq!(k.poll_request(at(500), true, true), Ok(None));
    assert_eq!(k.poll_request(at(1499), true, true), Ok(None), "half of the duration after the last one");
    assert_eq!(k.poll_request(at(1501), false, true), Ok(None));
    assert_eq!(swap_of(&mut k, at(1501)), (version(11), set(&[1, 2, 3])));
}

#[test]
fn an_unanswered_update_is_settled_by_a_successful_retry() {
    let mut k = keeper();
    k.propose(set(&[1, 2]));
    assert_eq!(swap_of(&mut k, at(10)), (version(11), set(&[1, 2])));
    k.handle_answer(at(20), LeaseAnswer::Unknown("timeout".into()));
    assert_eq!(k.poll_request(at(30), true, true), Ok(None), "not at once");
    assert_eq!(swap_of(&mut k, at(400)), (version(11), set(&[1, 2])), "expects the same version");
    let outcome = k.handle_answer(at(410), LeaseAnswer::Written(version(12)));
    assert_eq!(outcome, [KeeperOutput::Outcome(SwapOutcome::Applied)]);
}

#[test]
fn an_unanswered_update_that_succeeded_is_found_by_a_read() {
    let mut k = keeper();
    k.propose(set(&[1, 2]));
    let Ok(Some(LeaseRequest::Swap { lease, .. })) = k.poll_request(at(10), true, true) else { panic!() };
    k.handle_answer(at(20), LeaseAnswer::Unknown("timeout".into()));
    swap_of(&mut k, at(400));
    assert_eq!(k.handle_answer(at(410), LeaseAnswer::Conflict), []);
    assert_eq!(k.poll_request(at(420), true, true), Ok(Some(LeaseRequest::Read)));
    let outcome = k.handle_answer(at(430), LeaseAnswer::Read(Stored::Held(lease, version(12))));
    assert_eq!(outcome, [KeeperOutput::Outcome(SwapOutcome::Applied)]);
}

#[test]
fn a_read_that_shows_the_old_version_settles_nothing() {
    let mut k = keeper();
    let old = k.known.clone();
    k.propose(set(&[1, 2]));
    swap_of(&mut k, at(10));
    k.handle_answer(at(20), LeaseAnswer::Conflict);
    assert_eq!(k.poll_request(at(30), true, true), Ok(Some(LeaseRequest::Read)));
    assert_eq!(k.handle_answer(at(40), LeaseAnswer::Read(Stored::Held(old, version(11)))), []);
    assert_eq!(swap_of(&mut k, at(50)), (version(11), set(&[1, 2])), "tried again");
}

#[test]
fn a_conflict_alone_does_not_demote_but_another_holder_does() {
    let mut k = keeper();
    let (old, other) = (k.known.clone(), replica(2));
    swap_of(&mut k, at(1501));
    assert_eq!(k.handle_answer(at(1510), LeaseAnswer::Conflict), []);
    assert_eq!(k.poll_request(at(1520), true, true), Ok(Some(LeaseRequest::Read)));
    let elected = old.elect(&other, &[other.clone()].into()).unwrap();
    let out = k.handle_answer(at(1530), LeaseAnswer::Read(Stored::Held(elected.clone(), version(12))));
    assert_eq!(out, [KeeperOutput::Demoted { epoch: Epoch(2), holder: Some(other) }]);
    assert_eq!(keeper().handle_seen(Some(&old)), [], "an old state of the watch means nothing");
    assert_eq!(keeper().handle_seen(Some(&elected)).len(), 1);
}

#[test]
fn a_deleted_lease_is_restored_only_while_every_member_is_reachable() {
    let mut k = keeper();
    assert_eq!(k.handle_seen(None), []);
    assert_eq!(k.poll_request(at(100), true, false), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(110), LeaseAnswer::Read(Stored::Absent));
    assert_eq!(k.poll_request(at(120), true, false), Ok(None));
    assert_eq!(k.poll_request(at(400), true, false), Ok(Some(LeaseRequest::Read)), "somebody else may have");
    k.handle_answer(at(410), LeaseAnswer::Read(Stored::Absent));
    assert_eq!(k.poll_request(at(420), true, true), Ok(Some(LeaseRequest::Create)), "which says nothing");
    assert_eq!(k.handle_answer(at(430), LeaseAnswer::Written(blank(7, 20))), []);
    assert_eq!(k.blank(), Some(&Incarnation::new("7")));
    let Ok(Some(LeaseRequest::Swap { expected, lease })) = k.poll_request(at(440), true, true) else {
        panic!("writes it")
    };
    assert_eq!((expected, lease.epoch(), lease.in_sync()), (blank(7, 20), Epoch(1), &set(&[1, 2, 3])));
    assert!(lease.given() > lease.epoch(), "somebody may have been elected in the one that is gone");
    k.handle_answer(at(450), LeaseAnswer::Written(version(21)));
    assert!(!k.is_deleted());
    assert_eq!(swap_of(&mut k, at(3000)).0, version(21));
}

/// Rule 7: a decision made for one blank Lease is not valid for the next.
#[test]
fn a_second_blank_lease_needs_new_proof() {
    let mut k = keeper();
    k.handle_seen(None);
    assert_eq!(k.poll_request(at(100), true, true), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(110), LeaseAnswer::Read(Stored::Blank(blank(7, 20))));
    assert_eq!(k.blank(), Some(&Incarnation::new("7")));
    assert_eq!(k.poll_request(at(120), true, false), Ok(None), "not all are heard");
    assert_eq!(k.poll_request(at(400), true, true), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(410), LeaseAnswer::Read(Stored::Blank(blank(7, 20))));
    assert_eq!(swap_of(&mut k, at(420)).0, blank(7, 20));
    assert_eq!(k.handle_answer(at(430), LeaseAnswer::Conflict), []);
    assert_eq!(k.poll_request(at(440), true, true), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(450), LeaseAnswer::Read(Stored::Blank(blank(8, 30))));
    assert_eq!(k.blank(), Some(&Incarnation::new("8")), "for which every member is to be heard anew");
    assert_eq!(k.poll_request(at(460), true, false), Ok(None));
    // An elector has recovered the Lease meanwhile.
    let recovered = k.known.elect(&replica(2), &[].into()).unwrap();
    assert_eq!(k.poll_request(at(800), true, true), Ok(Some(LeaseRequest::Read)));
    let out = k.handle_answer(at(810), LeaseAnswer::Read(Stored::Held(recovered, version(31))));
    assert_eq!(out, [KeeperOutput::Demoted { epoch: Epoch(2), holder: Some(replica(2)) }]);
}

#[test]
fn an_unanswered_restore_that_succeeded_is_found_by_a_read() {
    let mut k = keeper();
    k.handle_seen(None);
    assert_eq!(k.poll_request(at(100), true, true), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(110), LeaseAnswer::Read(Stored::Blank(blank(7, 20))));
    let Ok(Some(LeaseRequest::Swap { lease, .. })) = k.poll_request(at(120), true, true) else { panic!() };
    k.handle_answer(at(130), LeaseAnswer::Unknown("timeout".into()));
    assert_eq!(swap_of(&mut k, at(500)).0, blank(7, 20));
    k.handle_answer(at(510), LeaseAnswer::Conflict);
    assert_eq!(k.poll_request(at(520), true, true), Ok(Some(LeaseRequest::Read)));
    assert_eq!(k.handle_answer(at(530), LeaseAnswer::Read(Stored::Held(lease, version(21)))), []);
    assert!(!k.is_deleted());
    assert_eq!(swap_of(&mut k, at(540)).0, version(21));
}

#[test]
fn a_lease_deleted_before_the_first_write_is_held_only_once_restored() {
    let lease = Lease::bootstrap(&replica(1), set(&[1, 2, 3]), LEASE).unwrap();
    let mut k = LeaseKeeper::new(at(0), replica(1), lease, version(10), LEASE);
    swap_of(&mut k, at(0));
    assert_eq!(k.handle_answer(at(1), LeaseAnswer::Conflict), []);
    assert_eq!(k.poll_request(at(2), true, false), Ok(Some(LeaseRequest::Read)));
    assert_eq!(k.handle_answer(at(3), LeaseAnswer::Read(Stored::Blank(blank(7, 20)))), []);
    assert_eq!(swap_of(&mut k, at(4)).0, blank(7, 20));
    assert_eq!(k.handle_answer(at(5), LeaseAnswer::Written(blank(7, 21))), [KeeperOutput::Held]);
    swap_of(&mut k, at(3000));
    assert_eq!(k.handle_answer(at(3001), LeaseAnswer::Written(blank(7, 22))), [], "once is enough");
}

#[test]
fn a_switchover_waits_for_the_outcome_of_a_proposed_set() {
    let mut k = keeper();
    k.propose(set(&[1, 2]));
    k.hand_over(replica(2), [replica(1), replica(2)].into());
    assert_eq!(swap_of(&mut k, at(10)).1, set(&[1, 2]));
    k.handle_answer(at(20), LeaseAnswer::Written(version(12)));
    let Ok(Some(LeaseRequest::Swap { lease, .. })) = k.poll_request(at(30), true, true) else { panic!() };
    assert_eq!((lease.epoch(), lease.holder(), lease.in_sync()), (Epoch(2), Some(&replica(2)), &set(&[1, 2])));
    let out = k.handle_answer(at(40), LeaseAnswer::Written(version(13)));
    assert_eq!(out, [KeeperOutput::Demoted { epoch: Epoch(2), holder: Some(replica(2)) }]);
}

#[test]
fn the_version_is_raised_by_one_update_and_stays_raised() {
    let mut k = keeper();
    k.propose(set(&[1, 2]));
    k.raise(ClusterVersion(3));
    assert_eq!(swap_of(&mut k, at(10)).1, set(&[1, 2]), "the set comes first");
    k.handle_answer(at(20), LeaseAnswer::Written(version(12)));
    assert_eq!(k.cluster_version(), ClusterVersion(1));
    assert_eq!(k.poll_request(at(25), false, true), Ok(None), "a primary that cannot write does not look alive");
    let Ok(Some(LeaseRequest::Swap { lease, .. })) = k.poll_request(at(30), true, true) else { panic!() };
    assert_eq!((lease.cluster_version(), lease.in_sync()), (ClusterVersion(3), &set(&[1, 2])));
    assert_eq!(k.cluster_version(), ClusterVersion(1), "nothing is known of it yet");
    assert_eq!(k.handle_answer(at(40), LeaseAnswer::Written(version(13))), []);
    assert_eq!(k.cluster_version(), ClusterVersion(3));
    assert_eq!(k.poll_request(at(50), true, true), Ok(None), "once");
    k.raise(ClusterVersion(2));
    assert_eq!(k.poll_request(at(60), true, true), Ok(None), "never lower");
}

#[test]
fn an_unanswered_raise_that_succeeded_is_found_by_a_read() {
    let mut k = keeper();
    k.raise(ClusterVersion(3));
    let Ok(Some(LeaseRequest::Swap { lease, .. })) = k.poll_request(at(10), true, true) else { panic!() };
    k.handle_answer(at(20), LeaseAnswer::Unknown("timeout".into()));
    assert_eq!(k.cluster_version(), ClusterVersion(1));
    swap_of(&mut k, at(400));
    k.handle_answer(at(410), LeaseAnswer::Conflict);
    assert_eq!(k.poll_request(at(420), true, true), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(430), LeaseAnswer::Read(Stored::Held(lease, version(12))));
    assert_eq!(k.cluster_version(), ClusterVersion(3));
    assert_eq!(k.poll_request(at(440), true, true), Ok(None));
}

#[test]
fn the_version_survives_a_manual_reset_and_a_deletion_of_the_lease() {
    let mut k = keeper();
    let old = k.known.clone();
    k.raise(ClusterVersion(3));
    swap_of(&mut k, at(10));
    k.handle_answer(at(20), LeaseAnswer::Written(version(12)));
    k.must_read = true;
    assert_eq!(k.poll_request(at(30), true, true), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(40), LeaseAnswer::Read(Stored::Held(old, version(13))));
    let Ok(Some(LeaseRequest::Swap { lease, .. })) = k.poll_request(at(50), true, true) else { panic!() };
    assert_eq!(lease.cluster_version(), ClusterVersion(3));
    k.handle_answer(at(60), LeaseAnswer::Written(version(14)));
    k.handle_seen(None);
    assert_eq!(k.poll_request(at(70), true, true), Ok(Some(LeaseRequest::Read)));
    k.handle_answer(at(80), LeaseAnswer::Read(Stored::Blank(blank(7, 20))));
    let Ok(Some(LeaseRequest::Swap { lease, .. })) = k.poll_request(at(90), true, true) else { panic!() };
    assert_eq!(lease.cluster_version(), ClusterVersion(3));
}
