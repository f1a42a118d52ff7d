//! Runs a supervisor's turns on a [`Scene`], against a fake API server.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;
use understudy_election::{Decision, Incarnation, Loss, Version};
use understudy_proto as wire;
use understudy_record::Epoch;
use understudy_testkit::FakeApi;

use super::*;
use crate::model::assignment::{Applied, TlsMaterial, Workload};
use crate::model::pod::PodFacts;
use crate::model::scene::{Scene, hearing, identity, name, pod, status};
use crate::reconcile::validate::{Defaults, validate};
use crate::supervisor::election::changes::ExpectedChange;
use crate::supervisor::observe::nodes;
use crate::supervisor::switchover::planner::Reason;

pub(super) const CLUSTER: &str = "/apis/understudy.dev/v1alpha1/namespaces/shop/brokerclusters/orders";
pub(crate) const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/shop/leases/orders";

/// A Lease whose resource version is its epoch. The scene has observed version 1, and the stage refuses updates.
pub(crate) fn lease(epoch: u64, holder: u64) -> Value {
    let members: Vec<String> = (0..3).map(|ordinal| identity(ordinal, 1).member(false).to_string()).collect();
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": "orders", "namespace": "shop", "uid": "1", "resourceVersion": epoch.to_string(),
            "annotations": {"understudy.dev/in-sync": members.join(",")}},
        "spec": {"holderIdentity": identity(holder, 1).to_string(), "leaseTransitions": epoch, "leaseDurationSeconds": 5},
    })
}

pub(super) struct Stage {
    pub(super) api: FakeApi,
    pub(super) task: Supervisor,
    may_stop: watch::Receiver<bool>,
    stored_status: watch::Sender<Option<BrokerClusterStatus>>,
    reconciles: mpsc::Receiver<ClusterKey>,
}

pub(crate) fn cluster(annotations: &Value, spec: &Value) -> Value {
    json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster", "spec": spec,
        "metadata": {"name": "orders", "namespace": "shop", "uid": "u-1", "generation": 2, "annotations": annotations},
    })
}

pub(crate) fn assignment(object: &Value) -> Assignment {
    let object = serde_json::from_value(object.clone()).unwrap();
    let target = validate(&object, &Defaults { broker_image: "broker".into(), ..Defaults::default() }).unwrap();
    let workload = Workload { pods: 3, update_revision: Some("new".into()), ..Workload::default() };
    let tls = TlsMaterial { authorities: String::new(), certificate: String::new(), key: String::new() };
    let applied = Applied { tls, certificates_end: BTreeMap::new(), workload, slice_version: None };
    Assignment::new(target, applied)
}

impl Stage {
    /// Three replicas in sync, `orders-0` the primary of epoch 1, every pod outdated.
    pub(super) fn new(annotations: &Value, spec: &Value) -> Self {
        let (api, object) = (FakeApi::default(), cluster(annotations, spec));
        api.put(CLUSTER, object.clone());
        api.put(LEASE, lease(1, 0));
        api.refuse(&Method::PUT, LEASE, 405, "the Lease is read-only");
        let (reconcile, reconciles) = mpsc::channel(8);
        let (stop_sender, may_stop) = watch::channel(false);
        let stored_status = watch::Sender::new(None);
        let channels = Channels {
            stored_status: stored_status.subscribe(),
            nodes: nodes::unwatched(),
            pods_to_keep: watch::channel(None).0,
            may_stop: stop_sender,
            reconcile,
        };
        let mut task = Supervisor::new(api.client(), channels, assignment(&object), Peers::new().0);
        let scene = Scene::new();
        task.cx.started = Instant::now() - scene.now;
        task.observer.load(scene);
        task.adoption.handle_result(&task.cx, Ok(()));
        let mut stage = Self { api, task, may_stop, stored_status, reconciles };
        for ordinal in 0..3 {
            let role_label = Some(if ordinal == 0 { "primary" } else { "backup" }.to_owned());
            stage.see_pod(
                ordinal,
                PodFacts { ready: true, role_label, ..pod(&format!("p{ordinal}"), &format!("c{ordinal}")) },
            );
        }
        stage
    }

    pub(super) fn see_pod(&mut self, ordinal: u64, facts: PodFacts) {
        self.task.observer.handle_pod(name(ordinal), facts);
    }

    fn lose_pod(&mut self, ordinal: u64) {
        self.task.observer.handle_lost(&name(ordinal), Loss::Reset, self.task.cx.now());
        self.task.observer.handle_pod_deleted(&name(ordinal));
    }

    fn hear(&mut self, ordinal: u64, role: wire::Role, heard: Option<wire::HeardPrimary>) {
        let status = wire::Status { heard, ..status(ordinal, 1, role) };
        self.task.observer.handle_status(&name(ordinal), status, true, self.task.cx.now()).unwrap();
    }

    pub(super) fn see_renewal(&mut self) {
        let version = Version::new(Incarnation::new("1"), self.task.cx.now().as_secs().to_string());
        self.task.handle_lease(Ok(Stored::Held(self.task.observer.lease().unwrap().clone(), version)));
    }

    /// Another primary was elected.
    fn see_election(&mut self, of: u64) {
        let members = (1..3).map(|ordinal| identity(ordinal, 1)).collect();
        let lease = self.task.observer.lease().unwrap().elect(&identity(of, 1), &members).unwrap();
        self.task.handle_lease(Ok(Stored::Held(lease, Version::new(Incarnation::new("1"), "2"))));
    }

    fn expect_switchover(&mut self) {
        let change =
            ExpectedChange { epoch: Epoch(2), reason: "Switchover", why: "requested by an administrator".into() };
        self.task.changes.expect_switchover(change);
    }

    fn step_hibernation(&mut self) {
        self.task.hibernation.step(&self.task.cx, &self.task.observer, &self.task.peers);
    }

    /// Advances the clock. The replicas in `well` then report a healthy status.
    pub(super) fn after(&mut self, seconds: u64, well: &[u64]) {
        self.task.cx.started -= Duration::from_secs(seconds);
        for ordinal in well {
            let is_primary = *ordinal == 0;
            let role = if is_primary { wire::Role::Primary } else { wire::Role::Backup };
            self.hear(*ordinal, role, hearing(None).filter(|_| !is_primary));
        }
    }

    /// Runs one turn and handles the results of its jobs. Returns the writes to pods.
    pub(super) async fn turn(&mut self) -> Vec<String> {
        self.task.turn().await;
        while let Some(done) = self.task.jobs.join_next().await {
            self.task.handle_done(done.unwrap());
        }
        let writes = self.api.take_writes().into_iter();
        writes
            .filter_map(|write| Some(write.replace("/api/v1/namespaces/shop/pods/", "")).filter(|w| !w.contains('/')))
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_waits_only_briefly_for_a_failover() {
    let mut stage = Stage::new(&json!({}), &json!({"update": {"strategy": "Supervised"}}));
    stage.turn().await;
    stage.after(1, &[0, 1, 2]);
    stage.turn().await;
    let before = stage.task.status.written().cloned();
    assert!(before.is_some());
    stage.task.observer.handle_lost(&name(0), Loss::Reset, stage.task.cx.now());
    stage.turn().await;
    assert_eq!(stage.task.status.written(), before.as_ref());
    stage.after(1, &[1, 2]);
    stage.turn().await;
    assert_ne!(stage.task.status.written(), before.as_ref());
}

#[tokio::test(start_paused = true)]
async fn a_status_that_may_differ_from_the_last_written_is_written_again_once() {
    let mut stage = Stage::new(&json!({"understudy.dev/maintenance": "on"}), &json!({}));
    let path = format!("{CLUSTER}/status");
    let writes = async |stage: &mut Stage| {
        stage.api.remove(&path);
        stage.after(10, &[0, 1, 2]);
        stage.turn().await;
        stage.api.get(&path).is_some()
    };
    writes(&mut stage).await;
    writes(&mut stage).await;
    stage.stored_status.send_replace(stage.task.status.written().cloned());
    assert!(!writes(&mut stage).await);

    stage.stored_status.send_modify(|status| status.as_mut().unwrap().primary = Some("stale".into()));
    assert_eq!([writes(&mut stage).await, writes(&mut stage).await], [true, false]);

    stage.api.refuse(&Method::PATCH, &path, 504, "the write may have happened");
    stage.task.cx.assignment.applied.workload.pods = 2;
    writes(&mut stage).await;
    stage.api.refuse_nothing();
    stage.task.cx.assignment.applied.workload.pods = 3;
    assert_eq!([writes(&mut stage).await, writes(&mut stage).await], [true, false]);
}

/// The connection between the primary and its only in-sync backup is reset while `minInSync` holds the rolling update.
#[tokio::test]
async fn a_backup_that_has_lost_the_primary_for_a_moment_is_not_replaced() {
    let mut stage = Stage::new(&json!({}), &json!({"replicas": 2}));
    assert_eq!(stage.turn().await, [""; 0]);
    assert!(matches!(stage.task.rollout.current(), RolloutStep::Hold(_)), "{:?}", stage.task.rollout.current());
    let lost = |since_ms| hearing(Some(wire::Lost { since_ms, reset: true }));
    stage.hear(1, wire::Role::Idle, lost(0));
    assert_eq!(stage.turn().await, [""; 0]);
    stage.after(600, &[0]);
    stage.hear(1, wire::Role::Idle, lost(600_000));
    assert_eq!(stage.turn().await, [""; 0], "as long as it is in the set");
}

/// The primary's process has crashed outside a maintenance window.
#[tokio::test]
async fn a_failover_does_not_release_a_held_rolling_update() {
    let half_a_day_on = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 3_600 + 12;
    let window = json!({"start": format!("{:02}:00", half_a_day_on % 24), "duration": "60m"});
    let mut stage = Stage::new(&json!({}), &json!({"update": {"windows": [window]}}));
    stage.turn().await;
    let lost = || hearing(Some(wire::Lost { since_ms: 0, reset: true }));
    stage.hear(1, wire::Role::Idle, lost());
    stage.hear(2, wire::Role::Idle, lost());
    stage.task.observer.handle_lost(&name(0), Loss::Reset, stage.task.cx.now());
    stage.see_pod(0, PodFacts { exited: true, ..pod("p0", "c0") });
    stage.see_election(2);
    assert_eq!(stage.turn().await, [""; 0]);
    assert!(matches!(stage.task.rollout.current(), RolloutStep::Hold(_)), "{:?}", stage.task.rollout.current());
}

/// A bad image stopped the rolling update at the first backup. The corrected image must reach that pod.
#[tokio::test]
async fn a_pod_that_never_started_is_replaced_at_once() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    stage.task.observer.handle_lost(&name(2), Loss::Reset, stage.task.cx.now());
    stage.see_pod(2, PodFacts { stuck: true, ..pod("p2-new", "") });
    assert_eq!(stage.turn().await, ["DELETE orders-2"]);
}

/// The quota has room for two pods. The new template may request fewer resources, but is refused as well.
#[tokio::test]
async fn only_one_pod_is_deleted_to_make_room_for_refused_pods() {
    let mut stage = Stage::new(&json!({}), &json!({"minInSync": 1}));
    stage.task.cx.assignment.applied.workload.pods_refused = Some("exceeded quota".into());
    stage.lose_pod(2);
    assert_eq!(stage.turn().await, [""; 0], "it may be on its way");
    stage.after(20, &[0, 1]);
    stage.see_renewal();
    assert_eq!(stage.turn().await, ["DELETE orders-1"]);
    stage.lose_pod(1);
    for _ in 0..3 {
        assert_eq!(stage.turn().await, [""; 0], "the new template is refused as well");
        stage.after(20, &[0]);
    }
}

#[tokio::test]
async fn the_target_of_a_switchover_is_not_replaced() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    stage.task.switchover.note_started(Reason::Requested, name(1), stage.task.cx.now() + Duration::from_secs(10));
    assert_eq!(stage.turn().await, [""; 0]);
    stage.after(11, &[0, 1, 2]);
    stage.see_renewal();
    assert_eq!(stage.turn().await, ["DELETE orders-1"]);
}

/// All replicas report, but none ever serves. The new template may correct that.
#[tokio::test]
async fn a_rolling_update_proceeds_after_a_long_time_without_a_primary() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    let none_serves = |stage: &mut Stage| (0..3).for_each(|ordinal| stage.hear(ordinal, wire::Role::Idle, None));
    none_serves(&mut stage);
    assert_eq!(stage.turn().await, [""; 0]);
    stage.after(60, &[]);
    none_serves(&mut stage);
    assert_eq!(stage.turn().await, [""; 0]);
    stage.after(300, &[]);
    none_serves(&mut stage);
    assert_eq!(stage.turn().await, ["DELETE orders-1"]);
}

#[tokio::test]
async fn replicas_that_await_a_manual_promotion_are_not_replaced() {
    let mut stage = Stage::new(&json!({}), &json!({"failover": {"promotion": "Manual"}}));
    for _ in 0..3 {
        (0..3).for_each(|ordinal| stage.hear(ordinal, wire::Role::Idle, None));
        assert_eq!(stage.turn().await, [""; 0]);
        stage.after(1_000, &[]);
    }
}

#[tokio::test]
async fn a_deletion_that_is_refused_is_not_repeated_at_once() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    stage.api.refuse(&Method::DELETE, "/api/v1/namespaces/shop/pods", 403, "the webhook denies it");
    assert_eq!(stage.turn().await, ["DELETE orders-1"]);
    assert_eq!(stage.turn().await, [""; 0]);
    stage.after(1, &[0, 1, 2]);
    assert_eq!(stage.turn().await, ["DELETE orders-1"]);
    stage.api.refuse_nothing();
    stage.after(1, &[0, 1, 2]);
    assert_eq!(stage.turn().await, ["DELETE orders-1"], "there is none, which is as good");
    stage.after(10, &[0, 1, 2]);
    assert_eq!(stage.turn().await, [""; 0], "the watch is behind");
}

/// The annotation is set to the same value again before a reconciliation has seen its removal.
#[tokio::test]
async fn a_repeated_request_is_answered_again() {
    let order = json!({"understudy.dev/force-primary": "payments-0"});
    let mut stage = Stage::new(&order, &json!({}));
    stage.api.put(CLUSTER, cluster(&json!({}), &json!({})));
    let answers = |stage: &Stage| stage.task.switchover.last().map(|last| last.at.clone());
    stage.turn().await;
    let first = answers(&stage).expect("it is refused");
    for _ in 0..2 {
        stage.after(3, &[0, 1, 2]);
        stage.turn().await;
    }
    assert_eq!(answers(&stage), Some(first.clone()), "it is gone");
    stage.api.put(CLUSTER, cluster(&order, &json!({})));
    for _ in 0..2 {
        stage.after(3, &[0, 1, 2]);
        stage.turn().await;
    }
    assert_ne!(answers(&stage), Some(first));
}

/// The operator requested a switchover, and attempted an election before it saw that the switchover was complete.
#[tokio::test]
async fn a_switchover_that_overtakes_an_election_keeps_its_own_reason() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    stage.turn().await;
    stage.expect_switchover();
    stage.task.observer.handle_lost(&name(0), Loss::Reset, stage.task.cx.now());
    let lost = || hearing(Some(wire::Lost { since_ms: 0, reset: true }));
    stage.hear(1, wire::Role::Idle, lost());
    stage.hear(2, wire::Role::Idle, lost());
    stage.api.put(LEASE, lease(2, 1));
    stage.turn().await;
    let record = &stage.task.changes.records()[0];
    assert_eq!((record.to.as_str(), record.epoch, record.reason.as_str()), ("orders-1", 2, "Switchover"));
    assert_eq!(record.elect_ms, None);
}

/// The primary crashes just after the failed switchover, and the brokers hold an election.
#[tokio::test]
async fn a_failover_is_not_attributed_to_an_earlier_failed_switchover() {
    let mut stage = Stage::new(&json!({}), &json!({}));
    stage.turn().await;
    stage.task.switchover.note_started(Reason::Requested, name(1), stage.task.cx.now() + Duration::from_secs(10));
    stage.expect_switchover();
    let kind = PeerEventKind::HandedOver(Err("the Lease could not be changed".into()));
    stage.task.handle_peer(PeerEvent { name: name(0), at: Instant::now(), kind });
    stage.task.observer.handle_lost(&name(0), Loss::Reset, stage.task.cx.now());
    stage.turn().await;
    stage.see_election(1);
    assert_eq!(stage.task.changes.records()[0].reason, "ElectedByBrokers");
}

/// The old primary exits right after its Lease update, so its connection can close before the watch reports the update.
#[tokio::test(start_paused = true)]
async fn a_deleted_primary_that_exits_before_its_lease_update_is_seen_has_switched_over() {
    for (seconds, reason) in [(0, "Switchover"), (5, "ElectedByBrokers")] {
        let mut stage = Stage::new(&json!({}), &json!({}));
        stage.task.changes.detect(&stage.task.cx, stage.task.observer.lease().unwrap());
        stage.task.observer.handle_lost(&name(0), Loss::Reset, stage.task.cx.now());
        stage.see_pod(0, PodFacts { deleting: true, ..pod("p0", "c0") });
        stage.turn().await;
        stage.after(seconds, &[]);
        stage.see_election(1);
        assert_eq!(stage.task.changes.records()[0].reason, reason);
    }
}

fn hibernating() -> Stage {
    Stage::new(&json!({"understudy.dev/hibernation": "on"}), &json!({}))
}

#[tokio::test]
async fn pods_may_stop_once_every_broker_has_answered_the_hibernation_notice() {
    let mut stage = hibernating();
    for ordinal in 0..3 {
        stage.step_hibernation();
        assert!(!*stage.may_stop.borrow());
        let kind = PeerEventKind::HibernationPrepared;
        stage.task.handle_peer(PeerEvent { name: name(ordinal), at: Instant::now(), kind });
    }
    stage.step_hibernation();
    assert!(*stage.may_stop.borrow());
    assert_eq!(stage.reconciles.try_recv(), Ok(("shop".into(), "orders".into())));
}

#[tokio::test]
async fn no_election_is_held_while_pods_stop_or_before_the_members_are_back() {
    for returns in [true, false] {
        let mut stage = hibernating();
        let elects = async |stage: &mut Stage| {
            stage.step_hibernation();
            stage.task.elect().await;
            matches!(stage.task.election.decision(), Some(Decision::Elect { .. }))
        };
        let idle = |stage: &mut Stage, ordinal| stage.hear(ordinal, wire::Role::Idle, None);
        stage.step_hibernation();
        stage.after(6, &[]);
        stage.lose_pod(0);
        stage.lose_pod(2);
        idle(&mut stage, 1);
        assert!(!elects(&mut stage).await);
        assert!(*stage.may_stop.borrow(), "brokers that do not answer are not waited for");

        stage.task.cx.assignment.target.cluster.orders.hibernated = false;
        idle(&mut stage, 1);
        assert!(!elects(&mut stage).await);
        if returns {
            for ordinal in [0, 2] {
                stage.see_pod(ordinal, pod(&format!("q{ordinal}"), &format!("d{ordinal}")));
                let status = status(ordinal, 2, wire::Role::Idle);
                stage.task.observer.handle_status(&name(ordinal), status, true, stage.task.cx.now()).unwrap();
            }
        } else {
            stage.after(6, &[]);
        }
        idle(&mut stage, 1);
        assert!(elects(&mut stage).await, "{:?}", stage.task.election.decision());
    }
}

#[tokio::test]
async fn elections_resume_if_the_pods_keep_running_after_the_hibernation_notice() {
    let mut stage = hibernating();
    stage.step_hibernation();
    for (seconds, is_suspended) in [(6, true), (19, true), (2, false)] {
        stage.after(seconds, &[]);
        stage.hear(1, wire::Role::Idle, None);
        stage.step_hibernation();
        assert_eq!(stage.task.hibernation.suspends_elections(), is_suspended);
        assert!(*stage.may_stop.borrow());
    }
}
