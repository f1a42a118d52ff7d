//! `spec.management`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of the management API, the web console and per-queue metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Management {
    /// Serve the management API and the console: HTTP on port 15672 and, with `clients.tls`, HTTPS on port 15671. Port
    /// 15672 stays closed unless `clients` allows passwords without TLS. The command line needs neither port. A change
    /// starts a rolling update. Default: true, unless `clients.saslMechanisms` allows no password logins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Add the management ports to the primary's Service. This exposes the API wherever that Service is reachable, even
    /// outside Kubernetes. Default: true only for a ClusterIP Service without external IPs, `service.annotations` or
    /// `service.labels`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub add_to_service: Option<bool>,
    /// Maximum number of queues with their own Prometheus metrics. Those with a message older than 10 minutes come
    /// first, then the deepest; `0` disables these metrics. Independent of `enabled`. A change starts a rolling update.
    /// Default: `1000`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100_000))]
    pub queue_metrics: Option<i32>,
}
