//! Drives the [`Proxy`] of one client in a virtual host that has proxy queues or exchanges, or of one tunnel to an upstream.

mod memory;
mod routes;
mod sessions;
mod upstreams;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::DuplexStream;
use understudy_core::ConnectionInfo;
use understudy_link::LINK_CAPABILITY;
use understudy_link::proxy::{BrokerId, Proxy, Request};
use understudy_net::read_buffer::ReadBuffer;
use understudy_net::timer::Timer;
use understudy_protocol::extension::UPSTREAM_PROPERTY;
use understudy_protocol::{ChannelId, ClientConfig, FieldTable, FieldValue, MethodId, ReplyCode, ServerConnection};

use self::memory::Memory;
use self::routes::{Refusal, Routes};
pub(super) use self::sessions::SessionRoutes;
use self::sessions::Tunnel;
use self::upstreams::Upstreams;
use super::Amqp;
use super::excuse::Excuse;
use super::socket::part;
use crate::links::Socket;
use crate::tunnel::RELAY_LOST;

/// Marks a proxy's connection to its upstream. The upstream does not proxy it again, so proxies cannot form a cycle.
pub(super) const PROXY_CAPABILITY: &str = "understudy.proxy";

/// The brokers are not read while this many bytes wait for the client, and vice versa.
const OUTPUT_BYTES: usize = 1 << 20;

/// A client that does not read may be stuck in a write, so it is read until this much plus one message is unsent.
const OVERFULL_BYTES: u64 = 16 << 20;

/// Other tasks run after this many requests, which take about a millisecond.
const REQUESTS_PER_SLICE: u32 = 256;

/// How long a connection that has ended may take to write its last bytes.
const LINGER: Duration = Duration::from_secs(15);

/// How often the [`Excuse`] is reviewed while the brokers are not read.
const EXCUSE_INTERVAL: Duration = Duration::from_secs(1);

struct Driver {
    amqp: Arc<Amqp>,
    proxy: Proxy,
    client: Socket,
    home: Socket,
    upstreams: Upstreams,
    routes: Routes,
    tunnel: Option<Tunnel>,
    memory: Memory,
    excuse: Excuse,
    timer: Timer,
    /// The client took none of its output in the last transfer.
    is_unread: bool,
    /// When to drop a client that does not read, or whose connection has ended.
    deadline: Option<Instant>,
}

pub(super) async fn serve(
    amqp: Arc<Amqp>,
    protocol: ServerConnection,
    client: Socket,
    home: DuplexStream,
    info: ConnectionInfo,
    is_relayed: bool,
    excuse: Excuse,
) {
    let defaults = ClientConfig::default();
    let capabilities = capabilities_for(&protocol, &defaults);
    let config = ClientConfig {
        virtual_host: info.vhost.to_text().into_owned(),
        client_properties: protocol.client_properties().clone().with("capabilities", capabilities),
        heartbeat_seconds: 0,
        ..defaults
    };
    let tunnel: Option<Tunnel> = tunnel_upstream(&protocol).map(|name| Tunnel::new(name, &info));
    let (now, routes) = (amqp.started.elapsed(), Routes::new(amqp.clone(), info.clone()));
    let mut driver = Driver {
        proxy: if tunnel.is_some() { Proxy::tunnel(now, protocol, config) } else { Proxy::new(now, protocol, config) },
        client,
        home: Socket::new(home, ReadBuffer::default()),
        upstreams: Upstreams::new(amqp.clone(), info.clone()),
        memory: Memory::new(amqp.memory.tenant(&info.vhost.to_text())),
        excuse,
        routes: if tunnel.is_some() { routes.for_tunnel() } else { routes },
        tunnel,
        timer: Timer::default(),
        is_unread: false,
        deadline: None,
        amqp,
    };
    let mut requests = 0;
    loop {
        while let Some((channel, request)) = driver.proxy.advance(driver.now()) {
            if let Err(Refusal { code, text }) = driver.forward(channel, request).await {
                driver.proxy.refuse(driver.now(), channel, code, &text);
            }
            requests = (requests + 1) % REQUESTS_PER_SLICE;
            if requests == 0 {
                tokio::task::yield_now().await;
            }
        }
        if driver.proxy.wants_upstream() {
            if let Err(Refusal { code, text }) = driver.open_tunnel().await {
                driver.proxy.refuse(driver.now(), ChannelId::CONNECTION, code, &text);
            }
            continue;
        }
        if driver.has_ended() {
            break;
        }
        poll_fn(|context| driver.poll_progress(context)).await;
        // Drop the sockets without `connection.close`, so that the requeues do not count against delivery limits.
        if is_relayed && driver.client.error() == Some(RELAY_LOST) {
            return;
        }
    }
    let is_closed_by_peer = driver.proxy.client().is_closed_by_peer();
    let is_cut_off: bool = driver.tunnel.is_some() && driver.client.has_output(driver.proxy.client());
    drop((driver.home, driver.upstreams, driver.proxy, driver.memory));
    if is_cut_off {
        return;
    }
    let (mut reading, mut writing) = tokio::io::split(driver.client.into_stream());
    if is_closed_by_peer {
        understudy_net::socket::await_hang_up(&mut reading).await;
    }
    part(&mut reading, &mut writing).await;
}

/// The upstream's name, if the connection is a tunnel.
pub(super) fn tunnel_upstream(client: &ServerConnection) -> Option<&str> {
    client.client_properties().get(UPSTREAM_PROPERTY)?.as_str()
}

/// The capabilities of a connection made for `client`. They include the link capability only if the client has it.
fn capabilities_for(client: &ServerConnection, config: &ClientConfig) -> FieldTable {
    let own = config.client_properties.get("capabilities").and_then(FieldValue::as_table).cloned().unwrap_or_default();
    if client.client_capability(LINK_CAPABILITY) { own.with(LINK_CAPABILITY, true) } else { own }
}

impl Driver {
    fn now(&self) -> Duration {
        self.amqp.started.elapsed()
    }

    fn has_ended(&mut self) -> bool {
        let is_late = self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        // A client that does not read learns of the end only from a failed write, and its session must resume soon.
        let is_unread: bool = self.tunnel.is_some() && self.is_unread;
        is_late
            || is_unread && !self.proxy.client().is_open()
            || self.proxy.has_ended() && !self.client.has_output(self.proxy.client())
    }

    async fn forward(&mut self, channel: ChannelId, request: Request) -> Result<(), Refusal> {
        if let Some(tunnel) = &self.tunnel {
            let request: Request = tunnel.admit(&mut self.routes, request).await?;
            self.proxy.forward(self.now(), channel, vec![(Tunnel::UPSTREAM, request)], 0);
            return Ok(());
        }
        let route = self.routes.route(request).await?;
        let mut steps = Vec::with_capacity(route.steps.len());
        for (place, request) in route.steps {
            steps.push(match place {
                Some(place) => (self.upstreams.connect(&mut self.proxy, &place, false).await?, request),
                None => (BrokerId::HOME, request),
            });
        }
        self.proxy.forward(self.now(), channel, steps, route.main);
        Ok(())
    }

    async fn open_tunnel(&mut self) -> Result<(), Refusal> {
        let Some(tunnel) = &self.tunnel else { return Ok(()) };
        let place = self.routes.upstream(tunnel.name()).await?;
        self.upstreams.connect(&mut self.proxy, &place, true).await.map(drop)
    }

    fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let (now, unsent) = (self.now(), self.proxy.client().output().len());
        let is_stalled = unsent >= OUTPUT_BYTES && self.proxy.client().is_open();
        let reads_brokers = self.memory.admits_replies(context, &mut self.proxy, is_stalled) && !is_stalled;
        let is_overfull = unsent as u64 > OVERFULL_BYTES + self.amqp.server.max_message_bytes;
        // A session cannot empty while the brokers are not read, and the client may be stuck in a write.
        let (kept, is_full) = self.proxy.kept_requests();
        let has_room = !is_overfull
            && (!is_full || !reads_brokers && (kept as u64) < OVERFULL_BYTES)
            && self.proxy.brokers().all(|it| it.is_closed() || it.output().len() < OUTPUT_BYTES);
        let reads_client =
            self.memory.admits_requests(context, &mut self.proxy) && has_room && self.proxy.wants_requests();

        let mut progress = self.client.transfer(context, now, self.proxy.client(), reads_client);
        progress |= self.upstreams.transfer(context, &mut self.proxy, reads_brokers);
        // A tunnel's home sends no messages, and its end must be noticed.
        let (reads_home, (home, _)) = (reads_brokers || self.tunnel.is_some(), self.proxy.broker(BrokerId::HOME));
        progress |= self.home.transfer(context, now, home, reads_home);
        if !reads_home {
            home.handle_unread(now);
        }
        let client = self.proxy.client();
        self.excuse.review(self.memory.replies_wait(), is_stalled, client.output().len() < unsent);
        if !reads_client {
            client.handle_unread(now);
        }
        // Bodies are not streamed here, so a client could otherwise begin a large message on every channel.
        if client.assembling_bytes() as u64 > 2 * self.amqp.server.max_message_bytes {
            let text = "incomplete messages use more than twice the largest message size";
            client.close_connection(now, ReplyCode::ResourceError, text, MethodId::NONE);
        }
        self.is_unread = unsent > 0 && client.output().len() == unsent;
        self.deadline = match (client.is_closed(), self.is_unread) {
            (true, _) => self.deadline.or(Some(Instant::now() + LINGER)),
            (false, true) => self.deadline.or(Some(Instant::now() + self.amqp.config.clients.send_timeout)),
            (false, false) => None,
        };
        let timeout = self.proxy.poll_timeout().map(|at| self.amqp.started + at);
        let review = (!reads_brokers).then(|| Instant::now() + EXCUSE_INTERVAL);
        let wake = [timeout, self.deadline, review, self.memory.recheck_at()].into_iter().flatten().min();
        if self.timer.poll_until(context, wake).is_ready() {
            if let Some(text) = self.memory.check_deadline(self.amqp.config.clients.send_timeout) {
                self.proxy.client().close_connection(now, ReplyCode::ResourceError, &text, MethodId::NONE);
            }
            self.proxy.handle_timeout(self.now());
            progress = true;
        }
        if progress { Poll::Ready(()) } else { Poll::Pending }
    }
}
