//! Keeps `definitions import` from having effects that its user does not expect.

use anyhow::bail;
use serde::Deserialize;
use serde_json::value::RawValue;
use understudy_proto::admin_change::Change;
use understudy_proto::admin_outcome::Kind;
use understudy_proto::{AdminChange, AdminOutcome};
use understudy_text::escape;

/// The sections whose entries belong to a virtual host.
const IN_VHOSTS: [&str; 7] =
    ["permissions", "topic_permissions", "parameters", "policies", "exchanges", "queues", "bindings"];

#[derive(Deserialize)]
struct Entry {
    vhost: Option<String>,
}

/// Returns `vhost`, unless `--vhost` applies to no entry while the file changes other virtual hosts. Its user then expects it
/// to filter or redirect the entries. The import itself reports malformed files and entries.
pub(super) fn check_vhost(file: &[u8], vhost: String) -> anyhow::Result<String> {
    let Ok(text) = understudy_text::decode(file) else { return Ok(vhost) };
    let sections = understudy_definitions::members(&text).unwrap_or_default();
    let lists =
        IN_VHOSTS.iter().filter_map(|name| serde_json::from_str::<Vec<&RawValue>>(sections.get(*name)?.get()).ok());
    let mut other: Option<String> = None;
    for entry in lists.flatten().filter_map(|entry| serde_json::from_str::<Entry>(entry.get()).ok()) {
        let Some(named) = entry.vhost else { return Ok(vhost) };
        other = other.or((named != vhost).then_some(named));
    }
    let Some(other) = other else { return Ok(vhost) };
    bail!(
        "nothing was imported: the file would change virtual host '{}', because --vhost applies only to entries that name none; \
         omit --vhost to import the file as it is, or remove its \"vhost\" fields to import it into '{}'",
        escape(&other),
        escape(&vhost)
    )
}

/// The line to print if the import has deleted `guest`, the only object that it may delete.
pub(super) fn notice(changes: &[AdminChange], outcomes: &[AdminOutcome]) -> Option<&'static str> {
    let is_deletion = |(change, outcome): (&AdminChange, &AdminOutcome)| {
        matches!(change.change, Some(Change::DeleteUser(_))) && outcome.kind() == Kind::Changed
    };
    let text: &str =
        "deleted: the built-in user 'guest', which the imported users replace; clients can no longer log in with it";
    changes.iter().zip(outcomes).any(is_deletion).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_is_refused_only_if_it_applies_to_nothing_and_another_virtual_host_would_change() {
        for (file, is_refused) in [
            (r#"{"policies": [{"vhost": "prod"}]}"#, true),
            (
                r#"{"queues": [{"vhost": "staging"}, 7, {"vhost": 7}], "permissions": [{"vhost": "prod"}], "users": [{}]}"#,
                true,
            ),
            ("\u{feff}{\"bindings\": [{\"vhost\": \"prod\"}]}", true),
            (r#"{"queues": [{"vhost": "staging"}]}"#, false),
            (r#"{"queues": [{"vhost": "prod"}, {}]}"#, false),
            (r#"{"queues": 7}"#, false),
            ("{", false),
        ] {
            assert_eq!(check_vhost(file.as_bytes(), "staging".into()).is_err(), is_refused, "{file}");
        }
    }
}
