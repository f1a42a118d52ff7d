//! Limits the clients of backups that are not being read. A direct client's unread input stays in its socket, whereas theirs
//! fills an HTTP/2 window in this process, which waiting does not free.

use std::time::{Duration, Instant};

use understudy_net::memory::{Direction, Share};

use super::Amqp;
use crate::peers::RELAY_BUFFER_BYTES;

/// A full input window, with the buffers that it keeps alive.
const WINDOW_BYTES: usize = 128 << 10;

/// A client that waits for a turn is known to send more, so it is checked at once.
const FIRST_CHECK_OF_WAITING: Duration = Duration::from_millis(2);

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// One client's reservation, for as long as it is not read.
#[derive(Default)]
pub(super) struct RelayWindow {
    share: Option<Share>,
    check_at: Option<Instant>,
}

impl RelayWindow {
    /// Returns when to call [`Self::review`].
    pub(super) fn note(&mut self, is_read: bool, input: &Share) -> Option<Instant> {
        if is_read {
            *self = Self::default();
        } else if self.share.is_none() {
            let next = Instant::now() + if input.is_waiting() { FIRST_CHECK_OF_WAITING } else { CHECK_INTERVAL };
            self.check_at = Some(self.check_at.map_or(next, |at| at.min(next)));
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
        }
        Ok(())
    }
}
