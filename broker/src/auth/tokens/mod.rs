//! Verifies JSON Web Tokens from Kubernetes and from an OpenID Connect issuer, and finds the user names in them.
//!
//! Every broker keeps the issuers' keys current in any role, so a new primary does not depend on an issuer. This module
//! does not know which users exist. No error contains a token or its signature.

mod claims;
mod crypto;
mod fetch;
mod groups;
mod issuer;
mod keys;
mod metrics;
mod people;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::select_all;
use understudy_protocol::sasl::MAX_TOKEN_BYTES;

use crate::config::TokenSettings;
use claims::{Rules, Token};
use issuer::Issuer;
pub(crate) use metrics::TokenMetrics;
pub(crate) use people::People;

/// How long a login waits for a fetch of the keys. It is half the default handshake timeout.
const KEY_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct Tokens {
    issuers: Vec<Arc<Issuer>>,
}

#[derive(Debug)]
pub(crate) struct Verified {
    pub(crate) user: String,
    /// `None` for a ServiceAccount.
    known_as: Option<Vec<String>>,
    /// Applies unless the user is stored.
    pub(crate) by_groups: Option<groups::GroupAccess>,
    /// The expiry, including the leeway. `None` if it is too far in the future to represent.
    pub(crate) expires: Option<Instant>,
}

#[derive(Debug)]
enum Refusal {
    Invalid(String),
    /// The token may be valid after the issuer's keys have been fetched again.
    NeedsKeys(String),
}

impl Tokens {
    /// Starts to fetch keys in the background.
    ///
    /// # Errors
    /// If a file in the settings is unusable. An unreachable issuer is not an error.
    pub(crate) fn start(settings: &TokenSettings, metrics: &TokenMetrics) -> anyhow::Result<Self> {
        crypto::install();
        settings.oidc.iter().try_for_each(fetch::check_files)?;
        let kubernetes = settings.kubernetes_audience.clone().map(|audience| Rules::Kubernetes { audience });
        let rules = kubernetes.into_iter().chain(settings.oidc.clone().map(Box::new).map(Rules::Oidc));
        let issuers = rules.map(|rules| Issuer::start(rules, settings.key_refresh, metrics)).collect();
        Ok(Self { issuers })
    }

    pub(crate) fn is_enabled(&self) -> bool {
        !self.issuers.is_empty()
    }

    /// The token endpoint in the OIDC issuer's discovery document, once that has been fetched.
    pub(crate) fn token_endpoint(&self) -> Option<http::Uri> {
        self.issuers.iter().find_map(|issuer| issuer.keys()?.token_endpoint().cloned())
    }

    /// Verifies a token. Waits for up to [`KEY_WAIT`] if its key is unknown.
    ///
    /// # Errors
    /// The reason for the refusal, for the log.
    pub(crate) async fn verify(&self, token: &[u8]) -> Result<Verified, String> {
        let token = token.trim_ascii();
        if token.len() > MAX_TOKEN_BYTES {
            return Err(format!("the token has {} bytes; the limit is {MAX_TOKEN_BYTES}", token.len()));
        }
        let token = Token::parse(token)?;
        // The OIDC issuer may be another Kubernetes cluster, so a token can be a candidate for both.
        let (mut reasons, mut waiting) = (Vec::new(), Vec::new());
        for issuer in self.issuers.iter().filter(|issuer| issuer.rules().applies_to(&token)) {
            match issuer.verify(&token) {
                Ok(verified) => return Ok(verified),
                Err(Refusal::Invalid(reason)) => reasons.push(reason),
                Err(Refusal::NeedsKeys(_)) => waiting.push(issuer),
            }
        }
        let mut retries: Vec<_> = waiting.iter().map(|it| Box::pin(it.verify_after_fetch(&token, KEY_WAIT))).collect();
        while !retries.is_empty() {
            let (outcome, _, others) = select_all(retries).await;
            match outcome {
                Ok(verified) => return Ok(verified),
                Err(reason) => reasons.push(reason),
            }
            retries = others;
        }
        if reasons.is_empty() {
            let accepted: Vec<_> = self.issuers.iter().map(|issuer| issuer.rules().to_string()).collect();
            let (issuer, accepted) = (token.show("iss"), accepted.join(" and "));
            let remedy: &str = match token.is_entra_version_1() {
                true => "; in Entra ID, set requestedAccessTokenVersion: 2 in the manifest of the API's registration",
                false => "",
            };
            return Err(format!("the token's issuer is {issuer}; only tokens of {accepted} are accepted{remedy}"));
        }
        Err(reasons.join("; "))
    }
}

/// Makes text from a token or an issuer safe for the log, and limits its length.
fn printable(text: &str) -> String {
    const MAX_CHARACTERS: usize = 400;
    understudy_text::escape(&text.chars().take(MAX_CHARACTERS).collect::<String>()).into_owned()
}
