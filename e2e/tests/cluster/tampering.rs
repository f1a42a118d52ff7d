//! Other people and controllers change the operator's objects.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};
use understudy_crds::{BrokerCluster, RECONCILE_ANNOTATION};
use understudy_e2e::{Cluster, Load, OperatorPause, RATE, eventually, with_temp_ns};
use understudy_loadgen::{Ledger, Publisher, PublisherPlan, QueuePlan};

use crate::gateway::{undisturbed, with_gateways};
use crate::kubectl::{kubectl, succeeds};
use crate::mistakes::condition;
use crate::{PATIENCE, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn claims_are_deleted_with_the_cluster_and_never_with_its_stateful_set() {
    with_temp_ns("stateful_set", |space| async move {
        let mut spec = small();
        let policy = json!({ "whenDeleted": "Delete", "whenScaled": "Delete" });
        spec["storage"]["retention"] = policy.clone();
        let cluster = space.ready_cluster(spec).await?;
        let load = Load::start_backlog(&cluster.target().await?, "kept").await?;
        let (before, sets, params) = (claims(&cluster).await?, cluster.api::<StatefulSet>(), PatchParams::default());
        ensure!(before.len() == 3, "{before:?}");

        // Start from the objects that 0.2.0 leaves.
        let pause = OperatorPause::begin(&space.client).await?;
        let released = json!({ "spec": { "persistentVolumeClaimRetentionPolicy": policy } });
        sets.patch(&cluster.name, &params, &Patch::Merge(released)).await?;
        let owner = cluster.read::<StatefulSet>(&cluster.name).await?.controller_owner_ref(&());
        for claim in before.keys() {
            let owned = json!({ "metadata": { "ownerReferences": [owner] } });
            cluster.api::<PersistentVolumeClaim>().patch(claim, &params, &Patch::Merge(owned)).await?;
        }
        pause.end().await?;
        eventually("the cluster to be the claims' only owner", PATIENCE, async || {
            let claims = cluster.api::<PersistentVolumeClaim>().list(&ListParams::default()).await?;
            let owners: Vec<&str> = claims.iter().flat_map(|it| it.owner_references()).map(|it| &*it.kind).collect();
            ensure!(owners == ["BrokerCluster"; 3], "{owners:?}");
            Ok(())
        })
        .await?;

        for is_deleted in [true, false] {
            let epoch = cluster.epoch().await?;
            // The operator would otherwise win the race with the garbage collector in some runs.
            cluster.annotate(RECONCILE_ANNOTATION, Some("paused")).await?;
            cluster.patch(json!({ "clients": { "consumerTimeout": if is_deleted { "20m" } else { "30m" } } })).await?;
            condition(&cluster, "Ready", "Paused", "").await?;
            if is_deleted {
                sets.delete(&cluster.name, &DeleteParams::background()).await?;
            } else {
                sets.patch_scale(&cluster.name, &params, &Patch::Merge(json!({ "spec": { "replicas": 0 } }))).await?;
            }
            eventually("the end of all pods", PATIENCE * 2, async || {
                ensure!(cluster.pod_uids().await?.is_empty(), "some are left");
                Ok(())
            })
            .await?;
            cluster.annotate(RECONCILE_ANNOTATION, None).await?;
            cluster.ready_after(epoch).await?;
            load.confirms(RATE, PATIENCE).await?;
            ensure!(claims(&cluster).await? == before, "claims were replaced");
        }
        load.finish().await?;

        cluster.api::<BrokerCluster>().delete(&cluster.name, &DeleteParams::default()).await?;
        eventually("the deletion of the claims", PATIENCE, async || {
            ensure!(claims(&cluster).await?.is_empty(), "some are left");
            Ok(())
        })
        .await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_recreated_stateful_set_does_not_wait_for_its_backoff() {
    with_temp_ns("backoff", |space| async move {
        let mut spec = small();
        spec["replicas"] = json!(1);
        let cluster = space.ready_cluster(spec).await?;
        let epoch = cluster.epoch().await?;
        kubectl(&cluster, r#"patch pod orders-0 -p {"metadata":{"finalizers":["example.com/slow"]}}"#).await?;
        kubectl(&cluster, "delete statefulset orders --wait=false").await?;
        kubectl(&cluster, "wait statefulset/orders --for=create").await?;
        // Kubernetes doubles its backoff from 5 ms, so it tries to create the pod after about 82 s and then after 164 s.
        tokio::time::sleep(Duration::from_secs(90)).await;
        kubectl(&cluster, r#"patch pod orders-0 -p {"metadata":{"finalizers":null}}"#).await?;
        kubectl(&cluster, "wait pod/orders-0 --for=create --timeout=40s").await?;
        cluster.ready_after(epoch).await.map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn an_overwritten_status_is_repaired_and_a_misspelt_field_reported() {
    with_temp_ns("status", |space| async move {
        let broker = json!({ "name": "broker", "livenessProbe": { "tcpSocket": { "port": 5672 } } });
        let mut spec = small();
        spec["replicas"] = json!(1);
        spec["podTemplate"] = json!({ "spec": { "nodeselector": { "pool": "mq" }, "containers": [broker] } });
        let cluster = space.ready_cluster(spec).await?;
        condition(&cluster, "SpecPlausible", "UnknownField", "spec.podTemplate.spec.nodeselector").await?;
        // A last regular write may repair the first.
        for stale in ["stale", "stale-again"] {
            let patch = Patch::Merge(json!({ "status": { "primary": stale } }));
            cluster.api::<BrokerCluster>().patch_status(&cluster.name, &PatchParams::default(), &patch).await?;
            eventually("the repair", PATIENCE, async || {
                ensure!(cluster.status().await?.primary.as_deref() == Some("orders-0"), "the status is stale");
                Ok(())
            })
            .await?;
        }
        let events = cluster.events().await?;
        ensure!(events.iter().any(|event| event.contains("UnknownField")), "{events:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn gateways_can_be_scaled_above_the_spec_but_not_below() {
    with_temp_ns("autoscaled", |space| async move {
        let mut spec = small();
        (spec["replicas"], spec["gateway"]) = (json!(1), json!({ "replicas": 1 }));
        let cluster = space.ready_cluster(spec).await?;
        for (scaled, expected) in [(3, 3), (2, 2), (0, 1)] {
            let patch = Patch::Merge(json!({ "spec": { "replicas": scaled } }));
            cluster.api::<Deployment>().patch_scale("orders-gateway", &PatchParams::default(), &patch).await?;
            // The status of this generation follows a reconciliation that has seen the new count.
            cluster.patch(json!({ "topology": { "allowedNamespaces": [format!("scaled-{scaled}")] } })).await?;
            let gateways = cluster.ready().await?.gateway.map(|it| it.replicas);
            ensure!(gateways == Some(expected), "scaled to {scaled}, and {gateways:?} run");
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_recreated_service_account_replaces_every_pod_with_one_pause() {
    for (name, durability) in [("account", "Fsync"), ("account_replicated", "Replicated")] {
        with_temp_ns(name, |space| async move {
            let mut spec = with_gateways(1);
            spec["durability"] = json!(durability);
            let cluster = space.ready_cluster(spec).await?;
            let load = Load::start_patient(&cluster.gateway_target().await?, "work").await?;
            let (before, epoch) = (cluster.pod_uids().await?, cluster.epoch().await?);
            kubectl(&cluster, "delete serviceaccount orders-broker").await?;
            cluster.ready_after(epoch).await?;
            condition(&cluster, "ControlPlaneReachable", "LeaseRenewed", "").await?;
            let after = cluster.pod_uids().await?;
            ensure!(after.iter().all(|(pod, uid)| before.get(pod) != Some(uid)), "a pod has its old token: {after:?}");
            ensure!(cluster.epoch().await? == epoch + 1, "there was more than one election");
            println!("{name}: longest pause {:?}", undisturbed(load).await?.longest_silence);
            Ok(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_broker_keeps_to_a_memory_limit_that_was_lowered_in_place() {
    with_temp_ns("resized", |space| async move {
        let mut spec = small();
        (spec["replicas"], spec["resources"]["limits"]) = (json!(1), json!({ "memory": "2Gi" }));
        let cluster = space.ready_cluster(spec).await?;
        let before = cluster.lives().await?;
        let patch = json!({ "spec": { "containers": [{ "name": "broker", "resources": { "limits": { "memory": "350Mi" } } }] } });
        kubectl(&cluster, &format!("patch pod orders-0 --subresource resize -p {patch}")).await?;
        eventually("the broker to see the limit", PATIENCE, async || {
            let nodes: Value = serde_json::from_str(&succeeds(&cluster, &["node", "list", "-c", "orders", "--json"]).await?)?;
            ensure!(nodes[0]["mem_limit"].as_u64().is_some_and(|bytes| bytes <= 350 << 20), "{nodes}");
            Ok(())
        })
        .await?;
        let plan = PublisherPlan { message_bytes: 500 << 10, window: 10, silence_limit: PATIENCE, ..PublisherPlan::default() };
        let publisher = Publisher::start(&Ledger::new(), cluster.target().await?, QueuePlan::durable("large"), plan);
        ensure!(publisher.wait_confirmed(1000, PATIENCE * 2).await, "{} were confirmed", publisher.confirmed());
        ensure!(publisher.stop(PATIENCE).await.reconnects == 0 && cluster.lives().await? == before, "the broker restarted");
        Ok(())
    })
    .await;
}

/// The UIDs of the claims that are not being deleted.
pub(crate) async fn claims(cluster: &Cluster) -> Result<BTreeMap<String, Option<String>>> {
    let claims = cluster.api::<PersistentVolumeClaim>().list(&ListParams::default()).await?;
    Ok(claims
        .iter()
        .filter(|it| it.metadata.deletion_timestamp.is_none())
        .map(|it| (it.name_any(), it.uid()))
        .collect())
}
