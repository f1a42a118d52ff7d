//! Failover without the operator. While this backup has no primary, it polls the other replicas, passes their reports
//! and the Lease to [`decide()`], and writes the result. The write is a compare-and-swap, so only one of several
//! competing electors succeeds (rule 1). A missing Lease is first created blank (rule 7).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use understudy_election::{
    BlockedReason, Contact, Decision, Elector, Force, LeaseTracker, Loss, Register, ReplicaView, Report, Spec, Stored,
    Timings, View, decide, whom_to_follow,
};
use understudy_lease::{LeaseError, LeaseStore};
use understudy_proto::{self as wire, Said};
use understudy_record::{Epoch, Index, ReplicaName};

use crate::config::{Config, LeasePlace, Promotion};
use crate::peers::Dialer;
use crate::peers::convert::status_to_wire;
use understudy_node::{ControlEvent, Event, LeaseEvent, NodeStatus, RoleStatus, Settings, Shared};

/// How often a backup without a primary polls the other replicas.
const INTERVAL: Duration = Duration::from_millis(200);

/// A replica that does not answer within this time counts as unreachable.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct BackupElector {
    pub(crate) config: Arc<Config>,
    pub(crate) started: Instant,
    pub(crate) shared: Arc<Shared>,
    pub(crate) dialer: Dialer,
    pub(crate) lease: Arc<dyn LeaseStore>,
    pub(crate) settings: watch::Receiver<Settings>,
    pub(crate) events: Sender<Event>,
}

/// A replica's last report and, while it is unreachable, since when and why.
#[derive(Default)]
struct Known {
    report: Option<Report>,
    lost: Option<(Duration, Loss)>,
}

/// The current wait for a primary, so that it is logged once for each kind of reason.
#[derive(Default)]
struct Wait {
    since: Option<Duration>,
    logged: Option<&'static str>,
}

impl Wait {
    /// Whether to log now. Nothing is logged within `grace`, the time that an ordinary failover may take.
    fn is_due(&mut self, now: Duration, kind: &'static str, grace: Duration) -> bool {
        now.saturating_sub(*self.since.get_or_insert(now)) >= grace && self.logged.replace(kind) != Some(kind)
    }
}

/// Why the epoch that the watch reported may be outdated, given a later read of the Lease.
fn doubt_about_watch(read: Result<Stored, LeaseError>, watched: Epoch) -> Option<String> {
    match read {
        Ok(Stored::Held(lease, _)) if lease.epoch() == watched => None,
        Ok(_) => Some("the Lease has changed, and its watch has not reported that yet".to_owned()),
        Err(error) => Some(error.to_string()),
    }
}

impl BackupElector {
    pub(crate) async fn run(self) {
        let mut tracker = LeaseTracker::default();
        let mut changes = self.lease.watch();
        let mut known: BTreeMap<ReplicaName, Known> = BTreeMap::new();
        let mut wait = Wait::default();
        let mut tick = tokio::time::interval(INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                change = changes.next() => match change {
                    Some(Ok(seen)) => tracker.observe(self.started.elapsed(), seen),
                    Some(Err(_)) => {}
                    None => return,
                },
                _ = tick.tick() => {
                    let status = self.shared.status.borrow().clone();
                    let misses_primary = matches!(&status.role, RoleStatus::Backup { primary: None, .. });
                    if !misses_primary || self.shared.is_hibernating() {
                        known.clear();
                        wait = Wait::default();
                        self.shared.set_waits(None);
                        continue;
                    }
                    self.ask_all(&tracker, &mut known).await;
                    self.act(&tracker, &known, &status, &mut wait).await;
                }
            }
        }
    }

    async fn act(
        &self,
        tracker: &LeaseTracker,
        known: &BTreeMap<ReplicaName, Known>,
        status: &NodeStatus,
        wait: &mut Wait,
    ) {
        let now = self.started.elapsed();
        let Some(view) = self.view(now, tracker, known, status) else { return };
        if let Some((epoch, primary)) = whom_to_follow(&view) {
            _ = self.events.send(Event::Control(ControlEvent::Follow(epoch, primary))).await;
        }
        let decision = decide(now, &view);
        if matches!(decision, Decision::Wait { .. } | Decision::Blocked { .. })
            && let Some(advice) = self.foreign_lease(&view, status)
        {
            if wait.is_due(now, "ForeignLease", Duration::ZERO) {
                tracing::error!("{advice}");
            }
            return self.shared.set_waits(Some(advice));
        }
        let (written, what) = match decision {
            Decision::Wait { reason, .. } => {
                if wait.is_due(now, reason.kind(), self.config.lease_duration) {
                    tracing::warn!("this broker has no primary to follow: {reason}");
                }
                return self.shared.set_waits(Some(reason.to_string()));
            }
            Decision::Blocked { reason } => {
                // The remedy is to delete the Lease, so a late or broken watch must not be mistaken for a restore.
                if let BlockedReason::LeaseWentBack { lease, .. } = reason
                    && let Some(doubt) = doubt_about_watch(self.lease.read().await, lease)
                {
                    if wait.is_due(now, "StaleWatch", self.config.lease_duration) {
                        tracing::warn!("this broker has no primary to follow: {doubt}");
                    }
                    return self.shared.set_waits(Some(doubt));
                }
                tracing::warn!("no primary can be elected: {reason}");
                return self.shared.set_waits(Some(reason.to_string()));
            }
            Decision::Elect { expected, lease, candidate, reason } => {
                let written = self.lease.swap(&expected, &lease).await;
                let written = written.map(|version| Stored::Held(lease, version));
                (written, format!("{} elected: {reason}", candidate.name))
            }
            Decision::Create { candidate, reason } => {
                let written = self.lease.create().await.map(Stored::Blank);
                (written, format!("created a blank Lease in order to elect {}: {reason}", candidate.name))
            }
        };
        match written {
            Ok(seen) => {
                tracing::info!("{what}");
                _ = self.events.send(Event::Lease(LeaseEvent::Seen(seen))).await;
            }
            Err(error) => tracing::info!("election not confirmed: {error} (attempted: {what})"),
        }
    }

    /// The cause and the remedy, if the Lease belongs to a different log than this store does (rule 9).
    fn foreign_lease(&self, view: &View, status: &NodeStatus) -> Option<String> {
        let Register::Held(observed) = &view.register else { return None };
        let (own, other) = (self.shared.log_id()?, observed.lease.continuity().log_id?);
        if own == other || status.last.index == Index(0) {
            return None;
        }
        let lease = match &self.config.lease {
            LeasePlace::Local(directory) => format!("the directory {}", directory.display()),
            LeasePlace::Kubernetes { name, .. } => format!("the Lease {name}"),
        };
        Some(format!(
            "this broker cannot be elected: its store has log {own}, but the Lease belongs to log {other}. If the store was \
             restored or promoted to replace that cluster, stop all brokers, move the other brokers' old data away, delete \
             {lease}, and start them again. Otherwise check that this broker has the right data directory and Lease"
        ))
    }

    fn view(
        &self,
        now: Duration,
        tracker: &LeaseTracker,
        known: &BTreeMap<ReplicaName, Known>,
        status: &NodeStatus,
    ) -> Option<View> {
        let config = &self.config;
        let own = status_to_wire(status, &config.cluster, now);
        let Ok(Said::Report(own)) = wire::read(&own, &config.cluster, &config.name, now) else { return None };
        let mut replicas =
            BTreeMap::from([(config.name.clone(), ReplicaView { contact: Contact::Reachable, report: Some(own) })]);
        for (name, peer) in known {
            let contact = match peer.lost {
                None => Contact::Reachable,
                Some((since, how)) => Contact::Lost { since, how },
            };
            replicas.insert(name.clone(), ReplicaView { contact, report: peer.report.clone() });
        }
        Some(View {
            elector: Elector::Backup(status.me.clone()),
            register: tracker.register().clone(),
            replicas,
            spec: Spec {
                replicas: self.settings.borrow().replicas.iter().cloned().collect(),
                processes_in_set: config.replicated_only(),
                preferred: None,
                forced: Force::No,
                promotion: match config.promotion {
                    Promotion::Automatic => understudy_election::Promotion::Automatic,
                    Promotion::Manual => understudy_election::Promotion::Manual { to: None },
                },
                ..Spec::default()
            },
            timings: Timings {
                lease_duration: config.lease_duration,
                backup_timeout: config.backup_timeout,
                stall_timeout: config.stall_timeout,
            },
        })
    }

    /// Polls the configured replicas and the in-sync set, which can differ while the replica count changes.
    async fn ask_all(&self, tracker: &LeaseTracker, known: &mut BTreeMap<ReplicaName, Known>) {
        let mut others: BTreeSet<_> = self.settings.borrow().replicas.iter().cloned().collect();
        if let Register::Held(observed) = tracker.register() {
            others.extend(observed.lease.in_sync().iter().map(|member| member.name.clone()));
        }
        others.remove(&self.config.name);
        known.retain(|name, _| others.contains(name));
        let answers = join_all(others.into_iter().map(async |name| {
            let answer = match self.config.address_of(&name) {
                Some(address) => tokio::time::timeout(ASK_TIMEOUT, self.ask(&name, &address)).await,
                None => Ok(Err(())),
            };
            (name, answer)
        }))
        .await;
        let now = self.started.elapsed();
        for (name, answer) in answers {
            let peer = known.entry(name.clone()).or_default();
            let lost = match answer {
                Ok(Ok(status)) => match wire::read(&status, &self.config.cluster, &name, now) {
                    Ok(Said::Report(report)) => {
                        peer.report = Some(report);
                        None
                    }
                    // The process is still reading its log or is shutting down, so it counts as lost.
                    Ok(Said::Recovering(_) | Said::Ended(_)) => Some(Loss::Reset),
                    Err(error) => {
                        tracing::warn!("{name} reported an invalid status: {error}");
                        Some(Loss::Reset)
                    }
                },
                Ok(Err(())) => Some(Loss::Reset),
                Err(_) => Some(Loss::Silent),
            };
            peer.lost = lost.map(|how| (peer.lost.map_or(now, |(since, _)| since), how));
        }
    }

    async fn ask(&self, name: &ReplicaName, address: &str) -> Result<wire::Status, ()> {
        self.dialer.connect(name, address).await.map(|connection| connection.status).map_err(drop)
    }
}
