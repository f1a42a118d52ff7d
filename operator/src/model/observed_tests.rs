//! Tests the observed state and the election decisions that follow from it.

use std::time::Duration;

use expect_test::{Expect, expect};
use understudy_election::{Decision, Lease, Loss, Register};
use understudy_proto as wire;
use understudy_record::StoreId;

use super::observed::{ObservedState, QUIET_AFTER, ReplicaHealth};
use super::pod::PodFacts;
use super::scene::{Scene, hearing, identity, name, pod, status};

fn check(scene: &Scene, expected: Expect) {
    let text = match scene.decision() {
        Decision::Wait { reason, .. } => format!("wait: {reason}"),
        Decision::Elect { lease, candidate, reason, .. } => {
            let set: Vec<_> = lease.in_sync().iter().map(|member| member.name.to_string()).collect();
            format!("elect {} at {} with {}: {reason}", candidate.name, lease.epoch(), set.join(" "))
        }
        Decision::Create { candidate, .. } => format!("create a blank Lease for {}", candidate.name),
        Decision::Blocked { reason } => format!("blocked: {reason}"),
    };
    expected.assert_eq(&text);
}

#[test]
fn a_healthy_primary_is_left_alone() {
    check(&Scene::new(), expect!["wait: primary orders-0 is reachable"]);
}

/// When a process is killed, its streams to the operator and the backups break before any Pod object changes.
#[test]
fn broken_streams_alone_trigger_an_election() {
    let mut scene = Scene::new();
    scene.observed.handle_lost(&name(0), Loss::Reset, scene.now);
    check(&scene, expect!["wait: orders-1 can still reach primary orders-0"]);
    scene.after(3);
    scene.hear_of_loss(1, 1, true);
    check(&scene, expect!["wait: orders-2 can still reach primary orders-0"]);
    scene.hear_of_loss(2, 1, true);
    check(
        &scene,
        expect![
            "elect orders-2 at 2 with orders-1 orders-2: neither the elector nor orders-1 can reach primary orders-0"
        ],
    );
}

#[test]
fn an_exit_reported_by_the_kubelet_counts_once_no_backup_reaches_the_primary() {
    let mut scene = Scene::new();
    scene.observed.handle_lost(&name(0), Loss::Reset, scene.now);
    scene.observed.handle_pod(&name(0), PodFacts { exited: true, ..pod("p0", "c0") });
    scene.hear(1, 1, wire::Role::Backup, None);
    scene.hear(2, 1, wire::Role::Backup, None);
    check(&scene, expect!["elect orders-2 at 2 with orders-1 orders-2: the process of primary orders-0 has exited"]);
}

#[test]
fn a_reachable_primary_is_kept_even_if_its_pod_is_deleted() {
    let mut scene = Scene::new();
    scene.observed.handle_pod_deleted(&name(0));
    check(&scene, expect!["wait: primary orders-0 is reachable"]);
}

#[test]
fn a_restarted_process_does_not_resume_as_primary() {
    let mut scene = Scene::new();
    scene.observed.handle_lost(&name(0), Loss::Reset, scene.now);
    scene.after(200);
    scene.hear(0, 2, wire::Role::Idle, None);
    scene.hear_of_loss(1, 200, true);
    scene.hear_of_loss(2, 200, true);
    check(
        &scene,
        expect![
            "elect orders-2 at 2 with orders-0 orders-1 orders-2: orders-0 was restarted, and a restarted process does not resume as primary"
        ],
    );
}

#[test]
fn a_recovering_replica_is_left_out_of_an_election() {
    let mut scene = Scene::new();
    scene.observed.handle_lost(&name(0), Loss::Reset, scene.now);
    scene.hear_of_loss(1, 0, true);
    scene.hear(2, 2, wire::Role::Recovering, None);
    check(
        &scene,
        expect!["elect orders-1 at 2 with orders-1: neither the elector nor orders-1 can reach primary orders-0"],
    );
}

/// On a frozen node, the connections become silent without being reset.
#[test]
fn a_silent_primary_is_replaced_one_timeout_after_its_last_report() {
    let mut scene = Scene::new();
    scene.after(1_500);
    scene.hear_of_loss(1, 1_400, false);
    scene.hear(2, 1, wire::Role::Backup, hearing(None));
    check(&scene, expect!["wait: orders-2 can still reach primary orders-0"]);
    scene.after(700);
    scene.hear_of_loss(1, 2_100, false);
    scene.hear_of_loss(2, 2_100, false);
    check(
        &scene,
        expect![
            "elect orders-2 at 2 with orders-1 orders-2: neither the elector nor orders-1 can reach primary orders-0"
        ],
    );
}

/// The primary loses its pod and its volume, and restarts with a different store.
#[test]
fn a_primary_that_lost_its_volume_leaves_the_in_sync_set() {
    let mut scene = Scene::new();
    scene.observed.handle_lost(&name(0), Loss::Reset, scene.now);
    scene.observed.handle_pod_deleted(&name(0));
    scene.hear_of_loss(1, 0, true);
    scene.hear_of_loss(2, 0, true);
    scene.observed.handle_pod(&name(0), pod("p0-new", "c9"));
    let mut fresh = status(0, 5, wire::Role::Idle);
    fresh.identity.as_mut().unwrap().store = StoreId(77).to_string();
    (fresh.epoch, fresh.last) = (0, None);
    scene.observed.handle_status(&name(0), fresh, true, scene.now).unwrap();
    check(
        &scene,
        expect![
            "elect orders-2 at 2 with orders-1 orders-2: orders-0 restarted with a different store, so primary orders-0/00000000000000000000000000000001/0000000000000001 no longer exists"
        ],
    );
}

#[test]
fn a_primary_that_reports_its_exit_is_replaced() {
    let mut scene = Scene::new();
    scene.hear(0, 1, wire::Role::Ended, None);
    scene.hear(1, 1, wire::Role::Backup, None);
    scene.hear(2, 1, wire::Role::Backup, None);
    check(&scene, expect!["elect orders-2 at 2 with orders-1 orders-2: the process of primary orders-0 has exited"]);
}

#[test]
fn an_open_stream_is_rechecked_when_it_would_count_as_silent() {
    let scene = Scene::new();
    assert_eq!(scene.observed.next_quiet(scene.now), Some(scene.now + QUIET_AFTER));
}

/// The rejection is recorded, and the election decision does not change.
#[test]
fn an_invalid_status_is_rejected() {
    let mut scene = Scene::new();
    let refused = |scene: &mut Scene, change: fn(&mut wire::Status)| {
        let mut status = status(1, 1, wire::Role::Backup);
        change(&mut status);
        let error = scene.observed.handle_status(&name(1), status, false, scene.now).unwrap_err();
        assert!(scene.observed.replica(&name(1)).unwrap().refused.is_some());
        error.to_string()
    };
    expect!["the status has no identity"].assert_eq(&refused(&mut scene, |status| status.identity = None));
    expect![[r#"it belongs to cluster "other""#]]
        .assert_eq(&refused(&mut scene, |status| status.cluster = "other".into()));
    expect![[r#"expected replica orders-1, but it identifies itself as "orders-2""#]].assert_eq(&refused(
        &mut scene,
        |status| {
            status.identity.as_mut().unwrap().name = "orders-2".into();
        },
    ));
    expect![[r#"invalid in-sync member (name/store or name/store/process): "x""#]]
        .assert_eq(&refused(&mut scene, |status| status.in_sync = vec!["x".into()]));
    expect!["the in-sync set is too large: 1000 members"].assert_eq(&refused(&mut scene, |status| {
        status.in_sync = vec!["x".into(); 1000];
    }));
    check(&scene, expect!["wait: primary orders-0 is reachable"]);
}

/// A late change of the container ID does not mark a reachable process as exited.
#[test]
fn a_late_pod_update_does_not_trigger_an_election() {
    let mut scene = Scene::new();
    scene.observed.handle_lost(&name(0), Loss::Reset, scene.now);
    scene.hear(0, 1, wire::Role::Primary, None);
    scene.observed.handle_pod(&name(0), pod("p0", "c0-next"));
    check(&scene, expect!["wait: primary orders-0 is reachable"]);
    assert_eq!(scene.observed.replica(&name(0)).unwrap().live_status(scene.now).unwrap().epoch, 1);
}

/// A restarted backup keeps its store and its membership of the in-sync set.
#[test]
fn a_restarted_member_is_inactive_until_it_follows_the_primary() {
    let mut scene = Scene::new();
    let works = |scene: &Scene, ordinal| {
        let understudy_election::Register::Held(observed) = scene.tracker.register() else { panic!("no Lease") };
        scene.observed.replica(&name(ordinal)).unwrap().is_active_member(&observed.lease, scene.now)
    };
    assert!(works(&scene, 0) && works(&scene, 1));
    scene.observed.handle_pod(&name(1), pod("p1-new", "c1-new"));
    assert!(!works(&scene, 1), "the pod is another one, and its process has not spoken");
    scene.hear(1, 2, wire::Role::Idle, None);
    assert!(!works(&scene, 1), "it follows nobody yet");
    scene.hear(1, 2, wire::Role::Backup, hearing(None));
    assert!(works(&scene, 1));
}

/// A report needs no supervisor turn if only its log positions and times have changed.
#[test]
fn log_progress_alone_does_not_count_as_a_change() {
    let mut scene = Scene::new();
    let mut said = status(0, 1, wire::Role::Primary);
    let mut told = |status: &wire::Status, first, after_ms| {
        scene.after(after_ms);
        scene.observed.handle_status(&name(0), status.clone(), first, scene.now).unwrap()
    };
    told(&said, false, 0);
    assert!(told(&said, true, 500), "another stream");
    assert!(!told(&said, false, 500));
    (said.durable, said.committed, said.primary_for_ms) = (900, 900, 77_000);
    assert!(!told(&said, false, 500));
    said.confirms_held = "no backup is in sync".into();
    assert!(told(&said, false, 500));
    assert!(!told(&said, false, 500));
    let silence = u64::try_from(QUIET_AFTER.as_millis()).unwrap();
    assert!(told(&said, false, silence), "it was silent");
    said.identity.as_mut().unwrap().process = "f".repeat(16);
    assert!(told(&said, false, 100), "another process");
}

/// A newly started operator must not report on brokers that it has not contacted yet.
#[test]
fn a_replica_is_known_once_it_has_reported_or_is_unreachable() {
    let now = std::time::Duration::from_secs(1);
    let mut observed = ObservedState::new("orders");
    observed.keep_only(&[name(0), name(1), name(2)]);
    let knows = |observed: &ObservedState| [0, 1, 2].map(|ordinal| observed.knows(&name(ordinal), now));
    let address = Some("10.0.0.1".to_owned());
    observed.handle_pod(&name(0), PodFacts { ip: address.clone(), ..pod("p0", "c0") });
    observed.handle_pod(&name(1), PodFacts { ip: address.clone(), exited: true, ..pod("p1", "c1") });
    observed.handle_pod(&name(2), PodFacts { ip: None, ..pod("p2", "c2") });
    assert_eq!(knows(&observed), [false, true, true]);
    observed.handle_lost(&name(0), Loss::Silent, now);
    assert_eq!(knows(&observed), [false, true, true], "what was never heard is not lost");
    observed.handle_lost(&name(0), Loss::Reset, now);
    observed.handle_pod(&name(2), PodFacts { ip: address, ..pod("p2", "c2") });
    assert_eq!(knows(&observed), [true, true, false]);
}

/// The health determines whether a rollout waits for a replica, gives it a grace period, or replaces it immediately.
#[test]
fn a_recovering_or_following_replica_is_busy_unless_it_needs_an_upgrade() {
    let mut scene = Scene::new();
    assert_eq!(health(&scene, 1), ReplicaHealth::InSync);
    scene.hear(1, 2, wire::Role::CatchingUp, hearing(None));
    assert_eq!(health(&scene, 1), ReplicaHealth::InSync, "its store is in the set, and it hears the primary");
    let mut newcomer = status(1, 2, wire::Role::Backup);
    newcomer.identity.as_mut().unwrap().store = StoreId(77).to_string();
    newcomer.heard = hearing(None);
    scene.observed.handle_status(&name(1), newcomer.clone(), true, scene.now).unwrap();
    assert_eq!(health(&scene, 1), ReplicaHealth::Busy, "it has fetched all, and is not in the set yet");
    newcomer.heard = None;
    scene.observed.handle_status(&name(1), newcomer, true, scene.now).unwrap();
    assert_eq!(health(&scene, 1), ReplicaHealth::Disconnected);
    assert_eq!(
        without_primary(&scene, 1, Some(lease(&scene))),
        ReplicaHealth::Leaderless,
        "it waits for one, as all do"
    );
    scene.hear(1, 2, wire::Role::Recovering, None);
    assert_eq!(health(&scene, 1), ReplicaHealth::Busy);
    let too_old = wire::Status { needs_upgrade: "upgrade it".into(), ..status(1, 2, wire::Role::Recovering) };
    scene.observed.handle_status(&name(1), too_old, true, scene.now).unwrap();
    assert_eq!(health(&scene, 1), ReplicaHealth::Stuck, "the roll is its cure");
}

/// Its connection was reset, or it has not yet learned of a new primary.
#[test]
fn a_member_that_reaches_no_primary_is_not_idle() {
    let mut scene = Scene::new();
    scene.hear(1, 1, wire::Role::Idle, hearing(Some(wire::Lost { since_ms: 0, reset: true })));
    assert_eq!(health(&scene, 1), ReplicaHealth::Busy, "it dials again, or is put out of the set");
    assert_eq!(without_primary(&scene, 1, Some(lease(&scene))), ReplicaHealth::Leaderless);
    scene.hear(1, 2, wire::Role::Idle, None);
    assert_eq!(without_primary(&scene, 1, Some(lease(&scene))), ReplicaHealth::Leaderless, "it has just begun");
    let next = lease(&scene).elect(&identity(2, 1), &[identity(1, 2), identity(2, 1)].into()).unwrap();
    assert_eq!(without_primary(&scene, 1, Some(&next)), ReplicaHealth::Leaderless);
    scene.hear(1, 2, wire::Role::Backup, hearing(None));
    assert_eq!(without_primary(&scene, 1, Some(&next)), ReplicaHealth::Busy, "it still speaks of the primary before");
}

#[test]
fn a_member_with_confirmed_messages_only_in_memory_is_not_restarted() {
    let mut scene = Scene::new();
    let members = (0..3).map(|ordinal| identity(ordinal, 1).member(true));
    let lease = Lease::bootstrap(&identity(0, 1), members.clone().collect(), Duration::from_secs(5)).unwrap();
    scene.hear(1, 1, wire::Role::Idle, None);
    assert_eq!(without_primary(&scene, 1, Some(&lease)), ReplicaHealth::Busy);
    // Without a Lease, the in-sync set comes from the replica's log.
    assert_eq!(without_primary(&scene, 1, None), ReplicaHealth::Leaderless);
    let in_sync = members.map(|member| member.to_string()).collect();
    let said = wire::Status { in_sync, ..status(1, 1, wire::Role::Idle) };
    scene.observed.handle_status(&name(1), said, true, scene.now).unwrap();
    assert_eq!(without_primary(&scene, 1, None), ReplicaHealth::Busy);
}

#[test]
fn the_health_of_an_unreachable_replica_comes_from_the_kubelet() {
    let mut scene = Scene::new();
    scene.observed.handle_lost(&name(1), Loss::Reset, scene.now);
    let mut with = |facts: PodFacts| {
        scene.observed.handle_pod(&name(1), facts);
        without_primary(&scene, 1, Some(lease(&scene)))
    };
    assert_eq!(with(pod("p1", "c1")), ReplicaHealth::Leaderless);
    assert_eq!(with(PodFacts { ready: true, ..pod("p1", "c1") }), ReplicaHealth::Busy, "the operator may be cut off");
    assert_eq!(
        with(PodFacts { exited: true, ..pod("p1", "c1") }),
        ReplicaHealth::Disconnected,
        "it is started again at once"
    );
    assert_eq!(with(pod("p1", "c2")), ReplicaHealth::Disconnected);
    assert_eq!(with(PodFacts { exited: true, stuck: true, ..pod("p1", "c2") }), ReplicaHealth::Stuck);
}

fn lease(scene: &Scene) -> &Lease {
    let Register::Held(observed) = scene.tracker.register() else { panic!("no Lease") };
    &observed.lease
}

fn health(scene: &Scene, ordinal: u64) -> ReplicaHealth {
    let seen = scene.observed.replica(&name(ordinal)).unwrap();
    seen.health(&name(ordinal), Some(lease(scene)), true, scene.now)
}

fn without_primary(scene: &Scene, ordinal: u64, lease: Option<&Lease>) -> ReplicaHealth {
    scene.observed.replica(&name(ordinal)).unwrap().health(&name(ordinal), lease, false, scene.now)
}
