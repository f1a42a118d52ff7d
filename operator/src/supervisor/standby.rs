//! The supervisor of a standby operator. It watches the brokers like the active one, and replaces a failed primary if the active
//! operator has not done so a moment later, as when both were on the same node.
//!
//! It uses the same `decide` and the same compare-and-swap, so it is one more elector under the same safety rules. It handles
//! only the loss of a primary that it has seen serving. First elections, wake-ups, recoveries and all requests by an
//! administrator depend on state that only the active operator has.

use std::time::Duration;

use futures::StreamExt;
use kube::Client;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep_until;
use understudy_election::{Decision, FailoverReason, Lease, Stored, decide};
use understudy_lease::{KubernetesLease, LeaseStore};
use understudy_proto::{self as wire, wire_identity};
use understudy_record::{Epoch, Identity};

use super::context::Context;
use super::election::{Overrides, view};
use super::job::API_TIMEOUT;
use super::observe::peer::{Command, PeerEvent, PeerEventKind};
use super::observe::peers::Peers;
use super::observe::{Observer, nodes, watch_pods};
use super::routing::send_follow;
use crate::model::assignment::Assignment;
use crate::model::names::Names;

/// The active operator's head start: several times what its election takes. It also spaces out the standby's attempts.
const HEAD_START: Duration = Duration::from_millis(250);
/// The longest time between two turns.
const TURN_AT_LEAST_EVERY: Duration = Duration::from_secs(1);

/// Watches one cluster until the task is aborted or the sender of `assignments` is dropped.
pub(super) async fn run(client: Client, mut assignments: watch::Receiver<Assignment>) {
    let (peers, mut events) = Peers::new();
    let mut standby = Standby::new(client, assignments.borrow_and_update().clone(), peers);
    let (mut leases, mut pods) = (standby.store.watch(), watch_pods(&standby.cx));
    loop {
        standby.peers.update(&standby.observer.track_replicas(&standby.cx));
        let wake = standby.turn().await;
        tokio::select! {
            Some(event) = events.recv() => standby.handle_peer(event),
            Some(stored) = leases.next() => match stored {
                Ok(stored) => standby.observer.handle_lease(standby.cx.now(), stored),
                Err(error) => tracing::debug!(%error, "the standby failed to read a cluster's Lease"),
            },
            Some(event) = pods.next() => standby.observer.handle_pod_event(&standby.cx, event),
            changed = assignments.changed() => match changed {
                Ok(()) => standby.cx.assignment = assignments.borrow_and_update().clone(),
                Err(_) => return,
            },
            () = sleep_until(standby.cx.started + wake) => {}
        }
        // A decision needs all reports that have arrived.
        for _ in 0..events.len() {
            events.try_recv().into_iter().for_each(|event| standby.handle_peer(event));
        }
    }
}

struct Standby {
    cx: Context,
    peers: Peers,
    observer: Observer,
    store: KubernetesLease,
    /// The primary that was last seen serving.
    served: Option<(Epoch, Identity)>,
    /// Since when an election has been due.
    due_since: Option<Duration>,
}

impl Standby {
    fn new(client: Client, assignment: Assignment, peers: Peers) -> Self {
        let cx = Context::new(client.clone(), assignment, mpsc::channel(1).0);
        let cluster = cx.cluster();
        let store = KubernetesLease::new(client, &cluster.namespace, &Names::of(&cluster.name).lease(), API_TIMEOUT);
        Self { observer: Observer::new(&cx, nodes::unwatched()), cx, peers, store, served: None, due_since: None }
    }

    fn handle_peer(&mut self, PeerEvent { name, at, kind }: PeerEvent) {
        let at = at.saturating_duration_since(self.cx.started);
        match kind {
            // The active operator logs invalid reports.
            PeerEventKind::Status { status, first } => drop(self.observer.handle_status(&name, *status, first, at)),
            PeerEventKind::Lost { how, .. } => self.observer.handle_lost(&name, how, at),
            _ => {}
        }
    }

    /// Returns the time of the next turn if no input arrives.
    async fn turn(&mut self) -> Duration {
        let now = self.cx.now();
        let (due_since, decision) = (self.due_since.take(), self.decide(now));
        let until = match decision {
            Some(Decision::Elect { expected, lease, candidate, reason }) if is_failure(&reason) => {
                let due_at = *self.due_since.insert(due_since.unwrap_or(now)) + HEAD_START;
                if now < due_at {
                    return due_at;
                }
                self.due_since = None;
                match self.store.swap(&expected, &lease).await {
                    Ok(version) => {
                        self.observer.handle_lease(self.cx.now(), Stored::Held(lease.clone(), version));
                        self.announce(&lease, &candidate, &reason);
                    }
                    Err(error) => tracing::info!(cluster = %self.cx.cluster().name, %error,
                        "the standby's election was not applied"),
                }
                Some(self.cx.now())
            }
            Some(Decision::Wait { until, .. }) => until.filter(|at| *at > now),
            _ => None,
        };
        until.into_iter().chain(self.observer.state().next_quiet(now)).fold(now + TURN_AT_LEAST_EVERY, Duration::min)
    }

    /// `None` unless the Lease still names the primary that was seen serving.
    fn decide(&mut self, now: Duration) -> Option<Decision> {
        let cluster = self.cx.cluster();
        if cluster.orders.hibernated {
            self.served = None;
            return None;
        }
        let lease = self.observer.lease()?;
        let term = (lease.epoch(), lease.holder()?.clone());
        if self.observer.serving(now).is_some() {
            // If the Lease expires under a serving primary, the active operator may restart it and await its return. Backups
            // that can write the Lease need no help then.
            self.served = (!self.observer.is_lease_overdue(now)).then(|| term.clone());
        }
        if self.served.as_ref() != Some(&term) || cluster.forced_primary.is_some() {
            return None;
        }
        let overrides =
            Overrides { forced: None, named: None, awaited: None, suspended: false, recovery_suspended: true };
        Some(decide(now, &view(&self.cx, &self.observer, overrides, term.0.0, now)))
    }

    /// The new primary updates the Service's EndpointSlices itself.
    fn announce(&self, lease: &Lease, primary: &Identity, reason: &FailoverReason) {
        let epoch = lease.epoch();
        let request = wire::PromoteRequest { epoch: epoch.0, primary: Some(wire_identity(primary)) };
        self.peers.send(&primary.name, Command::Promote(request));
        for name in self.observer.state().replicas().keys() {
            send_follow(&self.cx, &self.observer, &self.peers, name);
        }
        crate::metrics::ELECTIONS.with_label_values(&["applied"]).inc();
        let note = format!("the standby operator elected {} as primary of epoch {epoch}: {reason}", primary.name);
        self.cx.events.normal("ElectedByStandby", "Elect", note);
    }
}

/// Backups handle the other reasons when the Lease expires.
fn is_failure(reason: &FailoverReason) -> bool {
    matches!(
        reason,
        FailoverReason::TwoWitnesses { .. }
            | FailoverReason::ProcessGone { .. }
            | FailoverReason::IdentityChanged { .. }
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tokio::time::Instant;
    use understudy_election::Loss;
    use understudy_testkit::FakeApi;

    use super::*;
    use crate::model::scene::{Scene, hearing, name, status};
    use crate::supervisor::task::tests::{LEASE, assignment, cluster, lease};

    fn standby(annotations: &Value, spec: &Value) -> (FakeApi, Standby) {
        let api = FakeApi::default();
        api.put(LEASE, lease(1, 0));
        let mut standby = Standby::new(api.client(), assignment(&cluster(annotations, spec)), Peers::new().0);
        let scene = Scene::new();
        standby.cx.started = Instant::now() - scene.now;
        standby.observer.load(scene);
        (api, standby)
    }

    /// The primary has been silent for `failover.backupTimeout`, and both backups say so.
    fn lose_node(standby: &mut Standby) {
        standby.cx.started -= Duration::from_secs(2);
        standby.observer.handle_lost(&name(0), Loss::Silent, standby.cx.now());
        for ordinal in [1, 2] {
            let heard = hearing(Some(wire::Lost { since_ms: 2_000, reset: false }));
            let status = wire::Status { heard, ..status(ordinal, 1, wire::Role::Backup) };
            standby.observer.handle_status(&name(ordinal), status, true, standby.cx.now()).unwrap();
        }
    }

    async fn epoch_after_turn(api: &FakeApi, standby: &mut Standby) -> Value {
        standby.turn().await;
        standby.cx.started -= HEAD_START;
        api.get(LEASE).unwrap()["spec"]["leaseTransitions"].clone()
    }

    #[tokio::test]
    async fn a_lost_primary_is_replaced_after_the_head_start() {
        let (api, mut standby) = standby(&json!({}), &json!({}));
        assert_eq!(epoch_after_turn(&api, &mut standby).await, 1);
        lose_node(&mut standby);
        assert_eq!(epoch_after_turn(&api, &mut standby).await, 1);
        assert_eq!(epoch_after_turn(&api, &mut standby).await, 2);
        assert_eq!(standby.observer.holder(), Some(&name(2)));
    }

    #[tokio::test]
    async fn an_election_that_the_standby_has_not_seen_is_not_overwritten() {
        let (api, mut standby) = standby(&json!({}), &json!({}));
        standby.turn().await;
        lose_node(&mut standby);
        epoch_after_turn(&api, &mut standby).await;
        api.put(LEASE, lease(2, 1));
        epoch_after_turn(&api, &mut standby).await;
        assert_eq!(api.get(LEASE), Some(lease(2, 1)));
    }

    #[tokio::test]
    async fn special_cases_are_left_to_the_active_operator() {
        let table = [
            (json!({}), json!({}), false),
            (json!({}), json!({"failover": {"promotion": "Manual"}}), true),
            (json!({"understudy.dev/hibernation": "on"}), json!({}), true),
            (json!({"understudy.dev/force-primary": "orders-1"}), json!({}), true),
            (
                json!({"understudy.dev/fenced": "orders-1,orders-2", "understudy.dev/force-recovery": "1"}),
                json!({}),
                true,
            ),
        ];
        for (annotations, spec, sees_it_serve) in table {
            let (api, mut standby) = standby(&annotations, &spec);
            if sees_it_serve {
                standby.turn().await;
            }
            lose_node(&mut standby);
            for _ in 0..3 {
                assert_eq!(epoch_after_turn(&api, &mut standby).await, 1, "{annotations} {spec}");
            }
        }
    }
}
