//! The objects of a BrokerGroup: its BrokerClusters, and the certificates, gateways and Services that they share.
//!
//! `shared` is the group as a cluster (`ValidatedGroup::shared`), so that the builders of a cluster's objects serve both.

use k8s_openapi::api::core::v1::{Secret, Service, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use time::OffsetDateTime;
use understudy_crds::group::ValidatedGroup;
use understudy_crds::{BrokerCluster, ClusterName, DEFAULTS_ANNOTATION, DefaultsVersion, ValidatedCluster};

use super::backup::schedule::{self, Subject};
use super::credentials::{self, Login};
use super::{BuildError, Mode, Prepared, absent, certificates, common_metadata, foreign, gateway, management};
use super::{prepare, service};
use crate::model::names::{
    FORMING_ANNOTATION, Names, TEMPLATE_ANNOTATION, TEMPLATE_REPLICAS_ANNOTATION, USER_VERSION_ANNOTATION,
    client_tls_secret, metadata, owner, selector_labels,
};
use crate::reconcile::covers::hash;
use crate::reconcile::dereference::Observed;
use crate::reconcile::validate::Target;

/// The certificates of the group port and, if the operator issues it, the one that clients see.
///
/// `observed` holds the group port's Secrets as `authority_secret` and `tls_secret`. Joined clusters mount these Secrets
/// and outlive the group, so they become further owners, as `joined`.
pub(crate) fn certificates(
    shared: &ValidatedCluster,
    observed: &Observed,
    joined: &[OwnerReference],
    now: OffsetDateTime,
) -> Result<Vec<Prepared>, BuildError> {
    let issues_for_clients = shared.clients.tls.iter().any(|tls| tls.secret_name.is_none() && tls.issuer.is_none());
    let for_clients = issues_for_clients.then(|| certificates::for_clients(shared, observed, now)).transpose()?;
    // The Certificate is deleted before the operator writes the Secret of its name.
    let mut objects = vec![foreign::certificate(shared)];
    for pair in std::iter::once(certificates::for_group(shared, observed, now)?).chain(for_clients) {
        for mut secret in [pair.authority_secret, pair.tls_secret] {
            secret.metadata.owner_references.get_or_insert_default().extend_from_slice(joined);
            objects.push(prepare::<Secret>(&secret, Mode::Apply)?);
        }
    }
    common_metadata::add(&mut objects, &shared.common_metadata);
    super::lineage::record(&mut objects, shared, observed);
    super::require_observed_secrets(&mut objects, observed);
    Ok(objects)
}

/// The objects that clients use: the gateways, the management Service, and a Secret with the gateways' address and the
/// initial user.
pub(crate) fn for_clients(
    target: &Target,
    first_set: &ValidatedCluster,
    login: Option<&Login>,
    observed: &Observed,
    now: OffsetDateTime,
    failures: &mut Vec<BuildError>,
) -> Result<Vec<Prepared>, BuildError> {
    let shared = &target.cluster;
    let lacks_certificate = shared.clients.tls.is_some() && observed.client_tls_secret.is_none();
    let mut objects = gateway::build(target, observed, lacks_certificate, now, failures)?;
    objects.push(management_service(shared, first_set)?);
    if let Some((login, settings)) = login.zip(shared.gateway.as_ref()) {
        let ports = gateway::ports_for_now(shared, settings, observed);
        objects.push(prepare(&credentials::for_group(shared, login, settings.service_ports, &ports), Mode::Apply)?);
    }
    common_metadata::add(&mut objects, &shared.common_metadata);
    Ok(objects)
}

/// Selects only the first set, because a set that has not joined yet would answer for itself alone.
fn management_service(shared: &ValidatedCluster, first_set: &ValidatedCluster) -> Result<Prepared, BuildError> {
    let (name, served) = (Names::of(&shared.name).management_service(), management::ports(first_set));
    let ports = management::ports(shared).into_iter().filter(|port| served.contains(port));
    let ports: Vec<_> = ports.map(|(name, number)| service::port(name, number)).collect();
    if ports.is_empty() {
        return Ok(absent::<Service>(name));
    }
    let spec = ServiceSpec {
        selector: Some(selector_labels(&first_set.name)),
        ports: Some(ports),
        ..service::ip_families(&shared.service)
    };
    prepare(&Service { metadata: metadata(shared, name), spec: Some(spec), status: None }, Mode::Apply)
}

/// The CronJob that backs up `sets` together. `target` has the group's `spec.backup`. Without sets it is not created yet,
/// or suspended.
pub(crate) fn backups(
    target: &Target,
    sets: &[ClusterName],
    observed: &Observed,
    failures: &mut Vec<BuildError>,
) -> Vec<Prepared> {
    if sets.is_empty() && observed.backups.cron_job.is_none() {
        return Vec::new();
    }
    let mut objects =
        Vec::from_iter(schedule::build(target, Subject::Sets(sets), observed, !sets.is_empty(), failures));
    common_metadata::add(&mut objects, &target.cluster.common_metadata);
    objects
}

/// Makes the group a second owner of its first set's user Secret. Deleting that set would otherwise change every client's password.
pub(crate) fn share_user_secret(objects: &mut [Prepared], set: &ValidatedCluster, group: &OwnerReference) {
    let name: Option<String> = set.group.as_ref().map(|group| Names::of(&group.catalog).user_secret());
    for secret in objects.iter_mut().filter(|it| it.resource.kind == "Secret" && Some(&it.name) == name.as_ref()) {
        let second = OwnerReference { controller: None, block_owner_deletion: None, ..group.clone() };
        secret.value["metadata"]["ownerReferences"] = serde_json::json!([owner(set), second]);
    }
}

/// The value of [`TEMPLATE_ANNOTATION`] on a set that has the group's template.
pub(crate) fn template_hash(group: &ValidatedGroup) -> String {
    hash(&serde_json::json!(group.template()))
}

/// A set that the group creates. `user_version` is the version of the first set's user Secret. `is_forming` marks the
/// first set and withholds its definitions. `is_initial` says whether the set is one of a new group's.
pub(crate) fn set(
    group: &ValidatedGroup,
    name: &ClusterName,
    catalog: &ClusterName,
    user_version: Option<&str>,
    is_forming: bool,
    is_initial: bool,
    defaults: DefaultsVersion,
) -> Result<Prepared, BuildError> {
    let shared = &group.shared;
    let mut spec = group.set_spec(name, catalog, Names::of(catalog).user_secret(), client_tls_secret(shared));
    let mut metadata = metadata(shared, name.to_string());
    spec.restore = group.restore_of(name, is_initial).cloned();
    let annotations = metadata.annotations.insert([(TEMPLATE_ANNOTATION.into(), template_hash(group))].into());
    annotations.insert(TEMPLATE_REPLICAS_ANNOTATION.into(), spec.replicas.to_string());
    // A set that is added later must admit the same clients as the others.
    annotations.insert(DEFAULTS_ANNOTATION.into(), defaults.to_string());
    annotations.extend(user_version.map(|version| (USER_VERSION_ANNOTATION.into(), version.into())));
    if is_forming {
        spec.definitions = None;
        annotations.insert(FORMING_ANNOTATION.into(), "true".into());
    }
    let mut object = [prepare(&BrokerCluster { metadata, spec, status: None }, Mode::Apply)?];
    common_metadata::add(&mut object, &shared.common_metadata);
    let [object] = object;
    Ok(object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Another hash would make the sets of an existing group take turns as if the template had changed.
    #[test]
    fn the_template_hash_is_that_of_release_0_3_0() {
        let oidc = json!({
            "issuer": "https://id.example", "audience": "shop", "groupsClaim": "teams", "adminGroups": ["ops"],
            "roles": [{"group": "a", "user": "b"}], "console": {"clientId": "c"},
        });
        let full = json!({
            "disruptionBudget": {"maxUnavailable": 2}, "storage": {"replaceVolumes": true},
            "failover": {"slowReplicas": "Tolerate"}, "topology": {"tenants": [{"namespace": "team", "vhosts": []}]},
            "clients": {"tokens": {"oidc": oidc}},
        });
        for (template, expected) in
            [(json!({}), "ad0197c2af786b7aa455b6889405507c"), (full, "1d7eec64821be805bbfea6e9561018c8")]
        {
            let spec = json!({"sets": 1, "template": template, "sidecars": {"namespaces": ["web"]}, "gateway": {"disruptionBudget": {}}});
            let group = json!({"metadata": {"name": "shop", "namespace": "prod", "uid": "g-1"}, "spec": spec});
            assert_eq!(
                template_hash(&ValidatedGroup::parse(&serde_json::from_value(group).unwrap()).unwrap()),
                expected
            );
        }
    }
}
