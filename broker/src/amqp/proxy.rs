//! Drives the [`Proxy`] of one client in a virtual host that has proxy queues or exchanges.

mod memory;
mod routes;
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
use understudy_protocol::{ChannelId, ClientConfig, FieldTable, FieldValue, MethodId, ReplyCode, ServerConnection};

use self::memory::Memory;
use self::routes::{Refusal, Routes};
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
    memory: Memory,
    excuse: Excuse,
    timer: Timer,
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
    let mut driver = Driver {
        proxy: Proxy::new(amqp.started.elapsed(), protocol, config),
        client,
        home: Socket::new(home, ReadBuffer::default()),
        upstreams: Upstreams::new(amqp.clone(), info.clone()),
        memory: Memory::new(amqp.memory.tenant(&info.vhost.to_text())),
        excuse,
        routes: Routes::new(amqp.clone(), info),
        timer: Timer::default(),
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
    drop((driver.home, driver.upstreams, driver.proxy, driver.memory));
    let (mut reading, mut writing) = tokio::io::split(driver.client.into_stream());
    if is_closed_by_peer {
        understudy_net::socket::await_hang_up(&mut reading).await;
    }
    part(&mut reading, &mut writing).await;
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
        is_late || self.proxy.has_ended() && !self.client.has_output(self.proxy.client())
    }

    async fn forward(&mut self, channel: ChannelId, request: Request) -> Result<(), Refusal> {
        let route = self.routes.route(request).await?;
        let mut steps = Vec::with_capacity(route.steps.len());
        for (place, request) in route.steps {
            steps.push(match place {
                Some(place) => (self.upstreams.connect(&mut self.proxy, &place.name, place.upstream).await?, request),
                None => (BrokerId::HOME, request),
            });
        }
        self.proxy.forward(self.now(), channel, steps, route.main);
        Ok(())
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
        progress |= self.upstreams.poll_redials(context, &mut self.proxy);
        for (connection, socket) in
            self.proxy.brokers().zip([Some(&mut self.home)].into_iter().chain(self.upstreams.sockets()))
        {
            progress |= socket.is_some_and(|socket| socket.transfer(context, now, connection, reads_brokers));
            if !reads_brokers {
                connection.handle_unread(now);
            }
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
        self.deadline = match (client.is_closed(), unsent > 0 && client.output().len() == unsent) {
            (true, _) => self.deadline.or(Some(Instant::now() + LINGER)),
            (false, true) => self.deadline.or(Some(Instant::now() + self.amqp.config.clients.send_timeout)),
            (false, false) => None,
        };
        let of_links: Option<Duration> = self.proxy.brokers().filter_map(|it| it.poll_timeout()).min();
        let timeout = self.proxy.poll_timeout().into_iter().chain(of_links).min().map(|at| self.amqp.started + at);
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
