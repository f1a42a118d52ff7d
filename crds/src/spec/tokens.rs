//! `spec.clients.tokens`.

#![allow(unreachable_pub, reason = "KubeSchema derives a private twin of each type that carries its visibility")]

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Issuers whose tokens the brokers accept.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.serviceAccounts) || has(self.oidc)").message(
    "clients.tokens names no issuer: set serviceAccounts or oidc, or remove clients.tokens"
))]
pub struct Tokens {
    /// Accepts projected ServiceAccount tokens of this Kubernetes cluster. The user name is
    /// `system:serviceaccount:NAMESPACE:ACCOUNT`. `{}` uses the default audience. Default: not accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_accounts: Option<ServiceAccountTokens>,
    /// Accepts tokens of an OpenID Connect provider, which must be reachable from the brokers. Default: not accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<OidcTokens>,
}

/// Settings for ServiceAccount tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccountTokens {
    /// Audience that a token must have. Do not use the API server's audience: clients' tokens would also be valid for
    /// Kubernetes. Default: `understudy.dev/NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub audience: Option<String>,
}

/// Settings for the tokens of an OpenID Connect provider.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OidcTokens {
    /// HTTPS URL of the provider, exactly as in its tokens' `iss` claim, without credentials, query or fragment.
    #[schemars(length(min = 1, max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https://[^/?#@ ]+(/[^?# ]*)?$') && isURL(self)").message(
        "clients.tokens.oidc.issuer must be an https:// URL without credentials, query or fragment"
    ))]
    pub issuer: String,
    /// Audience required in a token's `audienceClaim` claim.
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub audience: String,
    /// Claim that holds the audience, such as `client_id` for Amazon Cognito. Requires brokers of version 0.2.0. Default:
    /// `aud`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub audience_claim: Option<String>,
    /// HTTPS URL of the provider's signing keys, without credentials or fragment. Default: `jwks_uri` from the issuer's
    /// discovery document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https://[^/?#@ ]+([/?][^# ]*)?$') && isURL(self)").message(
        "clients.tokens.oidc.jwksUri must be an https:// URL without credentials or fragment"
    ))]
    pub jwks_uri: Option<String>,
    /// Claim that holds the user name. Default: `sub`.
    #[serde(default = "default_username_claim")]
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub username_claim: String,
    /// Prefix added to the claim's value to form the user name. Must not start with `system:`, which is reserved for
    /// ServiceAccounts. With an empty prefix, the provider can issue a token for any user without a password. Default:
    /// `oidc:`.
    #[serde(default = "default_username_prefix")]
    #[schemars(regex(pattern = "^[!-~]*$"), length(max = 63))]
    #[x_kube(validation = Rule::new("!self.startsWith('system:')").message(
        "clients.tokens.oidc.usernamePrefix must not start with system:, which is reserved for ServiceAccounts"
    ))]
    pub username_prefix: String,
    /// Secret in the cluster's namespace whose key `ca.crt` holds the CA certificates that verify the provider.
    /// Default: the public root CAs built into the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// Claim that lists a person's groups. Dots select a nested claim, as in `realm_access.roles`. Requires brokers of version
    /// 0.3.0. Default: `groups`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub groups_claim: Option<String>,
    /// Groups whose members have full access, unless they have a stored user. Requires brokers of version 0.3.0. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 253)))]
    pub admin_groups: Vec<String>,
    /// Gives the members of groups the tags and permissions of stored users. A person gets those of all matching entries,
    /// unless the person has a stored user. Requires brokers of version 0.3.0. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub roles: Vec<OidcRole>,
    /// Offers single sign-on in the web console. Requires brokers of version 0.3.0. Default: only passwords.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<ConsoleLogin>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OidcRole {
    /// Name of the group, exactly as in the tokens.
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
    /// Stored user that serves as the role. It needs no password.
    #[schemars(regex(pattern = "^[A-Za-z0-9_.:@-]+$"), length(min = 1, max = 63))]
    pub user: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsoleLogin {
    /// ID of a public client at the provider, with the console's URL as a redirect URI. If it equals `audience`, the console
    /// logs in with the ID token, and otherwise with the access token.
    #[schemars(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253))]
    pub client_id: String,
    /// Scopes to request besides `openid`, `profile` and `email`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(regex(pattern = "^[!-~]+$"), length(min = 1, max = 253)))]
    pub scopes: Vec<String>,
    /// Further parameters of the authorization request, such as `audience` or `resource`. `scope` replaces all scopes.
    /// Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
}

fn default_username_claim() -> String {
    "sub".into()
}

fn default_username_prefix() -> String {
    "oidc:".into()
}
