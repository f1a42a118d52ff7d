//! A cluster is deleted and immediately recreated under the same name, while the operator restarts. Cleaning up
//! the old cluster must not delete any object of the new one, especially its volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams};
use serde_json::json;
use understudy_crds::BrokerCluster;
use understudy_e2e::{Cluster, Load, replace_operator, with_temp_ns};

use crate::{PATIENCE, small};

/// Longer than Kubernetes' garbage collector and the operator's own sweep need.
const QUIET: Duration = Duration::from_secs(6);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_recreated_cluster_keeps_its_own_objects() {
    with_temp_ns("recreated", |space| async move {
        for (retention, claims_stay) in [("Retain", true), ("Delete", false)] {
            let mut spec = small();
            spec["replicas"] = json!(1);
            spec["storage"]["retention"] = json!({ "whenDeleted": retention });
            let old = space.ready_cluster(spec.clone()).await?;
            let before = uids(&old).await?;
            old.api::<BrokerCluster>().delete(&old.name, &DeleteParams::default()).await?;
            let new = space.create_cluster(spec).await?;
            replace_operator(&space.client).await?;
            new.ready().await?;
            let made = uids(&new).await?;
            for (name, uid) in &made {
                let is_claim = name.starts_with(CLAIM);
                let same = before.get(name) == Some(uid);
                ensure!(same == (is_claim && claims_stay), "{retention}: {name} is the old one: {same}");
            }
            replace_operator(&space.client).await?;
            tokio::time::sleep(QUIET).await;
            ensure!(uids(&new).await? == made, "{retention}: {made:?} became {:?}", uids(&new).await?);
            // DNS may still have the address of the previous Service of this name.
            let load = Load::start(&new.target_by_ip().await?, "work").await?;
            load.confirms(100, PATIENCE).await?;
            load.finish().await?;
            new.api::<BrokerCluster>().delete(&new.name, &DeleteParams::default()).await?;
        }
        Ok(())
    })
    .await;
}

const CLAIM: &str = "PersistentVolumeClaim ";

/// The UIDs of the cluster's objects, whether the old or the new cluster owns them.
async fn uids(cluster: &Cluster) -> Result<BTreeMap<String, String>> {
    let mut uids = BTreeMap::new();
    macro_rules! add {
        ($($kind:ty),*) => {$(
            for object in cluster.api::<$kind>().list(&ListParams::default()).await? {
                uids.insert(format!("{} {}", stringify!($kind), object.name_any()), object.uid().unwrap_or_default());
            }
        )*};
    }
    add!(StatefulSet, Service, Secret, PodDisruptionBudget, PersistentVolumeClaim);
    Ok(uids)
}
