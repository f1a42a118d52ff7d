//! Runs the links that pull messages into this set's fragments, and tells them how many to take.
//!
//! A queue has one link per other set, but only while local clients consume from it or that set is draining. Two
//! inspections per interval read the demand and the free room of those queues. Unused queues cost nothing.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use futures::FutureExt;
use tokio::sync::watch;
use understudy_core::{Core, FragmentDemand};
use understudy_group::SetState;
use understudy_link::{Demand, LinkSpec, Pause, Reading, Status};
use understudy_management::{LinkId, LinkKind, LinkReport, LinkState};
use understudy_record::{QueueId, ShortStr, VhostRole};

use super::Host;
use super::LinkMetrics;
use super::backlogs::{Fragment, Survey};
use super::task::{Address, Control, Task};
use crate::link_gate::{Party, Pauses, Presence};

/// How often the demand is read. An idle consumer waits up to this long for a message from another set.
const INTERVAL: Duration = Duration::from_millis(50);

/// The limit on links that pull at the same time. If more are wanted, they take turns.
const MAX_PULLING: usize = 2000;

/// How long a link stays connected after it was last wanted, and the length of a turn.
const LINGER: Duration = Duration::from_secs(10);

/// How long a link stays down after its fragment has refused a message. Each attempt raises the delivery counts.
const REFUSAL_PAUSE: Duration = Duration::from_secs(3);

const REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// The links, by local queue and source set.
type Entries = BTreeMap<(QueueId, ShortStr), Entry>;

pub(super) struct Fragments {
    host: Arc<Host>,
    metrics: LinkMetrics,
    entries: Mutex<Entries>,
}

struct Entry {
    id: LinkId,
    /// The task ends when this is dropped.
    control: watch::Sender<Control>,
    status: watch::Receiver<Status>,
    since: SystemTime,
    wanted_at: Instant,
    ended_at: Option<Instant>,
    /// The number of messages that the link had moved before the demand was last read.
    forwarded: u64,
}

/// The number of messages that one link may pull in an interval.
struct Pull<'a> {
    into: &'a Fragment,
    from: &'a ShortStr,
    messages: u64,
}

impl Fragments {
    pub(super) fn new(host: Arc<Host>, metrics: LinkMetrics) -> Self {
        Self { host, metrics, entries: Mutex::default() }
    }

    pub(super) fn reports(&self) -> Vec<LinkReport> {
        let own_set = self.host.group.own_set().unwrap_or_default();
        let report = |((_, set), entry): (&(QueueId, ShortStr), &Entry)| {
            let Status { is_running, problem, forwarded, skipped, unacknowledged } = entry.status.borrow().clone();
            let state = match (&problem, is_running) {
                (Some(_), _) => LinkState::Failing,
                (None, true) => LinkState::Running,
                (None, false) => LinkState::Starting,
            };
            let (source, destination) = (vec![format!("set {set}")], vec![format!("set {own_set}")]);
            let (id, since) = (entry.id.clone(), entry.since);
            LinkReport {
                id,
                state,
                problem,
                forwarded,
                skipped,
                unacknowledged,
                source,
                destination,
                since,
                spec: None,
            }
        };
        self.entries().iter().map(report).collect()
    }

    /// Returns whether the link exists.
    pub(super) fn restart(&self, id: &LinkId) -> bool {
        self.entries().values().find(|entry| entry.id == *id).map(Entry::stop).is_some()
    }

    /// Drops all links. The sources requeue the messages in flight.
    pub(super) fn clear(&self) {
        self.entries().clear();
    }

    /// Stops all links during a pause, and drops those that a backup no longer waits for.
    pub(super) fn follow(&self, pauses: &Pauses) {
        if pauses.of_running_links() == Pause::Frozen {
            self.clear();
        } else if pauses.exclude(&Party::Pull) {
            self.entries().values().for_each(Entry::stop);
        }
    }

    /// Runs until this replica can no longer run links.
    pub(super) async fn supervise(&self) -> Option<()> {
        let (mut index, mut demands) = (self.host.core.shared().links.subscribe(), BTreeMap::<QueueId, Demand>::new());
        let (mut read_for, mut is_receiving, mut all) = (None, false, Vec::new());
        let (started, mut survey) = (Instant::now(), Survey::default());
        loop {
            // While publishers are blocked, a link could not publish, and would only withhold messages from other sets.
            let is_blocked = self.host.core.blocks_publishers();
            let sources = |state| if is_blocked { Vec::new() } else { self.other_sets(state) };
            let [active, draining] = [SetState::Active, SetState::Draining].map(sources);
            let (current, needs_all) = (*index.borrow_and_update(), !draining.is_empty());
            if read_for.replace((current, needs_all)) != Some((current, needs_all)) && current.is_some() {
                (is_receiving, all) = self.host.core.inspect(move |core| read_topology(core, needs_all)).await?;
                self.drop_links_of_deleted().await?;
            }
            if !is_receiving && self.entries().is_empty() {
                index.changed().await.ok()?;
            }
            for ((into, from), entry) in self.entries().iter_mut() {
                let before = std::mem::replace(&mut entry.forwarded, entry.status.borrow().forwarded);
                survey.note_pulled(*into, from, entry.forwarded.saturating_sub(before));
            }
            let read = if is_receiving { self.host.core.inspect(read_demands).await? } else { Vec::new() };

            let now = started.elapsed();
            survey.advance(now, &self.host, &read, &active).await;

            let (mut pulls, mut earlier) = (Vec::new(), std::mem::take(&mut demands));
            for (into, reading) in &read {
                let demand = demands.entry(into.id).or_insert_with(|| earlier.remove(&into.id).unwrap_or_default());
                let wanted = demand.wanted(*reading);
                for from in &active {
                    pulls.push(Pull { into, from, messages: wanted.max(survey.wanted(now, into.id, from)) });
                }
            }
            pulls.extend(
                all.iter().flat_map(|into| draining.iter().map(move |from| Pull { into, from, messages: u64::MAX })),
            );
            take_turns(&mut pulls, now);
            self.limit_to_room(&mut pulls).await?;
            if is_receiving {
                let interrupted = self.host.core.inspect(read_interrupted).await?;
                self.reconnect(&interrupted, active.iter().chain(&draining));
            }
            self.apply(&pulls, |set| is_receiving && (active.contains(set) || draining.contains(set)));
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Such a link would retry until its time is over, and could reach a new queue of the same name.
    async fn drop_links_of_deleted(&self) -> Option<()> {
        let mut queues: BTreeSet<_> = self.entries().keys().map(|(queue, _)| *queue).collect();
        if !queues.is_empty() {
            let read = move |core: &Core| {
                queues.retain(|queue| core.fragment_name(*queue).is_none());
                queues
            };
            let deleted = self.host.core.inspect(read).await?;
            self.entries().retain(|(queue, _), _| !deleted.contains(queue));
        }
        Some(())
    }

    async fn limit_to_room(&self, pulls: &mut [Pull<'_>]) -> Option<()> {
        let queues: Vec<_> = pulls.iter().map(|pull| pull.into.id).collect();
        if !queues.is_empty() {
            let read = |core: &Core| queues.into_iter().map(|queue| core.fragment_room(queue)).collect::<Vec<_>>();
            let rooms = self.host.core.inspect(read).await?;
            pulls.iter_mut().zip(rooms).for_each(|(pull, room)| pull.messages = pull.messages.min(room));
        }
        Some(())
    }

    fn other_sets(&self, state: SetState) -> Vec<ShortStr> {
        let (group, view) = (&self.host.group, self.host.group.view().borrow().clone());
        let sets = view.iter().flat_map(|view| &view.sets);
        let others = sets.filter(|set| set.state == state && Some(set.name.as_str()) != group.own_set());
        others.filter_map(|set| ShortStr::try_from(set.name.as_str()).ok()).collect()
    }

    fn apply(&self, pulls: &[Pull<'_>], is_source: impl Fn(&ShortStr) -> bool) {
        let (mut entries, now) = (self.entries(), Instant::now());
        entries.retain(|_, entry| !entry.is_over(now));
        for pull in pulls {
            if let Some(entry) = self.link_for(&mut entries, pull, pull.messages > 0) {
                entry.wanted_at = now;
                entry.allow(pull.messages);
            }
        }
        for ((_, set), entry) in entries.iter().filter(|(_, entry)| entry.wanted_at < now) {
            match is_source(set) && now < entry.wanted_at + LINGER {
                true => entry.allow(0),
                false => entry.stop(),
            }
        }
    }

    /// Keeps the links of these fragments connected, so that they settle the messages that were in transit.
    fn reconnect<'a>(&self, fragments: &[Fragment], sets: impl Iterator<Item = &'a ShortStr>) {
        let mut entries = self.entries();
        for pull in sets.flat_map(|from| fragments.iter().map(move |into| Pull { into, from, messages: 0 })) {
            self.link_for(&mut entries, &pull, true).into_iter().for_each(|entry| entry.wanted_at = Instant::now());
        }
    }

    fn link_for<'a>(&self, entries: &'a mut Entries, pull: &Pull<'_>, may_start: bool) -> Option<&'a mut Entry> {
        match entries.entry((pull.into.id, pull.from.clone())) {
            btree_map::Entry::Occupied(entry) => Some(entry.into_mut()),
            btree_map::Entry::Vacant(place) if may_start => Some(place.insert(self.start_link(pull)?)),
            btree_map::Entry::Vacant(_) => None,
        }
    }

    /// `None` during a pause.
    fn start_link(&self, Pull { into: Fragment { vhost, name, .. }, from, .. }: &Pull<'_>) -> Option<Entry> {
        let presence: Presence = Some(self.host.gate().enter(Party::Pull)).filter(|it| !it.must_leave())?;
        // The name of a reply queue is the secret that addresses it.
        let is_for_replies = name.as_bytes().starts_with(REPLY_TO.as_bytes());
        let shown = if is_for_replies { ShortStr::from_static(REPLY_TO) } else { name.clone() };
        let upstream = Some((ShortStr::clone(from), shown.clone()));
        let id = LinkId { vhost: vhost.clone(), kind: LinkKind::Fragment, name: shown, upstream };
        let ends = [Address::Fragment(Some(from.to_text().into_owned())), Address::Fragment(None)];
        let task =
            Task::new(self.host.clone(), id.clone(), LinkSpec::between_fragments(name.clone(), name.clone()), ends);
        let ((control, controlled), (reporter, status)) =
            (watch::channel(Control::default()), watch::channel(Status::default()));
        tokio::spawn(task.run(controlled, reporter, self.metrics.clone()).map(|_| drop(presence)));
        let (since, wanted_at) = (SystemTime::now(), Instant::now());
        Some(Entry { id, control, status, since, wanted_at, ended_at: None, forwarded: 0 })
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    /// Whether the entry can be dropped. A link that ended by itself had a message refused, and pauses first.
    fn is_over(&mut self, now: Instant) -> bool {
        let is_stopped = self.control.borrow().stop.is_some();
        self.control.is_closed() && (is_stopped || now >= *self.ended_at.get_or_insert(now) + REFUSAL_PAUSE)
    }

    fn allow(&self, messages: u64) {
        let total = self.forwarded.saturating_add(messages);
        self.control.send_if_modified(|control| std::mem::replace(&mut control.allowance, total) != total);
    }

    fn stop(&self) {
        self.control.send_if_modified(|control| control.stop.replace(false).is_none());
    }
}

/// Whether this set pulls messages for the virtual host. A draining set does not.
fn receives(core: &Core, vhost: &ShortStr) -> bool {
    core.placement(vhost).is_some_and(|placement| placement.role == VhostRole::Spread)
}

fn fragment(core: &Core, id: QueueId) -> Option<Fragment> {
    core.fragment_name(id).filter(|(vhost, _)| receives(core, vhost)).map(|(vhost, name)| Fragment { id, vhost, name })
}

/// Returns whether any virtual host may receive messages and, with `lists_queues`, the queues of those virtual hosts.
fn read_topology(core: &Core, lists_queues: bool) -> (bool, Vec<Fragment>) {
    let mut vhosts = core.vhost_names();
    vhosts.retain(|vhost| receives(core, vhost));
    let ids = vhosts.iter().filter(|_| lists_queues).flat_map(|vhost| core.queue_ids(Some(vhost)));
    (!vhosts.is_empty(), ids.filter_map(|id| fragment(core, id)).collect())
}

fn read_interrupted(core: &Core) -> Vec<Fragment> {
    core.interrupted_pulls().into_iter().filter_map(|id| fragment(core, id)).take(MAX_PULLING).collect()
}

fn read_demands(core: &Core) -> Vec<(Fragment, Reading)> {
    let read = |FragmentDemand { queue, ready, credit, taken, is_receiving }| {
        Some((fragment(core, queue)?, Reading { ready, credit, taken, is_receiving }))
    };
    core.fragment_demands().into_iter().filter_map(read).collect()
}

/// Keeps at most [`MAX_PULLING`] items, and selects the next ones after every [`LINGER`].
fn take_turns<T>(items: &mut Vec<T>, elapsed: Duration) {
    if items.len() > MAX_PULLING {
        let first = (elapsed.as_secs() / LINGER.as_secs()) as usize * MAX_PULLING % items.len();
        items.rotate_left(first);
        items.truncate(MAX_PULLING);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_link_gets_a_turn() {
        let mut served = BTreeSet::new();
        for turn in 0..3 {
            let mut items = Vec::from_iter(0..2 * MAX_PULLING + 1);
            take_turns(&mut items, LINGER * turn);
            assert_eq!(items.len(), MAX_PULLING);
            served.extend(items);
        }
        assert_eq!(served.len(), 2 * MAX_PULLING + 1);
    }
}
