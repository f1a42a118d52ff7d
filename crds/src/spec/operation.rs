//! `spec.update` and `spec.monitoring`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Rolling update settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Update {
    /// How a rolling update replaces the primary. `Automatic` performs the switchover. `Supervised` updates the backups
    /// and then waits for you to run `kubectl understudy switchover` or, with one replica, to delete the pod. Default:
    /// `Automatic`.
    #[serde(default)]
    pub strategy: UpdateStrategy,
    /// Weekly maintenance windows in which a rolling update may replace working pods. An unfinished update resumes in
    /// the next window. Failing pods are replaced at any time, and changes that need no restart apply at once. Default:
    /// no restriction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 14))]
    pub windows: Vec<MaintenanceWindow>,
}

/// A weekly maintenance window, in UTC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MaintenanceWindow {
    /// Days on which the window opens, in UTC. Default: every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 7))]
    pub days: Vec<Day>,
    /// Opening time of the window, as `HH:MM` in UTC, such as `02:30`.
    #[schemars(regex(pattern = "^([01][0-9]|2[0-3]):[0-5][0-9]$"))]
    pub start: String,
    /// Length of the window in minutes, from `10m` to `1440m`.
    #[schemars(regex(pattern = "^[0-9]+m$"), length(max = 5))]
    pub duration: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum Day {
    Monday,
    Tuesday,
    Wednesday,
    Thursday,
    Friday,
    Saturday,
    Sunday,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum UpdateStrategy {
    #[default]
    Automatic,
    Supervised,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Monitoring {
    /// Creates a PodMonitor for this cluster's brokers, and another for its gateways. Requires the Prometheus Operator.
    /// Default: no PodMonitor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_monitor: Option<PodMonitor>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodMonitor {
    /// Labels of the PodMonitor, to match the `podMonitorSelector` of your Prometheus.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Scrape interval, such as `15s`. Default: the global interval of Prometheus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub interval: Option<String>,
}
