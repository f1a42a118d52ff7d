//! Starts, changes and stops links while this replica is the primary.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use futures::FutureExt;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use understudy_core::{AdminCommand, Core};
use understudy_definitions::links::SHOVEL;
use understudy_link::Status;
use understudy_management::{LinkId, LinkKind, LinkReport, LinkState};
use understudy_node::{ControlEvent, Door, Event};
use understudy_proto as wire;
use understudy_record::{LogId, ParameterSpec, ShortStr};

use super::LinkMetrics;
use super::fragments::Fragments;
use super::plan::{Plan, Setup, Wanted, plan};
use super::task::{Address, Control, Task};
use crate::amqp::Amqp;

/// How often changed settings and the demand of federated queues are looked at.
const INTERVAL: Duration = Duration::from_millis(50);

/// After planning, the next plan waits this many times as long as that took, which bounds its share of the core thread.
const PLANNING_PAUSE: u32 = 10;

/// Between two attempts to delete a finished shovel from a group's catalog.
const DELETION_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Links that run at a time. Each has two connections.
const MAX_LINKS: usize = 2000;

pub(crate) struct Links {
    amqp: Arc<Amqp>,
    metrics: LinkMetrics,
    entries: Mutex<BTreeMap<LinkId, Entry>>,
    fragments: Fragments,
}

struct Entry {
    setup: Setup,
    control: watch::Sender<Control>,
    status: watch::Receiver<Status>,
    /// `None` if it does not run, or no longer.
    task: Option<JoinHandle<bool>>,
    since: SystemTime,
}

impl Links {
    pub(crate) fn start(amqp: Arc<Amqp>, metrics: LinkMetrics) -> Arc<Self> {
        let fragments = Fragments::new(amqp.clone(), metrics.clone());
        let links = Arc::new(Self { amqp, metrics, entries: Mutex::default(), fragments });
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
        self.entries().iter().map(report).chain(self.fragments.reports()).collect()
    }

    /// Returns whether the link exists.
    pub(crate) fn restart(&self, id: &LinkId) -> bool {
        self.entries().get(id).map(|entry| entry.stop(false)).is_some() || self.fragments.restart(id)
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
            self.fragments.clear();
            self.metrics.set_states(&[]);
        }
    }

    /// Returns if this replica cannot run links.
    async fn supervise(&self, index: &mut watch::Receiver<Option<understudy_record::Index>>) -> Option<()> {
        let (mut wanted, mut planned_for, mut plan_after) = (Plan::default(), None, Instant::now());
        loop {
            if wanted.links.is_empty() && self.entries().is_empty() {
                index.wait_for(|index| *index != planned_for).await.ok()?;
            }
            let current = *index.borrow_and_update();
            let is_new = current != planned_for && Instant::now() >= plan_after;
            if is_new {
                let began = Instant::now();
                wanted = plan(&self.amqp, self.amqp.shared.log_id()?).await?;
                (planned_for, plan_after) = (current, Instant::now() + began.elapsed() * PLANNING_PAUSE);
                // A failover can undo what is not committed, but not the deletion of a link's queue.
                let end = self.amqp.inspect(|core| (!core.is_sealed()).then(|| core.last_index())).await??;
                self.amqp.shared.status.subscribe().wait_for(|status| status.committed >= end).await.ok()?;
            }
            for id in self.reconcile(&wanted, is_new) {
                self.delete_shovel(id).await;
            }
            self.pass_demand().await?;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Returns the shovels that have reached their limit. A changed link starts when its predecessor has ended.
    fn reconcile(&self, wanted: &Plan, is_new: bool) -> Vec<LinkId> {
        let (mut entries, mut complete) = (self.entries(), Vec::new());
        entries.retain(|id, entry| {
            match wanted.links.get(id) {
                _ if !is_new => {}
                None => entry.stop(entry.setup.cleans_up && !wanted.unserved.contains(&id.vhost)),
                Some(wanted) if wanted.setup != entry.setup => entry.replace(id, &wanted.setup),
                Some(Wanted { bindings, .. }) if *bindings != *entry.control.borrow().bindings => {
                    entry.control.send_modify(|control| control.bindings = Arc::new(bindings.clone()));
                }
                Some(_) => {}
            }
            let is_stopped = entry.control.borrow().stop.is_some();
            let outcome = entry.task.take_if(|task| task.is_finished()).and_then(FutureExt::now_or_never);
            if matches!(outcome, Some(Ok(true))) && !is_stopped {
                complete.push(id.clone());
            }
            entry.task.is_some() || !is_stopped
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

    fn start_link(&self, id: &LinkId, wanted: &Wanted, has_room: bool) -> Entry {
        let (control, controlled) =
            watch::channel(Control { bindings: Arc::new(wanted.bindings.clone()), ..Control::default() });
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
        Entry { setup: wanted.setup.clone(), control, status, task, since: SystemTime::now() }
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

    async fn pass_demand(&self) -> Option<()> {
        let of_queue = |(id, entry): (&LinkId, &Entry)| {
            let prefetch = entry.setup.spec.as_ref().ok().filter(|_| id.kind == LinkKind::Queue)?.prefetch;
            Some((id.clone(), entry.control.borrow().has_demand == Some(true), prefetch))
        };
        let queues: Vec<_> = self.entries().iter().filter_map(of_queue).collect();
        if queues.is_empty() {
            return Some(());
        }
        let read = |core: &Core| {
            queues.into_iter().map(|(id, had, prefetch)| (has_demand(core, &id, had, prefetch), id)).collect::<Vec<_>>()
        };
        for (has_demand, id) in self.amqp.inspect(read).await? {
            let change = |control: &mut Control| control.has_demand.replace(has_demand) != Some(has_demand);
            self.entries().get(&id).map(|entry| entry.control.send_if_modified(change));
        }
        Some(())
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<LinkId, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Demand begins when a consumer is idle and the queue is empty, and ends when a prefetch's worth of messages is ready. Other
/// clusters' links have a negative priority, and do not count.
fn has_demand(core: &Core, id: &LinkId, had_demand: bool, prefetch: u16) -> bool {
    let Some(queue) = core.find_queue(&id.vhost, &id.name).and_then(|queue| core.queue_figures(queue)) else {
        return false;
    };
    let mut consumers = core.consumers_of_queue(queue.id).into_iter().filter(|consumer| consumer.priority >= 0);
    match had_demand {
        true => queue.ready < prefetch.into() && consumers.next().is_some(),
        false => queue.ready == 0 && consumers.any(|it| it.prefetch == 0 || it.unacknowledged < it.prefetch.into()),
    }
}

impl Entry {
    fn stop(&self, cleans_up: bool) {
        self.control.send_modify(|control| _ = control.stop.get_or_insert(cleans_up));
    }

    /// Stops the link for one with another setup. Its own queue stays if that one may be using it.
    fn replace(&self, id: &LinkId, next: &Setup) {
        let own_queue = |setup: &Setup| {
            setup.spec.as_ref().ok().filter(|it| it.source.tap.is_some()).map(|it| it.source.queue.name.clone())
        };
        let (own, is_running) = (own_queue(&self.setup), self.control.borrow().stop.is_none());
        let is_given_up = next.spec.is_ok() && own != own_queue(next);
        if let Some(queue) = own.filter(|_| is_running && !is_given_up && self.setup.uris[0] != next.uris[0]) {
            tracing::warn!(
                "{id} has a new source; if {:?} is another broker, delete the queue '{queue}' there",
                self.setup.uris[0]
            );
        }
        self.stop(is_given_up && self.setup.cleans_up);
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
