//! The gateway's Prometheus metrics.

use std::sync::{Mutex, PoisonError};

use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};
use understudy_client::upstream::FailureKind;
use understudy_net::memory::MemoryAccount;
use understudy_net::tls::AmqpsMetrics;

/// From a switchover on one machine to the default resume timeout, in seconds.
const PAUSE_BUCKETS: [f64; 12] = [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 3.0, 5.0, 15.0, 60.0];

const RESUME_FAILURES: [(FailureKind, &str); 3] = [
    (FailureKind::Timeout, "timeout"),
    (FailureKind::SessionLost, "session_lost"),
    (FailureKind::AccessRevoked, "access_revoked"),
];

pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) connections: IntGauge,
    pub(crate) paused_connections: IntGauge,
    pub(crate) refused_connections: IntCounter,
    pub(crate) slow_connections: IntCounter,
    pub(crate) socket_disconnects: IntCounter,
    pub(crate) socket_bytes: IntGauge,
    pub(crate) redirects: IntCounter,
    pub(crate) resumes: IntCounter,
    pub(crate) pause: Histogram,
    failed_resumes: IntCounterVec,
    buffered_bytes: IntGauge,
    /// Each scrape replaces its series.
    vhost_memory: Mutex<IntGaugeVec>,
    primary_known: IntGauge,
}

impl Metrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let registry = Registry::new_custom(Some("understudy_gateway".into()), None)?;
        let gauge = |name, help| register(&registry, IntGauge::new(name, help)?);
        let counter = |name, help| register(&registry, IntCounter::new(name, help)?);
        let pause =
            HistogramOpts::new("pause_seconds", "Time from noticing a lost link to the resumed session, in seconds");
        let failed = Opts::new(
            "failed_resumes_total",
            "Connections closed with 320 because their session could not resume, by reason: timeout, session_lost or \
             access_revoked",
        );
        let failed_resumes = register(&registry, IntCounterVec::new(failed, &["reason"])?)?;
        for (_, reason) in RESUME_FAILURES {
            failed_resumes.with_label_values(&[reason]);
        }
        let vhost_memory = Opts::new(
            "vhost_memory_bytes",
            "Bytes held or reserved for a virtual host, by kind: messages, or connections with their channels and consumers",
        );
        Ok(Self {
            vhost_memory: register(&registry, IntGaugeVec::new(vhost_memory, &["kind", "vhost"])?)?.into(),
            connections: gauge("connections", "Client connections, including those in the handshake")?,
            paused_connections: gauge("paused_connections", "Client connections whose session is waiting to resume")?,
            refused_connections: counter(
                "refused_connections_total",
                "Client connections refused in the handshake, by the broker or the gateway",
            )?,
            slow_connections: counter(
                "slow_connections_total",
                "Client connections closed for not reading, or for holding up others while the buffer was full",
            )?,
            socket_disconnects: counter(
                "socket_buffer_disconnects_total",
                "Stalled client connections closed because socket buffers had no memory left",
            )?,
            socket_bytes: gauge(
                "socket_buffer_bytes",
                "Bytes in the kernel's buffers for connections to clients and brokers",
            )?,
            redirects: counter("redirects_total", "Logins that a set of the group redirected to another set")?,
            resumes: counter("resumes_total", "Sessions resumed after a lost link or a change of primary")?,
            pause: register(&registry, Histogram::with_opts(pause.buckets(PAUSE_BUCKETS.into()))?)?,
            failed_resumes,
            buffered_bytes: gauge(
                "buffered_bytes",
                "Bytes of messages, requests and read buffers held for all connections",
            )?,
            primary_known: gauge("primary_known", "1 while a broker reports a primary, otherwise 0")?,
            registry,
        })
    }

    pub(crate) fn amqps(&self) -> prometheus::Result<AmqpsMetrics> {
        AmqpsMetrics::register(&self.registry)
    }

    /// Counts the failure of an open session, if it is a failure to resume.
    pub(crate) fn count_failure(&self, kind: FailureKind) {
        if let Some((_, reason)) = RESUME_FAILURES.iter().find(|(known, _)| *known == kind) {
            self.failed_resumes.with_label_values(&[reason]).inc();
        }
    }

    pub(crate) fn render(
        &self,
        buffers: &MemoryAccount,
        objects: &MemoryAccount,
        primary_known: bool,
    ) -> prometheus::Result<String> {
        self.buffered_bytes.set(i64::try_from(buffers.used()).unwrap_or(i64::MAX));
        let vhost_memory = self.vhost_memory.lock().unwrap_or_else(PoisonError::into_inner);
        vhost_memory.reset();
        for (kind, account) in [("messages", buffers), ("connections", objects)] {
            for (vhost, bytes) in account.by_virtual_host() {
                vhost_memory.with_label_values(&[kind, &vhost]).set(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
        }
        self.primary_known.set(primary_known.into());
        TextEncoder::new().encode_to_string(&self.registry.gather())
    }
}

fn register<C: Collector + Clone + 'static>(registry: &Registry, metric: C) -> prometheus::Result<C> {
    registry.register(Box::new(metric.clone())).map(|()| metric)
}

/// Adds one to a gauge for as long as it lives.
pub(crate) struct Counted(IntGauge);

impl Counted {
    pub(crate) fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use understudy_net::memory::{Direction, Share};

    use super::*;

    /// Writes the scrape to the file in `UNDERSTUDY_GATEWAY_METRICS`, from which `docs/metrics.md` is generated.
    #[test]
    fn every_series_exists_before_anything_has_happened() {
        let metrics = Metrics::new().unwrap();
        metrics.amqps().unwrap();
        let account = MemoryAccount::new(100);
        let mut share = Share::new(account.tenant("/"), Direction::ToBroker);
        assert!(share.try_reserve(7));
        let scrape = metrics.render(&account, &account, true).unwrap();
        assert!(scrape.contains("understudy_gateway_failed_resumes_total{reason=\"timeout\"} 0\n"), "{scrape}");
        assert!(scrape.contains("understudy_gateway_buffered_bytes 7\n"), "{scrape}");
        if let Some(path) = std::env::var_os("UNDERSTUDY_GATEWAY_METRICS") {
            std::fs::write(path, scrape).unwrap();
        }
    }
}
