//! Relays the connection of a shovel or a federation link to the primary. Such a link has a session of its own, which also outlasts
//! a failover of the link's cluster, and reconnects by itself.
//!
//! The gateway repeats the login, so that the link cannot use the gateway's certificate. The rest passes unchanged.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::OwnedSemaphorePermit;
use understudy_client::{Primary, Stream};
use understudy_net::memory::{Objects, Weights};
use understudy_net::pump::Socket;
use understudy_net::read_buffer::ReadBuffer;
use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::pull::{LINK_RECEIPTS_CAPABILITY, LINK_RELAY_CAPABILITY};
use understudy_protocol::{ClientConfig, ClientConnection, FieldTable};

use crate::logins::{Admission, exposes_open_guest};
use crate::shared::Shared;

/// For each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// A link gives up its handshake after this time.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// A login that is to be relayed.
pub(crate) struct Relay {
    login: ClientConfig,
    _place: OwnedSemaphorePermit,
    _memory: Objects,
}

/// Whether this gateway relays to brokers with these properties. In a group, only the gateway's own sessions follow a move.
pub(crate) fn is_offered(shared: &Shared, server_properties: &FieldTable, peer: SocketAddr) -> bool {
    !shared.is_of_group
        && !exposes_open_guest(server_properties, peer.ip())
        && [SESSIONS_CAPABILITY, LINK_RECEIPTS_CAPABILITY].iter().all(|name| has_capability(server_properties, name))
}

/// Whether the gateway's properties offer a relay, or the client's ask for one.
pub(crate) fn is_named(properties: &FieldTable) -> bool {
    has_capability(properties, LINK_RELAY_CAPABILITY)
}

fn has_capability(properties: &FieldTable, name: &str) -> bool {
    properties.get("capabilities").and_then(|it| it.as_table()?.get(name)?.as_bool()) == Some(true)
}

impl Relay {
    /// # Errors
    /// If the gateway has no room for the connection.
    pub(crate) fn admit(shared: &Shared, peer: SocketAddr, login: ClientConfig) -> Result<Self, String> {
        let place: OwnedSemaphorePermit =
            shared.places.clone().try_acquire_owned().map_err(|_| shared.refuse_at_limit(peer))?;
        let weights: Weights = Weights::new(2 * BUFFER_BYTES, 0, 0).with_properties(&login.client_properties);
        let memory: Objects = Objects::new(shared.objects.unassigned(), weights);
        memory.admit_connection().map_err(|refusal| refusal.to_string())?;
        Ok(Self { login, _place: place, _memory: memory })
    }

    /// Ends when either side closes, the primary changes, or a shutdown has ended all other clients. An earlier end would leave the
    /// link without this address for longer than its sessions last. A shutdown must not wait for it.
    pub(crate) async fn run<S: AsyncRead + AsyncWrite + Unpin>(self, shared: &Shared, mut link: S, peer: SocketAddr) {
        let relayed = async {
            match tokio::time::timeout(LOGIN_TIMEOUT, self.log_in(shared, &mut link, peer)).await {
                Ok(Ok((broker, epoch))) => tokio::select! {
                    end = pass_bytes(link, broker) => end,
                    end = successor(shared, epoch) => end,
                },
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            }
        };
        tokio::select! {
            end = relayed => tracing::debug!(%peer, "a link's connection has ended: {end}"),
            () = shared.tasks.wait() => {}
        }
    }

    /// Returns once the link has the start of the broker's answer.
    async fn log_in<S: AsyncWrite + Unpin>(
        &self,
        shared: &Shared,
        link: &mut S,
        peer: SocketAddr,
    ) -> io::Result<(Stream, u64)> {
        let mut admission: Admission = shared.logins.queue(&self.login.user, &self.login.password);
        poll_fn(|context| if admission.poll_admitted(context) { Poll::Ready(()) } else { Poll::Pending }).await;
        let (stream, epoch): (Stream, u64) = shared.router.first().connect().await?;
        let answered = async {
            let (mut broker, properties): (Stream, FieldTable) = send_login(stream, self.login.clone()).await?;
            // The brokers may have been restarted with that flag since the offer.
            if exposes_open_guest(&properties, peer.ip()) {
                return Err(io::Error::other("the brokers run with --open-guest"));
            }
            link.write_all(&[broker.read_u8().await?]).await?;
            Ok((broker, epoch))
        };
        tokio::select! {
            answered = answered => answered,
            error = successor(shared, epoch) => Err(error),
        }
    }
}

/// Answers `connection.start`, and reads nothing after it. Also returns the broker's properties.
async fn send_login(stream: Stream, login: ClientConfig) -> io::Result<(Stream, FieldTable)> {
    let mut connection: ClientConnection = ClientConnection::new(Duration::ZERO, login);
    let mut socket: Socket<Stream> = Socket::unboxed(stream, ReadBuffer::default());
    poll_fn(|context| {
        loop {
            let has_started: bool = !connection.server_properties().is_empty();
            if connection.is_closed() || socket.error().is_some() {
                return Poll::Ready(Err(io::Error::other("the broker has closed the connection")));
            } else if has_started && !socket.has_output(&mut connection) {
                return Poll::Ready(Ok(()));
            } else if !socket.transfer(context, Duration::ZERO, &mut connection, !has_started) {
                return Poll::Pending;
            }
        }
    })
    .await?;
    Ok((socket.into_stream(), connection.server_properties().clone()))
}

/// Completes when either direction ends. The broker's heartbeat timeout covers a link that has gone silent.
async fn pass_bytes<S: AsyncRead + AsyncWrite + Unpin>(link: S, broker: Stream) -> io::Error {
    let ((from_link, mut to_link), (from_broker, mut to_broker)) = (tokio::io::split(link), tokio::io::split(broker));
    let mut from_link = BufReader::with_capacity(BUFFER_BYTES, from_link);
    let mut from_broker = BufReader::with_capacity(BUFFER_BYTES, from_broker);
    let end: io::Result<u64> = tokio::select! {
        end = tokio::io::copy(&mut from_link, &mut to_broker) => end,
        end = tokio::io::copy(&mut from_broker, &mut to_link) => end,
    };
    end.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Completes when there is a later primary, because a frozen one closes nothing.
async fn successor(shared: &Shared, epoch: u64) -> io::Error {
    let is_later = |primary: &Option<Primary>| primary.as_ref().is_some_and(|it| it.epoch > epoch);
    _ = shared.router.first().primary().wait_for(is_later).await;
    io::Error::other("the cluster has a new primary")
}
