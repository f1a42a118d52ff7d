//! `spec.broker`: options of the broker that few clusters need.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::amount::Amount;

/// Advanced broker settings. Unset fields use the broker's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Broker {
    /// Size of one log segment file in bytes, from `1Mi` to `1Gi`. Disk space is reclaimed in whole segments. Default:
    /// `64Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment_size: Option<Amount>,
    /// Bytes of log written between checkpoints, from `1Mi` to `64Gi`. A smaller value shortens restarts and uses less
    /// disk space, but causes more background I/O. Default: `64Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_size: Option<Amount>,
    /// Maximum write rate of checkpoints and compaction in bytes per second, from `1Mi` to `64Gi`. Default: `64Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_rate: Option<Amount>,
    /// Lag, in log records, above which a backup resyncs from a snapshot instead of replaying the log. The lag must
    /// also exceed twice the number of queued messages. Default: `50000`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub resume_records: Option<i32>,
    /// Duration of one scrub pass, in which each backup compares its whole state with the primary's and each replica
    /// verifies its disk. A large store takes longer, up to a day. At most `1440m`;
    /// `0s` disables scrubbing. Default: `10m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub scrub_interval: Option<String>,
    /// After a change of primary, delete a client-named auto-delete queue with its messages if no consumer returns
    /// within this time. At most `1440m`; `0s` keeps the queue. Default: `60s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub auto_delete_grace: Option<String>,
    /// After a change of primary, delete a server-named auto-delete queue with its messages if no consumer returns
    /// within this time. At most `1440m`; `0s` keeps the queue. Default: `5s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub server_named_grace: Option<String>,
    /// Time limit for a client's AMQP handshake, up to `connection.open`. From `1s` to `2m`. Default: `10s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9]+(ms|s|m)$"), length(max = 10))]
    pub handshake_timeout: Option<String>,
    /// Confirm a transient message once it is in the memory of every in-sync replica, without waiting for a disk. Such
    /// a message can be lost if a replica crashes before writing it and then becomes the primary. Broker images without
    /// `--confirm-transient-from-memory` fail to start with it. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confirm_transient_from_memory: bool,
    /// Tell clients that the product is Understudy, with its own version, instead of RabbitMQ 3.13.7. Some clients,
    /// such as Celery and NServiceBus, choose features by that name. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub announce_own_product: bool,
    /// Let a replica serve even if it has diverged from its last primary. Use only when all replicas have diverged and
    /// you have chosen which to trust, and unset it after recovery. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_differences: bool,
    /// Format of the brokers' logs. `Json` writes one object per line. Broker images without `--log-format` fail to
    /// start with it. Default: `Text`.
    #[serde(default, skip_serializing_if = "LogFormat::is_text")]
    pub log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum LogFormat {
    #[default]
    Text,
    Json,
}

impl LogFormat {
    fn is_text(&self) -> bool {
        *self == Self::Text
    }
}
