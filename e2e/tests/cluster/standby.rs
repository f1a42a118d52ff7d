//! A standby follows its source through a failover, is promoted without loss, and fails back.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use serde_json::json;
use understudy_e2e::{Cluster, Load, RATE, Space, eventually, kill_process, with_temp_ns};

use crate::kubectl::succeeds;
use crate::mistakes::condition;
use crate::{PATIENCE, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_standby_is_promoted_and_fails_back() {
    with_temp_ns("standby", |space| async move {
        let mut spec = small();
        spec["standbyAccess"] = json!({});
        let home = space.ready_cluster(spec).await?;
        let load = Load::start_backlog(&home.target().await?, "work").await?;
        let away = create_standby(&space, "away", &home).await?;

        let epoch = home.epoch().await?;
        kill_process(&home, &[home.primary().await?.name.to_string()])?;
        home.ready_after(epoch).await?;
        load.confirms(RATE, PATIENCE).await?;
        eventually("both ends to show the lag after the failover", PATIENCE, async || {
            let shown = [succeeds(&home, &["status", "orders"]).await?, succeeds(&away, &["status", "away"]).await?];
            let has_lag = |text: &str, start| text.lines().any(|it| it.starts_with(start) && it.contains(": lag "));
            ensure!(has_lag(&shown[0], "Observer away-0") && shown[1].contains("; lag "), "{shown:?}");
            away.ready().await.map(drop)
        })
        .await?;

        let published = load.stop_publishing().await?;
        succeeds(&away, &["promote", "--cluster", "away", "--source-cluster", "orders"]).await?;
        ensure!(away.ready().await?.in_sync_replicas == 3, "the promoted cluster has no backups");
        condition(&home, "Available", "Sealed", "unseal").await?;
        let demotion = json!({ "replicaOf": { "addresses": ["orders-replication:7673"], "tlsSecretName": "any" } });
        let refusal = away.patch(demotion).await.err().context("a serving cluster became a standby")?;
        ensure!(format!("{refusal:#}").contains("replicaOf cannot be added"), "{refusal:#}");
        succeeds(&home, &["unseal", "--cluster", "orders", "--yes", "--force"]).await?;
        condition(&home, "Available", "PrimaryServing", "").await?;

        // The first snapshot has every message, so even an emergency promotion loses none.
        let back = create_standby(&space, "back", &away).await?;
        succeeds(&back, &["promote", "--cluster", "back", "--emergency", "--yes"]).await?;
        back.ready().await?;
        published.finish_at(&back.target().await?).await.map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_standby_is_promoted_by_its_manifest_and_stays_so() {
    with_temp_ns("standby_git", |space| async move {
        let mut spec = small();
        (spec["replicas"], spec["standbyAccess"]) = (json!(1), json!({}));
        let home = space.ready_cluster(spec).await?;
        let load = Load::start_backlog(&home.target().await?, "work").await?;
        let away = create_standby(&space, "away", &home).await?;
        away.patch(json!({ "replicaOf": { "promote": "Planned" } })).await?;
        condition(&away, "Ready", "PromotionPending", "understudy seal").await?;
        load.confirms(RATE, PATIENCE).await?;
        let published = load.stop_publishing().await?;
        succeeds(&home, &["seal", "--cluster", "orders", "--yes"]).await?;
        ensure!(away.ready().await?.in_sync_replicas == 3, "the promoted cluster has no backups");

        // Even reverting the commit changes nothing.
        let pods = away.pod_uids().await?;
        away.patch(json!({ "replicaOf": { "promote": null } })).await?;
        ensure!(away.ready().await?.in_sync_replicas == 3 && away.pod_uids().await? == pods, "the revert took effect");

        let back = create_standby(&space, "back", &away).await?;
        back.patch(json!({ "replicas": 1, "replicaOf": { "promote": "Emergency" } })).await?;
        condition(&back, "Available", "PrimaryServing", "").await?;
        published.finish_at(&back.target().await?).await.map(drop)
    })
    .await;
}

/// Returns once the standby follows.
async fn create_standby(space: &Space, name: &str, source: &Cluster) -> Result<Cluster> {
    let mut copy = Secret::default();
    copy.metadata.name = Some(format!("{name}-source"));
    copy.data = source.read::<Secret>(&format!("{}-standby-client", source.name)).await?.data;
    source.api().create(&PostParams::default(), &copy).await?;
    let mut spec = small();
    let address = format!("{}-replication.{}.svc:7673", source.name, source.namespace);
    spec["replicaOf"] = json!({ "addresses": [address], "tlsSecretName": copy.metadata.name });
    spec["standbyAccess"] = json!({});
    let standby = space.create_named_cluster(name, spec).await?;
    let status = standby.ready().await?;
    ensure!(status.replicas == 1 && status.primary.is_none() && status.standby.is_some(), "{status:?}");
    Ok(standby)
}
