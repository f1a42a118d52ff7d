//! What a primary knows about the fragments of a spread virtual host: who wants messages here, and whether a fragment may give
//! messages to other sets. The links that move them run outside the core.
//!
//! A fragment gives nothing away just after it has received a message from one. Otherwise two sets whose consumers are busy for a moment
//! would pass the same messages back and forth.

use std::collections::BTreeMap;
use std::time::Duration;

use understudy_record::QueueId;

use crate::collections::timers::Timers;
use crate::command::ConnectionId;
use crate::context::Context;
use crate::inspection::FragmentDemand;
use crate::primary::connections::table::Connections;
use crate::primary::consumers::dispatch::Consumers;
use crate::queue::Queue;
use crate::state::State;

/// How long a fragment counts as receiving after a pulled message. Its consumers take what was pulled for them well within this time.
const RECEIVING_PERIOD: Duration = Duration::from_millis(500);

/// How long a `basic.get` counts as demand for one message. Enough to start the links, also during a failover.
const GET_DEMAND_PERIOD: Duration = Duration::from_secs(5);

/// How long the message that was pulled for a `basic.get` is kept for its connection's next one. Otherwise two clients that poll
/// in turn on different sets would take it from each other for ever.
const GET_RESERVATION: Duration = Duration::from_secs(60);

/// How often a fragment that withholds messages from a link is looked at again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Fragments {
    /// The fragments that clients or links have used on this primary.
    by_queue: BTreeMap<QueueId, Fragment>,
    rechecks: Timers<QueueId, Duration>,
}

#[derive(Debug, Default)]
struct Fragment {
    receiving_until: Duration,
    last_get: Option<Get>,
    /// Deliveries to links.
    given: u64,
}

#[derive(Clone, Copy, Debug)]
struct Get {
    connection: ConnectionId,
    at: Duration,
    /// A pulled message has arrived since.
    is_served: bool,
}

impl Fragments {
    pub(crate) fn note_consumer(&mut self, id: QueueId) {
        self.by_queue.entry(id).or_default();
    }

    pub(crate) fn note_get(&mut self, id: QueueId, connection: ConnectionId, cx: &Context) {
        self.by_queue.entry(id).or_default().last_get = Some(Get { connection, at: cx.time.steady, is_served: false });
    }

    pub(crate) fn note_pulled(&mut self, id: QueueId, cx: &Context) {
        let fragment = self.by_queue.entry(id).or_default();
        fragment.receiving_until = cx.time.steady + RECEIVING_PERIOD;
        fragment.last_get.iter_mut().for_each(|get| get.is_served = true);
    }

    /// Counts a delivery to a link, or returns `false` if the message has to stay. [`Self::wake_due`] then tries again.
    pub(crate) fn try_give(&mut self, queue: &Queue, connections: &Connections, cx: &Context) -> bool {
        let (fragment, now) = (self.by_queue.entry(queue.id).or_default(), cx.time.steady);
        let reserves = |get: Get| {
            get.is_served
                && now < get.at + GET_RESERVATION
                && connections.get(get.connection).is_some_and(|it| !it.failed)
        };
        let withholds = now < fragment.receiving_until || queue.ready() == 1 && fragment.last_get.is_some_and(reserves);
        if !withholds {
            fragment.given += 1;
        } else if !self.is_withholding(queue.id) {
            self.rechecks.set(queue.id, Some(now + RECHECK_INTERVAL));
        }
        !withholds
    }

    /// Whether this primary has delivered from the fragment to a link.
    pub(crate) fn has_given(&self, id: QueueId) -> bool {
        self.by_queue.get(&id).is_some_and(|fragment| fragment.given > 0)
    }

    pub(crate) fn is_withholding(&self, id: QueueId) -> bool {
        self.rechecks.get(id).is_some()
    }

    pub(crate) fn wake_due(&mut self, consumers: &mut Consumers, cx: &Context) {
        while let Some(id) = self.rechecks.pop_due(cx.time.steady) {
            consumers.wake(id);
        }
    }

    /// Of the fragments that have a consumer or a recent `basic.get`.
    pub(crate) fn demands(
        &self,
        state: &State,
        consumers: &Consumers,
        connections: &Connections,
        cx: &Context,
    ) -> Vec<FragmentDemand> {
        let now = cx.time.steady;
        let describe = |(id, fragment): (&QueueId, &Fragment)| {
            let get = fragment.last_get.filter(|get| now < get.at + GET_DEMAND_PERIOD);
            let credit = consumers.client_credit(*id, connections).or(get.map(|_| 0))?;
            let queue = state.queue(*id).filter(|_| !state.is_paused(*id))?;
            Some(FragmentDemand {
                queue: *id,
                ready: queue.ready() as u64,
                credit: credit.max(get.is_some_and(|get| !get.is_served).into()) as u64,
                taken: queue.traffic.read().delivered.saturating_sub(fragment.given),
                is_receiving: now < fragment.receiving_until,
            })
        };
        self.by_queue.iter().filter_map(describe).collect()
    }

    pub(crate) fn queue_ids(&self) -> impl Iterator<Item = &QueueId> {
        self.by_queue.keys().chain(self.rechecks.keys())
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.by_queue.remove(&id);
        self.rechecks.set(id, None);
    }
}
