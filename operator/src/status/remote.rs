//! The status of replication between clusters, on a standby and on its source. Pure.

use understudy_crds::{ConditionStatus, ObserverStatus, ReplicationLag, StandbyStatus};
use understudy_proto as wire;

use super::{MAX_MESSAGE_CHARS, Snapshot, Verdict, pods, to_i64};

/// A primary lists disconnected observers for an hour, so their number has no small bound.
const MAX_OBSERVERS: usize = 16;

pub(super) fn standby(snapshot: &Snapshot<'_>) -> Option<StandbyStatus> {
    let standby = snapshot.observed.standby(snapshot.now)?;
    Some(StandbyStatus {
        position: standby.complete.map(|last| format!("{}:{}", last.epoch, last.index)),
        lag: standby.lag.map(lag),
        promoted: standby.promoted,
        message: (!standby.problem.is_empty()).then(|| standby.problem.chars().take(MAX_MESSAGE_CHARS).collect()),
    })
}

/// Connected observers come first.
pub(super) fn observers(snapshot: &Snapshot<'_>) -> Vec<ObserverStatus> {
    let mut all: Vec<_> = snapshot.serving().into_iter().flat_map(|primary| &primary.observers).collect();
    all.sort_by_key(|observer| !observer.connected);
    let status = |observer: &wire::Observer| {
        let wire::Identity { name, store, .. } = observer.identity.clone().unwrap_or_default();
        let (connected, catching_up) = (observer.connected, observer.catching_up);
        ObserverStatus { name, store, connected, catching_up, lag: lag(observer.lag.unwrap_or_default()) }
    };
    all.into_iter().take(MAX_OBSERVERS).map(status).collect()
}

fn lag(lag: wire::Lag) -> ReplicationLag {
    ReplicationLag { records: to_i64(lag.records), bytes: to_i64(lag.bytes), seconds: lag.age_ms as f64 / 1000.0 }
}

/// The reason and message for `Available`, if the cluster refuses clients because it is a standby or is sealed.
pub(super) fn unavailable(snapshot: &Snapshot<'_>) -> Option<(&'static str, String)> {
    if snapshot.serving().is_some_and(|primary| primary.sealed) {
        let message = "the cluster is sealed for a planned promotion and refuses clients: delete it if its standby was \
                       promoted, or else run kubectl understudy unseal";
        return Some(("Sealed", message.into()));
    }
    let (reason, message) = match (&snapshot.cluster.replica_of, snapshot.observed.standby(snapshot.now)) {
        _ if snapshot.cluster.orders.hibernated => return None,
        (Some(_), Some(standby)) if standby.promoted => {
            ("StandbyPromoted", "the standby is promoted: remove spec.replicaOf to start serving clients")
        }
        (Some(_), _) => ("Standby", "the cluster is a standby and serves no clients until it is promoted"),
        (None, Some(standby)) if standby.promoted => ("Promoting", "restarting the promoted standby as a cluster"),
        (None, Some(_)) => (
            "StandbyNotPromoted",
            "spec.replicaOf was removed, but the standby is not promoted: run kubectl understudy promote, or restore \
             the field",
        ),
        (None, None) => return None,
    };
    Some((reason, message.into()))
}

/// `Ready` of a standby whose pod has no trouble. It is true while the standby has a complete copy and follows.
pub(super) fn standby_ready(snapshot: &Snapshot<'_>) -> Verdict {
    let not_ready = |reason, message| Verdict::new("Ready", ConditionStatus::False, reason, message);
    if let Some((reason, text)) = snapshot.rollout.text() {
        return not_ready(reason, text + &pods::terminating_note(snapshot));
    }
    if snapshot.workload.update_revision.is_none() || snapshot.workload.is_behind {
        return not_ready("Rolling", "the StatefulSet does not have the latest pod template yet".into());
    }
    match snapshot.observed.standby(snapshot.now) {
        None => not_ready("StandbyStarting", "the standby is starting, or the operator cannot reach it".into()),
        Some(standby) if !standby.problem.is_empty() => not_ready("NotFollowing", standby.problem.clone()),
        Some(wire::Standby { complete: Some(_), lag: Some(_), .. }) => {
            Verdict::new("Ready", ConditionStatus::True, "Following", "the standby follows its source".into())
        }
        Some(_) => not_ready("StandbyCatchingUp", "the standby is copying its source's data".into()),
    }
}
