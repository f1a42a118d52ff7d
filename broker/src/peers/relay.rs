//! A backup's end of a proxied client. The client's bytes travel to the primary over mutual TLS, so the primary can
//! trust the client address that the backup reports.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::MaybeDone;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use understudy_net::memory::{Direction, Share, Tenant};
use understudy_net::socket::part;
use understudy_node::ClientRoute;
use understudy_proto as wire;
use understudy_proto::tunnels_client::TunnelsClient;
use understudy_record::ReplicaName;
use understudy_sockets::SocketAccount;

use super::relay_pool::{RelayPool, RelaySlot};
use super::tls::RELAY_WINDOW_BYTES;
use crate::tunnel::{MIN_WINDOW_BYTES, SEGMENT_BYTES, Tunnel};

/// The window for a client's output holds this many times what last arrived.
const WINDOW_FACTOR: usize = 16;

/// How long the primary may take to read a disconnected client's remaining data.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The primary to which a client is proxied, and the timeouts.
pub(crate) struct RelayRoute<'a> {
    pub(crate) pool: &'a RelayPool,
    pub(crate) name: ReplicaName,
    pub(crate) address: String,
    pub(crate) door: watch::Receiver<ClientRoute>,
    /// The time by which the primary must accept the client.
    pub(crate) deadline: Instant,
    /// How long a replaced primary has to close the client itself. One that is frozen or partitioned never does.
    pub(crate) grace: Duration,
    /// Shared by all relays. A client without room gets a small window, which is slower but stops nobody.
    pub(crate) memory: Arc<Tenant>,
    /// How long a client may take to read the rest once the primary has closed it.
    pub(crate) send_timeout: Duration,
}

/// Copies bytes between a client and the primary, until either side closes or the primary is replaced. `first`
/// identifies the client. `opened` is called once the primary has accepted it.
///
/// # Errors
/// If the primary does not accept the client. The error returns the unread connection and the reason.
pub(crate) async fn relay<S: AsyncRead + AsyncWrite + Send + Unpin>(
    client: S,
    route: RelayRoute<'_>,
    first: wire::RelayBytes,
    opened: impl FnOnce(),
) -> Result<(), (S, String)> {
    let (id, address): (u64, Option<SocketAddr>) = (rand::random_range(1..u64::MAX), first.client.parse().ok());
    let (slot, tunnel, answer) = match Box::pin(route.open(wire::RelayBytes { id, ..first })).await {
        Ok(stream) => stream,
        Err(reason) => return Err((client, reason)),
    };
    opened();
    let answer = answer.inspect_ok(move |segment| {
        if let Some(address) = address.filter(|_| !segment.virtual_host.is_empty()) {
            SocketAccount::of_process().assign(address, &segment.virtual_host);
        }
    });
    let connection: Arc<RelaySlot> = slot.clone();
    let (mut answer, handle) = (answer.inspect_err(move |_| connection.retire()).fuse(), tunnel.handle());
    let mut call = Box::pin(MaybeDone::Future(async move {
        handle.receive(&mut answer).await;
        // Dropping the answer before its end would cancel the call, and with it the input that is not sent yet.
        while matches!(answer.next().await, Some(Ok(_))) {}
    }));
    let (mut reading, mut writing) = tokio::io::split(client);
    let is_closed = async {
        call.as_mut().await;
        tokio::time::sleep(route.send_timeout).await;
    };
    tokio::select! {
        biased;
        () = is_closed => {}
        _ = copy_output(&tunnel, &mut writing, Share::new(route.memory.clone(), Direction::ToClient)) => {}
        _ = poll_fn(|context| poll_copy_input(context, &mut reading, &tunnel)) => {}
        () = route.is_over() => {
            slot.retire();
            let name = &route.name;
            tracing::info!("closing a proxied client connection: {name} is no longer the primary and does not respond");
        }
    }
    drop(tunnel);
    tokio::spawn(tokio::time::timeout(DRAIN_TIMEOUT, call));
    part(&mut reading, &mut writing).await;
    Ok(())
}

/// Reads no more than the primary has given credit for, so the rest stays in the client's socket.
fn poll_copy_input(
    context: &mut Context<'_>,
    client: &mut (impl AsyncRead + Unpin),
    tunnel: &Tunnel,
) -> Poll<io::Result<()>> {
    let mut space = [MaybeUninit::uninit(); SEGMENT_BYTES / 2];
    loop {
        // After the primary's close the input is discarded, so that a client that is stuck in a write gets to read the reason.
        let room: Option<usize> = ready!(tunnel.poll_room(context)).ok();
        let length: usize = room.unwrap_or(usize::MAX).min(space.len());
        let mut read = ReadBuf::uninit(&mut space[..length]);
        ready!(Pin::new(&mut *client).poll_read(context, &mut read))?;
        match read.filled() {
            [] => return Poll::Ready(Ok(())),
            data if room.is_some() => _ = tunnel.send(&[IoSlice::new(data)]),
            _ => {}
        }
    }
}

/// A window is reserved before it is offered, because the client may stop reading at any time.
async fn copy_output(tunnel: &Tunnel, client: &mut (impl AsyncWrite + Unpin), mut share: Share) -> io::Result<()> {
    loop {
        let data = poll_fn(|context| tunnel.poll_take(context, usize::MAX)).await?;
        if data.is_empty() {
            return Ok(());
        }
        // TLS buffers the data until it is flushed.
        client.write_all(&data).await?;
        client.flush().await?;
        let wanted: usize = (data.len() * WINDOW_FACTOR).clamp(MIN_WINDOW_BYTES, RELAY_WINDOW_BYTES as usize);
        let has_room: bool = share.try_reserve((wanted.max(tunnel.window_bytes()) - MIN_WINDOW_BYTES) * 3 / 2);
        tunnel.offer(if has_room { wanted } else { MIN_WINDOW_BYTES });
    }
}

impl RelayRoute<'_> {
    async fn open(&self, first: wire::RelayBytes) -> Result<Opened, String> {
        let mut route = self.door.clone();
        tokio::select! {
            opened = open(self.pool, &self.name, &self.address, first) => opened,
            () = tokio::time::sleep_until(self.deadline) => Err("it does not respond".to_owned()),
            Ok(_) = route.wait_for(|it| self.leads_elsewhere(it)) => Err("it is no longer the primary".to_owned()),
        }
    }

    /// Completes once `grace` has passed since another replica became the primary.
    async fn is_over(&self) {
        let mut route = self.door.clone();
        while route.wait_for(|route| self.leads_elsewhere(route)).await.is_ok() {
            // Only a return of the same primary cancels the timeout. A period without a known primary does not.
            let back = route.wait_for(|route| *route != ClientRoute::Closed && !self.leads_elsewhere(route));
            match tokio::time::timeout(self.grace, back).await.map(|back| back.is_ok()) {
                Err(_) => return,
                Ok(true) => {}
                Ok(false) => break,
            }
        }
        std::future::pending().await // the broker is shutting down
    }

    fn leads_elsewhere(&self, route: &ClientRoute) -> bool {
        match route {
            ClientRoute::Here => true,
            ClientRoute::At { name, .. } | ClientRoute::Elsewhere(name) => *name != self.name,
            ClientRoute::Closed => false,
        }
    }
}

type Opened = (Arc<RelaySlot>, Tunnel, BoxStream<'static, Result<wire::TunnelSegment, Status>>);

/// Has no timeout of its own. After a failover thousands of clients arrive at once, and an abandoned attempt would
/// start again behind all the others.
async fn open(pool: &RelayPool, name: &ReplicaName, address: &str, first: wire::RelayBytes) -> Result<Opened, String> {
    let slot = Arc::new(pool.slot(name, address).await?);
    let (tunnel, segments) = Tunnel::new();
    let first = wire::TunnelSegment { client: Some(first), ..wire::TunnelSegment::default() };
    // The request holds the slot: a blocked client's data occupies the connection's window even after it has gone.
    let held: Arc<RelaySlot> = slot.clone();
    let request = tokio_stream::once(first).chain(segments.map(move |segment| {
        let _held = &held;
        segment
    }));
    let answer = TunnelsClient::new(slot.channel()).tunnel(request).await;
    let answer = answer.inspect_err(|_| slot.retire()).map_err(|status| status.message().to_owned())?;
    Ok((slot, tunnel, answer.into_inner().boxed()))
}
