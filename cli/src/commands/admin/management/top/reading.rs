//! The last answer to a polled request, and whether it is still current.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::commands::admin::management::format::age;

/// An answer may be this late before the previous one counts as stale.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The result of one request.
pub(super) struct Update {
    pub(super) path: String,
    pub(super) outcome: Result<Value, String>,
    /// The pause before the next request.
    pub(super) next_in: Duration,
}

#[derive(Default)]
pub(super) struct Reading {
    value: Value,
    /// When the value arrived, and for how long it is current.
    received: Option<(Instant, Duration)>,
    error: Option<String>,
}

impl Reading {
    /// `null` until the first answer. An error keeps the previous value.
    pub(super) fn value(&self) -> &Value {
        &self.value
    }

    pub(super) fn handle_update(&mut self, update: Update, now: Instant) {
        match update.outcome {
            Ok(value) => *self = Self { value, received: Some((now, update.next_in + GRACE_PERIOD)), error: None },
            Err(error) => self.error = Some(error),
        }
    }

    /// Why the value is not current, if it is not.
    pub(super) fn caveat(&self, now: Instant) -> Option<String> {
        let Some((at, lifetime)) = self.received else {
            return Some(self.error.as_ref().map_or_else(|| "loading".into(), |error| format!("NO DATA: {error}")));
        };
        let elapsed: Duration = now.duration_since(at);
        let cause: &str = self.error.as_deref().or((elapsed > lifetime).then_some("waiting for an answer"))?;
        Some(format!("STALE, {} old: {cause}", age(&elapsed.as_secs().into())))
    }
}
