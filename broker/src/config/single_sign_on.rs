//! Settings for single sign-on: the access that a token's groups give, and the console's client at the provider.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use understudy_core::Principal;

const SCOPES: [&str; 3] = ["openid", "profile", "email"];

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Single sign-on")]
pub(crate) struct SingleSignOn {
    /// OIDC token claim that lists the person's groups. Dots select a nested claim, as in realm_access.roles.
    #[arg(long, value_name = "CLAIM", default_value = "groups", requires = "token_issuer", value_parser = NonEmpty::new())]
    sso_groups_claim: String,
    /// Give the members of this group full access. Can be repeated.
    #[arg(long, value_name = "GROUP", requires = "token_issuer", value_parser = NonEmpty::new())]
    sso_admin_group: Vec<String>,
    /// Give the members of GROUP the tags and permissions of the stored user USER. Can be repeated.
    #[arg(long, value_name = "USER=GROUP", requires = "token_issuer", value_parser = parse_role)]
    sso_role: Vec<(String, String)>,
    /// Offer single sign-on in the console, as this public client of the OIDC issuer. Default: only passwords.
    #[arg(long, value_name = "ID", requires = "token_issuer", value_parser = NonEmpty::new())]
    sso_client_id: Option<String>,
    /// Scope that the console requests besides openid, profile and email. Can be repeated.
    #[arg(long, value_name = "SCOPE", requires = "sso_client_id")]
    sso_scope: Vec<String>,
    /// Further parameter of the console's authorization request, such as audience=orders. scope replaces all
    /// scopes. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", requires = "sso_client_id", value_parser = parse_pair)]
    sso_parameter: Vec<(String, String)>,
}

/// What a person's groups allow.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Grant<'a> {
    FullAccess,
    /// Sorted, and possibly empty.
    Roles(Vec<&'a str>),
}

impl SingleSignOn {
    pub(crate) fn groups_claim(&self) -> &str {
        &self.sso_groups_claim
    }

    /// `None` if no group is mapped.
    pub(crate) fn grant(&self, groups: &[&str]) -> Option<Grant<'_>> {
        let is_member = |group: &String| groups.contains(&group.as_str());
        if self.sso_admin_group.iter().any(is_member) {
            return Some(Grant::FullAccess);
        }
        let roles = self.sso_role.iter().filter(|(_, group)| is_member(group)).map(|(user, _)| user.as_str());
        let is_enabled: bool = !self.sso_admin_group.is_empty() || !self.sso_role.is_empty();
        is_enabled.then(|| Grant::Roles(BTreeSet::from_iter(roles).into_iter().collect()))
    }

    pub(crate) fn client_id(&self) -> Option<&str> {
        self.sso_client_id.as_deref()
    }

    /// The parameters of the authorization request that do not depend on the login.
    pub(crate) fn request_parameters(&self) -> BTreeMap<String, String> {
        let more = self.sso_scope.iter().map(String::as_str).filter(|scope| !SCOPES.contains(scope));
        let scope: String = Vec::from_iter(SCOPES.into_iter().chain(more)).join(" ");
        [("scope".to_owned(), scope)].into_iter().chain(self.sso_parameter.iter().cloned()).collect()
    }
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected text on both sides of =")
}

fn parse_role(text: &str) -> Result<(String, String), &'static str> {
    let (user, group) = parse_pair(text)?;
    match Principal::is_role_name(&user) {
        true => Ok((user, group)),
        false => Err("the name of a role has at most 63 letters, digits and characters of _.:@-"),
    }
}
