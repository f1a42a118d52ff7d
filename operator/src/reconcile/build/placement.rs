//! Affinity and topology spread constraints of brokers and gateways.

use k8s_openapi::api::core::v1::{
    Affinity, Pod, PodAffinityTerm, PodAntiAffinity, TopologySpreadConstraint, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt;
use understudy_crds::{DefaultsVersion, PodTemplate, Spread, ValidatedCluster, WhenUnsatisfiable};

use super::lineage;
use crate::model::names::{gateway_selector, group_selector, selector};
use crate::reconcile::dereference::Observed;

/// On the StatefulSet: different nodes are only preferred, because requiring them has kept a pod from its volume.
pub(super) const SHARES_NODES_ANNOTATION: &str = "understudy.dev/shares-nodes";
/// How the scheduler's versions report the nodes that a volume cannot be attached to.
const VOLUME_CONFLICTS: [&str; 3] = ["volume node affinity", "PersistentVolume's node affinity", "volume zone"];

const HOSTNAME_KEY: &str = "kubernetes.io/hostname";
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
    let brokers = selector(&cluster.name);
    let (required, mut preferred) = match cluster.scheduling.spread {
        Spread::Preferred => (None, vec![apart(&brokers, HOSTNAME_KEY, NODE_WEIGHT)]),
        Spread::Required => (Some(vec![term(&brokers, HOSTNAME_KEY)]), Vec::new()),
    };
    let given = cluster.affinity.clone().unwrap_or_default();
    let has_constraints = !cluster.scheduling.topology_spread_constraints.is_empty();
    if !has_constraints && !has_own_constraints(&cluster.pod_template) && !prefers_a_zone(&given) {
        preferred.push(apart(&brokers, ZONE_KEY, ZONE_WEIGHT));
    }
    let group = cluster.group.as_ref();
    preferred.extend(group.map(|group| apart(&group_selector(&group.name), HOSTNAME_KEY, GROUP_WEIGHT)));
    Affinity { pod_anti_affinity: given.pod_anti_affinity.or(Some(anti_affinity(required, preferred))), ..given }
}

/// Separates the gateways by node and by zone. Nothing is required, because a rolling update needs room
/// for one more pod.
pub(super) fn gateway_affinity(cluster: &ValidatedCluster, overrides: &PodTemplate) -> Affinity {
    let gateways = gateway_selector(&cluster.name);
    let given = overrides.spec.as_ref().and_then(|spec| serde_json::from_value(spec.get("affinity")?.clone()).ok());
    let mut preferred = vec![apart(&gateways, HOSTNAME_KEY, NODE_WEIGHT)];
    if !has_own_constraints(overrides) && !prefers_a_zone(&given.unwrap_or_default()) {
        preferred.push(apart(&gateways, ZONE_KEY, ZONE_WEIGHT));
    }
    Affinity { pod_anti_affinity: Some(anti_affinity(None, preferred)), ..Affinity::default() }
}

fn anti_affinity(required: Option<Vec<PodAffinityTerm>>, preferred: Vec<WeightedPodAffinityTerm>) -> PodAntiAffinity {
    PodAntiAffinity {
        required_during_scheduling_ignored_during_execution: required,
        preferred_during_scheduling_ignored_during_execution: Some(preferred).filter(|terms| !terms.is_empty()),
    }
}

fn apart(pods: &LabelSelector, key: &str, weight: i32) -> WeightedPodAffinityTerm {
    WeightedPodAffinityTerm { weight, pod_affinity_term: term(pods, key) }
}

fn term(pods: &LabelSelector, key: &str) -> PodAffinityTerm {
    PodAffinityTerm { label_selector: Some(pods.clone()), topology_key: key.into(), ..PodAffinityTerm::default() }
}

fn has_own_constraints(overrides: &PodTemplate) -> bool {
    overrides.spec.as_ref().is_some_and(|spec| spec.get("topologySpreadConstraints").is_some())
}

/// Whether the spec has a soft rule on zones, which the default would compete with.
fn prefers_a_zone(given: &Affinity) -> bool {
    let nodes = given.node_affinity.iter().flat_map(|it| &it.preferred_during_scheduling_ignored_during_execution);
    let pods = given.pod_affinity.iter().flat_map(|it| &it.preferred_during_scheduling_ignored_during_execution);
    let node_keys = nodes.flatten().flat_map(|term| &term.preference.match_expressions).flatten().map(|it| &it.key);
    let pod_keys = pods.flatten().map(|term| &term.pod_affinity_term.topology_key);
    node_keys.chain(pod_keys).any(|key| key == ZONE_KEY)
}

/// Whether a pod's volume is tied to nodes that the requirement of different nodes excludes, now or earlier. Volumes do not
/// move, so the pod would stay pending for good. The scheduler checks spread only on nodes that suit the volume.
pub(super) fn must_share_nodes(observed: &Observed) -> bool {
    let is_kept_from_volume = |pod: &Pod| {
        let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let mut causes = conditions.filter(|it| it.type_ == "PodScheduled").filter_map(|it| it.message.as_deref());
        causes.any(|cause| cause.contains("topology spread") && VOLUME_CONFLICTS.iter().any(|it| cause.contains(it)))
    };
    observed.stateful_set.iter().any(|set| set.annotations().contains_key(SHARES_NODES_ANNOTATION))
        || observed.unscheduled.iter().any(is_kept_from_volume)
}

/// Any rule in the spec on the pods' relation to each other replaces the requirement.
fn requires_different_nodes(cluster: &ValidatedCluster, observed: &Observed) -> bool {
    let has_own_affinity =
        cluster.affinity.iter().any(|it| it.pod_affinity.is_some() || it.pod_anti_affinity.is_some());
    lineage::read(cluster, observed).defaults >= DefaultsVersion::V0_4
        && cluster.scheduling.spread == Spread::Preferred
        && !has_own_affinity
        && !has_own_constraints(&cluster.pod_template)
        && !must_share_nodes(observed)
}

pub(super) fn spread_constraints(cluster: &ValidatedCluster, observed: &Observed) -> Vec<TopologySpreadConstraint> {
    let (given, default) = (&cluster.scheduling.topology_spread_constraints, over_nodes(selector(&cluster.name)));
    if given.is_empty() && requires_different_nodes(cluster, observed) {
        // Pods share a node only if every eligible node has one. Lost and cordoned nodes are tainted, and do not count.
        let when_unsatisfiable = WhenUnsatisfiable::DoNotSchedule.as_str().into();
        return vec![TopologySpreadConstraint {
            when_unsatisfiable,
            node_taints_policy: Some("Honor".into()),
            ..default
        }];
    }
    if given.is_empty() {
        return vec![default];
    }
    let constraint = |it: &understudy_crds::TopologySpread| TopologySpreadConstraint {
        max_skew: it.max_skew,
        min_domains: it.min_domains,
        topology_key: it.topology_key.clone(),
        when_unsatisfiable: it.when_unsatisfiable.as_str().into(),
        ..default.clone()
    };
    given.iter().map(constraint).collect()
}

/// Counts only pods of the same revision, so that they are still spread when the old ones are gone.
pub(super) fn gateway_spread_constraint(cluster: &ValidatedCluster) -> TopologySpreadConstraint {
    let match_label_keys = Some(vec!["pod-template-hash".into()]);
    TopologySpreadConstraint { match_label_keys, ..over_nodes(gateway_selector(&cluster.name)) }
}

fn over_nodes(pods: LabelSelector) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        max_skew: 1,
        topology_key: HOSTNAME_KEY.into(),
        when_unsatisfiable: WhenUnsatisfiable::ScheduleAnyway.as_str().into(),
        label_selector: Some(pods),
        ..TopologySpreadConstraint::default()
    }
}
