//! Reports replies that wait unusually long, with what they wait for. It compares two visits of all channels, so a request pays
//! nothing for it.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::Index;

use crate::bounds::LONG_WAIT;
use crate::context::Context;
use crate::error;
use crate::primary::connections::origin::Origin;
use crate::primary::connections::reply::{Answer, Reply};
use crate::primary::connections::table::Connections;
use crate::primary::features::loads::Loads;
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct LongWaits {
    next_visit: Duration,
    /// The first reply of each channel at the last visit, and whether it has been reported.
    seen: BTreeMap<Origin, (ReplyKey, bool)>,
}

/// The record that a reply waits for, and the message that is read for it.
type ReplyKey = (Index, Option<Index>);

impl LongWaits {
    /// Describes one of the replies that have waited since the last visit and are not reported yet.
    pub(crate) fn check(
        &mut self,
        connections: &Connections,
        loads: &Loads,
        state: &State,
        cx: &Context,
    ) -> Option<String> {
        if cx.time.steady < self.next_visit {
            return None;
        }
        self.next_visit = cx.time.steady + LONG_WAIT;
        let before = std::mem::take(&mut self.seen);
        let mut overdue = Vec::new();
        for (id, connection) in connections.iter() {
            for (&channel, reply) in connection.channels().iter().filter_map(|(n, it)| Some((n, it.replies().front()?)))
            {
                let (origin, key) = (Origin { connection: id, channel }, key_of(reply));
                let was_reported = before.get(&origin).filter(|(earlier, _)| *earlier == key).map(|(_, it)| *it);
                self.seen.insert(origin, (key, was_reported.is_some()));
                overdue.extend((was_reported == Some(false)).then_some((origin, &connection.info, reply)));
            }
        }
        let (origin, info, reply) = overdue.iter().min_by_key(|(origin, ..)| *origin)?;
        Some(format!(
            "channel {} of user '{}' in vhost '{}' has waited more than {} s for {}; newly delayed channels: {}",
            origin.channel.0,
            info.user,
            info.vhost,
            LONG_WAIT.as_secs(),
            cause(reply, loads, state, cx),
            overdue.len()
        ))
    }
}

fn key_of(reply: &Reply) -> ReplyKey {
    (reply.gate, reply.loading_get().map(|get| get.index))
}

fn cause(reply: &Reply, loads: &Loads, state: &State, cx: &Context) -> String {
    let gate = reply.gate;
    match &reply.answer {
        Answer::CommitAfterDeadLetters => "the dead letters of its transaction".to_owned(),
        _ if gate > cx.committed => format!("the commit of record {gate} (committed: {})", cx.committed),
        Answer::Loading(get) => {
            let queue = state.queue(get.queue).map(|it| error::queue(state.vhost(it.vhost).name(), &it.spec.name));
            let read = match (loads.is_loading(get.queue), loads.is_busy(get.queue)) {
                (true, _) => "a read is in progress",
                (false, true) => "other queues are being read",
                (false, false) if cx.in_switchover => "a switchover is in progress",
                (false, false) => "no read has begun",
            };
            format!("message {} of {} to be read from the log ({read})", get.index, queue.unwrap_or_default())
        }
        Answer::Known(_) => format!("minInSync replicas to have record {gate} (confirmable: {})", cx.confirmable),
    }
}
