//! Step 2: the spec and the operator's own defaults become a [`Target`], the only input of building. Needs no client.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use understudy_crds::{BrokerCluster, InvalidCluster, ValidatedCluster};

pub use crate::model::assignment::Target;

/// The values that come from the operator's configuration instead of the spec.
#[derive(Clone, Debug, Default)]
pub struct Defaults {
    pub broker_image: String,
    /// The operator's namespace, if it runs in Kubernetes.
    pub operator_namespace: Option<String>,
}

/// # Errors
/// The first validation error in the spec.
pub fn validate(cluster: &BrokerCluster, defaults: &Defaults) -> Result<Target, InvalidCluster> {
    let cluster = ValidatedCluster::parse(cluster)?;
    let image = cluster.image.clone().unwrap_or_else(|| defaults.broker_image.clone());
    let operator_namespace = defaults.operator_namespace.clone();
    Ok(Target { pods: pods(&cluster), definitions: None, cluster, image, operator_namespace })
}

/// Combines the last valid spec with the object's current annotations, for use while the current spec is invalid.
pub(crate) fn go_on(last: Target, object: &ObjectMeta) -> Target {
    let cluster = last.cluster.ordered_by(object);
    Target { pods: pods(&cluster), definitions: None, cluster, ..last }
}

fn pods(cluster: &ValidatedCluster) -> u8 {
    if cluster.orders.hibernated { 0 } else { cluster.replicas }
}

/// A test fixture: the cluster `orders` in the namespace `shop`, with an empty spec.
#[cfg(test)]
pub(crate) fn example(uid: &str) -> Target {
    let object = serde_json::json!({
        "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerCluster",
        "metadata": {"name": "orders", "namespace": "shop", "uid": uid}, "spec": {},
    });
    let defaults = Defaults { broker_image: "broker".into(), ..Defaults::default() };
    validate(&serde_json::from_value(object).unwrap(), &defaults).unwrap()
}
