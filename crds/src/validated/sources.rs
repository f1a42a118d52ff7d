//! Converts the sources in `spec.networkPolicies` to NetworkPolicy peers.

use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyPeer};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

use super::network::parse_cidr;
use super::{InvalidCluster, labels};
use crate::spec::{IpBlock, NetworkPolicies, Selector, SelectorOperator, SelectorRequirement, TrafficSource};

/// `None` admits every source. An empty list admits none, unlike an empty `from` in a NetworkPolicy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AllowedSources {
    pub clients: Option<Vec<NetworkPolicyPeer>>,
    pub metrics: Option<Vec<NetworkPolicyPeer>>,
}

pub(super) fn parse(policies: &NetworkPolicies) -> Result<AllowedSources, InvalidCluster> {
    Ok(AllowedSources {
        clients: peers("spec.networkPolicies.clientsFrom", policies.clients_from.as_deref())?,
        metrics: peers("spec.networkPolicies.metricsFrom", policies.metrics_from.as_deref())?,
    })
}

pub(super) fn peers(
    field: &'static str,
    sources: Option<&[TrafficSource]>,
) -> Result<Option<Vec<NetworkPolicyPeer>>, InvalidCluster> {
    sources.map(|sources| sources.iter().map(|source| peer(field, source)).collect()).transpose()
}

fn peer(field: &'static str, source: &TrafficSource) -> Result<NetworkPolicyPeer, InvalidCluster> {
    let TrafficSource { pod_selector, namespace_selector, ip_block } = source;
    if ip_block.is_some() == (pod_selector.is_some() || namespace_selector.is_some()) {
        let remedy = "each source needs either ipBlock, or one or both of podSelector and namespaceSelector";
        return Err(InvalidCluster::Field { field, remedy });
    }
    Ok(NetworkPolicyPeer {
        pod_selector: pod_selector.as_ref().map(|given| selector(field, given)).transpose()?,
        namespace_selector: namespace_selector.as_ref().map(|given| selector(field, given)).transpose()?,
        ip_block: ip_block.as_ref().map(|given| block(field, given)).transpose()?,
    })
}

fn selector(field: &'static str, given: &Selector) -> Result<LabelSelector, InvalidCluster> {
    given.match_labels.iter().try_for_each(|(key, value)| labels::check_label(field, key, value))?;
    let requirements = given.match_expressions.iter().map(|given| requirement(field, given));
    Ok(LabelSelector {
        match_labels: Some(given.match_labels.clone()).filter(|all| !all.is_empty()),
        match_expressions: Some(requirements.collect::<Result<Vec<_>, _>>()?).filter(|all| !all.is_empty()),
    })
}

fn requirement(field: &'static str, given: &SelectorRequirement) -> Result<LabelSelectorRequirement, InvalidCluster> {
    let SelectorRequirement { key, operator, values } = given;
    labels::check_key(field, key)?;
    values.iter().try_for_each(|value| labels::check_label(field, key, value))?;
    if matches!(operator, SelectorOperator::In | SelectorOperator::NotIn) == values.is_empty() {
        let remedy = "matchExpressions needs values with the operators In and NotIn, and none with the others";
        return Err(InvalidCluster::Field { field, remedy });
    }
    let values = Some(values.clone()).filter(|all| !all.is_empty());
    Ok(LabelSelectorRequirement { key: key.clone(), operator: operator.as_str().into(), values })
}

fn block(field: &str, given: &IpBlock) -> Result<IPBlock, InvalidCluster> {
    let whole = parse_cidr(field, &given.cidr)?;
    for text in &given.except {
        let part = parse_cidr(field, text)?;
        if part == whole || !whole.contains(&part) {
            return Err(InvalidCluster::value(field, text, &format!("except must list smaller ranges within {whole}")));
        }
    }
    Ok(IPBlock { cidr: given.cidr.clone(), except: Some(given.except.clone()).filter(|all| !all.is_empty()) })
}
