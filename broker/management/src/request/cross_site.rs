//! Keeps other web sites from using a browser's login. The API sets no cookies and no CORS headers, but a browser remembers
//! credentials that were typed into its own dialog, and sends them along with another site's form.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderMap, Method, StatusCode};

use crate::error::{ApiError, Result};

/// Refuses a change that a browser sends for another origin. Other clients send neither header.
pub(crate) fn check_origin(method: &Method, headers: &HeaderMap) -> Result<()> {
    let is_own = match (headers.get("sec-fetch-site"), headers.get(ORIGIN)) {
        (Some(site), _) => site == "same-origin" || site == "none",
        // Browsers omit Sec-Fetch-Site over plain HTTP, except to localhost.
        (None, Some(origin)) => {
            let authority = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            authority.zip(headers.get(HOST)).is_some_and(|((_, authority), host)| host == authority)
        }
        (None, None) => true,
    };
    if is_own || method.is_safe() {
        return Ok(());
    }
    Err(forbidden("changes from another web site are refused; behind a proxy, pass the Host header on unchanged"))
}

/// Everybody knows the built-in user's password. A site could use it by pointing its own DNS name at the loopback address.
pub(crate) fn check_host_is_local(headers: &HeaderMap) -> Result<()> {
    let is_local = |authority: Authority| {
        authority.host().eq_ignore_ascii_case("localhost")
            || authority.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
    };
    match headers.get(HOST).is_none_or(|host| Authority::try_from(host.as_bytes()).is_ok_and(is_local)) {
        true => Ok(()),
        false => Err(forbidden("the built-in user guest can log in only at localhost or an IP address")),
    }
}

fn forbidden(reason: &str) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "forbidden", reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_the_own_origin_and_other_clients_may_change_anything() {
        let host = ("host", "mq.example:15672");
        for (sent, allowed) in [
            (&[host][..], true),
            (&[host, ("origin", "http://mq.example:15672")], true),
            (&[host, ("origin", "https://proxy.example"), ("sec-fetch-site", "same-origin")], true),
            (&[host, ("origin", "http://mq.example:8080")], false),
            (&[host, ("origin", "null")], false),
            (&[host, ("sec-fetch-site", "same-site")], false),
            (&[host, ("origin", "http://mq.example:15672"), ("sec-fetch-site", "cross-site")], false),
        ] {
            assert_eq!(check_origin(&Method::POST, &headers(sent)).is_ok(), allowed, "{sent:?}");
            assert!(check_origin(&Method::GET, &headers(sent)).is_ok());
        }
    }

    #[test]
    fn a_dns_name_is_not_local() {
        for (host, allowed) in
            [("localhost:15672", true), ("127.0.0.1", true), ("[::1]:80", true), ("localhost.example:15672", false)]
        {
            assert_eq!(check_host_is_local(&headers(&[("host", host)])).is_ok(), allowed, "{host}");
        }
    }
}
