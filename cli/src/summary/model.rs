//! The data of a summary. Its serialized form is the output of `status --json`. The parts that mirror a BrokerCluster's
//! status are also deserialized from it.

use serde::{Deserialize, Serialize};

use super::remote::Remote;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    pub(crate) cluster: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<Membership>,
    pub(crate) primary: Option<String>,
    pub(crate) epoch: Option<u64>,
    pub(crate) cluster_version: Option<u32>,
    pub(crate) in_sync: Vec<String>,
    /// Why confirms are held, if they are.
    pub(crate) confirms_held: Option<String>,
    /// Why publishers are blocked, if they are.
    pub(crate) publishers_blocked: Option<String>,
    /// Why the summary may be out of date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<String>,
    #[serde(rename = "orders")]
    pub(crate) overrides: Overrides,
    pub(crate) replicas: Vec<Replica>,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) last_failover: Option<Failover>,
    /// The last ten, newest first.
    pub(crate) failovers: Vec<Failover>,
    #[serde(flatten)]
    pub(crate) remote: Remote,
}

/// The cluster's place in a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Membership {
    pub(crate) name: String,
    pub(crate) set: String,
}

/// The overrides set by annotations. Local clusters have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overrides {
    pub(crate) paused: bool,
    pub(crate) hibernated: bool,
    pub(crate) maintenance: bool,
    pub(crate) fenced: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Replica {
    pub(crate) name: String,
    pub(crate) role: String,
    pub(crate) in_sync: bool,
    /// `epoch:index` of its last record.
    pub(crate) position: Option<String>,
    /// The number of the primary's records that this replica has not made durable.
    pub(crate) lag: Option<u64>,
    pub(crate) catch_up: Option<CatchUp>,
    /// Local clusters only.
    #[serde(skip_deserializing)]
    pub(crate) amqp: Option<String>,
    pub(crate) message: Option<String>,
    /// One sentence for each alarm. Local clusters only; the operator puts alarms in `message`.
    #[serde(skip_deserializing)]
    pub(crate) alarms: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CatchUp {
    pub(crate) queues_done: u64,
    pub(crate) queues: u64,
    pub(crate) messages_done: u64,
    pub(crate) messages: u64,
    pub(crate) bytes_done: u64,
    pub(crate) bytes: u64,
    pub(crate) bytes_per_second: u64,
    /// Estimated from the current rate.
    pub(crate) remaining_seconds: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    /// In RFC 3339 format.
    #[serde(rename(deserialize = "lastTransitionTime"))]
    pub(crate) since: Option<String>,
}

/// A change of primary. The duration of a phase is absent if it was not observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Failover {
    pub(crate) from: Option<String>,
    pub(crate) to: String,
    pub(crate) epoch: Option<u64>,
    pub(crate) reason: String,
    pub(crate) noticed_at: Option<String>,
    pub(crate) elected_at: Option<String>,
    pub(crate) serving_at: Option<String>,
    pub(crate) detect_ms: Option<u64>,
    pub(crate) elect_ms: Option<u64>,
    pub(crate) promote_ms: Option<u64>,
    pub(crate) route_ms: Option<u64>,
}
