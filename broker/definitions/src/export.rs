//! What a primary has, in RabbitMQ's format.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use understudy_proto::{Definitions, HashAlgorithm, VhostDefinition};

use crate::json::from_arguments;
use crate::{OWN_ALGORITHM, PROTECTED, PROTECTION_TAG, SHA256, SHA512};

/// A definitions file. Argon2id hashes are in Base64, because RabbitMQ aborts an import at a hash that is not.
pub fn export(mut definitions: Definitions) -> Value {
    for user in &mut definitions.users {
        if matches!(user.algorithm(), HashAlgorithm::Argon2id | HashAlgorithm::Unspecified) {
            user.password_hash = STANDARD.encode(&user.password_hash);
        }
    }
    describe(definitions)
}

/// The same structure as [`export`], with each password hash as it is stored.
pub fn describe(definitions: Definitions) -> Value {
    let text = |octets: &bytes::Bytes| String::from_utf8_lossy(octets).into_owned();
    let limits = |limits: &[(&str, Option<u64>)]| {
        let written = |value| if value == understudy_record::UNLIMITED { json!(-1) } else { json!(value) };
        limits.iter().filter_map(|(name, value)| Some(((*name).to_owned(), written((*value)?)))).collect::<Map<_, _>>()
    };
    let Definitions {
        vhosts,
        users,
        permissions,
        topic_permissions,
        policies,
        exchanges,
        queues,
        bindings,
        default_queue_types,
        global_parameters,
        parameters: links,
        ..
    } = definitions;
    let vhost_limits = |vhost: &VhostDefinition| {
        limits(&[("max-connections", vhost.max_connections), ("max-queues", vhost.max_queues)])
    };
    let parameters = vhosts.iter().filter(|vhost| !vhost_limits(vhost).is_empty()).map(|vhost| {
        json!({"component": "vhost-limits", "name": "limits", "vhost": vhost.name, "value": vhost_limits(vhost)})
    });
    let (operators, policies): (Vec<_>, Vec<_>) = policies.iter().partition(|policy| policy.operator);
    let operators = operators.into_iter().map(|it| {
        let pairs = from_arguments(&it.definition).into_iter().map(|(name, value)| json!([name, value]));
        let value = json!({
            "pattern": it.pattern, "apply-to": it.apply_to, "priority": it.priority,
            "definition": pairs.collect::<Vec<_>>(),
        });
        json!({"component": "operator_policy", "name": it.name, "vhost": it.vhost, "value": value})
    });
    let policies = policies.into_iter().map(|it| {
        json!({
            "vhost": it.vhost, "name": it.name, "pattern": it.pattern, "apply-to": it.apply_to,
            "priority": it.priority, "definition": from_arguments(&it.definition),
        })
    });
    let default_queue_types: HashMap<_, _> =
        default_queue_types.into_iter().map(|it| (it.vhost, it.queue_type)).collect();
    let vhosts_json = vhosts.iter().map(|vhost| {
        let limits: Vec<Value> = vhost_limits(vhost).into_iter().map(|(name, value)| json!([name, value])).collect();
        let tags: Vec<_> = vhost.tags.iter().filter(|tag| *tag != PROTECTION_TAG).collect();
        let mut metadata = json!({"description": vhost.description, "tags": tags});
        if tags.len() < vhost.tags.len() {
            metadata[PROTECTED] = true.into();
        }
        if let Some(default) = default_queue_types.get(&vhost.name) {
            metadata["default_queue_type"] = default.as_str().into();
        }
        json!({"name": vhost.name, "limits": limits, "metadata": metadata})
    });
    let users = users.iter().map(|user| {
        let algorithm = match user.algorithm() {
            HashAlgorithm::RabbitSha256 => SHA256,
            HashAlgorithm::RabbitSha512 => SHA512,
            HashAlgorithm::Argon2id | HashAlgorithm::Unspecified => OWN_ALGORITHM,
        };
        json!({
            "name": user.name, "password_hash": user.password_hash, "hashing_algorithm": algorithm, "tags": user.tags,
            "limits": limits(&[("max-connections", user.max_connections), ("max-channels", user.max_channels)]),
        })
    });
    let permissions = permissions.iter().map(
        |it| json!({"user": it.user, "vhost": it.vhost, "configure": it.configure, "write": it.write, "read": it.read}),
    );
    let topic_permissions = topic_permissions.iter().map(|it| {
        json!({
            "user": it.user, "vhost": it.vhost, "exchange": text(&it.exchange), "write": it.write, "read": it.read,
        })
    });
    let exchanges = exchanges.iter().map(|it| {
        let mut exchange = json!({
            "name": text(&it.name), "vhost": it.vhost, "type": it.r#type, "durable": it.durable,
            "auto_delete": it.auto_delete, "arguments": from_arguments(&it.arguments),
        });
        if it.internal {
            exchange["internal"] = true.into();
        }
        exchange
    });
    let queues = queues.iter().map(|it| {
        let arguments = from_arguments(&it.arguments);
        let kind = arguments.get("x-queue-type").and_then(Value::as_str).filter(|kind| *kind != "undefined");
        let kind = kind.unwrap_or("classic").to_owned();
        json!({
            "name": text(&it.name), "vhost": it.vhost, "type": kind, "durable": it.durable,
            "auto_delete": it.auto_delete, "arguments": arguments,
        })
    });
    let bindings = bindings.iter().map(|it| {
        json!({
            "source": text(&it.source), "vhost": it.vhost, "destination": text(&it.destination),
            "destination_type": if it.to_queue { "queue" } else { "exchange" },
            "routing_key": text(&it.routing_key), "arguments": from_arguments(&it.arguments),
        })
    });
    let global_parameters = global_parameters.iter().map(|it| {
        // The broker does not parse the value, so a gRPC client may have stored text that is not JSON.
        let value: Value = serde_json::from_str(&it.value).unwrap_or_else(|_| it.value.as_str().into());
        json!({"name": it.name, "value": value})
    });
    let links = links.iter().map(|it| {
        let value: Value = serde_json::from_str(&it.value).unwrap_or_default();
        json!({"component": it.component, "name": it.name, "vhost": it.vhost, "value": value})
    });
    // `json!` would copy each section.
    let members: [(&str, Value); 12] = [
        ("product_name", "Understudy".into()),
        ("product_version", env!("CARGO_PKG_VERSION").into()),
        ("vhosts", vhosts_json.collect()),
        ("users", users.collect()),
        ("permissions", permissions.collect()),
        ("topic_permissions", topic_permissions.collect()),
        ("parameters", parameters.chain(operators).chain(links).collect()),
        ("global_parameters", global_parameters.collect()),
        ("policies", policies.collect()),
        ("exchanges", exchanges.collect()),
        ("queues", queues.collect()),
        ("bindings", bindings.collect()),
    ];
    members.into_iter().collect()
}
