//! The facts about a Pod that elections, rollouts and the status need. Pure.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

use crate::model::names::{BROKER_CONTAINER, ROLE_LABEL};

/// Seconds for which a pod may have trouble before an administrator is needed: enough for an autoscaler to add a node.
const STARTS_WITHIN: i64 = 300;
/// Seconds after the end of the grace period in which a working kubelet removes a deleted pod.
const REMOVED_WITHIN: i64 = 30;
/// A container that has been restarted this often and is backing off counts as failing persistently.
const CRASH_LOOP_RESTARTS: i32 = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodFacts {
    pub(crate) uid: String,
    pub(crate) ip: Option<String>,
    /// The address in the other IP family, in a dual-stack cluster.
    pub(crate) second_ip: Option<String>,
    pub(crate) node: Option<String>,
    pub(crate) resource_version: Option<String>,
    pub(crate) role_label: Option<String>,
    /// The container that the kubelet last reported. A change means that the previous process has exited.
    pub(crate) container_id: Option<String>,
    /// The kubelet reports that no process is running.
    pub(crate) exited: bool,
    /// The pod cannot make progress: it is unschedulable, its image is missing, or it is crash-looping.
    pub(crate) stuck: bool,
    /// Deletion has been requested. The process may still be performing a switchover.
    pub(crate) deleting: bool,
    pub(crate) ready: bool,
    /// The template revision, from the StatefulSet controller's label.
    pub(crate) revision: Option<String>,
    /// Why the pod is not running, as the kubelet or the scheduler reports it.
    pub(crate) trouble: Option<String>,
    /// Waiting will not end the trouble.
    pub(crate) hopeless: bool,
    pub(crate) unschedulable: bool,
    /// In seconds since 1970.
    pub(crate) created: Option<i64>,
    /// When the pod was created or its readiness last changed, in seconds since 1970.
    pub(crate) readiness_since: i64,
    /// The end of a deleted pod's grace period, in seconds since 1970.
    pub(crate) deletion_due: Option<i64>,
}

impl PodFacts {
    pub(crate) fn of(pod: &Pod) -> Self {
        let status = pod.status.clone().unwrap_or_default();
        let labels = pod.metadata.labels.as_ref();
        let container = status.container_statuses.iter().flatten().find(|container| container.name == BROKER_CONTAINER);
        let finished = matches!(status.phase.as_deref(), Some("Failed" | "Succeeded"));
        let is_true = |kind: &str| status.conditions.iter().flatten().any(|c| c.type_ == kind && c.status == "True");
        let unschedulable =
            status.conditions.iter().flatten().find(|c| c.type_ == "PodScheduled" && c.status == "False");
        let unschedulable = unschedulable.map(|condition| {
            let reason = condition.reason.as_deref().unwrap_or("Unschedulable");
            format!("{reason}: {}", condition.message.as_deref().unwrap_or("no node can run the pod"))
        });
        let finished_because = status.reason.clone().or_else(|| status.phase.clone()).filter(|_| finished);
        let waits_in_vain = container.is_some_and(|container| {
            container.state.as_ref().is_some_and(|state| state.waiting.is_some()) && trouble(container).is_some()
        });
        let readiness = status.conditions.iter().flatten().find(|condition| condition.type_ == "Ready");
        let readiness_since = readiness.and_then(|condition| condition.last_transition_time.as_ref());
        Self {
            second_ip: status.pod_ips.iter().flatten().nth(1).map(|second| second.ip.clone()),
            resource_version: pod.metadata.resource_version.clone(),
            role_label: labels.and_then(|labels| labels.get(ROLE_LABEL).cloned()),
            hopeless: container.is_some_and(is_hopeless),
            unschedulable: unschedulable.is_some(),
            readiness_since: readiness_since
                .or(pod.metadata.creation_timestamp.as_ref())
                .map_or(0, |at| at.0.as_second()),
            created: pod.metadata.creation_timestamp.as_ref().map(|at| at.0.as_second()),
            deletion_due: pod.metadata.deletion_timestamp.as_ref().map(|at| at.0.as_second()),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            ip: status.pod_ip.clone().filter(|ip| !ip.is_empty()),
            node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
            container_id: container.and_then(|container| container.container_id.clone()),
            exited: finished || container.is_some_and(has_exited),
            stuck: finished || waits_in_vain || unschedulable.is_some(),
            deleting: pod.metadata.deletion_timestamp.is_some(),
            ready: is_true("Ready"),
            revision: labels.and_then(|labels| labels.get("controller-revision-hash").cloned()),
            trouble: container.and_then(trouble).or(unschedulable).or(finished_because),
        }
    }

    /// Whether the trouble needs an administrator. `unix_now` is in seconds since 1970.
    pub(crate) fn is_failing(&self, unix_now: i64) -> bool {
        self.hopeless || (!self.ready && unix_now.saturating_sub(self.readiness_since) >= STARTS_WITHIN)
    }

    /// Whether the pod was deleted and should be gone by now.
    pub(crate) fn is_stuck_terminating(&self, unix_now: i64) -> bool {
        self.deletion_due.is_some_and(|due| unix_now.saturating_sub(due) >= REMOVED_WITHIN)
    }
}

fn is_hopeless(container: &ContainerStatus) -> bool {
    match container.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref()) {
        Some("ErrImageNeverPull" | "InvalidImageName") => true,
        Some("CrashLoopBackOff") => container.restart_count >= CRASH_LOOP_RESTARTS,
        _ => false,
    }
}

/// Terminated, or waiting for its next start.
fn has_exited(container: &ContainerStatus) -> bool {
    let Some(state) = &container.state else { return false };
    let ran_before = container.last_state.as_ref().is_some_and(|last| last.terminated.is_some());
    state.terminated.is_some() || (state.waiting.is_some() && ran_before)
}

fn trouble(container: &ContainerStatus) -> Option<String> {
    let state = container.state.as_ref()?;
    if let Some(waiting) = &state.waiting {
        let reason = waiting.reason.as_deref().unwrap_or("Waiting");
        if matches!(reason, "ContainerCreating" | "PodInitializing") {
            return None;
        }
        return Some(match &waiting.message {
            Some(message) => format!("{reason}: {message}"),
            None => reason.to_owned(),
        });
    }
    let ended = state.terminated.as_ref()?;
    let reason = ended.reason.as_deref().unwrap_or("Terminated");
    Some(format!("{reason}, exit code {}", ended.exit_code))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(status: serde_json::Value) -> PodFacts {
        let pod = serde_json::json!({"metadata": {"name": "orders-0", "uid": "p-1"}, "spec": {"containers": []}, "status": status});
        PodFacts::of(&serde_json::from_value(pod).unwrap())
    }

    fn container(state: serde_json::Value, last: serde_json::Value) -> PodFacts {
        let status = serde_json::json!({"name": "broker", "image": "b", "imageID": "", "ready": false, "restartCount": 0,
            "containerID": "containerd://a", "state": state, "lastState": last});
        facts(serde_json::json!({"podIP": "10.0.0.1", "containerStatuses": [status]}))
    }

    #[test]
    fn a_process_has_exited_when_the_kubelet_reports_it() {
        use serde_json::json;
        let terminated = json!({"terminated": {"exitCode": 137, "reason": "Error"}});
        let table = [
            (json!({"running": {}}), json!({}), false),
            (json!({"running": {}}), terminated.clone(), false),
            (terminated.clone(), json!({}), true),
            (json!({"waiting": {"reason": "CrashLoopBackOff"}}), terminated, true),
            (json!({"waiting": {"reason": "ContainerCreating"}}), json!({}), false),
        ];
        for (state, last, expected) in table {
            assert_eq!(container(state.clone(), last.clone()).exited, expected, "{state} after {last}");
        }
        assert!(facts(json!({"phase": "Failed", "reason": "Evicted"})).exited);
        assert!(!facts(json!({"phase": "Pending"})).exited);
    }

    /// A single exit does not count, because the kubelet restarts the process immediately.
    #[test]
    fn only_a_pod_that_cannot_make_progress_is_stuck() {
        use serde_json::json;
        let ended = json!({"terminated": {"exitCode": 1}});
        let table = [
            (json!({"running": {}}), false),
            (ended.clone(), false),
            (json!({"waiting": {"reason": "ContainerCreating"}}), false),
            (json!({"waiting": {"reason": "CrashLoopBackOff"}}), true),
            (json!({"waiting": {"reason": "ErrImageNeverPull"}}), true),
        ];
        for (state, expected) in table {
            assert_eq!(container(state.clone(), ended.clone()).stuck, expected, "{state}");
        }
        assert!(facts(json!({"phase": "Failed", "reason": "Evicted"})).stuck);
        assert!(!facts(json!({"phase": "Pending"})).stuck);
        assert!(facts(json!({"conditions": [{"type": "PodScheduled", "status": "False"}]})).stuck);
    }

    #[test]
    fn a_pod_needs_an_administrator_only_if_its_problem_lasts_or_is_permanent() {
        use serde_json::json;
        let waiting = |reason: &str, restarts: i32| {
            let container = json!({"name": "broker", "image": "b", "imageID": "", "ready": false,
                "restartCount": restarts, "state": {"waiting": {"reason": reason}}});
            let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": "1970-01-01T00:16:40Z"});
            let facts = facts(json!({"containerStatuses": [container], "conditions": [ready]}));
            [1_299, 1_300].map(|now| facts.is_failing(now))
        };
        assert_eq!(waiting("ErrImagePull", 0), [false, true]);
        assert_eq!(waiting("CrashLoopBackOff", 4), [false, true]);
        assert_eq!(waiting("CrashLoopBackOff", 5), [true, true]);
        assert_eq!(waiting("InvalidImageName", 0), [true, true]);
    }

    #[test]
    fn a_pod_problem_quotes_the_kubelet_or_the_scheduler() {
        use serde_json::json;
        let pull = json!({"waiting": {"reason": "ErrImagePull", "message": "not found"}});
        assert_eq!(container(pull, json!({})).trouble.as_deref(), Some("ErrImagePull: not found"));
        let ended = json!({"terminated": {"exitCode": 2, "reason": "Error"}});
        assert_eq!(container(ended, json!({})).trouble.as_deref(), Some("Error, exit code 2"));
        assert_eq!(container(json!({"waiting": {"reason": "ContainerCreating"}}), json!({})).trouble, None);
        let full = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3 nodes"}]});
        assert_eq!(facts(full).trouble.as_deref(), Some("Unschedulable: 0/3 nodes"));
        assert_eq!(facts(json!({"phase": "Failed", "reason": "Evicted"})).trouble.as_deref(), Some("Evicted"));
        assert_eq!(facts(json!({"phase": "Running"})).trouble, None);
    }
}
