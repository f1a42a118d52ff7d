//! Any broker is a door: a client that reaches a backup is relayed to the primary over the peers' own connection, so the
//! primary knows that the client's address was given by a replica and not by anyone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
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

/// Pieces on their way in one direction; fullness reaches the sender's socket.
pub(super) const PIECES_IN_FLIGHT: usize = 4;

/// How long the primary may take to read what a departed client has sent, and then to answer the request to end its call.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// To whom a client is relayed, and until when.
pub(crate) struct RelayRoute<'a> {
    pub(crate) pool: &'a RelayPool,
    pub(crate) name: ReplicaName,
    pub(crate) address: String,
    pub(crate) door: watch::Receiver<ClientRoute>,
    /// The primary has taken the client by then.
    pub(crate) deadline: Instant,
    /// What a primary that is one no longer has to say so itself. One that is frozen or cut off does not.
    pub(crate) grace: Duration,
}

/// Passes a client's bytes to the primary and back, until either side ends, or another is the primary. `first` says who the
/// client is.
///
/// `opened` is called once the primary has taken it.
///
/// # Errors
/// Where the primary does not take it: the client's connection, nothing read from it, and why.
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
        loop {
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
            // TLS holds octets back until it is told not to.
            if writing.write_all(&piece.data).await.is_err() || writing.flush().await.is_err() {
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

/// The primary does not read from a blocked publisher, and would keep its connection and its deliveries until publishers are
/// unblocked. A primary of the last release does not know the request.
async fn end_unless_drained(
    slot: Arc<RelaySlot>,
    id: u64,
    drained: oneshot::Receiver<()>,
    mut answer: Streaming<wire::RelayBytes>,
) {
    if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        let end = async {
            let ended = RelaysClient::new(slot.channel()).end_relay(wire::EndRelayRequest { id }).await;
            // The primary cannot finish its response while that waits for flow-control credit.
            while ended.is_ok() && matches!(answer.message().await, Ok(Some(_))) {}
        };
        _ = tokio::time::timeout(DRAIN_TIMEOUT, Box::pin(end)).await;
    }
}

impl RelayRoute<'_> {
    async fn open(&self, first: wire::RelayBytes) -> Result<Opened, String> {
        let mut door = self.door.clone();
        tokio::select! {
            opened = open(self.pool, &self.name, &self.address, first) => opened,
            () = tokio::time::sleep_until(self.deadline) => Err("it does not respond".to_owned()),
            Ok(_) = door.wait_for(|door| self.leads_elsewhere(door)) => Err("it is no longer the primary".to_owned()),
        }
    }

    /// Ends when another has been the primary for as long as this one has to say so.
    async fn is_over(&self) {
        let mut door = self.door.clone();
        while door.wait_for(|door| self.leads_elsewhere(door)).await.is_ok() {
            // That none is known for a while says nothing.
            let back = door.wait_for(|door| *door != ClientRoute::Closed && !self.leads_elsewhere(door));
            match tokio::time::timeout(self.grace, back).await.map(|back| back.is_ok()) {
                Err(_) => return,
                Ok(true) => {}
                Ok(false) => break,
            }
        }
        std::future::pending().await // the broker ends
    }

    fn leads_elsewhere(&self, door: &ClientRoute) -> bool {
        match door {
            ClientRoute::Here => true,
            ClientRoute::At { name, .. } | ClientRoute::Elsewhere(name) => *name != self.name,
            ClientRoute::Closed => false,
        }
    }
}

/// The last part completes once all of the client's bytes have been sent, or the call has ended.
type Opened = (Arc<RelaySlot>, mpsc::Sender<Bytes>, Streaming<wire::RelayBytes>, oneshot::Receiver<()>);

/// Without a limit of its own: after a failover thousands come at once, and a dial that is given up would start again behind the
/// others.
async fn open(pool: &RelayPool, name: &ReplicaName, address: &str, first: wire::RelayBytes) -> Result<Opened, String> {
    let slot = Arc::new(pool.slot(name, address).await?);
    let mut replica = ReplicaClient::new(slot.channel()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let (sender, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
    // A blocked client's data occupies the connection's window even after that client has gone, so the request keeps the slot.
    let (sending, drained) = oneshot::channel::<()>();
    let held = (slot.clone(), sending);
    let pieces = ReceiverStream::new(pieces).map(move |data| {
        let _held = &held;
        wire::RelayBytes { data, ..wire::RelayBytes::default() }
    });
    let answer = replica.relay(tokio_stream::once(first).chain(pieces)).await.inspect_err(|_| slot.retire());
    Ok((slot, sender, answer.map_err(|status| status.message().to_owned())?.into_inner(), drained))
}
