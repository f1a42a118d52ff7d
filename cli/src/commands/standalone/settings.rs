//! Interprets RabbitMQ's settings. One that has no counterpart is named in a warning, or refused if ignoring it would give
//! more access or store the data elsewhere.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{anyhow, bail, ensure};
use serde_json::{Value, json};

use super::sources::Sources;
use crate::arguments::DIRECTORY_VARIABLE;
use crate::local::PublicPorts;

const GUEST: &str = "guest";
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The keys whose numbers mean the same as a broker flag's.
const NUMBERS: [(&str, &str); 4] = [
    ("channel_max", "--channel-max"),
    ("consumer_timeout", "--consumer-timeout-ms"),
    ("handshake_timeout", "--handshake-timeout-ms"),
    ("max_message_size", "--max-message-size"),
];

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) ports: PublicPorts,
    pub(super) tls_listener: Option<SocketAddr>,
    /// Files or directories to import at every start.
    pub(super) definitions: Vec<PathBuf>,
    pub(super) warnings: Vec<String>,
    vhost: String,
    /// `None` if the definitions provide the users.
    user: Option<DefaultUser>,
    flags: Vec<String>,
}

#[derive(Debug)]
struct DefaultUser {
    name: String,
    password: String,
    tags: Vec<String>,
    /// Configure, write and read.
    permissions: [String; 3],
}

impl Settings {
    pub(super) fn new(mut sources: Sources, dir: &Path) -> anyhow::Result<Self> {
        let (tls_listener, mut flags) = tls(&mut sources)?;
        for (key, flag) in NUMBERS {
            let number: Option<u64> = parse(&mut sources, key, "a whole number")?;
            // RabbitMQ's 0 means no limit on channels.
            flags.extend(
                number.map(|it| format!("{flag}={}", if (key, it) == ("channel_max", 0) { 65_535 } else { it })),
            );
        }
        flags.extend(mechanisms(&mut sources));
        let amqp: Option<SocketAddr> = plaintext_listener(&mut sources)?;
        let management: SocketAddr = address(&mut sources, &["management.listener", "management.tcp"], 15_672)?;
        let ports = PublicPorts { amqp, management, metrics: address(&mut sources, &["prometheus.tcp"], 15_692)? };
        let keys = ["load_definitions", "definitions.local.path", "management.load_definitions"];
        let definitions: Vec<String> = keys.iter().filter_map(|key| sources.take(key)).collect();
        let user: Option<DefaultUser> = default_user(&mut sources, definitions.is_empty())?;
        let vhost: String = sources.take("default_vhost").unwrap_or_else(|| "/".to_owned());
        check_unsupported(&mut sources, dir)?;

        let mut warnings: Vec<String> = Vec::new();
        if user.as_ref().is_some_and(|user| user.password == GUEST) {
            warnings.push(
                "the default password is guest; set RABBITMQ_DEFAULT_PASS unless the ports are private".to_owned(),
            );
        }
        let ignored: Vec<String> = sources.ignored();
        warnings.extend((!ignored.is_empty()).then(|| format!("these settings are ignored: {}", ignored.join(", "))));
        let definitions: Vec<PathBuf> = definitions.iter().map(|path| path.trim_matches('"').into()).collect();
        Ok(Self { ports, tls_listener, definitions, warnings, vhost, user, flags })
    }

    /// A flag that is `given` replaces the one derived from the settings.
    pub(super) fn broker_arguments(&self, given: Vec<String>) -> Vec<String> {
        let is_given = |flag: &str| given.iter().any(|other| other.split('=').next() == flag.split('=').next());
        let derived = self.flags.iter().map(String::as_str).chain(["--dual-stack"]).filter(|flag| !is_given(flag));
        [derived.map(str::to_owned).collect(), given].concat()
    }

    /// The definitions of the default user and virtual host.
    pub(super) fn defaults(&self) -> Value {
        let mut definitions: Value = json!({"vhosts": [{"name": self.vhost}]});
        if let Some(DefaultUser { name, password, tags, permissions: [configure, write, read] }) = &self.user {
            definitions["users"] = json!([{"name": name, "password": password, "tags": tags}]);
            definitions["permissions"] =
                json!([{"user": name, "vhost": self.vhost, "configure": configure, "write": write, "read": read}]);
        }
        definitions
    }

    /// The default user's name and password.
    pub(super) fn default_login(&self) -> Option<(&str, &str)> {
        self.user.as_ref().map(|user| (user.name.as_str(), user.password.as_str()))
    }

    /// Changes with the default user or virtual host. It has no secret.
    pub(super) fn defaults_summary(&self) -> String {
        json!({"vhost": self.vhost, "user": self.user.as_ref().map(|user| &user.name)}).to_string()
    }
}

fn parse<T: FromStr>(sources: &mut Sources, key: &str, expected: &str) -> anyhow::Result<Option<T>> {
    let parse = |value: String| value.parse().map_err(|_| anyhow!("{key} is {value:?}; expected {expected}"));
    sources.take(key).map(parse).transpose()
}

/// Reads `PREFIX.ip` and `PREFIX.port`. A later prefix overrides an earlier one.
fn address(sources: &mut Sources, prefixes: &[&str], port: u16) -> anyhow::Result<SocketAddr> {
    prefixes.iter().try_fold(SocketAddr::new(ANY, port), |known, prefix| {
        let ip: Option<IpAddr> = parse(sources, &format!("{prefix}.ip"), "an IP address")?;
        let port: Option<u16> = parse(sources, &format!("{prefix}.port"), "a port")?;
        Ok(SocketAddr::new(ip.unwrap_or(known.ip()), port.unwrap_or(known.port())))
    })
}

/// Reads `KEY = none` or `KEY.NAME = [IP:]PORT`.
fn listener(sources: &mut Sources, key: &str, default: Option<SocketAddr>) -> anyhow::Result<Option<SocketAddr>> {
    let (all, named): (Option<String>, Vec<(String, String)>) =
        (sources.take(key), sources.take_all(&format!("{key}.")));
    let parse = |(name, value): &(String, String)| {
        let (ip, port): (&str, &str) = value.rsplit_once(':').unwrap_or(("0.0.0.0", value));
        let address = ip.trim_matches(['[', ']']).parse().ok().zip(port.parse().ok());
        // With --dual-stack, 0.0.0.0 stands for both families.
        let address =
            address.map(|(ip, port): (IpAddr, u16)| SocketAddr::new(if ip.is_unspecified() { ANY } else { ip }, port));
        address.ok_or_else(|| anyhow!("{key}.{name} is {value:?}; expected PORT or IP:PORT"))
    };
    let addresses: Vec<SocketAddr> = named.iter().map(parse).collect::<Result<_, _>>()?;
    ensure!(
        addresses.iter().all(|it| *it == addresses[0]),
        "{key} has several addresses, but only one is supported; keep one"
    );
    match all.as_deref() {
        None => Ok(addresses.first().copied().or(default)),
        Some("none") => Ok(None),
        Some(other) => bail!("{key} is {other:?}; expected none, or a port in {key}.default"),
    }
}

/// The variables replace only their own part of the address.
fn plaintext_listener(sources: &mut Sources) -> anyhow::Result<Option<SocketAddr>> {
    let ip: Option<IpAddr> = parse(sources, "RABBITMQ_NODE_IP_ADDRESS", "an IP address")?;
    let port: Option<u16> = parse(sources, "RABBITMQ_NODE_PORT", "a port")?;
    let known: Option<SocketAddr> = listener(sources, "listeners.tcp", Some(SocketAddr::new(ANY, 5672)))?;
    Ok(known.map(|known| SocketAddr::new(ip.unwrap_or(known.ip()), port.unwrap_or(known.port()))))
}

/// The broker's flag for `auth_mechanisms`. No client is anonymous here.
fn mechanisms(sources: &mut Sources) -> Option<String> {
    let given: Vec<(String, String)> = sources.take_all("auth_mechanisms.");
    let names: Vec<&str> = given.iter().map(|(_, name)| name.as_str()).filter(|name| *name != "ANONYMOUS").collect();
    (!given.is_empty()).then(|| format!("--sasl-mechanisms={}", names.join(",")))
}

/// The TLS listener, and the broker's flags for it.
fn tls(sources: &mut Sources) -> anyhow::Result<(Option<SocketAddr>, Vec<String>)> {
    let Some(address) = listener(sources, "listeners.ssl", None)? else { return Ok((None, Vec::new())) };
    let verifies: bool = sources.take("ssl_options.verify").is_some_and(|it| it == "verify_peer");
    let requires: Option<bool> = parse(sources, "ssl_options.fail_if_no_peer_cert", "true or false")?;
    let mut file = |name: &str| {
        sources
            .take(&format!("ssl_options.{name}"))
            .ok_or_else(|| anyhow!("listeners.ssl needs ssl_options.{name}; set it"))
    };
    let mut flags: Vec<String> = vec![
        format!("--amqps-listen={address}"),
        format!("--amqps-cert={}", file("certfile")?),
        format!("--amqps-key={}", file("keyfile")?),
    ];
    if verifies {
        flags.push(format!("--amqps-client-ca={}", file("cacertfile")?));
        flags.extend((requires == Some(true)).then(|| "--amqps-client-certificates=required".to_owned()));
    }
    Ok((Some(address), flags))
}

/// As in RabbitMQ, definitions replace `guest`.
fn default_user(sources: &mut Sources, needs_one: bool) -> anyhow::Result<Option<DefaultUser>> {
    let (name, password): (Option<String>, Option<String>) =
        (sources.take("default_user"), sources.take("default_pass"));
    if !needs_one && name.is_none() && password.is_none() {
        return Ok(None);
    }
    ensure!(password.as_deref() != Some(""), "the default password is empty; set one");
    let mut tags: Vec<(String, String)> = sources.take_all("default_user_tags.");
    if tags.is_empty() {
        tags.push(("administrator".to_owned(), "true".to_owned()));
    }
    let permission =
        |need: &str| sources.take(&format!("default_permissions.{need}")).unwrap_or_else(|| ".*".to_owned());
    Ok(Some(DefaultUser {
        name: name.unwrap_or_else(|| GUEST.to_owned()),
        password: password.unwrap_or_else(|| GUEST.to_owned()),
        tags: tags.into_iter().filter(|(_, is_set)| is_set == "true").map(|(tag, _)| tag).collect(),
        permissions: ["configure", "write", "read"].map(permission),
    }))
}

fn check_unsupported(sources: &mut Sources, dir: &Path) -> anyhow::Result<()> {
    for (rest, value) in sources.take_all("loopback_users") {
        ensure!(
            value != "true",
            "loopback_users{rest} is not supported, so that user could log in from any host; remove the setting"
        );
    }
    for (rest, value) in sources.take_all("auth_backends") {
        let is_internal: bool = ["internal", "rabbit_auth_backend_internal"].contains(&value.as_str());
        ensure!(
            is_internal,
            "auth_backends{rest} is {value:?}, but only stored users and tokens are supported; remove the setting"
        );
    }
    if let Some(backend) = sources.take("definitions.import_backend").filter(|it| it != "local_filesystem") {
        bail!("definitions.import_backend is {backend:?}; mount the file and set definitions.local.path instead");
    }
    for name in ["RABBITMQ_MNESIA_BASE", "RABBITMQ_MNESIA_DIR"] {
        if let Some(base) = sources.take_variable(name).filter(|base| !dir.starts_with(base)) {
            bail!(
                "{name} is set, but the data would be stored in {}; set {DIRECTORY_VARIABLE}={base}/understudy",
                dir.display()
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
