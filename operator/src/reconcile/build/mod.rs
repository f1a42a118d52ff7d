//! Step 3: builds a cluster's objects, with one module for each kind. It needs no client. The same [`Target`] and
//! [`Observed`] state always produce the same objects, except for Secrets that are missing or due for renewal.

mod access;
mod backup;
pub(crate) mod ca_rotation;
mod certificates;
mod common_metadata;
pub(crate) mod credentials;
mod disruption_budget;
mod endpoint_slice;
mod expiry;
mod foreign;
mod gateway;
pub(crate) mod group;
pub(crate) mod lineage;
mod links;
mod management;
mod membership;
pub(crate) mod network_policy;
mod overlay;
pub(crate) mod password;
mod placement;
mod pod;
mod pull_policy;
mod security;
mod service;
mod settings;
mod single_sign_on;
mod standby;
mod stateful_set;
pub(crate) mod volumes;
mod workload;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::Resource;
use kube::api::ApiResource;
use serde::Serialize;
use serde_json::Value;
use time::OffsetDateTime;

pub use crate::model::assignment::TlsMaterial;
pub use certificates::CertificateError;
pub use credentials::{CredentialError, VerifiedCredentials};

pub(crate) use endpoint_slice::{slice_labels, slice_ports};
pub(crate) use gateway::{sidecar_settings, uses_broker_tls};
pub(crate) use settings::allows_single_copy;
pub(crate) use volumes::volume_size;

use crate::model::assignment::{Gateways, Problem};
use crate::model::names::Names;
use crate::reconcile::dereference::{Observed, StandbySecrets};
use crate::reconcile::gateways::summarize;
use crate::reconcile::validate::Target;

/// How an object reaches the API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Server-side apply of the operator's fields. Fields of other managers are kept.
    Apply,
    /// Created if it does not exist, and never updated, because it has other writers.
    CreateOnly,
    /// Changed by a JSON merge patch, if it exists.
    Patch,
    /// Deleted, if the cluster owns it.
    Absent,
    /// Read but not changed, because a dependency is missing.
    Leave,
}

/// The desired state of one object.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub resource: ApiResource,
    pub name: String,
    pub mode: Mode,
    /// With `apiVersion` and `kind`. A `resourceVersion` in it is a precondition of the write.
    pub value: Value,
}

/// All objects of a cluster, in the order in which they are applied.
#[derive(Debug)]
pub struct Built {
    pub objects: Vec<Prepared>,
    /// The credentials with which the operator connects to the brokers.
    pub tls: TlsMaterial,
    /// The expiry of each certificate that the operator has issued, in seconds since 1970. The keys are `ca`, `tls`,
    /// `client-ca` and `client-tls`.
    pub certificates_end: BTreeMap<&'static str, i64>,
    /// Volume claims that are smaller than the spec says: name and new size.
    pub claims_to_grow: Vec<(String, String)>,
    /// The StatefulSet's current claim templates, if the spec asks for a larger size. They are kept while any claim
    /// cannot be expanded.
    pub claim_templates_before: Option<Value>,
    /// Describes the volumes whose expansion is still in progress.
    pub resizing: Option<String>,
    /// The gateways' Deployment as it was read.
    pub gateways: Option<Gateways>,
    /// Why the StatefulSet waits for `spec.restore`.
    pub restoring: Option<Problem>,
    /// The errors of the objects that could not be built. Those objects are not applied.
    pub failures: Vec<BuildError>,
}

#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error("merging spec.podTemplate produces an invalid pod template: {source}")]
    PodTemplate { source: serde_json::Error },
    #[error("merging spec.gateway.podTemplate produces an invalid pod template: {source}")]
    GatewayPodTemplate { source: serde_json::Error },
    #[error("merging spec.{field}.access.podTemplate produces an invalid pod template: {source}")]
    JobPodTemplate { field: &'static str, source: serde_json::Error },
    #[error("cannot encode {kind}: {source}")]
    Encode { kind: String, source: serde_json::Error },
}

/// # Errors
/// If the certificates with which the operator connects to the brokers cannot be generated, or their Secrets are
/// damaged. Other failures are returned in [`Built`].
pub fn build(
    target: &Target,
    observed: &Observed,
    verified: &VerifiedCredentials,
    now: OffsetDateTime,
) -> Result<Built, BuildError> {
    let cluster = &target.cluster;
    let names = Names::of(&cluster.name);
    let certificates = certificates::build(cluster, observed, now)?;
    let ports = service::ports_for_now(cluster, observed);
    let with_amqp = |management| [ports.clone(), management].concat();
    let all_ports = with_amqp(management::ports_for_now(cluster, observed));
    let failover_ports = with_amqp(management::failover_service_ports(cluster, observed));
    let any_ports = with_amqp(management::any_service_ports(cluster, observed));
    let mut failures = Vec::new();
    // A new pod would wait silently for a missing volume source, so references are checked before pods are created.
    let is_new = observed.stateful_set.is_none();
    let mut pods_wait = observed.missing.iter().any(|missing| is_new || missing.is_mounted());
    let mut certificates_end = expiry::of(&[
        ("ca", &certificates.authority_secret, certificates::AUTHORITY_CERTIFICATE),
        ("tls", &certificates.tls_secret, certificates::CERTIFICATE),
    ]);
    let mut objects = vec![
        prepare(&access::service_account(cluster), Mode::Apply)?,
        prepare(&access::role(cluster), Mode::Apply)?,
        prepare(&access::role_binding(cluster), Mode::Apply)?,
        prepare(&certificates.authority_secret, Mode::Apply)?,
        prepare(&certificates.tls_secret, Mode::Apply)?,
    ];
    let is_user_given = cluster.users_secret.is_none() || observed.given_user_secret.is_some();
    match is_user_given.then(|| credentials::secret(cluster, &ports, observed, verified)).transpose() {
        Ok(Some(secret)) => objects.push(prepare::<Secret>(&secret, Mode::Apply)?),
        Ok(None) => pods_wait |= observed.user_secret.is_none(),
        Err(error) => {
            pods_wait |= is_new || observed.user_secret.is_none();
            failures.push(error.into());
        }
    }
    objects.extend([
        prepare(&settings::build(cluster), Mode::Apply)?,
        prepare(&service::nodes(cluster, &all_ports), Mode::Apply)?,
        prepare(&service::failover(cluster, &failover_ports), Mode::Apply)?,
        prepare(&service::any(cluster, &any_ports), Mode::Apply)?,
        prepare(&endpoint_slice::empty(cluster), Mode::CreateOnly)?,
        // The Certificate is deleted before the operator writes the Secret of the same name. Otherwise cert-manager and
        // the operator would overwrite each other.
        foreign::certificate(cluster),
    ]);
    if let Some(tls) = &cluster.clients.tls
        && tls.secret_name.is_none()
        && tls.issuer.is_none()
    {
        match certificates::for_clients(cluster, observed, now) {
            Ok(for_clients) => {
                certificates_end.extend(expiry::of(&[
                    ("client-ca", &for_clients.authority_secret, certificates::AUTHORITY_CERTIFICATE),
                    ("client-tls", &for_clients.tls_secret, certificates::CERTIFICATE),
                ]));
                objects.push(prepare(&for_clients.authority_secret, Mode::Apply)?);
                objects.push(prepare(&for_clients.tls_secret, Mode::Apply)?);
            }
            Err(error) => {
                pods_wait = true;
                failures.push(error.into());
            }
        }
    }
    match standby::objects(cluster, observed, now) {
        Ok(for_standbys) => objects.extend(for_standbys),
        Err(error) => {
            pods_wait = true;
            failures.push(error);
        }
    }
    objects.extend(membership::primary_service(cluster, observed)?);
    objects.push(disruption_budget::brokers(cluster)?);
    objects.push(match cluster.network_policy {
        true => {
            prepare(&network_policy::brokers(cluster, &all_ports, target.operator_namespace.as_deref()), Mode::Apply)?
        }
        false => absent::<NetworkPolicy>(names.network_policy()),
    });
    let restore = backup::restore::next(target, observed).map_err(|error| failures.push(error)).ok();
    let is_restored = restore.as_ref().is_some_and(|step| step.pending.is_none());
    let restore = restore.unwrap_or_default();
    objects.extend(restore.objects);
    objects.push(match stateful_set::build(target, observed) {
        // Not even without pods: an existing StatefulSet means that the restore is over.
        Ok(set) if !is_restored => prepare(&set, Mode::Leave)?,
        // A missing dependency does not prevent scaling to zero.
        Ok(set) => prepare(&set, if pods_wait && target.pods > 0 { Mode::Leave } else { Mode::Apply })?,
        Err(error) => {
            failures.push(error);
            Prepared { mode: Mode::Leave, ..absent::<StatefulSet>(names.stateful_set()) }
        }
    });
    objects.extend(gateway::build(target, observed, pods_wait, now, &mut failures)?);
    objects.extend(backup::schedule::build(
        target,
        backup::schedule::Subject::Cluster,
        observed,
        is_restored,
        &mut failures,
    ));
    // The PodMonitor comes last, so that all other objects are applied even if its CRD is not installed.
    objects.push(foreign::pod_monitor(cluster));
    common_metadata::add(&mut objects, &cluster.common_metadata);
    lineage::record(&mut objects, cluster, observed);
    require_observed_secrets(&mut objects, observed);
    let templates = volumes::claim_template_before(cluster, observed).map(|template| serde_json::to_value([template]));
    let encode = |source| BuildError::Encode { kind: "StatefulSet".into(), source };
    Ok(Built {
        objects,
        tls: certificates.material,
        certificates_end,
        claims_to_grow: volumes::claims_to_grow(cluster, observed),
        claim_templates_before: templates.transpose().map_err(encode)?,
        resizing: volumes::resizing(cluster, observed),
        gateways: observed.gateways.deployment.as_ref().map(summarize),
        restoring: restore.pending,
        failures,
    })
}

/// Secrets are built from their own contents, so each is written only over the version that was read. Otherwise a concurrent edit,
/// such as a new password, would be overwritten with the old value.
fn require_observed_secrets(objects: &mut [Prepared], observed: &Observed) {
    let Observed { user_secret, tls_secret, authority_secret, client_tls_secret, client_authority_secret, .. } =
        observed;
    let StandbySecrets { authority, server, client } = &observed.standby_secrets;
    let own = [user_secret, tls_secret, authority_secret, client_tls_secret, client_authority_secret];
    for read in own.into_iter().chain([authority, server, client]).flatten() {
        let is_it = |object: &&mut Prepared| {
            object.resource.kind == "Secret" && read.metadata.name.as_ref() == Some(&object.name)
        };
        if let (Some(object), Some(version)) = (objects.iter_mut().find(is_it), &read.metadata.resource_version) {
            object.value["metadata"]["resourceVersion"] = version.clone().into();
        }
    }
}

fn absent<K: Resource<DynamicType = ()>>(name: String) -> Prepared {
    Prepared { resource: ApiResource::erase::<K>(&()), name, mode: Mode::Absent, value: Value::Null }
}

fn patch<K: Resource<DynamicType = ()>>(name: String, value: Value) -> Prepared {
    Prepared { resource: ApiResource::erase::<K>(&()), name, mode: Mode::Patch, value }
}

fn prepare<K: Resource<DynamicType = ()> + Serialize>(object: &K, mode: Mode) -> Result<Prepared, BuildError> {
    let resource = ApiResource::erase::<K>(&());
    let encode = |source| BuildError::Encode { kind: resource.kind.clone(), source };
    let mut value = serde_json::to_value(object).map_err(encode)?;
    if let Some(fields) = value.as_object_mut() {
        fields.insert("apiVersion".into(), resource.api_version.clone().into());
        fields.insert("kind".into(), resource.kind.clone().into());
    }
    let name = object.meta().name.clone().unwrap_or_default();
    Ok(Prepared { resource, name, mode, value })
}
