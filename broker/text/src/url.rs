//! Splits AMQP URLs. The client library and the broker's links each validate and decode the parts by their own rules.

/// A URL, split but not decoded.
pub struct Parts<'a> {
    pub scheme: &'a str,
    pub user: Option<&'a str>,
    pub password: Option<&'a str>,
    pub address: &'a str,
    /// The path with its slash, and the query.
    pub rest: &'a str,
}

impl<'a> Parts<'a> {
    /// The account ends at the last `@`, so that a password with reserved characters is never taken for another part.
    pub fn of(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once("://")?;
        let (account, rest) = rest.rsplit_once('@').map_or((None, rest), |(account, rest)| (Some(account), rest));
        let (address, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let user = account.map(|it| it.split_once(':').map_or(it, |(user, _)| user));
        let password = account.and_then(|it| it.split_once(':')).map(|(_, password)| password);
        Some(Self { scheme, user, password, address, rest })
    }

    pub fn with_password(&self, password: &str) -> String {
        format!("{}://{}:{password}@{}{}", self.scheme, self.user.unwrap_or_default(), self.address, self.rest)
    }
}

/// Parses `NAME`, `NAME:PORT`, `[IPV6]` or `[IPV6]:PORT`. The host is returned without brackets.
pub fn host_and_port(address: &str) -> Result<(&str, Option<u16>), &'static str> {
    let bracketed = address.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let (host, port) = bracketed.unwrap_or_else(|| address.split_at(address.find(':').unwrap_or(address.len())));
    if host.is_empty() || !host.chars().all(|it| it.is_ascii_alphanumeric() || "-._:".contains(it)) {
        return Err("a host must be a DNS name, an IPv4 address, or an IPv6 address in brackets");
    }
    match port.strip_prefix(':').and_then(|port| port.parse().ok()).filter(|port| *port != 0) {
        None if !port.is_empty() => Err("a port must be a number from 1 to 65535"),
        port => Ok((host, port)),
    }
}
