//! The replicas, with their roles, lag, problems and failovers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures::future::{join, join_all};
use serde_json::{Value, json};
use understudy_node::{Flow, NodeStatus, RoleStatus, Shared};
use understudy_record::ReplicaName;

use crate::error::{ApiError, Result};
use crate::request::call::Call;
use crate::request::context::ApiContext;
use crate::response::{self, Response};
use crate::state::clock::unix_millis;
use crate::state::events::{BACKUP_OBSERVER, Events};
use crate::state::host::NodeReport;
use crate::state::members::Members;
use crate::state::problems::{Findings, Monitor, Problem, Reason, rank, unchecked};

const MAX_FAILOVERS_PER_HOUR: usize = 3;

/// By replica name. `None` for a replica that does not answer.
pub(super) type Reports = BTreeMap<String, Option<NodeReport>>;

pub(super) async fn get(call: Call) -> Result<Response> {
    let survey: Survey = Survey::take(&call).await?;
    let (status, found): (&NodeStatus, Value) = (&survey.status, survey.problems(&call).await?);
    let RoleStatus::Primary { since, .. } = &status.role else { return Err(ApiError::primary_changed()) };
    let mut cluster = json!({
        "name": call.api().settings().cluster,
        "primary": status.me.name.as_str(),
        "epoch": status.epoch.0,
        "cluster_version": status.cluster_version.0,
        "min_in_sync": status.settings.as_ref().map(|settings| settings.min_in_sync),
        "primary_for_ms": call.api().host().own_report().uptime_ms.saturating_sub(since.as_millis() as u64),
        "problems": found["problems"],
        "incomplete": found["incomplete"],
        "replicas": survey.replicas,
        "observers": observers(&call),
        "failovers": survey.events.failovers(),
    });
    if let Some(Members { group, own, .. }) = call.members() {
        (cluster["group"], cluster["set"]) = (group.as_str().into(), own.as_str().into());
    }
    Ok(response::json(&cluster))
}

pub(super) async fn problems(call: Call) -> Result<Response> {
    Ok(response::json(&Survey::take(&call).await?.problems(&call).await?))
}

pub(super) async fn failovers(call: Call) -> Result<Response> {
    let survey: Survey = Survey::take(&call).await?;
    Ok(response::json(&json!({"failovers": survey.events.failovers(), "incomplete": []})))
}

pub(super) async fn standbys(call: Call) -> Result<Response> {
    let Survey { status, events, .. } = Survey::take(&call).await?;
    let standbys: Vec<Value> = observers(&call).into_iter().filter(|it| it["name"] != BACKUP_OBSERVER).collect();
    let schedules: Vec<Value> = call.api().monitor().backup_schedules(status.epoch);
    Ok(response::json(&json!({
        "standbys": standbys, "backups": events.backups(), "schedules": schedules, "incomplete": [],
    })))
}

pub(super) async fn switch_over(call: Call) -> Result<Response> {
    let to = call.fields()?.optional_text("to")?;
    let (epoch, primary) = call.api().host().switch_over(call.primary().status().epoch, to).await?;
    Ok(response::json(&json!({"epoch": epoch, "primary": primary})))
}

/// Asks all replicas at once.
pub(super) async fn reports(call: &Call) -> Reports {
    let status = call.primary().status();
    let peers: BTreeSet<ReplicaName> = names(&status);
    let ask = async |name: &ReplicaName| (name.to_string(), call.api().host().peer_report(name).await);
    let mut questions = Vec::new();
    for name in peers.iter().filter(|name| **name != status.me.name) {
        questions.push(ask(name));
    }
    join_all(questions).await.into_iter().chain([(status.me.name.to_string(), Some(call.api().report()))]).collect()
}

/// One sentence for each alarm of the replica.
pub(super) fn alarms(name: &str, report: &NodeReport) -> impl Iterator<Item = (&'static str, String)> {
    let memory = report.memory_alarm.then(|| ("MemoryAlarm", format!("{name} is low on memory.")));
    memory.into_iter().chain(report.disk_alarm.then(|| ("DiskAlarm", format!("{name} is low on disk space."))))
}

fn names(status: &NodeStatus) -> BTreeSet<ReplicaName> {
    let configured = status.settings.iter().flat_map(|settings| &settings.replicas);
    configured.chain(status.in_sync.iter().map(|member| &member.name)).cloned().collect()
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

/// The replicas at one moment.
struct Survey {
    status: NodeStatus,
    reports: Reports,
    replicas: Vec<Value>,
    findings: Findings,
    events: Events,
}

impl Survey {
    async fn take(call: &Call) -> Result<Self> {
        let (api, monitor): (&ApiContext, &Monitor) = (call.api(), call.api().monitor());
        let ask = |name: ReplicaName| async move { monitor.ask(api.host(), api.primary(), &name).await.ok_or(name) };
        let questions: Vec<_> = names(&call.primary().status()).into_iter().map(ask).collect();
        let (reports, answers) = join(reports(call), join_all(questions)).await;
        let (status, slow) = (call.primary().status(), call.primary().shared().slow_backups());
        if !matches!(status.role, RoleStatus::Primary { .. }) {
            return Err(ApiError::primary_changed());
        }
        let mut findings: Findings = Findings::default();
        for answer in answers {
            match answer {
                Ok(own) => findings.add(own),
                Err(name) => findings.incomplete.push(format!("{name} has not reported on its disk and certificates.")),
            }
        }
        let replicas = reports.iter().map(|(name, report)| replica(name, report.as_ref(), &status, &slow)).collect();
        monitor.event_log().merge(Events::of_failovers(reports.values().flatten().flat_map(|it| it.failovers.clone())));
        Ok(Self { status, reports, replicas, findings, events: monitor.events(api.primary()) })
    }

    /// The fields `problems`, `incomplete` and `unchecked`.
    async fn problems(&self, call: &Call) -> Result<Value> {
        let mut found: Findings =
            Findings { problems: self.of_primary(call.primary().shared()), ..Findings::default() };
        found.problems.extend(self.of_replicas());
        found.problems.extend(super::transactions::problem(call).await?);
        found.problems.extend(super::damage::problems(call).await?);
        found.add(self.findings.clone());
        found.add(call.api().monitor().cluster_findings(self.status.epoch, call.user()));
        found.add(call.api().statistics().queue_watch().findings(self.status.epoch, call.user(), Instant::now()));
        found.unchecked.extend(unchecked());
        if call.user().visible_vhosts().is_some() {
            found.unchecked.push("Queues and links in virtual hosts for which you have no permissions.".into());
        }
        let mut problems: Vec<Value> = found.problems.iter().filter_map(|it| it.to_json(call.user())).collect();
        rank(&mut problems, call.user());
        Ok(json!({"problems": problems, "incomplete": found.incomplete, "unchecked": found.unchecked}))
    }

    fn of_primary(&self, shared: &Shared) -> Vec<Problem> {
        let mut problems: Vec<Problem> = Vec::new();
        let mut add = |reason: Reason, message: String| {
            problems.push(reason.with(message).about("node", self.status.me.name.as_str()));
        };
        if let RoleStatus::Primary { held, isolated, .. } = &self.status.role {
            if *isolated {
                add(Reason::PrimaryIsolated, "The primary is cut off from the cluster and serves no clients".into());
            }
            held.iter().for_each(|why| add(Reason::ConfirmsHeld, format!("Confirms are held: {why}")));
        }
        if shared.has_slow_disk() {
            add(Reason::SlowPrimary, "The primary's disk is much slower than the backups', and delays confirms".into());
        }
        if let Flow::Blocked(why) = &*shared.flow.borrow() {
            add(Reason::PublishersBlocked, format!("Publishers are blocked: {why}"));
        }
        let in_sync: usize = self.status.in_sync.len();
        if let Some(needed) = self.status.settings.as_ref().map(|it| it.min_in_sync).filter(|it| in_sync < *it) {
            add(
                Reason::BelowMinInSync,
                format!("Confirms need {needed} replicas in sync, and the cluster has {in_sync}"),
            );
        }
        for (vhost, block) in shared.memory.blocks() {
            let (name, message) = (vhost.to_string(), format!("Publishers are blocked: {}", block.reason));
            problems.push(Reason::VhostBlocked.with(message).in_vhost("vhost", &name, &name));
        }
        let changes: usize = self.events.failovers_since(unix_millis().saturating_sub(3_600_000));
        if changes > MAX_FAILOVERS_PER_HOUR {
            let message: String = format!("The primary has changed {changes} times in the last hour");
            problems.push(Reason::ManyFailovers.with(message));
        }
        problems
    }

    fn of_replicas(&self) -> Vec<Problem> {
        let mut problems: Vec<Problem> = Vec::new();
        for ((name, report), replica) in self.reports.iter().zip(&self.replicas) {
            let mut add = |reason: Reason, state: &str, cause: Option<&str>| {
                problems.push(reason.with(format!("{name} {state}")).caused_by(cause).about("node", name));
            };
            if report.as_ref().is_some_and(|report| report.memory_alarm) {
                add(Reason::MemoryAlarm, "is low on memory", None);
            }
            if report.as_ref().is_some_and(|report| report.disk_alarm) {
                add(Reason::DiskAlarm, "is low on disk space", None);
            }
            if replica["role"] == "unreachable" {
                let obstacle: Option<&str> = report.as_ref().and_then(|report| report.obstacle.as_deref());
                add(Reason::ReplicaUnreachable, "is not connected to the primary", obstacle);
            } else if replica["slow"] == true {
                add(Reason::SlowBackup, "is too slow to keep up with the primary", None);
            } else if replica["in_sync"] == false {
                add(Reason::NotInSync, "is catching up and cannot take over yet", None);
            }
        }
        problems
    }
}
