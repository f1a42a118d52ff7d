//! Makes the BrokerCluster the owner of a Lease that the brokers created, so that it is deleted with the cluster. A
//! leftover Lease would give the next cluster of that name an in-sync set whose members no longer exist.
//!
//! The update changes only metadata and is conditional on the version that was read. The primary sees a conflict and
//! reads the Lease again (rule 5).

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::api::{Api, PostParams};
use understudy_crds::ValidatedCluster;

use crate::model::names::{Names, labels, owner};
use crate::reconcile::ownership::{controller, may_adopt};
use crate::supervisor::context::Context;
use crate::supervisor::job::{API_TIMEOUT, RETRY_AFTER, RetryingJob, with_timeout};
use crate::supervisor::observe::Observer;

#[derive(Default)]
pub(crate) struct LeaseAdoption {
    has_owner: bool,
    job: RetryingJob,
}

impl LeaseAdoption {
    pub(crate) fn step(
        &mut self,
        cx: &Context,
        observer: &Observer,
    ) -> Option<impl Future<Output = Result<(), String>> + use<>> {
        if self.has_owner || observer.lease().is_none() || !self.job.try_start(cx.now()) {
            return None;
        }
        let (client, cluster) = (cx.client.clone(), cx.cluster().clone());
        Some(async move { with_timeout(API_TIMEOUT, adopt(&client, &cluster)).await })
    }

    pub(crate) fn handle_result(&mut self, cx: &Context, result: Result<(), String>) {
        self.job.finish();
        self.has_owner = result.is_ok();
        if let Err(error) = result {
            tracing::debug!(cluster = %cx.cluster().name, error, "failed to set the Lease's owner reference; retrying");
            self.job.set_retry_at(cx.now() + RETRY_AFTER);
        }
    }

    /// The Lease is absent or blank, so the next one may have no owner.
    pub(crate) fn reset(&mut self) {
        self.has_owner = false;
    }

    pub(crate) fn wakes_at(&self) -> Duration {
        self.job.retry_at()
    }
}

async fn adopt(client: &Client, cluster: &ValidatedCluster) -> Result<(), kube::Error> {
    let api: Api<Lease> = Api::namespaced(client.clone(), &cluster.namespace);
    let name = Names::of(&cluster.name).lease();
    let Some(lease) = api.get_opt(&name).await?.and_then(|lease| owned(lease, cluster)) else {
        return Ok(());
    };
    if !may_adopt(client, cluster).await? {
        return Ok(());
    }
    api.replace(&name, &PostParams::default(), &lease).await.map(drop)
}

/// Adds the owner. Returns `None` if the Lease already has a controlling owner, even an earlier cluster.
fn owned(mut lease: Lease, cluster: &ValidatedCluster) -> Option<Lease> {
    if controller(&lease.metadata).is_some() {
        return None;
    }
    lease.metadata.owner_references.get_or_insert_default().push(owner(cluster));
    lease.metadata.labels.get_or_insert_default().extend(labels(&cluster.name));
    Some(lease)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_orphan_gets_an_owner_and_keeps_everything_else() {
        let cluster = crate::reconcile::validate::example("u-1").cluster;
        let lease: Lease = serde_json::from_value(serde_json::json!({
            "metadata": {"name": "orders", "resourceVersion": "7", "annotations": {"understudy.dev/in-sync": "a/b"}},
            "spec": {"leaseTransitions": 3, "holderIdentity": "orders-0/a/b"},
        }))
        .unwrap();
        let adopted = owned(lease.clone(), &cluster).unwrap();
        assert_eq!(adopted.spec, lease.spec);
        assert_eq!(adopted.metadata.annotations, lease.metadata.annotations);
        assert_eq!(adopted.metadata.resource_version.as_deref(), Some("7"));
        assert_eq!(adopted.metadata.owner_references.as_deref(), Some(&[owner(&cluster)][..]));
        assert_eq!(owned(adopted, &cluster), None);
    }
}
