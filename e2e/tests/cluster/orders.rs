//! An administrator's overrides, by annotation or in the spec: pausing, hibernation, maintenance and supervised
//! updates.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use understudy_crds::{
    ConditionStatus, HIBERNATION_ANNOTATION, MAINTENANCE_ANNOTATION, RECONCILE_ANNOTATION, SWITCHOVER_ANNOTATION,
    SwitchoverOutcome,
};
use understudy_e2e::{Cluster, Load, eventually, with_temp_ns};

use crate::{PATIENCE, small};

/// How long a test waits to show that something does not happen. It covers several of the operator's periods.
const QUIET: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_paused_cluster_is_not_updated_but_still_fails_over() {
    with_temp_ns("paused", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        for (annotation, reason) in [(RECONCILE_ANNOTATION, "Paused"), (MAINTENANCE_ANNOTATION, "Maintenance")] {
            let word = if reason == "Paused" { "paused" } else { "on" };
            cluster.annotate(annotation, Some(word)).await?;
            let before = cluster.pod_uids().await?;
            cluster.patch(json!({ "resources": { "requests": { "memory": memory(reason) } } })).await?;
            waits_because(&cluster, reason).await?;
            tokio::time::sleep(QUIET).await;
            ensure!(cluster.pod_uids().await? == before, "pods were replaced during {reason}");
            if reason == "Paused" {
                let epoch = cluster.epoch().await?;
                let primary = cluster.primary().await?.name.to_string();
                cluster.delete_pod(&primary).await?;
                cluster.epoch_after(epoch).await?;
                load.confirms(100, PATIENCE).await.context("after a failover of a paused cluster")?;
            }
            cluster.annotate(annotation, None).await?;
            eventually(format!("all pods to be replaced after {reason}"), PATIENCE * 2, async || {
                let now = cluster.pod_uids().await?;
                let kept = now.iter().filter(|(pod, uid)| before.get(*pod) == Some(uid)).count();
                ensure!(kept == 0 && now.len() == 3, "{kept} are what they were, of {}", now.len());
                Ok(())
            })
            .await?;
            cluster.ready().await?;
        }
        load.finish().await.map(drop)
    })
    .await;
}

fn memory(reason: &str) -> &'static str {
    if reason == "Paused" { "80Mi" } else { "96Mi" }
}

/// Hibernation removes all pods and keeps every message.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_hibernated_cluster_wakes_with_all_its_messages() {
    with_temp_ns("hibernation", |space| async move {
        let mut spec = small();
        // A scale-down would delete the volumes, but hibernation must not.
        spec["storage"]["retention"] = json!({ "whenScaled": "Delete" });
        let cluster = space.ready_cluster(spec).await?;
        let load = Load::start_backlog(&cluster.target().await?, "kept").await?;
        let kept = load.stop_publishing().await?;
        cluster.annotate(HIBERNATION_ANNOTATION, Some("on")).await?;
        eventually("no pods", PATIENCE * 2, async || {
            let pods = cluster.api::<Pod>().list(&ListParams::default()).await?.items.len();
            ensure!(pods == 0, "{pods} are left");
            let status = cluster.status().await?;
            let ready = status.conditions.iter().find(|condition| condition.kind == "Ready").context("no Ready")?;
            ensure!(ready.reason == "Hibernated" && ready.status == ConditionStatus::True, "{ready:?}");
            Ok(())
        })
        .await?;
        let members = cluster.in_sync().await?;
        ensure!(members.len() == 3, "hibernation has left only {members:?} in the in-sync set");
        let claims: Api<PersistentVolumeClaim> = cluster.api();
        ensure!(claims.list(&ListParams::default()).await?.items.len() == 3, "volumes are gone");
        cluster.annotate(HIBERNATION_ANNOTATION, None).await?;
        cluster.ready().await?;
        let aftermath = kept.finish().await?;
        ensure!(aftermath.account.confirmed > 0, "nothing was there to keep");
        Ok(())
    })
    .await;
}

/// All pods except the primary are replaced. An administrator must request the switchover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_supervised_update_waits_for_a_manual_switchover() {
    with_temp_ns("supervised", |space| async move {
        let mut spec = small();
        spec["update"] = json!({ "strategy": "Supervised" });
        let cluster = space.ready_cluster(spec).await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        let (before, epoch) = (cluster.pod_uids().await?, cluster.epoch().await?);
        let primary = cluster.primary().await?.name.to_string();
        cluster.patch(json!({ "resources": { "requests": { "memory": "80Mi" } } })).await?;
        waits_because(&cluster, "AwaitsSwitchover").await?;
        let now = cluster.pod_uids().await?;
        ensure!(now.get(&primary) == before.get(&primary), "the primary was replaced by itself");
        ensure!(now.iter().filter(|(pod, uid)| before.get(*pod) == Some(uid)).count() == 1, "not all backups are new");
        ensure!(cluster.epoch().await? == epoch, "the role was handed over by itself");
        let heir = cluster.backup().await?;
        let answer = cluster.ask(SWITCHOVER_ANNOTATION, &heir).await?;
        ensure!(answer.outcome == SwitchoverOutcome::Done, "{}", answer.message);
        cluster.ready_after(epoch).await?;
        ensure!(cluster.pod_uids().await?.get(&primary) != before.get(&primary), "the old primary was not replaced");
        let aftermath = load.finish().await?;
        ensure!(aftermath.reconnects == 1, "the publisher connected anew for {:?}", aftermath.errors);
        Ok(())
    })
    .await;
}

/// An administrator chooses the next primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn manual_promotion_waits_for_an_administrator() {
    with_temp_ns("manual", |space| async move {
        let mut spec = small();
        spec["failover"] = json!({ "promotion": "Manual" });
        let cluster = space.ready_cluster(spec).await?;
        let load = Load::start_backlog(&cluster.target().await?, "work").await?;
        let (primary, epoch) = (cluster.primary().await?.name.to_string(), cluster.epoch().await?);
        understudy_e2e::kill_process(&cluster, std::slice::from_ref(&primary))?;
        eventually("the condition to ask for a person", PATIENCE, async || {
            let status = cluster.status().await?;
            let available = status.conditions.iter().find(|c| c.kind == "Available").context("no Available")?;
            ensure!(available.reason == "AwaitsPromotion", "{available:?}");
            Ok(())
        })
        .await?;
        // Wait longer than the Lease duration, to show that the brokers hold no election either.
        tokio::time::sleep(QUIET).await;
        ensure!(cluster.epoch().await? == epoch, "somebody was elected");
        let heir = cluster.pod_names(3).into_iter().find(|pod| *pod != primary).context("no other")?;
        let answer = cluster.ask(SWITCHOVER_ANNOTATION, &heir).await?;
        ensure!(answer.outcome == SwitchoverOutcome::Done, "{}", answer.message);
        ensure!(cluster.primary().await?.name.as_str() == heir, "another one was promoted");
        load.confirms(100, PATIENCE).await?;
        load.finish().await.map(drop)
    })
    .await;
}

async fn waits_because(cluster: &Cluster, reason: &str) -> Result<()> {
    eventually(format!("Ready to say {reason}"), PATIENCE * 2, async || {
        let status = cluster.status().await?;
        let ready = status.conditions.iter().find(|condition| condition.kind == "Ready").context("no Ready")?;
        ensure!(ready.reason == reason, "{ready:?}");
        Ok(())
    })
    .await
}

/// The definitions are imported at the start, and again when the ConfigMap changes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn definitions_of_a_config_map_are_imported() {
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::api::{Patch, PatchParams, PostParams};

    with_temp_ns("definitions", |space| async move {
        let maps: Api<ConfigMap> = Api::namespaced(space.client.clone(), &space.namespace);
        let text = |queues: &[&str]| {
            let queues: Vec<Value> =
                queues.iter().map(|name| json!({ "name": name, "vhost": "/", "durable": true })).collect();
            json!({ "queues": queues, "vhosts": [{ "name": "shop" }] }).to_string()
        };
        let mut spec = small();
        spec["replicas"] = json!(1);
        spec["definitions"] = json!({ "configMapName": "topology" });
        let cluster = space.create_cluster(spec).await?;
        eventually("the missing ConfigMap to be named", PATIENCE, async || {
            let status = cluster.status().await?;
            let stalled = status.conditions.iter().find(|c| c.kind == "Stalled").context("not stalled")?;
            ensure!(stalled.reason == "ReferenceMissing" && stalled.message.contains("topology"), "{stalled:?}");
            Ok(())
        })
        .await?;
        let map = json!({ "metadata": { "name": "topology" }, "data": { "definitions.json": text(&["a"]) } });
        maps.create(&PostParams::default(), &serde_json::from_value(map)?).await?;
        cluster.ready().await?;
        let imported = async |changed: i64| {
            eventually(format!("an import that changes {changed}"), PATIENCE, async || {
                let done = cluster.status().await?.definitions.context("nothing was imported")?;
                ensure!(done.changed == changed && done.problems.is_empty(), "{done:?}");
                Ok(())
            })
            .await
        };
        imported(2).await?;
        let patch = json!({ "data": { "definitions.json": text(&["a", "b"]) } });
        maps.patch("topology", &PatchParams::default(), &Patch::Merge(patch)).await?;
        imported(1).await
    })
    .await;
}
