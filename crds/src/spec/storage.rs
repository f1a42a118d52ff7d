//! `spec.storage`: the volumes.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::amount::Amount;

/// Persistent volume of each replica.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new(
        "!has(self.freeWatermark) || quantity(string(self.freeWatermark)).add(quantity(string(self.freeWatermark))).compareTo(quantity(string(self.size))) <= 0"
    ).message("storage.freeWatermark must be at most half of storage.size, or publishers would be blocked too early: lower freeWatermark or raise size")
)]
pub struct Storage {
    /// Size of each replica's volume in bytes. It can be increased if the StorageClass allows volume expansion. After a
    /// failed expansion you can lower it to `status.volumeSize`; a smaller value needs `replaceVolumes`. Default: `8Gi`.
    #[serde(default = "default_size")]
    pub size: Amount,
    /// StorageClass of new volumes. Existing ones change only with `replaceVolumes`.
    /// Default: the Kubernetes cluster's default StorageClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// Block publishers while the primary or an in-sync backup has fewer free bytes than this on its volume. They are
    /// unblocked 20% higher. Deliveries and acknowledgements continue. At most half of `size`; `0` disables the disk
    /// alarm. Default: 10% of the volume, at least `64Mi` and at most `2Gi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_watermark: Option<Amount>,
    /// Retention policy for the PersistentVolumeClaims.
    #[serde(default)]
    pub retention: Retention,
    /// Lets the operator delete claims that have another StorageClass or a larger size than the spec, one replica at a time and
    /// only while all others are in sync. Each replica then resyncs onto a new volume. Needs three replicas, and one more than
    /// `minInSync`. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace_volumes: bool,
}

/// Retention policy for PersistentVolumeClaims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Retention {
    /// Whether deleting the BrokerCluster deletes its PersistentVolumeClaims with all messages. With `Retain`, a new
    /// cluster of the same name recovers the messages. Default: `Retain`.
    #[serde(default)]
    pub when_deleted: WhatToDo,
    /// Whether reducing `replicas` deletes the removed replicas' PersistentVolumeClaims. Default: `Retain`.
    #[serde(default)]
    pub when_scaled: WhatToDo,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub enum WhatToDo {
    #[default]
    Retain,
    Delete,
}

impl WhatToDo {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Retain => "Retain",
            Self::Delete => "Delete",
        }
    }
}

fn default_size() -> Amount {
    Amount::new("8Gi")
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: default_size(),
            storage_class_name: None,
            free_watermark: None,
            retention: Retention::default(),
            replace_volumes: false,
        }
    }
}
