//! What a standby knows beyond an ordinary backup: how current its copy is, and whether it can be promoted.

use std::time::Duration;

use understudy_record::{LogId, Position};
use understudy_replication::{Backup, History, Lag, is_temporary_refusal};

/// With the default timeouts, the source reports the lag every 400 ms.
const REPORT_OVERDUE: Duration = Duration::from_secs(1);

/// Without a report for this long, the standby is receiving a new snapshot or is about to reconnect.
const REPORT_LOST: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbyStatus {
    /// The end of its complete log, which a promotion would keep. `None` until the first snapshot is complete.
    pub complete: Option<Position>,
    /// Its lag as the source last reported it, and the time since that report. `None` if this process has had none.
    pub lag: Option<(Lag, Duration)>,
    pub is_promoted: bool,
    /// Why it does not follow, if it does not.
    pub problem: Option<String>,
}

impl StandbyStatus {
    /// It has a complete copy, and its source has just reported its lag.
    pub fn is_following(&self) -> bool {
        !self.is_promoted && self.problem.is_none() && self.lag.is_some_and(|(_, since)| since < REPORT_LOST)
    }

    /// An upper bound of the lag's age: a report that is overdue no longer shows that the standby is current.
    pub fn lag_age(&self) -> Option<Duration> {
        let (lag, since) = self.lag?;
        Some(if self.problem.is_some() || since >= REPORT_OVERDUE { lag.age + since } else { lag.age })
    }
}

#[derive(Default)]
pub(crate) struct Standby {
    /// The complete log, which stays on the disk while a new snapshot is received.
    complete: Option<History>,
    lag: Option<(Lag, Duration)>,
    is_promoted: bool,
    problem: Option<String>,
    /// The current connection was refused, which says more than its end.
    is_refused: bool,
}

impl Standby {
    pub(crate) fn is_promoted(&self) -> bool {
        self.is_promoted
    }

    /// The ID of the source's log, once this standby is promoted and has no role with a log.
    pub(crate) fn promoted_log_id(&self) -> Option<LogId> {
        self.complete.as_ref().filter(|_| self.is_promoted)?.log_id()
    }

    pub(crate) fn status(&self, now: Duration) -> StandbyStatus {
        StandbyStatus {
            complete: self.complete.as_ref().map(History::last),
            lag: self.lag.map(|(lag, at)| (lag, now.saturating_sub(at))),
            is_promoted: self.is_promoted,
            problem: self.problem.clone(),
        }
    }

    /// Call it after every change of the backup.
    pub(crate) fn note_log(&mut self, backup: &Backup) {
        let history = backup.history();
        if backup.is_clean() && self.complete.as_ref().is_none_or(|known| known.last() != history.last()) {
            self.complete = (history.last() != Position::default()).then(|| history.clone());
        }
    }

    /// The log was read again, and may have turned out to be damaged.
    pub(crate) fn forget_log(&mut self) {
        self.complete = None;
    }

    pub(crate) fn note_lag(&mut self, now: Duration, lag: Lag) {
        self.lag = Some((lag, now));
    }

    pub(crate) fn note_welcome(&mut self) {
        (self.problem, self.is_refused) = (None, false);
    }

    pub(crate) fn note_refusal(&mut self, reason: &str) {
        let problem = format!("the source refuses this standby: {reason}");
        match self.problem.as_ref() == Some(&problem) {
            true => {}
            false if is_temporary_refusal(reason) => tracing::warn!("{problem}"),
            false => tracing::error!("{problem}"),
        }
        (self.problem, self.is_refused) = (Some(problem), true);
    }

    pub(crate) fn note_closed(&mut self, reason: &str) {
        if !std::mem::take(&mut self.is_refused) {
            self.problem = Some(format!("no connection to the source: {reason}"));
        }
    }

    /// Records the promotion. Returns `false` instead if the complete log lacks `required`, or the source is no longer sealed.
    pub(crate) fn promote(&mut self, required: Option<(LogId, Position)>, is_sealed: bool) -> Result<bool, String> {
        let Some(complete) = &self.complete else {
            return Err(
                "the standby has no complete copy: its first snapshot is unfinished, or its log is damaged".into()
            );
        };
        if let Some((log_id, position)) = required.filter(|_| !self.is_promoted) {
            if complete.log_id() != Some(log_id) {
                return Err("the standby holds the log of another cluster".into());
            }
            if complete.position_at(position.index) != position || !is_sealed {
                return Ok(false);
            }
        }
        (self.is_promoted, self.problem) = (true, None);
        Ok(true)
    }
}
