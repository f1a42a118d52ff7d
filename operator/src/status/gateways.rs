//! The gateways' part of the status.

use understudy_crds::{GatewayStatus, ValidatedCluster};

use super::Snapshot;
use crate::model::assignment::Gateways;
use crate::model::names::Names;
use crate::model::rollout::Suspension;

pub(super) fn status(snapshot: &Snapshot<'_>) -> Option<GatewayStatus> {
    describe(snapshot.cluster, snapshot.workload.gateways.as_ref())
}

pub(crate) fn describe(cluster: &ValidatedCluster, live: Option<&Gateways>) -> Option<GatewayStatus> {
    let settings = cluster.gateway.as_ref()?;
    let port = if settings.plaintext { settings.service_ports.amqp } else { settings.service_ports.amqps };
    let live = live.cloned().unwrap_or_default();
    Some(GatewayStatus {
        address: format!("{}:{port}", Names::of(&cluster.name).gateway_host(&cluster.namespace)),
        replicas: live.pods,
        ready_replicas: live.ready,
        image: live.image,
    })
}

/// The reason and message for the `Ready` condition, unless the gateways match the spec.
pub(super) fn not_ready(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    waits_for(snapshot.cluster, snapshot.workload.gateways.as_ref(), snapshot.unix_now)
}

pub(crate) fn waits_for(
    cluster: &ValidatedCluster,
    live: Option<&Gateways>,
    unix_now: i64,
) -> Option<(&'static str, String)> {
    let wanted = i32::from(cluster.gateway.as_ref()?.replicas);
    let live = live.cloned().unwrap_or_default();
    // An autoscaler may run more.
    if live.is_updated && live.ready >= wanted {
        return None;
    }
    let (ready, name) = (live.ready, Names::of(&cluster.name).gateway());
    Some(match live.failure {
        Some(failure) => ("GatewaysFailing", format!("check the pods of Deployment {name}: {failure}")),
        None if live.is_updated || ready == 0 => {
            ("GatewaysNotReady", format!("{ready} gateways are ready, {wanted} are requested"))
        }
        None if let Some(suspension) = Suspension::of_gateways(cluster, ready, unix_now) => {
            suspension.text("the gateways are")
        }
        None => ("GatewaysNotReady", format!("waiting for Deployment {name} to finish its update")),
    })
}
