//! An export for the move to RabbitMQ, which aborts an import at the first entry that it refuses.

use serde_json::{Map, Value};
use understudy_proto::Definitions;

use crate::{OWN_ALGORITHM, export};

/// Policy keys that RabbitMQ does not know, or only with its federation plugin.
const OWN_KEYS: [&str; 11] = [
    "delayed-retry-jitter",
    "delayed-retry-multiplier",
    "federation-upstream",
    "federation-upstream-pattern",
    "federation-upstream-set",
    "max-delayed-messages",
    "ordering",
    "ordering-key",
    "proxy-upstream",
    "understudy-address",
    "understudy-replicate",
];

/// Policy keys that RabbitMQ knows from version 4.3.
const RECENT_KEYS: [&str; 4] =
    ["consumer-disconnected-timeout", "delayed-retry-max", "delayed-retry-min", "delayed-retry-type"];

/// Links collect messages in queues and exchanges with these names. Without the links, they would only fill.
const LINK_PREFIXES: [&str; 3] = ["federation: ", "proxy: ", "shovel: "];

/// RabbitMQ has these in every virtual host, and creates no other queue or exchange whose name starts with `amq.`.
const STANDARD_EXCHANGES: [&str; 6] =
    ["amq.direct", "amq.fanout", "amq.headers", "amq.match", "amq.rabbitmq.trace", "amq.topic"];

/// Returns the file, and one sentence for each thing that the administrator must set again in RabbitMQ.
///
/// Links are left out: their passwords are redacted, and they would start there while they still run here. So are
/// quotas, which RabbitMQ does not have.
pub fn export_for_rabbitmq(mut definitions: Definitions) -> (Value, Vec<String>) {
    let links = std::mem::take(&mut definitions.parameters).into_iter();
    let mut notes: Vec<_> =
        links.map(|it| format!("left out {} '{}' in vhost '{}'", it.component, it.name, it.vhost)).collect();
    remove_reserved(&mut definitions, &mut notes);
    let mut file = export(definitions);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for user in file["users"].as_array().into_iter().flatten() {
        if user["hashing_algorithm"] == OWN_ALGORITHM && user["password_hash"] != "" {
            notes.push(format!("RabbitMQ cannot check the password of user '{}'; set it again", text(&user["name"])));
        }
    }
    if let Some(policies) = file["policies"].as_array_mut() {
        policies.retain_mut(|policy| {
            let subject = format!("policy '{}' in vhost '{}'", text(&policy["name"]), text(&policy["vhost"]));
            let Some(keys) = policy["definition"].as_object_mut() else { return true };
            for key in OWN_KEYS.into_iter().filter(|key| keys.remove(*key).is_some()) {
                notes.push(format!("left out the key {key} of {subject}"));
            }
            for key in RECENT_KEYS.into_iter().filter(|key| keys.contains_key(*key)) {
                notes.push(format!("the key {key} of {subject} needs RabbitMQ 4.3; remove it for an earlier version"));
            }
            if keys.is_empty() {
                notes.push(format!("left out {subject}; a policy of lower priority may now apply in its place"));
            }
            !keys.is_empty()
        });
    }
    // RabbitMQ 4 refuses the list of pairs that earlier versions export for an operator policy.
    for parameter in file["parameters"].as_array_mut().into_iter().flatten() {
        if let Some(definition) = parameter.pointer_mut("/value/definition") {
            let pairs = definition.as_array().into_iter().flatten();
            let keys: Map<_, _> = pairs.map(|pair| (text(&pair[0]), pair[1].clone())).collect();
            *definition = keys.into();
        }
    }
    (file, notes)
}

/// Removes server-named queues and the queues and exchanges that the broker has made, with their bindings.
fn remove_reserved(definitions: &mut Definitions, notes: &mut Vec<String>) {
    let is_reserved = |name: &[u8]| {
        LINK_PREFIXES.iter().chain(&["amq."]).any(|prefix| name.starts_with(prefix.as_bytes()))
            && !STANDARD_EXCHANGES.iter().any(|it| it.as_bytes() == name)
    };
    let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    for exchange in definitions.exchanges.extract_if(.., |it| is_reserved(&it.name)) {
        notes.push(format!("left out exchange '{}' in vhost '{}'", text(&exchange.name), exchange.vhost));
    }
    for queue in definitions.queues.extract_if(.., |it| is_reserved(&it.name)) {
        notes.push(format!("left out queue '{}' in vhost '{}'", text(&queue.name), queue.vhost));
    }
    for it in definitions.bindings.extract_if(.., |it| is_reserved(&it.source) || is_reserved(&it.destination)) {
        let (source, destination) = (text(&it.source), text(&it.destination));
        notes.push(format!("left out the binding from '{source}' to '{destination}' in vhost '{}'", it.vhost));
    }
}

#[cfg(test)]
mod tests {
    use understudy_proto::{BindingDefinition, ExchangeDefinition, QueueDefinition};

    use super::*;

    #[test]
    fn objects_with_reserved_names_are_left_out_with_their_bindings() {
        const BRIDGE: &str = "amq.proxy.0000000000000000.far";
        let queue = |name: &'static str| QueueDefinition { name: name.into(), ..Default::default() };
        let binding = |(source, destination): (&'static str, &'static str)| BindingDefinition {
            source: source.into(),
            destination: destination.into(),
            to_queue: true,
            ..Default::default()
        };
        let bindings = [(BRIDGE, "q"), ("amq.topic", BRIDGE), ("amq.topic", "amq.gen-1"), ("amq.topic", "q")];
        let (file, notes) = export_for_rabbitmq(Definitions {
            exchanges: vec![ExchangeDefinition { name: BRIDGE.into(), ..Default::default() }],
            queues: ["q", BRIDGE, "amq.gen-1", "shovel: out"].map(queue).into(),
            bindings: bindings.map(binding).into(),
            ..Default::default()
        });
        let count = |section: &str| file[section].as_array().unwrap().len();
        assert_eq!([count("exchanges"), count("queues"), count("bindings")], [0, 1, 1], "{file}");
        assert_eq!((&file["queues"][0]["name"], &file["bindings"][0]["source"]), (&"q".into(), &"amq.topic".into()));
        assert_eq!(notes.len(), 7, "{notes:?}");
    }
}
