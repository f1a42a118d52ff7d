//! Recovers from a recreated ServiceAccount, which invalidates the token of every running broker.
//!
//! No broker can write the Lease then, so the primary can neither hand over nor drop a backup, and an elected backup could not
//! commit. The primary is therefore restarted first and elected again. A rolling update then replaces the backups.

use std::time::Duration;

use understudy_crds::{Promotion, UpdateStrategy};
use understudy_record::ReplicaName;

use super::context::{Context, unix_now};
use super::observe::Observer;
use crate::model::pod::PodFacts;

/// Seconds within which the kubelet replaces a token by itself.
const TOKEN_LIFE: i64 = 3_600;
/// Seconds for which the API server may still accept a revoked token, with a margin.
const TOKEN_CACHE: i64 = 30;
/// The longest that an election waits for the restarted primary.
const RETURNS_WITHIN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct AccountRepair {
    lockout: Option<Lockout>,
}

/// A primary that was seen running with a revoked token.
struct Lockout {
    pod: ReplicaName,
    uid: String,
    epoch: Option<u64>,
    seen_at: Duration,
}

impl AccountRepair {
    /// Returns the name and UID of the primary's pod, if it is to be deleted now.
    pub(crate) fn step(&mut self, cx: &Context, observer: &Observer) -> Option<(ReplicaName, String)> {
        let (now, epoch) = (cx.now(), observer.last_epoch());
        let is_overdue: bool = observer.is_lease_overdue(now);
        self.lockout.take_if(|it| {
            // The new process may elect itself while the operator still knows only that the old one has exited.
            let is_replaced: bool =
                it.epoch != epoch && (observer.holder() != Some(&it.pod) || observer.serving(now).is_some());
            is_replaced || now > it.seen_at + RETURNS_WITHIN || (!is_overdue && it.is_running(observer))
        });
        let name: &ReplicaName = observer.holder().filter(|_| is_overdue && cx.cluster().replicas > 1)?;
        let pod: &PodFacts = observer.pods().get(name).filter(|pod| predates_account(cx, pod))?;
        observer.state().replica(name)?.live_status(now)?;
        self.lockout = Some(Lockout { pod: name.clone(), uid: pod.uid.clone(), epoch, seen_at: now });
        (!pod.deleting && may_restart(cx, name)).then(|| (name.clone(), pod.uid.clone()))
    }

    /// The only replica that may be elected, while it restarts.
    pub(crate) fn awaited(&self, observer: &Observer) -> Option<ReplicaName> {
        self.lockout.as_ref().filter(|it| !it.is_running(observer)).map(|it| it.pod.clone())
    }

    /// Reason and message for the `Ready` condition.
    pub(crate) fn text(&self, cx: &Context, observer: &Observer) -> Option<(&'static str, String)> {
        let lockout @ Lockout { pod, .. } = self.lockout.as_ref()?;
        let cause: String = format!("{pod} cannot write the Lease, because its ServiceAccount was recreated");
        Some(if may_restart(cx, pod) || !lockout.is_running(observer) {
            ("AccountRecreated", format!("{cause}: restarting it"))
        } else {
            (
                "AwaitsRestart",
                format!("{cause}: delete this pod before any other, or wait up to an hour for new tokens"),
            )
        })
    }
}

impl Lockout {
    fn is_running(&self, observer: &Observer) -> bool {
        observer.pods().get(&self.pod).is_some_and(|pod| pod.uid == self.uid && !pod.deleting)
    }
}

/// Whether the pod's token may belong to a deleted ServiceAccount.
pub(super) fn predates_account(cx: &Context, pod: &PodFacts) -> bool {
    let times: Option<(i64, i64)> = pod.created.zip(cx.assignment.account_created);
    times.is_some_and(|(pod, account)| pod < account && unix_now() < account.saturating_add(TOKEN_LIFE))
}

/// Whether a serving primary may be unable to write the Lease. Stopping an in-sync backup would then stop confirms.
pub(super) fn is_lease_access_in_doubt(cx: &Context, observer: &Observer) -> bool {
    let shows_within: i64 = TOKEN_CACHE.saturating_add_unsigned(cx.cluster().failover.lease_duration.as_secs());
    let is_recent: bool = cx.assignment.account_created.is_some_and(|at| unix_now().saturating_sub(at) < shows_within);
    let primary: Option<&PodFacts> = observer.holder().and_then(|name| observer.pods().get(name));
    observer.serving(cx.now()).is_some()
        && (observer.is_lease_overdue(cx.now()) || (is_recent && primary.is_some_and(|pod| predates_account(cx, pod))))
}

fn may_restart(cx: &Context, pod: &ReplicaName) -> bool {
    let cluster = cx.cluster();
    let is_manual: bool = cluster.update == UpdateStrategy::Supervised || cluster.promotion == Promotion::Manual;
    let keeps_volume: bool = cx.workload().claim_of(cluster, pod.as_str()).is_none_or(|claim| !claim.is_deleting);
    keeps_volume && !is_manual && !cluster.orders.paused && !cx.workload().is_behind
}
