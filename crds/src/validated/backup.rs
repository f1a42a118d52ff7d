//! Checks `spec.backup` and `spec.restore`.

use super::{InvalidCluster, clients, labels, pods};
use crate::spec::{Backup, BrokerClusterSpec, ObjectStoreAccess, Restore};

const MAX_KEEP: u64 = 10_000;
const SCHEDULE_MACROS: [&str; 7] = ["@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"];

/// The destination of the result ends with a slash.
pub(crate) fn parse_backup(given: &Backup) -> Result<Backup, InvalidCluster> {
    // The API server checks the fields themselves when the CronJob is applied.
    let schedule = given.schedule.trim();
    if !SCHEDULE_MACROS.contains(&schedule) && (schedule.split_whitespace().count() != 5 || schedule.contains('=')) {
        let remedy = "use five cron fields in UTC, such as \"0 3 * * *\", or a macro such as @daily";
        return Err(InvalidCluster::value("spec.backup.schedule", schedule, remedy));
    }
    check_url("spec.backup.destination", &given.destination)?;
    if let Some(keep) = given.keep {
        let field = "spec.backup.keep";
        let invalid = |_| InvalidCluster::Range { field, value: keep.to_string(), least: 1, most: MAX_KEEP };
        clients::in_range(field, u64::try_from(keep).map_err(invalid)?, 1, MAX_KEEP)?;
    }
    check_access("spec.backup.access", &given.access)?;
    let destination = format!("{}/", given.destination.trim_end_matches('/'));
    Ok(Backup { schedule: schedule.to_owned(), destination, ..given.clone() })
}

pub(super) fn parse_restore(spec: &BrokerClusterSpec) -> Result<Option<Restore>, InvalidCluster> {
    let Some(given) = &spec.restore else { return Ok(None) };
    if spec.replica_of.is_some() {
        let remedy = "a standby gets its data from its source: remove spec.restore or spec.replicaOf";
        return Err(InvalidCluster::Field { field: "spec.restore", remedy });
    }
    check_restore(given).map(|()| Some(given.clone()))
}

pub(crate) fn check_restore(given: &Restore) -> Result<(), InvalidCluster> {
    check_url("spec.restore.source", &given.source)?;
    check_access("spec.restore.access", &given.access)
}

fn check_url(field: &'static str, url: &str) -> Result<(), InvalidCluster> {
    let is_valid = ["s3://", "gs://", "az://"].iter().find_map(|scheme| url.strip_prefix(scheme)).is_some_and(|rest| {
        let mut segments = rest.strip_suffix('/').unwrap_or(rest).split('/');
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        segments.next().is_some_and(|bucket| !bucket.is_empty() && bucket.bytes().all(is_plain))
            && segments.all(|segment| !["", ".", ".."].contains(&segment))
            && !rest.contains(|c: char| c.is_control() || c == '?' || c == '#')
    });
    let remedy = "use s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH, and put the endpoint and the \
                  credentials in a Secret";
    if is_valid { Ok(()) } else { Err(InvalidCluster::Field { field, remedy }) }
}

fn check_access(field: &str, access: &ObjectStoreAccess) -> Result<(), InvalidCluster> {
    for (key, name) in [
        ("credentialsSecretName", &access.credentials_secret_name),
        ("serviceAccountName", &access.service_account_name),
        ("caSecretName", &access.ca_secret_name),
    ] {
        name.iter().try_for_each(|name| labels::check_object_name(&format!("{field}.{key}"), name))?;
    }
    pods::check_job_template(&access.pod_template).map_err(|error| {
        InvalidCluster::JobField(error.to_string().replace("spec.podTemplate", &format!("{field}.podTemplate")))
    })
}
