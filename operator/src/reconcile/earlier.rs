//! Handles the leftovers of an earlier cluster of the same name before a new cluster's objects are created. Its pods
//! can write the Lease until they have terminated, and that Lease would give the new cluster an in-sync set whose
//! members no longer exist.
//!
//! The check applies only while the new cluster has neither a StatefulSet nor its own Lease, so that no pod can belong
//! to it. It never changes a volume, or a Lease of the same name that belongs to another application.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, DeleteParams, ListParams, Preconditions};
use kube::{Client, Resource, ResourceExt};
use understudy_crds::{BrokerCluster, ValidatedCluster};
use understudy_lease::{GIVEN_EPOCH_ANNOTATION, IN_SYNC_ANNOTATION};

use crate::model::names::{FIELD_MANAGER, MANAGED_BY_LABEL, Names, selector_text};
use crate::reconcile::apply::ApplyError;
use crate::reconcile::ownership::controller;

#[derive(Debug, PartialEq, Eq)]
enum Remains {
    Nothing,
    /// A pod of the earlier cluster, which must terminate first.
    Pod {
        name: String,
        owner: String,
    },
    /// The earlier cluster's Lease. No pod remains that could write it.
    Lease,
    /// A Lease that belongs to another application.
    Foreign {
        owner: String,
    },
}

/// Deletes the Lease of an earlier cluster. Call it only for a cluster that has no StatefulSet.
///
/// # Errors
/// If pods of an earlier cluster remain, the Lease belongs to another application, or an API request fails.
pub(crate) async fn leave_behind(client: &Client, cluster: &ValidatedCluster) -> Result<(), ApplyError> {
    let name = Names::of(&cluster.name).lease();
    let failed = |verb, kind: &str, name: &str| {
        let (kind, name) = (kind.to_owned(), name.to_owned());
        move |source| ApplyError::Api { verb, kind, name, source: Box::new(source) }
    };
    let leases: Api<Lease> = Api::namespaced(client.clone(), &cluster.namespace);
    let lease = leases.get_opt(&name).await.map_err(failed("read", "Lease", &name))?;
    let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.namespace);
    let of_name = ListParams::default().labels(&selector_text(&cluster.name));
    let pods = pods.list(&of_name).await.map_err(failed("list", "Pod", &name))?.items;
    match remains(cluster, lease.as_ref(), &pods) {
        Remains::Nothing => Ok(()),
        Remains::Pod { name, owner } => Err(ApplyError::Earlier { kind: "Pod".into(), name, owner }),
        Remains::Foreign { owner } => Err(ApplyError::Taken { kind: "Lease".into(), name, owner }),
        Remains::Lease => {
            tracing::info!(cluster = %cluster.name, namespace = cluster.namespace,
                "deleting the Lease left by an earlier cluster of the same name");
            // Only the version that was read is deleted, because a later write would come from a new user of the Lease.
            let (uid, resource_version) =
                lease.map(|lease| (lease.uid(), lease.resource_version())).unwrap_or_default();
            let params = DeleteParams::default().preconditions(Preconditions { uid, resource_version });
            match leases.delete(&name, &params).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
                deleted => deleted.map(drop).map_err(failed("delete", "Lease", &name)),
            }
        }
    }
}

fn remains(cluster: &ValidatedCluster, lease: Option<&Lease>, pods: &[Pod]) -> Remains {
    let is_own = |lease: &Lease| controller(&lease.metadata).is_some_and(|owner| owner.uid == cluster.uid);
    if lease.is_some_and(is_own) {
        return Remains::Nothing;
    }
    // A pod without a controller was orphaned, manually or by `apply`, and the next StatefulSet adopts it.
    let controlled = pods.iter().find_map(|pod| Some((pod.name_any(), controller(&pod.metadata)?)));
    match (controlled, lease) {
        (Some((name, owner)), _) => Remains::Pod {
            name,
            owner: format!("owned by the deleted {} {}, uid {}", owner.kind, owner.name, owner.uid),
        },
        (None, Some(lease)) => match whose(lease) {
            Whose::Nobodys => Remains::Nothing,
            Whose::Clusters if pods.is_empty() => Remains::Lease,
            Whose::Clusters => Remains::Nothing,
            Whose::Anothers { owner } => Remains::Foreign { owner },
        },
        (None, None) => Remains::Nothing,
    }
}

enum Whose {
    /// The Lease is blank. A new cluster treats it as absent, regardless of who created it.
    Nobodys,
    /// The Lease belongs to a broker cluster.
    Clusters,
    Anothers {
        owner: String,
    },
}

/// Recognizes a cluster's Lease by metadata that only the operator and the brokers write.
fn whose(lease: &Lease) -> Whose {
    let is_cluster = |owner: &OwnerReference| {
        owner.kind == BrokerCluster::kind(&())
            && owner.api_version.split('/').next() == Some(&*BrokerCluster::group(&()))
    };
    if lease.owner_references().iter().any(is_cluster) {
        return Whose::Clusters;
    }
    if let Some(owner) = lease.owner_references().first() {
        return Whose::Anothers { owner: format!("owned by {} {}, uid {}", owner.kind, owner.name, owner.uid) };
    }
    let is_written =
        [IN_SYNC_ANNOTATION, GIVEN_EPOCH_ANNOTATION].iter().any(|name| lease.annotations().contains_key(*name));
    if is_written || lease.labels().get(MANAGED_BY_LABEL).is_some_and(|manager| manager == FIELD_MANAGER) {
        return Whose::Clusters;
    }
    let spec = lease.spec.clone().unwrap_or_default();
    match spec.holder_identity.filter(|holder| !holder.is_empty()) {
        Some(holder) => Whose::Anothers { owner: format!("held by {holder}") },
        None if spec.lease_transitions.is_some() => Whose::Anothers { owner: "currently not held".into() },
        None => Whose::Nobodys,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cluster() -> ValidatedCluster {
        crate::reconcile::validate::example("u-2").cluster
    }

    fn metadata(name: &str, kind: &str, owner: Option<&str>) -> Value {
        let owners: Vec<_> = owner
            .into_iter()
            .map(|uid| json!({"apiVersion": "understudy.dev/v1alpha1", "kind": kind, "name": "orders", "uid": uid, "controller": true}))
            .collect();
        json!({ "metadata": { "name": name, "ownerReferences": owners } })
    }

    fn lease(owner: Option<&str>) -> Lease {
        from(&metadata("orders", "BrokerCluster", owner))
    }

    fn from(lease: &Value) -> Lease {
        serde_json::from_value(lease.clone()).unwrap()
    }

    fn pod(owner: Option<&str>) -> Pod {
        serde_json::from_value(metadata("orders-0", "StatefulSet", owner)).unwrap()
    }

    #[test]
    fn an_earlier_lease_is_deleted_after_its_pods_have_terminated() {
        let cluster = cluster();
        let look = |lease: Option<Lease>, pods: &[Pod]| remains(&cluster, lease.as_ref(), pods);
        assert_eq!(look(None, &[]), Remains::Nothing);
        let unowned = |metadata: Value, spec: Value| from(&json!({"metadata": metadata, "spec": spec}));
        let written = json!({"name": "orders", "annotations": {"understudy.dev/in-sync": "orders-0/a"}});
        let labelled = json!({"name": "orders", "labels": {"app.kubernetes.io/managed-by": "understudy-operator"}});
        let held = json!({"holderIdentity": "orders-0/a/b", "leaseTransitions": 3});
        for lease in [lease(Some("u-1")), unowned(written, held.clone()), unowned(labelled, held)] {
            let stray = || Some(lease.clone());
            let Remains::Pod { name, .. } = look(stray(), &[pod(Some("s-1"))]) else { panic!("it is not waited for") };
            assert_eq!(name, "orders-0");
            assert_eq!(look(stray(), &[]), Remains::Lease);
            assert_eq!(look(stray(), &[pod(None)]), Remains::Nothing);
        }
        assert!(matches!(look(None, &[pod(Some("s-1"))]), Remains::Pod { .. }));
    }

    /// Another application was already using the cluster's name for its leader election.
    #[test]
    fn a_lease_of_another_application_is_left_alone() {
        let cluster = cluster();
        let others = [
            json!({"metadata": {"name": "orders"}, "spec": {"holderIdentity": "scheduler-1_7", "leaseTransitions": 4}}),
            json!({"metadata": {"name": "orders"}, "spec": {"holderIdentity": "", "leaseTransitions": 4}}),
            metadata("orders", "Deployment", Some("d-1")),
            json!({"metadata": {"name": "orders", "ownerReferences": [
                {"apiVersion": "example.com/v1", "kind": "BrokerCluster", "name": "orders", "uid": "x", "controller": true}]}}),
        ];
        for lease in others.iter().map(from) {
            assert!(matches!(remains(&cluster, Some(&lease), &[]), Remains::Foreign { .. }), "{lease:?}");
            assert!(matches!(remains(&cluster, Some(&lease), &[pod(None)]), Remains::Foreign { .. }), "{lease:?}");
        }
        // A blank Lease counts as absent.
        let blank = from(&json!({"metadata": {"name": "orders"}, "spec": {}}));
        assert_eq!(remains(&cluster, Some(&blank), &[]), Remains::Nothing);
    }

    /// A manually deleted StatefulSet is therefore recreated immediately.
    #[test]
    fn a_cluster_with_its_own_lease_has_no_earlier_one() {
        let cluster = cluster();
        assert_eq!(remains(&cluster, Some(&lease(Some("u-2"))), &[pod(Some("s-1"))]), Remains::Nothing);
        assert_eq!(remains(&cluster, Some(&lease(Some("u-2"))), &[]), Remains::Nothing);
    }
}
