//! An export for the move to RabbitMQ, which aborts an import at the first entry that it refuses.

use serde_json::{Map, Value};
use understudy_proto::Definitions;

use crate::{OWN_ALGORITHM, export};

/// Policy keys that start links. RabbitMQ knows no proxies, and federation only with its plugin.
const LINK_KEYS: [&str; 4] =
    ["federation-upstream", "federation-upstream-pattern", "federation-upstream-set", "proxy-upstream"];

/// Returns the file, and one sentence for each thing that the administrator must set again in RabbitMQ.
///
/// Links are left out: their passwords are redacted, and they would start there while they still run here.
pub fn export_for_rabbitmq(mut definitions: Definitions) -> (Value, Vec<String>) {
    let links = std::mem::take(&mut definitions.parameters).into_iter();
    let mut notes: Vec<_> =
        links.map(|it| format!("left out {} '{}' in vhost '{}'", it.component, it.name, it.vhost)).collect();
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
            for key in LINK_KEYS.into_iter().filter(|key| keys.remove(*key).is_some()) {
                notes.push(format!("left out the key {key} of {subject}"));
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
