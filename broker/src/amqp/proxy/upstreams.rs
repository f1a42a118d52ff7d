//! Dials the upstreams of one proxied client, and dials them again when a session has to resume.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use understudy_core::ConnectionInfo;
use understudy_definitions::links::{Upstream, Uri};
use understudy_link::proxy::{BrokerId, Proxy};
use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::{ClientConfig, ReplyCode};

use super::routes::{Place, Refusal};
use super::{PROXY_CAPABILITY, capabilities_for};
use crate::amqp::Amqp;
use crate::links::{Host, Socket, Succession, dial};

type Dialling = BoxFuture<'static, Result<(Socket, ClientConfig), String>>;

pub(super) struct Upstreams {
    amqp: Arc<Amqp>,
    host: Host,
    client: ConnectionInfo,
    all: Vec<Connected>,
}

struct Connected {
    upstream: Arc<Upstream>,
    broker: BrokerId,
    /// The position of the URI that was dialled last.
    uri: usize,
    socket: Option<Socket>,
    dialling: Option<Dialling>,
    succession: Succession,
}

impl Upstreams {
    pub(super) fn new(amqp: Arc<Amqp>, client: ConnectionInfo) -> Self {
        Self { host: amqp.link_host(), amqp, client, all: Vec::new() }
    }

    /// Returns this client's own connection to the upstream, dialling it if necessary. The proxy stalls while it dials.
    /// `is_tunnel`: the client brings its own session.
    pub(super) async fn connect(
        &mut self,
        proxy: &mut Proxy,
        place: &Place,
        is_tunnel: bool,
    ) -> Result<BrokerId, Refusal> {
        let Place { name, upstream, .. } = place;
        if let Some(known) = self.all.iter().find(|known| known.upstream.uris == upstream.uris) {
            return Ok(known.broker);
        }
        // A tunnel does not know which URI its predecessor has tried.
        let fallback = || if is_tunnel { rand::random_range(0..upstream.uris.len().max(1)) } else { 0 };
        let first: usize = self.host.successions.best(&upstream.uris).unwrap_or_else(fallback);
        let mut problem: String = String::new();
        for uri in (first..upstream.uris.len()).chain(0..first) {
            match dial_for(&self.amqp, &self.client, &upstream.uris[uri]).await {
                Ok((socket, config)) => {
                    let (now, config) = (self.amqp.started.elapsed(), for_client(proxy, config));
                    let broker: BrokerId = match is_tunnel {
                        true => proxy.add_upstream(now, name, config),
                        false => proxy.add_resumable(now, name, config, rand::random()),
                    };
                    let (upstream, socket, succession) = (upstream.clone(), Some(socket), Succession::default());
                    self.all.push(Connected { upstream, broker, uri, socket, dialling: None, succession });
                    return Ok(broker);
                }
                Err(reason) => problem = reason,
            }
        }
        // A tunnel's client tries again, and names the upstream when it gives up.
        if !is_tunnel {
            problem = format!("upstream '{name}': {problem}");
            tracing::warn!(user = ?self.client.user, "closing a client's connection: {problem}");
        }
        Err(Refusal { code: ReplyCode::ConnectionForced, text: problem })
    }

    /// Moves the bytes of each connection, and replaces those that are lost. Returns whether anything has happened.
    pub(super) fn transfer(&mut self, context: &mut Context<'_>, proxy: &mut Proxy, may_read: bool) -> bool {
        let now: Duration = self.amqp.started.elapsed();
        let mut progress: bool = self.poll_redials(context, now, proxy);
        for it in &mut self.all {
            let (Some(socket), (connection, is_resuming)) = (&mut it.socket, proxy.broker(it.broker)) else { continue };
            if it.succession.has_happened(context, &self.host, &it.upstream.uris, connection) {
                connection.handle_eof();
                (it.socket, progress) = (None, true);
                continue;
            }
            progress |= socket.transfer(context, now, connection, may_read || is_resuming);
            if !may_read {
                connection.handle_unread(now);
            }
        }
        progress
    }

    /// Returns whether an attempt has ended.
    fn poll_redials(&mut self, context: &mut Context<'_>, now: Duration, proxy: &mut Proxy) -> bool {
        while let Some(broker) = proxy.wants_connection(now) {
            let Some(it) = self.all.iter_mut().find(|it| it.broker == broker) else { continue };
            let best: Option<usize> = self.host.successions.best(&it.upstream.uris).filter(|best| *best != it.uri);
            (it.socket, it.uri) = (None, best.unwrap_or((it.uri + 1) % it.upstream.uris.len()));
            it.dialling = Some(dial_for(&self.amqp, &self.client, &it.upstream.uris[it.uri]));
        }
        let mut has_ended: bool = false;
        for it in &mut self.all {
            let Some(Poll::Ready(outcome)) = it.dialling.as_mut().map(|it| it.poll_unpin(context)) else { continue };
            (it.dialling, it.succession, has_ended) = (None, Succession::default(), true);
            let outcome = outcome.map(|(socket, config)| {
                it.socket = Some(socket);
                for_client(proxy, config)
            });
            proxy.handle_dialled(now, it.broker, outcome);
        }
        has_ended
    }
}

fn dial_for(amqp: &Arc<Amqp>, ConnectionInfo { user, vhost, .. }: &ConnectionInfo, uri: &Uri) -> Dialling {
    let (host, uri, vhost) = (amqp.link_host(), uri.clone(), vhost.to_text().into_owned());
    let name: String = format!("proxy for user '{user}'");
    async move { dial(&host, &uri, &vhost, &name).await }.boxed()
}

fn for_client(proxy: &mut Proxy, mut config: ClientConfig) -> ClientConfig {
    let capabilities = capabilities_for(proxy.client(), &config);
    let capabilities = capabilities.with(PROXY_CAPABILITY, true).with(SESSIONS_CAPABILITY, true);
    config.client_properties = config.client_properties.with("capabilities", capabilities);
    config
}
