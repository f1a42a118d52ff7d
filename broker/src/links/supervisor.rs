//! Starts, changes and stops links while this replica is the primary.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use futures::FutureExt;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use understudy_core::{AdminCommand, Core};
use understudy_definitions::links::{SHOVEL, Uri};
use understudy_link::{Removal, Status};
use understudy_management::{LinkId, LinkKind, LinkReport, LinkState};
use understudy_node::{ControlEvent, Door, Event};
use understudy_proto as wire;
use understudy_record::{LogId, ParameterSpec, ShortStr};

use super::LinkMetrics;
use super::bridges::{self, Tidying};
use super::federated_queues::{FederatedQueues, Puller};
use super::fragments::Fragments;
use super::plan::{Plan, Setup, Wanted, is_deleting, plan, runs_links};
use super::requests::send;
use super::same_source::is_same_source;
use super::task::{Address, Control, Task};
use crate::amqp::Amqp;

/// How often changed settings and the demand of federated queues are looked at.
const INTERVAL: Duration = Duration::from_millis(50);

/// After planning, the next plan waits this many times as long as that took, which bounds its share of the core thread.
const PLANNING_PAUSE: u32 = 10;

/// Bridges that are removed in one interval. Each removal waits for a commit.
const REMOVALS_PER_INTERVAL: usize = 16;

/// Between two attempts to delete a bridge, or a finished shovel from a group's catalog.
const DELETION_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Links that run at a time. Each has two connections.
const MAX_LINKS: usize = 2000;

pub(crate) struct Links {
    amqp: Arc<Amqp>,
    metrics: LinkMetrics,
    entries: Mutex<BTreeMap<LinkId, Entry>>,
    /// The links that remove their queue from a source that another has replaced. Lock it after `entries`.
    predecessors: Mutex<BTreeMap<LinkId, Predecessor>>,
    fragments: Fragments,
}

struct Predecessor {
    entry: Entry,
    /// The source of the link that has replaced it.
    successor: Vec<Uri>,
}

struct Entry {
    setup: Setup,
    control: watch::Sender<Control>,
    status: watch::Receiver<Status>,
    /// `None` if it does not run, or no longer.
    task: Option<JoinHandle<bool>>,
    /// It has reached its limit, or removed its own queue.
    is_complete: bool,
    since: SystemTime,
}

impl Links {
    pub(crate) fn start(amqp: Arc<Amqp>, metrics: LinkMetrics) -> Arc<Self> {
        let fragments = Fragments::new(amqp.clone(), metrics.clone());
        let links =
            Arc::new(Self { amqp, metrics, entries: Mutex::default(), predecessors: Mutex::default(), fragments });
        tokio::spawn(links.clone().run());
        links
    }

    pub(crate) fn reports(&self) -> Vec<LinkReport> {
        let report = |(id, entry): (&LinkId, &Entry)| {
            let Status { problem, forwarded, unacknowledged, .. } = entry.status.borrow().clone();
            let [source, destination] =
                entry.setup.uris.each_ref().map(|uris| uris.iter().map(ToString::to_string).collect());
            let (id, state, since, spec) = (id.clone(), entry.state(), entry.since, entry.setup.spec.clone().ok());
            LinkReport { id, state, problem, forwarded, unacknowledged, source, destination, since, spec }
        };
        let (entries, predecessors) = (self.entries(), self.predecessors());
        let predecessors = predecessors.iter().map(|(id, it)| (id, &it.entry));
        let all = entries.iter().chain(predecessors.filter(|(_, entry)| entry.state() != LinkState::Starting));
        all.map(report).chain(self.fragments.reports()).collect()
    }

    /// Returns whether the link exists.
    pub(crate) fn restart(&self, id: &LinkId) -> bool {
        let had_predecessor = self.predecessors().get(id).map(|it| it.entry.stop(false)).is_some();
        self.entries().get(id).map(|entry| entry.stop(false)).is_some() || had_predecessor || self.fragments.restart(id)
    }

    async fn run(self: Arc<Self>) {
        let (mut door, mut index) = (self.amqp.shared.door.subscribe(), self.amqp.shared.links.subscribe());
        while door.wait_for(|door| *door == Door::Here).await.is_ok() {
            tokio::select! {
                _ = door.wait_for(|door| *door != Door::Here).map(drop) => {}
                // The primary has gone, or is sealed. The pause keeps the loop from spinning until the route shows that.
                _ = async { self.supervise(&mut index).await; tokio::time::sleep(INTERVAL).await } => {}
                _ = async { self.fragments.supervise().await; tokio::time::sleep(INTERVAL).await } => {}
            }
            // The sources requeue what the links had taken. Their queues stay, for the next primary.
            self.entries().clear();
            self.predecessors().clear();
            self.fragments.clear();
            self.metrics.set_states(&[]);
        }
    }

    /// Returns if this replica cannot run links.
    async fn supervise(&self, index: &mut watch::Receiver<Option<understudy_record::Index>>) -> Option<()> {
        let (mut wanted, mut planned_for, mut plan_after) = (Plan::default(), None, Instant::now());
        let (mut federated, mut tidy_after) = (FederatedQueues::default(), Instant::now());
        loop {
            let has_work = !wanted.links.is_empty() || !wanted.unused_bridges.is_empty();
            if !has_work && self.entries().is_empty() && self.predecessors().is_empty() {
                index.wait_for(|index| *index != planned_for).await.ok()?;
            }
            let current = *index.borrow_and_update();
            let is_new = current != planned_for && Instant::now() >= plan_after;
            if is_new {
                let began = Instant::now();
                wanted = plan(&self.amqp, self.amqp.shared.log_id()?, &wanted).await?;
                (planned_for, plan_after) = (current, Instant::now() + began.elapsed() * PLANNING_PAUSE);
                self.await_commit().await?;
            }
            for id in self.reconcile(&wanted, is_new) {
                self.delete_shovel(id).await;
            }
            self.discard_orphans().await?;
            if Instant::now() >= tidy_after {
                match self.tidy_bridges(&wanted).await {
                    Ok(needs_plan) => _ = planned_for.take_if(|_| needs_plan),
                    Err(reason) => {
                        tracing::warn!("cannot remove an unused bridge yet: {reason}");
                        tidy_after = Instant::now() + DELETION_RETRY_PAUSE;
                    }
                }
            }
            self.pass_demand(&mut federated).await?;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// A failover can undo what is not committed, but not the deletion of a link's queue.
    async fn await_commit(&self) -> Option<()> {
        let end = self.amqp.inspect(|core| (!core.is_sealed()).then(|| core.last_index())).await??;
        self.amqp.shared.status.subscribe().wait_for(|status| status.committed >= end).await.ok().map(drop)
    }

    /// Returns the shovels that have reached their limit. A changed link starts when its predecessor has ended.
    fn reconcile(&self, wanted: &Plan, is_new: bool) -> Vec<LinkId> {
        let (mut entries, mut complete) = (self.entries(), Vec::new());
        entries.retain(|id, entry| {
            let next = wanted.links.get(id);
            if is_new {
                self.adjust(id, entry, next, wanted.unserved.contains(&id.vhost));
            }
            let is_current = entry.control.borrow().stop.is_none() && next.is_some_and(|it| it.setup == entry.setup);
            if let Some(outcome) = entry.task.take_if(|task| task.is_finished()).and_then(FutureExt::now_or_never) {
                entry.is_complete = matches!(outcome, Ok(true));
                if entry.is_complete && is_current && id.kind == LinkKind::Shovel {
                    complete.push(id.clone());
                }
                let was_stopped = entry.control.borrow().stop == Some(false);
                let has_given_up = next.is_none() && entry.is_leaving() && was_stopped && !entry.is_complete;
                if let Some(queue) = entry.setup.own_queue().filter(|_| has_given_up) {
                    tracing::warn!("{id} has left the queue '{queue}' at {:?}; delete it there", entry.setup.uris[0]);
                }
            }
            entry.task.is_some() || is_current
        });
        self.predecessors().retain(|id, Predecessor { entry, successor }| {
            // A link with yet another source may be using the queue again.
            let is_valid = wanted.links.get(id).is_none_or(|it| it.setup.uris[0] == *successor);
            is_valid
                && !wanted.unserved.contains(&id.vhost)
                && entry.task.as_ref().is_some_and(|task| !task.is_finished())
        });
        let mut running = entries.values().filter(|entry| entry.task.is_some()).count();
        for (id, wanted) in &wanted.links {
            if !entries.contains_key(id) {
                let entry = self.start_link(id, wanted, running < MAX_LINKS);
                running += usize::from(entry.task.is_some());
                entries.insert(id.clone(), entry);
            }
        }
        self.metrics.set_states(&entries.values().map(Entry::state).collect::<Vec<_>>());
        complete
    }

    /// `next` is the link of this ID in a new plan.
    fn adjust(&self, id: &LinkId, entry: &mut Entry, next: Option<&Wanted>, is_unserved: bool) {
        let own_queue = entry.setup.own_queue();
        let keeps_queue = |next: &Wanted| next.setup.spec.is_err() || next.setup.own_queue() == own_queue;
        let is_given_up = own_queue.is_some() && !is_unserved && !next.is_some_and(keeps_queue);
        match next {
            Some(next) if next.setup == entry.setup && (next.drains || !entry.is_leaving()) => entry.update(next),
            _ if is_given_up && (entry.setup.cleans_up || entry.is_leaving()) => self.remove(id, entry),
            _ => {
                let is_own = own_queue.is_some() && entry.setup.cleans_up && entry.control.borrow().stop.is_none();
                let source = next.filter(|it| is_own && it.setup.spec.is_ok()).map(|it| &it.setup.uris[0]);
                if let Some(source) = source.filter(|it| **it != entry.setup.uris[0]) {
                    self.leave_source(id, entry, source.clone());
                }
                entry.stop(false);
            }
        }
    }

    /// Drains and deletes the link's own queue at its old source, if `successor` turns out to be another.
    fn leave_source(&self, id: &LinkId, old: &Entry, successor: Vec<Uri>) {
        let Ok(spec) = old.setup.spec.clone() else { return };
        let (bindings, removal) = (old.control.borrow().bindings.clone(), Some(Removal::Drain));
        let (control, mut controlled) = watch::channel(Control { bindings, removal, ..Control::default() });
        let (reporter, status) = watch::channel(Status::default());
        let (amqp, metrics, link, uris, new) =
            (self.amqp.clone(), self.metrics.clone(), id.clone(), old.setup.uris.clone(), successor.clone());
        let task = tokio::spawn(async move {
            let queue = spec.source.queue.name.clone();
            let is_same = tokio::select! {
                is_same = is_same_source(&amqp, &link.vhost, &queue, [&uris[0], &new]) => is_same,
                _ = controlled.wait_for(|control| control.stop.is_some()).map(drop) => Err("it was interrupted".to_owned()),
            };
            match is_same {
                Ok(true) => {
                    tracing::info!("{link} has a new address for the same source");
                    true
                }
                Ok(false) => {
                    Task::new(amqp, link, spec, uris.map(Address::Uris)).run(controlled, reporter, metrics).await
                }
                Err(reason) => {
                    tracing::warn!(
                        "cannot compare the old source of {link} with the new one: {reason}; if {:?} is another broker, delete \
                         the queue '{queue}' there",
                        uris[0]
                    );
                    false
                }
            }
        });
        let (setup, since) = (old.setup.clone(), SystemTime::now());
        let entry = Entry { setup, control, status, task: Some(task), is_complete: false, since };
        self.predecessors().insert(id.clone(), Predecessor { entry, successor });
    }

    /// Has the link drain and delete its own queue. One that does not run is started for that.
    fn remove(&self, id: &LinkId, entry: &mut Entry) {
        if entry.is_complete || entry.is_leaving() {
            return;
        }
        tracing::info!("{id} is removed once its queue at the source is empty");
        let bindings = Vec::clone(&entry.control.borrow().bindings);
        let wanted = Wanted { setup: entry.setup.clone(), bindings, drains: true };
        match entry.task {
            Some(_) => entry.update(&wanted),
            None => *entry = self.start_link(id, &wanted, true),
        }
    }

    /// A link cannot drain its queue into an exchange or a virtual host that has been deleted.
    async fn discard_orphans(&self) -> Option<()> {
        let drains = |entry: &Entry| {
            let control = entry.control.borrow();
            entry.task.is_some() && control.stop.is_none() && control.removal.is_some_and(|it| it != Removal::Discard)
        };
        let describe = |(id, entry): (&LinkId, &Entry)| drains(entry).then(|| (id.clone(), entry.setup.bridge));
        let mut links: Vec<_> = self.entries().iter().filter_map(describe).collect();
        links.extend(self.predecessors().iter().filter_map(|(id, it)| describe((id, &it.entry))));
        if !links.is_empty() {
            let read = move |core: &Core| {
                let vhosts = BTreeSet::from_iter(core.vhost_names());
                links.retain(|(id, bridge)| !vhosts.contains(&id.vhost) || is_orphan(core, id, *bridge));
                links
            };
            let orphans = self.amqp.inspect(read).await?;
            if !orphans.is_empty() {
                self.await_commit().await?;
                let (entries, predecessors) = (self.entries(), self.predecessors());
                for (id, bridge) in &orphans {
                    let both = entries.get(id).into_iter().chain(predecessors.get(id).map(|it| &it.entry));
                    both.filter(|entry| entry.is_leaving() && entry.setup.bridge == *bridge).for_each(Entry::discard);
                }
            }
        }
        Some(())
    }

    /// Removes the bridges that are drained. Returns whether a link has to be planned away first.
    async fn tidy_bridges(&self, wanted: &Plan) -> Result<bool, String> {
        let drained =
            |(id, entry): (&LinkId, &Entry)| Some((id.clone(), entry.setup.bridge.filter(|_| entry.is_complete)?));
        let exchanges: Vec<_> = self.entries().iter().filter_map(drained).take(REMOVALS_PER_INTERVAL).collect();
        for (id, bridge) in exchanges {
            bridges::delete_drained(&self.amqp, &id.vhost, &id.name, bridge).await?;
        }
        let (queues, mut needs_plan) = (wanted.unused_bridges.clone(), false);
        if queues.is_empty() {
            return Ok(false);
        }
        let read = move |core: &Core| {
            let due = queues.into_iter().filter_map(|it| Some((bridges::tidy_queue(core, &it.0, &it.1)?, it)));
            due.take(REMOVALS_PER_INTERVAL).collect::<Vec<_>>()
        };
        for (tidying, (vhost, name)) in self.amqp.inspect(read).await.unwrap_or_default() {
            match tidying {
                Tidying::StopLink => needs_plan |= wanted.links.keys().any(|id| id.vhost == vhost && id.name == name),
                Tidying::Send(methods) => send(&self.amqp, &Uri::local(), &vhost, methods).await?,
            }
        }
        Ok(needs_plan)
    }

    fn start_link(&self, id: &LinkId, wanted: &Wanted, has_room: bool) -> Entry {
        let (bindings, removal) = (Arc::new(wanted.bindings.clone()), wanted.drains.then(|| removal_of(&wanted.setup)));
        let (control, controlled) = watch::channel(Control { bindings, removal, ..Control::default() });
        let (reporter, status) = watch::channel(Status::default());
        let full = format!("{MAX_LINKS} links are running; remove one, and restart this one");
        let spec = wanted.setup.spec.clone().and_then(|spec| if has_room { Ok(spec) } else { Err(full.as_str()) });
        let task = match spec {
            Ok(spec) => {
                let task = Task::new(self.amqp.clone(), id.clone(), spec, wanted.setup.uris.clone().map(Address::Uris));
                Some(tokio::spawn(task.run(controlled, reporter, self.metrics.clone())))
            }
            Err(why) => {
                tracing::warn!("{id} is not started: {why}");
                reporter.send_modify(|status| status.problem = Some(why.to_owned()));
                None
            }
        };
        Entry { setup: wanted.setup.clone(), control, status, task, is_complete: false, since: SystemTime::now() }
    }

    async fn delete_shovel(&self, id: LinkId) {
        tracing::info!("{id} has moved all its messages, and is deleted");
        let group = self.amqp.group().clone();
        if group.view().borrow().is_some() {
            // The next catalog would restore a parameter that only this set has deleted.
            let [vhost, name] = [&id.vhost, &id.name].map(|it| it.to_text().into_owned());
            let parameter = wire::Parameter { vhost, component: SHOVEL.to_owned(), name, ..Default::default() };
            let change = wire::AdminChange { change: Some(wire::admin_change::Change::SetParameter(parameter)) };
            let Some(mut control) = self.entries().get(&id).map(|entry| entry.control.subscribe()) else { return };
            let delete = async move {
                while let Err(reason) = group.administer(vec![change.clone()]).await {
                    tracing::warn!("cannot delete {id} yet, and it would run again after a failover: {reason}");
                    tokio::time::sleep(DELETION_RETRY_PAUSE).await;
                }
            };
            // The attempts end when the shovel is changed or deleted, or this replica is demoted.
            tokio::spawn(async move {
                tokio::select! {
                    () = delete => {}
                    _ = control.wait_for(|control| control.stop.is_some()).map(drop) => {}
                }
            });
            return;
        }
        let (component, owner) = (ShortStr::from_static(SHOVEL), LogId(0));
        let parameter = ParameterSpec { component, name: id.name, value: String::new(), owner, origin: owner };
        let (command, (reply, _)) = (AdminCommand::SetParameter { vhost: id.vhost, parameter }, oneshot::channel());
        _ = self.amqp.events.send(Event::Control(ControlEvent::Administer(vec![command], reply))).await;
    }

    async fn pass_demand(&self, federated: &mut FederatedQueues) -> Option<()> {
        let puller = |(id, entry): (&LinkId, &Entry)| {
            let prefetch = entry.setup.spec.as_ref().ok().filter(|_| id.kind == LinkKind::Queue)?.prefetch;
            Some(Puller { id: id.clone(), prefetch, forwarded: entry.status.borrow().forwarded })
        };
        let pullers: Vec<_> = self.entries().iter().filter_map(puller).collect();
        for (id, total) in federated.allowances(&self.amqp, &pullers).await? {
            let change = |control: &mut Control| std::mem::replace(&mut control.allowance, total) != total;
            self.entries().get(&id).map(|entry| entry.control.send_if_modified(change));
        }
        Some(())
    }

    fn predecessors(&self) -> MutexGuard<'_, BTreeMap<LinkId, Predecessor>> {
        self.predecessors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<LinkId, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn removal_of(setup: &Setup) -> Removal {
    if setup.cleans_up { Removal::Drain } else { Removal::DrainAndKeep }
}

/// Whether the link's virtual host is being deleted, or its local exchange is gone. `bridge` is the ID of that exchange.
fn is_orphan(core: &Core, id: &LinkId, bridge: Option<i64>) -> bool {
    let exchange = core.describe_exchange(&id.vhost, &id.name);
    let has_exchange = exchange.is_some_and(|it| bridge.is_none_or(|bridge| bridges::id_of(&it) == bridge));
    is_deleting(core, &id.vhost) || id.kind != LinkKind::Shovel && runs_links(core, &id.vhost) && !has_exchange
}

impl Entry {
    fn stop(&self, cleans_up: bool) {
        self.control.send_modify(|control| _ = control.stop.get_or_insert(cleans_up));
    }

    /// Whether it has been told to remove its own queue.
    fn is_leaving(&self) -> bool {
        self.control.borrow().removal.is_some()
    }

    fn update(&self, wanted: &Wanted) {
        if *self.control.borrow().bindings != wanted.bindings || wanted.drains && !self.is_leaving() {
            self.control.send_modify(|control| {
                control.bindings = Arc::new(wanted.bindings.clone());
                control.removal = control.removal.or(wanted.drains.then(|| removal_of(&self.setup)));
            });
        }
    }

    fn discard(&self) {
        // A local source may have gone with the virtual host, so the link must not wait for it.
        if self.setup.cleans_up && self.setup.uris[0].iter().all(|uri| uri.remote.is_some()) {
            self.control.send_modify(|control| control.removal = Some(Removal::Discard));
        } else {
            self.stop(self.setup.cleans_up);
        }
    }

    fn state(&self) -> LinkState {
        let status = self.status.borrow();
        match (&self.task, &status.problem) {
            (None, _) => LinkState::Stopped,
            (_, Some(_)) => LinkState::Failing,
            _ if status.is_running => LinkState::Running,
            _ => LinkState::Starting,
        }
    }
}
