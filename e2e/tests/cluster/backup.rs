//! A scheduled backup reaches an object store, and a new cluster or group starts from it once.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use understudy_e2e::{Load, Space, eventually, own_address, with_temp_ns};

use crate::group::{Group, small_group};
use crate::kubectl::CLI_VARIABLE;
use crate::mistakes::condition;
use crate::{PATIENCE, small};

/// The next full minute, and the backup itself.
const BACKS_UP_WITHIN: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_new_cluster_starts_from_a_scheduled_backup() {
    with_temp_ns("backup", |space| async move {
        let _store = ObjectStore::start(&space).await?;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a cluster: make e2e"]
async fn a_new_group_starts_from_a_backup_under_load_after_its_namespace_was_deleted() {
    const SETS: [&str; 2] = ["shop-0", "shop-1"];
    const PREFIX: &str = "s3://backups/shop/";
    with_temp_ns("group_restored", |space| async move {
        let store = ObjectStore::start(&space).await?;
        let access = json!({ "credentialsSecretName": "object-store" });
        let mut spec = small_group(2);
        spec["placement"] = SETS.iter().map(|set| json!({ "pattern": set, "set": set })).collect();
        let group = Group::create(&space, spec.clone()).await?;
        group.ready().await?;
        let mut loads = Vec::new();
        for set in SETS {
            group.call("PUT", &format!("/api/vhosts/{set}"), &json!({})).await?;
            group.served_by(set, set).await?;
            loads.push(Load::start_patient_backlog(&group.target(set).await?, "work").await?);
        }

        let confirmed_before = Vec::from_iter(loads.iter().map(Load::confirmed));
        group.patch(json!({ "backup": { "schedule": "* * * * *", "destination": PREFIX, "access": access } })).await?;
        group.await_status("a backup", |it| it.backup.iter().any(|backup| backup.last_success_time.is_some())).await?;
        let mut published = Vec::new();
        for load in loads {
            published.push(load.stop_publishing().await?);
        }

        space.recreate().await?;
        store.create_secret(&space).await?;
        let backup = store.verify(PREFIX).await?;
        spec["restore"] = json!({ "source": backup["url"], "access": access });
        let group = Group::create(&space, spec).await?;
        group.ready().await?;
        for (at, (set, published)) in SETS.into_iter().zip(published).enumerate() {
            let count = backup["sets"][at]["messages"].as_u64().with_context(|| format!("no {set} in {backup}"))?;
            ensure!(count >= confirmed_before[at], "{set}: {count} messages, but {confirmed_before:?} were confirmed");
            group.served_by(set, set).await?;
            let target = group.target(set).await?;
            println!("{set}: {}", published.finish_restored(&target, count).await?);
            // A message that is still there would count as foreign.
            Load::start_patient(&target, "work").await?.finish().await?;
        }
        Ok(())
    })
    .await;
}

/// SeaweedFS on loopback. It stops when this is dropped.
struct ObjectStore {
    _script: Child,
    /// Pods reach this test at this address, which forwards to the server.
    address: SocketAddr,
}

impl ObjectStore {
    /// Also creates the Secret.
    async fn start(space: &Space) -> Result<Self> {
        let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../tools/run-seaweedfs"));
        let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = script.stdout.take().context("the script has no output")?;
        let port: u16 =
            BufReader::new(output).lines().next_line().await?.context("SeaweedFS did not start")?.parse()?;
        let listener = TcpListener::bind((own_address(&space.client).await?, 0)).await?;
        let store = Self { _script: script, address: listener.local_addr()? };
        tokio::spawn(async move {
            while let Ok((mut pod, _)) = listener.accept().await {
                tokio::spawn(async move {
                    tokio::io::copy_bidirectional(&mut pod, &mut TcpStream::connect(("127.0.0.1", port)).await?).await
                });
            }
        });
        store.create_secret(space).await.map(|()| store)
    }

    /// Static keys, so that no client asks a metadata service.
    fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("AWS_ENDPOINT", format!("http://{}", self.address)),
            ("AWS_ALLOW_HTTP", "true".into()),
            ("AWS_ACCESS_KEY_ID", "test".into()),
            ("AWS_SECRET_ACCESS_KEY", "test-secret".into()),
        ]
    }

    async fn create_secret(&self, space: &Space) -> Result<()> {
        let secret =
            json!({ "metadata": { "name": "object-store" }, "stringData": Value::from_iter(self.variables()) });
        let secrets: Api<Secret> = Api::namespaced(space.client.clone(), &space.namespace);
        secrets.create(&PostParams::default(), &serde_json::from_value(secret)?).await?;
        Ok(())
    }

    /// The summary of the newest backup under `prefix`.
    async fn verify(&self, prefix: &str) -> Result<Value> {
        let mut command = Command::new(std::env::var_os(CLI_VARIABLE).context(CLI_VARIABLE)?);
        let output =
            command.env_clear().envs(self.variables()).args(["backup", "verify", prefix, "--json"]).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}
