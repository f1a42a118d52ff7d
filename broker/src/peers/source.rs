//! Finds the primary, or a backup, of a standby's source cluster, by trying all of its addresses at the same time.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tonic::Status;
use tonic::transport::Channel;
use understudy_journal::StandbyFilter;
use understudy_lease::with_causes;
use understudy_proto as wire;
use understudy_proto::observation_client::ObservationClient;

use super::Tls;
use super::dial::Lookups;

/// For a lookup, a connection, its handshake and one call over a wide area network.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Source {
    /// `HOST:PORT` entries. A name may resolve to several replicas.
    addresses: Vec<String>,
    /// Set for a standby of chosen queues.
    filter: Option<StandbyFilter>,
    tls: Tls,
    lookups: Lookups,
}

impl Source {
    pub(crate) fn new(addresses: Vec<String>, filter: Option<StandbyFilter>, tls: Tls) -> Self {
        Self { addresses, filter, tls, lookups: Lookups::default() }
    }

    pub(super) fn filter(&self) -> Option<&StandbyFilter> {
        self.filter.as_ref()
    }

    pub(super) fn tls(&self) -> &Tls {
        &self.tls
    }

    /// # Errors
    /// If no address leads to a primary, with the reason for each.
    pub(super) async fn connect(&self) -> Result<(Channel, SocketAddr), String> {
        self.find(|channel| async move { ObservationClient::new(channel).probe(wire::ProbeRequest {}).await.map(drop) })
            .await
    }

    /// Connects to the first replica on which the call `probe` succeeds.
    ///
    /// # Errors
    /// If there is none, with the reason for each address.
    pub(super) async fn find<F: Future<Output = Result<(), Status>>>(
        &self,
        probe: impl Fn(Channel) -> F,
    ) -> Result<(Channel, SocketAddr), String> {
        let probe = &probe;
        first_success(self.addresses.iter().map(|host| async move {
            let attempt = async {
                let resolved = self.lookups.resolve(host).await?;
                first_success(resolved.into_iter().map(|address| self.probe(address, probe))).await
            };
            let outcome = tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await;
            let outcome =
                outcome.unwrap_or_else(|_| Err(format!("no response within {} s", ATTEMPT_TIMEOUT.as_secs())));
            outcome.map_err(|reason| format!("{host}: {reason}"))
        }))
        .await
    }

    async fn probe<F: Future<Output = Result<(), Status>>>(
        &self,
        address: SocketAddr,
        probe: &impl Fn(Channel) -> F,
    ) -> Result<(Channel, SocketAddr), String> {
        let channel = self.tls.connect(address).await.map_err(|error| explain(with_causes(&error)))?;
        match probe(channel.clone()).await {
            Ok(()) => Ok((channel, address)),
            Err(status) if status.code() == tonic::Code::FailedPrecondition => Err(status.message().to_owned()),
            Err(status) => Err(explain(with_causes(&status))),
        }
    }
}

fn explain(mut error: String) -> String {
    if error.to_lowercase().contains("certificate") {
        error.push_str(
            " (the certificates in --source-tls-dir and the source's --standby-tls-dir must have the same CA)",
        );
    }
    error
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
