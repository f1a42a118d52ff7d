//! Exports the groups' statuses as metrics. Like a group's gateways, they have its name in the label `cluster`.

use std::time::Duration;

use kube::ResourceExt;
use kube::runtime::reflector::Store;
use understudy_crds::{BrokerGroup, ConditionStatus};

use super::Stored;
use crate::metrics::{GROUP_CONDITION, Sample, Series, last_backup};

/// Shorter than usual scrape intervals.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped. It reads the cache, because a deleted group is not reconciled again.
pub(super) async fn export(groups: Store<Stored>) {
    let mut series = Series::default();
    loop {
        series.replace(groups.state().iter().filter_map(|stored| stored.0.as_ref().ok()).flat_map(samples));
        tokio::time::sleep(INTERVAL).await;
    }
}

fn samples(group: &BrokerGroup) -> Vec<Sample> {
    let Some(status) = &group.status else { return Vec::new() };
    let (namespace, name) = (group.namespace().unwrap_or_default(), group.name_any());
    let conditions = status.conditions.iter().map(|condition| {
        let holds = condition.status == ConditionStatus::True;
        Sample::new(&GROUP_CONDITION, &[&namespace, &name, &condition.kind], holds.into())
    });
    conditions.chain(last_backup(&namespace, &name, status.backup.as_ref())).collect()
}

#[cfg(test)]
mod tests {
    use kube::runtime::{reflector, watcher};
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_group_is_exported_until_it_is_deleted() {
        let failed = json!({"type": "ScheduledBackupSucceeded", "status": "False", "reason": "BackupFailed", "message": "",
            "lastTransitionTime": "1970-01-01T00:00:00Z"});
        let group: Stored = serde_json::from_value(json!({
            "apiVersion": "understudy.dev/v1alpha1", "kind": "BrokerGroup", "spec": {},
            "metadata": {"namespace": "shop", "name": "exported"},
            "status": {"conditions": [failed], "backup": {"lastSuccessTime": "1970-01-01T00:01:00.000Z"}},
        }))
        .unwrap();
        let (store, mut writer) = reflector::store();
        writer.apply_watcher_event(&watcher::Event::Apply(group.clone()));
        tokio::spawn(export(store));
        let exported = async || {
            tokio::time::sleep(INTERVAL * 2).await;
            let text = crate::metrics::render();
            Vec::from_iter(text.lines().filter(|line| line.contains("\"exported\""))).join("\n")
        };
        expect_test::expect![[r#"
            understudy_operator_backup_last_success_seconds{cluster="exported",namespace="shop",broker_cluster="exported",broker_namespace="shop"} 60
            understudy_operator_group_condition{cluster="exported",condition="ScheduledBackupSucceeded",namespace="shop",broker_cluster="exported",broker_namespace="shop"} 0"#]].assert_eq(&exported().await);
        writer.apply_watcher_event(&watcher::Event::Delete(group));
        assert_eq!(exported().await, "");
    }
}
