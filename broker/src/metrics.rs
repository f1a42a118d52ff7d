//! Prometheus metrics. Connection and replication tasks update the counters here. The rest is copied at each scrape.

pub(crate) mod amqp10;
mod memory;
mod remote;
mod status;

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use prometheus::{
    Encoder, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};
use understudy_record::{Frame, ReplicaName};
use understudy_replication::PrimaryMessage;

use self::amqp10::Amqp10Metrics;
use self::memory::MemoryMetrics;
use self::remote::RemoteMetrics;
use self::status::StatusMetrics;
use understudy_node::Shared;

pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) connections: IntGauge,
    pub(crate) amqp10: Amqp10Metrics,
    pub(crate) relayed_connections: IntCounter,
    pub(crate) refused_logins: IntCounter,
    pub(crate) unread_connections: IntCounter,
    pub(crate) memory_disconnects: IntCounter,
    pub(crate) published: IntCounter,
    pub(crate) confirmed: IntCounter,
    pub(crate) delivered: IntCounter,
    pub(crate) confirm_seconds: Histogram,
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    peer_certificates: IntGaugeVec,
    memory: MemoryMetrics,
    remote: RemoteMetrics,
    started: Instant,
    /// Locked for a whole scrape, so that another one does not gather between a reset and the new values.
    status: Mutex<StatusMetrics>,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new_custom(Some("understudy".into()), None)?;
        let counter = |name: &str, help: &str| register(&registry, IntCounter::new(name, help));
        let vector = |name: &str, help: &str, labels: &[&str]| {
            register(&registry, IntCounterVec::new(Opts::new(name, help), labels))
        };
        let help = "Seconds from publish to confirm, sampled one message at a time per channel";
        // From a quarter of a millisecond to 16 s.
        let confirms =
            HistogramOpts::new("confirm_seconds", help).buckets(prometheus::exponential_buckets(0.00025, 2.0, 17)?);
        let peer_certificates = Opts::new(
            "peer_certificate_not_after_seconds",
            "Expiry of each certificate that this broker presents to other brokers (cluster, standby, source or group), \
             as Unix time in seconds",
        );
        Ok(Self {
            connections: register(
                &registry,
                IntGauge::new("connections", "Open AMQP connections served by this broker"),
            )?,
            amqp10: Amqp10Metrics::new(&registry)?,
            relayed_connections: counter(
                "relayed_connections_total",
                "AMQP connections that this broker proxied to the primary",
            )?,
            refused_logins: counter("refused_logins_total", "Logins refused because authentication failed")?,
            unread_connections: counter(
                "unread_connections_total",
                "AMQP connections closed because the client stopped reading for the send timeout",
            )?,
            memory_disconnects: counter(
                "memory_disconnects_total",
                "AMQP connections closed or refused because their virtual host had no client memory left",
            )?,
            published: counter("messages_published_total", "Messages published by clients of this broker")?,
            confirmed: counter("messages_confirmed_total", "Messages confirmed to publishers")?,
            delivered: counter("messages_delivered_total", "Messages delivered to clients, including redeliveries")?,
            confirm_seconds: register(&registry, Histogram::with_opts(confirms))?,
            sent_bytes: vector(
                "replication_sent_bytes_total",
                "Bytes sent to each backup, by kind: log (records), backlog (snapshot messages) or base (snapshot metadata)",
                &["follower", "kind"],
            )?,
            received_bytes: vector(
                "replication_received_bytes_total",
                "Bytes received from the primary, by kind: log (records), backlog (snapshot messages) or base (snapshot metadata)",
                &["kind"],
            )?,
            peer_certificates: register(&registry, IntGaugeVec::new(peer_certificates, &["certificate"]))?,
            memory: MemoryMetrics::register(&registry)?,
            remote: RemoteMetrics::register(&registry)?,
            started: Instant::now(),
            status: Mutex::new(StatusMetrics::register(&registry)?),
            registry,
        })
    }

    /// For the components that register their own metrics.
    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn peer_certificate_expiry(&self, certificate: &str) -> IntGauge {
        self.peer_certificates.with_label_values(&[certificate])
    }

    /// The counters of bytes sent to one backup or observer.
    pub(crate) fn sent_to(&self, follower: &ReplicaName) -> ReplicationBytes {
        let kind = |kind| self.sent_bytes.with_label_values(&[follower.as_str(), kind]);
        ReplicationBytes { log: kind("log"), backlog: kind("backlog"), base: kind("base") }
    }

    /// The counters of bytes received from the primary.
    pub(crate) fn received_bytes(&self) -> ReplicationBytes {
        let kind = |kind| self.received_bytes.with_label_values(&[kind]);
        ReplicationBytes { log: kind("log"), backlog: kind("backlog"), base: kind("base") }
    }

    /// Updates the copied values, and renders all metrics in the Prometheus text format.
    pub(crate) fn render(&self, shared: &Shared) -> prometheus::Result<Vec<u8>> {
        let mut status = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        status.set(shared);
        self.memory.set(&shared.memory);
        self.remote.set(&shared.remote(), self.started.elapsed());
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }
}

/// Bytes of replicated frames, by kind: log records, a snapshot's messages (`backlog`) and its metadata (`base`).
#[derive(Clone)]
pub(crate) struct ReplicationBytes {
    pub(crate) log: IntCounter,
    pub(crate) backlog: IntCounter,
    pub(crate) base: IntCounter,
}

impl ReplicationBytes {
    /// Counts one message of the replication stream. Backlogs are fetched and counted separately.
    pub(crate) fn count(&self, message: &PrimaryMessage) {
        let bytes = |frames: &[Frame]| frames.iter().map(Frame::len).sum::<usize>() as u64;
        match message {
            PrimaryMessage::Records(records) => self.log.inc_by(bytes(&records.frames)),
            PrimaryMessage::Base(base) => self.base.inc_by(bytes(&base.frames)),
            PrimaryMessage::Welcome(_)
            | PrimaryMessage::Version(_)
            | PrimaryMessage::LogId(_)
            | PrimaryMessage::Refusal(_)
            | PrimaryMessage::Lag(_)
            | PrimaryMessage::Waiting(_) => {}
        }
    }
}

/// Registers a new metric, and returns it.
pub(crate) fn register<M>(registry: &Registry, metric: prometheus::Result<M>) -> prometheus::Result<M>
where
    M: prometheus::core::Collector + Clone + 'static,
{
    metric.and_then(|metric| registry.register(Box::new(metric.clone())).map(|()| metric))
}

#[cfg(test)]
impl Metrics {
    /// Metrics with one series in each labelled family, because a family without a series is not exported.
    pub(crate) fn example() -> Self {
        use understudy_node::RemoteStatus;
        use understudy_record::{Identity, ProcessId, StoreId};
        use understudy_replication::{Lag, ObserverStatus};

        let metrics = Self::new().unwrap();
        metrics.sent_to(&ReplicaName::new("orders-1"));
        metrics.received_bytes();
        metrics.memory.add_example();
        metrics.peer_certificate_expiry("cluster");
        metrics.status.lock().unwrap().add_example("orders-1");
        let identity = Identity { name: ReplicaName::new("standby-0"), store: StoreId(1), process: ProcessId(1) };
        let observer =
            ObserverStatus { identity, is_connected: true, catching_up: false, lag: Lag::default(), lacks_room: false };
        let remote =
            RemoteStatus { observers: vec![observer], standby: Some(Default::default()), ..Default::default() };
        metrics.remote.set(&remote, Default::default());
        metrics
    }
}
