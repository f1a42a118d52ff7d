//! Resolves `spec.management`. The API takes the same passwords as AMQP, so it follows the restrictions of
//! `spec.clients`.

use super::{ClientSettings, InvalidCluster, ServicePorts};
use crate::spec::{Management, SaslMechanism};

/// The port of the management API over HTTP, on pods and Services.
pub const MANAGEMENT_PORT: u16 = 15_672;
/// The port of the management API over HTTPS, on pods and Services.
pub const MANAGEMENT_TLS_PORT: u16 = 15_671;
/// Each queue has seven series, so this already makes a scrape of tens of megabytes.
const MAX_QUEUE_METRICS: u32 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ManagementSettings {
    /// Whether brokers listen on [`MANAGEMENT_PORT`].
    pub plaintext: bool,
    /// Whether brokers listen on [`MANAGEMENT_TLS_PORT`].
    pub tls: bool,
    /// If absent, the ports are added only to a Service that is known to be internal.
    pub add_to_service: Option<bool>,
    /// If absent, the broker's default applies.
    pub queue_metrics: Option<u32>,
}

pub(super) fn parse(
    given: &Management,
    clients: &ClientSettings,
    service: ServicePorts,
) -> Result<ManagementSettings, InvalidCluster> {
    let has_password = |mechanisms: &[SaslMechanism]| mechanisms.iter().any(|it| *it != SaslMechanism::External);
    let allows_passwords = clients.sasl_mechanisms.is_empty() || has_password(&clients.sasl_mechanisms);
    let enabled = given.enabled.unwrap_or(allows_passwords);
    let plaintext = enabled && allows_passwords && clients.plaintext && !has_password(&clients.sasl_tls_only);
    let tls = enabled && clients.tls.is_some();
    if given.enabled == Some(true) && !plaintext && !tls {
        return Err(InvalidCluster::ManagementNeedsTls);
    }
    let is_management = |port: &u16| [MANAGEMENT_PORT, MANAGEMENT_TLS_PORT].contains(port);
    if given.add_to_service == Some(true)
        && let Some(port) = [service.amqp, service.amqps].into_iter().find(is_management)
    {
        return Err(InvalidCluster::ManagementPortTaken(port));
    }
    let queue_metrics = given.queue_metrics.map(parse_queue_metrics).transpose()?;
    Ok(ManagementSettings { plaintext, tls, add_to_service: given.add_to_service, queue_metrics })
}

fn parse_queue_metrics(count: i32) -> Result<u32, InvalidCluster> {
    u32::try_from(count).ok().filter(|count| *count <= MAX_QUEUE_METRICS).ok_or_else(|| InvalidCluster::Range {
        field: "spec.management.queueMetrics",
        value: count.to_string(),
        least: 0,
        most: MAX_QUEUE_METRICS.into(),
    })
}
