//! Connects to another replica. Its known IP addresses and its configured address are tried concurrently, and the first
//! connection on which it identifies itself is used. A stale address or slow DNS therefore causes no delay.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tonic::transport::Channel;
use understudy_lease::with_causes;
use understudy_proto as wire;
use understudy_proto::control_client::ControlClient;
use understudy_record::ReplicaName;

use super::tls::DialedStream;
use super::{AddressBook, Tls};

/// How soon IP addresses that failed are tried again while DNS has not answered.
const RETRY: Duration = Duration::from_millis(200);

type Lookup = Shared<BoxFuture<'static, Result<Vec<SocketAddr>, String>>>;

#[derive(Clone)]
pub(crate) struct Dialer {
    cluster: String,
    /// Empty outside Kubernetes.
    namespace: String,
    tls: Tls,
    book: AddressBook,
    lookups: Lookups,
}

/// A connection whose peer has identified itself as the requested replica.
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    pub(crate) address: SocketAddr,
    /// The status with which it identified itself.
    pub(crate) status: wire::Status,
}

/// What carries a replication stream.
pub(super) enum Transport {
    Packets(Box<DialedStream>),
    Grpc(Channel),
}

impl Dialer {
    pub(crate) fn new(cluster: String, namespace: String, tls: Tls, book: AddressBook) -> Self {
        Self { cluster, namespace, tls, book, lookups: Lookups::default() }
    }

    pub(super) fn for_relays(self) -> Self {
        Self { tls: self.tls.for_relays(), ..self }
    }

    pub(super) fn tls(&self) -> &Tls {
        &self.tls
    }

    pub(super) fn own_address(&self) -> Option<SocketAddr> {
        self.book.own()
    }

    /// `configured` is the replica's `host:port` from the flags. The caller sets the timeout.
    ///
    /// # Errors
    /// Once every address has failed, with the reason for each.
    pub(crate) async fn connect(&self, name: &ReplicaName, configured: &str) -> Result<Connection, String> {
        self.race(name, configured, self.lookups.resolve(configured), |address| self.attempt(name, address)).await
    }

    /// Like [`Self::connect`], for a backup's replication stream.
    pub(super) async fn connect_stream(
        &self,
        name: &ReplicaName,
        configured: &str,
    ) -> Result<(Transport, SocketAddr), String> {
        self.race(name, configured, self.lookups.resolve(configured), |address| self.attempt_stream(name, address))
            .await
    }

    /// Like [`Self::connect`], for a request that names the replica itself.
    pub(super) async fn call<T, F: Future<Output = Result<T, String>>>(
        &self,
        name: &ReplicaName,
        configured: &str,
        request: impl Fn(Channel) -> F,
    ) -> Result<T, String> {
        let request = &request;
        let attempt =
            |address| async move { request(self.tls.connect(address).await.map_err(|error| describe(&error))?).await };
        self.race(name, configured, self.lookups.resolve(configured), attempt).await
    }

    async fn race<T, A: Future<Output = Result<T, String>>>(
        &self,
        name: &ReplicaName,
        configured: &str,
        lookup: impl Future<Output = Result<Vec<SocketAddr>, String>>,
        attempt: impl Fn(SocketAddr) -> A,
    ) -> Result<T, String> {
        let mut lookup = pin!(lookup);
        let mut resolved: Option<Vec<SocketAddr>> = None;
        let mut attempts = FuturesUnordered::new();
        let (mut tried, mut failures) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let changed = self.book.changed();
            for address in self.book.of(name).into_iter().chain(resolved.iter().flatten().copied()) {
                if tried.insert(address) {
                    attempts.push(attempt(address).map(move |outcome| (address, outcome)));
                }
            }
            if resolved.is_some() && attempts.is_empty() {
                return Err(Vec::from_iter(failures).join("; "));
            }
            let is_idle = attempts.is_empty();
            tokio::select! {
                Some((address, outcome)) = attempts.next() => match outcome {
                    Ok(connection) => return Ok(connection),
                    Err(reason) if address.to_string() == configured => _ = failures.insert(reason),
                    Err(reason) => _ = failures.insert(format!("{address}: {reason}")),
                },
                found = &mut lookup, if resolved.is_none() => {
                    failures.extend(found.as_ref().err().cloned());
                    resolved = Some(found.unwrap_or_default());
                }
                () = changed => {}
                () = tokio::time::sleep(RETRY), if is_idle => tried.clear(),
            }
        }
    }

    async fn attempt(&self, name: &ReplicaName, address: SocketAddr) -> Result<Connection, String> {
        let channel = self.tls.connect(address).await.map_err(|error| describe(&error))?;
        let refused = |status: tonic::Status| status.message().to_owned();
        let mut control = ControlClient::new(channel.clone());
        let mut statuses = control.watch(wire::WatchRequest { interval_ms: 0 }).await.map_err(refused)?.into_inner();
        let status = statuses.message().await.map_err(refused)?.ok_or("the broker sent no status")?;
        check_identity(&status, &self.cluster, &self.namespace, name)?;
        Ok(Connection { channel, address, status })
    }

    async fn attempt_stream(&self, name: &ReplicaName, address: SocketAddr) -> Result<(Transport, SocketAddr), String> {
        let stream = self.tls.connect_packets(address).await.map_err(|error| describe(&error))?;
        let mut stream = stream.ok_or("the broker is fenced, or its release does not support this cluster")?;
        let status = stream.receive_control().await.map_err(|error| describe(&error))?;
        check_identity(&status, &self.cluster, &self.namespace, name)?;
        Ok((Transport::Packets(Box::new(stream)), address))
    }
}

/// A certificate proves only that the cluster's CA signed it. That is true for every replica, and for a copy of the
/// cluster in another namespace.
fn check_identity(status: &wire::Status, cluster: &str, namespace: &str, name: &ReplicaName) -> Result<(), String> {
    let found = status.identity.as_ref().map_or("", |identity| identity.name.as_str());
    if status.cluster != cluster || found != name.as_str() {
        return Err(format!("the address belongs to {found:?} of cluster {:?}", status.cluster));
    }
    if !status.namespace.is_empty() && status.namespace != namespace {
        return Err(format!("the address belongs to a broker in namespace {:?}", status.namespace));
    }
    Ok(())
}

/// Formats a transport error with its causes, because the outermost error is uninformative.
fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = with_causes(error);
    if text.contains("certificate") {
        text.push_str("; the certificates in every replica's --tls-dir must be signed by the same CA");
    }
    text
}

/// DNS lookups in progress, at most one per name. A lookup cannot be cancelled, and occupies a thread of the pool that
/// also reads the log. One lookup per dial would exhaust that pool while DNS does not answer.
#[derive(Clone, Default)]
pub(crate) struct Lookups(Arc<Mutex<BTreeMap<String, Lookup>>>);

impl Lookups {
    pub(super) fn resolve(&self, host: &str) -> Lookup {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let start = || {
            let (lookups, host) = (self.clone(), host.to_owned());
            let task = tokio::spawn(async move {
                let found = tokio::net::lookup_host(host.as_str()).await.map(Vec::from_iter);
                lookups.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&host);
                found.map_err(|error| error.to_string())
            });
            task.map(|joined| joined.unwrap_or_else(|error| Err(error.to_string()))).boxed().shared()
        };
        running.entry(host.to_owned()).or_insert_with(start).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_replica_of_this_cluster_is_accepted() {
        let is_accepted = |cluster: &str, namespace: &str, name: &str| {
            let identity = Some(wire::Identity { name: name.into(), ..Default::default() });
            let status =
                wire::Status { cluster: cluster.into(), namespace: namespace.into(), identity, ..Default::default() };
            check_identity(&status, "orders", "shop", &ReplicaName::new("orders-1")).is_ok()
        };
        assert!(is_accepted("orders", "shop", "orders-1"));
        assert!(is_accepted("orders", "", "orders-1"), "an earlier release reports no namespace");
        assert!(!is_accepted("orders", "shop", "orders-2"));
        assert!(!is_accepted("billing", "shop", "orders-1"));
        assert!(!is_accepted("orders", "shop-copy", "orders-1"));
    }

    #[tokio::test]
    async fn concurrent_dials_share_one_lookup() {
        let lookups = Lookups::default();
        let (first, second) = (lookups.resolve("[::1]:7672"), lookups.resolve("[::1]:7672"));
        assert!(first.ptr_eq(&second));
        assert_eq!(second.await, Ok(vec!["[::1]:7672".parse().unwrap()]));
        assert!(!first.ptr_eq(&lookups.resolve("[::1]:7672")), "a finished lookup is not cached");
    }

    #[tokio::test]
    async fn an_address_is_dialled_and_retried_while_dns_is_silent() {
        let directory = tempfile::tempdir().unwrap();
        understudy_testkit::write_certificates(directory.path());
        let (name, book) = (ReplicaName::new("orders-1"), AddressBook::new(ReplicaName::new("orders-0"), None));
        let dialer = Dialer::new("orders".into(), String::new(), Tls::read(directory.path()).unwrap(), book.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = async {
            book.report(&name, &listener.local_addr().unwrap().to_string());
            for _ in 0..2 {
                drop(listener.accept().await.unwrap());
            }
        };
        tokio::select! {
            biased;
            _ = dialer.race(&name, "silent:7672", std::future::pending(), |at| dialer.attempt(&name, at)) => panic!("the dial gave up"),
            accepted = tokio::time::timeout(Duration::from_secs(60), peer) => accepted.unwrap(),
        }
    }
}
