//! The operator's metrics, in the Prometheus text format. They all use the default registry.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use k8s_openapi::jiff;
use prometheus::proto::{LabelPair, Metric};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, TextEncoder,
};
use understudy_crds::BackupStatus;

pub(crate) static RECONCILES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters("understudy_operator_reconciles_total", "Reconciliations, by outcome (ok, invalid, failed).", "outcome")
});

/// From 1 ms to 32 s.
pub(crate) static RECONCILE_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    let options =
        HistogramOpts::new("understudy_operator_reconcile_seconds", "Duration of reconciliations, in seconds.");
    let buckets = prometheus::exponential_buckets(0.001, 2.0, 16).expect("constant buckets are valid");
    registered(Histogram::with_opts(options.buckets(buckets)).expect("a constant name is valid"))
});

pub(crate) static OBJECTS_WRITTEN: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "understudy_operator_objects_written_total",
        "Kubernetes objects created, updated or deleted by reconciliations.",
    )
});

pub(crate) static STATUS_WRITTEN: LazyLock<IntCounter> =
    LazyLock::new(|| counter("understudy_operator_status_written_total", "Updates of a BrokerCluster's status."));

pub(crate) static CLUSTERS: LazyLock<IntGauge> = LazyLock::new(|| {
    let gauge = IntGauge::new("understudy_operator_clusters", "Number of clusters that this operator supervises.");
    registered(gauge.expect("a constant name is valid"))
});

pub(crate) static ELECTIONS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "understudy_operator_elections_total",
        "Elections that this operator attempted, by outcome of the Lease update (applied, conflict, refused, unknown).",
        "outcome",
    )
});

/// From 1 ms to 16 s.
pub(crate) static ELECTION_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    let options = HistogramOpts::new(
        "understudy_operator_election_seconds",
        "Seconds from the decision to elect a primary until the Lease is updated.",
    );
    let buckets = prometheus::exponential_buckets(0.001, 2.0, 15).expect("constant buckets are valid");
    registered(Histogram::with_opts(options.buckets(buckets)).expect("a constant name is valid"))
});

pub(crate) static LEADS: LazyLock<IntGauge> = LazyLock::new(|| {
    let help = "1 if this operator is the leader, 0 if it is on standby.";
    registered(IntGauge::new("understudy_operator_leader", help).expect("a constant name is valid"))
});

pub(crate) static SWITCHOVERS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Switchovers that this operator started, excluding those for rolling updates, by reason (requested, \
        preferred, cordoned, fenced, scaled-down) and outcome (done, failed).";
    let counters = IntCounterVec::new(Opts::new("understudy_operator_switchovers_total", help), &["reason", "outcome"]);
    registered(counters.expect("a constant name is valid"))
});

pub(crate) static REPLACEMENTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Attempts to replace the pod and volume of a lost backup, by outcome (done, failed).";
    counters("understudy_operator_backup_replacements_total", help, "outcome")
});

pub(crate) static CATCH_UPS: LazyLock<IntCounter> =
    LazyLock::new(|| counter("understudy_operator_catch_ups_total", "Catch-ups that this operator has observed."));

pub(crate) static CATCH_UP_BYTES_REMAINING: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    replica_gauges("understudy_operator_catch_up_bytes_remaining", "Bytes left to copy in a replica's catch-up.")
});

pub(crate) static CATCH_UP_MESSAGES_REMAINING: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    replica_gauges("understudy_operator_catch_up_messages_remaining", "Messages left to copy in a replica's catch-up.")
});

pub(crate) static CATCH_UP_RATE: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    replica_gauges("understudy_operator_catch_up_bytes_per_second", "Catch-up rate of a replica, in bytes per second.")
});

pub(crate) static CLUSTER_CONDITION: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "1 while a cluster's condition is True, 0 while it is False or Unknown.";
    gauges("understudy_operator_cluster_condition", help, &["namespace", "cluster", "condition"])
});

pub(crate) static CLUSTER_EPOCH: LazyLock<IntGaugeVec> =
    LazyLock::new(|| cluster_gauges("understudy_operator_cluster_epoch", "Epoch in the cluster's Lease."));

pub(crate) static CLUSTER_STANDBY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    cluster_gauges("understudy_operator_cluster_standby", "1 if the cluster is a standby that is not promoted, else 0.")
});

pub(crate) static CLUSTER_IN_SYNC: LazyLock<IntGaugeVec> =
    LazyLock::new(|| cluster_gauges("understudy_operator_cluster_in_sync_replicas", "Size of the in-sync set."));

pub(crate) static CLUSTER_MIN_IN_SYNC: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    cluster_gauges(
        "understudy_operator_cluster_min_in_sync_replicas",
        "Minimum size of the in-sync set for sending confirms (minInSync).",
    )
});

pub(crate) static REPLICA_IN_SYNC: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    replica_gauges("understudy_operator_replica_in_sync", "1 if the replica is in the in-sync set, else 0.")
});

pub(crate) static REPLICA_PRIMARY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    replica_gauges("understudy_operator_replica_primary", "1 if the Lease names the replica as primary, else 0.")
});

pub(crate) static REPLICA_LAG: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    replica_gauges("understudy_operator_replica_lag_records", "Log records by which a replica lags behind the primary.")
});

pub(crate) static FAILOVERS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Changes of primary that this operator has observed, including switchovers, by reason.";
    let labels = ["namespace", "cluster", "reason"];
    let counters = IntCounterVec::new(Opts::new("understudy_operator_failovers_total", help), &labels);
    registered(counters.expect("a constant name is valid"))
});

/// From 1 ms to 16 s.
pub(crate) static FAILOVER_SECONDS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let help =
        "Duration of each phase of a change of primary, in seconds: detect, elect, then promote and route in parallel.";
    let options = HistogramOpts::new("understudy_operator_failover_seconds", help);
    let buckets = prometheus::exponential_buckets(0.001, 2.0, 15).expect("constant buckets are valid");
    let histograms = HistogramVec::new(options.buckets(buckets), &["namespace", "cluster", "part"]);
    registered(histograms.expect("a constant name is valid"))
});

pub(crate) static CERTIFICATE_EXPIRY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Expiry of each certificate that the operator issued (ca, tls, client-ca, client-tls), as a Unix time \
        in seconds.";
    gauges("understudy_operator_certificate_expiry_seconds", help, &["namespace", "cluster", "which"])
});

pub(crate) static GROUP_CONDITION: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "1 while a group's condition is True, 0 while it is False or Unknown.";
    gauges("understudy_operator_group_condition", help, &["namespace", "cluster", "condition"])
});

static LAST_BACKUP: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "End of the last successful scheduled backup of a cluster or group, as a Unix time in seconds.";
    cluster_gauges("understudy_operator_backup_last_success_seconds", help)
});

pub(crate) fn last_backup(namespace: &str, name: &str, status: Option<&BackupStatus>) -> Option<Sample> {
    let at: jiff::Timestamp = status?.last_success_time.as_ref()?.0.parse().ok()?;
    Some(Sample::new(&LAST_BACKUP, &[namespace, name], at.as_second()))
}

/// The value of one series of a gauge.
pub(crate) struct Sample {
    gauge: &'static IntGaugeVec,
    labels: Vec<String>,
    value: i64,
}

impl Sample {
    pub(crate) fn new(gauge: &'static IntGaugeVec, labels: &[&str], value: i64) -> Self {
        Self { gauge, labels: labels.iter().map(|label| (*label).to_owned()).collect(), value }
    }
}

/// Series that exist only while their owner reports them. They are keyed by their gauge's address and their labels.
#[derive(Default)]
pub(crate) struct Series(BTreeMap<(usize, Vec<String>), &'static IntGaugeVec>);

impl Series {
    /// Sets these series and removes the others. A concurrent scrape misses none that stays.
    pub(crate) fn replace(&mut self, samples: impl IntoIterator<Item = Sample>) {
        let mut stale = std::mem::take(&mut self.0);
        for Sample { gauge, labels, value } in samples {
            gauge.with_label_values(&labels).set(value);
            let key = (std::ptr::from_ref(gauge).addr(), labels);
            stale.remove(&key);
            self.0.insert(key, gauge);
        }
        for ((_, labels), gauge) in stale {
            _ = gauge.remove_label_values(&labels);
        }
    }
}

impl Drop for Series {
    fn drop(&mut self) {
        self.replace([]);
    }
}

fn cluster_gauges(name: &str, help: &str) -> IntGaugeVec {
    gauges(name, help, &["namespace", "cluster"])
}

fn gauges(name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    registered(IntGaugeVec::new(Opts::new(name, help), labels).expect("a constant name is valid"))
}

/// A gauge with a series for each replica. Some of these series exist only during a catch-up.
fn replica_gauges(name: &str, help: &str) -> IntGaugeVec {
    gauges(name, help, &["namespace", "cluster", "replica"])
}

fn counter(name: &str, help: &str) -> IntCounter {
    registered(IntCounter::new(name, help).expect("a constant name is valid"))
}

fn counters(name: &str, help: &str, label: &str) -> IntCounterVec {
    registered(IntCounterVec::new(Opts::new(name, help), &[label]).expect("a constant name is valid"))
}

fn registered<C: prometheus::core::Collector + Clone + 'static>(collector: C) -> C {
    prometheus::default_registry().register(Box::new(collector.clone())).expect("each metric is registered once");
    collector
}

/// Renders all metrics in the Prometheus text format.
pub(crate) fn render() -> String {
    let mut families = prometheus::gather();
    families.iter_mut().flat_map(|family| family.mut_metric()).for_each(repeat_labels);
    TextEncoder::new().encode_to_string(&families).unwrap_or_else(|error| format!("# {error}\n"))
}

/// Repeats `namespace` and `cluster` with the prefix `broker_`, because GKE and OpenShift overwrite them.
fn repeat_labels(metric: &mut Metric) {
    let mut labels = metric.take_label();
    let reserved = labels.iter().filter(|label| matches!(label.name(), "namespace" | "cluster"));
    let repeated = Vec::from_iter(reserved.map(|label: &LabelPair| {
        let mut label = label.clone();
        label.set_name(format!("broker_{}", label.name()));
        label
    }));
    labels.extend(repeated);
    metric.set_label(labels);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also writes a scrape with every metric to the file that `make monitoring-check` names in
    /// `UNDERSTUDY_OPERATOR_METRICS`.
    #[test]
    fn each_metric_has_a_help_text_and_the_operator_prefix() {
        for counters in [&RECONCILES, &ELECTIONS, &REPLACEMENTS] {
            counters.with_label_values(&["ok"]).inc_by(0);
        }
        for counter in [&OBJECTS_WRITTEN, &STATUS_WRITTEN, &CATCH_UPS] {
            counter.inc_by(0);
        }
        LazyLock::force(&CLUSTERS);
        LazyLock::force(&ELECTION_SECONDS);
        LazyLock::force(&RECONCILE_SECONDS);
        LazyLock::force(&LEADS);
        SWITCHOVERS.with_label_values(&["requested", "done"]).inc_by(0);
        FAILOVERS.with_label_values(&["shop", "scraped", "PrimaryGone"]).inc_by(0);
        FAILOVER_SECONDS.with_label_values(&["shop", "scraped", "detect"]).observe(0.02);
        for gauges in [&CATCH_UP_BYTES_REMAINING, &CATCH_UP_MESSAGES_REMAINING, &CATCH_UP_RATE] {
            gauges.with_label_values(&["shop", "scraped", "scraped-0"]).set(0);
        }
        for gauges in [
            &REPLICA_IN_SYNC,
            &REPLICA_LAG,
            &REPLICA_PRIMARY,
            &CLUSTER_CONDITION,
            &GROUP_CONDITION,
            &CERTIFICATE_EXPIRY,
        ] {
            gauges.with_label_values(&["shop", "scraped", "any"]).set(0);
        }
        for gauges in [&CLUSTER_EPOCH, &CLUSTER_IN_SYNC, &CLUSTER_MIN_IN_SYNC, &CLUSTER_STANDBY, &LAST_BACKUP] {
            gauges.with_label_values(&["shop", "scraped"]).set(0);
        }
        let text = render();
        let metrics: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
        assert_eq!(metrics.len(), 27, "{metrics:#?}");
        for line in text.lines().filter(|line| line.contains("\"scraped\"")) {
            assert!(
                line.contains(r#"namespace="shop""#)
                    && line.contains(r#"broker_cluster="scraped",broker_namespace="shop""#),
                "{line}"
            );
        }
        for metric in metrics {
            let name = metric.split(' ').next().unwrap_or_default();
            assert!(name.starts_with("understudy_operator_"), "{name}");
            assert!(text.contains(&format!("# HELP {name} ")), "{name}");
        }
        if let Ok(file) = std::env::var("UNDERSTUDY_OPERATOR_METRICS") {
            std::fs::write(&file, text).unwrap();
        }
    }
}
