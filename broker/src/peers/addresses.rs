//! The IP addresses of the other replicas, so that replication does not depend on DNS. They come from the Lease, the
//! operator and connecting backups. Any may be stale, so [`Dialer`](super::Dialer) checks the peer's identity.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::watch;
use understudy_election::{Lease, MAX_MEMBERS, Stored, Version};
use understudy_lease::{LeaseError, LeaseStore, SwapError};
use understudy_record::ReplicaName;

#[derive(Clone)]
pub(crate) struct AddressBook {
    name: ReplicaName,
    /// This replica's own address, if it knows its IP address.
    own: Option<SocketAddr>,
    entries: watch::Sender<BTreeMap<ReplicaName, Entry>>,
}

/// The two sources are stored separately, because it is unknown which is newer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Entry {
    /// From the replica itself or from the operator.
    reported: Option<SocketAddr>,
    in_lease: Option<SocketAddr>,
}

impl AddressBook {
    pub(crate) fn new(name: ReplicaName, own: Option<SocketAddr>) -> Self {
        Self { name, own, entries: watch::Sender::new(BTreeMap::new()) }
    }

    pub(super) fn own(&self) -> Option<SocketAddr> {
        self.own
    }

    /// The known addresses of a replica, the more reliable one first.
    pub(super) fn of(&self, name: &ReplicaName) -> Vec<SocketAddr> {
        let entry = self.entries.borrow().get(name).copied().unwrap_or_default();
        entry.reported.into_iter().chain(entry.in_lease).collect()
    }

    /// The best known IP address of a replica, which may be this one.
    pub(crate) fn ip_of(&self, name: &ReplicaName) -> Option<IpAddr> {
        self.best(name).map(|address| address.ip())
    }

    fn best(&self, name: &ReplicaName) -> Option<SocketAddr> {
        if *name == self.name { self.own } else { self.of(name).first().copied() }
    }

    /// Completes at the first change after this call.
    pub(super) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut entries = self.entries.subscribe();
        async move { _ = entries.changed().await }
    }

    /// Records an address that a replica or the operator has sent. Anything but an IP address with a port is ignored.
    pub(crate) fn report(&self, name: &ReplicaName, address: &str) {
        if let Ok(address) = address.parse() {
            self.update(name, |entry| entry.reported = Some(address));
        }
    }

    /// Wraps a Lease store so that reads fill this book and writes publish it.
    pub(crate) fn attach(&self, store: impl LeaseStore + 'static) -> Arc<dyn LeaseStore> {
        Arc::new(LeaseWithAddresses { store, book: self.clone() })
    }

    fn update(&self, name: &ReplicaName, change: impl FnOnce(&mut Entry)) {
        self.entries.send_if_modified(|entries| {
            if entries.len() >= MAX_MEMBERS && !entries.contains_key(name) {
                return false;
            }
            let entry = entries.entry(name.clone()).or_default();
            let before = *entry;
            change(entry);
            *entry != before
        });
    }

    fn learn(&self, stored: &Result<Stored, LeaseError>) {
        let Ok(Stored::Held(lease, _)) = stored else { return };
        for (name, address) in lease.addresses() {
            self.update(name, |entry| entry.in_lease = Some(*address));
        }
    }

    fn of_members(&self, lease: &Lease) -> BTreeMap<ReplicaName, SocketAddr> {
        lease.in_sync().iter().filter_map(|member| Some((member.name.clone(), self.best(&member.name)?))).collect()
    }
}

struct LeaseWithAddresses<S> {
    store: S,
    book: AddressBook,
}

#[tonic::async_trait]
impl<S: LeaseStore> LeaseStore for LeaseWithAddresses<S> {
    async fn read(&self) -> Result<Stored, LeaseError> {
        let stored = self.store.read().await;
        self.book.learn(&stored);
        stored
    }

    async fn create(&self) -> Result<Version, SwapError> {
        self.store.create().await
    }

    async fn swap(&self, expected: &Version, lease: &Lease) -> Result<Version, SwapError> {
        let lease = lease.clone().with_addresses(self.book.of_members(lease));
        self.store.swap(expected, &lease).await
    }

    fn watch(&self) -> BoxStream<'static, Result<Stored, LeaseError>> {
        let book = self.book.clone();
        self.store.watch().inspect(move |stored| book.learn(stored)).boxed()
    }
}
