//! Step 5: computes and writes the cluster's status. `assess` is pure, and `write` is the only function that writes it.
//!
//! The status only reports the primary; the Lease determines it. Significant changes are written promptly, progress at
//! most every `PROGRESS_EVERY`, and log positions alone at most every `POSITIONS_EVERY`. An unchanged status is not
//! written.

mod conditions;
pub(crate) mod events;
pub(crate) mod gateways;
#[cfg(test)]
mod platform_tests;
mod pods;
#[cfg(test)]
mod recovery_tests;
mod remote;
mod shared_store;
pub(crate) mod spec_checks;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod timing_tests;
mod volumes;
pub(crate) mod warnings;

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use serde_json::json;
use understudy_crds::{
    BrokerCluster, BrokerClusterStatus, CatchUpProgress, Condition, ConditionStatus, DefinitionsStatus, FailoverRecord,
    LastSwitchover, ReplicaRole, ReplicaStatus, Timestamp, ValidatedCluster,
};
use understudy_election::{BlockedReason, Contact, Decision, Lease, Register};
use understudy_proto as wire;
use understudy_record::ReplicaName;

use crate::model::assignment::{Problem, Volumes, Warnings, Workload};
use crate::model::names::{FIELD_MANAGER, selector_text};
use crate::model::node::Nodes;
use crate::model::observed::{ObservedReplica, ObservedState};
use crate::model::replacement::Plan;
use crate::model::rollout::RolloutStep;
use crate::model::scale_down::HeldFor;
use crate::model::volume_change::VolumeStep;

pub(crate) use warnings::new_warnings;

/// The write interval for catch-up progress, for condition messages, and for log positions during an outage.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);
/// Log positions change with every message, and each write notifies every watcher of the object. The metrics have the
/// current values.
const POSITIONS_EVERY: Duration = Duration::from_secs(30);
/// The minimum time between writes of significant changes, which can come in bursts. Urgent changes, such as a new
/// primary, are exempt.
pub(crate) const CHANGES_EVERY: Duration = Duration::from_secs(1);
/// Messages are truncated to this length to keep them readable.
const MAX_MESSAGE_CHARS: usize = 1_000;

/// The condition that says whether alarms block publishers.
pub(crate) const RESOURCES_AVAILABLE: &str = "ResourcesAvailable";

/// All inputs from which the status is computed.
pub(crate) struct Snapshot<'a> {
    pub(crate) cluster: &'a ValidatedCluster,
    pub(crate) workload: &'a Workload,
    /// The desired number of pods. It exceeds the spec's while a scale-down waits.
    pub(crate) pods_held: u8,
    /// Why the scale-down waits, if known.
    pub(crate) held_for: Option<&'a HeldFor>,
    pub(crate) problem: Option<&'a Problem>,
    pub(crate) observed: &'a ObservedState,
    pub(crate) register: &'a Register,
    pub(crate) decision: Option<&'a Decision>,
    pub(crate) rollout: &'a RolloutStep,
    /// The newest first.
    pub(crate) failovers: &'a [FailoverRecord],
    pub(crate) last_switchover: Option<&'a LastSwitchover>,
    pub(crate) definitions: Option<&'a DefinitionsStatus>,
    /// The last known epoch, even if there is no Lease.
    pub(crate) epoch: u64,
    /// The time on the supervisor's clock, for judging whether brokers are reachable.
    pub(crate) now: Duration,
    /// In seconds since 1970, for the times in Pod objects.
    pub(crate) unix_now: i64,
    pub(crate) nodes: &'a Nodes,
    pub(crate) unrouted: Option<&'a Unrouted>,
    pub(crate) replacement: Option<&'a Plan>,
    pub(crate) volumes: &'a Volumes,
    pub(crate) warnings: &'a Warnings,
    /// Reason and message of a promotion or repair that is under way.
    pub(crate) operation: Option<(&'static str, String)>,
    pub(crate) volume_change: Option<&'a VolumeStep>,
}

/// Why the failover Service does not lead to the primary, as `Available` reports it.
#[derive(Debug)]
pub(crate) struct Unrouted {
    reason: &'static str,
    message: String,
}

impl Unrouted {
    const REFUSED: &str = "EndpointRefused";
    const PENDING: &str = "EndpointPending";

    pub(crate) fn new(primary: &str, error: &str, is_refused: bool) -> Self {
        let message =
            format!("clients cannot reach primary {primary}: cannot write the Service's EndpointSlice: {error}");
        Self { reason: if is_refused { Self::REFUSED } else { Self::PENDING }, message }
    }

    pub(crate) fn in_status(status: &BrokerClusterStatus) -> Option<Self> {
        let available = status.conditions.iter().find(|condition| condition.kind == "Available")?;
        let reason = [Self::REFUSED, Self::PENDING].into_iter().find(|reason| *reason == available.reason)?;
        Some(Self { reason, message: available.message.clone() })
    }
}

/// A condition without its times.
struct Verdict {
    kind: &'static str,
    status: ConditionStatus,
    reason: String,
    message: String,
}

impl Verdict {
    fn new(kind: &'static str, status: ConditionStatus, reason: &str, message: String) -> Self {
        Self { kind, status, reason: reason.to_owned(), message: message.chars().take(MAX_MESSAGE_CHARS).collect() }
    }
}

/// Computes the current status. Unchanged conditions keep their transition times from `previous`.
pub(crate) fn assess(
    snapshot: &Snapshot<'_>,
    previous: Option<&BrokerClusterStatus>,
    at: &Timestamp,
) -> BrokerClusterStatus {
    let cluster = snapshot.cluster;
    let lease = snapshot.lease();
    let verdicts = conditions::all(snapshot, previous);
    let in_sync: Vec<String> =
        lease.map(|lease| lease.in_sync().iter().map(|m| m.name.to_string()).collect()).unwrap_or_default();
    BrokerClusterStatus {
        observed_generation: cluster.generation,
        uid: Some(cluster.uid.clone()),
        replicas: snapshot.workload.pods,
        selector: Some(selector_text(&cluster.name)),
        volume_size: snapshot.workload.volume_size.clone(),
        primary: lease.and_then(|lease| lease.holder()).map(|holder| holder.name.to_string()),
        // The epoch is kept after the Lease is deleted, because an administrator needs it to force a recovery.
        epoch: lease.map(|lease| to_i64(lease.epoch().0)).or_else(|| previous.and_then(|status| status.epoch)),
        cluster_version: lease
            .map(|lease| i64::from(lease.cluster_version().0))
            .or_else(|| previous.and_then(|status| status.cluster_version)),
        in_sync_replicas: i32::try_from(in_sync.len()).unwrap_or(i32::MAX),
        in_sync,
        replica_statuses: cluster.pod_names().map(|name| replica_status(snapshot, &name)).collect(),
        conditions: verdicts.into_iter().map(|verdict| condition(verdict, cluster.generation, previous, at)).collect(),
        last_failover: snapshot.failovers.first().cloned().or_else(|| previous.and_then(|p| p.last_failover.clone())),
        failovers: snapshot.failovers.to_vec(),
        definitions: snapshot.definitions.cloned(),
        last_switchover: snapshot.last_switchover.cloned().or_else(|| previous.and_then(|p| p.last_switchover.clone())),
        gateway: gateways::status(snapshot),
        backup: cluster.backup.as_ref().map(|_| snapshot.workload.backup.clone().unwrap_or_default().status),
        standby: remote::standby(snapshot),
        observers: remote::observers(snapshot),
        sealed: snapshot.serving().is_some_and(|primary| primary.sealed),
    }
}

/// Returns the status if it describes this object. The supervisor of a deleted cluster may have written its last status
/// to a new cluster of the same name, because the API server does not compare UIDs for that write.
pub(crate) fn own(object: &ObjectMeta, status: Option<BrokerClusterStatus>) -> Option<BrokerClusterStatus> {
    let is_default = |status: &BrokerClusterStatus| status.observed_generation == Some(-1);
    status.filter(|status| !is_default(status) && (status.uid.is_none() || status.uid == object.uid))
}

/// The status of a cluster that has no supervisor, because its spec is invalid or its objects could not be created. A
/// problem that needs an administrator can last a long time, during which the brokers are not monitored, so their
/// conditions become `Unknown`.
pub(crate) fn assess_problem(
    generation: Option<i64>,
    previous: Option<&BrokerClusterStatus>,
    problem: &Problem,
    at: &Timestamp,
) -> BrokerClusterStatus {
    let ready = Verdict::new("Ready", ConditionStatus::False, problem.reason, problem.message.clone());
    let progressing = conditions::progressing(&ready);
    let standing = conditions::standing(&ready);
    let unseen = match &standing {
        Some(standing) if standing.kind == "Stalled" => conditions::unseen(),
        _ => Vec::new(),
    };
    let verdicts: Vec<Verdict> = unseen.into_iter().chain([ready, progressing]).chain(standing).collect();
    let mut status = previous.cloned().unwrap_or_default();
    status.conditions.retain(|condition| {
        let is_told = verdicts.iter().any(|verdict| verdict.kind == condition.kind);
        !is_told && !["Stalled", "Reconciling"].contains(&condition.kind.as_str())
    });
    status.conditions.extend(verdicts.into_iter().map(|verdict| condition(verdict, generation, previous, at)));
    status.observed_generation = generation;
    status
}

/// The minimum delay between writing `written` and writing `status`. `None` if they are equal.
pub(crate) fn pause_before(written: &BrokerClusterStatus, status: &BrokerClusterStatus) -> Option<Duration> {
    if written == status {
        return None;
    }
    let truths =
        |status: &BrokerClusterStatus| status.conditions.iter().map(|condition| condition.status).collect::<Vec<_>>();
    let is_urgent = written.primary != status.primary
        || written.last_switchover != status.last_switchover
        || written.epoch != status.epoch
        || truths(written) != truths(status);
    // A standby is unavailable for as long as it follows.
    let is_outage = |available: &Condition| available.status != ConditionStatus::True && available.reason != "Standby";
    let is_followed = status.replica_statuses.iter().any(|replica| replica.catch_up.is_some())
        || status.conditions.iter().any(|c| c.kind == "Available" && is_outage(c));
    Some(if is_urgent {
        Duration::ZERO
    } else if without_progress(written) != without_progress(status) {
        CHANGES_EVERY
    } else if is_followed || without_positions(written) != without_positions(status) {
        PROGRESS_EVERY
    } else {
        POSITIONS_EVERY
    })
}

/// The status without positions, catch-up progress and condition messages. Any remaining difference is significant.
fn without_progress(status: &BrokerClusterStatus) -> BrokerClusterStatus {
    let mut plain = without_positions(status);
    for replica in &mut plain.replica_statuses {
        replica.catch_up = None;
    }
    for condition in &mut plain.conditions {
        condition.message.clear();
    }
    plain
}

/// The status without log positions and lags, which change with every message.
fn without_positions(status: &BrokerClusterStatus) -> BrokerClusterStatus {
    let mut plain = status.clone();
    for replica in &mut plain.replica_statuses {
        (replica.position, replica.lag) = (None, None);
    }
    plain.observers.iter_mut().for_each(|observer| observer.lag = Default::default());
    if let Some(standby) = &mut plain.standby {
        (standby.position, standby.lag) = (None, None);
    }
    plain
}

/// An alarm transition that is published as an event: the first alarm was raised, or the last one was cleared.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turned<'a> {
    On { reason: &'a str, message: &'a str },
    Off { message: &'a str },
}

pub(crate) fn alarms_turned<'a>(
    before: Option<&BrokerClusterStatus>,
    after: &'a BrokerClusterStatus,
) -> Option<Turned<'a>> {
    fn of(status: &BrokerClusterStatus) -> Option<&Condition> {
        status.conditions.iter().find(|condition| condition.kind == RESOURCES_AVAILABLE)
    }
    let (was, is) = (before.and_then(of).map(|condition| condition.status), of(after)?);
    match (was, is.status) {
        (Some(ConditionStatus::False), ConditionStatus::True) => Some(Turned::Off { message: &is.message }),
        (Some(ConditionStatus::False), _) => None,
        (_, ConditionStatus::False) => Some(Turned::On { reason: &is.reason, message: &is.message }),
        _ => None,
    }
}

/// # Errors
/// If the API server refuses or does not answer.
pub(crate) async fn write(
    client: &Client,
    namespace: &str,
    name: &str,
    status: &BrokerClusterStatus,
) -> Result<(), kube::Error> {
    let resource = ApiResource::erase::<BrokerCluster>(&());
    let patch = json!({"apiVersion": resource.api_version, "kind": resource.kind, "status": status});
    let manager = format!("{FIELD_MANAGER}-status");
    untyped(client, namespace).patch_status(name, &PatchParams::apply(&manager).force(), &Patch::Apply(&patch)).await?;
    crate::metrics::STATUS_WRITTEN.inc();
    Ok(())
}

/// Writes the problem to the status of a cluster that has no supervisor. Returns true if the status has changed.
///
/// # Errors
/// If an API request fails, or the existing status cannot be decoded. An undecodable status is left unchanged.
pub(crate) async fn write_problem(
    client: &Client,
    cluster: &ObjectMeta,
    problem: &Problem,
    at: &Timestamp,
) -> Result<bool, kube::Error> {
    let (namespace, name) =
        (cluster.namespace.as_deref().unwrap_or_default(), cluster.name.as_deref().unwrap_or_default());
    let live = untyped(client, namespace).get_opt(name).await?;
    let Some(live) = live.filter(|live| live.metadata.uid == cluster.uid) else { return Ok(false) };
    let previous: Option<BrokerClusterStatus> = match live.data.get("status") {
        Some(status) => serde_json::from_value(status.clone()).map_err(kube::Error::SerdeError)?,
        None => None,
    };
    let before = own(cluster, previous.clone());
    let told = assess_problem(cluster.generation, before.as_ref(), problem, at);
    let status = BrokerClusterStatus { uid: cluster.uid.clone(), ..told };
    if previous.as_ref() == Some(&status) {
        return Ok(false);
    }
    write(client, namespace, name, &status).await?;
    Ok(true)
}

/// Uses untyped objects, because this build may be unable to decode the BrokerCluster in a response.
fn untyped(client: &Client, namespace: &str) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<BrokerCluster>(&()))
}

impl Snapshot<'_> {
    fn lease(&self) -> Option<&Lease> {
        match self.register {
            Register::Held(observed) => Some(&observed.lease),
            Register::Absent { .. } | Register::Blank { .. } | Register::Unread => None,
        }
    }

    /// The status of the Lease holder, if it is reachable and serves as primary.
    pub(crate) fn serving(&self) -> Option<&wire::Status> {
        self.observed.serving(self.lease()?, self.now)
    }

    /// The primary's value, which may not be the spec's yet.
    pub(crate) fn min_in_sync(&self) -> u8 {
        let settings = self.serving().and_then(|primary| primary.settings.as_ref());
        settings.map_or(self.cluster.min_in_sync, |own| u8::try_from(own.min_in_sync).unwrap_or(u8::MAX))
    }

    fn in_set(&self, name: &str, seen: Option<&ObservedReplica>) -> bool {
        let entry = self.lease().and_then(|lease| lease.in_sync().iter().find(|m| m.name.as_str() == name));
        let identity = seen.and_then(ObservedReplica::identity);
        entry.is_some_and(|member| identity.is_none_or(|identity| member.is(identity)))
    }

    fn is_active_member(&self, name: &str) -> bool {
        self.lease().zip(self.seen(name)).is_some_and(|(lease, seen)| seen.is_active_member(lease, self.now))
    }

    fn seen(&self, name: &str) -> Option<&ObservedReplica> {
        self.observed.replica(&ReplicaName::new(name))
    }
}

/// Describes why the election is blocked. If a recovery can be forced, the text includes the annotation's value, which
/// is valid only for this epoch.
pub(crate) fn blocked_text(reason: &BlockedReason, epoch: u64) -> String {
    match reason {
        BlockedReason::NoMemberLeft { .. } | BlockedReason::RecoveryUnsafe { .. } => {
            format!("{reason}. The annotation's value must be the current epoch, {epoch}")
        }
        _ => reason.to_string(),
    }
}

fn replica_status(snapshot: &Snapshot<'_>, name: &str) -> ReplicaStatus {
    let seen = snapshot.seen(name);
    let status = seen.and_then(|seen| seen.live_status(snapshot.now));
    let role = role(seen, snapshot.now);
    let lag = match (snapshot.serving().and_then(|primary| primary.last.as_ref()), status) {
        (Some(primary), Some(status)) if role != ReplicaRole::Primary => {
            Some(to_i64(primary.index.saturating_sub(status.durable)))
        }
        _ => None,
    };
    let own_words = status.map(|status| status.message.as_str()).filter(|message| !message.is_empty());
    let message = seen.and_then(|seen| seen.pod.as_ref()).and_then(|pod| pod.trouble.as_deref()).or(own_words);
    let message = message.or_else(|| seen.and_then(|seen| seen.refused.as_deref())).map(str::to_owned);
    let alarms = status.and_then(|status| status.alarms).map(|alarms| alarms.describe("this replica").join("; "));
    ReplicaStatus {
        name: name.to_owned(),
        role,
        in_sync: snapshot.in_set(name, seen),
        // A CRD from before groups rejects a status with this field.
        node: snapshot.cluster.group.as_ref().and(seen).and_then(|seen| seen.pod.as_ref()?.node.clone()),
        position: status.and_then(|s| s.last.as_ref()).map(|last| format!("{}:{}", last.epoch, last.index)),
        lag,
        catch_up: status.filter(|_| role == ReplicaRole::CatchingUp).and_then(|s| s.catch_up.as_ref()).map(
            |progress| CatchUpProgress {
                queues_done: to_i64(progress.queues_done),
                queues: to_i64(progress.queues),
                messages_done: to_i64(progress.messages_done),
                messages: to_i64(progress.messages),
                bytes_done: to_i64(progress.bytes_done),
                bytes: to_i64(progress.bytes),
                bytes_per_second: to_i64(progress.bytes_per_second),
                remaining_seconds: progress.remaining_seconds.map(to_i64),
            },
        ),
        message: message.or(alarms).map(|text| text.chars().take(MAX_MESSAGE_CHARS).collect()),
    }
}

fn role(seen: Option<&ObservedReplica>, now: Duration) -> ReplicaRole {
    let Some(seen) = seen else { return ReplicaRole::Absent };
    match (seen.live_status(now).map(wire::Status::role), seen.contact(now)) {
        (Some(wire::Role::Primary), _) => ReplicaRole::Primary,
        (Some(wire::Role::Backup), _) => ReplicaRole::Backup,
        (Some(wire::Role::CatchingUp), _) => ReplicaRole::CatchingUp,
        (Some(wire::Role::Recovering), _) => ReplicaRole::Recovering,
        (Some(wire::Role::Ended), _) => ReplicaRole::Ended,
        (Some(wire::Role::Idle | wire::Role::Unspecified), _) => ReplicaRole::Idle,
        (None, _) if seen.pod.is_none() => ReplicaRole::Absent,
        (None, Contact::Gone) => ReplicaRole::Ended,
        (None, _) => ReplicaRole::Unreachable,
    }
}

fn condition(
    verdict: Verdict,
    generation: Option<i64>,
    previous: Option<&BrokerClusterStatus>,
    at: &Timestamp,
) -> Condition {
    let before = previous.and_then(|status| status.conditions.iter().find(|c| c.kind == verdict.kind));
    let since = before.filter(|before| before.status == verdict.status).map(|before| &before.last_transition_time);
    Condition {
        kind: verdict.kind.to_owned(),
        status: verdict.status,
        reason: verdict.reason,
        message: verdict.message,
        last_transition_time: since.unwrap_or(at).clone(),
        observed_generation: generation,
    }
}

/// Wire numbers are unsigned, the API's are not.
pub(crate) fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
