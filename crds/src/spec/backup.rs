//! `spec.backup` and `spec.restore`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::PodTemplate;

/// Scheduled backups to an object store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Schedule in the CronJob format, in UTC, such as `0 3 * * *`.
    #[schemars(length(min = 1, max = 128))]
    pub schedule: String,
    /// Prefix for the backups: `s3://BUCKET/PATH/`, `gs://BUCKET/PATH/` or `az://CONTAINER/PATH/`. Give each cluster
    /// its own, because a restore from a shared prefix must name one backup.
    #[schemars(length(min = 6, max = 1024), regex(pattern = r"^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$"))]
    pub destination: String,
    /// Number of backups to keep. Older ones are deleted after each successful backup. Default: all are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000))]
    pub keep: Option<i32>,
    /// Start no backups. They are also suspended while the cluster is hibernated or a standby. Default: `false`.
    #[serde(default)]
    pub suspend: bool,
    /// Access to the object store.
    #[serde(default)]
    pub access: ObjectStoreAccess,
}

/// The backup that a new cluster starts from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// URL of a backup, starting with `s3://`, `gs://` or `az://`. A URL that ends with `/` selects the newest backup
    /// under that prefix, and fails if the prefix has backups of several logs.
    #[schemars(length(min = 6, max = 1024), regex(pattern = r"^(s3|gs|az)://[-._A-Za-z0-9]+(/[^?#]*)?$"))]
    pub source: String,
    /// Access to the object store.
    #[serde(default)]
    pub access: ObjectStoreAccess,
}

/// Credentials and other settings of the pod that uses an object store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStoreAccess {
    /// Secret whose keys become environment variables, such as `AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT`,
    /// `GOOGLE_SERVICE_ACCOUNT_KEY` or `AZURE_STORAGE_ACCOUNT_NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret_name: Option<String>,
    /// Existing ServiceAccount for the pod's workload identity. It needs no Kubernetes permissions. Default: the
    /// namespace's default ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
    /// Secret with the key `ca.crt`, for an object store with a private CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// Overrides merged into the Job's pod template, as in `spec.podTemplate`. The container is named `backup`. By
    /// default it has the resources of a broker.
    #[serde(default)]
    pub pod_template: PodTemplate,
}
