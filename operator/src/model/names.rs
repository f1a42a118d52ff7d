//! The names and labels of a cluster's objects. Brokers derive the same names (`NAME-primary`, the Lease `NAME`), so a
//! change here must also be made in the broker.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube::Resource;
use understudy_crds::{BrokerCluster, BrokerGroup, ClusterName, ValidatedCluster};

pub(crate) const FIELD_MANAGER: &str = "understudy-operator";
pub(crate) const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
pub(crate) const NAME_LABEL: &str = "app.kubernetes.io/name";
pub(crate) const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
/// On the EndpointSlice: the epoch of the primary whose address it holds. It prevents an earlier primary from
/// overwriting that address.
pub(crate) const EPOCH_ANNOTATION: &str = "understudy.dev/epoch";
/// On pods: the broker's current role.
pub(crate) const ROLE_LABEL: &str = "understudy.dev/role";
/// On the broker pods of a group's sets: the name of the group.
pub(crate) const GROUP_LABEL: &str = "understudy.dev/group";
/// On sets that use the first set's user Secret: its resource version. A change makes the operator read it again.
pub(crate) const USER_VERSION_ANNOTATION: &str = "understudy.dev/user-version";
/// On the first set that a group has created, until the other sets have joined. A virtual host that is created before
/// then would stay in the first set, whatever the placement rules say.
pub(crate) const FORMING_ANNOTATION: &str = "understudy.dev/group-forming";
/// On the sets that a group has created: a hash of the template that their spec was derived from.
pub(crate) const TEMPLATE_ANNOTATION: &str = "understudy.dev/template-hash";
/// On the same sets: the template's number of replicas.
pub(crate) const TEMPLATE_REPLICAS_ANNOTATION: &str = "understudy.dev/template-replicas";

/// On pods: changing it makes the kubelet refresh the pod's volumes immediately.
pub(crate) const SETTINGS_ANNOTATION: &str = "understudy.dev/settings";

pub(crate) const BROKER_CONTAINER: &str = "broker";
pub(crate) const GATEWAY_CONTAINER: &str = "gateway";
pub(crate) const AMQP_PORT: i32 = 5672;
pub(crate) const AMQPS_PORT: i32 = 5671;
pub(crate) const GRPC_PORT: i32 = 7672;
pub(crate) const STANDBY_PORT: i32 = 7673;
pub(crate) const GROUP_PORT: i32 = 7674;
pub(crate) const HTTP_PORT: i32 = 15692;
pub(crate) const MANAGEMENT_PORT: i32 = understudy_crds::MANAGEMENT_PORT as i32;
pub(crate) const MANAGEMENT_TLS_PORT: i32 = understudy_crds::MANAGEMENT_TLS_PORT as i32;

/// Names of everything that belongs to one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Names(ClusterName);

impl Names {
    pub(crate) fn of(name: &ClusterName) -> Self {
        Self(name.clone())
    }

    pub(crate) fn cluster(&self) -> String {
        self.0.to_string()
    }

    pub(crate) fn stateful_set(&self) -> String {
        self.cluster()
    }

    /// The Service that follows the primary.
    pub(crate) fn failover_service(&self) -> String {
        self.cluster()
    }

    /// The headless Service, which gives each pod a DNS name whether or not the pod is ready.
    pub(crate) fn nodes_service(&self) -> String {
        format!("{}-nodes", self.0)
    }

    /// The Service that selects all broker pods.
    pub(crate) fn any_service(&self) -> String {
        format!("{}-any", self.0)
    }

    /// The gateways' Deployment, Service, PodDisruptionBudget, NetworkPolicy and PodMonitor.
    pub(crate) fn gateway(&self) -> String {
        format!("{}-gateway", self.0)
    }

    pub(crate) fn gateway_host(&self, namespace: &str) -> String {
        format!("{}.{namespace}.svc", self.gateway())
    }

    pub(crate) fn primary_slice(&self) -> String {
        format!("{}-primary", self.0)
    }

    /// ServiceAccount, Role and RoleBinding of the brokers.
    pub(crate) fn broker_account(&self) -> String {
        format!("{}-broker", self.0)
    }

    /// The ConfigMap with the settings that can change without a restart.
    pub(crate) fn settings(&self) -> String {
        format!("{}-settings", self.0)
    }

    pub(crate) fn disruption_budget(&self) -> String {
        self.cluster()
    }

    pub(crate) fn user_secret(&self) -> String {
        format!("{}-user", self.0)
    }

    pub(crate) fn tls_secret(&self) -> String {
        format!("{}-tls", self.0)
    }

    pub(crate) fn authority_secret(&self) -> String {
        format!("{}-ca", self.0)
    }

    /// The server certificate that is presented to clients, unless the spec names another Secret.
    pub(crate) fn client_tls_secret(&self) -> String {
        format!("{}-client-tls", self.0)
    }

    /// The CA of that certificate, if the operator issues it.
    pub(crate) fn client_authority_secret(&self) -> String {
        format!("{}-client-ca", self.0)
    }

    /// The CronJob of scheduled backups.
    pub(crate) fn backup(&self) -> String {
        format!("{}-backup", self.0)
    }

    /// The Job that restores a new cluster.
    pub(crate) fn restore(&self) -> String {
        format!("{}-restore", self.0)
    }

    /// The Service that remote standbys connect to. It is not `NAME-standby`, which is a likely name for a standby.
    pub(crate) fn standby_service(&self) -> String {
        format!("{}-replication", self.0)
    }

    pub(crate) fn standby_authority_secret(&self) -> String {
        format!("{}-standby-authority", self.0)
    }

    /// The brokers' certificate for the standby port. `NAME-standby-tls` would collide with a Secret of a cluster that is
    /// named `NAME-standby`.
    pub(crate) fn standby_tls_secret(&self) -> String {
        format!("{}-standby-server", self.0)
    }

    /// The certificate that an administrator copies to a standby.
    pub(crate) fn standby_client_secret(&self) -> String {
        format!("{}-standby-client", self.0)
    }

    /// The Service that leads to the group port of a set's primary.
    pub(crate) fn group_service(&self) -> String {
        format!("{}-group-port", self.0)
    }

    /// Of a group: the CA of its group port.
    pub(crate) fn group_authority_secret(&self) -> String {
        format!("{}-group-authority", self.0)
    }

    /// Of a group: the certificate that its brokers present to each other.
    pub(crate) fn group_tls_secret(&self) -> String {
        format!("{}-group-peer", self.0)
    }

    /// Of a group: the Service of the management API.
    pub(crate) fn management_service(&self) -> String {
        format!("{}-management", self.0)
    }

    pub(crate) fn network_policy(&self) -> String {
        self.cluster()
    }

    pub(crate) fn pod_monitor(&self) -> String {
        self.cluster()
    }

    pub(crate) fn lease(&self) -> String {
        self.cluster()
    }

    pub(crate) fn claim(&self, pod: &str) -> String {
        format!("{DATA_VOLUME}-{pod}")
    }

    /// The name by which a pod is reached and which its certificate carries.
    pub(crate) fn pod_host(&self, pod: &str, namespace: &str) -> String {
        format!("{pod}.{}.{namespace}.svc", self.nodes_service())
    }
}

/// The Secret with the server certificate that is presented to clients, regardless of its issuer. `None` without TLS.
pub(crate) fn client_tls_secret(cluster: &ValidatedCluster) -> Option<String> {
    let tls = cluster.clients.tls.as_ref()?;
    Some(tls.secret_name.clone().unwrap_or_else(|| Names::of(&cluster.name).client_tls_secret()))
}

pub(crate) const DATA_VOLUME: &str = "data";
/// The access mode of a shared store's volume.
pub(crate) const EXCLUSIVE_ACCESS: &str = "ReadWriteOncePod";

/// Selects the cluster's pods. These labels are part of immutable selectors, so they must never change.
pub(crate) fn selector_labels(name: &ClusterName) -> BTreeMap<String, String> {
    [(NAME_LABEL, "understudy"), (INSTANCE_LABEL, name.as_str())]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

/// The same selector as a string, for list requests and the scale subresource.
pub(crate) fn selector_text(name: &ClusterName) -> String {
    as_text(&selector_labels(name))
}

fn as_text(labels: &BTreeMap<String, String>) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

pub(crate) fn selector(name: &ClusterName) -> LabelSelector {
    LabelSelector { match_labels: Some(selector_labels(name)), match_expressions: None }
}

pub(crate) fn labels(name: &ClusterName) -> BTreeMap<String, String> {
    let mut labels = selector_labels(name);
    labels.insert(MANAGED_BY_LABEL.into(), FIELD_MANAGER.into());
    labels
}

/// Selects the broker pods of all sets of a group.
pub(crate) fn group_selector(group: &ClusterName) -> LabelSelector {
    LabelSelector { match_labels: Some([(GROUP_LABEL.to_owned(), group.to_string())].into()), match_expressions: None }
}

/// Metadata of an object that belongs to `cluster`. It has the cluster's labels, and an owner reference so that the
/// object is deleted with the cluster.
pub(crate) fn metadata(cluster: &ValidatedCluster, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(labels(&cluster.name)),
        owner_references: Some(vec![owner(cluster)]),
        ..ObjectMeta::default()
    }
}

/// Selects the cluster's gateway pods, and no broker. Part of an immutable selector, so it must never change.
pub(crate) fn gateway_selector_labels(name: &ClusterName) -> BTreeMap<String, String> {
    let mut labels = selector_labels(name);
    labels.insert(NAME_LABEL.into(), "understudy-gateway".into());
    labels
}

pub(crate) fn gateway_selector_text(name: &ClusterName) -> String {
    as_text(&gateway_selector_labels(name))
}

pub(crate) fn gateway_selector(name: &ClusterName) -> LabelSelector {
    LabelSelector { match_labels: Some(gateway_selector_labels(name)), match_expressions: None }
}

/// Metadata of each of the gateways' objects.
pub(crate) fn gateway_metadata(cluster: &ValidatedCluster) -> ObjectMeta {
    let mut metadata = metadata(cluster, Names::of(&cluster.name).gateway());
    metadata.labels.get_or_insert_default().extend(gateway_selector_labels(&cluster.name));
    metadata
}

/// A Job that runs `understudy backup`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum JobKind {
    Backup,
    Restore,
}

impl JobKind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Restore => "restore",
        }
    }

    /// Labels that no selector of brokers matches.
    pub(crate) fn pod_labels(self, name: &ClusterName) -> BTreeMap<String, String> {
        let mut labels = selector_labels(name);
        labels.insert(NAME_LABEL.into(), format!("understudy-{}", self.as_str()));
        labels
    }
}

/// Selects the pods of `understudy perf`.
pub(crate) fn perf_selector(name: &ClusterName) -> LabelSelector {
    let mut labels = selector_labels(name);
    labels.insert(NAME_LABEL.into(), "understudy-perf".into());
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}

/// Annotations of the PersistentVolumeClaims. Argo CD can track objects by the instance label, and would prune these
/// ownerless claims from an Application that has the cluster's name.
pub(crate) fn claim_annotations(cluster: &ValidatedCluster) -> BTreeMap<String, String> {
    let defaults = [
        ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
        ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ];
    let defaults = defaults.map(|(key, value)| (key.to_owned(), value.to_owned()));
    defaults.into_iter().chain(cluster.common_metadata.annotations.clone()).collect()
}

pub(crate) fn owner(cluster: &ValidatedCluster) -> OwnerReference {
    OwnerReference {
        api_version: BrokerCluster::api_version(&()).into_owned(),
        kind: match cluster.first_set {
            Some(_) => BrokerGroup::kind(&()).into_owned(),
            None => BrokerCluster::kind(&()).into_owned(),
        },
        name: cluster.name.to_string(),
        uid: cluster.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}
