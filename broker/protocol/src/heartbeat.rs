//! Decides when to send a heartbeat and when the peer has timed out. Any traffic counts as a heartbeat in both
//! directions, so a slow upload needs no heartbeat frames.

use std::time::Duration;

/// The send and receive timers of one connection. Both are off if the negotiated interval is 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeat {
    interval: Option<Duration>,
    last_received: Duration,
    next_check: Duration,
    /// The total bytes of output at the last check.
    seen_total: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatAction {
    None,
    Send,
    /// Nothing was received for two intervals (AMQP 4.2.7).
    TimedOut,
}

impl Heartbeat {
    pub(crate) fn start(&mut self, now: Duration, seconds: u16) {
        self.interval = (seconds > 0).then(|| Duration::from_secs(seconds.into()));
        self.last_received = now;
        self.next_check = now + self.interval.unwrap_or_default() / 2;
    }

    pub(crate) fn stop(&mut self) {
        self.interval = None;
    }

    pub(crate) fn handle_received(&mut self, now: Duration) {
        self.last_received = now;
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.interval.map(|interval| self.next_check.min(self.last_received + interval * 2))
    }

    /// `total` is the number of bytes ever queued for output. `waiting` says whether some are still unwritten, in which
    /// case a heartbeat would only queue behind them.
    pub(crate) fn handle_timeout(&mut self, now: Duration, total: u64, waiting: bool) -> HeartbeatAction {
        let Some(interval) = self.interval else { return HeartbeatAction::None };
        if now >= self.last_received + interval * 2 {
            return HeartbeatAction::TimedOut;
        }
        if now < self.next_check {
            return HeartbeatAction::None;
        }
        self.next_check = now + interval / 2;
        let quiet = total == self.seen_total;
        self.seen_total = total;
        if quiet && !waiting { HeartbeatAction::Send } else { HeartbeatAction::None }
    }

    /// Records a heartbeat that was just sent, so that it does not count as traffic and suppress the next one.
    pub(crate) fn sent(&mut self, total: u64) {
        self.seen_total = total;
    }
}
