//! Tells reconciliation how many pods must be kept during a scale-down. The rules are in [`crate::model::scale_down`].

use tokio::sync::watch;

use super::context::Context;
use super::observe::Observer;
use crate::model::scale_down::{HeldFor, Pods};

pub(crate) struct ScaleDown {
    pods_to_keep: watch::Sender<Option<u8>>,
    held_for: Option<HeldFor>,
    /// The pods needed and the pods assigned when reconciliation was last requested.
    requested_for: Option<(u8, u8)>,
}

impl ScaleDown {
    pub(crate) fn new(pods_to_keep: watch::Sender<Option<u8>>) -> Self {
        Self { pods_to_keep, held_for: None, requested_for: None }
    }

    /// Why the cluster needs more pods than its spec has.
    pub(crate) fn held_for(&self) -> Option<&HeldFor> {
        self.held_for.as_ref()
    }

    pub(crate) fn step(&mut self, cx: &Context, observer: &Observer) {
        let Some(lease) = observer.lease().filter(|_| observer.pods_listed()) else { return };
        let (cluster, now) = (cx.cluster(), cx.now());
        let tracked = observer.state().replicas().keys();
        let pods = Pods {
            staying: cx.replicas().collect(),
            fenced: cx.fenced().collect(),
            existing: observer.pods().keys().cloned().collect(),
            in_sync: tracked.filter(|name| observer.is_active_member(name, now)).cloned().collect(),
            set: lease.in_sync().iter().map(|member| member.name.clone()).collect(),
            holder: observer.holder().cloned(),
            min_in_sync: cluster.min_in_sync.into(),
        };
        let (keep, held_for) = pods.to_keep();
        self.held_for = held_for;
        self.pods_to_keep.send_replace(Some(keep));
        // Request one reconciliation per mismatch. If the queue is full, the next turn tries again.
        let assigned = cx.assignment.target.pods;
        let mismatch = (keep != assigned && !cluster.orders.hibernated).then_some((keep, assigned));
        if mismatch.is_none() || (mismatch != self.requested_for && cx.request_reconcile()) {
            self.requested_for = mismatch;
        }
    }
}
