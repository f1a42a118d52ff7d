//! The core thread: a loop that waits for events and gives the node one turn to handle them. It performs no I/O.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::sync::{mpsc, watch};
use understudy_core::Time;
use understudy_net::socket::sleep_until;
use understudy_node::{ClientEvent, Event, Node};

/// The interval at which the node checks its timeouts and publishes its status.
const TICK: Duration = Duration::from_millis(20);

/// Events per turn. A turn's output is written and sent once: larger batches cost less, smaller ones answer sooner.
const EVENT_BATCH: usize = 256;
const CLIENT_BATCH: usize = 64;

/// After this time, the remaining client events wait for the next turn, so that heartbeats are not delayed. The node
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
    /// The time of the last turn, in milliseconds since `started`. The liveness probe checks that it advances.
    pub(crate) heartbeat: Arc<AtomicU64>,
    /// Disconnects once the node is dropped and the journal has handled any request to mark the store.
    pub(crate) damage_noted: std::sync::mpsc::Receiver<()>,
    pub(crate) ended: watch::Sender<bool>,
}

impl CoreThread {
    /// Starts the thread with a runtime that runs only the loop. `make` builds the node on that thread.
    pub(crate) fn spawn(self, make: impl FnOnce(Duration) -> Node + Send + 'static) -> std::io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        std::thread::Builder::new().name("core".into()).spawn(move || {
            let node = make(self.started.elapsed());
            let (noted, ended) = runtime.block_on(self.run(node));
            _ = noted.recv_timeout(MARK_TIMEOUT); // the loop has ended, so blocking is harmless
            _ = ended.send(true);
        })?;
        Ok(())
    }

    /// Runs until the node has ended or an inbox is closed.
    async fn run(mut self, mut node: Node) -> (std::sync::mpsc::Receiver<()>, watch::Sender<bool>) {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut events = Vec::with_capacity(EVENT_BATCH);
        let mut clients = Vec::with_capacity(CLIENT_BATCH);
        let mut left: VecDeque<ClientEvent> = VecDeque::with_capacity(CLIENT_BATCH);
        while !node.has_ended() {
            let (mut ticked, accepts) = (false, node.accepts_client_events());
            tokio::select! {
                biased;
                _ = tick.tick() => ticked = true,
                count = self.events.recv_many(&mut events, EVENT_BATCH) => if count == 0 { break },
                count = self.clients.recv_many(&mut clients, CLIENT_BATCH), if accepts && left.is_empty() => if count == 0 { break },
                () = std::future::ready(()), if node.has_work() || !left.is_empty() => {}
                () = sleep_until(node.wakes_at().map(|at| self.started + at)) => {}
            }
            while events.len() < EVENT_BATCH
                && let Ok(event) = self.events.try_recv()
            {
                events.push(event);
            }
            while accepts
                && left.len() + clients.len() < CLIENT_BATCH
                && let Ok(event) = self.clients.try_recv()
            {
                clients.push(event);
            }
            let now = self.started.elapsed();
            self.heartbeat.store(now.as_millis() as u64, Ordering::Relaxed);
            node.begin_turn(Time { wall_ms: wall_ms(), steady: now });
            events.drain(..).for_each(|event| node.handle(event));
            left.extend(clients.drain(..));
            while let Some(event) = left.pop_front() {
                node.handle_client(event);
                if self.started.elapsed() > now + CLIENTS_TURN {
                    break;
                }
            }
            if ticked {
                node.tick();
            }
            node.settle();
            if ticked {
                node.publish_status();
            }
        }
        node.publish_status();
        if node.finish() {
            drop((node, self.events)); // the journal must not wait for room in the inbox
            if self.damage_noted.recv_timeout(STOP_TIMEOUT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                tracing::warn!(
                    "the log was not synced within {} s; the next start will treat this shutdown as a crash",
                    STOP_TIMEOUT.as_secs()
                );
            }
        }
        (self.damage_noted, self.ended)
    }
}

/// Milliseconds since the Unix epoch, or 0 if the clock is set before it.
fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
