//! The observed state of a cluster's replicas: each one's status stream, pod and last report, combined into the
//! election's view. Pure: events and times are arguments.
//!
//! A replica that answers is reachable whatever its Pod object says, because a process can outlive its pod and the
//! kubelet reports late. The pod is used only to decide whether a replica that does not answer has exited.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_election::{Contact, Elector, Lease, Loss, Register, ReplicaView, Role, Spec, Timings, View};
use understudy_proto::{self as wire, ReadError, Said, read};
use understudy_record::{Identity, Member, ReplicaName};

use super::pod::PodFacts;

/// How often brokers report even if nothing changes.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// A stream with no report for this long (over two intervals) counts as silent since its last report. The election then
/// waits `failover.backupTimeout` more.
pub(crate) const QUIET_AFTER: Duration = Duration::from_millis(1_200);

/// The state of the stream to one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Link {
    #[default]
    Untried,
    Up {
        last_report_at: Duration,
    },
    Down {
        since: Duration,
        how: Loss,
    },
}

/// A replica's health, which determines whether a rollout may replace its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaHealth {
    /// An active member of the in-sync set.
    InSync,
    /// Recovering, catching up, or not assessable from the operator.
    Busy,
    /// There is no primary to follow. This replica may be elected next.
    Leaderless,
    /// Unreachable, or not following the serving primary.
    Disconnected,
    /// The broker or the kubelet reports that it cannot make progress.
    Stuck,
    /// The pod does not exist.
    Absent,
}

/// The observed state of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct ObservedReplica {
    pub(crate) link: Link,
    pub(crate) pod: Option<PodFacts>,
    /// The pods have been listed, so a missing pod does not exist.
    pods_known: bool,
    /// The pod shows that the process that last reported has exited.
    ended: bool,
    /// The last status, kept when the stream is lost.
    pub(crate) status: Option<wire::Status>,
    said: Option<Said>,
    /// Why the last status was rejected, if it was.
    pub(crate) refused: Option<String>,
}

impl ObservedReplica {
    pub(crate) fn contact(&self, now: Duration) -> Contact {
        match self.link {
            _ if matches!(self.said, Some(Said::Ended(_))) => Contact::Gone,
            Link::Up { last_report_at } if now < last_report_at + QUIET_AFTER => Contact::Reachable,
            _ if self.ended || (self.pods_known && self.pod.is_none()) => Contact::Gone,
            Link::Up { last_report_at } => Contact::Lost { since: last_report_at, how: Loss::Silent },
            Link::Down { since, how } => Contact::Lost { since, how },
            Link::Untried => Contact::Unknown,
        }
    }

    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.said.as_ref().map(Said::identity)
    }

    /// The last status, if the replica is reachable.
    pub(crate) fn live_status(&self, now: Duration) -> Option<&wire::Status> {
        self.status.as_ref().filter(|_| self.contact(now) == Contact::Reachable)
    }

    /// Whether this is a member of the in-sync set that serves or follows the primary. Membership alone is not enough
    /// for a rollout: a restarted member acknowledges nothing until it follows again.
    pub(crate) fn is_active_member(&self, lease: &Lease, now: Duration) -> bool {
        let Some(Said::Report(report)) = &self.said else { return false };
        let works = matches!(report.role, Role::Primary { epoch } | Role::Hears { epoch } if epoch == lease.epoch());
        works && !self.ended && self.contact(now) == Contact::Reachable && lease.entry_of(&report.identity).is_some()
    }

    /// A reachable member of the set that follows no primary is not idle. It will find the primary, be removed from the
    /// set or be elected, and its report may be older than the Lease.
    pub(crate) fn health(
        &self,
        name: &ReplicaName,
        lease: Option<&Lease>,
        primary_serves: bool,
        now: Duration,
    ) -> ReplicaHealth {
        if lease.is_some_and(|lease| self.is_active_member(lease, now)) {
            return ReplicaHealth::InSync;
        }
        let Some(status) = self.live_status(now) else {
            return self.health_if_unreachable(name, lease, primary_serves);
        };
        let hears = matches!(&self.said, Some(Said::Report(report)) if matches!(report.role, Role::Hears { .. }));
        match status.role() {
            // It needs a newer build, which the rollout may bring.
            wire::Role::Recovering if !status.needs_upgrade.is_empty() => ReplicaHealth::Stuck,
            wire::Role::Recovering => ReplicaHealth::Busy,
            wire::Role::Primary if lease.is_none() => ReplicaHealth::Busy,
            _ if hears => ReplicaHealth::Busy,
            _ => match health_without_primary(self.entry(lease), primary_serves) {
                ReplicaHealth::Disconnected if !primary_serves => ReplicaHealth::Leaderless,
                health => health,
            },
        }
    }

    /// Relies on the kubelet. If it reports a member of the set as ready, the operator may be the one that is
    /// partitioned.
    fn health_if_unreachable(&self, name: &ReplicaName, lease: Option<&Lease>, primary_serves: bool) -> ReplicaHealth {
        let Some(pod) = &self.pod else { return ReplicaHealth::Disconnected };
        let entry = lease.and_then(|lease| lease.in_sync().iter().find(|member| member.name == *name));
        match pod {
            PodFacts { stuck: true, .. } => ReplicaHealth::Stuck,
            _ if pod.exited || self.ended || matches!(self.said, Some(Said::Ended(_))) => ReplicaHealth::Disconnected,
            PodFacts { ready: true, .. } if entry.is_some() => ReplicaHealth::Busy,
            _ => health_without_primary(entry, primary_serves),
        }
    }

    /// This replica's entry in the Lease's set or, without a Lease, in the last set that its log records.
    fn entry<'a>(&'a self, lease: Option<&'a Lease>) -> Option<&'a Member> {
        let Some(Said::Report(report)) = &self.said else { return None };
        match lease {
            Some(lease) => lease.entry_of(&report.identity),
            None => report.recorded_set.iter().find(|member| member.is(&report.identity)),
        }
    }

    pub(crate) fn view(&self, now: Duration) -> ReplicaView {
        let report = match &self.said {
            Some(Said::Report(report)) => Some(report.clone()),
            _ => None,
        };
        ReplicaView { contact: self.contact(now), report }
    }
}

/// The health of a replica that follows no primary. If members are processes, confirmed messages are only in memory and
/// a restart would lose them.
fn health_without_primary(entry: Option<&Member>, primary_serves: bool) -> ReplicaHealth {
    match entry {
        Some(member) if primary_serves || member.process.is_some() => ReplicaHealth::Busy,
        Some(_) => ReplicaHealth::Leaderless,
        None => ReplicaHealth::Disconnected,
    }
}

/// A status without the fields that change constantly.
fn settled(status: &wire::Status) -> wire::Status {
    let mut settled = status.clone();
    settled.last.iter_mut().for_each(|last| last.index = 0);
    (settled.durable, settled.committed, settled.primary_for_ms, settled.counts) = (0, 0, 0, None);
    settled.followers.iter_mut().for_each(|follower| follower.durable = 0);
    settled.observers.iter_mut().for_each(|observer| observer.lag = None);
    if let Some(standby) = &mut settled.standby {
        standby.complete.iter_mut().for_each(|complete| complete.index = 0);
        (standby.lag, standby.reported_ms_ago) = (standby.lag.map(|_| wire::Lag::default()), 0);
    }
    settled
}

#[derive(Debug)]
pub(crate) struct ObservedState {
    cluster: String,
    replicas: BTreeMap<ReplicaName, ObservedReplica>,
}

impl ObservedState {
    pub(crate) fn new(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), replicas: BTreeMap::new() }
    }

    pub(crate) fn replicas(&self) -> &BTreeMap<ReplicaName, ObservedReplica> {
        &self.replicas
    }

    pub(crate) fn replica(&self, name: &ReplicaName) -> Option<&ObservedReplica> {
        self.replicas.get(name)
    }

    /// The status of the Lease holder, if it is reachable and serves as primary of the Lease's epoch.
    pub(crate) fn serving(&self, lease: &Lease, now: Duration) -> Option<&wire::Status> {
        let holder = lease.holder()?;
        let replica = self.replica(&holder.name).filter(|replica| replica.identity() == Some(holder))?;
        replica
            .live_status(now)
            .filter(|status| status.role() == wire::Role::Primary && status.epoch == lease.epoch().0)
    }

    /// The report of a reachable broker that runs as a standby of another cluster.
    pub(crate) fn standby(&self, now: Duration) -> Option<&wire::Standby> {
        self.replicas.values().find_map(|replica| replica.live_status(now)?.standby.as_ref())
    }

    /// Whether the replica has reported, is known to be unreachable, or has no address to try.
    pub(crate) fn knows(&self, name: &ReplicaName, now: Duration) -> bool {
        self.replica(name).is_some_and(|replica| {
            let has_address = replica.pod.as_ref().is_some_and(|pod| pod.ip.is_some());
            !has_address || replica.contact(now) != Contact::Unknown
        })
    }

    /// Tracks exactly these replicas.
    pub(crate) fn keep_only(&mut self, names: &[ReplicaName]) {
        self.replicas.retain(|name, _| names.contains(name));
        for name in names {
            self.replicas.entry(name.clone()).or_default();
        }
    }

    /// `first` marks the first status of a new stream. Returns whether anything changed besides time and log positions.
    pub(crate) fn handle_status(
        &mut self,
        name: &ReplicaName,
        status: wire::Status,
        first: bool,
        at: Duration,
    ) -> Result<bool, ReadError> {
        let Some(replica) = self.replicas.get_mut(name) else { return Ok(false) };
        let said = match read(&status, &self.cluster, name, at) {
            Ok(said) => said,
            Err(error) => {
                replica.refused = Some(error.to_string());
                return Err(error);
            }
        };
        let was_reachable = replica.contact(at) == Contact::Reachable && replica.refused.is_none();
        let changed =
            first || !was_reachable || replica.status.as_ref().is_none_or(|before| settled(before) != settled(&status));
        if first {
            replica.ended = false;
        }
        replica.refused = None;
        replica.link = Link::Up { last_report_at: at };
        replica.said = Some(said);
        replica.status = Some(status);
        Ok(changed)
    }

    /// The stream broke or could not be opened. A reset takes precedence over silence, because it is stronger evidence.
    pub(crate) fn handle_lost(&mut self, name: &ReplicaName, how: Loss, at: Duration) {
        let Some(replica) = self.replicas.get_mut(name) else { return };
        replica.link = match (replica.link, how) {
            (Link::Up { last_report_at }, Loss::Silent) => Link::Down { since: last_report_at, how },
            (Link::Down { how: Loss::Reset, .. }, _) | (Link::Down { how: Loss::Silent, .. }, Loss::Silent) => {
                replica.link
            }
            (Link::Untried, Loss::Silent) => Link::Untried, // never reached, so not lost
            (_, Loss::Reset) => Link::Down { since: at, how },
        };
    }

    pub(crate) fn handle_pod(&mut self, name: &ReplicaName, facts: PodFacts) {
        let Some(replica) = self.replicas.get_mut(name) else { return };
        if let Some(before) = &replica.pod {
            let other_container = facts.container_id.is_some()
                && before.container_id.is_some()
                && facts.container_id != before.container_id;
            replica.ended |= before.uid != facts.uid || other_container;
        }
        replica.ended |= facts.exited;
        replica.pod = Some(facts);
    }

    pub(crate) fn handle_pod_deleted(&mut self, name: &ReplicaName) {
        let Some(replica) = self.replicas.get_mut(name) else { return };
        replica.pod = None;
        replica.ended = true;
    }

    /// The pods were listed in full, and `existing` names them all.
    pub(crate) fn handle_pods_listed(&mut self, existing: &[ReplicaName]) {
        for (name, replica) in &mut self.replicas {
            replica.pods_known = true;
            if !existing.contains(name) {
                replica.pod = None;
            }
        }
    }

    pub(crate) fn view(&self, now: Duration, register: Register, spec: Spec, timings: Timings) -> View {
        let replicas = self.replicas.iter().map(|(name, replica)| (name.clone(), replica.view(now))).collect();
        View { elector: Elector::Operator, register, replicas, spec, timings }
    }

    /// The next time at which an open stream counts as silent, unless a report arrives.
    pub(crate) fn next_quiet(&self, now: Duration) -> Option<Duration> {
        let quiet = self.replicas.values().filter_map(|replica| match replica.link {
            Link::Up { last_report_at } => Some(last_report_at + QUIET_AFTER),
            _ => None,
        });
        quiet.filter(|at| *at > now).min()
    }
}
