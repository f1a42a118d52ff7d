//! The objects of `spec.gateway`, all named `NAME-gateway`. Their pods have labels that no selector for brokers matches.

mod deployment;
mod pod;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use time::OffsetDateTime;
use understudy_crds::{GatewaySettings, ValidatedCluster, sidecar};

use super::service::{self, CLIENT_PORTS, ClientPort};
use super::{BuildError, Mode, Prepared, absent, disruption_budget, foreign, network_policy, prepare};
use crate::model::names::{AMQPS_PORT, Names, gateway_metadata, gateway_selector_labels};
use crate::reconcile::dereference::Observed;
use crate::reconcile::gateways::{container, pod_spec};
use crate::reconcile::validate::Target;

/// `brokers_wait` is set if a Secret that the brokers mount is missing. An invalid pod template is added to `failures`.
pub(super) fn build(
    target: &Target,
    observed: &Observed,
    brokers_wait: bool,
    now: OffsetDateTime,
    failures: &mut Vec<BuildError>,
) -> Result<Vec<Prepared>, BuildError> {
    let cluster = &target.cluster;
    let name = || Names::of(&cluster.name).gateway();
    let Some(gateway) = &cluster.gateway else {
        // Only if it was seen, so that a cluster without gateways needs no access to Deployments.
        let deployment = observed.gateways.deployment.iter().map(|_| absent::<Deployment>(name()));
        let others = [absent::<Service>, absent::<PodDisruptionBudget>, absent::<NetworkPolicy>];
        let others = others.map(|absent| absent(name()));
        return Ok(deployment.chain(others).chain([foreign::gateway_pod_monitor(cluster)]).collect());
    };
    if observed.gateways.is_forbidden {
        return Ok(Vec::new());
    }
    let ports = ports_for_now(cluster, gateway, observed);
    let policy = match cluster.network_policy {
        true => prepare(&network_policy::gateways(cluster, &ports), Mode::Apply)?,
        false => absent::<NetworkPolicy>(name()),
    };
    let waits = !cluster.orders.hibernated && must_wait(cluster, observed, brokers_wait);
    let deployment = match deployment::build(target, gateway, observed, now) {
        Ok(deployment) => prepare(&deployment, if waits { Mode::Leave } else { Mode::Apply })?,
        Err(error) => {
            failures.push(error);
            Prepared { mode: Mode::Leave, ..absent::<Deployment>(name()) }
        }
    };
    Ok(vec![
        prepare(&service(cluster, gateway, &ports), Mode::Apply)?,
        disruption_budget::gateways(cluster, gateway)?,
        policy,
        deployment,
        foreign::gateway_pod_monitor(cluster),
    ])
}

/// The environment of a sidecar: those arguments of a shared gateway that lead to the brokers. Also returns whether all
/// brokers serve the port that it names.
pub(crate) fn sidecar_settings(
    cluster: &ValidatedCluster,
    gateway: &GatewaySettings,
    observed: &Observed,
) -> (BTreeMap<String, String>, bool) {
    let setting = |argument: &String| {
        let (flag, value) = argument.strip_prefix("--")?.split_once('=')?;
        let (_, variable) = sidecar::SETTINGS.into_iter().find(|(known, _)| *known == flag)?;
        Some((variable.to_owned(), value.to_owned()))
    };
    let settings = pod::arguments(cluster, gateway).iter().filter_map(setting).collect();
    (settings, service::all_brokers_serve(observed, pod::broker_port(cluster)))
}

/// Whether new gateway pods could not work yet: a Secret that they mount is missing, or TLS was just turned on or off
/// and some brokers do not serve the port that the new pods would use.
fn must_wait(cluster: &ValidatedCluster, observed: &Observed, brokers_wait: bool) -> bool {
    let lacks_secret = observed.gateways.missing.is_some() || (brokers_wait && cluster.clients.tls.is_some());
    let is_running = observed.gateways.deployment.is_some();
    lacks_secret || (is_running && !service::all_brokers_serve(observed, pod::broker_port(cluster)))
}

/// Whether the Deployment's pods connect to the brokers over TLS.
pub(crate) fn uses_broker_tls(deployment: &Deployment) -> bool {
    pod_spec(deployment).is_some_and(|pod| pod.volumes.iter().flatten().any(|volume| volume.name == pod::BROKER_CA))
}

/// The client ports of a gateway pod that matches the spec.
fn client_ports(cluster: &ValidatedCluster, gateway: &GatewaySettings) -> Vec<ClientPort> {
    let is_open = |number| if number == AMQPS_PORT { cluster.clients.tls.is_some() } else { gateway.plaintext };
    CLIENT_PORTS.into_iter().filter(|(_, number)| is_open(*number)).collect()
}

/// The spec's client ports, and those that older pods still serve.
pub(super) fn ports_for_now(
    cluster: &ValidatedCluster,
    gateway: &GatewaySettings,
    observed: &Observed,
) -> Vec<ClientPort> {
    let template = observed.gateways.deployment.as_ref().and_then(pod_spec);
    let pods = observed.gateways.pods.iter().filter_map(|pod| pod.spec.as_ref()).chain(template);
    let served = pods.filter_map(container).flat_map(|container| container.ports.iter().flatten());
    let served: Vec<i32> = served.map(|port| port.container_port).collect();
    let wanted = client_ports(cluster, gateway);
    CLIENT_PORTS.into_iter().filter(|port| wanted.contains(port) || served.contains(&port.1)).collect()
}

fn service(cluster: &ValidatedCluster, gateway: &GatewaySettings, ports: &[ClientPort]) -> Service {
    let mut service =
        service::configured(cluster, gateway_metadata(cluster), &gateway.service, gateway.service_ports, ports);
    let spec = service.spec.get_or_insert_default();
    spec.selector = Some(gateway_selector_labels(&cluster.name));
    // By name, so that during a rolling update each port leads only to the pods that serve it.
    for ServicePort { name, target_port, .. } in spec.ports.iter_mut().flatten() {
        *target_port = name.clone().map(IntOrString::String);
    }
    service
}
