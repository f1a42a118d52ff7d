//! The kinds of run. Each draws from its own generator, so adding one does not change what a seed does in another.

use std::fmt;

use clap::ValueEnum;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::extra::Extra;

/// One seed in so many also runs each of the additional scenarios.
const ADDITIONAL_EVERY: u64 = 8;

/// Each extra workload runs in each of its scenarios for one seed in so many. It is odd, because some scenarios choose their
/// setting by the seed's low bits.
const EXTRAS_EVERY: u64 = 25;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Faults of processes, disks, the network and the API server.
    Standard,
    /// Elections of arbitrary members of the in-sync set, and connections that reach the wrong primary.
    Elections,
    /// Replicas change between the previous build and the current one.
    Upgrade,
    /// Clients resume their sessions through lost links and failovers.
    Sessions,
    /// An administrator moves and redrives messages through failovers.
    Moves,
    /// Some messages are not replicated, or are confirmed from memory.
    Transient,
    /// A remote standby follows the cluster, which is sealed now and then. Copies of the standby are promoted.
    Standby,
    /// Shovels move messages between queues that are full, missing or in a cycle.
    Links,
    /// One store passes from machine to machine.
    SharedStore,
    /// Virtual hosts move between the sets of a group, which are restored, wiped, drained and added.
    Group,
}

impl Scenario {
    /// The scenarios that support an [`Extra`] workload.
    pub const WITH_EXTRAS: &[Self] = &[Self::Standard, Self::Elections, Self::Upgrade, Self::Standby, Self::Group];

    /// The run with an extra workload that `seed` has by default.
    pub fn with_extra(seed: u64) -> Option<(Self, Extra)> {
        let mut all = Extra::ALL.iter().flat_map(|extra| extra.scenarios().iter().map(move |it| (*it, *extra)));
        all.nth((seed % EXTRAS_EVERY) as usize)
    }

    /// The scenarios that `seed` runs by default.
    pub fn of(seed: u64) -> &'static [Self] {
        if seed.is_multiple_of(ADDITIONAL_EVERY) { Self::value_variants() } else { &[Self::Standard] }
    }

    /// Whether it concentrates on replication. Such a scenario injects no disk errors.
    pub(crate) fn is_about_replication(self) -> bool {
        matches!(self, Self::Elections | Self::Upgrade)
    }

    pub(crate) fn generator(self, seed: u64) -> StdRng {
        StdRng::seed_from_u64(seed ^ (self as u64) << 56)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().iter().try_for_each(|value| f.write_str(value.get_name()))
    }
}
