//! The PodDisruptionBudgets of the brokers and the gateways. With `maxUnavailable`, even a single pod does not block a node
//! drain.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use understudy_crds::{GatewaySettings, ValidatedCluster};

use super::{BuildError, Mode, Prepared, absent, prepare};
use crate::model::names::{Names, gateway_metadata, gateway_selector, metadata, selector};

pub(super) fn brokers(cluster: &ValidatedCluster) -> Result<Prepared, BuildError> {
    let metadata = metadata(cluster, Names::of(&cluster.name).disruption_budget());
    budget(metadata, selector(&cluster.name), cluster.max_unavailable)
}

pub(super) fn gateways(cluster: &ValidatedCluster, gateway: &GatewaySettings) -> Result<Prepared, BuildError> {
    budget(gateway_metadata(cluster), gateway_selector(&cluster.name), gateway.max_unavailable)
}

fn budget(metadata: ObjectMeta, selector: LabelSelector, max_unavailable: Option<i32>) -> Result<Prepared, BuildError> {
    let Some(pods) = max_unavailable else {
        return Ok(absent::<PodDisruptionBudget>(metadata.name.unwrap_or_default()));
    };
    let spec = PodDisruptionBudgetSpec {
        max_unavailable: Some(IntOrString::Int(pods)),
        selector: Some(selector),
        // A pod that is not ready serves no clients, so it may always be evicted.
        unhealthy_pod_eviction_policy: Some("AlwaysAllow".into()),
        ..PodDisruptionBudgetSpec::default()
    };
    prepare(&PodDisruptionBudget { metadata, spec: Some(spec), status: None }, Mode::Apply)
}
