//! The user Secret, which holds the user name and password for applications, and the file of password hashes that
//! brokers read. The credentials are generated once. If the password is edited, only the values derived from it are
//! updated.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Write as _;
use std::sync::{Mutex, PoisonError};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rand::distr::{Alphanumeric, SampleString};
use understudy_crds::{ServicePorts, ValidatedCluster};

use super::service::ClientPort;
use super::{gateway, password};
use crate::model::names::{AMQP_PORT, AMQPS_PORT, Names, metadata};
use crate::reconcile::dereference::Observed;

const USERNAME: &str = "app";
/// This gives 190 bits of entropy, which resists guessing however cheap the hash is.
pub(crate) const PASSWORD_CHARS: usize = 32;
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    #[error(
        "Secret {secret}: {key} must be one non-empty line of UTF-8, or of UTF-16 with a byte-order mark; correct it, \
         or delete the Secret if the operator generated it"
    )]
    Unusable { secret: String, key: &'static str },
    #[error("Secret {secret}: username contains ':', which is the separator in the users file; choose another name")]
    Colon { secret: String },
    #[error("cannot hash a password: {0}")]
    Hash(String),
}

/// For each cluster UID, the UID and version of the Secret whose hash last matched its password. The result is cached
/// because verifying a hash is deliberately slow.
#[derive(Debug, Default)]
pub struct VerifiedCredentials(Mutex<HashMap<String, SecretVersion>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct SecretVersion {
    uid: String,
    resource_version: String,
}

impl SecretVersion {
    fn of(secret: &Secret) -> Option<Self> {
        let (uid, resource_version) = (secret.metadata.uid.clone()?, secret.metadata.resource_version.clone()?);
        Some(Self { uid, resource_version })
    }
}

impl VerifiedCredentials {
    fn holds(&self, cluster: &ValidatedCluster, secret: &Secret) -> bool {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let version = SecretVersion::of(secret);
        version.is_some() && known.get(&cluster.uid) == version.as_ref()
    }

    fn insert(&self, cluster: &ValidatedCluster, secret: &Secret) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(version) = SecretVersion::of(secret) {
            known.insert(cluster.uid.clone(), version);
        }
    }

    /// Removes the entries of deleted clusters.
    pub(crate) fn keep_only(&self, cluster_uids: &HashSet<&str>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|uid, _| cluster_uids.contains(uid.as_str()));
    }
}

/// `ports` are the Service's ports. The key `uri` uses the plaintext port as long as the Service has it.
pub(super) fn secret(
    cluster: &ValidatedCluster,
    ports: &[ClientPort],
    observed: &Observed,
    verified: &VerifiedCredentials,
) -> Result<Secret, CredentialError> {
    let names = Names::of(&cluster.name);
    let mut metadata = metadata(cluster, names.user_secret());
    let source = observed.given_user_secret.as_ref().or(observed.user_secret.as_ref());
    let (username, password) = match source {
        Some(source) => (text(source, "username")?, text(source, "password")?),
        None => (USERNAME.to_owned(), Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_CHARS)),
    };
    if username.contains(':') {
        let secret = source.and_then(|source| source.metadata.name.clone()).unwrap_or_default();
        return Err(CredentialError::Colon { secret });
    }
    let users = match &observed.user_secret {
        Some(kept) => {
            // The write is conditional on the version that was read, so that it cannot undo a concurrent password
            // change.
            metadata.resource_version.clone_from(&kept.metadata.resource_version);
            match users_text(kept) {
                Some(users) if verified.holds(cluster, kept) && observed.given_user_secret.is_none() => users,
                Some(users) if matches(&users, &username, &password) => {
                    verified.insert(cluster, kept);
                    users
                }
                _ => users_file(&username, &password)?,
            }
        }
        None => users_file(&username, &password)?,
    };
    let host = format!("{}.{}.svc", names.failover_service(), cluster.namespace);
    let account = format!("{}:{}", percent_encoded(&username), percent_encoded(&password));
    let mut entries = addresses(&account, host, cluster.service_ports, ports);
    if let Some(settings) = &cluster.gateway {
        let (host, ports) =
            (names.gateway_host(&cluster.namespace), gateway::ports_for_now(cluster, settings, observed));
        let of_gateway = addresses(&account, host, settings.service_ports, &ports);
        entries.extend(of_gateway.into_iter().map(|(key, text)| (format!("gateway-{key}"), text)));
    }
    entries.extend(sidecar_address(&format!("{account}@"), ""));
    let login = [("username", username), ("password", password), ("users", users)];
    entries.extend(login.map(|(key, text)| (key.to_owned(), text)));
    let data: BTreeMap<_, _> = entries.into_iter().map(|(key, text)| (key, ByteString(text.into_bytes()))).collect();
    Ok(Secret { metadata, data: Some(data), type_: Some("Opaque".into()), ..Secret::default() })
}

/// The initial user. It has no `Debug`, so that the password is never logged.
#[derive(PartialEq, Eq)]
pub(crate) struct Login {
    username: String,
    password: String,
}

impl Login {
    pub(crate) fn read(secret: &Secret) -> Result<Self, CredentialError> {
        Ok(Self { username: text(secret, "username")?, password: text(secret, "password")? })
    }
}

/// A group's Secret for clients: the first set's initial user, with the address of the gateways.
pub(super) fn for_group(
    group: &ValidatedCluster,
    login: &Login,
    numbers: ServicePorts,
    ports: &[ClientPort],
) -> Secret {
    let names = Names::of(&group.name);
    let account = format!("{}:{}", percent_encoded(&login.username), percent_encoded(&login.password));
    let mut entries = addresses(&account, names.gateway_host(&group.namespace), numbers, ports);
    entries.extend(sidecar_address(&format!("{account}@"), ""));
    entries.extend([("username".into(), login.username.clone()), ("password".into(), login.password.clone())]);
    let data = entries.into_iter().map(|(key, text)| (key, ByteString(text.into_bytes()))).collect();
    let metadata = metadata(group, names.user_secret());
    Secret { metadata, data: Some(data), type_: Some("Opaque".into()), ..Secret::default() }
}

/// The keys for an application that has a sidecar gateway. `account` is empty, or ends with `@`.
pub(crate) fn sidecar_address(account: &str, path: &str) -> [(String, String); 3] {
    let host = std::net::Ipv4Addr::LOCALHOST;
    [
        ("sidecar-host".into(), host.to_string()),
        ("sidecar-port".into(), AMQP_PORT.to_string()),
        ("sidecar-uri".into(), format!("amqp://{account}{host}:{AMQP_PORT}{path}")),
    ]
}

/// The keys that describe one Service: `host`, `port` and `uri`, and with TLS also `tls-port` and `tls-uri`.
fn addresses(account: &str, host: String, numbers: ServicePorts, ports: &[ClientPort]) -> Vec<(String, String)> {
    let has = |wanted: i32| ports.iter().any(|(_, number)| *number == wanted);
    let (plain, encrypted) = (("amqp", numbers.amqp), ("amqps", numbers.amqps));
    let ways = match (has(AMQP_PORT), has(AMQPS_PORT)) {
        (_, false) => vec![("", plain)],
        (true, true) => vec![("", plain), ("tls-", encrypted)],
        (false, true) => vec![("", encrypted), ("tls-", encrypted)],
    };
    let mut entries = Vec::new();
    for (prefix, (scheme, port)) in ways {
        entries.push((format!("{prefix}port"), port.to_string()));
        // Without a path, all clients use the default virtual host. RabbitMQ's Java client and lapin read `/` as an
        // empty name.
        entries.push((format!("{prefix}uri"), format!("{scheme}://{account}@{host}:{port}")));
    }
    entries.push(("host".to_owned(), host));
    entries
}

/// A value made with `kubectl create secret --from-file` has the file's byte-order mark and final line ending. Neither is
/// part of the user name or password.
pub(crate) fn text(secret: &Secret, key: &'static str) -> Result<String, CredentialError> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    let text = bytes.and_then(|bytes| understudy_text::decode(&bytes.0).ok());
    text.map(|text| text.trim_end_matches(['\r', '\n']).to_owned())
        .filter(|text| !text.is_empty() && !text.contains(['\n', '\r', '\0']))
        .ok_or_else(|| CredentialError::Unusable { secret: secret.metadata.name.clone().unwrap_or_default(), key })
}

fn users_text(secret: &Secret) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get("users")?.0.clone()).ok()
}

/// Whether the file contains only this user, with this password.
fn matches(users: &str, username: &str, password: &str) -> bool {
    let mut lines = users.lines();
    let (Some(line), None) = (lines.next(), lines.next()) else { return false };
    let Some((name, hash)) = line.split_once(':') else { return false };
    name == username && password::matches(hash, password)
}

fn users_file(username: &str, password: &str) -> Result<String, CredentialError> {
    let hash = password::hash(password).map_err(|error| CredentialError::Hash(error.to_string()))?;
    Ok(format!("{username}:{hash}\n"))
}

pub(crate) fn percent_encoded(text: &str) -> String {
    text.bytes().fold(String::new(), |mut out, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}"); // writing to a String cannot fail
        }
        out
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::build::service::client_ports;

    fn cluster() -> ValidatedCluster {
        crate::reconcile::validate::example("u-1").cluster
    }

    fn field(secret: &Secret, key: &str) -> String {
        String::from_utf8(secret.data.as_ref().unwrap()[key].0.clone()).unwrap()
    }

    fn rebuilt(kept: &Secret, verified: &VerifiedCredentials) -> Result<Secret, CredentialError> {
        let observed = Observed { user_secret: Some(kept.clone()), ..Observed::default() };
        secret(&cluster(), &client_ports(&cluster()), &observed, verified)
    }

    #[test]
    fn credentials_are_generated_once_and_kept() {
        let verified = VerifiedCredentials::default();
        let mut made = secret(&cluster(), &client_ports(&cluster()), &Observed::default(), &verified).unwrap();
        assert_eq!(field(&made, "password").len(), 32);
        assert_eq!(field(&made, "uri"), format!("amqp://app:{}@orders.shop.svc:5672", field(&made, "password")));
        assert!(matches(&field(&made, "users"), "app", &field(&made, "password")));
        assert_eq!(field(&made, "sidecar-uri"), format!("amqp://app:{}@127.0.0.1:5672", field(&made, "password")));
        made.metadata.uid = Some("s-1".into());
        made.metadata.resource_version = Some("9".into());
        for _ in 0..2 {
            let kept = rebuilt(&made, &verified).unwrap();
            assert_eq!(kept.data, made.data);
            assert_eq!(kept.metadata.resource_version.as_deref(), Some("9"));
        }
        assert!(verified.holds(&cluster(), &made));
        verified.keep_only(&["u-1"].into());
        assert!(verified.holds(&cluster(), &made));
        verified.keep_only(&["u-2"].into());
        assert!(verified.0.lock().unwrap().is_empty(), "of a cluster that is gone");
    }

    #[test]
    fn a_changed_password_gets_its_hash_and_nothing_else_changes() {
        let verified = VerifiedCredentials::default();
        let mut changed = secret(&cluster(), &client_ports(&cluster()), &Observed::default(), &verified).unwrap();
        let before = field(&changed, "users");
        changed.data.get_or_insert_default().insert("password".into(), ByteString(b"p@ss/word".to_vec()));
        let after = rebuilt(&changed, &verified).unwrap();
        assert_ne!(field(&after, "users"), before);
        assert!(matches(&field(&after, "users"), "app", "p@ss/word"));
        assert_eq!(field(&after, "uri"), "amqp://app:p%40ss%2Fword@orders.shop.svc:5672");
        assert_eq!(field(&after, "username"), "app");
    }

    #[test]
    fn unusable_credentials_are_named() {
        let verified = VerifiedCredentials::default();
        let made = secret(&cluster(), &client_ports(&cluster()), &Observed::default(), &verified).unwrap();
        for (key, value, expected) in
            [("password", "", "password"), ("username", "a\nb", "username"), ("username", "a:b", "':'")]
        {
            let mut damaged = made.clone();
            damaged.data.get_or_insert_default().insert(key.into(), ByteString(value.as_bytes().to_vec()));
            let error = rebuilt(&damaged, &verified).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("orders-user"), "{error}");
        }
    }

    #[test]
    fn credentials_from_files_lose_the_byte_order_mark_and_line_ending() {
        let password = "\u{feff}sécret\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let data =
            [("username".into(), ByteString("\u{feff}anna\n".into())), ("password".into(), ByteString(password))];
        let given = Secret { data: Some(data.into()), ..Secret::default() };
        let observed = Observed { given_user_secret: Some(given), ..Observed::default() };
        let made = secret(&cluster(), &client_ports(&cluster()), &observed, &VerifiedCredentials::default()).unwrap();
        assert_eq!([field(&made, "username"), field(&made, "password")], ["anna", "sécret"]);
        assert!(matches(&field(&made, "users"), "anna", "sécret"));
    }
}
