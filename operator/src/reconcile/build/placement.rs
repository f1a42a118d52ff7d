//! Affinity and topology spread constraints of the broker pods.

use k8s_openapi::api::core::v1::{
    Affinity, PodAffinityTerm, PodAntiAffinity, TopologySpreadConstraint, WeightedPodAffinityTerm,
};
use understudy_crds::{Spread, ValidatedCluster, WhenUnsatisfiable};

use crate::model::names::{group_selector, selector};

pub(super) const HOSTNAME_KEY: &str = "kubernetes.io/hostname";
const ZONE_KEY: &str = "topology.kubernetes.io/zone";
const NODE_WEIGHT: i32 = 100;
/// Lower than `NODE_WEIGHT`, because sharing a node is worse than sharing a zone.
const ZONE_WEIGHT: i32 = 50;
/// Counts for each broker of the group on a node. It is the lowest weight, so that it does not outweigh the other two.
const GROUP_WEIGHT: i32 = 1;

/// Separates the brokers by node and zone, and spreads a group's brokers over the nodes. A `podAntiAffinity` in the spec
/// replaces these rules.
///
/// Zones use anti-affinity because a spread constraint would rank nodes without the zone label last.
pub(super) fn affinity(cluster: &ValidatedCluster) -> Affinity {
    let term = |key: &str| PodAffinityTerm {
        label_selector: Some(selector(&cluster.name)),
        topology_key: key.into(),
        ..PodAffinityTerm::default()
    };
    let weighted = |weight, key| WeightedPodAffinityTerm { weight, pod_affinity_term: term(key) };
    let (required, mut preferred) = match cluster.scheduling.spread {
        Spread::Preferred => (None, vec![weighted(NODE_WEIGHT, HOSTNAME_KEY)]),
        Spread::Required => (Some(vec![term(HOSTNAME_KEY)]), Vec::new()),
    };
    let given = cluster.affinity.clone().unwrap_or_default();
    if !has_own_constraints(cluster) && !prefers_a_zone(&given) {
        preferred.push(weighted(ZONE_WEIGHT, ZONE_KEY));
    }
    preferred.extend(cluster.group.as_ref().map(|group| WeightedPodAffinityTerm {
        weight: GROUP_WEIGHT,
        pod_affinity_term: PodAffinityTerm { label_selector: Some(group_selector(&group.name)), ..term(HOSTNAME_KEY) },
    }));
    let apart = PodAntiAffinity {
        required_during_scheduling_ignored_during_execution: required,
        preferred_during_scheduling_ignored_during_execution: Some(preferred).filter(|terms| !terms.is_empty()),
    };
    Affinity { pod_anti_affinity: given.pod_anti_affinity.or(Some(apart)), ..given }
}

fn has_own_constraints(cluster: &ValidatedCluster) -> bool {
    let in_template = cluster.pod_template.spec.as_ref().and_then(|spec| spec.get("topologySpreadConstraints"));
    !cluster.scheduling.topology_spread_constraints.is_empty() || in_template.is_some()
}

/// Whether the spec has a soft rule on zones, which the default would compete with.
fn prefers_a_zone(given: &Affinity) -> bool {
    let nodes = given.node_affinity.iter().flat_map(|it| &it.preferred_during_scheduling_ignored_during_execution);
    let pods = given.pod_affinity.iter().flat_map(|it| &it.preferred_during_scheduling_ignored_during_execution);
    let node_keys = nodes.flatten().flat_map(|term| &term.preference.match_expressions).flatten().map(|it| &it.key);
    let pod_keys = pods.flatten().map(|term| &term.pod_affinity_term.topology_key);
    node_keys.chain(pod_keys).any(|key| key == ZONE_KEY)
}

pub(super) fn spread_constraints(cluster: &ValidatedCluster) -> Vec<TopologySpreadConstraint> {
    let constraint = |max_skew, key: &str, otherwise: WhenUnsatisfiable, min_domains| TopologySpreadConstraint {
        max_skew,
        min_domains,
        topology_key: key.into(),
        when_unsatisfiable: otherwise.as_str().into(),
        label_selector: Some(selector(&cluster.name)),
        ..TopologySpreadConstraint::default()
    };
    let given = &cluster.scheduling.topology_spread_constraints;
    if given.is_empty() {
        return vec![constraint(1, HOSTNAME_KEY, WhenUnsatisfiable::ScheduleAnyway, None)];
    }
    given.iter().map(|it| constraint(it.max_skew, &it.topology_key, it.when_unsatisfiable, it.min_domains)).collect()
}
