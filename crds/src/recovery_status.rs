//! The parts of the status about backups and remote standbys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::Timestamp;

/// State of the scheduled backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// When the last successful backup finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<Timestamp>,
    /// Scheduled time of the last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Timestamp>,
    /// Whether a backup is running.
    #[serde(default)]
    pub running: bool,
}

/// A standby's copy of its source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StandbyStatus {
    /// Position of the last record that a promotion would keep, as `epoch:index`. Omitted until the first snapshot is
    /// complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// The source's last report of the lag. Without new reports, the seconds keep growing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<ReplicationLag>,
    /// Whether the standby has been promoted and waits for its restart.
    #[serde(default)]
    pub promoted: bool,
    /// Why the standby does not follow its source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// A remote standby or a running backup, as the primary sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObserverStatus {
    /// Name of the observing broker.
    pub name: String,
    /// ID of its store, which distinguishes observers of the same name.
    pub store: String,
    /// Whether it is connected to the primary.
    #[serde(default)]
    pub connected: bool,
    /// Whether it is copying a snapshot. The lag then covers only later records.
    #[serde(default)]
    pub catching_up: bool,
    /// The confirmed records that it has not written.
    #[serde(default)]
    pub lag: ReplicationLag,
}

/// Confirmed records that an observer has not written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicationLag {
    /// Number of records.
    pub records: i64,
    /// Their size in bytes.
    pub bytes: i64,
    /// Age of the oldest one in seconds.
    pub seconds: f64,
}
