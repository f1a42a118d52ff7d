//! Prepares changes to runtime parameters for the core, and redacts stored values.

use serde_json::Value;
use understudy_core::{AdminCommand, is_internal_component};
use understudy_definitions::links::{self, Reach};
use understudy_link_plan::value_of;
use understudy_proto as wire;
use understudy_record::{LogId, ParameterSpec, ShortStr};

/// A placeholder owner, which marks a change that resumes a parameter's links. [`complete`] replaces it.
pub(super) const RESUME: LogId = LogId(1);

/// The same for a change whose links must not begin to reach another broker.
pub(super) const STOP: LogId = LogId(2);

/// Validates the value, restores redacted passwords from `stored`, and sets the owner. `log` is this cluster's log ID.
/// `group_version` is its cluster version if it is in a group, where the core accepts a quota at any version.
pub(super) fn complete(
    command: &mut AdminCommand,
    stored: &[(ShortStr, ParameterSpec)],
    log: LogId,
) -> Result<(), String> {
    let AdminCommand::SetParameter { vhost, parameter } = command else { return Ok(()) };
    if is_internal_component(&parameter.component) {
        return Err(format!("component '{}' is reserved for the broker", parameter.component));
    }
    if parameter.value.is_empty() {
        return Ok(());
    }
    if parameter.is_quota() {
        // The core validates it.
        (parameter.owner, parameter.origin) = (log, log);
        return Ok(());
    }
    let mut value: Value = serde_json::from_str(&parameter.value).map_err(|_| "the value is not JSON")?;
    let is_same = |of: &ShortStr, it: &ParameterSpec| {
        of == vhost && it.component == parameter.component && it.name == parameter.name
    };
    let stored = stored.iter().find(|(of, it)| is_same(of, it)).map(|(_, it)| it);
    let component: String = parameter.component.to_string();
    let reach = |it: &ParameterSpec| Reach::of(&component, &it.value);
    let owner: LogId = match parameter.owner {
        RESUME => log,
        // The links of another log do not run.
        STOP if stored.and_then(reach) != reach(parameter) => LogId(!log.0),
        // Keep the stored owner, so that importing the same definitions does not start the links of a restored copy.
        _ => stored.map_or(log, |it| it.owner),
    };
    (parameter.owner, parameter.origin) = (owner, log);
    links::check(&component, &value)?;
    links::restore_passwords(&mut value, stored.map(value_of).unwrap_or_default())?;
    // A loop that an earlier release has stored must not fail a repeated import, or the resumption of all links.
    if stored.is_none_or(|it| value_of(it) != value) {
        links::refuse_loop(&component, &vhost.to_text(), &value)?;
    }
    parameter.value = value.to_string();
    Ok(())
}

/// Describes the parts of a parameter that have no effect.
pub(super) fn warning(parameter: &ParameterSpec) -> String {
    links::check(&parameter.component.to_text(), &value_of(parameter)).unwrap_or_default().join("; ")
}

pub(super) fn to_wire((vhost, parameter): (ShortStr, ParameterSpec)) -> wire::Parameter {
    let mut value = value_of(&parameter);
    links::redact(&mut value);
    let [vhost, component, name] = [vhost, parameter.component, parameter.name].map(|it| it.to_text().into_owned());
    wire::Parameter { vhost, component, name, value: value.to_string(), resume: false }
}
