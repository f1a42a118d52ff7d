//! Finds queues and exchanges by name, with the errors that AMQP prescribes.

use understudy_record::{QueueId, ShortStr, VhostId};

use crate::error::{self, Failure};
use crate::primary::Primary;
use crate::primary::connections::origin::{Caller, Origin};
use crate::queue::Queue;
use crate::routing::exchange::Exchange;
use crate::state::State;

impl Primary {
    /// The queue that a command names, if the caller may use it. An empty name is the channel's last declared queue.
    pub(super) fn resolve_queue(&mut self, caller: Caller, name: ShortStr) -> Result<QueueId, Failure> {
        let name = self.connections.channel(caller.origin).resolve(name)?;
        Ok(self.unlocked_queue(caller.vhost, &name, Some(caller.origin))?.id)
    }

    /// Fails for another connection's exclusive queue. `by` is `None` for an administrator.
    pub(super) fn unlocked_queue(
        &self,
        vhost: VhostId,
        name: &ShortStr,
        by: Option<Origin>,
    ) -> Result<&Queue, Failure> {
        let vhost_name = self.state.vhost(vhost).name();
        let queue = self.state.queue_named(vhost, name).ok_or_else(|| error::no_queue(vhost_name, name))?;
        if self.is_locked(queue, by) { Err(error::locked(vhost_name, name)) } else { Ok(queue) }
    }
}

pub(super) fn exchange_named<'a>(state: &'a State, vhost: VhostId, name: &ShortStr) -> Result<&'a Exchange, Failure> {
    let vhost = state.vhost(vhost);
    let exchange = vhost.exchanges.get(name).filter(|exchange| !exchange.is_failover() || state.is_version_4());
    exchange.ok_or_else(|| error::no_exchange(vhost.name(), name))
}

pub(super) fn refuse_default_exchange(name: &ShortStr) -> Result<(), Failure> {
    if name.is_empty() { Err(error::default_exchange()) } else { Ok(()) }
}

/// AMQP counts in 32 bits.
pub(super) fn amqp_count(items: usize) -> u32 {
    u32::try_from(items).unwrap_or(u32::MAX)
}
