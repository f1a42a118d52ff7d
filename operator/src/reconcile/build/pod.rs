//! A broker's pod: its container, volumes and scheduling rules. The probes depend only on the broker, so an API server
//! outage does not restart pods.
//!
//! Gateway pods share the `pub(super)` items: a change to one of them also replaces every gateway.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    ConfigMapVolumeSource, Container, ContainerPort, EnvVar, EnvVarSource, HTTPGetAction, KeyToPath,
    ObjectFieldSelector, PodSpec, Probe, ResourceRequirements, SecretVolumeSource, Toleration, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use understudy_crds::{
    Amount, BackupConnections, ClientTls, DEFAULT_MAX_CATCH_UPS, DEFAULT_MEMORY_WATERMARK, Durability, LogFormat,
    Promotion, Replicate, ResourceAmounts, SnapshotSource, TlsVersion, TokenSettings, ValidatedCluster,
};
use understudy_proto::launch::{self, Flags, LeaseStore, Peers, Size};

use super::service::{ClientPort, client_ports};
use super::workload::Workload;
use super::{links, management, membership, placement, pull_policy, settings, single_sign_on, standby};
use crate::model::names::{AMQP_PORT, AMQPS_PORT, DATA_VOLUME, GRPC_PORT, HTTP_PORT, Names};
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

pub(super) const DATA_DIR: &str = "/var/lib/understudy";
/// Volumes, and where they are mounted.
pub(super) const TLS: &str = "tls";
pub(super) const TLS_DIR: &str = "/etc/understudy/tls";
const USERS: &str = "users";
const USERS_DIR: &str = "/etc/understudy/users";
const SETTINGS: &str = "settings";
const SETTINGS_DIR: &str = "/etc/understudy/settings";
pub(super) const CLIENT_TLS: &str = "client-tls";
pub(super) const CLIENT_TLS_DIR: &str = "/etc/understudy/client-tls";
const CLIENT_AUTHORITY: &str = "client-authority";
const CLIENT_AUTHORITY_DIR: &str = "/etc/understudy/client-authority";
const TOKEN_CA: &str = "token-ca";
const TOKEN_CA_DIR: &str = "/etc/understudy/token-ca";
/// A switchover takes well under a second. The remaining time lets a backup leave the in-sync set when the API server
/// is slow.
const GRACE_SECONDS: i64 = 60;
/// This is enough to read a journal of several hundred gigabytes. A longer startup counts as a failure.
const STARTUP_SECONDS: i32 = 3600;

/// The parts that optional features add to the broker's pod.
#[derive(Default)]
pub(super) struct Additions {
    pub(super) arguments: Vec<String>,
    pub(super) ports: Vec<ClientPort>,
    pub(super) mounts: Vec<VolumeMount>,
    pub(super) volumes: Vec<Volume>,
}

pub(super) fn build(target: &Target, names: &Names, observed: &Observed) -> PodSpec {
    let cluster = &target.cluster;
    let mut additions = Additions::default();
    standby::add_to_pod(cluster, &mut additions);
    links::add_to_pod(cluster, &mut additions);
    membership::add_to_pod(cluster, &mut additions);
    single_sign_on::add_to_pod(cluster, &mut additions);
    let container = container(target, &additions);
    PodSpec {
        service_account_name: Some(names.broker_account()),
        termination_grace_period_seconds: Some(GRACE_SECONDS),
        node_selector: Some(cluster.scheduling.node_selector.clone()).filter(|labels| !labels.is_empty()),
        tolerations: some_list(cluster.scheduling.tolerations.iter().map(toleration)),
        priority_class_name: cluster.scheduling.priority_class_name.clone(),
        affinity: Some(placement::affinity(cluster)),
        topology_spread_constraints: Some(placement::spread_constraints(cluster, observed)),
        volumes: Some([volumes(cluster, names), additions.volumes].concat()),
        ..Workload::Broker.pod(container, &cluster.image_pull_secrets, observed.platform)
    }
}

fn container(target: &Target, additions: &Additions) -> Container {
    let cluster = &target.cluster;
    let ports = client_ports(cluster).into_iter().chain([("grpc", GRPC_PORT), ("http", HTTP_PORT)]);
    let ports = ports.chain(additions.ports.iter().copied());
    let environment = [
        field("POD_NAME", "metadata.name"),
        field("POD_NAMESPACE", "metadata.namespace"),
        field("POD_IP", "status.podIP"),
        field("NODE_NAME", "spec.nodeName"),
        field("UNDERSTUDY_POD_IPS", "status.podIPs"),
        field("UNDERSTUDY_POD_UID", "metadata.uid"),
        dual_stack(),
    ];
    let mut mounts = vec![
        mount(DATA_VOLUME, DATA_DIR, false),
        mount(TLS, TLS_DIR, true),
        mount(USERS, USERS_DIR, true),
        mount(SETTINGS, SETTINGS_DIR, true),
    ];
    if let Some(tls) = &cluster.clients.tls {
        mounts.push(mount(CLIENT_TLS, CLIENT_TLS_DIR, true));
        if tls.client_authority.is_some() {
            mounts.push(mount(CLIENT_AUTHORITY, CLIENT_AUTHORITY_DIR, true));
        }
    }
    mounts.extend(token_ca_secret(cluster).map(|_| mount(TOKEN_CA, TOKEN_CA_DIR, true)));
    mounts.extend(additions.mounts.iter().cloned());
    let pull_policy = pull_policy::for_image(&target.image, cluster.image_pull_policy.as_str());
    Container {
        args: Some([arguments(cluster), additions.arguments.clone()].concat()),
        env: Some(
            environment
                .into_iter()
                .chain(management::environment(cluster))
                .chain(metrics_key("UNDERSTUDY_METRICS_KEY", cluster))
                .collect(),
        ),
        ports: Some(ports.chain(management::ports(cluster)).map(|(name, number)| port(name, number)).collect()),
        volume_mounts: Some(mounts),
        startup_probe: Some(probe("/startupz", 1, 2, STARTUP_SECONDS)),
        readiness_probe: Some(probe("/readyz", 2, 2, 3)),
        liveness_probe: Some(probe("/livez", 10, 5, 6)),
        ..Workload::Broker.container(target.image.clone(), pull_policy, &cluster.resources)
    }
}

/// Makes listeners on `0.0.0.0` accept IPv6 too. A flag instead of the variable would replace every running pod.
pub(super) fn dual_stack() -> EnvVar {
    EnvVar { name: "UNDERSTUDY_DUAL_STACK".into(), value: Some("true".into()), value_from: None }
}

pub(super) fn metrics_label(cluster: &ValidatedCluster) -> Option<(String, String)> {
    cluster.metrics_key.clone().map(|key| (understudy_crds::METRICS_KEY_LABEL.to_owned(), key))
}

pub(super) fn metrics_key(variable: &str, cluster: &ValidatedCluster) -> Option<EnvVar> {
    cluster.metrics_key.clone().map(|key| EnvVar { name: variable.into(), value: Some(key), value_from: None })
}

pub(super) fn proxy_protocol_argument(networks: &[impl ToString]) -> Option<String> {
    let networks: Vec<_> = networks.iter().map(ToString::to_string).collect();
    (!networks.is_empty()).then(|| format!("--proxy-protocol-from={}", networks.join(",")))
}

/// Escapes a container argument. The kubelet expands `$(NAME)` and reduces `$$` to `$`.
pub(super) fn literal(argument: &str) -> String {
    argument.replace('$', "$$")
}

pub(super) fn requirements(resources: &ResourceAmounts) -> ResourceRequirements {
    let amounts = |amounts: &BTreeMap<String, Amount>| {
        Some(amounts.iter().map(|(resource, amount)| (resource.clone(), Quantity(amount.to_string()))).collect())
    };
    ResourceRequirements { requests: amounts(&resources.requests), limits: amounts(&resources.limits), claims: None }
}

pub(super) fn port(name: &str, number: i32) -> ContainerPort {
    ContainerPort {
        name: Some(name.into()),
        container_port: number,
        protocol: Some("TCP".into()),
        ..ContainerPort::default()
    }
}

pub(super) fn mount(name: &str, path: &str, read_only: bool) -> VolumeMount {
    VolumeMount {
        name: name.into(),
        mount_path: path.into(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    }
}

fn arguments(cluster: &ValidatedCluster) -> Vec<String> {
    let names = Names::of(&cluster.name);
    let namespace = &cluster.namespace;
    let durability = match cluster.durability {
        Durability::Fsync => "fsync",
        Durability::Replicated => "replicated",
    };
    let (settings_file, users_file) = (Path::new(SETTINGS_DIR).join(settings::KEY), Path::new(USERS_DIR).join("users"));
    let flags: Flags<'_> = Flags {
        name: "$(POD_NAME)",
        cluster: cluster.name.as_str(),
        data_dir: Path::new(DATA_DIR),
        amqp: cluster.clients.plaintext.then(|| on_all_addresses(AMQP_PORT)),
        grpc: on_all_addresses(GRPC_PORT),
        http: on_all_addresses(HTTP_PORT),
        peers: Peers::Pattern(format!("{}:{GRPC_PORT}", names.pod_host("{name}", namespace))),
        size: Size::File(&settings_file),
        durability: Some(durability),
        lease: LeaseStore::Kubernetes { namespace, name: &names.lease() },
        lease_duration: cluster.failover.lease_duration,
        backup_timeout: cluster.failover.backup_timeout,
        stall_timeout: Some(cluster.failover.stall_timeout),
        tls_dir: Path::new(TLS_DIR),
        users_file: Some(&users_file),
    };
    let mut arguments: Vec<String> = flags.arguments();
    // The broker derives unset values from its container's resources.
    let numbers = [
        ("memory-budget", cluster.memory_budget),
        ("memory-watermark", Some(cluster.memory_watermark).filter(|p| *p != DEFAULT_MEMORY_WATERMARK).map(u64::from)),
        ("disk-free-watermark", cluster.disk_free_watermark),
        ("catch-up-bandwidth", cluster.catch_up_bandwidth),
        ("max-connections", cluster.clients.max_connections),
        ("channel-max", cluster.clients.max_channels_per_connection),
        ("max-message-size", cluster.clients.max_message_size),
        ("login-failure-delay-ms", cluster.clients.login_failure_delay.map(millis)),
        ("segment-bytes", cluster.broker.segment_bytes),
        ("checkpoint-bytes", cluster.broker.checkpoint_bytes),
        ("checkpoint-rate", cluster.broker.checkpoint_rate),
        ("resume-records", cluster.broker.resume_records),
        ("scrub-interval-ms", cluster.broker.scrub_interval.map(millis)),
        ("auto-delete-grace-ms", cluster.broker.auto_delete_grace.map(millis)),
        ("server-named-grace-ms", cluster.broker.server_named_grace.map(millis)),
        ("handshake-timeout-ms", cluster.broker.handshake_timeout.map(millis)),
        ("max-catch-ups", Some(cluster.max_catch_ups).filter(|n| *n != DEFAULT_MAX_CATCH_UPS).map(u64::from)),
    ];
    arguments.extend(numbers.iter().filter_map(|(name, number)| number.map(|number| format!("--{name}={number}"))));
    match cluster.replicate {
        Replicate::All => {}
        Replicate::Configuration | Replicate::None | Replicate::Persistent => {
            arguments.push(format!("--replicate={}", cluster.replicate.as_str()));
        }
    }
    match cluster.clients.backup_connections {
        BackupConnections::Relay => {}
        BackupConnections::Refuse => arguments.push("--backup-connections=refuse".into()),
    }
    match cluster.promotion {
        Promotion::Automatic => {}
        Promotion::Manual => arguments.push("--promotion=manual".into()),
    }
    for (option, mechanisms) in
        [("sasl-mechanisms", &cluster.clients.sasl_mechanisms), ("sasl-tls-only", &cluster.clients.sasl_tls_only)]
    {
        let words: Vec<_> = mechanisms.iter().map(|mechanism| mechanism.as_str()).collect();
        if !words.is_empty() {
            arguments.push(format!("--{option}={}", words.join(",")));
        }
    }
    if cluster.broker.confirm_transient_from_memory {
        arguments.push("--confirm-transient-from-memory".into());
    }
    if cluster.broker.announce_own_product {
        arguments.push("--announce-own-product".into());
    }
    if cluster.broker.accept_differences {
        arguments.push("--accept-differences".into());
    }
    if cluster.snapshot_source == SnapshotSource::Backup {
        arguments.push("--snapshot-source=backup".into());
    }
    if cluster.broker.log_format == LogFormat::Json {
        arguments.push("--log-format=json".into());
    }
    if let Some(tls) = &cluster.clients.tls {
        arguments.extend(tls_arguments(tls));
    }
    arguments.extend(token_arguments(&cluster.tokens));
    arguments.extend(proxy_protocol_argument(&cluster.clients.proxy_protocol_from));
    arguments
}

pub(super) fn on_all_addresses(port: i32) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, port as u16).into()
}

fn token_arguments(tokens: &TokenSettings) -> Vec<String> {
    let mut options = vec![("kubernetes-audience", tokens.service_account_audience.clone())];
    if let Some(oidc) = tokens.oidc.clone() {
        options.extend([
            ("issuer", Some(oidc.issuer)),
            ("audience", Some(oidc.audience)),
            ("audience-claim", oidc.audience_claim),
            ("jwks-url", oidc.jwks_uri),
            ("username-claim", Some(oidc.username_claim)),
            ("username-prefix", Some(oidc.username_prefix)),
            ("ca-file", oidc.ca_secret_name.map(|_| format!("{TOKEN_CA_DIR}/ca.crt"))),
        ]);
    }
    // The kubelet expands `$(NAME)` in arguments and reduces `$$` to `$`.
    let argument =
        |(name, value): (&str, Option<String>)| Some(format!("--token-{name}={}", value?.replace('$', "$$")));
    options.into_iter().filter_map(argument).collect()
}

fn token_ca_secret(cluster: &ValidatedCluster) -> Option<String> {
    cluster.tokens.oidc.as_ref()?.ca_secret_name.clone()
}

fn tls_arguments(tls: &ClientTls) -> Vec<String> {
    let mut arguments: Vec<String> = launch::amqps(on_all_addresses(AMQPS_PORT), Path::new(CLIENT_TLS_DIR)).into();
    if tls.min_version != TlsVersion::default() {
        arguments.push(format!("--amqps-min-version={}", tls.min_version.as_str()));
    }
    if tls.client_authority.is_some() {
        arguments.push(format!("--amqps-client-ca={CLIENT_AUTHORITY_DIR}/ca.crt"));
        arguments.push(format!("--amqps-client-certificates={}", tls.client_certificates.as_str()));
        arguments.push(format!("--amqps-login-from={}", tls.login_from.as_str()));
    }
    arguments
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn field(name: &str, path: &str) -> EnvVar {
    EnvVar {
        name: name.into(),
        value: None,
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector { api_version: Some("v1".into()), field_path: path.into() }),
            ..EnvVarSource::default()
        }),
    }
}

pub(super) fn probe(path: &str, period_seconds: i32, timeout_seconds: i32, failure_threshold: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.into()),
            port: IntOrString::Int(HTTP_PORT),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_seconds),
        timeout_seconds: Some(timeout_seconds),
        failure_threshold: Some(failure_threshold),
        ..Probe::default()
    }
}

/// Volumes are mounted as whole directories, because the kubelet does not update files that are mounted with `subPath`.
fn volumes(cluster: &ValidatedCluster, names: &Names) -> Vec<Volume> {
    let mut volumes = vec![
        secret_volume(TLS, names.tls_secret(), &[]),
        secret_volume(USERS, names.user_secret(), &[("users", "users")]),
        Volume {
            name: SETTINGS.into(),
            config_map: Some(ConfigMapVolumeSource { name: names.settings(), ..ConfigMapVolumeSource::default() }),
            ..Volume::default()
        },
    ];
    if let Some(tls) = &cluster.clients.tls {
        volumes.push(client_tls_volume(tls, names));
        if let Some(authority) = &tls.client_authority {
            let items = [(authority.key.as_str(), "ca.crt")];
            volumes.push(secret_volume(CLIENT_AUTHORITY, authority.secret_name.clone(), &items));
        }
    }
    volumes.extend(token_ca_secret(cluster).map(|secret| secret_volume(TOKEN_CA, secret, &[("ca.crt", "ca.crt")])));
    volumes
}

pub(super) fn client_tls_volume(tls: &ClientTls, names: &Names) -> Volume {
    let secret = tls.secret_name.clone().unwrap_or_else(|| names.client_tls_secret());
    secret_volume(CLIENT_TLS, secret, &[("tls.crt", "tls.crt"), ("tls.key", "tls.key")])
}

/// `items` maps keys to file names. If it is empty, every key is mounted under its own name.
pub(super) fn secret_volume(name: &str, secret: String, items: &[(&str, &str)]) -> Volume {
    let item = |(key, path): &(&str, &str)| KeyToPath { key: (*key).into(), path: (*path).into(), mode: None };
    Volume {
        name: name.into(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret),
            default_mode: Some(0o440),
            items: some_list(items.iter().map(item)),
            optional: None,
        }),
        ..Volume::default()
    }
}

pub(super) fn toleration(given: &understudy_crds::Toleration) -> Toleration {
    Toleration {
        key: given.key.clone(),
        operator: given.operator.clone(),
        value: given.value.clone(),
        effect: given.effect.clone(),
        toleration_seconds: given.toleration_seconds,
    }
}

pub(super) fn some_list<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    let items: Vec<T> = items.collect();
    (!items.is_empty()).then_some(items)
}
