//! How a publish by a shovel or a federation link differs from a client's. A link publishes a message again until it is confirmed
//! without a return, so a failed attempt must leave nothing behind, and a duplicate must not look like one.
//!
//! | Case | A client's publish | A link's publish |
//! | --- | --- | --- |
//! | One of several queues is full | The others take it, and `reject-publish-dlx` dead-letters it | Only refused |
//! | A federated queue would drop its oldest message | Taken | Refused |
//! | An exchange drops it as a duplicate | Returned, if it is mandatory | Only confirmed |
//! | It passes a deduplicating exchange, and is returned | The exchange keeps its key | No key is kept |

use understudy_record::QueueId;

use crate::policy::keys::FEDERATION;
use crate::primary::Primary;
use crate::primary::connections::origin::Origin;
use crate::queue::Queue;

impl Primary {
    /// Whether the publish is a link's, and has to wait for room in one of its queues.
    pub(super) fn link_must_wait(&self, origin: Origin, is_direct: bool, targets: &[QueueId], bytes: u64) -> bool {
        let is_federated = |queue: &Queue| {
            let settings = queue.policies.settings();
            FEDERATION.iter().any(|key| settings.text(key).is_some())
        };
        // A message that does not fit into the empty queue would wait for ever.
        let would_displace = |queue: &Queue| is_direct && queue.ready() > 0 && is_federated(queue);
        let is_full = |queue: &Queue| queue.overflows(1, bytes) && (queue.rejects_publishes() || would_displace(queue));
        origin.connection.rules().forwards_messages
            && targets.iter().filter_map(|id| self.state.queue(*id)).any(is_full)
    }
}
