//! The additions to `spec.clients.tokens.oidc`: access by group, and single sign-on for the console.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fields::is_default;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Clients {
    #[serde(default, skip_serializing_if = "is_default")]
    pub tokens: Tokens,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Tokens {
    #[serde(default, skip_serializing_if = "is_default")]
    pub oidc: Oidc,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Oidc {
    /// Claim that lists a person's groups. Dots select a nested claim, as in `realm_access.roles`. Requires brokers of version
    /// 0.3.0. Default: `groups`.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub groups_claim: Option<String>,
    /// Groups whose members have full access, unless they have a stored user. Requires brokers of version 0.3.0. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 253)))]
    pub admin_groups: Vec<String>,
    /// Gives the members of groups the tags and permissions of stored users. A person gets those of all matching entries,
    /// unless the person has a stored user. Requires brokers of version 0.3.0. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = 256))]
    pub roles: Vec<Role>,
    /// Offers single sign-on in the web console. Requires brokers of version 0.3.0. Default: only passwords.
    #[serde(default, skip_serializing_if = "is_default")]
    pub console: Option<Console>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Role {
    /// Name of the group, exactly as in the tokens.
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
    /// Stored user that serves as the role. It needs no password.
    #[schemars(regex(pattern = "^[A-Za-z0-9_.:@-]+$"), length(min = 1, max = 63))]
    pub user: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Console {
    /// ID of a public client at the provider, with the console's URL as a redirect URI. If it equals `audience`, the console
    /// logs in with the ID token, and otherwise with the access token.
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub client_id: String,
    /// Scopes to request besides `openid`, `profile` and `email`. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(length(max = 32), inner(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253)))]
    pub scopes: Vec<String>,
    /// Further parameters of the authorization request, such as `audience` or `resource`. `scope` replaces all scopes.
    /// Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parameters: BTreeMap<String, String>,
}
