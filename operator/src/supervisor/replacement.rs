//! Replaces lost backups. The rules are in [`crate::model::replacement`].

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_election::Lease;
use understudy_record::ReplicaName;

use super::context::{Context, unix_now};
use super::job::RetryingJob;
use super::observe::Observer;
use super::rollout::min_in_sync;
use super::volume_deletion::{Deletion, RETRY_AFTER};
use crate::model::pod::PodFacts;
use crate::model::replacement::{self, Lost, Obstacle, Plan, Replica, Rules, Step};

pub(crate) struct Replaced {
    plan: Plan,
    pod_uid: String,
    result: Result<(), String>,
}

#[derive(Default)]
pub(crate) struct Replacement {
    current: Option<Plan>,
    /// The UID of each lost pod, and since when it has been lost. A new operator starts counting again.
    lost_since: BTreeMap<ReplicaName, (String, Duration)>,
    last_nodes: BTreeMap<ReplicaName, String>,
    /// The UID of the pod that was deleted last. The watch may still show it.
    deleted: Option<String>,
    failure: Option<String>,
    job: RetryingJob,
}

impl Replacement {
    pub(crate) fn current(&self) -> Option<&Plan> {
        self.current.as_ref()
    }

    /// Returns a job that deletes a backup's claim and pod, if one is due. `is_busy`: a rolling update or a switchover counts on
    /// the running pods.
    pub(crate) fn step(
        &mut self,
        cx: &Context,
        observer: &Observer,
        is_busy: bool,
    ) -> Option<impl Future<Output = Replaced> + use<>> {
        self.current = self.plan(cx, observer, is_busy);
        let Some(plan) = self.current.as_mut().filter(|plan| plan.step == Step::Replace) else {
            self.failure = None;
            return None;
        };
        let due = plan.clone();
        if let Some(error) = &self.failure {
            plan.step = Step::Blocked(Obstacle::Failed(error.clone()));
        }
        let deletion = Deletion::new(cx, observer, &due.pod, !due.has_returned)?;
        self.job.try_start(cx.now()).then_some(async move {
            let result = deletion.run(&due.pod).await;
            Replaced { plan: due, pod_uid: deletion.into_pod_uid(), result }
        })
    }

    pub(crate) fn handle_replaced(&mut self, cx: &Context, Replaced { plan, pod_uid, result }: Replaced) {
        self.job.finish();
        // Refreshes the claims. If the queue is full, the change of the StatefulSet's status does.
        cx.request_reconcile();
        let Plan { pod, node, .. } = plan;
        match &result {
            Ok(()) => {
                self.deleted = Some(pod_uid);
                self.last_nodes.remove(&pod);
                crate::metrics::REPLACEMENTS.with_label_values(&["done"]).inc();
                let note = format!("deleted {pod} and its volume claim on node {node}; a new pod will resync");
                cx.events.warning("BackupReplaced", "Replace", note);
            }
            Err(error) => {
                self.job.set_retry_at(cx.now() + RETRY_AFTER);
                crate::metrics::REPLACEMENTS.with_label_values(&["failed"]).inc();
                tracing::warn!(cluster = %cx.cluster().name, %pod, error, "failed to replace a lost backup; retrying");
            }
        }
        self.failure = result.err();
    }

    fn plan(&mut self, cx: &Context, observer: &Observer, is_busy: bool) -> Option<Plan> {
        let Some(after) = cx.cluster().replace_lost_backups_after else {
            self.lost_since.clear();
            return None;
        };
        let now = cx.now();
        let mut replicas = Vec::new();
        for name in cx.replicas() {
            // Without a Lease, any replica may be a member.
            let in_lease = observer.lease().is_none_or(|lease| is_listed(lease, &name));
            let lost = self.assess(cx, observer, &name);
            if lost.is_none() {
                self.lost_since.remove(&name);
            }
            let is_staying = observer.pods().get(&name).is_some_and(|pod| self.is_staying(pod));
            replicas.push(Replica {
                in_lease,
                active: is_staying && observer.is_active_member(&name, now),
                lost,
                name,
            });
        }
        let confirming = observer.serving(now).is_some_and(|primary| primary.confirms_held.is_empty());
        let rules = Rules { after, min_in_sync: min_in_sync(cx, observer), confirming, suspended: suspension(cx) };
        replacement::next(&replicas, rules).or_else(|| {
            let rules =
                Rules { suspended: rules.suspended.or(is_busy.then_some("being updated or switching over")), ..rules };
            let plans = cx.replicas().filter_map(|name| {
                let (node, is_primary) = (self.returned_on(cx, observer, &name)?, observer.holder() == Some(&name));
                Some(replacement::finish(&replicas, name, node, is_primary, rules))
            });
            plans.min_by_key(|plan| plan.step != Step::Replace)
        })
    }

    /// The node of a replica that came back between the deletion of its claim and that of its pod.
    fn returned_on(&self, cx: &Context, observer: &Observer, name: &ReplicaName) -> Option<String> {
        let pod = observer.pods().get(name).filter(|pod| self.is_staying(pod))?;
        let claim = cx.workload().claim_of(cx.cluster(), name.as_str())?;
        pod.node.clone().filter(|_| claim.is_deleting)
    }

    fn is_staying(&self, pod: &PodFacts) -> bool {
        !pod.deleting && self.deleted.as_ref() != Some(&pod.uid)
    }

    fn assess(&mut self, cx: &Context, observer: &Observer, name: &ReplicaName) -> Option<Lost> {
        let now = cx.now();
        let pod = observer.pods().get(name).filter(|pod| self.deleted.as_ref() != Some(&pod.uid))?;
        if let Some(node) = &pod.node {
            self.last_nodes.insert(name.clone(), node.clone());
        }
        let mut followers = observer.serving(now).into_iter().flat_map(|primary| &primary.followers);
        let follows = followers.any(|follower| follower.identity.as_ref().is_some_and(|it| it.name == name.as_str()));
        if follows || observer.state().replica(name)?.live_status(now).is_some() {
            return None;
        }
        let claim = cx.workload().claim_of(cx.cluster(), name.as_str())?;
        let last_node = self.last_nodes.get(name).map(String::as_str);
        let node = replacement::lost_node(pod, claim, last_node, &observer.nodes(), unix_now())?;
        let since = self.lost_since.get(name).filter(|(uid, _)| *uid == pod.uid).map_or(now, |(_, since)| *since);
        self.lost_since.insert(name.clone(), (pod.uid.clone(), since));
        Some(Lost { node, lasted: now.saturating_sub(since), is_begun: claim.is_deleting && pod.node.is_some() })
    }
}

pub(super) fn suspension(cx: &Context) -> Option<&'static str> {
    let orders = &cx.cluster().orders;
    let states = [
        (orders.paused, "paused"),
        (orders.hibernated, "hibernated"),
        (orders.maintenance, "in maintenance"),
        (!orders.fenced.is_empty(), "fencing a replica"),
        // The spec that could not be applied may be the one that turns replacements off.
        (cx.assignment.problem.is_some() || cx.workload().is_behind, "not fully reconciled"),
    ];
    states.into_iter().find_map(|(holds, state)| holds.then_some(state))
}

pub(super) fn is_listed(lease: &Lease, name: &ReplicaName) -> bool {
    lease.holder().is_some_and(|holder| holder.name == *name)
        || lease.in_sync().iter().any(|member| member.name == *name)
}
