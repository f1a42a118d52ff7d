//! Relays the connection of a shovel or a federation link to the primary. Such a link has a session of its own, which also outlasts
//! a failover of the link's cluster, and reconnects by itself.
//!
//! After the [`handshake`], all bytes pass unchanged.

mod handshake;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::sync::OwnedSemaphorePermit;
use understudy_client::Stream;
use understudy_net::memory::{Objects, Weights};
use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::pull::{GROUP_NAME_PROPERTY, LINK_RECEIPTS_CAPABILITY, LINK_RELAY_CAPABILITY};
use understudy_protocol::{ClientConfig, FieldTable};

use crate::logins::exposes_open_guest;
use crate::shared::Shared;

const NEEDED_CAPABILITIES: [&str; 2] = [SESSIONS_CAPABILITY, LINK_RECEIPTS_CAPABILITY];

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

/// Adds the offer of a relay to the gateway's server properties, if every set can take one. `of_brokers` are unfiltered.
pub(crate) fn offer(shared: &Shared, of_brokers: &FieldTable, peer: SocketAddr, own: FieldTable) -> FieldTable {
    if exposes_open_guest(of_brokers, peer.ip()) || !NEEDED_CAPABILITIES.iter().all(|it| shared.router.all_support(it))
    {
        return own;
    }
    let own: FieldTable = own.with_capability(LINK_RELAY_CAPABILITY);
    match shared.router.group_name() {
        Some(name) => own.with(GROUP_NAME_PROPERTY, name.as_str()),
        None => own,
    }
}

/// Whether the gateway's properties offer a relay, or the client's ask for one.
pub(crate) fn is_named(properties: &FieldTable) -> bool {
    properties.has_capability(LINK_RELAY_CAPABILITY)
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
            match tokio::time::timeout(LOGIN_TIMEOUT, handshake::open(shared, &self.login, &mut link, peer)).await {
                Ok(Ok((broker, term))) => tokio::select! {
                    end = pass_bytes(link, broker) => end,
                    end = term.ended() => end,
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
