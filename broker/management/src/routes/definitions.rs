//! Export and import of definitions. The routes for users, permissions, policies and parameters use the same formats, and so
//! read and write through [`Stored`] and [`apply`].

use serde_json::{Map, Value, json};
use understudy_core::GUEST;
use understudy_definitions::{Plan, Report, plan, plan_sections};

use crate::call::Call;
use crate::error::{ApiError, Result};
use crate::response::{self, Response};

/// Changes per request to the core thread.
const CHANGES_PER_BATCH: usize = 500;

/// Problems that the answer to a failed import lists.
const MAX_REPORTED: usize = 20;

/// The sections of a single virtual host's export.
const OF_VHOST: [&str; 5] = ["parameters", "policies", "queues", "exchanges", "bindings"];

/// The definitions, without exchanges, queues and bindings.
pub(super) struct Stored {
    file: Value,
    has_open_guest: bool,
}

pub(super) async fn export(call: Call) -> Result<Response> {
    let (definitions, vhost) = (call.api().host().definitions(true).await?, call.optional_text("vhost")?);
    let version = call.api().settings().compatible_version;
    let encode = move || {
        let mut file = understudy_definitions::export(definitions);
        if let Some(vhost) = vhost {
            file = of_vhost(file, &vhost);
        }
        (file["rabbit_version"], file["rabbitmq_version"]) = (version.into(), version.into());
        response::json(&file)
    };
    Ok(tokio::task::spawn_blocking(encode).await?)
}

/// Like RabbitMQ, it keeps an existing object that differs from the file. The log lists those, and what has no effect.
pub(super) async fn import(call: Call) -> Result<Response> {
    let (stored, text) = (call.api().host().definitions(false).await?, call.body().clone());
    let vhost = call.optional_text("vhost")?;
    // Hashing passwords takes a while.
    let read = move || {
        let plan = match vhost {
            None => plan(&text, "/", stored.open_guest),
            Some(vhost) => serde_json::from_slice(&text).map(|file| plan_sections(within_vhost(file), &vhost, false)),
        };
        let plan = plan.map_err(|error| format!("the body must be a JSON object: {error}"))?;
        let mut changes = plan.changes();
        plan.plain_passwords().reuse_stored_hashes(&mut changes, &stored.users);
        Ok::<_, ApiError>((plan, changes))
    };
    let (plan, changes) = tokio::task::spawn_blocking(read).await??;
    let report = carry_out(&call, plan, changes).await?;
    for line in report.lines().take(MAX_REPORTED) {
        tracing::warn!(user = ?call.user().name(), "import of definitions: {line}");
    }
    match report.refused.len() {
        0 => Ok(response::no_content()),
        count => {
            let first = report.refused[..count.min(MAX_REPORTED)].join("; ");
            Err(format!("{count} entries were refused, and the others were imported: {first}").into())
        }
    }
}

/// Imports one entry of a section.
pub(super) async fn apply(call: &Call, section: &str, entry: Map<String, Value>) -> Result<()> {
    let sections = Map::from_iter([(section.to_owned(), json!([entry]))]);
    let plan = tokio::task::spawn_blocking(move || plan_sections(sections, "/", false)).await?;
    let changes = plan.changes();
    let report = carry_out(call, plan, changes).await?;
    let problems = [report.refused, report.differs].concat();
    if problems.is_empty() { Ok(()) } else { Err(format!("Validation failed: {}", problems.join("; ")).into()) }
}

/// The body's `fields`, with the values of the path's `placeholders` under the same names.
pub(super) fn entry(call: &Call, placeholders: &[&str], fields: &[&str]) -> Result<Map<String, Value>> {
    let mut entry = call.object()?;
    entry.retain(|name, _| fields.contains(&name.as_str()));
    for placeholder in placeholders {
        entry.insert((*placeholder).to_owned(), call.text(placeholder)?.into());
    }
    Ok(entry)
}

/// Nothing is changed if an entry is malformed.
async fn carry_out(call: &Call, plan: Plan, changes: Vec<understudy_proto::AdminChange>) -> Result<Report> {
    if !plan.refused().is_empty() {
        let first = &plan.refused()[..plan.refused().len().min(MAX_REPORTED)];
        return Err(format!("Validation failed, and nothing was changed: {}", first.join("; ")).into());
    }
    let mut outcomes = Vec::new();
    for batch in changes.chunks(CHANGES_PER_BATCH) {
        outcomes.extend(call.api().host().administer(batch.to_vec()).await?);
    }
    Ok(plan.report(outcomes))
}

/// Drops everything that could reach beyond one virtual host.
fn within_vhost(mut file: Map<String, Value>) -> Map<String, Value> {
    file.retain(|section, _| section == "metadata" || OF_VHOST.contains(&section.as_str()));
    let entries = file.values_mut().filter_map(Value::as_array_mut).flatten().filter_map(Value::as_object_mut);
    entries.for_each(|entry| _ = entry.remove("vhost"));
    file
}

fn of_vhost(mut file: Value, vhost: &str) -> Value {
    let metadata = entries(&mut file, "vhosts").into_iter().find(|entry| entry["name"] == vhost);
    let mut own = json!({"metadata": metadata.unwrap_or_default()["metadata"]});
    for section in OF_VHOST {
        let mut entries = entries(&mut file, section);
        entries.retain_mut(|entry| {
            entry.as_object_mut().and_then(|entry| entry.remove("vhost")).is_some_and(|of| of == vhost)
        });
        own[section] = entries.into();
    }
    own
}

fn entries(file: &mut Value, section: &str) -> Vec<Value> {
    if let Value::Array(entries) = file[section].take() { entries } else { Vec::new() }
}

impl Stored {
    /// The built-in `guest` appears as the administrator that it is.
    pub(super) async fn read(call: &Call) -> Result<Self> {
        let definitions = call.api().host().definitions(false).await?;
        let has_open_guest = definitions.open_guest && call.api().settings().admits_guest;
        let mut file = tokio::task::spawn_blocking(|| understudy_definitions::describe(definitions)).await?;
        if has_open_guest {
            let all = |vhost: &Value| json!({"user": GUEST, "vhost": vhost["name"], "configure": ".*", "write": ".*", "read": ".*"});
            let permissions: Vec<_> = file["vhosts"].as_array().into_iter().flatten().map(all).collect();
            file["permissions"] = [entries(&mut file, "permissions"), permissions].concat().into();
            let guest = json!({"name": GUEST, "password_hash": "", "tags": ["administrator"], "limits": {}});
            file["users"] = [entries(&mut file, "users"), vec![guest]].concat().into();
        }
        Ok(Self { file, has_open_guest })
    }

    pub(super) fn is_open_guest(&self, user: &str) -> bool {
        self.has_open_guest && user == GUEST
    }

    pub(super) fn section(&self, name: &str) -> impl Iterator<Item = &Value> {
        self.file[name].as_array().into_iter().flatten()
    }

    pub(super) fn named(&self, section: &str, name: &str) -> Option<&Value> {
        self.section(section).find(|entry| entry["name"] == name)
    }

    /// The entries in virtual hosts that the user sees, whose fields equal the path's placeholders of the same names.
    pub(super) fn matching(&self, call: &Call, section: &str) -> Result<Vec<Value>> {
        let mut entries: Vec<_> = self.section(section).collect();
        entries.retain(|entry| entry["vhost"].as_str().is_none_or(|vhost| call.user().sees(vhost.as_bytes())));
        for field in ["vhost", "user", "name", "component", "exchange"] {
            if let Some(wanted) = call.optional_text(field)? {
                entries.retain(|entry| entry[field] == wanted);
            }
        }
        Ok(entries.into_iter().cloned().collect())
    }
}
