//! Plans the move to another StorageClass or a smaller volume (`storage.replaceVolumes`): backups first, then the primary after a
//! switchover. Pure. Each step deletes a copy of the data, under the rules of [`super::replacement`].

use understudy_record::ReplicaName;

use super::replacement::{self, Obstacle, Replica, Rules, Step};

/// The reason of `Ready` while the change proceeds by itself.
pub(crate) const REPLACING: &str = "ReplacingVolumes";
/// The reason while it needs an administrator.
pub(crate) const HELD: &str = "VolumeChangeHeld";

/// A replica whose volume is to be replaced.
pub(crate) struct Candidate {
    pub(crate) name: ReplicaName,
    pub(crate) is_primary: bool,
    /// Its claim is already deleted.
    pub(crate) is_begun: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VolumeStep {
    Replace(ReplicaName),
    Switchover(ReplicaName),
    Wait(ReplicaName, Obstacle),
    TooFewReplicas { needed: usize },
}

/// `None` without candidates. `supervised`: switchovers are manual.
pub(crate) fn next(
    replicas: &[Replica],
    candidates: &[Candidate],
    rules: Rules,
    supervised: bool,
) -> Option<VolumeStep> {
    let is_active = |name: &ReplicaName| replicas.iter().any(|it| it.name == *name && it.active);
    let first: &Candidate = candidates.iter().min_by_key(|it| (is_active(&it.name), !it.is_begun, it.is_primary))?;
    let needed: usize = rules.min_in_sync.max(2) + 1;
    if replicas.len() < needed {
        return Some(VolumeStep::TooFewReplicas { needed });
    }
    let name: ReplicaName = first.name.clone();
    Some(match replacement::step_for_running(replicas, &name, first.is_primary && supervised, rules) {
        Step::Blocked(obstacle) => VolumeStep::Wait(name, obstacle),
        Step::Replace if first.is_primary => VolumeStep::Switchover(name),
        Step::Replace => VolumeStep::Replace(name),
        Step::Wait { .. } => return None,
    })
}

impl VolumeStep {
    /// Reason and message for the `Ready` condition.
    pub(crate) fn text(&self) -> (&'static str, String) {
        match self {
            Self::Replace(pod) => (REPLACING, format!("replacing the volume of {pod}")),
            Self::Switchover(pod) => (REPLACING, format!("switching over from {pod} before replacing its volume")),
            Self::Wait(pod, obstacle) => {
                let reason: &str = if *obstacle == Obstacle::Primary { HELD } else { REPLACING };
                (reason, format!("the volume of {pod} is not replaced {obstacle}"))
            }
            Self::TooFewReplicas { needed } => (
                HELD,
                format!("replacing volumes needs {needed} replicas: add replicas, or remove storage.replaceVolumes"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::scene::name;

    const RULES: Rules = Rules { after: std::time::Duration::ZERO, min_in_sync: 2, confirming: true, suspended: None };

    /// One word per replica, with the flags `p`rimary, `a`ctive, `o`ld volume and `b`egun.
    fn plan(states: &str, rules: Rules, supervised: bool) -> Option<VolumeStep> {
        let states = || (0..).map(name).zip(states.split(' '));
        let replicas: Vec<_> =
            states().map(|(name, it)| Replica { name, in_lease: true, active: it.contains('a'), lost: None }).collect();
        let candidates: Vec<_> = states()
            .filter(|(_, it)| it.contains('o'))
            .map(|(name, it)| Candidate { name, is_primary: it.contains('p'), is_begun: it.contains('b') })
            .collect();
        next(&replicas, &candidates, rules, supervised)
    }

    #[test]
    fn one_volume_goes_at_a_time_and_the_primary_last() {
        use VolumeStep::{Replace, Switchover, TooFewReplicas, Wait};
        for (states, expected) in [
            ("pao ao ao", Replace(name(1))),
            ("pao ao aob", Replace(name(2))),
            ("pao ao o", Replace(name(2))),
            ("pao - ao", Wait(name(2), Obstacle::TooFewCopies { active: 1, min_in_sync: 2 })),
            ("pao - ao ao ao", Wait(name(2), Obstacle::Other(name(1)))),
            ("pao a a", Switchover(name(0))),
            ("paob ao ao", Switchover(name(0))),
            ("pao ao", TooFewReplicas { needed: 3 }),
        ] {
            assert_eq!(plan(states, RULES, false), Some(expected), "{states}");
        }
        assert_eq!(plan("pa a a", RULES, false), None);
        assert_eq!(plan("pao a a", RULES, true), Some(Wait(name(0), Obstacle::Primary)));
        assert_eq!(plan("pao ao ao", Rules { min_in_sync: 3, ..RULES }, false), Some(TooFewReplicas { needed: 4 }));
        for rules in [Rules { confirming: false, ..RULES }, Rules { suspended: Some("paused"), ..RULES }] {
            assert!(matches!(plan("pao ao ao", rules, false), Some(Wait(..))));
        }
    }
}
