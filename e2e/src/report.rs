//! The summary table, with one row per scenario. Time goals are reported but not asserted, because a busy machine can
//! miss them without any defect. The tests themselves assert the safety properties.

use std::fs::OpenOptions;
use std::io::Write;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use k8s_openapi::jiff;
use understudy_crds::{BrokerClusterStatus, Timestamp};
use understudy_loadgen::Account;

/// Where rows are appended; `e2e/run` prints them at the end.
const FILE_VARIABLE: &str = "UNDERSTUDY_E2E_REPORT";

/// How long a client of the failover Service may be without confirms.
#[derive(Clone, Copy, Debug)]
pub enum Goal {
    KilledProcess,
    LostNode,
    /// A planned change of primary.
    Switchover,
    /// Without an operator, a backup waits for the Lease.
    None,
}

impl Goal {
    pub(crate) fn limit(self) -> Option<Duration> {
        match self {
            Self::KilledProcess => Some(Duration::from_secs(1)),
            Self::LostNode => Some(Duration::from_secs(4)),
            Self::Switchover => Some(Duration::from_secs(1)),
            Self::None => None,
        }
    }
}

/// The time of a failure, on the monotonic clock and on the wall clock, which the status uses.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    /// When the failure had certainly taken effect. Anything sent later is exposed to it.
    pub at: Instant,
    /// How much earlier it may have taken effect.
    pub(crate) lead: Duration,
    wall: SystemTime,
}

impl Failure {
    /// Call this right after injecting the failure.
    pub fn now() -> Self {
        Self { at: Instant::now(), lead: Duration::ZERO, wall: SystemTime::now() }
    }

    /// Injects the failure and takes the time before and after. `fail` itself is instantaneous, but a busy machine can
    /// preempt the test at any point.
    pub(crate) fn make(fail: impl FnOnce() -> Result<()>) -> Result<Self> {
        let (begun, wall) = (Instant::now(), SystemTime::now());
        fail()?;
        let at = Instant::now();
        Ok(Self { at, lead: at - begun, wall })
    }

    /// Milliseconds from the failure to a timestamp of the status, or `-`.
    fn until(&self, moment: Option<&Timestamp>) -> String {
        let moment = moment.and_then(|moment| moment.0.parse::<jiff::Timestamp>().ok());
        let failed = self.wall.duration_since(UNIX_EPOCH).ok().and_then(|since| i64::try_from(since.as_millis()).ok());
        match (moment, failed) {
            // An earlier timestamp belongs to another failover.
            (Some(moment), Some(failed)) if moment.as_millisecond() >= failed => {
                (moment.as_millisecond() - failed).to_string()
            }
            _ => "-".to_owned(),
        }
    }
}

pub struct Row<'a> {
    pub scenario: &'a str,
    pub failure: Failure,
    /// From the failure to the first confirm of a message sent after it.
    pub gap: Duration,
    pub goal: Goal,
}

impl Row<'_> {
    /// Appends the row. `status` must be from after the failover.
    ///
    /// # Errors
    /// If the report's file cannot be written.
    pub fn write(&self, account: &Account, status: &BrokerClusterStatus) -> Result<()> {
        let last = status.last_failover.as_ref();
        let noticed = self.failure.until(last.and_then(|last| last.noticed_at.as_ref()));
        let elected = self.failure.until(last.and_then(|last| last.elected_at.as_ref()));
        let serving = self.failure.until(last.and_then(|last| last.serving_at.as_ref()));
        let verdict = match self.goal.limit() {
            None => "-".to_owned(),
            Some(limit) if self.gap < limit => format!("met (< {} s)", limit.as_secs()),
            Some(limit) => format!("MISSED (< {} s)", limit.as_secs()),
        };
        let line = format!(
            "{:<42} {:>7} {:>7} {:>7} {:>7}  {:<14} {:>9} {:>5} {:>10} {:>11}\n",
            self.scenario,
            noticed,
            elected,
            serving,
            self.gap.as_millis(),
            verdict,
            account.confirmed,
            account.lost,
            account.duplicated,
            account.redelivered,
        );
        print!("{line}");
        let Some(path) = std::env::var_os(FILE_VARIABLE) else { return Ok(()) };
        let file = OpenOptions::new().append(true).create(true).open(&path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).with_context(|| format!("{path:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_timestamps_are_reported_relative_to_the_failure() {
        let failure = Failure { wall: UNIX_EPOCH + Duration::from_millis(1_000_500), ..Failure::now() };
        assert_eq!(failure.until(Some(&Timestamp::from_unix_ms(1_000_623))), "123");
        assert_eq!(failure.until(Some(&Timestamp::from_unix_ms(1_000_499))), "-");
        assert_eq!(failure.until(Some(&Timestamp("soon".into()))), "-");
        assert_eq!(failure.until(None), "-");
    }
}
