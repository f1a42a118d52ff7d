//! Finds the queues that a publish goes to.

use understudy_record::{Message, QueueId, VhostId};

use crate::command::Publish;
use crate::error::{self, Failure, precondition_failed};
use crate::policy::selection::Target;
use crate::primary::Primary;
use crate::routing::exchange::Routed;
use crate::state::vhost::ROUTING_STEPS_PER_UNIT;

impl Primary {
    #[inline]
    pub(super) fn route_publish(
        &self,
        vhost: VhostId,
        publish: &Publish,
        routed: &Routed<'_>,
    ) -> Result<Vec<QueueId>, Failure> {
        let targets: Vec<QueueId> = self.state.route(vhost, &publish.exchange, routed);
        if routed.has_exhausted_selectors() {
            return Err(precondition_failed(
                "the subscribers' selectors take too long for this message; shorten its properties or simplify them",
            ));
        }
        if routed.is_too_costly() {
            return Err(precondition_failed(
                "routing this message takes too long; use fewer CC and BCC keys, wildcard patterns or bound queues",
            ));
        }
        if targets.is_empty() && publish.exchange.is_empty() {
            let here = self.state.vhost(vhost);
            // Dropping it as unroutable would confirm a message for a queue that does exist.
            if let Some(upstream) = self.state.proxy_upstream(vhost, Target::Classic, &publish.routing_key) {
                return Err(error::proxied(&error::queue(here.name(), &publish.routing_key), upstream));
            }
        }
        Ok(targets)
    }

    /// Whether the queue's consumers have room for `message`, after those that are ready or `promised` to them. Their selectors
    /// use up `steps`, which starts at [`MAX_SELECTOR_STEPS`](crate::routing::exchange::MAX_SELECTOR_STEPS) for each request.
    pub(in crate::primary::methods) fn can_deliver_now(
        &self,
        id: QueueId,
        message: &Message,
        promised: usize,
        steps: &mut usize,
    ) -> bool {
        let Some(queue) = self.state.queue(id).filter(|_| !self.state.is_paused(id)) else { return false };
        let before: usize = *steps;
        let selected: Option<bool> = self.consumers.has_room_for(queue, message, promised, steps, &self.connections);
        self.state.work().add((before - *steps) / ROUTING_STEPS_PER_UNIT);
        let ahead: usize = if queue.is_stream() { 0 } else { queue.ready() + promised };
        selected
            .unwrap_or_else(|| self.consumers.client_credit(id, &self.connections).is_some_and(|credit| credit > ahead))
    }
}
