//! One supervisor per cluster watches the brokers, the Lease and the pods. It elects a new primary as soon as the old one
//! is known to have failed, and routes clients to it. It also runs rollouts and writes the status, because it is the
//! only part of the operator that talks to brokers.
//!
//! `task` holds the event loop. The other modules are its components: each owns its state, takes its inputs as
//! arguments, and returns slow API requests as futures for the loop to spawn.

mod account;
mod context;
mod definitions;
mod election;
mod fencing;
mod hibernation;
mod job;
mod observe;
mod promotion;
mod replacement;
mod reporting;
mod role_label;
mod rollout;
mod routing;
mod scale_down;
mod settings;
mod standby;
mod switchover;
mod task;
mod volume_change;
mod volume_deletion;

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Client, ResourceExt};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use understudy_crds::{BrokerCluster, BrokerClusterStatus, ValidatedCluster};

pub(crate) use self::observe::channels::open_channel;
use self::observe::nodes;
pub(crate) use self::observe::peer::{Address, endpoint};
use crate::model::assignment::{Assignment, ClusterKey, Problem, Target, Warning};
use crate::model::node::Nodes;
use crate::model::scale_down::ScaleLimits;
use crate::status::events::{EventPublisher, reference};

/// Queued reconciliation requests: more than the clusters that resize at once. A sender retries if the queue is full.
const MAX_RECONCILE_REQUESTS: usize = 256;

struct Entry {
    uid: String,
    pods_to_keep: watch::Receiver<Option<u8>>,
    may_stop: watch::Receiver<bool>,
    assignments: watch::Sender<Assignment>,
    stored_status: watch::Sender<Option<BrokerClusterStatus>>,
    task: JoinHandle<()>,
}

/// The supervisors of all clusters.
pub(crate) struct Supervisors {
    client: Client,
    is_standby: bool,
    nodes: watch::Receiver<Nodes>,
    reconcile: mpsc::Sender<ClusterKey>,
    entries: Mutex<HashMap<ClusterKey, Entry>>,
}

impl Supervisors {
    /// `namespace` is set if the operator manages only one. The returned channel names clusters to reconcile because
    /// the number of pods they need has changed ([`Self::pods_to_keep`]).
    pub(crate) fn new(client: Client, namespace: Option<&str>) -> (Self, mpsc::Receiver<ClusterKey>) {
        let nodes = match namespace {
            None => nodes::watch_nodes(client.clone()),
            Some(_) => nodes::unwatched(),
        };
        let (reconcile, requests) = mpsc::channel(MAX_RECONCILE_REQUESTS);
        (Self { client, is_standby: false, nodes, reconcile, entries: Mutex::default() }, requests)
    }

    /// Supervisors that only replace a failed primary, and only if the active operator does not.
    pub(crate) fn standby(client: Client) -> Self {
        let (nodes, reconcile) = (nodes::unwatched(), mpsc::channel(1).0);
        Self { client, is_standby: true, nodes, reconcile, entries: Mutex::default() }
    }

    /// The number of pods that the cluster must keep until the primary and the data have moved off those being removed.
    /// `None` if not known yet.
    fn pods_to_keep(&self, key: &ClusterKey, uid: &str) -> Option<u8> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.get(key).filter(|entry| entry.uid == uid && !entry.task.is_finished())?;
        *entry.pods_to_keep.borrow()
    }

    pub(crate) fn scale_limits(&self, cluster: &ValidatedCluster) -> ScaleLimits {
        let key = (cluster.namespace.clone(), cluster.name.to_string());
        let pods_to_keep = self.pods_to_keep(&key, &cluster.uid);
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let may_stop = entries.get(&key).is_some_and(|entry| entry.uid == cluster.uid && *entry.may_stop.borrow());
        ScaleLimits { pods_to_keep, may_stop }
    }

    /// Starts the cluster's supervisor or updates its assignment. A different UID means a different cluster.
    pub(crate) fn assign(&self, mut assignment: Assignment) {
        let cluster = &assignment.target.cluster;
        let (key, uid) = ((cluster.namespace.clone(), cluster.name.to_string()), cluster.uid.clone());
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entries.get(&key).filter(|entry| entry.uid == uid && !entry.task.is_finished()) {
            entry.assignments.send_if_modified(|current| {
                assignment.warnings.users.clone_from(&current.warnings.users);
                // Only a new supervisor reads the status.
                current.status.clone_from(&assignment.status);
                let same = *current == assignment;
                *current = assignment;
                !same
            });
            return;
        }
        let stored_status = watch::Sender::new(assignment.status.clone());
        let (assignments, receiver) = watch::channel(assignment);
        let (keep_sender, pods_to_keep) = watch::channel(None);
        let (stop_sender, may_stop) = watch::channel(false);
        let channels = task::Channels {
            nodes: self.nodes.clone(),
            pods_to_keep: keep_sender,
            may_stop: stop_sender,
            stored_status: stored_status.subscribe(),
            reconcile: self.reconcile.clone(),
        };
        let task = match self.is_standby {
            true => tokio::spawn(standby::run(self.client.clone(), receiver)),
            false => tokio::spawn(task::run(self.client.clone(), channels, receiver)),
        };
        if let Some(before) =
            entries.insert(key, Entry { uid, pods_to_keep, may_stop, assignments, stored_status, task })
        {
            before.task.abort();
        }
        self.export_count(entries.len());
    }

    /// Passes the current spec and annotations to the cluster's supervisor after a failed reconciliation. The
    /// supervisor continues with the objects applied earlier, and replaces no pods.
    pub(crate) fn retarget(&self, target: Target, problem: Problem) {
        let key = (target.cluster.namespace.clone(), target.cluster.name.to_string());
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = entries.get(&key).filter(|entry| entry.uid == target.cluster.uid) else { return };
        entry.assignments.send_if_modified(|current| {
            // The failed reconciliation has determined neither of these.
            let (definitions, pods) = (current.target.definitions.clone(), current.target.pods);
            let target = Target { definitions, pods, ..target };
            let was_behind = std::mem::replace(&mut current.applied.workload.is_behind, true);
            // The current spec may have withdrawn the promotion.
            let was_promoting = current.promote.take().is_some();
            let changed =
                !was_behind || was_promoting || current.target != target || current.problem.as_ref() != Some(&problem);
            (current.target, current.problem) = (target, Some(problem));
            changed
        });
    }

    /// Tells the cluster's supervisor which status the API server has, so that it can repair someone else's write.
    pub(crate) fn note_stored(&self, cluster: &BrokerCluster) {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.get(&(cluster.namespace().unwrap_or_default(), cluster.name_any()));
        if let Some(entry) = entry.filter(|entry| *entry.stored_status.borrow() != cluster.status) {
            entry.stored_status.send_replace(cluster.status.clone());
        }
    }

    /// Sets or clears the cluster's condition `UsersManaged`.
    pub(crate) fn note_users(&self, key: &ClusterKey, warning: Option<Warning>) {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entries.get(key).filter(|entry| entry.assignments.borrow().warnings.users != warning) {
            entry.assignments.send_modify(|current| current.warnings.users = warning);
        }
    }

    /// Publishes a warning event without going through a supervisor.
    pub(crate) fn announce(&self, cluster: &ObjectMeta, problem: &Problem) {
        let events = EventPublisher::new(self.client.clone(), reference(cluster));
        events.warning(problem.reason, "Reconcile", problem.message.clone());
    }

    pub(crate) fn nodes(&self) -> watch::Receiver<Nodes> {
        self.nodes.clone()
    }

    /// The last assignment of the supervisor with this key.
    pub(crate) fn assigned(&self, key: &ClusterKey) -> Option<Assignment> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.get(key).map(|entry| entry.assignments.borrow().clone())
    }

    /// Stops the supervisors of clusters whose key and UID are not in `existing`.
    pub(crate) fn retain(&self, existing: &[(ClusterKey, String)]) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|key, entry| {
            let exists = existing.iter().any(|(other, uid)| other == key && *uid == entry.uid);
            if !exists {
                entry.task.abort();
            }
            exists
        });
        self.export_count(entries.len());
    }

    fn export_count(&self, clusters: usize) {
        if !self.is_standby {
            crate::metrics::CLUSTERS.set(i64::try_from(clusters).unwrap_or(i64::MAX));
        }
    }
}
