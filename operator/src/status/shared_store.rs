//! Reports a shared-store cluster whose only broker may still be writing on a lost node. Pure.
//!
//! The operator takes no action here. Kubernetes replaces the pod once the kubelet confirms its end, or once the node is
//! deleted or tainted as out of service. Only that excludes the old writer; no timeout does.

use understudy_crds::ClusterMode;

use super::Snapshot;

pub(super) const WAITING_FOR_FENCING: &str = "WaitingForFencing";

/// The message of the condition, while it applies.
pub(super) fn waiting_for_fencing(snapshot: &Snapshot<'_>) -> Option<String> {
    if snapshot.cluster.mode != ClusterMode::SharedStore {
        return None;
    }
    let name = snapshot.cluster.pod_names().next()?;
    let seen = snapshot.seen(&name).filter(|seen| seen.live_status(snapshot.now).is_none())?;
    let pod = seen.pod.as_ref()?;
    let node = pod.node.as_ref()?;
    // An operator without access to nodes sees only that the kubelet does not confirm the deletion.
    let is_unconfirmed = pod.is_stuck_terminating(snapshot.unix_now) && !pod.exited;
    (snapshot.nodes.is_lost(node) == Some(true) || is_unconfirmed).then(|| {
        format!(
            "node {node} does not respond, and {name} may still be writing to its volume. Power the node off, then \
             run: kubectl taint node {node} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute. Do not \
             force-delete the pod"
        )
    })
}
