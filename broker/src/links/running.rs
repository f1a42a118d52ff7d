//! Tracks the running links, and reconciles them with a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use understudy_core::AdminCommand;
use understudy_definitions::links::Uri;
use understudy_link::Progress;
use understudy_management::{LinkId, LinkKind, LinkReport, LinkState};
use understudy_record::ShortStr;

use super::Host;
use super::LinkMetrics;
use super::entry::{Entry, Pausing};
use super::same_source::is_same_source;
use super::task::Task;
use crate::link_gate::Party;
use understudy_link_plan::{Plan, Setup, Wanted};

/// The limit on running links. Each has two connections.
const MAX_LINKS: usize = 2000;

pub(super) struct Running {
    host: Arc<Host>,
    metrics: LinkMetrics,
    entries: BTreeMap<LinkId, Entry>,
    /// Links that remove their own queue from a former source, after the link's source was changed.
    predecessors: BTreeMap<LinkId, Predecessor>,
}

struct Predecessor {
    entry: Entry,
    /// The source URIs of the replacement link.
    successor: Vec<Uri>,
}

/// The objects that the caller of [`Running::reconcile`] must delete.
#[derive(Default)]
pub(super) struct Finished {
    /// The shovels that have reached their message limit.
    pub(super) shovels: Vec<LinkId>,
    /// The keys of the records whose queues have been deleted or abandoned.
    pub(super) records: Vec<ShortStr>,
}

impl Running {
    pub(super) fn new(host: Arc<Host>, metrics: LinkMetrics) -> Self {
        Self { host, metrics, entries: BTreeMap::new(), predecessors: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.predecessors.is_empty()
    }

    /// The current links, without the predecessors.
    pub(super) fn entries(&self) -> &BTreeMap<LinkId, Entry> {
        &self.entries
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&LinkId, &Entry)> {
        self.entries.iter().chain(self.predecessors.iter().map(|(id, it)| (id, &it.entry)))
    }

    /// Returns the link with this ID, and its predecessor.
    pub(super) fn of(&self, id: &LinkId) -> impl Iterator<Item = &Entry> {
        self.entries.get(id).into_iter().chain(self.predecessors.get(id).map(|it| &it.entry))
    }

    pub(super) fn reports(&self) -> Vec<LinkReport> {
        let predecessors = self.predecessors.iter().map(|(id, it)| (id, &it.entry));
        let all = self.entries.iter().chain(predecessors.filter(|(_, entry)| entry.state() != LinkState::Starting));
        all.map(|(id, entry)| entry.report(id)).collect()
    }

    /// Notes the running shovels' limits in the plan, and their counts and offsets if those `are_due`. Returns the commands that store them.
    pub(super) fn changed_progress(&self, plan: &mut Plan, are_due: bool) -> Vec<AdminCommand> {
        let change = |(id, entry): (&LinkId, &Entry)| {
            let progress: Progress = *entry.progress().filter(|_| entry.has_task())?.borrow();
            let run = plan.links.get_mut(id).filter(|it| it.setup.run == entry.setup().run)?.run.as_mut()?;
            (are_due || progress.limit != run.progress().limit).then(|| run.advance(progress))?
        };
        self.entries.iter().filter_map(change).collect()
    }

    /// Lets the shovels consume whose limits are in the plan, which must be committed.
    pub(super) fn note_stored_limits(&self, plan: &Plan) {
        for (id, entry) in self.entries.iter().filter(|(_, entry)| entry.progress().is_some()) {
            if plan.links.get(id).and_then(|it| it.run.as_ref()?.progress().limit).is_some() {
                entry.note_limit_stored();
            }
        }
    }

    pub(super) fn follow_pauses(&mut self) {
        self.all_mut().for_each(Entry::follow_pauses);
    }

    /// Returns whether a pause has ended a link. The next [`Self::reconcile`] drops it, so its count must be stored first.
    pub(super) fn note_ended_by_pause(&mut self) -> bool {
        self.all_mut().map(Entry::note_ended_by_pause).filter(|has_ended| *has_ended).count() > 0
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.values_mut().chain(self.predecessors.values_mut().map(|it| &mut it.entry))
    }

    fn is_held(&self, id: &LinkId, setup: &Setup) -> bool {
        self.host.gate().excludes(&party(id, setup))
    }

    /// Drops all links. Their sessions and queues stay for the next primary.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.predecessors.clear();
        self.metrics.set_states(&[]);
    }

    /// Starts, updates and stops links to match the plan. A changed link starts only after its previous task has ended.
    pub(super) fn reconcile(&mut self, plan: &Plan, is_new: bool) -> Finished {
        let mut finished = Finished::default();
        for (id, mut entry) in std::mem::take(&mut self.entries) {
            if is_new {
                self.adjust(&id, &mut entry, plan);
            }
            // A link that a pause has stopped leaves nothing to delete. It starts again, or its record is adopted.
            let is_needed: bool = match entry.pausing() {
                Pausing::No => collect_finished(&id, &mut entry, plan, &mut finished),
                pausing => pausing == Pausing::Stopping,
            };
            if is_needed {
                self.entries.insert(id, entry);
            }
        }
        self.predecessors.retain(|id, Predecessor { entry, successor }| {
            if entry.pausing() != Pausing::No {
                return entry.pausing() == Pausing::Stopping;
            }
            if entry.poll_end() {
                warn_if_given_up(id, entry);
                finished.records.extend(entry.record().cloned());
            }
            // Drop the predecessor if the source has changed again: the current link may use the queue that it removes.
            let is_valid = plan.links.get(id).is_none_or(|it| it.setup.uris[0] == *successor);
            is_valid && !plan.unserved.contains(&id.vhost) && entry.has_task()
        });
        self.adopt(plan, &mut finished);
        let mut running = self.entries.values().filter(|entry| entry.has_task()).count();
        for (id, wanted) in &plan.links {
            if !self.entries.contains_key(id) && !self.is_held(id, &wanted.setup) {
                let entry = self.start(id, Entry::new(wanted), running < MAX_LINKS);
                running += usize::from(entry.has_task());
                self.entries.insert(id.clone(), entry);
            }
        }
        self.metrics.set_states(&self.entries.values().map(Entry::state).collect::<Vec<_>>());
        finished.records.retain(|key| plan.leftovers.contains_key(key));
        finished
    }

    /// Adopts each recorded queue that no link is responsible for, as if its link had been running until now.
    fn adopt(&mut self, plan: &Plan, finished: &mut Finished) {
        if plan.leftovers.is_empty() {
            return;
        }
        let held = self.all().filter_map(|(_, entry)| entry.record());
        let held: BTreeSet<_> = held.chain(&finished.records).cloned().collect();
        for (key, (id, link)) in plan.leftovers.iter().filter(|(key, _)| !held.contains(*key)) {
            let is_replaced = plan.links.get(id).is_some_and(|next| next.setup.own_queue() == link.setup.own_queue());
            let is_busy = if is_replaced { self.predecessors.contains_key(id) } else { self.entries.contains_key(id) };
            if is_busy || self.is_held(id, &link.setup) {
                continue;
            }
            let mut entry = Entry::new(link);
            self.adjust(id, &mut entry, plan);
            if entry.has_task() {
                self.entries.insert(id.clone(), entry);
            } else if !self.of(id).any(|it| it.record() == Some(key)) {
                finished.records.push(key.clone());
            }
        }
    }

    fn adjust(&mut self, id: &LinkId, entry: &mut Entry, plan: &Plan) {
        let (next, setup) = (plan.links.get(id), entry.setup());
        let keeps_queue = |next: &Wanted| next.setup.spec.is_err() || next.setup.own_queue() == setup.own_queue();
        let is_unwanted =
            setup.own_queue().is_some() && !plan.unserved.contains(&id.vhost) && !next.is_some_and(keeps_queue);
        match next {
            Some(next) if next.setup == *setup && (next.drains || !entry.is_leaving()) => entry.update(next),
            _ if is_unwanted && (setup.cleans_up || entry.is_leaving()) => self.remove(id, entry),
            _ => {
                let is_own = setup.own_queue().is_some() && setup.cleans_up && !entry.is_stopped();
                let source = next.filter(|it| is_own && it.setup.spec.is_ok()).map(|it| &it.setup.uris[0]);
                if let Some(source) = source.filter(|it| **it != setup.uris[0]) {
                    self.leave_source(id, entry, source.clone());
                }
                entry.stop(false);
            }
        }
    }

    /// Makes the link drain and delete its own queue, and starts it for that if necessary.
    fn remove(&self, id: &LinkId, entry: &mut Entry) {
        // If the link is stopping, its record is adopted once it has ended.
        if entry.is_complete() || entry.is_leaving() || entry.is_stopped() && entry.has_task() {
            return;
        }
        tracing::info!("{id} is removed once its queue at the source is empty");
        match entry.has_task() {
            true => entry.drain(),
            false => *entry = self.start(id, entry.for_removal(), true),
        }
    }

    /// Drains and deletes the link's own queue at its old source, if `successor` turns out to be a different source.
    fn leave_source(&mut self, id: &LinkId, old: &Entry, successor: Vec<Uri>) {
        let Ok(spec) = old.setup().spec.clone() else { return };
        let (host, metrics, link, uris, new) =
            (self.host.clone(), self.metrics.clone(), id.clone(), old.setup().uris.clone(), successor.clone());
        let (mut entry, setup) = (old.for_removal(), old.setup().clone());
        entry.spawn(self.host.gate().enter(party(id, &setup)), |mut controlled, reporter| async move {
            let queue = spec.source.queue.name.clone();
            let is_same = tokio::select! {
                is_same = is_same_source(&host, &link.vhost, &queue, [&uris[0], &new]) => is_same,
                _ = controlled.wait_for(|control| control.stop.is_some()).map(drop) => return false,
            };
            match is_same {
                Ok(true) => {
                    tracing::info!("{link} has a new address for the same source");
                    true
                }
                Ok(false) => Task::between(host, link, spec, setup, None).run(controlled, reporter, metrics).await,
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
        self.predecessors.insert(id.clone(), Predecessor { entry, successor });
    }

    fn start(&self, id: &LinkId, mut entry: Entry, has_room: bool) -> Entry {
        let full = format!("{MAX_LINKS} links are running; remove one, and restart this one");
        match entry.setup().spec.clone().and_then(|spec| if has_room { Ok(spec) } else { Err(full) }) {
            Ok(spec) => {
                let (setup, progress) = (entry.setup().clone(), entry.progress().cloned());
                let task = Task::between(self.host.clone(), id.clone(), spec, setup, progress);
                let presence = self.host.gate().enter(party(id, entry.setup()));
                entry.spawn(presence, |controlled, reporter| task.run(controlled, reporter, self.metrics.clone()));
            }
            Err(why) => {
                tracing::warn!("{id} is not started: {why}");
                entry.set_problem(why);
            }
        }
        entry
    }
}

fn party(id: &LinkId, setup: &Setup) -> Party {
    let local = setup.uris.iter().flatten().filter(|uri| uri.remote.is_none());
    let named = local.filter_map(|uri| ShortStr::try_from(uri.vhost.as_deref()?).ok());
    Party::Link(named.chain([id.vhost.clone()]).collect())
}

/// Records in `finished` what an ended task leaves to delete. Returns whether the entry is still needed.
fn collect_finished(id: &LinkId, entry: &mut Entry, plan: &Plan, finished: &mut Finished) -> bool {
    let is_current = !entry.is_stopped() && plan.links.get(id).is_some_and(|it| it.setup == *entry.setup());
    if entry.poll_end() && entry.is_complete() && is_current && id.kind == LinkKind::Shovel {
        finished.shovels.push(id.clone());
    }
    let is_needed = entry.has_task() || is_current;
    let is_removal = entry.is_leaving() && !plan.links.contains_key(id);
    if !is_needed && is_removal {
        warn_if_given_up(id, entry);
    }
    // Keep the record if a new link has the same queue name, because that link may have a different source.
    let is_replaced = plan.links.get(id).is_some_and(|it| it.setup.own_queue() == entry.setup().own_queue());
    if !is_needed && (entry.is_complete() || entry.is_leaving() && !is_replaced) {
        finished.records.extend(entry.record().cloned());
    }
    is_needed
}

fn warn_if_given_up(id: &LinkId, entry: &Entry) {
    if let Some(queue) = entry.setup().own_queue().filter(|_| entry.has_given_up()) {
        tracing::warn!("{id} has left the queue '{queue}' at {:?}; delete it there", entry.setup().uris[0]);
    }
}
