//! Deletes the pods that a roll replaces, each once; the StatefulSet's controller makes the next one. A deletion that is refused is
//! tried again, less and less often.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, Preconditions};
use tokio::time::timeout;
use understudy_record::ReplicaName;

use super::task::{Done, JOB_RETRY_AFTER, SWAP_TIMEOUT, Task};

/// An admission webhook that denies it may do so for days.
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Replacing {
    /// Uids of pods that are as good as gone, though the watch may still show them.
    deleted: BTreeSet<String>,
    /// The newest template when the last one went.
    revision: Option<String>,
    /// Of the deletions since one was taken.
    refused: u32,
    after: Duration,
}

impl Replacing {
    pub(super) fn has_deleted(&self, uid: &str) -> bool {
        self.deleted.contains(uid)
    }

    /// Whether a pod has gone for this template already.
    pub(super) fn has_tried(&self, revision: Option<&String>) -> bool {
        self.revision.is_some() && self.revision.as_ref() == revision
    }

    /// `existing`: uids of all pods that the watch shows.
    pub(super) fn forget_all_but(&mut self, existing: &BTreeSet<&String>) {
        self.deleted.retain(|uid| existing.contains(uid));
    }

    pub(super) fn wakes_at(&self) -> Duration {
        self.after
    }

    /// False: not yet.
    fn begin(&mut self, now: Duration, uid: &str, revision: Option<&String>) -> bool {
        if now < self.after {
            return false;
        }
        self.deleted.insert(uid.to_owned());
        self.revision = revision.cloned();
        true
    }

    fn note_deleted(&mut self) {
        self.refused = 0;
    }

    /// True: it was refused before, so that it is no matter of a moment.
    fn note_refused(&mut self, now: Duration, uid: &str) -> bool {
        self.deleted.remove(uid);
        let pause = JOB_RETRY_AFTER.saturating_mul(2_u32.saturating_pow(self.refused));
        self.after = now + pause.min(MAX_PAUSE);
        self.refused = self.refused.saturating_add(1);
        self.refused > 1
    }
}

impl Task {
    pub(super) fn replace(&mut self, pod: ReplicaName, uid: String) {
        let revision = self.assignment.applied.workload.update_revision.as_ref();
        if !self.replacing.begin(self.started.elapsed(), &uid, revision) {
            return;
        }
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.cluster().namespace);
        self.jobs.spawn(async move {
            let preconditions = Preconditions { uid: Some(uid.clone()), resource_version: None };
            let params = DeleteParams::default().preconditions(preconditions);
            let result = match timeout(SWAP_TIMEOUT, api.delete(pod.as_str(), &params)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(kube::Error::Api(status))) if status.is_not_found() => Ok(()),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("the API server did not answer in time".into()),
            };
            Done::Deleted { pod, uid, result }
        });
    }

    pub(super) fn handle_deleted(&mut self, pod: &ReplicaName, uid: &str, result: Result<(), String>) {
        match result {
            Ok(()) => {
                self.replacing.note_deleted();
                self.announcer.normal("PodReplaced", "Roll", format!("{pod} is outdated and is replaced"));
            }
            Err(error) => {
                tracing::warn!(cluster = %self.cluster().name, %pod, error, "pod not deleted");
                if self.replacing.note_refused(self.now(), uid) {
                    let note = format!("{pod} is outdated and cannot be deleted: {error}");
                    self.announcer.warning("PodNotReplaced", "Roll", note);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_refused_is_tried_less_and_less_often() {
        let mut replacing = Replacing::default();
        let (mut now, mut pauses) = (Duration::from_secs(10), Vec::new());
        for _ in 0..9 {
            assert!(replacing.begin(now, "a", None));
            assert!(replacing.has_deleted("a"));
            replacing.note_refused(now, "a");
            assert!(!replacing.has_deleted("a") && !replacing.begin(now, "a", None));
            pauses.push((replacing.wakes_at() - now).as_millis());
            now = replacing.wakes_at();
        }
        assert_eq!(pauses, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
        replacing.note_deleted();
        replacing.note_refused(now, "b");
        assert_eq!(replacing.wakes_at(), now + JOB_RETRY_AFTER);
    }
}
