//! Reads the state of a cluster's gateways. A problem that is found here holds back only the gateways, never the brokers.

use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, Secret};
use kube::Client;
use kube::api::{Api, ListParams};
use understudy_crds::{SecretKeyRef, ValidatedCluster};

use crate::model::assignment::Gateways;
use crate::model::names::{GATEWAY_CONTAINER, Names, client_tls_secret, gateway_selector_text};
use crate::reconcile::dereference::{DereferenceError, Missing, given_secret};
use crate::reconcile::ownership::is_owned_or_adoptable;

/// Twice the largest number of gateways, which leaves room for those that are terminating.
const MAX_PODS: u32 = 200;

#[derive(Clone, Debug, Default)]
pub struct ObservedGateways {
    /// Set only if this cluster owns it or can adopt it.
    pub deployment: Option<Deployment>,
    /// The operator may not read Deployments, as after an upgrade without the new RBAC rules.
    pub is_forbidden: bool,
    /// Listed only during a rolling update, when some may have an older template.
    pub pods: Vec<Pod>,
    /// A missing dependency of `spec.gateway`.
    pub missing: Option<Missing>,
}

pub(super) async fn observe(client: &Client, cluster: &ValidatedCluster) -> Result<ObservedGateways, DereferenceError> {
    let read = |what| move |source| DereferenceError::Read { what, source: Box::new(source) };
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), &cluster.namespace);
    let deployment = match deployments.get_opt(&Names::of(&cluster.name).gateway()).await {
        Err(kube::Error::Api(status)) if status.code == 403 => {
            let missing = cluster.gateway.as_ref().map(|_| Missing::GatewayAccess);
            return Ok(ObservedGateways { is_forbidden: true, missing, ..ObservedGateways::default() });
        }
        result => result.map_err(read("the gateway Deployment"))?,
    };
    let deployment = deployment.filter(|live| is_owned_or_adoptable(cluster, &live.metadata));
    let mut observed = ObservedGateways { deployment, ..ObservedGateways::default() };
    if cluster.gateway.is_none() {
        return Ok(observed);
    }
    if observed.deployment.as_ref().is_some_and(|live| !summarize(live).is_updated) {
        let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.namespace);
        let params = ListParams::default().labels(&gateway_selector_text(&cluster.name)).limit(MAX_PODS);
        observed.pods = pods.list(&params).await.map_err(read("the gateway pods"))?.items;
    }
    observed.missing = missing_ca(client, cluster).await?;
    Ok(observed)
}

/// The CA with which gateways verify the brokers. `None` without TLS.
pub(super) fn broker_ca(cluster: &ValidatedCluster) -> Option<SecretKeyRef> {
    let (gateway, secret_name) = (cluster.gateway.as_ref()?, client_tls_secret(cluster)?);
    Some(gateway.broker_ca.clone().unwrap_or(SecretKeyRef { secret_name, key: "ca.crt".into() }))
}

async fn missing_ca(client: &Client, cluster: &ValidatedCluster) -> Result<Option<Missing>, DereferenceError> {
    let Some(ca) = broker_ca(cluster) else { return Ok(None) };
    let is_given = cluster.gateway.as_ref().is_some_and(|gateway| gateway.broker_ca.is_some());
    let operator_issues = cluster.clients.tls.iter().any(|tls| tls.secret_name.is_none() && tls.issuer.is_none());
    if operator_issues && !is_given {
        return Ok(None);
    }
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &cluster.namespace);
    Ok(match given_secret(&secrets, "spec.gateway.brokerCa", &ca.secret_name, &[&ca.key]).await?.err() {
        missing if is_given => missing,
        Some(Missing::NoKey { name, .. }) => Some(Missing::GatewayCa { name }),
        // A server certificate that does not exist is already reported for the brokers.
        _ => None,
    })
}

pub(super) fn pod_spec(deployment: &Deployment) -> Option<&PodSpec> {
    deployment.spec.as_ref()?.template.spec.as_ref()
}

pub(super) fn container(pod: &PodSpec) -> Option<&Container> {
    pod.containers.iter().find(|container| container.name == GATEWAY_CONTAINER)
}

pub(super) fn summarize(deployment: &Deployment) -> Gateways {
    let status = deployment.status.clone().unwrap_or_default();
    let is_seen = status.observed_generation.is_some() && status.observed_generation == deployment.metadata.generation;
    let (pods, updated) = (status.replicas.unwrap_or(0), status.updated_replicas.unwrap_or(0));
    let wanted: Option<i32> = deployment.spec.as_ref().and_then(|spec| spec.replicas);
    let condition = |kind: &str, value: &str| {
        let is_it = |condition: &&DeploymentCondition| condition.type_ == kind && condition.status == value;
        status.conditions.iter().flatten().find(is_it)?.message.clone()
    };
    Gateways {
        pods,
        ready: status.ready_replicas.unwrap_or(0),
        is_updated: is_seen && updated == pods && wanted.is_none_or(|wanted| pods <= wanted),
        image: pod_spec(deployment).and_then(container).and_then(|container| container.image.clone()),
        failure: condition("ReplicaFailure", "True").or_else(|| condition("Progressing", "False")).filter(|_| is_seen),
    }
}
