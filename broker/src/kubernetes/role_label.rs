//! Keeps the role label of this replica's pod current.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use tokio::sync::watch;

use super::{PRIMARY, RETRY, bounded};

const ROLE_LABEL: &str = "understudy.dev/role";

/// Longer than most failovers. A changed label makes network plugins and controllers process the pod again, which would
/// compete with the updates of the Lease and the Service. A role that ends sooner is never written.
const DELAY: Duration = Duration::from_secs(1);

pub(super) struct RoleLabel {
    pods: Api<Pod>,
    pod: String,
    /// A Service selects the primary by this label, so changes to and from that role are not delayed.
    is_selector: bool,
}

impl RoleLabel {
    pub(super) fn new(pods: Api<Pod>, pod: String, is_selector: bool) -> Self {
        Self { pods, pod, is_selector }
    }

    /// Runs until the sender is dropped.
    pub(super) async fn follow(self, mut roles: watch::Receiver<&'static str>) {
        loop {
            let role = *roles.borrow();
            // A failed request may have been applied, so the retry writes even the previous role.
            if let Err(error) = bounded(self.write(role)).await {
                tracing::warn!("cannot update the pod's role label: {error}");
                tokio::time::sleep(RETRY).await;
                continue;
            }
            let is_urgent = |next: &&str| self.is_selector && (*next == PRIMARY) != (role == PRIMARY);
            loop {
                if roles.wait_for(|next| *next != role).await.is_err() {
                    return;
                }
                _ = tokio::time::timeout(DELAY, roles.wait_for(is_urgent)).await;
                if *roles.borrow() != role {
                    break;
                }
            }
        }
    }

    async fn write(&self, role: &str) -> kube::Result<()> {
        let patch = Patch::Merge(json!({ "metadata": { "labels": { ROLE_LABEL: role } } }));
        self.pods.patch_metadata(&self.pod, &PatchParams::default(), &patch).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use understudy_testkit::{Access, FakeApi, Fault};

    use super::*;

    const POD: &str = "/api/v1/namespaces/shop/pods/orders-1";

    struct Scene {
        api: FakeApi,
        roles: watch::Sender<&'static str>,
    }

    impl Scene {
        async fn backup(is_selector: bool) -> Self {
            let (api, roles) = (FakeApi::default(), watch::Sender::new("backup"));
            api.put(POD, json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "orders-1"}}));
            let label = RoleLabel::new(Api::namespaced(api.client(), "shop"), "orders-1".into(), is_selector);
            tokio::spawn(label.follow(roles.subscribe()));
            let scene = Self { api, roles };
            assert_eq!(scene.label_after("backup", 1).await, "backup");
            assert_eq!(scene.api.take_writes().len(), 1);
            scene
        }

        async fn label_after(&self, role: &'static str, ms: u64) -> serde_json::Value {
            self.roles.send_replace(role);
            tokio::time::sleep(Duration::from_millis(ms)).await;
            self.api.get(POD).unwrap()["metadata"]["labels"][ROLE_LABEL].clone()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_role_that_lasts_is_written() {
        let scene = Scene::backup(false).await;
        assert_eq!(scene.label_after("idle", 300).await, "backup");
        assert_eq!(scene.label_after("backup", 5_000).await, "backup");
        assert_eq!(scene.label_after("idle", 300).await, "backup");
        assert_eq!(scene.label_after("primary", 600).await, "backup");
        assert_eq!(scene.label_after("primary", 200).await, "primary");
        assert_eq!(scene.api.take_writes().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_selector_follows_the_primary_at_once() {
        let scene = Scene::backup(true).await;
        assert_eq!(scene.label_after("idle", 300).await, "backup");
        assert_eq!(scene.label_after("primary", 1).await, "primary");
        assert_eq!(scene.label_after("idle", 1).await, "idle");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unanswered_write_is_corrected() {
        let scene = Scene::backup(true).await;
        scene.api.fail_next(Access::Write, Fault::DoneThenSilence);
        assert_eq!(scene.label_after("primary", 1).await, "primary");
        assert_eq!(scene.label_after("backup", 5_000).await, "backup");
    }
}
