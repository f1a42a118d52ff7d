//! Validates `spec.clients.tokens`.

use super::{ClusterName, InvalidCluster};
use crate::spec::{Clients, OidcTokens, SaslMechanism};

/// Token issuers, with defaults resolved. Both are absent if token logins are off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenSettings {
    pub service_account_audience: Option<String>,
    pub oidc: Option<OidcTokens>,
}

pub(super) fn parse(clients: &Clients, namespace: &str, name: &ClusterName) -> Result<TokenSettings, InvalidCluster> {
    let Some(tokens) = &clients.tokens else { return Ok(TokenSettings::default()) };
    if tokens.service_accounts.is_none() && tokens.oidc.is_none() {
        return Err(InvalidCluster::NoTokenIssuer);
    }
    if !clients.sasl_mechanisms.is_empty() && !clients.sasl_mechanisms.contains(&SaslMechanism::Plain) {
        return Err(InvalidCluster::TokenMechanisms);
    }
    let service_account_audience = tokens
        .service_accounts
        .as_ref()
        .map(|accounts| accounts.audience.clone().unwrap_or_else(|| format!("understudy.dev/{namespace}/{name}")));
    if let Some(audience) = &service_account_audience {
        check_word("spec.clients.tokens.serviceAccounts.audience", audience)?;
    }
    tokens.oidc.as_ref().map(check_oidc).transpose()?;
    Ok(TokenSettings { service_account_audience, oidc: tokens.oidc.clone() })
}

fn check_oidc(oidc: &OidcTokens) -> Result<(), InvalidCluster> {
    if !is_https_url(&oidc.issuer) || oidc.issuer.contains('?') {
        let remedy = "use an https:// URL without credentials, query or fragment";
        return Err(InvalidCluster::Field { field: "spec.clients.tokens.oidc.issuer", remedy });
    }
    if oidc.jwks_uri.as_deref().is_some_and(|url| !is_https_url(url)) {
        let remedy = "use an https:// URL without credentials or fragment";
        return Err(InvalidCluster::Field { field: "spec.clients.tokens.oidc.jwksUri", remedy });
    }
    check_word("spec.clients.tokens.oidc.audience", &oidc.audience)?;
    oidc.audience_claim.iter().try_for_each(|claim| check_word("spec.clients.tokens.oidc.audienceClaim", claim))?;
    check_word("spec.clients.tokens.oidc.usernameClaim", &oidc.username_claim)?;
    let (field, prefix) = ("spec.clients.tokens.oidc.usernamePrefix", &oidc.username_prefix);
    if prefix.starts_with("system:") {
        return Err(InvalidCluster::value(
            field,
            prefix,
            "system: is reserved for ServiceAccounts; use another prefix",
        ));
    }
    if prefix.is_empty() { Ok(()) } else { check_word(field, prefix) }
}

fn is_https_url(text: &str) -> bool {
    let has_plain_host =
        |url: http::Uri| url.authority().is_some_and(|it| !it.host().is_empty() && !it.as_str().contains('@'));
    text.starts_with("https://") && !text.contains('#') && text.parse().is_ok_and(has_plain_host)
}

fn check_word(field: &str, text: &str) -> Result<(), InvalidCluster> {
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(InvalidCluster::value(field, text, "use printable ASCII characters without spaces"));
    }
    Ok(())
}
