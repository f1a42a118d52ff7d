//! The metrics of a TLS listener.

use prometheus::{IntCounter, IntGauge, Registry};

/// TLS for clients.
#[derive(Clone)]
pub struct AmqpsMetrics {
    /// In seconds since 1970.
    pub(super) not_after: IntGauge,
    pub(super) unusable: IntGauge,
    pub failed_handshakes: IntCounter,
}

impl AmqpsMetrics {
    /// When the current certificate chain expires, in Unix seconds.
    pub fn certificate_expires(&self) -> i64 {
        self.not_after.get()
    }

    /// # Errors
    /// If `registry` already has them.
    pub fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let metrics = Self {
            not_after: IntGauge::new(
                "amqps_certificate_not_after_seconds",
                "Earliest expiry in the certificate chain presented to clients, as Unix time in seconds",
            )?,
            unusable: IntGauge::new(
                "amqps_certificate_unusable",
                "1 while the TLS files for clients are invalid and the previous certificate stays in use, otherwise 0",
            )?,
            failed_handshakes: IntCounter::new("amqps_failed_handshakes_total", "Client TLS handshakes that failed")?,
        };
        registry.register(Box::new(metrics.not_after.clone()))?;
        registry.register(Box::new(metrics.unusable.clone()))?;
        registry.register(Box::new(metrics.failed_handshakes.clone()))?;
        Ok(metrics)
    }
}
