//! Reconciles BrokerGroups: creates, updates and removes their sets, sends the group's spec to the first set, mirrors the first
//! set's map in the status, and spreads the primaries over the nodes.
//!
//! Placing and moving virtual hosts is the brokers' work and continues without the operator. Each `pass` starts from the
//! API server and the map, so the process may exit after any write. The operator works without this CRD.

mod access;
mod gauges;
mod joining;
mod map;
mod members;
mod pass;
mod ring;
mod rollout;
mod sets;
mod spreading;
mod status;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::jiff;
use kube::api::{Api, ListParams};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{self, Action};
use kube::{Client, Resource, ResourceExt};
use tokio::time::{sleep, timeout};
use understudy_crds::BrokerGroup;
use understudy_lease::api_error_text;

pub(crate) use self::access::LiveClusters;
use self::pass::Context;
use crate::reconcile::triggers;
use crate::reconcile::validate::Defaults;

/// Groups that are reconciled at once. A pass spends most of its time waiting for one broker.
const CONCURRENCY: u16 = 8;
/// Interval at which the kind is tried again if its CRD or the rights to it are missing.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// A pass that takes longer is abandoned, so that a stalled response cannot hold back later changes.
const DEADLINE: Duration = Duration::from_secs(60);

/// A group that cannot be decoded does not prevent the others from being listed.
type Stored = DeserializeGuard<BrokerGroup>;

/// Runs until it is dropped.
pub(crate) async fn run(client: Client, namespace: Option<&str>, defaults: Defaults, clusters: LiveClusters) {
    clusters.wait_until_listed().await;
    wait_until_served(&triggers::api(&client, namespace)).await;
    let controller = triggers::for_specs::<Stored>(&client, namespace);
    let exporting = gauges::export(controller.store());
    let reconciling = controller
        .with_config(controller::Config::default().concurrency(CONCURRENCY))
        .run(reconcile, |_, never, _| match *never {}, Arc::new(Context::new(client, defaults, Arc::new(clusters))))
        .for_each(|result| async move {
            if let Err(error) = result {
                tracing::debug!(%error, "failed to watch BrokerGroups");
            }
        });
    tokio::select! {
        () = reconciling => {}
        () = exporting => {}
    }
}

async fn wait_until_served(api: &Api<Stored>) {
    let mut is_logged = false;
    while let Err(error) = api.list(&ListParams::default().limit(1)).await {
        if !std::mem::replace(&mut is_logged, true) {
            let error = api_error_text(&error);
            tracing::info!(error, "ignoring BrokerGroups until their CRD is installed and the operator may list them");
        }
        sleep(DISCOVERY_INTERVAL).await;
    }
    tracing::info!("watching BrokerGroups");
}

/// There is no finalizer: Kubernetes deletes the objects that the group owns.
async fn reconcile(stored: Arc<Stored>, cx: Arc<Context>) -> Result<Action, Infallible> {
    if stored.meta().deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let now = jiff::Timestamp::now();
    let result = match &stored.0 {
        Ok(group) => timeout(DEADLINE, Box::pin(pass::run(&cx, group, now))).await,
        Err(error) => timeout(DEADLINE, status::write_unreadable(cx.client(), stored.meta(), error, now)).await,
    };
    let error = match result {
        Ok(Ok(delay)) => return Ok(Action::requeue(delay)),
        // The cached group was out of date.
        Ok(Err(kube::Error::Api(status))) if status.code == 409 => return Ok(Action::requeue(status::BUSY_INTERVAL)),
        Ok(Err(error)) => api_error_text(&error),
        Err(_) => format!("no result within {DEADLINE:?}"),
    };
    tracing::warn!(
        group = stored.name_any(),
        namespace = stored.namespace(),
        error,
        "failed to update the group's status; retrying"
    );
    Ok(Action::requeue(status::IDLE_INTERVAL))
}

#[cfg(test)]
mod tests;
