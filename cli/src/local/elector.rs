//! Runs elections for a local cluster, as the operator does on Kubernetes: watches the brokers, calls the election
//! crate at each change, and updates the Lease.
//!
//! Nothing slow may come between a broker's exit and the Lease update. Events are queued without waiting, and brokers
//! are notified afterwards from separate tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use understudy_election::{Decision, Lease, LeaseTracker, Register, Stored, Timings, decide};
use understudy_lease::{LeaseStore, SwapError};
use understudy_proto as proto;
use understudy_proto::control_client::ControlClient;
use understudy_record::{Epoch, Identity, ReplicaName};

use super::events::{BrokerLine, Elected, Event, Events};
use super::observed::{Brokers, INTERVAL, Incarnation};
use crate::control::{self, ControlError, Tls, role_name};

/// Nine brokers send a few hundred statuses per second, and each takes microseconds to handle. Watchers wait when the
/// queue is full.
pub(crate) const MAX_QUEUED_INPUTS: usize = 1024;
/// Timeouts and stalls are detected by deciding again at least this often.
const MAX_SLEEP: Duration = Duration::from_millis(100);
/// Prevents a busy loop when a decision is due immediately.
const MIN_SLEEP: Duration = Duration::from_millis(1);
/// A starting broker listens within some tens of milliseconds.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);
/// The call is only a hint; the broker also watches the Lease.
const PROMOTE_TIMEOUT: Duration = Duration::from_secs(2);
/// An election can be blocked briefly without needing manual intervention.
const REPORT_BLOCKED_AFTER: Duration = Duration::from_secs(3);
/// After this time the cluster is reported ready even if a replica is still catching up.
const READY_WITHOUT_ALL_IN_SYNC: Duration = Duration::from_secs(10);

/// A message from the supervisor or from a broker's watcher.
#[derive(Debug)]
pub(crate) enum Input {
    Started {
        name: ReplicaName,
        pid: u32,
    },
    /// The process has exited and was reaped.
    Ended {
        name: ReplicaName,
        noticed: Instant,
    },
    Status {
        name: ReplicaName,
        incarnation: Incarnation,
        status: Box<proto::Status>,
    },
    /// The status stream broke or could not be opened.
    Disconnected {
        name: ReplicaName,
        incarnation: Incarnation,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct BrokerAddresses {
    pub(crate) name: ReplicaName,
    pub(crate) grpc: SocketAddr,
    pub(crate) amqp: SocketAddr,
    pub(crate) amqps: Option<SocketAddr>,
    pub(crate) http: SocketAddr,
    pub(crate) management: SocketAddr,
}

pub(crate) struct Plan {
    pub(crate) cluster: String,
    pub(crate) brokers: Vec<BrokerAddresses>,
    /// Only reported, in [`Event::Ready`].
    pub(crate) gateway: Option<SocketAddr>,
    /// Only reported, in [`Event::Ready`].
    pub(crate) management: SocketAddr,
    pub(crate) processes_in_set: bool,
    pub(crate) timings: Timings,
    pub(crate) tls: Tls,
}

pub(crate) struct Elector<S> {
    plan: Plan,
    store: S,
    events: Events,
    inputs: mpsc::Receiver<Input>,
    /// Cloned for each watcher.
    sender: mpsc::Sender<Input>,
    origin: Instant,
    tracker: LeaseTracker,
    brokers: Brokers,
    watchers: BTreeMap<ReplicaName, Watcher>,
    reported: Reported,
    /// When the primary's exit was detected, until a successor is elected.
    noticed: Option<Instant>,
    /// The earliest time to retry a failed Lease update.
    not_before: Duration,
}

/// The state behind the events emitted so far.
#[derive(Default)]
struct Reported {
    /// The Lease's epoch before any broker was started.
    before: Epoch,
    primary: Epoch,
    /// The election whose winner has not yet reported that it is the primary.
    not_serving: Option<(Epoch, Instant)>,
    in_sync: (Epoch, BTreeSet<ReplicaName>),
    ready: bool,
    answering_since: Option<Duration>,
    blocked: Option<(String, Duration)>,
    blocked_reported: bool,
}

struct Watcher {
    client: ControlClient<Channel>,
    task: JoinHandle<()>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<S: LeaseStore> Elector<S> {
    /// `before` is the Lease as it was before any broker was started. It produces no events.
    pub(crate) fn new(plan: Plan, store: S, before: Stored, events: Events) -> (Self, mpsc::Sender<Input>) {
        let (sender, inputs) = mpsc::channel(MAX_QUEUED_INPUTS);
        let epoch = before.lease().map_or(Epoch(0), Lease::epoch);
        let reported = Reported { before: epoch, primary: epoch, ..Reported::default() };
        let mut tracker = LeaseTracker::default();
        tracker.observe(Duration::ZERO, before);
        let brokers = Brokers::new(&plan.cluster, plan.brokers.iter().map(|broker| broker.name.clone()));
        let elector = Self {
            plan,
            store,
            events,
            inputs,
            sender: sender.clone(),
            origin: Instant::now(),
            tracker,
            brokers,
            watchers: BTreeMap::new(),
            reported,
            noticed: None,
            not_before: Duration::ZERO,
        };
        (elector, sender)
    }

    /// Runs until aborted.
    pub(crate) async fn run(mut self) {
        let mut leases = self.store.watch();
        loop {
            let until = self.decide().await;
            self.report();
            let sleep = until.saturating_sub(self.now()).clamp(MIN_SLEEP, MAX_SLEEP);
            tokio::select! {
                Some(input) = self.inputs.recv() => self.handle(input),
                Some(seen) = leases.next() => self.observe_lease(seen),
                () = tokio::time::sleep(sleep) => {}
            }
            // Include queued inputs in the next decision, up to one full queue.
            for _ in 0..MAX_QUEUED_INPUTS {
                let Ok(input) = self.inputs.try_recv() else { break };
                self.handle(input);
            }
        }
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn lease(&self) -> Option<&Lease> {
        match self.tracker.register() {
            Register::Held(observed) => Some(&observed.lease),
            _ => None,
        }
    }

    fn handle(&mut self, input: Input) {
        let now = self.now();
        match input {
            Input::Started { name, pid } => {
                let incarnation = self.brokers.handle_started(&name, pid);
                if let Err(error) = self.watch(&name, incarnation) {
                    self.note(format!("cannot watch the status of {name}: {error}"));
                }
            }
            Input::Ended { name, noticed } => {
                self.watchers.remove(&name);
                self.brokers.handle_ended(&name);
                let holder = self.lease().and_then(Lease::holder);
                if holder.is_some_and(|holder| holder.name == name) {
                    self.noticed = Some(noticed);
                }
            }
            Input::Status { name, incarnation, status } => {
                if let Err(error) = self.brokers.handle_status(now, &name, incarnation, *status) {
                    tracing::warn!(%name, %error, "ignoring an invalid broker status");
                }
            }
            Input::Disconnected { name, incarnation } => self.brokers.handle_reset(now, &name, incarnation),
        }
    }

    fn observe_lease(&mut self, seen: Result<Stored, understudy_lease::LeaseError>) {
        match seen {
            Ok(seen) => self.tracker.observe(self.now(), seen),
            Err(error) => tracing::warn!(%error, "cannot read the Lease"),
        }
    }

    fn watch(&mut self, name: &ReplicaName, incarnation: Incarnation) -> Result<(), ControlError> {
        let Some(broker) = self.plan.brokers.iter().find(|broker| broker.name == *name) else { return Ok(()) };
        let client = control::client(broker.grpc, &self.plan.tls)?;
        let task = tokio::spawn(watch(name.clone(), incarnation, client.clone(), self.sender.clone()));
        self.watchers.insert(name.clone(), Watcher { client, task });
        Ok(())
    }

    /// Makes and applies one decision. Returns when to decide again if nothing changes.
    async fn decide(&mut self) -> Duration {
        let now = self.now();
        if now < self.not_before {
            return self.not_before;
        }
        let view = self.brokers.view(now, self.tracker.register(), self.plan.processes_in_set, self.plan.timings);
        let called_for = self.noticed.unwrap_or_else(Instant::now);
        let decision = decide(now, &view);
        if self.noticed.is_some() {
            tracing::debug!(?decision, since_noticed = ?called_for.elapsed());
        }
        if !matches!(decision, Decision::Blocked { .. }) {
            self.reported.blocked = None;
        }
        match decision {
            Decision::Wait { until, .. } => return until.unwrap_or(Duration::MAX),
            Decision::Elect { expected, lease, candidate, reason } => match self.store.swap(&expected, &lease).await {
                Ok(version) => {
                    let elected = Elected { within: called_for.elapsed() };
                    self.tracker.observe(self.now(), Stored::Held(lease.clone(), version));
                    self.promote(&lease, &candidate);
                    self.report_primary(&lease, &candidate, reason.to_string(), Some(elected));
                }
                Err(error) => self.reread_lease(&error).await,
            },
            Decision::Create { .. } => match self.store.create().await {
                Ok(version) => self.tracker.observe(self.now(), Stored::Blank(version)),
                Err(error) => self.reread_lease(&error).await,
            },
            Decision::Blocked { reason } => self.note_blocked(now, reason.to_string()),
        }
        Duration::MAX
    }

    /// After a conflict or an update with an unknown result, the next decision needs the current Lease.
    async fn reread_lease(&mut self, error: &SwapError) {
        tracing::info!(%error, "cannot update the Lease for an election; deciding again");
        if !matches!(error, SwapError::Conflict) {
            self.not_before = self.now() + MAX_SLEEP;
        }
        let seen = self.store.read().await;
        self.observe_lease(seen);
    }

    /// Notifies the winner and then the other brokers of the new Lease, without waiting for replies.
    fn promote(&self, lease: &Lease, winner: &Identity) {
        let request = proto::PromoteRequest { epoch: lease.epoch().0, primary: Some(proto::wire_identity(winner)) };
        let (first, others): (Vec<_>, Vec<_>) = self.watchers.iter().partition(|(name, _)| **name == winner.name);
        for (name, watcher) in first.into_iter().chain(others) {
            let (name, mut client) = (name.clone(), watcher.client.clone());
            let mut request = tonic::Request::new(request.clone());
            request.set_timeout(PROMOTE_TIMEOUT);
            tokio::spawn(async move {
                if let Err(error) = client.promote(request).await {
                    tracing::debug!(%name, %error, "cannot notify the broker of the election; it will read the Lease itself");
                }
            });
        }
    }

    /// Emits events for what has changed.
    fn report(&mut self) {
        let Some(lease) = self.lease().cloned() else { return };
        let Some(holder) = lease.holder() else { return };
        if lease.epoch() > self.reported.primary {
            let reason = match self.reported.primary {
                Epoch(0) => "first primary of a new cluster, elected by the brokers",
                _ => "elected by the brokers in a switchover or failover",
            };
            let reason = reason.to_string();
            self.report_primary(&lease, holder, reason, None);
        }
        self.report_serving(holder, lease.epoch());
        self.report_in_sync(&lease);
        self.report_ready(holder, &lease);
    }

    fn report_primary(&mut self, lease: &Lease, holder: &Identity, reason: String, elected: Option<Elected>) {
        let (name, epoch) = (holder.name.to_string(), lease.epoch());
        self.noticed = None;
        self.reported.primary = epoch;
        self.reported.not_serving = Some((epoch, Instant::now()));
        self.events.emit(Event::Primary { name, epoch, reason, elected });
    }

    fn report_serving(&mut self, holder: &Identity, epoch: Epoch) {
        let Some((waited_for, since)) = self.reported.not_serving else { return };
        if waited_for == epoch && self.serves(holder, epoch) {
            self.reported.not_serving = None;
            self.events.emit(Event::Serving { name: holder.name.to_string(), epoch, after: since.elapsed() });
        }
    }

    fn serves(&self, holder: &Identity, epoch: Epoch) -> bool {
        self.brokers.status(&holder.name).is_some_and(|status| {
            let same_process =
                status.identity.as_ref().is_some_and(|identity| identity.process == holder.process.to_string());
            same_process && status.role() == proto::Role::Primary && status.epoch == epoch.0
        })
    }

    fn report_in_sync(&mut self, lease: &Lease) {
        // An in-sync set from before this run does not describe the running processes.
        if lease.epoch() <= self.reported.before {
            return;
        }
        let names: BTreeSet<_> = lease.in_sync().iter().map(|member| member.name.clone()).collect();
        let in_sync = (lease.epoch(), names);
        if in_sync != self.reported.in_sync {
            let names = in_sync.1.iter().map(ToString::to_string).collect();
            self.reported.in_sync = in_sync;
            self.events.emit(Event::InSync { names, epoch: lease.epoch() });
        }
    }

    fn report_ready(&mut self, holder: &Identity, lease: &Lease) {
        if self.reported.ready || !self.serves(holder, lease.epoch()) {
            return;
        }
        let Some(brokers) = self.plan.brokers.iter().map(|broker| self.line(broker)).collect::<Option<Vec<_>>>() else {
            return;
        };
        let now = self.now();
        let since = *self.reported.answering_since.get_or_insert(now);
        // The first election puts all brokers in the in-sync set before they become backups, so check both.
        let all_in_sync = lease.in_sync().len() == self.plan.brokers.len();
        let all_follow = self.plan.brokers.iter().all(|broker| self.is_primary_or_backup(&broker.name));
        if (all_in_sync && all_follow) || now.saturating_sub(since) > READY_WITHOUT_ALL_IN_SYNC {
            self.reported.ready = true;
            self.events.emit(Event::Ready { brokers, gateway: self.plan.gateway, management: self.plan.management });
        }
    }

    fn is_primary_or_backup(&self, name: &ReplicaName) -> bool {
        let role = self.brokers.status(name).map(proto::Status::role);
        matches!(role, Some(proto::Role::Primary | proto::Role::Backup))
    }

    /// Returns `None` until the broker has recovered and reported its status.
    fn line(&self, broker: &BrokerAddresses) -> Option<BrokerLine> {
        let status = self.brokers.status(&broker.name)?;
        let role = role_name(status.role());
        let answers = !matches!(status.role(), proto::Role::Unspecified | proto::Role::Recovering | proto::Role::Ended);
        let pid = self.brokers.pid(&broker.name)?;
        answers.then(|| BrokerLine {
            name: broker.name.to_string(),
            pid,
            amqp: broker.amqp,
            amqps: broker.amqps,
            http: broker.http,
            role: role.into(),
            set: None,
        })
    }

    fn note_blocked(&mut self, now: Duration, reason: String) {
        match &self.reported.blocked {
            Some((known, since)) if *known == reason => {
                if !self.reported.blocked_reported && now.saturating_sub(*since) > REPORT_BLOCKED_AFTER {
                    self.reported.blocked_reported = true;
                    self.note(format!(
                        "no primary can be elected: {reason} (to force an election, which can lose confirmed \
                         messages, run `understudy force --dir DIR BROKER`)"
                    ));
                }
            }
            _ => {
                self.reported.blocked = Some((reason, now));
                self.reported.blocked_reported = false;
            }
        }
    }

    fn note(&self, text: String) {
        self.events.emit(Event::Note { text });
    }
}

/// Forwards the statuses of one broker process to the elector, reconnecting until aborted.
async fn watch(
    name: ReplicaName,
    incarnation: Incarnation,
    mut client: ControlClient<Channel>,
    inputs: mpsc::Sender<Input>,
) {
    let interval_ms = u32::try_from(INTERVAL.as_millis()).expect("the interval fits in 32 bits");
    loop {
        match client.watch(proto::WatchRequest { interval_ms }).await {
            Ok(stream) => {
                let mut stream = stream.into_inner();
                while let Ok(Some(status)) = stream.message().await {
                    let input = Input::Status { name: name.clone(), incarnation, status: Box::new(status) };
                    if inputs.send(input).await.is_err() {
                        return;
                    }
                }
            }
            Err(error) => tracing::trace!(%name, %error, "cannot open the status stream"),
        }
        if inputs.send(Input::Disconnected { name: name.clone(), incarnation }).await.is_err() {
            return;
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

#[cfg(test)]
mod tests;
