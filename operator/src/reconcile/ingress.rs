//! Keeps the operator's NetworkPolicies from opening what another policy has closed.
//!
//! Policies only add up, so one that admits every source would void all others that select the same pods. If there is such a
//! policy, the sources that the spec leaves unset become the namespaces that it names. Gateways lead to the brokers, so both
//! are restricted together.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{Api, ListParams};
use kube::core::{Selector, SelectorExt};
use kube::{Client, ResourceExt};
use understudy_crds::{BrokerGroup, DefaultsVersion, PodTemplate, ValidatedCluster};

use super::build::network_policy::namespace;
use super::dereference::DereferenceError;
use super::ownership::controller;
use crate::model::assignment::Warning;
use crate::model::names::{
    FIELD_MANAGER, GROUP_LABEL, INSTANCE_LABEL, MANAGED_BY_LABEL, ROLE_LABEL, gateway_selector_labels, labels,
};

/// Labels that differ between a cluster's pods, or change while they run. Any requirement on them may be met.
const VARYING_LABELS: [&str; 5] = [
    ROLE_LABEL,
    "statefulset.kubernetes.io/pod-name",
    "apps.kubernetes.io/pod-index",
    "controller-revision-hash",
    "pod-template-hash",
];

/// Fills in the unset sources of `cluster`, which may stand for a group. Returns a warning if it has done so.
pub(super) async fn restrict(
    client: &Client,
    cluster: &mut ValidatedCluster,
    defaults: DefaultsVersion,
) -> Result<Option<Warning>, DereferenceError> {
    let unset: Vec<&str> = unset_fields(cluster);
    if defaults < DefaultsVersion::V0_4 || !cluster.network_policy || unset.is_empty() {
        return Ok(None);
    }
    let policies =
        Api::<NetworkPolicy>::namespaced(client.clone(), &cluster.namespace).list(&ListParams::default()).await;
    let policies =
        policies.map_err(|source| DereferenceError::Read { what: "the NetworkPolicies", source: source.into() })?;
    let Some(other) = policies.iter().find(|policy| isolates(policy, cluster)) else { return Ok(None) };
    let group: Option<BrokerGroup> = read_group(client, cluster).await?;
    let named = named_namespaces(cluster, group.as_ref());
    let mut message = format!(
        "NetworkPolicy {} also selects the pods, so the operator does not admit all sources. Admit further ones in your \
         own policies, or in spec.{}",
        other.name_any(),
        unset.join(", spec."),
    );
    if cluster.allowed_sources.clients.is_none() && !named.is_empty() {
        message = format!("{message}. Clients are admitted from {}", Vec::from_iter(named.iter().cloned()).join(", "));
    }
    cluster.allowed_sources.clients.get_or_insert_with(|| named.iter().map(String::as_str).map(namespace).collect());
    cluster.allowed_sources.metrics.get_or_insert_default();
    if let Some(access) = &mut cluster.standby_access {
        access.sources.get_or_insert_default();
    }
    Ok(Some(("RestrictedByPolicy", message)))
}

fn unset_fields(cluster: &ValidatedCluster) -> Vec<&'static str> {
    let fields = [
        ("networkPolicies.clientsFrom", cluster.allowed_sources.clients.is_none()),
        ("networkPolicies.metricsFrom", cluster.allowed_sources.metrics.is_none()),
        ("standbyAccess.standbysFrom", cluster.standby_access.as_ref().is_some_and(|it| it.sources.is_none())),
    ];
    fields.into_iter().filter_map(|(field, is_unset)| is_unset.then_some(field)).collect()
}

/// The sidecars of a group connect to every set, but only the group's spec lists their namespaces.
async fn read_group(client: &Client, cluster: &ValidatedCluster) -> Result<Option<BrokerGroup>, DereferenceError> {
    let Some(group) = &cluster.group else { return Ok(None) };
    let read = Api::<BrokerGroup>::namespaced(client.clone(), &cluster.namespace).get_opt(group.name.as_str()).await;
    read.map_err(|source| DereferenceError::Read { what: "the BrokerGroup", source: source.into() })
}

fn named_namespaces(cluster: &ValidatedCluster, group: Option<&BrokerGroup>) -> BTreeSet<String> {
    let allowed = cluster.topology_namespaces.iter().filter(|it| *it != "*");
    let tenants = cluster.tenants.iter().chain(group.iter().flat_map(|it| &it.spec.template.topology.tenants));
    let sidecars = cluster.sidecars.iter().chain(group.iter().flat_map(|it| &it.spec.sidecars));
    allowed.chain(tenants.map(|it| &it.namespace)).chain(sidecars.flat_map(|it| &it.namespaces)).cloned().collect()
}

/// Whether `policy` is someone else's, restricts ingress, and can select a broker or a gateway.
fn isolates(policy: &NetworkPolicy, cluster: &ValidatedCluster) -> bool {
    let is_generated: bool = policy.labels().get(MANAGED_BY_LABEL).is_some_and(|it| it == FIELD_MANAGER)
        || controller(&policy.metadata).is_some_and(|owner| owner.uid == cluster.uid);
    let Some(spec) = policy.spec.as_ref().filter(|_| !is_generated) else { return false };
    if spec.policy_types.as_ref().is_some_and(|types| types.iter().all(|it| it != "Ingress")) {
        return false;
    }
    let selector: LabelSelector = spec.pod_selector.clone().unwrap_or_default();
    let with = |own: BTreeMap<String, String>, template: &PodTemplate| -> BTreeMap<String, String> {
        let given = cluster.common_metadata.labels.clone().into_iter().chain(template.metadata.labels.clone());
        given.chain(labels(&cluster.name)).chain(own).collect()
    };
    let is_group: bool = cluster.first_set.is_some();
    let group = if is_group { Some(&cluster.name) } else { cluster.group.as_ref().map(|group| &group.name) };
    let brokers =
        with(group.map(|it| (GROUP_LABEL.to_owned(), it.to_string())).into_iter().collect(), &cluster.pod_template);
    let gateways = cluster.gateway.as_ref().map(|it| with(gateway_selector_labels(&cluster.name), &it.pod_template));
    // Each set of a group has its own name as the instance.
    may_select(selector.clone(), &brokers, is_group.then_some(INSTANCE_LABEL))
        || gateways.is_some_and(|gateways| may_select(selector, &gateways, None))
}

fn may_select(mut selector: LabelSelector, pod: &BTreeMap<String, String>, also_varying: Option<&str>) -> bool {
    let is_fixed = |key: &str| !VARYING_LABELS.contains(&key) && Some(key) != also_varying;
    selector.match_labels.get_or_insert_default().retain(|key, _| is_fixed(key));
    selector.match_expressions.get_or_insert_default().retain(|it| is_fixed(&it.key));
    Selector::try_from(selector).ok().is_none_or(|selector| selector.matches(pod))
}
