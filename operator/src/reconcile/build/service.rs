//! The three Services, which lead to each pod, to the primary and to any pod. A port that was removed from the spec
//! stays while any pod serves it, so that clients can reach the primary whether it has the old or the new template.

use k8s_openapi::api::core::v1::{PodSpec, Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use understudy_crds::{ServicePorts, ServiceType, ValidatedCluster};

use super::pod::some_list;
use crate::model::names::{
    AMQP_PORT, AMQPS_PORT, BROKER_CONTAINER, GRPC_PORT, HTTP_PORT, MANAGEMENT_PORT, MANAGEMENT_TLS_PORT, Names,
    metadata, selector_labels,
};
use crate::reconcile::dereference::Observed;

/// Name and number of a port that clients use on a pod.
pub(super) type ClientPort = (&'static str, i32);

/// The headless Service, which gives each pod a DNS name. It includes unready pods, because brokers must find each
/// other before any of them is ready.
pub(super) fn nodes(cluster: &ValidatedCluster, ports: &[ClientPort]) -> Service {
    let client_ports = ports.iter().map(|(name, number)| port(name, *number));
    Service {
        metadata: metadata(cluster, Names::of(&cluster.name).nodes_service()),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".into()),
            publish_not_ready_addresses: Some(true),
            selector: Some(selector_labels(&cluster.name)),
            ports: Some(client_ports.chain([port(GRPC, GRPC_PORT), port("http", HTTP_PORT)]).collect()),
            ..ip_families(&cluster.service)
        }),
        status: None,
    }
}

/// The Service for the primary. It has no selector: its EndpointSlice is written at each election, so routing does not
/// wait for a label or a probe.
pub(super) fn failover(cluster: &ValidatedCluster, ports: &[ClientPort]) -> Service {
    let metadata = metadata(cluster, Names::of(&cluster.name).failover_service());
    configured(cluster, metadata, &cluster.service, cluster.service_ports, ports)
}

/// A Service with the spec's settings and without a selector.
pub(super) fn configured(
    cluster: &ValidatedCluster,
    mut metadata: ObjectMeta,
    given: &understudy_crds::Service,
    numbers: ServicePorts,
    ports: &[ClientPort],
) -> Service {
    let ours = metadata.labels.get_or_insert_default();
    for (key, value) in &given.labels {
        ours.entry(key.clone()).or_insert_with(|| value.clone());
    }
    metadata.annotations = Some(given.annotations.clone()).filter(|annotations| !annotations.is_empty());
    let ports = ports.iter().map(|(name, target)| ServicePort {
        port: match *name {
            AMQP => numbers.amqp.into(),
            AMQPS => numbers.amqps.into(),
            _ => *target,
        },
        node_port: match *name {
            AMQP => given.amqp_node_port,
            AMQPS => given.amqps_node_port,
            _ => None,
        },
        ..port(name, *target)
    });
    let has_own_families = given.ip_family_policy.is_some() || !given.ip_families.is_empty();
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: (given.kind != ServiceType::ClusterIp).then(|| given.kind.as_str().into()),
            external_traffic_policy: given.external_traffic_policy.map(|policy| policy.as_str().into()),
            load_balancer_class: given.load_balancer_class.clone(),
            load_balancer_source_ranges: Some(given.load_balancer_source_ranges.clone()).filter(|all| !all.is_empty()),
            ports: Some(ports.collect()),
            ..ip_families(if has_own_families { given } else { &cluster.service })
        }),
        status: None,
    }
}

/// The Service for all ready brokers. Backups proxy connections to the primary.
pub(super) fn any(cluster: &ValidatedCluster, ports: &[ClientPort]) -> Service {
    let metadata = metadata(cluster, Names::of(&cluster.name).any_service());
    let mut service = configured(cluster, metadata, &cluster.any_service, cluster.any_service_ports, ports);
    service.spec.get_or_insert_default().selector = Some(selector_labels(&cluster.name));
    service
}

pub(super) fn ip_families(given: &understudy_crds::Service) -> ServiceSpec {
    ServiceSpec {
        ip_family_policy: given.ip_family_policy.map(|policy| policy.as_str().into()),
        ip_families: some_list(given.ip_families.iter().map(|family| family.as_str().into())),
        ..ServiceSpec::default()
    }
}

const AMQP: &str = "amqp";
const AMQPS: &str = "amqps";
const GRPC: &str = "grpc";
const MANAGEMENT: &str = "management";
const MANAGEMENT_TLS: &str = "management-tls";

/// The AMQP ports of brokers and gateways.
pub(super) const CLIENT_PORTS: [ClientPort; 2] = [(AMQP, AMQP_PORT), (AMQPS, AMQPS_PORT)];
pub(super) const MANAGEMENT_PORTS: [ClientPort; 2] =
    [(MANAGEMENT, MANAGEMENT_PORT), (MANAGEMENT_TLS, MANAGEMENT_TLS_PORT)];

/// The client ports of a pod that is built from the spec.
pub(super) fn client_ports(cluster: &ValidatedCluster) -> Vec<ClientPort> {
    let is_open = |name: &str| if name == AMQPS { cluster.clients.tls.is_some() } else { cluster.clients.plaintext };
    CLIENT_PORTS.into_iter().filter(|(name, _)| is_open(name)).collect()
}

/// The spec's client ports, and those that older pods or the StatefulSet's current template still have.
pub(super) fn ports_for_now(cluster: &ValidatedCluster, observed: &Observed) -> Vec<ClientPort> {
    let wanted = client_ports(cluster);
    CLIENT_PORTS.into_iter().filter(|port| wanted.contains(port) || any_broker_serves(observed, port)).collect()
}

pub(super) fn any_broker_serves(observed: &Observed, (_, number): &ClientPort) -> bool {
    broker_specs(observed).flat_map(container_ports).any(|served| served == *number)
}

pub(super) fn all_brokers_serve(observed: &Observed, port: i32) -> bool {
    broker_specs(observed).all(|pod| container_ports(pod).any(|served| served == port))
}

/// The specs of the existing pods and of the existing template.
fn broker_specs(observed: &Observed) -> impl Iterator<Item = &PodSpec> {
    let template = observed.stateful_set.as_ref().and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    observed.pods.iter().filter_map(|pod| pod.spec.as_ref()).chain(template)
}

fn container_ports(pod: &PodSpec) -> impl Iterator<Item = i32> {
    let broker = pod.containers.iter().find(|container| container.name == BROKER_CONTAINER);
    broker.and_then(|broker| broker.ports.as_ref()).into_iter().flatten().map(|port| port.container_port)
}

pub(super) fn port(name: &str, number: i32) -> ServicePort {
    ServicePort {
        name: Some(name.into()),
        port: number,
        protocol: Some("TCP".into()),
        target_port: Some(IntOrString::Int(number)),
        app_protocol: app_protocol(name),
        ..ServicePort::default()
    }
}

/// A service mesh takes the protocol from this field, or else from the port's name. The name `grpc` would imply
/// plaintext HTTP/2, but traffic between brokers is encrypted.
pub(super) fn app_protocol(port: &str) -> Option<String> {
    match port {
        AMQP | AMQPS => Some(port.to_owned()),
        GRPC => Some("tls".to_owned()),
        MANAGEMENT => Some("http".to_owned()),
        MANAGEMENT_TLS => Some("https".to_owned()),
        _ => None,
    }
}
