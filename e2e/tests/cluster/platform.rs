//! Situations on managed Kubernetes: restored objects, refused endpoints, slow scheduling and lost nodes.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Secret};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use kube::api::{Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, PostParams};
use serde_json::json;
use understudy_crds::{BrokerCluster, Condition};
use understudy_e2e::{
    Cluster, Failure, Goal, Load, Outage, RATE, Row, Space, eventually, lead_from, node_of, operator_node, with_temp_ns,
};

use crate::{PATIENCE, recovered, small};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn objects_without_owners_are_adopted() {
    with_temp_ns("adopted", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        let (pods, user) = (cluster.pod_uids().await?, cluster.read::<Secret>("orders-user").await?.data);
        let clusters = cluster.api::<BrokerCluster>();
        clusters.delete(&cluster.name, &DeleteParams::orphan()).await?;
        eventually("the orphaning deletion", PATIENCE, async || {
            ensure!(clusters.get_opt(&cluster.name).await?.is_none(), "the BrokerCluster still exists");
            Ok(())
        })
        .await?;
        ensure!(cluster.read::<StatefulSet>("orders").await?.owner_references().is_empty(), "it kept its owner");

        space.create_cluster(small()).await?.ready().await?;
        let uid = cluster.read::<BrokerCluster>("orders").await?.uid().context("no UID")?;
        eventually("the adoption", PATIENCE, async || {
            let (secret, slice) =
                (cluster.read::<Secret>("orders-user"), cluster.read::<EndpointSlice>("orders-primary"));
            let set = cluster.read::<StatefulSet>("orders").await?;
            for object in [set.metadata, secret.await?.metadata, slice.await?.metadata, cluster.lease().await?.metadata]
            {
                let owners = object.owner_references.unwrap_or_default();
                ensure!(owners.iter().any(|owner| owner.uid == uid), "{:?} is owned by {owners:?}", object.name);
            }
            Ok(())
        })
        .await?;
        ensure!(cluster.pod_uids().await? == pods, "pods were replaced");
        ensure!(cluster.read::<Secret>("orders-user").await?.data == user, "the credentials changed");
        load.confirms(RATE, PATIENCE).await?;
        load.finish().await.map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_refused_endpoint_is_reported() {
    with_temp_ns("endpoint_refused", |space| async move {
        let bindings = refuse_endpoints(&space).await?;
        let cluster = space.create_cluster(small()).await?;
        let available = condition(&cluster, "Available", "EndpointRefused").await?;
        ensure!(available.message.contains(REFUSAL) && !available.message.contains("Status {"), "{available:?}");
        condition(&cluster, "Stalled", "EndpointRefused").await?;
        bindings.delete(&space.namespace, &DeleteParams::default()).await?;
        let primary = cluster.ready().await?.primary.context("no primary")?;
        ensure!(cluster.routed_to().await? == [cluster.pod_ip(&primary).await?], "the slice does not name {primary}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_pending_pod_and_a_rolling_update_do_not_stall() {
    with_temp_ns("not_stalled", |space| async move {
        let mut spec = small();
        spec["scheduling"] = json!({ "nodeSelector": { "understudy.dev/no-such-node": "true" } });
        let cluster = space.create_cluster(spec).await?;
        condition(&cluster, "Reconciling", "PodPending").await?;
        cluster.patch(json!({ "scheduling": null })).await?;
        cluster.ready().await?;
        let epoch = cluster.epoch().await?;
        cluster.patch(json!({ "resources": { "requests": { "memory": "96Mi" } } })).await?;
        let never_stalled = async {
            loop {
                let conditions = cluster.status().await?.conditions;
                ensure!(conditions.iter().all(|condition| condition.kind != "Stalled"), "{conditions:?}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            updated = cluster.ready_after(epoch) => updated.map(drop),
            stalled = never_stalled => stalled,
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_backup_on_a_lost_node_is_replaced() {
    with_temp_ns("backup_replaced", |space| async move {
        let mut spec = small();
        spec["failover"]["replaceLostBackups"] = json!({ "after": "30s" });
        let cluster = space.ready_cluster(spec).await?;
        let (primary, operator) = (cluster.primary().await?.name.to_string(), operator_node(&cluster).await?);
        let spared = [operator, node_of(&cluster, &primary).await?];
        let mut lost = None;
        for pod in cluster.pod_names(3) {
            let node = node_of(&cluster, &pod).await?;
            lost = lost.or((!spared.contains(&node)).then_some((pod, node)));
        }
        let (pod, node) = lost.context("every backup shares a node with the primary or the operator")?;
        let claim = async || cluster.read::<PersistentVolumeClaim>(&format!("data-{pod}")).await.map(|it| it.uid());
        let (before, load) = (claim().await?, Load::start(&cluster.target().await?, "work").await?);

        // The old broker keeps running behind the partition, and returns at the end.
        let (outage, cut_at) = (Outage::cut_off(&node)?, Instant::now());
        condition(&cluster, "BackupReplaced", "ReplacementPending").await?;
        eventually("a new claim", PATIENCE * 2, async || {
            ensure!(claim().await? != before, "it is still the old one");
            Ok(())
        })
        .await?;
        ensure!(cut_at.elapsed() >= Duration::from_secs(30), "replaced after {:?}", cut_at.elapsed());
        ensure!(cluster.ready().await?.in_sync_replicas == 3, "the replacement is not in sync");
        ensure!(node_of(&cluster, &pod).await? != node, "{pod} is still on {node}");
        outage.end()?;
        load.confirms(10 * RATE, PATIENCE).await?;
        cluster.ready().await?;
        load.finish().await.map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn the_standby_elects_when_the_primary_and_the_operator_share_the_lost_node() {
    with_temp_ns("standby_elects", |space| async move {
        // With a long Lease, the backups cannot be the first to elect.
        let mut spec = small();
        spec["failover"]["leaseDuration"] = json!("20s");
        let cluster = space.ready_cluster(spec).await?;
        let operator = operator_node(&cluster).await?;
        lead_from(&cluster, |_, node| node == operator).await?;
        let epoch = cluster.epoch().await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        let (outage, failure) = (Outage::freeze(&operator)?, Failure::now());
        let gap = load.recovery(failure).await?;
        eventually("the standby's event", PATIENCE, async || {
            let events = cluster.events().await?;
            ensure!(events.iter().any(|event| event.starts_with("ElectedByStandby")), "{events:?}");
            Ok(())
        })
        .await?;
        outage.end()?;
        cluster.ready_after(epoch).await?;
        let aftermath = load.finish().await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        Row { scenario: "node frozen, the standby operator elects", failure, gap, goal: Goal::LostNode }
            .write(&aftermath.account, &status)
    })
    .await;
}

const REFUSAL: &str = "this test refuses pod addresses";

/// Refuses addresses in the primary's slice in this namespace. Returns the API of the binding, which has the namespace's name.
async fn refuse_endpoints(space: &Space) -> Result<Api<DynamicObject>> {
    let name = &space.namespace;
    let uid = Api::<Namespace>::all(space.client.clone()).get(name).await?.uid();
    let metadata =
        json!({"name": name, "ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": name, "uid": uid}]});
    let api = |kind| {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind));
        Api::<DynamicObject>::all_with(space.client.clone(), &resource)
    };
    let policy = json!({
        "matchConstraints": {"resourceRules": [{"apiGroups": ["discovery.k8s.io"], "apiVersions": ["v1"],
            "operations": ["UPDATE", "CREATE"], "resources": ["endpointslices"]}]},
        "validations": [{"message": REFUSAL, "reason": "Forbidden", "expression":
            "object.metadata.name != 'orders-primary' || !has(object.endpoints) || object.endpoints == null || size(object.endpoints) == 0"}],
    });
    let binding = json!({"policyName": name, "validationActions": ["Deny"],
        "matchResources": {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}});
    for (kind, spec) in [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)] {
        let object =
            json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec});
        api(kind).create(&PostParams::default(), &serde_json::from_value(object)?).await?;
    }
    let trial = json!({"metadata": {"name": "orders-primary"}, "addressType": "IPv4", "endpoints": [{"addresses": ["192.0.2.1"]}]});
    let (trial, dry_run) = (serde_json::from_value(trial)?, PostParams { dry_run: true, ..PostParams::default() });
    let slices: Api<EndpointSlice> = Api::namespaced(space.client.clone(), name);
    eventually("the policy to take effect", PATIENCE, async || {
        let result = slices.create(&dry_run, &trial).await;
        ensure!(matches!(&result, Err(kube::Error::Api(status)) if status.code == 403), "{result:?}");
        Ok(())
    })
    .await?;
    Ok(api("ValidatingAdmissionPolicyBinding"))
}

async fn condition(cluster: &Cluster, kind: &str, reason: &str) -> Result<Condition> {
    eventually(format!("{kind} with {reason}"), PATIENCE * 2, async || {
        let conditions = cluster.status().await?.conditions;
        let found = conditions.iter().find(|condition| condition.kind == kind && condition.reason == reason);
        found.cloned().with_context(|| format!("{conditions:?}"))
    })
    .await
}
