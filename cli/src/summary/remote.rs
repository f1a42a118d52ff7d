//! The part of a summary about replication between clusters.

use serde::{Deserialize, Serialize};
use understudy_crds::{ObserverStatus, ReplicationLag, StandbyStatus};
use understudy_proto as proto;

use crate::output::mebibytes;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Remote {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    sealed: bool,
    /// The runtime parameters whose links wait for `understudy link resume`. A BrokerCluster has a condition instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    paused_link_parameters: Option<u64>,
    /// This cluster's standbys, and the backup files that are being written.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    observers: Vec<Observer>,
    /// Set if this cluster is a standby.
    #[serde(skip_serializing_if = "Option::is_none")]
    standby: Option<Standby>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Observer {
    name: String,
    store: String,
    connected: bool,
    catching_up: bool,
    lag: Lag,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Standby {
    /// `epoch:index` of the last record that a promotion would keep.
    position: Option<String>,
    lag: Option<Lag>,
    promoted: bool,
    problem: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
struct Lag {
    records: u64,
    bytes: u64,
    milliseconds: u64,
}

impl From<proto::Lag> for Lag {
    fn from(lag: proto::Lag) -> Self {
        Self { records: lag.records, bytes: lag.bytes, milliseconds: lag.age_ms }
    }
}

impl From<ReplicationLag> for Lag {
    fn from(lag: ReplicationLag) -> Self {
        let unsigned = |number: i64| u64::try_from(number).unwrap_or(0);
        let milliseconds = (lag.seconds * 1000.0).round() as u64;
        Self { records: unsigned(lag.records), bytes: unsigned(lag.bytes), milliseconds }
    }
}

/// The fields of a BrokerCluster's status that a [`Remote`] is made of.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RemoteStatus {
    sealed: bool,
    observers: Vec<ObserverStatus>,
    standby: Option<StandbyStatus>,
}

impl From<RemoteStatus> for Remote {
    fn from(RemoteStatus { sealed, observers, standby }: RemoteStatus) -> Self {
        let observers = observers.into_iter().map(|ObserverStatus { name, store, connected, catching_up, lag }| {
            Observer { name, store, connected, catching_up, lag: lag.into() }
        });
        let standby = standby.map(|StandbyStatus { position, lag, promoted, message }| Standby {
            position,
            lag: lag.map(Lag::from),
            promoted,
            problem: message,
        });
        Self { sealed, paused_link_parameters: None, observers: observers.collect(), standby }
    }
}

impl Lag {
    fn to_text(self) -> String {
        format!("{}, {}", self.age_text(), mebibytes(self.bytes))
    }

    fn age_text(self) -> String {
        format!("lag {:.1} s", self.milliseconds as f64 / 1000.0)
    }
}

impl Remote {
    /// From the status of the primary, or of the standby.
    pub(super) fn of(status: &proto::Status) -> Self {
        let observers = status.observers.iter().map(|observer| {
            let proto::Identity { name, store, .. } = observer.identity.clone().unwrap_or_default();
            let lag = observer.lag.unwrap_or_default().into();
            Observer { name, store, connected: observer.connected, catching_up: observer.catching_up, lag }
        });
        let standby = status.standby.as_ref().map(|standby| Standby {
            position: standby.complete.map(|last| format!("{}:{}", last.epoch, last.index)),
            lag: standby.lag.map(Lag::from),
            promoted: standby.promoted,
            problem: (!standby.problem.is_empty()).then(|| standby.problem.clone()),
        });
        let paused_link_parameters = Some(status.paused_link_parameters).filter(|count| *count > 0);
        Self { sealed: status.sealed, paused_link_parameters, observers: observers.collect(), standby }
    }

    pub(super) fn is_standby(&self) -> bool {
        self.standby.is_some()
    }

    /// The lines are not escaped.
    pub(super) fn to_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.sealed {
            lines.push("Sealed for a promotion: clients are refused until `understudy unseal`".into());
        }
        if let Some(count) = self.paused_link_parameters {
            lines.push(format!(
                "Links: those of {count} parameters are stopped after a restore, promotion or import, until `understudy link resume`"
            ));
        }
        for Observer { name, store, connected, catching_up, lag } in &self.observers {
            let state = match (connected, catching_up) {
                (true, true) => "copying a snapshot".into(),
                (true, false) => lag.to_text(),
                (false, _) => format!("disconnected, {}", lag.to_text()),
            };
            lines.push(format!("Observer {name} (store {store:.8}): {state}"));
        }
        if self.standby.as_ref().is_some_and(|standby| standby.promoted) {
            lines.push("Standby: promoted; its source must stay sealed".into());
        } else if let Some(Standby { position, lag, problem, .. }) = &self.standby {
            let copy = position.as_ref().map_or("no complete copy yet".into(), |at| format!("complete up to {at}"));
            // Only the source knows the size, and it reports nothing to a standby that does not follow.
            let lag = lag.map(|lag| if problem.is_some() { lag.age_text() } else { lag.to_text() });
            let parts: Vec<_> = [copy].into_iter().chain(lag).chain(problem.clone()).collect();
            lines.push(format!("Standby: {}", parts.join("; ")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_lag_in_the_status_of_a_broker_cluster_is_shown() {
        let lag = json!({"records": 9, "bytes": 3 << 20, "seconds": 1.5});
        let status = json!({
            "observers": [{"name": "away-0", "store": "5f0c61d2aa", "connected": true, "lag": lag}],
            "standby": {"position": "3:7", "lag": lag},
        });
        let remote = Remote::from(serde_json::from_value::<RemoteStatus>(status).unwrap());
        assert_eq!(
            remote.to_lines(),
            ["Observer away-0 (store 5f0c61d2): lag 1.5 s, 3.0 MiB", "Standby: complete up to 3:7; lag 1.5 s, 3.0 MiB"]
        );
        let stalled = json!({"standby": {"position": "3:7", "lag": lag, "message": "no room"}});
        let remote = Remote::from(serde_json::from_value::<RemoteStatus>(stalled).unwrap());
        assert_eq!(remote.to_lines(), ["Standby: complete up to 3:7; lag 1.5 s; no room"]);
    }
}
