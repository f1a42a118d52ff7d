//! Decides how many pods to keep during a scale-down. Extra pods stay until the primary is a remaining pod and enough
//! remaining pods hold every confirmed message. Pure.
//!
//! Fenced replicas are not waited for, unless `minInSync` needs them.

use std::collections::BTreeSet;
use std::fmt;

use understudy_record::ReplicaName;

/// The maximum number of replicas. A higher ordinal can only come from a manually edited Lease, and is ignored.
const MAX_PODS: u8 = 9;

/// The supervisor's limits on removing pods.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScaleLimits {
    /// The minimum number of pods, whatever the spec says. `None` if not known yet.
    pub(crate) pods_to_keep: Option<u8>,
    /// The brokers have been notified of a hibernation, so their pods may be removed.
    pub(crate) may_stop: bool,
}

/// What is known of a cluster's pods, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pods {
    /// The pods in the spec.
    pub(crate) staying: BTreeSet<ReplicaName>,
    /// The fenced pods in the spec.
    pub(crate) fenced: BTreeSet<ReplicaName>,
    pub(crate) existing: BTreeSet<ReplicaName>,
    /// The active members of the in-sync set, whether or not they are in the spec.
    pub(crate) in_sync: BTreeSet<ReplicaName>,
    /// The Lease's in-sync set. An absent member may be the only one with every confirmed message.
    pub(crate) set: BTreeSet<ReplicaName>,
    /// The Lease holder.
    pub(crate) holder: Option<ReplicaName>,
    pub(crate) min_in_sync: usize,
}

/// What a scale-down is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HeldFor {
    /// A remaining pod must become primary.
    Role,
    /// `needed` remaining pods must be in sync. Those in `lacking` are not.
    InSync { needed: usize, min_in_sync: usize, lacking: Vec<ReplicaName> },
}

impl fmt::Display for HeldFor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role => f.write_str("one of the remaining pods is the primary"),
            Self::InSync { needed, min_in_sync, lacking } => {
                let lacking = lacking.iter().map(ReplicaName::to_string).collect::<Vec<_>>().join(", ");
                write!(
                    f,
                    "{needed} of the remaining pods are in sync (not in sync: {lacking}); fenced pods are skipped \
                     unless minInSync ({min_in_sync}) requires them"
                )
            }
        }
    }
}

impl Pods {
    /// The minimum number of pods, with the reason if that is more than the spec has.
    pub(crate) fn to_keep(&self) -> (u8, Option<HeldFor>) {
        let wanted = u8::try_from(self.staying.len()).unwrap_or(MAX_PODS);
        let last = room_for(self.existing.iter().chain(&self.set).map(ReplicaName::as_str));
        let role_stays =
            self.holder.as_ref().is_some_and(|holder| self.staying.contains(holder) && self.in_sync.contains(holder));
        if !role_stays {
            // The next primary may be a pod that would be removed, or one that does not exist now.
            return if last > wanted { (last, Some(HeldFor::Role)) } else { (wanted, None) };
        }
        let in_sync = self.staying.intersection(&self.in_sync).count();
        // Keep the current number of copies as far as the spec allows, and at least `minInSync`. A briefly disconnected
        // member still counts: the primary removes it from the set if it stays away.
        let waited_for = self.staying.difference(&self.fenced).count();
        let needed = waited_for.min(self.set.len()).max(self.min_in_sync);
        if last <= wanted || in_sync >= needed {
            return (wanted, None);
        }
        let lacking = self.staying.difference(&self.in_sync).cloned().collect();
        (last, Some(HeldFor::InSync { needed, min_in_sync: self.min_in_sync, lacking }))
    }
}

/// The StatefulSet size that includes all these pods. A StatefulSet removes the highest ordinals first.
pub(crate) fn room_for<'a>(names: impl Iterator<Item = &'a str>) -> u8 {
    let ordinals = names.filter_map(|name| name.rsplit_once('-')?.1.parse::<u8>().ok());
    ordinals.filter(|ordinal| *ordinal < MAX_PODS).max().map_or(0, |last| last + 1)
}

/// The StatefulSet size to apply, given its `existing` size and the supervisor's minimum, `keep`. It can exceed both
/// `wanted` and `existing` after hibernation, if the only complete replica is no longer in the spec.
pub(crate) fn replicas_for_now(wanted: u8, existing: u8, keep: Option<u8>) -> u8 {
    keep.unwrap_or(existing).max(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(ordinals: &[u8]) -> BTreeSet<ReplicaName> {
        ordinals.iter().map(|ordinal| name(*ordinal)).collect()
    }

    fn name(ordinal: u8) -> ReplicaName {
        ReplicaName::new(&format!("orders-{ordinal}"))
    }

    /// The Lease's in-sync set consists of `in_sync` and `holder`.
    fn pods(staying: &[u8], existing: u8, in_sync: &[u8], holder: Option<u8>) -> Pods {
        Pods {
            staying: names(staying),
            existing: (0..existing).map(name).collect(),
            in_sync: names(in_sync),
            set: names(in_sync).into_iter().chain(holder.map(name)).collect(),
            holder: holder.map(name),
            min_in_sync: 1,
            ..Pods::default()
        }
    }

    #[test]
    fn a_pod_is_removed_only_after_a_remaining_pod_is_primary() {
        let keep =
            |staying: &[u8], existing, in_sync: &[u8], holder| pods(staying, existing, in_sync, holder).to_keep().0;
        assert_eq!(keep(&[0, 1], 3, &[0, 1], Some(0)), 2);
        assert_eq!(keep(&[0, 1], 3, &[0, 1, 2], Some(2)), 3, "the primary would go");
        assert_eq!(keep(&[0, 1], 3, &[], Some(0)), 3, "the primary is not heard");
        assert_eq!(keep(&[0, 1], 3, &[0], None), 3, "nobody knows who will be the primary");
        assert_eq!(keep(&[0, 1, 2], 2, &[0, 1], Some(1)), 3, "it grows");
        assert_eq!(keep(&[0, 1, 2], 3, &[], None), 3);
    }

    /// A scale-down to two replicas must not leave a single copy while the second replica is still catching up.
    #[test]
    fn a_pod_is_removed_only_after_enough_remaining_pods_are_in_sync() {
        let of = |pods: &Pods| {
            let (keep, held_for) = pods.to_keep();
            let why = held_for.map(|held_for| held_for.to_string()).unwrap_or_default();
            (keep, why.split(';').next().unwrap_or_default().to_owned())
        };
        let mut catching_up = pods(&[0, 1], 3, &[0, 2], Some(0));
        let waits = "2 of the remaining pods are in sync (not in sync: orders-1)".to_owned();
        assert_eq!(of(&catching_up), (3, waits.clone()));
        assert_eq!(of(&pods(&[0, 1], 3, &[0, 1, 2], Some(0))), (2, String::new()));
        assert_eq!(of(&pods(&[0], 3, &[0, 2], Some(0))), (1, String::new()), "one is what was asked for");
        assert_eq!(of(&pods(&[0, 1, 2], 5, &[0, 1, 2], Some(0))), (3, String::new()));
        // The surplus pod is not in sync either, so removing it loses no copy.
        assert_eq!(of(&pods(&[0, 1], 3, &[0], Some(0))), (2, String::new()));
        // A disconnected member of the in-sync set still counts as a copy.
        catching_up.in_sync = names(&[0]);
        assert_eq!(of(&catching_up), (3, waits.clone()));
        catching_up.in_sync = names(&[0, 2]);
        // A fenced pod is not waited for, unless `minInSync` needs it.
        catching_up.fenced = names(&[1]);
        assert_eq!(of(&catching_up), (2, String::new()));
        catching_up.min_in_sync = 2;
        assert_eq!(of(&catching_up), (3, waits));
    }

    /// The cluster was scaled down during hibernation, and the only in-sync replica is no longer in the spec.
    #[test]
    fn a_surplus_primary_is_started_for_a_switchover_after_hibernation() {
        let asleep = Pods { in_sync: BTreeSet::new(), ..pods(&[0], 0, &[2], Some(2)) };
        assert_eq!(asleep.to_keep(), (3, Some(HeldFor::Role)));
        assert_eq!(replicas_for_now(1, 0, Some(3)), 3);
        let awake = pods(&[0], 3, &[0, 2], Some(0));
        assert_eq!(replicas_for_now(1, 3, Some(awake.to_keep().0)), 1);
        assert_eq!(replicas_for_now(1, 3, None), 3, "nobody knows yet");
        assert_eq!(replicas_for_now(3, 0, None), 3);
        let edited = Pods { set: names(&[200]), ..pods(&[0], 1, &[], None) };
        assert_eq!(edited.to_keep(), (1, None));
    }
}
