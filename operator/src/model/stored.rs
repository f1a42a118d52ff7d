//! The custom resources as the API server stores them.

use kube::ResourceExt;
use understudy_crds::extended::Extended;
use understudy_crds::{BrokerCluster, BrokerGroup};

pub(crate) type StoredCluster = Extended<BrokerCluster>;
pub(crate) type StoredGroup = Extended<BrokerGroup>;

/// Records that the operator has promoted the standby. The value is the cluster's UID, so that a copy of the manifest is a
/// standby again.
pub(crate) const PROMOTED_ANNOTATION: &str = "understudy.dev/promoted";

/// The cluster without `spec.replicaOf`, once it is promoted. A GitOps tool may therefore keep applying that field.
pub(crate) fn in_effect(stored: &StoredCluster) -> BrokerCluster {
    let mut cluster: BrokerCluster = stored.base.clone();
    let uid: Option<String> = cluster.uid();
    let has_served: bool = cluster.status.as_ref().is_some_and(|status| status.uid == uid && status.epoch.is_some());
    let is_marked: bool = uid.is_some() && cluster.annotations().get(PROMOTED_ANNOTATION) == uid.as_ref();
    if is_marked || (has_served && stored.additions.replica_of.promote.is_some()) {
        cluster.spec.replica_of = None;
    }
    cluster
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
