//! Checks that the rest of the spec suits `spec.mode: SharedStore`.

use super::InvalidCluster;
use crate::spec::{BrokerClusterSpec, ClusterMode, Durability};

pub(super) fn check(spec: &BrokerClusterSpec) -> Result<(), InvalidCluster> {
    let (field, remedy) = if spec.mode != ClusterMode::SharedStore {
        return Ok(());
    } else if spec.replicas != 1 {
        ("spec.replicas", "mode SharedStore runs one broker on one volume: set replicas to 1")
    } else if spec.durability != Durability::Fsync {
        ("spec.durability", "mode SharedStore keeps the only copy on its volume: set durability to Fsync")
    } else if spec.failover.replace_lost_backups.is_some() {
        ("spec.failover.replaceLostBackups", "mode SharedStore has no backups to replace: remove the field")
    } else {
        return Ok(());
    };
    Err(InvalidCluster::Field { field, remedy })
}
