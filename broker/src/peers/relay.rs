//! A backup's end of a proxied client. The client's bytes travel to the primary over mutual TLS, so the primary can
//! trust the client address that the backup reports.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use understudy_net::memory::{Direction, Share, Tenant};
use understudy_net::read_buffer::ReadBuffer;
use understudy_net::socket::sleep_until;
use understudy_node::ClientRoute;
use understudy_proto as wire;
use understudy_proto::relays_client::RelaysClient;
use understudy_proto::replica_client::ReplicaClient;
use understudy_record::ReplicaName;

use super::MAX_MESSAGE_BYTES;
use super::relay_pool::{RelayPool, RelaySlot};
use understudy_net::socket::part;

/// Messages in flight in each direction. A full channel applies backpressure to the sender's socket.
pub(super) const PIECES_IN_FLIGHT: usize = 2;

/// What either broker holds for one direction of a relay whose receiver does not read: the HTTP/2 window with the buffers
/// that it keeps alive, or the messages that wait for it.
pub(crate) const RELAY_BUFFER_BYTES: usize = 320 << 10;

/// How long the primary may take to read a disconnected client's remaining data, and then to answer `EndRelay`.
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
    /// Shared by all relays, because a backup does not know its clients' virtual hosts.
    pub(crate) memory: Arc<Tenant>,
    /// How long a client may read nothing while there is no room for its buffers.
    pub(crate) unread_timeout: Duration,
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
    let id = rand::random_range(1..u64::MAX);
    let (slot, sender, mut answer, drained) = match Box::pin(route.open(wire::RelayBytes { id, ..first })).await {
        Ok(stream) => stream,
        Err(reason) => return Err((client, reason)),
    };
    opened();
    let (mut reading, mut writing) = tokio::io::split(client);
    let upward = async {
        let mut buffer = ReadBuffer::default();
        let mut share = Share::new(route.memory.clone(), Direction::ToBroker);
        loop {
            // Without room the client is read in small pieces, which is slower but stops nobody.
            if !share.try_reserve(buffer.shrinks_at().map_or(0, |_| RELAY_BUFFER_BYTES)) {
                buffer = ReadBuffer::default();
            }
            let shrinks_at = buffer.shrinks_at();
            tokio::select! {
                read = buffer.read(&mut reading, 0) => {
                    if !matches!(read, Ok(1..)) || sender.send(buffer.bytes().split().freeze()).await.is_err() {
                        return;
                    }
                }
                () = sleep_until(shrinks_at) => {
                    buffer.shrink(std::time::Instant::now());
                }
            }
        }
    };
    let downward = async {
        while let Ok(Some(piece)) = answer.message().await.inspect_err(|_| slot.retire()) {
            if !route.write(&mut writing, &piece.data).await {
                return;
            }
        }
    };
    tokio::select! {
        () = upward => {}
        () = downward => {}
        () = route.is_over() => {
            slot.retire();
            let name = &route.name;
            tracing::info!("closing a proxied client connection: {name} is no longer the primary and does not respond");
        }
    }
    drop(sender);
    tokio::spawn(end_unless_drained(slot, id, drained, answer));
    part(&mut reading, &mut writing).await;
    Ok(())
}

/// Ends the call of a disconnected client whose data the primary does not read. Otherwise a blocked publisher would
/// keep its connection and deliveries until publishers are unblocked. A 0.1.0 primary does not support the request.
async fn end_unless_drained(
    slot: Arc<RelaySlot>,
    id: u64,
    drained: oneshot::Receiver<()>,
    mut answer: Streaming<wire::RelayBytes>,
) {
    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        let end = async {
            let ended = RelaysClient::new(slot.channel()).end_relay(wire::EndRelayRequest { id }).await;
            // Keep reading: the primary cannot finish its response without flow-control credit.
            while ended.is_ok() && matches!(answer.message().await, Ok(Some(_))) {}
        };
        _ = tokio::time::timeout(DRAIN_TIMEOUT, Box::pin(end)).await;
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

    /// Returns whether the client has taken the data. The stream's window fills while it does not, which needs room.
    async fn write(&self, client: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> bool {
        // TLS buffers the data until it is flushed.
        let mut write = pin!(async { client.write_all(data).await.is_ok() && client.flush().await.is_ok() });
        if let Some(is_written) = write.as_mut().now_or_never() {
            return is_written;
        }
        let mut share = Share::new(self.memory.clone(), Direction::ToClient);
        if share.try_reserve(RELAY_BUFFER_BYTES) {
            return write.await;
        }
        let timeout = self.unread_timeout;
        Box::pin(tokio::time::timeout(timeout, write)).await.unwrap_or_else(|_| {
            tracing::warn!(
                "closing a proxied client connection: the client has not read its data for {timeout:?}, and the client \
                 memory is full; set a prefetch limit or raise the broker's memory limit"
            );
            false
        })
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

/// The last element completes once all of the client's bytes have been sent, or the call has ended.
type Opened = (Arc<RelaySlot>, mpsc::Sender<Bytes>, Streaming<wire::RelayBytes>, oneshot::Receiver<()>);

/// Has no timeout of its own. After a failover thousands of clients arrive at once, and an abandoned attempt would
/// start again behind all the others.
async fn open(pool: &RelayPool, name: &ReplicaName, address: &str, first: wire::RelayBytes) -> Result<Opened, String> {
    let slot = Arc::new(pool.slot(name, address).await?);
    let mut replica = ReplicaClient::new(slot.channel()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let (sender, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
    // The request holds the slot: a blocked client's data occupies the connection's window even after it has gone.
    let (sending, drained) = oneshot::channel::<()>();
    let held = (slot.clone(), sending);
    let pieces = ReceiverStream::new(pieces).map(move |data| {
        let _held = &held;
        wire::RelayBytes { data, ..wire::RelayBytes::default() }
    });
    let answer = replica.relay(tokio_stream::once(first).chain(pieces)).await.inspect_err(|_| slot.retire());
    Ok((slot, sender, answer.map_err(|status| status.message().to_owned())?.into_inner(), drained))
}
