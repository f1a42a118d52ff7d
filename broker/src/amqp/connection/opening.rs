//! The two decisions of the AMQP handshake: authenticating the client, and admitting it to a virtual host. The protocol
//! state machine buffers any input that arrives meanwhile.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use understudy_amqp10::keeps_credit_when_blocked;
use understudy_core::{ConnectionId, ConnectionInfo};
use understudy_link::LINK_CAPABILITY;
use understudy_node::ClientEvent;
use understudy_protocol::extension::{Extension, ROLLBACKS_PROPERTY};
use understudy_protocol::pull::LINK_RECEIPTS_CAPABILITY;
use understudy_protocol::{ChannelId, Method, ReplyCode, connection, discovery, envelope, sasl};
use understudy_record::ShortStr;
use understudy_sockets::SocketAccount;

use super::{Connection, Declaring};
use crate::amqp::transit::Transit;
use crate::auth::{Admitted, Refused};
use crate::link_gate::RemoteLink;
use understudy_node::wire;

/// For a virtual host whose clients are being disconnected for their unread data. They would fill new buffers at once, and a
/// gateway resumes its sessions before their old connections have ended.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

impl Connection {
    pub(super) async fn authenticate(&mut self, mechanism: &ShortStr, response: Bytes) {
        if self.is_in_process {
            return self.protocol.accept_authentication(self.now());
        }
        let offered = self.amqp.config.clients.mechanisms.on(self.peer.tls, self.peer.certificate_name.is_some());
        let Some(chosen) = { offered }.find(|offered| offered.name().as_bytes() == mechanism.as_bytes()) else {
            let error = sasl::SaslError::UnknownMechanism(wire::text_of(mechanism)).to_string();
            self.amqp.auth.refuse_malformed(&self.peer, &error).await;
            return self.protocol.refuse_authentication(self.now(), &error);
        };
        let (session, response) = sasl::SessionLogin::split(response);
        let outcome = match &self.peer.certificate_name {
            Some(name) if mechanism.as_bytes() == sasl::EXTERNAL.as_bytes() => self.amqp.auth.verify_certificate(name),
            _ => match sasl::parse(mechanism.as_bytes(), &response) {
                Ok(credentials) => {
                    let outcome = match session {
                        Some(session) => Box::pin(self.verify_resume(credentials, session)).await,
                        None => Box::pin(self.amqp.auth.verify(&self.peer, credentials)).await,
                    };
                    // Without an outcome, the handshake times out or the connection has been dropped.
                    let Some(outcome) = outcome else { return };
                    outcome
                }
                Err(error) => {
                    self.amqp.auth.refuse_malformed(&self.peer, &error.to_string()).await;
                    return self.protocol.refuse_authentication(self.now(), &error.to_string());
                }
            },
        };
        match outcome.and_then(|admitted| self.amqp.auth.check_address(&self.peer, admitted)) {
            Ok(Admitted { user, account, proof }) => {
                tracing::info!(peer = %self.peer, ?user, "logged in");
                (self.user, self.account, self.proof, self.mechanism) = (user, account, proof, chosen);
                self.protocol.accept_authentication(self.now());
            }
            Err(Refused { user, reason }) => {
                self.amqp.auth.refuse(&self.peer, &user, &reason).await;
                let mechanism = wire::text_of(mechanism);
                let text = format!(
                    "Login was refused using authentication mechanism {mechanism}. For details see the broker logfile."
                );
                self.protocol.refuse_authentication(self.now(), &text);
            }
        }
    }

    pub(super) async fn open(&mut self, virtual_host: &ShortStr) {
        self.disconnect = self.peer.assign_socket(&virtual_host.to_text());
        if self.needs_proxy(virtual_host).await {
            self.proxied = Some(virtual_host.detached());
            self.relocation.take().into_iter().for_each(|it| it.request(&self.amqp.runtimes.links));
            return;
        }
        let Ok(place) = (!self.is_pull()).then(|| self.amqp.places.clone().try_acquire_owned()).transpose() else {
            let text = format!(
                "connection refused: node connection limit ({}) is reached",
                self.amqp.config.clients.max_connections
            );
            let cause = connection::Open::ID;
            return self.protocol.close_connection(self.now(), ReplyCode::NotAllowed, &text, cause);
        };
        if let Err(refusal) = self.join_account(virtual_host) {
            return self.close_for_memory(&refusal.to_string(), connection::Open::ID);
        }
        if !self.is_own_link() && SocketAccount::of_process().has_just_disconnected(&virtual_host.to_text()) {
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
        (self.place, self.declaring) = (place, Declaring::new(virtual_host.detached()));
        if self.is_pull() || self.id_range() == ConnectionId::FIRST_LINK {
            self.traffic.note_link();
        }
        self.id.0 += self.id_range().0;
        if self.protocol.client_capability(discovery::SESSION_MOVES_CAPABILITY) {
            self.id.0 += ConnectionId::FIRST_MOVABLE.0;
        }
        let is_translator = envelope::is_translator(self.protocol.client_properties());
        if is_translator {
            self.id.0 += ConnectionId::FIRST_TRANSLATOR.0;
            if self.protocol.client_properties().contains(ROLLBACKS_PROPERTY) {
                self.id.0 += ConnectionId::FIRST_WITH_ROLLBACKS.0;
            }
            self.flow_control.block_by_credit(Transit::new(self.amqp.in_transit.clone()));
        }
        let info = ConnectionInfo {
            user: self.user.clone(),
            account: self.account,
            vhost: virtual_host.detached(),
            consumer_cancel_notify: self.protocol.client_capability("consumer_cancel_notify"),
        };
        let prefixes: Option<Vec<ShortStr>> = self.proxy_prefixes(virtual_host).await;
        let (answer, answered) = oneshot::channel();
        let opened = ClientEvent::Opened { id: self.id, info, outbox: self.outbox.clone(), answer };
        if self.amqp.clients.send(opened).await.is_err() {
            return;
        }
        match answered.await {
            Ok(Ok(())) => {
                (self.registered, self.vhost) = (true, virtual_host.detached());
                self.relocation.take().into_iter().for_each(|it| it.request(&self.amqp.runtimes.open));
                self.listing = (!self.is_pull()).then(|| self.amqp.connections.register(self.id, self.describe()));
                self.translated = is_translator.then(|| self.amqp.metrics.amqp10.count_connection());
                if self.protocol.client_capability(LINK_RECEIPTS_CAPABILITY) && !self.is_in_process {
                    self.remote_link = Some(Box::new(RemoteLink::new(self.amqp.group.link_gate(), self.vhost.clone())));
                }
                let known_hosts = self.amqp.discovery.known_hosts(self.peer.tls);
                self.protocol.open_connection_with_hosts(self.now(), &known_hosts);
                if let Some(prefixes) = prefixes {
                    self.protocol.send_method(ChannelId::CONNECTION, &Extension::HasProxies(prefixes).into());
                }
            }
            Ok(Err(error)) => {
                // Redirects are routine, because a group's gateways find a virtual host's set by trial.
                if error.code == ReplyCode::ConnectionForced || discovery::redirected_set(&error.text).is_some() {
                    tracing::debug!(peer = %self.peer, user = %self.user, "connection refused: {error}");
                } else {
                    tracing::warn!(peer = %self.peer, user = %self.user, "connection refused: {error}");
                }
                self.protocol.close_connection(
                    self.now(),
                    error.code,
                    error.code.without_name(&error.text),
                    connection::Open::ID,
                );
            }
            // This replica is not the primary, or is isolated (rule 6) or sealed. The reason is in the outbox.
            Err(_) => {}
        }
    }

    #[inline]
    pub(super) fn note_identity(&mut self, method: &Method) {
        if let Method::SessionRestoreConsumer(carrier) = method
            && let Some((listing, counted)) = self.listing.as_ref().zip(self.translated.as_mut())
            && let Some(Extension::Identify { link, properties }) = Extension::decode(&carrier.arguments)
        {
            match link {
                None => {
                    listing.identify(&properties);
                    if keeps_credit_when_blocked(&properties) {
                        self.flow_control.note_kept_credit();
                    }
                }
                Some(key) => counted.set_links(listing.describe_link(key, &properties)),
            }
        }
    }

    /// The ID offset by which the core tells links, gateways and proxies from applications. A client that falsely
    /// claims such a role gains only what it could get by acknowledging a message and publishing it again.
    fn id_range(&self) -> ConnectionId {
        let is_session = self.is_resuming() || self.protocol.client_capability(discovery::SESSIONS_CAPABILITY);
        let is_gateway = self.protocol.client_properties().get(discovery::GATEWAY_PROPERTY).and_then(|it| it.as_bool());
        let is_link = self.protocol.client_capability(LINK_CAPABILITY) || self.is_own_link();
        match (is_session, is_gateway, is_link) {
            _ if self.is_pull() => ConnectionId(0),
            (true, _, true) => ConnectionId::FIRST_LINK_SESSION,
            (true, Some(true), _) => ConnectionId::FIRST_GATEWAY,
            (false, _, true) => ConnectionId::FIRST_LINK,
            _ if self.is_of_proxy() => ConnectionId::FIRST_GATEWAY,
            _ => ConnectionId(0),
        }
    }

    fn describe(&self) -> understudy_management::Connection {
        let options = &self.amqp.config.clients;
        let listener = if self.peer.tls { options.tls.as_ref().map(|tls| tls.listen) } else { options.amqp_listen };
        let properties = self.protocol.client_properties().to_bytes();
        understudy_management::Connection {
            peer: self.peer.socket,
            entry_node: self
                .peer
                .via
                .clone()
                .unwrap_or_else(|| self.amqp.core.shared().status.borrow().me.name.to_string()),
            port: listener.map_or(0, |address| address.port()),
            tls: self.peer.tls,
            certificate_name: self.peer.certificate_name.clone(),
            mechanism: self.mechanism.name(),
            channel_max: self.protocol.channel_max(),
            frame_max: self.protocol.frame_max(),
            heartbeat_seconds: self.protocol.heartbeat_seconds(),
            client_properties: Bytes::copy_from_slice(properties.get(4..).unwrap_or_default()),
        }
    }
}
