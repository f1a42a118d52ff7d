//! Chooses which broker is the primary, so that a test's fault hits the intended components.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use understudy_crds::{SWITCHOVER_ANNOTATION, SwitchoverOutcome};

use crate::cluster::Cluster;
use crate::faults::node_of;
use crate::operator;

/// The node of the active operator.
///
/// # Errors
/// If it does not run.
pub async fn operator_node(cluster: &Cluster) -> Result<String> {
    active_operator_node(&cluster.client).await
}

/// Like [`operator_node`], for a test that has no cluster yet.
///
/// # Errors
/// If no operator is active.
pub async fn active_operator_node(client: &kube::Client) -> Result<String> {
    let leader = operator::leader(client).await?;
    let pods: Api<Pod> = Api::namespaced(client.clone(), operator::NAMESPACE);
    let pod = pods.get(&leader).await.with_context(|| format!("the operator {leader}"))?;
    pod.spec.and_then(|spec| spec.node_name).context("the operator is on no node")
}

/// Switches over, if necessary, to a broker whose pod and node satisfy `wanted`. Returns that pod and node.
///
/// # Errors
/// If no broker qualifies, or the switchover fails.
pub async fn lead_from(cluster: &Cluster, wanted: impl Fn(&str, &str) -> bool) -> Result<(String, String)> {
    let primary = cluster.primary().await?.name.to_string();
    let mut candidates = vec![primary.clone()];
    candidates.extend(cluster.pod_names(3).into_iter().filter(|pod| *pod != primary));
    for pod in candidates {
        let node = node_of(cluster, &pod).await?;
        if !wanted(&pod, &node) {
            continue;
        }
        if pod != primary {
            let epoch = cluster.epoch().await?;
            let answer = cluster.ask(SWITCHOVER_ANNOTATION, &pod).await?;
            ensure!(answer.outcome == SwitchoverOutcome::Done, "{}", answer.message);
            cluster.ready_after(epoch).await?;
            let heir = cluster.primary().await?.name;
            ensure!(heir.as_str() == pod, "{heir} leads, though {pod} was handed the role");
        }
        return Ok((pod, node));
    }
    anyhow::bail!("no broker is one that was asked for")
}
