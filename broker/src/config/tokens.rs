//! Settings for logins with tokens: the accepted issuers and their keys.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use http::Uri;

use super::single_sign_on::SingleSignOn;
use super::{ConfigError, millis};

#[derive(Debug, Args)]
#[command(next_help_heading = "Tokens")]
pub(super) struct TokenArguments {
    /// Accept this Kubernetes cluster's ServiceAccount tokens with this audience. The user name is
    /// system:serviceaccount:NAMESPACE:NAME. Default: ServiceAccount tokens are refused.
    #[arg(long, value_name = "AUDIENCE", value_parser = NonEmpty::new())]
    token_kubernetes_audience: Option<String>,
    /// Accept tokens of the OpenID Connect issuer with this https URL, which must equal their iss claim. Requires
    /// --token-audience. Default: OIDC tokens are refused.
    #[arg(long, value_name = "URL", requires = "token_audience")]
    token_issuer: Option<String>,
    /// Audience required in an OIDC token's --token-audience-claim claim.
    #[arg(long, value_name = "AUDIENCE", requires = "token_issuer", value_parser = NonEmpty::new())]
    token_audience: Option<String>,
    /// OIDC token claim that contains the audience, or a list with it. Amazon Cognito's access tokens have client_id.
    #[arg(long, value_name = "CLAIM", default_value = "aud", requires = "token_issuer", value_parser = NonEmpty::new())]
    token_audience_claim: String,
    /// The https URL of the OIDC issuer's JSON Web Key Set. Default: jwks_uri in the issuer's discovery document.
    #[arg(long, value_name = "URL", requires = "token_issuer")]
    token_jwks_url: Option<String>,
    /// File with the OIDC issuer's JSON Web Key Set. The broker then does not contact the issuer.
    #[arg(long, value_name = "FILE", requires = "token_issuer", conflicts_with_all = ["token_jwks_url", "token_ca_file"])]
    token_jwks_file: Option<PathBuf>,
    /// PEM file with the only CA certificates to trust when fetching the OIDC issuer's keys. Default: the built-in
    /// Mozilla root certificates.
    #[arg(long, value_name = "FILE", requires = "token_issuer")]
    token_ca_file: Option<PathBuf>,
    /// OIDC token claim that contains the user name.
    #[arg(long, value_name = "CLAIM", default_value = "sub", requires = "token_issuer", value_parser = NonEmpty::new())]
    token_username_claim: String,
    /// Prefix for the user names from OIDC tokens. It may be empty.
    #[arg(long, value_name = "PREFIX", default_value = "oidc:", requires = "token_issuer", allow_hyphen_values = true)]
    token_username_prefix: String,
    /// Milliseconds between fetches of an issuer's keys. A token with an unknown key causes an earlier fetch.
    #[arg(long, value_name = "MS", default_value_t = 300_000)]
    token_key_refresh_ms: u64,
    #[command(flatten)]
    single_sign_on: SingleSignOn,
}

#[derive(Clone, Debug)]
pub(crate) struct TokenSettings {
    pub(crate) kubernetes_audience: Option<String>,
    pub(crate) oidc: Option<Oidc>,
    pub(crate) key_refresh: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct Oidc {
    pub(crate) issuer: String,
    pub(crate) audience: String,
    pub(crate) audience_claim: String,
    pub(crate) keys: KeyLocation,
    /// `None` means the built-in public root certificates.
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) username_claim: String,
    pub(crate) username_prefix: String,
    pub(crate) single_sign_on: SingleSignOn,
}

#[derive(Clone, Debug)]
pub(crate) enum KeyLocation {
    /// The URL of the discovery document, which contains the URL of the keys.
    Discovered(Uri),
    Url(Uri),
    File(PathBuf),
}

impl TryFrom<TokenArguments> for TokenSettings {
    type Error = ConfigError;

    fn try_from(given: TokenArguments) -> Result<Self, ConfigError> {
        let invalid = |option, url: &str| ConfigError::TokenUrl { option, url: url.to_owned() };
        let oidc = match given.token_issuer.zip(given.token_audience) {
            Some((issuer, audience)) => {
                let discovery = discovery_url(&issuer).ok_or_else(|| invalid("token-issuer", &issuer))?;
                let keys = match (given.token_jwks_file, given.token_jwks_url) {
                    (Some(file), _) => KeyLocation::File(file),
                    (_, Some(url)) => KeyLocation::Url(https_url(&url).ok_or_else(|| invalid("token-jwks-url", &url))?),
                    (None, None) => KeyLocation::Discovered(discovery),
                };
                Some(Oidc {
                    issuer,
                    audience,
                    audience_claim: given.token_audience_claim,
                    keys,
                    ca_file: given.token_ca_file,
                    username_claim: given.token_username_claim,
                    username_prefix: given.token_username_prefix,
                    single_sign_on: given.single_sign_on,
                })
            }
            None => None,
        };
        let key_refresh = millis("token-key-refresh-ms", given.token_key_refresh_ms)?;
        Ok(Self { kubernetes_audience: given.token_kubernetes_audience, oidc, key_refresh })
    }
}

/// OpenID Connect Discovery 1.0, section 4.
fn discovery_url(issuer: &str) -> Option<Uri> {
    https_url(issuer).filter(|url| url.query().is_none())?;
    https_url(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))
}

/// `None` unless `text` is an https URL with a host, and without credentials or a fragment.
pub(crate) fn https_url(text: &str) -> Option<http::Uri> {
    let url: http::Uri = text.parse().ok()?;
    let has_plain_host = url.authority().is_some_and(|it| !it.host().is_empty() && !it.as_str().contains('@'));
    (url.scheme_str() == Some("https") && has_plain_host && !text.contains('#')).then_some(url)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        tokens: TokenArguments,
    }

    fn parse(flags: &str) -> Result<TokenSettings, String> {
        let line = Line::try_parse_from(std::iter::once("x").chain(flags.split_whitespace()));
        TokenSettings::try_from(line.map_err(|error| error.to_string())?.tokens).map_err(|error| error.to_string())
    }

    #[test]
    fn the_issuer_keeps_its_final_slash_and_the_discovery_url_drops_it() {
        let oidc = parse("--token-issuer https://id.example/a/ --token-audience q --token-username-prefix=");
        let oidc = oidc.unwrap().oidc.unwrap();
        assert_eq!([oidc.issuer, oidc.username_prefix], ["https://id.example/a/", ""]);
        let expected = "https://id.example/a/.well-known/openid-configuration";
        assert!(matches!(oidc.keys, KeyLocation::Discovered(url) if url == expected));
    }

    #[test]
    fn incomplete_and_insecure_settings_are_refused() {
        let oidc = "--token-audience q --token-issuer";
        for (flags, expected) in [
            ("--token-issuer https://id.example".to_owned(), "--token-audience"),
            ("--token-username-claim email".to_owned(), "--token-issuer"),
            ("--token-kubernetes-audience=".to_owned(), "a value is required"),
            ("--sso-admin-group sre".to_owned(), "--token-issuer"),
            (format!("{oidc} https://id.example --sso-role a,b=sre"), "the name of a role"),
            (format!("{oidc} https://id.example --sso-role sre"), "both sides of ="),
            (format!("{oidc} http://id.example"), "expected an https URL"),
            (format!("{oidc} id.example"), "expected an https URL"),
            (format!("{oidc} https://"), "expected an https URL"),
            (format!("{oidc} https://id.example?a=b"), "expected an https URL"),
            (format!("{oidc} https://id.example#a"), "expected an https URL"),
            (format!("{oidc} https://me@id.example"), "expected an https URL"),
            (format!("{oidc} https://id.example --token-jwks-url http://id.example"), "--token-jwks-url is"),
            (format!("{oidc} https://id.example --token-jwks-url https://a --token-jwks-file f"), "cannot be used"),
        ] {
            let error = parse(&flags).unwrap_err();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
