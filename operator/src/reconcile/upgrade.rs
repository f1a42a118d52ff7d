//! Leaves a running cluster alone if its version is too old for this release's brokers to join it.
//!
//! A standby has no Lease. Only its broker knows its version, so the supervisor's rollout holds it back.

use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, ResourceExt};
use understudy_crds::ValidatedCluster;
use understudy_lease::VERSION_ANNOTATION;
use understudy_record::version::ClusterVersion;

use super::ReconcileError;
use super::dereference::DereferenceError;
use crate::model::names::Names;

/// `reported` is the version in the status. The Lease decides, because no supervisor updates the status of such a cluster.
pub(super) async fn check(
    client: &Client,
    cluster: &ValidatedCluster,
    reported: Option<i64>,
) -> Result<(), ReconcileError> {
    let is_too_old = |version: &i64| *version < ClusterVersion::OLDEST.0.into();
    if !reported.as_ref().is_some_and(is_too_old) {
        return Ok(());
    }
    let leases: Api<Lease> = Api::namespaced(client.clone(), &cluster.namespace);
    let lease = leases.get_opt(&Names::of(&cluster.name).lease()).await;
    let lease = lease.map_err(|error| DereferenceError::Read { what: "the Lease", source: Box::new(error) })?;
    let version: Option<i64> = lease.and_then(|it| it.annotations().get(VERSION_ANNOTATION)?.parse().ok());
    version.filter(is_too_old).map_or(Ok(()), |version| Err(ReconcileError::TooOld(version)))
}
