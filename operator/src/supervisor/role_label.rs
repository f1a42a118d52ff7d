//! Keeps the role label `primary` on the primary's pod alone, because some Services select by it.
//!
//! A broker writes its label only when its role changes, so a lost node or an edit of the pod would leave it wrong.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use understudy_election::Contact;
use understudy_record::ReplicaName;

use super::context::Context;
use super::job::{API_TIMEOUT, RetryingJob, with_timeout};
use super::observe::Observer;
use crate::model::names::ROLE_LABEL;
use crate::model::pod::PodFacts;

const PRIMARY: &str = "primary";
const BACKUP: &str = "backup";
const UNREACHABLE: &str = "unreachable";
/// A broker that restarts or reconnects within this time corrects the label itself.
const WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct RoleLabel {
    job: RetryingJob,
    wrong_since: BTreeMap<ReplicaName, Duration>,
}

impl RoleLabel {
    pub(crate) fn step(
        &mut self,
        cx: &Context,
        observer: &Observer,
    ) -> Option<impl Future<Output = Result<(), String>> + use<>> {
        let (now, before) = (cx.now(), std::mem::take(&mut self.wrong_since));
        observer.serving(now)?;
        let is_unreachable = |name: &ReplicaName| match observer.state().replica(name).map(|it| it.contact(now)) {
            Some(Contact::Lost { since, .. }) => now >= since + WAIT,
            Some(Contact::Unknown) => now >= WAIT,
            _ => false,
        };
        let is_wrong = |(name, pod): &(&ReplicaName, &PodFacts)| {
            (pod.role_label.as_deref() == Some(PRIMARY)) != (observer.holder() == Some(name))
        };
        let wrong = observer.pods().iter().filter(is_wrong);
        self.wrong_since = wrong.map(|(name, _)| (name.clone(), before.get(name).copied().unwrap_or(now))).collect();
        let (name, pod, role) = self.wrong_since.iter().find_map(|(name, since)| {
            let (pod, has_lasted) = (observer.pods().get(name)?, now >= *since + WAIT);
            let role = match pod.role_label.as_deref() {
                Some(PRIMARY) if is_unreachable(name) => Some(UNREACHABLE),
                Some(PRIMARY) => has_lasted.then_some(BACKUP),
                // The operator had not yet seen this pod's election when it changed the label.
                Some(UNREACHABLE) => Some(PRIMARY),
                _ => has_lasted.then_some(PRIMARY),
            };
            Some((name, pod, role?))
        })?;
        // The version keeps the patch from overwriting a label that the broker has written since.
        let patch = json!({"metadata": {"resourceVersion": pod.resource_version, "labels": {ROLE_LABEL: role}}});
        let (api, name) = (cx.api::<Pod>(), name.clone());
        self.job.try_start(now).then_some(async move {
            let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
            with_timeout(API_TIMEOUT, api.patch(name.as_str(), &params, &patch)).await.map(drop)
        })
    }

    pub(crate) fn handle_result(&mut self, cx: &Context, result: Result<(), String>) {
        self.job.finish();
        self.job.set_retry_at(cx.now() + WAIT);
        if let Err(error) = result {
            tracing::debug!(cluster = %cx.cluster().name, error, "failed to correct a pod's role label");
        }
    }
}
