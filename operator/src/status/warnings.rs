//! Conditions that warn of a risk. They are present only while false, and do not affect `Ready`. Pure.

use understudy_crds::{BrokerClusterStatus, Condition, ConditionStatus};

use super::{Snapshot, Verdict, spec_checks, volumes};
use crate::model::backups::BACKED_UP;

const SPREAD: &str = "ReplicasSpread";
const DRAIN: &str = "DrainTolerated";
const LINKS: &str = "LinksResumed";
pub(crate) const SIDECARS: &str = "SidecarsConfigured";
pub(crate) const NOT_PUBLISHED: &str = "SettingsNotPublished";
const VOLUMES: &str = "VolumesMatch";
pub(crate) const PLAUSIBLE: &str = "SpecPlausible";
const REPLACED: &str = "BackupReplaced";
pub(crate) const DEFAULTS: &str = "DefaultsCurrent";
pub(crate) const NETWORK: &str = "NetworkOpen";
const USERS: &str = "UsersManaged";

pub(super) fn all(snapshot: &Snapshot<'_>, previous: Option<&BrokerClusterStatus>) -> impl Iterator<Item = Verdict> {
    let replacement = snapshot.replacement.map(|plan| (plan.reason(), plan.to_string()));
    let backup = snapshot.workload.backup.as_ref().filter(|_| snapshot.cluster.backup.is_some());
    let before = previous.and_then(|status| Some((status.backup.as_ref()?, status.conditions.as_slice())));
    let findings = [
        (SPREAD, spread(snapshot)),
        (DRAIN, drain(snapshot)),
        (REPLACED, replacement),
        (BACKED_UP, backup.and_then(|backup| backup.problem(&snapshot.cluster.name, before, snapshot.unix_now))),
        (LINKS, paused_links(snapshot)),
        (PLAUSIBLE, spec_checks::find(snapshot.cluster)),
        (VOLUMES, volumes::mismatch(snapshot)),
        (SIDECARS, snapshot.warnings.sidecars.clone().map(|text| (NOT_PUBLISHED, text))),
        (DEFAULTS, snapshot.warnings.defaults.clone()),
        (NETWORK, snapshot.warnings.network.clone()),
        (USERS, snapshot.warnings.users.clone()),
    ];
    findings.into_iter().filter_map(|(kind, finding)| {
        finding.map(|(reason, message)| Verdict::new(kind, ConditionStatus::False, reason, message))
    })
}

/// The warnings that have appeared or changed their reason, each of which is worth an event.
pub(crate) fn new_warnings<'a>(before: &'a [Condition], after: &'a [Condition]) -> impl Iterator<Item = &'a Condition> {
    let is_warning = |condition: &&Condition| {
        [SPREAD, DRAIN, REPLACED, BACKED_UP, LINKS, PLAUSIBLE, VOLUMES, SIDECARS, DEFAULTS, NETWORK, USERS]
            .contains(&condition.kind.as_str())
            || (condition.kind == "Stalled"
                && [
                    volumes::CLAIM_DELETED,
                    "EndpointRefused",
                    "PodStuckTerminating",
                    "RestoreFailed",
                    "WaitingForFencing",
                ]
                .contains(&&*condition.reason))
    };
    after.iter().filter(is_warning).filter(move |condition| {
        !before.iter().any(|known| known.kind == condition.kind && known.reason == condition.reason)
    })
}

/// A shared zone is reported only if the Kubernetes cluster has another one.
fn spread(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    let node_of = |name: &str| snapshot.seen(name)?.pod.as_ref()?.node.as_deref();
    let nodes: Vec<&str> =
        snapshot.lease()?.in_sync().iter().map(|member| node_of(member.name.as_str())).collect::<Option<_>>()?;
    let [first, _, ..] = nodes[..] else { return None };
    let message = |place: &str, name: &str| {
        format!(
            "all {} in-sync replicas are in {place} {name}, so its loss stops the cluster and can lose confirmed \
             messages: spread the pods with spec.scheduling",
            nodes.len()
        )
    };
    if nodes.iter().all(|node| *node == first) {
        return Some(("SameNode", message("node", first)));
    }
    let zone = snapshot.nodes.zone(first)?;
    let is_shared = nodes.iter().all(|node| snapshot.nodes.zone(node) == Some(zone));
    (is_shared && snapshot.nodes.zones().len() > 1).then(|| ("SameZone", message("zone", zone)))
}

/// The disruption budget still allows one eviction, because a budget of zero would block node upgrades.
fn drain(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    let replicas = snapshot.cluster.replicas;
    (replicas > 1 && snapshot.cluster.min_in_sync >= replicas).then(|| {
        let message = format!(
            "minInSync equals replicas ({replicas}), so draining a node stops confirms until the evicted pod is in \
             sync again: add a replica or lower minInSync"
        );
        ("NoSpareReplica", message)
    })
}

fn paused_links(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    let count = snapshot.serving()?.paused_link_parameters;
    (count > 0).then(|| {
        let message = format!(
            "the shovels, federation links and proxies of {count} parameters are stopped, because they were imported \
             so, or the cluster was restored, promoted or renamed: once the original cluster runs none of them, run kubectl understudy link resume"
        );
        ("LinksPaused", message)
    })
}
