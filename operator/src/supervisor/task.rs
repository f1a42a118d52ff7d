//! The event loop of one cluster: waits for an input, passes it to the component that owns it, then runs a turn.
//!
//! A turn runs the components in a fixed order. It awaits only the election's Lease requests, which are urgent and have
//! a timeout. All other API requests run as background jobs.

use std::future::pending;
use std::time::Duration;

use futures::StreamExt;
use kube::Client;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep_until;
use understudy_crds::BrokerClusterStatus;
use understudy_election::Stored;
use understudy_lease::LeaseError;

use super::account::{AccountRepair, is_lease_access_in_doubt};
use super::context::{Context, unix_now};
use super::definitions::Definitions;
use super::election::adoption::LeaseAdoption;
use super::election::changes::PrimaryChanges;
use super::election::{Election, Overrides};
use super::fencing::Fencing;
use super::hibernation::Hibernation;
use super::observe::peer::{PeerEvent, PeerEventKind};
use super::observe::peers::Peers;
use super::observe::{Observer, watch_pods};
use super::promotion::StandbyPromotion;
use super::replacement::{Replaced, Replacement};
use super::reporting::{STARTUP_GRACE, StatusWriter, Written};
use super::role_label::RoleLabel;
use super::rollout::{Deleted, Rollout};
use super::routing::{Published, Routing, send_follow};
use super::scale_down::ScaleDown;
use super::settings::SettingsRefresh;
use super::switchover::Switchover;
use super::switchover::annotation::Removed;
use super::volume_change::{VolumeChange, VolumeReplaced};
use crate::model::assignment::{Assignment, ClusterKey};
use crate::model::node::Nodes;
use crate::model::rollout::RolloutStep;
use crate::model::volume_change::VolumeStep;
use crate::status::Snapshot;

/// The longest time between two turns.
const TURN_AT_LEAST_EVERY: Duration = Duration::from_secs(1);
/// Peer events handled before the next turn, so that a busy stream cannot delay it.
const MAX_EVENTS_PER_TURN: usize = 64;

/// A supervisor's connections to the rest of the operator.
pub(super) struct Channels {
    pub(super) nodes: watch::Receiver<Nodes>,
    pub(super) pods_to_keep: watch::Sender<Option<u8>>,
    pub(super) may_stop: watch::Sender<bool>,
    pub(super) stored_status: watch::Receiver<Option<BrokerClusterStatus>>,
    pub(super) reconcile: mpsc::Sender<ClusterKey>,
}

/// Supervises one cluster until the task is aborted or the sender of `assignments` is dropped.
pub(super) async fn run(client: Client, channels: Channels, mut assignments: watch::Receiver<Assignment>) {
    let assignment = assignments.borrow_and_update().clone();
    let (peers, events) = Peers::new();
    Supervisor::new(client, channels, assignment, peers).run(assignments, events).await;
}

/// The result of a background job.
enum Done {
    Published(Published),
    Adopted(Result<(), String>),
    Labelled(Result<(), String>),
    Replaced(Replaced),
    VolumeReplaced(VolumeReplaced),
    Promoted(Result<(), String>),
    AnnotationRemoved(Removed),
    SettingsRefreshed,
    PodDeleted(Deleted),
    StatusWritten(Written),
}

struct Supervisor {
    cx: Context,
    jobs: JoinSet<Done>,
    peers: Peers,
    observer: Observer,
    hibernation: Hibernation,
    election: Election,
    changes: PrimaryChanges,
    routing: Routing,
    adoption: LeaseAdoption,
    switchover: Switchover,
    fencing: Fencing,
    settings: SettingsRefresh,
    scale_down: ScaleDown,
    definitions: Definitions,
    rollout: Rollout,
    replacement: Replacement,
    volume_change: VolumeChange,
    account: AccountRepair,
    promotion: StandbyPromotion,
    role_label: RoleLabel,
    status: StatusWriter,
}

impl Supervisor {
    fn new(client: Client, channels: Channels, assignment: Assignment, peers: Peers) -> Self {
        let cx = Context::new(client, assignment, channels.reconcile);
        Self {
            jobs: JoinSet::new(),
            peers,
            observer: Observer::new(&cx, channels.nodes),
            hibernation: Hibernation::new(channels.may_stop),
            election: Election::new(&cx),
            changes: PrimaryChanges::new(&cx),
            routing: Routing::new(&cx),
            adoption: LeaseAdoption::default(),
            switchover: Switchover::new(&cx),
            fencing: Fencing::default(),
            settings: SettingsRefresh::default(),
            scale_down: ScaleDown::new(channels.pods_to_keep),
            definitions: Definitions::new(&cx),
            rollout: Rollout::new(),
            replacement: Replacement::default(),
            volume_change: VolumeChange::default(),
            account: AccountRepair::default(),
            promotion: StandbyPromotion::default(),
            role_label: RoleLabel::default(),
            status: StatusWriter::new(&cx, channels.stored_status),
            cx,
        }
    }

    async fn run(&mut self, mut assignments: watch::Receiver<Assignment>, mut events: mpsc::Receiver<PeerEvent>) {
        let mut leases = self.election.watch_lease();
        let mut pods = watch_pods(&self.cx);
        let (mut needs_turn, mut next_turn) = (true, None);
        loop {
            if needs_turn {
                self.peers.update(&self.observer.track_replicas(&self.cx));
                self.peers.set_places(self.observer.places());
                next_turn = self.turn().await;
            }
            let wake = [next_turn, self.observer.state().next_quiet(self.cx.now())].into_iter().flatten().min();
            needs_turn = true;
            let sleep = async {
                match wake {
                    Some(at) => sleep_until(self.cx.started + at).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                Some(event) = events.recv() => needs_turn = self.handle_peers(event, &mut events),
                Some(stored) = leases.next() => self.handle_lease(stored),
                Some(event) = pods.next() => self.observer.handle_pod_event(&self.cx, event),
                Some(done) = self.jobs.join_next() => match done {
                    Ok(done) => self.handle_done(done),
                    Err(error) => tracing::error!(%error, "a background task panicked; please report this as a bug"),
                },
                changed = assignments.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let assignment = assignments.borrow_and_update().clone();
                    if assignment.applied.slice_version != self.cx.assignment.applied.slice_version {
                        self.routing.recheck();
                    }
                    self.cx.assignment = assignment;
                }
                Ok(()) = self.observer.nodes_changed() => {}
                () = sleep => {}
            }
        }
    }

    /// Runs every component once. Returns the time of the next turn if no input arrives.
    async fn turn(&mut self) -> Option<Duration> {
        self.switchover.note_request(&self.cx);
        self.hibernation.step(&self.cx, &self.observer, &self.peers);
        let election_wakes_at = self.elect().await;
        self.changes.note_serving(&self.cx, &self.observer);
        let job = self.routing.publish(&self.cx, &self.observer);
        self.spawn(job, Done::Published);
        let job = self.adoption.step(&self.cx, &self.observer);
        self.spawn(job, Done::Adopted);
        self.switch_over();
        self.fencing.step(&self.cx, &self.observer, &self.peers);
        self.refresh_settings();
        self.scale_down.step(&self.cx, &self.observer);
        self.definitions.step(&self.cx, &self.observer, &self.peers);
        self.roll_out();
        self.replace_volumes();
        let job = self.promotion.step(&self.cx, &self.observer);
        self.spawn(job, Done::Promoted);
        let job = self.role_label.step(&self.cx, &self.observer);
        self.spawn(job, Done::Labelled);
        self.write_status();
        let now = self.cx.now();
        let deadlines = [
            now + TURN_AT_LEAST_EVERY,
            STARTUP_GRACE,
            self.status.wakes_at(),
            self.adoption.wakes_at(),
            self.rollout.wakes_at(),
            self.definitions.wakes_at(),
        ];
        let deadlines = deadlines.into_iter().chain(self.routing.deadlines()).chain(self.switchover.deadlines());
        deadlines.chain(election_wakes_at).filter(|at| *at > now).min()
    }

    async fn elect(&mut self) -> Option<Duration> {
        // A standby reports its source's log and in-sync set, which must not enter this cluster's Lease.
        let has_standby = self.observer.state().standby(self.cx.now()).is_some();
        if self.cx.cluster().replica_of.is_some() || (has_standby && self.observer.lease().is_none()) {
            return None;
        }
        let overrides = Overrides {
            forced: self.switchover.forced(&self.cx, &self.observer, self.rollout.current()),
            named: self.switchover.named(),
            awaited: self.account.awaited(&self.observer),
            suspended: self.hibernation.suspends_elections(),
            recovery_suspended: self.hibernation.suspends_forced_elections(),
        };
        let epoch = self.known_epoch();
        let outcome =
            self.election.step(&self.cx, &self.observer, &self.peers, &mut self.changes, overrides, epoch).await;
        if let Some(stored) = outcome.lease {
            self.handle_lease(stored);
        }
        outcome.wakes_at
    }

    fn switch_over(&mut self) {
        let (rollout, epoch) = (self.rollout.current(), self.known_epoch());
        self.switchover.step(&self.cx, &self.observer, &self.peers, &mut self.changes, rollout, epoch);
        let job = self.switchover.remove_annotation(&self.cx, self.status.written());
        self.spawn(job, Done::AnnotationRemoved);
    }

    fn refresh_settings(&mut self) {
        let jobs = self.settings.step(&self.cx, &self.observer);
        self.spawn(jobs, |()| Done::SettingsRefreshed);
    }

    fn roll_out(&mut self) {
        if let Some((pod, uid)) = self.account.step(&self.cx, &self.observer) {
            let job = self.rollout.delete(&self.cx, pod, uid);
            self.spawn(job, Done::PodDeleted);
        }
        match self.rollout.step(&self.cx, &self.observer) {
            _ if self.volume_change.is_deleting(&self.observer) => {}
            // The target of a switchover is replaced after the switchover, if at all.
            Some(RolloutStep::Delete { pod, uid }) if !self.switchover.is_target(self.cx.now(), &pod) => {
                let job = self.rollout.delete(&self.cx, pod, uid);
                self.spawn(job, Done::PodDeleted);
            }
            Some(RolloutStep::Switchover { from }) => {
                self.switchover.start_for_rollout(&self.cx, &self.observer, &self.peers, &from);
            }
            _ => {}
        }
    }

    fn replace_volumes(&mut self) {
        let is_switching = self.cx.replicas().any(|name| self.switchover.is_target(self.cx.now(), &name));
        let is_rolling = matches!(
            self.rollout.current(),
            RolloutStep::Delete { .. } | RolloutStep::Switchover { .. } | RolloutStep::Wait { outdated: 1.., .. }
        );
        let is_busy: bool = is_switching || is_rolling || self.volume_change.is_deleting(&self.observer);
        let job = self.replacement.step(&self.cx, &self.observer, is_busy);
        self.spawn(job, Done::Replaced);
        let is_busy: bool = is_busy
            || is_lease_access_in_doubt(&self.cx, &self.observer)
            || self.replacement.current().is_some_and(|plan| !plan.has_returned);
        let job = self.volume_change.step(&self.cx, &self.observer, is_busy);
        self.spawn(job, Done::VolumeReplaced);
        if let Some(VolumeStep::Switchover(from)) = self.volume_change.current() {
            self.switchover.start_for_rollout(&self.cx, &self.observer, &self.peers, from);
        }
    }

    fn write_status(&mut self) {
        if !self.status.has_observed_enough(&self.cx, &self.observer) {
            return;
        }
        let nodes = self.observer.nodes();
        let snapshot = Snapshot {
            nodes: &nodes,
            unrouted: self.routing.unrouted(),
            replacement: self.replacement.current(),
            volumes: &self.cx.assignment.volumes,
            warnings: &self.cx.assignment.warnings,
            operation: self.account.text(&self.cx, &self.observer).or_else(|| self.promotion.text(&self.cx)),
            volume_change: self.volume_change.current(),
            unix_now: unix_now(),
            cluster: self.cx.cluster(),
            workload: self.cx.workload(),
            pods_held: self.cx.assignment.target.pods,
            held_for: self.scale_down.held_for(),
            problem: self.cx.assignment.problem.as_ref(),
            observed: self.observer.state(),
            register: self.observer.register(),
            decision: self.election.decision(),
            rollout: self.rollout.current(),
            failovers: self.changes.records(),
            last_switchover: self.switchover.last(),
            definitions: self.definitions.last(),
            epoch: self.known_epoch(),
            now: self.cx.now(),
        };
        let job = self.status.step(&self.cx, &snapshot, &self.changes);
        drop(nodes);
        self.spawn(job, Done::StatusWritten);
    }

    /// Handles `first` and the events queued behind it, so that the next turn sees them all. Returns whether a turn is
    /// needed.
    fn handle_peers(&mut self, first: PeerEvent, events: &mut mpsc::Receiver<PeerEvent>) -> bool {
        let mut needs_turn = self.handle_peer(first);
        for _ in 1..MAX_EVENTS_PER_TURN {
            let Ok(event) = events.try_recv() else { break };
            needs_turn |= self.handle_peer(event);
        }
        needs_turn
    }

    fn handle_peer(&mut self, event: PeerEvent) -> bool {
        let (cx, PeerEvent { name, at, kind }) = (&self.cx, event);
        let at = at.saturating_duration_since(cx.started);
        match kind {
            PeerEventKind::Status { status, first } => match self.observer.handle_status(&name, *status, first, at) {
                Err(error) => {
                    tracing::warn!(cluster = %cx.cluster().name, %name, %error,
                        "ignoring an invalid status report from a broker");
                }
                Ok(changed) => {
                    if first {
                        send_follow(cx, &self.observer, &self.peers, &name);
                    }
                    return changed;
                }
            },
            PeerEventKind::Lost { how, why } => {
                tracing::debug!(cluster = %cx.cluster().name, %name, ?how, why,
                    "lost a broker's status stream; reconnecting");
                self.observer.handle_lost(&name, how, at);
            }
            PeerEventKind::HibernationPrepared => self.hibernation.handle_reply(name),
            PeerEventKind::Administered(result) => self.definitions.handle_reply(cx, &name, result),
            PeerEventKind::HandedOver(result) => self.switchover.handle_reply(cx, &mut self.changes, &name, result),
        }
        true
    }

    fn handle_lease(&mut self, stored: Result<Stored, LeaseError>) {
        let cx = &self.cx;
        match stored {
            Ok(stored) => self.observer.handle_lease(cx.now(), stored),
            Err(error) => {
                tracing::warn!(cluster = %cx.cluster().name, %error, "failed to read the cluster's Lease");
                return;
            }
        }
        let Some(lease) = self.observer.lease() else { return self.adoption.reset() };
        let Some(term) = self.changes.detect(cx, lease) else { return };
        for name in self.observer.state().replicas().keys() {
            send_follow(cx, &self.observer, &self.peers, name);
        }
        let was_requested = self.switchover.handle_new_term(cx.now(), term.is_in_status());
        self.routing.handle_new_term();
        self.rollout.handle_new_term(cx.now());
        self.definitions.handle_new_term();
        self.changes.record(cx, &self.observer, term, was_requested);
    }

    fn handle_done(&mut self, done: Done) {
        let cx = &self.cx;
        match done {
            Done::Published(published) => {
                if let Some(epoch) = self.routing.handle_published(cx, published) {
                    self.changes.note_routed(cx.now(), epoch);
                }
            }
            Done::Adopted(result) => self.adoption.handle_result(cx, result),
            Done::Labelled(result) => self.role_label.handle_result(cx, result),
            Done::Replaced(replaced) => self.replacement.handle_replaced(cx, replaced),
            Done::VolumeReplaced(replaced) => self.volume_change.handle_replaced(cx, replaced),
            Done::Promoted(result) => self.promotion.handle_result(cx, result),
            Done::AnnotationRemoved(removed) => self.switchover.handle_annotation_removed(cx, removed),
            Done::SettingsRefreshed => {}
            Done::PodDeleted(deleted) => self.rollout.handle_deleted(cx, deleted),
            Done::StatusWritten(written) => self.status.handle_written(cx, &mut self.changes, written),
        }
    }

    fn spawn<T: 'static, F>(&mut self, jobs: impl IntoIterator<Item = F>, done: fn(T) -> Done)
    where
        F: Future<Output = T> + Send + 'static,
    {
        for job in jobs {
            self.jobs.spawn(async move { done(job.await) });
        }
    }

    /// The last known epoch. It comes from the status if the Lease has never been seen.
    fn known_epoch(&self) -> u64 {
        let in_status = || u64::try_from(self.status.written()?.epoch?).ok();
        self.observer.last_epoch().or_else(in_status).unwrap_or(0)
    }
}

#[cfg(test)]
#[path = "behind_tests.rs"]
mod behind_tests;
#[cfg(test)]
#[path = "promotion_tests.rs"]
mod promotion_tests;
#[cfg(test)]
#[path = "repair_tests.rs"]
mod repair_tests;
#[cfg(test)]
#[path = "tampering_tests.rs"]
mod tampering_tests;
#[cfg(test)]
#[path = "task_tests.rs"]
pub(super) mod tests;
