//! Rollouts: assesses each pod, asks [`rollout::next`] for the next step, and deletes outdated pods.

mod deletions;
mod grace;

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, Preconditions};
use understudy_crds::{Promotion, UpdateStrategy};
use understudy_election::Register;
use understudy_record::ReplicaName;
use understudy_record::version::ClusterVersion;

use self::deletions::Deletions;
use self::grace::GracePeriods;
use super::account::{is_lease_access_in_doubt, predates_account};
use super::context::{Context, unix_now};
use super::job::{API_TIMEOUT, with_timeout};
use super::observe::Observer;
use super::replacement::is_listed;
use crate::model::observed::ReplicaHealth;
use crate::model::pod::PodFacts;
use crate::model::rollout::{self, RolloutHold, RolloutPod, RolloutRules, RolloutStep, RolloutWait, Suspension};

pub(crate) struct Deleted {
    pod: ReplicaName,
    uid: String,
    result: Result<(), String>,
}

pub(crate) struct Rollout {
    current: RolloutStep,
    grace: GracePeriods,
    deletions: Deletions,
}

impl Rollout {
    pub(crate) fn new() -> Self {
        Self { current: RolloutStep::Done, grace: GracePeriods::default(), deletions: Deletions::default() }
    }

    /// The step that [`Self::step`] last computed.
    pub(crate) fn current(&self) -> &RolloutStep {
        &self.current
    }

    pub(crate) fn wakes_at(&self) -> Duration {
        self.deletions.wakes_at()
    }

    /// Computes the next step. Returns it for execution unless the StatefulSet is behind the spec.
    pub(crate) fn step(&mut self, cx: &Context, observer: &Observer) -> Option<RolloutStep> {
        let mut pods = self.assess_pods(cx, observer);
        let cluster = cx.cluster();
        let suspension = include_revoked(cx, observer, &mut pods, Suspension::of(cluster, unix_now()));
        let rules = RolloutRules {
            replicas: cluster.replicas.into(),
            min_in_sync: min_in_sync(cx, observer),
            supervised: cluster.update == UpdateStrategy::Supervised,
            suspension,
        };
        self.current = if cluster.orders.hibernated {
            RolloutStep::Done
        } else {
            guarded(cx, observer, &pods, rollout::next(&pods, rules))
        };
        (!cx.workload().is_behind).then(|| self.current.clone())
    }

    /// Returns a job that deletes the pod, unless a failed deletion is still backing off.
    pub(crate) fn delete(
        &mut self,
        cx: &Context,
        pod: ReplicaName,
        uid: String,
    ) -> Option<impl Future<Output = Deleted> + use<>> {
        if self.deletions.has_deleted(&uid)
            || !self.deletions.begin(cx.now(), &uid, cx.workload().update_revision.as_ref())
        {
            return None;
        }
        let api = cx.api::<Pod>();
        Some(async move {
            let result = with_timeout(API_TIMEOUT, delete_pod(&api, &pod, &uid)).await;
            Deleted { pod, uid, result }
        })
    }

    pub(crate) fn handle_deleted(&mut self, cx: &Context, Deleted { pod, uid, result }: Deleted) {
        match result {
            Ok(()) => {
                self.deletions.note_deleted();
                cx.events.normal("PodReplaced", "Roll", format!("deleted outdated pod {pod} for a rolling update"));
            }
            Err(error) => {
                tracing::warn!(cluster = %cx.cluster().name, %pod, error, "failed to delete an outdated pod; retrying");
                if self.deletions.note_refused(cx.now(), &uid) {
                    let note = format!("the rolling update is blocked: outdated pod {pod} cannot be deleted: {error}");
                    cx.events.warning("PodNotReplaced", "Roll", note);
                }
            }
        }
    }

    pub(crate) fn handle_new_term(&mut self, now: Duration) {
        self.grace.note_moved(now);
    }

    fn assess_pods(&mut self, cx: &Context, observer: &Observer) -> Vec<RolloutPod> {
        let (now, existing) = (cx.now(), observer.pods());
        self.deletions.forget_all_but(&existing.values().map(|pod| &pod.uid).collect());
        let revision = cx.workload().update_revision.as_ref();
        let is_outdated = |pod: &PodFacts| revision.is_some() && pod.revision.as_ref() != revision;
        // Deleting more pods does not help if the API server refuses the new template too.
        let is_accepted = !self.deletions.has_tried(revision) || existing.values().any(|pod| !is_outdated(pod));
        let makes_room = cx.workload().pods_refused.is_some() && is_accepted;
        let mut pods = Vec::new();
        // Fenced pods are left untouched for inspection.
        for name in cx.replicas().filter(|name| !cx.cluster().orders.fenced.contains(name.as_str())) {
            let health = health(cx, observer, &name);
            let pod = existing.get(&name);
            let is_over = self.grace.is_over(now, &name, pod.map_or("", |pod| pod.uid.as_str()), health);
            let pod = pod.filter(|pod| !pod.deleting && !self.deletions.has_deleted(&pod.uid));
            pods.push(RolloutPod {
                uid: pod.map(|pod| pod.uid.clone()),
                outdated: pod.is_some_and(is_outdated),
                in_sync: health == ReplicaHealth::InSync,
                ready: pod.is_some_and(|pod| pod.ready),
                busy: health != ReplicaHealth::InSync && !is_over,
                stuck: health == ReplicaHealth::Stuck,
                refused: health == ReplicaHealth::Absent && is_over && makes_room,
                primary: observer.holder() == Some(&name),
                name,
            });
        }
        pods
    }
}

/// Marks backups with a revoked token as outdated, and returns the suspension that then applies. They could not take over, so
/// they wait for neither maintenance nor a window. Other pods still do.
fn include_revoked(
    cx: &Context,
    observer: &Observer,
    pods: &mut [RolloutPod],
    suspension: Option<Suspension>,
) -> Option<Suspension> {
    let is_revoked =
        |pod: &RolloutPod| !pod.primary && observer.pods().get(&pod.name).is_some_and(|it| predates_account(cx, it));
    if observer.serving(cx.now()).is_none() || !pods.iter().any(is_revoked) {
        return suspension;
    }
    for pod in pods {
        pod.outdated = is_revoked(pod) || (pod.outdated && suspension.is_none());
        // It cannot read the Lease, so it may never find the primary.
        pod.stuck |= is_revoked(pod) && observer.lease().is_some_and(|lease| !is_listed(lease, &pod.name));
    }
    suspension.filter(|it| *it == Suspension::Paused)
}

/// Holds back a deletion that others have made harmful, by revoking the primary's access, deleting a claim or not upgrading
/// a standby's source.
fn guarded(cx: &Context, observer: &Observer, pods: &[RolloutPod], step: RolloutStep) -> RolloutStep {
    let RolloutStep::Delete { pod, .. } = &step else { return step };
    let loses_volume: bool = cx.workload().claim_of(cx.cluster(), pod.as_str()).is_some_and(|claim| claim.is_deleting);
    if loses_volume && !pods.iter().any(|other| other.name != *pod && other.in_sync) {
        return RolloutStep::Hold(RolloutHold::LastVolume { pod: pod.clone() });
    }
    if let Some(version) = old_source(cx, observer, pod) {
        return RolloutStep::Hold(RolloutHold::OldSource { pod: pod.clone(), version });
    }
    if pods.iter().any(|it| it.name == *pod && it.in_sync && !it.primary) && is_lease_access_in_doubt(cx, observer) {
        let outdated: usize = pods.iter().filter(|it| it.outdated).count();
        return RolloutStep::Wait { outdated, reason: RolloutWait::LeaseAccess };
    }
    step
}

/// The version of a standby's copy, if its running build can follow a source at that version and this release's cannot.
fn old_source(cx: &Context, observer: &Observer, pod: &ReplicaName) -> Option<ClusterVersion> {
    let status = observer.state().replica(pod)?.live_status(cx.now())?;
    let has_copy: bool = status.standby.as_ref().is_some_and(|it| it.complete.is_some() && !it.promoted);
    let version = ClusterVersion::said(status.cluster_version);
    let is_supported: bool = ClusterVersion::said(status.oldest_version) <= version;
    (has_copy && is_supported && version < ClusterVersion::OLDEST).then_some(version)
}

fn health(cx: &Context, observer: &Observer, name: &ReplicaName) -> ReplicaHealth {
    let now = cx.now();
    let Some(replica) = observer.state().replica(name).filter(|_| observer.pods().contains_key(name)) else {
        return ReplicaHealth::Absent;
    };
    if let Some(standby) = replica.live_status(now).and_then(|status| status.standby.as_ref()) {
        // A broker refuses to start if its flags and its store disagree on whether it is a standby.
        return match (cx.cluster().replica_of.is_some(), standby.promoted) {
            (true, false) => ReplicaHealth::InSync,
            (false, true) => ReplicaHealth::Stuck,
            (true, true) | (false, false) => ReplicaHealth::Busy,
        };
    }
    let primary = observer.serving(now);
    let is_slow = primary.is_some_and(|primary| primary.slow_backups.iter().any(|slow| slow == name.as_str()));
    match replica.health(name, observer.lease(), primary.is_some(), now) {
        _ if matches!(observer.register(), Register::Unread) => ReplicaHealth::Busy,
        // The primary removed this backup from the set for being slow. The update may be the remedy. One stall is too
        // short to make its pod unready.
        ReplicaHealth::Busy if is_slow && observer.pods().get(name).is_some_and(|pod| !pod.ready) => {
            ReplicaHealth::Stuck
        }
        // Manual promotion has no deadline.
        ReplicaHealth::Leaderless if cx.cluster().promotion == Promotion::Manual => ReplicaHealth::Busy,
        health => health,
    }
}

/// The larger of the spec's value and the primary's, which differ until the primary has reloaded its settings.
pub(super) fn min_in_sync(cx: &Context, observer: &Observer) -> usize {
    let wanted = u32::from(cx.cluster().min_in_sync);
    let settings = observer.serving(cx.now()).and_then(|primary| primary.settings.as_ref());
    usize::try_from(settings.map_or(wanted, |settings| settings.min_in_sync.max(wanted))).unwrap_or(usize::MAX)
}

async fn delete_pod(api: &Api<Pod>, pod: &ReplicaName, uid: &str) -> Result<(), kube::Error> {
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    match api.delete(pod.as_str(), &DeleteParams::default().preconditions(preconditions)).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        result => result.map(drop),
    }
}
