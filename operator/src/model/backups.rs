//! Judges the scheduled backups of a cluster or a group from their CronJob. Pure.

use chrono::DateTime;
use croner::parser::CronParser;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use understudy_crds::{BackupStatus, ClusterName, Condition, Timestamp};

use crate::model::names::Names;

/// The condition that is false while backups fail.
pub(crate) const BACKED_UP: &str = "ScheduledBackupSucceeded";
const FAILED: &str = "BackupFailed";
/// Seconds by which a backup may be late. With a frequent schedule, one backup can take longer than several periods.
const ALLOWANCE: i64 = 3600;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Backups {
    pub(crate) status: BackupStatus,
    /// When they count as overdue unless one succeeds, in seconds since 1970. `None` while they are suspended.
    pub(crate) overdue_at: Option<i64>,
}

impl Backups {
    pub(crate) fn of(cron_job: &CronJob) -> Self {
        let live = cron_job.status.clone().unwrap_or_default();
        let running = live.active.is_some_and(|jobs| !jobs.is_empty());
        let since = live.last_successful_time.as_ref().or(cron_job.metadata.creation_timestamp.as_ref());
        let spec = cron_job.spec.as_ref().filter(|spec| spec.suspend != Some(true));
        // A running backup has until the next one is due.
        let due =
            spec.zip(since).and_then(|(spec, since)| nth_run(&spec.schedule, since.0.as_second(), running.into()));
        let timestamp = |time: Time| Timestamp::from_unix_ms(time.0.as_millisecond());
        let status = BackupStatus {
            last_success_time: live.last_successful_time.map(timestamp),
            last_schedule_time: live.last_schedule_time.map(timestamp),
            running,
        };
        Self { status, overdue_at: due.map(|due| due.saturating_add(ALLOWANCE)) }
    }

    /// The reason and message of [`BACKED_UP`], if it is false. `before` is from the previous status of `owner`.
    pub(crate) fn problem(
        &self,
        owner: &ClusterName,
        before: Option<(&BackupStatus, &[Condition])>,
        unix_now: i64,
    ) -> Option<(&'static str, String)> {
        let (status, name) = (&self.status, Names::of(owner).backup());
        let success = status.last_success_time.as_ref();
        let unchanged = before.filter(|(before, _)| before.last_success_time.as_ref() == success);
        // A Job that had to wait for its predecessor was scheduled before that one succeeded.
        let was_running = unchanged.is_some_and(|(before, _)| before.running);
        // Timestamps have one format, so they sort as text.
        let unsuccessful =
            status.last_schedule_time.as_ref().filter(|at| was_running || success.is_none_or(|it| it.0 < at.0));
        if let Some(scheduled) = unsuccessful.filter(|_| !status.running) {
            let advice = format!("see the logs of CronJob {name}'s last Job");
            return Some((FAILED, format!("the backup that was scheduled for {scheduled} failed: {advice}")));
        }
        // The CronJob does not record a failure, so the previous condition does until the next success.
        let mut conditions = unchanged.into_iter().flat_map(|(_, conditions)| conditions);
        if let Some(failed) = conditions.find(|it| it.kind == BACKED_UP && it.reason == FAILED) {
            return Some((FAILED, failed.message.clone()));
        }
        self.overdue_at.filter(|at| unix_now >= *at)?;
        let since = success.map_or_else(|| "yet".to_owned(), |at| format!("since {at}"));
        let message = format!("no backup has succeeded {since}: see the events and the pods of CronJob {name}'s Jobs");
        Some(("BackupOverdue", message))
    }
}

/// The time of a run after `since`, counted from 0. `None` if the schedule has none or cannot be parsed.
fn nth_run(schedule: &str, since: i64, nth: usize) -> Option<i64> {
    // Kubernetes accepts steps without a range, such as `5/15`.
    let cron = CronParser::builder().sloppy_ranges(true).build().parse(schedule).ok()?;
    let run = cron.iter_after(DateTime::from_timestamp(since, 0)?.naive_utc()).nth(nth)?;
    Some(run.and_utc().timestamp())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use understudy_crds::ConditionStatus;

    use super::*;

    const HOUR: i64 = 3600;

    fn at(hour: i64) -> String {
        k8s_openapi::jiff::Timestamp::from_second(hour * HOUR).unwrap().to_string()
    }

    fn backups(spec: Value, success: Option<i64>, scheduled: Option<i64>, running: bool) -> Backups {
        let active = Vec::from_iter(running.then(|| json!({"name": "job"})));
        let status =
            json!({"lastSuccessfulTime": success.map(at), "lastScheduleTime": scheduled.map(at), "active": active});
        let cron_job = json!({"metadata": {"creationTimestamp": at(1)}, "spec": spec, "status": status});
        Backups::of(&serde_json::from_value(cron_job).unwrap())
    }

    fn every(schedule: &str) -> Value {
        json!({"schedule": schedule, "jobTemplate": {}})
    }

    fn reason(backups: &Backups, before: Option<&Backups>, hour: i64) -> Option<&'static str> {
        let owner = ClusterName::parse("orders").unwrap();
        let condition = |(reason, message): (&str, String)| Condition {
            kind: BACKED_UP.into(),
            status: ConditionStatus::False,
            reason: reason.into(),
            message,
            last_transition_time: Timestamp::from_unix_ms(0),
            observed_generation: None,
        };
        let conditions = Vec::from_iter(before.and_then(|it| it.problem(&owner, None, 0)).map(condition));
        let before = before.map(|before| (&before.status, conditions.as_slice()));
        backups.problem(&owner, before, hour * HOUR).map(|(reason, _)| reason)
    }

    #[test]
    fn a_failure_is_reported_until_a_backup_succeeds() {
        let daily = |success, scheduled, running| backups(every("@daily"), success, Some(scheduled), running);
        let failed = daily(Some(25), 48, false);
        assert_eq!(reason(&daily(Some(25), 48, true), Some(&daily(Some(25), 24, false)), 49), None);
        assert_eq!(reason(&failed, None, 49), Some(FAILED));
        assert_eq!(reason(&daily(None, 24, false), None, 25), Some(FAILED));
        assert_eq!(reason(&daily(Some(25), 72, true), Some(&failed), 72), Some(FAILED), "a later Job runs");
        assert_eq!(reason(&daily(Some(73), 72, false), Some(&failed), 73), None);
        assert_eq!(reason(&daily(Some(73), 96, true), Some(&failed), 96), None, "the success was not observed");
    }

    #[test]
    fn the_failure_of_a_job_that_started_late_is_reported() {
        let late = |running| backups(every("@daily"), Some(49), Some(48), running);
        assert_eq!(reason(&late(false), Some(&late(true)), 50), Some(FAILED));
        assert_eq!(reason(&late(false), Some(&backups(every("@daily"), Some(1), Some(24), true)), 50), None);
    }

    /// With `Forbid`, the next Job starts as soon as a hung one reaches its deadline.
    #[test]
    fn jobs_that_hang_one_after_the_other_are_overdue() {
        let hung = backups(every("0 */6 * * *"), Some(7), Some(12), true);
        assert_eq!([18, 19].map(|hour| reason(&hung, None, hour)), [None, Some("BackupOverdue")]);
    }

    #[test]
    fn a_backup_that_never_starts_is_overdue_unless_it_is_suspended() {
        let idle = backups(every("0 3 * * *"), None, None, false);
        assert_eq!([3, 4].map(|hour| reason(&idle, None, hour)), [None, Some("BackupOverdue")]);
        let mut suspended = every("0 3 * * *");
        suspended["suspend"] = true.into();
        assert_eq!(reason(&backups(suspended, None, None, false), None, 1_000), None);
    }

    /// The first day of 1970 was a Thursday.
    #[test]
    fn schedules_are_read_as_kubernetes_reads_them() {
        for (schedule, expected) in [
            ("@midnight", Some(24 * HOUR)),
            ("@weekly", Some(3 * 24 * HOUR)),
            ("5/15 * * * *", Some(300)),
            ("0 2 ? * fri-sat", Some(26 * HOUR)),
            ("0 0 20 * 5", Some(24 * HOUR)),
            ("0 0 30 2 *", None),
            ("a b c d e", None),
        ] {
            assert_eq!(nth_run(schedule, 0, 0), expected, "{schedule}");
        }
    }
}
