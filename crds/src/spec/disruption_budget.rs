//! `spec.disruptionBudget` and `spec.gateway.disruptionBudget`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DisruptionBudget {
    /// Create the budget. Disable it to provide your own, because Kubernetes evicts no pod that two budgets select.
    /// Default: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Pods that may be evicted at once. `0` blocks node drains. For brokers, a value above 1 is limited to `replicas` minus
    /// `minInSync`. Default: `1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 100))]
    pub max_unavailable: Option<i32>,
}

impl DisruptionBudget {
    /// `None` if the budget is disabled.
    pub(crate) fn evictions(&self) -> Option<i32> {
        self.enabled.unwrap_or(true).then_some(self.max_unavailable.unwrap_or(1))
    }
}
