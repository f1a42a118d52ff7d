//! The management API's ports and broker settings, and which Services get the ports.
//!
//! The API is on by default, so an upgrade of the operator adds its ports to existing clusters. It must not add them to
//! a Service that may be reachable from outside Kubernetes.

use k8s_openapi::api::core::v1::{EnvVar, Service};
use understudy_crds::{ServicePorts, ServiceType, ValidatedCluster};

use super::service::{ClientPort, MANAGEMENT_PORTS, any_broker_serves};
use crate::model::names::{MANAGEMENT_PORT, MANAGEMENT_TLS_PORT};
use crate::reconcile::dereference::Observed;

/// The management ports of a pod that is built from the spec.
pub(super) fn ports(cluster: &ValidatedCluster) -> Vec<ClientPort> {
    let settings = cluster.management;
    let is_open = |number| if number == MANAGEMENT_TLS_PORT { settings.tls } else { settings.plaintext };
    MANAGEMENT_PORTS.into_iter().filter(|(_, number)| is_open(*number)).collect()
}

/// Flags instead of these variables would restart the brokers of existing clusters.
pub(super) fn environment(cluster: &ValidatedCluster) -> impl Iterator<Item = EnvVar> {
    let settings = cluster.management;
    let variables = [
        ("UNDERSTUDY_MANAGEMENT_LISTEN", settings.plaintext.then(|| format!("0.0.0.0:{MANAGEMENT_PORT}"))),
        ("UNDERSTUDY_MANAGEMENT_TLS_LISTEN", settings.tls.then(|| format!("0.0.0.0:{MANAGEMENT_TLS_PORT}"))),
        ("UNDERSTUDY_QUEUE_METRICS", settings.queue_metrics.map(|count| count.to_string())),
    ];
    variables
        .into_iter()
        .filter_map(|(name, value)| Some(EnvVar { name: name.into(), value: Some(value?), value_from: None }))
}

/// The spec's ports, and those that older pods still serve. The headless Service and the NetworkPolicy get these.
pub(super) fn ports_for_now(cluster: &ValidatedCluster, observed: &Observed) -> Vec<ClientPort> {
    let wanted = ports(cluster);
    MANAGEMENT_PORTS.into_iter().filter(|port| wanted.contains(port) || any_broker_serves(observed, port)).collect()
}

pub(super) fn failover_service_ports(cluster: &ValidatedCluster, observed: &Observed) -> Vec<ClientPort> {
    let is_internal = is_internal(&cluster.service, observed.failover_service.as_ref());
    match cluster.management.add_to_service.unwrap_or(is_internal) {
        true => free_ports(cluster, observed, cluster.service_ports),
        false => Vec::new(),
    }
}

pub(super) fn any_service_ports(cluster: &ValidatedCluster, observed: &Observed) -> Vec<ClientPort> {
    match is_internal(&cluster.any_service, observed.any_service.as_ref()) {
        true => free_ports(cluster, observed, cluster.any_service_ports),
        false => Vec::new(),
    }
}

/// Omits management ports whose numbers the Service uses for AMQP.
fn free_ports(cluster: &ValidatedCluster, observed: &Observed, taken: ServicePorts) -> Vec<ClientPort> {
    let amqp = [taken.amqp, taken.amqps].map(i32::from);
    ports_for_now(cluster, observed).into_iter().filter(|(_, number)| !amqp.contains(number)).collect()
}

/// Controllers export ClusterIP Services by annotation or label, for example to a VPN or another cluster.
fn is_internal(given: &understudy_crds::Service, live: Option<&Service>) -> bool {
    given.kind == ServiceType::ClusterIp
        && given.annotations.is_empty()
        && given.labels.is_empty()
        && !is_external(live)
}

/// The operator applies neither the default type nor external IPs, so a manual change to them persists.
fn is_external(live: Option<&Service>) -> bool {
    live.and_then(|service| service.spec.as_ref()).is_some_and(|spec| {
        spec.type_.as_deref().is_some_and(|kind| kind != ServiceType::ClusterIp.as_str())
            || spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty())
    })
}
