//! Replaces volumes that differ from the spec. The rules are in [`crate::model::volume_change`].

use std::time::Duration;

use understudy_crds::UpdateStrategy;
use understudy_record::ReplicaName;

use super::context::{Context, unix_now};
use super::job::RetryingJob;
use super::observe::Observer;
use super::replacement::{is_listed, suspension};
use super::rollout::min_in_sync;
use super::volume_deletion::{Deletion, RETRY_AFTER};
use crate::model::replacement::{Obstacle, Replica, Rules};
use crate::model::volume_change::{self, Candidate, VolumeStep};

pub(crate) struct VolumeReplaced {
    pod: ReplicaName,
    pod_uid: String,
    result: Result<(), String>,
}

#[derive(Default)]
pub(crate) struct VolumeChange {
    current: Option<VolumeStep>,
    /// The UID of the pod that was deleted last. The watch may still show it.
    deleted: Option<String>,
    failure: Option<String>,
    job: RetryingJob,
}

impl VolumeChange {
    pub(crate) fn current(&self) -> Option<&VolumeStep> {
        self.current.as_ref()
    }

    /// Whether a pod is being deleted that the watch may still show as running.
    pub(crate) fn is_deleting(&self, observer: &Observer) -> bool {
        self.job.is_in_flight() || observer.pods().values().any(|pod| Some(&pod.uid) == self.deleted.as_ref())
    }

    /// Returns a job that deletes a backup's claim and pod, if one is due. `is_busy`: another component counts on the pods.
    pub(crate) fn step(
        &mut self,
        cx: &Context,
        observer: &Observer,
        is_busy: bool,
    ) -> Option<impl Future<Output = VolumeReplaced> + use<>> {
        self.current = plan(cx, observer, is_busy || self.is_deleting(observer));
        let Some(VolumeStep::Replace(pod)) = self.current.clone() else { return None };
        if let Some(error) = self.failure.clone() {
            self.current = Some(VolumeStep::Wait(pod.clone(), Obstacle::Failed(error)));
        }
        let deletion: Deletion = Deletion::new(cx, observer, &pod, false)?;
        self.job.try_start(cx.now()).then_some(async move {
            let result = deletion.run(&pod).await;
            VolumeReplaced { pod, pod_uid: deletion.into_pod_uid(), result }
        })
    }

    pub(crate) fn handle_replaced(&mut self, cx: &Context, VolumeReplaced { pod, pod_uid, result }: VolumeReplaced) {
        self.job.finish();
        // Also after a success, until the reconciliation has seen the new claim.
        self.job.set_retry_at(cx.now() + RETRY_AFTER);
        cx.request_reconcile();
        self.failure = result.err();
        if let Some(error) = &self.failure {
            tracing::warn!(cluster = %cx.cluster().name, %pod, error, "failed to replace a volume; retrying");
        } else {
            self.deleted = Some(pod_uid);
            let note: String = format!("deleted {pod} and its volume claim; a new pod will resync");
            cx.events.normal("VolumeReplaced", "Replace", note);
        }
    }
}

fn plan(cx: &Context, observer: &Observer, is_busy: bool) -> Option<VolumeStep> {
    let (cluster, volumes, now) = (cx.cluster(), &cx.assignment.volumes, cx.now());
    let is_due = |name: &ReplicaName| volumes.mismatches.get(name.as_str()).is_some_and(|it| it.is_replaceable);
    if !volumes.may_replace || !cx.replicas().any(|name| is_due(&name)) {
        return None;
    }
    // A claim that someone else has deleted is no lasting copy, so its replica goes first.
    let candidate = |name: ReplicaName| {
        let claim = cx
            .workload()
            .claim_of(cluster, name.as_str())
            .filter(|it| it.is_bound && (it.is_deleting || is_due(&name)))?;
        Some(Candidate { is_primary: observer.holder() == Some(&name), is_begun: claim.is_deleting, name })
    };
    let replica = |name: ReplicaName| Replica {
        in_lease: observer.lease().is_none_or(|lease| is_listed(lease, &name)),
        active: observer.is_active_member(&name, now) && observer.pods().get(&name).is_some_and(|pod| !pod.deleting),
        lost: None,
        name,
    };
    let mut reports = observer.state().replicas().values().filter_map(|replica| replica.live_status(now));
    let states: [(bool, &str); 3] = [
        (cluster.update_windows.closed_until(unix_now()).is_some(), "outside its update windows"),
        (reports.any(|status| status.alarms.is_some_and(|alarms| alarms.disk.is_some())), "low on disk space"),
        (is_busy, "replacing a pod or switching over"),
    ];
    let rules = Rules {
        after: Duration::ZERO,
        min_in_sync: min_in_sync(cx, observer),
        confirming: observer.serving(now).is_some_and(|primary| primary.confirms_held.is_empty()),
        suspended: suspension(cx).or(states.into_iter().find_map(|(holds, state)| holds.then_some(state))),
    };
    let candidates: Vec<Candidate> = cx.replicas().filter_map(candidate).collect();
    let replicas: Vec<Replica> = cx.replicas().map(replica).collect();
    volume_change::next(&replicas, &candidates, rules, cluster.update == UpdateStrategy::Supervised)
}
