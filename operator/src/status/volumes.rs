//! Claims that differ from the spec, have no volume, or were deleted. Pure.

use super::Snapshot;
use crate::model::volume_change::REPLACING;

pub(super) const CLAIM_DELETED: &str = "ClaimDeleted";

/// For the condition `VolumesMatch`.
pub(super) fn mismatch(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    let volumes = snapshot.volumes;
    let all: Vec<&str> = volumes.mismatches.values().map(|it| it.description.as_str()).collect();
    let remedy: &str = match volumes.mismatches.values().next()? {
        _ if !volumes.may_replace => "set spec.storage.replaceVolumes to replace these volumes one at a time",
        first if first.is_replaceable => "they are replaced one at a time",
        _ => "if this lasts, new claims would differ too; check for an admission webhook that changes them",
    };
    (!all.is_empty()).then(|| ("VolumesDiffer", format!("{}: {remedy}", all.join("; "))))
}

/// Kubernetes keeps a deleted claim only as long as its pod exists.
pub(super) fn deleted(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    let is_doomed = |pod: &String| {
        snapshot.workload.claim_of(snapshot.cluster, pod).is_some_and(|claim| claim.is_deleting)
            && snapshot.seen(pod).and_then(|seen| seen.pod.as_ref()).is_some_and(|pod| pod.ready && !pod.deleting)
    };
    let pods: Vec<String> = snapshot.cluster.pod_names().filter(is_doomed).collect();
    let is_replacing: bool =
        snapshot.replacement.is_some() || snapshot.volume_change.is_some_and(|step| step.text().0 == REPLACING);
    // The operator deletes one claim at a time, and never the last.
    let is_own: bool =
        is_replacing && pods.len() == 1 && snapshot.lease().is_some_and(|lease| lease.in_sync().len() > 1);
    (!pods.is_empty() && !is_own).then(|| {
        let message: String = format!(
            "the claims of {} were deleted, and each volume is lost when its pod ends: delete these pods one at a time, each \
             while another replica is in sync. With one replica, add replicas first",
            pods.join(", ")
        );
        (CLAIM_DELETED, message)
    })
}

/// Text to append to the reason why `pod` does not run.
pub(super) fn unbound_note(snapshot: &Snapshot<'_>, pod: &str) -> String {
    let class: Option<&String> = snapshot.volumes.unbound.get(pod);
    class.map(|class| format!("; its claim has no volume of StorageClass {class}")).unwrap_or_default()
}
