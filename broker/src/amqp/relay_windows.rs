//! Limits the clients of backups that are not being read. A direct client's unread input stays in its socket, whereas theirs
//! fills an HTTP/2 window in this process, which waiting does not free.

use std::time::{Duration, Instant};

use understudy_net::memory::{Direction, Share};

use super::Amqp;
use crate::peers::RELAY_BUFFER_BYTES;

/// A full input window, with the buffers that it keeps alive.
const WINDOW_BYTES: usize = 128 << 10;

/// A window fills within a round trip, so the first check comes soon.
const FIRST_CHECK: Duration = Duration::from_millis(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// One client's reservation, for as long as it is not read.
#[derive(Default)]
pub(super) struct RelayWindow {
    share: Option<Share>,
    check_at: Option<Instant>,
}

impl RelayWindow {
    /// Returns when to call [`Self::review`].
    pub(super) fn note(&mut self, is_read: bool) -> Option<Instant> {
        if is_read {
            *self = Self::default();
        } else if self.share.is_none() {
            self.check_at.get_or_insert_with(|| Instant::now() + FIRST_CHECK);
        }
        self.check_at
    }

    /// The error is the reason to close the client. A blocked publisher's window may well be empty, so it needs a
    /// reservation only while memory is tight.
    pub(super) fn review(&mut self, amqp: &Amqp, input: &Share) -> Result<(), String> {
        if self.check_at.take_if(|at| *at <= Instant::now()).is_none() {
            return Ok(());
        }
        amqp.relay_windows.set_limit(amqp.memory.limit() / 2);
        let mut share = Share::new(amqp.relay_windows.tenant(input.tenant().name()), Direction::ToBroker);
        if share.try_reserve(if input.is_waiting() { RELAY_BUFFER_BYTES } else { WINDOW_BYTES }) {
            self.share = Some(share);
        } else if input.is_waiting() || amqp.memory.is_tight() {
            let usage: String = input.tenant().describe();
            return Err(format!("too many clients of backups wait for memory: {usage}; connect to the primary"));
        } else {
            self.check_at = Some(Instant::now() + CHECK_INTERVAL);
        }
        Ok(())
    }
}
