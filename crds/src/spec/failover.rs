//! `spec.failover`, `spec.primary` and `spec.replication`.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::amount::Amount;

/// Failure detection timeouts and promotion mode. A duration is an integer followed by `ms`, `s` or `m`.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("duration(self.backupTimeout) <= duration(self.leaseDuration)").message(
    "failover.backupTimeout must not be longer than failover.leaseDuration: lower backupTimeout or raise leaseDuration"
))]
pub struct Failover {
    /// Time without a Lease renewal after which the backups elect a new primary without the operator. The primary
    /// renews the Lease twice in this time, so a lower value causes more API server writes. From `1s` to `10m`.
    /// Default: `10s`.
    #[serde(default = "default_lease_duration")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('10m')").message(
        "failover.leaseDuration must be between 1s and 10m"
    ))]
    pub lease_duration: String,
    /// Time without a response after which a primary or backup is considered lost. Confirms wait at most this long for
    /// an unresponsive backup. From `200ms` to `5m`, and at most `leaseDuration`. Default: `2s`.
    #[serde(default = "default_backup_timeout")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    #[x_kube(validation = Rule::new("duration(self) >= duration('200ms') && duration(self) <= duration('5m')").message(
        "failover.backupTimeout must be between 200ms and 5m"
    ))]
    pub backup_timeout: String,
    /// Time without progress in writing its log after which the primary is replaced. It is also the accumulated delay
    /// at which a backup counts as slow. From `1s` to `10m`. Default: `10s`.
    #[serde(default = "default_stall_timeout")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('10m')").message(
        "failover.stallTimeout must be between 1s and 10m"
    ))]
    pub stall_timeout: String,
    /// How a lost primary is replaced. `Automatic` elects an in-sync backup immediately. With `Manual`, the cluster is
    /// unavailable, also after a restart of all replicas, until you choose an in-sync replica with `kubectl understudy
    /// switchover --to POD` or the annotation `understudy.dev/switchover`. Switchovers work in both modes. Default:
    /// `Automatic`.
    #[serde(default)]
    pub promotion: Promotion,
    /// Replaces a backup whose node stays unavailable, if enough intact copies of the data exist. The operator deletes
    /// the backup's pod and PersistentVolumeClaim, and the new pod resyncs from the primary. `{}` uses the default
    /// delay. Default: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replace_lost_backups: Option<ReplaceLostBackups>,
    /// What the primary does about a replica that is much slower than the others. `Avoid` removes such a backup from the
    /// in-sync set at once if `minInSync` allows, and switches over if the primary's own disk is slow. `Tolerate` waits for
    /// it within `backupTimeout` and `stallTimeout`. A change needs no restart. Default: `Avoid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_replicas: Option<SlowReplicas>,
}

/// Automatic replacement of lost backups.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceLostBackups {
    /// How long a backup must be unavailable before it is replaced. From `30s` to `10080m` (one week). Default: `10m`.
    #[serde(default = "default_replace_after")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    #[x_kube(validation = Rule::new("duration(self) >= duration('30s') && duration(self) <= duration('10080m')").message(
        "failover.replaceLostBackups.after must be between 30s and 10080m"
    ))]
    pub after: String,
}

fn default_replace_after() -> String {
    "10m".into()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum Promotion {
    #[default]
    Automatic,
    Manual,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum SlowReplicas {
    Avoid,
    Tolerate,
}

fn default_lease_duration() -> String {
    "10s".into()
}

fn default_backup_timeout() -> String {
    "2s".into()
}

fn default_stall_timeout() -> String {
    "10s".into()
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            lease_duration: default_lease_duration(),
            backup_timeout: default_backup_timeout(),
            stall_timeout: default_stall_timeout(),
            promotion: Promotion::default(),
            replace_lost_backups: None,
            slow_replicas: None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Primary {
    /// Name of the preferred primary pod, such as `orders-0`. It wins an election among equally up-to-date replicas.
    /// The operator switches over to it once it has been in sync for 30 seconds and the primary has not changed for one
    /// minute. Default: no preference.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub preferred: Option<String>,
}

/// Default replication mode, and limits for backups that are catching up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Replication {
    /// Maximum total rate at which the primary sends catch-up data to backups, in bytes per second, such as `50Mi`.
    /// Must be at least `1Mi` times `maxCatchUps`. Default: unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up_bandwidth: Option<Amount>,
    /// Maximum number of backups that resync from a snapshot concurrently. Others wait. Default: `1`.
    #[serde(default = "default_max_catch_ups")]
    #[schemars(range(min = 1, max = 8))]
    pub max_catch_ups: i32,
    /// Replication mode of queues and exchanges declared without `x-understudy-replicate`. `all` replicates definitions
    /// and messages, `persistent` definitions and persistent messages, `configuration` only definitions, and `none`
    /// nothing. A failover or switchover loses whatever is not replicated, including confirmed messages. Broker images
    /// without `persistent` fail to start with it. Default: `all`.
    #[serde(default)]
    pub default: Replicate,
    /// The replica that sends a snapshot's messages: the primary or an in-sync backup. Broker images without
    /// `--snapshot-source` fail to start with `Backup`. Default: `Primary`.
    #[serde(default, skip_serializing_if = "SnapshotSource::is_primary")]
    pub snapshot_source: SnapshotSource,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum SnapshotSource {
    #[default]
    Primary,
    Backup,
}

impl SnapshotSource {
    fn is_primary(&self) -> bool {
        *self == Self::Primary
    }
}

fn default_max_catch_ups() -> i32 {
    crate::validated::DEFAULT_MAX_CATCH_UPS.into()
}

impl Default for Replication {
    fn default() -> Self {
        Self {
            catch_up_bandwidth: None,
            max_catch_ups: default_max_catch_ups(),
            default: Replicate::default(),
            snapshot_source: SnapshotSource::default(),
        }
    }
}

/// Written as clients write it in `x-understudy-replicate`. `persistent` exists only as a default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Replicate {
    #[default]
    All,
    Configuration,
    None,
    Persistent,
}

impl Replicate {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Configuration => "configuration",
            Self::None => "none",
            Self::Persistent => "persistent",
        }
    }
}
