//! Inspects `x-delayed-message` exchanges.

use understudy_record::ShortStr;

use crate::core::Core;

impl Core {
    /// The messages that the exchange holds, including those that are due and wait for room in a queue. `None` if there is no
    /// such exchange of type `x-delayed-message`. Takes constant time.
    pub fn delayed_messages(&self, vhost: &ShortStr, exchange: &ShortStr) -> Option<u64> {
        let id = self.state().vhosts().named(vhost)?.delay_queue(exchange)?;
        self.state().queue(id).map(|queue| queue.len() as u64)
    }
}
