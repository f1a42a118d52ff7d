//! All consumers, and the schedule of the queues that have something to deliver to them. `single_active` chooses among the
//! consumers of a queue with `x-single-active-consumer`, `credit` has the flow control of AMQP 1.0, and `searches` its
//! selectors and browsers.

mod credit;
mod key_owners;
pub(crate) mod progress;
mod searches;
mod single_active;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use hashbrown::HashMap;
use understudy_protocol::ConsumerTicket;
use understudy_protocol::extension::Credit;
use understudy_record::variant::{Variant, is_broken};
use understudy_record::{Index, QueueId, ShortStr};

use self::single_active::SingleActive;
use crate::bounds::MAX_LOOK_AHEAD;
use crate::command::{ConnectionId, REPLY_TO, is_reply_queue};
use crate::inspection::ConsumerDescription;
use crate::primary::connections::connection::Channel;
use crate::primary::connections::deliveries::{Settlement, Unacked};
use crate::primary::connections::origin::{ConsumerId, Origin};
use crate::primary::connections::table::Connections;
use crate::primary::consumers::meter::Meter;
use crate::primary::consumers::reader::Reader;
use crate::primary::consumers::search::Search;
use crate::primary::consumers::turns::{ByPriority, Place, Turns};
use crate::queue::Queue;
use crate::queue::rules::QueueRules;
use crate::state::State;

/// Consumers of one queue whose credit is added up. The bound keeps the cost per queue constant.
const MAX_COUNTED_CONSUMERS: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Consumers {
    by_id: HashMap<ConsumerId, Consumer>,
    last_id: ConsumerId,
    /// The queues that have had a consumer on this primary.
    queues: HashMap<QueueId, QueueConsumers>,
    /// Queues that may have something to deliver, in turn; each at most once.
    runnable: VecDeque<QueueId>,
    /// Queues whose next message waits for a commit; each at most once.
    waiting: BTreeSet<(Index, QueueId)>,
    /// Channels that may have room for consumers which are still parked.
    resuming: BTreeSet<Origin>,
    /// Formerly active single consumers, each with its queue and the number of its unsettled deliveries.
    draining: BTreeMap<(Origin, ConsumerId), (QueueId, u32)>,
    /// Consumers that have asked to drain their link credit, each with the log's last index at that time.
    credit_drains: BTreeMap<ConsumerId, Index>,
    /// Ready consumers that cannot continue in the current turn.
    aside: Vec<(Place, ConsumerId)>,
    limited_deliveries: u64,
}

/// What `basic.consume` asked for.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) origin: Origin,
    pub(crate) tag: ShortStr,
    pub(crate) queue: QueueId,
    pub(crate) no_ack: bool,
    pub(crate) exclusive: bool,
    /// 0: no limit.
    pub(crate) prefetch: u16,
    /// `x-priority`: while this consumer can take messages, those with a lower priority get none.
    pub(crate) priority: i64,
    /// Its connection carries a resumable session.
    pub(crate) in_session: bool,
}

#[derive(Debug)]
struct Consumer {
    spec: Subscription,
    unacked: u32,
    meter: Meter,
    turn: Turn,
    /// The default unless its queue has a single active consumer, or owners for its ordering keys.
    ticket: ConsumerTicket,
    link_credit: Option<Box<Credit>>,
    search: Option<Box<Search>>,
    reader: Option<Box<Reader>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// Its `consume-ok` has not been sent yet.
    NotStarted,
    Active(Place),
    /// It could not take the last message: it is at a limit, its client does not read, or another consumer is the active one.
    Parked,
}

#[derive(Debug, Default)]
struct QueueConsumers {
    /// Without the browsers.
    all: ByPriority,
    browsers: BTreeSet<ConsumerId>,
    /// Those that may take the next message.
    turns: Turns,
    exclusive: bool,
    /// Those that are not in a session.
    ordinary: usize,
    /// Those of the links of other fragments.
    pulls: usize,
    /// Set on queues with `x-single-active-consumer`.
    single_active: Option<SingleActive>,
    last_ticket: u32,
    /// Counts the changes to `all`.
    version: u64,
    /// Its entries in [`Consumers::draining`].
    draining: usize,
    /// It was active already, and waits only because a failover has undone its predecessor's last settlements.
    successor: Option<ConsumerId>,
    is_runnable: bool,
    is_waiting: bool,
    /// Messages above this index were committed while consumers waited for them. They are offered before they can expire.
    fresh_above: Option<Index>,
    /// The messages taken since a turn last ended for another reason than its size.
    run: usize,
}

impl Consumers {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Without the links of other fragments.
    pub(crate) fn count(&self, queue: QueueId) -> usize {
        self.queues.get(&queue).map_or(0, |queue| queue.all.len() - queue.pulls)
    }

    pub(crate) fn is_pull(&self, id: ConsumerId) -> bool {
        self.by_id.get(&id).is_some_and(|consumer| !consumer.spec.origin.connection.rules().counts_as_use)
    }

    pub(crate) fn queue_of(&self, id: ConsumerId) -> Option<QueueId> {
        self.by_id.get(&id).map(|consumer| consumer.spec.queue)
    }

    pub(crate) fn tag(&self, id: ConsumerId) -> Option<&ShortStr> {
        self.by_id.get(&id).map(|consumer| &consumer.spec.tag)
    }

    pub(crate) fn of_queue(&self, queue: QueueId) -> impl Iterator<Item = ConsumerId> {
        self.queues.get(&queue).into_iter().flat_map(|queue| queue.all.iter())
    }

    pub(crate) fn describe(&self, id: ConsumerId, state: &State) -> Option<ConsumerDescription> {
        let Consumer { spec, unacked, .. } = self.by_id.get(&id).filter(|_| !self.is_pull(id))?;
        let (queue, single_active) = (state.queue(spec.queue)?, self.queues.get(&spec.queue)?.single_active);
        // The name of a session's reply queue is the secret that addresses it.
        let name =
            if is_reply_queue(&queue.spec.name) { ShortStr::from_static(REPLY_TO) } else { queue.spec.name.clone() };
        Some(ConsumerDescription {
            connection: spec.origin.connection,
            channel: spec.origin.channel,
            tag: spec.tag.clone(),
            vhost: state.vhost(queue.vhost).name().clone(),
            queue: name,
            no_ack: spec.no_ack,
            exclusive: spec.exclusive,
            prefetch: spec.prefetch,
            priority: spec.priority,
            unacknowledged: *unacked,
            is_single_active: single_active
                .map(|active| active == SingleActive::Active(id))
                .or_else(|| self.by_id.get(&id)?.reader.as_ref()?.is_active()),
        })
    }

    pub(crate) fn has_any(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|queue| !queue.all.is_empty())
    }

    /// Whether the queue has a consumer on another connection than `own`.
    pub(crate) fn has_other(&self, queue: QueueId, own: Option<ConnectionId>) -> bool {
        self.of_queue(queue).filter_map(|id| self.by_id.get(&id)).any(|it| Some(it.spec.origin.connection) != own)
    }

    /// Whether a consumer may be able to take the queue's next message.
    pub(crate) fn has_ready(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|queue| !queue.turns.is_empty())
    }

    pub(crate) fn has_ordinary(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|queue| queue.ordinary > 0)
    }

    pub(crate) fn has_exclusive(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|queue| queue.exclusive)
    }

    pub(crate) fn is_runnable(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|queue| queue.is_runnable)
    }

    pub(crate) fn is_waiting(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|queue| queue.is_waiting)
    }

    /// Whether the message has to be offered to a consumer before it can expire.
    pub(crate) fn is_fresh(&self, queue: QueueId, index: Index) -> bool {
        self.queues.get(&queue).and_then(|queue| queue.fresh_above).is_some_and(|above| index > above)
    }

    /// Whether another step could deliver more at once.
    pub(crate) fn have_work(&self) -> bool {
        !self.runnable.is_empty() || !self.resuming.is_empty()
    }

    /// For each of the queue's ready consumers, how many messages it could take now, up to [`MAX_LOOK_AHEAD`].
    pub(crate) fn credits(&self, queue: QueueId, connections: &Connections) -> impl Iterator<Item = usize> {
        let ready = self.queues.get(&queue).into_iter().flat_map(|queue| queue.turns.iter());
        ready.filter_map(|id| self.by_id.get(&id)).map(|consumer| consumer.credit(connections))
    }

    /// How many messages the queue's consumers could take now, up to [`MAX_LOOK_AHEAD`]. `None` if it has none. The links of
    /// other fragments do not count.
    pub(crate) fn client_credit(&self, id: QueueId, connections: &Connections) -> Option<usize> {
        let counts_links = is_broken(Variant::PullForLinks);
        let queue =
            self.queues.get(&id).filter(|queue| queue.all.len() > if counts_links { 0 } else { queue.pulls })?;
        let ready = queue.turns.iter().filter(|id| counts_links || !self.is_pull(*id)).take(MAX_COUNTED_CONSUMERS);
        let credit: usize =
            ready.filter_map(|id| self.by_id.get(&id)).map(|consumer| consumer.credit(connections)).sum();
        Some(credit.min(MAX_LOOK_AHEAD))
    }

    /// At most [`Self::client_credit`]: the room under a channel's shared prefetch limit counts only once.
    pub(crate) fn joint_credit(&self, id: QueueId, connections: &Connections) -> usize {
        let turns = self.queues.get(&id).into_iter().flat_map(|queue| queue.turns.iter());
        let ready = turns.filter(|id| !self.is_pull(*id)).take(MAX_COUNTED_CONSUMERS);
        let mut by_channel: BTreeMap<(Origin, bool), usize> = BTreeMap::new();
        for consumer in ready.filter_map(|id| self.by_id.get(&id)) {
            *by_channel.entry((consumer.spec.origin, consumer.spec.no_ack)).or_default() +=
                consumer.credit(connections);
        }
        let limited = |((origin, no_ack), credit): ((Origin, bool), usize)| {
            let channel = connections.writable_channel(origin).filter(|_| !no_ack);
            channel.map_or(credit, |channel| credit.min(channel.prefetch.room()))
        };
        by_channel.into_iter().map(limited).sum::<usize>().min(MAX_LOOK_AHEAD)
    }

    /// Whether [`Self::client_credit`] may omit some consumers.
    pub(crate) fn has_too_many_to_count(&self, id: QueueId) -> bool {
        self.queues.get(&id).is_some_and(|queue| queue.all.len() > MAX_COUNTED_CONSUMERS)
    }

    /// Whether a consumer may take the queue's new messages once they are committed. A direct client counts even while it is
    /// at its limit, and so do consumers that are too many to examine.
    pub(crate) fn may_take_at_commit(&self, queue: QueueId, connections: &Connections) -> bool {
        let may_take = |(number, consumer): (usize, &Consumer)| match consumer.turn {
            _ if number >= MAX_COUNTED_CONSUMERS => true,
            Turn::NotStarted => true,
            Turn::Active(_) => consumer.credit(connections) > 0,
            Turn::Parked => false,
        };
        self.has_ordinary(queue) || self.of_queue(queue).filter_map(|id| self.by_id.get(&id)).enumerate().any(may_take)
    }

    /// How many messages the consumers of detached sessions could take if they were connected, up to [`MAX_LOOK_AHEAD`].
    pub(crate) fn detached_credit(&self, queue: QueueId, connections: &Connections) -> usize {
        let consumers = self.of_queue(queue).take(MAX_COUNTED_CONSUMERS).filter_map(|id| self.by_id.get(&id));
        let detached =
            consumers.filter(|it| connections.get(it.spec.origin.connection).is_some_and(|it| it.is_detached));
        let credits = detached.map(|it| if it.spec.no_ack { usize::MAX } else { it.room() });
        credits.fold(0, usize::saturating_add).min(MAX_LOOK_AHEAD)
    }

    // ---- adding and removing

    /// The consumer gets messages after [`Self::start`]. The flag is set if it displaced the single active consumer. `restored`
    /// is the ticket that a resuming session reports.
    pub(crate) fn add(
        &mut self,
        spec: Subscription,
        restored: Option<ConsumerTicket>,
        rules: &QueueRules,
    ) -> (ConsumerId, bool) {
        self.last_id.0 += 1;
        let (id, queue_id) = (self.last_id, spec.queue);
        let queue = self.queues.entry(queue_id).or_default();
        let has_tickets: bool = rules.single_active_consumer || rules.has_key_owners();
        queue.version += 1;
        let ticket = if has_tickets { queue.take_ticket(restored) } else { ConsumerTicket::default() };
        queue.all.insert(id, spec.priority, ticket.number());
        queue.exclusive = spec.exclusive;
        queue.ordinary += usize::from(!spec.in_session);
        queue.pulls += usize::from(!spec.origin.connection.rules().counts_as_use);
        self.by_id.insert(id, Consumer::new(spec, ticket));
        let has_displaced = rules.single_active_consumer && self.join_line(id, queue_id, rules);
        if rules.single_active_consumer && restored.is_none() {
            self.complete_ticket(id, queue_id);
        }
        (id, has_displaced)
    }

    /// Returns the consumer's queue, and whether it was the last or the single active consumer there. Its unacknowledged
    /// deliveries stay with the channel. `None` for a browser.
    pub(crate) fn remove(&mut self, id: ConsumerId) -> Option<(QueueId, bool)> {
        let mut consumer = self.by_id.remove(&id)?;
        let queue = self.queues.get_mut(&consumer.spec.queue)?;
        consumer.leave_turn(queue);
        if queue.browsers.remove(&id) {
            queue.fresh_above.take_if(|_| queue.turns.is_empty());
            return None;
        }
        queue.all.remove(id, consumer.spec.priority, consumer.ticket.number());
        queue.version += 1;
        queue.ordinary -= usize::from(!consumer.spec.in_session);
        queue.pulls -= usize::from(!consumer.spec.origin.connection.rules().counts_as_use);
        let (was_last, was_active) = (queue.all.is_empty(), queue.single_active == Some(SingleActive::Active(id)));
        queue.exclusive &= !was_last;
        if was_last || was_active {
            queue.fresh_above = None;
        }
        // While sessions resume, a consumer can have deliveries before it is the active one again.
        if was_active || queue.single_active.is_some() && consumer.unacked > 0 {
            self.drain(consumer.spec.origin, id, consumer.spec.queue, consumer.unacked);
        } else {
            self.reinstate(consumer.spec.queue);
        }
        Some((consumer.spec.queue, was_last || was_active))
    }

    /// Removes the consumers of a deleted queue. Returns them oldest first.
    pub(crate) fn forget_queue(&mut self, queue: QueueId) -> Vec<Subscription> {
        let ids = self
            .queues
            .remove(&queue)
            .into_iter()
            .flat_map(|queue| queue.all.into_oldest_first().into_iter().chain(queue.browsers));
        ids.filter_map(|id| Some(self.by_id.remove(&id)?.spec)).collect()
    }

    // ---- scheduling queues

    /// Gives the queue a turn, because it may have something to deliver.
    pub(crate) fn wake(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if queue.turns.is_empty() {
            // No turn follows that would end the reprieve from expiry.
            queue.fresh_above = None;
        } else if !std::mem::replace(&mut queue.is_runnable, true) {
            self.runnable.push_back(id);
        }
    }

    /// Gives the queue a turn when `index` is committed, unless it has no ready consumer or a turn is coming anyway.
    pub(crate) fn wake_at_commit(&mut self, id: QueueId, index: Index) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if !queue.turns.is_empty() && !queue.is_runnable && !std::mem::replace(&mut queue.is_waiting, true) {
            self.waiting.insert((index, id));
        }
    }

    /// The commit index has moved from `before` to `committed`.
    pub(crate) fn handle_committed(&mut self, before: Index, committed: Index) {
        while let Some((_, id)) = self.waiting.first().filter(|(index, _)| *index <= committed).copied() {
            self.waiting.pop_first();
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.is_waiting = false;
                queue.fresh_above.get_or_insert(before);
            }
            self.wake(id);
        }
    }

    /// The queue whose turn is next. [`Self::end_turn`] must follow.
    pub(crate) fn begin_turn(&mut self) -> Option<QueueId> {
        self.runnable.pop_front()
    }

    /// `offered_all`: no fresh message is left that a consumer could have taken.
    pub(crate) fn end_turn(&mut self, id: QueueId, offered_all: bool) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        while let Some((place, consumer)) = self.aside.pop() {
            queue.turns.put_back(place, consumer);
        }
        queue.is_runnable = false;
        queue.fresh_above.take_if(|_| offered_all);
    }

    /// Counts the messages of a turn. `is_limited`: the consumers could take no more, although a committed message is next.
    /// `None` if the run continues in another turn.
    pub(crate) fn note_run(&mut self, id: QueueId, taken: usize, is_limited: Option<bool>) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        queue.run += taken;
        if let Some(is_limited) = is_limited {
            self.limited_deliveries += std::mem::take(&mut queue.run) as u64 * u64::from(is_limited);
        }
    }

    pub(crate) fn limited_deliveries(&self) -> u64 {
        self.limited_deliveries
    }

    // ---- delivering

    /// The consumer that is next, and whether it has a [`Search`]. Those ahead of it that cannot take a message are parked.
    pub(crate) fn next_ready(&mut self, id: QueueId, connections: &mut Connections) -> Option<(ConsumerId, bool)> {
        loop {
            let turns = &mut self.queues.get_mut(&id)?.turns;
            let first = turns.first()?;
            let consumer = self.by_id.get_mut(&first)?;
            let has_room = |channel: &Channel| match consumer.spec.no_ack {
                _ if channel.has_waiting_get() => false,
                true => !channel.deliveries.has_too_many_unreported(),
                false => consumer.room() > 0 && !channel.is_at_limit(),
            };
            if connections.writable_channel(consumer.spec.origin).is_some_and(has_room) {
                return Some((first, consumer.search.is_some()));
            }
            turns.pop_first();
            consumer.turn = Turn::Parked;
            self.wait_for_channel(first, connections);
        }
    }

    /// Counts a delivery to the consumer that [`Self::next_ready`] returned, and passes the turn on.
    pub(crate) fn note_delivered(&mut self, id: ConsumerId, now: Duration) -> Option<&Subscription> {
        let consumer = self.pass_turn(id)?;
        consumer.meter.note_delivered(consumer.unacked == 0, now);
        consumer.unacked += u32::from(!consumer.spec.no_ack && !consumer.is_browser());
        consumer.link_credit.iter_mut().for_each(|credit| credit.note_delivered());
        Some(&consumer.spec)
    }

    /// Counts a delivery that a resuming session has claimed. Returns `false` if the consumer cannot have received it.
    pub(crate) fn note_claimed(&mut self, id: ConsumerId, queue: QueueId, now: Duration) -> bool {
        let consumer = self.by_id.get_mut(&id).filter(|it| it.spec.queue == queue && !it.spec.no_ack);
        let Some(consumer) = consumer else { return false };
        consumer.unacked += 1;
        consumer.meter.note_progress(now);
        true
    }

    /// Counts a claimed delivery whose consumer has been cancelled. Returns an ID that represents that consumer.
    pub(crate) fn note_claimed_after_cancel(&mut self, origin: Origin, queue: Option<&Queue>) -> ConsumerId {
        self.last_id.0 += 1;
        if let Some(queue) = queue.filter(|queue| queue.rules.single_active_consumer) {
            self.queues.entry(queue.id).or_default();
            self.drain(origin, self.last_id, queue.id, 1);
        }
        self.last_id
    }

    /// A delivery no longer counts against any limit. Unless the channel was at its limit, the consumer resumes at once.
    pub(crate) fn note_settled(
        &mut self,
        origin: Origin,
        unacked: Unacked,
        settlement: Settlement,
        was_at_limit: bool,
        now: Duration,
        connections: &mut Connections,
    ) {
        let Some(id) = unacked.consumer else { return };
        connections.channel(origin).prefetch.note_settled();
        if let Some(consumer) = self.by_id.get_mut(&id) {
            consumer.unacked -= 1;
            consumer.meter.note_settled(settlement, now);
            if !was_at_limit {
                self.enter_turn(id, Turn::Parked);
            } else if consumer.turn == Turn::Parked {
                self.wait_for_channel(id, connections);
            }
        }
        if let Some(&(queue, unacked)) = self.draining.get(&(origin, id)) {
            self.drain(origin, id, queue, unacked - 1);
        }
    }

    /// The consumer's `consume-ok` has been sent, so deliveries may follow.
    pub(crate) fn start(&mut self, id: ConsumerId) {
        self.enter_turn(id, Turn::NotStarted);
    }

    /// Wakes the next batch of the channel's parked consumers, or all of them.
    pub(crate) fn resume_channel(&mut self, origin: Origin, all: bool, connections: &mut Connections) {
        let prefetch = &mut connections.channel(origin).prefetch;
        prefetch.unpark(all).into_iter().for_each(|id| self.enter_turn(id, Turn::Parked));
        if prefetch.has_parked() {
            self.resuming.insert(origin);
        }
    }

    /// A `basic.get` has been answered. After the channel's last one, the consumers that waited for it continue.
    pub(crate) fn resume_after_gets(&mut self, origin: Origin, connections: &mut Connections) {
        let channel = connections.find_channel(origin).filter(|channel| !channel.has_waiting_get());
        if channel.is_some_and(|channel| channel.prefetch.take_behind_get()) {
            self.resume_channel(origin, true, connections);
        }
    }

    /// At the end of a step: wakes more consumers of the channels whose last batch left room.
    pub(crate) fn resume_channels(&mut self, connections: &mut Connections) {
        for origin in std::mem::take(&mut self.resuming) {
            if connections.writable_channel(origin).is_some_and(|channel| !channel.is_at_limit()) {
                self.resume_channel(origin, false, connections);
            }
        }
    }

    pub(crate) fn assert_consistent(&self, state: &State) {
        assert_eq!(
            self.by_id.len(),
            self.queues.values().map(|queue| queue.all.len() + queue.browsers.len()).sum(),
            "consumers of all queues"
        );
        assert!(self.queues.keys().all(|id| state.queue(*id).is_some()), "the consumers of a deleted queue are kept");
        for (id, queue) in self.queues.iter().filter(|(_, queue)| queue.single_active.is_some()) {
            let draining = self.draining.values().filter(|(of, _)| of == id).count();
            assert_eq!(queue.draining, draining, "the former active consumers of queue {id}");
            assert_eq!(queue.single_active == Some(SingleActive::Draining), draining > 0, "queue {id} drains");
        }
    }

    #[inline]
    fn pass_turn(&mut self, id: ConsumerId) -> Option<&mut Consumer> {
        let consumer = self.by_id.get_mut(&id)?;
        if let Some(place) = self.queues.get_mut(&consumer.spec.queue).and_then(|queue| queue.turns.pass()) {
            consumer.turn = Turn::Active(place);
        }
        Some(consumer)
    }

    fn enter_turn(&mut self, id: ConsumerId, from: Turn) {
        let Some(consumer) = self.by_id.get_mut(&id).filter(|consumer| consumer.turn == from) else { return };
        let Subscription { queue: queue_id, priority, .. } = consumer.spec;
        let Some(queue) = self.queues.get_mut(&queue_id) else { return };
        if queue.single_active.is_some_and(|single| single != SingleActive::Active(id) && !consumer.is_browser()) {
            consumer.turn = Turn::Parked;
        } else {
            consumer.turn = Turn::Active(queue.turns.enter(id, priority));
            self.wake(queue_id);
        }
    }

    /// Parks the consumer at its channel. One that is at its own limit is woken by its next acknowledgement instead.
    fn wait_for_channel(&self, id: ConsumerId, connections: &mut Connections) {
        let consumer = self.by_id.get(&id).filter(|consumer| consumer.room() > 0);
        if let Some(channel) = consumer.and_then(|consumer| connections.find_channel(consumer.spec.origin)) {
            channel.prefetch.park(id, channel.consumers.len(), |id| self.by_id.contains_key(id));
            if channel.has_waiting_get() {
                channel.prefetch.note_behind_get();
            }
        }
    }
}

impl Consumer {
    fn new(spec: Subscription, ticket: ConsumerTicket) -> Self {
        Self {
            spec,
            unacked: 0,
            meter: Meter::default(),
            turn: Turn::NotStarted,
            ticket,
            link_credit: None,
            search: None,
            reader: None,
        }
    }

    fn credit(&self, connections: &Connections) -> usize {
        match connections.writable_channel(self.spec.origin) {
            None => 0,
            Some(_) if self.is_browser() => 0,
            Some(_) if self.spec.no_ack => MAX_LOOK_AHEAD,
            Some(channel) => self.room().min(channel.prefetch.room()).min(MAX_LOOK_AHEAD),
        }
    }

    /// Its link credit, or else the free places under its own prefetch limit; `usize::MAX` without either.
    fn room(&self) -> usize {
        if let Some(credit) = &self.link_credit {
            return usize::try_from(credit.remaining()).unwrap_or(usize::MAX);
        }
        match self.spec.prefetch {
            0 => usize::MAX,
            prefetch => usize::from(prefetch).saturating_sub(self.unacked as usize),
        }
    }

    fn leave_turn(&mut self, queue: &mut QueueConsumers) {
        if let Turn::Active(place) = self.turn {
            queue.turns.leave(place);
            self.turn = Turn::Parked;
        }
    }
}
