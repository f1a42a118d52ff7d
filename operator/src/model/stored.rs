//! How the spec that the operator acts on differs from the stored one.

use kube::ResourceExt;
use understudy_crds::BrokerCluster;

use super::names::TEMPLATE_REPLICAS_ANNOTATION;

/// Records that the operator has promoted the standby. The value is the cluster's UID, so that a copy of the manifest is a
/// standby again.
pub(crate) const PROMOTED_ANNOTATION: &str = "understudy.dev/promoted";

/// The spec that the operator acts on.
///
/// `spec.replicaOf` is ignored once the cluster is promoted, so a GitOps tool may keep applying it. A set that someone scales
/// down keeps its replicas, because their claims could be deleted before its group reverts the change.
pub(crate) fn in_effect(stored: &BrokerCluster) -> BrokerCluster {
    let mut cluster: BrokerCluster = stored.clone();
    let uid: Option<String> = cluster.uid();
    let has_served: bool = cluster.status.as_ref().is_some_and(|status| status.uid == uid && status.epoch.is_some());
    let is_marked: bool = uid.is_some() && cluster.annotations().get(PROMOTED_ANNOTATION) == uid.as_ref();
    if is_marked || (has_served && stored.spec.replica_of.as_ref().is_some_and(|it| it.promote.is_some())) {
        cluster.spec.replica_of = None;
    }
    if let Some(replicas) = replicas_of_template(&cluster) {
        cluster.spec.replicas = cluster.spec.replicas.max(replicas);
    }
    cluster
}

fn replicas_of_template(set: &BrokerCluster) -> Option<i32> {
    set.owner_references().iter().find(|owner| owner.kind == "BrokerGroup")?;
    set.annotations().get(TEMPLATE_REPLICAS_ANNOTATION)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_its_group_scales_a_set_down() {
        for (owner, template, replicas) in [("BrokerGroup", "3", 3), ("BrokerGroup", "1", 1), ("Team", "3", 1)] {
            let object = json!({"spec": {"replicas": 1}, "metadata": {
                "annotations": {TEMPLATE_REPLICAS_ANNOTATION: template},
                "ownerReferences": [{"apiVersion": "v1", "kind": owner, "name": "shop", "uid": "1"}],
            }});
            assert_eq!(
                in_effect(&serde_json::from_value(object).unwrap()).spec.replicas,
                replicas,
                "{owner} {template}"
            );
        }
    }

    #[test]
    fn replica_of_is_ignored_only_after_this_cluster_was_promoted() {
        for (promote, mark, status, is_standby) in [
            (Some("Emergency"), "", json!(null), true),
            (Some("Planned"), "other", json!({"uid": "other", "epoch": 3}), true),
            (None, "", json!({"uid": "own", "epoch": 3}), true),
            (Some("Planned"), "", json!({"uid": "own", "epoch": 3}), false),
            (None, "own", json!(null), false),
        ] {
            let object = json!({"metadata": {"uid": "own", "annotations": {PROMOTED_ANNOTATION: mark}}, "status": status,
                "spec": {"replicaOf": {"addresses": ["a:1"], "tlsSecretName": "a", "promote": promote}}});
            let cluster = in_effect(&serde_json::from_value(object.clone()).unwrap());
            assert_eq!(cluster.spec.replica_of.is_some(), is_standby, "{object}");
        }
    }
}
