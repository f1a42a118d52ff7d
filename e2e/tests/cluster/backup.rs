//! A scheduled backup reaches an object store, and a new cluster starts from it once.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use understudy_e2e::{Load, Space, eventually, own_address, with_temp_ns};

use crate::mistakes::condition;
use crate::{PATIENCE, small};

/// The next full minute, and the backup itself.
const BACKS_UP_WITHIN: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_new_cluster_starts_from_a_scheduled_backup() {
    with_temp_ns("backup", |space| async move {
        let _store = start_object_store(&space).await?;
        let access = json!({ "credentialsSecretName": "object-store" });
        let source = space.ready_cluster(small()).await?;
        let published = Load::start_backlog(&source.target().await?, "work").await?.stop_publishing().await?;
        let backup =
            json!({ "schedule": "* * * * *", "destination": "s3://backups/orders", "keep": 1, "access": access });
        source.patch(json!({ "backup": backup })).await?;
        eventually("a successful backup", BACKS_UP_WITHIN, async || {
            let backup = source.status().await?.backup.context("the status has no backup")?;
            backup.last_success_time.clone().with_context(|| format!("{backup:?}"))
        })
        .await?;
        source.patch(json!({ "backup": null })).await?;

        let mut spec = small();
        spec["restore"] = json!({ "source": "s3://backups/typo/", "access": access });
        let restored = space.create_named_cluster("restored", spec).await?;
        condition(&restored, "Reconciling", "Restoring", "s3://backups/typo/").await?;
        restored.patch(json!({ "restore": { "source": "s3://backups/orders/" } })).await?;
        ensure!(restored.ready().await?.in_sync_replicas == 3, "the restored cluster has no backups");
        published.finish_at(&restored.target().await?).await?;

        // A second restore would bring the consumed messages back, which the next ledger would count as foreign.
        let old = restored.pod_uids().await?.remove("restored-0");
        restored.delete_volume_and_pod("restored-0").await?;
        eventually("restored-0 to be replaced and in sync", PATIENCE * 2, async || {
            let new = restored.pod_uids().await?.remove("restored-0");
            ensure!(new.is_some() && new != old, "the pod has not been replaced");
            let replicas = restored.status().await?.replica_statuses;
            ensure!(replicas.iter().all(|replica| replica.in_sync && replica.position.is_some()), "{replicas:?}");
            Ok(())
        })
        .await?;
        Load::start(&restored.target().await?, "work").await?.finish().await.map(drop)
    })
    .await;
}

/// Starts SeaweedFS on loopback, forwards to it from the address at which pods reach this test, and creates the Secret
/// `object-store`. The server stops when the result is dropped.
async fn start_object_store(space: &Space) -> Result<Child> {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tools/run-seaweedfs"));
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let output = script.stdout.take().context("the script has no output")?;
    let port: u16 = BufReader::new(output).lines().next_line().await?.context("SeaweedFS did not start")?.parse()?;
    let listener = TcpListener::bind((own_address(&space.client).await?, 0)).await?;
    let secret = json!({
        "metadata": { "name": "object-store" },
        "stringData": {
            "AWS_ENDPOINT": format!("http://{}", listener.local_addr()?), "AWS_ALLOW_HTTP": "true",
            "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test-secret",
        },
    });
    tokio::spawn(async move {
        while let Ok((mut pod, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut pod, &mut TcpStream::connect(("127.0.0.1", port)).await?).await
            });
        }
    });
    let secrets: Api<Secret> = Api::namespaced(space.client.clone(), &space.namespace);
    secrets.create(&PostParams::default(), &serde_json::from_value(secret)?).await?;
    Ok(script)
}
