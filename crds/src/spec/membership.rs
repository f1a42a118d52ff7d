//! `spec.group`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The BrokerGroup that a cluster is a set of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupMembership {
    /// Name of the BrokerGroup, in the cluster's namespace.
    #[schemars(length(min = 1, max = 40))]
    pub name: String,
    /// Name of the group's first set.
    #[schemars(length(min = 1, max = 40))]
    pub catalog: String,
}
