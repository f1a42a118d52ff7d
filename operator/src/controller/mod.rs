//! The Kubernetes controller: reconciles a cluster, then passes the result to its supervisor, which writes the status.
//! It runs when the BrokerCluster or one of its objects changes, and periodically. There is no finalizer: the
//! BrokerCluster owns all objects except the volumes that are to be kept.
//!
//! A supervisor starts as soon as the spec has been valid once and certificates exist, even if other objects failed.
//! If the spec becomes invalid, the supervisor keeps the last valid one and follows the current annotations. Failures
//! reach the status as a [`Problem`](crate::model::assignment::Problem).

mod reports;
mod sidecars;
pub(crate) mod standby;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::future::Shared;
use futures::{FutureExt, StreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::runtime::reflector::Store;
use kube::{Client, Resource, ResourceExt};
use understudy_crds::{BrokerCluster, ClusterName, Timestamp};

use crate::clients::Clients;
use crate::config::Config;
use crate::model::assignment::{Assignment, ClusterKey};
use crate::model::stored::in_effect;
use crate::reconcile::build::VerifiedCredentials;
use crate::reconcile::failures::{Complaints, Failures, RESYNC_AFTER, ReconcileError};
use crate::reconcile::validate::{Defaults, go_on, validate};
use crate::reconcile::{Origin, Reconciled, addresses, ownership, reconcile_objects, triggers};
use crate::supervisor::Supervisors;
use crate::{group, status, topology};

/// Changes that arrive within this time are handled by one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The limit on concurrent reconciliations. Running all of them at startup would cost connections and memory, and they
/// would only wait for each other and for the API server. Failovers do not wait for a reconciliation.
const CONCURRENCY: u16 = 16;
/// A reconciliation that takes longer is abandoned, so that a stalled response cannot hold back later changes.
const DEADLINE: Duration = Duration::from_secs(60);
/// The supervisor of a deleted cluster stops within this time.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
const ADDRESSES_RETRY_AFTER: Duration = Duration::from_secs(10);

/// A cluster that this build cannot decode does not prevent the others from being listed.
type Stored = DeserializeGuard<BrokerCluster>;

struct Context {
    client: Client,
    defaults: Defaults,
    verified: VerifiedCredentials,
    supervisors: Supervisors,
    complaints: Complaints,
    deadline: Duration,
}

impl Context {
    fn new(client: Client, config: &Config, supervisors: Supervisors) -> Arc<Self> {
        let defaults =
            Defaults { broker_image: config.broker_image.clone(), operator_namespace: config.own_namespace.clone() };
        let (verified, complaints) = (VerifiedCredentials::default(), Complaints::default());
        Arc::new(Self { client, defaults, verified, supervisors, complaints, deadline: DEADLINE })
    }
}

/// Runs until `ending` completes, or a signal arrives. A second signal abandons the reconciliations in progress.
pub(crate) async fn run(
    Clients { retrying: client, direct }: Clients,
    config: &Config,
    ending: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let namespace = config.namespace.as_deref();
    let (supervisors, changed) = Supervisors::new(direct, namespace);
    let context = Context::new(client.clone(), config, supervisors);
    let controller = triggers::controller::<Stored>(&client, namespace, changed);
    let clusters = controller.store();
    let ending: Shared<_> = ending.shared();
    let reconciliations = controller
        .with_config(kube::runtime::controller::Config::default().debounce(DEBOUNCE).concurrency(CONCURRENCY))
        .graceful_shutdown_on(ending.clone())
        .shutdown_on_signal()
        .run(reconcile, retry, context.clone())
        .for_each(|result| async move {
            if let Err(error) = result {
                tracing::debug!(%error, "reconciliation or watch failed");
            }
        });
    let shared = context.clone();
    let assigned = move |key: &ClusterKey| shared.supervisors.assigned(key);
    let primaries = topology::Clusters::new(client.clone(), clusters.clone(), Box::new(assigned.clone()));
    let recipients = topology::Clusters::new(client.clone(), clusters.clone(), Box::new(assigned.clone()));
    let sets = group::LiveClusters::new(clusters.clone(), context.supervisors.nodes(), primaries);
    let shared = context.clone();
    let note_users: topology::Report = Box::new(move |key, warning| shared.supervisors.note_users(key, warning));
    tokio::select! {
        () = reconciliations => {}
        () = stopped_before_listing(ending, &clusters) => {}
        () = topology::run(client.clone(), config, clusters.clone(), assigned, note_users) => {}
        () = group::run(client, namespace, context.defaults.clone(), sets) => {}
        () = reports::run(&context, &clusters, &recipients) => {}
        () = sidecars::clean_up(&context.client, namespace, &clusters) => {}
        () = sweep(&context, &clusters) => {}
    }
}

/// A graceful shutdown stops the controller's watch, but still waits for its first list. The operator would keep the leader
/// Lease and supervise nothing. No reconciliation starts before that list, so none is abandoned.
async fn stopped_before_listing(ending: impl Future<Output = ()>, clusters: &Store<Stored>) {
    ending.await;
    if clusters.wait_until_ready().now_or_never().is_some() {
        std::future::pending::<()>().await;
    }
}

/// Stops the supervisors of deleted clusters, which are no longer reconciled, and passes the stored status to the other
/// supervisors.
async fn sweep(context: &Context, clusters: &Store<Stored>) {
    if clusters.wait_until_ready().await.is_err() {
        return;
    }
    let mut ticks = tokio::time::interval(SWEEP_EVERY);
    loop {
        ticks.tick().await;
        let existing: Vec<_> = clusters
            .state()
            .iter()
            .filter(|cluster| cluster.meta().deletion_timestamp.is_none())
            .map(|cluster| {
                ((cluster.namespace().unwrap_or_default(), cluster.name_any()), cluster.uid().unwrap_or_default())
            })
            .collect();
        context.supervisors.retain(&existing);
        clusters.state().iter().flat_map(|it| &it.0).for_each(|cluster| context.supervisors.note_stored(cluster));
        let uids = existing.iter().map(|(_, uid)| uid.as_str()).collect();
        context.verified.keep_only(&uids);
        context.complaints.keep_only(&uids);
    }
}

async fn reconcile(cluster: Arc<Stored>, context: Arc<Context>) -> Result<Action, Failures> {
    let result = match cluster.meta().deletion_timestamp {
        Some(_) => Ok(Action::await_change()), // Kubernetes deletes the objects that it owns
        None => reconcile_spec(&cluster, &context).await,
    };
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let Ok(valid_name) = ClusterName::parse(&name) else { return result };
    let updated = tokio::time::timeout(context.deadline, addresses::update(&context.client, &namespace, &valid_name));
    let error: String = match updated.await {
        Ok(Ok(())) => return result,
        Ok(Err(error)) => understudy_lease::api_error_text(&error),
        Err(elapsed) => elapsed.to_string(),
    };
    // Otherwise the cause is most likely the one that was just reported, and a retry is due.
    result.map(|_| {
        tracing::warn!(cluster = name, namespace, error, "failed to list the pods in the EndpointSlice; retrying");
        Action::requeue(ADDRESSES_RETRY_AFTER)
    })
}

async fn reconcile_spec(cluster: &Stored, context: &Context) -> Result<Action, Failures> {
    let timer = crate::metrics::RECONCILE_SECONDS.start_timer();
    let result = steps(cluster, context).await;
    timer.observe_duration();
    let outcome = match &result {
        Ok(_) => "ok",
        Err(failures) if failures.is_invalid() => "invalid",
        Err(_) => "failed",
    };
    crate::metrics::RECONCILES.with_label_values(&[outcome]).inc();
    match &result {
        Ok(_) => context.complaints.forget(cluster.meta().uid.as_deref().unwrap_or_default()),
        Err(failures) => report(cluster.meta(), context, failures).await,
    }
    result
}

async fn steps(cluster: &Stored, context: &Context) -> Result<Action, Failures> {
    let object = cluster.meta();
    let valid = match &cluster.0 {
        Ok(cluster) => validate(&in_effect(cluster), &context.defaults).map_err(ReconcileError::from),
        Err(error) => Err(ReconcileError::Unreadable(Box::new(error.clone()))),
    };
    let mut status = cluster.0.as_ref().ok().and_then(|cluster| status::own(object, cluster.status.clone()));
    let mut errors = Vec::new();
    let is_valid: bool = valid.is_ok();
    let target = match valid {
        Ok(target) => target,
        Err(invalid) => {
            let Some(last) = last_assigned(object, context) else { return Err(invalid.into()) };
            errors.push(invalid);
            status = status.or(last.status);
            let mut target = go_on(last.target, object);
            // A namespace that was removed loses its access although the rest of the spec is refused.
            if let Ok(BrokerCluster { spec, .. }) = &cluster.0 {
                target.cluster.tenants.clone_from(&spec.topology.tenants);
                target.cluster.sidecars.clone_from(&spec.sidecars);
            }
            target
        }
    };
    errors.extend(target.cluster.mistakes.iter().cloned().map(ReconcileError::from));
    let limits = || context.supervisors.scale_limits(&target.cluster);
    let has_epoch = status.as_ref().is_some_and(|status| status.epoch.is_some());
    let sets_min_in_sync: bool = cluster.0.as_ref().is_ok_and(|cluster| cluster.spec.min_in_sync.is_some());
    let group = ownership::controller(object).filter(|owner| owner.kind == "BrokerGroup");
    let cluster_version: Option<i64> = status.as_ref().and_then(|status| status.cluster_version);
    let origin = Origin { group, has_epoch, cluster_version, is_valid, sets_min_in_sync };
    let reconciled = reconcile_objects(&context.client, target.clone(), origin, &context.verified, limits);
    let reconciled = tokio::time::timeout(context.deadline, reconciled).await;
    match reconciled.unwrap_or(Err(ReconcileError::TimedOut(context.deadline))) {
        Ok(Reconciled { assignment, failed, again_after }) => {
            errors.extend(failed);
            let failures = Failures::of(errors, again_after);
            context.supervisors.assign(Assignment { problem: failures.problem(), status, ..assignment });
            match failures.is_empty() {
                true => Ok(Action::requeue(again_after)),
                false => Err(failures),
            }
        }
        Err(error) => {
            // A running supervisor must not send the settings of a refused spec to the brokers.
            let target = match (&error, last_assigned(object, context)) {
                (ReconcileError::StandbyHasData | ReconcileError::TooOld(_), Some(last)) => go_on(last.target, object),
                _ => target,
            };
            errors.push(error);
            let failures = Failures::of(errors, RESYNC_AFTER);
            if let Some(problem) = failures.problem() {
                context.supervisors.retarget(target, problem);
            }
            Err(failures)
        }
    }
}

/// The current assignment of the cluster's supervisor, if the cluster has one.
fn last_assigned(object: &ObjectMeta, context: &Context) -> Option<Assignment> {
    let key = (object.namespace.clone()?, object.name.clone()?);
    context.supervisors.assigned(&key).filter(|last| Some(&last.target.cluster.uid) == object.uid.as_ref())
}

/// Logs the failures when they change. Also writes them to the status, unless the cluster has a supervisor to do that.
async fn report(cluster: &ObjectMeta, context: &Context, failures: &Failures) {
    let (namespace, name) = (cluster.namespace.clone().unwrap_or_default(), cluster.name.clone().unwrap_or_default());
    if context.complaints.note(cluster.uid.as_deref().unwrap_or_default(), failures, Instant::now()) {
        tracing::warn!(cluster = name, namespace, error = %failures, "failed to reconcile the cluster; retrying");
    }
    let Some(problem) = failures.problem().filter(|_| last_assigned(cluster, context).is_none()) else { return };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let at = Timestamp::from_unix_ms(i64::try_from(now.as_millis()).unwrap_or(0));
    match status::write_problem(&context.client, cluster, &problem, &at).await {
        Ok(false) => {}
        Ok(true) => context.supervisors.announce(cluster, &problem),
        Err(error) => {
            let error = understudy_lease::api_error_text(&error);
            tracing::warn!(cluster = name, namespace, error, "failed to update the cluster's status");
        }
    }
}

#[allow(clippy::needless_pass_by_value, reason = "the signature is kube's")]
fn retry(cluster: Arc<Stored>, failures: &Failures, context: Arc<Context>) -> Action {
    let lasted = context.complaints.lasted(cluster.meta().uid.as_deref().unwrap_or_default(), Instant::now());
    Action::requeue(failures.pause(lasted))
}

#[cfg(test)]
mod defaults_tests;
#[cfg(test)]
mod scaling_tests;
#[cfg(test)]
mod tests;
