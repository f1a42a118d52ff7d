//! Plans a rolling update one step at a time: backups first, then the primary after a switchover. Pure.
//!
//! It never deletes an in-sync pod that `minInSync` needs. An inactive pod can be deleted at any time, so that a
//! corrected image reaches pods that never started. A pod that is recovering or catching up is left until it is in
//! sync, because its replacement would start over. Pods in a transient state get a grace period.
//!
//! An updated pod must also be `Ready` before a working pod is replaced, because a load balancer reports the registration
//! of a new target through a readiness gate.

use std::fmt;

use understudy_crds::{Timestamp, ValidatedCluster};
use understudy_record::ReplicaName;
use understudy_record::version::ClusterVersion;

/// The state of one pod in the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RolloutPod {
    pub(crate) name: ReplicaName,
    /// `None` if the pod does not exist or is being deleted.
    pub(crate) uid: Option<String>,
    pub(crate) outdated: bool,
    pub(crate) in_sync: bool,
    /// The pod's `Ready` condition, which includes its readiness gates and other containers.
    pub(crate) ready: bool,
    /// Not in sync, but must not be deleted: it is recovering, catching up, or within a grace period.
    pub(crate) busy: bool,
    /// Known to be unable to make progress.
    pub(crate) stuck: bool,
    /// The API server refuses to create it. That may change once other pods request fewer resources.
    pub(crate) refused: bool,
    /// Holds the Lease, whether or not it serves.
    pub(crate) primary: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RolloutStep {
    /// All pods exist and have the latest template.
    Done,
    /// An earlier step is still in progress.
    Wait {
        outdated: usize,
        reason: RolloutWait,
    },
    Delete {
        pod: ReplicaName,
        uid: String,
    },
    Switchover {
        from: ReplicaName,
    },
    /// The rollout needs an administrator or a maintenance window.
    Hold(RolloutHold),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RolloutWait {
    PodsAbsent(Vec<ReplicaName>),
    NotInSync(Vec<ReplicaName>),
    NotReady(Vec<ReplicaName>),
    NoPrimary,
    /// The primary could not remove a replaced backup from the in-sync set.
    LeaseAccess,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RolloutHold {
    /// Each in-sync replica is needed for confirms.
    MinInSync { in_sync: usize, min_in_sync: usize },
    /// Only the primary is outdated, and switchovers are manual (`update.strategy: Supervised`).
    AwaitsSwitchover { primary: ReplicaName },
    /// The only replica is outdated, and restarts are manual.
    AwaitsRestart { pod: ReplicaName },
    /// Replacing the pod would destroy its volume, and no other replica is in sync.
    LastVolume { pod: ReplicaName },
    /// The standby copies a source at this cluster version, which would refuse a broker of this release.
    OldSource { pod: ReplicaName, version: ClusterVersion },
    /// An annotation or the maintenance windows forbid a rollout now.
    Suspended { outdated: usize, suspension: Suspension },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspension {
    Paused,
    Maintenance,
    /// No maintenance window is open. `next` is the start of the next one, in seconds since 1970.
    Window {
        next: i64,
    },
}

impl Suspension {
    /// `unix_now` is in seconds since 1970.
    pub(crate) fn of(cluster: &ValidatedCluster, unix_now: i64) -> Option<Self> {
        if cluster.orders.paused {
            return Some(Self::Paused);
        }
        if cluster.orders.maintenance {
            return Some(Self::Maintenance);
        }
        Some(Self::Window { next: cluster.update_windows.closed_until(unix_now)? })
    }

    /// Gateways of which none is ready do not wait for a window, because the update may repair them.
    pub(crate) fn of_gateways(cluster: &ValidatedCluster, ready: i32, unix_now: i64) -> Option<Self> {
        Self::of(cluster, unix_now).filter(|it| ready > 0 || !matches!(it, Self::Window { .. }))
    }

    /// Reason and message for the `Ready` condition. `outdated` says which pods wait.
    pub(crate) fn text(self, outdated: impl fmt::Display) -> (&'static str, String) {
        match self {
            Self::Paused => ("Paused", format!("{outdated} outdated; reconciliation is paused")),
            Self::Maintenance => {
                ("Maintenance", format!("{outdated} outdated; rolling updates are suspended during maintenance"))
            }
            Self::Window { next } => {
                let next = Timestamp::from_unix_ms(next.saturating_mul(1000));
                ("OutsideWindow", format!("{outdated} outdated; the next maintenance window begins at {next}"))
            }
        }
    }
}

/// The constraints on a rollout.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RolloutRules {
    /// The number of replicas in the spec, including fenced ones.
    pub(crate) replicas: usize,
    pub(crate) min_in_sync: usize,
    /// Switchovers and the restart of a single broker are manual.
    pub(crate) supervised: bool,
    pub(crate) suspension: Option<Suspension>,
}

pub(crate) fn next(pods: &[RolloutPod], rules: RolloutRules) -> RolloutStep {
    let RolloutRules { replicas, min_in_sync, supervised, suspension } = rules;
    let outdated: Vec<&RolloutPod> = pods.iter().filter(|pod| pod.outdated && pod.uid.is_some()).collect();
    if outdated.is_empty() && pods.iter().all(|pod| pod.uid.is_some()) {
        return RolloutStep::Done;
    }
    // Deleting an inactive pod loses nothing, and the update may repair it. The Lease holder may only be slow, so it is
    // spared unless it is stuck or is the only replica.
    let may_come = |pod: &RolloutPod| pod.busy || (pod.primary && replicas > 1);
    let idle = outdated.iter().find(|pod| !pod.in_sync && (pod.stuck || !may_come(pod)));
    let mends = |suspension: &Suspension| matches!(suspension, Suspension::Window { .. }) && idle.is_some();
    if let Some(suspension) = suspension.filter(|suspension| !outdated.is_empty() && !mends(suspension)) {
        return RolloutStep::Hold(RolloutHold::Suspended { outdated: outdated.len(), suspension });
    }
    let wait = |reason| RolloutStep::Wait { outdated: outdated.len(), reason };
    let names = |pods: &mut dyn Iterator<Item = &RolloutPod>| pods.map(|pod| pod.name.clone()).collect::<Vec<_>>();
    let delete =
        |pod: &RolloutPod| RolloutStep::Delete { pod: pod.name.clone(), uid: pod.uid.clone().unwrap_or_default() };

    // Replace one pod at a time. A refused pod is not waited for, because replacing another may make room for it.
    if outdated.is_empty() || pods.iter().any(|pod| pod.uid.is_none() && !pod.refused) {
        return wait(RolloutWait::PodsAbsent(names(&mut pods.iter().filter(|pod| pod.uid.is_none()))));
    }
    if let Some(pod) = idle {
        return delete(pod);
    }
    let pods: Vec<&RolloutPod> = pods.iter().filter(|pod| pod.uid.is_some()).collect();
    let not_in_sync = names(&mut pods.iter().copied().filter(|pod| !pod.in_sync));
    if !not_in_sync.is_empty() {
        return wait(RolloutWait::NotInSync(not_in_sync));
    }
    // An outdated pod is not waited for, because the update may be what makes it ready.
    let not_ready = names(&mut pods.iter().copied().filter(|pod| !pod.outdated && !pod.ready));
    if !not_ready.is_empty() {
        return wait(RolloutWait::NotReady(not_ready));
    }
    if let ([only], 1) = (pods.as_slice(), replicas) {
        // A single broker cannot be replaced without a pause.
        return match supervised {
            true => RolloutStep::Hold(RolloutHold::AwaitsRestart { pod: only.name.clone() }),
            false => delete(only),
        };
    }
    let Some(primary) = pods.iter().find(|pod| pod.primary) else { return wait(RolloutWait::NoPrimary) };
    // All others may be fenced.
    if pods.len() <= min_in_sync.max(1) {
        return RolloutStep::Hold(RolloutHold::MinInSync { in_sync: pods.len(), min_in_sync });
    }
    match outdated.iter().filter(|pod| !pod.primary).min_by_key(|pod| pod.ready) {
        Some(backup) => delete(backup),
        None if supervised => RolloutStep::Hold(RolloutHold::AwaitsSwitchover { primary: primary.name.clone() }),
        None => RolloutStep::Switchover { from: primary.name.clone() },
    }
}

impl RolloutStep {
    /// Reason and message for the `Ready` condition. `None` if the rollout is complete.
    pub(crate) fn text(&self) -> Option<(&'static str, String)> {
        match self {
            Self::Done => None,
            Self::Wait { outdated: 0, reason } => Some(("PodsAbsent", format!("waiting for {reason}"))),
            Self::Wait { outdated, reason } => Some(("Rolling", format!("{outdated} outdated; waiting for {reason}"))),
            Self::Delete { pod, .. } => Some(("Rolling", format!("{pod} is being replaced"))),
            Self::Switchover { from } => Some(("Rolling", format!("switching over from {from} before replacing it"))),
            Self::Hold(RolloutHold::AwaitsSwitchover { primary }) => Some((
                "AwaitsSwitchover",
                format!(
                    "only the primary, {primary}, is outdated and update.strategy is Supervised: run kubectl \
                     understudy switchover to finish the update"
                ),
            )),
            Self::Hold(RolloutHold::AwaitsRestart { pod }) => Some((
                "AwaitsRestart",
                format!(
                    "the only replica, {pod}, is outdated and update.strategy is Supervised: delete the pod to update \
                     it. Clients cannot connect until it has restarted"
                ),
            )),
            Self::Hold(RolloutHold::LastVolume { pod }) => Some((
                "RollHeld",
                format!(
                    "replacing {pod} would destroy the last copy of the data, because its claim is deleted: add replicas"
                ),
            )),
            Self::Hold(RolloutHold::OldSource { pod, version }) => Some((
                "UpgradeNeeded",
                format!(
                    "the standby is at version {version}, and would stop following if {pod} were updated: install the \
                     operator of release {}, and upgrade the standby and its source with it first. If the source is \
                     already at version {}, delete the pod instead",
                    ClusterVersion::BRIDGE_RELEASE,
                    ClusterVersion::OLDEST
                ),
            )),
            Self::Hold(RolloutHold::Suspended { outdated, suspension }) => Some(suspension.text(outdated)),
            Self::Hold(RolloutHold::MinInSync { in_sync, min_in_sync }) => Some((
                "RollHeld",
                format!(
                    "replacing a pod would stop confirms, because minInSync is {min_in_sync} and {in_sync} replicas \
                     are in sync: lower minInSync, add or unfence a replica, or delete the outdated pods manually"
                ),
            )),
        }
    }
}

impl fmt::Display for RolloutWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: &[ReplicaName]| names.iter().map(ReplicaName::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Self::PodsAbsent(names) => write!(f, "{} to be created", list(names)),
            Self::NotInSync(names) => write!(f, "{} to be in sync", list(names)),
            Self::NotReady(names) => write!(f, "the Ready condition of {}", list(names)),
            Self::LeaseAccess => f.write_str(
                "the primary to renew its Lease; if this update repairs its access, delete the pods manually",
            ),
            Self::NoPrimary => f.write_str("a primary"),
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    /// Each word describes one pod: `P` primary, `B` in-sync backup, `p` Lease holder that does not serve, `f` catching
    /// up, `c` inactive, `s` stuck, `q` stuck Lease holder, `-` absent, `x` creation refused. The suffix `?` means not
    /// `Ready`, and a final `!` means outdated.
    fn check(pods: &str, min_in_sync: usize, expected: Expect) {
        let replicas = pods.split(' ').count();
        check_by(pods, RolloutRules { replicas, min_in_sync, supervised: false, suspension: None }, expected);
    }

    fn check_by(pods: &str, rules: RolloutRules, expected: Expect) {
        let pods: Vec<RolloutPod> = (0..)
            .zip(pods.split(' '))
            .map(|(ordinal, word)| RolloutPod {
                name: ReplicaName::new(&format!("orders-{ordinal}")),
                uid: (!word.starts_with(['-', 'x'])).then(|| format!("u{ordinal}")),
                outdated: word.ends_with('!'),
                in_sync: word.starts_with(['P', 'B']),
                ready: !word.contains('?'),
                busy: word.starts_with('f'),
                stuck: word.starts_with(['s', 'q']),
                refused: word.starts_with('x'),
                primary: word.starts_with(['P', 'p', 'q']),
            })
            .collect();
        let step = next(&pods, rules);
        let text = match &step {
            RolloutStep::Delete { pod, uid } => format!("delete {pod} {uid}"),
            RolloutStep::Switchover { from } => format!("hand over from {from}"),
            other => other.text().map_or("done".into(), |(reason, text)| format!("{reason}: {text}")),
        };
        expected.assert_eq(&text);
    }

    /// Each replaced backup must be in sync before the next step. The primary is replaced after a switchover.
    #[test]
    fn a_rolling_update_replaces_the_backups_first_and_the_primary_last() {
        check("P B B", 2, expect!["done"]);
        check("P! B! B!", 2, expect!["delete orders-1 u1"]);
        check("P! - B!", 2, expect!["Rolling: 2 outdated; waiting for orders-1 to be created"]);
        check("P! c B!", 2, expect!["Rolling: 2 outdated; waiting for orders-1 to be in sync"]);
        check("P! B B!", 2, expect!["delete orders-2 u2"]);
        check("P! B B", 2, expect!["hand over from orders-0"]);
        check("B! P B", 2, expect!["delete orders-0 u0"]);
        check("- P B", 2, expect!["PodsAbsent: waiting for orders-0 to be created"]);
    }

    #[test]
    fn a_replaced_pod_becomes_ready_before_the_next_one_is_deleted() {
        check("P! B? B!", 2, expect!["Rolling: 2 outdated; waiting for the Ready condition of orders-1"]);
        check("P! B B?", 2, expect!["Rolling: 1 outdated; waiting for the Ready condition of orders-2"]);
        check("B! P? B", 2, expect!["Rolling: 1 outdated; waiting for the Ready condition of orders-1"]);
        check("P! B? c!", 2, expect!["delete orders-2 u2"]);
    }

    /// The previous template had a readiness gate that nothing sets.
    #[test]
    fn an_outdated_pod_that_is_not_ready_goes_first() {
        check("P! B! B?!", 2, expect!["delete orders-2 u2"]);
        check("P?! B?! B?!", 2, expect!["delete orders-1 u1"]);
    }

    /// A pod that never started is replaced though others are not in sync; the primary stays.
    #[test]
    fn an_inactive_pod_can_always_be_replaced() {
        check("P c! B!", 2, expect!["delete orders-1 u1"]);
        check("c! c! c!", 2, expect!["delete orders-0 u0"]);
        check("P c! c", 2, expect!["delete orders-1 u1"]);
        check("p! c! c!", 2, expect!["delete orders-1 u1"]);
    }

    /// The primary's image is missing, and no other replica can take over. It is harmless if an election happens first.
    #[test]
    fn a_stuck_primary_is_replaced_too() {
        check("q! c c", 2, expect!["delete orders-0 u0"]);
        check("p! c c", 2, expect!["Rolling: 1 outdated; waiting for orders-0, orders-1, orders-2 to be in sync"]);
    }

    /// A quota has no room for the third pod, and the spec now requests fewer resources.
    #[test]
    fn outdated_pods_are_replaced_to_make_room_for_refused_pods() {
        check("s! s! x", 2, expect!["delete orders-0 u0"]);
        check("P! B! x", 1, expect!["delete orders-1 u1"]);
        check("P! - x", 1, expect!["Rolling: 1 outdated; waiting for orders-1, orders-2 to be created"]);
        check("P! B B", 1, expect!["hand over from orders-0"]);
        check("P! f x", 1, expect!["Rolling: 1 outdated; waiting for orders-1 to be in sync"]);
        check("P B x", 1, expect!["PodsAbsent: waiting for orders-2 to be created"]);
        check(
            "P! B! x",
            2,
            expect![
                "RollHeld: replacing a pod would stop confirms, because minInSync is 2 and 2 replicas are in sync: lower minInSync, add or unfence a replica, or delete the outdated pods manually"
            ],
        );
    }

    /// A new pod would restart the catch-up from the beginning. Inactive pods are still replaced.
    #[test]
    fn a_pod_is_not_replaced_during_its_catch_up() {
        check("P! f! B!", 2, expect!["Rolling: 3 outdated; waiting for orders-1 to be in sync"]);
        check("P! f! c!", 2, expect!["delete orders-2 u2"]);
        check("P! B! B!", 2, expect!["delete orders-1 u1"]);
        let suspension = Some(Suspension::Window { next: 1_795_996_800 });
        check_by(
            "P! f! B!",
            RolloutRules { replicas: 3, min_in_sync: 2, supervised: false, suspension },
            expect!["OutsideWindow: 3 outdated; the next maintenance window begins at 2026-11-30T00:00:00.000Z"],
        );
    }

    #[test]
    fn a_rolling_update_never_goes_below_min_in_sync() {
        check(
            "P! B!",
            2,
            expect![
                "RollHeld: replacing a pod would stop confirms, because minInSync is 2 and 2 replicas are in sync: lower minInSync, add or unfence a replica, or delete the outdated pods manually"
            ],
        );
        check("P! B!", 1, expect!["delete orders-1 u1"]);
        check("P B! c", 2, expect!["Rolling: 1 outdated; waiting for orders-2 to be in sync"]);
    }

    #[test]
    fn no_in_sync_pod_is_replaced_without_a_primary() {
        check("B! B! B", 2, expect!["Rolling: 2 outdated; waiting for a primary"]);
    }

    #[test]
    fn the_supervised_strategy_and_suspensions_hold_a_rolling_update() {
        let rules = RolloutRules { replicas: 3, min_in_sync: 2, supervised: true, suspension: None };
        check_by("P! B! B", rules, expect!["delete orders-1 u1"]);
        check_by(
            "P! B B",
            rules,
            expect![
                "AwaitsSwitchover: only the primary, orders-0, is outdated and update.strategy is Supervised: run kubectl understudy switchover to finish the update"
            ],
        );
        check_by("B! P B", rules, expect!["delete orders-0 u0"]);
        let suspended =
            |suspension| RolloutRules { replicas: 3, suspension: Some(suspension), min_in_sync: 2, supervised: true };
        check_by("P! B! B", suspended(Suspension::Paused), expect!["Paused: 2 outdated; reconciliation is paused"]);
        check_by(
            "P! B! B",
            suspended(Suspension::Maintenance),
            expect!["Maintenance: 2 outdated; rolling updates are suspended during maintenance"],
        );
        check_by("P B B", suspended(Suspension::Paused), expect!["done"]);
        let window = suspended(Suspension::Window { next: 1_795_996_800 });
        check_by(
            "P! B! B",
            window,
            expect!["OutsideWindow: 2 outdated; the next maintenance window begins at 2026-11-30T00:00:00.000Z"],
        );
        check_by("P B c!", window, expect!["delete orders-2 u2"]);
        check_by("c! P B", suspended(Suspension::Paused), expect!["Paused: 1 outdated; reconciliation is paused"]);
        check_by("P B B", window, expect!["done"]);
    }

    /// A single replica is exempt from `minInSync`, but waits for a supervised restart or a window. If it does not
    /// serve, it is replaced regardless.
    #[test]
    fn a_single_broker_is_replaced_at_once() {
        check("P!", 1, expect!["delete orders-0 u0"]);
        check("P", 1, expect!["done"]);
        check("f!", 1, expect!["Rolling: 1 outdated; waiting for orders-0 to be in sync"]);
        let supervised = RolloutRules { replicas: 1, min_in_sync: 1, supervised: true, suspension: None };
        check_by(
            "P!",
            supervised,
            expect![
                "AwaitsRestart: the only replica, orders-0, is outdated and update.strategy is Supervised: delete the pod to update it. Clients cannot connect until it has restarted"
            ],
        );
        check_by("p!", supervised, expect!["delete orders-0 u0"]);
        let closed = RolloutRules { suspension: Some(Suspension::Window { next: 1_795_996_800 }), ..supervised };
        check_by("p!", closed, expect!["delete orders-0 u0"]);
        check_by(
            "P!",
            closed,
            expect!["OutsideWindow: 1 outdated; the next maintenance window begins at 2026-11-30T00:00:00.000Z"],
        );
    }

    /// All other replicas are fenced, so they are not in the planner's input.
    #[test]
    fn the_only_unfenced_replica_is_not_treated_as_a_single_broker() {
        let rules = RolloutRules { replicas: 2, min_in_sync: 1, supervised: false, suspension: None };
        check_by(
            "P!",
            rules,
            expect![
                "RollHeld: replacing a pod would stop confirms, because minInSync is 1 and 1 replicas are in sync: lower minInSync, add or unfence a replica, or delete the outdated pods manually"
            ],
        );
        check_by("p!", rules, expect!["Rolling: 1 outdated; waiting for orders-0 to be in sync"]);
        check_by("P", rules, expect!["done"]);
    }
}
