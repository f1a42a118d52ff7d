//! Inspects `x-delayed-message` exchanges. The ID of an exchange's internal queue stands for its delayed messages.

use understudy_record::{Index, QueueId, ShortStr};

use crate::core::Core;
use crate::inspection::DelayFigures;
use crate::primary::admin::browse::BrowsePage;

impl Core {
    /// The messages that the exchange holds, including those that are due and wait for room in a queue. `None` if there is no
    /// such exchange of type `x-delayed-message`. Takes constant time.
    pub fn delayed_messages(&self, vhost: &ShortStr, exchange: &ShortStr) -> Option<u64> {
        self.state().queue(self.find_delay_queue(vhost, exchange)?).map(|queue| queue.len() as u64)
    }

    pub fn find_delay_queue(&self, vhost: &ShortStr, exchange: &ShortStr) -> Option<QueueId> {
        self.state().vhosts().named(vhost)?.delay_queue(exchange)
    }

    /// Those of all virtual hosts.
    pub fn delay_queue_ids(&self) -> Vec<QueueId> {
        self.state().queues().internal_ids().collect()
    }

    pub fn delay_figures(&self, id: QueueId) -> Option<DelayFigures> {
        let queue = self.state().queue(id)?;
        Some(DelayFigures {
            vhost: self.state().vhost(queue.vhost).name().clone(),
            exchange: queue.delaying_exchange()?.clone(),
            overdue: queue.retained.len() as u64,
            is_full: queue.refuses(1, 0),
        })
    }

    /// As [`Self::browse`]. The times are those at which the messages are due, in Unix milliseconds, or `None` for the overdue.
    pub fn browse_delayed(&self, id: QueueId, after: Index, count: usize) -> Option<(BrowsePage, Vec<Option<u64>>)> {
        let queue = self.state().queue(id).filter(|queue| queue.is_internal())?;
        let page: BrowsePage = self.primary()?.browse_queue(queue, after, count);
        let times = page.messages.iter().map(|message| queue.expires(message.index).map(u64::from)).collect();
        Some((page, times))
    }
}
