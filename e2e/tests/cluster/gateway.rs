//! A client that connects through a gateway sees a change of primary only as a pause.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use kube::api::{ListParams, LogParams, PostParams};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use understudy_crds::MAINTENANCE_ANNOTATION;
use understudy_e2e::{
    Aftermath, Cluster, Failure, Goal, Load, Outage, RATE, Row, eventually, kill_process, lead_from, node_of,
    operator_node, with_temp_ns,
};
use understudy_loadgen::Tls;

use crate::mistakes::condition;
use crate::{PATIENCE, recovered, small};

const NAME: &str = "orders-gateway";
const SIDECAR_EXAMPLE: &str = include_str!("../../../manifests/examples/gateway-sidecar.yaml");
/// The example's load runs for one minute.
const EXAMPLE_ENDS_WITHIN: Duration = Duration::from_secs(150);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_rolling_update_disconnects_nobody() {
    with_temp_ns("gateway_rolling", |space| async move {
        let cluster = space.create_cluster(with_gateways(2)).await?;
        let gateway = cluster.ready().await?.gateway.context("the status has no gateway")?;
        ensure!(gateway.ready_replicas == 2, "{gateway:?}");
        let load = Load::start_patient(&cluster.gateway_target().await?, "work").await?;
        let (brokers, gateways) = (cluster.pod_uids().await?, gateway_uids(&cluster).await?);
        let epoch = cluster.epoch().await?;
        // Another name for the same image.
        let image = gateway.image.context("the status has no image")?;
        let renamed = image.strip_prefix("docker.io/").map_or_else(|| format!("docker.io/{image}"), str::to_owned);
        cluster.patch(json!({ "image": renamed, "resources": { "requests": { "memory": "96Mi" } } })).await?;
        let failure = Failure::now();
        cluster.ready_after(epoch).await?;
        load.confirms(RATE, PATIENCE).await?;
        let aftermath = undisturbed(load).await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        let now = cluster.pod_uids().await?;
        ensure!(now.iter().all(|(pod, uid)| brokers.get(pod) != Some(uid)), "a broker was not replaced: {now:?}");
        let now = gateway_uids(&cluster).await?;
        ensure!(now == gateways && now.len() == 2, "the gateways were {gateways:?} and are {now:?}");
        let (scenario, gap) = ("gateway: rolling update (longest pause)", aftermath.longest_silence);
        Row { scenario, failure, gap, goal: Goal::Switchover }.write(&aftermath.account, &status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn gateways_wait_for_the_end_of_maintenance() {
    with_temp_ns("gateway_maintenance", |space| async move {
        let cluster = space.ready_cluster(with_gateways(1)).await?;
        let load = Load::start_patient(&cluster.gateway_target().await?, "work").await?;
        let before = gateway_uids(&cluster).await?;
        cluster.annotate(MAINTENANCE_ANNOTATION, Some("on")).await?;
        cluster.patch(json!({ "gateway": { "podTemplate": { "metadata": { "labels": { "team": "a" } } } } })).await?;
        condition(&cluster, "Ready", "Maintenance", "the gateways are outdated").await?;
        load.confirms(RATE * 5, PATIENCE).await?;
        undisturbed(load).await?;
        ensure!(gateway_uids(&cluster).await? == before, "a gateway was started during maintenance");
        cluster.annotate(MAINTENANCE_ANNOTATION, None).await?;
        cluster.ready().await?;
        ensure!(gateway_uids(&cluster).await? != before, "the gateway was not replaced");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn losing_the_primary_node_disconnects_nobody() {
    with_temp_ns("gateway_node_lost", |space| async move {
        // One gateway, so that the client's gateway is known and one node has neither it nor the operator.
        let cluster = space.ready_cluster(with_gateways(1)).await?;
        let gateways = gateway_uids(&cluster).await?;
        let gateway = gateways.keys().next().context("there is no gateway")?;
        let spared = [node_of(&cluster, gateway).await?, operator_node(&cluster).await?];
        let (_, node) = lead_from(&cluster, |_, node| spared.iter().all(|spared| spared != node)).await?;
        let epoch = cluster.epoch().await?;
        let load = Load::start_patient(&cluster.gateway_target().await?, "work").await?;
        let outage = Outage::cut_off(&node)?;
        let failure = Failure::now();
        let gap = load.recovery(failure).await?;
        outage.end()?;
        cluster.ready_after(epoch).await?;
        load.confirms(RATE, PATIENCE).await?;
        let aftermath = undisturbed(load).await?;
        let status = recovered(&cluster, epoch, &aftermath).await?;
        ensure!(gateway_uids(&cluster).await? == gateways, "the gateway was replaced");
        Row { scenario: "gateway: primary's node cut off", failure, gap, goal: Goal::LostNode }
            .write(&aftermath.account, &status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn the_sidecar_example_survives_a_primary_kill() {
    with_temp_ns("gateway_sidecar", |space| async move {
        let cluster = space.ready_cluster(small()).await?;
        let (primary, epoch) = (cluster.primary().await?.name.to_string(), cluster.epoch().await?);
        let job: Job = serde_yaml::from_str(SIDECAR_EXAMPLE)?;
        cluster.api::<Job>().create(&PostParams::default(), &job).await?;
        confirms_at(&cluster, &primary).await?;
        kill_process(&cluster, &[primary])?;
        cluster.epoch_after(epoch).await?;
        // Shows that the kill fell within the run.
        confirms_at(&cluster, cluster.primary().await?.name.as_str()).await?;

        // A Job ends only when its sidecar has stopped too.
        let ended = eventually("the Job to end", EXAMPLE_ENDS_WITHIN, async || {
            let status = cluster.read::<Job>(&job.name_any()).await?.status.unwrap_or_default();
            ensure!(status.succeeded > Some(0) || status.failed > Some(0), "{status:?}");
            Ok(status)
        })
        .await?;
        let pods = cluster.api::<Pod>().list(&ListParams::default().labels("job-name")).await?;
        let pod = pods.items.first().context("the Job has no pod")?.name_any();
        let params = LogParams { container: Some("app".into()), ..LogParams::default() };
        let log = cluster.api::<Pod>().logs(&pod, &params).await?;
        ensure!(ended.succeeded == Some(1), "the application failed: {log}");
        let report: Value = serde_json::from_str(&log).with_context(|| log.clone())?;
        let counts = ["lost", "duplicated", "redelivered", "resent"].map(|count| &report["account"][count]);
        ensure!(report["reconnects"] == 0 && counts.iter().all(|count| **count == 0), "{log}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn tls_gateways_are_added_and_removed() {
    with_temp_ns("gateway_removed", |space| async move {
        let mut spec = small();
        spec["clients"] = json!({ "plaintext": "Refuse", "tls": { "minVersion": "1.3" } });
        let cluster = space.ready_cluster(spec).await?;
        let brokers = cluster.pod_uids().await?;
        cluster.patch(json!({ "gateway": {} })).await?;
        cluster.ready().await?;
        ensure!(existing(&cluster).await? == [true; 5], "an object is missing");
        let mut target = cluster.gateway_target().await?;
        let certificate = cluster.read::<Secret>("orders-client-tls").await?.data.unwrap_or_default();
        target.tls = Some(Tls::trusting(&certificate.get("ca.crt").context("the Secret has no CA")?.0)?);
        undisturbed(Load::start_patient(&target, "work").await?).await?;

        cluster.patch(json!({ "gateway": null })).await?;
        eventually("the gateways' objects to be deleted", PATIENCE, async || {
            let left = existing(&cluster).await?;
            ensure!(left == [false; 5], "Deployment, Service, budget, policy, pods: {left:?}");
            Ok(())
        })
        .await?;
        ensure!(cluster.ready().await?.gateway.is_none(), "the status still has a gateway");
        ensure!(cluster.pod_uids().await? == brokers, "a broker was replaced");
        Ok(())
    })
    .await;
}

pub(crate) fn with_gateways(replicas: u8) -> Value {
    let mut spec = small();
    spec["gateway"] = json!({ "replicas": replicas, "resources": spec["resources"] });
    spec
}

/// Ends the load, and requires that no connection was lost and no message was lost or repeated.
pub(crate) async fn undisturbed(load: Load) -> Result<Aftermath> {
    let aftermath = load.finish().await?;
    let disconnects = aftermath.reconnects + aftermath.consumer_reconnects;
    ensure!(disconnects == 0 && aftermath.errors.is_empty() && aftermath.account.repeated() == 0, "{aftermath:?}");
    Ok(aftermath)
}

/// By pod name, including terminating pods.
async fn gateway_uids(cluster: &Cluster) -> Result<BTreeMap<String, Option<String>>> {
    let params = ListParams::default().labels("app.kubernetes.io/name=understudy-gateway");
    Ok(cluster.api::<Pod>().list(&params).await?.iter().map(|pod| (pod.name_any(), pod.uid())).collect())
}

async fn existing(cluster: &Cluster) -> Result<[bool; 5]> {
    Ok([
        cluster.api::<Deployment>().get_opt(NAME).await?.is_some(),
        cluster.api::<Service>().get_opt(NAME).await?.is_some(),
        cluster.api::<PodDisruptionBudget>().get_opt(NAME).await?.is_some(),
        cluster.api::<NetworkPolicy>().get_opt(NAME).await?.is_some(),
        !gateway_uids(cluster).await?.is_empty(),
    ])
}

/// Waits until the broker in `pod` has confirmed one second's worth of messages.
async fn confirms_at(cluster: &Cluster, pod: &str) -> Result<()> {
    eventually(format!("{pod} to confirm messages"), PATIENCE, async || {
        let mut stream = TcpStream::connect((cluster.pod_ip(pod).await?, 15692)).await?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        let count = text.lines().find_map(|line| line.strip_prefix("understudy_messages_confirmed_total "));
        let count: u64 = count.context("the metric is missing")?.parse()?;
        ensure!(count >= RATE, "it has confirmed {count}");
        Ok(())
    })
    .await
}
