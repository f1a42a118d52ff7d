//! `spec.topology`: the namespaces whose topology resources a cluster accepts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Access to this cluster for topology resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopologyAccess {
    /// Other namespaces whose topology resources may refer to this cluster, or `*` for all. Anyone who can create those
    /// resources there can create users and permissions in every virtual host, unless `tenants` confines the namespace.
    /// Default: only the cluster's own namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(regex(pattern = r"^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$"), length(max = 63)))]
    pub allowed_namespaces: Vec<String>,
    /// Other namespaces whose topology resources may refer to this cluster, each confined to named virtual hosts. An entry
    /// takes precedence over `allowedNamespaces`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub tenants: Vec<Tenant>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// Name of the namespace. The cluster's own namespace is never confined.
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"), length(max = 63))]
    pub namespace: String,
    /// Exact names of the virtual hosts that its resources may create and use.
    #[schemars(length(max = 256), inner(length(min = 1, max = 255)))]
    pub vhosts: Vec<String>,
}
