//! The replicas, with their roles, lag, problems and failovers.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use serde_json::{Value, json};
use understudy_node::{NodeStatus, RoleStatus};
use understudy_record::ReplicaName;

use crate::call::Call;
use crate::error::{ApiError, Result};
use crate::host::{Failover, NodeReport};
use crate::response::{self, Response};
use crate::sets::Members;

const MAX_FAILOVERS: usize = 20;

/// By replica name. `None` for a replica that does not answer.
pub(super) type Reports = BTreeMap<String, Option<NodeReport>>;

pub(super) async fn get(call: Call) -> Result<Response> {
    let mut reports = reports(&call).await;
    if !call.user().is_monitor() {
        // It may name a queue of any virtual host.
        reports.values_mut().flatten().for_each(|report| report.obstacle = None);
    }
    let (status, shared) = (call.primary().status(), call.primary().shared());
    let RoleStatus::Primary { since, .. } = &status.role else { return Err(ApiError::primary_changed()) };
    let slow = shared.slow_backups();
    let replicas: Vec<_> =
        reports.iter().map(|(name, report)| replica(name, report.as_ref(), &status, &slow)).collect();
    let mut problems: Vec<Value> = problems(&status, &reports, &replicas, shared.retained_letters());
    problems.extend(super::transactions::problem(&call).await?);
    let mut cluster = json!({
        "name": call.api().settings().cluster,
        "primary": status.me.name.as_str(),
        "epoch": status.epoch.0,
        "cluster_version": status.cluster_version.0,
        "min_in_sync": status.settings.as_ref().map(|settings| settings.min_in_sync),
        "primary_for_ms": call.api().host().own_report().uptime_ms.saturating_sub(since.as_millis() as u64),
        "problems": problems,
        "replicas": replicas,
        "observers": observers(&call),
        "failovers": failovers(&reports),
    });
    if let Some(Members { group, own, .. }) = call.members() {
        (cluster["group"], cluster["set"]) = (group.as_str().into(), own.as_str().into());
    }
    Ok(response::json(&cluster))
}

pub(super) async fn switch_over(call: Call) -> Result<Response> {
    let to = call.fields()?.optional_text("to")?;
    let (epoch, primary) = call.api().host().switch_over(call.primary().status().epoch, to).await?;
    Ok(response::json(&json!({"epoch": epoch, "primary": primary})))
}

/// Asks all replicas at once.
pub(super) async fn reports(call: &Call) -> Reports {
    let status = call.primary().status();
    let configured = status.settings.iter().flat_map(|settings| &settings.replicas);
    let peers: BTreeSet<_> = configured.chain(status.in_sync.iter().map(|member| &member.name)).collect();
    let ask = async |name: &ReplicaName| (name.to_string(), call.api().host().peer_report(name).await);
    let mut questions = Vec::new();
    for name in peers.into_iter().filter(|name| **name != status.me.name) {
        questions.push(ask(name));
    }
    join_all(questions).await.into_iter().chain([(status.me.name.to_string(), Some(call.api().report()))]).collect()
}

/// One sentence for each alarm of the replica.
pub(super) fn alarms(name: &str, report: &NodeReport) -> impl Iterator<Item = (&'static str, String)> {
    let memory = report.memory_alarm.then(|| ("MemoryAlarm", format!("{name} is low on memory.")));
    memory.into_iter().chain(report.disk_alarm.then(|| ("DiskAlarm", format!("{name} is low on disk space."))))
}

fn replica(name: &str, report: Option<&NodeReport>, status: &NodeStatus, slow: &[ReplicaName]) -> Value {
    let follower = match &status.role {
        RoleStatus::Primary { followers, .. } => followers.iter().find(|it| it.identity.name.as_str() == name),
        _ => None,
    };
    let (role, lag) = match follower {
        _ if name == status.me.name.as_str() => ("primary", Some(0)),
        Some(follower) if follower.catching_up => ("catching-up", None),
        Some(follower) => ("backup", Some(status.last.index.0.saturating_sub(follower.durable.0))),
        None => ("unreachable", None),
    };
    json!({
        "name": name, "role": role, "lag_records": lag,
        "in_sync": status.in_sync.iter().any(|member| member.name.as_str() == name),
        "slow": slow.iter().any(|slow| slow.as_str() == name),
        "catch_up": report.and_then(|report| report.catch_up.as_ref()),
    })
}

/// Remote standbys and running backups.
fn observers(call: &Call) -> Vec<Value> {
    let remote = call.primary().shared().remote();
    let observers = remote.observers.iter().map(|observer| {
        json!({
            "name": observer.identity.name.as_str(), "store": observer.identity.store.to_string(),
            "connected": observer.is_connected, "catching_up": observer.catching_up,
            "lag_records": observer.lag.records, "lag_bytes": observer.lag.bytes,
            "lag_seconds": observer.lag.age.as_secs_f64(),
        })
    });
    observers.collect()
}

/// The critical ones come first.
fn problems(status: &NodeStatus, reports: &Reports, replicas: &[Value], retained_letters: u64) -> Vec<Value> {
    let mut problems = Vec::new();
    let mut add = |severity: &str, reason: &str, message: String| {
        problems.push(json!({"severity": severity, "reason": reason, "message": message}));
    };
    if let RoleStatus::Primary { held, blocked, isolated, .. } = &status.role {
        if *isolated {
            add("critical", "PrimaryIsolated", "The primary is cut off from the cluster and serves no clients.".into());
        }
        held.iter().for_each(|why| add("critical", "ConfirmsHeld", format!("Confirms are held: {why}.")));
        blocked.iter().for_each(|why| add("critical", "PublishersBlocked", format!("Publishers are blocked: {why}.")));
    }
    for (name, report) in reports.iter().filter_map(|(name, report)| Some((name, report.as_ref()?))) {
        alarms(name, report).for_each(|(reason, message)| add("critical", reason, message));
    }
    for ((name, report), replica) in reports.iter().zip(replicas) {
        let obstacle = report.as_ref().and_then(|report| report.obstacle.as_ref()).map(|why| format!(": {why}"));
        if replica["role"] == "unreachable" {
            add(
                "warning",
                "ReplicaUnreachable",
                format!("{name} is not connected to the primary{}.", obstacle.unwrap_or_default()),
            );
        } else if replica["slow"] == true {
            add("warning", "SlowBackup", format!("{name} is too slow to keep up with the primary."));
        } else if replica["in_sync"] == false {
            add("warning", "NotInSync", format!("{name} is catching up and cannot take over yet."));
        }
    }
    if retained_letters > 0 {
        add(
            "warning",
            "DeadLettersWaiting",
            format!("{retained_letters} dead letters wait for a target that accepts them."),
        );
    }
    problems
}

/// What the running replicas have observed, newest first. Each change has the earliest time at which one saw it.
fn failovers(reports: &Reports) -> Vec<&Failover> {
    let mut all: Vec<_> = reports.values().flatten().flat_map(|report| &report.failovers).collect();
    all.sort_by_key(|failover| (std::cmp::Reverse(failover.epoch), failover.at));
    all.dedup_by_key(|failover| failover.epoch);
    all.truncate(MAX_FAILOVERS);
    all
}
