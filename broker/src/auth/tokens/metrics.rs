//! The metrics of key fetches. They have series only for the configured issuers.

use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

pub(crate) struct TokenMetrics {
    fetches: IntCounterVec,
    keys: IntGaugeVec,
}

pub(crate) struct IssuerMetrics {
    successes: IntCounter,
    failures: IntCounter,
    keys: IntGauge,
}

impl TokenMetrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let help =
            "Fetches of the keys that verify tokens, by issuer (kubernetes or oidc) and result (success or failure)";
        let fetches = IntCounterVec::new(Opts::new("token_key_fetches_total", help), &["issuer", "result"])?;
        let help = "Keys that this broker has to verify an issuer's tokens; 0 means that all of them are refused";
        let keys = IntGaugeVec::new(Opts::new("token_keys", help), &["issuer"])?;
        registry.register(Box::new(fetches.clone()))?;
        registry.register(Box::new(keys.clone()))?;
        Ok(Self { fetches, keys })
    }

    pub(crate) fn of_issuer(&self, issuer: &str) -> IssuerMetrics {
        let [successes, failures] = ["success", "failure"].map(|it| self.fetches.with_label_values(&[issuer, it]));
        IssuerMetrics { successes, failures, keys: self.keys.with_label_values(&[issuer]) }
    }
}

impl IssuerMetrics {
    /// `keys` is `None` if the fetch failed.
    pub(super) fn record(&self, keys: Option<usize>) {
        match keys {
            Some(count) => {
                self.keys.set(i64::try_from(count).unwrap_or(i64::MAX));
                self.successes.inc();
            }
            None => self.failures.inc(),
        }
    }
}
