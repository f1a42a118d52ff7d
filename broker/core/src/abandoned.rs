//! Auto-delete queues whose consumers were disconnected by a change of primary. The consumers get a grace period to return,
//! after which the queue is deleted with its messages. An auto-delete queue that never had a consumer stays.
//!
//! The timer is the one of `x-expires` (see `unused`), so declaring the queue or a `basic.get` restarts it.

use std::time::Duration;

use understudy_record::{QueueId, Record};

use crate::DELIVERY_MARKS_SINCE;
use crate::core::Core;
use crate::effect::Outputs;
use crate::queue::Queue;

/// Clients cannot declare names with this prefix.
const SERVER_NAMED: &[u8] = b"amq.gen-";

/// How long a new primary keeps an auto-delete queue for its consumers to return. Zero keeps it until they have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutoDeleteGrace {
    /// For queues that the client named.
    pub named: Duration,
    /// For queues that the server named. Most clients return with a new one, while the old one keeps filling.
    pub server_named: Duration,
}

impl AutoDeleteGrace {
    pub const DEFAULT: Self = Self { named: Duration::from_secs(60), server_named: Duration::from_secs(5) };

    /// The grace period of a queue that has lost its consumers in a change of primary; `None` for any other queue.
    pub(crate) fn of(self, queue: &Queue) -> Option<Duration> {
        if !queue.had_consumer || queue.session.was_left || !queue.session.consumers.is_empty() {
            return None;
        }
        let grace = if queue.spec.name.as_bytes().starts_with(SERVER_NAMED) { self.server_named } else { self.named };
        Some(grace).filter(|grace| !grace.is_zero())
    }
}

impl Core {
    /// To be called before [`Self::promote`].
    pub fn set_auto_delete_grace(&mut self, grace: AutoDeleteGrace) {
        self.auto_delete_grace = grace;
    }

    /// Logs that an auto-delete queue has a consumer, once per queue.
    pub(crate) fn note_consumed(&mut self, id: QueueId, out: &mut Outputs) {
        let Some(queue) = self.state.queues.get(&id) else { return };
        let is_first = !queue.had_consumer && !queue.session.consumers.is_empty();
        if is_first && queue.spec.auto_delete && !queue.spec.exclusive && self.cluster_version >= DELIVERY_MARKS_SINCE {
            self.write(Record::Consumed { queue: id }, out);
        }
    }
}
