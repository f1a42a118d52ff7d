//! Speeds up the delivery of changed settings. Brokers read them from a ConfigMap volume. The kubelet refreshes it about
//! once a minute, or immediately when the Pod object changes, so this component annotates pods with stale settings.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use understudy_record::ReplicaName;

use super::context::Context;
use super::observe::Observer;
use crate::model::names::SETTINGS_ANNOTATION;
use crate::model::settings::{difference, wanted};

/// A broker reads its settings every two seconds. If they are still stale after this time, its pod is annotated again.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct SettingsRefresh {
    /// The settings last requested for each pod, and when.
    requested: BTreeMap<ReplicaName, (String, Duration)>,
}

impl SettingsRefresh {
    /// Returns one job for each pod to annotate.
    pub(crate) fn step(&mut self, cx: &Context, observer: &Observer) -> Vec<impl Future<Output = ()> + use<>> {
        let mut jobs = Vec::new();
        // The ConfigMap is written before the StatefulSet, so in these two cases it may be stale itself.
        if cx.cluster().orders.paused || cx.workload().is_behind {
            return jobs;
        }
        let (now, wanted) = (cx.now(), wanted(cx.cluster()));
        let text = format!("{}/{}/{}", wanted.replicas, wanted.min_in_sync, wanted.consumer_timeout_ms);
        let stale = observer.state().replicas().iter().filter_map(|(name, replica)| {
            difference(replica.live_status(now)?.settings.as_ref(), &wanted)?;
            Some((name.clone(), replica.pod.as_ref()?.uid.clone()))
        });
        for (pod, uid) in stale {
            if self.requested.get(&pod).is_some_and(|(last, at)| *last == text && now < *at + REPEAT_AFTER) {
                continue;
            }
            self.requested.insert(pod.clone(), (text.clone(), now));
            // The time makes each value different, so that the Pod object changes.
            let value = format!("{text}@{}", now.as_millis());
            let patch = json!({ "metadata": { "uid": uid, "annotations": { SETTINGS_ANNOTATION: value } } });
            let (api, cluster) = (cx.api::<Pod>(), cx.cluster().name.clone());
            jobs.push(async move {
                if let Err(error) = api.patch(pod.as_str(), &PatchParams::default(), &Patch::Merge(patch)).await {
                    tracing::debug!(%cluster, %pod, %error,
                        "failed to annotate the pod; new settings may take a minute to reach it");
                }
            });
        }
        jobs
    }
}
