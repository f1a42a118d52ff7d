//! Starts, changes and stops links while this replica is the primary.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use understudy_core::{AdminCommand, Core};
use understudy_definitions::links::{SHOVEL, Uri};
use understudy_link::RequestFailure;
use understudy_management::{LinkId, LinkKind, LinkReport};
use understudy_node::{ClientRoute, ControlEvent, Event};
use understudy_proto as wire;
use understudy_protocol::exchange;
use understudy_record::{LogId, ParameterSpec, ShortStr};

use super::Host;
use super::LinkMetrics;
use super::entry::Entry;
use super::federated_queues::{FederatedQueues, Puller};
use super::fragments::Fragments;
use super::orphans::{self, Removing};
use super::requests::send;
use super::running::Running;
use crate::link_gate::{Paused, Pauses, Reason};
use understudy_link_plan::bridges::{self, Tidying};
use understudy_link_plan::{Plan, home, own_queue, plan};

/// How often changed settings and the demand of federated queues are checked.
const INTERVAL: Duration = Duration::from_millis(50);

/// How often the count of a shovel with a limit is stored. Each change causes a new plan.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The next plan waits this many times as long as the last one took, which bounds planning's share of the core thread.
const PLANNING_PAUSE: u32 = 10;

/// The limit on bridge removals of each kind per interval. Each removal waits for a commit.
const REMOVALS_PER_INTERVAL: usize = 16;

/// The time between attempts to delete a bridge, or to delete a finished shovel from a group's catalog.
const DELETION_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// A bridge exchange that has had no binding for this long is left over from a `queue.bind` that failed.
const BIND_TIMEOUT: Duration = Duration::from_secs(15);

/// It may ask the API server, so it is called once per term: links that have paused resume without that server.
pub(crate) type FindHome = Box<dyn Fn() -> BoxFuture<'static, home::Home> + Send + Sync>;

type FoundHome = Shared<BoxFuture<'static, home::Home>>;

pub(crate) struct Links {
    host: Arc<Host>,
    find_home: FindHome,
    running: Mutex<Running>,
    fragments: Fragments,
}

impl Links {
    /// All links run on `runtime`.
    pub(crate) fn start(host: Arc<Host>, find_home: FindHome, metrics: LinkMetrics, runtime: &Handle) -> Arc<Self> {
        let fragments = Fragments::new(host.clone(), metrics.clone());
        let running = Mutex::new(Running::new(host.clone(), metrics));
        let links = Arc::new(Self { host, find_home, running, fragments });
        runtime.spawn(links.clone().run());
        links
    }

    pub(crate) fn reports(&self) -> Vec<LinkReport> {
        let reports = self.running().reports();
        reports.into_iter().chain(self.fragments.reports()).collect()
    }

    /// Does not find the links between the fragments of a queue.
    pub(crate) fn report(&self, id: &LinkId) -> Option<LinkReport> {
        self.running().of(id).next().map(|entry| entry.report(id))
    }

    /// Returns whether the link exists.
    pub(crate) fn restart(&self, id: &LinkId) -> bool {
        let stopped = self.running().of(id).inspect(|entry| entry.stop(false)).count();
        stopped > 0 || self.fragments.restart(id)
    }

    pub(crate) async fn pause(&self, reason: Reason) -> Paused {
        self.host.gate().pause(reason).await
    }

    /// Stops the links that pauses exclude. Returns after an attempt to seal, whose outcome only a new plan finds out.
    async fn follow_pauses(&self) {
        let (mut pauses, mut was_sealing) = (self.host.gate().watch(), false);
        loop {
            let now: Pauses = pauses.borrow_and_update().clone();
            if std::mem::replace(&mut was_sealing, now.is_sealing()) && !now.is_sealing() {
                return;
            }
            self.fragments.follow(&now);
            self.running().follow_pauses();
            _ = pauses.changed().await;
        }
    }

    async fn run(self: Arc<Self>) {
        let (mut door, mut index) =
            (self.host.core.shared().door.subscribe(), self.host.core.shared().links.subscribe());
        let mut home: FoundHome = (self.find_home)().shared();
        while door.wait_for(|door| *door == ClientRoute::Here).await.is_ok() {
            tokio::select! {
                biased;
                () = self.follow_pauses() => {}
                _ = door.wait_for(|door| *door != ClientRoute::Here).map(drop) => {}
                // These return on a demotion or a seal. The sleep prevents spinning until the client route changes.
                _ = async { self.supervise(&mut index, &home).await; tokio::time::sleep(INTERVAL).await } => {}
                _ = async { self.fragments.supervise().await; tokio::time::sleep(INTERVAL).await } => {}
            }
            self.running().clear();
            self.fragments.clear();
            if *door.borrow() != ClientRoute::Here {
                home = (self.find_home)().shared();
            }
        }
    }

    /// Runs until this replica can no longer run links.
    async fn supervise(
        &self,
        index: &mut watch::Receiver<Option<understudy_record::Index>>,
        home: &FoundHome,
    ) -> Option<()> {
        let (mut wanted, mut planned_for, mut plan_after) = (Plan::default(), None, Instant::now());
        let (mut federated, mut tidy_after) = (FederatedQueues::default(), Instant::now());
        let (mut unbound_since, mut next_interval) = (BTreeMap::new(), Instant::now());
        let mut count_after: Instant = Instant::now();
        loop {
            if !wanted.has_work() && self.running().is_empty() {
                index.wait_for(|index| *index != planned_for).await.ok()?;
            }
            let current = *index.borrow_and_update();
            let is_new = current != planned_for && Instant::now() >= plan_after;
            if is_new {
                self.claim_links(home.clone().await).await?;
                let began = Instant::now();
                wanted = plan(&self.host.core, self.host.core.shared().log_id()?, &wanted).await?;
                wanted.warnings.drain(..).for_each(|warning| tracing::warn!("{warning}"));
                (planned_for, plan_after) = (current, Instant::now() + began.elapsed() * PLANNING_PAUSE);
                let ends: ControlEvent = ControlEvent::SetLinkEnds(wanted.local_ends());
                self.host.core.send(Event::Control(ends)).await.ok()?;
                self.await_commit().await?;
                self.change_records(std::mem::take(&mut wanted.record_changes)).await?;
            }
            let are_due: bool = self.running().note_ended_by_pause() || Instant::now() >= count_after;
            let progress = self.running().changed_progress(&mut wanted, are_due);
            if !progress.is_empty() {
                count_after = Instant::now() + COUNT_INTERVAL;
                self.store_progress(progress).await?;
            }
            self.running().note_stored_limits(&wanted);
            let finished = self.running().reconcile(&wanted, is_new);
            let unbinds = self.running().entries().values().flat_map(Entry::unbinds).collect();
            self.host.unbinds.report(planned_for, unbinds);
            for id in finished.shovels {
                self.delete_shovel(id).await;
            }
            let records = finished.records.into_iter().filter(|key| wanted.leftovers.remove(key).is_some());
            let deletions = records.map(own_queue::delete).collect();
            self.change_records(deletions).await?;
            self.discard_orphans().await?;
            if Instant::now() >= tidy_after {
                let unbound = self.delete_unbound_bridges(&wanted, &mut unbound_since).await;
                match self.tidy_bridges(&wanted).await.and_then(|needs_plan| unbound.map(|()| needs_plan)) {
                    Ok(needs_plan) => _ = planned_for.take_if(|_| needs_plan),
                    Err(reason) => {
                        tracing::warn!("cannot remove an unused bridge yet: {reason}");
                        tidy_after = Instant::now() + DELETION_RETRY_PAUSE;
                    }
                }
            }
            if Instant::now() >= next_interval {
                self.pass_demand(&mut federated).await?;
                next_interval = Instant::now() + INTERVAL;
            }
            _ = tokio::time::timeout_at(next_interval.into(), self.host.unbinds.awaited()).await;
        }
    }

    async fn claim_links(&self, home: home::Home) -> Option<()> {
        let log: LogId = self.host.core.shared().log_id()?;
        let changes: home::Changes = self.host.core.inspect(move |core| home::claim(core, log, &home)).await?;
        if let Some(original) = changes.original {
            tracing::warn!(
                "this cluster has the volumes of {original}, so its links are stopped; once that cluster's links have \
                 stopped, run `understudy link resume`"
            );
        }
        self.change_records(changes.commands).await
    }

    /// Waits for the commit (rule 3). A failover can undo uncommitted changes, but not the deletion of a link's queue.
    async fn await_commit(&self) -> Option<()> {
        let end = self.host.core.inspect(|core| (!core.is_sealed()).then(|| core.last_index())).await??;
        self.host.core.shared().status.subscribe().wait_for(|status| status.committed >= end).await.ok().map(drop)
    }

    /// Changes the stored records of links' queues and counts, and waits for the commit.
    async fn change_records(&self, commands: Vec<AdminCommand>) -> Option<()> {
        if !commands.is_empty() {
            for refusal in self.host.core.administer(commands).await.ok()?.into_iter().filter_map(Result::err) {
                tracing::warn!(
                    "cannot record the queue or count of a link, so the queue may outlast it or the count restart: {refusal}"
                );
            }
        }
        Some(())
    }

    /// Skips the runs that have ended since the plan, whose shovels may have been replaced.
    async fn store_progress(&self, mut commands: Vec<AdminCommand>) -> Option<()> {
        let read = move |core: &Core| {
            commands.retain(|command| {
                matches!(command, AdminCommand::SetParameter { vhost, parameter }
                    if core.parameter(vhost, &parameter.component, &parameter.name).is_some())
            });
            commands
        };
        self.change_records(self.host.core.inspect(read).await?).await
    }

    /// Ends the removals whose destination or local source has been deleted.
    async fn discard_orphans(&self) -> Option<()> {
        let removals: Vec<_> = self.running().all().filter_map(|(id, entry)| Removing::of(id, entry)).collect();
        if removals.is_empty() {
            return Some(());
        }
        let orphans = self.host.core.inspect(move |core| orphans::find(core, removals)).await?;
        if !orphans.is_empty() {
            self.await_commit().await?;
            let running = self.running();
            orphans.iter().for_each(|orphan| orphan.end(&running));
        }
        Some(())
    }

    /// Removes drained bridges. Returns whether a new plan is needed, to stop the link of an empty bridge queue.
    async fn tidy_bridges(&self, wanted: &Plan) -> Result<bool, RequestFailure> {
        let drained =
            |(id, entry): (&LinkId, &Entry)| Some((id.clone(), entry.setup().bridge.filter(|_| entry.is_complete())?));
        let exchanges: Vec<_> =
            self.running().entries().iter().filter_map(drained).take(REMOVALS_PER_INTERVAL).collect();
        for (id, bridge) in exchanges {
            self.delete_drained_bridge(id, bridge).await?;
        }
        let (queues, mut needs_plan) = (wanted.unused_bridges.clone(), false);
        if queues.is_empty() {
            return Ok(false);
        }
        let read = move |core: &Core| {
            let due = queues.into_iter().filter_map(|it| Some((bridges::tidy_queue(core, &it.0, &it.1)?, it)));
            due.take(REMOVALS_PER_INTERVAL).collect::<Vec<_>>()
        };
        for (tidying, (vhost, name)) in self.host.core.inspect(read).await.unwrap_or_default() {
            match tidying {
                Tidying::StopLink => needs_plan |= wanted.links.keys().any(|id| id.vhost == vhost && id.name == name),
                Tidying::Send(methods) => send(&self.host, &Uri::local(), &vhost, methods).await?,
            }
        }
        Ok(needs_plan)
    }

    async fn delete_drained_bridge(
        &self,
        LinkId { vhost, name, .. }: LinkId,
        bridge: i64,
    ) -> Result<(), RequestFailure> {
        let (here, named) = (vhost.clone(), name.clone());
        let read = move |core: &Core| Some((core.describe_exchange(&here, &named)?, core.bindings(&here)));
        let found = self.host.core.inspect(read).await.flatten();
        if !found.is_some_and(|(exchange, bindings)| bridges::is_drained(&exchange, bridge, bindings)) {
            return Ok(());
        }
        let delete = exchange::Delete { exchange: name, ..Default::default() };
        send(&self.host, &Uri::local(), &vhost, vec![delete.into()]).await
    }

    /// Deletes bridge exchanges that stay unbound for [`BIND_TIMEOUT`]. `since` holds when each was first seen unbound.
    async fn delete_unbound_bridges(
        &self,
        plan: &Plan,
        since: &mut BTreeMap<i64, Instant>,
    ) -> Result<(), RequestFailure> {
        since.retain(|id, _| plan.unbound_bridges.contains_key(id));
        let is_due = |(id, _): &(&i64, _)| since.entry(**id).or_insert_with(Instant::now).elapsed() >= BIND_TIMEOUT;
        let due: Vec<_> = plan.unbound_bridges.iter().filter(is_due).take(REMOVALS_PER_INTERVAL).collect();
        for (_, (vhost, name)) in due {
            let delete = exchange::Delete { exchange: name.clone(), if_unused: true, no_wait: false };
            send(&self.host, &Uri::local(), vhost, vec![delete.into()]).await?;
        }
        Ok(())
    }

    async fn delete_shovel(&self, id: LinkId) {
        tracing::info!("{id} has moved all its messages, and is deleted");
        let group = self.host.group.clone();
        if group.view().borrow().is_some() {
            // Delete it through the group, because the next catalog would undo a deletion in this set alone.
            let [vhost, name] = [&id.vhost, &id.name].map(|it| it.to_text().into_owned());
            let parameter = wire::Parameter { vhost, component: SHOVEL.to_owned(), name, ..Default::default() };
            let change = wire::AdminChange { change: Some(wire::admin_change::Change::SetParameter(parameter)) };
            let Some(mut control) = self.running().entries().get(&id).map(Entry::subscribe) else { return };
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
        _ = self.host.core.send(Event::Control(ControlEvent::Administer(vec![command], reply))).await;
    }

    async fn pass_demand(&self, federated: &mut FederatedQueues) -> Option<()> {
        let puller = |(id, entry): (&LinkId, &Entry)| {
            let prefetch = entry.setup().spec.as_ref().ok().filter(|_| id.kind == LinkKind::Queue)?.prefetch;
            Some(Puller { id: id.clone(), prefetch, forwarded: entry.forwarded() })
        };
        let pullers: Vec<_> = self.running().entries().iter().filter_map(puller).collect();
        for (id, total) in federated.allowances(&self.host, &pullers).await? {
            self.running().entries().get(&id).into_iter().for_each(|entry| entry.set_allowance(total));
        }
        Some(())
    }

    fn running(&self) -> MutexGuard<'_, Running> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
