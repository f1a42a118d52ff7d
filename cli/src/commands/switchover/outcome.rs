//! The result of `switchover` or `force`, as text and as JSON.

use std::process::ExitCode;
use std::time::Duration;

use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outcome {
    pub(super) primary: String,
    pub(super) epoch: Option<u64>,
    /// False if the replica was already the primary, or a concurrent request moved the role.
    pub(super) moved: bool,
    /// The time from the request until the new primary sends confirms.
    pub(super) gap_ms: Option<u64>,
    pub(super) message: String,
}

impl Outcome {
    pub(super) fn print(&self, json: bool) -> anyhow::Result<ExitCode> {
        if json {
            crate::output::print_line(serde_json::to_string_pretty(self)?)?;
        } else {
            crate::output::print_line(understudy_text::escape(&self.message))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    pub(super) fn already(primary: &str, epoch: Option<u64>) -> Self {
        let of_epoch = epoch.map(|epoch| format!(" of epoch {epoch}")).unwrap_or_default();
        let message = format!("{primary} is already the primary{of_epoch}");
        Self { primary: primary.into(), epoch, moved: false, gap_ms: None, message }
    }

    pub(super) fn moved(primary: &str, epoch: u64, from: &str, gap: Duration) -> Self {
        let gap_ms = u64::try_from(gap.as_millis()).unwrap_or(u64::MAX);
        let message = format!(
            "{primary} is the primary of epoch {epoch}; it took over from {from}, and publishers waited at most \
             {gap_ms} ms"
        );
        Self { primary: primary.into(), epoch: Some(epoch), moved: true, gap_ms: Some(gap_ms), message }
    }

    /// The gap is unknown, because the outage began before the request.
    pub(super) fn forced(primary: &str, epoch: u64) -> Self {
        let message = format!("{primary} is the primary of epoch {epoch} after a forced election");
        Self { primary: primary.into(), epoch: Some(epoch), moved: true, gap_ms: None, message }
    }
}
