//! Builds a summary from a BrokerCluster. Missing and unknown status fields are tolerated, because the operator may be
//! older or newer than this command.

use anyhow::Context;
use serde::Deserialize;
use understudy_crds::{HIBERNATION_ANNOTATION, MAINTENANCE_ANNOTATION, RECONCILE_ANNOTATION};

use super::model::{Condition, Failover, Membership, Overrides, Replica, Summary};
use super::remote::{Remote, RemoteStatus};
use crate::kubernetes::{Kubernetes, ObservedCluster};

pub(crate) async fn summary(kubernetes: &Kubernetes, name: Option<&str>) -> anyhow::Result<Summary> {
    let observed = kubernetes.cluster(name).await?;
    let cluster = format!("{}/{}", kubernetes.namespace, observed.name());
    summarize(&cluster, &observed).with_context(|| format!("cannot parse the status of {cluster}"))
}

pub(crate) fn summarize(cluster: &str, observed: &ObservedCluster) -> Result<Summary, serde_json::Error> {
    let status: Option<Status> = serde_json::from_value(observed.full_status())?;
    // The API server gives a new cluster a status with the generation -1.
    let has_status = status.as_ref().is_some_and(|status| status.observed_generation != Some(-1));
    let mut status = status.unwrap_or_default();
    let remote = Remote::from(status.remote);
    if remote.is_standby() {
        status.replica_statuses.iter_mut().take(1).for_each(|replica| replica.role = "standby".into());
    }
    let note = if !has_status {
        Some("the operator has not reconciled this cluster yet")
    } else if status.observed_generation.is_some_and(|seen| observed.generation().is_some_and(|now| seen < now)) {
        Some("the operator has not reconciled the latest spec yet")
    } else {
        None
    };
    Ok(Summary {
        remote,
        cluster: cluster.into(),
        group: observed.group().map(|name| Membership { name: name.into(), set: observed.name().into() }),
        primary: status.primary,
        epoch: status.epoch,
        cluster_version: status.cluster_version,
        in_sync: status.in_sync,
        confirms_held: None,
        publishers_blocked: None,
        note: note.map(str::to_owned),
        overrides: overrides(observed),
        replicas: status.replica_statuses,
        conditions: status.conditions,
        last_failover: status.failovers.first().cloned().or(status.last_failover),
        failovers: status.failovers,
    })
}

fn overrides(observed: &ObservedCluster) -> Overrides {
    let is = |annotation, word| observed.annotation(annotation) == Some(word);
    Overrides {
        paused: is(RECONCILE_ANNOTATION, "paused"),
        hibernated: is(HIBERNATION_ANNOTATION, "on"),
        maintenance: is(MAINTENANCE_ANNOTATION, "on"),
        fenced: observed.fenced().into_iter().collect(),
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    observed_generation: Option<i64>,
    primary: Option<String>,
    epoch: Option<u64>,
    cluster_version: Option<u32>,
    in_sync: Vec<String>,
    replica_statuses: Vec<Replica>,
    conditions: Vec<Condition>,
    last_failover: Option<Failover>,
    failovers: Vec<Failover>,
    #[serde(flatten)]
    remote: RemoteStatus,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_default_status_counts_as_not_reconciled() {
        let object = json!({"metadata": {"name": "orders", "generation": 1}, "status": {"observedGeneration": -1}});
        let summary = summarize("shop/orders", &ObservedCluster::new(serde_json::from_value(object).unwrap())).unwrap();
        assert_eq!(summary.note.as_deref(), Some("the operator has not reconciled this cluster yet"));
    }
}
