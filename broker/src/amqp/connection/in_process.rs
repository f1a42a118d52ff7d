//! Connections to this broker over an in-memory pipe. Those of links and proxies need no login.

use std::sync::Arc;

use tokio::io::DuplexStream;
use understudy_core::{Account, ConnectionId, ConnectionInfo, Core, LINK_USER};
use understudy_link::OBJECTS_PROPERTY;
use understudy_net::pump::Stream;
use understudy_net::read_buffer::ReadBuffer;
use understudy_protocol::FieldValue;
use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::extension::PROXIES_CAPABILITY;
use understudy_protocol::pull::offer_receipts;
use understudy_record::ShortStr;

use super::Connection;
use crate::amqp::excuse::Excuse;
use crate::amqp::proxy::{self, PROXY_CAPABILITY};
use crate::amqp::stored_bodies::BodySender;
use crate::amqp::{Amqp, Peer, translated};
use crate::auth::Proof;
use crate::config::Mechanism;
use crate::links::{LocalBroker, Socket};

/// The pipe's capacity in each direction, similar to a socket buffer.
pub(in crate::amqp) const PIPE_BYTES: usize = 256 << 10;

impl LocalBroker for Amqp {
    fn connect_link(self: Arc<Self>) -> DuplexStream {
        let connection = Connection::new(self, Peer::in_process());
        connection.start_as(LINK_USER.to_owned(), Account::Elsewhere, Proof::Lasting, Mechanism::Plain)
    }

    fn connect_pull(self: Arc<Self>) -> DuplexStream {
        let mut config = self.server_for(&Peer::in_process());
        config.server_properties = offer_receipts(config.server_properties);
        let mut connection = Connection::with_config(self, Peer::in_process(), config);
        connection.id.0 += ConnectionId::FIRST_PULL.0;
        connection.start_as(LINK_USER.to_owned(), Account::Elsewhere, Proof::Lasting, Mechanism::Plain)
    }
}

impl Connection {
    pub(super) fn is_pull(&self) -> bool {
        self.id >= ConnectionId::FIRST_PULL
    }

    pub(super) fn is_own_link(&self) -> bool {
        self.is_in_process && self.account == Account::Elsewhere && self.user == LINK_USER
    }

    /// Whether a proxy, in this broker or another, opened this connection for a client.
    pub(super) fn is_of_proxy(&self) -> bool {
        self.is_in_process && !self.is_own_link() || self.protocol.client_capability(PROXY_CAPABILITY)
    }

    /// Whether a proxy must serve this connection. Sessions are exempt, because the log numbers their commands.
    pub(super) async fn needs_proxy(&mut self, vhost: &ShortStr) -> bool {
        let is_exempt =
            [SESSIONS_CAPABILITY, PROXY_CAPABILITY].iter().any(|name| self.protocol.client_capability(name));
        let is_tunnel: bool = proxy::tunnel_upstream(&self.protocol).is_some();
        if self.is_in_process || is_tunnel {
            return !self.is_in_process;
        }
        !is_exempt && !self.is_resuming() && self.has_proxies(vhost).await && !self.avoids_proxies(vhost).await
    }

    /// Whether this is a link that has named its objects, and none is a proxy.
    async fn avoids_proxies(&mut self, vhost: &ShortStr) -> bool {
        let Some(objects) = self.protocol.client_properties().get(OBJECTS_PROPERTY).and_then(FieldValue::as_table)
        else {
            return false;
        };
        let [queue, exchange] = ["queue", "exchange"].map(|kind| ShortStr::new(objects.get(kind)?.as_bytes()?.clone()));
        let vhost: ShortStr = vhost.clone();
        let read = move |core: &Core| {
            queue.is_none_or(|name| core.queue_proxy(&vhost, &name).is_none())
                && exchange.is_none_or(|name| core.exchange_proxy(&vhost, &name).is_none())
        };
        self.amqp.core.inspect(read).await.unwrap_or(false)
    }

    /// The prefixes of the proxies' names, if this is a new session that has to ask for routes.
    pub(super) async fn proxy_prefixes(&mut self, vhost: &ShortStr) -> Option<Vec<ShortStr>> {
        if !(self.protocol.client_capability(PROXIES_CAPABILITY) && self.has_proxies(vhost).await) {
            return None;
        }
        let vhost: ShortStr = vhost.clone();
        self.amqp.core.inspect(move |core| core.proxy_prefixes(&vhost)).await
    }

    async fn has_proxies(&mut self, vhost: &ShortStr) -> bool {
        if self.amqp.core.shared().links.borrow().is_none() {
            return false;
        }
        let vhost = vhost.clone();
        let read = move |core: &Core| core.has_proxies(&vhost) && core.serves(&vhost) && !core.is_spread(&vhost);
        self.amqp.core.inspect(read).await.unwrap_or(false)
    }

    /// Hands the client to a proxy, whose connection to this broker takes over the client's identity.
    pub(super) async fn serve_by_proxy(self, client: Socket, vhost: ShortStr) {
        let Self { amqp, peer, protocol, user, account, proof, mechanism, .. } = self;
        amqp.metrics.connections.dec();
        let is_relayed = peer.via.is_some();
        let excuse = Excuse::new(amqp.unread_timeout());
        let home =
            Self::new(amqp.clone(), peer).behind_pipe(excuse.flag()).start_as(user.clone(), account, proof, mechanism);
        let info = ConnectionInfo { user, account, vhost, consumer_cancel_notify: true };
        proxy::serve(amqp, protocol, client, home, info, is_relayed, excuse).await;
    }

    /// Hands an AMQP 1.0 client to a translator, whose own connection is counted instead.
    pub(super) async fn translate(self, client: impl Stream + 'static, buffer: ReadBuffer) {
        self.amqp.metrics.connections.dec();
        translated::serve(self.amqp, self.peer, client, buffer, self.relocation).await;
    }

    /// Lets the translator at the other end of the pipe stream large messages.
    pub(in crate::amqp) fn for_translator(mut self, bodies: BodySender) -> Self {
        self.protocol.accept_uploads();
        self.bodies = Some(bodies);
        self
    }

    fn start_as(mut self, user: String, account: Account, proof: Proof, mechanism: Mechanism) -> DuplexStream {
        (self.user, self.account, self.proof, self.mechanism, self.is_in_process) =
            (user, account, proof, mechanism, true);
        let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
        self.amqp.runtimes.links.clone().spawn(self.run(ours));
        theirs
    }
}
