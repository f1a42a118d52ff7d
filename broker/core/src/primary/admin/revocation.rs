//! Cancels the consumers of a user who may no longer read their queues. Their unacknowledged messages stay with them.
//!
//! Matching one name can take milliseconds, so the consumers are checked in slices.

use understudy_record::ShortStr;

use crate::bounds::AUTHORIZATION_SLICE_WORK;
use crate::command::is_reply_queue;
use crate::effect::{EffectKind, Outputs};
use crate::primary::Primary;
use crate::primary::connections::access::{Kind, Need};
use crate::primary::connections::connection::Connection;
use crate::primary::connections::origin::Origin;

impl Primary {
    /// Checks the first slice. [`Self::continue_revocation`] checks the rest.
    pub(super) fn begin_revocation(&mut self, user: &ShortStr, out: &mut Outputs) {
        let is_of_user = |connection: &Connection| connection.info.principal().has_grantee(user);
        let mut consumers = Vec::new();
        for (connection, it) in self.connections.iter().filter(|(_, it)| is_of_user(it)) {
            for (channel, it) in it.channels() {
                let origin = Origin { connection, channel: *channel };
                consumers.extend(it.consumers.keys().map(|tag| (origin, tag.clone())));
            }
        }
        consumers.sort_unstable();
        self.admission.recheck(consumers);
        self.continue_revocation(out);
    }

    /// Returns whether consumers are left to check.
    pub(crate) fn continue_revocation(&mut self, out: &mut Outputs) -> bool {
        let end = self.state.work().units().saturating_add(AUTHORIZATION_SLICE_WORK);
        while let Some((origin, tag)) = self.admission.next_to_recheck() {
            self.state.work().add(1);
            if self.is_forbidden(origin, &tag) {
                self.cancel(origin, &tag, out);
                if self.connections.get(origin.connection).is_some_and(|it| it.info.consumer_cancel_notify) {
                    let cancel = EffectKind::BasicCancel { consumer_tag: tag };
                    self.reply_after(self.state.last_index(), origin, cancel, out);
                }
            }
            if self.state.work().units() >= end {
                return self.admission.has_rechecks();
            }
        }
        false
    }

    /// `false` if the consumer has ended meanwhile.
    fn is_forbidden(&mut self, origin: Origin, tag: &ShortStr) -> bool {
        let Some(connection) = self.connections.get_mut(origin.connection).filter(|it| !it.failed) else {
            return false;
        };
        let consumer = connection.channels().get(&origin.channel).and_then(|channel| channel.consumers.get(tag));
        let queue = consumer.and_then(|id| self.consumers.queue_of(*id)).and_then(|id| self.state.queue(id));
        let name = queue.map(|queue| &queue.spec.name).filter(|name| !is_reply_queue(name));
        name.is_some_and(|name| connection.check_name(&self.state, Need::Read, Kind::Queue, name).is_err())
    }
}
