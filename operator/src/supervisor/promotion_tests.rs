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
