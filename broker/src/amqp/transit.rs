//! Lets the messages that an AMQP 1.0 client has already sent pass an alarm or a block of its virtual host.
//! Its senders are then stopped by their credit. Holding those messages would also hold the acknowledgements behind
//! them, which end the block.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Of one connection and of all, unless an alarm stops even workers: a large transaction, and a session's buffer.
const WITHIN_MARGIN: (usize, usize) = (20 << 20, 32 << 20);

/// The same otherwise, as in a memory alarm: enough for the one message of each sender that waits for its outcomes.
const BEYOND_MARGIN: (usize, usize) = (1 << 20, 4 << 20);

/// Each message also counts for this, which bounds the queues' entries.
const MESSAGE_BYTES: usize = 256;

/// What all connections have published since they were blocked.
#[derive(Default)]
pub(super) struct TransitTotal {
    open: AtomicUsize,
    /// The messages of a closed connection remain in their queues, so they count until some connection may publish.
    closed: AtomicUsize,
}

/// What one connection has published since it was blocked.
pub(super) struct Transit {
    total: Arc<TransitTotal>,
    /// `None` until the connection has been allowed to publish. Otherwise new connections could pass an alarm endlessly.
    bytes: Option<usize>,
    /// The client's senders keep their credit, and would use up the room. It gets none until it has something to acknowledge.
    keeps_credit: bool,
    has_deliveries: bool,
}

impl Transit {
    pub(super) fn new(total: Arc<TransitTotal>) -> Self {
        Self { total, bytes: None, keeps_credit: false, has_deliveries: false }
    }

    pub(super) fn note_kept_credit(&mut self) {
        self.keeps_credit = true;
    }

    pub(super) fn note_delivery(&mut self) {
        self.has_deliveries = true;
    }

    pub(super) fn has_room(&self, has_margin: bool) -> bool {
        let (own, total): (usize, usize) = if has_margin { WITHIN_MARGIN } else { BEYOND_MARGIN };
        let used: usize = self.total.open.load(Ordering::Relaxed) + self.total.closed.load(Ordering::Relaxed);
        let is_eligible: bool = !self.keeps_credit || self.has_deliveries;
        is_eligible && self.bytes.is_some_and(|bytes| bytes < own) && used < total
    }

    pub(super) fn charge(&mut self, message_bytes: usize) {
        *self.bytes.get_or_insert(0) += MESSAGE_BYTES + message_bytes;
        self.total.open.fetch_add(MESSAGE_BYTES + message_bytes, Ordering::Relaxed);
    }

    /// The connection may publish.
    pub(super) fn renew(&mut self) {
        if let Some(bytes @ 1..) = self.bytes.replace(0) {
            self.total.open.fetch_sub(bytes, Ordering::Relaxed);
        }
        // The read keeps the usual case from writing to memory that all connections share.
        if self.total.closed.load(Ordering::Relaxed) > 0 {
            self.total.closed.store(0, Ordering::Relaxed);
        }
    }
}

impl Drop for Transit {
    fn drop(&mut self) {
        if let Some(bytes @ 1..) = self.bytes {
            self.total.closed.fetch_add(bytes, Ordering::Relaxed);
            self.total.open.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted(total: &Arc<TransitTotal>) -> Transit {
        let mut transit = Transit::new(total.clone());
        transit.renew();
        transit
    }

    #[test]
    fn a_connection_opened_during_a_block_has_no_room() {
        assert!(!Transit::new(Arc::default()).has_room(true));
    }

    #[test]
    fn a_client_that_keeps_its_credit_has_room_only_after_a_delivery() {
        let mut transit = admitted(&Arc::default());
        transit.note_kept_credit();
        assert!(!transit.has_room(true));
        transit.note_delivery();
        assert!(transit.has_room(true));
    }

    #[test]
    fn less_passes_beyond_the_margin() {
        let mut transit = admitted(&Arc::default());
        transit.charge(1000);
        assert!(transit.has_room(false));
        transit.charge(1 << 20);
        assert_eq!((transit.has_room(false), transit.has_room(true)), (false, true));
    }

    #[test]
    fn closed_connections_count_until_the_block_ends() {
        let total = Arc::default();
        let (mut last, others) = (admitted(&total), [(); 4].map(|()| admitted(&total)));
        for mut other in others {
            other.charge(1 << 20);
        }
        assert!(!last.has_room(false));
        last.renew();
        assert!(last.has_room(false));
    }
}
