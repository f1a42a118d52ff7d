//! Any broker is a door: a client that reaches a backup is relayed to the primary over the peers' own connection, so the
//! primary knows that the client's address was given by a replica and not by anyone.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use understudy_node::Door;
use understudy_proto as wire;
use understudy_proto::replica_client::ReplicaClient;
use understudy_record::ReplicaName;

use super::{Dialer, MAX_MESSAGE_BYTES};
use crate::amqp::{Amqp, Peer, part};

/// What is read from one side before it is passed on.
const PIECE_BYTES: usize = 64 << 10;

/// Pieces on their way in one direction; fullness reaches the sender's socket.
const PIECES_IN_FLIGHT: usize = 16;

/// To whom a client is relayed, and until when.
pub(crate) struct Way<'a> {
    pub(crate) dialer: &'a Dialer,
    pub(crate) name: ReplicaName,
    pub(crate) address: String,
    pub(crate) door: watch::Receiver<Door>,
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
    way: Way<'_>,
    first: wire::RelayBytes,
    opened: impl FnOnce(),
) -> Result<(), (S, String)> {
    let (sender, answer) = match way.open(first).await {
        Ok(stream) => stream,
        Err(reason) => return Err((client, reason)),
    };
    opened();
    let (mut reading, mut writing) = tokio::io::split(client);
    let upward = async {
        let mut buffer = BytesMut::with_capacity(PIECE_BYTES);
        while reading.read_buf(&mut buffer).await.is_ok_and(|count| count > 0) {
            let data = buffer.split().freeze();
            if sender.send(wire::RelayBytes { data, ..wire::RelayBytes::default() }).await.is_err() {
                return;
            }
            buffer.reserve(PIECE_BYTES);
        }
    };
    let downward = async {
        let mut answer = answer;
        while let Ok(Some(piece)) = answer.message().await {
            // TLS holds octets back until it is told not to.
            if writing.write_all(&piece.data).await.is_err() || writing.flush().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = upward => {}
        () = downward => {}
        () = way.is_over() => {
            let name = &way.name;
            tracing::info!("closing a proxied client connection: {name} is no longer the primary and does not respond");
        }
    }
    part(&mut reading, &mut writing).await;
    Ok(())
}

impl Way<'_> {
    async fn open(&self, first: wire::RelayBytes) -> Result<Opened, String> {
        let mut door = self.door.clone();
        tokio::select! {
            opened = open(self.dialer, &self.name, &self.address, first) => opened,
            () = tokio::time::sleep_until(self.deadline) => Err("it does not respond".to_owned()),
            Ok(_) = door.wait_for(|door| self.leads_elsewhere(door)) => Err("it is no longer the primary".to_owned()),
        }
    }

    /// Ends when another has been the primary for as long as this one has to say so.
    async fn is_over(&self) {
        let mut door = self.door.clone();
        while door.wait_for(|door| self.leads_elsewhere(door)).await.is_ok() {
            // That none is known for a while says nothing.
            let back = door.wait_for(|door| *door != Door::Closed && !self.leads_elsewhere(door));
            match tokio::time::timeout(self.grace, back).await.map(|back| back.is_ok()) {
                Err(_) => return,
                Ok(true) => {}
                Ok(false) => break,
            }
        }
        std::future::pending().await // the broker ends
    }

    fn leads_elsewhere(&self, door: &Door) -> bool {
        match door {
            Door::Here => true,
            Door::At { name, .. } | Door::Elsewhere(name) => *name != self.name,
            Door::Closed => false,
        }
    }
}

type Opened = (mpsc::Sender<wire::RelayBytes>, Streaming<wire::RelayBytes>);

/// Without a limit of its own: after a failover thousands come at once, and a dial that is given up begins anew behind the others.
async fn open(dialer: &Dialer, name: &ReplicaName, address: &str, first: wire::RelayBytes) -> Result<Opened, String> {
    let channel = dialer.connect(name, address).await?.channel;
    let mut replica = ReplicaClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let (sender, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
    sender.send(first).await.map_err(|error| error.to_string())?;
    let answer = replica.relay(ReceiverStream::new(pieces)).await.map_err(|status| status.message().to_owned())?;
    Ok((sender, answer.into_inner()))
}

/// The primary's end: serves the relayed client like one of its own.
pub(super) fn serve_relayed(
    amqp: &Arc<Amqp>,
    client: Peer,
    first: Bytes,
    mut incoming: Streaming<wire::RelayBytes>,
) -> impl Stream<Item = Result<wire::RelayBytes, Status>> + Send + 'static {
    let (outer, inner) = tokio::io::duplex(PIECE_BYTES * 4);
    let (mut reading, mut writing): (tokio::io::ReadHalf<DuplexStream>, tokio::io::WriteHalf<DuplexStream>) =
        tokio::io::split(outer);
    tokio::spawn(amqp.clone().serve(inner, client));
    let upward = tokio::spawn(async move {
        if writing.write_all(&first).await.is_err() {
            return;
        }
        while let Ok(Some(piece)) = incoming.message().await {
            if writing.write_all(&piece.data).await.is_err() {
                return;
            }
        }
        _ = writing.shutdown().await;
    });
    let (sender, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
    tokio::spawn(async move {
        let mut buffer = BytesMut::with_capacity(PIECE_BYTES);
        while reading.read_buf(&mut buffer).await.is_ok_and(|count| count > 0) {
            let data = buffer.split().freeze();
            if sender.send(wire::RelayBytes { data, ..wire::RelayBytes::default() }).await.is_err() {
                // The client is gone. Writes of the connection fail only once both halves are dropped, and the other task
                // keeps its half for as long as a blocked connection does not read.
                return upward.abort();
            }
            buffer.reserve(PIECE_BYTES);
        }
    });
    ReceiverStream::new(pieces).map(Ok)
}
