//! Elections: asks [`decide`] what to do with the observed state, and writes the result to the Lease.
//!
//! Only the compare-and-swap on the Lease makes a replica primary. Two operators can therefore run at once: the API
//! server rejects one of their updates.

pub(crate) mod adoption;
mod cause;
pub(crate) mod changes;
mod history;

use std::time::Duration;

use futures::stream::BoxStream;
use understudy_crds::{Durability, Promotion};
use understudy_election::{Decision, FailoverReason, Force, Spec, Stored, Timings, View, decide};
use understudy_lease::{KubernetesLease, LeaseError, LeaseStore, SwapError};
use understudy_proto::{self as wire, wire_identity};
use understudy_record::ReplicaName;

use self::changes::{ExpectedChange, PrimaryChanges};
use super::context::Context;
use super::job::API_TIMEOUT;
use super::observe::Observer;
use super::observe::peer::Command;
use super::observe::peers::Peers;
use crate::model::names::{Names, labels, owner};
use crate::status;

/// Delay after a failed Lease write, to spare an overloaded API server.
const WRITE_RETRY_AFTER: Duration = Duration::from_millis(200);
/// The `FailoverReason::kind` of a forced election.
const FORCED: &str = "Forced";

/// How annotations and hibernation affect an election.
pub(crate) struct Overrides {
    /// The replica to elect even if it is not in sync.
    pub(crate) forced: Option<ReplicaName>,
    /// The replica that an administrator has chosen, for manual promotion.
    pub(crate) named: Option<ReplicaName>,
    /// The only replica to elect, although promotion is automatic.
    pub(crate) awaited: Option<ReplicaName>,
    /// Treat all replicas as fenced.
    pub(crate) suspended: bool,
    /// Ignore the force-recovery annotation.
    pub(crate) recovery_suspended: bool,
}

pub(crate) struct Outcome {
    /// When to decide again if nothing changes.
    pub(crate) wakes_at: Option<Duration>,
    /// The Lease as just written or re-read. The caller must observe it before running other components.
    pub(crate) lease: Option<Result<Stored, LeaseError>>,
}

pub(crate) struct Election {
    store: KubernetesLease,
    decision: Option<Decision>,
    retry_at: Duration,
    /// The message of the last event about a blocked election, to publish it only once.
    blocked: Option<String>,
}

impl Election {
    pub(crate) fn new(cx: &Context) -> Self {
        let cluster = cx.cluster();
        let name = Names::of(&cluster.name).lease();
        let store = KubernetesLease::new(cx.client.clone(), &cluster.namespace, &name, API_TIMEOUT)
            .with_create_metadata(labels(&cluster.name), Some(owner(cluster)));
        Self { store, decision: None, retry_at: Duration::ZERO, blocked: None }
    }

    pub(crate) fn watch_lease(&self) -> BoxStream<'static, Result<Stored, LeaseError>> {
        self.store.watch()
    }

    pub(crate) fn decision(&self) -> Option<&Decision> {
        self.decision.as_ref()
    }

    pub(crate) async fn step(
        &mut self,
        cx: &Context,
        observer: &Observer,
        peers: &Peers,
        changes: &mut PrimaryChanges,
        overrides: Overrides,
        known_epoch: u64,
    ) -> Outcome {
        let now = cx.now();
        let awaits_restart: bool = overrides.awaited.is_some() && cx.cluster().promotion == Promotion::Automatic;
        let decision = decide(now, &view(cx, observer, overrides, known_epoch, now));
        // Deadlines move with every message, so only a different reason is worth logging.
        let changed = match (&self.decision, &decision) {
            (Some(Decision::Wait { reason: before, .. }), Decision::Wait { reason, .. }) => before != reason,
            _ => true,
        };
        self.decision = Some(decision.clone());
        changes.note_contact(now, observer);
        let wait = |wakes_at| Outcome { wakes_at, lease: None };
        let written = |stored| Outcome { wakes_at: Some(cx.now()), lease: Some(Ok(stored)) };
        match decision {
            Decision::Wait { reason, until } => {
                if changed {
                    tracing::info!(cluster = %cx.cluster().name, %reason, "not starting an election");
                }
                self.blocked = None;
                wait(until)
            }
            Decision::Blocked { .. } if awaits_restart => wait(None),
            Decision::Blocked { reason } => {
                let text = status::blocked_text(&reason, known_epoch);
                if self.blocked.as_ref() != Some(&text) {
                    cx.events.warning(reason.kind(), "Elect", text.clone());
                    self.blocked = Some(text);
                }
                wait(None)
            }
            _ if now < self.retry_at => wait(Some(self.retry_at)),
            Decision::Elect { expected, lease, candidate, reason } => {
                let (kind, why) = (reason.kind(), reason.to_string());
                let change = ExpectedChange { epoch: lease.epoch(), reason: kind, why: why.clone() };
                let displaced = changes.begin_election(now, change);
                let version = match self.store.swap(&expected, &lease).await {
                    Ok(version) => version,
                    Err(error) => {
                        if error == SwapError::Conflict {
                            changes.abandon_election(displaced);
                        }
                        return self.handle_write_error(cx, &error, &reason).await;
                    }
                };
                let took = cx.now() - now;
                crate::metrics::ELECTIONS.with_label_values(&["applied"]).inc();
                crate::metrics::ELECTION_SECONDS.observe(took.as_secs_f64());
                let request = wire::PromoteRequest { epoch: lease.epoch().0, primary: Some(wire_identity(&candidate)) };
                peers.send(&candidate.name, Command::Promote(request));
                tracing::info!(cluster = %cx.cluster().name, primary = %candidate, epoch = %lease.epoch(), kind, why,
                    took_ms = took.as_millis(), "elected a primary");
                if kind == FORCED {
                    cx.events.warning("PrimaryForced", "Elect", why);
                }
                written(Stored::Held(lease, version))
            }
            Decision::Create { candidate, reason } => match self.store.create().await {
                Ok(version) => {
                    tracing::info!(cluster = %cx.cluster().name, %candidate, why = %reason,
                        "created a blank Lease for an election");
                    written(Stored::Blank(version))
                }
                Err(error) => self.handle_write_error(cx, &error, &reason).await,
            },
        }
    }

    async fn handle_write_error(&mut self, cx: &Context, error: &SwapError, reason: &FailoverReason) -> Outcome {
        let outcome = match error {
            SwapError::Conflict => "conflict",
            SwapError::Unknown { .. } => "unknown",
            SwapError::Refused { .. } => "refused",
        };
        crate::metrics::ELECTIONS.with_label_values(&[outcome]).inc();
        let kind = reason.kind();
        tracing::warn!(cluster = %cx.cluster().name, %error, kind, why = %reason,
            "failed to write the election to the Lease");
        self.retry_at = cx.now() + WRITE_RETRY_AFTER;
        let lease = if *error == SwapError::Conflict { Some(self.store.read().await) } else { None };
        Outcome { wakes_at: Some(self.retry_at), lease }
    }
}

pub(super) fn view(cx: &Context, observer: &Observer, overrides: Overrides, known_epoch: u64, now: Duration) -> View {
    let cluster = cx.cluster();
    let spec = Spec {
        replicas: cx.replicas().collect(),
        processes_in_set: cluster.durability == Durability::Replicated,
        preferred: cluster.preferred_primary.as_deref().map(ReplicaName::new),
        forced: match overrides.forced {
            Some(name) => Force::Named(name),
            None if cluster.forced_recovery == Some(known_epoch) && !overrides.recovery_suspended => Force::Highest,
            None => Force::No,
        },
        promotion: match cluster.promotion {
            Promotion::Automatic if overrides.awaited.is_some() => {
                understudy_election::Promotion::Manual { to: overrides.awaited }
            }
            Promotion::Automatic => understudy_election::Promotion::Automatic,
            Promotion::Manual => understudy_election::Promotion::Manual { to: overrides.named },
        },
        fenced: cx.fenced().collect(),
    };
    let timings = Timings {
        lease_duration: cluster.failover.lease_duration,
        backup_timeout: cluster.failover.backup_timeout,
        stall_timeout: cluster.failover.stall_timeout,
    };
    let mut view = observer.state().view(now, observer.register().clone(), spec, timings);
    if overrides.suspended {
        view.spec.fenced.extend(view.replicas.keys().cloned());
    }
    view
}
