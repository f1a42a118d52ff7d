//! Formats definitions as tables or as JSON.

use std::process::ExitCode;

use anyhow::bail;
use serde_json::{Value, json};
use understudy_definitions::from_arguments;
use understudy_proto::{Definitions, HashAlgorithm, PolicyDefinition};
use understudy_record::{Quota, UNLIMITED};

use crate::output::{self, columns};

pub(super) struct List {
    titles: &'static [&'static str],
    rows: Vec<Vec<String>>,
    json: Vec<Value>,
}

impl List {
    /// Keeps the entries whose name contains the text, ignoring case.
    pub(super) fn named(self, text: Option<String>) -> Self {
        let Some(text) = text.map(|text| text.to_lowercase()) else { return self };
        let matches = |entry: &Value| entry["name"].as_str().is_some_and(|name| name.to_lowercase().contains(&text));
        let (rows, json) = self.rows.into_iter().zip(self.json).filter(|(_, entry)| matches(entry)).unzip();
        Self { titles: self.titles, rows, json }
    }
}

pub(super) fn print(as_json: bool, list: &List) -> anyhow::Result<ExitCode> {
    if as_json {
        output::print_line(serde_json::to_string_pretty(&list.json)?)?;
    } else {
        let titles = list.titles.iter().map(|title| (*title).to_owned()).collect();
        let rows: Vec<Vec<String>> = std::iter::once(titles).chain(list.rows.iter().cloned()).collect();
        output::print(&columns(&rows))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails if a list is narrowed to a virtual host or a user that does not exist.
pub(super) fn require(definitions: &Definitions, vhost: Option<&str>, user: Option<&str>) -> anyhow::Result<()> {
    if let Some(vhost) = vhost.filter(|name| !definitions.vhosts.iter().any(|it| it.name == *name)) {
        bail!("there is no virtual host '{vhost}'; run `understudy vhost list`");
    }
    let exists =
        |name: &&str| definitions.users.iter().any(|it| it.name == *name) || definitions.open_guest && *name == "guest";
    if let Some(user) = user.filter(|name| !exists(name)) {
        bail!("there is no stored user '{user}'; run `understudy user list`");
    }
    Ok(())
}

fn effective(limit: Option<u64>) -> Option<u64> {
    limit.filter(|limit| *limit != UNLIMITED)
}

fn limit(value: Option<u64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(super) fn parameters(definitions: &Definitions, vhost: Option<&str>) -> List {
    let of_links = || definitions.parameters.iter().filter(|it| it.component != Quota::COMPONENT);
    let chosen = || of_links().filter(|it| vhost.is_none_or(|vhost| vhost == it.vhost));
    let value = |text: &str| serde_json::from_str::<Value>(text).unwrap_or_default();
    List {
        titles: &["VHOST", "COMPONENT", "NAME", "VALUE"],
        rows: chosen().map(|it| [&it.vhost, &it.component, &it.name, &it.value].map(String::clone).into()).collect(),
        json: chosen()
            .map(|it| json!({"vhost": it.vhost, "component": it.component, "name": it.name, "value": value(&it.value)}))
            .collect(),
    }
}

pub(super) fn vhosts(definitions: &Definitions) -> List {
    let rows = definitions.vhosts.iter().map(|vhost| {
        let (connections, queues) = (limit(effective(vhost.max_connections)), limit(effective(vhost.max_queues)));
        vec![vhost.name.clone(), vhost.description.clone(), vhost.tags.join(","), connections, queues]
    });
    let json = definitions.vhosts.iter().map(|vhost| {
        let default = definitions.default_queue_types.iter().find(|default| default.vhost == vhost.name);
        json!({
            "name": vhost.name, "description": vhost.description, "tags": vhost.tags,
            "defaultQueueType": default.map_or("classic", |default| default.queue_type.as_str()),
            "maxConnections": effective(vhost.max_connections), "maxQueues": effective(vhost.max_queues),
        })
    });
    let titles = &["NAME", "DESCRIPTION", "TAGS", "MAX-CONNECTIONS", "MAX-QUEUES"];
    List { titles, rows: rows.collect(), json: json.collect() }
}

/// Omits password hashes. Users from a broker's users file are not in the log, so they are not listed.
pub(super) fn users(definitions: &Definitions) -> List {
    let password = |user: &understudy_proto::UserDefinition| match user.algorithm() {
        _ if user.password_hash.is_empty() => "none",
        HashAlgorithm::Argon2id => "argon2id",
        HashAlgorithm::RabbitSha256 => "sha256",
        HashAlgorithm::RabbitSha512 => "sha512",
        HashAlgorithm::Unspecified => "unknown",
    };
    let guest = definitions.open_guest.then(|| {
        vec![
            "guest".to_owned(),
            "administrator".to_owned(),
            "guest (with --open-guest)".into(),
            limit(None),
            limit(None),
        ]
    });
    let rows = definitions.users.iter().map(|user| {
        let (connections, channels) = (limit(effective(user.max_connections)), limit(effective(user.max_channels)));
        vec![user.name.clone(), user.tags.join(","), password(user).to_owned(), connections, channels]
    });
    let guest_json = definitions.open_guest.then(|| {
        json!({
            "name": "guest", "tags": ["administrator"], "password": "open",
            "maxConnections": null, "maxChannels": null,
        })
    });
    let json = definitions.users.iter().map(|user| {
        json!({
            "name": user.name, "tags": user.tags, "password": password(user),
            "maxConnections": effective(user.max_connections), "maxChannels": effective(user.max_channels),
        })
    });
    let titles = &["NAME", "TAGS", "PASSWORD", "MAX-CONNECTIONS", "MAX-CHANNELS"];
    List { titles, rows: guest.into_iter().chain(rows).collect(), json: guest_json.into_iter().chain(json).collect() }
}

pub(super) fn permissions(definitions: &Definitions, user: Option<&str>, vhost: Option<&str>, topics: bool) -> List {
    let is_of = |of_user: &str, of_vhost: &str| {
        user.is_none_or(|user| user == of_user) && vhost.is_none_or(|vhost| vhost == of_vhost)
    };
    let quoted = |pattern: &str| format!("'{pattern}'");
    if topics {
        let of: Vec<_> = definitions.topic_permissions.iter().filter(|it| is_of(&it.user, &it.vhost)).collect();
        let rows = of.iter().map(|it| {
            let exchange = String::from_utf8_lossy(&it.exchange).into_owned();
            vec![it.user.clone(), it.vhost.clone(), exchange, quoted(&it.write), quoted(&it.read)]
        });
        let json = of.iter().map(|it| {
            let exchange = String::from_utf8_lossy(&it.exchange);
            json!({"user": it.user, "vhost": it.vhost, "exchange": exchange, "write": it.write, "read": it.read})
        });
        let titles = &["USER", "VHOST", "EXCHANGE", "WRITE", "READ"];
        return List { titles, rows: rows.collect(), json: json.collect() };
    }
    let of: Vec<_> = definitions.permissions.iter().filter(|it| is_of(&it.user, &it.vhost)).collect();
    let rows = of
        .iter()
        .map(|it| vec![it.user.clone(), it.vhost.clone(), quoted(&it.configure), quoted(&it.write), quoted(&it.read)]);
    let json = of.iter().map(
        |it| json!({"user": it.user, "vhost": it.vhost, "configure": it.configure, "write": it.write, "read": it.read}),
    );
    let titles = &["USER", "VHOST", "CONFIGURE", "WRITE", "READ"];
    List { titles, rows: rows.collect(), json: json.collect() }
}

pub(super) fn limits(definitions: &Definitions) -> List {
    let vhosts = definitions.vhosts.iter().flat_map(|vhost| {
        let of = |name, value: Option<u64>| value.map(|value| ("vhost", vhost.name.clone(), name, value));
        [of("max-connections", effective(vhost.max_connections)), of("max-queues", effective(vhost.max_queues))]
    });
    let users = definitions.users.iter().flat_map(|user| {
        let of = |name, value: Option<u64>| value.map(|value| ("user", user.name.clone(), name, value));
        [of("max-connections", effective(user.max_connections)), of("max-channels", effective(user.max_channels))]
    });
    let quotas = definitions.parameters.iter().filter(|it| it.component == Quota::COMPONENT);
    let quotas = quotas.map(|it| Some(("vhost", it.vhost.clone(), it.name.as_str(), it.value.parse::<u64>().ok()?)));
    let all: Vec<_> = vhosts.chain(quotas).chain(users).flatten().collect();
    let rows = all
        .iter()
        .map(|(kind, of, name, value)| vec![(*kind).to_owned(), of.clone(), (*name).to_owned(), value.to_string()]);
    let json = all.iter().map(|(kind, of, name, value)| json!({"of": kind, "name": of, "limit": name, "value": value}));
    List { titles: &["OF", "NAME", "LIMIT", "VALUE"], rows: rows.collect(), json: json.collect() }
}

pub(super) fn policies(definitions: &Definitions, vhost: Option<&str>, operator: bool) -> List {
    let is_of = |it: &&PolicyDefinition| it.operator == operator && vhost.is_none_or(|vhost| vhost == it.vhost);
    let of: Vec<_> = definitions.policies.iter().filter(is_of).collect();
    let definition = |it: &PolicyDefinition| Value::Object(from_arguments(&it.definition));
    let rows = of.iter().map(|it| {
        let (pattern, priority) = (format!("'{}'", it.pattern), it.priority.to_string());
        vec![it.vhost.clone(), it.name.clone(), pattern, it.apply_to.clone(), priority, definition(it).to_string()]
    });
    let json = of.iter().map(|it| {
        json!({
            "vhost": it.vhost, "name": it.name, "pattern": it.pattern, "applyTo": it.apply_to,
            "priority": it.priority, "definition": definition(it),
        })
    });
    let titles = &["VHOST", "NAME", "PATTERN", "APPLY-TO", "PRIORITY", "DEFINITION"];
    List { titles, rows: rows.collect(), json: json.collect() }
}
