//! The supervisor's handle on one link and its task.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use futures::FutureExt;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use understudy_link::{Binding, Kind, Limit, Progress, Removal, Status};
use understudy_management::{LinkId, LinkReport, LinkState};
use understudy_record::ShortStr;

use super::task::Control;
use super::unbinds::Unbind;
use crate::link_gate::Presence;
use understudy_link_plan::{Setup, ShovelRun, Wanted};

pub(super) struct Entry {
    setup: Setup,
    /// The key of the stored record of the link's own queue.
    record: Option<ShortStr>,
    /// Of a shovel with a limit.
    progress: Option<watch::Sender<Progress>>,
    control: watch::Sender<Control>,
    status: watch::Receiver<Status>,
    /// `None` if the link has not started, or has ended.
    task: Option<(JoinHandle<bool>, Presence)>,
    pausing: Pausing,
    /// The link has reached its message limit, or removed its own queue.
    is_complete: bool,
    since: SystemTime,
    /// A bridge's earlier binding lists, each with the routing keys that the next list removed.
    superseded: Vec<(Weak<Vec<Binding>>, Vec<ShortStr>)>,
}

/// What a pause has done to a link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pausing {
    No,
    Stopping,
    Ended,
}

impl Entry {
    /// The link does not run until [`Self::spawn`].
    pub(super) fn new(wanted: &Wanted) -> Self {
        let (bindings, removal) = (Arc::new(wanted.bindings.clone()), wanted.drains.then(|| removal_of(&wanted.setup)));
        let limit: Option<Limit> = match wanted.setup.spec.as_ref().map(|spec| &spec.kind) {
            Ok(Kind::Shovel { limit, .. }) => *limit,
            _ => None,
        };
        let progress: Option<Progress> = wanted.run.as_ref().map(ShovelRun::progress);
        let awaits_limit: bool = limit == Some(Limit::QueueLength) && progress.is_some_and(|it| it.limit.is_none());
        Self {
            setup: wanted.setup.clone(),
            record: wanted.record.as_ref().map(|record| record.key().clone()),
            progress: progress.map(watch::Sender::new),
            control: watch::Sender::new(Control { bindings, removal, awaits_limit, ..Control::default() }),
            status: watch::channel(Status::default()).1,
            task: None,
            pausing: Pausing::No,
            is_complete: false,
            since: SystemTime::now(),
            superseded: Vec::new(),
        }
    }

    /// Returns an entry for the same link that is not running, and will remove its own queue when started.
    pub(super) fn for_removal(&self) -> Self {
        let wanted = Wanted::draining(self.setup.clone(), self.bindings());
        Self { record: self.record.clone(), ..Self::new(&wanted) }
    }

    /// Starts the link's task, which returns whether the link is complete.
    pub(super) fn spawn<F>(
        &mut self,
        presence: Presence,
        task: impl FnOnce(watch::Receiver<Control>, watch::Sender<Status>) -> F,
    ) where
        F: Future<Output = bool> + Send + 'static,
    {
        let reporter;
        (reporter, self.status) = watch::channel(Status::default());
        self.task = Some((tokio::spawn(task(self.control.subscribe(), reporter)), presence));
        self.follow_pauses();
    }

    pub(super) fn follow_pauses(&mut self) {
        if self.pausing == Pausing::No && self.task.as_ref().is_some_and(|(_, presence)| presence.must_leave()) {
            self.pausing = Pausing::Stopping;
            self.stop(false);
        }
    }

    pub(super) fn note_ended_by_pause(&mut self) -> bool {
        if self.pausing == Pausing::Stopping && self.task.as_ref().is_none_or(|(task, _)| task.is_finished()) {
            self.pausing = Pausing::Ended;
        }
        self.pausing == Pausing::Ended
    }

    pub(super) fn pausing(&self) -> Pausing {
        self.pausing
    }

    pub(super) fn set_problem(&mut self, problem: String) {
        self.status = watch::channel(Status { problem: Some(problem), ..Status::default() }).1;
    }

    /// Returns `true` exactly once, after the task has ended.
    pub(super) fn poll_end(&mut self) -> bool {
        let outcome = self.task.take_if(|(task, _)| task.is_finished()).and_then(|(task, _)| task.now_or_never());
        outcome.map(|outcome| self.is_complete = matches!(outcome, Ok(true))).is_some()
    }

    pub(super) fn setup(&self) -> &Setup {
        &self.setup
    }

    pub(super) fn record(&self) -> Option<&ShortStr> {
        self.record.as_ref()
    }

    pub(super) fn progress(&self) -> Option<&watch::Sender<Progress>> {
        self.progress.as_ref()
    }

    pub(super) fn note_limit_stored(&self) {
        self.control.send_if_modified(|control| std::mem::take(&mut control.awaits_limit));
    }

    pub(super) fn has_task(&self) -> bool {
        self.task.is_some()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.control.borrow().stop.is_some()
    }

    /// Whether the link has been told to remove its own queue.
    pub(super) fn is_leaving(&self) -> bool {
        self.control.borrow().removal.is_some()
    }

    /// Whether the link is removing its own queue now.
    pub(super) fn is_removing(&self) -> bool {
        self.has_task() && !self.is_stopped() && self.is_leaving()
    }

    /// Whether the link was stopped before it had removed its own queue.
    pub(super) fn has_given_up(&self) -> bool {
        self.is_leaving() && self.control.borrow().stop == Some(false) && !self.is_complete
    }

    pub(super) fn forwarded(&self) -> u64 {
        self.status.borrow().forwarded
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Control> {
        self.control.subscribe()
    }

    pub(super) fn stop(&self, cleans_up: bool) {
        self.control.send_modify(|control| _ = control.stop.get_or_insert(cleans_up));
    }

    pub(super) fn set_allowance(&self, total: u64) {
        self.control.send_if_modified(|control| std::mem::replace(&mut control.allowance, total) != total);
    }

    pub(super) fn update(&mut self, wanted: &Wanted) {
        let before = self.control.borrow().bindings.clone();
        if *before != wanted.bindings || wanted.drains && !self.is_leaving() {
            if self.setup.bridge.is_some() {
                let finished = self.superseded.iter().take_while(|(list, _)| list.strong_count() == 0).count();
                self.superseded.drain(..finished);
                self.superseded.push((Arc::downgrade(&before), removed_keys(&before, &wanted.bindings)));
            }
            self.control.send_modify(|control| {
                control.bindings = Arc::new(wanted.bindings.clone());
                control.removal = control.removal.or(wanted.drains.then(|| removal_of(&self.setup)));
            });
        }
    }

    /// The bindings of a bridge whose removal at the upstream may still be in progress.
    pub(super) fn unbinds(&self) -> impl Iterator<Item = Unbind> {
        // A task can skip a list while it holds an earlier one, so every list after a held one is unfinished.
        let unfinished = self.superseded.iter().skip_while(|(list, _)| list.strong_count() == 0);
        unfinished.flat_map(|(_, keys)| keys).filter_map(|key| Some((self.setup.bridge?, key.clone())))
    }

    pub(super) fn drain(&self) {
        self.control.send_modify(|control| _ = control.removal.get_or_insert(removal_of(&self.setup)));
    }

    pub(super) fn discard(&self) {
        if self.setup.cleans_up {
            self.control.send_if_modified(|it| it.removal.replace(Removal::Discard) != Some(Removal::Discard));
        } else {
            self.stop(false);
        }
    }

    pub(super) fn state(&self) -> LinkState {
        let status = self.status.borrow();
        match (&self.task, &status.problem) {
            (None, _) => LinkState::Stopped,
            (_, Some(_)) => LinkState::Failing,
            _ if status.is_running => LinkState::Running,
            _ => LinkState::Starting,
        }
    }

    pub(super) fn report(&self, id: &LinkId) -> LinkReport {
        let Status { problem, forwarded, skipped, unacknowledged, .. } = self.status.borrow().clone();
        let [source, destination] =
            self.setup.uris.each_ref().map(|uris| uris.iter().map(ToString::to_string).collect());
        let (id, state, since, spec) = (id.clone(), self.state(), self.since, self.setup.spec.clone().ok());
        LinkReport { id, state, problem, forwarded, skipped, unacknowledged, source, destination, since, spec }
    }

    fn bindings(&self) -> Vec<Binding> {
        Vec::clone(&self.control.borrow().bindings)
    }
}

fn removed_keys(before: &[Binding], after: &[Binding]) -> Vec<ShortStr> {
    let identify = |binding: &Binding| (binding.routing_key.clone(), binding.arguments.to_bytes());
    let kept: BTreeSet<_> = after.iter().map(identify).collect();
    before.iter().map(identify).filter(|binding| !kept.contains(binding)).map(|(key, _)| key).collect()
}

fn removal_of(setup: &Setup) -> Removal {
    if setup.cleans_up { Removal::Drain } else { Removal::DrainAndKeep }
}
