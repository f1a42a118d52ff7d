//! Learns of a new primary at a remote Understudy cluster. A frozen primary closes no connection, and the end of one that is not
//! read goes unnoticed, so a session there would resume too late.
//!
//! All links and proxies share one [watch](understudy_protocol::discovery) of each address in their URIs.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use futures::future::{BoxFuture, select_all};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use understudy_definitions::links::{Remote, Uri};
use understudy_protocol::discovery::{Announcement, KEEP_ALIVE_INTERVAL, Update, WATCH_HEADER};
use understudy_protocol::{ClientConfig, ClientConnection, FieldTable};

use super::Host;
use super::dial::connect;

/// The address is dialled again after this silence, because a load balancer may then lead to the successor.
const SILENCE_LIMIT: Duration = KEEP_ALIVE_INTERVAL.saturating_add(Duration::from_millis(500));

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A watch outlasts its last user by this time, to guide the next connection.
const LINGER: Duration = Duration::from_secs(30);

/// The host, the port and whether TLS is used.
type Address = (String, u16, bool);

/// Waits for the successor of one connection's primary.
#[derive(Default)]
pub(crate) enum Succession {
    /// The connection is not open yet.
    #[default]
    Unknown,
    Awaited(BoxFuture<'static, ()>),
    Over,
}

impl Succession {
    /// Returns `true` once. Each connection needs its own value.
    pub(crate) fn has_happened(
        &mut self,
        context: &mut Context<'_>,
        host: &Host,
        uris: &[Uri],
        connection: &ClientConnection,
    ) -> bool {
        if matches!(self, Self::Unknown) && connection.is_open() {
            *self =
                Successions::successor(host, uris, connection.server_properties()).map_or(Self::Over, Self::Awaited);
        }
        let Self::Awaited(successor) = self else { return false };
        let has_happened: bool = successor.poll_unpin(context).is_ready();
        if has_happened {
            *self = Self::Over;
        }
        has_happened
    }
}

#[derive(Default)]
pub(crate) struct Successions {
    watches: Mutex<HashMap<Address, watch::Sender<Option<Announcement>>>>,
}

impl Successions {
    /// Completes when the cluster of the broker with these server properties has a later primary. `None` for other brokers, and
    /// for a gateway.
    fn successor(host: &Host, uris: &[Uri], properties: &FieldTable) -> Option<BoxFuture<'static, ()>> {
        let epoch: u64 = properties.get("epoch")?.as_int()?.cast_unsigned();
        let cluster: String = cluster_id(properties)?.to_owned();
        let is_later = move |seen: &Option<Announcement>| {
            let is_own = |it: &Announcement| cluster_id(&it.server_properties) == Some(&cluster);
            seen.as_ref().is_some_and(|it| it.epoch > epoch && it.accepts_clients && is_own(it))
        };
        let wait = |remote: &Remote| {
            let (mut seen, is_later) = (host.successions.subscribe(remote, &host.credentials_dir), is_later.clone());
            async move { _ = seen.wait_for(is_later).await }.boxed()
        };
        let waits: Vec<BoxFuture<'static, ()>> = uris.iter().filter_map(|uri| uri.remote.as_ref()).map(wait).collect();
        (!waits.is_empty()).then(|| select_all(waits).map(drop).boxed())
    }

    /// The position of the URI that leads most directly to the latest primary, if a watch knows one.
    pub(crate) fn best(&self, uris: &[Uri]) -> Option<usize> {
        let watches = self.lock();
        let rank = |(at, uri): (usize, &Uri)| {
            let seen = watches.get(&address(uri.remote.as_ref()?))?.borrow();
            seen.as_ref().filter(|it| it.accepts_clients).map(|it| ((it.epoch, it.is_primary()), at))
        };
        uris.iter().enumerate().filter_map(rank).max().map(|(_, at)| at)
    }

    fn subscribe(
        self: &Arc<Self>,
        remote: &Remote,
        credentials: &Option<PathBuf>,
    ) -> watch::Receiver<Option<Announcement>> {
        let start = || {
            let seen: watch::Sender<Option<Announcement>> = watch::Sender::new(None);
            tokio::spawn(self.clone().keep_watch(remote.clone(), credentials.clone(), seen.clone()));
            seen
        };
        self.lock().entry(address(remote)).or_insert_with(start).subscribe()
    }

    async fn keep_watch(
        self: Arc<Self>,
        remote: Remote,
        credentials: Option<PathBuf>,
        seen: watch::Sender<Option<Announcement>>,
    ) {
        let watching = async {
            loop {
                if let Err(error) = follow(&remote, credentials.as_deref(), &seen).await {
                    tracing::debug!("cannot watch {}:{}: {error:#}", remote.host, remote.port);
                }
                seen.send_replace(None);
                sleep(RETRY_PAUSE).await;
            }
        };
        let unused = async {
            loop {
                seen.closed().await;
                sleep(LINGER).await;
                let mut watches = self.lock();
                if seen.is_closed() {
                    return watches.remove(&address(&remote));
                }
            }
        };
        tokio::select! {
            () = watching => {}
            _ = unused => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Address, watch::Sender<Option<Announcement>>>> {
        self.watches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports the broker's announcements until it closes the socket.
async fn follow(
    remote: &Remote,
    credentials: Option<&Path>,
    seen: &watch::Sender<Option<Announcement>>,
) -> anyhow::Result<()> {
    let mut stream =
        timeout(SILENCE_LIMIT, connect(remote, credentials, &mut ClientConfig::default())).await??.into_stream();
    stream.write_all(&WATCH_HEADER).await?;
    stream.flush().await?;
    let mut buffer: BytesMut = BytesMut::new();
    loop {
        match Update::decode(&mut buffer)? {
            Some(Update::Announcement(announcement)) => _ = seen.send_replace(Some(announcement)),
            Some(Update::KeepAlive) => {}
            None => {
                buffer.reserve(1024);
                if timeout(SILENCE_LIMIT, stream.read_buf(&mut buffer)).await?? == 0 {
                    return Ok(());
                }
            }
        }
    }
}

fn address(remote: &Remote) -> Address {
    (remote.host.clone(), remote.port, remote.tls)
}

fn cluster_id(properties: &FieldTable) -> Option<&str> {
    properties.get("cluster_id")?.as_str()
}
