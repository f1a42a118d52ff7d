//! A connection's deadlines, and what happens when they pass.

use std::time::{Duration, Instant};

use understudy_protocol::{MethodId, ReplyCode};

use super::flow::Flow;
use super::{Connection, SHUTTING_DOWN, Step, fault};
use crate::drain::Drain;

/// For each of the client's two parts of the handshake. Waiting for a primary does not count.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Between heartbeats to a client that is not read. Its end of stream is behind unread data, so only a failed write reveals it.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// From the first event after a quiet time until spare memory is freed.
const SHRINK_DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Deadlines {
    handshake: Option<Instant>,
    /// Set while output waits and the client takes none of it.
    send: Option<Instant>,
    /// Set while AMQP 1.0 deliveries wait for a session window and nothing more can be read for the client.
    window: Option<Instant>,
    /// The size of those deliveries. A change restarts the time.
    unsent_bytes: usize,
    probe: Option<Instant>,
    shrink: Option<Instant>,
    /// When to begin closing for a shutdown.
    drain: Option<Instant>,
    /// When to stop deliveries to a client that always holds some.
    stop: Option<Instant>,
    /// When to close the session, whatever is outstanding.
    close: Option<Instant>,
    /// When to stop waiting for that close.
    force: Option<Instant>,
}

impl Deadlines {
    pub(super) fn new() -> Self {
        Self { handshake: Some(Instant::now() + HANDSHAKE_TIMEOUT), ..Self::default() }
    }

    pub(super) fn await_client(&mut self) {
        self.handshake = Some(Instant::now() + HANDSHAKE_TIMEOUT);
    }

    pub(super) fn await_broker(&mut self) {
        self.handshake = None;
    }

    pub(super) fn note_written(&mut self) {
        self.send = None;
    }

    pub(super) fn note_activity(&mut self) {
        keep_while(&mut self.shrink, true, SHRINK_DELAY);
    }

    pub(super) fn begin_drain(&mut self, drain: Drain) {
        (self.drain, self.force) = (Some(drain.pick_closing_time()), Some(drain.forces_at()));
        self.close = Some(drain.stops_waiting_at());
        self.stop = self.drain.map(|at| at + drain.idle_wait());
    }

    pub(super) fn close_within(&mut self, time: Duration) {
        self.close = self.close.map(|at| at.min(Instant::now() + time));
    }
}

/// Starts `deadline` when `condition` becomes true, and clears it when that is false.
fn keep_while(deadline: &mut Option<Instant>, condition: bool, duration: Duration) {
    *deadline = condition.then(|| deadline.unwrap_or_else(|| Instant::now() + duration));
}

fn take_if_due(deadline: &mut Option<Instant>, now: Instant) -> bool {
    deadline.take_if(|at| *at <= now).is_some()
}

impl Connection {
    pub(super) fn next_timeout(&mut self, flow: Flow) -> Option<Instant> {
        // A client whose publishes have to wait may be stuck in that write, and unable to read.
        let is_excused = !flow.reads_client && self.waits_for_broker();
        let is_sending = self.has_output() && !is_excused;
        keep_while(&mut self.deadlines.send, is_sending, self.shared.limits.send_timeout);
        keep_while(&mut self.deadlines.probe, !flow.reads_client, PROBE_INTERVAL);
        if let Some(unsent) = self.protocol.translator().map(|translator| translator.unsent_bytes()) {
            if std::mem::replace(&mut self.deadlines.unsent_bytes, unsent) != unsent {
                self.deadlines.window = None;
            }
            let is_stuck = unsent > 0 && !flow.reads_broker && !is_excused;
            keep_while(&mut self.deadlines.window, is_stuck, self.shared.limits.send_timeout);
        }
        let Deadlines { handshake, send, window, probe, shrink, drain, stop, close, force, .. } = self.deadlines;
        let protocol = self.protocol.poll_timeout().map(|at| self.origin + at);
        let others = [protocol, self.buffer.shrinks_at(), self.to_broker.recheck_at(), self.to_client.recheck_at()];
        [handshake, send, window, probe, shrink, drain, stop, close, force].into_iter().chain(others).flatten().min()
    }

    pub(super) fn handle_timeout(&mut self, flow: Flow) {
        let now = Instant::now();
        if take_if_due(&mut self.deadlines.handshake, now) {
            tracing::debug!(peer = %self.peer, "the client did not finish the handshake in time");
            self.is_abandoned = true;
        }
        self.handle_slow_client(now);
        if take_if_due(&mut self.deadlines.probe, now) {
            self.protocol.probe();
        }
        // A broker never drops a blocked publisher for its silence, and many clients send no heartbeats before `open-ok`.
        if !flow.reads_client || self.is_blocked || self.step == Step::Opening {
            self.protocol.handle_unread(self.now());
        }
        self.protocol.handle_timeout(self.now());
        self.handle_drain(now);
        self.buffer.shrink(now);
        if take_if_due(&mut self.deadlines.shrink, now) {
            self.protocol.shrink_to_fit();
            self.protocol.output().shrink_to_fit();
            self.upstream.iter_mut().for_each(|upstream| upstream.shrink_to_fit());
        }
    }

    fn handle_slow_client(&mut self, now: Instant) {
        let (limit, waits_for_broker) = (self.shared.limits.send_timeout, self.waits_for_broker());
        if take_if_due(&mut self.deadlines.send, now) {
            tracing::warn!(peer = %self.peer, "closing the connection: the client has not read any data for {limit:?}");
            self.is_abandoned = true;
        } else if take_if_due(&mut self.deadlines.window, now) {
            let text = format!("the client's session window has held up deliveries for {limit:?}; grant less credit");
            tracing::warn!(peer = %self.peer, "connection closed: {text}");
            self.protocol.close_connection(self.now(), ReplyCode::ResourceError, &text, MethodId::NONE);
        } else if self.to_client.has_overstayed(limit, false) {
            tracing::warn!(
                peer = %self.peer,
                "closing the connection: the buffer is full, and the client's slow reading has held up others for \
                 {limit:?}; consider a higher --max-buffer-bytes"
            );
            self.is_abandoned = true;
        } else if self.to_broker.has_overstayed(limit, waits_for_broker) {
            let text = format!(
                "the gateway's buffer is full, and this connection's incomplete message or open transaction has held up \
                 others for {limit:?}; finish it sooner or raise --max-buffer-bytes"
            );
            tracing::warn!(peer = %self.peer, "connection closed: {text}");
            self.fail(fault(ReplyCode::ResourceError, text));
        } else {
            return;
        }
        self.shared.metrics.slow_connections.inc();
    }

    fn handle_drain(&mut self, now: Instant) {
        if take_if_due(&mut self.deadlines.drain, now) {
            self.begin_shutdown();
        }
        if take_if_due(&mut self.deadlines.stop, now) {
            self.upstream.iter_mut().for_each(|upstream| upstream.stop_deliveries());
        }
        if take_if_due(&mut self.deadlines.close, now) {
            self.close_for_shutdown();
        }
        if take_if_due(&mut self.deadlines.force, now) {
            let text = format!("{SHUTTING_DOWN}; unconfirmed work may not have taken effect");
            self.fail(fault(ReplyCode::ConnectionForced, text));
        }
    }

    fn waits_for_broker(&self) -> bool {
        self.upstream.is_some() && (self.is_blocked || self.paused.is_some())
    }
}
