//! A backup that runs for only a tenth of the time, as under a CPU limit.

use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::EvictParams;
use kube::{Api, Config};
use serde_json::json;
use tokio::time::sleep;
use understudy_e2e::{Cluster, Load, StoppedProcess, eventually, with_temp_ns};

use crate::kubectl::kubectl;
use crate::mistakes::condition;
use crate::{PATIENCE, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_throttled_backup_leaves_the_set_and_uses_up_the_disruption_budget() {
    with_temp_ns("throttled", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let (slow, epoch) = (cluster.backup().await?, cluster.epoch().await?);
        let load = Load::start_patient(&cluster.target().await?, "work").await?;
        while_throttled(&cluster, &slow, async {
            condition(&cluster, "Ready", "NotInSync", &format!("{slow} (too slow")).await?;
            eventually("the budget to allow no eviction", PATIENCE, async || {
                let allowed = kubectl(&cluster, "get pdb -o jsonpath={.items[0].status.disruptionsAllowed}").await?;
                ensure!(allowed == "0", "it allows {allowed}");
                Ok(())
            })
            .await?;
            // A refused eviction has the status 429, which the default client retries for many minutes.
            let mut config = Config::infer().await?;
            config.default_retry = false;
            let pods = Api::<Pod>::namespaced(config.try_into()?, &space.namespace);
            for member in cluster.in_sync().await? {
                let evicted = pods.evict(member.name.as_str(), &EvictParams::default()).await;
                ensure!(evicted.is_err_and(|it| it.to_string().contains("disruption budget")), "{member} was evicted");
            }
            load.confirms(400, PATIENCE).await?;
            cluster.patch(json!({ "failover": { "slowReplicas": "Tolerate" } })).await?;
            // The kubelet can take over a minute to deliver the setting.
            eventually("the backup to be tolerated", PATIENCE * 3, async || {
                ensure!(cluster.in_sync().await?.len() == 3, "it is outside the set");
                Ok(())
            })
            .await
        })
        .await?;
        ensure!(cluster.ready().await?.in_sync_replicas == 3 && cluster.epoch().await? == epoch);
        let aftermath = load.finish().await?;
        ensure!(aftermath.reconnects == 0, "{aftermath:?}");
        println!("throttled backup: longest pause {:?}", aftermath.longest_silence);
        Ok(())
    })
    .await;
}

async fn while_throttled(cluster: &Cluster, pod: &str, test: impl Future<Output = Result<()>>) -> Result<()> {
    let (process, _) = StoppedProcess::begin(cluster, pod)?;
    let throttle = async {
        loop {
            sleep(Duration::from_millis(90)).await;
            process.run_for(Duration::from_millis(10)).await?;
        }
    };
    tokio::select! {
        outcome = test => outcome,
        failed = throttle => failed,
    }
}
