//! Dials the upstreams of one proxied client, and dials them again when a session has to resume.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use understudy_core::ConnectionInfo;
use understudy_definitions::links::{Upstream, Uri};
use understudy_link::proxy::{BrokerId, Proxy};
use understudy_protocol::discovery::SESSIONS_CAPABILITY;
use understudy_protocol::{ClientConfig, ReplyCode};

use super::routes::Refusal;
use super::{PROXY_CAPABILITY, capabilities_for};
use crate::amqp::Amqp;
use crate::links::{Socket, dial};

type Dialling = BoxFuture<'static, Result<(Socket, ClientConfig), String>>;

pub(super) struct Upstreams {
    amqp: Arc<Amqp>,
    client: ConnectionInfo,
    /// In the order of [`Proxy::brokers`], without the home.
    all: Vec<Connected>,
}

struct Connected {
    upstream: Arc<Upstream>,
    broker: BrokerId,
    /// The position of the URI that was dialled last.
    uri: usize,
    socket: Option<Socket>,
    dialling: Option<Dialling>,
}

impl Upstreams {
    pub(super) fn new(amqp: Arc<Amqp>, client: ConnectionInfo) -> Self {
        Self { amqp, client, all: Vec::new() }
    }

    pub(super) fn sockets(&mut self) -> impl Iterator<Item = Option<&mut Socket>> {
        self.all.iter_mut().map(|it| it.socket.as_mut())
    }

    /// Returns this client's own connection to the upstream, dialling it if necessary. The proxy stalls while it dials.
    pub(super) async fn connect(
        &mut self,
        proxy: &mut Proxy,
        name: &str,
        upstream: Arc<Upstream>,
    ) -> Result<BrokerId, Refusal> {
        if let Some(known) = self.all.iter().find(|known| known.upstream.uris == upstream.uris) {
            return Ok(known.broker);
        }
        let mut problem = String::new();
        for (at, uri) in upstream.uris.iter().enumerate() {
            match dial_for(&self.amqp, &self.client, uri).await {
                Ok((socket, config)) => {
                    let config: ClientConfig = for_client(proxy, config);
                    let broker = proxy.add_resumable(self.amqp.started.elapsed(), name, config, rand::random());
                    self.all.push(Connected { upstream, broker, uri: at, socket: Some(socket), dialling: None });
                    return Ok(broker);
                }
                Err(reason) => problem = format!("upstream '{name}': {reason}"),
            }
        }
        tracing::warn!(user = ?self.client.user, "closing a client's connection: {problem}");
        Err(Refusal { code: ReplyCode::ConnectionForced, text: problem })
    }

    /// Returns whether an attempt has ended.
    pub(super) fn poll_redials(&mut self, context: &mut Context<'_>, proxy: &mut Proxy) -> bool {
        let now = self.amqp.started.elapsed();
        while let Some(broker) = proxy.wants_connection(now) {
            let Some(it) = self.all.iter_mut().find(|it| it.broker == broker) else { continue };
            (it.socket, it.uri) = (None, (it.uri + 1) % it.upstream.uris.len());
            it.dialling = Some(dial_for(&self.amqp, &self.client, &it.upstream.uris[it.uri]));
        }
        let mut has_ended: bool = false;
        for it in &mut self.all {
            let Some(Poll::Ready(outcome)) = it.dialling.as_mut().map(|it| it.poll_unpin(context)) else { continue };
            (it.dialling, has_ended) = (None, true);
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
