//! The locator's background task. It runs a resolver for each name and a watcher for each address, feeds their results to the
//! [`View`], and publishes its decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use understudy_protocol::FieldTable;
use understudy_text::escape;

use super::backoff::Backoff;
use super::other_sets::OtherSets;
use super::resolver::{Lookup, resolve};
use super::view::{Decision, Report, Route, View};
use super::watcher::Watcher;
use super::{LocatorConfig, Primary};
use crate::transport::Tls;

/// Resolvers and watchers wait while this many of their results are unprocessed.
const INBOX: usize = 64;

pub(super) enum Event {
    Resolved(String, Result<Vec<SocketAddr>, String>),
    Reported(SocketAddr, Report),
}

/// Written by the supervisor and read by the [`Locator`](super::Locator).
#[derive(Clone, Debug, Default)]
pub(super) struct Outputs {
    pub(super) primary: watch::Sender<Option<Primary>>,
    pub(super) route: watch::Sender<Option<Route>>,
    pub(super) server_properties: watch::Sender<Option<FieldTable>>,
    pub(super) problem: watch::Sender<Option<String>>,
    pub(super) other_sets: watch::Sender<OtherSets>,
}

type Tasks<K> = BTreeMap<K, AbortOnDropHandle<()>>;

pub(super) struct Supervisor {
    view: View,
    tls: Option<Tls>,
    lookup: Lookup,
    outputs: Outputs,
    /// See [`Backoff`].
    searching: watch::Sender<bool>,
    resolvers: Tasks<String>,
    watchers: Tasks<SocketAddr>,
}

impl Supervisor {
    pub(super) fn new(config: LocatorConfig, lookup: Lookup, outputs: Outputs) -> Self {
        let view = View::new(config.addresses);
        outputs.problem.send_replace(Some(view.describe()));
        let (resolvers, watchers) = (Tasks::new(), Tasks::new());
        Self { view, tls: config.tls, lookup, outputs, searching: watch::Sender::new(true), resolvers, watchers }
    }

    /// Runs until it is aborted, which aborts its tasks too.
    pub(super) async fn run(mut self) {
        let (events, mut inbox) = mpsc::channel(INBOX);
        loop {
            let decision = self.view.decide(Instant::now());
            let expires = decision.expires;
            self.publish(decision);
            self.update_tasks(&events);
            tokio::select! {
                Some(event) = inbox.recv() => self.handle(event),
                () = sleep_until(expires.unwrap_or_else(Instant::now)), if expires.is_some() => {}
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Resolved(host, answer) => self.view.handle_resolved(&host, answer),
            Event::Reported(address, report) => {
                let previous = self.view.handle_report(address, report.clone());
                let Report::Failed(reason) = &report else { return };
                if previous.as_ref() != Some(&report) {
                    tracing::info!(%address, "cannot watch a broker: {}", escape(reason));
                }
                if matches!(previous, Some(Report::Announced(_))) {
                    // The broker may come back at another IP address.
                    self.searching.send_modify(|_| {});
                }
            }
        }
    }

    /// The route goes last, so that a caller of `connect` finds the other values current.
    fn publish(&self, Decision { primary, route, .. }: Decision) {
        let Outputs { server_properties, problem, .. } = &self.outputs;
        if let Some((properties, knows_primary)) = self.view.server_properties()
            && (knows_primary || server_properties.borrow().is_none())
        {
            server_properties.send_replace(Some(properties.clone()));
        }
        problem.send_replace(route.is_none().then(|| self.view.describe()));
        self.outputs.other_sets.send_replace(self.view.other_sets());
        let is_searching = route.is_none();
        let has_moved = send_if_changed(&self.outputs.primary, primary.clone());
        if let Some(Primary { epoch, name, address }) = primary.filter(|_| has_moved) {
            tracing::info!(epoch, %address, "the primary is {}", escape(&name));
        }
        send_if_changed(&self.outputs.route, route);
        self.searching.send_if_modified(|known| std::mem::replace(known, is_searching) != is_searching || has_moved);
    }

    fn update_tasks(&mut self, events: &mpsc::Sender<Event>) {
        let backoff = || Backoff::new(self.searching.subscribe());
        keep_running(&mut self.resolvers, self.view.hosts(), |host| {
            resolve(host, self.lookup.clone(), backoff(), events.clone())
        });
        keep_running(&mut self.watchers, self.view.addresses(), |address| {
            Watcher { address, tls: self.tls.clone(), backoff: backoff(), events: events.clone() }.run()
        });
    }
}

/// Starts and aborts tasks so that there is exactly one for each of `wanted`.
fn keep_running<K: Ord + Clone, F>(tasks: &mut Tasks<K>, wanted: BTreeSet<K>, start: impl Fn(K) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    tasks.retain(|key, _| wanted.contains(key));
    for key in wanted {
        tasks.entry(key.clone()).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(start(key))));
    }
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|known| std::mem::replace(known, value) != *known)
}
