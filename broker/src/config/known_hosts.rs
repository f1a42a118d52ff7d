//! The addresses at which clients reach each replica. Brokers announce them, and never connect to them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use clap::Args;
use understudy_record::ReplicaName;

use super::{Clients, ConfigError, Peers};

/// A DNS name of 253 bytes, a colon and a port.
const MAX_ADDRESS_BYTES: usize = 259;

#[derive(Debug, Args)]
#[command(next_help_heading = "Discovery")]
pub(super) struct KnownHostsArguments {
    /// Addresses at which clients reach the replicas' unencrypted AMQP listeners: comma-separated NAME=HOST:PORT entries,
    /// a template such as {name}.example.com:5672, or `none`. They are announced to clients before login. Default: each
    /// replica's host in --peers or --peer-pattern, with the port of --amqp-listen.
    #[arg(long, env = "UNDERSTUDY_KNOWN_HOSTS", value_name = "HOSTS")]
    known_hosts: Option<String>,
    /// Addresses at which clients reach the replicas' TLS listeners, in the format of --known-hosts. Default: each
    /// replica's host in --peers or --peer-pattern, with the port of --amqps-listen.
    #[arg(long, env = "UNDERSTUDY_KNOWN_TLS_HOSTS", value_name = "HOSTS")]
    known_tls_hosts: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownHosts {
    plain: Peers,
    tls: Peers,
    /// The unencrypted and the TLS port, if the hosts come from `--peer-pattern` and so all replicas share the ports.
    common_ports: [Option<u16>; 2],
}

impl KnownHosts {
    pub(super) fn new(
        given: KnownHostsArguments,
        own: &ReplicaName,
        peers: &Peers,
        clients: &Clients,
    ) -> Result<Self, ConfigError> {
        let hosts = |option, given: Option<String>, listen: Option<SocketAddr>| -> Result<Peers, ConfigError> {
            let given = given.map(|text| parse(option, &text)).transpose()?;
            Ok(listen.map_or_else(no_hosts, |listen| given.unwrap_or_else(|| derive(own, peers, listen.port()))))
        };
        let is_derived = |given: &Option<String>| given.is_none() && matches!(peers, Peers::Pattern(_));
        let common_ports = [
            clients.amqp_listen.filter(|_| is_derived(&given.known_hosts)).map(|listen| listen.port()),
            clients.tls.as_ref().filter(|_| is_derived(&given.known_tls_hosts)).map(|tls| tls.listen.port()),
        ];
        Ok(Self {
            common_ports,
            plain: hosts("known-hosts", given.known_hosts, clients.amqp_listen)?,
            tls: hosts("known-tls-hosts", given.known_tls_hosts, clients.tls.as_ref().map(|tls| tls.listen))?,
        })
    }

    /// `HOST:PORT` of the replica's TLS or unencrypted listener, if it is known.
    pub(crate) fn of(&self, replica: &ReplicaName, tls: bool) -> Option<String> {
        if tls { &self.tls } else { &self.plain }.address_of(replica)
    }

    /// The listener of the replica at this IP address. `None` if clients reach the replicas by other addresses.
    pub(crate) fn at(&self, ip: IpAddr, tls: bool) -> Option<SocketAddr> {
        Some(SocketAddr::new(ip, self.common_ports[usize::from(tls)]?))
    }
}

fn no_hosts() -> Peers {
    Peers::Listed(BTreeMap::new())
}

fn parse(option: &'static str, text: &str) -> Result<Peers, ConfigError> {
    if text == "none" {
        return Ok(no_hosts());
    }
    if text.contains("{name}") && is_address(&text.replace("{name}", "name")) {
        return Ok(Peers::Pattern(text.to_owned()));
    }
    let mut hosts = BTreeMap::new();
    for entry in text.split(',') {
        let valid = entry.split_once('=').filter(|(name, address)| !name.is_empty() && is_address(address));
        if valid.is_none_or(|(name, address)| hosts.insert(ReplicaName::new(name), address.to_owned()).is_some()) {
            return Err(ConfigError::KnownHost { option, entry: entry.to_owned() });
        }
    }
    Ok(Peers::Listed(hosts))
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let has_port = port.parse::<u16>().is_ok_and(|port| port != 0);
    has_port && text.len() <= MAX_ADDRESS_BYTES && (is_name || text.parse::<SocketAddr>().is_ok())
}

/// Assumes that all replicas use this one's port. Other replicas that share a host cannot, so they are omitted.
fn derive(own: &ReplicaName, peers: &Peers, port: u16) -> Peers {
    let with_port = |address: &str| format!("{}:{port}", host_of(address));
    match peers {
        Peers::Pattern(pattern) if host_of(pattern).contains("{name}") => Peers::Pattern(with_port(pattern)),
        Peers::Pattern(pattern) => Peers::Listed([(own.clone(), with_port(pattern))].into()),
        Peers::Listed(list) => {
            let is_alone = |address: &str| list.values().filter(|it| host_of(it) == host_of(address)).count() == 1;
            let known = list.iter().filter(|(name, address)| *name == own || is_alone(address));
            Peers::Listed(known.map(|(name, address)| (name.clone(), with_port(address))).collect())
        }
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::config::{Arguments, Config};

    use super::*;

    const TLS: &str = "--amqps-listen 0.0.0.0:5671 --amqps-cert c --amqps-key k";

    /// The hosts of the replicas a-0 and a-1, with `-` for an unknown one.
    fn hosts(flags: &str, tls: bool) -> Result<String, String> {
        let line = format!("broker --name a-0 --cluster a --lease local:lease --users-file users {flags}");
        let config = Config::try_from(Arguments::try_parse_from(line.split_whitespace()).unwrap());
        let known = config.map_err(|error| error.to_string())?.known_hosts;
        Ok(["a-0", "a-1"].map(|name| known.of(&ReplicaName::new(name), tls).unwrap_or("-".into())).join(" "))
    }

    #[test]
    fn hosts_are_derived_from_the_peers_unless_they_are_given() {
        let pattern = "--peer-pattern {name}.nodes:7672";
        let table = [
            (pattern.to_owned(), false, "a-0.nodes:5672 a-1.nodes:5672"),
            (pattern.to_owned(), true, "- -"),
            (format!("{pattern} {TLS}"), true, "a-0.nodes:5671 a-1.nodes:5671"),
            (format!("{pattern} {TLS} --amqp-listen none --known-hosts a-0=h:1"), false, "- -"),
            ("--peers a-0=one:7672,a-1=[::2]:7672".to_owned(), false, "one:5672 [::2]:5672"),
            ("--peers a-0=same:1,a-1=same:2".to_owned(), false, "same:5672 -"),
            (format!("{pattern} --known-hosts none"), false, "- -"),
            (format!("{pattern} --known-hosts a-1=[::1]:9"), false, "- [::1]:9"),
            (format!("{pattern} {TLS} --known-tls-hosts {{name}}.example:1"), true, "a-0.example:1 a-1.example:1"),
        ];
        for (flags, tls, expected) in table {
            assert_eq!(hosts(&flags, tls).as_deref(), Ok(expected), "{flags}");
        }
    }

    #[test]
    fn an_invalid_entry_is_named() {
        for entry in ["h:1", "a-0=h", "a-0=h:0", "a-0=h:70000", "a-0=:1", "=h:1", "a-0=::1:5", "{name}", "a-1=again:1"]
        {
            let error = hosts(&format!("--peers a-0=h:1 --known-hosts a-1=h:1,{entry}"), false).unwrap_err();
            assert!(error.starts_with(&format!("--known-hosts has the invalid entry {entry:?}")), "{error}");
        }
    }
}
