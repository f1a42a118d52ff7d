//! Computes a group's status, and writes it unless nothing or only a counter has changed.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff;
use kube::api::{Api, Patch, PatchParams};
use kube::core::error_boundary::InvalidObject;
use kube::{Client, Resource};
use serde_json::{Value, json};
use understudy_crds::group::{MoveStatus, SetState, SetStatus, VhostStatus};
use understudy_crds::{BrokerGroup, BrokerGroupStatus, Condition, ConditionStatus, Timestamp};
use understudy_group::{self as map, GroupStatus};

use super::members::Member;
use super::spreading::Spreading;
use crate::model::assignment::Problem;
use crate::status::events::EventPublisher;
use crate::status::{new_warnings, to_i64};
use crate::topology::printable;

/// Time between passes while the group is changing.
pub(super) const BUSY_INTERVAL: Duration = Duration::from_secs(2);
/// Time between passes otherwise. Such a pass usually sends one request, to the first set.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// A wait that has lasted this long is checked at the idle interval.
const BUSY_FOR: Duration = Duration::from_secs(300);
/// Minimum age of a status before it is rewritten only for its counters.
const COUNTERS_EVERY: Duration = Duration::from_secs(30);
/// The same while a virtual host moves.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
/// With names of 255 bytes, this keeps the list under 40 KiB.
const MAX_VHOSTS: usize = 100;
/// Reasons for which waiting does not help.
const NEEDS_ADMINISTRATOR: [&str; 11] = [
    "ApplyFailed",
    "BuildFailed",
    "ClusterNotFound",
    "GatewaysFailing",
    "InvalidSpec",
    "JoinRefused",
    "ReferenceMissing",
    "SetStalled",
    "SpecRefused",
    "UserMismatch",
    "VolumesLeft",
];

/// Copies the sets and the map into `status`. Without a map, the figures that came from it stay.
pub(super) fn mirror(status: &mut BrokerGroupStatus, members: &[Member<'_>], map: Option<&GroupStatus>) {
    let count = |sets: usize| i32::try_from(sets).unwrap_or(i32::MAX);
    status.sets = members.iter().map(|member| set_status(member, map.is_some())).collect();
    status.set_count = count(members.len());
    status.owned_sets = count(members.iter().filter(|member| member.is_owned && member.is_admitted).count());
    let has_joined = |set: &&SetStatus| !matches!(set.state, SetState::Pending | SetState::Joining);
    status.ready_sets = count(status.sets.iter().filter(has_joined).filter(|set| set.ready).count());
    let Some(map) = map else { return };
    let mut vhosts = Vec::from_iter(&map.vhosts);
    vhosts.sort_by_key(|vhost| (vhost.moving.is_none(), &vhost.name));
    status.vhost_count = i64::try_from(vhosts.len()).unwrap_or(i64::MAX);
    status.vhosts = vhosts.into_iter().take(MAX_VHOSTS).map(vhost_status).collect();
}

fn set_status(member: &Member<'_>, has_map: bool) -> SetStatus {
    let figures = match member.entry {
        Some(entry) => SetStatus {
            vhosts: to_i64(entry.vhosts),
            queues: to_i64(entry.queues),
            messages: to_i64(entry.messages),
            bytes: to_i64(entry.bytes),
            connections: to_i64(entry.connections),
            message: entry.problem.as_deref().map(printable),
            ..SetStatus::default()
        },
        None => member.before.filter(|_| !has_map).cloned().unwrap_or_default(),
    };
    let (primary, node) = member.primary().unzip();
    SetStatus {
        name: member.name.to_string(),
        state: member.state,
        ready: is_ready(member),
        primary: primary.map(str::to_owned),
        node: node.flatten().map(str::to_owned),
        ..figures
    }
}

fn vhost_status(vhost: &map::VhostStatus) -> VhostStatus {
    VhostStatus {
        name: printable(&vhost.name),
        set: vhost.set.clone(),
        spread: vhost.spread,
        messages: to_i64(vhost.messages),
        moving: vhost.moving.as_ref().map(|moving| MoveStatus {
            to: moving.to.clone(),
            phase: moving.phase.name().into(),
            bytes_copied: to_i64(moving.bytes_copied),
            bytes_left: to_i64(moving.bytes_left),
            message: moving.problem.as_deref().map(printable),
        }),
    }
}

pub(super) fn is_ready(member: &Member<'_>) -> bool {
    let generation = member.cluster.and_then(|cluster| cluster.metadata.generation);
    let ready = member.condition("Ready").filter(|ready| ready.observed_generation == generation);
    member.is_admitted && ready.is_some_and(|ready| ready.status == ConditionStatus::True)
}

pub(super) fn why_not_ready<'a>(member: &'a Member<'_>) -> &'a str {
    let ready = member.condition("Ready").filter(|ready| ready.status != ConditionStatus::True);
    ready.map_or("its status is not up to date", |ready| &ready.message)
}

/// The reason why a set does not match the spec yet. The message has no counters, because each change of it causes a
/// write.
pub(super) fn waits_for(member: &Member<'_>, must_drain: bool) -> Option<Problem> {
    let name = &member.name;
    let detail = member.entry.and_then(|entry| entry.problem.as_ref());
    let detail = detail.map(|problem| format!(": {problem}")).unwrap_or_default();
    let stalled = member.condition("Stalled").filter(|_| member.is_admitted);
    let (reason, message) = match (member.state, stalled) {
        (SetState::Removing, _) => ("SetRemoving", format!("removing {name}")),
        (_, Some(stalled)) => ("SetStalled", format!("{name}: {}: {}", stalled.reason, stalled.message)),
        _ if !member.is_admitted => ("SetsPending", format!("waiting for BrokerCluster {name}")),
        _ if member.entry.is_some_and(|entry| entry.is_recovering()) => ("SetRecovering", format!("{name}{detail}")),
        (SetState::Draining, _) => ("SetDraining", format!("{name} is draining, {}{detail}", held_by(member))),
        _ if !is_ready(member) => ("SetNotReady", format!("{name} is not ready: {}", why_not_ready(member))),
        (SetState::Pending | SetState::Joining, _) => ("SetJoining", format!("waiting for {name} to join{detail}")),
        (SetState::Active, _) if must_drain => ("SetDraining", format!("waiting for {name} to start draining")),
        _ if member.entry.is_some_and(|entry| !entry.reachable) => {
            ("SetUnreachable", format!("the first set cannot reach {name}{detail}"))
        }
        _ => return None,
    };
    Some(Problem { reason, message })
}

fn held_by(member: &Member<'_>) -> &'static str {
    match member.entry {
        Some(entry) if !entry.reachable => "but the first set cannot reach it",
        Some(entry) if entry.vhosts > 0 => "and waits for its virtual hosts to move to other sets",
        Some(entry) if entry.messages > 0 => "and waits for its remaining messages to be moved or consumed",
        _ => "and waits for the first set to confirm that it is empty",
    }
}

/// Sets the conditions. `Ready` reports the first problem that needs an administrator, or else the first one.
pub(super) fn set_conditions(
    status: &mut BrokerGroupStatus,
    problems: &[Problem],
    spreading: &Spreading<'_>,
    warnings: &[(&str, Option<(&str, String)>)],
    now: jiff::Timestamp,
) {
    use ConditionStatus::{False, True, Unknown};
    let condition = |kind: &str, value, reason: &str, message: &str| {
        let before = status.conditions.iter().find(|before| before.kind == kind && before.status == value);
        Condition {
            kind: kind.to_owned(),
            status: value,
            reason: reason.to_owned(),
            message: printable(message),
            last_transition_time: before.map_or_else(|| timestamp(now), |it| it.last_transition_time.clone()),
            observed_generation: status.observed_generation,
        }
    };
    let stalled = problems.iter().find(|problem| NEEDS_ADMINISTRATOR.contains(&problem.reason));
    let mut conditions = match stalled.or(problems.first()) {
        None => vec![condition("Ready", True, "AsSpecified", "all sets and gateways are ready")],
        Some(Problem { reason, message }) => {
            let kind = if stalled.is_some() { "Stalled" } else { "Reconciling" };
            vec![condition("Ready", False, reason, message), condition(kind, True, reason, message)]
        }
    };
    let (value, reason, message) = match spreading {
        Spreading::Disabled => (Unknown, "Disabled", "spec.spreadPrimaries is false"),
        Spreading::Unknown => (Unknown, "NotObserved", "the placement of the primaries has not been checked"),
        Spreading::Even => (True, "Even", "no switchover would spread the primaries more evenly"),
        Spreading::Waiting | Spreading::SwitchOver { .. } => {
            (False, "Spreading", "switching over one set at a time, once it has been stable for 30 seconds")
        }
    };
    conditions.push(condition("PrimariesSpread", value, reason, message));
    for (kind, finding) in warnings {
        conditions.extend(finding.as_ref().map(|(reason, message)| condition(kind, False, reason, message)));
    }
    status.conditions = conditions;
}

/// Returns the time until the next pass.
pub(super) async fn write(
    client: &Client,
    group: &BrokerGroup,
    mut status: BrokerGroupStatus,
    now: jiff::Timestamp,
) -> kube::Result<Duration> {
    let (before, delay) = (group.status.clone().unwrap_or_default(), next_pass(&status, now));
    let every = if is_moving(&status) { PROGRESS_EVERY } else { COUNTERS_EVERY };
    let is_due = before.updated_at.as_ref().is_none_or(|at| age(at, now) >= every);
    if status != before && (is_due || without_counters(&status) != without_counters(&before)) {
        status.updated_at = Some(timestamp(now));
        let mut value = json!(status);
        if let Some(gateway) = &status.gateway {
            // A merge patch removes a field only if it is null.
            value["gateway"]["image"] = json!(gateway.image);
        }
        if let Some(backup) = &status.backup {
            value["backup"]["lastSuccessTime"] = json!(backup.last_success_time);
            value["backup"]["lastScheduleTime"] = json!(backup.last_schedule_time);
        }
        patch(client, &group.metadata, value).await?;
        let events = EventPublisher::new(client.clone(), group.object_ref(&()));
        for warning in new_warnings(&before.conditions, &status.conditions) {
            events.warning(&warning.reason, "Report", warning.message.clone());
        }
        let stalled = |status: &BrokerGroupStatus| find(status, "Stalled").map(|it| it.message.clone());
        if let Some(error) = stalled(&status).filter(|error| Some(error) != stalled(&before).as_ref()) {
            let ObjectMeta { name, namespace, .. } = &group.metadata;
            tracing::warn!(group = name, namespace, error, "the group needs an administrator");
        }
    }
    Ok(delay)
}

/// Reports a group that this operator cannot decode, and leaves the rest of its status as it is.
pub(super) async fn write_unreadable(
    client: &Client,
    metadata: &ObjectMeta,
    error: &InvalidObject,
    now: jiff::Timestamp,
) -> kube::Result<Duration> {
    let message = format!("this operator cannot parse the BrokerGroup; correct it or upgrade the operator: {error}");
    let mut status = BrokerGroupStatus { observed_generation: metadata.generation, ..BrokerGroupStatus::default() };
    set_conditions(&mut status, &[Problem { reason: "InvalidSpec", message }], &Spreading::Unknown, &[], now);
    patch(client, metadata, json!({"observedGeneration": metadata.generation, "conditions": status.conditions}))
        .await?;
    Ok(crate::reconcile::failures::RESYNC_AFTER)
}

/// Fails if the group has changed since it was read, so that an outdated cache cannot change the first set.
async fn patch(client: &Client, metadata: &ObjectMeta, status: Value) -> kube::Result<()> {
    let api: Api<super::Stored> = Api::namespaced(client.clone(), metadata.namespace.as_deref().unwrap_or_default());
    let patch = Patch::Merge(json!({"metadata": {"resourceVersion": metadata.resource_version}, "status": status}));
    api.patch_status(metadata.name.as_deref().unwrap_or_default(), &PatchParams::default(), &patch).await.map(drop)
}

fn next_pass(status: &BrokerGroupStatus, now: jiff::Timestamp) -> Duration {
    let is_recent = |condition: &&Condition| age(&condition.last_transition_time, now) < BUSY_FOR;
    let spreading = find(status, "PrimariesSpread").filter(|it| it.status == ConditionStatus::False);
    let is_busy = find(status, "Reconciling").into_iter().chain(spreading).any(|it| is_recent(&it));
    if is_busy || is_moving(status) { BUSY_INTERVAL } else { IDLE_INTERVAL }
}

fn is_moving(status: &BrokerGroupStatus) -> bool {
    status.vhosts.iter().any(|vhost| vhost.moving.is_some())
}

fn without_counters(status: &BrokerGroupStatus) -> BrokerGroupStatus {
    let mut status = status.clone();
    for set in &mut status.sets {
        (set.queues, set.messages, set.bytes, set.connections) = (0, 0, 0, 0);
    }
    for vhost in &mut status.vhosts {
        vhost.messages = 0;
        vhost.moving.iter_mut().for_each(|moving| (moving.bytes_copied, moving.bytes_left) = (0, 0));
    }
    status
}

fn find<'a>(status: &'a BrokerGroupStatus, kind: &str) -> Option<&'a Condition> {
    status.conditions.iter().find(|condition| condition.kind == kind)
}

fn timestamp(now: jiff::Timestamp) -> Timestamp {
    Timestamp::from_unix_ms(now.as_millisecond())
}

/// A time that cannot be parsed counts as long ago, and one in the future as now.
pub(super) fn age(at: &Timestamp, now: jiff::Timestamp) -> Duration {
    at.0.parse().map_or(Duration::MAX, |at| now.duration_since(at).try_into().unwrap_or_default())
}
