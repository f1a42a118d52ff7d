//! `spec.links`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of shovels and federation links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Links {
    /// Secrets in the cluster's namespace that links can name as their credentials. Each may have the keys `username`,
    /// `password`, `ca.crt`, `tls.crt` and `tls.key`. Changing the list starts a rolling update; changing a Secret does
    /// not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub credential_secrets: Vec<String>,
}
