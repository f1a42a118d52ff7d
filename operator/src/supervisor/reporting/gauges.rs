//! Exports a cluster's status as metrics. Its series are removed when the supervisor stops.

use std::collections::{BTreeMap, BTreeSet};

use understudy_crds::{BrokerClusterStatus, ConditionStatus, FailoverRecord};

use crate::metrics::{
    CERTIFICATE_EXPIRY, CLUSTER_CONDITION, CLUSTER_EPOCH, CLUSTER_IN_SYNC, CLUSTER_MIN_IN_SYNC, CLUSTER_STANDBY,
    FAILOVER_SECONDS, FAILOVERS, REPLICA_IN_SYNC, REPLICA_LAG, REPLICA_PRIMARY, Sample, Series, last_backup,
};

pub(super) struct Gauges {
    namespace: String,
    cluster: String,
    series: Series,
    /// The label values used in the failover metrics.
    reasons: BTreeSet<String>,
    parts: BTreeSet<&'static str>,
    /// The epochs of the last failover counted and the last one timed. `None` before the first status, whose failovers
    /// an earlier operator has counted.
    told: Option<(i64, i64)>,
}

impl Gauges {
    pub(super) fn new(namespace: &str, cluster: &str) -> Self {
        Self {
            namespace: namespace.into(),
            cluster: cluster.into(),
            series: Series::default(),
            reasons: BTreeSet::new(),
            parts: BTreeSet::new(),
            told: None,
        }
    }

    pub(super) fn observe(
        &mut self,
        status: &BrokerClusterStatus,
        min_in_sync: u8,
        certificates_end: &BTreeMap<&'static str, i64>,
    ) {
        let (namespace, cluster) = (self.namespace.as_str(), self.cluster.as_str());
        let is_standby = status.conditions.iter().any(|it| it.kind == "Available" && it.reason == "Standby");
        let mut samples = vec![
            Sample::new(&CLUSTER_STANDBY, &[namespace, cluster], is_standby.into()),
            Sample::new(&CLUSTER_EPOCH, &[namespace, cluster], status.epoch.unwrap_or(0)),
            Sample::new(&CLUSTER_IN_SYNC, &[namespace, cluster], status.in_sync_replicas.into()),
            Sample::new(&CLUSTER_MIN_IN_SYNC, &[namespace, cluster], min_in_sync.into()),
        ];
        for replica in &status.replica_statuses {
            let labels = [namespace, cluster, &replica.name];
            let is_primary = status.primary.as_ref() == Some(&replica.name);
            samples.push(Sample::new(&REPLICA_IN_SYNC, &labels, replica.in_sync.into()));
            samples.push(Sample::new(&REPLICA_PRIMARY, &labels, is_primary.into()));
            samples.extend(replica.lag.map(|lag| Sample::new(&REPLICA_LAG, &labels, lag)));
        }
        for condition in &status.conditions {
            let holds = condition.status == ConditionStatus::True;
            samples.push(Sample::new(&CLUSTER_CONDITION, &[namespace, cluster, &condition.kind], holds.into()));
        }
        for (which, end) in certificates_end {
            samples.push(Sample::new(&CERTIFICATE_EXPIRY, &[namespace, cluster, which], *end));
        }
        samples.extend(last_backup(namespace, cluster, status.backup.as_ref()));
        self.series.replace(samples);
        self.count(&status.failovers);
    }

    /// `failovers` is ordered newest first.
    fn count(&mut self, failovers: &[FailoverRecord]) {
        let newest = failovers.first().map_or(0, |record| record.epoch);
        let (counted, timed) = *self.told.get_or_insert((newest, newest));
        for record in failovers.iter().filter(|record| record.epoch > counted) {
            FAILOVERS.with_label_values(&[self.namespace.as_str(), &self.cluster, &record.reason]).inc();
            self.reasons.insert(record.reason.clone());
        }
        self.told = Some((counted.max(newest), timed));
        let Some(record) = failovers.first().filter(|record| record.epoch > timed) else { return };
        if let (Some(promote), Some(route)) = (record.promote_ms, record.route_ms) {
            let parts = [
                ("detect", record.detect_ms),
                ("elect", record.elect_ms),
                ("promote", Some(promote)),
                ("route", Some(route)),
            ];
            for (part, ms) in parts {
                let Some(ms) = ms.and_then(|ms| u32::try_from(ms).ok()) else { continue };
                let labels = [self.namespace.as_str(), &self.cluster, part];
                FAILOVER_SECONDS.with_label_values(&labels).observe(f64::from(ms) / 1_000.0);
                self.parts.insert(part);
            }
            self.told = Some((counted.max(newest), newest));
        }
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        for reason in &self.reasons {
            _ = FAILOVERS.remove_label_values(&[self.namespace.as_str(), &self.cluster, reason]);
        }
        for part in &self.parts {
            _ = FAILOVER_SECONDS.remove_label_values(&[self.namespace.as_str(), &self.cluster, part]);
        }
    }
}

#[cfg(test)]
mod tests {
    use understudy_crds::{Condition, ReplicaRole, ReplicaStatus, Timestamp};

    use super::*;

    fn record(epoch: i64, route_ms: Option<i64>) -> FailoverRecord {
        FailoverRecord {
            from: Some("orders-0".into()),
            to: "orders-1".into(),
            epoch,
            reason: "PrimaryGone".into(),
            noticed_at: None,
            elected_at: None,
            serving_at: None,
            detect_ms: Some(20),
            elect_ms: None,
            promote_ms: Some(10),
            route_ms,
        }
    }

    fn status(failovers: Vec<FailoverRecord>, available: bool) -> BrokerClusterStatus {
        let replica = |name: &str, in_sync| ReplicaStatus {
            name: name.into(),
            role: ReplicaRole::Backup,
            in_sync,
            node: None,
            position: None,
            lag: Some(7),
            catch_up: None,
            message: None,
        };
        let condition = Condition {
            kind: "Available".into(),
            status: if available { ConditionStatus::True } else { ConditionStatus::Unknown },
            observed_generation: None,
            last_transition_time: Timestamp::from_unix_ms(0),
            reason: "Some".into(),
            message: String::new(),
        };
        BrokerClusterStatus {
            primary: Some("orders-0".into()),
            epoch: Some(3),
            replica_statuses: vec![replica("orders-0", true), replica("orders-1", false)],
            conditions: vec![condition],
            failovers,
            ..BrokerClusterStatus::default()
        }
    }

    fn ends() -> BTreeMap<&'static str, i64> {
        [("tls", 1_700_000_000)].into()
    }

    #[test]
    fn a_cluster_is_exported_until_it_is_deleted() {
        let mut gauges = Gauges::new("shop", "shown");
        gauges.observe(&status(Vec::new(), true), 2, &ends());
        let value = |replica: &str| REPLICA_IN_SYNC.with_label_values(&["shop", "shown", replica]).get();
        assert_eq!((value("orders-0"), value("orders-1")), (1, 0));
        assert_eq!(REPLICA_PRIMARY.with_label_values(&["shop", "shown", "orders-0"]).get(), 1);
        let available = || CLUSTER_CONDITION.with_label_values(&["shop", "shown", "Available"]).get();
        assert_eq!(available(), 1);
        gauges.observe(&status(Vec::new(), false), 2, &ends());
        assert_eq!(available(), 0);
        assert_eq!(CERTIFICATE_EXPIRY.with_label_values(&["shop", "shown", "tls"]).get(), 1_700_000_000);
        gauges.observe(&status(vec![record(4, Some(5))], false), 2, &ends());
        let shown = || crate::metrics::render().matches("cluster=\"shown\"").count();
        assert!(FAILOVERS.with_label_values(&["shop", "shown", "PrimaryGone"]).get() == 1 && shown() > 20);
        drop(gauges);
        assert_eq!(shown(), 0, "a metric of what is over");
    }

    #[test]
    fn a_standby_is_exported_until_its_promotion() {
        let (mut gauges, mut status) = (Gauges::new("shop", "far"), status(Vec::new(), false));
        for (reason, expected) in [("Standby", 1), ("StandbyPromoted", 0)] {
            status.conditions[0].reason = reason.into();
            gauges.observe(&status, 1, &ends());
            assert_eq!(CLUSTER_STANDBY.with_label_values(&["shop", "far"]).get(), expected);
        }
    }

    #[test]
    fn each_failover_is_counted_once_across_operator_restarts() {
        let mut gauges = Gauges::new("shop", "counted");
        let count = || FAILOVERS.with_label_values(&["shop", "counted", "PrimaryGone"]).get();
        let timed = |part| FAILOVER_SECONDS.with_label_values(&["shop", "counted", part]).get_sample_count();
        gauges.observe(&status(vec![record(3, Some(5))], true), 2, &ends());
        assert_eq!((count(), timed("route")), (0, 0));
        gauges.observe(&status(vec![record(4, None), record(3, Some(5))], true), 2, &ends());
        assert_eq!((count(), timed("route")), (1, 0), "not routed yet");
        for _ in 0..2 {
            gauges.observe(&status(vec![record(4, Some(5)), record(3, Some(5))], true), 2, &ends());
            assert_eq!((count(), timed("route"), timed("detect"), timed("elect")), (1, 1, 1, 0));
        }
    }
}
