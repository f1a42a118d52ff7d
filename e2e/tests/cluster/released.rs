//! A rolling upgrade from a release under load, in the order of `docs/upgrade.md`: CRD and operator, then brokers.
//! A release from before 0.3.0 is refused. `e2e/released/build` provides the release's images and manifests.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use serde_json::json;
use tokio::process::Command;
use understudy_e2e::{Cluster, Failure, Load, RATE, Space, eventually, kill_process, with_temp_ns};

use crate::mistakes::condition;
use crate::tampering::claims;
use crate::{PATIENCE, recovered, small};

const RELEASED_MANIFEST_VARIABLE: &str = "UNDERSTUDY_RELEASED_MANIFEST";
const CURRENT_MANIFEST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manifests/install.yaml");
const OPERATOR_NAMESPACE: &str = "understudy-system";
const RELEASED_BROKER: &str = "understudy/broker:released";
const CURRENT_BROKER: &str = "understudy.invalid/broker:dev";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make upgrade-check"]
async fn a_release_is_upgraded_under_load() {
    with_temp_ns("released", |space| async move {
        let cluster = start_released(&space).await?;
        let volumes = claims(&cluster).await?;
        let target = cluster.target().await?;
        let backlog = Load::start_backlog(&target, "backlog").await?;
        let load = Load::start(&target, "work").await?;
        backlog.confirms(5 * RATE, PATIENCE).await?;

        install(&space, CURRENT_MANIFEST, "understudy.invalid/operator:dev").await?;
        // A new generation, so that the status awaited next is written by the new operator.
        cluster.patch(json!({ "service": { "annotations": { "example.com/upgraded": "true" } } })).await?;
        cluster.ready().await?;
        kill_primary(&cluster, &load).await.context("released brokers under the current operator")?;
        await_image(&cluster.api(), RELEASED_BROKER).await?;

        let (epoch, reconnects) = (cluster.epoch().await?, load.reconnects());
        cluster.patch(json!({ "image": CURRENT_BROKER })).await?;
        cluster.ready_after(epoch).await?;
        await_image(&cluster.api(), CURRENT_BROKER).await?;
        load.confirms(RATE, PATIENCE).await?;
        let reconnects = load.reconnects() - reconnects;
        ensure!(reconnects == 1, "the rolling update disconnected the publisher {reconnects} times");

        kill_primary(&cluster, &load).await.context("upgraded brokers")?;

        // Under the release, this would have deleted the claims.
        let before = cluster.epoch().await?;
        // All pods stop at once, and the primary may outlive the backups that its last acknowledgements need.
        load.note_failure(&Failure::now());
        kubectl(&["-n", &space.namespace, "delete", "statefulset", &cluster.name, "--cascade=foreground"]).await?;
        cluster.ready_after(before).await?;
        load.confirms(RATE, PATIENCE).await?;
        ensure!(claims(&cluster).await? == volumes, "claims were replaced");
        for load in [load, backlog] {
            let aftermath = load.finish().await?;
            println!("{}", aftermath.account);
            recovered(&cluster, epoch, &aftermath).await?;
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make refusal-check"]
async fn an_older_release_is_left_alone() {
    with_temp_ns("too-old", |space| async move {
        let cluster = start_released(&space).await?;
        let load = Load::start(&cluster.target().await?, "work").await?;
        load.confirms(RATE, PATIENCE).await?;
        let lives = cluster.lives().await?;

        install(&space, CURRENT_MANIFEST, "understudy.invalid/operator:dev").await?;
        cluster.patch(json!({ "image": CURRENT_BROKER })).await?;
        condition(&cluster, "Ready", "UpgradeNeeded", "0.3.0").await?;
        load.confirms(5 * RATE, PATIENCE).await?;
        ensure!(cluster.lives().await? == lives && load.reconnects() == 0, "a broker was restarted");

        // The backups elect a primary without the operator, and a new pod has the old image.
        let (epoch, primary) = (cluster.epoch().await?, cluster.primary().await?.name.to_string());
        load.note_failure(&Failure::now());
        cluster.delete_pod(&primary).await?;
        cluster.epoch_after(epoch).await?;
        eventually("three replicas in sync", PATIENCE * 2, async || {
            let (now, in_sync) = (cluster.lives().await?, cluster.in_sync().await?);
            ensure!(now.get(&primary).is_some_and(|life| *life != lives[&primary]), "the pod is not replaced yet");
            ensure!(in_sync.len() == 3, "{in_sync:?}");
            Ok(())
        })
        .await?;
        await_image(&cluster.api(), RELEASED_BROKER).await?;
        load.confirms(RATE, PATIENCE).await?;
        println!("{}", load.finish().await?.account);
        Ok(())
    })
    .await;
}

/// Starts from the release alone, without the objects and field ownership of the current installation.
async fn start_released(space: &Space) -> Result<Cluster> {
    let released =
        std::env::var(RELEASED_MANIFEST_VARIABLE).context("run `make upgrade-check` or `make refusal-check`")?;
    kubectl(&["delete", "--timeout=120s", "-f", CURRENT_MANIFEST]).await?;
    install(space, &released, "understudy/operator:released").await?;
    let mut spec = small();
    spec["image"] = json!(RELEASED_BROKER);
    spec["storage"]["retention"] = json!({ "whenDeleted": "Delete", "whenScaled": "Delete" });
    space.ready_cluster(spec).await
}

/// Applies an installation manifest and waits until only its operator runs.
async fn install(space: &Space, manifest: &str, operator_image: &str) -> Result<()> {
    kubectl(&["apply", "--server-side", "-f", manifest]).await?;
    kubectl(&["-n", OPERATOR_NAMESPACE, "rollout", "status", "deployment/understudy-operator", "--timeout=120s"])
        .await?;
    await_image(&Api::namespaced(space.client.clone(), OPERATOR_NAMESPACE), operator_image).await
}

async fn kubectl(arguments: &[&str]) -> Result<()> {
    let output = Command::new("kubectl").args(arguments).output().await.context("cannot run kubectl")?;
    ensure!(output.status.success(), "kubectl {arguments:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn await_image(pods: &Api<Pod>, image: &str) -> Result<()> {
    eventually(&format!("every pod to have the image {image}"), PATIENCE, async || {
        let specs = pods.list(&ListParams::default()).await?.items.into_iter().filter_map(|pod| pod.spec);
        let images: BTreeSet<_> = specs.flat_map(|spec| spec.containers).filter_map(|it| it.image).collect();
        ensure!(images.iter().eq([image]), "the images are {images:?}");
        Ok(())
    })
    .await
}

async fn kill_primary(cluster: &Cluster, load: &Load) -> Result<()> {
    let epoch = cluster.epoch().await?;
    kill_process(cluster, &[cluster.primary().await?.name.to_string()])?;
    cluster.ready_after(epoch).await?;
    load.confirms(RATE, PATIENCE).await
}
