//! Reports slow backups, and switches over if the primary's own disk is the outlier. The role's load may be what slows a
//! disk, so the successor does not pass the role on again soon.

use std::time::Duration;

use understudy_election::Cause;
use understudy_record::ReplicaName;
use understudy_record::variant::ExtraVariant;
use understudy_replication::Primary;

use super::PrimaryRole;
use crate::Shared;
use crate::context::Context;

/// How long the successor's disk must keep pace, and the former primary must wait, before either switches over for this.
const QUIET_PERIOD: Duration = Duration::from_secs(3600);

/// The time until the next attempt, if one was impossible or failed.
const RETRY: Duration = Duration::from_secs(30);

pub(super) struct SlowDisk {
    /// Slowness before this time moves it.
    proven_at: Duration,
    next_attempt: Duration,
}

impl SlowDisk {
    /// `cause` began this term.
    pub(super) fn new(cause: Option<Cause>, cx: &Context) -> Self {
        let is_successor: bool = cause.is_some_and(Cause::is_slow_disk) && !ExtraVariant::PassSlowRoleOn.is_enabled();
        let proven_at: Duration = if is_successor { cx.now + QUIET_PERIOD } else { Duration::ZERO };
        Self { proven_at, next_attempt: Duration::ZERO }
    }
}

impl PrimaryRole {
    pub(super) fn tick_slow_replicas(&mut self, cx: &Context) {
        // Hibernation keeps the set for the next election, so it should be complete.
        self.replication.set_avoids_outliers(cx.shared.avoids_outliers() && !cx.shared.is_hibernating());
        self.replication.check_pace(cx.now, &mut self.outputs);
        publish_slow_backups(&self.replication, &cx.shared);
        self.check_own_disk(cx);
    }

    fn check_own_disk(&mut self, cx: &Context) {
        let (since, state): (Option<Duration>, &mut SlowDisk) =
            (self.replication.own_disk_slow_since(), &mut self.slow_disk);
        let is_slow: bool = since.is_some_and(|since| cx.now >= since + cx.config.stall_timeout / 2);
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
            "backup {name} is slow and delays confirms; it leaves the in-sync set when minInSync allows: check its disk, CPU \
             and network"
        );
    }
    for name in before.iter().filter(|name| !slow.contains(name)) {
        tracing::info!("backup {name} no longer counts as slow");
    }
    shared.set_slow_backups(slow);
}
