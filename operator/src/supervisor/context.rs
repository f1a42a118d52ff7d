//! The inputs that all components of a supervisor share. Components receive them by shared reference.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client, Resource};
use tokio::sync::mpsc;
use tokio::time::Instant;
use understudy_crds::{Timestamp, ValidatedCluster};
use understudy_record::ReplicaName;

use crate::model::assignment::{Assignment, ClusterKey, Workload};
use crate::model::names::Names;
use crate::status::events::{EventPublisher, reference};

pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) assignment: Assignment,
    pub(crate) events: EventPublisher,
    /// The origin of the supervisor's clock. Components measure all times from it.
    pub(crate) started: Instant,
    reconcile: mpsc::Sender<ClusterKey>,
}

impl Context {
    pub(crate) fn new(client: Client, assignment: Assignment, reconcile: mpsc::Sender<ClusterKey>) -> Self {
        let cluster = &assignment.target.cluster;
        let metadata = ObjectMeta {
            name: Some(cluster.name.to_string()),
            namespace: Some(cluster.namespace.clone()),
            uid: Some(cluster.uid.clone()),
            ..ObjectMeta::default()
        };
        let events = EventPublisher::new(client.clone(), reference(&metadata));
        Self { client, assignment, events, started: Instant::now(), reconcile }
    }

    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn cluster(&self) -> &ValidatedCluster {
        &self.assignment.target.cluster
    }

    pub(crate) fn workload(&self) -> &Workload {
        &self.assignment.applied.workload
    }

    /// The replicas in the spec, by ordinal.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = ReplicaName> {
        self.cluster().pod_names().map(|name| ReplicaName::new(&name))
    }

    pub(crate) fn fenced(&self) -> impl Iterator<Item = ReplicaName> {
        self.cluster().orders.fenced.iter().map(|name| ReplicaName::new(name))
    }

    pub(crate) fn pod_host(&self, pod: &ReplicaName) -> String {
        Names::of(&self.cluster().name).pod_host(pod.as_str(), &self.cluster().namespace)
    }

    pub(crate) fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.cluster().namespace)
    }

    /// Asks the controller to reconcile this cluster. Returns false if its queue is full.
    pub(crate) fn request_reconcile(&self) -> bool {
        self.reconcile.try_send((self.cluster().namespace.clone(), self.cluster().name.to_string())).is_ok()
    }
}

/// The wall-clock time, for the status.
pub(crate) fn timestamp() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_unix_ms(i64::try_from(since.as_millis()).unwrap_or(0))
}

/// The wall-clock time in seconds since 1970, for comparison with times in Kubernetes objects.
pub(crate) fn unix_now() -> i64 {
    k8s_openapi::jiff::Timestamp::now().as_second()
}
