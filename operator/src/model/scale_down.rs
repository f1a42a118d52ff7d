//! Which pods must not go though the spec has fewer: as long as the primary is among them, or nobody who stays holds every
//! confirmed message, or too few of those who stay do. Pure, but for the last step.
//!
//! A fenced replica is not waited for: a person keeps it out, and says so by that. `minInSync` counts all the same.

use std::collections::BTreeSet;
use std::fmt;

use understudy_record::ReplicaName;

use super::task::Task;

/// Nobody knows yet.
pub(super) const UNKNOWN: u8 = u8::MAX;
/// No cluster has more replicas, so a name with a higher ordinal, in a Lease that was edited by hand, is none of its pods.
const MAX_PODS: u8 = 9;

/// What is known of a cluster's pods, by name.
#[derive(Clone, Debug, Default)]
struct Pods {
    /// Those of the spec.
    staying: BTreeSet<ReplicaName>,
    /// Those of the spec that a person keeps out.
    fenced: BTreeSet<ReplicaName>,
    existing: BTreeSet<ReplicaName>,
    /// All that do their work in the set, whether the spec has them or not.
    in_sync: BTreeSet<ReplicaName>,
    /// As the Lease has it: who is not there may be the only one that holds everything.
    set: BTreeSet<ReplicaName>,
    /// The Lease's.
    holder: Option<ReplicaName>,
    min_in_sync: usize,
}

/// What has to happen before pods may go that the spec does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HeldFor {
    /// One that stays gets the role, or is elected.
    Role,
    /// Of those that stay, so many are in sync; these are not.
    InSync { needed: usize, min_in_sync: usize, lacking: Vec<ReplicaName> },
}

impl fmt::Display for HeldFor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role => f.write_str("the role is with one that the spec has"),
            Self::InSync { needed, min_in_sync, lacking } => {
                let lacking = lacking.iter().map(ReplicaName::to_string).collect::<Vec<_>>().join(", ");
                write!(
                    f,
                    "{needed} of those that the spec has are in sync (not in sync: {lacking}); one that is fenced is not waited \
                     for, unless minInSync ({min_in_sync}) needs it"
                )
            }
        }
    }
}

impl Pods {
    /// How many there must be at least, and why, if it is more than the spec has.
    fn to_keep(&self) -> (u8, Option<HeldFor>) {
        let wanted = u8::try_from(self.staying.len()).unwrap_or(MAX_PODS);
        let last = room_for(self.existing.iter().chain(&self.set).map(ReplicaName::as_str));
        let role_stays =
            self.holder.as_ref().is_some_and(|holder| self.staying.contains(holder) && self.in_sync.contains(holder));
        if !role_stays {
            // No primary: whoever is to be one may be among those that would go, or that are not there.
            return if last > wanted { (last, Some(HeldFor::Role)) } else { (wanted, None) };
        }
        let in_sync = self.staying.intersection(&self.in_sync).count();
        // As many copies as there are, as far as the spec has room for them, and never fewer than confirms need. A copy whose link is
        // broken for a moment is one too; the primary puts it out of the set if it stays away.
        let waited_for = self.staying.difference(&self.fenced).count();
        let needed = waited_for.min(self.set.len()).max(self.min_in_sync);
        if last <= wanted || in_sync >= needed {
            return (wanted, None);
        }
        let lacking = self.staying.difference(&self.in_sync).cloned().collect();
        (last, Some(HeldFor::InSync { needed, min_in_sync: self.min_in_sync, lacking }))
    }
}

/// How many a StatefulSet must have to have room for all of these: it takes pods away from the end.
pub(crate) fn room_for<'a>(names: impl Iterator<Item = &'a str>) -> u8 {
    let ordinals = names.filter_map(|name| name.rsplit_once('-')?.1.parse::<u8>().ok());
    ordinals.filter(|ordinal| *ordinal < MAX_PODS).max().map_or(0, |last| last + 1)
}

/// How many pods the StatefulSet is to have. `existing`: its replicas now; `keep`: what the cluster's task knows, if it does.
/// More than `existing` on waking from hibernation: who holds everything may have an ordinal that the spec does not have any more.
pub(crate) fn replicas_for_now(wanted: u8, existing: u8, keep: Option<u8>) -> u8 {
    keep.unwrap_or(existing).max(wanted)
}

impl Task {
    /// The primary of the spec's pods in force holds every confirmed message. The set shrinks by swaps of its own when others go.
    pub(super) fn hold_pods(&mut self) {
        if !self.pods_listed || self.held().is_none() {
            return;
        }
        let (cluster, lease, now) = (self.cluster(), self.held(), self.now());
        let works = |name: &ReplicaName| {
            lease.zip(self.sight.replica(name)).is_some_and(|(lease, seen)| seen.works_in_set(lease, now))
        };
        let pods = Pods {
            staying: cluster.pod_names().map(|name| ReplicaName::new(&name)).collect(),
            fenced: cluster.orders.fenced.iter().map(|name| ReplicaName::new(name)).collect(),
            existing: self.pods.keys().cloned().collect(),
            in_sync: self.sight.replicas().keys().filter(|name| works(name)).cloned().collect(),
            set: lease.into_iter().flat_map(|lease| lease.in_sync()).map(|member| member.name.clone()).collect(),
            holder: lease.and_then(|lease| lease.holder()).map(|holder| holder.name.clone()),
            min_in_sync: cluster.min_in_sync.into(),
        };
        let key = (cluster.namespace.clone(), cluster.name.to_string());
        let is_asleep = cluster.orders.hibernated;
        let (keep, held_for) = pods.to_keep();
        self.held_for = held_for;
        self.hold.send_if_modified(|known| std::mem::replace(known, keep) != keep);
        // The reconciliation went by another number: it is told once of each difference, and asked again where there is no room.
        let differs = Some((keep, self.assignment.target.pods)).filter(|(keep, given)| keep != given && !is_asleep);
        if differs.is_none() || (differs != self.released_for && self.released.try_send(key).is_ok()) {
            self.released_for = differs;
        }
    }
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

    /// The set is who is in sync, and who holds the role.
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
    fn the_role_moves_off_before_a_pod_goes() {
        let keep =
            |staying: &[u8], existing, in_sync: &[u8], holder| pods(staying, existing, in_sync, holder).to_keep().0;
        assert_eq!(keep(&[0, 1], 3, &[0, 1], Some(0)), 2);
        assert_eq!(keep(&[0, 1], 3, &[0, 1, 2], Some(2)), 3, "the primary would go");
        assert_eq!(keep(&[0, 1], 3, &[], Some(0)), 3, "the primary is not heard");
        assert_eq!(keep(&[0, 1], 3, &[0], None), 3, "nobody knows who will be the primary");
        assert_eq!(keep(&[0, 1, 2], 2, &[0, 1], Some(1)), 3, "it grows");
        assert_eq!(keep(&[0, 1, 2], 3, &[], None), 3);
    }

    /// Three copies may become two, but not one because the second is not there yet.
    #[test]
    fn the_copies_move_before_a_pod_goes() {
        let of = |pods: &Pods| {
            let (keep, held_for) = pods.to_keep();
            let why = held_for.map(|held_for| held_for.to_string()).unwrap_or_default();
            (keep, why.split(';').next().unwrap_or_default().to_owned())
        };
        let mut catching_up = pods(&[0, 1], 3, &[0, 2], Some(0));
        let waits = "2 of those that the spec has are in sync (not in sync: orders-1)".to_owned();
        assert_eq!(of(&catching_up), (3, waits.clone()));
        assert_eq!(of(&pods(&[0, 1], 3, &[0, 1, 2], Some(0))), (2, String::new()));
        assert_eq!(of(&pods(&[0], 3, &[0, 2], Some(0))), (1, String::new()), "one is what was asked for");
        assert_eq!(of(&pods(&[0, 1, 2], 5, &[0, 1, 2], Some(0))), (3, String::new()));
        // The one that would go is no copy either.
        assert_eq!(of(&pods(&[0, 1], 3, &[0], Some(0))), (2, String::new()));
        // Nor is its copy gone when its link breaks.
        catching_up.in_sync = names(&[0]);
        assert_eq!(of(&catching_up), (3, waits.clone()));
        catching_up.in_sync = names(&[0, 2]);
        // A person says that it is not waited for.
        catching_up.fenced = names(&[1]);
        assert_eq!(of(&catching_up), (2, String::new()));
        catching_up.min_in_sync = 2;
        assert_eq!(of(&catching_up), (3, waits));
    }

    /// In hibernation there is no pod. The spec got smaller meanwhile, and who holds everything is none of its pods.
    #[test]
    fn who_holds_everything_is_woken_and_gives_the_role_away_first() {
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
