//! Metrics of replication between clusters, on the source's primary and on a standby.

use std::time::Duration;

use prometheus::{GaugeVec, IntGauge, Opts, Registry};
use understudy_node::RemoteStatus;

use super::register;

pub(super) struct RemoteMetrics {
    sealed: IntGauge,
    /// For each observer: whether it is connected, its lag in bytes, and its lag in seconds.
    observers: [GaugeVec; 3],
    /// The same three values for this broker. They have no labels, and no series unless it is a standby.
    standby: [GaugeVec; 3],
}

impl RemoteMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let vector =
            |name: &str, help: &str, labels: &[&str]| register(registry, GaugeVec::new(Opts::new(name, help), labels));
        let of_observer = |name, help| vector(name, help, &["observer", "store"]);
        let sealed = IntGauge::new("sealed", "1 while the cluster is sealed and refuses clients; 0 on backups");
        Ok(Self {
            sealed: register(registry, sealed)?,
            observers: [
                of_observer(
                    "observer_connected",
                    "1 while the remote standby or backup file is connected to this primary",
                )?,
                of_observer("observer_lag_bytes", "Bytes of confirmed log records that the observer has not written")?,
                of_observer(
                    "observer_lag_seconds",
                    "Age of the oldest confirmed log record that the observer has not written",
                )?,
            ],
            standby: [
                vector("standby_connected", "1 while this standby follows its source and has a complete copy", &[])?,
                vector(
                    "standby_lag_bytes",
                    "Bytes of log records that this standby lacked at its source's last report",
                    &[],
                )?,
                vector(
                    "standby_lag_seconds",
                    "Seconds of confirmed messages that promoting this standby now could lose",
                    &[],
                )?,
            ],
        })
    }

    /// A standby that has had no report from its source shows `uptime` as its lag, which is a lower bound.
    pub(super) fn set(&self, remote: &RemoteStatus, uptime: Duration) {
        let set = |gauges: &[GaugeVec; 3], labels: &[&str], connected: bool, bytes: u64, age: Duration| {
            let values = [f64::from(u8::from(connected)), bytes as f64, age.as_secs_f64()];
            gauges.iter().zip(values).for_each(|(gauge, value)| gauge.with_label_values(labels).set(value));
        };
        self.sealed.set(remote.is_sealed.into());
        self.observers.iter().for_each(GaugeVec::reset);
        for observer in &remote.observers {
            let labels = [observer.identity.name.as_str(), &observer.identity.store.to_string()];
            set(&self.observers, &labels, observer.is_connected, observer.lag.bytes, observer.lag.age);
        }
        if let Some(standby) = &remote.standby {
            let bytes = standby.lag.map_or(0, |(lag, _)| lag.bytes);
            set(&self.standby, &[], standby.is_following(), bytes, standby.lag_age().unwrap_or(uptime));
        }
    }
}
