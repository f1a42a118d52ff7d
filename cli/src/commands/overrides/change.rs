//! The overrides: the annotation that each sets, its safety checks, and how the status shows that it took effect.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use understudy_crds::{FENCED_ANNOTATION, HIBERNATION_ANNOTATION, MAINTENANCE_ANNOTATION, RECONCILE_ANNOTATION};

use crate::arguments::bin_name;
use crate::kubernetes::ObservedCluster;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Override {
    /// Adds these pods to those already fenced.
    Fence(BTreeSet<String>),
    Unfence(BTreeSet<String>),
    Hibernate,
    Wake,
    MaintenanceOn,
    MaintenanceOff,
    Pause,
    Resume,
}

impl Override {
    /// The annotation and its new value. `None` removes it.
    pub(super) fn annotation(&self, observed: &ObservedCluster) -> (&'static str, Option<String>) {
        match self {
            Self::Fence(_) | Self::Unfence(_) => {
                let fenced: Vec<String> = self.fenced_after(observed).into_iter().collect();
                (FENCED_ANNOTATION, (!fenced.is_empty()).then(|| fenced.join(",")))
            }
            Self::Hibernate => (HIBERNATION_ANNOTATION, Some("on".into())),
            Self::Wake => (HIBERNATION_ANNOTATION, None),
            Self::MaintenanceOn => (MAINTENANCE_ANNOTATION, Some("on".into())),
            Self::MaintenanceOff => (MAINTENANCE_ANNOTATION, None),
            Self::Pause => (RECONCILE_ANNOTATION, Some("paused".into())),
            Self::Resume => (RECONCILE_ANNOTATION, None),
        }
    }

    pub(super) fn is_read_modify_write(&self) -> bool {
        matches!(self, Self::Fence(_) | Self::Unfence(_))
    }

    fn fenced_after(&self, observed: &ObservedCluster) -> BTreeSet<String> {
        let fenced = observed.fenced();
        match self {
            Self::Fence(pods) => fenced.union(pods).cloned().collect(),
            Self::Unfence(pods) => fenced.difference(pods).cloned().collect(),
            _ => fenced,
        }
    }

    /// Whether the annotation already has the new value.
    pub(super) fn is_set(&self, observed: &ObservedCluster) -> bool {
        match self {
            Self::Fence(_) | Self::Unfence(_) => self.fenced_after(observed) == observed.fenced(),
            _ => {
                let (annotation, value) = self.annotation(observed);
                observed.annotation(annotation) == value.as_deref()
            }
        }
    }

    /// Rejects an override that is unsafe or invalid, with a remedy.
    pub(super) fn check(&self, observed: &ObservedCluster) -> anyhow::Result<()> {
        match self {
            Self::Fence(pods) => self.check_fence(observed, pods),
            Self::Unfence(pods) => check_pods(observed, pods),
            Self::Hibernate => {
                let fenced = observed.fenced();
                ensure!(
                    fenced.is_empty() || self.is_set(observed),
                    "cannot hibernate while pods are fenced ({}), because they could no longer be inspected; run `{} \
                     unfence` first",
                    listed(&fenced),
                    bin_name()
                );
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_fence(&self, observed: &ObservedCluster, pods: &BTreeSet<String>) -> anyhow::Result<()> {
        check_pods(observed, pods)?;
        if self.is_set(observed) {
            return Ok(());
        }
        let (in_sync, fenced) = (observed.in_sync(), self.fenced_after(observed));
        let name = observed.name();
        let left: Vec<&&str> = in_sync.iter().filter(|pod| !fenced.contains(**pod)).collect();
        if left.is_empty() {
            let whom = if in_sync.is_empty() { "no replica is in sync".to_owned() } else { describe_in_sync(&in_sync) };
            bail!(
                "not fenced: {whom}, so no remaining replica would have every confirmed message and no primary could \
                 be elected. Wait until another replica is in sync (`{program} status {name} --watch`) and try again",
                program = bin_name()
            );
        }
        Ok(())
    }

    /// A consequence that the user must confirm.
    pub(super) fn warning(&self, observed: &ObservedCluster) -> Option<String> {
        match self {
            Self::Hibernate => Some(format!(
                "All {} pods of {} will stop, and clients cannot connect until you run `{} wake {}`. All data is kept",
                observed.replica_count(),
                observed.name(),
                bin_name(),
                observed.name()
            )),
            Self::Fence(_) => {
                let (fenced, needed) = (self.fenced_after(observed), observed.min_in_sync());
                let left = observed.in_sync().into_iter().filter(|pod| !fenced.contains(*pod)).count() as u64;
                (left < needed).then(|| {
                    let stay = if left == 1 { "replica stays" } else { "replicas stay" };
                    format!(
                        "Only {left} {stay} in sync and minInSync is {needed}, so publishers will receive no \
                         confirms until more replicas are in sync"
                    )
                })
            }
            _ => None,
        }
    }

    /// What the override is waiting for, or `None` once it has taken effect.
    pub(super) fn pending(&self, observed: &ObservedCluster) -> Option<String> {
        match self {
            Self::Fence(pods) => {
                let in_sync = observed.in_sync();
                let primary = pods.iter().find(|pod| observed.primary() == Some(pod));
                let member = pods.iter().find(|pod| in_sync.contains(pod.as_str()));
                match (primary, member) {
                    (Some(pod), _) => Some(format!("{pod} is still the primary")),
                    (None, Some(pod)) => Some(format!("{pod} is still in the in-sync set")),
                    (None, None) => None,
                }
            }
            Self::Unfence(pods) => {
                let in_sync = observed.in_sync();
                let outside = pods.iter().find(|pod| !in_sync.contains(pod.as_str()))?;
                let replica = observed.replica(outside);
                let role = replica.and_then(|replica| replica["role"].as_str()).unwrap_or("Absent");
                let message = replica.and_then(|replica| replica["message"].as_str());
                let message = message.map(|message| format!(": {message}")).unwrap_or_default();
                Some(format!("{outside} ({role}) is not in sync yet{message}"))
            }
            Self::Hibernate => {
                let is_so =
                    observed.condition("Ready").is_some_and(|c| c["reason"] == "Hibernated" && c["status"] == "True");
                (!is_so).then(|| observed.condition_text("Ready"))
            }
            Self::Wake => (!observed.is("Available", "True")).then(|| observed.condition_text("Available")),
            // These only suspend or resume operator actions, so the status does not show them. They apply from the next
            // reconciliation.
            Self::MaintenanceOn | Self::MaintenanceOff | Self::Pause | Self::Resume => None,
        }
    }

    pub(super) fn dry_run_text(&self, observed: &ObservedCluster) -> String {
        match self.annotation(observed) {
            (annotation, Some(value)) => format!("would set {annotation}={value} on BrokerCluster {}", observed.name()),
            (annotation, None) => format!("would remove {annotation} from BrokerCluster {}", observed.name()),
        }
    }

    pub(super) fn requested(&self, name: &str) -> String {
        match self {
            Self::Fence(pods) => format!("requested fencing of {}", listed(pods)),
            Self::Unfence(pods) => format!("requested unfencing of {}", listed(pods)),
            Self::Hibernate => format!("requested hibernation of {name}"),
            Self::Wake => format!("requested that {name} wake from hibernation"),
            _ => self.done(name),
        }
    }

    pub(super) fn done(&self, name: &str) -> String {
        match self {
            Self::Fence(pods) if pods.len() == 1 => {
                format!("{} is fenced: it is not the primary and not in the in-sync set", listed(pods))
            }
            Self::Fence(pods) => {
                format!("{} are fenced: none of them is the primary or in the in-sync set", listed(pods))
            }
            Self::Unfence(pods) if pods.len() == 1 => format!("{} is unfenced and in sync", listed(pods)),
            Self::Unfence(pods) => format!("{} are unfenced and in sync", listed(pods)),
            Self::Hibernate => format!("{name} is hibernated: its pods are stopped and all data is kept"),
            Self::Wake => format!("{name} is awake and available"),
            Self::MaintenanceOn => format!("maintenance mode is on for {name}"),
            Self::MaintenanceOff => format!("maintenance mode is off for {name}"),
            Self::Pause => format!("{name} is paused: reconciliation is suspended, but failover still works"),
            Self::Resume => format!("{name} is not paused"),
        }
    }
}

fn check_pods(observed: &ObservedCluster, pods: &BTreeSet<String>) -> anyhow::Result<()> {
    let own = observed.pod_names();
    match pods.iter().find(|pod| !own.contains(*pod) && !observed.fenced().contains(*pod)) {
        Some(unknown) => bail!("{unknown} is not a pod of {}; its pods are {}", observed.name(), listed(&own)),
        None => Ok(()),
    }
}

fn describe_in_sync(in_sync: &BTreeSet<&str>) -> String {
    let names = in_sync.iter().copied().collect::<Vec<_>>().join(", ");
    if in_sync.len() == 1 {
        format!("{names} is the only in-sync replica")
    } else {
        format!("only {names} are in sync")
    }
}

fn listed(pods: &BTreeSet<String>) -> String {
    pods.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}
