//! Translates `rabbitmqadmin declare KIND KEY=VALUE...` into definitions, and `rabbitmqadmin import FILE`.

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::line::Line;
use super::{Action, Translated, understudy};

/// The keys whose values are JSON.
const JSON_KEYS: [&str; 7] = ["durable", "auto_delete", "internal", "arguments", "definition", "priority", "value"];
const TEXT_KEYS: &str = "name vhost type node tracing source destination destination_type routing_key user password \
                         password_hash hashing_algorithm tags configure write read pattern apply-to component";

pub(super) fn translate(line: &Line) -> anyhow::Result<Translated> {
    let words: Vec<&str> = line.words();
    let (kind, pairs): (&str, &[&str]) = match &words[..] {
        ["declare", kind, pairs @ ..] => (kind, pairs),
        ["import", file] => {
            let vhost: Option<String> = line.option(&["-V", "--vhost"]).map(|vhost| format!("--vhost={vhost}"));
            let [command, rest] = [["definitions", "import"], ["--", file]].map(|words| words.map(String::from));
            return Ok(understudy(command.into_iter().chain(vhost).chain(rest)));
        }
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
            (key, value) if TEXT_KEYS.split(' ').any(|known| known == key) => entry[key] = value.into(),
            (key, _) => bail!("rabbitmqadmin declare has no key {key}"),
        }
    }
    let has_password: bool = ["password", "password_hash"].iter().any(|key| entry.get(key).is_some());
    ensure!(kind != "user" || has_password, "a user needs password or password_hash");
    if let Some(queue_type) = queue_type.filter(|_| entry["arguments"].is_null() || entry["arguments"].is_object()) {
        entry["arguments"]["x-queue-type"] = queue_type.into();
    }
    Ok(Translated::Action(Action::Define(json!({section: [entry]}))))
}
