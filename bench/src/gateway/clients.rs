//! Many mostly idle clients, each with its own connection, queue and consumer, that can be asked to prove that they
//! work.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use understudy_loadgen::{Link, LinkError, QueuePlan, Target};
use understudy_protocol::{BasicProperties, ClientEvent, DeliveryTag, Method, PublishRef, basic, confirm, queue};
use understudy_record::Body;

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
/// The mean pause before each further attempt to reconnect. The first attempt is immediate.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How a client handles the loss of its connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnLoss {
    Fail,
    Reconnect,
}

/// Dropping it closes all sockets.
pub(crate) struct Clients {
    round: watch::Sender<u8>,
    /// Each client sends the time at which it finished a round.
    finished: mpsc::Receiver<Instant>,
    /// A task ends only by failing.
    tasks: JoinSet<String>,
}

impl Clients {
    /// Connects one client for each number and completes a first round.
    pub(super) async fn connect(target: &Target, numbers: Range<usize>) -> Result<Self, GatewayError> {
        Self::start(target, numbers, OnLoss::Fail).await
    }

    /// The same with ordinary clients, spread over the target's addresses. After losing its connection, a client moves
    /// to the next address, declares its queue and consumer again, and republishes an unconfirmed message.
    pub(crate) async fn connect_ordinary(target: &Target, numbers: Range<usize>) -> Result<Self, GatewayError> {
        Self::start(target, numbers, OnLoss::Reconnect).await
    }

    async fn start(target: &Target, numbers: Range<usize>, on_loss: OnLoss) -> Result<Self, GatewayError> {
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
                let client = Client::connect(target, number, on_loss).await;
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
    pub(crate) async fn round(&mut self) -> Result<Instant, GatewayError> {
        self.round.send_modify(|round| *round = round.wrapping_add(1));
        self.await_round().await
    }

    /// Waits, and fails if a client loses its connection or receives anything meanwhile.
    pub(crate) async fn rest(&mut self, length: Duration) -> Result<(), GatewayError> {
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
    target: Arc<Target>,
    /// Selects the address, modulo their number.
    address: usize,
    on_loss: OnLoss,
    link: Link,
    declare: queue::Declare,
    holds: bool,
    held: Option<DeliveryTag>,
}

impl Client {
    async fn connect(target: Arc<Target>, number: usize, on_loss: OnLoss) -> Result<Self, LinkError> {
        let declare = QueuePlan::durable(format!("session-{number}")).declare().ok_or(LinkError::QueueName)?;
        let link = Self::open(&target, number, &declare).await?;
        let holds = on_loss == OnLoss::Fail && number.is_multiple_of(HOLDING_ONE_IN);
        Ok(Self { target, address: number, on_loss, link, declare, holds, held: None })
    }

    async fn open(target: &Target, address: usize, declare: &queue::Declare) -> Result<Link, LinkError> {
        let index = address.checked_rem(target.addresses.len()).ok_or(LinkError::NoAddress)?;
        let mut link = Link::connect_with_tick(target, &target.addresses[index], TICK).await?;
        link.request(declare.clone().into(), queue::DeclareOk::ID).await?;
        link.request(confirm::Select::default().into(), confirm::SelectOk::ID).await?;
        link.request(basic::Qos { prefetch_count: 1, ..basic::Qos::default() }.into(), basic::QosOk::ID).await?;
        let consume = basic::Consume { queue: declare.queue.clone(), ..basic::Consume::default() };
        link.request(consume.into(), basic::ConsumeOk::ID).await?;
        Ok(link)
    }

    /// Runs until it fails or is aborted.
    async fn run(mut self, mut rounds: watch::Receiver<u8>, report: mpsc::Sender<Instant>) -> GatewayError {
        loop {
            let round = *rounds.borrow_and_update();
            while let Err(error) = self.exchange(round).await {
                if let Err(error) = self.recover(error).await {
                    return error;
                }
            }
            report.send(Instant::now()).await.ok();
            loop {
                let outcome = tokio::select! {
                    Ok(()) = rounds.changed() => break,
                    event = self.next_event() => event.map_err(Into::into).and_then(|event| self.take_other(event)),
                };
                if let Err(error) = outcome
                    && let Err(error) = self.recover(error).await
                {
                    return error;
                }
            }
        }
    }

    /// Tries until it succeeds; [`PROGRESS_TIMEOUT`] bounds the round. Returns `error` if it is fatal for this client.
    async fn recover(&mut self, error: GatewayError) -> Result<(), GatewayError> {
        if self.on_loss == OnLoss::Fail || !matches!(error, GatewayError::Link(_)) {
            return Err(error);
        }
        loop {
            self.address += 1;
            // Without a timeout: on a slow machine all clients would reach it together, and none would finish.
            if let Ok(link) = Self::open(&self.target, self.address, &self.declare).await {
                self.link = link;
                return Ok(());
            }
            tokio::time::sleep(RETRY_PAUSE.mul_f64(0.5 + rand::random::<f64>())).await;
        }
    }

    /// Handles an event that the client is not waiting for. Republishing can cause a duplicate delivery.
    fn take_other(&mut self, event: ClientEvent) -> Result<(), GatewayError> {
        match event {
            ClientEvent::Delivery(_, delivery) if self.on_loss == OnLoss::Reconnect => {
                self.link.acknowledge(delivery.delivery_tag, false);
                Ok(())
            }
            event => Err(unexpected(&event)),
        }
    }

    async fn exchange(&mut self, round: u8) -> Result<(), GatewayError> {
        if let Some(tag) = self.held.take() {
            self.link.acknowledge(tag, false);
        }
        let body = Body::new(vec![round; MESSAGE_BYTES].into());
        let properties = BasicProperties { delivery_mode: Some(2), ..BasicProperties::default() }.encode();
        let (routing_key, properties) = (self.declare.queue.as_bytes(), properties.as_bytes());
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
                event => self.take_other(event)?,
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
