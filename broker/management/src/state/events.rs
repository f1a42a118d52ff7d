//! Recent changes of primary and backup files. Replicas copy them from each other, so they last while any replica runs.

use std::cmp::Reverse;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use understudy_node::TermStart;

use crate::state::clock::unix_millis;
use crate::state::host::Failover;

/// The name under which a backup file follows the primary.
pub const BACKUP_OBSERVER: &str = "backup-file";

/// Of each kind.
const KEPT: usize = 20;

#[derive(Default)]
pub struct EventLog(Mutex<Events>);

/// Newest first. Replicas exchange this as JSON, so fields may be added but not changed.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Events {
    failovers: Vec<Change>,
    backups: Vec<Backup>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Change {
    epoch: u64,
    primary: String,
    /// Empty if it is unknown.
    previous: String,
    /// The earliest time at which a replica saw it, in Unix milliseconds.
    at: u64,
    reason: Option<String>,
    message: Option<String>,
    duration_ms: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Backup {
    id: u32,
    user: String,
    started_at: u64,
    duration_ms: Option<u64>,
    bytes: u64,
    outcome: Outcome,
    error: Option<String>,
}

/// Of two records of one backup, that with the earlier variant is better informed.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    /// The broker does not learn whether the caller has stored it.
    Sent,
    Failed,
    Running,
    /// It was running when its sender last reported.
    #[default]
    #[serde(other)]
    Unknown,
}

impl EventLog {
    /// `id` is random.
    pub fn begin_backup(&self, id: u32, user: &str) {
        let (user, started_at): (String, u64) = (user.chars().take(255).collect(), unix_millis());
        let backup: Backup = Backup { id, user, started_at, outcome: Outcome::Running, ..Backup::default() };
        self.merge(Events { backups: vec![backup], ..Events::default() });
    }

    pub fn add_backup_bytes(&self, id: u32, bytes: usize) {
        self.lock().backups.iter_mut().filter(|it| it.id == id).for_each(|it| it.bytes += bytes as u64);
    }

    pub fn end_backup(&self, id: u32, error: Option<&str>) {
        if let Some(backup) = self.lock().backups.iter_mut().find(|it| it.id == id) {
            backup.duration_ms = unix_millis().checked_sub(backup.started_at);
            backup.outcome = if error.is_some() { Outcome::Failed } else { Outcome::Sent };
            backup.error = error.map(str::to_owned);
        }
    }

    /// Returns all events.
    pub(crate) fn merge(&self, other: Events) -> Events {
        let mut all: MutexGuard<'_, Events> = self.lock();
        all.failovers.extend(other.failovers);
        // Only the Lease shows a reason, and it also shows a previous primary that no backup has followed.
        all.failovers.sort_by_key(|it| (Reverse(it.epoch), it.reason.is_none(), it.previous.is_empty()));
        all.failovers.dedup_by(|other, kept| {
            if other.epoch == kept.epoch {
                (kept.at, kept.duration_ms) = (kept.at.min(other.at), kept.duration_ms.or(other.duration_ms));
            }
            other.epoch == kept.epoch
        });
        all.failovers.truncate(KEPT);
        all.backups.extend(other.backups);
        all.backups.sort_by_key(|it| (Reverse(it.started_at), it.id, it.outcome, Reverse(it.bytes)));
        all.backups.dedup_by_key(|it| it.id);
        all.backups.truncate(KEPT);
        all.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Events> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Events {
    pub(crate) fn of_terms(terms: Vec<TermStart>) -> Self {
        let change = |term: TermStart| Change {
            epoch: term.epoch.0,
            primary: term.primary.to_string(),
            previous: term.previous.map(|name| name.to_string()).unwrap_or_default(),
            at: term.wall_ms,
            reason: term.cause.map(|cause| cause.name().to_owned()),
            message: term.cause.map(|cause| cause.explanation().to_owned()),
            duration_ms: term.duration.map(|duration| duration.as_millis() as u64),
        };
        Self { failovers: terms.into_iter().map(change).collect(), backups: Vec::new() }
    }

    /// From the form that earlier releases report too.
    pub(crate) fn of_failovers(failovers: impl Iterator<Item = Failover>) -> Self {
        let change =
            |Failover { epoch, primary, previous, at }| Change { epoch, primary, previous, at, ..Change::default() };
        Self { failovers: failovers.map(change).collect(), backups: Vec::new() }
    }

    /// Only its sender knows that a backup is still running.
    pub(crate) fn of_peer(mut self) -> Self {
        self.backups
            .iter_mut()
            .filter(|it| it.outcome == Outcome::Running)
            .for_each(|it| it.outcome = Outcome::Unknown);
        self
    }

    pub(crate) fn failovers(&self) -> &[Change] {
        &self.failovers
    }

    pub(crate) fn failovers_since(&self, unix_ms: u64) -> usize {
        self.failovers.iter().filter(|it| it.at >= unix_ms).count()
    }

    pub(crate) fn backups(&self) -> &[Backup] {
        &self.backups
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_copy_of_a_running_backup_has_no_outcome_until_its_sender_reports_one() {
        let (sender, other) = (EventLog::default(), EventLog::default());
        let copy = |from: &EventLog, to: &EventLog| {
            json!(Vec::from_iter(to.merge(from.lock().clone().of_peer()).backups.iter().map(|it| it.outcome)))
        };
        sender.begin_backup(7, "anna");
        assert_eq!([copy(&sender, &other), copy(&other, &sender)], [json!(["unknown"]), json!(["running"])]);
        sender.end_backup(7, Some("the caller has disconnected"));
        assert_eq!([copy(&other, &sender), copy(&sender, &other)], [json!(["failed"]), json!(["failed"])]);
    }
}
