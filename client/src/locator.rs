//! Finds the primary of a cluster and follows it through failovers.
//!
//! A background task resolves the configured addresses and the hosts that brokers announce, and keeps one watch
//! ([`understudy_protocol::discovery`]) open to each IP address. Every broker reports a new primary as soon as it knows it, so a
//! frozen primary delays nothing. This module opens sockets but does not speak AMQP.

mod backoff;
mod other_sets;
mod resolver;
mod supervisor;
#[cfg(test)]
mod tests;
mod view;
mod watcher;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;
use understudy_protocol::FieldTable;

use self::other_sets::OtherSets;
use self::supervisor::{Outputs, Supervisor};
use self::view::Route;
use crate::transport::{Stream, Tls};

/// For the TCP and TLS handshakes together. It allows for two lost SYN packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Handshakes in progress at once. A broker shortens its TLS timeout above 1024, and has other clients too.
const MAX_CONNECTING: usize = 256;

/// How long a failed attempt waits for news of another primary before it returns its error.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// Where a [`Locator`] starts looking.
#[derive(Clone, Debug, Default)]
pub struct LocatorConfig {
    /// `HOST:PORT` of brokers or load balancers of one cluster. A name may resolve to many brokers. Of several sets of a
    /// group, the locator follows the first that answers.
    pub addresses: Vec<String>,
    /// `None` for unencrypted connections.
    pub tls: Option<Tls>,
}

/// The primary of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Primary {
    /// Grows with every change of primary. It starts again when a cluster is recreated.
    pub epoch: u64,
    /// The replica's name.
    pub name: String,
    /// The primary's address or, while that is unreachable, the address of a broker that reports it.
    pub address: SocketAddr,
}

/// Tracks the primary of one cluster. Clones share one set of watches, which ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Locator(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    tls: Option<Tls>,
    outputs: Outputs,
    connecting: Semaphore,
    /// Selects among equally good addresses in turn.
    attempts: AtomicUsize,
    _task: AbortOnDropHandle<()>,
}

impl Locator {
    /// Starts looking for the primary. Addresses that do not work are logged and retried; see [`Self::problem`].
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn start(config: LocatorConfig) -> Self {
        Self::start_with(config, resolver::system())
    }

    fn start_with(config: LocatorConfig, lookup: resolver::Lookup) -> Self {
        let (tls, outputs) = (config.tls.clone(), Outputs::default());
        let task = AbortOnDropHandle::new(tokio::spawn(Supervisor::new(config, lookup, outputs.clone()).run()));
        let connecting = Semaphore::new(MAX_CONNECTING);
        Self(Arc::new(Inner { tls, outputs, connecting, attempts: AtomicUsize::new(0), _task: task }))
    }

    /// The primary of the highest epoch that any broker reports. It is `None` during an election, while no broker is
    /// reachable, and if no broker supports the watch protocol.
    pub fn primary(&self) -> watch::Receiver<Option<Primary>> {
        self.0.outputs.primary.subscribe()
    }

    pub(crate) fn other_sets(&self) -> OtherSets {
        self.0.outputs.other_sets.borrow().clone()
    }

    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.0.tls.as_ref()
    }

    /// Whether another clone exists.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(crate) fn has_primary(&self) -> bool {
        self.0.outputs.primary.borrow().is_some()
    }

    /// The primary's epoch, or 0 while there is none.
    pub(crate) fn epoch(&self) -> u64 {
        self.0.outputs.primary.borrow().as_ref().map_or(0, |primary| primary.epoch)
    }

    /// The last known server properties of the primary or, if it is not directly reachable, of another broker.
    pub fn server_properties(&self) -> Option<FieldTable> {
        self.0.outputs.server_properties.borrow().clone()
    }

    /// Whether the primary of `epoch` has itself reported this capability.
    pub(crate) fn primary_supports(&self, epoch: u64, capability: &str) -> bool {
        let supports = |properties: &FieldTable| {
            let is_primary = properties.get("role")?.as_str()? == "primary"
                && u64::try_from(properties.get("epoch")?.as_int()?) == Ok(epoch);
            Some(is_primary && properties.has_capability(capability))
        };
        self.0.outputs.server_properties.borrow().as_ref().and_then(supports) == Some(true)
    }

    /// Why [`Self::connect`] is waiting, with the state of each address, for an error message. `None` if it would not wait.
    pub fn problem(&self) -> Option<String> {
        self.0.outputs.problem.borrow().clone()
    }

    /// Makes one attempt to reach the primary, and returns the stream with the primary's epoch. The epoch is 0 if no broker
    /// supports the watch protocol.
    ///
    /// It waits without a time limit while no primary is known, and starts again if the primary changes meanwhile. It is
    /// cancel-safe. The handshake of a frozen broker's kernel succeeds, so keep watching [`Self::primary`] for a higher epoch.
    ///
    /// # Errors
    /// If the connection is refused, the TLS handshake fails, or both take more than 5 seconds.
    pub async fn connect(&self) -> io::Result<(Stream, u64)> {
        let mut routes = self.0.outputs.route.subscribe();
        loop {
            let route = next_route(&mut routes, None).await;
            tokio::select! {
                biased;
                _ = next_route(&mut routes, Some(&route)) => {}
                outcome = self.attempt(&route) => return outcome.map(|stream| (stream, route.epoch)),
            }
        }
    }

    async fn attempt(&self, route: &Route) -> io::Result<Stream> {
        let turn = self.0.connecting.acquire().await.map_err(io::Error::other)?;
        let address = route.address(self.0.attempts.fetch_add(1, Ordering::Relaxed));
        let error = match open(address, self.0.tls.as_ref()).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        drop(turn);
        tokio::time::sleep(FAILURE_PAUSE).await;
        Err(io::Error::new(error.kind(), format!("cannot connect to {address}: {error}")))
    }
}

/// Waits until there is a route, and it differs from `known`.
async fn next_route(routes: &mut watch::Receiver<Option<Route>>, known: Option<&Route>) -> Route {
    let found = routes.wait_for(|route| route.is_some() && route.as_ref() != known).await;
    found.ok().and_then(|route| route.clone()).expect("the locator holds the sender")
}

async fn open(address: SocketAddr, tls: Option<&Tls>) -> io::Result<Stream> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {CONNECT_TIMEOUT:?}"));
    tokio::time::timeout(CONNECT_TIMEOUT, Stream::connect(address, tls)).await.map_err(timed_out)?
}
