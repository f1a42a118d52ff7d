//! Decides when a primary may be switched over to spread a group; `ring` decides which. Pure.
//!
//! All times come from the sets' statuses, so a restart of the operator neither repeats nor delays a switchover.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::jiff;
use kube::ResourceExt;
use understudy_crds::group::SetState;
use understudy_crds::{
    BrokerCluster, ConditionStatus, FORCE_PRIMARY_ANNOTATION, MAINTENANCE_ANNOTATION, RECONCILE_ANNOTATION,
    ReplicaRole, SWITCHOVER_ANNOTATION, Timestamp,
};

use super::members::Member;
use super::ring::{Placed, next_move};
use super::status::age;
use crate::model::node::Nodes;

/// How long a set's readiness and primary must be unchanged before it is switched over. A node that keeps failing
/// therefore gets no primary.
const SETTLES_AFTER: Duration = Duration::from_secs(30);
/// The pause after a change of primary in any set, in which its clients resume.
const BETWEEN_MOVES: Duration = Duration::from_secs(5);
/// Reasons of `Ready` that allow a switchover. A reason such as `PodPending` can hide a rolling update, and `Ready`
/// records no time for a backup that returns while it stays false.
const STEADY_REASONS: [&str; 2] = ["AsSpecified", "Fenced"];

#[derive(Debug)]
pub(super) enum Spreading<'a> {
    Disabled,
    /// No set has a primary on a known node.
    Unknown,
    Even,
    /// A better placement exists, but a set must settle or a switchover must finish first.
    Waiting,
    SwitchOver {
        cluster: &'a BrokerCluster,
        pod: &'a str,
    },
}

struct Candidate<'a> {
    cluster: &'a BrokerCluster,
    node: &'a str,
    /// The in-sync backups that may become primary, by node.
    backups: BTreeMap<&'a str, &'a str>,
    is_settled: bool,
}

pub(super) fn decide<'a>(members: &'a [Member<'a>], nodes: &Nodes, now: jiff::Timestamp) -> Spreading<'a> {
    let serving =
        members.iter().filter(|it| it.is_admitted && !matches!(it.state, SetState::Drained | SetState::Removing));
    let sets: Vec<Candidate<'_>> = serving.clone().filter_map(|member| candidate(member, nodes, now)).collect();
    let best_move = |only_settled: bool| {
        let placed = sets.iter().map(|set| Placed {
            node: set.node,
            targets: set.backups.keys().copied().filter(|_| set.is_settled || !only_settled).collect(),
        });
        let (index, node) = next_move(&Vec::from_iter(placed))?;
        let set = sets.get(index)?;
        Some(Spreading::SwitchOver { cluster: set.cluster, pod: set.backups.get(node)? })
    };
    let is_busy = |cluster: &BrokerCluster| {
        has_annotation(cluster, [SWITCHOVER_ANNOTATION, FORCE_PRIMARY_ANNOTATION])
            || primary_changes(cluster).any(|at| age(at, now) < BETWEEN_MOVES)
    };
    match best_move(false) {
        None if sets.is_empty() => Spreading::Unknown,
        None => Spreading::Even,
        Some(_) if serving.filter_map(|member| member.cluster).any(is_busy) => Spreading::Waiting,
        Some(_) => best_move(true).unwrap_or(Spreading::Waiting),
    }
}

fn candidate<'a>(member: &'a Member<'a>, nodes: &Nodes, now: jiff::Timestamp) -> Option<Candidate<'a>> {
    let (cluster, ready) = (member.cluster?, member.condition("Ready")?);
    let node = member.primary()?.1?;
    let last_change = cluster.status.as_ref()?.last_failover.as_ref();
    let is_pinned = cluster.spec.primary.preferred.is_some()
        || last_change.is_some_and(|it| it.reason == understudy_election::Cause::SLOW_DISK.name())
        || has_annotation(cluster, [MAINTENANCE_ANNOTATION, RECONCILE_ANNOTATION]);
    let is_usable = |node: &&str| !is_pinned && !nodes.is_cordoned(node) && nodes.is_lost(node) != Some(true);
    let backups = cluster.status.as_ref()?.replica_statuses.iter();
    let backups = backups.filter(|replica| replica.in_sync && replica.role == ReplicaRole::Backup);
    let backups = backups.filter_map(|it| Some((it.node.as_deref().filter(is_usable)?, it.name.as_str())));
    let is_settled = member.condition("Available").is_some_and(|it| it.status == ConditionStatus::True)
        && !member.is_moving
        && ready.observed_generation == cluster.metadata.generation
        && STEADY_REASONS.contains(&ready.reason.as_str())
        && primary_changes(cluster).chain([&ready.last_transition_time]).all(|at| age(at, now) >= SETTLES_AFTER);
    Some(Candidate { cluster, node, backups: backups.collect(), is_settled })
}

/// The times of the last change of primary and of the last requested switchover, even if that was refused.
fn primary_changes(cluster: &BrokerCluster) -> impl Iterator<Item = &Timestamp> {
    cluster.status.iter().flat_map(|status| {
        let failover = status.last_failover.iter().flat_map(|it| [&it.elected_at, &it.serving_at]).flatten();
        failover.chain(status.last_switchover.as_ref().map(|last| &last.at))
    })
}

pub(super) fn has_annotation(cluster: &BrokerCluster, names: [&str; 2]) -> bool {
    names.iter().any(|name| cluster.annotations().get(*name).is_some_and(|value| !value.is_empty()))
}
