//! A publisher that keeps a [`window`] of unconfirmed messages full. After a connection failure it reconnects to the
//! next address and republishes the unconfirmed messages.

mod schedule;
mod window;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use tokio::task::JoinSet;
use understudy_protocol::{BasicProperties, ClientEvent, Method, PublishRef, confirm};
use understudy_record::{Body, ShortStr};

use crate::latency::Latencies;
use crate::ledger::{Ledger, Outcome, ProducerId, Sequence};
use crate::link::{Dialer, Link, LinkError};
use crate::stamp::{MIN_MESSAGE_BYTES, Stamp};
use crate::target::{QueuePlan, Target};
use crate::wait;
use schedule::Schedule;
use window::{Sent, Window};

/// Publishing pauses at this much unwritten output, so that a window of large messages is not buffered all at once.
const MAX_PENDING_BYTES: usize = 512 * 1024;
/// Beyond this number, each new silence replaces the shortest one in the report.
const MAX_SILENCES: usize = 1000;
/// Shorter pauses between confirms are normal and are not listed.
const SILENCE: Duration = Duration::from_millis(20);
/// Later errors are dropped from the report.
const MAX_ERRORS: usize = 100;
/// The interval at which a rate-limited publisher creates messages.
const PACE: Duration = Duration::from_millis(1);
/// Confirms wake a publisher without a rate, so its timer only notices a stop request or a timeout. Many publishers with
/// short ticks would take CPU time from the brokers.
const IDLE_TICK: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

const UNPOISONED: &str = "no task panics while holding this lock";

#[derive(Clone, Debug)]
pub struct PublisherPlan {
    /// At least [`MIN_MESSAGE_BYTES`].
    pub message_bytes: usize,
    /// Maximum number of unconfirmed messages.
    pub window: usize,
    /// Messages per second; `None` publishes as fast as the window allows.
    pub rate: Option<u64>,
    /// Total number of messages, excluding republished ones; `None` publishes until stopped.
    pub limit: Option<u64>,
    /// Queues to publish to in rotation. If empty, the queue passed to [`Publisher::start`] is used.
    pub spread_over: Vec<QueuePlan>,
    pub persistent: bool,
    /// After waiting this long for a confirm, the publisher reconnects to the next address, unless the broker has
    /// blocked it.
    pub silence_limit: Duration,
    /// Length of the warm-up, which starts at the first connection and is not measured.
    pub measure_from: Duration,
}

impl Default for PublisherPlan {
    fn default() -> Self {
        Self {
            message_bytes: 1024,
            window: 500,
            rate: None,
            limit: None,
            spread_over: Vec::new(),
            persistent: true,
            silence_limit: Duration::from_secs(5),
            measure_from: Duration::ZERO,
        }
    }
}

/// A running publisher. Dropping it stops it without waiting for confirms.
#[derive(Debug)]
pub struct Publisher {
    shared: Arc<Shared>,
    ledger: Ledger,
    /// Holds one task and aborts it on drop.
    task: JoinSet<PublisherReport>,
}

/// A period in which messages were outstanding and no confirm arrived. Times are relative to the start of the run.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Silence {
    pub from: Duration,
    pub until: Duration,
}

impl Silence {
    pub fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }
}

/// The time from a noted failure to the first confirm of a message sent after it.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Recovery {
    /// Relative to the start of the run.
    pub failed_at: Duration,
    /// `None` if no later message was confirmed.
    pub after: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub struct PublisherReport {
    pub sent: u64,
    pub confirmed: u64,
    /// Confirms during `measured_for`, which lasts from the end of the warm-up to the stop.
    pub measured_confirmed: u64,
    pub measured_for: Duration,
    /// Time from creation to confirm. A republished message keeps its original creation time.
    pub latency: Latencies,
    pub silences: Vec<Silence>,
    pub longest_silence: Duration,
    pub recoveries: Vec<Recovery>,
    pub reconnects: u64,
    /// Messages returned as unroutable.
    pub returned: u64,
    /// Messages still unconfirmed at the end.
    pub unconfirmed: u64,
    pub errors: Vec<String>,
}

/// State shared between the task and its handle.
#[derive(Debug, Default)]
struct Shared {
    /// The drain deadline in nanoseconds since the start of the run; 0 until a stop is requested.
    stop_by: AtomicU64,
    confirmed: AtomicU64,
    reconnects: AtomicU64,
    blocked: AtomicBool,
    address: Mutex<Option<String>>,
    recoveries: Mutex<Vec<Recovery>>,
}

impl Publisher {
    pub fn start(ledger: &Ledger, target: Target, queue: QueuePlan, plan: PublisherPlan) -> Self {
        Self::spawn(ledger, target, queue, plan, false)
    }

    /// Like [`Self::start`], but each message's latency counts from the time at which [`PublisherPlan::rate`] made it
    /// due, even if a full window or a busy generator delays it. This avoids coordinated omission. Messages are due in
    /// steps of 0.5 ms, which a thread of the publisher signals.
    pub fn start_scheduled(ledger: &Ledger, target: Target, queue: QueuePlan, plan: PublisherPlan) -> Self {
        Self::spawn(ledger, target, queue, plan, true)
    }

    fn spawn(ledger: &Ledger, target: Target, queue: QueuePlan, plan: PublisherPlan, is_scheduled: bool) -> Self {
        let shared = Arc::new(Shared::default());
        let state = Task { is_scheduled, ..Task::new(ledger.clone(), shared.clone(), target, queue, plan) };
        let mut task = JoinSet::new();
        task.spawn(state.run());
        Self { shared, ledger: ledger.clone(), task }
    }

    pub fn confirmed(&self) -> u64 {
        self.shared.confirmed.load(Ordering::Acquire)
    }

    pub fn reconnects(&self) -> u64 {
        self.shared.reconnects.load(Ordering::Acquire)
    }

    /// Whether the broker has blocked the connection.
    pub fn blocked(&self) -> bool {
        self.shared.blocked.load(Ordering::Acquire)
    }

    /// The broker's address, while connected.
    pub fn address(&self) -> Option<String> {
        self.shared.address.lock().expect(UNPOISONED).clone()
    }

    /// Waits until `count` messages are confirmed in total. Returns `false` on timeout.
    pub async fn wait_confirmed(&self, count: u64, within: Duration) -> bool {
        wait::until(within, POLL_INTERVAL, || self.confirmed() >= count).await
    }

    /// Waits for the [`Recovery`] from a failure noted in the ledger and returns its duration, or `None` on timeout.
    pub async fn recovery(&self, failed_at: Instant, within: Duration) -> Option<Duration> {
        let failed_at = self.ledger.time_of(failed_at);
        let find =
            || self.shared.recoveries.lock().expect(UNPOISONED).iter().find(|r| r.failed_at == failed_at).copied();
        wait::until(within, POLL_INTERVAL, || find().is_some()).await;
        find()?.after
    }

    /// Stops creating messages and waits up to `drain` for outstanding confirms.
    pub async fn stop(mut self, drain: Duration) -> PublisherReport {
        let stop_by = self.ledger.now() + drain;
        self.shared.stop_by.store(u64::try_from(stop_by.as_nanos()).unwrap_or(u64::MAX).max(1), Ordering::Release);
        let ended = self.task.join_next().await.expect("one task was spawned, and is joined here only");
        ended.expect("a publisher's task neither panics nor is aborted")
    }
}

struct Task {
    ledger: Ledger,
    shared: Arc<Shared>,
    dialer: Dialer,
    queue: QueuePlan,
    plan: PublisherPlan,
    producer: ProducerId,
    window: Window,
    properties: Bytes,
    /// Buffer for stamps. They are copied out immediately, so its memory is reused.
    arena: BytesMut,
    /// The rest of every body, shared by reference.
    filler: Bytes,
    /// Reused for each read.
    confirms: Confirms,
    /// Start of the current wait for a confirm; `None` if no message is outstanding.
    quiet_since: Option<Duration>,
    /// Set at the first connection.
    measure_from: Option<Duration>,
    rate_from: Option<Duration>,
    is_scheduled: bool,
    /// Set at the first connection of a scheduled publisher.
    schedule: Option<Schedule>,
    /// Excludes republished messages.
    created: u64,
    failures_seen: usize,
    unrecovered: Vec<Duration>,
    report: PublisherReport,
}

impl Task {
    fn new(ledger: Ledger, shared: Arc<Shared>, target: Target, queue: QueuePlan, plan: PublisherPlan) -> Self {
        let producer = ledger.book().open_producer();
        let delivery_mode = if plan.persistent { 2 } else { 1 };
        let properties = BasicProperties { delivery_mode: Some(delivery_mode), ..BasicProperties::default() }.encode();
        Self {
            failures_seen: ledger.failures_noted(),
            ledger,
            shared,
            dialer: Dialer::new(target, queue.clone()),
            queue,
            producer,
            window: Window::new(plan.window),
            properties: properties.as_bytes().clone(),
            arena: BytesMut::new(),
            filler: vec![b'.'; plan.message_bytes.saturating_sub(MIN_MESSAGE_BYTES)].into(),
            confirms: Confirms::default(),
            plan,
            quiet_since: None,
            measure_from: None,
            rate_from: None,
            is_scheduled: false,
            schedule: None,
            created: 0,
            unrecovered: Vec::new(),
            report: PublisherReport::default(),
        }
    }

    async fn run(mut self) -> PublisherReport {
        let mut connected_before = false;
        while !self.is_finished() {
            let link = match self.dialer.attempt().await {
                Ok((link, address)) => {
                    *self.shared.address.lock().expect(UNPOISONED) = Some(address);
                    link
                }
                Err((address, error)) => {
                    self.note_error(&address, &error);
                    continue;
                }
            };
            if std::mem::replace(&mut connected_before, true) {
                self.report.reconnects += 1;
                self.shared.reconnects.store(self.report.reconnects, Ordering::Release);
            }
            let outcome = self.serve(link).await;
            let address = self.shared.address.lock().expect(UNPOISONED).take().unwrap_or_default();
            self.shared.blocked.store(false, Ordering::Release);
            match outcome {
                Ok(()) => break,
                Err(error) => self.note_error(&address, &error),
            }
            let abandoned = self.window.lose();
            self.ledger.book().settle(self.producer, &abandoned, Outcome::Abandoned);
        }
        self.report.unconfirmed = self.window.unconfirmed() as u64;
        self.report.recoveries = std::mem::take(&mut *self.shared.recoveries.lock().expect(UNPOISONED));
        let unrecovered = self.unrecovered.iter().map(|failed_at| Recovery { failed_at: *failed_at, after: None });
        self.report.recoveries.extend(unrecovered);
        self.report
    }

    async fn serve(&mut self, mut link: Link) -> Result<(), LinkError> {
        link.tick_every(if self.plan.rate.is_some() && !self.is_scheduled { PACE } else { IDLE_TICK });
        link.request(confirm::Select::default().into(), confirm::SelectOk::ID).await?;
        let now = self.ledger.now();
        self.measure_from.get_or_insert(now + self.plan.measure_from);
        self.rate_from.get_or_insert(now);
        if let Some(rate) = self.plan.rate.filter(|_| self.is_scheduled && self.schedule.is_none()) {
            self.schedule = Some(Schedule::start(self.ledger.clone(), now, rate)?);
        }
        let queues = if self.plan.spread_over.is_empty() {
            std::slice::from_ref(&self.queue)
        } else {
            self.plan.spread_over.as_slice()
        };
        let routing_keys =
            queues.iter().map(QueuePlan::short_name).collect::<Option<Vec<_>>>().ok_or(LinkError::QueueName)?;
        while !self.is_finished() {
            self.fill(&mut link, &routing_keys)?;
            match &self.schedule {
                None => link.turn().await?,
                Some(schedule) => tokio::select! {
                    biased;
                    turned = link.turn() => turned?,
                    () = schedule.next_step() => {}
                },
            }
            let read_at = self.ledger.now();
            self.take_events(&mut link, read_at)?;
            self.check_silence(now, read_at)?;
        }
        link.close().await;
        Ok(())
    }

    /// Publishes as many messages as the window, the rate and the socket allow. Retries go first.
    fn fill(&mut self, link: &mut Link, routing_keys: &[ShortStr]) -> Result<(), LinkError> {
        let now = self.ledger.now();
        let mut room = self.window.room();
        let mut new = self.new_messages_due(now);
        if room == 0 {
            return Ok(());
        }
        let ledger = self.ledger.clone();
        let mut book = ledger.book();
        while room > 0 && link.pending_bytes() < MAX_PENDING_BYTES {
            let created = match self.window.next_retry() {
                Some(created) => created,
                None if new > 0 => {
                    new -= 1;
                    self.created += 1;
                    self.schedule.as_ref().map_or(now, |schedule| schedule.due_time(self.created))
                }
                None => break,
            };
            let Some(sequence) = book.send(self.producer) else { break };
            let stamp = Stamp { run: self.ledger.run(), producer: self.producer, sequence, created };
            self.arena.extend_from_slice(&stamp.encode());
            let mut body = Body::new(self.arena.split().freeze());
            body.push(self.filler.clone());
            let routing_key = routing_keys[(self.report.sent % routing_keys.len() as u64) as usize].as_bytes();
            link.publish(&PublishRef {
                exchange: b"",
                routing_key,
                mandatory: true,
                properties: &self.properties,
                body: &body,
            })?;
            self.window.push(Sent { sequence, created, sent: now });
            self.quiet_since.get_or_insert(now);
            self.report.sent += 1;
            room -= 1;
        }
        Ok(())
    }

    fn new_messages_due(&self, now: Duration) -> u64 {
        let left = self.plan.limit.map_or(u64::MAX, |limit| limit.saturating_sub(self.created));
        left.min(self.new_messages_allowed(now))
    }

    fn new_messages_allowed(&self, now: Duration) -> u64 {
        match (self.is_stopping(), &self.schedule, self.plan.rate.zip(self.rate_from)) {
            (true, ..) => 0,
            (false, Some(schedule), _) => schedule.due_by(now).saturating_sub(self.created),
            (false, None, Some((rate, from))) => {
                let due = now.saturating_sub(from).as_secs_f64() * rate as f64;
                (due as u64).saturating_sub(self.created)
            }
            (false, ..) => u64::MAX,
        }
    }

    fn take_events(&mut self, link: &mut Link, now: Duration) -> Result<(), LinkError> {
        let mut confirms = std::mem::take(&mut self.confirms);
        let outcome = loop {
            match link.poll_event() {
                Ok(None) => break Ok(()),
                Ok(Some(event)) => self.take_event(event, now, &mut confirms),
                Err(error) => break Err(error),
            }
        };
        self.note_confirms(now, &confirms);
        confirms.confirmed.clear();
        confirms.nacked.clear();
        self.confirms = Confirms { latest_sent: Duration::ZERO, ..confirms };
        outcome
    }

    fn take_event(&mut self, event: ClientEvent, now: Duration, confirms: &mut Confirms) {
        match event {
            ClientEvent::Method(_, Method::BasicAck(ack)) => {
                let measure_from = self.measure_from.filter(|_| !self.is_stopping()).unwrap_or(Duration::MAX);
                self.window.settle(ack.delivery_tag.0, ack.multiple, |sent| {
                    confirms.confirmed.push(sent.sequence);
                    confirms.latest_sent = confirms.latest_sent.max(sent.sent);
                    if sent.created >= measure_from {
                        self.report.latency.record(now.saturating_sub(sent.created));
                    }
                });
            }
            ClientEvent::Method(_, Method::BasicNack(nack)) => {
                let mut retries = Vec::new();
                self.window.settle(nack.delivery_tag.0, nack.multiple, |sent| {
                    confirms.nacked.push(sent.sequence);
                    retries.push(sent.created);
                });
                retries.into_iter().for_each(|created| self.window.retry(created));
            }
            ClientEvent::Return(..) => self.report.returned += 1,
            ClientEvent::Blocked { .. } => self.shared.blocked.store(true, Ordering::Release),
            ClientEvent::Unblocked => self.shared.blocked.store(false, Ordering::Release),
            _ => {}
        }
    }

    fn note_confirms(&mut self, now: Duration, confirms: &Confirms) {
        if confirms.confirmed.is_empty() && confirms.nacked.is_empty() {
            return;
        }
        {
            let mut book = self.ledger.book();
            book.settle(self.producer, &confirms.confirmed, Outcome::Confirmed);
            book.settle(self.producer, &confirms.nacked, Outcome::Nacked);
        }
        if confirms.confirmed.is_empty() {
            return;
        }
        let count = confirms.confirmed.len() as u64;
        self.report.confirmed += count;
        self.shared.confirmed.store(self.report.confirmed, Ordering::Release);
        if let Some(from) = self.measure_from.filter(|from| now >= *from && !self.is_stopping()) {
            self.report.measured_confirmed += count;
            self.report.measured_for = now - from;
        }
        self.note_silence(now);
        self.note_recoveries(now, confirms.latest_sent);
    }

    fn note_silence(&mut self, now: Duration) {
        let next = (!self.window.is_idle()).then_some(now);
        let Some(from) = std::mem::replace(&mut self.quiet_since, next) else { return };
        if self.measure_from.is_some_and(|measure_from| now >= measure_from) {
            self.report.note_silence(Silence { from, until: now });
        }
    }

    fn note_recoveries(&mut self, now: Duration, latest_sent: Duration) {
        if self.failures_seen < self.ledger.failures_noted() {
            let new = self.ledger.failures_from(self.failures_seen);
            self.failures_seen += new.len();
            self.unrecovered.extend(new);
        }
        let shared = &self.shared;
        self.unrecovered.retain(|failed_at| {
            let is_over = latest_sent > *failed_at;
            if is_over {
                let after = Some(now.saturating_sub(*failed_at));
                shared.recoveries.lock().expect(UNPOISONED).push(Recovery { failed_at: *failed_at, after });
            }
            !is_over
        });
    }

    fn check_silence(&self, connected_at: Duration, now: Duration) -> Result<(), LinkError> {
        let Some(quiet_since) = self.quiet_since else { return Ok(()) };
        let silence = now.saturating_sub(quiet_since.max(connected_at));
        let is_blocked = self.shared.blocked.load(Ordering::Acquire);
        if silence > self.plan.silence_limit && !is_blocked { Err(LinkError::Silent(silence)) } else { Ok(()) }
    }

    fn is_stopping(&self) -> bool {
        self.shared.stop_by.load(Ordering::Acquire) != 0
    }

    fn is_finished(&self) -> bool {
        let stop_by = self.shared.stop_by.load(Ordering::Acquire);
        stop_by != 0 && (self.window.is_idle() || self.ledger.now() >= Duration::from_nanos(stop_by))
    }

    fn note_error(&mut self, address: &str, error: &LinkError) {
        if self.report.errors.len() < MAX_ERRORS {
            self.report.errors.push(format!("{address}: {error}"));
        }
    }
}

/// The confirms and nacks from one read.
#[derive(Debug, Default)]
struct Confirms {
    confirmed: Vec<Sequence>,
    nacked: Vec<Sequence>,
    latest_sent: Duration,
}

impl PublisherReport {
    fn note_silence(&mut self, silence: Silence) {
        self.longest_silence = self.longest_silence.max(silence.length());
        if silence.length() < SILENCE {
            return;
        }
        if self.silences.len() == MAX_SILENCES {
            let shortest = (0..MAX_SILENCES).min_by_key(|at| self.silences[*at].length());
            shortest.map(|at| self.silences.remove(at));
        }
        self.silences.push(silence);
    }
}
