//! Serves the console's files, and the settings with which it signs in at an OpenID Connect provider.

use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderValue, Uri};
use serde_json::{Value, json};
use understudy_management::{Response, console_file};

use super::Management;
use crate::config::{Oidc, https_url};

/// Public, like the console's files. It holds `null` without single sign-on.
const SETTINGS: &str = "/sso.json";

const OWN_ORIGIN_ONLY: &str = "connect-src 'self'";

impl Management {
    pub(super) fn console_file(&self, path: &str) -> Option<Response> {
        let provider: Option<&Oidc> =
            self.config.tokens.oidc.as_ref().filter(|it| it.single_sign_on.client_id().is_some());
        if path == SETTINGS {
            return Some(settings(provider));
        }
        let mut response: Response = console_file(path)?;
        if let Some(provider) = provider {
            allow_requests(&mut response, https_url(&provider.issuer).into_iter().chain(self.auth.token_endpoint()));
        }
        Some(response)
    }
}

fn settings(provider: Option<&Oidc>) -> Response {
    let describe = |Oidc { issuer, audience, audience_claim, single_sign_on, .. }: &Oidc| {
        // The audience of an ID token is always its client.
        let uses_id_token: bool = audience_claim == "aud" && single_sign_on.client_id() == Some(audience);
        json!({
            "issuer": issuer,
            "client_id": single_sign_on.client_id(),
            "parameters": single_sign_on.request_parameters(),
            "token": if uses_id_token { "id_token" } else { "access_token" },
        })
    };
    let mut response = Response::new(provider.map_or(Value::Null, describe).to_string().into());
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-cache")];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// Adds the origins of `urls` to the content security policy.
fn allow_requests(response: &mut Response, urls: impl Iterator<Item = Uri>) {
    // A URL's host may contain characters that separate the policy's directives.
    let is_plain = |host: &String| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:".contains(&byte));
    let hosts = urls.filter_map(|url| url.authority().map(ToString::to_string)).filter(is_plain);
    let sources: String = hosts.fold(OWN_ORIGIN_ONLY.to_owned(), |sources, host| format!("{sources} https://{host}"));
    if let Some(policy) = response.headers_mut().get_mut(CONTENT_SECURITY_POLICY)
        && let Ok(Ok(extended)) = policy.to_str().map(|text| text.replace(OWN_ORIGIN_ONLY, &sources).parse())
    {
        *policy = extended;
    }
}
