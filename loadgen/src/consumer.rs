//! A consumer that records every delivery in the ledger, acknowledges it, and reconnects to the next address after a
//! connection failure.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use understudy_protocol::{ClientEvent, Delivery, basic};

use crate::latency::Latencies;
use crate::ledger::{Arrival, ConnectionId, Ledger};
use crate::link::{Dialer, Link, LinkError};
use crate::stamp::Stamp;
use crate::target::{QueuePlan, Target};
use crate::wait;

/// Later errors are dropped from the report.
const MAX_ERRORS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const UNPOISONED: &str = "no task panics while holding this lock";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckPolicy {
    /// Acknowledge each message separately, as most applications do.
    Each,
    /// Acknowledge all messages from one socket read together.
    PerRead,
}

#[derive(Clone, Debug)]
pub struct ConsumerPlan {
    /// Maximum number of unacknowledged deliveries.
    pub prefetch: u16,
    pub ack: AckPolicy,
    /// Length of the warm-up, which starts at the first connection and is not measured.
    pub measure_from: Duration,
}

impl Default for ConsumerPlan {
    fn default() -> Self {
        Self { prefetch: 1000, ack: AckPolicy::Each, measure_from: Duration::ZERO }
    }
}

/// A running consumer. Dropping it aborts the connection without sending pending acknowledgements.
#[derive(Debug)]
pub struct Consumer {
    shared: Arc<Shared>,
    ledger: Ledger,
    /// Holds one task and aborts it on drop.
    task: JoinSet<ConsumerReport>,
}

#[derive(Clone, Debug, Default)]
pub struct ConsumerReport {
    /// Includes repeated deliveries.
    pub delivered: u64,
    /// Deliveries during `measured_for`, which starts after the warm-up.
    pub measured_delivered: u64,
    pub measured_for: Duration,
    /// Time from creation to delivery.
    pub latency: Latencies,
    pub reconnects: u64,
    pub errors: Vec<String>,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    measured: AtomicBool,
    ready: AtomicBool,
    delivered: AtomicU64,
    /// The latest creation time of a delivered message, in nanoseconds since the start of the run.
    newest: AtomicU64,
    address: Mutex<Option<String>>,
}

impl Consumer {
    pub fn start(ledger: &Ledger, target: Target, queue: QueuePlan, plan: ConsumerPlan) -> Self {
        let shared = Arc::new(Shared::default());
        let state = Task {
            ledger: ledger.clone(),
            shared: shared.clone(),
            dialer: Dialer::new(target, queue.clone()),
            queue,
            plan,
            measure_from: None,
            newest: Duration::ZERO,
            report: ConsumerReport::default(),
        };
        let mut task = JoinSet::new();
        task.spawn(state.run());
        Self { shared, ledger: ledger.clone(), task }
    }

    /// Deliveries so far, including repeated ones.
    pub fn delivered(&self) -> u64 {
        self.shared.delivered.load(Ordering::Acquire)
    }

    /// The broker's address, while connected.
    pub fn address(&self) -> Option<String> {
        self.shared.address.lock().expect(UNPOISONED).clone()
    }

    /// Waits until the broker has accepted the consumer. Returns `false` on timeout.
    pub async fn wait_ready(&self, within: Duration) -> bool {
        wait::until(within, POLL_INTERVAL, || self.shared.ready.load(Ordering::Acquire)).await
    }

    /// Waits until [`Self::delivered`] has reached `count`. Returns `false` on timeout.
    pub async fn wait_delivered(&self, count: u64, within: Duration) -> bool {
        wait::until(within, POLL_INTERVAL, || self.delivered() >= count).await
    }

    /// Waits for the delivery of a message created after `failed_at`, and returns the time since then, or `None` on
    /// timeout. Call it immediately after the failure: it polls every millisecond and reads the clock afterwards.
    pub async fn recovery(&self, failed_at: Instant, within: Duration) -> Option<Duration> {
        let since_start = self.ledger.time_of(failed_at);
        let recovered = || Duration::from_nanos(self.shared.newest.load(Ordering::Acquire)) > since_start;
        wait::until(within, POLL_INTERVAL, recovered).await.then(|| failed_at.elapsed())
    }

    /// Ends the measurement. The consumer continues to drain the queue.
    pub fn end_measure(&self) {
        self.shared.measured.store(true, Ordering::Release);
    }

    /// Sends pending acknowledgements and closes the connection gracefully.
    pub async fn stop(mut self) -> ConsumerReport {
        self.shared.stop.store(true, Ordering::Release);
        let ended = self.task.join_next().await.expect("one task was spawned, and is joined here only");
        ended.expect("a consumer's task neither panics nor is aborted")
    }
}

struct Task {
    ledger: Ledger,
    shared: Arc<Shared>,
    dialer: Dialer,
    queue: QueuePlan,
    plan: ConsumerPlan,
    /// Set at the first connection.
    measure_from: Option<Duration>,
    /// The latest creation time of a delivered message.
    newest: Duration,
    report: ConsumerReport,
}

impl Task {
    async fn run(mut self) -> ConsumerReport {
        let mut connected_before = false;
        while !self.shared.stop.load(Ordering::Acquire) {
            let (link, address) = match self.dialer.attempt().await {
                Ok(found) => found,
                Err((address, error)) => {
                    self.note_error(&address, &error);
                    continue;
                }
            };
            self.report.reconnects += u64::from(std::mem::replace(&mut connected_before, true));
            *self.shared.address.lock().expect(UNPOISONED) = Some(address.clone());
            if let Err(error) = self.serve(link).await {
                self.note_error(&address, &error);
            }
            *self.shared.address.lock().expect(UNPOISONED) = None;
            self.shared.ready.store(false, Ordering::Release);
        }
        self.report
    }

    async fn serve(&mut self, mut link: Link) -> Result<(), LinkError> {
        let now = self.ledger.now();
        let connection = self.ledger.book().open_connection(now);
        self.measure_from.get_or_insert(now + self.plan.measure_from);
        let outcome = self.consume(&mut link, connection).await;
        if outcome.is_ok() && link.close().await {
            self.ledger.book().close(connection);
        } else {
            self.ledger.book().lose(connection, self.ledger.now());
        }
        outcome
    }

    async fn consume(&mut self, link: &mut Link, connection: ConnectionId) -> Result<(), LinkError> {
        let qos = basic::Qos { prefetch_count: self.plan.prefetch, ..basic::Qos::default() };
        link.request(qos.into(), basic::QosOk::ID).await?;
        let queue = self.queue.short_name().ok_or(LinkError::QueueName)?;
        // `request` would drop deliveries that arrive in the same read as the reply.
        link.send_method(&basic::Consume { queue, ..basic::Consume::default() }.into());
        let mut arrivals = Vec::new();
        while !self.shared.stop.load(Ordering::Acquire) {
            link.turn().await?;
            let outcome = self.take_events(link, connection, &mut arrivals);
            arrivals.clear();
            outcome?;
        }
        Ok(())
    }

    /// Records and acknowledges the received deliveries, even if a connection error follows them.
    fn take_events(
        &mut self,
        link: &mut Link,
        connection: ConnectionId,
        arrivals: &mut Vec<Arrival>,
    ) -> Result<(), LinkError> {
        let now = self.ledger.now();
        let mut latest = None;
        let mut foreign = 0;
        let outcome = loop {
            match link.poll_event() {
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
                Ok(Some(ClientEvent::Delivery(_, delivery))) => {
                    latest = Some(delivery.delivery_tag);
                    self.report.delivered += 1;
                    match self.arrival(&delivery, now) {
                        Some(arrival) => arrivals.push(arrival),
                        None => foreign += 1,
                    }
                    if self.plan.ack == AckPolicy::Each {
                        link.acknowledge(delivery.delivery_tag, false);
                    }
                }
                Ok(Some(ClientEvent::Method(_, method))) if method.id() == basic::ConsumeOk::ID => {
                    self.shared.ready.store(true, Ordering::Release);
                }
                Ok(Some(_)) => {}
            }
        };
        if self.plan.ack == AckPolicy::PerRead
            && let Some(tag) = latest
        {
            link.acknowledge(tag, true);
        }
        if !link.saw_traffic() {
            return outcome;
        }
        let mut book = self.ledger.book();
        // A primary that switches over drops acknowledgements for a while, and then closes the connection.
        if outcome.is_ok() {
            book.note_traffic(connection, now);
        }
        book.note_foreign(foreign);
        if let Some(tag) = latest {
            book.deliver(connection, arrivals);
            book.acknowledge(connection, now, tag.0);
            book.note_newest_message(connection, self.newest);
            self.shared.delivered.store(self.report.delivered, Ordering::Release);
            self.shared.newest.store(u64::try_from(self.newest.as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
        }
        outcome
    }

    fn arrival(&mut self, delivery: &Delivery, now: Duration) -> Option<Arrival> {
        let stamp = Stamp::decode(&delivery.body).filter(|stamp| stamp.run == self.ledger.run())?;
        if let Some(from) =
            self.measure_from.filter(|from| now >= *from && !self.shared.measured.load(Ordering::Acquire))
        {
            self.report.measured_delivered += 1;
            self.report.measured_for = now - from;
            if stamp.created >= from {
                self.report.latency.record(now.saturating_sub(stamp.created));
            }
        }
        self.newest = self.newest.max(stamp.created);
        let Stamp { producer, sequence, .. } = stamp;
        Some(Arrival { producer, sequence, tag: delivery.delivery_tag.0, redelivered: delivery.redelivered })
    }

    fn note_error(&mut self, address: &str, error: &LinkError) {
        if self.report.errors.len() < MAX_ERRORS {
            self.report.errors.push(format!("{address}: {error}"));
        }
    }
}
