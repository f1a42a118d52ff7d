//! Tells the connection behind a translator's or a proxy's pipe that it is unread through no fault of the client. Its send
//! timeouts then do not apply.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use understudy_net::socket::Untaken;

pub(super) struct Excuse {
    flag: Arc<AtomicBool>,
    unread_timeout: Duration,
    /// Since when the client has read nothing of a full output.
    untaken: Untaken,
}

impl Excuse {
    pub(super) fn new(unread_timeout: Duration) -> Self {
        Self { flag: Arc::default(), unread_timeout, untaken: Untaken::default() }
    }

    pub(super) fn flag(&self) -> Arc<AtomicBool> {
        self.flag.clone()
    }

    /// Call it after each attempt to write to the client, and once a second while the pipe is not read.
    pub(super) fn review(&mut self, awaits_memory: bool, is_output_full: bool, has_written: bool) {
        let stuck_since = self.untaken.since(is_output_full && !has_written);
        let is_reading = is_output_full && stuck_since.is_none_or(|since| since.elapsed() < self.unread_timeout);
        self.flag.store(awaits_memory || is_reading, Ordering::Relaxed);
    }
}
