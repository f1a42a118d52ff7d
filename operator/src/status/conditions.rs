//! Computes the status conditions from a snapshot. Pure.

use understudy_crds::{BrokerClusterStatus, ConditionStatus};
use understudy_election::{Decision, Register, WaitReason};

use crate::model::scale_down::HeldFor;
use crate::model::settings::{difference as settings_difference, wanted as wanted_settings};
use crate::model::volume_change::{self, VolumeStep};

use super::shared_store::{WAITING_FOR_FENCING, waiting_for_fencing};
use super::{RESOURCES_AVAILABLE, Snapshot, Verdict, blocked_text, gateways, pods, remote, role, volumes, warnings};

/// The reasons that need an administrator, because waiting does not resolve them.
const NEEDS_A_PERSON: [&str; 28] = [
    "ApplyFailed",
    "AwaitsPromotion",
    "AwaitsRestart",
    "AwaitsSwitchover",
    "BuildFailed",
    "EndpointRefused",
    "GatewaysFailing",
    "InvalidAnnotation",
    "InvalidSpec",
    "LeaseUnswappable",
    "LeaseWentBack",
    "NoCleanStore",
    "NoInSyncMemberLeft",
    "PodFailing",
    "PodStuckTerminating",
    "PodsRefused",
    "RecoveryUnsafe",
    "ReferenceMissing",
    "RestoreFailed",
    "RestoreRefused",
    "RollHeld",
    "Sealed",
    "StandbyNotPromoted",
    "StandbyPromoted",
    "VolumeNotExclusive",
    WAITING_FOR_FENCING,
    volume_change::HELD,
    volumes::CLAIM_DELETED,
];

/// All conditions, in display order. `Reconciling` and `Stalled` are present only while true, following the kstatus
/// convention.
pub(super) fn all(snapshot: &Snapshot<'_>, previous: Option<&BrokerClusterStatus>) -> Vec<Verdict> {
    let available = available(snapshot);
    let durable = durable(snapshot, &available);
    let ready = ready(snapshot, &available);
    let progressing = progressing(&ready);
    let standing = standing(&ready);
    let control_plane = control_plane_reachable(snapshot);
    let resources = resources_available(snapshot);
    let all = [available, ready, durable, progressing, control_plane, resources];
    all.into_iter().chain(standing).chain(volumes_grown(snapshot)).chain(warnings::all(snapshot, previous)).collect()
}

/// Present while a volume expansion is refused or in progress. It does not affect `Ready`, because the cluster
/// otherwise works normally.
fn volumes_grown(snapshot: &Snapshot<'_>) -> Option<Verdict> {
    let verdict = |reason, text: &String| Verdict::new("VolumesGrown", ConditionStatus::False, reason, text.clone());
    let refused = snapshot.workload.growth_refused.as_ref().map(|text| verdict("GrowthRefused", text));
    refused.or_else(|| snapshot.workload.resizing.as_ref().map(|text| verdict("VolumesResizing", text)))
}

/// Whether the cluster is converging on its spec without an administrator.
pub(super) fn progressing(ready: &Verdict) -> Verdict {
    let status = match ready.status {
        ConditionStatus::False if !needs_a_person(ready) => ConditionStatus::True,
        ConditionStatus::Unknown => ConditionStatus::Unknown,
        _ => ConditionStatus::False,
    };
    Verdict::new("Progressing", status, &ready.reason, ready.message.clone())
}

pub(super) fn standing(ready: &Verdict) -> Option<Verdict> {
    let kind = match ready.status {
        ConditionStatus::True => return None,
        _ if needs_a_person(ready) => "Stalled",
        _ => "Reconciling",
    };
    Some(Verdict::new(kind, ConditionStatus::True, &ready.reason, ready.message.clone()))
}

/// The conditions that depend on the brokers and the Lease, set to `Unknown` for a cluster that has no supervisor.
pub(super) fn unseen() -> Vec<Verdict> {
    let message = "the operator does not monitor the brokers until the problem in the Ready condition is fixed";
    let kinds = ["Available", "Durable", "ControlPlaneReachable", RESOURCES_AVAILABLE];
    kinds.map(|kind| Verdict::new(kind, ConditionStatus::Unknown, "NotObserved", message.into())).into()
}

fn needs_a_person(ready: &Verdict) -> bool {
    NEEDS_A_PERSON.contains(&ready.reason.as_str())
}

/// Whether the brokers can reach the API server, judged by Lease renewals. Without it they keep serving, but cannot
/// shrink the in-sync set.
fn control_plane_reachable(snapshot: &Snapshot<'_>) -> Verdict {
    use ConditionStatus::{False, True, Unknown};
    let verdict = |status, reason: &str, message| Verdict::new("ControlPlaneReachable", status, reason, message);
    let Register::Held(observed) = snapshot.register else {
        return verdict(Unknown, "NoLease", "the Lease is missing, blank or has not been read yet".into());
    };
    let Some(primary) = snapshot.serving() else {
        return verdict(Unknown, "NoPrimary", "no primary is serving, so Lease renewals cannot be checked".into());
    };
    let since = snapshot.now.saturating_sub(observed.unchanged_since);
    if since <= observed.lease.duration() {
        return verdict(True, "LeaseRenewed", "the primary is renewing the Lease".into());
    }
    let name = primary.identity.as_ref().map(|identity| identity.name.clone()).unwrap_or_default();
    let seconds = observed.lease.duration().as_secs();
    let message = format!(
        "{name} has not renewed the Lease for more than {seconds} s. It keeps serving, but confirms stop if an \
         in-sync backup fails: check its access to the API server"
    );
    verdict(False, "LeaseNotRenewed", message)
}

fn available(snapshot: &Snapshot<'_>) -> Verdict {
    use ConditionStatus::{False, True, Unknown};
    let verdict = |status, reason: &str, message| Verdict::new("Available", status, reason, message);
    if let Some(restoring) = &snapshot.workload.restoring {
        return verdict(False, restoring.reason, restoring.message.clone());
    }
    if let Some(message) = waiting_for_fencing(snapshot) {
        return verdict(False, WAITING_FOR_FENCING, message);
    }
    if let Some((reason, message)) = remote::unavailable(snapshot) {
        return verdict(False, reason, message);
    }
    if let (Some(lease), Some(_)) = (snapshot.lease(), snapshot.serving()) {
        if let Some(unrouted) = snapshot.unrouted {
            return verdict(False, unrouted.reason, unrouted.message.clone());
        }
        let name = lease.holder().map(|holder| holder.name.to_string()).unwrap_or_default();
        return verdict(True, "PrimaryServing", format!("{name} is serving as primary of epoch {}", lease.epoch()));
    }
    if snapshot.cluster.orders.hibernated && snapshot.workload.pods == 0 {
        return verdict(
            False,
            "Hibernated",
            "the cluster is hibernated: it has no pods, and its volumes are kept".into(),
        );
    }
    match snapshot.decision {
        Some(Decision::Wait { reason, .. }) if may_serve_unseen(snapshot, reason) => {
            verdict(Unknown, reason.kind(), reason.to_string())
        }
        Some(Decision::Blocked { .. }) if let Some((reason, message)) = &snapshot.operation => {
            verdict(False, reason, message.clone())
        }
        Some(Decision::Blocked { reason }) => verdict(False, reason.kind(), blocked_text(reason, snapshot.epoch)),
        Some(Decision::Wait { reason: WaitReason::PrimaryHealthy { primary }, .. }) => {
            verdict(False, "PrimaryStarting", format!("{} was elected and is not serving yet", primary.name))
        }
        Some(Decision::Wait { reason: reason @ WaitReason::LeaseUnread, .. }) => {
            verdict(Unknown, reason.kind(), reason.to_string())
        }
        Some(Decision::Wait { reason, .. }) => verdict(False, reason.kind(), reason.to_string()),
        Some(Decision::Elect { .. } | Decision::Create { .. }) => {
            verdict(False, "Electing", "a primary is being elected".into())
        }
        None => verdict(Unknown, "NotObserved", "the operator has not contacted the brokers yet".into()),
    }
}

/// Whether only the operator may have lost the primary, as with a wrong certificate or NetworkPolicy.
fn may_serve_unseen(snapshot: &Snapshot<'_>, reason: &WaitReason) -> bool {
    let (WaitReason::StillHeard { primary, .. } | WaitReason::NotHeard { primary }) = reason else { return false };
    snapshot.seen(primary.name.as_str()).is_some_and(|seen| seen.pod.as_ref().is_some_and(|pod| pod.ready))
}

fn durable(snapshot: &Snapshot<'_>, available: &Verdict) -> Verdict {
    use ConditionStatus::{False, True, Unknown};
    let verdict = |status, reason: &str, message| Verdict::new("Durable", status, reason, message);
    let (Some(lease), Some(primary)) = (snapshot.lease(), snapshot.serving()) else {
        return match available.status {
            Unknown => verdict(Unknown, "NoPrimary", "the operator cannot tell whether a primary is serving".into()),
            _ => verdict(False, "NoPrimary", "no primary is serving, so no messages are confirmed".into()),
        };
    };
    let (in_sync, needed) = (lease.in_sync().len(), usize::from(snapshot.min_in_sync()));
    if in_sync < needed {
        let message = format!(
            "{in_sync} in sync, minInSync is {needed}: publishers get no confirms until more replicas are in sync"
        );
        return verdict(False, "BelowMinInSync", message);
    }
    if !primary.confirms_held.is_empty() {
        return verdict(False, "ConfirmsHeld", primary.confirms_held.clone());
    }
    verdict(True, "InSync", format!("{in_sync} replicas hold every confirmed message, minInSync is {needed}"))
}

/// True only if the objects, the pods, their revision and the in-sync set all match the spec.
fn ready(snapshot: &Snapshot<'_>, available: &Verdict) -> Verdict {
    use ConditionStatus::{False, True, Unknown};
    let verdict = |status, reason: &str, message| Verdict::new("Ready", status, reason, message);
    let cluster = snapshot.cluster;
    if let Some(problem) = snapshot.problem {
        return verdict(False, problem.reason, problem.message.clone());
    }
    if snapshot.workload.restoring.is_some() || available.reason == WAITING_FOR_FENCING {
        return verdict(False, &available.reason, available.message.clone());
    }
    if let Some((reason, message)) = volumes::deleted(snapshot).or_else(|| snapshot.operation.clone()) {
        return verdict(False, reason, message);
    }
    if cluster.orders.hibernated {
        return match snapshot.workload.pods {
            0 => verdict(True, "Hibernated", "the cluster is hibernated and has no pods".into()),
            pods if cluster.orders.paused => {
                let message = format!("hibernation is requested, but reconciliation is paused: keeping {pods} pods");
                verdict(False, "Paused", message)
            }
            pods => verdict(False, "Scaling", format!("stopping {pods} pods for hibernation")),
        };
    }
    let wanted = i32::from(cluster.replicas);
    if let Some(refused) = snapshot.workload.pods_refused.as_ref().filter(|_| snapshot.workload.pods < wanted) {
        let message = format!("{} of {wanted} pods exist: {refused}", snapshot.workload.pods);
        return verdict(False, "PodsRefused", message);
    }
    let names: Vec<String> = cluster.pod_names().filter(|name| !cluster.orders.fenced.contains(name)).collect();
    // A transient pod problem must not hide an outage that needs an administrator.
    let passing = |finding: Option<_>| finding.filter(|_| !needs_a_person(available));
    let finding = passing(pods::being_replaced(snapshot))
        .or_else(|| pods::failing(snapshot))
        .or_else(|| passing(pods::stuck_terminating(snapshot).or_else(|| pods::pending(snapshot))));
    if let Some((reason, message)) = finding {
        return verdict(False, reason, message);
    }
    if available.reason == "Standby" {
        return remote::standby_ready(snapshot);
    }
    if available.status != True {
        let status = if available.status == Unknown { Unknown } else { False };
        return verdict(status, &available.reason, available.message.clone());
    }
    if cluster.orders.paused && snapshot.workload.is_behind {
        return verdict(False, "Paused", "spec changes are not applied while reconciliation is paused".into());
    }
    if snapshot.pods_held > cluster.replicas {
        let message =
            format!("keeping {} pods until {}", snapshot.pods_held, snapshot.held_for.unwrap_or(&HeldFor::Role));
        return verdict(False, "Scaling", message);
    }
    if snapshot.workload.pods != wanted {
        return verdict(False, "Scaling", format!("scaling from {} to {wanted} pods", snapshot.workload.pods));
    }
    let outdated = names.iter().find_map(|name| {
        let status = snapshot.seen(name)?.live_status(snapshot.now)?;
        (!status.needs_upgrade.is_empty()).then(|| format!("{name}: {}", status.needs_upgrade))
    });
    if let Some(outdated) = outdated {
        return verdict(False, "UpgradeNeeded", outdated);
    }
    if let Some((reason, text)) = snapshot.rollout.text() {
        return verdict(False, reason, text + &pods::terminating_note(snapshot));
    }
    if snapshot.workload.update_revision.is_none() {
        return verdict(
            False,
            "Rolling",
            "waiting for the StatefulSet controller to observe the latest pod template".into(),
        );
    }
    if let Some((reason, message)) = snapshot.volume_change.map(VolumeStep::text) {
        return verdict(False, reason, message);
    }
    let is_slow = |name: &String| snapshot.serving().is_some_and(|primary| primary.slow_backups.contains(name));
    let outside: Vec<String> = names
        .iter()
        .filter(|name| !snapshot.is_active_member(name))
        .map(|name| match is_slow(name) {
            true => format!("{name} (too slow: check its disk, CPU and network)"),
            false => format!("{name} ({})", role(snapshot.seen(name), snapshot.now)),
        })
        .collect();
    if !outside.is_empty() {
        return verdict(False, "NotInSync", format!("not in sync: {}", outside.join(", ")));
    }
    if snapshot.lease().is_some_and(|lease| lease.in_sync().len() > usize::from(cluster.replicas)) {
        return verdict(False, "Scaling", "a removed replica is still in the in-sync set".into());
    }
    let pod_ready = |name: &&String| snapshot.seen(name).and_then(|s| s.pod.as_ref()).is_some_and(|pod| pod.ready);
    let unready: Vec<&str> = names.iter().filter(|name| !pod_ready(name)).map(String::as_str).collect();
    if !unready.is_empty() {
        return verdict(False, "PodsNotReady", format!("not ready: {}", unready.join(", ")));
    }
    let wanted_settings = wanted_settings(cluster);
    let behind = names.iter().find_map(|name| {
        let own = snapshot.seen(name)?.live_status(snapshot.now)?.settings.as_ref();
        Some(format!("{name} still has {}", settings_difference(own, &wanted_settings)?))
    });
    if cluster.orders.paused && behind.is_some() {
        return verdict(False, "Paused", "spec changes are not applied while reconciliation is paused".into());
    }
    if let Some(behind) = behind {
        let message = format!("{behind}; the kubelet delivers new settings within about a minute");
        return verdict(False, "SettingsPending", message);
    }
    if let Some((reason, message)) = gateways::not_ready(snapshot) {
        return verdict(False, reason, message);
    }
    if !cluster.orders.fenced.is_empty() {
        let fenced: Vec<&str> = cluster.orders.fenced.iter().map(String::as_str).collect();
        let message = format!("fenced: {}; all others are in sync", fenced.join(", "));
        return verdict(True, "Fenced", message);
    }
    verdict(True, "AsSpecified", format!("{wanted} replicas, all in sync"))
}

/// False while a reachable replica is low on memory or disk. Replicas outside the in-sync set count too, because they
/// join it after their catch-up.
fn resources_available(snapshot: &Snapshot<'_>) -> Verdict {
    use ConditionStatus::{False, True, Unknown};
    let verdict = |status, reason: &str, message| Verdict::new(RESOURCES_AVAILABLE, status, reason, message);
    let (mut memory, mut disk, mut heard) = (false, false, 0);
    let mut texts = Vec::new();
    for name in snapshot.cluster.pod_names() {
        let Some(status) = snapshot.seen(&name).and_then(|seen| seen.live_status(snapshot.now)) else { continue };
        heard += 1;
        let Some(alarms) = &status.alarms else { continue };
        memory |= alarms.memory.is_some();
        disk |= alarms.disk.is_some();
        texts.extend(alarms.describe(&name));
    }
    let blocked = snapshot.serving().map_or("", |primary| primary.publishers_blocked.as_str());
    let reason = match (memory, disk) {
        (true, true) => "MemoryAndDiskAlarm",
        (true, false) => "MemoryAlarm",
        (false, true) => "DiskAlarm",
        // Every other cause begins with a replica's name or a number.
        (false, false) if blocked.starts_with("vhost '") => return verdict(False, "VhostBlocked", blocked.into()),
        (false, false) if heard == 0 => return verdict(Unknown, "NotObserved", "no broker is reachable".into()),
        (false, false) => return verdict(True, "NoAlarm", "no replica is low on memory or disk".into()),
    };
    let consequence = if blocked.is_empty() { "" } else { "; publishers are blocked" };
    verdict(False, reason, format!("{}{consequence}", texts.join("; ")))
}
