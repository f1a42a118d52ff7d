//! Replication between clusters: the source's Service and certificates, and what either end adds to a broker's pod.

use k8s_openapi::api::core::v1::{Secret, Service, ServicePort, ServiceSpec};
use time::OffsetDateTime;
use understudy_crds::{ServiceType, StandbyAccessSettings, ValidatedCluster};
use understudy_proto::launch;

use super::pod::{Additions, literal, mount, on_all_addresses, secret_volume};
use super::{BuildError, Mode, Prepared, absent, certificates, prepare, service};
use crate::model::names::{Names, ROLE_LABEL, STANDBY_PORT, metadata, selector_labels};
use crate::reconcile::dereference::Observed;

pub(super) const PORT: service::ClientPort = ("standby", STANDBY_PORT);
const STANDBY_TLS: &str = "standby-tls";
const STANDBY_TLS_DIR: &str = "/etc/understudy/standby-tls";
const SOURCE_TLS: &str = "source-tls";
const SOURCE_TLS_DIR: &str = "/etc/understudy/source-tls";

/// Without `spec.standbyAccess` the Service is deleted. The Secrets stay, because older pods still mount one of them.
pub(super) fn objects(
    cluster: &ValidatedCluster,
    observed: &Observed,
    now: OffsetDateTime,
) -> Result<Vec<Prepared>, BuildError> {
    let Some(access) = &cluster.standby_access else {
        let name = Names::of(&cluster.name).standby_service();
        return Ok(Vec::from_iter(service::any_broker_serves(observed, &PORT).then(|| absent::<Service>(name))));
    };
    let secrets = certificates::for_standbys(cluster, &observed.standby_secrets, now)?;
    let secrets = secrets.iter().map(|secret| prepare::<Secret>(secret, Mode::Apply));
    secrets.chain([prepare(&primary_service(cluster, access), Mode::Apply)]).collect()
}

/// Selects the primary by its label, so that a standby needs only one address.
fn primary_service(cluster: &ValidatedCluster, access: &StandbyAccessSettings) -> Service {
    let mut metadata = metadata(cluster, Names::of(&cluster.name).standby_service());
    metadata.annotations = Some(access.service_annotations.clone()).filter(|all| !all.is_empty());
    let mut selector = selector_labels(&cluster.name);
    selector.insert(ROLE_LABEL.into(), "primary".into());
    let is_external = access.service_type != ServiceType::ClusterIp;
    let spec = ServiceSpec {
        type_: is_external.then(|| access.service_type.as_str().into()),
        // With `Cluster`, the NetworkPolicy would see a node's address instead of the standby's.
        external_traffic_policy: is_external.then(|| "Local".into()),
        selector: Some(selector),
        // A standby must still reach a primary that refuses clients.
        publish_not_ready_addresses: Some(true),
        ports: Some(vec![ServicePort {
            app_protocol: Some("tls".into()),
            node_port: access.node_port,
            ..service::port(PORT.0, PORT.1)
        }]),
        ..service::ip_families(&cluster.service)
    };
    Service { metadata, spec: Some(spec), status: None }
}

pub(super) fn add_to_pod(cluster: &ValidatedCluster, pod: &mut Additions) {
    if cluster.standby_access.is_some() {
        pod.arguments.extend(launch::standby_access(on_all_addresses(STANDBY_PORT), STANDBY_TLS_DIR.as_ref()));
        pod.ports.push(PORT);
        pod.mounts.push(mount(STANDBY_TLS, STANDBY_TLS_DIR, true));
        pod.volumes.push(secret_volume(STANDBY_TLS, Names::of(&cluster.name).standby_tls_secret(), &[]));
    }
    if let Some(source) = &cluster.replica_of {
        pod.arguments.extend(launch::replica_of(&source.addresses.join(","), SOURCE_TLS_DIR.as_ref()));
        for (flag, pattern) in [("--replica-queues", &source.queues), ("--replica-vhosts", &source.vhosts)] {
            pod.arguments.extend(pattern.as_deref().map(|pattern| format!("{flag}={}", literal(pattern))));
        }
        pod.mounts.push(mount(SOURCE_TLS, SOURCE_TLS_DIR, true));
        pod.volumes.push(secret_volume(SOURCE_TLS, source.tls_secret_name.clone(), &[]));
    }
}
