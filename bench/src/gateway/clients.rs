//! Many mostly idle clients, each with its own connection, queue and consumer, that can be asked to prove that they
//! work.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use understudy_loadgen::{Link, LinkError, QueuePlan, Target};
use understudy_protocol::{BasicProperties, ClientEvent, DeliveryTag, Method, PublishRef, basic, confirm, queue};
use understudy_record::{Body, ShortStr};

use super::GatewayError;

/// One client in this many always holds an unacknowledged delivery.
pub(super) const HOLDING_ONE_IN: usize = 10;
const MESSAGE_BYTES: usize = 1024;
/// Handshakes in progress: enough to share commits, and well within a listener's backlog.
const MAX_CONNECTING: usize = 64;
/// The default of most client libraries.
const HEARTBEAT_SECONDS: u16 = 60;
/// Rare, so that thousands of idle clients take no CPU time from the processes being measured.
const TICK: Duration = Duration::from_secs(5);
/// A round fails if no further client finishes it for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Dropping it closes all sockets.
pub(super) struct Clients {
    round: watch::Sender<u8>,
    /// Each client sends the time at which it finished a round.
    finished: mpsc::Receiver<Instant>,
    /// A task ends only by failing.
    tasks: JoinSet<String>,
}

impl Clients {
    /// Connects one client for each number and completes a first round.
    pub(super) async fn connect(target: &Target, numbers: Range<usize>) -> Result<Self, GatewayError> {
        let target = Arc::new(Target { heartbeat_seconds: HEARTBEAT_SECONDS, ..target.clone() });
        let connecting = Arc::new(Semaphore::new(MAX_CONNECTING));
        let (round, rounds) = watch::channel(0);
        let (report, finished) = mpsc::channel(numbers.len().max(1));
        let mut tasks = JoinSet::new();
        for number in numbers {
            let (target, connecting, rounds, report) =
                (target.clone(), connecting.clone(), rounds.clone(), report.clone());
            tasks.spawn(async move {
                let permit = connecting.acquire().await;
                let client = Client::connect(&target, number).await;
                drop(permit);
                let error = match client {
                    Ok(client) => client.run(rounds, report).await,
                    Err(error) => error.into(),
                };
                format!("client {number} failed: {error}")
            });
        }
        let mut clients = Self { round, finished, tasks };
        clients.await_round().await?;
        Ok(clients)
    }

    /// Has each client publish a message to its queue, and returns when the last one had its confirm and its delivery.
    ///
    /// The prefetch limit is 1, so a client that held a delivery finishes only if its acknowledgement took effect.
    pub(super) async fn round(&mut self) -> Result<Instant, GatewayError> {
        self.round.send_modify(|round| *round = round.wrapping_add(1));
        self.await_round().await
    }

    /// Waits, and fails if a client loses its connection or receives anything meanwhile.
    pub(super) async fn rest(&mut self, length: Duration) -> Result<(), GatewayError> {
        match tokio::time::timeout(length, first_failure(&mut self.tasks)).await {
            Ok(failure) => Err(failure),
            Err(_) => Ok(()),
        }
    }

    async fn await_round(&mut self) -> Result<Instant, GatewayError> {
        let count = self.tasks.len();
        let mut last = Instant::now();
        for done in 0..count {
            tokio::select! {
                Some(at) = self.finished.recv() => last = last.max(at),
                failure = first_failure(&mut self.tasks) => return Err(failure),
                () = tokio::time::sleep(PROGRESS_TIMEOUT) => {
                    let seconds = PROGRESS_TIMEOUT.as_secs();
                    let text = format!("only {done} of {count} clients work; no other responded for {seconds} s");
                    return Err(GatewayError::Failed(text));
                }
            }
        }
        Ok(last)
    }
}

async fn first_failure(tasks: &mut JoinSet<String>) -> GatewayError {
    GatewayError::Failed(match tasks.join_next().await {
        Some(Ok(failure)) => failure,
        Some(Err(error)) => format!("a client's task failed: {error}"),
        None => "there are no clients".to_owned(),
    })
}

struct Client {
    link: Link,
    queue: ShortStr,
    holds: bool,
    held: Option<DeliveryTag>,
}

impl Client {
    async fn connect(target: &Target, number: usize) -> Result<Self, LinkError> {
        let mut link = Link::connect(target, target.addresses.first().ok_or(LinkError::NoAddress)?).await?;
        link.tick_every(TICK);
        let declare = QueuePlan::durable(format!("session-{number}")).declare().ok_or(LinkError::QueueName)?;
        let queue = declare.queue.clone();
        link.request(declare.into(), queue::DeclareOk::ID).await?;
        link.request(confirm::Select::default().into(), confirm::SelectOk::ID).await?;
        link.request(basic::Qos { prefetch_count: 1, ..basic::Qos::default() }.into(), basic::QosOk::ID).await?;
        let consume = basic::Consume { queue: queue.clone(), ..basic::Consume::default() };
        link.request(consume.into(), basic::ConsumeOk::ID).await?;
        Ok(Self { link, queue, holds: number.is_multiple_of(HOLDING_ONE_IN), held: None })
    }

    /// Runs until it fails or is aborted.
    async fn run(mut self, mut rounds: watch::Receiver<u8>, report: mpsc::Sender<Instant>) -> GatewayError {
        loop {
            let round = *rounds.borrow_and_update();
            if let Err(error) = self.exchange(round).await {
                return error;
            }
            report.send(Instant::now()).await.ok();
            tokio::select! {
                Ok(()) = rounds.changed() => {}
                event = self.next_event() => return event.map_or_else(Into::into, |event| unexpected(&event)),
            }
        }
    }

    async fn exchange(&mut self, round: u8) -> Result<(), GatewayError> {
        if let Some(tag) = self.held.take() {
            self.link.acknowledge(tag, false);
        }
        let body = Body::new(vec![round; MESSAGE_BYTES].into());
        let properties = BasicProperties { delivery_mode: Some(2), ..BasicProperties::default() }.encode();
        let (routing_key, properties) = (self.queue.as_bytes(), properties.as_bytes());
        let message = PublishRef { exchange: b"", routing_key, mandatory: true, properties, body: &body };
        self.link.publish(&message).map_err(LinkError::from)?;
        let (mut confirmed, mut delivered) = (false, false);
        while !(confirmed && delivered) {
            match self.next_event().await? {
                ClientEvent::Method(_, Method::BasicAck(_)) if !confirmed => confirmed = true,
                ClientEvent::Delivery(_, delivery) if !delivered && delivery.body == body => {
                    delivered = true;
                    if self.holds {
                        self.held = Some(delivery.delivery_tag);
                    } else {
                        self.link.acknowledge(delivery.delivery_tag, false);
                    }
                }
                event => return Err(unexpected(&event)),
            }
        }
        Ok(())
    }

    /// Cancel-safe. Flow control is not a fault, so it is skipped.
    async fn next_event(&mut self) -> Result<ClientEvent, LinkError> {
        loop {
            match self.link.poll_event()? {
                Some(ClientEvent::Blocked { .. } | ClientEvent::Unblocked) => {}
                Some(event) => return Ok(event),
                None => self.link.turn().await?,
            }
        }
    }
}

fn unexpected(event: &ClientEvent) -> GatewayError {
    GatewayError::Failed(match event {
        ClientEvent::Delivery(..) => "a message was delivered twice".to_owned(),
        ClientEvent::Return(..) => "a message was returned, so its queue is gone".to_owned(),
        event => format!("unexpected event: {event:?}"),
    })
}
