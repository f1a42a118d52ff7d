//! `spec.resources` and `spec.memory`: what a broker is granted, and how it uses it.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::amount::Amount;

/// Resource requests and limits of the broker container.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.omitCpuLimit) || !self.omitCpuLimit || !has(self.limits) || !('cpu' in self.limits)").message(
    "resources cannot have both omitCpuLimit and limits.cpu: remove one"
))]
pub struct Resources {
    /// Resource requests of the broker container. Default: `cpu: 200m` and `memory: 512Mi`, or the limit if lower.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub requests: BTreeMap<String, Amount>,
    /// Resource limits of the broker container. Default: `cpu: 2` and `memory: 1Gi`, or the request if higher.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, Amount>,
    /// Set no CPU limit. Cannot be combined with `limits.cpu`. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omit_cpu_limit: bool,
}

/// Message cache size and memory alarm threshold of each broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Memory {
    /// Bytes of message bodies to keep in memory. Other bodies stay on disk and are read ahead of their consumers. Must
    /// be below `watermarkPercent` of the memory limit. Default: 40% of the memory limit, or half of `watermarkPercent`
    /// if lower.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<Amount>,
    /// Block publishers while the primary or an in-sync backup uses more than this percentage of its memory limit. They
    /// are unblocked 5 percentage points lower. Deliveries and acknowledgements continue. Default: `80`.
    #[serde(default = "default_watermark_percent")]
    #[schemars(range(min = 10, max = 100))]
    pub watermark_percent: i32,
}

fn default_watermark_percent() -> i32 {
    crate::validated::DEFAULT_MEMORY_WATERMARK.into()
}

impl Default for Memory {
    fn default() -> Self {
        Self { budget: None, watermark_percent: default_watermark_percent() }
    }
}
