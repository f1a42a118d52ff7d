//! Finds one replica of another cluster, by trying all of its addresses at the same time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tonic::Status;
use tonic::transport::Channel;
use understudy_lease::with_causes;

use super::{Lookups, Tls};

pub(crate) struct Locator<'a> {
    /// `HOST:PORT` entries. A name may resolve to several replicas.
    pub(crate) addresses: &'a [String],
    pub(crate) tls: &'a Tls,
    pub(crate) lookups: &'a Lookups,
    /// The timeout for a lookup, a connection, its handshake and the probe together.
    pub(crate) timeout: Duration,
    /// A hint that is appended to certificate errors.
    pub(crate) ca_rule: &'static str,
}

impl Locator<'_> {
    /// Returns the result of the first `probe` that succeeds, and that replica's address.
    ///
    /// # Errors
    /// If there is none, with the reason for each address.
    pub(crate) async fn find<T, F: Future<Output = Result<T, Status>>>(
        &self,
        probe: impl Fn(Channel) -> F,
    ) -> Result<(T, SocketAddr), String> {
        let probe = &probe;
        first_success(self.addresses.iter().map(|host| async move {
            let attempt = async {
                let resolved = self.lookups.resolve(host).await?;
                first_success(resolved.into_iter().map(|address| self.probe(address, probe))).await
            };
            let outcome = tokio::time::timeout(self.timeout, attempt).await;
            let outcome = outcome.unwrap_or_else(|_| Err(format!("no response within {} s", self.timeout.as_secs())));
            outcome.map_err(|reason| format!("{host}: {reason}"))
        }))
        .await
    }

    async fn probe<T, F: Future<Output = Result<T, Status>>>(
        &self,
        address: SocketAddr,
        probe: &impl Fn(Channel) -> F,
    ) -> Result<(T, SocketAddr), String> {
        let channel = self.tls.connect(address).await.map_err(|error| self.explain(with_causes(&error)))?;
        match probe(channel).await {
            Ok(found) => Ok((found, address)),
            Err(status) if status.code() == tonic::Code::FailedPrecondition => Err(status.message().to_owned()),
            Err(status) => Err(self.explain(with_causes(&status))),
        }
    }

    fn explain(&self, error: String) -> String {
        if error.to_lowercase().contains("certificate") { format!("{error} ({})", self.ca_rule) } else { error }
    }
}

/// The errors are sorted, so that an unchanged problem has an unchanged text.
async fn first_success<T>(
    attempts: impl Iterator<Item = impl Future<Output = Result<T, String>>>,
) -> Result<T, String> {
    let (mut attempts, mut errors) = (attempts.collect::<FuturesUnordered<_>>(), BTreeSet::new());
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(found) => return Ok(found),
            Err(error) => _ = errors.insert(error),
        }
    }
    Err(Vec::from_iter(errors).join("; "))
}
