//! `spec.users` and `spec.definitions`: what is in the cluster from the beginning.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The initial user, which has full access to every virtual host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Users {
    /// Existing Secret in the cluster's namespace with the keys `username` and `password`. Changes apply to new
    /// connections within two minutes. Default: generated credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigMapKeyRef {
    /// Name of the ConfigMap, in the cluster's namespace.
    #[schemars(length(min = 1, max = 253))]
    pub config_map_name: String,
    /// ConfigMap key that holds the definitions. Default: `definitions.json`.
    #[serde(default = "default_definitions_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn default_definitions_key() -> String {
    "definitions.json".into()
}
