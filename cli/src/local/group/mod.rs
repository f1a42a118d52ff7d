//! Runs the sets of a local group. Like the operator, it only starts and stops sets and sends the group's spec to the first
//! set. The brokers place and move the virtual hosts.

mod catalog;
mod layout;
mod readiness;

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;
use understudy_group::GroupSpec;
use understudy_text::escape;

pub(crate) use layout::count_sets;
pub(crate) use layout::set_dirs;
pub(super) use layout::{Layout, LayoutError, set_dir};

use super::set::{LocalSet, SharedPorts};
use super::set_config::{Member, SetConfig};
use super::{Event, Events};
use catalog::Catalog;
use readiness::Readiness;

pub(crate) const GROUP_NAME: &str = "dev";
/// Part of the time that a start takes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Between checks that the first set still has the spec.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Elections at the start cause brief failures, which are not worth a note.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// The sets after the first. Dropping it kills their brokers.
pub(super) struct LocalGroup {
    stop: oneshot::Sender<()>,
    task: AbortOnDropHandle<()>,
}

struct Coordinator {
    root: PathBuf,
    layout: Layout,
    members: Vec<Member>,
    others: Vec<LocalSet>,
    catalog: Catalog,
    readiness: Readiness,
    shared_ports: SharedPorts,
    events: Events,
}

impl LocalGroup {
    /// Starts all sets, and returns the first apart from the others.
    pub(super) async fn start(
        layout: Layout,
        first: SetConfig,
        others: Vec<SetConfig>,
        shared_ports: SharedPorts,
        events: Events,
    ) -> anyhow::Result<(LocalSet, Self)> {
        let root = first.dir.path().to_path_buf();
        layout.save(&root)?;
        let members = Vec::from_iter([&first].into_iter().chain(&others).filter_map(|set| set.member.clone()));
        let (mut readiness, mut sets) = (Readiness::default(), Vec::new());
        for (config, member) in [first].into_iter().chain(others).zip(&members) {
            sets.push(LocalSet::start(config, shared_ports, readiness.follow(&member.set, events.clone())).await?);
        }
        let first = sets.remove(0);
        let catalog = Catalog::new(first.config().cluster_file())?;
        let coordinator = Coordinator { root, layout, members, others: sets, catalog, readiness, shared_ports, events };
        let (stop, stopped) = oneshot::channel();
        Ok((first, Self { stop, task: AbortOnDropHandle::new(tokio::spawn(coordinator.run(stopped))) }))
    }

    pub(super) async fn stop(self) {
        drop(self.stop);
        // A panic has been printed, and has killed the brokers.
        _ = self.task.await;
    }
}

impl Coordinator {
    async fn run(mut self, mut stopped: oneshot::Receiver<()>) {
        let spec = tokio::select! {
            spec = self.reconcile() => Some(spec),
            _ = &mut stopped => None,
        };
        if let Some(spec) = spec {
            self.remove_surplus().await;
            tokio::select! {
                _ = self.resend(&spec) => {}
                _ = stopped => {}
            }
        }
        join_all(self.others.into_iter().map(LocalSet::stop)).await;
    }

    /// Returns when the group consists of the wanted sets, with its spec.
    async fn reconcile(&mut self) -> GroupSpec {
        self.readiness.all_ready().await;
        let with_surplus = self.layout.spec(&self.members);
        self.until("sending the group's spec", || self.catalog.put_spec(&with_surplus)).await;
        let (surplus, wanted): (Vec<_>, Vec<_>) =
            self.members.iter().cloned().partition(|member| self.layout.is_surplus(&member.set));
        tokio::select! {
            _ = self.resend(&with_surplus) => {}
            () = self.join_and_drain(&surplus) => {}
        }
        let without_surplus = self.layout.spec(&wanted);
        if !surplus.is_empty() {
            self.until("removing the drained sets", || self.catalog.put_spec(&without_surplus)).await;
        }
        without_surplus
    }

    /// A first set that has lost its data has no spec, and a restored one has no addresses or old ones.
    async fn resend(&self, spec: &GroupSpec) -> Infallible {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if !self.catalog.reaches_all(spec).await {
                _ = self.catalog.put_spec(spec).await; // repeated while the check fails
            }
        }
    }

    async fn join_and_drain(&self, surplus: &[Member]) {
        self.until("waiting for the sets to join", || self.catalog.check_joined()).await;
        let SharedPorts { gateway, management } = self.shared_ports;
        self.events.emit(Event::Ready { brokers: self.readiness.brokers(), gateway, management });
        for member in surplus {
            let text = "draining; `understudy group status` shows the progress".to_owned();
            self.events.emit(Event::Note { text }.of_set(&member.set));
        }
        for member in surplus {
            self.until("waiting for a set to drain", || self.catalog.check_drained(&member.set)).await;
        }
    }

    /// Repeats `step` until it succeeds, and reports each problem that lasts.
    async fn until<F>(&self, what: &str, step: impl Fn() -> F)
    where
        F: Future<Output = Result<(), String>>,
    {
        let (mut quiet_until, mut reported) = (Instant::now() + REPORT_AFTER, None);
        while let Err(problem) = step().await {
            if Instant::now() >= quiet_until && reported.as_ref() != Some(&problem) {
                self.events.emit(Event::Note { text: format!("still {what}: {}", escape(&problem)) });
                (quiet_until, reported) = (Instant::now() + REPORT_AFTER, Some(problem));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn remove_surplus(&mut self) {
        let surplus = self.others.extract_if(.., |set| self.layout.is_surplus(&set.config().cluster));
        for set in Vec::from_iter(surplus) {
            let name = set.config().cluster.clone();
            let _locked = set.stop().await;
            let event = match layout::delete_set(&self.root, &name) {
                Ok(()) => Event::Removed,
                Err(error) => Event::Note { text: format!("left the group, but {error}") },
            };
            self.events.emit(event.of_set(&name));
        }
    }
}
