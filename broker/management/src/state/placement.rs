//! Reads from the core which virtual hosts this set answers for.
//!
//! Every set has every virtual host as a stub, and the target of a move also has a staged copy of its queues. Neither is shown.

use std::collections::BTreeMap;

use understudy_core::Core;
use understudy_record::{QueueId, ShortStr, VhostRole};

/// Where a request for one virtual host belongs, as far as this set knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Here,
    /// A hint, which may be stale.
    At(String),
    /// A move has paused it, or it is not placed yet.
    Paused,
    /// `successor`: the set that takes this set's clients, if this one is draining.
    Spread {
        successor: Option<String>,
    },
    Deleted,
}

/// This set's share of the virtual hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placements {
    is_first: bool,
    shares: BTreeMap<ShortStr, Share>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    /// This set serves it, or is handing it over.
    Whole,
    Fragment,
    /// It is being moved here.
    Staged,
}

impl Location {
    pub(crate) fn read(core: &Core, vhost: &ShortStr) -> Self {
        match core.placement(vhost).map(|placement| &placement.role) {
            None if !core.has_vhost(vhost) => Self::Deleted,
            Some(VhostRole::Deleting) => Self::Deleted,
            None | Some(VhostRole::Owned | VhostRole::Sending { .. }) if core.serves(vhost) => Self::Here,
            None | Some(VhostRole::Owned | VhostRole::Sending { .. }) => Self::Paused,
            Some(
                VhostRole::Sealed { to: set }
                | VhostRole::Receiving { from: set }
                | VhostRole::Received { from: set }
                | VhostRole::Elsewhere { set },
            ) => Self::At(set.to_string()),
            Some(VhostRole::Spread) => Self::Spread { successor: None },
            Some(VhostRole::Draining { set }) => Self::Spread { successor: Some(set.to_string()) },
        }
    }
}

impl Placements {
    /// The first set answers for virtual hosts that are not placed yet.
    pub(crate) fn read(core: &Core, is_first: bool) -> Self {
        let share = |vhost: ShortStr| Share::read(core, &vhost, is_first).map(|share| (vhost, share));
        Self { is_first, shares: core.vhost_names().into_iter().filter_map(share).collect() }
    }

    pub(crate) fn lists(&self, vhost: &[u8]) -> bool {
        matches!(self.shares.get(vhost), Some(Share::Whole | Share::Fragment))
    }

    /// Whether its queues and exchanges add to the group's numbers of objects. Only the first set counts spread ones.
    pub(crate) fn counts(&self, vhost: &[u8]) -> bool {
        self.lists(vhost) && (self.is_first || !self.is_spread(vhost))
    }

    pub(crate) fn is_spread(&self, vhost: &[u8]) -> bool {
        self.shares.get(vhost) == Some(&Share::Fragment)
    }

    pub(crate) fn names(&self, share: Share) -> Vec<String> {
        self.shares.iter().filter(|(_, own)| **own == share).map(|(name, _)| name.to_string()).collect()
    }
}

impl Share {
    fn read(core: &Core, vhost: &ShortStr, with_unplaced: bool) -> Option<Self> {
        match core.placement(vhost).map(|placement| &placement.role) {
            None => with_unplaced.then_some(Self::Whole),
            Some(VhostRole::Owned | VhostRole::Sending { .. } | VhostRole::Sealed { .. }) => Some(Self::Whole),
            Some(VhostRole::Spread | VhostRole::Draining { .. }) => Some(Self::Fragment),
            Some(VhostRole::Receiving { .. } | VhostRole::Received { .. }) => Some(Self::Staged),
            Some(VhostRole::Elsewhere { .. } | VhostRole::Deleting) => None,
        }
    }
}

/// The queues of one virtual host or of all, without staged copies.
pub(crate) fn listed_queues(core: &Core, vhost: Option<ShortStr>) -> Vec<QueueId> {
    if core.group().is_none() {
        return core.queue_ids(vhost.as_ref());
    }
    let mut vhosts = vhost.map_or_else(|| core.vhost_names(), |vhost| vec![vhost]);
    vhosts.retain(|vhost| matches!(Share::read(core, vhost, true), Some(Share::Whole | Share::Fragment)));
    vhosts.iter().flat_map(|vhost| core.queue_ids(Some(vhost))).collect()
}

#[cfg(test)]
impl Placements {
    pub(crate) fn with_spread(vhost: &'static str) -> Self {
        Self { is_first: false, shares: [(ShortStr::from_static(vhost), Share::Fragment)].into() }
    }
}
