//! Finds what the alerts in `manifests/monitoring` find, so that the console and the command line need no Prometheus.
//!
//! Every replica checks its own process (`process`), and the primary also its cluster (`cluster`) and its queues (`queues`).
//! The operator reports what only Kubernetes knows (`operator`). Requests read the last results. Nothing here is stored on
//! disk or affects a decision.

mod cluster;
mod monitor;
mod operator;
mod process;
mod queues;
mod reasons;
mod summary;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::monitor::Monitor;
pub(crate) use self::queues::QueueWatch;
pub(crate) use self::reasons::{Reason, unchecked};
use crate::state::access::User;

/// More would not be read, and the list is polled.
const MAX_PROBLEMS: usize = 100;

/// Another broker chooses the length of a link's error.
const MAX_CAUSE_CHARS: usize = 1000;

/// Replicas exchange it as JSON, so fields may be added but not changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    is_critical: bool,
    reason: String,
    /// A sentence without its full stop.
    message: String,
    /// Only monitors see it, because it may name anything in any virtual host.
    cause: Option<String>,
    remedy: String,
    object: Option<Object>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Object {
    kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    vhost: Option<String>,
    name: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Findings {
    pub(crate) problems: Vec<Problem>,
    /// A sentence for each check that has no current result.
    pub(crate) incomplete: Vec<String>,
    /// A sentence for each check that is impossible.
    pub(crate) unchecked: Vec<String>,
}

impl Problem {
    pub(crate) fn about(self, kind: &str, name: &str) -> Self {
        Self { object: Some(Object { kind: kind.into(), vhost: None, name: name.into() }), ..self }
    }

    /// Hides the problem from users who do not see the virtual host.
    pub(crate) fn in_vhost(self, kind: &str, vhost: &str, name: &str) -> Self {
        Self { object: Some(Object { kind: kind.into(), vhost: Some(vhost.into()), name: name.into() }), ..self }
    }

    pub(crate) fn caused_by(self, cause: Option<&str>) -> Self {
        Self { cause: cause.map(|text| text.trim_end_matches('.').chars().take(MAX_CAUSE_CHARS).collect()), ..self }
    }

    /// `None` if the user may not see it.
    pub(crate) fn to_json(&self, user: &User) -> Option<Value> {
        let Self { is_critical, reason, message, cause, remedy, object } = self;
        if object.as_ref().and_then(|it| it.vhost.as_ref()).is_some_and(|vhost| !user.sees(vhost.as_bytes())) {
            return None;
        }
        let message: String = match cause.as_ref().filter(|_| user.is_monitor()) {
            Some(cause) => format!("{message}: {cause}."),
            None => format!("{message}."),
        };
        let severity: &str = if *is_critical { "critical" } else { "warning" };
        let mut problem: Value = json!({"severity": severity, "reason": reason, "message": message, "remedy": remedy});
        object.iter().for_each(|object| problem["object"] = json!(object));
        Some(problem)
    }
}

impl Findings {
    pub(crate) fn add(&mut self, other: Self) {
        self.problems.extend(other.problems);
        self.incomplete.extend(other.incomplete);
        self.unchecked.extend(other.unchecked);
    }
}

/// Puts the critical problems first, and limits their number.
pub(crate) fn rank(problems: &mut Vec<Value>, user: &User) {
    problems.sort_by_key(|problem| problem["severity"] != "critical");
    if problems.len() > MAX_PROBLEMS {
        let omitted: usize = problems.drain(MAX_PROBLEMS - 1..).count();
        problems.extend(Reason::MoreProblems.with(format!("{omitted} more problems are not listed")).to_json(user));
    }
}

/// Such as `3 hours`, rounded down.
fn span(seconds: u64) -> String {
    let units: [(u64, &str); 3] = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "seconds"));
    format!("{} {unit}", seconds / size)
}

#[cfg(test)]
fn reasons_of(problems: &[Problem]) -> Vec<&str> {
    problems.iter().map(|problem| problem.reason.as_str()).collect()
}
