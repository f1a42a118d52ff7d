//! AMQP URLs, extended by a list of hosts. Errors never quote the URL, because any part of a malformed one may be a password.

use std::net::Ipv6Addr;

use percent_encoding::percent_decode_str;
use understudy_text::url::{Parts, host_and_port};

use crate::error::{Error, Result};

pub(crate) const PLAIN_PORT: u16 = 5672;
pub(crate) const TLS_PORT: u16 = 5671;

const ENCODING_HINT: &str = "percent-encode any of : / ? # @ % in the user, password and virtual host";

pub(crate) struct Url {
    pub(crate) is_tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) virtual_host: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// An IPv6 address has no brackets here.
    name: String,
    port: Option<u16>,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let is_amqp = |parts: &Parts<'_>| ["amqp", "amqps"].iter().any(|it| parts.scheme.eq_ignore_ascii_case(it));
        let Parts { scheme, user, password, address, rest, .. } =
            Parts::of(text).filter(is_amqp).ok_or_else(|| invalid("it must start with amqp:// or amqps://"))?;
        if text.matches("://").count() > 1 {
            return Err(invalid("it contains a second URL; list the hosts instead, as in amqp://one,two/vhost"));
        }
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let path = path.strip_prefix('/').filter(|path| !path.is_empty());
        if text.contains('#') || [user, password, path].into_iter().flatten().any(|part| part.contains(['/', '?'])) {
            return Err(invalid(format!("it contains a reserved character; {ENCODING_HINT}")));
        }
        if !query.is_empty() {
            return Err(invalid("query parameters are not supported; remove them and use Connection::builder"));
        }
        Ok(Self {
            is_tls: scheme.eq_ignore_ascii_case("amqps"),
            user: user.map(|it| decode("user", it)).transpose()?,
            password: password.map(|it| decode("password", it)).transpose()?,
            hosts: address.split(',').map(Host::parse).collect::<Result<_, _>>().map_err(invalid)?,
            virtual_host: path.map(|it| decode("virtual host", it)).transpose()?,
        })
    }
}

impl Host {
    /// Parses `NAME`, `NAME:PORT`, `[IPV6]` or `[IPV6]:PORT`.
    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let bracketed = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
        if bracketed.is_some_and(|(address, _)| address.parse::<Ipv6Addr>().is_err()) {
            return Err("the host in brackets is not an IPv6 address");
        }
        host_and_port(text).map(|(name, port)| Self { name: name.to_owned(), port })
    }

    /// `HOST:PORT`.
    pub(crate) fn address(&self, default_port: u16) -> String {
        let (name, port) = (&self.name, self.port.unwrap_or(default_port));
        if name.contains(':') { format!("[{name}]:{port}") } else { format!("{name}:{port}") }
    }
}

fn decode(what: &str, text: &str) -> Result<String> {
    let is_escape =
        |rest: &str| rest.as_bytes().first_chunk::<2>().is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_escape) {
        return Err(invalid(format!("the {what} has a % without two hexadecimal digits; write it as %25")));
    }
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| invalid(format!("the {what} is not UTF-8 after percent-decoding")))
}

fn invalid(text: impl Into<String>) -> Error {
    Error::InvalidUrl(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_decoded() {
        let url = Url::parse("AMQPS://a%40b:p%3A%2F%25%C3%A9@one,two:1,[::1]:2,[::2]/%2Fshop").unwrap();
        let addresses: Vec<_> = url.hosts.iter().map(|host| host.address(TLS_PORT)).collect();
        assert_eq!(addresses, ["one:5671", "two:1", "[::1]:2", "[::2]:5671"]);
        assert_eq!((url.user.as_deref(), url.password.as_deref()), (Some("a@b"), Some("p:/%é")));
        assert_eq!((url.is_tls, url.virtual_host.as_deref()), (true, Some("/shop")));
    }

    #[test]
    fn missing_parts_are_left_to_the_defaults() {
        for text in ["amqp://host", "amqp://host/"] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.is_tls, url.user, url.password, url.virtual_host), (false, None, None, None));
        }
    }

    #[test]
    fn malformed_urls_are_explained_without_their_password() {
        for (text, expected) in [
            ("u:hunter2@host", "amqp:// or amqps://"),
            ("amqp://u:hunter2@", "a host must be"),
            ("amqp://u:hunter2@one,,two", "a host must be"),
            ("amqp://u:hunter2", "a port must be"),
            ("amqp://u:hunter2@host:0", "a port must be"),
            ("amqp://u:hunter2@[zz]", "IPv6"),
            ("amqp://u:hunter2/x@host", "percent-encode"),
            ("amqp://u:hunter2?x@host", "percent-encode"),
            ("amqp://u:hunter2@host//", "percent-encode"),
            ("amqp://u:hunter2%@host", "%25"),
            ("amqp://u:hunter2%ff@host", "not UTF-8"),
            ("amqp://u:hunter2@host?verify=none", "query parameters are not supported"),
            ("amqp://u:hunter2@one,amqp://two", "list the hosts"),
        ] {
            let error = Url::parse(text).err().unwrap().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
