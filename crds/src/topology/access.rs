//! Virtual hosts, users and permissions.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClassicOrQuorum, ClusterReference, DeletionPolicy, TopologyStatus, default_vhost, delete, retain};

/// Desired state of the virtual host.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Vhost", plural = "vhosts", namespaced)]
#[kube(status = "TopologyStatus", doc = "A virtual host in a BrokerCluster.")]
#[serde(rename_all = "camelCase")]
pub struct VhostSpec {
    /// The BrokerCluster that holds the virtual host.
    pub cluster_reference: ClusterReference,
    /// Name of the virtual host in the broker.
    #[schemars(length(min = 1, max = 255))]
    pub name: String,
    /// Description of the virtual host. Default: empty.
    #[serde(default)]
    #[schemars(length(max = 1024))]
    pub description: String,
    /// Tags of the virtual host. The broker stores them and does not act on them.
    #[serde(default)]
    #[schemars(length(max = 16), inner(length(min = 1, max = 255)))]
    pub tags: Vec<String>,
    /// Type of new durable queues that are declared without one. Default: `classic`.
    #[serde(default)]
    pub default_queue_type: ClassicOrQuorum,
    /// Whether deleting this resource deletes the virtual host from the broker. `delete` also deletes all its queues and
    /// their messages. Default: `retain`.
    #[serde(default = "retain")]
    pub deletion_policy: DeletionPolicy,
}

/// Desired state of the user.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "User", plural = "users", namespaced)]
#[kube(status = "TopologyStatus", doc = "A user in a BrokerCluster.")]
#[serde(rename_all = "camelCase")]
pub struct UserSpec {
    /// The BrokerCluster that holds the user.
    pub cluster_reference: ClusterReference,
    /// Name of the user in the broker. Default: `NAMESPACE.NAME` of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,
    /// A ServiceAccount in this namespace whose pods log in with their token. The user is then named
    /// `system:serviceaccount:NAMESPACE:NAME` and has no password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub service_account_name: Option<String>,
    /// Create the user without a password, for login with an OIDC token or a client certificate. Default: `false`.
    #[serde(default)]
    pub passwordless: bool,
    /// A Secret in this namespace with the key `password`. Default: a random password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import_credentials_secret: Option<Reference>,
    /// Tags of the user, which give access to the management API. Only a User in the cluster's own namespace may have
    /// `administrator` or `impersonator`.
    #[serde(default)]
    #[schemars(length(max = 5))]
    pub tags: Vec<UserTag>,
    /// Virtual host in the URIs of the generated Secret. Access to it needs a Permission. Default: `/`.
    #[serde(default = "default_vhost")]
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Whether deleting this resource deletes the user from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum UserTag {
    Management,
    Policymaker,
    Monitoring,
    Administrator,
    Impersonator,
}

/// Desired state of the set of permissions.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(group = "understudy.dev", version = "v1alpha1", kind = "Permission", plural = "permissions", namespaced)]
#[kube(status = "TopologyStatus", doc = "A set of permissions in a BrokerCluster.")]
#[serde(rename_all = "camelCase")]
pub struct PermissionSpec {
    /// The BrokerCluster that holds the set of permissions.
    pub cluster_reference: ClusterReference,
    /// Virtual host in which the permissions apply.
    #[schemars(length(min = 1, max = 255))]
    pub vhost: String,
    /// Name of a user in the broker. Set either this or `userReference`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub user: Option<String>,
    /// A User resource in this namespace. Set either this or `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_reference: Option<Reference>,
    /// Regular expressions for the names of the queues and exchanges that the user may access.
    pub permissions: Patterns,
    /// Whether deleting this resource deletes the permissions from the broker. Default: `delete`.
    #[serde(default = "delete")]
    pub deletion_policy: DeletionPolicy,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Patterns {
    /// Names that the user may declare and delete. Default: none.
    #[serde(default)]
    pub configure: String,
    /// Names that the user may publish to, and bind as the destination. Default: none.
    #[serde(default)]
    pub write: String,
    /// Names that the user may consume from, purge, and bind as the source. Default: none.
    #[serde(default)]
    pub read: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reference {
    /// Name of an object in the same namespace.
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
}
