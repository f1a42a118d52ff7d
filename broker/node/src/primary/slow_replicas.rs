//! Reports slow backups, and switches over if the primary's own disk is the outlier. The role's load may be what slows a
//! disk, so the successor does not pass the role on again soon.

use std::time::Duration;

use understudy_election::Cause;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, ReplicaName};
use understudy_replication::Primary;

use super::replicate::snapshot_cost;
use super::{LogSizes, PrimaryRole};
use crate::Shared;
use crate::context::Context;

/// How long the successor's disk must keep pace, and the former primary must wait, before either switches over for this.
const QUIET_PERIOD: Duration = Duration::from_secs(3600);

/// The time until the next attempt, if one was impossible or failed.
const RETRY: Duration = Duration::from_secs(30);

/// The allowance for a slow backup's lag is within this factor of the checkpoint interval.
const LAG_RANGE: u64 = 4;

pub(super) struct SlowDisk {
    /// Slowness before this time moves it.
    proven_at: Duration,
    next_attempt: Duration,
}

impl SlowDisk {
    /// `cause` began this term.
    pub(super) fn new(cause: Option<Cause>, cx: &Context) -> Self {
        let is_successor: bool = cause.is_some_and(Cause::is_slow_disk) && !is_broken(Variant::PassSlowRoleOn);
        let proven_at: Duration = if is_successor { cx.now + QUIET_PERIOD } else { Duration::ZERO };
        Self { proven_at, next_attempt: Duration::ZERO }
    }
}

impl PrimaryRole {
    pub(super) fn tick_slow_replicas(&mut self, cx: &Context) {
        // Hibernation keeps the set for the next election, so it should be complete.
        self.replication.set_avoids_outliers(cx.shared.avoids_outliers() && !cx.shared.is_hibernating());
        self.replication.set_places(cx.shared.places());
        self.replication.check_pace(cx.now, &mut self.outputs);
        self.bound_lags(cx);
        publish_slow_backups(&self.replication, &cx.shared);
        self.check_own_disk(cx);
    }

    /// A slow backup may lack twice as much as a snapshot would cost, and an allowance that depends on the free space.
    fn bound_lags(&mut self, cx: &Context) {
        let (last, sizes): (Index, &LogSizes) = (self.replication.last().index, &self.log_sizes);
        let is_far_behind = |held: Index, is_awaited: bool| {
            let watermark: u64 = cx.shared.usage.borrow().disk_free_watermark;
            let room: u64 = if is_awaited { 0 } else { cx.io.free_bytes().saturating_sub(watermark) / 4 };
            let interval: u64 = cx.config.checkpoint_bytes;
            let allowance: u64 = room.clamp(interval / LAG_RANGE, interval.saturating_mul(LAG_RANGE));
            let excess: u64 = last.0.saturating_sub(held.0).saturating_sub(sizes.records_in(allowance, held));
            excess > 0 && excess / 2 > snapshot_cost(held, sizes, cx)
        };
        self.replication.resync_lagging_outliers(cx.now, is_far_behind, &mut self.outputs);
    }

    fn check_own_disk(&mut self, cx: &Context) {
        let (since, state): (Option<Duration>, &mut SlowDisk) =
            (self.replication.own_disk_slow_since(), &mut self.slow_disk);
        let is_slow: bool = since.is_some_and(|since| cx.now >= since + cx.config.stall_timeout / 2);
        cx.shared.set_has_slow_disk(is_slow);
        if !is_slow || cx.now < state.next_attempt || self.switchover.is_some() {
            return;
        }
        state.next_attempt = cx.now + RETRY;
        let obstacle: String = if cx.now < state.proven_at {
            state.proven_at = cx.now + QUIET_PERIOD;
            "the previous primary's disk was slow too".into()
        } else if cx.left_for_slow_disk.is_some_and(|at| cx.now < at + QUIET_PERIOD) {
            "this replica has left the role for that reason within the last hour".into()
        } else if !cx.config.automatic_promotion {
            "promotion is manual".into()
        } else if cx.core.has_unreplicated_messages() {
            "a switchover would lose unreplicated messages".into()
        } else {
            match self.begin_switchover(None, cx) {
                Ok(switchover) => {
                    switchover.blame_slow_disk();
                    return tracing::warn!(
                        "the primary's disk is slow and delays confirms: switching over to a backup"
                    );
                }
                Err(reason) => reason,
            }
        };
        tracing::warn!(
            "the primary's disk is slow and delays confirms, but {obstacle}; check the volume, or switch over"
        );
    }
}

fn publish_slow_backups(replication: &Primary, shared: &Shared) {
    let slow: Vec<ReplicaName> = replication.slow_backups().map(|backup| backup.name.clone()).collect();
    let before = shared.slow_backups();
    for name in slow.iter().filter(|name| !before.contains(name)) {
        tracing::warn!(
            "backup {name} is slow and delays confirms; it leaves the in-sync set when minInSync and the replicas' \
             placement allow: check its disk, CPU and network"
        );
    }
    for name in before.iter().filter(|name| !slow.contains(name)) {
        tracing::info!("backup {name} no longer counts as slow");
    }
    shared.set_slow_backups(slow);
}
