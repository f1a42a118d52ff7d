//! An AMQP client connection with one channel, driven by a single task. It does not track messages.

use std::io;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::time::Sleep;
use understudy_protocol::{
    ChannelId, ClientConfig, ClientConnection, ClientEnd, ClientEvent, DeliveryTag, GotMessage, HeaderTooLarge, Method,
    MethodId, PublishRef, basic,
};
use understudy_record::ShortStr;

use crate::target::{QueuePlan, Target};
use crate::transport::Transport;

const CHANNEL: ChannelId = ChannelId(1);
/// The first read size. It doubles whenever a read fills it, so idle connections stay small.
const MIN_READ_BYTES: usize = 4 * 1024;
/// Four messages of 64 KiB. Each read also moves the incomplete frame that the last one left.
const MAX_READ_BYTES: usize = 256 * 1024;
/// The connection's output buffer shrinks to 16 KiB after each write, and growing it again costs page faults. A burst
/// of messages is therefore moved to [`Link::burst`] in pieces of this size.
const BURST_STEP_BYTES: usize = 12 * 1024;
/// The connection does not copy longer bodies, so they do not grow its buffer.
const MAX_BURST_BODY_BYTES: usize = 1024;
/// Maximum number of outstanding requests; enough to hide the round-trip time.
const PIPELINE: usize = 64;
/// How often an idle task checks for a stop request, a confirm timeout or a due heartbeat.
const TICK: Duration = Duration::from_millis(5);
/// The socket is dropped if a graceful close takes longer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("no address to connect to")]
    NoAddress,
    #[error("the queue name is longer than 255 bytes")]
    QueueName,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the broker did not respond within {} ms", .0.as_millis())]
    TimedOut(Duration),
    #[error("no confirm for {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("the broker closed the connection: {code} {text}")]
    ClosedByBroker { code: u16, text: String },
    #[error("the broker closed the channel: {code} {text}")]
    ChannelClosed { code: u16, text: String },
    #[error("the broker cancelled the consumer")]
    ConsumerCancelled,
    #[error("connection ended: {0}")]
    Ended(String),
    #[error(transparent)]
    HeaderTooLarge(#[from] HeaderTooLarge),
}

/// An AMQP client connection with one open channel.
pub struct Link {
    transport: Transport,
    connection: ClientConnection,
    input: BytesMut,
    read_bytes: usize,
    /// Output that precedes the connection's own. It keeps its capacity.
    burst: BytesMut,
    /// The protocol state machine counts time from here.
    origin: Instant,
    tick: Pin<Box<Sleep>>,
    tick_every: Duration,
    has_read: bool,
}

impl Link {
    /// Connects and declares the queue within [`Target::attempt_limit`].
    pub(crate) async fn open(target: &Target, address: &str, queue: &QueuePlan) -> Result<Self, LinkError> {
        let opening = async {
            let mut link = Self::connect(target, address).await?;
            let declare = queue.declare().ok_or(LinkError::QueueName)?;
            link.request(declare.into(), understudy_protocol::queue::DeclareOk::ID).await?;
            Ok(link)
        };
        tokio::time::timeout(target.attempt_limit, opening)
            .await
            .unwrap_or(Err(LinkError::TimedOut(target.attempt_limit)))
    }

    /// Connects and opens the channel. The caller must apply a timeout.
    pub async fn connect(target: &Target, address: &str) -> Result<Self, LinkError> {
        Self::connect_with_tick(target, address, TICK).await
    }

    /// The same, with the period of [`Self::tick_every`] already in effect during the handshake.
    pub async fn connect_with_tick(target: &Target, address: &str, period: Duration) -> Result<Self, LinkError> {
        let transport = Transport::connect(address, target.tls.as_ref()).await?;
        let config = ClientConfig {
            user: target.user.clone(),
            password: target.password.clone(),
            virtual_host: target.virtual_host.clone(),
            heartbeat_seconds: target.heartbeat_seconds,
            ..ClientConfig::default()
        };
        let mut link = Self {
            transport,
            connection: ClientConnection::new(Duration::ZERO, config),
            input: BytesMut::new(),
            read_bytes: MIN_READ_BYTES,
            burst: BytesMut::new(),
            origin: Instant::now(),
            tick: Box::pin(tokio::time::sleep(period)),
            tick_every: period,
            has_read: false,
        };
        link.await_event(|event| matches!(event, ClientEvent::Connected { .. }).then_some(())).await?;
        link.connection.open_channel(CHANNEL);
        link.await_event(|event| matches!(event, ClientEvent::ChannelOpened(_)).then_some(())).await?;
        Ok(link)
    }

    /// Sends a method and waits for its reply. Other events are dropped meanwhile, so use this only while no messages
    /// flow.
    pub async fn request(&mut self, method: Method, answer: MethodId) -> Result<Method, LinkError> {
        self.connection.send_method(CHANNEL, &method);
        self.await_event(|event| match event {
            ClientEvent::Method(_, method) if method.id() == answer => Some(method),
            _ => None,
        })
        .await
    }

    /// Pipelines the methods and passes their replies to `take` in order.
    pub async fn request_all(
        &mut self,
        methods: impl IntoIterator<Item = Method>,
        answer: MethodId,
        mut take: impl FnMut(Method),
    ) -> Result<(), LinkError> {
        let mut methods = methods.into_iter().fuse();
        let mut open = 0;
        loop {
            for method in methods.by_ref().take(PIPELINE - open) {
                self.connection.send_method(CHANNEL, &method);
                open += 1;
            }
            if open == 0 {
                return Ok(());
            }
            let answered = self.await_event(|event| match event {
                ClientEvent::Method(_, method) if method.id() == answer => Some(method),
                _ => None,
            });
            take(answered.await?);
            open -= 1;
        }
    }

    /// Gets one message with automatic acknowledgement. Returns `None` if the queue is empty.
    pub async fn get(&mut self, queue: ShortStr) -> Result<Option<GotMessage>, LinkError> {
        self.connection.send_method(CHANNEL, &basic::Get { queue, no_ack: true }.into());
        self.await_event(|event| match event {
            ClientEvent::GotMessage(_, message) => Some(Some(message)),
            ClientEvent::Method(_, Method::BasicGetEmpty(_)) => Some(None),
            _ => None,
        })
        .await
    }

    async fn await_event<T>(&mut self, mut wanted: impl FnMut(ClientEvent) -> Option<T>) -> Result<T, LinkError> {
        loop {
            while let Some(event) = self.connection.poll_event() {
                if let Some(failure) = failure_in(&event) {
                    return Err(failure);
                }
                if let Some(found) = wanted(event) {
                    return Ok(found);
                }
            }
            self.turn().await?;
        }
    }

    /// Sets how long [`Self::turn`] waits for input. It must be well below the heartbeat interval. The default is 5 ms.
    pub fn tick_every(&mut self, period: Duration) {
        self.tick_every = period;
    }

    /// Writes pending output and reads once. If there is no input, waits for input or the next tick.
    pub async fn turn(&mut self) -> Result<(), LinkError> {
        tokio::task::consume_budget().await;
        loop {
            self.write()?;
            if self.read()? {
                return Ok(());
            }
            let has_output = self.pending_bytes() > 0;
            tokio::select! {
                biased;
                ready = self.transport.ready(has_output) => ready?,
                () = &mut self.tick => {
                    self.tick.as_mut().reset(tokio::time::Instant::now() + self.tick_every);
                    let now = self.origin.elapsed();
                    if self.connection.poll_timeout().is_some_and(|due| due <= now) {
                        self.connection.handle_timeout(now);
                        self.write()?;
                    }
                    return Ok(());
                }
            }
        }
    }

    fn write(&mut self) -> io::Result<()> {
        self.transport.write(&mut (&mut self.burst).chain(self.connection.output()))
    }

    /// Returns whether data or the end of the stream arrived.
    fn read(&mut self) -> io::Result<bool> {
        self.input.reserve(self.connection.wanted_bytes(&self.input).max(self.read_bytes));
        match self.transport.read(&mut self.input)? {
            None => return Ok(false),
            Some(0) => self.connection.handle_eof(),
            Some(read) => {
                if read >= self.read_bytes {
                    self.read_bytes = MAX_READ_BYTES.min(2 * self.read_bytes);
                }
                self.has_read = true;
                self.connection.handle_bytes(self.origin.elapsed(), &mut self.input);
            }
        }
        Ok(true)
    }

    /// Whether data has arrived since the last call.
    pub(crate) fn saw_traffic(&mut self) -> bool {
        std::mem::take(&mut self.has_read)
    }

    /// The next buffered event. Events that end the link are returned as errors.
    #[inline]
    pub fn poll_event(&mut self) -> Result<Option<ClientEvent>, LinkError> {
        let event = self.connection.poll_event();
        match event.as_ref().and_then(failure_in) {
            Some(failure) => Err(failure),
            None => Ok(event),
        }
    }

    pub fn send_method(&mut self, method: &Method) {
        self.connection.send_method(CHANNEL, method);
    }

    #[inline]
    pub fn publish(&mut self, message: &PublishRef<'_>) -> Result<(), HeaderTooLarge> {
        self.connection.publish(CHANNEL, message)?;
        let output = self.connection.output();
        if output.len() >= BURST_STEP_BYTES && message.body.len() <= MAX_BURST_BODY_BYTES {
            self.burst.put(output);
        }
        Ok(())
    }

    #[inline]
    pub fn acknowledge(&mut self, tag: DeliveryTag, multiple: bool) {
        self.connection.send_ack(CHANNEL, tag, multiple);
    }

    /// Bytes not yet written to the socket.
    pub(crate) fn pending_bytes(&mut self) -> usize {
        self.burst.len() + self.connection.output().len()
    }

    /// Closes gracefully. Returns `true` if the broker replied in time, and so has processed everything sent before.
    pub async fn close(mut self) -> bool {
        self.connection.close(self.origin.elapsed(), "done");
        let closing = async {
            while !self.connection.is_closed() {
                while let Some(event) = self.connection.poll_event() {
                    if let ClientEvent::Ended(end) = event {
                        return matches!(end, ClientEnd::ByUs);
                    }
                }
                if self.turn().await.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(CLOSE_TIMEOUT, closing).await.unwrap_or(false)
    }
}

fn failure_in(event: &ClientEvent) -> Option<LinkError> {
    match event {
        ClientEvent::ChannelClosed { code, text, .. } => {
            Some(LinkError::ChannelClosed { code: *code, text: text.to_text().into_owned() })
        }
        ClientEvent::Ended(ClientEnd::ByServer { code, text }) => {
            Some(LinkError::ClosedByBroker { code: *code, text: text.to_text().into_owned() })
        }
        ClientEvent::Ended(end) => Some(LinkError::Ended(format!("{end:?}"))),
        ClientEvent::Method(_, Method::BasicCancel(_)) => Some(LinkError::ConsumerCancelled),
        _ => None,
    }
}

/// Connects to the target's addresses in rotation.
pub(crate) struct Dialer {
    target: Target,
    queue: QueuePlan,
    next: usize,
}

/// The pause after the last address fails: long enough to spare the brokers, and short compared with a failover.
const ROUND_PAUSE: Duration = Duration::from_millis(10);

impl Dialer {
    pub(crate) fn new(target: Target, queue: QueuePlan) -> Self {
        Self { target, queue, next: 0 }
    }

    /// Tries the next address, and returns that address with the result.
    pub(crate) async fn attempt(&mut self) -> Result<(Link, String), (String, LinkError)> {
        let Some(address) = self.target.addresses.get(self.next).cloned() else {
            return Err((String::new(), LinkError::NoAddress));
        };
        self.next = (self.next + 1) % self.target.addresses.len();
        match Link::open(&self.target, &address, &self.queue).await {
            Ok(link) => Ok((link, address)),
            Err(error) => {
                if self.next == 0 {
                    tokio::time::sleep(ROUND_PAUSE).await;
                }
                Err((address, error))
            }
        }
    }
}
