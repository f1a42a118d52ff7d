//! Detects `spec.replicaOf` on a cluster that has its own data. The CRD's rule does not see this after the BrokerCluster was
//! deleted with `--cascade=orphan` and created again. Needs no client.

use kube::ResourceExt;
use understudy_crds::ValidatedCluster;
use understudy_lease::IN_SYNC_ANNOTATION;

use crate::reconcile::dereference::Observed;
use crate::reconcile::ownership::controller;

/// Whether applying the spec would reduce a cluster with an in-sync set to a standby's single pod.
pub(super) fn has_own_data(cluster: &ValidatedCluster, observed: &Observed) -> bool {
    let Some(lease) = observed.lease.as_ref().filter(|_| cluster.replica_of.is_some()) else { return false };
    let is_own = controller(&lease.metadata).is_some_and(|owner| owner.uid == cluster.uid);
    // `earlier` deletes a Lease that is all that is left of an earlier cluster.
    let is_in_use = is_own || observed.stateful_set.is_some() || !observed.pods.is_empty();
    is_in_use && lease.annotations().get(IN_SYNC_ANNOTATION).is_some_and(|set| !set.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cluster_with_an_in_sync_set_does_not_become_a_standby() {
        let standby = json!({"replicaOf": {"addresses": ["a:7673"], "tlsSecretName": "source"}});
        for (spec, in_sync, has_stateful_set, expected) in [
            (&standby, "orders-1/a,orders-2/b", true, true),
            (&standby, "orders-1/a,orders-2/b", false, false),
            (&standby, "", true, false),
            (&json!({}), "orders-1/a,orders-2/b", true, false),
        ] {
            let object = json!({
                "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
                "metadata": {"name": "orders", "namespace": "shop", "uid": "u-2"}, "spec": spec,
            });
            let cluster = ValidatedCluster::parse(&serde_json::from_value(object).unwrap()).unwrap();
            let lease = json!({"metadata": {"annotations": {IN_SYNC_ANNOTATION: in_sync}}});
            let observed = Observed {
                lease: serde_json::from_value(lease).unwrap(),
                stateful_set: has_stateful_set.then(Default::default),
                ..Observed::default()
            };
            assert_eq!(has_own_data(&cluster, &observed), expected, "{spec}, {in_sync}, {has_stateful_set}");
        }
    }
}
