//! The reconciliation: dereference, validate, build, apply, then hand over to the cluster's failover task, which writes the
//! status. Runs when the BrokerCluster or one of its objects changes, and from time to time. No finalizer: everything is
//! owned by the BrokerCluster and goes with it, except volumes, which stay.
//!
//! The task does not wait for all of it to succeed: it elects, and hears what people order, as soon as the spec has been valid once and
//! there are certificates to speak to brokers with. A spec that is not valid any more leaves the cluster with the last one that was, under
//! the orders of today. What failed goes along as a [`Problem`](crate::status::Problem), for the status.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::StreamExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::controller::Action;
use kube::runtime::reflector::Store;
use kube::{Client, Resource, ResourceExt};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use understudy_crds::{BrokerCluster, Timestamp};

use crate::apply::{Applied, ApplyError, apply, check_stateful_set, leave_alone};
use crate::build::{VerifiedCredentials, build};
use crate::config::Config;
use crate::dereference::{Observed, dereference};
use crate::earlier::leave_behind;
use crate::failover::{Assignment, Failovers, GivenDefinitions, replicas_for_now, room_for};
use crate::failures::{Complaints, Failures, GIVEN_AFTER, RESYNC_AFTER, ReconcileError};
use crate::status;
use crate::triggers;
use crate::validate::{Defaults, Target, go_on, validate};

/// While pods are missing the reason is looked up again this often.
const PODS_MISSING_AFTER: Duration = Duration::from_secs(10);
/// Pods that must stay for a moment may go soon: the fast path tells when, and this is for where it has failed to.
const HELD_AFTER: Duration = Duration::from_secs(30);
/// Changes of objects that come together are reconciled together.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// Reconciliations at once. All of them together, after a start, would only wait for one another and for the API server, each with
/// connections and memory of its own; fast failovers wait for none.
const CONCURRENCY: u16 = 16;
/// Tasks of clusters that no longer exist end within this time.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// One that this build cannot decode hides no other.
type Stored = DeserializeGuard<BrokerCluster>;

struct Context {
    client: Client,
    defaults: Defaults,
    verified: VerifiedCredentials,
    failovers: Failovers,
    complaints: Complaints,
}

/// Runs until the process is told to end.
pub(crate) async fn run(client: Client, config: &Config) {
    let namespace = config.namespace.as_deref();
    let (failovers, changed) = Failovers::new(client.clone(), namespace);
    let context = Arc::new(Context {
        client: client.clone(),
        defaults: Defaults {
            broker_image: config.broker_image.clone(),
            operator_namespace: config.own_namespace.clone(),
        },
        verified: VerifiedCredentials::default(),
        failovers,
        complaints: Complaints::default(),
    });
    let controller = triggers::controller::<Stored>(&client, namespace, changed);
    let clusters = controller.store();
    let reconciliations = controller
        .with_config(kube::runtime::controller::Config::default().debounce(DEBOUNCE).concurrency(CONCURRENCY))
        .shutdown_on_signal()
        .run(reconcile, retry, context.clone())
        .for_each(|result| async move {
            if let Err(error) = result {
                tracing::debug!(%error, "reconciliation");
            }
        });
    tokio::select! {
        () = reconciliations => {}
        () = sweep(&context, &clusters) => {}
    }
}

/// Deleted clusters are not reconciled any more, so their tasks are ended here.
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
        context.failovers.retain(&existing);
        let uids = existing.iter().map(|(_, uid)| uid.as_str()).collect();
        context.verified.keep_only(&uids);
        context.complaints.keep_only(&uids);
    }
}

async fn reconcile(cluster: Arc<Stored>, context: Arc<Context>) -> Result<Action, Failures> {
    if cluster.meta().deletion_timestamp.is_some() {
        return Ok(Action::await_change()); // its objects go with it
    }
    let timer = crate::metrics::RECONCILE_SECONDS.start_timer();
    let result = steps(&cluster, &context).await;
    timer.observe_duration();
    let outcome = match &result {
        Ok(_) => "ok",
        Err(failures) if failures.is_invalid() => "invalid",
        Err(_) => "failed",
    };
    crate::metrics::RECONCILES.with_label_values(&[outcome]).inc();
    match &result {
        Ok(_) => context.complaints.forget(cluster.meta().uid.as_deref().unwrap_or_default()),
        Err(failures) => report(cluster.meta(), &context, failures).await,
    }
    result
}

async fn steps(cluster: &Stored, context: &Context) -> Result<Action, Failures> {
    let object = cluster.meta();
    let valid = match &cluster.0 {
        Ok(cluster) => validate(cluster, &context.defaults).map_err(ReconcileError::from),
        Err(error) => Err(ReconcileError::Unreadable(Box::new(error.clone()))),
    };
    let mut status = cluster.0.as_ref().ok().and_then(|cluster| status::own(object, cluster.status.clone()));
    let mut errors = Vec::new();
    let target = match valid {
        Ok(target) => target,
        Err(invalid) => {
            let Some(last) = last_assigned(object, context) else { return Err(invalid.into()) };
            errors.push(invalid);
            status = status.or(last.status);
            go_on(last.target, object)
        }
    };
    errors.extend(target.cluster.mistakes.iter().cloned().map(ReconcileError::from));
    match make(target.clone(), context).await {
        Ok(Made { target, applied, failed, again_after }) => {
            errors.extend(failed);
            let failures = Failures::of(errors, again_after);
            context.failovers.assign(Assignment { target, applied, problem: failures.problem(), status });
            match failures.is_empty() {
                true => Ok(Action::requeue(again_after)),
                false => Err(failures),
            }
        }
        Err(error) => {
            errors.push(error);
            let failures = Failures::of(errors, RESYNC_AFTER);
            if let Some(problem) = failures.problem() {
                context.failovers.retarget(target, problem);
            }
            Err(failures)
        }
    }
}

/// What the cluster's task goes by, if it has one.
fn last_assigned(object: &ObjectMeta, context: &Context) -> Option<Assignment> {
    let key = (object.namespace.clone()?, object.name.clone()?);
    context.failovers.assigned(&key).filter(|last| Some(&last.target.cluster.uid) == object.uid.as_ref())
}

/// What a reconciliation has come to, complete or not.
struct Made {
    target: Target,
    applied: Applied,
    failed: Vec<ReconcileError>,
    again_after: Duration,
}

/// # Errors
/// If a task could not do its work with what is known, or the pods of this name are not known to be this cluster's.
async fn make(mut target: Target, context: &Context) -> Result<Made, ReconcileError> {
    let mut observed = dereference(&context.client, &target.cluster).await?;
    let is_new = observed.stateful_set.is_none();
    match &observed.stateful_set {
        Some(set) => check_stateful_set(&target.cluster, set)?,
        None if target.cluster.orders.paused => {}
        None => leave_behind(&context.client, &target.cluster).await?,
    }
    target.definitions = observed.definitions.as_deref().map(given_definitions);
    let wanted = target.pods;
    target.pods = pods_for_now(&target, &observed, &context.failovers);
    let mut built = build(&target, &observed, &context.verified, OffsetDateTime::now_utc())?;
    let mut errors: Vec<ReconcileError> = observed.missing.drain(..).map(ReconcileError::from).collect();
    errors.extend(built.failures.drain(..).map(ReconcileError::from));
    let (mut applied, mut failed) = match target.cluster.orders.paused {
        true => (leave_alone(built, observed.stateful_set), Vec::new()),
        false => apply(&context.client, &target.cluster, built, observed.stateful_set).await,
    };
    // An earlier cluster's object, perhaps, and this one is known from a cache that is behind.
    if let Some(taken) = failed.iter().position(|error| is_new && matches!(error, ApplyError::Taken { .. })) {
        return Err(failed.swap_remove(taken).into());
    }
    errors.extend(failed.into_iter().map(ReconcileError::from));
    let is_held = target.pods > wanted;
    let volumes_wait = applied.workload.growth_refused.is_some() || applied.workload.resizing.is_some();
    let uses_given = target.cluster.users_secret.is_some() || target.cluster.definitions.is_some() || volumes_wait;
    let missing = applied.workload.pods < i32::from(target.pods);
    applied.workload.pods_refused = observed.pods_refused.filter(|_| missing);
    let again_after = match (missing, uses_given) {
        _ if is_held => HELD_AFTER,
        (true, _) => PODS_MISSING_AFTER,
        (false, true) => GIVEN_AFTER,
        (false, false) => RESYNC_AFTER,
    };
    Ok(Made { target, applied, failed: errors, again_after })
}

/// As many as the spec says, or more while those that it does not have are needed (see `failover::hold`).
fn pods_for_now(target: &Target, observed: &Observed, failovers: &Failovers) -> u8 {
    let cluster = &target.cluster;
    let existing = match &observed.stateful_set {
        Some(set) => set.spec.as_ref().and_then(|spec| u8::try_from(spec.replicas?).ok()).unwrap_or(0),
        // It is being replaced, and the next one would delete what it has no room for.
        None => room_for(observed.pods.iter().filter_map(|pod| pod.metadata.name.as_deref())),
    };
    let key = (cluster.namespace.clone(), cluster.name.to_string());
    if cluster.orders.hibernated {
        // The brokers are told first (see `failover::hibernation`).
        let may_stop = observed.pods.is_empty() || failovers.may_stop(&key, &cluster.uid);
        return if may_stop { target.pods } else { existing };
    }
    replicas_for_now(target.pods, existing, failovers.pods_to_keep(&key, &cluster.uid))
}

fn given_definitions(text: &str) -> GivenDefinitions {
    let hash = Sha256::digest(text.as_bytes()).iter().take(16).map(|byte| format!("{byte:02x}")).collect();
    GivenDefinitions { text: text.into(), hash }
}

/// Says what is wrong, in the log once, and in the status: the cluster's task does, if it has one.
async fn report(cluster: &ObjectMeta, context: &Context, failures: &Failures) {
    let (namespace, name) = (cluster.namespace.clone().unwrap_or_default(), cluster.name.clone().unwrap_or_default());
    if context.complaints.note(cluster.uid.as_deref().unwrap_or_default(), failures, Instant::now()) {
        tracing::warn!(cluster = name, namespace, error = %failures, "not reconciled");
    }
    let Some(problem) = failures.problem().filter(|_| last_assigned(cluster, context).is_none()) else { return };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let at = Timestamp::from_unix_ms(i64::try_from(now.as_millis()).unwrap_or(0));
    match status::write_problem(&context.client, cluster, &problem, &at).await {
        Ok(false) => {}
        Ok(true) => context.failovers.announce(cluster, &problem),
        Err(error) => tracing::warn!(cluster = name, namespace, %error, "status"),
    }
}

#[allow(clippy::needless_pass_by_value, reason = "the signature is kube's")]
fn retry(cluster: Arc<Stored>, failures: &Failures, context: Arc<Context>) -> Action {
    let lasted = context.complaints.lasted(cluster.meta().uid.as_deref().unwrap_or_default(), Instant::now());
    Action::requeue(failures.pause(lasted))
}

#[cfg(test)]
#[path = "controller_tests.rs"]
mod tests;
