//! Charges the messages that a link holds to its virtual host.
//!
//! A link whose destination is down keeps its messages indefinitely. It therefore stops filling its window early, which
//! leaves room for clients, and for other links to move one message at a time.

use std::sync::Arc;
use std::task::Context;
use std::time::{Duration, Instant};

use understudy_link::{End, Link};
use understudy_net::memory::{Direction, Held, Share, Tenant};

/// The window that every link may have.
const MIN_WINDOW_BYTES: usize = 16 << 10;

/// No event announces that a shortage has ended.
const RECHECK: Duration = Duration::from_secs(1);

/// A link reports a wait for its turn after this time. Turns between working links come much sooner.
const NOTICE_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Memory {
    share: Share,
    /// The bytes of the incomplete message at the last review. A fall means that it is complete.
    partial_bytes: usize,
    waits_since: Option<Instant>,
}

impl Memory {
    pub(super) fn new(tenant: Arc<Tenant>) -> Self {
        Self { share: Share::new(tenant, Direction::ThroughLink), partial_bytes: 0, waits_since: None }
    }

    pub(super) fn problem(&self) -> Option<String> {
        let text: &str = "waiting for memory that other links or clients of this virtual host hold; repair or delete \
                          the failing links, or raise the broker's memory limit";
        self.waits_since.filter(|since| since.elapsed() >= NOTICE_DELAY).map(|_| text.to_owned())
    }

    /// Tells the link whether it may read its source. Returns when to call this again at the latest.
    pub(super) fn review(&mut self, context: &mut Context<'_>, link: &mut Link, in_adapter: usize) -> Option<Instant> {
        let (partial, awaited) = link.connection(End::Source).map_or((0, 0), |source| source.incomplete_bytes());
        let (whole, partial) = (link.held_bytes(), partial + in_adapter);
        if partial < std::mem::replace(&mut self.partial_bytes, partial) {
            self.share.note_complete();
        }
        let has_window: bool = whole >= MIN_WINDOW_BYTES;
        let is_stopped: bool = has_window && self.share.tenant().are_links_full();
        let held = Held::new(whole, partial).awaiting(if is_stopped { 0 } else { awaited }).stalled(has_window);
        let has_memory: bool = self.share.admits(context, held) && !is_stopped;
        link.set_memory(has_memory);
        self.waits_since = self.share.is_waiting().then(|| self.waits_since.unwrap_or_else(Instant::now));
        self.share.recheck_at().or_else(|| (!has_memory).then(|| Instant::now() + RECHECK))
    }
}
