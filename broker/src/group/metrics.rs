//! Metrics of a set, and of the whole group on the first set's primary. They exist only with the group flags.

use prometheus::{IntGauge, IntGaugeVec, Opts, Registry};
use understudy_core::MoveStatus;
use understudy_group::{Held, Peers, Role, SetState};

use crate::metrics::register;

pub(crate) struct GroupMetrics {
    sets: IntGaugeVec,
    unreachable: IntGauge,
    problems: IntGauge,
    owned: IntGauge,
    moving: IntGauge,
    bytes_left: IntGauge,
    suspended: IntGauge,
}

impl GroupMetrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| register(registry, IntGauge::new(name, help));
        let help = "Resource sets of the group by state; 0 except on the first set's primary";
        let sets = register(registry, IntGaugeVec::new(Opts::new("group_sets", help), &["state"]))?;
        let metrics = Self {
            sets,
            unreachable: gauge(
                "group_sets_unreachable",
                "Resource sets that do not report to the first set; 0 except on the first set's primary",
            )?,
            problems: gauge(
                "group_sets_with_problems",
                "Reachable resource sets that report a problem; 0 except on the first set's primary",
            )?,
            owned: gauge("group_vhosts_owned", "Virtual hosts that this set owns, without spread ones; 0 on backups")?,
            moving: gauge("group_move_in_progress", "1 while this set is sending a virtual host; 0 on backups")?,
            bytes_left: gauge(
                "group_move_remaining_bytes",
                "Message bytes that this set has yet to send in its current move; 0 on backups",
            )?,
            suspended: gauge(
                "group_set_recovering",
                "1 while this set refuses clients because it may have lost data; 0 on backups",
            )?,
        };
        metrics.set_sets([], &Peers::new());
        Ok(metrics)
    }

    pub(super) fn set_sets<'a>(&self, sets: impl IntoIterator<Item = (&'a str, SetState)>, peers: &Peers) {
        let states: Vec<_> = sets.into_iter().map(|(_, state)| state).collect();
        for state in SetState::ALL {
            self.sets.with_label_values(&[state.name()]).set(count(states.iter().filter(|it| **it == state)));
        }
        self.unreachable.set(count(peers.values().filter(|peer| peer.error.is_some())));
        self.problems.set(count(peers.values().filter(|peer| peer.error.is_none() && peer.problem().is_some())));
    }

    pub(super) fn set_own(&self, vhosts: &[Held], moving: Option<&MoveStatus>, is_suspended: bool) {
        self.suspended.set(is_suspended.into());
        let is_owned = |held: &&Held| matches!(held.role, Role::Owned | Role::Sending(_) | Role::Sealed(_));
        self.owned.set(count(vhosts.iter().filter(is_owned)));
        self.moving.set(moving.is_some().into());
        self.bytes_left.set(moving.map_or(0, |status| i64::try_from(status.bytes_left).unwrap_or(i64::MAX)));
    }
}

fn count(items: impl Iterator) -> i64 {
    i64::try_from(items.count()).unwrap_or(i64::MAX)
}
