//! Redacts secrets by field name, by pattern, and by the known values of the cluster's Secrets. When in doubt, it
//! redacts.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde_json::{Map, Value};

pub(super) const REDACTED: &str = "(redacted)";

/// Shorter values would match ordinary words. Generated passwords have 32 characters.
const MIN_VALUE_CHARS: usize = 6;
/// The same limit for each line of a multi-line value, such as a private key.
const MIN_LINE_CHARS: usize = 16;

/// Words that occur in the names of secrets.
const WORDS: &str =
    "pass(?:word|wd|phrase)|pwd|secret|token|credential|api[-_.]?key|access[-_.]?key|private[-_.]?key|authorization";

/// Names of fields that hold a secret, unless they also match [`REFERENCE`].
static NAME: LazyLock<Regex> = LazyLock::new(|| expression(&format!("(?i){WORDS}|erlang[-_.]?cookie|auth$")));

/// Names of fields that hold a secret's name, path or lifetime instead of its value.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| {
    expression(
        r"(?i)(name|ref|refs|selector|path|file|dir|mount|mounts|secrets|projection|seconds|key|keys|mode|policy)$|^automountServiceAccountToken$|^serviceAccountToken$|^secret$",
    )
});

/// Patterns of secrets in text. The groups `keep` and `after` are preserved.
static IN_TEXT: LazyLock<[Regex; 5]> = LazyLock::new(|| {
    [
        // A password in a URI.
        expression(r"(?P<keep>[A-Za-z][A-Za-z0-9+.-]*://[^\s:/@]*:)[^\s@]+(?P<after>@)"),
        // PASSWORD=…, "password": "…", --token …, Authorization: Bearer …; on one line.
        expression(&format!(
            r#"(?i)(?P<keep>(?:--[\w-]*(?:{WORDS})[\w-]*[ \t]+|[\w.-]*(?:{WORDS})[\w.-]*["']?[ \t]*[=:][ \t]*)(?:(?:bearer|basic)[ \t]+)?)(?:"[^"]*"|'[^']*'|[^\s,;"'}}\]]+)(?P<after>)"#
        )),
        expression(
            r"(?P<keep>-----BEGIN [A-Z ]*PRIVATE KEY-----)[\s\S]*?(?P<after>-----END [A-Z ]*PRIVATE KEY-----|$)",
        ),
        // A JSON Web Token.
        expression(r"(?P<keep>)eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]*(?P<after>)"),
        // A password hash from a users file.
        expression(r"(?P<keep>)\$argon2[a-z]*\$[^\s,;]+(?P<after>)"),
    ]
});

fn expression(text: &str) -> Regex {
    Regex::new(text).expect("the built-in patterns are valid")
}

#[derive(Default)]
pub(super) struct Redactor {
    /// Longest first, so that redacting a shorter value cannot leave part of a longer one.
    values: Vec<String>,
}

impl Redactor {
    pub(super) fn with_values(values: impl IntoIterator<Item = String>) -> Self {
        let mut known = BTreeSet::new();
        for value in values {
            let lines: Vec<&str> = value.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
            let least = if lines.len() > 1 { MIN_LINE_CHARS } else { MIN_VALUE_CHARS };
            for line in lines.iter().filter(|line| line.len() >= least && !line.starts_with("-----")) {
                known.insert((*line).to_owned());
                known.insert(STANDARD.encode(line));
            }
            if value.len() >= MIN_VALUE_CHARS {
                known.insert(STANDARD.encode(&value));
            }
        }
        let mut values: Vec<String> = known.into_iter().collect();
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self { values }
    }

    pub(super) fn text(&self, text: &str) -> String {
        let mut text = self.known(text);
        for pattern in IN_TEXT.iter() {
            if pattern.is_match(&text) {
                text = pattern.replace_all(&text, format!("${{keep}}{REDACTED}${{after}}")).into_owned();
            }
        }
        text
    }

    /// Redacts only the known values of Secrets.
    pub(super) fn known(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for value in &self.values {
            if text.contains(value.as_str()) {
                text = text.replace(value.as_str(), REDACTED);
            }
        }
        text
    }

    /// Redacts a Kubernetes object.
    pub(super) fn object(&self, value: &mut Value) {
        if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
            if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
                // It holds a copy of the whole object as one string, which cannot be redacted by field.
                annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
            }
        }
        if value["kind"] == "Secret" {
            *value = secret_outline(value);
        }
        self.value(value);
    }

    fn value(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(values) => values.iter_mut().for_each(|value| self.value(value)),
            Value::Object(fields) => self.fields(fields),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn fields(&self, fields: &mut Map<String, Value>) {
        // An environment variable's `name` determines whether its `value` is secret.
        let named = fields.get("name").and_then(Value::as_str).is_some_and(is_secret_name);
        for (field, value) in fields.iter_mut() {
            let is_secret = is_secret_name(field) || (named && field == "value");
            match value {
                Value::String(_) | Value::Number(_) if is_secret => *value = REDACTED.into(),
                _ => self.value(value),
            }
        }
    }
}

fn is_secret_name(name: &str) -> bool {
    let name = name.rsplit('/').next().unwrap_or(name);
    NAME.is_match(name) && !REFERENCE.is_match(name) || is_secret_key(name)
}

/// Names such as `accessKey` match [`REFERENCE`] but hold a secret.
fn is_secret_key(name: &str) -> bool {
    let plain: String = name.chars().filter(|c| c.is_ascii_alphanumeric()).collect::<String>().to_ascii_lowercase();
    ["apikey", "accesskey", "privatekey", "secretkey"].iter().any(|key| plain.ends_with(key))
}

/// Reduces a Secret to its name, type and keys.
fn secret_outline(secret: &Value) -> Value {
    let keys: BTreeSet<&String> =
        ["data", "stringData"].iter().filter_map(|field| secret[field].as_object()).flat_map(Map::keys).collect();
    serde_json::json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": { "name": secret["metadata"]["name"], "namespace": secret["metadata"]["namespace"],
                      "creationTimestamp": secret["metadata"]["creationTimestamp"] },
        "type": secret["type"],
        "keys": keys,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_in_text_are_redacted_by_pattern() {
        let redactor = Redactor::default();
        for (text, redacted) in [
            ("amqp://app:hunter2@orders:5672/", "amqp://app:(redacted)@orders:5672/"),
            ("PASSWORD=hunter2 next", "PASSWORD=(redacted) next"),
            (r#"{"password": "hunter2", "a": 1}"#, r#"{"password": (redacted), "a": 1}"#),
            ("--api-key=hunter2", "--api-key=(redacted)"),
            ("run --token hunter2 on", "run --token (redacted) on"),
            (
                "no password was given, and Secret orders-user is absent",
                "no password was given, and Secret orders-user is absent",
            ),
            ("token:\n  next: line", "token:\n  next: line"),
            ("Authorization: Bearer hunter2", "Authorization: Bearer (redacted)"),
            ("orders-0 is in sync", "orders-0 is in sync"),
            ("http://orders:5672/ and a@b", "http://orders:5672/ and a@b"),
            ("app:$argon2id$v=19$m=4096$hunter2", "app:(redacted)"),
            (
                "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----",
                "-----BEGIN PRIVATE KEY-----(redacted)-----END PRIVATE KEY-----",
            ),
        ] {
            assert_eq!(redactor.text(text), redacted);
        }
    }

    #[test]
    fn known_values_are_redacted_in_plain_text_and_base64() {
        let redactor = Redactor::with_values([
            "hunter2hunter2".into(),
            "LINE-ONE-OF-A-KEY-AAAA\nLINE-TWO-OF-A-KEY-BBBB\n".into(),
            "app".into(),
        ]);
        let text = format!("x hunter2hunter2 y LINE-TWO-OF-A-KEY-BBBB z {} app", STANDARD.encode("hunter2hunter2"));
        assert_eq!(redactor.text(&text), "x (redacted) y (redacted) z (redacted) app");
    }

    #[test]
    fn secret_fields_are_distinguished_from_references() {
        for name in [
            "PASSWORD",
            "db_password",
            "rabbitmq.com/default-password",
            "TOKEN",
            "clientSecret",
            "accessKey",
            "AWS_SECRET_ACCESS_KEY",
        ] {
            assert!(is_secret_name(name), "{name}");
        }
        for name in [
            "secretName",
            "secretKeyRef",
            "secret",
            "imagePullSecrets",
            "automountServiceAccountToken",
            "expirationSeconds",
            "name",
            "key",
        ] {
            assert!(!is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn objects_keep_their_other_fields() {
        let mut pod = json!({
            "kind": "Pod",
            "metadata": {"name": "orders-0", "managedFields": [1], "annotations": {"a.b/password": "hunter2", "note": "kept",
                "kubectl.kubernetes.io/last-applied-configuration": "hunter2"}},
            "spec": {"volumes": [{"name": "tls", "secret": {"secretName": "orders-tls", "defaultMode": 288}}],
                "containers": [{"args": ["--token=hunter2", "--replicas=3"], "env": [
                    {"name": "DB_PASSWORD", "value": "hunter2"}, {"name": "MODE", "value": "kept"},
                    {"name": "USER_TOKEN", "valueFrom": {"secretKeyRef": {"name": "s", "key": "token"}}}]}]},
        });
        Redactor::default().object(&mut pod);
        assert_eq!(
            pod,
            json!({
                "kind": "Pod",
                "metadata": {"name": "orders-0", "annotations": {"a.b/password": REDACTED, "note": "kept"}},
                "spec": {"volumes": [{"name": "tls", "secret": {"secretName": "orders-tls", "defaultMode": 288}}],
                    "containers": [{"args": ["--token=(redacted)", "--replicas=3"], "env": [
                        {"name": "DB_PASSWORD", "value": REDACTED}, {"name": "MODE", "value": "kept"},
                        {"name": "USER_TOKEN", "valueFrom": {"secretKeyRef": {"name": "s", "key": "token"}}}]}]},
            })
        );
    }

    #[test]
    fn a_secret_is_reduced_to_its_keys() {
        let mut secret = json!({"kind": "Secret", "metadata": {"name": "s", "annotations": {"x": "hunter2"}},
                                "type": "Opaque", "data": {"password": "aHVudGVyMg=="}, "stringData": {"b": "hunter2"}});
        Redactor::default().object(&mut secret);
        assert_eq!(secret["keys"], json!(["b", "password"]));
        assert!(!secret.to_string().contains("hunter2") && !secret.to_string().contains("aHVu"), "{secret}");
    }
}
