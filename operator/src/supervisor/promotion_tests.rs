//! What a supervisor does with a remote standby before and after its promotion.

use serde_json::{Value, json};
use understudy_proto as wire;

use super::tests::Stage;
use super::*;
use crate::model::scene::{name, status};

/// The cluster has no Lease, and its first pod is an outdated standby.
fn stage(spec: &Value, promoted: bool) -> Stage {
    let mut stage = Stage::new(&json!({"understudy.dev/force-recovery": "1"}), spec);
    stage.task.handle_lease(Ok(Stored::Absent));
    let standby = Some(wire::Standby { promoted, ..wire::Standby::default() });
    let report = wire::Status { standby, ..status(0, 1, wire::Role::Backup) };
    stage.task.observer.handle_status(&name(0), report, true, stage.task.cx.now()).unwrap();
    stage
}

#[tokio::test]
async fn a_standby_is_never_elected_and_restarts_only_with_flags_that_suit_its_store() {
    let following = json!({"replicaOf": {"addresses": ["source:7673"], "tlsSecretName": "source"}});
    let alone = json!({"replicas": 1});
    for (spec, promoted, restarts) in
        [(&following, false, true), (&following, true, false), (&alone, false, false), (&alone, true, true)]
    {
        let mut stage = stage(spec, promoted);
        let writes = stage.turn().await;
        assert_eq!(writes.contains(&"DELETE orders-0".to_owned()), restarts, "{spec}, {promoted}: {writes:?}");
        assert_eq!(stage.task.election.decision(), None, "{spec}, {promoted}");
    }
}

#[tokio::test]
async fn a_standby_is_not_updated_to_a_build_that_its_source_would_refuse() {
    let spec = json!({"replicaOf": {"addresses": ["source:7673"], "tlsSecretName": "source"}});
    let copy = Some(wire::Position { epoch: 2, index: 9 });
    // The version of its copy, and the oldest that its running build supports.
    for (cluster_version, oldest_version, complete, is_held) in
        [(5, 1, copy, true), (6, 1, copy, false), (5, 6, copy, false), (1, 1, None, false)]
    {
        let mut stage = Stage::new(&json!({}), &spec);
        stage.task.handle_lease(Ok(Stored::Absent));
        let standby = Some(wire::Standby { complete, ..wire::Standby::default() });
        let report = wire::Status { standby, cluster_version, oldest_version, ..status(0, 1, wire::Role::Backup) };
        stage.task.observer.handle_status(&name(0), report, true, stage.task.cx.now()).unwrap();
        let writes = stage.turn().await;
        let conditions = &stage.task.status.written().unwrap().conditions;
        let is_told = conditions.iter().any(|it| it.reason == "UpgradeNeeded" && it.message.contains("release 0.3.0"));
        let is_kept = !writes.contains(&"DELETE orders-0".to_owned());
        assert_eq!([is_kept, is_told], [is_held; 2], "{cluster_version} {oldest_version}: {conditions:?}");
    }
}
