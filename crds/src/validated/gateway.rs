//! Validates `spec.gateway`, alone and against the client settings that gateways must honour.

use std::time::Duration;

use ipnet::IpNet;

use super::{ClientSettings, InvalidCluster, ResourceAmounts, ServicePorts, amounts, clients, network, pods, times};
use crate::spec::{
    ClientCertificates, Gateway, LogFormat, PodTemplate, PullPolicy, SaslMechanism, SecretKeyRef, Service,
};

const MAX_REPLICAS: u64 = 100;
const SECOND: Duration = Duration::from_secs(1);
/// The broker keeps no session longer.
const MAX_SESSION_TIMEOUT: Duration = Duration::from_secs(300);
const MAX_WAIT: Duration = Duration::from_secs(3_600);
const DEFAULT_RESOURCES: amounts::DefaultResources = [("cpu", "100m", "2"), ("memory", "128Mi", "1Gi")];
/// The rest of the memory limit is for connections, and for single messages that exceed the budget.
const BUFFER_PERCENT: u8 = 25;
/// The range that `understudy-gateway --max-buffer-bytes` accepts.
const MIN_BUFFER_BYTES: u64 = 1 << 20;
const MAX_BUFFER_BYTES: u64 = 1 << 40;
/// Fields that have the same name and checks in `spec` and in `spec.gateway`.
const SHARED_FIELDS: [&str; 3] = ["resources", "service", "podTemplate"];

/// `spec.gateway` with its defaults resolved, except those that depend on the existing Deployment.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewaySettings {
    pub replicas: u8,
    pub image: Option<String>,
    pub image_pull_policy: Option<PullPolicy>,
    pub image_pull_secrets: Option<Vec<String>>,
    pub resources: ResourceAmounts,
    pub session_timeout: Duration,
    pub resume_timeout: Duration,
    pub drain_timeout: Duration,
    /// `None` leaves it to the gateway.
    pub accept_delay: Option<Duration>,
    pub max_connections: Option<u64>,
    /// The budget for buffered messages, derived from the memory limit.
    pub max_buffer_bytes: u64,
    pub log_format: LogFormat,
    /// Whether gateways accept unencrypted AMQP.
    pub plaintext: bool,
    pub broker_ca: Option<SecretKeyRef>,
    pub broker_server_name: Option<String>,
    /// Empty if the PROXY protocol is off.
    pub proxy_protocol_from: Vec<IpNet>,
    pub service: Service,
    pub service_ports: ServicePorts,
    pub pod_template: PodTemplate,
    /// Gateways that may be evicted at once. Absent: no PodDisruptionBudget.
    pub max_unavailable: Option<i32>,
}

pub(super) fn parse(gateway: &Gateway, clients: &ClientSettings) -> Result<GatewaySettings, InvalidCluster> {
    check_logins(clients)?;
    let is_exact = |name: &str| clients::is_host_name(name) && !name.starts_with('*');
    if let Some(name) = gateway.broker_server_name.as_deref().filter(|name| !is_exact(name)) {
        return Err(InvalidCluster::GatewayServerName(name.chars().take(80).collect()));
    }
    pods::check_gateway_template(&gateway.pod_template).map_err(under_gateway)?;
    let time = |field, text: &Option<String>, default, least, most| {
        times::parse(field, text.as_deref().unwrap_or(default), least, most)
    };
    let count = |field, count: i32, most| {
        let error = InvalidCluster::Range { field, value: count.to_string(), least: 1, most };
        u64::try_from(count).ok().filter(|count| (1..=most).contains(count)).ok_or(error)
    };
    let replicas = count("spec.gateway.replicas", gateway.replicas, MAX_REPLICAS)?;
    let max_connections = |given| count("spec.gateway.maxConnections", given, clients::MAX_CONNECTIONS);
    let (session, resume, drain) = (&gateway.session_timeout, &gateway.resume_timeout, &gateway.drain_timeout);
    let drain_timeout = time("spec.gateway.drainTimeout", drain, "30s", Duration::ZERO, MAX_WAIT)?;
    let resources = amounts::parse_resources(
        &gateway.resources.requests,
        &gateway.resources.limits,
        gateway.resources.omit_cpu_limit,
        DEFAULT_RESOURCES,
    )
    .map_err(under_gateway)?;
    let memory_limit = resources.limits.get("memory").and_then(|limit| limit.quantity().ok());
    let max_buffer_bytes = memory_limit.map_or(0, |limit| limit.percent(BUFFER_PERCENT).whole());
    // The brokers see only the gateway's own TLS connection, so they cannot enforce `saslTlsOnly` for its clients.
    let passwords_need_tls = clients.sasl_tls_only.iter().any(|mechanism| *mechanism != SaslMechanism::External);
    Ok(GatewaySettings {
        replicas: u8::try_from(replicas).unwrap_or(u8::MAX),
        image: gateway.image.clone(),
        image_pull_policy: gateway.image_pull_policy,
        image_pull_secrets: gateway.image_pull_secrets.as_ref().map(|all| all.iter().map(|s| s.name.clone()).collect()),
        resources,
        session_timeout: time("spec.gateway.sessionTimeout", session, "10s", SECOND, MAX_SESSION_TIMEOUT)?,
        resume_timeout: time("spec.gateway.resumeTimeout", resume, "60s", SECOND, MAX_WAIT)?,
        drain_timeout,
        accept_delay: accept_delay(gateway, drain_timeout)?,
        max_connections: gateway.max_connections.map(max_connections).transpose()?,
        max_buffer_bytes: max_buffer_bytes.clamp(MIN_BUFFER_BYTES, MAX_BUFFER_BYTES),
        log_format: gateway.log_format,
        plaintext: clients.plaintext && !(passwords_need_tls && clients.tls.is_some()),
        broker_ca: gateway.broker_ca.clone(),
        broker_server_name: gateway.broker_server_name.clone(),
        proxy_protocol_from: network::parse_proxy_protocol(
            "spec.gateway.proxyProtocol.from",
            gateway.proxy_protocol.as_ref(),
        )?,
        service: gateway.service.clone(),
        service_ports: clients::parse_service(&gateway.service).map_err(under_gateway)?,
        pod_template: gateway.pod_template.clone(),
        max_unavailable: gateway.disruption_budget.clone().unwrap_or_default().evictions(),
    })
}

fn accept_delay(gateway: &Gateway, drain_timeout: Duration) -> Result<Option<Duration>, InvalidCluster> {
    const FIELD: &str = "spec.gateway.acceptDelay";
    let Some(text) = &gateway.accept_delay else { return Ok(None) };
    let delay = times::parse(FIELD, text, Duration::ZERO, MAX_WAIT)?;
    if delay > drain_timeout / 2 {
        return Err(InvalidCluster::value(FIELD, text, "set spec.gateway.drainTimeout to at least twice as much"));
    }
    Ok(Some(delay))
}

/// A gateway logs in to the primary with each client's password, and has no client's private key.
fn check_logins(clients: &ClientSettings) -> Result<(), InvalidCluster> {
    if clients.tls.as_ref().is_some_and(|tls| tls.client_certificates == ClientCertificates::Required) {
        return Err(InvalidCluster::GatewayClientCertificates);
    }
    if !clients.sasl_mechanisms.is_empty() && !clients.sasl_mechanisms.contains(&SaslMechanism::Plain) {
        return Err(InvalidCluster::GatewayMechanisms);
    }
    Ok(())
}

/// Rewrites an error from a check that is shared with the brokers, so that it names the gateway's field.
#[expect(clippy::needless_pass_by_value, reason = "used with map_err")]
fn under_gateway(error: InvalidCluster) -> InvalidCluster {
    let renamed = SHARED_FIELDS.iter().fold(error.to_string(), |text, field| {
        text.replace(&format!("spec.{field}"), &format!("spec.gateway.{field}"))
    });
    InvalidCluster::GatewayField(renamed)
}
