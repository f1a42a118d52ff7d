//! The core thread: an event loop that gives the node one turn for each batch of events. The same loop runs the replication
//! streams and, without I/O threads, the clients' connections.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot, watch};
use understudy_core::Time;
use understudy_net::timer::Timer;
use understudy_node::{ClientEvent, Event, Node};

use crate::event_loop::NewStreams;

/// The interval at which the node checks its timeouts and publishes its status.
const TICK: Duration = Duration::from_millis(20);

/// Events per turn. A turn's output is written and sent once: larger batches cost less, smaller ones answer sooner.
const EVENT_BATCH: usize = 256;
const CLIENT_BATCH: usize = 128;

/// The most tasks that run between two turns. A connection bounds its own work, so clients delay heartbeats only briefly.
const CLIENTS_BETWEEN_TURNS: u32 = 127;

/// Of this many tasks, one is a new connection or was woken by another thread, as the clients of backups are. With Tokio's
/// default, only four of those run between two turns while direct clients are busy.
const OTHER_THREADS_INTERVAL: u32 = 2;

/// When client events have taken this long, the others wait for the next turn, so that heartbeats are not delayed. The node
/// bounds the time that one event takes.
const CLIENTS_TURN: Duration = Duration::from_millis(10);

/// How long an exiting process waits for the journal to mark the store as damaged.
const MARK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a graceful stop waits to be synced and recorded (rule 8). It is within the pod's grace period of 60 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct CoreThread {
    pub(crate) started: Instant,
    pub(crate) events: mpsc::Receiver<Event>,
    pub(crate) clients: mpsc::Receiver<ClientEvent>,
    pub(crate) new_streams: NewStreams,
    /// The time of the last turn, in milliseconds since `started`. The liveness probe checks that it advances.
    pub(crate) heartbeat: Arc<AtomicU64>,
    /// Disconnects once the node is dropped and the journal has handled any request to mark the store.
    pub(crate) damage_noted: std::sync::mpsc::Receiver<()>,
    pub(crate) ended: watch::Sender<bool>,
}

/// Stops the core thread when it is dropped.
pub(crate) struct Running {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop = None;
        _ = self.thread.take().map(JoinHandle::join);
    }
}

/// The runtime for [`CoreThread::spawn`].
pub(crate) fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .event_interval(CLIENTS_BETWEEN_TURNS)
        .global_queue_interval(OTHER_THREADS_INTERVAL)
        .build()
}

impl CoreThread {
    /// Starts the thread. `make` builds the node on it.
    pub(crate) fn spawn(
        self,
        runtime: Arc<Runtime>,
        make: impl FnOnce(Duration) -> Node + Send + 'static,
    ) -> std::io::Result<Running> {
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("core".into()).spawn(move || {
            let node = make(self.started.elapsed());
            // The loop is the runtime's main future, which is polled ahead of the tasks that are ready.
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    () = self.run(node) => {}
                }
            });
        })?;
        Ok(Running { stop: Some(stop), thread: Some(thread) })
    }

    /// Never returns: after the node has ended, connections still send their last frames.
    async fn run(self, node: Node) {
        let Self { started, events, clients, new_streams, heartbeat, damage_noted, ended } = self;
        let mut streams = Streams { new: new_streams, running: FuturesUnordered::new() };
        let mut turns = Turns::new(node, started, heartbeat, events, clients);
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !turns.node.has_ended() {
            poll_fn(|context| {
                let ticked = tick.poll_tick(context).is_ready();
                // Before the node checks its timeouts: otherwise a long turn makes its peers look silent.
                streams.poll(context);
                if turns.poll_input(context).is_pending() && !ticked {
                    return Poll::Pending;
                }
                turns.run(ticked);
                streams.poll(context); // sends the turn's output
                Poll::Ready(())
            })
            .await;
            tokio::task::yield_now().await; // lets the clients' connections run
        }
        turns.finish(damage_noted, ended);
        poll_fn(|context| {
            streams.poll(context);
            Poll::Pending
        })
        .await
    }
}

/// The replication streams.
struct Streams {
    new: NewStreams,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Streams {
    fn poll(&mut self, context: &mut Context<'_>) {
        while let Poll::Ready(Some(stream)) = self.new.poll_recv(context) {
            self.running.push(stream);
        }
        while let Poll::Ready(Some(())) = self.running.poll_next_unpin(context) {}
    }
}

/// The node and its inputs.
struct Turns {
    node: Node,
    started: Instant,
    heartbeat: Arc<AtomicU64>,
    timer: Timer,
    event_inbox: mpsc::Receiver<Event>,
    client_inbox: mpsc::Receiver<ClientEvent>,
    events: Vec<Event>,
    clients: Vec<ClientEvent>,
    /// Client events that an earlier turn had no time for.
    left: VecDeque<ClientEvent>,
}

impl Turns {
    fn new(
        node: Node,
        started: Instant,
        heartbeat: Arc<AtomicU64>,
        event_inbox: mpsc::Receiver<Event>,
        client_inbox: mpsc::Receiver<ClientEvent>,
    ) -> Self {
        let (timer, events, clients, left) = Default::default();
        Self { node, started, heartbeat, timer, event_inbox, client_inbox, events, clients, left }
    }

    /// Collects the events of the next turn. Ready if a turn is due.
    fn poll_input(&mut self, context: &mut Context<'_>) -> Poll<()> {
        receive(&mut self.event_inbox, &mut self.events, EVENT_BATCH, context);
        if self.node.accepts_client_events() {
            receive(&mut self.client_inbox, &mut self.clients, CLIENT_BATCH - self.left.len(), context);
        }
        if !(self.events.is_empty() && self.clients.is_empty() && self.left.is_empty()) || self.node.has_work() {
            return Poll::Ready(());
        }
        self.timer.poll_until(context, self.node.wakes_at().map(|at| self.started + at))
    }

    fn run(&mut self, ticked: bool) {
        let Self { node, started, events, clients, left, .. } = self;
        let now = started.elapsed();
        self.heartbeat.store(now.as_millis() as u64, Ordering::Relaxed);
        node.begin_turn(Time { wall_ms: wall_ms(), steady: now });
        events.drain(..).for_each(|event| node.handle(event));
        left.extend(clients.drain(..));
        serve_clients(left, || started.elapsed(), |event| node.handle_client(event));
        if ticked {
            node.tick();
        }
        node.settle();
        if ticked {
            node.publish_status();
        }
    }

    /// Waits on another thread for the journal's last commands, and then reports the end.
    fn finish(self, damage_noted: std::sync::mpsc::Receiver<()>, ended: watch::Sender<bool>) {
        let Self { mut node, event_inbox, client_inbox, .. } = self;
        node.publish_status();
        let is_graceful = node.finish();
        tokio::task::spawn_blocking(move || {
            drop((node, event_inbox)); // the journal must not wait for room in the inbox
            if is_graceful && damage_noted.recv_timeout(STOP_TIMEOUT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
            {
                tracing::warn!(
                    "the log was not synced within {} s; the next start will treat this shutdown as a crash",
                    STOP_TIMEOUT.as_secs()
                );
            }
            drop(client_inbox);
            _ = damage_noted.recv_timeout(MARK_TIMEOUT);
            _ = ended.send(true);
        });
    }
}

/// Handles waiting events for [`CLIENTS_TURN`]. The turn's earlier work does not count: reading backlogs from the log can
/// exceed that time in every turn, which would leave all clients together one event per turn.
fn serve_clients<T>(waiting: &mut VecDeque<T>, clock: impl Fn() -> Duration, mut handle: impl FnMut(T)) {
    let deadline: Option<Duration> = (waiting.len() > 1).then(|| clock() + CLIENTS_TURN);
    while let Some(event) = waiting.pop_front() {
        handle(event);
        if !waiting.is_empty() && deadline.is_some_and(|deadline| clock() > deadline) {
            break;
        }
    }
}

/// Takes up to `limit` events, even if the streams have used up the task's budget. Otherwise waits for the next one.
fn receive<T>(inbox: &mut mpsc::Receiver<T>, into: &mut Vec<T>, limit: usize, context: &mut Context<'_>) {
    if inbox.poll_recv_many(context, into, limit).is_pending() && !inbox.is_empty() {
        into.extend(std::iter::from_fn(|| inbox.try_recv().ok()).take(limit));
    }
}

/// Milliseconds since the Unix epoch, or 0 if the clock is set before it.
fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn served(earlier_work: Duration, cost: Duration) -> usize {
        let (clock, mut waiting) = (Cell::new(earlier_work), VecDeque::from([(); CLIENT_BATCH]));
        serve_clients(&mut waiting, || clock.get(), |()| clock.set(clock.get() + cost));
        CLIENT_BATCH - waiting.len()
    }

    #[test]
    fn clients_get_their_whole_time_after_slow_work_in_the_same_turn() {
        for earlier_work in [Duration::ZERO, 3 * CLIENTS_TURN] {
            assert_eq!(served(earlier_work, Duration::from_micros(20)), CLIENT_BATCH);
            assert_eq!(served(earlier_work, CLIENTS_TURN / 4), 5);
            assert_eq!(served(earlier_work, 2 * CLIENTS_TURN), 1);
        }
    }
}
