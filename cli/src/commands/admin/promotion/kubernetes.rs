//! Reaches a standby that is a BrokerCluster. After the promotion, removing `spec.replicaOf` makes the operator restart it
//! as a cluster.

use std::time::Duration;

use anyhow::{Context, anyhow};
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::Instant;

use super::Standby;
use crate::arguments::KubeOptions;
use crate::commands::admin::client::certificates;
use crate::commands::admin::direct;
use crate::commands::admin::port_forward::{self, PortForward};
use crate::commands::admin::retry::ConnectError;
use crate::kubernetes::{Kubernetes, api_error};
use crate::progress::Progress;

/// Pods and volumes are created, and the backups copy the data.
const SERVING_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct StandbyCluster {
    kubernetes: Kubernetes,
    kube_options: KubeOptions,
    name: String,
}

impl StandbyCluster {
    /// Also checks that the spec may be changed, because the promotion cannot be undone.
    pub(super) async fn find(kube_options: KubeOptions, name: String) -> anyhow::Result<Self> {
        let kubernetes = Kubernetes::connect(&kube_options).await?;
        let name = kubernetes.cluster(Some(&name)).await?.name().to_owned();
        let cluster = Self { kubernetes, kube_options, name };
        cluster.patch(true).await.context("nothing was changed, because spec.replicaOf cannot be removed")?;
        Ok(cluster)
    }

    /// The connection works until the second value is dropped.
    pub(super) async fn connect(&self) -> anyhow::Result<(Standby, PortForward)> {
        let Self { kubernetes, kube_options, name } = self;
        let tls = certificates(kubernetes, name).await?;
        let unreachable = |error: anyhow::Error| {
            anyhow!(
                "cannot reach the standby ({error:#}); check `kubectl logs {name}-0`. If an interrupted command has \
                 promoted it, remove spec.replicaOf"
            )
        };
        let forward = port_forward::start(kube_options, &kubernetes.namespace, &format!("{name}-0")).await;
        let forward =
            forward.map_err(|(ConnectError::Transient(error) | ConnectError::Permanent(error))| unreachable(error))?;
        let (channel, status) = direct::status(forward.address, &tls).await.map_err(unreachable)?;
        Ok((Standby::new(channel, status, &format!("BrokerCluster {name}"))?, forward))
    }

    pub(super) async fn remove_replica_of(&self) -> anyhow::Result<()> {
        self.patch(false)
            .await
            .context("the standby is promoted, and starts to serve once you remove spec.replicaOf")?;
        eprintln!("removed spec.replicaOf from BrokerCluster {}; remove it from your manifests too", self.name);
        Ok(())
    }

    /// Describes the promoted cluster once it confirms messages, or after a timeout.
    pub(super) async fn await_confirms(&self, began: Instant) -> String {
        let _progress: Progress = Progress::on_terminal("waiting for the new cluster to confirm messages");
        let deadline = Instant::now() + SERVING_TIMEOUT;
        let mut state = String::new();
        while Instant::now() < deadline {
            state = match self.kubernetes.cluster(Some(&self.name)).await {
                Ok(cluster) if cluster.is("Available", "True") && cluster.is("Durable", "True") => {
                    return format!("the new cluster confirms messages, after {:.1} s", began.elapsed().as_secs_f64());
                }
                Ok(cluster) => cluster.condition_text("Ready"),
                Err(error) => format!("{error:#}"),
            };
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        format!(
            "the new cluster does not confirm messages yet ({}); watch it with `understudy status {} --watch`",
            understudy_text::escape(&state),
            self.name
        )
    }

    async fn patch(&self, dry_run: bool) -> anyhow::Result<()> {
        let params = PatchParams { dry_run, ..PatchParams::default() };
        let patch = Patch::Merge(json!({"spec": {"replicaOf": null}}));
        self.kubernetes.clusters().patch(&self.name, &params, &patch).await.map(drop).map_err(api_error)
    }
}
