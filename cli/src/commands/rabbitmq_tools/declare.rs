//! Translates `rabbitmqadmin declare KIND KEY=VALUE...` into definitions, and `rabbitmqadmin import FILE`.

use anyhow::{Context, bail};
use serde_json::{Value, json};

use super::line::Line;
use super::{Action, Translated, understudy};

/// The keys whose values are JSON. All others are text.
const JSON_KEYS: [&str; 7] = ["durable", "auto_delete", "internal", "arguments", "definition", "priority", "value"];

pub(super) fn translate(line: &Line) -> anyhow::Result<Translated> {
    let words: Vec<&str> = line.words();
    let (kind, pairs): (&str, &[&str]) = match &words[..] {
        ["declare", kind, pairs @ ..] => (kind, pairs),
        ["import", file] => return Ok(understudy(["definitions", "import", "--", file].map(String::from))),
        _ => bail!(
            "this image supports only rabbitmqadmin's declare and import; see `understudy --help` for its own commands"
        ),
    };
    let vhost: &str = line.option(&["-V", "--vhost"]).unwrap_or("/");
    let (section, mut entry): (&str, Value) = match kind {
        "vhost" => ("vhosts", json!({})),
        "user" => ("users", json!({"tags": ""})),
        "permission" => ("permissions", json!({"vhost": vhost})),
        "policy" => ("policies", json!({"vhost": vhost})),
        "parameter" => ("parameters", json!({"vhost": vhost})),
        "queue" => ("queues", json!({"vhost": vhost, "durable": true, "auto_delete": false})),
        "exchange" => ("exchanges", json!({"vhost": vhost, "durable": true, "auto_delete": false})),
        "binding" => ("bindings", json!({"vhost": vhost, "destination_type": "queue", "routing_key": ""})),
        _ => bail!(
            "rabbitmqadmin declare {kind} is not supported; see `understudy --help` for this image's own commands"
        ),
    };
    let mut queue_type: Option<&str> = None;
    for pair in pairs {
        match pair.split_once('=').with_context(|| format!("expected KEY=VALUE, not {pair}"))? {
            ("queue_type", value) => queue_type = Some(value),
            (key, value) if JSON_KEYS.contains(&key) => {
                entry[key] = serde_json::from_str(value)
                    .with_context(|| format!("{pair} is not valid; the value must be JSON"))?;
            }
            (key, value) => entry[key] = value.into(),
        }
    }
    if let Some(queue_type) = queue_type.filter(|_| entry["arguments"].is_null() || entry["arguments"].is_object()) {
        entry["arguments"]["x-queue-type"] = queue_type.into();
    }
    Ok(Translated::Action(Action::Define(json!({section: [entry]}))))
}
