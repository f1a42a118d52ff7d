//! Lets the messages that an AMQP 1.0 client has already sent use the workers' margin in a disk alarm or a block of its
//! virtual host. Its senders are then stopped by their credit. Holding those messages would also hold the acknowledgements behind
//! them, which end the block.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A transaction of the largest size, and a session's buffer.
const CONNECTION_BYTES: usize = 20 << 20;

/// Of all connections. Each message also counts for [`MESSAGE_BYTES`], which bounds the queues' entries.
const TOTAL_BYTES: usize = 32 << 20;
const MESSAGE_BYTES: usize = 256;

/// What one connection has published since it was blocked.
pub(super) struct Transit {
    total: Arc<AtomicUsize>,
    /// `None` until the connection has been allowed to publish. Otherwise new connections could pass an alarm endlessly.
    bytes: Option<usize>,
}

impl Transit {
    pub(super) fn new(total: Arc<AtomicUsize>) -> Self {
        Self { total, bytes: None }
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes.is_some_and(|bytes| bytes < CONNECTION_BYTES) && self.total.load(Ordering::Relaxed) < TOTAL_BYTES
    }

    pub(super) fn charge(&mut self, message_bytes: usize) {
        *self.bytes.get_or_insert(0) += MESSAGE_BYTES + message_bytes;
        self.total.fetch_add(MESSAGE_BYTES + message_bytes, Ordering::Relaxed);
    }

    /// The connection may publish.
    pub(super) fn renew(&mut self) {
        if let Some(bytes @ 1..) = self.bytes.replace(0) {
            self.total.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Transit {
    fn drop(&mut self) {
        self.renew();
    }
}
