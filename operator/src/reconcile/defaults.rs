//! The settings that a cluster or group gets from its [`DefaultsVersion`] instead of its spec. Pure.

use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::ResourceExt;
use serde_json::json;
use understudy_crds::group::ValidatedGroup;
use understudy_crds::{
    BrokerCluster, ClientTls, DEFAULTS_ANNOTATION, DefaultsVersion, METRICS_KEY_LABEL, ValidatedCluster,
};

use super::covers::hash;
use super::dereference::Observed;
use crate::model::names::Names;

/// Gives a cluster without `clients.tls` the operator's certificate, so that gateways and sidecars encrypt the passwords.
pub(super) fn offer_tls(cluster: &mut ValidatedCluster, defaults: DefaultsVersion) {
    // A group decides for the sets that it creates.
    let is_created = cluster.group.iter().any(|it| ValidatedGroup::creates(it.name.as_str(), cluster.name.as_str()));
    if defaults >= DefaultsVersion::V0_4 && cluster.clients.tls.is_none() && !is_created {
        cluster.clients.tls = Some(ClientTls::default());
        cluster.management.tls = cluster.management.plaintext;
    }
}

/// What decides whether a group without `clients.tls` gets the operator's certificate.
#[derive(Clone, Copy)]
pub(crate) struct GroupHistory {
    pub(super) defaults: DefaultsVersion,
    pub(super) has_certificate: bool,
}

impl GroupHistory {
    /// As the sets that the group has `created` show it, which saves reading its Secrets. `None` if there are none.
    pub(crate) fn of_sets(group: &ValidatedCluster, created: &[&BrokerCluster]) -> Option<Self> {
        let recorded = |set: &&BrokerCluster| DefaultsVersion::parse(set.annotations().get(DEFAULTS_ANNOTATION)?);
        let recorded: DefaultsVersion = created.iter().map(recorded).max()?.unwrap_or_default();
        let issued: Option<String> = Some(Names::of(&group.name).client_tls_secret());
        Some(Self {
            defaults: group.orders.defaults.unwrap_or(recorded),
            has_certificate: created.iter().flat_map(|set| &set.spec.clients.tls).any(|it| it.secret_name == issued),
        })
    }

    /// A joined cluster has another certificate, which gateways would refuse. So a group that has one gets no certificate, but a
    /// group that has a certificate keeps it.
    pub(crate) fn offers_tls(self, has_joined: bool) -> bool {
        self.defaults >= DefaultsVersion::V0_4 && (self.has_certificate || !has_joined)
    }
}

/// The key is a label of the pods, so a scraper has it if it may discover them. Adopted pods keep theirs, and need no update.
pub(super) fn protect_metrics(cluster: &mut ValidatedCluster, observed: &Observed, defaults: DefaultsVersion) {
    let brokers = observed.stateful_set.as_ref().and_then(|set| Some(&set.spec.as_ref()?.template));
    let gateways = observed.gateways.deployment.as_ref().and_then(|it| Some(&it.spec.as_ref()?.template));
    let label = |pod: &PodTemplateSpec| pod.metadata.as_ref()?.labels.as_ref()?.get(METRICS_KEY_LABEL).cloned();
    let live = brokers.or(gateways).and_then(label).filter(|key| key.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let key: String =
        live.filter(|key| !key.is_empty()).unwrap_or_else(|| hash(&json!([METRICS_KEY_LABEL, cluster.uid])));
    cluster.metrics_key = (defaults >= DefaultsVersion::V0_4).then_some(key);
}
