//! A backup's connections to the primary for proxied clients. Clients share them, so that a reconnect storm takes few
//! TLS handshakes. A connection closes with its last client.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tonic::transport::Channel;
use understudy_record::ReplicaName;

use super::Dialer;
use super::tls::RELAY_STREAMS;

/// New clients keep joining a connection attempt, so an attempt that hangs needs its own timeout.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct RelayPool {
    dialer: Dialer,
    links: Mutex<Vec<Weak<Link>>>,
}

/// A shared connection. Each client holds one reference.
struct Link {
    to: ReplicaName,
    dial: Shared<BoxFuture<'static, Result<Channel, String>>>,
    /// Set once the connection has failed.
    is_retired: AtomicBool,
}

/// One client's share of a connection.
pub(super) struct RelaySlot {
    channel: Channel,
    link: Arc<Link>,
}

impl RelayPool {
    pub(crate) fn new(dialer: Dialer) -> Self {
        Self { dialer: dialer.for_relays(), links: Mutex::default() }
    }

    /// Assigns a client to a connection. The caller sets the timeout.
    pub(super) async fn slot(&self, name: &ReplicaName, address: &str) -> Result<RelaySlot, String> {
        let link: Arc<Link> = self.join(name, address);
        let dialed = link.dial.clone().await;
        link.is_retired.fetch_or(dialed.is_err(), Ordering::Relaxed);
        Ok(RelaySlot { channel: dialed?, link })
    }

    /// Finds a connection with room, or starts one.
    fn join(&self, name: &ReplicaName, address: &str) -> Arc<Link> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        links.retain(|link| link.upgrade().is_some_and(|link| !link.is_retired.load(Ordering::Relaxed)));
        let has_room = |link: &Arc<Link>| link.to == *name && Arc::strong_count(link) <= RELAY_STREAMS as usize;
        if let Some(link) = links.iter().filter_map(Weak::upgrade).find(has_room) {
            return link;
        }
        let (dialer, to, address) = (self.dialer.clone(), name.clone(), address.to_owned());
        let dial = async move {
            let connection = tokio::time::timeout(DIAL_TIMEOUT, dialer.connect(&to, &address)).await;
            Ok(connection.map_err(|_| "it does not respond".to_owned())??.channel)
        };
        let link = Arc::new(Link { to: name.clone(), dial: dial.boxed().shared(), is_retired: false.into() });
        links.push(Arc::downgrade(&link));
        link
    }
}

impl RelaySlot {
    pub(super) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Keeps new clients off this connection. It would reconnect to the same IP address without an identity check.
    pub(super) fn retire(&self) {
        self.link.is_retired.store(true, Ordering::Relaxed);
    }
}
