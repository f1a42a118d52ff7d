//! Tells each primary what only Kubernetes knows, for its list of problems. This runs outside the supervisors,
//! so no election waits for it.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Method;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use tokio::time::{Interval, MissedTickBehavior, sleep, timeout};
use understudy_crds::{BrokerClusterStatus, BrokerGroup, BrokerGroupStatus};

use super::Context;
use crate::model::assignment::{Assignment, ClusterKey};
use crate::topology::{ClusterStore, Clusters, Request};

/// A primary reports the operator as down after a minute of silence.
const INTERVAL: Duration = Duration::from_secs(10);
/// An earlier release refuses and logs each report. Its upgraded successor must still get one within a minute.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(35);
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until it is dropped. Each cluster has at most one report in flight, and delays no other.
pub(super) async fn run(context: &Context, store: &ClusterStore, primaries: &Clusters) {
    let (mut sending, mut busy): (FuturesUnordered<_>, HashSet<ClusterKey>) = Default::default();
    let mut ticks: Interval = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Some(key) = sending.next() => {
                busy.remove::<ClusterKey>(&key);
                continue;
            }
        }
        for stored in store.state() {
            let key: ClusterKey = (stored.namespace().unwrap_or_default(), stored.name_any());
            let status: Option<BrokerClusterStatus> = stored.0.as_ref().ok().and_then(|it| it.status.clone());
            if let Some(status) = status.filter(|status| status.primary.is_some() && busy.insert(key.clone())) {
                sending.push(async move {
                    send(context, primaries, &key, &status).await;
                    key
                });
            }
        }
    }
}

async fn send(context: &Context, primaries: &Clusters, key: &ClusterKey, status: &BrokerClusterStatus) {
    let Some(Assignment { target, applied, problem, .. }) = context.supervisors.assigned(key) else { return };
    let group: Option<BrokerGroupStatus> = match &target.cluster.group {
        Some(group) if group.catalog == target.cluster.name => read_group(context, &key.0, group.name.as_str()).await,
        _ => Some(BrokerGroupStatus::default()),
    };
    let error: Option<&str> = problem.as_ref().map(|problem| problem.message.as_str());
    let body: Option<Value> = Some(report(status, group, error, &applied.certificates_end));
    let request: Request =
        Request { method: Method::PUT, path: "/operator/report".into(), body, caller: "operator".into() };
    match primaries.send_routine(key, request).await {
        Ok(response) if response.status == 404 => sleep(PAUSE_AFTER_REFUSAL).await,
        Ok(_) => {}
        Err(error) => tracing::debug!(cluster = key.1, namespace = key.0, error, "failed to report to the primary"),
    }
}

/// `None` if the API server does not answer.
async fn read_group(context: &Context, namespace: &str, name: &str) -> Option<BrokerGroupStatus> {
    let groups: Api<BrokerGroup> = Api::namespaced(context.client.clone(), namespace);
    let group: Option<BrokerGroup> = timeout(GROUP_TIMEOUT, groups.get_opt(name)).await.ok()?.ok()?;
    Some(group.and_then(|group| group.status).unwrap_or_default())
}

/// Read by `broker/management/src/state/problems/operator.rs`. Both are tested with `report.json`.
fn report(
    cluster: &BrokerClusterStatus,
    group: Option<BrokerGroupStatus>,
    reconcile_error: Option<&str>,
    certificates: &BTreeMap<&str, i64>,
) -> Value {
    let (is_group_unread, group): (bool, BrokerGroupStatus) = (group.is_none(), group.unwrap_or_default());
    json!({
        "cluster": {"conditions": cluster.conditions, "backup": cluster.backup},
        "group": {"conditions": group.conditions, "backup": group.backup},
        "is_group_unread": is_group_unread, "reconcile_error": reconcile_error, "certificates": certificates,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn the_report_has_the_form_that_brokers_read() {
        let expected: Value = serde_json::from_str(include_str!("report.json")).unwrap();
        let conditions = |of: &str| from_value(expected[of]["conditions"].clone()).unwrap();
        let backup = from_value(expected["cluster"]["backup"].clone()).unwrap();
        let (mut cluster, mut group) = (BrokerClusterStatus::default(), BrokerGroupStatus::default());
        (cluster.conditions, cluster.backup, group.conditions) = (conditions("cluster"), backup, conditions("group"));
        assert_eq!(report(&cluster, Some(group), Some("the quota is exceeded"), &[("ca", 86_400)].into()), expected);
    }
}
