//! The outcome of a reconciliation as kstatus conditions, and the delay until the next one. No I/O.

use std::time::Duration;

use k8s_openapi::jiff;
use understudy_crds::topology::TopologyStatus;
use understudy_crds::{Condition, ConditionStatus, Timestamp};

/// Interval of the check for drift, and the longest delay for a stalled resource.
pub(super) const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
pub(super) const MIN_RETRY: Duration = Duration::from_secs(1);
/// The longest delay for a resource that waits for its cluster or another object.
const MAX_RETRY: Duration = Duration::from_secs(15);
/// An event's note may have 1,024 bytes.
const MAX_MESSAGE_BYTES: usize = 1_000;

/// Why a resource is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Applying,
    ClusterNotFound,
    ClusterUnavailable,
    DependencyMissing,
    KubernetesError,
    InvalidSpec,
    NamespaceNotAllowed,
    VhostNotAllowed,
    Conflict,
    PropertiesDiffer,
    Refused,
    /// The cached resource is out of date. Never written to a status.
    Outdated,
}

impl Reason {
    pub(super) fn with(self, message: impl AsRef<str>) -> Problem {
        Problem { reason: self, message: printable(message.as_ref()) }
    }

    fn needs_administrator(self) -> bool {
        matches!(
            self,
            Self::InvalidSpec
                | Self::NamespaceNotAllowed
                | Self::VhostNotAllowed
                | Self::Conflict
                | Self::PropertiesDiffer
                | Self::Refused
        )
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Applying | Self::Outdated => "Applying",
            Self::ClusterNotFound => "ClusterNotFound",
            Self::ClusterUnavailable => "ClusterUnavailable",
            Self::DependencyMissing => "DependencyMissing",
            Self::KubernetesError => "KubernetesError",
            Self::InvalidSpec => "InvalidSpec",
            Self::NamespaceNotAllowed => "NamespaceNotAllowed",
            Self::VhostNotAllowed => "VhostNotAllowed",
            Self::Conflict => "Conflict",
            Self::PropertiesDiffer => "PropertiesDiffer",
            Self::Refused => "Refused",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    reason: Reason,
    message: String,
}

impl Problem {
    pub(super) fn reason(&self) -> Reason {
        self.reason
    }

    pub(super) fn message(&self) -> &str {
        &self.message
    }

    /// A request got no usable answer, so nothing is known about the object.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self.reason, Reason::ClusterUnavailable | Reason::KubernetesError | Reason::Outdated)
    }
}

/// Escapes and shortens text for a condition, an event or the log.
pub(crate) fn printable(text: &str) -> String {
    let escaped = understudy_text::escape(text);
    escaped[..escaped.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned()
}

pub(super) fn is_ready(status: &TopologyStatus, generation: Option<i64>) -> bool {
    status.observed_generation == generation && holds(status, "Ready")
}

/// Reads `Ready` without decoding the status, for a scan of all resources.
pub(super) fn shows_ready(status: &serde_json::Value) -> bool {
    status["conditions"].as_array().into_iter().flatten().any(|it| it["type"] == "Ready" && it["status"] == "True")
}

pub(super) fn is_stalled(status: &TopologyStatus) -> bool {
    holds(status, "Stalled")
}

fn holds(status: &TopologyStatus, kind: &str) -> bool {
    status.conditions.iter().any(|condition| condition.kind == kind && condition.status == ConditionStatus::True)
}

/// `status` with the conditions for `problem`. It equals `status` if nothing has changed.
pub(super) fn with_conditions(
    mut status: TopologyStatus,
    generation: Option<i64>,
    problem: Option<&Problem>,
    now: jiff::Timestamp,
) -> TopologyStatus {
    let (reason, message) = match problem {
        Some(problem) => (problem.reason.as_str(), problem.message()),
        None => ("InSync", "the object in the broker matches the spec"),
    };
    let condition = |kind: &str, value| {
        // `Reconciling` and `Stalled` start again with each reason, and so does the backoff.
        let continues =
            |old: &&Condition| old.kind == kind && old.status == value && (kind == "Ready" || old.reason == reason);
        let since = status.conditions.iter().find(continues).map(|old| old.last_transition_time.clone());
        Condition {
            kind: kind.to_owned(),
            status: value,
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_transition_time: since.unwrap_or_else(|| Timestamp::from_unix_ms(now.as_millisecond())),
            observed_generation: generation,
        }
    };
    status.conditions = match problem {
        None => vec![condition("Ready", ConditionStatus::True)],
        Some(problem) => {
            let kind = if problem.reason.needs_administrator() { "Stalled" } else { "Reconciling" };
            vec![condition("Ready", ConditionStatus::False), condition(kind, ConditionStatus::True)]
        }
    };
    status.observed_generation = generation;
    status
}

/// The delay after a failed attempt: a quarter of the time for which the status has been as it is.
pub(super) fn retry_delay(status: &TopologyStatus, now: jiff::Timestamp) -> Duration {
    let since = status.conditions.last().and_then(|condition| condition.last_transition_time.0.parse().ok());
    let lasted = since.map_or(Duration::MAX, |since| elapsed(since, now));
    (lasted / 4).clamp(MIN_RETRY, if is_stalled(status) { RESYNC_INTERVAL } else { MAX_RETRY })
}

pub(super) fn elapsed(since: jiff::Timestamp, now: jiff::Timestamp) -> Duration {
    now.duration_since(since).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> jiff::Timestamp {
        jiff::Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn the_delay_grows_and_starts_again_with_a_new_reason() {
        let after =
            |status, reason: Reason, second| with_conditions(status, Some(1), Some(&reason.with("m")), at(second));
        let waiting = after(TopologyStatus::default(), Reason::ClusterNotFound, 100);
        assert_eq!(after(waiting.clone(), Reason::ClusterNotFound, 900), waiting);
        assert_eq!([0, 100, 120, 900].map(|second| retry_delay(&waiting, at(second)).as_secs()), [1, 1, 5, 15]);
        let stalled = after(waiting.clone(), Reason::Conflict, 900);
        assert_eq!(stalled.conditions[0].last_transition_time, waiting.conditions[0].last_transition_time);
        assert_eq!([900, 9_000].map(|second| retry_delay(&stalled, at(second)).as_secs()), [1, 60]);
    }

    #[test]
    fn messages_are_escaped_and_bounded() {
        assert_eq!(Reason::Refused.with("a\n\u{1b}[2J").message(), "a\\n\\u{1b}[2J");
        assert_eq!(printable(&"€".repeat(400)).len(), 999);
    }
}
