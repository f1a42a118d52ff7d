//! Runs the periodic checks, and keeps their last results.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;
use understudy_group::GroupStatus;
use understudy_node::{NodeStatus, RoleStatus};
use understudy_record::{Epoch, ReplicaName};

use super::Findings;
use super::cluster::{self, ClusterChecks};
use super::operator::{self, OperatorReport};
use super::process::ProcessChecks;
use super::summary::Summary;
use crate::state::access::User;
use crate::state::clock::unix_millis;
use crate::state::events::{EventLog, Events};
use crate::state::host::{Host, ProcessFacts};
use crate::state::primary::Primary;

const TICK: Duration = Duration::from_secs(1);

/// Between checks, and between a backup's copies of the primary's events. A new epoch starts both at the next tick.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const COPY_INTERVAL: Duration = Duration::from_secs(30);

/// An older result no longer shows that all is well.
pub(super) const STALE_AFTER: Duration = Duration::from_secs(30);

/// A real report has a few kilobytes.
const MAX_OPERATOR_REPORT_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(crate) struct Monitor {
    state: Mutex<State>,
    events: Arc<EventLog>,
}

#[derive(Default)]
struct State {
    process: Option<(Instant, Findings)>,
    cluster: Option<Checked>,
    operator: Option<(Epoch, Instant, OperatorReport)>,
}

struct Checked {
    epoch: Epoch,
    at: Instant,
    findings: Findings,
    links: Summary,
}

/// What a replica tells the others beside its `NodeReport`. Fields may be added but not changed.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Health {
    /// `None` without a current result.
    findings: Option<Findings>,
    events: Events,
}

/// The state of the checks that starts again with each epoch and role.
struct Term {
    id: (Epoch, bool),
    began: Instant,
    check_at: Instant,
    copy_at: Instant,
    checks: ClusterChecks,
}

impl Monitor {
    pub(crate) async fn keep_up(&self, host: &dyn Host, own: &Primary) {
        let (mut process, mut current): (ProcessChecks, Option<Term>) = Default::default();
        loop {
            let (status, now): (NodeStatus, Instant) = (own.status(), Instant::now());
            let is_primary: bool = matches!(status.role, RoleStatus::Primary { .. });
            let id: (Epoch, bool) = (status.epoch, is_primary);
            current.take_if(|term| term.id != id);
            let new = || Term { id, began: now, check_at: now, copy_at: now, checks: ClusterChecks::default() };
            let term: &mut Term = current.get_or_insert_with(new);
            if now >= term.check_at {
                term.check_at = now + CHECK_INTERVAL;
                let facts: ProcessFacts = host.process_facts();
                let (name, report) = (status.me.name.as_str(), host.own_report());
                let mut found: Findings = process.run(name, &report, &facts, unix_seconds());
                found.problems.extend(process.damage(
                    name,
                    own.reader().damage(),
                    Duration::from_millis(report.uptime_ms),
                ));
                self.state().process = Some((now, found));
                if is_primary {
                    self.check_cluster(host, own, term, &facts, now).await;
                }
            }
            if let RoleStatus::Backup { primary: Some(primary), .. } = &status.role
                && now >= term.copy_at
                && own.shared().remote().standby.is_none()
            {
                // The first copy may come before the primary's first commit, so the pauses start short.
                term.copy_at = now + COPY_INTERVAL.min((now - term.began) * 4);
                self.ask(host, own, &primary.name).await;
            }
            tokio::time::sleep(TICK).await;
        }
    }

    pub(crate) fn event_log(&self) -> &Arc<EventLog> {
        &self.events
    }

    pub(crate) fn events(&self, own: &Primary) -> Events {
        self.events.merge(Events::of_terms(own.shared().terms()))
    }

    pub(crate) fn health(&self, own: &Primary) -> Health {
        Health { findings: self.process_findings(), events: self.events(own) }
    }

    /// Returns a replica's findings, and keeps its events.
    pub(crate) async fn ask(&self, host: &dyn Host, own: &Primary, name: &ReplicaName) -> Option<Findings> {
        if name.as_str() == own.name() {
            return self.process_findings();
        }
        let health: Health = serde_json::from_value(host.peer_health(name).await?).ok()?;
        self.events.merge(health.events.of_peer());
        health.findings
    }

    pub(crate) fn cluster_findings(&self, epoch: Epoch, user: &User) -> Findings {
        let (state, mut found): (MutexGuard<'_, State>, Findings) = (self.state(), Findings::default());
        let checked: Option<&Checked> = state.cluster.as_ref().filter(|it| it.epoch == epoch);
        if let Some(Checked { findings, links, .. }) = checked {
            found.add(findings.clone());
            found.problems.extend(links.problems(user, "link"));
            found.incomplete.extend(links.is_pending(user).then(|| "Links are still connecting.".into()));
        }
        if checked.is_none_or(|it| it.at.elapsed() >= STALE_AFTER) {
            found.incomplete.push("Links, standbys and the Lease have not been checked recently.".into());
        }
        found
    }

    /// Returns whether the report is valid.
    pub(crate) fn note_operator(&self, epoch: Epoch, json: &[u8]) -> bool {
        let parsed = (json.len() <= MAX_OPERATOR_REPORT_BYTES).then(|| serde_json::from_slice(json));
        let Some(Ok(report)) = parsed else { return false };
        self.state().operator = Some((epoch, Instant::now(), report));
        true
    }

    pub(crate) fn backup_schedules(&self, epoch: Epoch) -> Vec<Value> {
        self.state().operator.iter().filter(|(of, ..)| *of == epoch).flat_map(|(.., it)| it.schedules()).collect()
    }

    async fn check_cluster(&self, host: &dyn Host, own: &Primary, term: &mut Term, facts: &ProcessFacts, now: Instant) {
        let (epoch, mut findings): (Epoch, Findings) = (term.id.0, Findings::default());
        // Only the first set of a group has a map.
        let group: Option<GroupStatus> = match timeout(CHECK_INTERVAL, host.group_status()).await {
            Ok(status) => status.ok(),
            Err(_) => {
                findings.incomplete.push("The cluster map could not be read in time.".into());
                None
            }
        };
        findings.problems = term.checks.run(own.shared(), group.as_ref(), now);
        let links: Summary = cluster::links(&host.links());
        let mut state: MutexGuard<'_, State> = self.state();
        let report = state.operator.as_ref().filter(|(of, ..)| *of == epoch);
        if facts.runs_on_kubernetes || report.is_some() {
            let silence: Duration = now - report.map_or(term.began, |(_, at, _)| *at);
            findings.add(operator::findings(report.map(|(.., report)| report), silence, unix_seconds()));
        } else {
            findings.unchecked.push("Whether backups are taken on schedule, which only the operator knows.".into());
        }
        state.cluster = Some(Checked { epoch, at: now, findings, links });
    }

    fn process_findings(&self) -> Option<Findings> {
        self.state().process.as_ref().filter(|(at, _)| at.elapsed() < STALE_AFTER).map(|(_, found)| found.clone())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unix_seconds() -> i64 {
    i64::try_from(unix_millis() / 1000).unwrap_or(i64::MAX)
}
