//! Keeps one issuer's keys current. A failed fetch leaves the previous keys in use, for any length of time.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::claims::{Rules, Token};
use super::fetch::fetch;
use super::keys::KeySet;
use super::metrics::IssuerMetrics;
use super::{Refusal, TokenMetrics, Verified, printable};

/// Anyone can send a token with an unknown key, so such tokens cause at most one fetch per interval.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(3);

/// The wait after a failed fetch, unless the refresh interval is shorter.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Issuer {
    rules: Rules,
    fetched: watch::Sender<Fetched>,
    /// Changes whenever a login needs a fetch.
    requests: watch::Sender<()>,
}

#[derive(Default)]
struct Fetched {
    /// The keys from the last successful fetch.
    keys: Option<Arc<KeySet>>,
    /// Why the last fetch failed, if it did.
    error: Option<String>,
    /// When the last completed fetch began.
    began: Option<Instant>,
}

impl Issuer {
    pub(super) fn start(rules: Rules, refresh: Duration, metrics: &TokenMetrics) -> Arc<Self> {
        let metrics = metrics.of_issuer(if matches!(rules, Rules::Oidc(_)) { "oidc" } else { "kubernetes" });
        let issuer = Arc::new(Self { rules, fetched: watch::Sender::default(), requests: watch::Sender::default() });
        tokio::spawn(issuer.clone().keep_current(refresh, metrics));
        issuer
    }

    pub(super) fn rules(&self) -> &Rules {
        &self.rules
    }

    pub(super) fn keys(&self) -> Option<Arc<KeySet>> {
        self.fetched.borrow().keys.clone()
    }

    /// Verifies the token with the current keys, without fetching.
    pub(super) fn verify(&self, token: &Token) -> Result<Verified, Refusal> {
        let keys = self.keys().ok_or_else(|| Refusal::NeedsKeys(format!("no keys of {} are known yet", self.rules)))?;
        self.rules.verify(token, &keys)
    }

    /// Requests a fetch and waits for it, so that the first token signed with a new key is not refused.
    pub(super) async fn verify_after_fetch(&self, token: &Token<'_>, wait: Duration) -> Result<Verified, String> {
        let (asked, mut fetched) = (Instant::now(), self.fetched.subscribe());
        self.requests.send_replace(());
        let mut is_last = false;
        loop {
            // A fetch that began earlier may bring the key, but it does not prove that the key is unknown.
            is_last |= fetched.borrow_and_update().began.is_some_and(|began| began >= asked);
            match self.verify(token) {
                Ok(verified) => return Ok(verified),
                Err(Refusal::Invalid(reason)) => return Err(reason),
                Err(Refusal::NeedsKeys(reason)) if is_last => {
                    let error = fetched.borrow().error.clone();
                    return Err(
                        reason + &error.map(|it| format!("; the last key fetch failed: {it}")).unwrap_or_default()
                    );
                }
                Err(Refusal::NeedsKeys(_)) => {}
            }
            is_last = timeout(wait.saturating_sub(asked.elapsed()), fetched.changed()).await.is_err();
        }
    }

    async fn keep_current(self: Arc<Self>, refresh: Duration, metrics: IssuerMetrics) {
        let mut requests = self.requests.subscribe();
        loop {
            requests.mark_unchanged();
            let began = Instant::now();
            let outcome = fetch(&self.rules).await.map_err(|error| printable(&error));
            metrics.record(outcome.as_ref().ok().map(KeySet::len));
            let interval = if outcome.is_ok() { refresh } else { refresh.min(RETRY_INTERVAL) };
            self.store(began, outcome);
            let requested = async {
                sleep_until(began + MIN_FETCH_INTERVAL).await;
                _ = requests.changed().await;
            };
            _ = timeout(interval, requested).await;
        }
    }

    /// Stores the outcome of a fetch, and logs it if the key count or the error has changed.
    fn store(&self, began: Instant, outcome: Result<KeySet, String>) {
        let issuer = &self.rules;
        let (known, previous_error) = {
            let fetched = self.fetched.borrow();
            (fetched.keys.as_deref().map(KeySet::len), fetched.error.clone())
        };
        match outcome.as_ref().map(KeySet::len) {
            Ok(count) if known == Some(count) && previous_error.is_none() => {}
            Ok(0) => tracing::warn!("{issuer} has no usable signing key, so its tokens are refused"),
            Ok(count) => tracing::info!(count, "fetched the token keys of {issuer}"),
            Err(error) if previous_error.as_ref() == Some(error) => {}
            Err(error) => {
                let effect = if known.is_some() { "keeping the previous keys" } else { "its tokens are refused" };
                tracing::warn!("cannot fetch the token keys of {issuer}; {effect}: {error}");
            }
        }
        self.fetched.send_modify(|fetched| {
            fetched.began = Some(began);
            match outcome {
                Ok(keys) => (fetched.keys, fetched.error) = (Some(Arc::new(keys)), None),
                Err(error) => fetched.error = Some(error),
            }
        });
    }
}
