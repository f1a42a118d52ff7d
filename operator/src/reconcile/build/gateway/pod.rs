//! A gateway's pod. It has no replication certificate, no user database and no service account token.
//!
//! Of the brokers' settings it may depend only on which client listeners exist and on their TLS settings: every other
//! dependency would make an update of the brokers disconnect the gateways' clients.

use k8s_openapi::api::core::v1::{Container, EnvVar, PodSpec};
use understudy_crds::{GatewaySettings, LogFormat, TlsVersion, ValidatedCluster};

use super::client_ports;
use crate::model::names::{AMQP_PORT, AMQPS_PORT, HTTP_PORT, Names};
use crate::reconcile::build::placement;
use crate::reconcile::build::pod::{
    CLIENT_TLS, CLIENT_TLS_DIR, client_tls_volume, dual_stack, metrics_key, mount, port, probe,
    proxy_protocol_argument, secret_volume, some_list,
};
use crate::reconcile::build::workload::Workload;
use crate::reconcile::dereference::Platform;
use crate::reconcile::gateways::broker_ca;

const PROGRAM: &str = "/usr/local/bin/understudy-gateway";
pub(super) const BROKER_CA: &str = "broker-ca";
const BROKER_CA_DIR: &str = understudy_crds::sidecar::MOUNT_PATH;
/// Time after the drain in which a gateway closes the remaining connections and ends their sessions.
const EXIT_SECONDS: i64 = 10;

pub(super) struct Image {
    pub(super) name: String,
    pub(super) pull_policy: String,
    pub(super) pull_secrets: Vec<String>,
}

pub(super) fn build(
    cluster: &ValidatedCluster,
    gateway: &GatewaySettings,
    image: &Image,
    platform: Platform,
) -> PodSpec {
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    if let (Some(tls), Some(ca)) = (&cluster.clients.tls, broker_ca(cluster)) {
        volumes.push(client_tls_volume(tls, &Names::of(&cluster.name)));
        volumes.push(secret_volume(BROKER_CA, ca.secret_name, &[(&ca.key, "ca.crt")]));
        mounts.extend([mount(CLIENT_TLS, CLIENT_TLS_DIR, true), mount(BROKER_CA, BROKER_CA_DIR, true)]);
    }
    let ports = client_ports(cluster, gateway).into_iter().chain([("http", HTTP_PORT)]);
    // A flag instead of the variable would replace the running gateways.
    let accept_delay = gateway.accept_delay.map(|delay| EnvVar {
        name: "UNDERSTUDY_GATEWAY_ACCEPT_DELAY_MS".into(),
        value: Some(delay.as_millis().to_string()),
        value_from: None,
    });
    let container = Container {
        command: Some(vec![PROGRAM.into()]),
        args: Some(arguments(cluster, gateway)),
        env: Some(
            [dual_stack()]
                .into_iter()
                .chain(accept_delay)
                .chain(metrics_key("UNDERSTUDY_GATEWAY_METRICS_KEY", cluster))
                .collect(),
        ),
        ports: Some(ports.map(|(name, number)| port(name, number)).collect()),
        volume_mounts: some_list(mounts.into_iter()),
        readiness_probe: Some(probe("/readyz", 2, 2, 3)),
        // Lenient, because a restart disconnects every client.
        liveness_probe: Some(probe("/healthz", 10, 5, 6)),
        ..Workload::Gateway.container(image.name.clone(), image.pull_policy.clone(), &gateway.resources)
    };
    let drain_seconds = i64::try_from(gateway.drain_timeout.as_millis().div_ceil(1_000)).unwrap_or(i64::MAX);
    PodSpec {
        termination_grace_period_seconds: Some(drain_seconds.saturating_add(EXIT_SECONDS)),
        affinity: Some(placement::gateway_affinity(cluster, &gateway.pod_template)),
        topology_spread_constraints: Some(vec![placement::gateway_spread_constraint(cluster)]),
        volumes: some_list(volumes.into_iter()),
        ..Workload::Gateway.pod(container, &image.pull_secrets, platform)
    }
}

/// Gateways use TLS towards the brokers whenever the brokers offer it.
pub(super) fn broker_port(cluster: &ValidatedCluster) -> i32 {
    if cluster.clients.tls.is_some() { AMQPS_PORT } else { AMQP_PORT }
}

pub(super) fn arguments(cluster: &ValidatedCluster, gateway: &GatewaySettings) -> Vec<String> {
    let (names, namespace) = (Names::of(&cluster.name), &cluster.namespace);
    // The headless Service resolves to every broker. Cluster DNS caches it for longer than a rolling update may take to
    // replace them all, so the other Service, whose address never changes, is the fallback.
    let any = cluster.any_service_ports;
    let any_port = if cluster.clients.tls.is_some() { any.amqps } else { any.amqp };
    let port = broker_port(cluster);
    let brokers = |set: &str| format!("{set}-nodes.{namespace}.svc:{port},{set}-any.{namespace}.svc:{any_port}");
    let mut arguments = vec![
        format!("--brokers={}", brokers(cluster.first_set.as_ref().unwrap_or(&cluster.name).as_str())),
        if gateway.plaintext { format!("--listen=0.0.0.0:{AMQP_PORT}") } else { "--no-plain".into() },
        format!("--http-listen=0.0.0.0:{HTTP_PORT}"),
        format!("--session-timeout-ms={}", gateway.session_timeout.as_millis()),
        format!("--resume-timeout-ms={}", gateway.resume_timeout.as_millis()),
        format!("--drain-timeout-ms={}", gateway.drain_timeout.as_millis()),
        format!("--max-buffer-bytes={}", gateway.max_buffer_bytes),
    ];
    // A template, so that adding a set restarts no gateway.
    arguments.extend(cluster.first_set.as_ref().map(|_| format!("--set-address={}", brokers("{set}"))));
    // For a gateway that starts while the first set has no primary. A name that does not resolve is harmless.
    arguments.extend(cluster.first_set.as_ref().map(|_| format!("--set={0}-0,{0}-1,{0}-2", cluster.name)));
    arguments.extend(gateway.max_connections.map(|count| format!("--max-connections={count}")));
    arguments.extend(proxy_protocol_argument(&gateway.proxy_protocol_from));
    if gateway.log_format == LogFormat::Json {
        arguments.push("--log-format=json".into());
    }
    if let Some(tls) = &cluster.clients.tls {
        let default_name = match tls.dns_names.first().filter(|_| tls.only_dns_names) {
            // A wildcard matches any label, but is not itself a name that can be verified.
            Some(name) => name.replace('*', cluster.name.as_str()),
            None => format!("{}.{namespace}.svc", names.failover_service()),
        };
        arguments.extend([
            format!("--tls-listen=0.0.0.0:{AMQPS_PORT}"),
            format!("--tls-cert={CLIENT_TLS_DIR}/tls.crt"),
            format!("--tls-key={CLIENT_TLS_DIR}/tls.key"),
            format!("--broker-ca={BROKER_CA_DIR}/ca.crt"),
            format!("--broker-server-name={}", gateway.broker_server_name.as_ref().unwrap_or(&default_name)),
        ]);
        if tls.min_version != TlsVersion::default() {
            arguments.push(format!("--tls-min-version={}", tls.min_version.as_str()));
        }
    }
    arguments
}
