//! Checks one token against one issuer's keys and rules. It does no I/O.

use std::fmt;
use std::time::{Duration, Instant, SystemTime};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde_json::{Map, Value};
use understudy_record::ShortStr;

use super::groups;
use super::keys::KeySet;
use super::{Refusal, Verified, printable};
use crate::config::Oidc;

/// The allowed clock skew between the issuer and the broker, at both ends of a token's lifetime.
const LEEWAY: Duration = Duration::from_secs(30);

/// The prefix of every Kubernetes ServiceAccount's subject.
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// The longest email address. A longer name is not kept.
const MAX_READABLE_NAME_BYTES: usize = 254;

/// The claims that an issuer's tokens must have, and the users that they may name.
pub(super) enum Rules {
    Kubernetes { audience: String },
    Oidc(Box<Oidc>),
}

/// A parsed token that has not been verified. It has no `Debug`, because it is a secret.
pub(super) struct Token<'a> {
    encoded: &'a [u8],
    header: Header,
    claims: Map<String, Value>,
}

impl<'a> Token<'a> {
    pub(super) fn parse(encoded: &'a [u8]) -> Result<Self, String> {
        let parsed = jsonwebtoken::dangerous::insecure_decode(encoded).map_err(|error| {
            format!("the token is malformed or uses an unsupported algorithm: {}", printable(&error.to_string()))
        })?;
        let algorithm = parsed.header.alg;
        if algorithm.family() == AlgorithmFamily::Hmac {
            return Err(format!("the token is signed with {algorithm:?}; only asymmetric algorithms are accepted"));
        }
        Ok(Self { encoded, header: parsed.header, claims: parsed.claims })
    }

    /// Formats a claim for the log.
    pub(super) fn show(&self, claim: &str) -> String {
        self.claims.get(claim).map_or_else(|| "missing".to_owned(), |value| printable(&value.to_string()))
    }

    /// Entra ID has another issuer for its older format, which is the default for access tokens.
    pub(super) fn is_entra_version_1(&self) -> bool {
        self.text("iss").is_some_and(|issuer| issuer.starts_with("https://sts.windows.net/"))
    }

    /// The names by which an administrator may know the person. They give no access, because people can edit them.
    pub(super) fn readable_names(&self) -> Vec<String> {
        let claims = ["preferred_username", "upn", "cognito:username", "username", "email", "name"];
        let names = claims.into_iter().filter_map(|claim| self.text(claim));
        names.filter(|name| name.len() <= MAX_READABLE_NAME_BYTES).map(str::to_owned).collect()
    }

    fn text(&self, claim: &str) -> Option<&str> {
        self.claims.get(claim)?.as_str()
    }

    /// Returns the time until the timestamp in `claim`. If that has passed, the error is the time since.
    fn time_until(&self, claim: &str) -> Result<Duration, Duration> {
        let seconds = self.claims.get(claim).and_then(Value::as_f64).unwrap_or_default().max(0.0);
        let time = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        time.checked_sub(now).ok_or_else(|| now - time)
    }

    /// The remaining lifetime, including the leeway. `None` if the token has expired.
    fn lifetime(&self) -> Option<Duration> {
        match self.time_until("exp") {
            Ok(left) => Some(left.saturating_add(LEEWAY)),
            Err(ago) => LEEWAY.checked_sub(ago),
        }
    }
}

impl Rules {
    /// Whether the token claims to come from this issuer.
    pub(super) fn applies_to(&self, token: &Token) -> bool {
        match self {
            Self::Kubernetes { .. } => token.text("sub").is_some_and(|sub| sub.starts_with(SERVICE_ACCOUNT_PREFIX)),
            Self::Oidc(oidc) => token.text("iss") == Some(&oidc.issuer),
        }
    }

    pub(super) fn verify(&self, token: &Token, keys: &KeySet) -> Result<Verified, Refusal> {
        if token.text("iss") != Some(keys.issuer()) {
            // The API server may have been given another issuer URL since the last fetch.
            let (found, expected) = (token.show("iss"), printable(keys.issuer()));
            return Err(Refusal::NeedsKeys(format!("the token's issuer is {found}; expected {expected}")));
        }
        self.check_signature_and_claims(token, keys)?;
        self.check_audience(token)?;
        // The library rounds to whole seconds, and would admit a connection that must be closed at once.
        let lifetime = token.lifetime().ok_or_else(|| self.explain(token, &ErrorKind::ExpiredSignature))?;
        let user = self.user(token).map_err(Refusal::Invalid)?;
        let by_groups = match self {
            Self::Kubernetes { .. } => None,
            Self::Oidc(oidc) => groups::access(&user, &token.claims, &oidc.single_sign_on),
        };
        Ok(Verified {
            user,
            known_as: matches!(self, Self::Oidc(_)).then(|| token.readable_names()),
            by_groups,
            expires: Instant::now().checked_add(lifetime),
        })
    }

    fn check_signature_and_claims(&self, token: &Token, keys: &KeySet) -> Result<(), Refusal> {
        let (algorithm, key_id) = (token.header.alg, token.header.kid.as_deref());
        let mut validation = Validation::new(algorithm);
        validation.set_required_spec_claims(&["iss", "exp"]);
        validation.set_issuer(&[keys.issuer()]);
        validation.validate_aud = false; // see `check_audience`
        (validation.leeway, validation.validate_nbf) = (LEEWAY.as_secs(), true);
        for key in keys.candidates(algorithm, key_id) {
            match jsonwebtoken::decode::<Value>(token.encoded, key, &validation) {
                Ok(_) => return Ok(()),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(self.explain(token, error.kind())),
            }
        }
        let unknown = format!("the token is not signed by any {algorithm:?} key of {self}");
        Err(match key_id {
            Some(id) if keys.has(id) => Refusal::Invalid("the token's signature is invalid".to_owned()),
            Some(id) => Refusal::NeedsKeys(format!("{unknown} (unknown key ID \"{}\")", printable(id))),
            None => Refusal::NeedsKeys(unknown),
        })
    }

    /// The library can check only the claim `aud`.
    fn check_audience(&self, token: &Token) -> Result<(), Refusal> {
        let (claim, audience) = match self {
            Self::Kubernetes { audience } => ("aud", audience),
            Self::Oidc(oidc) => (oidc.audience_claim.as_str(), &oidc.audience),
        };
        let problem = match token.claims.get(claim) {
            Some(Value::String(one)) if one == audience => return Ok(()),
            Some(Value::Array(all)) if all.iter().any(|one| one == audience) => return Ok(()),
            Some(Value::String(_) | Value::Array(_)) => {
                format!("has the audience {}; expected {audience:?}", token.show(claim))
            }
            _ => format!("has no valid {claim} claim"),
        };
        Err(Refusal::Invalid(format!("the token of {} {problem}", token.show("sub"))))
    }

    fn explain(&self, token: &Token, error: &ErrorKind) -> Refusal {
        let problem = match error {
            ErrorKind::ExpiredSignature => {
                format!("expired {} s ago", token.time_until("exp").err().unwrap_or_default().as_secs())
            }
            ErrorKind::ImmatureSignature => {
                let seconds = token.time_until("nbf").unwrap_or_default().as_secs();
                format!("is not valid for another {seconds} s; check the clocks")
            }
            ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
                format!("has no valid {claim} claim")
            }
            other => format!("is malformed: {}", printable(&format!("{other:?}"))),
        };
        Refusal::Invalid(format!("the token of {} {problem}", token.show("sub")))
    }

    fn user(&self, token: &Token) -> Result<String, String> {
        let (claim, prefix) = match self {
            Self::Kubernetes { .. } => ("sub", ""),
            Self::Oidc(oidc) => (oidc.username_claim.as_str(), oidc.username_prefix.as_str()),
        };
        let name = token.text(claim).filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| format!("the token has no user name: its claim {claim:?} must be a string"))?;
        // Some issuers let users enter an email address that they do not own.
        if claim == "email" && token.claims.get("email_verified").is_some_and(|verified| verified != true) {
            return Err(format!("the token's email address {} is not verified", token.show(claim)));
        }
        let user = format!("{prefix}{name}");
        if user.len() > ShortStr::MAX_BYTES {
            return Err(format!(
                "the token's user name has {} bytes; the limit is {}",
                user.len(),
                ShortStr::MAX_BYTES
            ));
        }
        if user.starts_with(SERVICE_ACCOUNT_PREFIX) != matches!(self, Self::Kubernetes { .. }) {
            let user = printable(&user);
            return Err(format!("a token of {self} cannot name the user {user}; set another --token-username-prefix"));
        }
        Ok(user)
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kubernetes { .. } => f.write_str("Kubernetes ServiceAccounts"),
            Self::Oidc(oidc) => f.write_str(&oidc.issuer),
        }
    }
}
