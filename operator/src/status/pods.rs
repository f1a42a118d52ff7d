//! What keeps a cluster from being ready, as far as its pods show it. Each function returns a reason and a message. Pure.

use super::{Snapshot, volumes};
use crate::model::pod::PodFacts;
use crate::model::replacement::Step;
use crate::model::rollout::{RolloutStep, RolloutWait};

type Finding = Option<(&'static str, String)>;

/// Seconds for which a rolling update waits for a pod's `Ready` condition before it needs an administrator. A cloud load
/// balancer can take five minutes to register a pod.
const READY_WITHIN: i64 = 600;

/// A pod that needs an administrator, because it does not run or holds up a rolling update.
pub(super) fn failing(snapshot: &Snapshot<'_>) -> Finding {
    let troubled = troubled(snapshot).find(|(_, pod)| pod.is_failing(snapshot.unix_now)).map(|(text, _)| text);
    troubled.or_else(|| never_ready(snapshot)).map(|text| ("PodFailing", text))
}

fn never_ready(snapshot: &Snapshot<'_>) -> Option<String> {
    let RolloutStep::Wait { reason: RolloutWait::NotReady(awaited), .. } = snapshot.rollout else { return None };
    let is_late = |pod: &PodFacts| snapshot.unix_now.saturating_sub(pod.readiness_since) >= READY_WITHIN;
    let (name, _) = pods(snapshot).find(|(name, pod)| awaited.iter().any(|it| it.as_str() == name) && is_late(pod))?;
    Some(format!(
        "{name} is in sync but not Ready, so the rolling update waits: check its other containers and readiness gates \
         with kubectl describe pod"
    ))
}

/// A pod that does not run yet, for example while an autoscaler adds a node.
pub(super) fn pending(snapshot: &Snapshot<'_>) -> Finding {
    troubled(snapshot).next().map(|(text, _)| ("PodPending", text))
}

/// A lost backup that the operator will replace without help.
pub(super) fn being_replaced(snapshot: &Snapshot<'_>) -> Finding {
    let plan = snapshot.replacement.filter(|plan| !matches!(plan.step, Step::Blocked(_)))?;
    Some((plan.reason(), plan.to_string()))
}

pub(super) fn stuck_terminating(snapshot: &Snapshot<'_>) -> Finding {
    let (name, pod) = pods(snapshot).find(|(_, pod)| pod.is_stuck_terminating(snapshot.unix_now))?;
    let remedy = match &pod.node {
        Some(node) if !pod.exited => format!(
            "node {node} has not confirmed that it stopped. If the node is powered off, delete the Node or taint it \
             with node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
        ),
        _ => "check its finalizers and events".to_owned(),
    };
    Some(("PodStuckTerminating", format!("{name} is still terminating after its grace period: {remedy}")))
}

/// Text to append to a message that waits for pods to be created.
pub(super) fn terminating_note(snapshot: &Snapshot<'_>) -> String {
    let note = |(name, pod): (String, &PodFacts)| {
        Some(format!("; the old {name} is terminating on node {}", pod.node.as_ref()?))
    };
    pods(snapshot).filter(|(_, pod)| pod.deleting).filter_map(note).collect()
}

/// The container of a deleted pod is meant to exit.
fn troubled<'a>(snapshot: &'a Snapshot<'_>) -> impl Iterator<Item = (String, &'a PodFacts)> {
    let living = pods(snapshot).filter(|(_, pod)| !pod.deleting);
    living.filter_map(|(name, pod)| {
        Some((format!("{name}: {}{}", pod.trouble.as_ref()?, volumes::unbound_note(snapshot, &name)), pod))
    })
}

fn pods<'a>(snapshot: &'a Snapshot<'_>) -> impl Iterator<Item = (String, &'a PodFacts)> {
    let names = snapshot.cluster.pod_names().filter(|name| !snapshot.cluster.orders.fenced.contains(name));
    names.filter_map(|name| snapshot.seen(&name)?.pod.as_ref().map(|pod| (name, pod)))
}
