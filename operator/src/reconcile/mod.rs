//! Creates and updates a cluster's Kubernetes objects: [`validate`] the spec, [`dereference`] what it refers to,
//! [`build`] the objects and [`apply`] them. Reconciliation never contacts a broker.

pub(crate) mod addresses;
pub mod apply;
mod backups;
pub mod build;
pub mod claim_metadata;
pub(crate) mod covers;
pub(crate) mod defaults;
pub mod dereference;
mod earlier;
mod earlier_pods;
pub(crate) mod failures;
mod gateways;
mod grow;
mod in_sync;
mod ingress;
pub(crate) mod ownership;
mod recreate;
mod restore;
mod retention;
pub(crate) mod shared;
pub(crate) mod sidecars;
mod standby;
pub(crate) mod triggers;
mod upgrade;
pub mod validate;
mod volumes;

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Api, Client, ResourceExt};
use sha2::{Digest, Sha256};
use time::OffsetDateTime;
use understudy_crds::ValidatedCluster;

use self::apply::{ApplyError, apply, check_stateful_set, leave_alone};
use self::build::{Mode, VerifiedCredentials, build};
use self::dereference::{DereferenceError, Observed, dereference};
use self::earlier::leave_behind;
use self::failures::{GIVEN_AFTER, RESYNC_AFTER, ReconcileError};
use self::volumes::Claims;
use crate::model::assignment::{Assignment, Claim, GivenDefinitions, Target, Volumes, Warnings};
use crate::model::backups::Backups;
use crate::model::names::Names;
use crate::model::scale_down::{ScaleLimits, replicas_for_now, room_for};

/// Requeue interval while pods are missing, to refresh the reason.
const PODS_MISSING_AFTER: Duration = Duration::from_secs(10);
/// Requeue interval while a claim or the default `minInSync` waits for the in-sync set, which is not watched here.
const IN_SYNC_AFTER: Duration = Duration::from_secs(10);
/// Requeue interval after a claim was marked as restored.
const RESTORED_AFTER: Duration = Duration::from_secs(1);
/// Requeue interval while a scale-down waits, in case the supervisor's notification is lost.
const HELD_AFTER: Duration = Duration::from_secs(30);

/// What the BrokerCluster says beyond its [`Target`].
#[derive(Clone, Copy)]
pub(crate) struct Origin<'a> {
    /// The BrokerGroup that has created it.
    pub(crate) group: Option<&'a OwnerReference>,
    /// Its own status has an epoch.
    pub(crate) has_epoch: bool,
    /// As the status shows it.
    pub(crate) cluster_version: Option<i64>,
    /// Its spec is valid. Otherwise the target is the last valid one.
    pub(crate) is_valid: bool,
    pub(crate) sets_min_in_sync: bool,
}

/// The result of a complete or partial reconciliation.
pub(crate) struct Reconciled {
    /// Without its problem and status.
    pub(crate) assignment: Assignment,
    pub(crate) failed: Vec<ReconcileError>,
    pub(crate) again_after: Duration,
}

/// Brings the cluster's objects to `target`. Calls `limits` after reading the live objects, so that its answer is fresh.
///
/// # Errors
/// If too little is known to supervise the cluster, the pods of this name may belong to another cluster, or
/// `spec.replicaOf` is set on a cluster that has its own data.
pub(crate) async fn reconcile_objects(
    client: &Client,
    mut target: Target,
    origin: Origin<'_>,
    verified: &VerifiedCredentials,
    limits: impl FnOnce() -> ScaleLimits,
) -> Result<Reconciled, ReconcileError> {
    let mut observed = dereference(client, &target.cluster).await?;
    observed.has_epoch = origin.has_epoch;
    let is_new = observed.stateful_set.is_none();
    match &observed.stateful_set {
        Some(set) => check_stateful_set(&target.cluster, set)?,
        None if target.cluster.orders.paused => {}
        None => {
            leave_behind(client, &target.cluster).await?;
            retention::check_earlier(&target.cluster, &observed.claims)?;
        }
    }
    if standby::has_own_data(&target.cluster, &observed) {
        return Err(ReconcileError::StandbyHasData);
    }
    // Without pods there is no older build, so the first election raises the version.
    let has_pods = observed.stateful_set.as_ref().and_then(|set| set.status.as_ref()).is_some_and(|it| it.replicas > 0);
    upgrade::check(client, &target.cluster, origin.cluster_version.filter(|_| has_pods)).await?;
    target.definitions = observed.definitions.as_deref().map(given_definitions);
    let lineage = build::lineage::read(&target.cluster, &observed);
    defaults::offer_tls(&mut target.cluster, lineage.defaults);
    defaults::protect_metrics(&mut target.cluster, &observed, lineage.defaults);
    let wanted = target.pods;
    target.pods = pods_for_now(&target, &observed, limits());
    // The supervisor keeps the spec's value, so the cluster is not ready before the brokers have it.
    let mut for_now: Target = target.clone();
    if !origin.sets_min_in_sync {
        for_now.cluster.min_in_sync = in_sync::default_minimum(client, &target.cluster).await?;
    }
    let network_warning = Box::pin(ingress::restrict(client, &mut for_now.cluster, lineage.defaults)).await?;
    let now = OffsetDateTime::now_utc();
    let mut built = build(&for_now, &observed, verified, now)?;
    if let Some(group) = origin.group {
        build::group::share_user_secret(&mut built.objects, &target.cluster, group);
    }
    if target.cluster.replace_volumes {
        Claims::of(&target.cluster, &observed.claims).skip_expansion(&mut built);
    }
    let is_rotating: bool = build::ca_rotation::is_under_way(&built.objects);
    let mut errors: Vec<ReconcileError> = observed.missing.drain(..).map(ReconcileError::from).collect();
    errors.extend(observed.gateways.missing.take().map(ReconcileError::from));
    errors.extend(observed.backups.missing.take().map(ReconcileError::from));
    errors.extend(observed.restore.missing.take().map(ReconcileError::from));
    let marks_claim =
        built.objects.iter().any(|it| it.mode == Mode::Patch && it.resource.kind == "PersistentVolumeClaim");
    let restoring = built.restoring.take();
    errors.extend(built.failures.drain(..).map(ReconcileError::from));
    // A spec that cannot be applied may say `Retain`.
    let claims = if origin.is_valid { &observed.claims[..] } else { &[] };
    let retained =
        retention::update(client, &target.cluster, origin.group, observed.stateful_set.as_ref(), claims).await;
    let awaits_set: bool = matches!(retained, Ok(true)) || for_now.cluster.min_in_sync < target.cluster.min_in_sync;
    errors.extend(retained.err().map(ReconcileError::from));
    let (mut applied, mut failed) = match target.cluster.orders.paused {
        true => (leave_alone(built, observed.stateful_set.clone()), Vec::new()),
        false => apply(client, &target.cluster, built, observed.stateful_set.clone()).await,
    };
    // The object may belong to another cluster of this name, if this one was read from a stale cache.
    if let Some(taken) = failed.iter().position(|error| is_new && matches!(error, ApplyError::Taken { .. })) {
        return Err(failed.swap_remove(taken).into());
    }
    errors.extend(failed.into_iter().map(ReconcileError::from));
    errors.extend(claim_metadata::update(client, &target.cluster, &observed.claims).await.map(ReconcileError::from));
    errors.extend(earlier_pods::record(client, &target.cluster, &observed).await.map(ReconcileError::from));
    // Nothing irreversible is directed while the spec is invalid.
    let promote = target.cluster.replica_of.as_ref().and_then(|it| it.promote).filter(|_| origin.is_valid);
    let may_replace: bool = target.cluster.replace_volumes && origin.is_valid;
    let account_created =
        account_created(client, &target.cluster).await.map_err(|it| errors.push(it.into())).unwrap_or_default();
    let volumes = Box::pin(compare_volumes(client, &target.cluster, &observed, may_replace, &mut errors)).await;
    let sidecars = Box::pin(sidecars::publish(client, &target.cluster, &observed)).await.err();
    let warnings = Warnings { sidecars, defaults: lineage.warning(), network: network_warning, users: None };
    applied.workload.lineage = lineage;
    let requested = applied.workload.volume_size.take();
    applied.workload.volume_size =
        requested.and_then(|it| Claims::of(&target.cluster, &observed.claims).reached_size(it));
    let is_held = target.pods > wanted;
    let volumes_wait = applied.workload.growth_refused.is_some() || applied.workload.resizing.is_some();
    let uses_given = polls_user_secret(&target.cluster)
        || target.cluster.definitions.is_some()
        || volumes_wait
        || is_rotating
        || warnings.sidecars.is_some()
        // A set is not told when its group lists other namespaces.
        || (warnings.network.is_some() && target.cluster.group.is_some())
        || polls_sidecar_ca(&target.cluster);
    let missing = applied.workload.pods < i32::from(target.pods);
    let service = observed.failover_service.and_then(|service| service.spec);
    applied.workload.ip_families = service.and_then(|spec| spec.ip_families).unwrap_or_default();
    applied.workload.claims = observed.claims.iter().map(|claim| (claim.name_any(), Claim::of(claim))).collect();
    applied.workload.pods_refused = observed.pods_refused.filter(|_| missing);
    applied.workload.backup = observed.backups.cron_job.as_ref().map(Backups::of);
    let is_restoring = restoring.is_some();
    applied.workload.restoring = restoring;
    let again_after = match (missing, uses_given) {
        _ if is_held => HELD_AFTER,
        _ if marks_claim && errors.is_empty() && !target.cluster.orders.paused => RESTORED_AFTER,
        _ if is_restoring || !observed.unscheduled.is_empty() => PODS_MISSING_AFTER,
        _ if awaits_set => IN_SYNC_AFTER,
        (true, _) => PODS_MISSING_AFTER,
        (false, true) => GIVEN_AFTER,
        (false, false) => RESYNC_AFTER,
    };
    let again_after = again_after.min(until_gateway_window(&target.cluster, now.unix_timestamp()));
    let assignment = Assignment { promote, volumes, account_created, warnings, ..Assignment::new(target, applied) };
    Ok(Reconciled { assignment, failed: errors, again_after })
}

/// When the brokers' ServiceAccount was created, in seconds since 1970.
async fn account_created(client: &Client, cluster: &ValidatedCluster) -> Result<Option<i64>, DereferenceError> {
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), &cluster.namespace);
    let account = accounts.get_opt(&Names::of(&cluster.name).broker_account()).await;
    let account =
        account.map_err(|source| DereferenceError::Read { what: "the ServiceAccount", source: source.into() })?;
    Ok(account.and_then(|it| it.creation_timestamp()).map(|at| at.0.as_second()))
}

/// Also replaces the claims that never had a volume. Call it after [`apply`], which may have recreated the StatefulSet.
async fn compare_volumes(
    client: &Client,
    cluster: &ValidatedCluster,
    observed: &Observed,
    may_replace: bool,
    errors: &mut Vec<ReconcileError>,
) -> Volumes {
    let claims = Claims::of(cluster, &observed.claims);
    let volumes = claims.compare(observed.stateful_set.as_ref(), may_replace);
    if volumes.mismatches.is_empty() {
        return volumes;
    }
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &cluster.namespace);
    let set = sets.get_opt(&Names::of(&cluster.name).stateful_set()).await.unwrap_or_else(|source| {
        errors.push(DereferenceError::Read { what: "the StatefulSet", source: source.into() }.into());
        None
    });
    let volumes = claims.compare(set.as_ref(), may_replace);
    errors.extend(claims.replace_unbound(client, &volumes).await.err().map(ReconcileError::from));
    volumes
}

/// Only the operator's own certificates are watched.
fn polls_sidecar_ca(cluster: &ValidatedCluster) -> bool {
    let is_given: bool = cluster.clients.tls.iter().any(|tls| tls.secret_name.is_some() || tls.issuer.is_some());
    is_given && cluster.sidecars.is_some()
}

/// No event announces the start of an update window, at which the gateways' Deployment must be resumed.
fn until_gateway_window(cluster: &ValidatedCluster, unix_now: i64) -> Duration {
    let opens_at = cluster.gateway.as_ref().and(cluster.update_windows.closed_until(unix_now));
    opens_at.map_or(Duration::MAX, |at| Duration::from_secs(at.abs_diff(unix_now)))
}

/// A group reads its first set's Secret once for all sets, and annotates them when it changes.
fn polls_user_secret(cluster: &ValidatedCluster) -> bool {
    let of_group = cluster.group.as_ref().map(|group| Names::of(&group.catalog).user_secret());
    cluster.users_secret.is_some() && cluster.users_secret != of_group
}

/// The spec's number of pods, or more while a scale-down or a hibernation has to wait.
fn pods_for_now(target: &Target, observed: &Observed, limits: ScaleLimits) -> u8 {
    let cluster = &target.cluster;
    let existing = match &observed.stateful_set {
        Some(set) => set.spec.as_ref().and_then(|spec| u8::try_from(spec.replicas?).ok()).unwrap_or(0),
        // The StatefulSet is being recreated. A smaller one would delete the remaining pods.
        None => room_for(observed.pods.iter().filter_map(|pod| pod.metadata.name.as_deref())),
    };
    if retention::has_deleted_claim(cluster, &observed.claims) {
        // The pods that would stop may hold the last lasting copy.
        return existing.max(target.pods);
    }
    if cluster.orders.hibernated {
        // The supervisor notifies the brokers first.
        let may_stop = observed.pods.is_empty() || limits.may_stop;
        return if may_stop { target.pods } else { existing };
    }
    if cluster.replica_of.is_some() {
        // The cluster has no in-sync set, so other pods exist only if `replicaOf` was removed by mistake, and have no data.
        return target.pods;
    }
    replicas_for_now(target.pods, existing, limits.pods_to_keep)
}

fn given_definitions(text: &str) -> GivenDefinitions {
    let hash = Sha256::digest(text.as_bytes()).iter().take(16).map(|byte| format!("{byte:02x}")).collect();
    GivenDefinitions { text: text.into(), hash }
}
