//! Reads, builds and applies the objects that the sets of a BrokerGroup share.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, ListParams};
use kube::{Client, Resource, ResourceExt};
use time::OffsetDateTime;
use understudy_crds::{BrokerCluster, ClusterName, ValidatedCluster};

use super::apply::apply_object;
use super::build::credentials::Login;
use super::build::{Prepared, group, lineage, uses_broker_tls};
use super::defaults::GroupHistory;
use super::dereference::{DereferenceError, Observed, Platform, platform};
use super::failures::{Failures, RESYNC_AFTER, ReconcileError};
use super::gateways::{self, summarize};
use super::{backups, defaults, ingress, sidecars};
use crate::model::assignment::{Gateways, Problem, Target, Warning};
use crate::model::backups::Backups;
use crate::model::lineage::Lineage;
use crate::model::names::{GROUP_LABEL, Names, client_tls_secret};

/// The state of the shared objects after they were applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shared {
    /// The Secrets that the sets mount exist.
    pub(crate) has_certificates: bool,
    /// Resource version of the first set's user Secret, once it exists.
    pub(crate) user_version: Option<String>,
    /// Whether each joining cluster has the first set's initial user. Clusters without a user Secret are omitted.
    pub(crate) has_same_user: BTreeMap<String, bool>,
    pub(crate) gateways: Option<Gateways>,
    pub(crate) backup: Option<Backups>,
    pub(crate) problem: Option<Problem>,
    pub(crate) sidecar_problem: Option<String>,
    /// Known if `has_certificates` is set.
    pub(crate) lineage: Lineage,
    pub(crate) network_warning: Option<Warning>,
}

/// `target` stands for the group, with its `spec.backup`. `joined` are the clusters that it does not own, and `backed_up`
/// the sets that a backup reads.
pub(crate) async fn reconcile(
    client: &Client,
    target: &Target,
    first_set: Option<&ValidatedCluster>,
    joined: &[&BrokerCluster],
    backed_up: &[ClusterName],
) -> Shared {
    let (mut shared, mut errors) = (Shared::default(), Vec::new());
    if let Err(error) = steps(client, target, first_set, joined, &mut shared, &mut errors).await {
        errors.push(error);
    }
    match schedule_backups(client, target, backed_up, &mut errors).await {
        Ok(status) => shared.backup = status,
        Err(error) => errors.push(error),
    }
    Shared { problem: Failures::of(errors, RESYNC_AFTER).problem(), ..shared }
}

async fn schedule_backups(
    client: &Client,
    target: &Target,
    sets: &[ClusterName],
    errors: &mut Vec<ReconcileError>,
) -> Result<Option<Backups>, ReconcileError> {
    let cluster = &target.cluster;
    let mut observed = Observed { backups: backups::observe(client, cluster).await?, ..Observed::default() };
    errors.extend(observed.backups.missing.clone().map(ReconcileError::from));
    if cluster.backup.is_some() {
        observed.platform = read_platform(client).await?;
    }
    let mut failures = Vec::new();
    for object in group::backups(target, sets, &observed, &mut failures) {
        apply_object(client, cluster, &object).await?;
    }
    errors.extend(failures.into_iter().map(ReconcileError::from));
    Ok(cluster.backup.as_ref().and(observed.backups.cron_job.as_ref()).map(Backups::of))
}

async fn steps(
    client: &Client,
    target: &Target,
    first_set: Option<&ValidatedCluster>,
    joined: &[&BrokerCluster],
    shared: &mut Shared,
    errors: &mut Vec<ReconcileError>,
) -> Result<(), ReconcileError> {
    let cluster = &target.cluster;
    let mut observed = observe(client, cluster).await?;
    errors.extend(observed.gateways.missing.clone().map(ReconcileError::from));
    shared.gateways = observed.gateways.deployment.as_ref().map(summarize);
    let owners: Vec<OwnerReference> = joined.iter().filter_map(|cluster| cluster.owner_ref(&())).collect();
    for object in group::certificates(cluster, &observed, &owners, OffsetDateTime::now_utc())? {
        apply_object(client, cluster, &object).await?;
    }
    (shared.has_certificates, shared.lineage) = (true, lineage::read(cluster, &observed));
    let Some(first_set) = first_set else { return Ok(()) };
    let user = read_secret(client, cluster, &Names::of(&first_set.name).user_secret()).await?;
    let login = user.as_ref().and_then(|secret| Login::read(secret).ok());
    if let Some(login) = &login {
        shared.user_version = user.and_then(|secret| secret.resource_version());
        for name in joined.iter().map(|cluster| cluster.name_any()) {
            let own = read_secret(client, cluster, &format!("{name}-user")).await?;
            shared.has_same_user.extend(own.map(|own| (name, Login::read(&own).is_ok_and(|own| own == *login))));
        }
    }
    observed.pods = brokers_if_tls_changes(client, cluster, &observed).await?;
    let (mut restricted, mut failures) = (target.clone(), Vec::new());
    defaults::protect_metrics(&mut restricted.cluster, &observed, shared.lineage.defaults);
    shared.network_warning =
        Box::pin(ingress::restrict(client, &mut restricted.cluster, shared.lineage.defaults)).await?;
    let objects = group::for_clients(
        &restricted,
        first_set,
        login.as_ref(),
        &observed,
        OffsetDateTime::now_utc(),
        &mut failures,
    )?;
    shared.sidecar_problem = sidecars::publish(client, cluster, &observed).await.err();
    for object in objects {
        match apply_object(client, cluster, &object).await {
            Ok(live) => shared.gateways = read_gateways(&object, live).or(shared.gateways.take()),
            Err(error) => errors.push(error.into()),
        }
    }
    errors.extend(failures.into_iter().map(ReconcileError::from));
    Ok(())
}

async fn observe(client: &Client, cluster: &ValidatedCluster) -> Result<Observed, DereferenceError> {
    let names = Names::of(&cluster.name);
    let mut observed = Observed {
        authority_secret: read_secret(client, cluster, &names.group_authority_secret()).await?,
        tls_secret: read_secret(client, cluster, &names.group_tls_secret()).await?,
        gateways: gateways::observe(client, cluster).await?,
        platform: read_platform(client).await?,
        ..Observed::default()
    };
    if let Some(name) = client_tls_secret(cluster) {
        observed.client_tls_secret = read_secret(client, cluster, &name).await?;
        observed.client_authority_secret = read_secret(client, cluster, &names.client_authority_secret()).await?;
    }
    Ok(observed)
}

/// As the group's Secrets show it.
pub(crate) async fn read_history(client: &Client, group: &ValidatedCluster) -> kube::Result<GroupHistory> {
    let (secrets, names) = (Api::<Secret>::namespaced(client.clone(), &group.namespace), Names::of(&group.name));
    let observed = Observed {
        authority_secret: secrets.get_opt(&names.group_authority_secret()).await?,
        tls_secret: secrets.get_opt(&names.group_tls_secret()).await?,
        ..Observed::default()
    };
    let has_certificate: bool = secrets.get_opt(&names.client_authority_secret()).await?.is_some();
    Ok(GroupHistory { defaults: lineage::read(group, &observed).defaults, has_certificate })
}

async fn read_platform(client: &Client) -> Result<Platform, DereferenceError> {
    let unread = |source| DereferenceError::Read { what: "the API group security.openshift.io", source };
    platform(client).await.map_err(Box::new).map_err(unread)
}

/// When TLS is turned on or off, the gateways change only after every broker serves the new port.
async fn brokers_if_tls_changes(
    client: &Client,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> Result<Vec<Pod>, DereferenceError> {
    if observed.gateways.deployment.as_ref().is_none_or(|live| uses_broker_tls(live) == cluster.clients.tls.is_some()) {
        return Ok(Vec::new());
    }
    let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.namespace);
    let pods = pods.list(&ListParams::default().labels(&format!("{GROUP_LABEL}={}", cluster.name))).await;
    Ok(pods.map_err(|source| DereferenceError::Read { what: "the group's pods", source: Box::new(source) })?.items)
}

async fn read_secret(
    client: &Client,
    cluster: &ValidatedCluster,
    name: &str,
) -> Result<Option<Secret>, DereferenceError> {
    let secret = Api::<Secret>::namespaced(client.clone(), &cluster.namespace).get_opt(name).await;
    secret.map_err(|source| DereferenceError::Read { what: "the group's Secrets", source: Box::new(source) })
}

fn read_gateways(object: &Prepared, live: Option<serde_json::Value>) -> Option<Gateways> {
    let live = live.filter(|_| object.resource.kind == "Deployment")?;
    serde_json::from_value(live).ok().as_ref().map(summarize)
}
